//! API keys: create and list. They are revoked in `revocations`.

use axum::{Json, http::StatusCode};
use caxton_access::state::{Access, ChangeError, Creation, CreationKind, KeyRow, Lineage};
use caxton_api::{
    queries::PageQuery,
    types::{ApiKey, NewApiKey, Page},
};
use caxton_capabilities::{Name, PolicyAction, Principal, ResourceId, Scopes};
use caxton_config::Network;
use sha2::{Digest as _, Sha256};

use super::{change_record, lineage, operator};
use crate::{
    call::Call,
    convert::{rfc3339_ms, words},
    credentials::short,
    extract::{name, shown},
    page::{limit, page},
    permit::RequestedAction,
    plan::{Edit, Plan},
    problem::{Answer, Failure},
};

/// Default and permitted lifetimes of a key.
const TTL_S: u64 = 90 * 86_400;
const TTL_BOUNDS_S: std::ops::RangeInclusive<u64> = 60..=3_650 * 86_400;
/// Most networks of one key.
const NETWORKS_MAX: usize = 32;

pub(crate) async fn list_api_keys(call: &Call) -> Answer<Json<Page<ApiKey>>> {
    let (context, caller) = (&call.context, &call.caller);
    let query: PageQuery = call.query()?;
    let limit = limit(query.limit)?;
    let node = call.node()?;
    let now_ms = node.environment.expiry_ms();
    let access = context.access();
    let after = query.cursor.unwrap_or_default();
    let sees_all = context.may(
        caller,
        &RequestedAction::new(PolicyAction::Read, ResourceId::Cluster),
    );
    let may_see = |name: &Name| {
        let resource = context.resource(ResourceId::ApiKey(name.clone()));
        let action = PolicyAction::Read;
        sees_all || context.may(caller, &RequestedAction { action, resource })
    };
    let rows = access.keys.iter();
    let keys: Vec<ApiKey> = rows
        .filter(|(name, _)| name.as_str() > after.as_str() && may_see(name))
        .take(limit + 1)
        .map(|(name, row)| {
            let lineage = access.lineage(&CreationKind::Key.named(name));
            let is_revoked = |serial: &str| context.credentials.is_revoked_certificate(serial);
            let has_ended =
                lineage.is_some_and(|lineage| access.revoked_source(lineage, is_revoked).is_some());
            shape(name, row, lineage, state(row, has_ended, now_ms))
        })
        .collect();
    Ok(Json(page(keys, limit, |key| key.name.clone())))
}

pub(crate) async fn make_api_key(call: &Call) -> Answer<Plan<'_>> {
    let new: NewApiKey = call.body()?;
    let caller = &call.caller;
    let wanted: Name = name("name", &new.name)?;
    let (scopes, networks) = (words(scopes(&new.scopes)?.iter()), networks(new.networks)?);
    if new
        .ttl_s
        .is_some_and(|ttl_s| !TTL_BOUNDS_S.contains(&ttl_s))
    {
        return Err(Failure::invalid("`ttl_s` must be 60 to 315360000 seconds"));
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
    let node = call.permit_credential(requested).await?;
    let (by, made) = (operator(node)?, change_record(node, None)?);
    let owner = owner.unwrap_or_else(|| by.clone());
    let (sources, now_ms) = (
        call.lineage(new.lasting).await?,
        node.environment.expiry_ms(),
    );
    let ttl_s = lineage::lifetime_s(&sources, now_ms, new.ttl_s, TTL_S)?;
    let networks = lineage::networks(&sources, networks)?;
    // The row of the key has its limits.
    let sources = Lineage {
        until_ms: None,
        networks: Vec::new(),
        ..sources.acting_for(&owner)
    };
    let key = node.environment.credential("cxk1_");
    let row = KeyRow {
        has_lineage: true,
        login: None,
        hash: Sha256::digest(key.as_bytes()).into(),
        operator: owner.clone(),
        scopes,
        networks,
        expires_ms: now_ms.saturating_add(ttl_s.saturating_mul(1_000)),
        made,
        revoked: None,
    };
    let shown = shape(&wanted, &row, Some(&sources), "active");
    let is_founder = owner == *node.access.owner();
    let lasting = if new.lasting { ", lasting" } else { "" };
    let effect = format!("creates API key {wanted} for operator {owner}{lasting}");
    let (details, creation) = (
        format!("for operator:{owner}{lasting}"),
        CreationKind::Key.named(&wanted),
    );
    let change = move |access: &mut Access| {
        if !is_founder && !access.operators.contains_key(&owner) {
            let (kind, name) = ("operator", owner.to_string());
            return Err(ChangeError::Unknown { kind, name });
        }
        access.add_key(&wanted, row)
    };
    let edit = Edit::new(effect, change).creates(call, creation, sources);
    Ok(edit.details(details).respond(move || {
        let key = Some(key.to_string());
        Ok((StatusCode::CREATED, Json(ApiKey { key, ..shown })))
    }))
}

pub(super) fn scopes(texts: &[String]) -> Answer<Scopes> {
    let scopes = Scopes::parse(texts.iter().map(String::as_str));
    scopes.map_err(|error| Failure::invalid(format!("scopes: {error}")))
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

const fn state(row: &KeyRow, has_revoked_source: bool, now_ms: u64) -> &'static str {
    if row.revoked.is_some() || has_revoked_source {
        "revoked"
    } else if now_ms >= row.expires_ms {
        "expired"
    } else {
        "active"
    }
}

fn shape(name: &Name, row: &KeyRow, lineage: Option<&Lineage>, state: &str) -> ApiKey {
    let sources = |list: fn(&Lineage) -> &Vec<Creation>| words(lineage.into_iter().flat_map(list));
    ApiKey {
        ends_with: sources(|lineage| &lineage.ends_with),
        outlasts: sources(|lineage| &lineage.outlasts),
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
