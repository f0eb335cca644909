//! Passwords with which operators sign in to the console. `console::login` verifies them.

use std::collections::BTreeSet;

use axum::Json;
use caxton_access::{
    password::{CodeSecret, PasswordRow, WeakPassword, base32, check_strength},
    state::{Access, CreationKind},
};
use caxton_actors::ports::unix_ms;
use caxton_api::{
    codes,
    types::{NewPassword, SecondFactor, SecretText},
};
use caxton_capabilities::{Name, Reason};
use caxton_config::Console;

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

fn no_memory() -> Failure {
    Failure::new(codes::BUSY, "the node lacks the memory to hash a password")
}

fn refused(weak: WeakPassword) -> Failure {
    Failure::invalid(weak.to_string())
}

pub(crate) fn require_strength(password: &str, operator: &str, rules: &Console) -> Answer<()> {
    let (length, classes) = (rules.password_length_min, rules.password_classes_min);
    check_strength(password, operator, length, classes).map_err(refused)
}

/// The row of a password that replaces `before`. Blocks.
pub(crate) fn next_row(
    password: &str,
    before: Option<&PasswordRow>,
    (secret, salt): (&CodeSecret, [u8; 16]),
    rules: &Console,
    now_ms: u64,
) -> Answer<PasswordRow> {
    // Otherwise an expired password could replace itself.
    let last = usize::from(rules.password_age_max.is_some()).max(rules.password_history);
    if let Some(before) = before
        && before.is_among_last(password, last).ok_or_else(no_memory)?
    {
        return Err(refused(WeakPassword::Reused(last)));
    }
    let row = PasswordRow::create(password, secret, salt).ok_or_else(no_memory)?;
    Ok(row.succeeding(before, last, now_ms))
}

pub(crate) async fn set_password(call: &Call) -> Answer<Plan<'_>> {
    let (NewPassword { password }, operator): (_, Name) = (call.body()?, call.name("operator")?);
    let node = call
        .permit_credential(credential_action(call, &operator))
        .await?;
    require_active(node, &operator)?;
    let (rules, now_ms) = (node.config.console.clone(), unix_ms(node.environment.now()));
    require_strength(&password.0, operator.as_str(), &rules)?;
    // SECURITY: a dry run would let the caller test guesses without changing the password.
    let before = call.context.access().operators.get(&operator).cloned();
    let before = before
        .and_then(|row| row.password)
        .filter(|_| !call.is_dry_run);
    let (secret, salt) = (
        CodeSecret::new(node.environment.bytes()),
        node.environment.bytes(),
    );
    let shown = base32(&secret);
    let (row, turn) = call
        .context
        .console
        .hash(move || {
            next_row(
                &password.0,
                before.as_ref(),
                (&secret, salt),
                &rules,
                now_ms,
            )
        })
        .await?;
    drop(turn);
    let (row, record) = (
        row?,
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
    // An administrator gives an operator a way to sign in that needs no key. Other callers would outlive their credential by it.
    let is_lasting = call.context.may(&call.caller, &call.lasting_action());
    let lineage = if is_lasting {
        call.lasting_lineage()
    } else {
        call.lineage(false).await?
    };
    let (creation, lineage) = (
        CreationKind::Password.named(&operator),
        lineage.acting_for(&operator),
    );
    let change = move |access: &mut Access| {
        // The owner has no row until something is stored about them.
        if !access.operators.contains_key(&operator) {
            access.set_operator(&operator, BTreeSet::new(), BTreeSet::new(), record.clone())?;
        }
        access.set_password(&operator, Some(row), &record)
    };
    Ok(Edit::new(effect, change)
        .creates(call, creation, lineage)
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
