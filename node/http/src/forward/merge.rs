//! Merges the responses of several nodes to one request. Pure.
//!
//! Every node receives the same cursor, which is a position in the order of the list, and returns its items behind it. So the
//! first ones of all are the next page, and the last of these is the next cursor.

use std::{cmp::Ordering, collections::BTreeMap};

use caxton_api::{
    operations::List,
    types::{AuditLine, MessageStatus, Page},
};
use jiff::Timestamp;
use serde_json::Value;

/// The order of a list that has items on several nodes.
trait Order {
    fn has_newest_first(self) -> bool;
    fn compare(self, one: &str, other: &str) -> Ordering;
    fn key(self, cursor: &str) -> Option<String>;
    fn cursor(self, item: &Value) -> Option<String>;
}

impl Order for List {
    fn has_newest_first(self) -> bool {
        matches!(self, Self::DeadLetters | Self::Traces)
    }

    /// Compares two sort keys in the order of the list.
    fn compare(self, one: &str, other: &str) -> Ordering {
        if self.has_newest_first() {
            other.cmp(one)
        } else {
            one.cmp(other)
        }
    }

    /// The text by which a cursor is sorted; none for a cursor that the list cannot have.
    fn key(self, cursor: &str) -> Option<String> {
        match self {
            Self::Nodes | Self::EntitySubscriptions | Self::Runs | Self::Approvals => {
                Some(cursor.to_owned())
            }
            Self::Agents | Self::Cards | Self::Tokens => Some(agent_key(cursor)),
            Self::DeadLetters | Self::Traces => {
                let (at, id) = cursor.split_once('-')?;
                Some(format!("{at:0>20}-{id}"))
            }
            Self::LogLines => {
                let (at, rest) = cursor.split_once('@')?;
                let (agent, sequence) = rest.split_once('@')?;
                Some(format!("{at}\0{agent}\0{sequence:0>20}"))
            }
        }
    }

    /// The cursor behind an item.
    fn cursor(self, item: &Value) -> Option<String> {
        let text = |field: &str| item.get(field).and_then(Value::as_str);
        let time = |field: &str| text(field)?.parse::<Timestamp>().ok();
        // As the index of the ledgers has it, where the newest comes first.
        let age = |field: &str| Some(u64::MAX - u64::try_from(time(field)?.as_millisecond()).ok()?);
        match self {
            Self::Nodes => text("name").map(str::to_owned),
            Self::Agents | Self::Cards => Some(format!("{}/{}", text("tenant")?, text("name")?)),
            Self::EntitySubscriptions => Some(format!("{} {}", text("topic")?, text("entity")?)),
            Self::Tokens => text("agent").map(str::to_owned),
            Self::Runs => Some(format!("{:016x}-{}", age("started_at")?, text("id")?)),
            Self::Approvals => {
                let (run, step) = (text("run")?, item.get("step")?.as_u64()?);
                Some(format!("{:016x}-{run}.{step:010}", age("requested_at")?))
            }
            Self::DeadLetters => {
                let at_ms = time("at")?.as_millisecond();
                Some(format!("{at_ms}-{}", text("message")?))
            }
            Self::Traces => {
                let at_us = time("started_at")?.as_microsecond();
                Some(format!("{at_us}-{}", text("trace")?))
            }
            Self::LogLines => {
                let sequence = item.get("sequence")?.as_u64()?;
                Some(format!("{}@{}@{sequence}", text("at")?, text("agent")?))
            }
        }
    }
}

/// The text by which an agent is sorted: a hyphen comes before a slash, but `acme` before `acme-2`.
pub(crate) fn agent_key(agent: &str) -> String {
    agent.replacen('/', "\0", 1)
}

/// An item with its cursor and sort key.
struct Item {
    key: String,
    cursor: String,
    value: Value,
}

/// The next page of a list with at most `limit` items, from the pages of all nodes.
pub(super) fn pages(list: List, pages: Vec<Page<Value>>, limit: usize) -> Page<Value> {
    let ends = pages.iter().filter_map(|page| page.next.as_deref());
    let ends = ends.filter_map(|next| Some((list.key(next)?, next.to_owned())));
    // Behind the first end, items of that node may be missing.
    let end = ends.min_by(|(one, _), (other, _)| list.compare(one, other));
    let mut items: Vec<Item> = pages
        .into_iter()
        .flat_map(|page| page.items)
        .map(|value| {
            let cursor = list.cursor(&value).unwrap_or_default();
            let key = list.key(&cursor).unwrap_or_default();
            Item { key, cursor, value }
        })
        .collect();
    items.sort_by(|one, other| list.compare(&one.key, &other.key));
    if let Some((end, _)) = &end {
        items.retain(|item| list.compare(&item.key, end).is_le());
    }
    let is_cut = items.len() > limit;
    items.truncate(limit);
    let next = if is_cut {
        items.last().map(|item| item.cursor.clone())
    } else {
        end.map(|(_, cursor)| cursor)
    };
    Page {
        items: items.into_iter().map(|item| item.value).collect(),
        next,
        missing_nodes: Vec::new(),
    }
}

