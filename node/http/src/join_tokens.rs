//! Join tokens: create, list and revoke.

use std::{sync::Arc, time::Duration};

use axum::{Json, extract::State, http::StatusCode};
use caxton_api::{
    paths,
    types::{JoinToken, NewJoinToken, Page, Problem, counted},
};
use caxton_capabilities::{PolicyAction, ResourceId};
use caxton_control::cluster::{authority::NO_PASSPHRASE, ca::Ca, roster::TokenRow};

use super::{
    cluster::part,
    convert::rfc3339_ms,
    extract::{Caller, JsonBody, PathParam, QueryParams, shown},
    nodes::PageQuery,
    page::{limit, page},
    permit::{Permitted, Shared},
    problem::{Answer, Failure},
};
use crate::dry_run::{DryRunQuery, Outcome, planned};

/// Default lifetime of a token.
const TTL_S: u64 = 3_600;
/// Permitted lifetimes: at least a minute to type the token in, at most 30 days.
const TTL_BOUNDS_S: std::ops::RangeInclusive<u64> = 60..=30 * 24 * 3_600;
/// Permitted numbers of nodes that can join with one token.
const USES_BOUNDS: std::ops::RangeInclusive<u32> = 1..=1_000;

/// Host names of one token.
const HOSTS_MAX: usize = 8;

/// The CA, which runs on the node that leads.
pub(super) async fn ca(node: &Permitted<'_>) -> Answer<Arc<Ca>> {
    let cluster = part(node)?;
    cluster.authority.acting().await.ok_or_else(|| {
        if cluster.authority.lacks_passphrase() {
            return Failure::new(caxton_api::codes::NOT_READY, NO_PASSPHRASE);
        }
        let names = cluster.authorities();
        let names: Vec<String> = names.iter().map(|name| format!("`{name}`")).collect();
        elsewhere(&names)
    })
}

/// Why this node is not asked for what only the CA does. `there` has the nodes with the CA that can be reached.
fn elsewhere(there: &[String]) -> Failure {
    if there.is_empty() {
        // While a cluster is upgraded, or elects, this ends by itself.
        let detail = "the node with the CA cannot be reached, or is starting: nothing was changed";
        return Failure::new(caxton_api::codes::NOT_READY, detail);
    }
    let detail = format!("this node is not the CA: use {}", there.join(" or "));
    Failure::new(caxton_api::codes::CONFLICT, detail)
}

/// Creates a join token.
///
/// Only this response contains the secret token.
#[utoipa::path(post, path = paths::JOIN_TOKENS, tag = "cluster", request_body = NewJoinToken, params(DryRunQuery),
    responses((status = 201, description = "The token with its secret", body = JoinToken),
        (status = 409, description = "This node is not the CA", body = Problem, content_type = "application/problem+json"),
        (status = 422, description = "A value is out of bounds", body = Problem, content_type = "application/problem+json")))]
pub(super) async fn make_join_token(
    State(plane): Shared,
    caller: Caller,
    QueryParams(DryRunQuery { dry_run }): QueryParams<DryRunQuery>,
    JsonBody(new): JsonBody<NewJoinToken>,
) -> Answer<Outcome<(StatusCode, Json<JoinToken>)>> {
    let node = plane
        .permit(&caller, PolicyAction::ClusterAdmin, ResourceId::Cluster)
        .await?;
    let (ttl_s, uses) = (new.ttl_s.unwrap_or(TTL_S), new.uses.unwrap_or(1));
    if !TTL_BOUNDS_S.contains(&ttl_s) {
        return Err(Failure::invalid("`ttl_s` must be 60 to 2592000 seconds"));
    }
    let uses = u32::try_from(uses)
        .ok()
        .filter(|uses| USES_BOUNDS.contains(uses))
        .ok_or_else(|| Failure::invalid("`uses` must be 1 to 1000"))?;
    let is_name =
        |host: &String| caxton_pki::ServerName::try_from(host.replace("{node}", "node-1")).is_ok();
    if new.hosts.len() > HOSTS_MAX || !new.hosts.iter().all(is_name) {
        return Err(Failure::invalid(format!(
            "`hosts` must be at most {HOSTS_MAX} host names, such as `{{node}}.acme.example`"
        )));
    }
    let ca = ca(&node).await?;
    if dry_run {
        let nodes = counted(uses, "node");
        return planned(format!(
            "creates a join token for {nodes}, valid for {ttl_s} s"
        ));
    }
    let made_by = node.principal().to_string();
    let made = ca
        .token_create(Duration::from_secs(ttl_s), uses, &made_by, new.hosts)
        .await
        .map_err(|error| Failure::new(caxton_api::codes::BUSY, error.to_string()))?;
    let token = JoinToken {
        token: Some(made.token.expose().to_string()),
        ..shape(made.token.id(), &made.row)
    };
    Ok(Outcome::Done((StatusCode::CREATED, Json(token))))
}

