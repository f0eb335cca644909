//! Checks of the whole cluster: its members, and what each node reports of itself and of its connections.

use std::collections::BTreeSet;

use caxton_api::{
    paths,
    types::{ClusterStatus, Member, NodeChecks, counted},
};

use super::{super::cluster::cause, Check, CheckStatus};
use crate::{
    client::{Client, Request},
    error::CliError,
    exit::Exit,
};

/// More nodes than a cluster can have.
const NODES_MAX: usize = 10_000;

/// The checks of the nodes that have responded, and the names of the other nodes.
type OfNodes = Result<(Vec<NodeChecks>, BTreeSet<String>), CliError>;

pub(super) async fn of_nodes(client: &Client) -> OfNodes {
    let request = Request::get(paths::CHECKS);
    client.list_with_missing(request, NODES_MAX).await
}

/// The checks. `own` is the node of the context, and `shown` has its checks that are listed already.
pub(super) async fn checks(
    client: &Client,
    own: &str,
    nodes: OfNodes,
    shown: &[Check],
) -> Vec<Check> {
    let status: ClusterStatus = match client.call(Request::get(paths::CLUSTER)).await {
        Ok(status) => status,
        Err(error) if error.exit == Exit::NotFound => {
            return vec![Check::skip("cluster", "the node runs on its own")];
        }
        Err(error) => return vec![Check::of_error("cluster", &error)],
    };
    let members = client
        .list(Request::get(paths::MEMBERS), NODES_MAX)
        .await
        .unwrap_or_default();
    let mut checks = vec![membership(&status, &members)];
    checks.extend(versions(&members));
    match nodes {
        Ok((nodes, missing)) => {
            checks.extend(merged(nodes, own, shown));
            checks.extend(silent(&missing, &members));
        }
        Err(error) => checks.push(Check::skip("other nodes", error.what)),
    }
    checks
}

fn membership(status: &ClusterStatus, members: &[Member]) -> Check {
    if status.state == "healthy" {
        let found = format!(
            "{} is healthy: {}",
            status.name,
            counted(status.alive, "member")
        );
        return Check::pass("cluster", found);
    }
    let (mut found, command) = cause(status);
    let absent = members
        .iter()
        .filter(|member| matches!(member.state.as_str(), "suspect" | "down"));
    found.extend(absent.map(|member| format!("; {} is {}", member.name, member.state)));
    // Without a leader nothing can be deleted.
    let advice = if status.leader.is_some() {
        "start the members that are down, and delete those that are lost for good"
    } else {
        caxton_api::codes::LOST_MAJORITY_REMEDY
    };
    // The cluster works, and may be electing a leader or catching up with a new member.
    let check = if status.state == "degraded" && status.down == 0 && !status.needs_recovery {
        Check::warn
    } else {
        Check::fail
    };
    Check {
        advice: (status.alive < status.agreed).then(|| advice.to_owned()),
        command: Some(command).filter(|command| command != "caxton doctor"),
        ..check("cluster", found, "")
    }
}

fn versions(members: &[Member]) -> Option<Check> {
    let versions: BTreeSet<&str> = members
        .iter()
        .filter_map(|member| member.version.as_deref())
        .collect();
    let found = format!(
        "the members run {}",
        Vec::from_iter(versions.iter().copied()).join(" and ")
    );
    (versions.len() > 1).then(|| {
        Check::warn("versions", found, "finish the upgrade").with_command("caxton cluster members")
    })
}

/// Members that are alive, but whose checks are missing.
fn silent(missing: &BTreeSet<String>, members: &[Member]) -> Option<Check> {
    let is_silent = |member: &&Member| member.state == "alive" && missing.contains(&member.name);
    let names: Vec<&str> = members
        .iter()
        .filter(is_silent)
        .map(|member| member.name.as_str())
        .collect();
    let found = format!("no checks from {}", names.join(", "));
    let advice = "these nodes refuse this credential, or have no connection to this node";
    (!names.is_empty()).then(|| Check::warn("other nodes", found, advice))
}

/// Every finding with its node, the checks of this node's connections, and one line for what passes on other nodes.
fn merged(nodes: Vec<NodeChecks>, own: &str, shown: &[Check]) -> Vec<Check> {
    let (mut checks, mut sound) = (Vec::new(), Vec::new());
    for node in nodes {
        let is_own = node.name == own;
        let is_news = |check: &Check| {
            let same = shown.iter().find(|known| known.check == check.check);
            if is_own {
                return same.is_none();
            }
            // A finding about the whole cluster, such as a freeze, is the same on each node.
            check.result != CheckStatus::Pass
                && same.is_none_or(|known| known.advice != check.advice || !check.is_of_cluster())
        };
        let before = checks.len();
        for check in node.checks.into_iter().map(Check::of_node).filter(is_news) {
            // A command would reach the node of the context.
            let command = check
                .command
                .clone()
                .filter(|_| is_own || check.is_of_cluster());
            let is_drained = check.check == "drain" && check.result != CheckStatus::Pass;
            let command = command.or_else(|| {
                is_drained.then(|| format!("caxton cluster drain {} --undo", node.name))
            });
            let command = command.or_else(|| {
                (check.result != CheckStatus::Pass)
                    .then(|| format!("caxton cluster show {}", node.name))
            });
            checks.push(Check {
                node: (!is_own).then(|| node.name.clone()),
                command,
                ..check
            });
        }
        if !is_own && checks.len() == before {
            sound.push(node.name);
        }
    }
    if !sound.is_empty() {
        let found = format!(
            "{}: disks, certificates, clocks, ports, MTU, seeds",
            sound.join(", ")
        );
        checks.push(Check::pass("other nodes", found));
    }
    checks
}

#[cfg(test)]
mod tests {
    use caxton_api::types::HealthCheck;

    use super::*;

    fn node(name: &str, checks: &[(&str, &str)]) -> NodeChecks {
        let check = |&(name, status): &(&str, &str)| HealthCheck {
            name: name.to_owned(),
            status: status.to_owned(),
            text: String::new(),
            remedy: (status != "pass").then(|| "mend it".to_owned()),
        };
        NodeChecks {
            name: name.to_owned(),
            checks: checks.iter().map(check).collect(),
        }
    }

    #[test]
    fn findings_of_other_nodes_are_listed_with_their_names() {
        let shown = [
            Check::warn("disk", "", "mend it"),
            Check::warn("freeze", "", "mend it"),
        ];
        let nodes = vec![
            node(
                "node-1",
                &[("disk", "warn"), ("freeze", "warn"), ("mtu", "pass")],
            ),
            node(
                "node-2",
                &[
                    ("disk", "warn"),
                    ("freeze", "warn"),
                    ("clocks", "fail"),
                    ("drain", "warn"),
                ],
            ),
            node(
                "node-3",
                &[("disk", "pass"), ("freeze", "warn"), ("mtu", "pass")],
            ),
        ];
        let checks = merged(nodes, "node-1", &shown);
        let listed: Vec<_> = checks
            .iter()
            .map(|check| (&*check.check, check.node.as_deref()))
            .collect();
        let of_2 = Some("node-2");
        assert_eq!(
            listed,
            [
                ("mtu", None),
                ("disk", of_2),
                ("clocks", of_2),
                ("drain", of_2),
                ("other nodes", None)
            ]
        );
        assert_eq!(
            checks[3].command.as_deref(),
            Some("caxton cluster drain node-2 --undo")
        );
        assert!(checks[4].found.starts_with("node-3:"));
    }
}