/// The last `most` lines of all nodes, which each sent its last ones.
pub(super) fn last_lines(pages: Vec<Page<Value>>, most: usize) -> Page<Value> {
    let all = self::pages(List::LogLines, pages, usize::MAX);
    let surplus = all.items.len().saturating_sub(most);
    Page {
        items: all.items.into_iter().skip(surplus).collect(),
        ..Page::default()
    }
}

/// The positions in the audit logs of several nodes, as a cursor: `node-1:12,node-2:7`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct AuditCursor(BTreeMap<String, u64>);

impl AuditCursor {
    /// Parses a cursor; none if this is another text, such as the position in a single log.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let position = |part: &str| {
            let (node, sequence) = part.split_once(':')?;
            Some((node.to_owned(), sequence.parse().ok()?))
        };
        text.split(',')
            .map(position)
            .collect::<Option<_>>()
            .map(Self)
    }

    /// The last event that was read from the log of `node`.
    pub(super) fn of(&self, node: &str) -> Option<u64> {
        self.0.get(node).copied()
    }

    fn text(&self) -> String {
        let positions = self.0.iter();
        let positions = positions.map(|(node, sequence)| format!("{node}:{sequence}"));
        positions.collect::<Vec<_>>().join(",")
    }
}

/// The next events of all audit logs, by time. Of each log they are in order. With `tail` only the last ones.
pub(super) fn events(
    pages: Vec<(String, Page<AuditLine>)>,
    before: AuditCursor,
    limit: usize,
    tail: Option<usize>,
) -> Page<AuditLine> {
    let has_more = pages.iter().any(|(_, page)| page.next.is_some());
    let mut cursor = before;
    let mut events = Vec::new();
    // Behind the first end, events of that log may be missing.
    let mut end: Option<String> = None;
    for (node, page) in pages {
        if let Some(first) = page
            .items
            .first()
            .and_then(|line| line.sequence.checked_sub(1))
        {
            cursor.0.entry(node.clone()).or_insert(first);
        }
        // An erased event has no time, and is in the order of its log.
        let mut at = String::new();
        for line in page.items {
            if let Some(time) = line.timestamp.as_ref().filter(|time| **time > at) {
                at.clone_from(time);
            }
            let node = Some(node.clone());
            events.push((at.clone(), AuditLine { node, ..line }));
        }
        if page.next.is_some() && end.as_ref().is_none_or(|end| at < *end) {
            end = Some(at);
        }
    }
    if let Some(end) = &end {
        events.retain(|(at, _)| at <= end);
    }
    // Stable: events of one log stay in order.
    events.sort_by(|(one, _), (other, _)| one.cmp(other));
    if let Some(tail) = tail.filter(|_| !has_more) {
        let surplus = events.len().saturating_sub(tail);
        events.drain(..surplus);
    }
    let is_cut = events.len() > limit;
    events.truncate(limit);
    for (_, line) in &events {
        if let Some(node) = &line.node {
            cursor.0.insert(node.clone(), line.sequence);
        }
    }
    Page {
        items: events.into_iter().map(|(_, line)| line).collect(),
        next: (is_cut || has_more).then(|| cursor.text()),
        missing_nodes: Vec::new(),
    }
}

