//! Rights of an agent's capability token, which are never more than its deployer's; and the messages that it accepts.

use std::iter::once;

use caxton_access::state::Access;
use caxton_actors::{gateway::SENDERS_MAX, ports::Accepts};
use caxton_api::types;
use caxton_capabilities::{
    Action, Address, ExternalKind, Grant, Pattern, PolicyAction, Rate, Reason, Refusal, ResourceId,
    Rights, TenantId,
};
use caxton_runtime::external::reaches;

use super::{
    extract::{Caller, shown},
    permit::{HandlerContext, RequestedAction},
    problem::{Answer, Failure},
};

/// The requested rights in canonical form; absent: to send within the tenant.
///
/// # Errors
/// A right is invalid or exceeds the deployer's own, or there are too many.
pub(super) async fn rights(
    context: &HandlerContext,
    caller: &Caller,
    tenant: &TenantId,
    asked: Option<Vec<String>>,
) -> Answer<Vec<String>> {
    let Some(asked) = asked else {
        return Ok(vec![format!("send {tenant}/*")]);
    };
    let grant = |text: &String| {
        let parsed = text.parse::<Grant>();
        parsed.map_err(|error| Failure::invalid(format!("right `{}`: {error}", shown(text))))
    };
    let grants: Vec<Grant> = asked.iter().map(grant).collect::<Answer<_>>()?;
    for grant in &grants {
        check_grant(context, caller, tenant, grant).await?;
    }
    let mut texts: Vec<String> = grants.iter().map(ToString::to_string).collect();
    Rights::try_new(grants).map_err(|error| Failure::invalid(format!("rights: {error}")))?;
    texts.sort_unstable();
    texts.dedup();
    Ok(texts)
}

/// SECURITY: a rollback returns a secret, model, tool or server only if the caller could grant it.
///
/// # Errors
/// The earlier version has such a right, which the current one and the caller lack.
pub(super) async fn check_returning(
    context: &HandlerContext,
    caller: &Caller,
    agent: &Address,
    [current, earlier]: [&[String]; 2],
) -> Answer<()> {
    let parsed = |texts: &[String]| -> Vec<Grant> {
        texts.iter().filter_map(|text| text.parse().ok()).collect()
    };
    let (current, mut returning) = (parsed(current), parsed(earlier));
    returning.retain(|grant| !current.iter().any(|held| held.includes(grant)));
    for grant in &returning {
        let is_external = matches!(
            grant.action,
            Action::Http | Action::Model | Action::Tool | Action::Secret | Action::Database
        );
        if is_external {
            check_grant(context, caller, &agent.tenant, grant).await?;
        }
    }
    Ok(())
}

async fn check_grant(
    context: &HandlerContext,
    caller: &Caller,
    tenant: &TenantId,
    grant: &Grant,
) -> Answer<()> {
    let mut required =
        once(required_action(grant, tenant)).chain(covered_actions(&context.access(), grant));
    let Some(requested) = required.find(|requested| !context.may(caller, requested)) else {
        return Ok(());
    };
    let refused = context.refuse(caller, &requested, Refusal::Beyond).await;
    Err(refused
        .findings(vec![format!("right `{grant}`")])
        .reason(Reason::RightNotHeld))
}

/// SECURITY: a pattern must not pass a policy that forbids one of the secrets, models or tools that it covers.
fn covered_actions(access: &Access, grant: &Grant) -> Vec<RequestedAction> {
    let (kind, action, names): (_, _, Vec<&Address>) = match grant.action {
        Action::Model => (
            ExternalKind::Model,
            PolicyAction::Execute,
            access.models.keys().collect(),
        ),
        Action::Tool => (
            ExternalKind::Tool,
            PolicyAction::Execute,
            access.tools.keys().collect(),
        ),
        Action::Database => (
            ExternalKind::Database,
            PolicyAction::Execute,
            access.databases.keys().collect(),
        ),
        Action::Secret => (
            ExternalKind::Secret,
            PolicyAction::SecretRead,
            access.secrets.keys().collect(),
        ),
        _ => return Vec::new(),
    };
    let covered = names.into_iter().filter(|name| reaches(&grant.over, name));
    covered
        .map(|name| {
            RequestedAction::new(
                action,
                ResourceId::External(kind, name.tenant.clone(), name.agent.as_str().into()),
            )
        })
        .collect()
}

/// The action that the deployer must be permitted to grant this right. For actions that policies do not know, and
/// patterns over everything, it is the administration of the cluster.
fn required_action(grant: &Grant, tenant: &TenantId) -> RequestedAction {
    if let Some(external) = external_action(grant, tenant) {
        return external;
    }
    let everything = RequestedAction::new(PolicyAction::ClusterAdmin, ResourceId::Cluster);
    let Some(action) = PolicyAction::of(grant.action) else {
        return everything;
    };
    let id = match &grant.over {
        Pattern::Agent(address) => ResourceId::Agent(address.clone()),
        Pattern::Tenant(tenant) => ResourceId::Tenant(tenant.clone()),
        Pattern::Operator(name) => ResourceId::Operator(name.clone()),
        Pattern::Node => ResourceId::Node(None),
        Pattern::Everything
        | Pattern::Cluster
        | Pattern::Thing(..)
        | Pattern::Things(..)
        | Pattern::Urls(_) => {
            return everything;
        }
    };
    RequestedAction::new(action, id)
}

