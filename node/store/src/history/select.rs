//! Log lines of several agents that match a filter, in time order.
//!
//! All lines of the named agents are searched, one agent at a time, so that no other agent waits for its log.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
};

use caxton_api::types::LogLine;
use caxton_capabilities::{Address, AgentId, UnknownWord, vocabulary};

use super::logs::Logs;

vocabulary!(
    /// The level of a log line. A more severe one is greater.
    Level, "level" {
        /// Details for the author of the program.
        Debug = "debug",
        /// The normal course of events.
        Info = "info",
        /// Something unexpected.
        Warn = "warn",
        /// A failure that the program reports.
        Error = "error",
        /// A failure that the node reports.
        Node = "node",
    }
);

/// Conditions for log lines. `None` matches every line.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct LineFilter {
    /// The id of an entity.
    pub entity: Option<String>,
    /// The start of the id of a message.
    pub message: Option<String>,
    /// The start of the id of a trace.
    pub trace: Option<String>,
    /// The least severe level.
    pub level: Option<Level>,
    /// A part of the text.
    pub text: Option<String>,
    /// The earliest time, in the format of [`LogLine::at`].
    pub since: Option<String>,
}

impl LineFilter {
    /// Whether a line meets all conditions.
    #[must_use]
    pub fn matches(&self, line: &LogLine) -> bool {
        let starts = |id: &Option<String>, start: &Option<String>| {
            start
                .as_ref()
                .is_none_or(|start| id.as_ref().is_some_and(|id| id.starts_with(start.as_str())))
        };
        let is_severe = |least: Level| {
            let level = line.level.parse::<Level>().ok();
            level.is_none_or(|level| level >= least)
        };
        starts(&line.message, &self.message)
            && starts(&line.trace, &self.trace)
            && (self.entity.is_none() || self.entity == line.entity)
            && self.level.is_none_or(is_severe)
            && self.since.as_ref().is_none_or(|since| line.at >= *since)
            && self
                .text
                .as_ref()
                .is_none_or(|text| line.text.contains(text.as_str()))
    }
}

/// The position of a line in a list with lines of several agents: by time, agent and number.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct LinePosition {
    at: String,
    agent: String,
    sequence: u64,
}

impl LinePosition {
    /// The position of a line that names its agent.
    #[must_use]
    pub fn of(line: &LogLine) -> Self {
        Self {
            at: line.at.clone(),
            agent: line.agent.clone().unwrap_or_default(),
            sequence: line.sequence,
        }
    }

    /// Parses a position; `None` if no line can have it.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (at, rest) = text.split_once('@')?;
        let (agent, sequence) = rest.split_once('@')?;
        let is_time = (1..=32).contains(&at.len())
            && at.bytes().all(|byte| b"0123456789TZ:.-".contains(&byte));
        let is_number = (1..=19).contains(&sequence.len())
            && sequence.bytes().all(|byte| byte.is_ascii_digit());
        if !is_time || !is_number || !agent.contains('/') {
            return None;
        }
        let _valid: Address = agent.parse().ok()?;
        Some(Self {
            at: at.to_owned(),
            agent: agent.to_owned(),
            sequence: sequence.parse().ok()?,
        })
    }
}

impl fmt::Display for LinePosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}@{}", self.at, self.agent, self.sequence)
    }
}

/// The part of the matching lines to return.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Part {
    /// The first ones after a position, or from the start.
    After(Option<LinePosition>),
    /// The last ones.
    Last,
}

/// An agent and its address, which its lines then name.
pub type NamedAgent = (AgentId, Arc<str>);

impl Logs {
    /// At most `most` lines of these agents that match `filter`, in time order.
    #[must_use]
    pub fn select(
        &self,
        agents: &[NamedAgent],
        filter: &LineFilter,
        part: &Part,
        most: usize,
    ) -> Vec<LogLine> {
        let mut found: BTreeMap<LinePosition, LogLine> = BTreeMap::new();
        for (agent, name) in agents {
            self.each(*agent, |line| {
                if !filter.matches(line) {
                    return;
                }
                let line = LogLine {
                    agent: Some(name.to_string()),
                    ..line.clone()
                };
                let position = LinePosition::of(&line);
                if let Part::After(Some(after)) = part
                    && position <= *after
                {
                    return;
                }
                found.insert(position, line);
                if found.len() > most {
                    let _beyond = match part {
                        Part::After(_) => found.pop_last(),
                        Part::Last => found.pop_first(),
                    };
                }
            });
        }
        found.into_values().collect()
    }

