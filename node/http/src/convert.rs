//! Converts internal values into types of the API. Pure, except for reading counters.

use std::{
    collections::BTreeMap,
    sync::atomic::Ordering,
    time::{Duration, SystemTime},
};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use caxton_actors::{
    canary::Sample,
    envelope::Envelope,
    gateway::AgentPort,
    ports::{AgentRecord, DeadLetter, Desired, Version},
    registry,
    shards::EntitySummary,
    supervision::ChildState,
};
use caxton_api::types;
use caxton_capabilities::{Reason, Shard};
use jiff::Timestamp;

use crate::{app::App, remote::facts::device_of};

/// A duration in microseconds.
pub(super) fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

/// A count as `u64`.
pub(super) fn count(number: usize) -> u64 {
    u64::try_from(number).unwrap_or(u64::MAX)
}

/// RFC 3339 in UTC with microseconds.
pub(super) fn rfc3339(time: SystemTime) -> String {
    shown(Timestamp::try_from(time).ok())
}

/// RFC 3339, from milliseconds since the Unix epoch.
pub(super) fn rfc3339_ms(ms: u64) -> String {
    shown(
        i64::try_from(ms)
            .ok()
            .and_then(|ms| Timestamp::from_millisecond(ms).ok()),
    )
}

/// RFC 3339, from microseconds since the Unix epoch.
pub(super) fn rfc3339_us(us: u64) -> String {
    shown(
        i64::try_from(us)
            .ok()
            .and_then(|us| Timestamp::from_microsecond(us).ok()),
    )
}

fn shown(time: Option<Timestamp>) -> String {
    // No real time lies outside of jiff's years -9999 to 9999.
    format!("{:.6}", time.unwrap_or(Timestamp::UNIX_EPOCH))
}

/// The reason why policies and revocations do not let an agent run.
fn restriction(app: &App, record: &AgentRecord) -> Option<Reason> {
    let trust = app.tree.trust.now();
    let stopped = trust
        .snapshot()
        .stops(&record.address.without_entity(), record.current);
    stopped.or_else(|| app.access.frozen_here().map(|_| Reason::NodeFrozen))
}

/// An agent's state. Only an agent that handles messages is `running`.
pub(super) fn agent_state(
    app: &App,
    record: &AgentRecord,
    port: Option<&AgentPort>,
) -> &'static str {
    if record.desired == Desired::Stopped {
        return "stopped";
    }
    match restriction(app, record) {
        Some(Reason::Frozen | Reason::NodeFrozen) => return "frozen",
        Some(_) => return "suspended",
        None if app.external.lacks_tenant_key(&record.address).is_some() => return "suspended",
        None => {}
    }
    let Some(port) = port else { return "starting" };
    if port.is_up() {
        return "running";
    }
    match app.tree.agents().status_of(&record.address.to_string()) {
        None => "starting",
        Some(child) => match child.state {
            // The agent started between the two reads, or is about to.
            ChildState::Starting | ChildState::Running => "starting",
            ChildState::Restarting { .. } | ChildState::Stopping => "restarting",
            ChildState::Stopped => "stopped",
            ChildState::Failed => "failed",
        },
    }
}

/// The entities of an agent that runs on this node.
fn entity_summary(app: &App, record: &AgentRecord) -> Option<EntitySummary> {
    let gateway = &app.tree.gateway;
    let port = gateway.routes().get(&record.address)?;
    (port.address.shard.is_none()).then(|| gateway.entity_summary(&port))
}

/// An agent without its versions. Its counters include its entities on all nodes.
pub(super) fn agent(app: &App, record: &AgentRecord) -> types::Agent {
    let mut agent = local_agent(app, record);
    if let Some(EntitySummary { elsewhere, .. }) = entity_summary(app, record) {
        for (sum, more) in [
            (&mut agent.handled, elsewhere.handled),
            (&mut agent.failed, elsewhere.failed),
            (&mut agent.instances, elsewhere.instances),
            (&mut agent.memory_bytes, elsewhere.memory_bytes),
            (&mut agent.cpu_us, elsewhere.cpu_us),
        ] {
            *sum = sum.saturating_add(more);
        }
        agent.last_error = agent.last_error.or(elsewhere.last_error);
    }
    agent
}

