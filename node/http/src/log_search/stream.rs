//! The lines of a stream: stored ones first, then new ones.

use std::{
    collections::{HashMap, HashSet, VecDeque},
    sync::Arc,
};

use caxton_api::types::LogLine;
use caxton_capabilities::{Address, AgentId};
use caxton_store::history::{
    logs::Logs,
    select::{LineFilter, LinePosition, NamedAgent, Part},
};
use tokio::sync::broadcast::{Receiver, error::RecvError};

use super::agents::ReadableAgents;
use crate::{
    page::LIMIT_MAX,
    streams::{Next, Source},
};

/// Stored lines at the start of a stream.
pub(super) struct StoredLines {
    lines: Vec<LogLine>,
    /// Whether more lines are stored after these.
    has_more: bool,
}

/// [`Logs::select`] without the lines that `shows` refuses. That evaluates policies, so it runs outside the lock of the logs.
///
/// Pages are filled up, because a short one would end the list. The last lines are not.
pub(super) fn shown_lines(
    logs: &Logs,
    agents: &[NamedAgent],
    filter: &LineFilter,
    mut part: Part,
    most: usize,
    shows: impl Fn(&LogLine) -> bool,
) -> Vec<LogLine> {
    let (mut shown, mut batch) = (Vec::new(), most);
    loop {
        let lines = logs.select(agents, filter, &part, batch);
        let is_last = lines.len() < batch || part == Part::Last;
        (part, batch) = (Part::After(lines.last().map(LinePosition::of)), LIMIT_MAX);
        let room = most - shown.len();
        shown.extend(lines.into_iter().filter(&shows).take(room));
        if is_last || shown.len() == most {
            return shown;
        }
    }
}

/// The first lines after the one that the client has `seen`; without it, the last lines, `tail` at most.
pub(super) fn stored_lines(
    logs: &Logs,
    agents: &[NamedAgent],
    filter: &LineFilter,
    seen: Option<LinePosition>,
    tail: Option<u32>,
    shows: impl Fn(&LogLine) -> bool,
) -> StoredLines {
    let Some(seen) = seen else {
        let tail = tail.and_then(|tail| usize::try_from(tail).ok());
        let most = tail.unwrap_or(LIMIT_MAX).min(LIMIT_MAX);
        return StoredLines {
            lines: shown_lines(logs, agents, filter, Part::Last, most, shows),
            has_more: false,
        };
    };
    let part = Part::After(Some(seen));
    let mut lines = shown_lines(logs, agents, filter, part, LIMIT_MAX + 1, shows);
    let has_more = lines.len() > LIMIT_MAX;
    lines.truncate(LIMIT_MAX);
    StoredLines { lines, has_more }
}

/// The lines of a stream.
pub(super) struct Lines {
    kept: VecDeque<LogLine>,
    /// Whether the stream ends after `kept`, because the client must first request more stored lines.
    has_more: bool,
    coming: Receiver<(AgentId, LogLine)>,
    readable: Arc<ReadableAgents>,
    filter: LineFilter,
    /// The stored lines that were sent.
    sent: HashSet<LinePosition>,
    /// Addresses of agents that have written a line.
    names: HashMap<AgentId, Address>,
    number: u64,
}

impl Lines {
    /// `stored` first, then those of `coming` that `readable` and `filter` select.
    pub(super) fn new(
        stored: StoredLines,
        coming: Receiver<(AgentId, LogLine)>,
        readable: Arc<ReadableAgents>,
        filter: LineFilter,
    ) -> Self {
        Self {
            sent: stored.lines.iter().map(LinePosition::of).collect(),
            kept: stored.lines.into(),
            has_more: stored.has_more,
            coming,
            readable,
            filter,
            names: HashMap::new(),
            number: 0,
        }
    }

    fn address_of(&mut self, agent: AgentId) -> Option<Address> {
        if let Some(known) = self.names.get(&agent) {
            return Some(known.clone());
        }
        // A new agent has no port during the trial of its first version. Its later lines are sent.
        let ports = self.readable.context.routes().one_per_agent();
        let port = ports.iter().find(|port| port.agent_id() == agent)?;
        let address = port.address.without_entity().into_owned();
        self.names.insert(agent, address.clone());
        Some(address)
    }

    /// The line as it is sent; `None` if it is not requested or was sent already.
    fn requested(&mut self, agent: AgentId, line: LogLine) -> Option<LogLine> {
        if !self.filter.matches(&line) {
            return None;
        }
        let address = self.address_of(agent)?;
        if !self.readable.contains(&address) {
            return None;
        }
        let line = LogLine {
            agent: Some(address.to_string()),
            ..line
        };
        let is_new = !self.sent.contains(&LinePosition::of(&line));
        (is_new && self.readable.shows(&line)).then_some(line)
    }
}

impl Source for Lines {
    type Item = LogLine;
    const EVENT: &'static str = "log";

    fn id(_number: u64, line: &LogLine) -> String {
        LinePosition::of(line).to_string()
    }

    async fn next(&mut self) -> Next<LogLine> {
        self.number += 1;
        if let Some(line) = self.kept.pop_front() {
            return Next::Item(self.number, line);
        }
        if self.has_more {
            return Next::End;
        }
        loop {
            match self.coming.recv().await {
                Ok((agent, line)) => {
                    if let Some(line) = self.requested(agent, line) {
                        return Next::Item(self.number, line);
                    }
                }
                Err(RecvError::Lagged(lost)) => return Next::Lagged(lost),
                Err(RecvError::Closed) => return Next::End,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_that_missed_many_lines_continues_without_a_gap() {
        let agent: AgentId = "agt_00000000000000000000000001".parse().unwrap();
        let logs = Logs::default();
        for _ in 0..LIMIT_MAX + 3 {
            logs.write(
                &"acme".parse().unwrap(),
                agent,
                None,
                "2026".to_owned(),
                "info",
                "x",
            );
        }
        let start = |seen: Option<&str>| {
            let seen = seen.map(|seen| LinePosition::parse(seen).unwrap());
            let agents: [NamedAgent; 1] = [(agent, "acme/one".into())];
            let found = stored_lines(
                &logs,
                &agents,
                &LineFilter::default(),
                seen,
                Some(2),
                |_| true,
            );
            let number = |line: Option<&LogLine>| line.map(|line| line.sequence);
            let (first, last) = (found.lines.first(), found.lines.last());
            (number(first), number(last), found.has_more)
        };
        assert_eq!(start(None), (Some(1_002), Some(1_003), false));
        let first = start(Some("2026@acme/one@1"));
        assert_eq!(first, (Some(2), Some(1_001), true));
        let second = start(Some("2026@acme/one@1001"));
        assert_eq!(second, (Some(1_002), Some(1_003), false));
    }
}
