//! Runs and approvals: their lists, and the page of one.

use caxton_api::{
    paths::{self, fill},
    types::{Approval, Message, Page as List, Run},
};
use serde::de::DeserializeOwned;

use super::agents::TABS;
use crate::{
    format::{self, quoted},
    request::url,
    view::{Block, Cell, Field, Form, Page, Section, Table, Tone},
    visit::{Fetched, Visit},
};

const RUNS: &str = "/console/runs";
const APPROVALS: &str = "/console/approvals";
/// Empty pages of the API that one page of the console skips. A node searches 20,000 runs for each.
const EMPTY_PAGES_MAX: usize = 10;

fn page(title: &str, sections: Vec<Section>) -> Page {
    Page::new("Agents", title, sections).tabs(TABS)
}

/// The links from the page of an agent or entity.
pub(super) fn links(address: &str) -> [Cell; 2] {
    [("Its runs", RUNS), ("Its approvals", APPROVALS)]
        .map(|(text, path)| Cell::link(text, url(path, &[("agent", address)])))
}

/// The request for a page of a list. The field `agent` is a name or an address.
fn list_path(visit: &Visit, path: &str, state: &str, cursor: &str) -> String {
    let typed = format::typed_address(visit.fields.get("agent"));
    let (tenant, rest) = typed.split_once('/').unwrap_or(("", &typed));
    let (agent, entity) = rest.split_once('/').unwrap_or((rest, ""));
    url(
        path,
        &[
            ("tenant", tenant),
            ("agent", agent),
            ("entity", entity),
            ("state", state),
            ("cursor", cursor),
        ],
    )
}

/// The next page of a list that has items, or that is incomplete.
async fn list<T: DeserializeOwned>(visit: &Visit, path: &str, state: &str) -> Fetched<List<T>> {
    let first = list_path(visit, path, state, visit.fields.get("cursor"));
    let mut found: List<T> = visit.get(&first).await?;
    for _ in 0..EMPTY_PAGES_MAX {
        let is_empty = found.items.is_empty() && found.missing_nodes.is_empty();
        let Some(next) = found.next.clone().filter(|_| is_empty) else {
            break;
        };
        found = visit.get(&list_path(visit, path, state, &next)).await?;
    }
    Ok(found)
}