/// The same with the counters of this node.
fn local_agent(app: &App, record: &AgentRecord) -> types::Agent {
    let port = app.tree.gateway.routes().get(&record.address);
    let state = agent_state(app, record, port.as_deref());
    let read = |counter: fn(&AgentPort) -> u64| port.as_deref().map_or(0, counter);
    let (mailbox, mailbox_max) = port.as_ref().map_or((0, 0), |port| port.queued());
    let mut waiting = app.waiting(record.partition, record.id);
    let version = record.current_version();
    // Its shards are in its ledger, and their messages wait for the same device.
    if record.is_sharded
        && version.is_some_and(Version::is_remote)
        && let Ok(ledger) = app.ledger(record.partition)
    {
        let in_shard = |shard: Shard| ledger.waiting_in_shard(shard.id(record.id)).ok();
        waiting += Shard::all().filter_map(in_shard).sum::<u64>();
    }
    let trust = app.tree.trust.now();
    let suspended = restriction(app, record);
    let class = trust.snapshot().class(&record.address);
    types::Agent {
        id: record.id.to_string(),
        tenant: record.address.tenant.to_string(),
        name: record.address.agent.to_string(),
        state: state.to_owned(),
        version: record.current,
        sequence: record.sequence,
        partition: crate::ledgers::number(record.partition),
        program: version
            .map(|version| program(version.program))
            .unwrap_or_default(),
        source: version
            .map(|version| version.source.clone())
            .unwrap_or_default(),
        owner: record.owner.to_string(),
        created_at: rfc3339_ms(record.created_ms),
        deployed_at: rfc3339_ms(version.map_or(record.created_ms, |version| version.deployed_ms)),
        node: app.about.name.to_string(),
        mailbox: count(mailbox).max(waiting),
        waiting,
        mailbox_max: count(mailbox_max),
        handled: read(|port| port.status.handled.load(Ordering::Relaxed)),
        failed: read(|port| port.status.failed.load(Ordering::Relaxed)),
        instances: read(|port| port.status.instances.load(Ordering::Relaxed)),
        memory_bytes: read(|port| port.status.memory_bytes.load(Ordering::Relaxed)),
        cpu_us: read(|port| port.status.cpu_us.load(Ordering::Relaxed)),
        last_error: port.as_ref().and_then(|port| port.status.last_error()),
        services: version
            .map(|version| words(&version.services))
            .unwrap_or_default(),
        protocols: version
            .map(|version| words(&version.protocols))
            .unwrap_or_default(),
        limits: version.map_or_else(BTreeMap::new, |version| app.wasm.limits_in_force(version)),
        versions: Vec::new(),
        settings: None,
        outcome: None,
        suspended: (suspended.map(|reason| reason.to_string()))
            .or_else(|| app.external.lacks_tenant_key(&record.address)),
        suspended_code: suspended,
        classification: class.map(|class| class.holds.to_string()),
        declassifies_to: class
            .filter(|class| class.declassifies())
            .map(|class| class.sends.to_string()),
        topics: version.map_or_else(Vec::new, |version| {
            words(version.triggers.topics.union(&record.subscribed))
        }),
        waits_for: port
            .as_ref()
            .and_then(|port| Some(port.waits_for()?.to_string())),
        paused_for: port
            .as_ref()
            .and_then(|port| Some(port.paused_for()?.as_str().to_owned())),
        state_format: version.map(|version| version.state_format.0.into()),
        canary: canary(record, port.as_deref()),
        remote: device_of(app, record),
        entities: None,
        active_entities: None,
        entity_bytes: None,
        entities_by_node: BTreeMap::new(),
        outdated_shards: None,
        idle_after_ms: version.and_then(|version| version.idle_after_ms),
    }
}

/// The digest of a remote agent names no stored program.
pub(crate) fn program(digest: caxton_capabilities::Digest) -> String {
    if digest == caxton_actors::ports::REMOTE_PROGRAM {
        "remote".to_owned()
    } else {
        digest.to_string()
    }
}

fn canary(record: &AgentRecord, port: Option<&AgentPort>) -> Option<types::Canary> {
    let Some(canary) = record.canary else {
        let newest = record.versions.last()?.number;
        let ended = record
            .last_canary
            .clone()
            .filter(|ended| ended.version == newest)?;
        let state = if ended.reason.is_some() {
            "rolled-back"
        } else {
            "promoted"
        };
        return Some(types::Canary {
            version: ended.version,
            state: state.to_owned(),
            reason: ended.reason,
            ..types::Canary::default()
        });
    };
    let running = port.and_then(AgentPort::canary);
    let both = running
        .as_ref()
        .map(|running| running.comparison())
        .unwrap_or_default();
    let sample = |sample: &Sample| types::CanarySample {
        messages: sample.messages,
        failures: sample.failures,
        p50_us: sample.latency_us(50),
        p95_us: sample.latency_us(95),
    };
    Some(types::Canary {
        version: canary.version,
        state: "running".to_owned(),
        reason: None,
        percent: Some(canary.share.percent.into()),
        left_ms: Some(running.map_or(canary.share.duration_ms, |running| {
            micros(running.left()) / 1_000
        })),
        sample: Some(sample(&both.canary)),
        current_sample: Some(sample(&both.current)),
    })
}

