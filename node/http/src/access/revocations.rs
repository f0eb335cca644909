//! Revocations of tokens, keys, operators, agents, entities and deployments.

use axum::{Json, http::StatusCode};
use caxton_access::state::{
    Access, ChangeError, ChangeRecord, Creation, CreationKind, Level, deployment,
};
use caxton_api::{
    queries::{PageQuery, ReinstateQuery},
    types::{AccessRevocation, Consequences, NewAccessRevocation, Page, Reinstated, counted},
};
use caxton_audit::EventType;
use caxton_capabilities::{Address, Name, ParseNameError, PolicyAction, ResourceId, TokenId};
use caxton_cluster::directory::member_of;

use super::{change_record, descendants::Descendants, missing, with_reason};
use crate::{
    agents::agent_record,
    app::App,
    call::Call,
    convert::{rfc3339_ms, words},
    entities::described,
    extract::{name, shown},
    page::{limit, page},
    plan::{Done, Edit, Plan},
    problem::{Answer, Failure},
};

/// What is to be revoked.
#[derive(Clone, Debug)]
enum Revoked {
    Token(TokenId),
    Key(Name),
    Operator(Name),
    Agent(Address),
    Deployment(Address, u64),
}

impl Revoked {
    fn of(new: &NewAccessRevocation) -> Answer<Self> {
        let mut named = Vec::new();
        if let Some(text) = &new.token {
            named.push(Self::Token(name("token", text)?));
        }
        if let Some(text) = &new.key {
            named.push(Self::Key(name("key", text)?));
        }
        if let Some(text) = &new.operator {
            named.push(Self::Operator(name("operator", text)?));
        }
        if let Some(text) = &new.agent {
            named.push(Self::Agent(address(text)?));
        }
        if let Some(text) = &new.deployment {
            let (agent, number) = deployment(text).ok_or_else(|| {
                Failure::invalid(format!(
                    "deployment `{}` is not `TENANT/AGENT@NUMBER`",
                    shown(text)
                ))
            })?;
            named.push(Self::Deployment(agent, number));
        }
        match (named.pop(), named.is_empty()) {
            (Some(one), true) => Ok(one),
            _ => Err(Failure::invalid(
                "give one of `token`, `key`, `operator`, `agent` and `deployment`",
            )),
        }
    }

    fn required_action(&self) -> (PolicyAction, ResourceId) {
        match self {
            Self::Token(id) => (
                PolicyAction::Revoke,
                ResourceId::Token(id.to_string().into()),
            ),
            Self::Key(name) => (PolicyAction::Revoke, ResourceId::ApiKey(name.clone())),
            Self::Operator(name) => (PolicyAction::Revoke, ResourceId::Operator(name.clone())),
            Self::Agent(address) | Self::Deployment(address, _) => {
                (PolicyAction::Freeze, ResourceId::Agent(address.clone()))
            }
        }
    }

    /// The type of the audit event.
    const fn event(&self) -> EventType {
        match self {
            Self::Token(_) => EventType::TokenRevoked,
            Self::Key(_) => EventType::KeyRevoked,
            Self::Operator(_) => EventType::OperatorRevoked,
            Self::Agent(_) | Self::Deployment(..) => EventType::AgentRevoked,
        }
    }

    fn kind_and_id(&self) -> (&'static str, String) {
        match self {
            Self::Token(id) => ("token", id.to_string()),
            Self::Key(name) => ("key", name.to_string()),
            Self::Operator(name) => ("operator", name.to_string()),
            Self::Agent(address) => ("agent", address.to_string()),
            Self::Deployment(address, number) => ("deployment", format!("{address}@{number}")),
        }
    }

    /// The consequence, for a dry run.
    fn effect(&self, access: &Access) -> String {
        match self {
            Self::Token(id) => {
                format!("revokes token {id} and all tokens derived from it, permanently")
            }
            Self::Key(name) => {
                let operator = access
                    .keys
                    .get(name)
                    .map(|row| format!(" of {}", row.operator));
                format!(
                    "revokes API key {name}{} permanently",
                    operator.unwrap_or_default()
                )
            }
            Self::Operator(name) => {
                let keys = access.keys.values();
                let keys = keys.filter(|row| row.operator == *name && row.revoked.is_none());
                let keys = counted(keys.count(), "API key");
                format!("revokes operator {name}: {keys}, and all their certificates and tokens")
            }
            Self::Agent(address) => {
                format!(
                    "revokes {}: it neither sends nor receives",
                    described(address)
                )
            }
            Self::Deployment(address, number) => {
                format!("revokes version {number} of {address}: it never runs again")
            }
        }
    }

