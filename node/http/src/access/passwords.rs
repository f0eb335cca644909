//! Passwords with which operators sign in to the console. `console::login` verifies them.

use std::collections::BTreeSet;

use axum::{Json, extract::State};
use caxton_api::{
    codes, paths,
    types::{NewPassword, Operator, Problem, SecondFactor, SecretText},
};
use caxton_audit::EventType;
use caxton_capabilities::{Name, PolicyAction, Principal, Refusal, ResourceId};
use caxton_control::access::{
    document::Access,
    password::{CodeSecret, PasswordRow, base32, check_strength},
};

use super::{certificates::require_active, change_record, operators::find_operator};
use crate::{
    action_events::ActionEvent,
    dry_run::{DryRunQuery, Outcome, planned},
    extract::{Caller, JsonBody, PathParam, QueryParams, name},
    permit::{RequestedAction, Shared},
    problem::{Answer, Failure},
};

/// As for keys: one's own password grants nothing new, and that of another operator acts in that operator's name.
fn action(caller: &Caller, operator: &Name) -> RequestedAction {
    if caller.principal != Principal::Operator(operator.clone()) {
        return RequestedAction::new(
            PolicyAction::OperatorAdmin,
            ResourceId::Operator(operator.clone()),
        );
    }
    let mut own = RequestedAction::new(
        PolicyAction::TokenCreate,
        ResourceId::ApiKey(operator.clone()),
    );
    own.resource.owner = Some(operator.clone());
    own
}

const fn event(words: &str) -> ActionEvent<'_> {
    ActionEvent {
        kind: EventType::PasswordChanged,
        words,
        force: false,
    }
}

pub(crate) fn no_memory() -> Failure {
    Failure::new(codes::BUSY, "the node lacks the memory to hash a password")
}

/// Sets the password of an operator, with a new secret for one-time codes.
///
/// The sessions of the console that a password or the identity provider has opened for the operator end.
#[utoipa::path(put, path = paths::OPERATOR_PASSWORD, tag = "access", request_body = NewPassword,
    params(("operator" = String, Path, description = "Name of the operator"), DryRunQuery),
    responses((status = 200, description = "The secret for the operator's authenticator app", body = SecondFactor),
        (status = 409, description = "The operator was revoked", body = Problem, content_type = "application/problem+json"),
        (status = 422, description = "The password is too short, too long or easy to guess", body = Problem, content_type = "application/problem+json")))]
pub(crate) async fn set_password(
    State(plane): Shared,
    caller: Caller,
    PathParam(text): PathParam,
    QueryParams(DryRunQuery { dry_run }): QueryParams<DryRunQuery>,
    JsonBody(NewPassword { password }): JsonBody<NewPassword>,
) -> Answer<Outcome<Json<SecondFactor>>> {
    let operator: Name = name("operator", &text)?;
    let requested = action(&caller, &operator);
    if !caller.may_create_credentials() {
        return Err(plane.refuse(&caller, &requested, Refusal::Scope).await);
    }
    let node = plane.permit_action(&caller, requested).await?;
    require_active(&node, &operator)?;
    check_strength(&password.0, operator.as_str())
        .map_err(|weak| Failure::invalid(weak.to_string()))?;
    if dry_run {
        return planned(format!(
            "sets the password of operator {operator}, with a new secret for one-time codes"
        ));
    }
    let (secret, salt) = (
        CodeSecret::new(node.environment.bytes()),
        node.environment.bytes(),
    );
    let shown = base32(&secret);
    let (row, turn) = plane
        .console
        .hash(move || PasswordRow::create(&password.0, &secret, salt))
        .await?;
    drop(turn);
    let (row, record) = (
        row.ok_or_else(no_memory)?,
        change_record(&node, Some("the password was set".to_owned()))?,
    );
    let change = |access: &mut Access| {
        // The owner has no row until something is stored about them.
        if !access.operators.contains_key(&operator) {
            access.set_operator(&operator, BTreeSet::new(), BTreeSet::new(), record.clone())?;
        }
        access.set_password(&operator, Some(row), &record)
    };
    node.change(&caller, event("set"), change).await?;
    let cluster = node
        .cluster
        .as_ref()
        .map_or(node.about.name.as_str(), |cluster| &cluster.name);
    Ok(Outcome::Done(Json(SecondFactor {
        uri: SecretText(format!(
            "otpauth://totp/Caxton:{operator}%40{cluster}?secret={shown}&issuer=Caxton"
        )),
        secret: SecretText(shown),
        operator: operator.to_string(),
    })))
}

/// Deletes the password of an operator.
#[utoipa::path(delete, path = paths::OPERATOR_PASSWORD, tag = "access",
    params(("operator" = String, Path, description = "Name of the operator"), DryRunQuery),
    responses((status = 200, description = "The operator without a password", body = Operator)))]
pub(crate) async fn delete_password(
    State(plane): Shared,
    caller: Caller,
    PathParam(text): PathParam,
    QueryParams(DryRunQuery { dry_run }): QueryParams<DryRunQuery>,
) -> Answer<Outcome<Json<Operator>>> {
    let operator: Name = name("operator", &text)?;
    let node = plane
        .permit_action(&caller, action(&caller, &operator))
        .await?;
    let record = change_record(&node, Some("the password was deleted".to_owned()))?;
    let change = |access: &mut Access| access.set_password(&operator, None, &record);
    if dry_run {
        return node
            .plan_change(
                format!("deletes the password of operator {operator}"),
                false,
                change,
            )
            .await;
    }
    node.change(&caller, event("deleted"), change).await?;
    find_operator(&node, &operator).map(Json).map(Outcome::Done)
}

/// Unlocks a password after failed attempts.
#[utoipa::path(delete, path = paths::OPERATOR_PASSWORD_LOCK, tag = "access",
    params(("operator" = String, Path, description = "Name of the operator"), DryRunQuery),
    responses((status = 200, description = "The operator", body = Operator)))]
pub(crate) async fn unlock_password(
    State(plane): Shared,
    caller: Caller,
    PathParam(text): PathParam,
    QueryParams(DryRunQuery { dry_run }): QueryParams<DryRunQuery>,
) -> Answer<Outcome<Json<Operator>>> {
    let operator: Name = name("operator", &text)?;
    let node = plane
        .permit(
            &caller,
            PolicyAction::OperatorAdmin,
            ResourceId::Operator(operator.clone()),
        )
        .await?;
    let change = |access: &mut Access| access.password_mut(&operator).map(PasswordRow::unlock);
    if dry_run {
        return node
            .plan_change(
                format!("unlocks the password of operator {operator}"),
                false,
                change,
            )
            .await;
    }
    node.change(&caller, event("unlocked"), change).await?;
    find_operator(&node, &operator).map(Json).map(Outcome::Done)
}
