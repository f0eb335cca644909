//! Finds the current problems in what the nodes of a cluster report, each with the command that continues from it. Pure.

use std::collections::HashSet;

use caxton_api::types::{
    AgentLoad, Alert, ClusterStatus, Finding, FindingReason as Of, HealthCheck, Member, NodeAlerts,
    NodeLoad, counted,
};
use jiff::Timestamp;

/// Agents, and alerts, that are named one by one.
pub(crate) const NAMED_MAX: usize = 5;
/// How long an alert is a current problem, in seconds.
const ALERT_S: i64 = 3_600;
const MEMBERS: &str = "cluster members -o wide";
const PARTITIONS: &str = "cluster partitions -o wide";

fn warning(reason: Of, text: impl Into<String>, command: &str) -> Finding {
    Finding {
        reason,
        is_critical: false,
        subject: None,
        text: text.into(),
        command: format!("caxton {command}"),
    }
}

fn critical(reason: Of, text: impl Into<String>, command: &str) -> Finding {
    Finding {
        is_critical: true,
        ..warning(reason, text, command)
    }
}

fn about(subject: &str, finding: Finding) -> Finding {
    Finding {
        subject: Some(subject.to_owned()),
        ..finding
    }
}

/// What is known of a cluster. A list that the caller may not read is empty.
#[derive(Clone, Copy, Debug)]
pub(crate) struct State<'a> {
    /// The name of this node, if it is no longer a member.
    pub(crate) excluded: Option<&'a str>,
    pub(crate) cluster: Option<&'a ClusterStatus>,
    /// Whether the whole cluster is frozen.
    pub(crate) is_frozen: bool,
    pub(crate) members: &'a [Member],
    pub(crate) loads: &'a [NodeLoad],
    /// Nodes that did not report their load.
    pub(crate) silent: &'a [String],
    pub(crate) alerts: &'a [NodeAlerts],
    pub(crate) now: Timestamp,
}

/// The problems, the critical ones first.
pub(crate) fn of(state: State<'_>) -> Vec<Finding> {
    // To a node that was removed all others seem down.
    if let Some(removal) = of_removal(state) {
        return vec![removal];
    }
    let mut found = Vec::from_iter(state.cluster.into_iter().flat_map(of_cluster));
    found.extend(
        state
            .members
            .iter()
            .filter_map(|member| of_member(member, state)),
    );
    let is_listed = |name: &String| state.members.iter().any(|member| member.name == *name);
    found.extend(
        state
            .silent
            .iter()
            .filter(|name| !is_listed(name))
            .map(|name| silent(name)),
    );
    found.extend(of_checks(state));
    if let Some(cluster) = state
        .cluster
        .filter(|all| all.state != "healthy" && found.is_empty())
    {
        let cause = cluster.problems.first();
        let cause = cause.map_or(
            "the control group lacks a member, or one has not caught up",
            |text| text,
        );
        found.push(warning(
            Of::Degraded,
            format!("The cluster is degraded: {cause}"),
            MEMBERS,
        ));
    }
    let agents = state.loads.iter().flat_map(|node| &node.busiest);
    let mut agents = Vec::from_iter(agents.filter_map(of_agent));
    agents.sort_by_key(|finding| (!finding.is_critical, finding.subject.clone()));
    // Each node reports the failures of an agent's entities.
    agents.dedup_by(|one, other| one.subject == other.subject);
    if agents.len() > NAMED_MAX {
        agents.truncate(NAMED_MAX);
        agents.push(warning(
            Of::MoreAgents,
            "More agents are down, failing or behind",
            "top",
        ));
    }
    found.extend(agents);
    let dead_letters: u64 = state
        .loads
        .iter()
        .filter_map(|node| node.dead_letters)
        .sum();
    if dead_letters > 0 {
        let text = format!(
            "{} to replay or purge",
            counted(dead_letters, "dead letter")
        );
        found.push(warning(Of::DeadLetters, text, "message dead-letters list"));
    }
    let mut alerts = Vec::from_iter(state.alerts.iter().flat_map(|node| &node.alerts));
    alerts.sort_by(|one, other| other.at.cmp(&one.at));
    // Each node raises its own alerts, also for one request that all have answered.
    let mut known = HashSet::new();
    let alerts = alerts
        .into_iter()
        .filter(|alert| known.insert((&alert.rule, &alert.actor)))
        .filter_map(|alert| of_alert(alert, state.now));
    found.extend(alerts.take(NAMED_MAX));
    found.extend(state.alerts.iter().filter_map(of_webhook));
    found.sort_by_key(|finding| !finding.is_critical);
    found
}

