//! Records what a node observes without a request: the settings that it runs with, denied messages, failed agents, ended canaries, and
//! members that go down or return.
//!
//! Agents and members are polled. What changes and changes back between two polls is not recorded.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use caxton_actors::{
    ports::Denials,
    supervision::{ChildState, ChildStatus},
    tree::Tree,
};
use caxton_audit::{Ending, Event, EventType, Severity, Text};
use caxton_capabilities::{Denied, Principal, TraceId};
use caxton_config::Summary;
use caxton_mesh::{
    PeerName,
    membership::{SharedView, State},
};
use tokio::{sync::watch, time::MissedTickBehavior};
use tokio_util::sync::CancellationToken;

use super::Audit;

/// How often agents are checked. This copies their list: 1 ms for a thousand.
const LOOK_EVERY: Duration = Duration::from_secs(5);

/// The event that the node runs with these settings since a start or reload: their hash, and the names of those that
/// are not at their defaults.
pub fn configured(audit: &Audit, summary: &Summary, action: &str) -> Event {
    let changed = match summary.changed.as_slice() {
        [] => "all at their defaults".to_owned(),
        some => format!("not at their defaults: {}", some.join(", ")),
    };
    let words = format!("sha256:{}, {changed}", summary.sha256);
    let event = audit.event(EventType::ConfigurationApplied, action, "node");
    event.ended(Ending::Success, &words)
}

impl Denials for Audit {
    fn denied(
        &self,
        sender: &Principal,
        receiver: &Principal,
        trace: Option<TraceId>,
        why: &Denied,
    ) {
        let kind = EventType::AuthorizationDeny;
        let event = self.event(kind, "message.send", &receiver.to_string());
        let mut event = event
            .ended(Ending::Denied, &why.public_text())
            .because(why.refusal.reason());
        event.severity = Severity::Low;
        event.actor = Text::escape(&sender.to_string());
        event.context.trace_id = trace.map(|trace| Text::escape(&trace.to_string()));
        if let Principal::Agent(address) = sender {
            event.context.tenant = Some(Text::escape(address.tenant.as_str()));
        }
        self.append(event);
    }
}

/// Records changes of agents and members until the node stops.
///
/// `view` has the members of the cluster; none on a node without a cluster.
pub async fn observe(
    audit: Arc<Audit>,
    tree: Tree,
    mut view: Option<watch::Receiver<SharedView>>,
    stop: CancellationToken,
) {
    let (mut agents, mut members) = (Agents::default(), Members::default());
    let mut canaries = tree.gateway.canary_results();
    let mut tick = tokio::time::interval(LOOK_EVERY);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            _ = tick.tick() => {
                for (agent, why) in agents.changes(failed(tree.agents().status())) {
                    let event = audit.event(EventType::AgentFailed, "give-up", &agent);
                    let mut event = event.ended(Ending::Failure, &why);
                    event.severity = Severity::Medium;
                    audit.append(event);
                }
            }
            Ok((agent, result)) = canaries.recv() => {
                let (action, words) = match &result.reason {
                    Some(reason) => ("roll-back", format!("canary version {}: {reason}", result.version)),
                    None => ("promote", format!("canary version {}", result.version)),
                };
                let event = audit.event(EventType::AgentUpdated, action, &agent.to_string());
                let mut event = event.ended(Ending::Success, &words);
                event.context.tenant = Some(Text::escape(agent.tenant.as_str()));
                audit.append(event);
            }
            seen = changed(&mut view) => {
                let others = seen.members.iter().filter(|member| !member.is_own);
                let others = others.map(|member| (Arc::clone(&member.name), member.state));
                for (kind, name, state) in members.changes(others) {
                    let event = audit.event(kind, "see", &format!("node:{name}"));
                    audit.append(event.ended(Ending::Success, state.word()));
                }
            }
        }
    }
}

/// Waits until the members change; for ever on a node without a cluster.
///
/// # Cancel safety
/// The next call returns the change.
async fn changed(view: &mut Option<watch::Receiver<SharedView>>) -> SharedView {
    if let Some(view) = view
        && view.changed().await.is_ok()
    {
        return view.borrow_and_update().clone();
    }
    std::future::pending().await
}

