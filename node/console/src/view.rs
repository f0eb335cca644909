//! The parts of a page. Screens fill them with plain text, and only the templates write HTML.
//!
//! SECURITY: no part holds markup, and every link is built from a constant path and encoded names.

use askama::Template;
use caxton_api::paths::fill;

use crate::{
    diagrams::Diagram,
    format,
    request::url,
    visit::{Fetched, Trouble},
};

mod form;

pub(crate) use form::{Field, Form};

/// The screens in the navigation: title, path, and whether it is of use with rights in tenants only.
pub(crate) const AREAS: [(&str, &str, bool); 6] = [
    ("Cluster", "/console/cluster", false),
    ("Agents", "/console/agents", true),
    ("Conversations", "/console/conversations", true),
    ("Resources", "/console/resources/secret", true),
    ("Access", "/console/access", true),
    ("Audit and trust", "/console/audit", false),
];

#[derive(Debug, Default)]
pub(crate) struct Page {
    pub(crate) title: String,
    /// One of [`AREAS`], or nothing.
    pub(crate) area: &'static str,
    /// The pages of the area: title and path.
    pub(crate) tabs: &'static [(&'static str, &'static str)],
    pub(crate) sections: Vec<Section>,
    /// The names and addresses of other consoles, for when this node no longer answers.
    pub(crate) other_nodes: Vec<(String, String)>,
}

impl Page {
    pub(crate) fn new(
        area: &'static str,
        title: impl Into<String>,
        sections: Vec<Section>,
    ) -> Self {
        Self {
            title: title.into(),
            area,
            tabs: &[],
            other_nodes: Vec::new(),
            sections,
        }
    }

    pub(crate) fn tabs(self, tabs: &'static [(&'static str, &'static str)]) -> Self {
        Self { tabs, ..self }
    }

    pub(crate) fn is_live(&self) -> bool {
        self.sections.iter().any(|section| section.is_live)
    }
}

/// A page in its frame.
#[derive(Debug, Template)]
#[template(path = "page.html")]
pub(crate) struct Document<'a> {
    pub(crate) page: &'a Page,
    pub(crate) node: &'a str,
    /// Empty before the operator has signed in.
    pub(crate) operator: &'a str,
    /// Whether the operator has rights outside tenants.
    pub(crate) sees_cluster: bool,
    pub(crate) notice: Option<String>,
    /// Changes with the assets, which browsers keep.
    pub(crate) assets: &'a str,
}

#[derive(Debug, Default, Template)]
#[template(path = "section.html")]
pub(crate) struct Section {
    pub(crate) id: &'static str,
    pub(crate) title: String,
    /// The command that shows the same.
    pub(crate) command: String,
    pub(crate) blocks: Vec<Block>,
    pub(crate) is_live: bool,
    pub(crate) is_half: bool,
}

impl Section {
    pub(crate) fn new(
        id: &'static str,
        title: impl Into<String>,
        command: impl Into<String>,
    ) -> Self {
        Self {
            id,
            title: title.into(),
            command: command.into(),
            ..Self::default()
        }
    }

    /// Updated while the page is watched.
    pub(crate) fn live(self) -> Self {
        Self {
            is_live: true,
            ..self
        }
    }

    /// Beside its neighbour on a wide screen.
    pub(crate) fn half(self) -> Self {
        Self {
            is_half: true,
            ..self
        }
    }

    pub(crate) fn with(mut self, block: impl Into<Block>) -> Self {
        self.blocks.push(block.into());
        self
    }

    pub(crate) fn note(self, text: impl Into<String>) -> Self {
        self.with(Block::Note(Tone::Plain, text.into()))
    }

    /// Fills the section with what was fetched, or shows why it was not.
    pub(crate) fn show<T>(self, fetched: Fetched<T>, fill: impl FnOnce(Self, T) -> Self) -> Self {
        match fetched {
            Ok(value) => fill(self, value),
            Err(trouble) => self.with(Block::Trouble(trouble)),
        }
    }