    /// It as the source of other credentials, if it can be one.
    fn source(&self) -> Option<Creation> {
        match self {
            Self::Key(name) => Some(CreationKind::Key.named(name)),
            Self::Operator(name) => Some(CreationKind::Operator.named(name)),
            Self::Token(_) | Self::Agent(_) | Self::Deployment(..) => None,
        }
    }

    fn apply(
        &self,
        access: &mut Access,
        record: ChangeRecord,
        level: Level,
    ) -> Result<(), ChangeError> {
        match self {
            Self::Token(id) => access.revoke_token(*id, record),
            Self::Key(name) => access.revoke_key(name, record),
            Self::Operator(name) => access.revoke_operator(name, Some(record)),
            Self::Agent(address) => access.revoke_agent(address, record, level),
            Self::Deployment(address, number) => access.revoke_deployment(address, *number, record),
        }
    }
}

fn address(text: &str) -> Answer<Address> {
    Address::parse_actor(text).map_err(|error| {
        let text = shown(text);
        Failure::invalid(match error {
            ParseNameError::Address => {
                format!("agent `{text}` is not `TENANT/AGENT` or `TENANT/AGENT/ID`")
            }
            error => format!("agent `{text}`: {error}"),
        })
    })
}

/// Whether a member runs the agent. That member is not asked: it may be down.
pub(super) fn is_in_directory(node: &App, agent: &Address) -> bool {
    let is_pinned = node.cluster.as_ref().is_some_and(|cluster| {
        member_of(&cluster.control, &cluster.state().borrow(), agent).is_some()
    });
    // Shards can survive the loss of their agent.
    is_pinned
        || node.tree.gateway.partition_of(agent).is_some()
        || agent.shards().any(|shard| node.tree.gateway.exists(&shard))
}

pub(crate) async fn revoke(call: &Call) -> Answer<Plan<'_>> {
    plan(call, call.body()?).await
}

pub(super) async fn plan(call: &Call, new: NewAccessRevocation) -> Answer<Plan<'_>> {
    let revoked = Revoked::of(&new)?;
    let (action, resource) = revoked.required_action();
    let node = call.permit(action, resource).await?;
    if matches!(&revoked, Revoked::Operator(name) if name == node.access.owner()) {
        let detail =
            "the owner of the node cannot be revoked: no other operator could reverse a mistake";
        return Err(Failure::new(caxton_api::codes::CONFLICT, detail));
    }
    // An entity can be revoked before its first message.
    if let Revoked::Agent(address) | Revoked::Deployment(address, _) = &revoked
        && !is_in_directory(node, &address.without_entity())
    {
        agent_record(node, &address.without_entity()).await?;
    }
    let record = change_record(node, new.reason)?;
    let (kind, id) = revoked.kind_and_id();
    let revocation = shape(kind, id, &record);
    let details = with_reason(format!("{}:{}", revocation.kind, revocation.id), &record);
    let (mut effect, event) = (
        revoked.effect(&node.access.in_force().access),
        revoked.event(),
    );
    let descendants = revoked.source().map(|source| Descendants::of(call, source));
    if let Some(descendants) = descendants.as_ref().filter(|_| call.is_dry_run) {
        effect += &descendants.settle(call).await?.clauses();
    }
    let level = call.level(PolicyAction::Freeze)?;
    let is_agent = matches!(revoked, Revoked::Agent(_) | Revoked::Deployment(..));
    let edit = Edit::new(effect, move |access| revoked.apply(access, record, level));
    Ok(edit
        .event(event)
        .details(details)
        .then(move |reached| async move {
            tracing::warn!(kind = revocation.kind, id = revocation.id, "access revoked");
            let effective_on = if reached.effective_on.is_empty() {
                vec![node.about.name.to_string()]
            } else {
                reached.effective_on
            };
            let mut revocation = AccessRevocation {
                effective_on,
                awaited: reached.awaited,
                ..revocation
            };
            if let Some(devices) = node.devices.as_ref().filter(|_| is_agent) {
                await_also(&mut revocation, words(&devices.confirm().await.awaited));
            }
            if let Some(descendants) = descendants {
                revocation.consequences = descendants.settle(call).await?;
            }
            Ok(Json(revocation))
        }))
}

/// Reports members as awaited that may have the revocation, but have not confirmed that they closed its sessions.
fn await_also(revocation: &mut AccessRevocation, members: Vec<String>) {
    revocation.effective_on.retain(|one| !members.contains(one));
    revocation.awaited.extend(members);
    revocation.awaited.sort_unstable();
    revocation.awaited.dedup();
}

