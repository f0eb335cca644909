//! Enrolment tokens: create, list and revoke. A token creates agents, so each of these needs the right to deploy them.

use std::{collections::BTreeSet, ops::RangeInclusive};

use axum::{Json, http::StatusCode};
use caxton_access::{service::InForce, state::CreationKind};
use caxton_actors::ports::unix_ms;
use caxton_api::{
    codes,
    queries::TokensQuery,
    types::{EnrollmentToken, NewEnrollmentToken, Page, counted},
};
use caxton_capabilities::{
    Action, Address, Grant, Name, PolicyAction, PrincipalId, ResourceId, TenantId,
    triggers::TOPICS_MAX,
};
use caxton_devices::{AgentSettings, TokenRow, TokenTerms};

use super::facts::devices;
use crate::{
    access::{lineage, operator},
    call::Call,
    convert::{rfc3339_ms, words},
    deploy_checks::{protocols, services},
    extract::{name, shown},
    page::{limit, page},
    plan::{Done, Plan},
    problem::{Answer, Failure},
    token_rights::rights,
};

/// Default lifetime of a token.
const LIFETIME_S: u64 = 24 * 3_600;
/// Permitted lifetimes: at least a minute to type the token in, at most 365 days.
const LIFETIME_BOUNDS_S: RangeInclusive<u64> = 60..=365 * 24 * 3_600;
/// Permitted numbers of devices that can enrol with one token.
const USES_BOUNDS: RangeInclusive<u32> = 1..=100_000;
/// Most groups of a token: as many as the access state stores for one agent.
const GROUPS_MAX: usize = 16;

pub(crate) async fn create_enrollment_token(call: &Call) -> Answer<Plan<'_>> {
    let (context, caller) = (&call.context, &call.caller);
    let new: NewEnrollmentToken = call.body()?;
    let tenant: TenantId = name("tenant", new.tenant.as_deref().unwrap_or("default"))?;
    let agent = new.agent.as_deref().map(|text| name("agent", text));
    let agent: Option<Name> = agent.transpose()?;
    let deployed = resource(&tenant, agent.as_ref());
    let node = call.permit(PolicyAction::Deploy, deployed).await?;
    crate::access::tenants::admit(node, &tenant).await?;
    let label: Name = name("name", &new.name)?;
    let (lifetime_s, uses_max) = bounds(&new)?;
    let mut sources = call.lineage(new.lasting).await?;
    let lifetime_s = lineage::lifetime_s(
        &sources,
        node.environment.expiry_ms(),
        new.expires_in_s,
        lifetime_s,
    )?;
    let mut groups: BTreeSet<Name> = set_of("group", &new.groups, GROUPS_MAX)?;
    let devices = devices(node)?;
    // SECURITY: a new key changes no other setting by itself, and the caller must be allowed to give all that the agent has.
    let (mut kept, mut former_groups) = (None, BTreeSet::new());
    if let Some(address) = agent
        .clone()
        .map(|agent| Address::new(tenant.clone(), agent))
    {
        let access = context.access();
        if access.agents.contains_key(&address) {
            let detail = format!("agent `{address}` is revoked");
            return Err(Failure::new(codes::CONFLICT, detail)
                .remedy("reinstate it first")
                .command(format!("caxton agent reinstate {address}")));
        }
        kept = devices.settings_of(&address).await?;
        former_groups.extend(
            access
                .groups
                .get(&address)
                .filter(|_| kept.is_some())
                .into_iter()
                .flatten()
                .cloned(),
        );
    }
    groups.extend(former_groups.iter().cloned());
    if groups.len() > GROUPS_MAX {
        return Err(Failure::invalid(format!(
            "the agent would have more than {GROUPS_MAX} groups"
        )));
    }
    for group in &groups {
        let group = ResourceId::Group(group.clone());
        call.permit(PolicyAction::GroupAdmin, group).await?;
    }
    refuse_other_rights(new.rights.as_deref().unwrap_or_default())?;
    let created_ms = unix_ms(context.now());
    let wanted = new.rights.or_else(|| Some(kept.as_ref()?.rights.clone()));
    let kept = kept.unwrap_or_default();
    let settings = AgentSettings {
        rights: rights(context, caller, &tenant, wanted).await?,
        services: given_or(services(&new.services)?, kept.services),
        topics: given_or(set_of("topic", &new.topics, TOPICS_MAX)?, kept.topics),
        protocols: given_or(protocols(&new.protocols)?, kept.protocols),
        has_entities: new.entities || kept.has_entities,
    };
    let terms = TokenTerms {
        name: label,
        tenant,
        agent,
        groups,
        former_groups,
        settings,
        uses_max,
        expires_ms: created_ms.saturating_add(lifetime_s * 1_000),
        created_ms,
        created_by: operator(node)?,
    };
    let purpose = purpose(&terms);
    let effect = format!("creates an enrolment token for {purpose}, valid for {lifetime_s} s");
    Ok(Plan::new(effect, async move {
        let described = shape(&terms);
        sources.limit(Some(terms.expires_ms));
        let sources = sources.acting_for(&terms.created_by);
        let (id, secret) = devices.create_token(terms).await?;
        call.store_lineage(CreationKind::EnrollmentToken.named(&id), sources, |_| ())
            .await?;
        let details = format!(
            "token {id} for {purpose}, valid for {lifetime_s} s; rights: {}",
            described.rights.join(", ")
        );
        let token = EnrollmentToken {
            id,
            token: Some(secret.as_str().to_owned()),
            gateway: devices.address().map(str::to_owned),
            gateways: devices.gateways(),
            ..described
        };
        Ok(Done::new(details, (StatusCode::CREATED, Json(token))))
    }))
}