    /// Warns that nodes did not answer.
    pub(crate) fn missing(self, nodes: &[String]) -> Self {
        if nodes.is_empty() {
            return self;
        }
        self.with(Block::Note(
            Tone::Warning,
            format!("Incomplete: no answer from {}.", nodes.join(", ")),
        ))
    }

    /// Links to the next page of a list, with the same filters.
    pub(crate) fn more(self, path: &str, filters: &[(&str, &str)], next: Option<&str>) -> Self {
        let Some(next) = next else { return self };
        let pairs = [filters, &[("cursor", next)]].concat();
        self.with(Block::Links(vec![
            Cell::link("Next page", url(path, &pairs)).styled("button"),
        ]))
    }
}

#[derive(Debug)]
pub(crate) enum Block {
    Note(Tone, String),
    Trouble(Trouble),
    Findings(Vec<Finding>),
    Tiles(Vec<(&'static str, Cell)>),
    Facts(Vec<(&'static str, Cell)>),
    Table(Table),
    Form(Form),
    Links(Vec<Cell>),
    /// Text whose lines matter, with its name.
    Verbatim(&'static str, String),
    Charts(Vec<Chart>),
    Diagram(Diagram),
    /// The path of a stream of log lines.
    Log(String),
    /// JSON that the browser verifies.
    Proof(String),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Tone {
    Bad,
    Warning,
    Good,
    #[default]
    Plain,
}

impl Tone {
    /// The tone of a state of the API.
    pub(crate) fn of(state: &str) -> Self {
        match state {
            "running" | "alive" | "ready" | "healthy" | "active" | "pass" | "success"
            | "handled" | "answered" | "permitted" | "current" | "renewed" | "set"
            | "succeeded" | "approved" => Self::Good,
            "down" | "failed" | "fail" | "failure" | "denied" | "refused" | "dead-lettered"
            | "revoked" | "lost" | "unavailable" | "minority" | "isolated" | "high" | "frozen"
            | "blocked" | "not-ready" | "locked" => Self::Bad,
            "suspect" | "degraded" | "warn" | "restarting" | "starting" | "suspended"
            | "medium" | "draining" | "expired" | "waiting" | "offline" | "disconnected"
            | "raised" | "canary" | "cancelled" => Self::Warning,
            _ => Self::Plain,
        }
    }

    pub(crate) const fn class(self) -> &'static str {
        match self {
            Self::Bad => "bad",
            Self::Warning => "warning",
            Self::Good => "good",
            Self::Plain => "plain",
        }
    }
}

/// A problem of the cluster, with the page that shows more of it.
#[derive(Debug)]
pub(crate) struct Finding {
    pub(crate) tone: Tone,
    pub(crate) text: String,
    pub(crate) command: String,
    pub(crate) href: String,
}

/// The page of an agent or an entity; `None` if `name` is neither.
pub(crate) fn agent_page(name: &str) -> Option<String> {
    let (tenant, rest) = name.split_once('/')?;
    let (agent, id) = rest.split_once('/').unwrap_or((rest, ""));
    let is_name = |part: &str| !part.is_empty() && !part.contains([':', '*', '_', '.']);
    let page = fill("/console/agents/{}/{}", &[tenant, agent]);
    (is_name(tenant) && is_name(agent)).then(|| match id {
        "" => page,
        id => url(&(page + "/entity"), &[("id", id)]),
    })
}

/// A value in a table or a list.
#[derive(Clone, Debug, Default, Template)]
#[template(path = "cell.html")]
pub(crate) struct Cell {
    pub(crate) text: String,
    pub(crate) href: Option<String>,
    pub(crate) class: &'static str,
    pub(crate) tone: Tone,
    /// Completes the text for screen readers.
    pub(crate) detail: String,
    /// Start and width of a bar, in thousandths.
    pub(crate) bar: Option<(u64, u64)>,
}

impl Cell {
    pub(crate) fn text(text: impl Into<String>) -> Self {
        Self {
            text: text.into(),
            ..Self::default()
        }
    }

    pub(crate) fn optional(text: Option<&str>) -> Self {
        Self::text(text.filter(|text| !text.is_empty()).unwrap_or("–"))
    }

    pub(crate) fn list(words: &[String]) -> Self {
        Self::optional(Some(&words.join(", ")))
    }

    pub(crate) fn styled(self, class: &'static str) -> Self {
        Self { class, ..self }
    }

    pub(crate) fn toned(self, tone: Tone) -> Self {
        Self { tone, ..self }
    }

    pub(crate) fn code(text: &str) -> Self {
        Self::optional(Some(text)).styled("code")
    }

    pub(crate) fn figure(text: impl Into<String>) -> Self {
        Self::text(text).styled("figure")
    }

    pub(crate) fn count(number: u64) -> Self {
        Self::figure(format::count(number))
    }

    /// A number that should be zero.
    pub(crate) fn faults(number: u64) -> Self {
        Self::count(number).toned(if number > 0 { Tone::Bad } else { Tone::Plain })
    }

    pub(crate) fn micros(number: Option<u64>) -> Self {
        Self::optional(number.map(format::micros).as_deref()).styled("figure")
    }

    pub(crate) fn time(text: &str) -> Self {
        Self::figure(format::time(text))
    }

    /// The time until an expiry, with a warning in the last `warn_s` seconds.
    pub(crate) fn expiry(text: Option<&str>, now: jiff::Timestamp, warn_s: i64) -> Self {
        let Some(left) = text.and_then(|text| format::seconds_until(text, now)) else {
            return Self::optional(None);
        };
        Self::figure(format::relative(left)).toned(if left < warn_s {
            Tone::Warning
        } else {
            Tone::Plain
        })
    }

    pub(crate) fn state(state: &str) -> Self {
        Self::text(state).styled("badge").toned(Tone::of(state))
    }

    pub(crate) fn link(text: impl Into<String>, href: impl Into<String>) -> Self {
        Self {
            href: Some(href.into()),
            ..Self::text(text)
        }
    }

    /// How much of a limit is used.
    pub(crate) fn usage(text: String, used: u64, max: u64) -> Self {
        let share = (used.saturating_mul(1_000) / max.max(1)).min(1_000);
        Self {
            bar: Some((0, share)),
            ..Self::figure(text).toned(if share >= 800 {
                Tone::Warning
            } else {
                Tone::Plain
            })
        }
    }

    /// A principal or a resource, with a link if it is an agent or an entity.
    pub(crate) fn party(name: &str) -> Self {
        Self {
            href: agent_page(name),
            ..Self::text(name).styled("name")
        }
    }

    pub(crate) fn node(name: &str) -> Self {
        Self::link(name, fill("/console/nodes/{}", &[name])).styled("name")
    }

    /// A rule, with a link to its document unless it is built in.
    pub(crate) fn rule(rule: &str) -> Self {
        match rule.split_once('/') {
            Some((document, _)) if document != "builtin" => {
                Self::link(rule, url("/console/policies", &[("name", document)])).styled("name")
            }
            _ => Self::optional(Some(rule)).styled("name"),
        }
    }

    /// A button that leads to the confirmation of an action.
    pub(crate) fn action(text: &str, action: &str, target: &str) -> Self {
        let href = url(&format!("/console/actions/{action}"), &[("target", target)]);
        Self {
            detail: target.to_owned(),
            ..Self::link(text, href).styled("button")
        }
    }
}

#[derive(Debug)]
pub(crate) struct Table {
    pub(crate) name: &'static str,
    pub(crate) columns: Vec<String>,
    pub(crate) rows: Vec<Vec<Cell>>,
    /// Shown instead of a table without rows.
    pub(crate) empty: &'static str,
}

impl Table {
    pub(crate) fn new(
        name: &'static str,
        columns: &[&str],
        rows: impl IntoIterator<Item = Vec<Cell>>,
    ) -> Self {
        Self {
            name,
            columns: columns.iter().map(|title| (*title).to_owned()).collect(),
            rows: rows.into_iter().collect(),
            empty: "None.",
        }
    }

    fn classes(&self) -> Vec<&'static str> {
        (0..self.columns.len())
            .map(|column| self.class(column))
            .collect()
    }

    /// The class of a column: numbers are aligned to the right.
    fn class(&self, column: usize) -> &'static str {
        let cells = || self.rows.iter().filter_map(|row| row.get(column));
        let is_number = |cell: &Cell| cell.class == "figure" && cell.bar.is_none();
        let is_empty = |cell: &Cell| cell.text == Cell::optional(None).text;
        if cells().any(is_number) && cells().all(|cell| is_number(cell) || is_empty(cell)) {
            "numbers"
        } else {
            ""
        }
    }

    pub(crate) fn or(self, empty: &'static str) -> Self {
        Self { empty, ..self }
    }
}

impl From<Table> for Block {
    fn from(table: Table) -> Self {
        Self::Table(table)
    }
}

/// Series over time, as `console.js` reads them, and the same in words.
#[derive(Debug)]
pub(crate) struct Chart {
    pub(crate) id: &'static str,
    pub(crate) title: &'static str,
    pub(crate) json: String,
    pub(crate) summary: String,
}

#[cfg(test)]
mod tests {
    use caxton_api::codes;

    use super::*;

    #[test]
    fn link_of_an_entity_has_its_id_in_the_query() {
        assert_eq!(
            agent_page("acme/chat").unwrap(),
            "/console/agents/acme/chat"
        );
        assert_eq!(
            agent_page("acme/chat/../A:b?#").unwrap(),
            "/console/agents/acme/chat/entity?id=..%2FA%3Ab%3F%23"
        );
        for other in ["acme/*", "operator:ada", "secret:acme/key", "../chat/a"] {
            assert_eq!(agent_page(other), None, "{other}");
        }
    }
    use crate::{diagrams, visit::trouble};

    #[test]
    fn text_stays_text_in_every_part_of_a_page() {
        let text = "\"'><img src=x>";
        let cells = || {
            vec![
                Cell::party(&format!("a/{text}")),
                Cell::rule(text),
                Cell::action(text, "stop", text),
                Cell::state(text),
            ]
        };
        let area = Field {
            kind: "area",
            ..Field::text("b", "B", text, "")
        };
        let flow = caxton_api::types::Flow {
            sender: text.to_owned(),
            ..Default::default()
        };
        let section = Section::new("id", text, text)
            .note(text)
            .with(Block::Trouble(trouble(codes::INTERNAL, text)))
            .with(Block::Findings(vec![Finding {
                tone: Tone::Bad,
                text: text.into(),
                command: text.into(),
                href: text.into(),
            }]))
            .with(Table::new("table", &["a"], [cells()]))
            .with(Form::post(
                text,
                text,
                vec![
                    Field::text("a", "A", text, ""),
                    area,
                    Field::hidden("c", text),
                ],
            ))
            .with(Block::Verbatim("text", text.into()))
            .with(Block::Diagram(diagrams::traffic(&[flow])))
            .with(Block::Charts(vec![Chart {
                id: "a",
                title: "A",
                json: text.into(),
                summary: text.into(),
            }]))
            .with(Block::Log(text.into()))
            .with(Block::Proof(text.into()));
        let page = Page::new("Agents", text, vec![section]);
        let html = Document {
            page: &page,
            node: text,
            operator: text,
            sees_cluster: true,
            notice: Some(text.into()),
            assets: "",
        }
        .to_string();
        assert!(html.matches("img src=x").count() > 20, "{html}");
        assert!(
            !html.contains("<img src=x") && !html.contains("\"'"),
            "{html}"
        );
    }
}
