//! The lines of `caxton top`. Pure.

use caxton_api::types::{AgentLoad, counted};
use jiff::Timestamp;
use serde::Serialize;
use serde_json::Value;
use unicode_width::UnicodeWidthStr as _;

use super::{
    overview::{Overview, is_entity},
    view::{Page, View},
};
use crate::{
    render::{
        Shape, document, shapes,
        table::{self, Line, Tone},
    },
    values::{micros, number, sanitize, shell_word},
};

/// From this width on, the nodes stand next to the agents.
const SIDE_BY_SIDE: usize = 120;
/// The width of the nodes then.
const NODES_WIDTH: usize = 46;
/// Problems above the tables.
const PROBLEMS_SHOWN: usize = 3;
const KEYS: &str = "/ filter  s sort  Enter agent  l log  t traces  d dead letters  ? help  q quit";
const HELP: &str = "\
↑ ↓ j k    mark an agent, or scroll; Page Up and Page Down move by ten
/          show only agents whose name contains a text; Esc shows all again
s          sort by mailbox, rate, latency, CPU, memory, failures or name
e          active entities instead of agents, and back
Enter      details of the marked agent or entity
l          its log
t          its recent traces
d          dead letters
p          all problems
space      pause, and continue
q, Esc     back; q on the first page quits, as does Ctrl-C

Rates and latencies are those of the last 5 to 10 seconds.
The figures of an entity count from its activation.";

/// The lines of the screen, and which of them is marked.
#[derive(Debug)]
pub(super) struct Screen {
    pub(super) lines: Vec<Line>,
    /// The line of the marked agent, and the column at which it begins.
    pub(super) mark: Option<(usize, usize)>,
}

/// What is known besides the view.
#[derive(Debug, Default)]
pub(super) struct Data {
    pub(super) overview: Overview,
    /// The items of the current page; none until they have arrived.
    pub(super) items: Option<Vec<Value>>,
    /// Why the figures are not current.
    pub(super) error: Option<String>,
}

fn text(text: &str, tone: Tone) -> Line {
    vec![(sanitize(text, false), tone)]
}

fn rows<T: Serialize>(
    shape: &Shape,
    items: &[T],
    width: Option<usize>,
    now: Timestamp,
) -> Vec<Line> {
    let items: Vec<Value> = items.iter().flat_map(document::value).collect();
    table::lines(shape.columns, &items, false, width, now)
}

/// The table of the agents, or of the entities.
fn busiest(overview: &Overview, width: Option<usize>, now: Timestamp) -> Vec<Line> {
    match &overview.entities {
        Some(entities) => rows(&shapes::ENTITY_LOAD, entities, width, now),
        None => {
            let shown = overview.agents.iter().map(|load| AgentLoad {
                state: load.shown_state().to_owned(),
                ..load.clone()
            });
            rows(&shapes::AGENT_LOAD, &shown.collect::<Vec<_>>(), width, now)
        }
    }
}

fn header(overview: &Overview, is_current: bool) -> Line {
    let state = if is_current {
        &overview.state
    } else {
        "unknown"
    };
    let answering = overview
        .nodes
        .iter()
        .filter(|node| node.state != "down")
        .count();
    let figures = [
        Some(format!("{answering}/{} nodes", overview.nodes.len())),
        Some(counted(overview.agents_total, "agent")),
        Some(format!("{} msg/s", number(overview.messages_per_s))),
        Some(format!(
            "p99 {}",
            overview.p99_us.map_or_else(|| "-".to_owned(), micros)
        )),
        overview.dead_letters.map(|dead| format!("{dead} dead")),
    ];
    let figures: String = figures
        .into_iter()
        .flatten()
        .map(|figure| format!("  {figure}"))
        .collect();
    let name = overview
        .cluster
        .as_ref()
        .map(|name| text(&format!("{name}  "), Tone::Heading));
    [
        name.unwrap_or_default(),
        text(state, Tone::of(state)),
        text(&figures, Tone::Plain),
    ]
    .concat()
}

fn problems(overview: &Overview) -> impl Iterator<Item = Line> {
    overview
        .problems
        .iter()
        .map(|problem| text(&format!("! {problem}"), Tone::Bad))
}

