//! One agent: its load, log, versions, limits, dead letters and entities.

use caxton_api::{
    paths::{self, fill},
    types::{Agent, AgentLoad, Canary, CanarySample, DeadLetter, NodeLoad, Page as List, Reason},
};

use super::{ALL, agents::mailbox, conversations::letter_table, entities, runs};
use crate::{
    format::{self, quoted},
    live::LOG_TAIL,
    request::url,
    sessions::locked,
    view::{Block, Cell, Page, Section, Table, Tone},
    visit::{Fetched, Visit},
};

/// An agent whose figures do not change is read again after this time.
const REREAD_MS: u64 = 30_000;

pub(super) fn state(agent: &Agent) -> &str {
    match &agent.remote {
        _ if agent.suspended_code == Some(Reason::AgentRevoked) => "revoked",
        _ if agent.suspended.is_some() => "suspended",
        Some(remote) if !remote.online && agent.state == "running" => "offline",
        _ => &agent.state,
    }
}

pub(super) async fn page(visit: &Visit, tenant: &str, name: &str) -> Fetched<Page> {
    let address = format!("{tenant}/{name}");
    let (load, figures) = load(visit, tenant, &address).await;
    if visit.is_update && !is_due(visit, figures) {
        return Ok(Page::new("Agents", &address, vec![load]));
    }
    let agent = visit
        .get::<Agent>(&fill(paths::AGENT, &[tenant, name]))
        .await?;
    let word = quoted(&address);
    let letters = dead_letters(visit, tenant, name, "").await;
    let mut lines = fill("/console/agents/{}/{}/log", &[tenant, name]);
    lines.extend(agent.entities.map(|_| "?nodes=all"));
    let mut sections = vec![
        load,
        about(&agent, &address, visit.home_tenant().is_empty()).live(),
        limits(&agent, &word).live(),
        log(&word, lines),
        versions(&agent, &address).live(),
        letters.live(),
    ];
    if agent.entities.is_some() && !visit.is_update {
        sections.push(entities::list(visit, &agent, &word).await);
    }
    Ok(Page::new("Agents", address, sections))
}

/// The log of an agent or entity, which the browser reads from the path `lines`.
pub(super) fn log(word: &str, lines: String) -> Section {
    Section::new("log", "Log", format!("caxton agent logs {word} --watch")).note(format!(
        "It begins with the last {LOG_TAIL} lines; the command has earlier ones, and filters. Lines that a node has kept are missing while it is down."
    )).with(Block::Log(lines))
}

/// The newest dead letters of an agent; unless `entity` is empty, only those of that entity.
pub(super) async fn dead_letters(visit: &Visit, tenant: &str, name: &str, entity: &str) -> Section {
    let query = [
        ("tenant", tenant),
        ("agent", name),
        ("entity", entity),
        ("limit", "10"),
    ];
    let letters = visit
        .get::<List<DeadLetter>>(&url(paths::DEAD_LETTERS, &query))
        .await;
    let receiver = match entity {
        "" => name,
        id => &format!("{tenant}/{name}/{id}"),
    };
    let command = format::command(
        "message dead-letters list",
        &[("tenant", tenant), ("agent", receiver)],
    );
    Section::new("dead-letters", "Newest dead letters", command).show(
        letters,
        |section, letters| {
            section
                .missing(&letters.missing_nodes)
                .with(letter_table(&letters.items))
        },
    )
}

/// Whether an update reads the agent again. That is an audit event, so it waits for a change of its figures.
fn is_due(visit: &Visit, figures: String) -> bool {
    let (mut shown, now_ms) = (locked(&visit.shown), visit.node.now_ms());
    let is_due = shown.0 != figures || now_ms >= shown.1 + REREAD_MS;
    if is_due {
        *shown = (figures, now_ms);
    }
    is_due
}

/// The section, and those of its figures that the other sections change with.
async fn load(visit: &Visit, tenant: &str, address: &str) -> (Section, String) {
    // A request for one tenant is an audit event, so it is made only for operators who may not read the whole node.
    let tenant = if visit.home_tenant().is_empty() {
        ""
    } else {
        tenant
    };
    let path = url(
        paths::LOAD,
        &[
            ("filter", address),
            ("tenant", tenant),
            ("order", "name"),
            ALL,
        ],
    );
    let section = Section::new(
        "load",
        "Now",
        format::command("top", &[("filter", address), ("tenant", tenant)]),
    )
    .live();
    let mut figures = String::new();
    let section = section.show(
        visit.get::<List<NodeLoad>>(&path).await,
        |section, nodes| {
            let agents = AgentLoad::of_cluster(nodes.items);
            let Some(load) = agents.iter().find(|load| load.agent == address) else {
                return section
                    .with(Block::Note(
                        Tone::Warning,
                        "No node runs this agent now.".to_owned(),
                    ))
                    .missing(&nodes.missing_nodes);
            };
            figures = format!("{} {} {}", load.shown_state(), load.version, load.failed);
            section.with(Block::Tiles(vec![
                (
                    "State",
                    Cell::text(load.shown_state()).toned(Tone::of(load.shown_state())),
                ),
                ("Node", Cell::text(&load.node)),
                (
                    "Messages/s",
                    Cell::figure(format::rate(load.messages_per_s)),
                ),
                ("Latency, p99", Cell::micros(load.p99_us)),
                (
                    "Processor",
                    Cell::figure(format!("{} %", format::rate(load.cpu_percent))),
                ),
                (
                    "Mailbox",
                    Cell {
                        bar: None,
                        ..mailbox(load)
                    },
                ),
                ("Failures so far", Cell::faults(load.failed)),
            ]))
        },
    );
    (section, figures)
}

