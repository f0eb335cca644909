//! The first screen: current problems, then figures, nodes, history, partitions and the supervision tree.

use caxton_api::{
    paths::{self, fill},
    types::{
        ClusterStatus, Finding, FindingReason, LatencyBucket, Member, NodeAlerts, NodeHistory,
        NodeLoad, Page as List, Partition,
    },
};
use tokio::join;

use super::{ALL, history, node};
use crate::{
    format,
    request::url,
    view::{self, Block, Cell, Page, Section, Table, Tone},
    visit::{Fetched, Visit},
};

/// Partitions in the table, which has only those that are not healthy.
const PARTITIONS_MAX: usize = 32;

pub(super) async fn page(visit: &Visit) -> Fetched<Page> {
    let (seconds, range) = history::range(visit);
    let (load, problems) = (
        url(paths::LOAD, &[("agents", "1"), ALL]),
        url(paths::PROBLEMS, &[ALL]),
    );
    let (members, partitions) = (url(paths::MEMBERS, &[ALL]), url(paths::PARTITIONS, &[ALL]));
    let samples = url(paths::HISTORY, &[("seconds", seconds), ALL]);
    // First, so that an operator who may not read the cluster is denied once.
    let loads = visit.get::<List<NodeLoad>>(&load).await?;
    let (cluster, members, partitions, found, samples) = join!(
        visit.get::<ClusterStatus>(paths::CLUSTER),
        visit.get::<List<Member>>(&members),
        visit.get::<List<Partition>>(&partitions),
        visit.get::<List<Finding>>(&problems),
        visit.get::<List<NodeHistory>>(&samples),
    );
    let members = members.unwrap_or_default().items;
    let alerts = visit.get::<List<NodeAlerts>>(paths::ALERTS).await;
    let has_alerts = !alerts.is_err_and(|trouble| trouble.status == 403);
    let state = State {
        cluster: cluster.as_ref().ok(),
        members: &members,
        loads: &loads.items,
        silent: &loads.missing_nodes,
        now: visit.now(),
    };
    let (found, trouble) = match found {
        Ok(page) => (Vec::from_iter(page.items.into_iter().map(linked)), None),
        Err(trouble) => (Vec::new(), Some(trouble)),
    };
    let title = if trouble.is_some() {
        "Problems".to_owned()
    } else if found.is_empty() {
        "No problems".to_owned()
    } else {
        caxton_api::types::counted(found.len(), "problem")
    };
    let mut problems = Section::new("problems", title, "caxton doctor").live();
    if let Some(trouble) = trouble {
        problems = problems.with(Block::Trouble(trouble));
    } else if found.is_empty() {
        problems = problems.with(Block::Note(
            Tone::Good,
            "All nodes answer, their checks pass, and no agent is failing.".to_owned(),
        ));
    }
    if !found.is_empty() {
        problems = problems.with(Block::Findings(found));
    }
    if visit.session.method == "certificate" && !loads.missing_nodes.is_empty() {
        problems = problems.note("Other nodes accept your client certificate only through a node that can act as the CA. If this one cannot, sign in at another one, or in another way.");
    }
    if !has_alerts {
        problems = problems
            .note("Security alerts are not included: reading them needs the right audit-read.");
    }
    let mut sections = vec![
        problems,
        figures(state),
        nodes(state),
        history::section(samples, seconds, range),
    ];
    if cluster.is_ok() {
        sections.push(partition_table(partitions));
    }
    if !visit.is_update {
        sections.push(node::tree(visit, &visit.who.node, true).await.half());
    }
    Ok(Page::new(
        "Cluster",
        cluster.map_or_else(|_alone| visit.who.node.clone(), |cluster| cluster.name),
        sections,
    ))
}

/// A problem, with the page that shows more of it.
fn linked(finding: Finding) -> view::Finding {
    use FindingReason as Of;
    let subject = finding.subject.as_deref().unwrap_or_default();
    let page = match finding.reason {
        Of::NoMajority | Of::NoLeader | Of::TwoNodes | Of::Degraded | Of::Other => {
            "cluster#nodes".to_owned()
        }
        Of::PartitionsLost | Of::PartitionsWithoutLeader | Of::PartitionsDegraded => {
            "cluster#partitions".to_owned()
        }
        Of::NodeDown | Of::NodeSuspect | Of::NodeSilent | Of::NodeDrained => {
            fill("nodes/{}", &[subject])
        }
        Of::NodeRemoved | Of::NodeFrozen | Of::Check => fill("nodes/{}#checks", &[subject]),
        Of::AgentDown | Of::AgentFailing | Of::AgentBehind => {
            fill("agents/{}/{}", &Vec::from_iter(subject.split('/')))
        }
        Of::Frozen => "emergency".to_owned(),
        Of::MoreAgents => "agents".to_owned(),
        Of::DeadLetters => "dead-letters".to_owned(),
        Of::Alert => url("audit", &[("actor", subject)]),
        Of::AlertWebhook => "alerts".to_owned(),
    };
    view::Finding {
        tone: if finding.is_critical {
            Tone::Bad
        } else {
            Tone::Warning
        },
        href: format!("/console/{page}"),
        text: finding.text,
        command: finding.command,
    }
}

/// What is known of a cluster. A list that could not be read is empty.
#[derive(Clone, Copy, Debug)]
struct State<'a> {
    cluster: Option<&'a ClusterStatus>,
    members: &'a [Member],
    loads: &'a [NodeLoad],
    /// Nodes that did not report their load.
    silent: &'a [String],
    now: jiff::Timestamp,
}

