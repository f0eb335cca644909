//! Grants of secrets to agents. A grant is for a name, so it can be made before its agent is deployed, and outlasts that agent.

use axum::{
    Json,
    extract::{FromRequestParts, State},
    http::request::Parts,
};
use caxton_actors::ports::unix_ms;
use caxton_api::{
    paths,
    types::{Problem, Secret},
};
use caxton_audit::EventType;
use caxton_capabilities::{Address, ExternalKind, Name, PolicyAction};
use caxton_control::access::document::{ALL_AGENTS, Access};

use super::{rows::resource, secrets::current};
use crate::{
    dry_run::{DryRunQuery, Outcome},
    extract::{Caller, QueryParams, name, path},
    permit::{HandlerContext, Shared},
    problem::{Answer, Failure},
};

/// The secret and the agent in a path.
#[derive(Debug)]
pub(crate) struct GrantPath(Address, String);

impl<S: Sync + Send> FromRequestParts<S> for GrantPath {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Answer<Self> {
        let (tenant, secret, agent) = path::<(String, String, String), S>(parts, state).await?;
        if agent != ALL_AGENTS {
            name::<Name>("agent", &agent)?;
        }
        Ok(Self(
            Address::new(name("tenant", &tenant)?, name("secret", &secret)?),
            agent,
        ))
    }
}

async fn change(
    plane: &HandlerContext,
    caller: &Caller,
    path: GrantPath,
    is_granted: bool,
    dry_run: bool,
) -> Answer<Outcome<Json<Secret>>> {
    let GrantPath(secret, agent) = path;
    let node = plane
        .permit(
            caller,
            PolicyAction::Configure,
            resource(ExternalKind::Secret, &secret),
        )
        .await?;
    let effect = if is_granted {
        plane
            .permit(
                caller,
                PolicyAction::Execute,
                resource(ExternalKind::Secret, &secret),
            )
            .await?;
        format!("grants secret {secret} to agent {agent}")
    } else {
        format!("revokes the grant of secret {secret} to agent {agent}")
    };
    let now_ms = unix_ms(plane.now());
    let change = |access: &mut Access| access.set_granted(&secret, &agent, is_granted, now_ms);
    node.change_row(
        caller,
        (EventType::ResourceUpdated, effect),
        dry_run,
        change,
        |access| current(&node, access, &secret),
    )
    .await
}

/// Lets an agent use the placeholder of a secret.
#[utoipa::path(put, path = paths::SECRET_GRANT, tag = "secrets",
    params(("tenant" = String, Path, description = "Name of the tenant"), ("secret" = String, Path, description = "Name of the secret"), ("grantee" = String, Path, description = "Name of an agent of the tenant, or `*` for all"), DryRunQuery),
    responses((status = 200, description = "The secret", body = Secret),
        (status = 409, description = "The access document is read-only on this node, or was changed meanwhile", body = Problem, content_type = "application/problem+json")))]
pub(crate) async fn grant_secret(
    State(plane): Shared,
    caller: Caller,
    path: GrantPath,
    QueryParams(DryRunQuery { dry_run }): QueryParams<DryRunQuery>,
) -> Answer<Outcome<Json<Secret>>> {
    change(&plane, &caller, path, true, dry_run).await
}

/// Revokes the grant of a secret. The agent's next use is refused.
#[utoipa::path(delete, path = paths::SECRET_GRANT, tag = "secrets",
    params(("tenant" = String, Path, description = "Name of the tenant"), ("secret" = String, Path, description = "Name of the secret"), ("grantee" = String, Path, description = "Name of an agent of the tenant, or `*` for all"), DryRunQuery),
    responses((status = 200, description = "The secret", body = Secret),
        (status = 409, description = "The access document is read-only on this node, or was changed meanwhile", body = Problem, content_type = "application/problem+json")))]
pub(crate) async fn revoke_secret(
    State(plane): Shared,
    caller: Caller,
    path: GrantPath,
    QueryParams(DryRunQuery { dry_run }): QueryParams<DryRunQuery>,
) -> Answer<Outcome<Json<Secret>>> {
    change(&plane, &caller, path, false, dry_run).await
}
