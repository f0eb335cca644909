//! Dead letters: list, show and replay. Actions on many of them are in `dead_letter_batches`.
//!
//! Callers who may operate the node see those of all tenants, others those of a tenant or agent that they may operate, or
//! whose dead letters they may replay.

use std::collections::BTreeSet;

use axum::{Json, http::StatusCode};
use caxton_api::{
    codes,
    queries::DeadLettersQuery,
    types::{DeadLetter, MessageStatus, Page},
};
use caxton_capabilities::{Address, MessageId, PolicyAction, ResourceId};
use caxton_store::{DeadLetterCursor, DeadLetterFilter, StoredLedger};

use super::{
    access::names::created_ms,
    agents::agent_record,
    call::Call,
    convert,
    entities::entity_id,
    extract::{Caller, name, shown},
    new_message::time_ms,
    page::{bad_cursor, limit, number, page},
    permit::{HandlerContext, Permitted, RequestedAction},
    plan::{Done, Plan},
    problem::{Answer, Failure},
};
use crate::ledgers::unless_deposed;

/// The filter for these texts from a client.
pub(super) fn filter(
    tenant: Option<&str>,
    agent: Option<&str>,
    entity: Option<&str>,
    kind: Option<String>,
    since: Option<&str>,
    until: Option<&str>,
) -> Answer<DeadLetterFilter> {
    Ok(DeadLetterFilter {
        tenant: tenant.map(|text| name("tenant", text)).transpose()?,
        agent: agent.map(|text| name("agent", text)).transpose()?,
        entity: entity_id(entity)?,
        kind,
        since_ms: since.map(|text| time_ms("since", text)).transpose()?,
        until_ms: until.map(|text| time_ms("until", text)).transpose()?,
    })
}

/// Each of these actions permits to list dead letters and to deliver them again.
pub(super) const REPLAYING: &[PolicyAction] = &[PolicyAction::Operate, PolicyAction::Replay];

/// Access to the dead letters that a filter selects, for callers who may do one of `actions`.
pub(super) async fn access(
    context: &HandlerContext,
    caller: &Caller,
    filter: &DeadLetterFilter,
    actions: &[PolicyAction],
) -> Answer<Permitted> {
    let tenant = filter.tenant.clone();
    let Some(tenant) = tenant.filter(|_| !may_operate_node(context, caller)) else {
        return context.operate(caller).await;
    };
    let id = match &filter.agent {
        Some(agent) => ResourceId::Agent(Address {
            entity: filter.entity.clone(),
            ..Address::new(tenant, agent.clone())
        }),
        None => ResourceId::Tenant(tenant),
    };
    let may = |action: &PolicyAction| {
        let resource = context.resource(id.clone());
        let action = *action;
        context.may(caller, &RequestedAction { action, resource })
    };
    let action = actions.iter().copied().find(may);
    let action = action.unwrap_or(PolicyAction::Operate);
    context.permit(caller, action, id).await
}

fn may_operate_node(context: &HandlerContext, caller: &Caller) -> bool {
    let node = RequestedAction::new(PolicyAction::Operate, ResourceId::Node(None));
    context.may(caller, &node)
}

/// The receivers to which the caller may not do what [`access`] permitted: a policy can deny single agents of a tenant.
pub(super) fn denied_receivers<'a>(
    context: &HandlerContext,
    caller: &Caller,
    permitted: &Permitted,
    receivers: impl Iterator<Item = &'a Address>,
) -> BTreeSet<Address> {
    if may_operate_node(context, caller) {
        return BTreeSet::new();
    }
    let each: BTreeSet<&Address> = receivers.collect();
    let is_denied = |agent: &&Address| {
        let action = permitted.requested().action;
        let resource = context.resource(ResourceId::Agent((*agent).clone()));
        !context.may(caller, &RequestedAction { action, resource })
    };
    each.into_iter().filter(is_denied).cloned().collect()
}

/// Whether the caller may operate an agent for another reason than owning it.
fn may_operate(context: &HandlerContext, caller: &Caller, agent: &Address) -> bool {
    let mut resource = context.resource(ResourceId::Agent(agent.clone()));
    resource.owner = None;
    let action = PolicyAction::Operate;
    may_operate_node(context, caller) || context.may(caller, &RequestedAction { action, resource })
}