fn about(agent: &Agent, address: &str, sees_cluster: bool) -> Section {
    let mut section = Section::new(
        "agent",
        "Agent",
        format!("caxton agent show {}", quoted(address)),
    )
    .half();
    let notes = [
        ("Suspended", &agent.suspended),
        ("Paused", &agent.paused_for),
        ("Last error", &agent.last_error),
    ];
    for (title, text) in notes {
        if let Some(text) = text {
            section = section.with(Block::Note(Tone::Warning, format!("{title}: {text}")));
        }
    }
    let mut facts = vec![
        ("Id", Cell::code(&agent.id)),
        (
            "Version",
            Cell::text(format!("{}, from {}", agent.version, agent.source)),
        ),
        ("Program", Cell::code(&agent.program)),
        ("Owner", Cell::text(&agent.owner)),
        (
            "Partition",
            Cell::text(
                agent
                    .partition
                    .map_or_else(|| "pinned to its node".to_owned(), |id| id.to_string()),
            ),
        ),
        ("Handled", Cell::count(agent.handled)),
        ("Services", Cell::list(&agent.services)),
        ("Topics", Cell::list(&agent.topics)),
    ];
    facts.extend(agent.entities.map(|all| ("Entities", Cell::count(all))));
    facts.extend(
        agent
            .active_entities
            .map(|active| ("Active entities", Cell::count(active))),
    );
    let by_node = (agent.entities_by_node.iter())
        .map(|(node, count)| format!("{node}: {}", format::count(*count)));
    if !agent.entities_by_node.is_empty() {
        facts.push(("Entities by node", Cell::list(&Vec::from_iter(by_node))));
    }
    facts.extend((agent.outdated_shards).map(|shards| ("Outdated shards", Cell::faults(shards))));
    if let Some(settings) = &agent.settings {
        let variables = settings
            .environment
            .iter()
            .map(|(name, value)| format!("{name}={value}"));
        let schedules =
            (settings.schedules.iter()).map(|(name, schedule)| format!("{name}={}", schedule.cron));
        facts.extend([
            ("Schedules", Cell::list(&Vec::from_iter(schedules))),
            ("Rights", Cell::list(&settings.rights)),
            (
                "Accepts only",
                Cell::optional(
                    settings
                        .accepts
                        .as_ref()
                        .map(ToString::to_string)
                        .as_deref(),
                ),
            ),
            ("Environment", Cell::list(&Vec::from_iter(variables))),
        ]);
    }
    facts.extend(
        agent
            .waits_for
            .as_deref()
            .map(|other| ("Waits for", Cell::party(other))),
    );
    facts.extend(
        agent
            .canary
            .as_ref()
            .map(|canary| ("Canary", Cell::text(canary_text(canary)))),
    );
    let is_revoked = agent.suspended_code == Some(Reason::AgentRevoked);
    let is_started = ["running", "suspended", "frozen"].contains(&agent.state.as_str());
    let mut actions =
        Vec::from_iter((!is_started).then(|| Cell::action("Start", "start", address)));
    actions.extend((agent.state != "stopped").then(|| Cell::action("Stop", "stop", address)));
    actions.extend([
        if is_revoked {
            Cell::action("Reinstate", "reinstate-agent", address)
        } else {
            Cell::action("Revoke", "revoke-agent", address)
        },
        Cell::link("Its traces", url("/console/traces", &[("agent", address)])),
    ]);
    actions.extend(runs::links(address));
    let changes = url("/console/audit", &[("resource", address)]);
    actions.extend(sees_cluster.then(|| Cell::link("Who changed it", changes)));
    section
        .with(Block::Facts(facts))
        .with(Block::Links(actions))
}