/// An agent with its versions, newest first, and the settings of the current one.
pub(super) fn whole_agent(app: &App, record: &AgentRecord) -> types::Agent {
    let versions = record
        .versions
        .iter()
        .rev()
        .map(|version| types::AgentVersion {
            version: version.number,
            current: version.number == record.current,
            canary: if record
                .canary
                .is_some_and(|canary| canary.version == version.number)
            {
                Some("running".to_owned())
            } else {
                (version.is_rejected && version.number != record.current)
                    .then(|| "rolled-back".to_owned())
            },
            program: program(version.program),
            source: version.source.clone(),
            deployed_at: rfc3339_ms(version.deployed_ms),
            deployed_by: version.deployed_by.to_string(),
        });
    let has_entities = record
        .current_version()
        .is_some_and(|version| version.entities.is_some());
    let summary = entity_summary(app, record);
    let entities =
        (summary.as_ref()).filter(|all| has_entities || all.count > 0 || all.outdated > 0);
    let by_node = entities.into_iter().flat_map(|all| &all.nodes);
    types::Agent {
        versions: versions.collect(),
        entities: entities.map(|all| all.count).or(has_entities.then_some(0)),
        active_entities: entities.map(|all| all.active),
        entity_bytes: entities.map(|all| all.bytes),
        entities_by_node: by_node
            .map(|(node, count)| (node.to_string(), *count))
            .collect(),
        outdated_shards: entities
            .map(|all| all.outdated)
            .filter(|shards| *shards > 0),
        settings: (record.current_version()).map(|version| version.settings().into()),
        ..agent(app, record)
    }
}

/// Each value as text.
pub(super) fn words<'a, T: ToString + 'a>(words: impl IntoIterator<Item = &'a T>) -> Vec<String> {
    words.into_iter().map(ToString::to_string).collect()
}

/// A difference between two versions.
pub(super) fn change(change: registry::Change) -> types::Change {
    let registry::Change { field, from, to } = change;
    types::Change { field, from, to }
}

/// A content as text, or else in base 64.
pub(super) fn content(bytes: &[u8]) -> (Option<String>, Option<String>) {
    match std::str::from_utf8(bytes) {
        Ok(text) => (Some(text.to_owned()), None),
        Err(_binary) => (None, Some(BASE64_STANDARD.encode(bytes))),
    }
}

/// A message with its content.
pub(super) fn message(envelope: &Envelope) -> types::Message {
    let (content, content_base64) = content(&envelope.content);
    types::Message {
        id: envelope.id.to_string(),
        performative: envelope.performative.to_string(),
        sender: envelope.sender.to_string(),
        receiver: envelope.receiver.to_string(),
        conversation: envelope.conversation.to_string(),
        protocol: envelope.protocol.map(|protocol| protocol.to_string()),
        reply_with: envelope.reply_with.as_deref().map(str::to_owned),
        in_reply_to: envelope.in_reply_to.as_deref().map(str::to_owned),
        content_type: envelope.content_type.to_string(),
        content,
        content_base64,
        delivery: envelope.delivery.to_string(),
    }
}

/// A message for the live stream, without its content.
pub(super) fn passing(envelope: &Envelope, now: SystemTime) -> types::MessageEvent {
    types::MessageEvent {
        at: rfc3339(now),
        message: envelope.id.to_string(),
        trace: envelope.trace.trace.to_string(),
        conversation: envelope.conversation.to_string(),
        performative: envelope.performative.to_string(),
        sender: envelope.sender.to_string(),
        receiver: envelope.receiver.to_string(),
        bytes: count(envelope.content.len()),
    }
}

/// A dead letter without its content.
pub(super) fn dead_letter(letter: &DeadLetter) -> types::DeadLetter {
    let envelope = &letter.envelope;
    types::DeadLetter {
        message: envelope.id.to_string(),
        at: rfc3339_ms(letter.at_ms),
        sender: envelope.sender.to_string(),
        receiver: envelope.receiver.to_string(),
        performative: envelope.performative.to_string(),
        bytes: count(envelope.content.len()),
        attempts: letter.attempts,
        fault: letter.kind.clone(),
        reason: letter.reason.clone(),
        content: None,
    }
}

#[cfg(test)]
mod tests {
    use caxton_capabilities::settings::Restrictions;

    use super::*;
    use crate::token_rights;

    #[test]
    fn accepted_messages_are_shown_as_they_can_be_deployed_again() {
        let asked = types::Accepts {
            senders: vec!["acme/*".to_owned()],
            performatives: vec!["accept-proposal".to_owned()],
            rate: Some("100/60".to_owned()),
            signed: true,
        };
        let deployed = token_rights::accepts(Some(asked.clone())).unwrap();
        let shown = types::AcceptsChange::from(Restrictions::from(&deployed));
        assert_eq!(shown, asked.into());
    }

    #[test]
    fn times_are_rfc_3339_with_microseconds() {
        assert_eq!(
            rfc3339_us(1_700_000_000_123_456),
            "2023-11-14T22:13:20.123456Z"
        );
        assert_eq!(rfc3339_ms(1_700_000_000_000), "2023-11-14T22:13:20.000000Z");
        assert_eq!(rfc3339_ms(u64::MAX), "1970-01-01T00:00:00.000000Z");
        let later = SystemTime::UNIX_EPOCH + Duration::from_secs(60);
        assert_eq!(rfc3339(later), "1970-01-01T00:01:00.000000Z");
    }
}