fn given_or<T: Default + PartialEq>(given: T, kept: T) -> T {
    if given == T::default() { kept } else { given }
}

/// What a token deploys.
fn resource(tenant: &TenantId, agent: Option<&Name>) -> ResourceId {
    match agent {
        Some(agent) => ResourceId::Agent(Address::new(tenant.clone(), agent.clone())),
        None => ResourceId::Tenant(tenant.clone()),
    }
}

/// The lifetime in seconds, and the number of uses.
fn bounds(new: &NewEnrollmentToken) -> Answer<(u64, u32)> {
    let lifetime_s = new.expires_in_s.unwrap_or(LIFETIME_S);
    if !LIFETIME_BOUNDS_S.contains(&lifetime_s) {
        let detail = "`expires_in_s` must be 60 to 31536000 seconds: a minute to 365 days";
        return Err(Failure::invalid(detail));
    }
    let uses_max = u32::try_from(new.max_uses.unwrap_or(1))
        .ok()
        .filter(|uses| USES_BOUNDS.contains(uses))
        .ok_or_else(|| Failure::invalid("`max_uses` must be 1 to 100000"))?;
    Ok((lifetime_s, uses_max))
}

fn set_of<T>(noun: &str, texts: &[String], max: usize) -> Answer<BTreeSet<T>>
where
    T: std::str::FromStr<Err: std::fmt::Display> + Ord,
{
    if texts.len() > max {
        let detail = format!("at most {max} {noun}s are permitted");
        return Err(Failure::invalid(detail));
    }
    texts.iter().map(|text| name(noun, text)).collect()
}

/// SECURITY: secrets and URLs are for programs in the sandbox, not for devices.
fn refuse_other_rights(texts: &[String]) -> Answer<()> {
    for text in texts {
        let action = name::<Grant>("right", text)?.action;
        if !matches!(
            action,
            Action::Send | Action::Model | Action::Tool | Action::Database
        ) {
            return Err(Failure::invalid(format!(
                "right `{}`: a remote agent can only have rights to `send`, `model`, `tool` and `database`",
                shown(text)
            )));
        }
    }
    Ok(())
}

/// Who can enrol with a token, in words.
fn purpose(terms: &TokenTerms) -> String {
    let (devices, tenant) = (counted(terms.uses_max, "device"), &terms.tenant);
    let mut text = match &terms.agent {
        Some(agent) => format!("{devices} as agent {tenant}/{agent}"),
        None => format!("{devices} of tenant {tenant}"),
    };
    if !terms.groups.is_empty() {
        text += &format!(" (groups: {})", words(&terms.groups).join(", "));
    }
    text
}

pub(crate) async fn list_enrollment_tokens(call: &Call) -> Answer<Json<Page<EnrollmentToken>>> {
    let (context, caller) = (&call.context, &call.caller);
    let query: TokensQuery = call.query()?;
    let limit = limit(query.limit)?;
    let tenant = query.tenant.as_deref().map(|text| name("tenant", text));
    let tenant: Option<TenantId> = tenant.transpose()?;
    let node = call.node()?;
    let (after, now_ms) = (query.cursor.unwrap_or_default(), unix_ms(context.now()));
    let is_listed = |terms: &TokenTerms| {
        let deployed = resource(&terms.tenant, terms.agent.as_ref());
        tenant.as_ref().is_none_or(|only| *only == terms.tenant)
            && context.may_on(caller, PolicyAction::Deploy, deployed)
    };
    let (tokens, access) = (devices(node)?.tokens().into_iter(), node.access.in_force());
    let tokens = tokens
        .filter(|(id, row)| *id > after && is_listed(&row.terms))
        .take(limit + 1)
        .map(|(id, row)| EnrollmentToken {
            id,
            state: state(&row, now_ms, &access).to_owned(),
            uses: row.uses.into(),
            ..shape(&row.terms)
        });
    Ok(Json(page(tokens.collect(), limit, |token| {
        token.id.clone()
    })))
}

