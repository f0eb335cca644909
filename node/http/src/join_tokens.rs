//! Join tokens: create, list and revoke.

use std::{sync::Arc, time::Duration};

use axum::{Json, http::StatusCode};
use caxton_access::state::{Access, Creation, CreationKind};
use caxton_api::{
    queries::PageQuery,
    types::{JoinToken, NewJoinToken, Page, counted},
};
use caxton_cluster::{authority::NO_PASSPHRASE, ca::Ca, roster::TokenRow};

use super::{
    access::lineage::lifetime_s,
    call::Call,
    cluster::part,
    convert::rfc3339_ms,
    extract::shown,
    page::{limit, page},
    permit::Permitted,
    plan::{Done, Plan},
    problem::{Answer, Failure},
};

/// Default lifetime of a token.
const TTL_S: u64 = 3_600;
/// Permitted lifetimes: at least a minute to type the token in, at most 30 days.
const TTL_BOUNDS_S: std::ops::RangeInclusive<u64> = 60..=30 * 24 * 3_600;
/// Permitted numbers of nodes that can join with one token.
const USES_BOUNDS: std::ops::RangeInclusive<u32> = 1..=1_000;

/// Host names of one token.
const HOSTS_MAX: usize = 8;

/// The CA, which runs on the node that leads.
pub(super) async fn ca(node: &Permitted) -> Answer<Arc<Ca>> {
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

pub(crate) async fn make_join_token(call: &Call) -> Answer<Plan<'_>> {
    let (node, new): (_, NewJoinToken) = (call.node()?, call.body()?);
    if new
        .ttl_s
        .is_some_and(|ttl_s| !TTL_BOUNDS_S.contains(&ttl_s))
    {
        return Err(Failure::invalid("`ttl_s` must be 60 to 2592000 seconds"));
    }
    let uses = u32::try_from(new.uses.unwrap_or(1))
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
    let lineage = call.lineage(new.lasting).await?;
    let ttl_s = lifetime_s(&lineage, node.environment.expiry_ms(), new.ttl_s, TTL_S)?;
    let ca = ca(node).await?;
    let terms = format!("for {}, valid for {ttl_s} s", counted(uses, "node"));
    Ok(Plan::new(
        format!("creates a join token {terms}"),
        async move {
            let made_by = node.principal().to_string();
            let made = ca
                .token_create(Duration::from_secs(ttl_s), uses, &made_by, new.hosts)
                .await
                .map_err(|error| Failure::new(caxton_api::codes::BUSY, error.to_string()))?;
            // The row of a used token stays as long as its nodes, which a revocation lists.
            let roster = ca.roster();
            let is_gone = |other: &Creation| {
                other.kind == CreationKind::JoinToken
                    && !roster.tokens.contains_key(&other.id)
                    && roster.joined_with(&other.id).next().is_none()
            };
            let tidy = |access: &mut Access| access.forget_lineages(|_, other, _| is_gone(other));
            call.store_lineage(
                CreationKind::JoinToken.named(made.token.id()),
                lineage,
                tidy,
            )
            .await?;
            let token = JoinToken {
                token: Some(made.token.expose().to_string()),
                ..shape(made.token.id(), &made.row)
            };
            let details = format!("join token {} {terms}", token.id);
            Ok(Done::new(details, (StatusCode::CREATED, Json(token))))
        },
    ))
}

pub(crate) async fn list_join_tokens(call: &Call) -> Answer<Json<Page<JoinToken>>> {
    let query: PageQuery = call.query()?;
    let limit = limit(query.limit)?;
    let node = call.node()?;
    let roster = ca(node).await?.roster();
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

pub(crate) async fn revoke_join_token(call: &Call) -> Answer<Plan<'_>> {
    let (ca, id) = (ca(call.node()?).await?, call.text("id"));
    let unknown = move || Failure::not_found(format!("unknown join token `{}`", shown(id)));
    let left = counted(
        ca.roster().tokens.get(id).ok_or_else(unknown)?.uses_left,
        "use",
    );
    let effect = format!("revokes join token {id}: {left} left");
    Ok(Plan::new(effect.clone(), async move {
        let revoked = ca.token_revoke(id).await;
        let revoked =
            revoked.map_err(|error| Failure::new(caxton_api::codes::BUSY, error.to_string()))?;
        revoked.then_some(()).ok_or_else(unknown)?;
        Ok(Done::new(effect, StatusCode::NO_CONTENT))
    }))
}

fn shape(id: &str, row: &TokenRow) -> JoinToken {
    JoinToken {
        id: id.to_owned(),
        created_at: rfc3339_ms(row.created_ms),
        expires_at: rfc3339_ms(row.expires_ms),
        uses: row.uses,
        uses_left: row.uses_left,
        created_by: row.made_by.clone(),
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
