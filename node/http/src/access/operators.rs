//! Operators: roles, groups, identities and deployer keys. Also issues service tokens.

use std::collections::BTreeSet;

use axum::{Json, http::StatusCode};
use caxton_access::{
    service::ChangeAccessError,
    service_tokens::LIFETIME_MS,
    state::{Access, CreationKind, OperatorRow, RoleGrant},
};
use caxton_api::{
    codes,
    queries::PageQuery,
    types::{NewDeployerKey, NewServiceToken, Operator, OperatorSpec, Page, ServiceToken, counted},
};
use caxton_capabilities::{IssuerPublic, Name, Reason, Scopes};
use caxton_config::identities::Identity;

use super::{api_keys, change_record, descendants::Descendants, missing};
use crate::{
    access::saved,
    authority::failed,
    call::Call,
    convert::{rfc3339_ms, words},
    extract::shown,
    join_tokens::ca,
    page::{limit, page},
    permit::Permitted,
    plan::{Done, Edit, Plan},
    problem::{Answer, Failure},
};

/// Most roles, and most groups, of one operator.
const WORDS_MAX: usize = 64;
/// Longest name of a group, in bytes.
const GROUP_BYTES_MAX: usize = 64;

pub(crate) async fn list_operators(call: &Call) -> Answer<Json<Page<Operator>>> {
    let query: PageQuery = call.query()?;
    let limit = limit(query.limit)?;
    let node = call.node()?;
    let in_force = node.access.in_force();
    let after = query.cursor.unwrap_or_default();
    let owner = node.access.owner();
    let founding =
        (!in_force.access.operators.contains_key(owner)).then(|| shape(owner, None, node));
    let rows = in_force.access.operators.iter();
    let mut all: Vec<Operator> = rows
        .map(|(name, row)| shape(name, Some(row), node))
        .chain(founding)
        .filter(|one| one.name > after)
        .collect();
    all.sort_by(|one, other| one.name.cmp(&other.name));
    all.truncate(limit + 1);
    Ok(Json(page(all, limit, |one| one.name.clone())))
}

pub(crate) async fn get_operator(call: &Call) -> Answer<Json<Operator>> {
    current(call)
}

fn find_operator(node: &Permitted, wanted: &Name) -> Answer<Operator> {
    let in_force = node.access.in_force();
    match in_force.access.operators.get(wanted) {
        Some(row) => Ok(shape(wanted, Some(row), node)),
        None if wanted == node.access.owner() => Ok(shape(wanted, None, node)),
        None => Err(missing("operator", wanted.as_str())),
    }
}

pub(crate) async fn set_operator(call: &Call) -> Answer<Plan<'_>> {
    let (node, wanted, body): (_, Name, OperatorSpec) =
        (call.node()?, call.name("operator")?, call.body()?);
    let roles = body.roles.as_deref().map(roles).transpose()?;
    let groups = body.groups.as_deref().map(groups).transpose()?;
    let identities = body.identities.as_deref().map(identities).transpose()?;
    let new_identities =
        (identities.as_ref()).map(|all| BTreeSet::from_iter(all.iter().map(ToString::to_string)));
    let (made, operator) = (change_record(node, None)?, wanted.clone());
    let change = move |access: &mut Access| {
        access.change_operator(&operator, roles, groups, made)?;
        identities.map_or(Ok(()), |all| access.set_identities(&operator, all))
    };
    let listed = |all: &[String]| {
        if all.is_empty() {
            "none".to_owned()
        } else {
            all.join(", ")
        }
    };
    let mut planned = Access::clone(&call.context.access());
    change.clone()(&mut planned).map_err(ChangeAccessError::Change)?;
    let after = shape(&wanted, planned.operators.get(&wanted), node);
    let (roles, groups) = (listed(&after.roles), listed(&after.groups));
    let before = find_operator(node, &wanted).ok();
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
    let status = saved(
        node.access
            .in_force()
            .access
            .operators
            .contains_key(&wanted),
    );
    let edit = Edit::new(format!("{verb} operator {wanted}: {words}"), change);
    let edit = (edit.details(words.replace('→', "to")))
        .grants(call, CreationKind::Operator.named(&wanted));
    Ok(edit.respond(move || Ok((status, Json(find_operator(node, &wanted)?)))))
}