/// Agents that supervision has given up restarting, with the last error.
fn failed(all: Vec<ChildStatus>) -> BTreeMap<String, String> {
    all.into_iter()
        .filter(|child| child.state == ChildState::Failed)
        .map(|child| (child.name, child.last_error.unwrap_or_default()))
        .collect()
}

/// Agents that are known to have failed.
#[derive(Debug, Default)]
struct Agents(BTreeSet<String>);

impl Agents {
    /// Agents that have failed since the last call, each with the reason.
    fn changes(&mut self, failed: BTreeMap<String, String>) -> Vec<(String, String)> {
        let before = std::mem::replace(&mut self.0, failed.keys().cloned().collect());
        let mut changes: Vec<(String, String)> = failed.into_iter().collect();
        changes.retain(|(agent, _)| !before.contains(agent));
        changes
    }
}

/// Members, and whether each was up.
#[derive(Debug, Default)]
struct Members(BTreeMap<PeerName, bool>);

impl Members {
    /// Members that went down or returned since the last call. A member that is new or no longer listed is not reported
    /// here: its admission or removal is an event of its own.
    fn changes(
        &mut self,
        others: impl Iterator<Item = (PeerName, State)>,
    ) -> Vec<(EventType, PeerName, State)> {
        let mut changes = Vec::new();
        let mut now = BTreeMap::new();
        for (name, state) in others {
            let before = self.0.get(&name).copied();
            let is_there = match state {
                State::Alive => true,
                // A suspected member may refute the suspicion.
                State::Suspect => before.unwrap_or(true),
                State::Down | State::Left => false,
            };
            now.insert(Arc::clone(&name), is_there);
            let kind = match (before, is_there) {
                (Some(true), false) => EventType::MemberDown,
                (Some(false), true) => EventType::MemberReturned,
                (Some(_) | None, _) => continue,
            };
            changes.push((kind, name, state));
        }
        self.0 = now;
        changes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_agent_is_reported_once_until_it_recovers() {
        let failed = |names: &[&str]| -> BTreeMap<String, String> {
            let why = |name: &&str| ((*name).to_owned(), "it crashes".to_owned());
            names.iter().map(why).collect()
        };
        let mut agents = Agents::default();
        let mut reported = |names: &[&str]| -> Vec<String> {
            let changes = agents.changes(failed(names)).into_iter();
            changes.map(|(agent, _)| agent).collect()
        };
        assert_eq!(reported(&["a/one"]), ["a/one"]);
        assert_eq!(reported(&["a/one", "a/two"]), ["a/two"]);
        assert!(reported(&["a/two"]).is_empty());
        assert_eq!(
            reported(&["a/one", "a/two"]),
            ["a/one"],
            "it was up in between"
        );
    }

    #[test]
    fn only_members_that_go_down_or_return_are_reported() {
        let mut members = Members::default();
        let mut reported = |seen: &[(&str, State)]| -> Vec<(EventType, String)> {
            let seen = seen
                .iter()
                .map(|(name, state)| (PeerName::from(*name), *state));
            let changes = members.changes(seen).into_iter();
            changes
                .map(|(kind, name, _)| (kind, name.to_string()))
                .collect()
        };
        let nothing: [(EventType, String); 0] = [];
        assert_eq!(
            reported(&[("a", State::Alive), ("b", State::Down)]),
            nothing
        );
        assert_eq!(
            reported(&[("a", State::Suspect), ("b", State::Suspect)]),
            nothing
        );
        assert_eq!(
            reported(&[("a", State::Down), ("b", State::Alive)]),
            [
                (EventType::MemberDown, "a".to_owned()),
                (EventType::MemberReturned, "b".to_owned())
            ]
        );
        assert_eq!(
            reported(&[("a", State::Suspect), ("b", State::Left)]),
            [(EventType::MemberDown, "b".to_owned())]
        );
        assert_eq!(reported(&[]), nothing, "they were taken out");
        assert_eq!(reported(&[("a", State::Alive)]), nothing, "it is another");
    }
}
