//! The current problems of a cluster, each with the command that continues from it. Pure.

use std::collections::HashSet;

use caxton_api::{
    paths::fill,
    types::{AgentLoad, Alert, ClusterStatus, HealthCheck, Member, NodeAlerts, NodeLoad, counted},
};
use jiff::Timestamp;

use crate::{
    format::{self, quoted},
    request::url,
    view::Tone,
};

/// Agents, and alerts, that are named one by one.
const NAMED_MAX: usize = 5;
/// How long an alert is a current problem, in seconds.
const ALERT_S: i64 = 3_600;

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Finding {
    pub(crate) tone: Tone,
    pub(crate) text: String,
    pub(crate) command: String,
    pub(crate) href: String,
}

fn finding(tone: Tone, text: String, command: &str, href: &str) -> Finding {
    Finding {
        tone,
        text,
        command: format!("caxton {command}"),
        href: format!("/console/{href}"),
    }
}

/// What is known of a cluster. A list that could not be read is empty.
#[derive(Clone, Copy, Debug)]
pub(crate) struct State<'a> {
    pub(crate) cluster: Option<&'a ClusterStatus>,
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
    if let Some(removal) = state.loads.iter().find_map(of_removal) {
        return vec![removal];
    }
    let mut found = Vec::from_iter(state.cluster.into_iter().flat_map(of_cluster));
    found.extend(
        state
            .members
            .iter()
            .filter_map(|member| of_member(member, state)),
    );
    found.extend(of_checks(state.loads));
    let mut agents = Vec::from_iter(
        state
            .loads
            .iter()
            .flat_map(|node| &node.busiest)
            .filter_map(of_agent),
    );
    agents.sort_by(|one, other| (one.tone, &one.href).cmp(&(other.tone, &other.href)));
    if agents.len() > NAMED_MAX {
        agents.truncate(NAMED_MAX);
        agents.push(finding(
            Tone::Warning,
            "More agents are down, failing or behind".to_owned(),
            "top",
            "agents",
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
        found.push(finding(
            Tone::Warning,
            text,
            "message dead-letters list",
            "dead-letters",
        ));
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
    found.sort_by_key(|finding| finding.tone);
    found
}

fn of_removal(node: &NodeLoad) -> Option<Finding> {
    let is_removal =
        |check: &&HealthCheck| check.name == "members" && check.text.contains("was removed");
    let check = node.problems.iter().find(is_removal)?;
    let text = format!(
        "{}: {}; {}",
        node.name,
        check.text,
        check.remedy.as_deref().unwrap_or_default()
    );
    Some(finding(
        Tone::Bad,
        text,
        "doctor",
        &fill("nodes/{}#checks", &[&node.name]),
    ))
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
        found.push(finding(
            Tone::Bad,
            text,
            "cluster members -o wide",
            "cluster#nodes",
        ));
    } else if cluster.leader.is_none() && cluster.control_nodes > 0 {
        found.push(finding(
            Tone::Bad,
            "No node leads the cluster".to_owned(),
            "cluster status",
            "cluster#nodes",
        ));
    }
    if cluster.agreed == 2
        && cluster.survives == Some(0)
        && cluster.partitions > 0
        && cluster.state == "healthy"
    {
        let text = "The cluster has two nodes, and losing one stops agents of both: add a third"
            .to_owned();
        found.push(finding(
            Tone::Warning,
            text,
            "cluster status",
            "cluster#nodes",
        ));
    }
    if cluster.needs_recovery {
        let text = "Partitions have lost their majority for good".to_owned();
        found.push(finding(
            Tone::Bad,
            text,
            "cluster recover --dry-run",
            "cluster#partitions",
        ));
    } else if !cluster.partitions_without_leader.is_empty() {
        let text = format!(
            "{} without a leader: their agents do not run",
            counted(cluster.partitions_without_leader.len(), "partition")
        );
        found.push(finding(
            Tone::Bad,
            text,
            "cluster partitions -o wide",
            "cluster#partitions",
        ));
    } else if cluster.partitions_degraded > 0 {
        let text = format!(
            "{} with a copy that is not current",
            counted(cluster.partitions_degraded, "partition")
        );
        found.push(finding(
            Tone::Warning,
            text,
            "cluster partitions -o wide",
            "cluster#partitions",
        ));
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

fn of_member(
    member: &Member,
    State {
        cluster, silent, ..
    }: State<'_>,
) -> Option<Finding> {
    let (name, href) = (&member.name, fill("nodes/{}", &[&member.name]));
    let members = "cluster members -o wide";
    Some(match member.state.as_str() {
        "down" => finding(Tone::Bad, down(member, cluster), members, &href),
        "suspect" => finding(
            Tone::Warning,
            format!("{name} is suspected to be down"),
            members,
            &href,
        ),
        "alive" if silent.contains(name) => finding(
            Tone::Warning,
            format!("{name} does not answer"),
            members,
            &href,
        ),
        "alive" if member.is_draining => finding(
            Tone::Warning,
            format!("{name} is drained"),
            &format!("cluster drain {} --undo", quoted(name)),
            &href,
        ),
        _ => return None,
    })
}

/// One finding for a check that several nodes report alike.
fn of_checks(loads: &[NodeLoad]) -> Vec<Finding> {
    let mut checks: Vec<(&HealthCheck, Vec<&str>)> = Vec::new();
    for node in loads {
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
        if check.name == "freeze" {
            return finding(
                Tone::Bad,
                "The programs of all tenants are frozen".to_owned(),
                "agent unfreeze",
                "emergency",
            );
        }
        let others = nodes
            .get(1..)
            .filter(|others| !others.is_empty())
            .map(|others| format!(" (also on {})", others.join(", ")));
        let first = nodes.first().copied().unwrap_or_default();
        let text = format!("{first}: {}{}", check.text, others.unwrap_or_default());
        finding(
            Tone::of(&check.status),
            text,
            "doctor",
            &fill("nodes/{}#checks", &[first]),
        )
    };
    checks.into_iter().map(of_check).collect()
}

fn of_agent(load: &AgentLoad) -> Option<Finding> {
    let (name, word) = (&load.agent, quoted(&load.agent));
    let href = fill("agents/{}/{}", &Vec::from_iter(name.split('/')));
    let logs = format!("agent logs {word} --level warn");
    if load.state == "down" {
        Some(finding(
            Tone::Bad,
            format!("{name} should run and does not"),
            &logs,
            &href,
        ))
    } else if load.failures_per_s > 0.0 {
        Some(finding(
            Tone::Warning,
            format!("{name} fails to handle messages"),
            &logs,
            &href,
        ))
    } else if load.mailbox > 0 && load.mailbox >= load.mailbox_max / 5 * 4 {
        let text = format!(
            "{name} is behind: {} of {} messages wait",
            load.mailbox, load.mailbox_max
        );
        Some(finding(
            Tone::Warning,
            text,
            &format!("agent show {word}"),
            &href,
        ))
    } else {
        None
    }
}

fn of_webhook(node: &NodeAlerts) -> Option<Finding> {
    let text = format!(
        "{} cannot deliver security alerts to the webhook: {}",
        node.name,
        node.webhook_error.as_ref()?
    );
    Some(finding(
        Tone::Warning,
        text,
        "audit list --type administration.alert_raised",
        "alerts",
    ))
}

fn of_alert(alert: &Alert, now: Timestamp) -> Option<Finding> {
    let age = format::seconds_until(&alert.at, now)
        .filter(|seconds| *seconds > -ALERT_S && alert.severity != "low")?;
    let text = format!(
        "Security alert, {}: {}",
        format::relative(age.min(0)),
        alert.text
    );
    let command = format!("audit list --actor {}", quoted(&alert.actor));
    Some(finding(
        Tone::of(&alert.severity),
        text,
        &command,
        &url("audit", &[("actor", &alert.actor)]),
    ))
}

#[cfg(test)]
mod tests;