/// The text of a table without rows. `at_end` applies only if the whole list was searched.
fn empty_text<T>(found: &List<T>, at_end: &'static str) -> &'static str {
    if found.next.is_some() {
        "None so far. The next page continues the search."
    } else {
        at_end
    }
}

fn agent_field(visit: &Visit) -> Field {
    Field::text(
        "agent",
        "Agent or entity",
        visit.fields.get("agent"),
        "tenant/agent",
    )
}

fn run_link(id: &str) -> Cell {
    Cell::link(id, fill("/console/runs/{}", &[id])).styled("code")
}

fn time(text: Option<&str>) -> Cell {
    text.map_or_else(|| Cell::optional(None), Cell::time)
}

pub(super) async fn runs(visit: &Visit) -> Fetched<Page> {
    let (filters, state) = (
        visit.fields.pairs(&["agent", "state"]),
        visit.fields.get("state"),
    );
    let found = list::<Run>(visit, paths::RUNS, state).await;
    let fields = vec![
        agent_field(visit),
        Field::words("state", "State", state, &Run::LISTED_STATES),
    ];
    let section = Section::new("runs", "Newest runs", format::command("run list", &filters))
        .with(Form::filter(RUNS, "Show", fields))
        .show(found, |section, found| {
            let rows = found.items.iter().map(|run| {
                vec![
                    run_link(&run.id),
                    Cell::party(&run.agent),
                    Cell::state(&run.state),
                    time(run.started_at.as_deref()),
                    Cell::list(&run.waits_for),
                    Cell::optional(run.fault.as_deref()),
                ]
            });
            let columns = ["Run", "Agent", "State", "Started", "Waits for", "Fault"];
            let empty = empty_text(&found, "None. Only agents with a journal have runs.");
            let table = Table::new("Runs by time", &columns, rows).or(empty);
            section.missing(&found.missing_nodes).with(table).more(
                RUNS,
                &filters,
                found.next.as_deref(),
            )
        });
    Ok(page("Runs", vec![section]))
}

pub(super) async fn run(visit: &Visit, id: &str) -> Fetched<Page> {
    let run = visit.get::<Run>(&fill(paths::RUN, &[id])).await?;
    let command = format!("caxton run show {}", quoted(id));
    let mut links = vec![Cell::link(
        "Its trace",
        fill("/console/traces/{}", &[&run.trace]),
    )];
    if !run.has_ended() {
        links.extend([
            Cell::action("Cancel run", "cancel-run", id),
            Cell::action("End at once", "end-run", id),
        ]);
    }
    let steps = run.steps.iter().map(|step| {
        vec![
            Cell::count(step.number),
            Cell::code(&step.target),
            Cell::state(&step.state),
            time(step.ended_at.as_deref()),
            Cell::count(step.tokens),
        ]
    });
    let steps = Table::new(
        "Steps in order",
        &["Step", "Target", "State", "Ended", "Tokens"],
        steps,
    );
    let mut sections = vec![
        Section::new("run", "Run", &command)
            .with(run_facts(&run))
            .with(Block::Links(links)),
        Section::new("steps", "Steps", &command).with(steps),
    ];
    if !run.approvals.is_empty() {
        sections.push(
            Section::new("approvals", "Approvals", &command).with(approval_table(&run.approvals)),
        );
    }
    sections.extend(run.result.map(|reply| result(id, reply)));
    Ok(page(id, sections))
}

fn run_facts(run: &Run) -> Block {
    let cancellation = run.cancellation.as_ref();
    let reason = run
        .reason
        .as_deref()
        .or(cancellation.map(|request| &*request.reason));
    Block::Facts(vec![
        ("State", Cell::state(&run.state)),
        ("Waits for", Cell::list(&run.waits_for)),
        ("Agent", Cell::party(&run.agent)),
        ("Version", Cell::count(run.version)),
        ("Sender", Cell::party(&run.sender)),
        ("Started", time(run.started_at.as_deref())),
        ("Ended", time(run.ended_at.as_deref())),
        ("Calls", Cell::count(run.calls.unwrap_or_default())),
        ("Tokens", Cell::count(run.tokens.unwrap_or_default())),
        (
            "Cancelled by",
            Cell::optional(cancellation.map(|request| &*request.by)),
        ),
        ("Fault", Cell::optional(run.fault.as_deref())),
        ("Reason", Cell::optional(reason)),
    ])
}

fn result(id: &str, reply: Message) -> Section {
    let section = Section::new(
        "result",
        "Result",
        format!("caxton run wait {}", quoted(id)),
    )
    .note(format!("{}, {}", reply.performative, reply.content_type));
    match (reply.content, reply.content_base64) {
        (Some(text), _) => section.with(Block::Verbatim("Content", text)),
        (None, Some(text)) => section
            .note("In base 64:")
            .with(Block::Verbatim("Content", text)),
        (None, None) => section
            .note("The content is shown only to the sender, or with the action content-read."),
    }
}

fn approval_table(approvals: &[Approval]) -> Table {
    let rows = approvals.iter().map(|approval| {
        let link = Cell::link(&approval.id, fill("/console/approvals/{}", &[&approval.id]));
        vec![
            link.styled("code"),
            Cell::party(&approval.agent),
            Cell::code(&approval.target),
            Cell::state(&approval.state),
            Cell::time(&approval.expires_at),
        ]
    });
    Table::new(
        "Held calls",
        &["Approval", "Agent", "Target", "State", "Expires"],
        rows,
    )
}

pub(super) async fn approvals(visit: &Visit) -> Fetched<Page> {
    let filters = visit.fields.pairs(&["agent"]);
    let found = list::<Approval>(visit, paths::APPROVALS, "").await;
    let section = Section::new(
        "approvals",
        "Pending approvals",
        format::command("approval list", &filters),
    )
    .with(Form::filter(APPROVALS, "Show", vec![agent_field(visit)]))
    .show(found, |section, found| {
        let empty = empty_text(&found, "No call waits for your decision.");
        let table = approval_table(&found.items).or(empty);
        section.missing(&found.missing_nodes).with(table).more(
            APPROVALS,
            &filters,
            found.next.as_deref(),
        )
    });
    Ok(page("Approvals", vec![section]))
}

pub(super) async fn approval(visit: &Visit, id: &str) -> Fetched<Page> {
    let approval = visit.get::<Approval>(&fill(paths::APPROVAL, &[id])).await?;
    let mut section = held_call(&approval);
    if approval.state == "pending" {
        section = section.with(Block::Links(vec![
            Cell::action("Approve", "approve", id),
            Cell::action("Refuse", "refuse", id),
        ]));
    }
    Ok(page(id, vec![section]))
}

/// A held call with its whole content.
pub(crate) fn held_call(approval: &Approval) -> Section {
    let mut section = Section::new(
        "held-call",
        "Held call",
        format!("caxton approval show {}", quoted(&approval.id)),
    );
    let refusals = approval.earlier_refusals.iter();
    section
        .blocks
        .extend(refusals.map(|refusal| Block::Note(Tone::Warning, refusal.to_string())));
    let section = section.with(Block::Facts(vec![
        ("State", Cell::state(&approval.state)),
        ("Target", Cell::code(&approval.target)),
        ("Agent", Cell::party(&approval.agent)),
        ("Run", run_link(&approval.run)),
        ("Sender", Cell::party(&approval.sender)),
        ("Rules", Cell::list(&approval.rules)),
        ("Approvers needed", Cell::count(approval.approvers)),
        ("Requested", Cell::time(&approval.requested_at)),
        ("Expires", Cell::time(&approval.expires_at)),
        ("Digest", Cell::code(&approval.digest)),
    ]));
    let section = match approval.visible_content() {
        Some((heading, text)) => section
            .note(format!("{heading}:"))
            .with(Block::Verbatim(heading, text)),
        None => section.note("The content was deleted when the run ended."),
    };
    let rows = approval.decisions.iter().map(|decision| {
        let state = if decision.approved {
            "approved"
        } else {
            "refused"
        };
        vec![
            Cell::party(&decision.by),
            Cell::state(state),
            Cell::time(&decision.at),
            Cell::optional(Some(&decision.reason)),
            Cell::optional(Some(&decision.message)),
        ]
    });
    section.with(
        Table::new(
            "Decisions",
            &["Operator", "Decision", "Time", "Internal note", "Message"],
            rows,
        )
        .or("No decisions."),
    )
}