fn of_removal(state: State<'_>) -> Option<Finding> {
    let node = state
        .loads
        .iter()
        .find(|node| Some(&*node.name) == state.excluded)?;
    let check = node.problems.iter().find(|check| check.name == "members")?;
    let remedy = check.remedy.as_deref().unwrap_or_default();
    let text = format!("{}: {}; {remedy}", node.name, check.text);
    Some(about(&node.name, critical(Of::NodeRemoved, text, "doctor")))
}

fn lacks_majority(cluster: &ClusterStatus) -> bool {
    // One of two members has a leader if it is the only control node.
    matches!(cluster.state.as_str(), "minority" | "isolated") && cluster.leader.is_none()
}

fn of_cluster(cluster: &ClusterStatus) -> Vec<Finding> {
    let mut found = Vec::new();
    if lacks_majority(cluster) {
        let text = format!(
            "{} reaches no majority of its cluster, so nothing can be changed here. If the others are lost for good, see \"A lost majority\" in docs/operating/recovery.md",
            cluster.node
        );
        found.push(critical(Of::NoMajority, text, MEMBERS));
    } else if cluster.leader.is_none() && cluster.control_nodes > 0 {
        found.push(critical(
            Of::NoLeader,
            "No node leads the cluster",
            "cluster status",
        ));
    }
    if cluster.agreed == 2
        && cluster.survives == Some(0)
        && cluster.partitions > 0
        && cluster.state == "healthy"
    {
        let text = "The cluster has two nodes, and losing one stops agents of both: add a third";
        found.push(warning(Of::TwoNodes, text, "cluster status"));
    }
    if cluster.needs_recovery {
        let text = "Partitions have lost their majority for good";
        found.push(critical(
            Of::PartitionsLost,
            text,
            "cluster recover --dry-run",
        ));
    } else if !cluster.partitions_without_leader.is_empty() {
        let partitions = counted(cluster.partitions_without_leader.len(), "partition");
        let text = format!("{partitions} without a leader: their agents do not run");
        found.push(critical(Of::PartitionsWithoutLeader, text, PARTITIONS));
    } else if cluster.partitions_degraded > 0 {
        let partitions = counted(cluster.partitions_degraded, "partition");
        let text = format!("{partitions} with a copy that is not current");
        found.push(warning(Of::PartitionsDegraded, text, PARTITIONS));
    }
    found
}

/// A member that is down, and what can be done. Deleting it needs a majority, and deletes its pinned agents.
fn down(member: &Member, cluster: Option<&ClusterStatus>) -> String {
    let name = &member.name;
    match member.pinned_agents.unwrap_or(0) {
        0 if cluster.is_some_and(lacks_majority) => format!("{name} is down: start it"),
        0 => format!("{name} is down: start it, or delete it from the cluster"),
        pinned => format!(
            "{name} is down with {}, which no other node can run: start it",
            counted(pinned, "pinned agent")
        ),
    }
}

fn silent(name: &str) -> Finding {
    about(
        name,
        warning(Of::NodeSilent, format!("{name} does not answer"), MEMBERS),
    )
}

