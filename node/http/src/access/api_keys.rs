//! API keys: create and list. They are revoked in `revocations`.

use axum::{Json, extract::State, http::StatusCode};
use caxton_api::{
    paths,
    types::{ApiKey, NewApiKey, Page, Problem},
};
use caxton_audit::EventType;
use caxton_capabilities::{Name, PolicyAction, Principal, Refusal, ResourceId, Scopes};
use caxton_config::Network;
use caxton_control::access::document::{Access, KeyRow};
use sha2::{Digest as _, Sha256};

use super::{change_record, operator};
use crate::dry_run::{DryRunQuery, Outcome};
use crate::{
    action_events::ActionEvent,
    convert::rfc3339_ms,
    credentials::short,
    extract::{Caller, JsonBody, QueryParams, name, shown},
    nodes::PageQuery,
    page::{limit, page},
    permit::{RequestedAction, Shared},
    problem::{Answer, Failure},
};

/// Default and permitted lifetimes of a key.
const TTL_S: u64 = 90 * 86_400;
const TTL_BOUNDS_S: std::ops::RangeInclusive<u64> = 60..=3_650 * 86_400;
/// Most networks of one key.
const NETWORKS_MAX: usize = 32;

/// Lists the API keys that the caller may see, the caller's own included. Secrets are not shown.
#[utoipa::path(get, path = paths::API_KEYS, tag = "access", params(PageQuery),
    responses((status = 200, description = "A page of keys, by name", body = Page<ApiKey>)))]
pub(crate) async fn list_api_keys(
    State(plane): Shared,
    caller: Caller,
    QueryParams(query): QueryParams<PageQuery>,
) -> Answer<Json<Page<ApiKey>>> {
    let limit = limit(query.limit)?;
    plane.refuse_when_stale(&caller).await?;
    let node = plane.seen(&caller);
    let now_ms = node.environment.expiry_ms();
    let access = plane.access();
    let after = query.cursor.unwrap_or_default();
    let sees_all = plane.may(
        &caller,
        &RequestedAction::new(PolicyAction::Read, ResourceId::Cluster),
    );
    let may_see = |name: &Name| {
        let resource = plane.resource(ResourceId::ApiKey(name.clone()));
        let action = PolicyAction::Read;
        sees_all || plane.may(&caller, &RequestedAction { action, resource })
    };
    let rows = access.keys.iter();
    let keys: Vec<ApiKey> = rows
        .filter(|(name, _)| name.as_str() > after.as_str() && may_see(name))
        .take(limit + 1)
        .map(|(name, row)| shape(name, row, now_ms))
        .collect();
    Ok(Json(page(keys, limit, |key| key.name.clone())))
}

/// Creates an API key.
///
/// Only this response contains the secret key.
#[utoipa::path(post, path = paths::API_KEYS, tag = "access", request_body = NewApiKey, params(DryRunQuery),
    responses((status = 201, description = "The key with its secret", body = ApiKey),
        (status = 409, description = "The name is taken, or the access document is read-only on this node", body = Problem, content_type = "application/problem+json"),
        (status = 422, description = "A value is out of bounds", body = Problem, content_type = "application/problem+json")))]