/// The action for a right to URLs, models, tools or secrets of one tenant.
fn external_action(grant: &Grant, own: &TenantId) -> Option<RequestedAction> {
    let (kind, action) = match grant.action {
        Action::Http => (ExternalKind::Origin, PolicyAction::Fetch),
        Action::Model => (ExternalKind::Model, PolicyAction::Execute),
        Action::Tool => (ExternalKind::Tool, PolicyAction::Execute),
        Action::Database => (ExternalKind::Database, PolicyAction::Execute),
        Action::Secret => (ExternalKind::Secret, PolicyAction::SecretRead),
        _ => return None,
    };
    let (tenant, name) = match &grant.over {
        Pattern::Urls(urls) if urls.origin().is_any_host() => return None,
        Pattern::Urls(urls) => (own, urls.origin().to_string()),
        Pattern::Tenant(tenant) => (tenant, "*".to_owned()),
        Pattern::Thing(tenant, name) => (tenant, name.to_string()),
        Pattern::Things(tenant, prefix) => (tenant, format!("{}*", prefix.as_str())),
        _ => return None,
    };
    // Policies know a server of tools or a database, and not its tools or statements.
    let name = name
        .split_once('/')
        .filter(|_| matches!(kind, ExternalKind::Tool | ExternalKind::Database))
        .map_or(name.as_str(), |(server, _)| server);
    // SECURITY: a pattern also covers names that do not exist yet, so it needs the permission to add any.
    let action = if action == PolicyAction::Execute && name.ends_with('*') {
        PolicyAction::Register
    } else {
        action
    };
    Some(RequestedAction::new(
        action,
        ResourceId::External(kind, tenant.clone(), name.into()),
    ))
}

/// Parses the restrictions on accepted messages.
pub(super) fn accepts(asked: Option<types::Accepts>) -> Answer<Accepts> {
    let asked = asked.unwrap_or_default();
    if asked.senders.len() > SENDERS_MAX {
        let detail = format!("accepts.senders: at most {SENDERS_MAX} are permitted");
        return Err(Failure::invalid(detail));
    }
    let sender = |text: &String| {
        let parsed = text.parse::<Pattern>();
        let parsed = parsed
            .map_err(|error| Failure::invalid(format!("sender `{}`: {error}", shown(text))))?;
        Ok(parsed.to_string())
    };
    let mut senders: Vec<String> = asked.senders.iter().map(sender).collect::<Answer<_>>()?;
    senders.sort_unstable();
    senders.dedup();
    let acts = asked.performatives.iter().map(|word| word.parse());
    let mut performatives: Vec<_> = acts.collect::<Result<_, _>>()?;
    performatives.sort_unstable();
    performatives.dedup();
    Ok(Accepts {
        senders,
        performatives,
        rate: asked.rate.as_deref().map(rate).transpose()?,
        signed: asked.signed,
    })
}

fn rate(text: &str) -> Answer<(u32, u32)> {
    let wrong = || {
        let detail = format!(
            "rate `{}` must be `N/SECONDS`, with N at least 1 and 1 to 86400 seconds",
            shown(text)
        );
        Failure::invalid(detail)
    };
    let (count, seconds) = text.split_once('/').ok_or_else(wrong)?;
    let parse = |text: &str| text.parse().map_err(|_none| wrong());
    let rate = Rate::try_new(parse(count)?, parse(seconds)?).map_err(|_bounds| wrong())?;
    Ok((rate.count(), rate.seconds()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts(all: &[&str]) -> Vec<String> {
        all.iter().map(|text| (*text).to_owned()).collect()
    }

    #[test]
    fn accepted_senders_and_rates_are_normalized_and_bounded() {
        let asked = |senders: &[&str], rate: Option<&str>| {
            accepts(Some(types::Accepts {
                senders: texts(senders),
                performatives: texts(&["request", "request"]),
                rate: rate.map(str::to_owned),
                signed: true,
            }))
        };
        let terms = asked(&["operator:ann", "acme/*", "acme/*"], Some("5/60")).unwrap();
        assert_eq!(terms.senders, ["acme/*", "operator:ann"]);
        assert_eq!((terms.performatives.len(), terms.rate), (1, Some((5, 60))));
        assert!(terms.signed);
        for rate in ["5", "0/1", "1/0", "1/86401", "x/1", "-1/1"] {
            assert!(asked(&[], Some(rate)).is_err(), "{rate}");
        }
        assert!(asked(&["not a pattern"], None).is_err());
        assert!(asked(&vec!["acme/*"; SENDERS_MAX + 1], None).is_err());
    }
}
