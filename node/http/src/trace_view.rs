//! Summarizes the hops of a trace, one entry for each message. Pure.

use std::collections::{BTreeSet, HashMap, HashSet};

use caxton_actors::envelope::{Hop, Step};
use caxton_api::types::{Trace, TraceSummary, TracedContent, TracedMessage};
use caxton_capabilities::{Address, MessageId, Principal, TraceId};

use super::convert::{count, micros, rfc3339_us};

/// Whether a wanted agent sent or received a message of the trace.
pub(super) fn concerns(hops: &[Hop], is_wanted: impl Fn(&Address) -> bool) -> bool {
    let is = |party: &Principal| party.as_agent().is_some_and(&is_wanted);
    hops.iter().any(|hop| match &hop.step {
        Step::Accepted {
            sender, receiver, ..
        }
        | Step::Unsent {
            sender, receiver, ..
        } => is(sender) || is(receiver),
        _ => false,
    })
}

/// Whether a hop only says that a leader has found the message in its partition. This node may have accepted it too.
fn is_taken_over(hop: &Hop) -> bool {
    matches!(&hop.step, Step::Accepted { rule, .. } if rule.is_empty())
}

/// The messages that were refused or had a failed attempt.
pub(super) fn failed(hops: &[Hop]) -> HashSet<MessageId> {
    let failed = hops
        .iter()
        .filter(|hop| matches!(hop.step.as_str(), "refused" | "failed" | "dead-lettered"));
    failed.map(|hop| hop.message).collect()
}

/// The entry of a trace in lists; none if no `accepted` hop is left.
pub(super) fn summary(trace: TraceId, hops: &[Hop]) -> Option<TraceSummary> {
    let (first, last) = (hops.first()?, hops.last()?);
    let mut known = HashSet::new();
    let new = hops.iter().filter(|hop| {
        matches!(hop.step, Step::Accepted { .. })
            && (known.insert(hop.message) || !is_taken_over(hop))
    });
    let mut accepted = new.filter_map(|hop| match &hop.step {
        Step::Accepted {
            sender,
            receiver,
            performative,
            ..
        } => Some((sender, receiver, performative)),
        _ => None,
    });
    let (sender, receiver, performative) = accepted.next()?;
    Some(TraceSummary {
        trace: trace.to_string(),
        started_at: rfc3339_us(first.at_us),
        sender: sender.to_string(),
        receiver: receiver.to_string(),
        performative: performative.to_string(),
        messages: 1 + count(accepted.count()),
        failed: count(failed(hops).len()),
        took_us: last.at_us.saturating_sub(first.at_us),
    })
}

/// Summarizes hops, in the order of recording, by message; none without hops.
///
/// Messages whose `accepted` hop was dropped are omitted, because sender and receiver are unknown. Messages that were
/// refused are included, with the reason.
pub(super) fn fold(node: &str, trace: TraceId, hops: &[Hop], truncated: bool) -> Option<Trace> {
    let start = hops.first()?.at_us;
    let mut messages: Vec<TracedMessage> = Vec::new();
    let mut positions: HashMap<MessageId, usize> = HashMap::new();
    for hop in hops {
        if let Some(message) = begun(node, hop, start) {
            if is_taken_over(hop) && positions.contains_key(&hop.message) {
                continue;
            }
            positions.entry(hop.message).or_insert(messages.len());
            messages.push(message);
        } else if let Some(message) = positions
            .get(&hop.message)
            .and_then(|at| messages.get_mut(*at))
        {
            step(message, hop, start);
        }
    }
    // Hops of different actors may be recorded slightly out of order.
    messages.sort_by_key(|message| message.accepted_us);
    let end = hops.iter().map(|hop| hop.at_us).max()?;
    Some(Trace {
        trace: trace.to_string(),
        started_at: rfc3339_us(start),
        took_us: end.saturating_sub(start),
        messages,
        truncated,
        has_hidden: false,
        missing_nodes: Vec::new(),
    })
}

fn begun(node: &str, hop: &Hop, start: u64) -> Option<TracedMessage> {
    let (parties, performative, conversation, cause, (rule, chain), bytes, reason) = match &hop.step
    {
        Step::Accepted {
            sender,
            receiver,
            performative,
            conversation,
            cause,
            rule,
            chain,
            bytes,
            ..
        } => {
            let by = (&**rule, &**chain);
            let parties = (sender, receiver);
            (parties, performative, conversation, *cause, by, bytes, None)
        }
        Step::Unsent {
            sender,
            receiver,
            performative,
            conversation,
            cause,
            bytes,
            kind,
            reason,
        } => {
            let (parties, why) = ((sender, receiver), format!("{kind}: {reason}"));
            let by = ("", &[][..]);
            let cause = Some(*cause);
            (
                parties,
                performative,
                conversation,
                cause,
                by,
                bytes,
                Some(why),
            )
        }
        _ => return None,
    };
    let (sender, receiver) = parties;
    Some(TracedMessage {
        message: hop.message.to_string(),
        cause: cause.map(|cause| cause.to_string()),
        node: node.to_owned(),
        sender: sender.to_string(),
        receiver: receiver.to_string(),
        performative: performative.to_string(),
        conversation: conversation.to_string(),
        bytes: *bytes,
        rule: rule.to_string(),
        chain: chain.iter().map(ToString::to_string).collect(),
        accepted_us: hop.at_us.saturating_sub(start),
        waited_us: None,
        started_us: None,
        ended_us: reason.as_ref().map(|_over| hop.at_us.saturating_sub(start)),
        cpu_us: None,
        host_calls: None,
        memory_bytes: None,
        version: None,
        attempts: 0,
        state: hop.step.as_str().to_owned(),
        fault: match &hop.step {
            Step::Unsent { kind, .. } => Some(kind.to_string()),
            _ => None,
        },
        reason,
        content: None,
        node_role: None,
        calls: Vec::new(),
    })
}