fn of_member(member: &Member, state: State<'_>) -> Option<Finding> {
    let name = &member.name;
    let finding = match member.state.as_str() {
        "down" => critical(Of::NodeDown, down(member, state.cluster), MEMBERS),
        "suspect" => warning(
            Of::NodeSuspect,
            format!("{name} is suspected to be down"),
            MEMBERS,
        ),
        "alive" if state.silent.contains(name) => silent(name),
        "alive" if member.is_draining => {
            let command = format!("cluster drain {name} --undo");
            warning(Of::NodeDrained, format!("{name} is drained"), &command)
        }
        _ => return None,
    };
    Some(about(name, finding))
}

/// One finding for a check that several nodes report alike.
fn of_checks(state: State<'_>) -> Vec<Finding> {
    let mut checks: Vec<(&HealthCheck, Vec<&str>)> = Vec::new();
    for node in state.loads {
        for check in &node.problems {
            match checks
                .iter_mut()
                .find(|(known, _)| (&known.name, &known.status) == (&check.name, &check.status))
            {
                Some((_, nodes)) => nodes.push(&node.name),
                None => checks.push((check, vec![&node.name])),
            }
        }
    }
    let of_check = |(check, nodes): (&HealthCheck, Vec<&str>)| {
        if check.name == "freeze" && state.is_frozen {
            let text = "The programs of all tenants are frozen";
            return Some(critical(Of::Frozen, text, "agent unfreeze"));
        }
        let (first, others) = nodes.split_first()?;
        let mut text = format!("{first}: {}", check.text);
        if !others.is_empty() {
            text += &format!(" (also on {})", others.join(", "));
        }
        if check.name == "freeze" {
            text += "; lift the freeze on its machine";
            return Some(about(
                first,
                critical(Of::NodeFrozen, text, "--local DATA agent unfreeze"),
            ));
        }
        let finding = Finding {
            is_critical: check.status == "fail",
            ..warning(Of::Check, text, "doctor")
        };
        Some(about(first, finding))
    };
    checks.into_iter().filter_map(of_check).collect()
}

/// The problem of an agent, if it has one.
pub(crate) fn of_agent(load: &AgentLoad) -> Option<Finding> {
    let AgentLoad {
        agent,
        mailbox,
        mailbox_max,
        ..
    } = load;
    let show = || format!("agent show {agent}");
    let finding = if load.state == "down" {
        critical(
            Of::AgentDown,
            format!("{agent} should run and does not"),
            &show(),
        )
    } else if load.failures_per_s > 0.0 {
        warning(
            Of::AgentFailing,
            format!("{agent} fails to handle messages"),
            &format!("agent logs {agent} --level warn"),
        )
    } else if *mailbox > 0 && *mailbox >= mailbox_max / 2 {
        let text = format!("{agent} is behind: {mailbox} of {mailbox_max} messages wait");
        warning(Of::AgentBehind, text, &show())
    } else {
        return None;
    };
    Some(about(agent, finding))
}

fn of_webhook(node: &NodeAlerts) -> Option<Finding> {
    let (name, error) = (&node.name, node.webhook_error.as_ref()?);
    let text = format!("{name} cannot deliver security alerts to the webhook: {error}");
    let command = "audit list --type administration.alert_raised";
    Some(about(name, warning(Of::AlertWebhook, text, command)))
}

fn of_alert(alert: &Alert, now: Timestamp) -> Option<Finding> {
    let age_s = now.as_second() - alert.at.parse::<Timestamp>().ok()?.as_second();
    if age_s >= ALERT_S || alert.severity == "low" {
        return None;
    }
    let text = format!(
        "Security alert, {} min ago: {}",
        age_s.max(0) / 60,
        alert.text
    );
    // SECURITY: people paste the command.
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "/._-:".contains(letter);
    let actor: String = alert
        .actor
        .chars()
        .take_while(|letter| is_plain(*letter))
        .collect();
    let command = format!("audit list --actor {actor}");
    let finding = Finding {
        is_critical: alert.severity != "medium",
        ..warning(Of::Alert, text, &command)
    };
    Some(about(&alert.actor, finding))
}

#[cfg(test)]
mod tests;