/// The time of the oldest dead letter that the caller may replay to an agent.
///
/// SECURITY: an older one than the agent was sent to an earlier agent of that name. An operator who deploys under that name could
/// read it by a replay, so the action `replay` is not enough.
pub(super) async fn replayable_since_ms(call: &Call, node: &Permitted, agent: &Address) -> u64 {
    if may_operate(&call.context, &call.caller, agent) {
        return 0;
    }
    created_ms(node, agent).await.unwrap_or(u64::MAX)
}

/// Access to one dead letter, for callers who may operate the node or do one of `actions` to the receiver. Others
/// cannot tell an existing dead letter from a missing one.
async fn access_to(
    context: &HandlerContext,
    caller: &Caller,
    text: &str,
    actions: &[PolicyAction],
) -> Answer<(Permitted, MessageId)> {
    let id: Answer<MessageId> = name("message", text);
    if let Ok(id) = &id
        && !may_operate_node(context, caller)
        && let Some((_, letter)) = context.seen(caller).dead_letter(*id)?
        && let Some(agent) = letter.envelope.receiver.as_agent()
    {
        let may = |action: &PolicyAction| {
            let resource = context.resource(ResourceId::Agent(agent.clone()));
            let action = *action;
            context.may(caller, &RequestedAction { action, resource })
        };
        if let Some(action) = actions.iter().copied().find(may) {
            return Ok((context.agent(caller, action, agent).await?, *id));
        }
    }
    let node = context.operate(caller).await?;
    Ok((node, id?))
}

pub(crate) async fn list_dead_letters(call: &Call) -> Answer<Json<Page<DeadLetter>>> {
    let (context, caller) = (&call.context, &call.caller);
    let query: DeadLettersQuery = call.query()?;
    let limit = limit(query.limit)?;
    let filter = filter(
        query.tenant.as_deref(),
        query.agent.as_deref(),
        query.entity.as_deref(),
        query.fault,
        query.since.as_deref(),
        query.until.as_deref(),
    )?;
    let after = query.cursor.as_deref().map(cursor).transpose()?;
    let node = access(context, caller, &filter, REPLAYING).await?;
    let ledgers = node.ledgers();
    // A narrow filter can read much of the store, so this runs on a thread for blocking work.
    let read = move || {
        let mut letters = Vec::new();
        for ledger in ledgers {
            letters.extend(unless_deposed(ledger.dead_letters(
                &filter,
                after,
                limit + 1,
            ))?);
            letters.sort_by_key(|letter| std::cmp::Reverse((letter.at_ms, letter.envelope.id)));
            letters.truncate(limit + 1);
        }
        Ok::<_, caxton_actors::ports::LedgerError>(letters)
    };
    let letters = tokio::task::spawn_blocking(read)
        .await
        .map_err(|error| Failure::internal("reading the store was interrupted", &error))??;
    let Page { items, next, .. } = page(letters, limit, |letter| {
        let DeadLetterCursor { at_ms, message } = DeadLetterCursor::of(letter);
        format!("{at_ms}-{message}")
    });
    let receivers = items
        .iter()
        .filter_map(|letter| letter.envelope.receiver.as_agent());
    let denied = denied_receivers(context, caller, &node, receivers);
    let permitted = items.iter().filter(|letter| {
        let receiver = letter.envelope.receiver.as_agent();
        receiver.is_none_or(|agent| !denied.contains(agent))
    });
    Ok(Json(Page {
        items: permitted.map(convert::dead_letter).collect(),
        next,
        ..Page::default()
    }))
}

pub(super) fn cursor(text: &str) -> Answer<DeadLetterCursor> {
    let (at_ms, message) = text.split_once('-').ok_or_else(bad_cursor)?;
    Ok(DeadLetterCursor {
        at_ms: number(at_ms)?,
        message: message.parse().map_err(|_error| bad_cursor())?,
    })
}