pub(crate) async fn make_api_key(
    State(plane): Shared,
    caller: Caller,
    QueryParams(DryRunQuery { dry_run }): QueryParams<DryRunQuery>,
    JsonBody(new): JsonBody<NewApiKey>,
) -> Answer<Outcome<(StatusCode, Json<ApiKey>)>> {
    let wanted: Name = name("name", &new.name)?;
    let (scopes, networks) = (scopes(&new.scopes)?, networks(new.networks)?);
    let ttl_s = new.ttl_s.unwrap_or(TTL_S);
    if !TTL_BOUNDS_S.contains(&ttl_s) {
        return Err(Failure::invalid("`ttl_s` must be 60 to 315360000 seconds"));
    }
    // SECURITY: a restricted key could otherwise create one with all rights of its operator, and a service token, which is
    // valid for 15 minutes, one that is valid for years.
    if !caller.may_create_credentials() {
        let requested = RequestedAction::new(PolicyAction::TokenCreate, ResourceId::ApiKey(wanted));
        return Err(plane.refuse(&caller, &requested, Refusal::Scope).await);
    }
    let owner = new.operator.as_deref();
    let owner: Option<Name> = owner.map(|text| name("operator", text)).transpose()?;
    let is_own = owner
        .as_ref()
        .is_none_or(|owner| matches!(&caller.principal, Principal::Operator(own) if own == owner));
    // A key of the caller's own grants nothing new; a key of another operator acts in that operator's name.
    let action = if is_own {
        PolicyAction::TokenCreate
    } else {
        PolicyAction::OperatorAdmin
    };
    let mut requested = RequestedAction::new(action, ResourceId::ApiKey(wanted.clone()));
    requested.resource.owner = match &caller.principal {
        Principal::Operator(own) if is_own => Some(own.clone()),
        _ => None,
    };
    let node = plane.permit_action(&caller, requested).await?;
    let (by, made) = (operator(&node)?, change_record(&node, None)?);
    let owner = owner.unwrap_or_else(|| by.clone());
    let key = node.environment.credential("cxk1_");
    let row = KeyRow {
        login: None,
        hash: Sha256::digest(key.as_bytes()).into(),
        operator: owner.clone(),
        scopes,
        networks,
        expires_ms: (node.environment.expiry_ms()).saturating_add(ttl_s.saturating_mul(1_000)),
        made,
        revoked: None,
    };
    let shown = shape(&wanted, &row, row.made.at_ms);
    let is_founder = owner == *node.access.owner();
    let words = format!("for operator:{owner}");
    let event = ActionEvent {
        kind: EventType::KeyCreated,
        words: &words,
        force: false,
    };
    let change = |access: &mut Access| {
        if !is_founder && !access.operators.contains_key(&owner) {
            let (kind, name) = ("operator", owner.to_string());
            return Err(caxton_control::access::document::ChangeError::Unknown { kind, name });
        }
        access.add_key(&wanted, row)
    };
    if dry_run {
        let effect = format!("creates API key {wanted} for operator {owner}");
        return node.plan_change(effect, false, change).await;
    }
    node.change(&caller, event, change).await?;
    let key = Some(key.to_string());
    Ok(Outcome::Done((
        StatusCode::CREATED,
        Json(ApiKey { key, ..shown }),
    )))
}

fn scopes(texts: &[String]) -> Answer<Vec<String>> {
    let scopes = Scopes::parse(texts.iter().map(String::as_str));
    let scopes = scopes.map_err(|error| Failure::invalid(format!("scopes: {error}")))?;
    Ok(scopes.iter().map(ToString::to_string).collect())
}

fn networks(texts: Vec<String>) -> Answer<Vec<String>> {
    if texts.len() > NETWORKS_MAX {
        return Err(Failure::invalid(format!(
            "networks: at most {NETWORKS_MAX} are permitted"
        )));
    }
    for text in &texts {
        text.parse::<Network>()
            .map_err(|error| Failure::invalid(format!("network `{}`: {error}", shown(text))))?;
    }
    Ok(texts)
}

fn shape(name: &Name, row: &KeyRow, now_ms: u64) -> ApiKey {
    let state = match &row.revoked {
        Some(_) => "revoked",
        None if now_ms >= row.expires_ms => "expired",
        None => "active",
    };
    ApiKey {
        name: name.to_string(),
        credential: short("key", &row.hash),
        operator: row.operator.to_string(),
        scopes: row.scopes.clone(),
        networks: row.networks.clone(),
        state: state.to_owned(),
        created_at: rfc3339_ms(row.made.at_ms),
        created_by: row.made.by.clone(),
        expires_at: Some(rfc3339_ms(row.expires_ms)),
        key: None,
        is_session: row.login.is_some(),
    }
}
