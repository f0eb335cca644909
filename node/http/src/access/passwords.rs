//! Passwords with which operators sign in to the console. `console::login` verifies them.

use std::collections::BTreeSet;

use axum::Json;
use caxton_access::{
    password::{CodeSecret, PasswordRow, base32, check_strength},
    state::Access,
};
use caxton_api::{
    codes,
    types::{NewPassword, SecondFactor, SecretText},
};
use caxton_capabilities::{Name, Reason};

use super::{
    certificates::{credential_action, require_active},
    change_record,
    operators::current,
};
use crate::{
    call::Call,
    plan::{Edit, Plan},
    problem::{Answer, Failure},
};

pub(crate) fn no_memory() -> Failure {
    Failure::new(codes::BUSY, "the node lacks the memory to hash a password")
}

pub(crate) async fn set_password(call: &Call) -> Answer<Plan<'_>> {
    let (NewPassword { password }, operator): (_, Name) = (call.body()?, call.name("operator")?);
    let node = call
        .permit_credential(credential_action(call, &operator))
        .await?;
    require_active(node, &operator)?;
    check_strength(&password.0, operator.as_str())
        .map_err(|weak| Failure::invalid(weak.to_string()))?;
    let (secret, salt) = (
        CodeSecret::new(node.environment.bytes()),
        node.environment.bytes(),
    );
    let shown = base32(&secret);
    let (row, turn) = call
        .context
        .console
        .hash(move || PasswordRow::create(&password.0, &secret, salt))
        .await?;
    drop(turn);
    let (row, record) = (
        row.ok_or_else(no_memory)?,
        change_record(node, Some("the password was set".to_owned()))?,
    );
    let cluster = node
        .cluster
        .as_ref()
        .map_or(node.about.name.as_str(), |cluster| &cluster.name);
    let factor = SecondFactor {
        uri: SecretText(format!(
            "otpauth://totp/Caxton:{operator}%40{cluster}?secret={shown}&issuer=Caxton"
        )),
        secret: SecretText(shown),
        operator: operator.to_string(),
    };
    let effect =
        format!("sets the password of operator {operator}, with a new secret for one-time codes");
    let change = move |access: &mut Access| {
        // The owner has no row until something is stored about them.
        if !access.operators.contains_key(&operator) {
            access.set_operator(&operator, BTreeSet::new(), BTreeSet::new(), record.clone())?;
        }
        access.set_password(&operator, Some(row), &record)
    };
    Ok(Edit::new(effect, change)
        .details("set")
        .respond(|| Ok(Json(factor))))
}

pub(crate) async fn delete_password(call: &Call) -> Answer<Plan<'_>> {
    let operator: Name = call.name("operator")?;
    let node = call
        .permit_action(credential_action(call, &operator))
        .await?;
    let record = change_record(node, Some("the password was deleted".to_owned()))?;
    let effect = format!("deletes the password of operator {operator}");
    let change = move |access: &mut Access| access.set_password(&operator, None, &record);
    Ok(Edit::new(effect, change)
        .details("deleted")
        .respond(|| current(call)))
}

pub(crate) async fn unlock_password(call: &Call) -> Answer<Plan<'_>> {
    let operator: Name = call.name("operator")?;
    let effect = format!("unlocks the password of operator {operator}");
    let change = move |access: &mut Access| access.password_mut(&operator).map(PasswordRow::unlock);
    Ok(Edit::new(effect, change)
        .details("unlocked")
        .because(Reason::Unlocked)
        .respond(|| current(call)))
}