/// One view for a pipe or a log.
pub(super) fn report(overview: &Overview, width: Option<usize>, now: Timestamp) -> Vec<Line> {
    let mut lines = vec![header(overview, true)];
    lines.extend(problems(overview));
    lines.push(Line::new());
    lines.extend(rows(&shapes::OVERVIEW, &overview.nodes, width, now));
    lines.push(Line::new());
    lines.extend(busiest(overview, width, now));
    lines
}

/// The whole screen. Limits the scrolling of `view` to the lines that exist.
pub(super) fn screen(
    view: &mut View,
    data: &Data,
    (width, height): (usize, usize),
    now: Timestamp,
) -> Screen {
    let overview = &data.overview;
    let mut lines = vec![header(overview, data.error.is_none())];
    if let Some(error) = &data.error {
        let age = now.duration_since(overview.at).as_secs();
        lines.push(text(
            &format!("! the figures are {age} s old: {error}"),
            Tone::Bad,
        ));
    }
    lines.extend(problems(overview).take(PROBLEMS_SHOWN));
    if let more @ 1.. = overview.problems.len().saturating_sub(PROBLEMS_SHOWN) {
        lines.push(text(&format!("! {more} more: press p"), Tone::Bad));
    }
    lines.push(title(view));
    let room = height.saturating_sub(lines.len() + 1);
    let mut mark = None;
    if view.page == Page::Cluster {
        let tables = tables(view, overview, (width, room), now);
        mark = tables
            .mark
            .map(|(line, column)| (lines.len() + line, column));
        lines.extend(tables.lines);
    } else {
        let page = page(&view.page, data, width, now);
        let hidden = page.len().saturating_sub(room);
        view.scroll = view.scroll.min(hidden);
        let skipped = if matches!(view.page, Page::Log(_)) {
            hidden - view.scroll
        } else {
            view.scroll
        };
        lines.extend(page.into_iter().skip(skipped).take(room));
    }
    lines.resize(height.saturating_sub(1), Line::new());
    lines.push(match &view.typed {
        Some(typed) => text(
            &format!("filter: {typed}█  Enter applies, Esc cancels"),
            Tone::Heading,
        ),
        None if view.page == Page::Cluster && width < KEYS.len() => {
            text("? help  q quit  / filter  s sort", Tone::Plain)
        }
        None if view.page == Page::Cluster => text(KEYS, Tone::Plain),
        None => text(
            "↑ ↓ scroll  Enter agent  l log  t traces  d dead letters  q back",
            Tone::Plain,
        ),
    });
    Screen { lines, mark }
}

fn title(view: &View) -> Line {
    let (order, filter) = (view.selection.order_word(), &view.selection.filter);
    let title = match &view.page {
        Page::Cluster if filter.is_empty() => format!("by {order}"),
        Page::Cluster => format!("by {order}, only `{filter}`"),
        Page::Agent(entity) if is_entity(entity) => {
            format!("caxton entity show {}", shell_word(entity))
        }
        Page::Agent(agent) => format!("caxton agent show {agent}"),
        Page::Log(agent) => format!("caxton agent logs {}", shell_word(agent)),
        Page::Traces(agent) => format!("traces of {agent}"),
        Page::DeadLetters => "caxton message dead-letters list".to_owned(),
        Page::Problems => "problems; caxton doctor has their fixes".to_owned(),
        Page::Help => "keys".to_owned(),
    };
    let paused = if view.is_paused { "  paused" } else { "" };
    [
        text(&format!("─ {title}"), Tone::Plain),
        text(paused, Tone::Notable),
    ]
    .concat()
}