fn figures(state: State<'_>) -> Section {
    let (loads, mut tiles) = (state.loads, Vec::new());
    if let Some(cluster) = state.cluster {
        let all = cluster.alive + cluster.suspect + cluster.down;
        tiles.push((
            "State",
            Cell::text(&cluster.state).toned(Tone::of(&cluster.state)),
        ));
        tiles.push((
            "Nodes alive",
            Cell::figure(format!("{} of {all}", cluster.alive)),
        ));
        tiles.extend(cluster.survives.map(|nodes| {
            (
                "Survives the loss of",
                Cell::figure(caxton_api::types::counted(nodes, "node")),
            )
        }));
    }
    tiles.extend([
        (
            "Agents",
            Cell::count(loads.iter().map(|node| node.agents).sum()),
        ),
        (
            "Messages/s",
            Cell::figure(format::rate(
                loads.iter().map(|node| node.messages_per_s).sum(),
            )),
        ),
        (
            "Latency, p99",
            Cell::micros(LatencyBucket::p99_us(
                loads.iter().flat_map(|node| node.latencies.clone()),
            )),
        ),
        (
            "Dead letters",
            Cell::faults(loads.iter().filter_map(|node| node.dead_letters).sum()),
        ),
    ]);
    Section::new("figures", "Now", "caxton top")
        .live()
        .with(Block::Tiles(tiles))
        .missing(state.silent)
}

/// The names and consoles of some other members, if the operator may see them.
pub(crate) async fn other_nodes(visit: &Visit) -> Vec<(String, String)> {
    if !visit.home_tenant().is_empty() {
        return Vec::new();
    }
    let members = visit
        .get::<List<Member>>(&url(paths::MEMBERS, &[("limit", "8")]))
        .await;
    let others = members.unwrap_or_default().items.into_iter();
    others
        .filter(|member| !member.is_own && member.state == "alive")
        .filter_map(|member| {
            let address = member.api?;
            let address = address.trim_start_matches("https://").trim_end_matches('/');
            Some((member.name, format!("https://{address}/console/")))
        })
        .collect()
}

fn nodes(state: State<'_>) -> Section {
    let mut names = Vec::from_iter(
        state
            .members
            .iter()
            .map(|member| &member.name)
            .chain(state.loads.iter().map(|node| &node.name)),
    );
    names.sort();
    names.dedup();
    let row = |name: &String| {
        let member = state.members.iter().find(|member| member.name == *name);
        let load = state.loads.iter().find(|node| node.name == *name);
        let role = match member {
            _ if state
                .cluster
                .is_some_and(|cluster| cluster.leader.as_ref() == Some(name)) =>
            {
                "leader"
            }
            Some(member) if member.is_control_node => "control node",
            _ => "member",
        };
        let word = member.map_or("alive", |one| {
            if one.is_draining && one.state == "alive" {
                "draining"
            } else {
                &one.state
            }
        });
        let figure = |text: Option<String>| Cell::optional(text.as_deref()).styled("figure");
        vec![
            Cell::node(name),
            Cell::state(word),
            Cell::text(role),
            figure(load.map(|load| format::count(load.agents))),
            figure(load.map(|load| format::rate(load.messages_per_s))),
            Cell::micros(load.and_then(|load| LatencyBucket::p99_us(load.latencies.clone()))),
            figure(load.and_then(|load| load.memory_bytes).map(format::bytes)),
            Cell::optional(member.and_then(|member| member.version.as_deref())),
            Cell::expiry(
                member.and_then(|member| member.certificate_expires_at.as_deref()),
                state.now,
                0,
            ),
        ]
    };
    let columns = &[
        "Node",
        "State",
        "Role",
        "Agents",
        "Messages/s",
        "p99",
        "Memory",
        "Version",
        "Certificate expires",
    ];
    Section::new("nodes", "Nodes", "caxton cluster members -o wide")
        .live()
        .with(Table::new("Nodes", columns, names.into_iter().map(row)))
}

fn partition_table(partitions: Fetched<List<Partition>>) -> Section {
    let section = Section::new(
        "partitions",
        "Partitions",
        "caxton cluster partitions -o wide",
    )
    .live()
    .half();
    section.show(partitions, |section, List { mut items, .. }| {
        let all = items.len();
        items.retain(|partition| partition.state != "healthy");
        if items.is_empty() && all > 0 {
            return section.with(Block::Note(Tone::Good, format!("All {all} are healthy.")));
        }
        items.sort_by_key(|partition| (Tone::of(&partition.state), partition.id));
        let rows = items.iter().take(PARTITIONS_MAX).map(|partition| {
            let copies = partition
                .copies
                .iter()
                .map(|copy| match copy.state.as_str() {
                    "leader" | "current" => copy.node.clone(),
                    state => format!("{} ({state})", copy.node),
                });
            vec![
                Cell::count(partition.id),
                Cell::state(&partition.state),
                Cell::optional(partition.leader.as_deref()).styled("name"),
                Cell::list(&Vec::from_iter(copies)),
                Cell::count(partition.agents),
            ]
        });
        let table = Table::new(
            "Partitions",
            &["Partition", "State", "Leader", "Copies", "Agents"],
            rows,
        );
        let section = section.with(table.or("None: each agent exists only on its node."));
        if all == 0 {
            return section;
        }
        section.note(format!("{} of {all} are not healthy.", items.len()))
    })
}