fn canary_text(canary: &Canary) -> String {
    let sample = |name, sample: Option<&CanarySample>| {
        sample.filter(|one| one.messages > 0).map(|one| {
            format!(
                "{name} failed {} of {}, median {}",
                one.failures,
                one.messages,
                format::micros(one.p50_us)
            )
        })
    };
    let parts = [
        Some(format!("version {}: {}", canary.version, canary.state)),
        canary.reason.clone(),
        canary
            .percent
            .map(|percent| format!("{percent} % of the conversations")),
        sample("it", canary.sample.as_ref()),
        sample("the current version", canary.current_sample.as_ref()),
    ];
    Vec::from_iter(parts.into_iter().flatten()).join("; ")
}

fn limit_text(name: &str, value: u64) -> String {
    match name {
        "cpu" | "wall" | "wait" | "run_time" => format::micros(value.saturating_mul(1_000)),
        // The API reports a budget that is not set as its maximum.
        "run_calls" | "run_tokens" if value == (1 << 40) => "no limit".to_owned(),
        _ if name.contains("bytes") => format::bytes(value),
        _ => format::count(value),
    }
}

fn limits(agent: &Agent, word: &str) -> Section {
    let mailbox = format!(
        "{} of {}",
        format::count(agent.mailbox),
        format::count(agent.mailbox_max)
    );
    let mut used = vec![(
        "Mailbox",
        Cell::usage(mailbox, agent.mailbox, agent.mailbox_max),
    )];
    if let Some(&max) = agent
        .limits
        .get("memory_bytes")
        .filter(|_| agent.remote.is_none())
    {
        let text = format!(
            "{} of {}",
            format::bytes(agent.memory_bytes),
            format::bytes(max)
        );
        used.push(("Memory", Cell::usage(text, agent.memory_bytes, max)));
    }
    let is_own = |name: &str| {
        agent
            .settings
            .as_ref()
            .is_some_and(|settings| settings.limits.contains_key(name))
    };
    // Those of the sandbox do not apply to a device.
    let is_main = |name: &str| {
        agent.remote.is_none()
            && ["cpu", "wall", "memory_bytes", "message_bytes", "wait"].contains(&name)
    };
    let mut limits = Vec::from_iter(
        agent
            .limits
            .iter()
            .filter(|(name, _)| is_own(name) || is_main(name)),
    );
    limits.sort_by_key(|(name, _)| !is_own(name));
    let rows = limits.into_iter().map(|(name, &value)| {
        let text = limit_text(name, value);
        vec![
            Cell::code(name),
            Cell::figure(text),
            Cell::text(if is_own(name) {
                "the deployment"
            } else {
                "the node"
            }),
        ]
    });
    let table = Table::new("Limits", &["Limit", "Value", "Set by"], rows)
        .or("Its program runs on its device.");
    Section::new(
        "limits",
        "Main limits",
        format!("caxton agent show {word} -o yaml"),
    )
    .half()
    .with(Block::Facts(used))
    .with(table)
}

fn versions(agent: &Agent, address: &str) -> Section {
    let mut versions = Vec::from_iter(&agent.versions);
    versions.sort_by_key(|version| std::cmp::Reverse(version.version));
    let rows = versions.iter().map(|version| {
        let canary = (agent.canary.as_ref()).filter(|canary| canary.version == version.version);
        let is_canary = canary.is_some_and(|canary| canary.state == "running");
        let source = match canary {
            Some(canary) => format!("{} (canary, {})", version.source, canary.state),
            None => version.source.clone(),
        };
        let action = if version.current {
            Cell::state("current")
        } else if is_canary {
            // A rollback to the canary would promote it.
            Cell {
                detail: address.to_owned(),
                ..Cell::action(
                    "Abort the canary",
                    "abort-canary",
                    &format!("{address}@{}", agent.version),
                )
            }
        } else {
            let text = if version.version < agent.version {
                "Roll back"
            } else {
                "Switch"
            };
            Cell {
                detail: format!("to version {}", version.version),
                ..Cell::action(text, "rollback", &format!("{address}@{}", version.version))
            }
        };
        vec![
            Cell::count(version.version),
            Cell::text(source),
            Cell::code(version.program.get(..19).unwrap_or(&version.program)),
            Cell::time(&version.deployed_at),
            Cell::text(&version.deployed_by),
            action,
        ]
    });
    let table = Table::new(
        "Versions",
        &["Version", "Source", "Program", "Deployed", "By", "Action"],
        rows,
    );
    Section::new(
        "versions",
        "Versions",
        format!("caxton agent show {}", quoted(address)),
    )
    .with(table)
}

#[cfg(test)]
mod tests {
    use super::limit_text;

    #[test]
    fn unset_budgets_are_shown_as_no_limit() {
        assert_eq!(limit_text("run_calls", 1 << 40), "no limit");
        assert_eq!(limit_text("run_tokens", 1 << 40), "no limit");
        assert_eq!(limit_text("run_tokens", 9_000), "9,000");
    }
}
