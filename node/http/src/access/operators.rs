//! Operators: roles, groups, identities and deployer keys. Also issues service tokens.

use std::collections::BTreeSet;

use axum::{Json, extract::State, http::StatusCode};
use caxton_api::{
    paths,
    types::{NewDeployerKey, Operator, OperatorWish, Page, Problem, ServiceToken},
};
use caxton_audit::EventType;
use caxton_capabilities::{IssuerPublic, Name, PolicyAction, ResourceId};
use caxton_config::identities::Identity;
use caxton_control::access::{
    document::{Access, OperatorRow, RoleGrant},
    service_tokens::LIFETIME_MS,
};

use super::{change_record, missing};
use crate::dry_run::{DryRunQuery, Outcome};
use crate::{
    action_events::ActionEvent,
    convert::rfc3339_ms,
    extract::{Caller, JsonBody, NoQuery, PathParam, PathParams, QueryParams, name, shown},
    nodes::PageQuery,
    page::{limit, page},
    permit::{HandlerContext, Permitted, Shared},
    problem::{Answer, Failure},
};

/// Most roles, and most groups, of one operator.
const WORDS_MAX: usize = 64;
/// Longest name of a group, in bytes.
const GROUP_BYTES_MAX: usize = 64;

/// Lists operators.
#[utoipa::path(get, path = paths::OPERATORS, tag = "access", params(PageQuery),
    responses((status = 200, description = "A page of operators, by name", body = Page<Operator>)))]
pub(crate) async fn list_operators(
    State(plane): Shared,
    caller: Caller,
    QueryParams(query): QueryParams<PageQuery>,
) -> Answer<Json<Page<Operator>>> {
    let limit = limit(query.limit)?;
    let node = plane.read_cluster(&caller).await?;
    let in_force = node.access.in_force();
    let after = query.cursor.unwrap_or_default();
    let owner = node.access.owner();
    let founding =
        (!in_force.access.operators.contains_key(owner)).then(|| shape(owner, None, &node));
    let rows = in_force.access.operators.iter();
    let mut all: Vec<Operator> = rows
        .map(|(name, row)| shape(name, Some(row), &node))
        .chain(founding)
        .filter(|one| one.name > after)
        .collect();
    all.sort_by(|one, other| one.name.cmp(&other.name));
    all.truncate(limit + 1);
    Ok(Json(page(all, limit, |one| one.name.clone())))
}

/// Shows one operator.
#[utoipa::path(get, path = paths::OPERATOR, tag = "access",
    params(("operator" = String, Path, description = "Name of the operator")),
    responses((status = 200, description = "The operator", body = Operator)))]
pub(crate) async fn get_operator(
    State(plane): Shared,
    caller: Caller,
    PathParam(text): PathParam,
    _none: NoQuery,
) -> Answer<Json<Operator>> {
    let wanted: Name = name("operator", &text)?;
    let node = plane
        .permit(
            &caller,
            PolicyAction::Read,
            ResourceId::Operator(wanted.clone()),
        )
        .await?;
    find_operator(&node, &wanted).map(Json)
}

pub(super) fn find_operator(node: &Permitted<'_>, wanted: &Name) -> Answer<Operator> {
    let in_force = node.access.in_force();
    match in_force.access.operators.get(wanted) {
        Some(row) => Ok(shape(wanted, Some(row), node)),
        None if wanted == node.access.owner() => Ok(shape(wanted, None, node)),
        None => Err(missing("operator", wanted.as_str())),
    }
}

/// Creates or updates an operator.
///
/// The roles and groups in the body replace the current ones.
#[utoipa::path(put, path = paths::OPERATOR, tag = "access", request_body = OperatorWish,
    params(("operator" = String, Path, description = "Name of the operator"), DryRunQuery),
    responses((status = 200, description = "The operator was updated or is unchanged", body = Operator),
        (status = 201, description = "The operator was created", body = Operator),
        (status = 409, description = "The access document is read-only on this node", body = Problem, content_type = "application/problem+json"),
        (status = 422, description = "A value is out of bounds", body = Problem, content_type = "application/problem+json")))]