/// Nodes and agents, in at most `room` lines.
fn tables(
    view: &View,
    overview: &Overview,
    (width, room): (usize, usize),
    now: Timestamp,
) -> Screen {
    let is_beside = width >= SIDE_BY_SIDE;
    let (nodes_width, column) = if is_beside {
        (NODES_WIDTH, NODES_WIDTH + 3)
    } else {
        (width, 0)
    };
    let mut lines = rows(&shapes::OVERVIEW, &overview.nodes, Some(nodes_width), now);
    lines.truncate(if is_beside { room } else { room / 3 });
    let first = if is_beside { 0 } else { lines.len() + 1 };
    let mut agents = busiest(overview, Some(width - column), now);
    let listed = overview.addresses().len();
    let (at, visible) = (view.position(overview), room.saturating_sub(first + 1));
    let skipped = (at + 1).saturating_sub(visible).min(listed);
    agents.drain(1..=skipped);
    lines.resize(room, Line::new());
    for (line, agent) in lines.iter_mut().skip(first).zip(agents) {
        let used: usize = line.iter().map(|(part, _)| part.width()).sum();
        line.push((" ".repeat(column.saturating_sub(used)), Tone::Plain));
        line.extend(agent);
    }
    let has_mark = visible > 0 && listed > 0;
    let mark = has_mark.then(|| (first + 1 + at - skipped, column));
    Screen { lines, mark }
}

fn page(page: &Page, data: &Data, width: usize, now: Timestamp) -> Vec<Line> {
    let plain = |all: &str| {
        let all = anstream::adapter::strip_str(all).to_string();
        all.lines().map(|line| text(line, Tone::Plain)).collect()
    };
    match (page, data.items.as_deref()) {
        (Page::Help, _) => plain(HELP),
        (Page::Cluster | Page::Problems, _) => problems(&data.overview).collect(),
        (_, None) => Vec::new(),
        (_, Some([])) => plain("none"),
        (Page::Agent(_), Some([agent, ..])) => plain(&crate::render::details::render(
            shapes::AGENT.columns,
            agent,
            false,
            now,
        )),
        (Page::Log(_), Some(lines)) => rows(&shapes::LOG_LINE, lines, Some(width), now),
        (Page::Traces(_), Some(traces)) => rows(&shapes::TRACE_SUMMARY, traces, Some(width), now),
        (Page::DeadLetters, Some(letters)) => rows(&shapes::DEAD_LETTER, letters, Some(width), now),
    }
}

#[cfg(test)]
mod tests {
    use ratatui::crossterm::event::KeyCode;

    use super::{super::overview::tests::example, *};

    fn drawn(
        view: &mut View,
        agents: u64,
        size: (usize, usize),
    ) -> (Vec<String>, Option<(usize, usize)>) {
        let data = Data {
            overview: example(agents),
            ..Data::default()
        };
        let Screen { lines, mark } = screen(view, &data, size, Timestamp::now());
        let joined = |line: &Line| line.iter().map(|(part, _)| part.as_str()).collect();
        (lines.iter().map(joined).collect(), mark)
    }

    #[test]
    fn problems_come_first_and_nodes_stand_next_to_agents() {
        let (lines, mark) = drawn(&mut View::default(), 1, (130, 10));
        assert_eq!(
            lines[0],
            "degraded  2/3 nodes  2 agents  20.0 msg/s  p99 100 µs  2 dead"
        );
        assert_eq!(lines[1], "! node-2 does not answer");
        assert!(
            lines[4].starts_with("NODE ") && lines[4].contains("  AGENT  "),
            "{lines:#?}"
        );
        assert!(
            lines[5].starts_with("node-1 ") && lines[5].contains("acme/node-1-1"),
            "{lines:#?}"
        );
        assert_eq!(mark, Some((5, 49)));
    }

    #[test]
    fn marked_agent_is_visible_on_screens_of_any_size() {
        let mut view = View::default();
        for _ in 0..7 {
            view.handle(KeyCode::PageDown.into(), &example(40));
        }
        for size in [
            (0, 0),
            (1, 1),
            (20, 5),
            (80, 9),
            (80, 24),
            (120, 9),
            (200, 100),
        ] {
            let (lines, mark) = drawn(&mut view, 40, size);
            assert_eq!(lines.len(), size.1.max(1), "{size:?}");
            if size.1 > 9 || size.0 >= SIDE_BY_SIDE {
                assert!(
                    lines[mark.unwrap().0].contains("acme/node-3-10 "),
                    "{lines:#?}"
                );
                assert!(
                    lines.iter().all(|line| line.width() <= size.0),
                    "{lines:#?}"
                );
            }
        }
    }
}
