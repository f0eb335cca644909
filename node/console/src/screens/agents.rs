//! Lists of agents: the busiest ones live, and all by name.

use caxton_api::{
    paths,
    types::{Agent, AgentLoad, LoadOrder, NodeLoad, Page as List},
};

use super::ALL;
use crate::{
    format,
    request::url,
    view::{Cell, Field, Form, Page, Section, Table},
    visit::{Fetched, Visit},
};

pub(super) const TABS: &[(&str, &str)] = &[
    ("Agents", "/console/agents"),
    ("All by name", "/console/all-agents"),
    ("Runs", "/console/runs"),
    ("Approvals", "/console/approvals"),
];
/// Agents in the live list.
const SHOWN_MAX: usize = 50;
const ORDERS: [(&str, &str, LoadOrder); 7] = [
    ("mailbox", "problems first", LoadOrder::Mailbox),
    ("rate", "messages per second", LoadOrder::Rate),
    ("latency", "latency", LoadOrder::Latency),
    ("cpu", "processor time", LoadOrder::Cpu),
    ("memory", "memory", LoadOrder::Memory),
    ("failed", "failed messages", LoadOrder::Failed),
    ("name", "name", LoadOrder::Name),
];

pub(super) fn mailbox(load: &AgentLoad) -> Cell {
    Cell::usage(format::count(load.mailbox), load.mailbox, load.mailbox_max)
}

pub(super) async fn busiest(visit: &Visit) -> Fetched<Page> {
    let (filter, tenant, [first, ..]) = (
        visit.fields.get("filter").to_lowercase(),
        visit.tenant(),
        ORDERS,
    );
    let (word, _, order) = ORDERS
        .into_iter()
        .find(|(word, ..)| *word == visit.fields.get("order"))
        .unwrap_or(first);
    let form = Form::filter(
        "/console/agents",
        "Show",
        vec![
            Field::text("filter", "Name contains", &filter, "billing"),
            Field::text("tenant", "Tenant", tenant, "all"),
            Field::select(
                "order",
                "Order",
                word,
                ORDERS.map(|(word, label, _)| (word, label)).into(),
            ),
        ],
    );
    let query = [
        ("filter", filter.as_str()),
        ("tenant", tenant),
        ("order", word),
        ("agents", &SHOWN_MAX.to_string()),
        ALL,
    ];
    let loads = visit.get::<List<NodeLoad>>(&url(paths::LOAD, &query)).await;
    let command = format::command(
        "top",
        &[("sort", word), ("filter", &filter), ("tenant", tenant)],
    );
    let mut list = Section::new("agents", "Load in the last seconds", command).live();
    if loads.as_ref().is_err_and(|trouble| trouble.status == 403) {
        list = list.note("You cannot list these agents. The search opens one that you may read: type TENANT/AGENT.");
    }
    let list = list.show(loads, |section, loads| {
        let total: u64 = loads.items.iter().map(|node| node.agents).sum();
        let mut agents = AgentLoad::of_cluster(loads.items);
        order.sort(&mut agents);
        agents.truncate(SHOWN_MAX);
        let rows = agents.iter().map(|load| {
            vec![
                Cell::party(&load.agent),
                Cell::state(load.shown_state()),
                Cell::text(&load.node).styled("name"),
                Cell::figure(format::rate(load.messages_per_s)),
                Cell::micros(load.p99_us),
                Cell::figure(format!("{} %", format::rate(load.cpu_percent))),
                Cell::figure(format::bytes(load.memory_bytes)),
                mailbox(load),
                Cell::faults(load.failed),
            ]
        });
        let table = Table::new(
            "Agents",
            &[
                "Agent",
                "State",
                "Node",
                "Messages/s",
                "p99",
                "Processor",
                "Memory",
                "Mailbox",
                "Failures so far",
            ],
            rows,
        );
        let section = section.missing(&loads.missing_nodes);
        if total == 0 && !loads.missing_nodes.is_empty() {
            return section.note("No agent runs on the nodes that have answered.");
        }
        if total == 0 && !tenant.is_empty() {
            return section.note(format!("No agent of tenant {tenant} runs."));
        }
        if total == 0 {
            return section.with(
                table.or("No agent runs here yet. Deploy one: caxton agent deploy demo:echo"),
            );
        }
        section
            .note(format!(
                "{} of {} agents.",
                agents.len(),
                format::count(total)
            ))
            .with(table.or("No agent matches."))
    });
    Ok(Page::new(
        "Agents",
        "Agents",
        vec![Section::new("filter", "Filter", "").with(form), list],
    )
    .tabs(TABS))
}

pub(super) async fn all(visit: &Visit) -> Fetched<Page> {
    let (tenant, state) = (visit.tenant(), visit.fields.get("state"));
    let form = Form::filter(
        "/console/all-agents",
        "Show",
        vec![
            Field::text("tenant", "Tenant", tenant, "all"),
            Field::words(
                "state",
                "State",
                state,
                &[
                    "running",
                    "starting",
                    "restarting",
                    "stopped",
                    "failed",
                    "suspended",
                    "frozen",
                ],
            ),
        ],
    );
    let filters = [("tenant", tenant), ("state", state)];
    let agents = visit
        .get::<List<Agent>>(&url(
            paths::AGENTS,
            &[&filters[..], &visit.fields.pairs(&["cursor"])].concat(),
        ))
        .await;
    let command = if state.is_empty() {
        format::command("agent list", &filters)
    } else {
        format::api_command(paths::AGENTS, &filters)
    };
    let list = Section::new("agents", "Agents", command).show(agents, |section, agents| {
        let rows = agents.items.iter().map(|agent| {
            vec![
                Cell::party(&format!("{}/{}", agent.tenant, agent.name)),
                Cell::state(super::agent::state(agent)),
                Cell::text(&agent.node).styled("name"),
                Cell::count(agent.version),
                Cell::count(agent.handled),
                Cell::faults(agent.failed),
                Cell::text(&agent.owner),
                Cell::time(&agent.deployed_at),
            ]
        });
        let table = Table::new(
            "Agents",
            &[
                "Agent", "State", "Node", "Version", "Handled", "Failed", "Owner", "Deployed",
            ],
            rows,
        );
        section
            .missing(&agents.missing_nodes)
            .with(table.or("No agent matches."))
            .more("/console/all-agents", &filters, agents.next.as_deref())
    });
    Ok(Page::new(
        "Agents",
        "All by name",
        vec![Section::new("filter", "Filter", "").with(form), list],
    )
    .tabs(TABS))
}