pub(crate) async fn delete_operator(call: &Call) -> Answer<Plan<'_>> {
    let (node, name): (_, Name) = (call.node()?, call.name("operator")?);
    find_operator(node, &name)?;
    if name == *node.access.owner() {
        let detail = format!("`{name}` is the owner of the cluster, and cannot be deleted");
        return Err(Failure::new(codes::CONFLICT, detail));
    }
    let access = call.context.access();
    let keys = counted(
        access
            .keys
            .values()
            .filter(|row| row.operator == name)
            .count(),
        "API key",
    );
    let tenants = counted(access.tenants_of(&name).len(), "tenant");
    let mut effect = format!(
        "deletes operator {name} with {keys}, revokes their certificates, and leaves {tenants} without an owner; the name cannot be used again"
    );
    let descendants = Descendants::of(call, CreationKind::Operator.named(&name));
    if call.is_dry_run {
        effect += &descendants.settle(call).await?.clauses();
    }
    // A revocation needs no key of the CA, and ends the operator's access as well.
    let revoke = format!("caxton revoke operator {name}");
    let ca = match &node.cluster {
        Some(_) => Some(ca(node).await.map_err(|failure| failure.command(&revoke))?),
        None => None,
    };
    Ok(Plan::new(effect.clone(), async move {
        // First, so that the deletion can be repeated if this fails.
        if let Some(ca) = ca {
            let revoked = ca.revoke_operator(name.as_str()).await;
            revoked.map_err(|error| failed(&error).command(revoke))?;
        }
        call.edit(Edit::new(effect, |access| access.delete_operator(&name)))
            .await?;
        let consequences = descendants.settle(call).await?;
        Ok(if consequences.is_empty() {
            Done::without_event(StatusCode::NO_CONTENT)
        } else {
            Done::without_event(Json(consequences))
        })
    }))
}

fn identities(texts: &[String]) -> Answer<BTreeSet<Identity>> {
    let read = |text: &String| {
        let read = text.parse();
        read.map_err(|error| Failure::invalid(format!("identity `{}`: {error}", shown(text))))
    };
    texts.iter().map(read).collect()
}

pub(crate) async fn add_deployer_key(call: &Call) -> Answer<Plan<'_>> {
    let new: NewDeployerKey = call.body()?;
    let public = new.public_key.trim().parse::<IssuerPublic>();
    let public = public.map_err(|error| Failure::invalid(format!("public_key: {error}")))?;
    deployer_key(call, public.id().to_string(), Some(public.to_string()))
}

pub(crate) async fn remove_deployer_key(call: &Call) -> Answer<Plan<'_>> {
    find_operator(call.node()?, &call.name("operator")?)?;
    deployer_key(call, call.text("key").to_owned(), None)
}

fn deployer_key(call: &Call, key: String, public: Option<String>) -> Answer<Plan<'_>> {
    let (node, operator): (_, Name) = (call.node()?, call.name("operator")?);
    let made = change_record(node, None)?;
    let details = format!("deployer key {}", shown(&key));
    let verb = if public.is_some() { "adds" } else { "deletes" };
    let effect = format!("{verb} {details} of operator {operator}");
    let creation = CreationKind::DeployerKey.named(format!("{operator} {key}"));
    let change = move |access: &mut Access| access.set_deployer(&operator, key, public, made);
    Ok(Edit::new(effect, change)
        .grants(call, creation)
        .details(details)
        .respond(|| current(call)))
}

/// The operator in the path, as they are now.
pub(super) fn current(call: &Call) -> Answer<Json<Operator>> {
    find_operator(call.node()?, &call.name("operator")?).map(Json)
}

pub(crate) async fn reinstate_operator(call: &Call) -> Answer<Plan<'_>> {
    let operator: Name = call.name("operator")?;
    let effect = format!("reinstates operator {operator}: their credentials are valid again");
    let change = move |access: &mut Access| access.revoke_operator(&operator, None);
    Ok(Edit::new(effect, change).respond(|| current(call)))
}

pub(crate) async fn make_service_token(call: &Call) -> Answer<Plan<'_>> {
    let (new, own): (NewServiceToken, _) = (call.body()?, &call.caller.key_owner.scopes);
    let mut scopes = api_keys::scopes(&new.scopes)?;
    if scopes.is_everything() {
        scopes = Scopes::clone(own);
    }
    if !own.include(&scopes) {
        let detail = format!(
            "the credential of this request has only the scopes: {}",
            words(own.iter()).join(", ")
        );
        return Err(Failure::new(codes::FORBIDDEN, detail)
            .remedy("ask for scopes within those, or for none")
            .reason(Reason::WiderThanSource));
    }
    let effect = format!("issues a service token to {}", call.caller.principal);
    Ok(Plan::new(effect, async move {
        // The token is issued only if its event is on disk.
        let shown = words(scopes.iter());
        let (token, expires_ms) = call
            .context
            .credentials
            .service_token(&call.caller, scopes)
            .await?;
        let token = ServiceToken {
            scopes: shown,
            token: token.to_string(),
            expires_at: rfc3339_ms(expires_ms),
            renew_at: rfc3339_ms(expires_ms.saturating_sub(LIFETIME_MS / 3)),
        };
        Ok(Done::without_event((StatusCode::CREATED, Json(token))))
    }))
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

fn shape(name: &Name, row: Option<&OperatorRow>, node: &Permitted) -> Operator {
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
