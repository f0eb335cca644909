//! One node: its facts, its checks and its supervision tree.

use caxton_api::{
    paths::{self, fill},
    types::{Actor, Member, Node, NodeChecks, Page as List},
};

use super::ALL;
use crate::{
    format::{self, quoted},
    request::url,
    view::{Block, Cell, Page, Section, Table, Tone},
    visit::{Fetched, Visit},
};

pub(super) async fn page(visit: &Visit, name: &str) -> Fetched<Page> {
    let node = visit.get::<Node>(&fill(paths::NODE, &[name])).await;
    if let Some(trouble) = node.as_ref().err().filter(|trouble| trouble.status < 500) {
        return Err(trouble.clone());
    }
    let member = visit
        .get::<Member>(&fill(paths::MEMBER, &[name]))
        .await
        .ok();
    let answers = node.is_ok();
    let mut about = Section::new("node", "Node", format!("caxton node show {}", quoted(name)))
        .live()
        .half();
    about = about.show(node, |section, node| section.with(facts(visit, &node)));
    if let Some(member) = member {
        about = about.with(Block::Facts(vec![
            ("Membership", Cell::state(&member.state)),
            ("Mesh address", Cell::optional(member.address.as_deref())),
            ("Labels", Cell::list(&member.labels)),
        ]));
        let action = if member.is_draining {
            Cell::action("End the drain of", "undrain", name)
        } else {
            Cell::action("Drain", "drain", name)
        };
        let action = Cell {
            text: format!("{} {name}", action.text),
            detail: String::new(),
            ..action
        };
        about = about.with(Block::Links(Vec::from_iter(answers.then_some(action))));
    }
    let checks = visit
        .get::<List<NodeChecks>>(&url(paths::CHECKS, &[ALL]))
        .await;
    let checks = Section::new("checks", "Checks", "caxton doctor")
        .live()
        .half()
        .show(checks, |section, nodes| {
            let own = nodes
                .items
                .iter()
                .filter(|node| node.name == name)
                .flat_map(|node| &node.checks);
            let (passing, mut own): (Vec<_>, Vec<_>) =
                own.partition(|check| check.status == "pass");
            let passing =
                Vec::from_iter(passing.iter().map(|check| check.name.as_str())).join(", ");
            own.sort_by_key(|check| Tone::of(&check.status));
            let rows = own.into_iter().map(|check| {
                let text = check.remedy.as_ref().map_or_else(
                    || check.text.clone(),
                    |remedy| format!("{}; {remedy}", check.text),
                );
                vec![
                    Cell::text(&check.name).styled("name"),
                    Cell::state(&check.status),
                    Cell::text(text),
                ]
            });
            let table = Table::new("Checks", &["Check", "Status", "Result"], rows);
            if passing.is_empty() {
                return section.with(table.or("The node does not answer."));
            }
            section
                .with(table.or("All checks pass."))
                .note(format!("Passing: {passing}."))
        });
    let mut sections = vec![about, checks];
    if answers && !visit.is_update {
        sections.push(tree(visit, name, false).await);
    }
    Ok(Page::new("Cluster", name, sections))
}

fn facts(visit: &Visit, node: &Node) -> Block {
    let agents = format!(
        "{} of {}",
        format::count(node.agents_running),
        format::count(node.agents_max)
    );
    Block::Facts(vec![
        ("State", Cell::state(&node.state)),
        ("Version", Cell::text(&node.version)),
        ("Started", Cell::time(&node.started_at)),
        (
            "Agents",
            Cell::usage(agents, node.agents_running, node.agents_max),
        ),
        ("Memory", Cell::figure(format::bytes(node.memory_bytes))),
        ("Messages accepted", Cell::count(node.messages_accepted)),
        ("Dead letters", Cell::faults(node.dead_letters)),
        ("API address", Cell::text(&node.address)),
        ("Gateway", Cell::optional(node.gateway.as_deref())),
        ("Identity", Cell::code(&node.spiffe_id)),
        (
            "Certificate expires",
            Cell::expiry(Some(&node.certificate_expires_at), visit.now(), 0),
        ),
        ("Data", Cell::code(&node.data)),
    ])
}

/// The supervision tree of a node; with `is_short`, without the agents.
pub(super) async fn tree(visit: &Visit, name: &str, is_short: bool) -> Section {
    let path = fill(paths::NODE_ACTORS, &[name]);
    let query = if is_short {
        ("depth", "1")
    } else {
        ("cursor", visit.fields.get("cursor"))
    };
    // `caxton node actors` shows the node of the operator's context, which may be another one.
    let command = format!("caxton api GET {path}");
    let actors = visit.get::<List<Actor>>(&url(&path, &[query])).await;
    let page = fill("/console/nodes/{}", &[name]);
    Section::new("tree", format!("Supervision tree of {name}"), command).show(
        actors,
        |section, actors| {
            let rows = actors.items.iter().map(|actor| {
                let depth = usize::try_from(actor.depth).unwrap_or(0);
                let own = actor.name.splitn(depth + 1, '/').last().unwrap_or_default();
                let label = if depth > 1 {
                    Cell::party(own)
                } else {
                    Cell::text(own)
                };
                let mut row = vec![
                    label.styled(
                        ["name", "name child", "name grandchild"]
                            .get(depth.min(2))
                            .unwrap_or(&"name"),
                    ),
                    Cell::state(&actor.state),
                    Cell::faults(actor.restarts),
                    Cell::optional(actor.last_error.as_deref()),
                ];
                if !is_short {
                    row.extend([Cell::count(actor.mailbox), Cell::time(&actor.since)]);
                    // Only the node that is asked restarts its actors.
                    row.push(if name == visit.who.node && depth > 0 {
                        Cell::action("Restart", "restart", &actor.name)
                    } else {
                        Cell::optional(None)
                    });
                }
                row
            });
            if is_short {
                let table = Table::new(
                    "Actors",
                    &["Actor", "State", "Restarts", "Last error"],
                    rows,
                );
                return section.with(table).with(Block::Links(vec![Cell::link(
                    "The tree with its agents",
                    format!("{page}#tree"),
                )]));
            }
            let table = Table::new(
                "Actors",
                &[
                    "Actor",
                    "State",
                    "Restarts",
                    "Last error",
                    "Mailbox",
                    "Since",
                    "Action",
                ],
                rows,
            );
            section.with(table).more(&page, &[], actors.next.as_deref())
        },
    )
}