pub(crate) async fn set_operator(
    State(plane): Shared,
    caller: Caller,
    PathParam(text): PathParam,
    QueryParams(DryRunQuery { dry_run }): QueryParams<DryRunQuery>,
    JsonBody(body): JsonBody<OperatorWish>,
) -> Answer<Outcome<(StatusCode, Json<Operator>)>> {
    let wanted: Name = name("operator", &text)?;
    let (roles, groups) = (roles(&body.roles)?, groups(&body.groups)?);
    let identities = body.identities.as_deref().map(identities).transpose()?;
    let new_identities =
        (identities.as_ref()).map(|all| BTreeSet::from_iter(all.iter().map(ToString::to_string)));
    let id = ResourceId::Operator(wanted.clone());
    let node = plane
        .permit(&caller, PolicyAction::OperatorAdmin, id)
        .await?;
    let made = change_record(&node, None)?;
    let change = |access: &mut Access| {
        let is_new = access.set_operator(&wanted, roles, groups, made)?;
        if let Some(identities) = identities {
            access.set_identities(&wanted, identities)?;
        }
        Ok(is_new)
    };
    let listed = |all: &[String]| {
        if all.is_empty() {
            "none".to_owned()
        } else {
            all.join(", ")
        }
    };
    let (roles, groups) = (listed(&body.roles), listed(&body.groups));
    let before = find_operator(&node, &wanted).ok();
    let (verb, mut words) = match &before {
        Some(before) => (
            "changes",
            format!(
                "roles {} → {roles}; groups {} → {groups}",
                listed(&before.roles),
                listed(&before.groups)
            ),
        ),
        None => ("creates", format!("roles {roles}; groups {groups}")),
    };
    // First, because an event's text is limited, and an identity gives another person the operator's rights.
    if let Some(now) = &new_identities {
        let former = BTreeSet::from_iter(before.into_iter().flat_map(|before| before.identities));
        for (what, these, others) in [("deleted", &former, now), ("added", now, &former)] {
            let different = Vec::from_iter(these.difference(others).cloned());
            if !different.is_empty() {
                words = format!("identities {what}: {}; {words}", listed(&different));
            }
        }
    }
    if dry_run {
        let effect = format!("{verb} operator {wanted}: {words}");
        return node.plan_change(effect, false, change).await;
    }
    let event = ActionEvent {
        words: &words.replace('→', "to"),
        ..EventType::OperatorUpdated.into()
    };
    let changed = node.change(&caller, event, change).await?;
    let status = if changed.0 {
        StatusCode::CREATED
    } else {
        StatusCode::OK
    };
    Ok(Outcome::Done((
        status,
        Json(find_operator(&node, &wanted)?),
    )))
}

fn identities(texts: &[String]) -> Answer<BTreeSet<Identity>> {
    let read = |text: &String| {
        let read = text.parse();
        read.map_err(|error| Failure::invalid(format!("identity `{}`: {error}", shown(text))))
    };
    texts.iter().map(read).collect()
}

/// Adds a key with which the operator signs deployments.
#[utoipa::path(post, path = paths::DEPLOYER_KEYS, tag = "access", request_body = NewDeployerKey,
    params(("operator" = String, Path, description = "Name of the operator"), DryRunQuery),
    responses((status = 200, description = "The operator with the key", body = Operator),
        (status = 409, description = "The key belongs to another operator, or the access document is read-only on this node", body = Problem, content_type = "application/problem+json"),
        (status = 422, description = "The public key is invalid, or the operator has too many keys", body = Problem, content_type = "application/problem+json")))]
pub(crate) async fn add_deployer_key(
    State(plane): Shared,
    caller: Caller,
    PathParam(text): PathParam,
    QueryParams(DryRunQuery { dry_run }): QueryParams<DryRunQuery>,
    JsonBody(new): JsonBody<NewDeployerKey>,
) -> Answer<Outcome<Json<Operator>>> {
    let public: IssuerPublic = new
        .public_key
        .trim()
        .parse()
        .map_err(|error| Failure::invalid(format!("public_key: {error}")))?;
    let key = public.id().to_string();
    deployer_key(
        &plane,
        &caller,
        &text,
        key,
        Some(public.to_string()),
        dry_run,
    )
    .await
}

/// Removes a key with which the operator signs deployments.
///
/// Agents that were deployed with the key keep running.
#[utoipa::path(delete, path = paths::DEPLOYER_KEY, tag = "access",
    params(("operator" = String, Path, description = "Name of the operator"), ("key" = String, Path, description = "Id of the key"), DryRunQuery),
    responses((status = 200, description = "The operator without the key", body = Operator),
        (status = 409, description = "The access document is read-only on this node", body = Problem, content_type = "application/problem+json")))]
pub(crate) async fn remove_deployer_key(
    State(plane): Shared,
    caller: Caller,
    PathParams(text, key): PathParams,
    QueryParams(DryRunQuery { dry_run }): QueryParams<DryRunQuery>,
) -> Answer<Outcome<Json<Operator>>> {
    deployer_key(&plane, &caller, &text, key, None, dry_run).await
}

async fn deployer_key(
    plane: &HandlerContext,
    caller: &Caller,
    text: &str,
    key: String,
    public: Option<String>,
    dry_run: bool,
) -> Answer<Outcome<Json<Operator>>> {
    let wanted: Name = name("operator", text)?;
    let id = ResourceId::Operator(wanted.clone());
    let node = plane
        .permit(caller, PolicyAction::OperatorAdmin, id)
        .await?;
    if public.is_none() {
        find_operator(&node, &wanted)?;
    }
    let made = change_record(&node, None)?;
    let words = format!("deployer key {}", shown(&key));
    let done = ActionEvent {
        kind: match &public {
            Some(_) => EventType::KeyCreated,
            None => EventType::KeyRevoked,
        },
        words: &words,
        force: false,
    };
    let verb = if public.is_some() { "adds" } else { "deletes" };
    let change = |access: &mut Access| access.set_deployer(&wanted, key, public, made);
    if dry_run {
        let effect = format!("{verb} {words} of operator {wanted}");
        return node.plan_change(effect, false, change).await;
    }
    node.change(caller, done, change).await?;
    find_operator(&node, &wanted).map(Json).map(Outcome::Done)
}