    /// The ids that `id_of` returns for lines of these agents and that start with `start`, at most `most`.
    #[must_use]
    pub fn ids(
        &self,
        agents: &[NamedAgent],
        id_of: impl Fn(&LogLine) -> Option<&str>,
        start: &str,
        most: usize,
    ) -> BTreeSet<String> {
        let mut ids = BTreeSet::new();
        for (agent, _) in agents {
            self.each(*agent, |line| {
                if let Some(id) = id_of(line)
                    && ids.len() < most
                    && id.starts_with(start)
                    && !ids.contains(id)
                {
                    ids.insert(id.to_owned());
                }
            });
        }
        ids
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::logs::LineMessage;
    use caxton_capabilities::{MessageId, TraceId};
    use uuid::Uuid;

    fn agents() -> [NamedAgent; 2] {
        [(1, "acme/one"), (2, "acme/two")]
            .map(|(id, name)| (AgentId::from_uuid(Uuid::from_u128(id)), name.into()))
    }

    fn about(message: u128) -> Option<LineMessage> {
        Some(LineMessage {
            id: MessageId::from_uuid(Uuid::from_u128(message)),
            trace: TraceId::from_u128(message + 1).unwrap(),
            entity: "alice".parse().ok(),
        })
    }

    /// Two agents that write in turn, the second about a message.
    fn logs() -> Logs {
        let logs = Logs::default();
        let [(one, _), (two, _)] = agents();
        for (at, level) in [("1", "debug"), ("3", "warn"), ("5", "node")] {
            logs.write(
                &"acme".parse().unwrap(),
                one,
                None,
                at.to_owned(),
                level,
                &format!("one {at}"),
            );
        }
        for (at, level) in [("2", "info"), ("3", "error"), ("4", "info")] {
            logs.write(
                &"acme".parse().unwrap(),
                two,
                about(7),
                at.to_owned(),
                level,
                &format!("two {at}"),
            );
        }
        logs
    }

    fn texts(filter: &LineFilter, part: &Part, most: usize) -> Vec<String> {
        let lines = logs().select(&agents(), filter, part, most);
        lines.into_iter().map(|line| line.text).collect()
    }

    #[test]
    fn lines_of_several_agents_are_in_time_order_page_by_page() {
        let all = LineFilter::default();
        let whole = texts(&all, &Part::After(None), 10);
        assert_eq!(
            whole,
            ["one 1", "two 2", "one 3", "two 3", "two 4", "one 5"]
        );
        assert_eq!(texts(&all, &Part::Last, 2), whole[4..]);
        let (mut paged, mut after) = (Vec::new(), None);
        loop {
            let lines = logs().select(&agents(), &all, &Part::After(after), 4);
            let Some(last) = lines.last() else { break };
            after = LinePosition::parse(&LinePosition::of(last).to_string());
            assert_eq!(after, Some(LinePosition::of(last)));
            paged.extend(lines.into_iter().map(|line| line.text));
        }
        assert_eq!(paged, whole);
    }

    #[test]
    fn positions_that_no_line_can_have_are_invalid() {
        assert!(LinePosition::parse("2026-11-21T12:00:01.234567Z@acme/one@7").is_some());
        for wrong in [
            "",
            "7",
            "1@acme/one",
            "1@acme/one@",
            "1@one@7",
            "1@acme/one@+7",
            "x@acme/one@7",
        ] {
            assert_eq!(LinePosition::parse(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn each_condition_removes_lines_that_do_not_meet_it() {
        let check = |filter: LineFilter, expected: &[&str]| {
            assert_eq!(
                texts(&filter, &Part::After(None), 10),
                expected,
                "{filter:?}"
            );
        };
        let of = LineFilter::default;
        let level = |level| LineFilter { level, ..of() };
        check(level(Some(Level::Warn)), &["one 3", "two 3", "one 5"]);
        check(level(Some(Level::Node)), &["one 5"]);
        let since = Some("4".to_owned());
        check(LineFilter { since, ..of() }, &["two 4", "one 5"]);
        let text = Some("o 3".to_owned());
        check(LineFilter { text, ..of() }, &["two 3"]);
        let message = about(7).map(|message| message.id.to_string());
        let twos = ["two 2", "two 3", "two 4"];
        check(LineFilter { message, ..of() }, &twos);
        let trace = about(7).map(|message| message.trace.to_string());
        check(LineFilter { trace, ..of() }, &twos);
        for (id, expected) in [("alice", &twos[..]), ("ali", &[])] {
            let entity = Some(id.to_owned());
            check(LineFilter { entity, ..of() }, expected);
        }
        let message = about(8).map(|message| message.id.to_string());
        check(LineFilter { message, ..of() }, &[]);
    }

    #[test]
    fn ids_are_found_by_their_start() {
        let logs = logs();
        let (one, _) = agents()[0].clone();
        logs.write(
            &"acme".parse().unwrap(),
            one,
            about(8),
            "6".to_owned(),
            "info",
            "another message",
        );
        let ids = |start: &str| {
            let found = logs.ids(&agents(), |line| line.message.as_deref(), start, 10);
            found.len()
        };
        assert_eq!(ids("msg_"), 2);
        assert_eq!(ids(&about(7).unwrap().id.to_string()), 1);
        assert_eq!(ids("msg_x"), 0);
    }
}