/// Lists join tokens, without their secrets.
#[utoipa::path(get, path = paths::JOIN_TOKENS, tag = "cluster", params(PageQuery),
    responses((status = 200, description = "A page of tokens, by id", body = Page<JoinToken>),
        (status = 409, description = "This node is not the CA", body = Problem, content_type = "application/problem+json")))]
pub(super) async fn list_join_tokens(
    State(plane): Shared,
    caller: Caller,
    QueryParams(query): QueryParams<PageQuery>,
) -> Answer<Json<Page<JoinToken>>> {
    let limit = limit(query.limit)?;
    let node = plane
        .permit(&caller, PolicyAction::ClusterAdmin, ResourceId::Cluster)
        .await?;
    let roster = ca(&node).await?.roster();
    let after = query.cursor.unwrap_or_default();
    let tokens: Vec<JoinToken> = roster
        .tokens
        .iter()
        .filter(|(id, _)| **id > after)
        .take(limit + 1)
        .map(|(id, row)| shape(id, row))
        .collect();
    Ok(Json(page(tokens, limit, |token| token.id.clone())))
}

/// Revokes a join token.
///
/// Nodes that joined with the token remain members.
#[utoipa::path(delete, path = paths::JOIN_TOKEN, tag = "cluster",
    params(("id" = String, Path, description = "Id of the token"), DryRunQuery),
    responses((status = 204, description = "The token was revoked"),
        (status = 409, description = "This node is not the CA", body = Problem, content_type = "application/problem+json")))]
pub(super) async fn revoke_join_token(
    State(plane): Shared,
    caller: Caller,
    PathParam(id): PathParam,
    QueryParams(DryRunQuery { dry_run }): QueryParams<DryRunQuery>,
) -> Answer<Outcome<StatusCode>> {
    let node = plane
        .permit(&caller, PolicyAction::ClusterAdmin, ResourceId::Cluster)
        .await?;
    let ca = ca(&node).await?;
    let unknown = || Failure::not_found(format!("unknown join token `{}`", shown(&id)));
    if dry_run {
        let left = ca.roster().tokens.get(&id).ok_or_else(unknown)?.uses_left;
        return planned(format!(
            "revokes join token {id}: {} left",
            counted(left, "use")
        ));
    }
    let revoked = ca
        .token_revoke(&id)
        .await
        .map_err(|error| Failure::new(caxton_api::codes::BUSY, error.to_string()))?;
    if revoked {
        Ok(Outcome::Done(StatusCode::NO_CONTENT))
    } else {
        Err(unknown())
    }
}

fn shape(id: &str, row: &TokenRow) -> JoinToken {
    JoinToken {
        id: id.to_owned(),
        created_at: rfc3339_ms(row.created_ms),
        expires_at: rfc3339_ms(row.expires_ms),
        uses: row.uses,
        uses_left: row.uses_left,
        created_by: row.made_by.clone(),
        made_by: row.made_by.clone(),
        token: None,
    }
}

#[cfg(test)]
mod tests {
    use caxton_api::codes;

    use super::*;

    #[test]
    fn request_can_be_repeated_while_no_node_has_the_ca() {
        assert_eq!(elsewhere(&[]).code(), codes::NOT_READY);
        let failure = elsewhere(&["`node-2`".to_owned()]);
        assert_eq!(failure.code(), codes::CONFLICT);
        assert!(failure.detail().ends_with("`node-2`"));
    }
}