/// The agents that sent or received each message of a trace. Messages whose parties are no longer known are omitted.
pub(super) fn parties(hops: &[Hop]) -> HashMap<MessageId, Vec<Address>> {
    let mut parties = HashMap::new();
    for hop in hops {
        if let Step::Accepted {
            sender, receiver, ..
        }
        | Step::Unsent {
            sender, receiver, ..
        } = &hop.step
        {
            let agents = [sender, receiver]
                .into_iter()
                .filter_map(Principal::as_agent);
            parties.insert(hop.message, agents.cloned().collect());
        }
    }
    parties
}

/// The messages from or to one of `agents`.
pub(super) fn messages_of(
    parties: &HashMap<MessageId, Vec<Address>>,
    agents: &BTreeSet<Address>,
) -> HashSet<MessageId> {
    let own = parties
        .iter()
        .filter(|(_, of)| of.iter().any(|agent| agents.contains(agent)));
    own.map(|(message, _)| *message).collect()
}

/// Removes the reasons why messages failed, except for those to `agents`: they can name functions of the receiver's program.
pub(super) fn hide_faults(hops: &mut [Hop], agents: &BTreeSet<Address>) {
    let receivers = hops.iter().filter_map(|hop| match &hop.step {
        Step::Accepted { receiver, .. } => Some((hop.message, receiver.as_agent()?)),
        _ => None,
    });
    let hidden = receivers.filter(|(_, receiver)| !agents.contains(*receiver));
    let hidden: HashSet<MessageId> = hidden.map(|(message, _)| message).collect();
    for hop in hops.iter_mut().filter(|hop| hidden.contains(&hop.message)) {
        if let Step::Failed { reason, .. } | Step::DeadLettered { reason } = &mut hop.step {
            "the agent failed".clone_into(reason);
        }
    }
}

/// Adds the recorded contents of these messages to a trace.
pub(super) fn add_contents(trace: &mut Trace, hops: &[Hop], readable: &HashSet<MessageId>) {
    let mut contents: HashMap<String, TracedContent> = HashMap::new();
    for hop in hops.iter().filter(|hop| readable.contains(&hop.message)) {
        if let Step::Content {
            content_type,
            start,
        } = &hop.step
        {
            let content = TracedContent {
                content_type: content_type.to_string(),
                text: text(start),
                kept_bytes: count(start.len()),
            };
            contents.insert(hop.message.to_string(), content);
        }
    }
    for message in &mut trace.messages {
        message.content = contents.remove(&message.message);
    }
}

/// The text of a content whose end may be missing; none if it is binary.
fn text(start: &[u8]) -> Option<String> {
    let whole = match std::str::from_utf8(start) {
        Ok(text) => text,
        // The last character is incomplete.
        Err(error) if error.error_len().is_none() => {
            std::str::from_utf8(start.get(..error.valid_up_to())?).ok()?
        }
        Err(_binary) => return None,
    };
    Some(whole.to_owned())
}

fn traced_call(
    call: &caxton_actors::envelope::ExternalHop,
    ended_us: u64,
) -> caxton_api::types::TracedCall {
    let took_us = micros(call.took);
    caxton_api::types::TracedCall {
        kind: call.kind.clone(),
        target: call.target.clone(),
        outcome: call.outcome.clone(),
        started_us: ended_us.saturating_sub(took_us),
        took_us,
        sent_bytes: call.sent,
        received_bytes: call.received,
        tokens: call.tokens,
        secrets: call.secrets.clone(),
    }
}

fn step(message: &mut TracedMessage, hop: &Hop, start: u64) {
    if matches!(hop.step, Step::Content { .. }) {
        return; // Contents are only for callers who may read them: see `add_contents`.
    }
    if let Step::NodeRole(role) = &hop.step {
        message.node_role = Some(role.to_string());
        return;
    }
    let at = hop.at_us.saturating_sub(start);
    if let Step::External(call) = &hop.step {
        return message.calls.push(traced_call(call, at));
    }
    message.ended_us = Some(at);
    match &hop.step {
        Step::Accepted { .. }
        | Step::Unsent { .. }
        | Step::Content { .. }
        | Step::NodeRole(_)
        | Step::External(_) => {
            return;
        }
        Step::Started {
            waited,
            version,
            attempt,
        } => {
            message.started_us = Some(at);
            message.ended_us = None;
            message.waited_us = Some(micros(*waited));
            message.version = Some(*version);
            message.attempts = *attempt;
        }
        Step::Handled {
            cpu,
            host_calls,
            memory,
            ..
        } => {
            message.cpu_us = Some(micros(*cpu));
            message.host_calls = Some(*host_calls);
            message.memory_bytes = Some(*memory);
            (message.reason, message.fault) = (None, None);
        }
        Step::Answered | Step::Unread => {}
        Step::Refused { kind, reason } | Step::Failed { kind, reason, .. } => {
            message.reason = Some(format!("{kind}: {reason}"));
            message.fault = Some(kind.to_string());
        }
        Step::DeadLettered { reason } => message.reason = Some(reason.clone()),
    }
    hop.step.as_str().clone_into(&mut message.state);
}

#[cfg(test)]
mod tests;