/// The status of a message that most is known of: a node where it never was reports `unknown`, and the sender's node
/// `done` when the receiver's has stored it.
pub(super) fn status(all: Vec<MessageStatus>) -> Option<MessageStatus> {
    let rank = |status: &MessageStatus| match &*status.state {
        "unknown" => 0,
        "done" => 1,
        "pending" => 2,
        _ => 3,
    };
    all.into_iter().max_by_key(rank)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn page(items: Vec<Value>, next: Option<&str>) -> Page<Value> {
        Page {
            items,
            next: next.map(str::to_owned),
            missing_nodes: Vec::new(),
        }
    }

    fn agents(names: &[&str], next: Option<&str>) -> Page<Value> {
        let agent = |name: &&str| {
            let (tenant, name) = name.split_once('/').unwrap();
            json!({"tenant": tenant, "name": name})
        };
        page(names.iter().map(agent).collect(), next)
    }

    fn check(limit: usize, parts: [Page<Value>; 2], expected: &[&str], next: Option<&str>) {
        let merged = pages(List::Agents, parts.into(), limit);
        let names = merged.items.iter();
        let names: Vec<String> = names.filter_map(|item| List::Agents.cursor(item)).collect();
        assert_eq!(names, expected);
        assert_eq!(merged.next.as_deref(), next);
    }

    #[test]
    fn pages_of_several_nodes_neither_skip_nor_repeat_items() {
        let all = ["acme/one", "acme/two", "acme-2/one"];
        let (one, other) = (&[all[0], all[2]][..], &[all[1]][..]);
        check(9, [agents(one, None), agents(other, None)], &all, None);
        let cut = [agents(one, None), agents(other, None)];
        check(2, cut, &all[..2], Some("acme/two"));
        // The first node may have more agents between `acme/one` and `acme-2/one`.
        let partial = [agents(&all[..1], Some("acme/one")), agents(&all[1..], None)];
        check(9, partial, &all[..1], Some("acme/one"));
    }

    #[test]
    fn tokens_of_all_nodes_are_in_the_order_of_their_agents() {
        let tokens = |agents: &[&str]| {
            let items = agents.iter().map(|agent| json!({"agent": agent}));
            page(items.collect(), None)
        };
        let parts = vec![tokens(&["acme/one", "acme-2/one"]), tokens(&["acme/two"])];
        let merged = pages(List::Tokens, parts, 2);
        assert_eq!(merged.items, tokens(&["acme/one", "acme/two"]).items);
        assert_eq!(merged.next.as_deref(), Some("acme/two"));
    }

    #[test]
    fn newest_dead_letters_come_first() {
        let letter = |at: &str, message: &str| json!({"at": at, "message": message});
        let old = letter("1970-01-01T00:00:09.000000Z", "msg_b");
        let new = letter("1970-01-01T00:00:10.000000Z", "msg_a");
        let parts = vec![page(vec![old], None), page(vec![new.clone()], None)];
        let merged = pages(List::DeadLetters, parts, 1);
        assert_eq!(merged.items, [new]);
        assert_eq!(merged.next.as_deref(), Some("10000-msg_a"));
    }

    #[test]
    fn last_lines_are_those_of_all_nodes() {
        let line = |second: u64, agent: &str| {
            let at = format!("2026-01-01T00:00:0{second}.000000Z");
            json!({"at": at, "agent": agent, "sequence": 10 - second})
        };
        let parts = vec![
            page(vec![line(1, "acme/one"), line(4, "acme/one")], None),
            page(vec![line(2, "acme/two"), line(3, "acme/two")], None),
        ];
        let merged = last_lines(parts, 2);
        assert_eq!(merged.items, [line(3, "acme/two"), line(4, "acme/one")]);
    }

    fn event(sequence: u64, second: Option<u64>) -> AuditLine {
        AuditLine {
            sequence,
            timestamp: second.map(|second| format!("2026-01-01T00:00:0{second}.000Z")),
            ..AuditLine::default()
        }
    }

    fn log(node: &str, items: Vec<AuditLine>, has_more: bool) -> (String, Page<AuditLine>) {
        let next = has_more.then(|| "1".to_owned());
        let missing_nodes = Vec::new();
        let page = Page {
            items,
            next,
            missing_nodes,
        };
        (node.to_owned(), page)
    }

    fn shown(page: &Page<AuditLine>) -> Vec<(&str, u64)> {
        let items = page.items.iter();
        items
            .map(|line| (line.node.as_deref().unwrap(), line.sequence))
            .collect()
    }

    #[test]
    fn events_of_all_audit_logs_are_in_time_order_page_by_page() {
        let logs = || {
            vec![
                log(
                    "node-1",
                    vec![event(7, Some(1)), event(8, None), event(9, Some(4))],
                    false,
                ),
                log("node-2", vec![event(0, Some(2)), event(1, Some(3))], false),
            ]
        };
        let first = events(logs(), AuditCursor::default(), 3, None);
        assert_eq!(shown(&first), [("node-1", 7), ("node-1", 8), ("node-2", 0)]);
        let next = AuditCursor::parse(first.next.as_deref().unwrap()).unwrap();
        assert_eq!((next.of("node-1"), next.of("node-2")), (Some(8), Some(0)));
        let last = events(logs(), AuditCursor::default(), 9, Some(2));
        assert_eq!(shown(&last), [("node-2", 1), ("node-1", 9)]);
        assert_eq!(last.next, None);
        assert_eq!(AuditCursor::parse("17"), None);
    }

    #[test]
    fn events_behind_the_end_of_a_partial_log_wait_for_the_next_page() {
        let logs = vec![
            log("node-1", vec![event(0, Some(1)), event(1, Some(2))], true),
            log("node-2", vec![event(5, Some(3))], false),
        ];
        let page = events(logs, AuditCursor::default(), 9, None);
        assert_eq!(shown(&page), [("node-1", 0), ("node-1", 1)]);
        // Nothing of the second log was read yet.
        assert_eq!(page.next.as_deref(), Some("node-1:1,node-2:4"));
    }

    #[test]
    fn node_that_knows_a_message_decides_its_status() {
        let of = |state: &str| MessageStatus {
            partition: None,
            missing_nodes: Vec::new(),
            message: "msg_a".to_owned(),
            state: state.to_owned(),
            attempts: 0,
            sequence: None,
        };
        for (states, expected) in [
            (["unknown", "done"], "done"),
            (["done", "pending"], "pending"),
            (["dead", "done"], "dead"),
        ] {
            assert_eq!(status(states.map(of).into()).unwrap().state, expected);
        }
    }
}