pub(crate) async fn get_dead_letter(call: &Call) -> Answer<Json<DeadLetter>> {
    let (context, caller) = (&call.context, &call.caller);
    let text = call.text("message").to_owned();
    let (node, id) = access_to(context, caller, &text, REPLAYING).await?;
    let (_, letter) = letter(&node, id)?;
    let action = PolicyAction::ContentRead;
    let parties = [&letter.envelope.receiver, &letter.envelope.sender];
    let mut sees_content = false;
    for agent in parties.into_iter().filter_map(|party| party.as_agent()) {
        let mut resource = context.resource(ResourceId::Agent(agent.clone()));
        // SECURITY: who deploys an agent under the name of a deleted one owns only the new one's messages.
        if resource.owner.is_some()
            && let Some(port) = context.routes().any_of(agent)
            && !(agent_record(&node, &port.address).await)
                .is_ok_and(|record| record.created_ms <= letter.at_ms)
        {
            resource.owner = None;
        }
        if context.may(caller, &RequestedAction { action, resource }) {
            // The permit records who has read the content.
            sees_content = context.agent(caller, action, agent).await.is_ok();
            break;
        }
    }
    let content = sees_content.then(|| convert::message(&letter.envelope));
    Ok(Json(DeadLetter {
        content,
        ..convert::dead_letter(&letter)
    }))
}

pub(crate) async fn replay_dead_letter(call: &Call) -> Answer<Plan<'_>> {
    let text = call.text("message");
    let (node, id) = access_to(&call.context, &call.caller, text, REPLAYING).await?;
    let node = call.keep(node);
    let (ledger, letter) = letter(node, id)?;
    let home = node.home(&ledger)?;
    let Some(address) = letter.envelope.receiver.as_agent() else {
        return Err(Failure::invalid(
            "the receiver of the dead letter is not an agent",
        ));
    };
    // The current agent of that name, which may be another one than at the time of the failure, and on another node.
    let agent = match node.tree.gateway.stored_under(&home, address) {
        Some(agent) => agent,
        None => agent_record(node, address).await?.id,
    };
    if letter.at_ms < replayable_since_ms(call, node, address).await {
        return Err(Failure::new(
            codes::FORBIDDEN,
            format!(
                "message {id} was sent to an earlier agent named `{address}`: its replay needs the action `operate`"
            ),
        )
        .remedy("ask an operator to replay or purge it"));
    }
    let calls = if letter.kind == DeadLetter::DIVERGED {
        format!("; {}", DeadLetter::DIVERGED_REPLAY)
    } else {
        String::new()
    };
    let address = address.clone();
    let refusals = crate::runs::approvals::refusals_of(node, id).await?;
    let effect = format!("delivers message {id} to {address} again{calls}{refusals}");
    Ok(Plan::new(effect.clone(), async move {
        let replayed = ledger.replay(id, agent).await?;
        let replayed = replayed.ok_or_else(|| missing(text))?;
        // A stopped agent reads its messages from the ledger when it starts.
        node.tree.gateway.wake(&home, &address);
        let status = MessageStatus {
            message: text.to_owned(),
            state: "pending".to_owned(),
            attempts: 1,
            sequence: Some(replayed.acceptance.sequence),
            partition: crate::ledgers::number(ledger.partition()),
            missing_nodes: Vec::new(),
        };
        Ok(Done::new(effect, (StatusCode::ACCEPTED, Json(status))))
    }))
}

fn letter(
    node: &Permitted,
    id: MessageId,
) -> Answer<(StoredLedger, caxton_actors::ports::DeadLetter)> {
    node.dead_letter(id)?
        .ok_or_else(|| missing(&id.to_string()))
}

fn missing(id: &str) -> Failure {
    Failure::not_found(format!("unknown dead letter `{}`", shown(id)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use uuid::Uuid;

    #[test]
    fn dead_letter_cursors_round_trip() {
        let message = MessageId::from_uuid(Uuid::from_u128(5));
        let parsed = cursor(&format!("17-{message}")).unwrap();
        assert_eq!(parsed, DeadLetterCursor { at_ms: 17, message });
        assert!(cursor("17").is_err() && cursor("-17").is_err() && cursor("17-agt_x").is_err());
    }
}