/// Reinstates a revoked operator.
#[utoipa::path(post, path = paths::OPERATOR_REINSTATE, tag = "access",
    params(("operator" = String, Path, description = "Name of the operator"), DryRunQuery),
    responses((status = 200, description = "The operator is active again", body = Operator),
        (status = 409, description = "The access document is read-only on this node", body = Problem, content_type = "application/problem+json")))]
pub(crate) async fn reinstate_operator(
    State(plane): Shared,
    caller: Caller,
    PathParam(text): PathParam,
    QueryParams(DryRunQuery { dry_run }): QueryParams<DryRunQuery>,
) -> Answer<Outcome<Json<Operator>>> {
    let wanted: Name = name("operator", &text)?;
    let id = ResourceId::Operator(wanted.clone());
    let node = plane
        .permit(&caller, PolicyAction::OperatorAdmin, id)
        .await?;
    let change = |access: &mut Access| access.revoke_operator(&wanted, None);
    if dry_run {
        let effect = format!("reinstates operator {wanted}: their credentials are valid again");
        return node.plan_change(effect, false, change).await;
    }
    node.change(&caller, EventType::OperatorRestored, change)
        .await?;
    find_operator(&node, &wanted).map(Json).map(Outcome::Done)
}

/// Issues a service token to the caller, valid for 15 minutes.
///
/// The token has the rights of the credential that requested it. To renew the token, call this operation with it. A
/// restart of the node invalidates it.
#[utoipa::path(post, path = paths::SERVICE_TOKENS, tag = "access",
    responses((status = 201, description = "The token", body = ServiceToken)))]
pub(crate) async fn make_service_token(
    State(plane): Shared,
    caller: Caller,
    _none: NoQuery,
) -> Answer<(StatusCode, Json<ServiceToken>)> {
    let (token, expires_ms) = plane.credentials.service_token(&caller).await?;
    let token = ServiceToken {
        token: token.to_string(),
        expires_at: rfc3339_ms(expires_ms),
        renew_at: rfc3339_ms(expires_ms.saturating_sub(LIFETIME_MS / 3)),
    };
    Ok((StatusCode::CREATED, Json(token)))
}

fn roles(texts: &[String]) -> Answer<BTreeSet<RoleGrant>> {
    bounded("roles", texts)?;
    let role = |text: &String| {
        let known = text.parse::<RoleGrant>();
        known.map_err(|error| Failure::invalid(format!("role `{}`: {error}", shown(text))))
    };
    texts.iter().map(role).collect()
}

fn groups(texts: &[String]) -> Answer<BTreeSet<String>> {
    bounded("groups", texts)?;
    let group = |text: &String| {
        let sound = (1..=GROUP_BYTES_MAX).contains(&text.len())
            && text.bytes().all(|byte| byte.is_ascii_graphic());
        if sound {
            Ok(text.clone())
        } else {
            Err(Failure::invalid(format!(
                "group `{}` must have 1 to {GROUP_BYTES_MAX} visible ASCII characters",
                shown(text)
            )))
        }
    };
    texts.iter().map(group).collect()
}

fn bounded(what: &str, texts: &[String]) -> Answer<()> {
    if texts.len() <= WORDS_MAX {
        Ok(())
    } else {
        let detail = format!("{what}: at most {WORDS_MAX} are permitted");
        Err(Failure::invalid(detail))
    }
}

fn shape(name: &Name, row: Option<&OperatorRow>, node: &Permitted<'_>) -> Operator {
    let owner = name == node.access.owner();
    let Some(row) = row else {
        return Operator {
            name: name.to_string(),
            roles: Vec::new(),
            groups: Vec::new(),
            identities: Vec::new(),
            deployer_keys: Vec::new(),
            password: None,
            state: "active".to_owned(),
            owner,
            created_at: rfc3339_ms(0),
            created_by: "node".to_owned(),
        };
    };
    Operator {
        name: name.to_string(),
        roles: row.roles.iter().map(ToString::to_string).collect(),
        groups: row.groups.iter().cloned().collect(),
        identities: row.identities.iter().cloned().collect(),
        deployer_keys: row.deployers.keys().cloned().collect(),
        password: row.password.as_ref().map(|password| {
            if password.is_locked(node.environment.expiry_ms()) {
                "locked"
            } else {
                "set"
            }
            .to_owned()
        }),
        state: match row.revoked {
            Some(_) => "revoked".to_owned(),
            None => "active".to_owned(),
        },
        owner,
        created_at: rfc3339_ms(row.made.at_ms),
        created_by: row.made.by.clone(),
    }
}