pub(crate) async fn revoke_enrollment_token(call: &Call) -> Answer<Plan<'_>> {
    let (context, caller) = (&call.context, &call.caller);
    let id = call.text("id");
    context.refuse_when_stale(caller).await?;
    let deployed = |row: &TokenRow| resource(&row.terms.tenant, row.terms.agent.as_ref());
    let mut tokens = devices(&context.seen(caller))?.tokens().into_iter();
    // SECURITY: a refusal would reveal that the token exists, and its tenant.
    let found = tokens.find(|(known, row)| {
        *known == id && context.may_on(caller, PolicyAction::Deploy, deployed(row))
    });
    let unknown = || Failure::not_found(format!("unknown enrolment token `{}`", shown(id)));
    let (_, row) = found.ok_or_else(unknown)?;
    let node = call.permit(PolicyAction::Deploy, deployed(&row)).await?;
    if row.is_revoked {
        let reason = format!("enrolment token {id} is revoked already");
        return Ok(Plan::unchanged(&reason, StatusCode::NO_CONTENT));
    }
    let left = counted(row.terms.uses_max.saturating_sub(row.uses), "use");
    let effect = format!("revokes enrolment token {id}: {left} left");
    Ok(Plan::new(effect, async move {
        devices(node)?.revoke_token(id).await?;
        Ok(Done::new(format!("token {id}"), StatusCode::NO_CONTENT))
    }))
}

fn state(row: &TokenRow, now_ms: u64, in_force: &InForce) -> &'static str {
    let creator = PrincipalId::Operator(row.terms.created_by.clone());
    if row.is_revoked || in_force.trust().snapshot().refuses(&creator).is_some() {
        "revoked"
    } else if row.uses >= row.terms.uses_max {
        "used"
    } else if now_ms >= row.terms.expires_ms {
        "expired"
    } else {
        "active"
    }
}

/// A new token with these terms, without its id.
fn shape(terms: &TokenTerms) -> EnrollmentToken {
    EnrollmentToken {
        id: String::new(),
        name: terms.name.to_string(),
        state: "active".to_owned(),
        tenant: terms.tenant.to_string(),
        agent: terms.agent.as_ref().map(ToString::to_string),
        groups: words(&terms.groups),
        rights: terms.settings.rights.clone(),
        services: words(&terms.settings.services),
        topics: words(&terms.settings.topics),
        protocols: words(&terms.settings.protocols),
        entities: terms.settings.has_entities,
        uses: 0,
        max_uses: terms.uses_max.into(),
        created_at: rfc3339_ms(terms.created_ms),
        created_by: format!("operator:{}", terms.created_by),
        expires_at: rfc3339_ms(terms.expires_ms),
        token: None,
        gateway: None,
        gateways: Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lifetime_and_uses_have_defaults_and_bounds() {
        let check = |expires_in_s, max_uses| {
            let new = NewEnrollmentToken {
                expires_in_s,
                max_uses,
                ..NewEnrollmentToken::default()
            };
            bounds(&new).ok()
        };
        assert_eq!(check(None, None), Some((86_400, 1)));
        assert_eq!(check(Some(60), Some(100_000)), Some((60, 100_000)));
        for lifetime_s in [0, 59, 31_536_001] {
            assert_eq!(check(Some(lifetime_s), None), None);
        }
        for uses in [0, 100_001, (1 << 32) + 1] {
            assert_eq!(check(None, Some(uses)), None);
        }
    }

    #[test]
    fn rights_to_secrets_and_urls_are_refused() {
        let is_accepted =
            |right: &str| refuse_other_rights(&["send acme/*".into(), right.into()]).is_ok();
        assert!(is_accepted("send shop/desk"));
        assert!(is_accepted("model acme#default") && is_accepted("tool acme#shop/*"));
        assert!(!is_accepted("http https://example.com/*"));
        assert!(!is_accepted("secret acme/github"));
        assert!(!is_accepted("send"));
    }
}