pub(crate) async fn list_revocations(call: &Call) -> Answer<Json<Page<AccessRevocation>>> {
    let query: PageQuery = call.query()?;
    let limit = limit(query.limit)?;
    let node = call.node()?;
    let access = node.access.in_force().access.clone();
    let keys = access.keys.iter();
    let keys =
        keys.filter_map(|(name, row)| Some((("key", name.to_string()), row.revoked.as_ref()?)));
    let operators = access.operators.iter();
    let operators = operators
        .filter_map(|(name, row)| Some((("operator", name.to_string()), row.revoked.as_ref()?)));
    let tokens = access
        .tokens
        .iter()
        .map(|(id, record)| (("token", id.to_string()), record));
    let agents = access
        .agents
        .iter()
        .map(|(id, record)| (("agent", id.to_string()), record));
    let deployments = access.deployments.iter();
    let deployments = deployments.map(|(id, record)| (("deployment", id.clone()), record));
    let all = keys
        .chain(operators)
        .chain(tokens)
        .chain(agents)
        .chain(deployments);
    let mut all: Vec<AccessRevocation> = all
        .map(|((kind, id), record)| shape(kind, id, record))
        .collect();
    all.sort_by_key(place);
    let after = query.cursor.unwrap_or_default();
    all.retain(|one| place(one) > after);
    all.truncate(limit + 1);
    Ok(Json(page(all, limit, place)))
}

fn place(one: &AccessRevocation) -> String {
    format!("{} {}", one.kind, one.id)
}

pub(crate) async fn reinstate_agent(call: &Call) -> Answer<Plan<'_>> {
    // SECURITY: a misspelt `entity` must not reinstate the whole agent.
    call.query::<ReinstateQuery>()?;
    let (node, address) = (call.node()?, call.agent_or_entity()?);
    let (access, whole) = (call.context.access(), address.without_entity());
    // A misspelt name must not look like a reinstatement, nor that of an entity whose whole agent is revoked.
    if !access.agents.contains_key(&address)
        && !access.agents.contains_key(&*whole)
        && is_in_directory(node, &whole)
    {
        let reason = format!("{} is not revoked", described(&address));
        return Ok(Plan::unchanged(&reason, StatusCode::NO_CONTENT));
    }
    let enrolled = (node.devices.as_ref()).filter(|devices| devices.enrolment(&address).is_some());
    let (agent, level) = (address.clone(), call.level(PolicyAction::Freeze)?);
    let change = move |access: &mut Access| access.reinstate_agent(&agent, level);
    let Some(devices) = enrolled else {
        let effect = format!(
            "reinstates {}: it sends and receives again",
            described(&address)
        );
        return Ok(Edit::new(effect, change).respond(|| Ok(StatusCode::NO_CONTENT)));
    };
    if !call.context.access().agents.contains_key(&address) {
        // The device of an agent that is not revoked keeps its key.
        return Err(missing("revoked agent", &address.to_string()));
    }
    let effect =
        format!("reinstates agent {address} and forgets its key: the device must enrol again");
    let preview = call.try_edit(Edit::new(effect, change.clone()));
    Ok(Plan::with_preview(preview, async move {
        call.try_edit(Edit::new("", change.clone()))
            .await
            .map(drop)?;
        // SECURITY: the key goes first, so that a stolen device cannot connect between the two changes.
        let key_forgotten = devices.forget_key(&address).await?;
        if !key_forgotten {
            call.edit(Edit::new("no key", change)).await?;
            return Ok(Done::without_event(StatusCode::NO_CONTENT));
        }
        call.edit(Edit::new("key forgotten", change)).await?;
        let agent = address.to_string();
        Ok(Done::without_event(Json(Reinstated {
            agent,
            key_forgotten,
        })))
    }))
}

fn shape(kind: &str, id: String, record: &ChangeRecord) -> AccessRevocation {
    AccessRevocation {
        kind: kind.to_owned(),
        id,
        revoked_at: rfc3339_ms(record.at_ms),
        revoked_by: record.by.clone(),
        reason: record.reason.clone(),
        effective_on: Vec::new(),
        awaited: Vec::new(),
        consequences: Consequences::default(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn member_with_open_sessions_is_reported_as_awaited() {
        let record = ChangeRecord {
            by: "operator:ann".to_owned(),
            at_ms: 1,
            reason: String::new(),
        };
        let mut revocation = AccessRevocation {
            effective_on: words(&["node-1", "node-2"]),
            awaited: words(&["node-3"]),
            ..shape("agent", "acme/laptop".to_owned(), &record)
        };
        await_also(&mut revocation, words(&["node-2", "node-3"]));
        assert_eq!(revocation.effective_on, ["node-1"]);
        assert_eq!(revocation.awaited, ["node-2", "node-3"]);
    }
}
