//! The last lines of each agent's log, in bounded memory. `writer` keeps them across restarts.

use std::{
    collections::{HashMap, VecDeque},
    sync::{Arc, Mutex, OnceLock, PoisonError},
};

use caxton_api::types::LogLine;
use caxton_capabilities::{AgentId, EntityId, MessageId, TenantId, TraceId};
use tokio::sync::broadcast;

use super::{Erased, Queue, shares::ShareOf};

/// Bytes of text per agent: × 10,000 agents that all log = 640 MiB. Many short lines need up to 20 times as much, because
/// each has about 300 bytes besides its text.
const BYTES_MAX: usize = 64 << 10;
/// The same for older lines about failures, which stay when other lines displace them: they explain dead letters.
const FAILURE_BYTES_MAX: usize = 32 << 10;
/// What a line counts at least, because one without text needs memory, too: at most 4,096 lines per agent.
const LINE_BYTES_MIN: usize = 16;
/// Lines that wait for a slow follower.
const FOLLOW_MAX: usize = 256;
/// Lines that wait for a slow follower of all agents.
const FOLLOW_ALL_MAX: usize = 1_024;

#[derive(Debug)]
struct Log {
    /// `None` until a line names it.
    tenant: ShareOf,
    /// Lines of the levels `error` and `node` that are older than all of `recent`.
    failures: Lines,
    recent: Lines,
    next: u64,
    followers: Option<broadcast::Sender<LogLine>>,
}

/// Lines, the oldest first, and their size.
#[derive(Debug, Default)]
struct Lines {
    lines: VecDeque<LogLine>,
    bytes: usize,
}

/// The last line that a client has received, as in event ids: `105@2026-11-21T12:00:01.234567Z`.
///
/// The number alone is not unique: it restarts at 1 when an agent is removed and deployed again, and numbers that a
/// crash lost are reused.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Seen {
    sequence: u64,
    at: String,
}

impl Seen {
    /// The event id of a line.
    pub fn of(line: &LogLine) -> String {
        format!("{}@{}", line.sequence, line.at)
    }

    /// Parses an event id; `None` if it is invalid.
    pub fn parse(id: &str) -> Option<Self> {
        let (sequence, at) = id.split_once('@')?;
        let (sequence, at) = (sequence.parse().ok()?, at.to_owned());
        Some(Self { sequence, at })
    }
}

/// The message that a line is about.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LineMessage {
    /// Its id.
    pub id: MessageId,
    /// Its trace.
    pub trace: TraceId,
    /// The entity that has handled or sent it.
    pub entity: Option<EntityId>,
}

/// All logs of the node.
#[derive(Debug, Default)]
pub struct Logs {
    of_agents: Mutex<HashMap<AgentId, Log>>,
    /// New lines of all agents. Made for the first follower.
    all: OnceLock<broadcast::Sender<(AgentId, LogLine)>>,
    /// The queue of lines for the disk.
    kept: Option<Arc<Queue>>,
}

impl Logs {
    /// Logs whose lines are also added to `queue`.
    pub fn kept(queue: Arc<Queue>) -> Self {
        Self {
            kept: Some(queue),
            ..Self::default()
        }
    }

    /// Adds a line of an earlier process. These lines must be added in order, before any new one.
    pub(super) fn restore(&self, tenant: ShareOf, agent: AgentId, line: LogLine) {
        let mut logs = self
            .of_agents
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let log = logs.entry(agent).or_insert_with(Log::new);
        log.tenant = tenant;
        log.next = log.next.max(line.sequence.saturating_add(1));
        log.keep(line);
    }

    /// Adds a line. Control characters are escaped: a log is shown on terminals.
    pub fn write(
        &self,
        tenant: &TenantId,
        agent: AgentId,
        message: Option<LineMessage>,
        at: String,
        level: &str,
        text: &str,
    ) {
        let mut logs = self
            .of_agents
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let log = logs.entry(agent).or_insert_with(Log::new);
        let line = LogLine {
            sequence: log.next,
            at,
            level: level.to_owned(),
            text: escaped(text),
            message: message.as_ref().map(|message| message.id.to_string()),
            trace: message.as_ref().map(|message| message.trace.to_string()),
            agent: None,
            entity: message.and_then(|message| Some(message.entity?.to_string())),
        };
        log.next += 1;
        log.tenant.get_or_insert_with(|| tenant.clone());
        if let Some(queue) = &self.kept {
            queue.line(tenant, agent, &line);
        }
        if let Some(followers) = &log.followers
            && followers.send(line.clone()).is_err()
        {
            log.followers = None;
        }
        if let Some(all) = self.all.get().filter(|all| all.receiver_count() > 0) {
            // The last follower may leave meanwhile.
            let _nobody = all.send((agent, line.clone()));
        }
        log.keep(line);
    }

    /// Calls `look` for each line of an agent, the oldest first. Other logs wait meanwhile.
    pub(super) fn each(&self, agent: AgentId, look: impl FnMut(&LogLine)) {
        let logs = self
            .of_agents
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        if let Some(log) = logs.get(&agent) {
            log.lines().for_each(look);
        }
    }

    /// The sequence number after which a client continues that has received `seen`. `None` if that line belongs to an
    /// earlier log of this agent.
    pub fn behind(&self, agent: AgentId, seen: &Seen) -> Option<u64> {
        let logs = self
            .of_agents
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let log = logs.get(&agent)?;
        let mut lines = log.lines();
        let is_ours = match lines.find(|line| line.sequence >= seen.sequence) {
            Some(line) if line.sequence == seen.sequence => line.at == seen.at,
            // The line is older than the remaining ones.
            Some(_) => true,
            None => false,
        };
        is_ours.then_some(seen.sequence)
    }

    /// Whether the log has a line with this sequence number or a later one. If not, the number is of an earlier log of this agent.
    pub fn has_reached(&self, agent: AgentId, sequence: u64) -> bool {
        (self.tail(agent, None, 1).last()).is_some_and(|line| line.sequence >= sequence)
    }

    /// The last `limit` lines, or the first `limit` after the sequence number `after`.
    pub fn tail(&self, agent: AgentId, after: Option<u64>, limit: usize) -> Vec<LogLine> {
        let logs = self
            .of_agents
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let Some(log) = logs.get(&agent) else {
            return Vec::new();
        };
        match after {
            Some(after) => log
                .lines()
                .filter(|line| line.sequence > after)
                .take(limit)
                .cloned()
                .collect(),
            None => {
                let skip = log.lines().count().saturating_sub(limit);
                log.lines().skip(skip).cloned().collect()
            }
        }
    }

    /// Receives new lines from now on.
    pub fn follow(&self, agent: AgentId) -> broadcast::Receiver<LogLine> {
        let mut logs = self
            .of_agents
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let log = logs.entry(agent).or_insert_with(Log::new);
        log.followers
            .get_or_insert_with(|| broadcast::channel(FOLLOW_MAX).0)
            .subscribe()
    }

    /// Receives new lines of all agents from now on.
    pub fn follow_all(&self) -> broadcast::Receiver<(AgentId, LogLine)> {
        self.all
            .get_or_init(|| broadcast::channel(FOLLOW_ALL_MAX).0)
            .subscribe()
    }

    /// Erases lines in memory. Other logs wait meanwhile.
    pub fn apply(&self, erased: &Erased) {
        let mut logs = self
            .of_agents
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        for (agent, log) in &mut *logs {
            let share = log.tenant.as_ref();
            if !erased.concerns(share) {
                continue;
            }
            for kept in [&mut log.failures, &mut log.recent] {
                (kept.lines).retain(|line| {
                    !erased.has_line(share, *agent, line.entity.as_deref(), &line.at)
                });
                kept.bytes = kept.lines.iter().map(bytes_of).sum();
            }
        }
    }

    /// Deletes the log of a removed agent.
    pub fn forget(&self, agent: AgentId) {
        self.of_agents
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .remove(&agent);
    }
}

impl Log {
    fn new() -> Self {
        Self {
            tenant: None,
            failures: Lines::default(),
            recent: Lines::default(),
            next: 1,
            followers: None,
        }
    }

    fn lines(&self) -> impl Iterator<Item = &LogLine> {
        self.failures.lines.iter().chain(&self.recent.lines)
    }

    fn keep(&mut self, line: LogLine) {
        self.recent.push(line);
        while let Some(older) = self.recent.pop_above(BYTES_MAX) {
            if matches!(older.level.as_str(), "error" | "node") {
                self.failures.push(older);
            }
        }
        while self.failures.pop_above(FAILURE_BYTES_MAX).is_some() {}
    }
}

impl Lines {
    fn push(&mut self, line: LogLine) {
        self.bytes += bytes_of(&line);
        self.lines.push_back(line);
    }

    /// Removes the oldest line if the lines are larger than `bytes_max`, unless it is the only one.
    fn pop_above(&mut self, bytes_max: usize) -> Option<LogLine> {
        if self.bytes <= bytes_max || self.lines.len() == 1 {
            return None;
        }
        let oldest = self.lines.pop_front()?;
        self.bytes -= bytes_of(&oldest);
        Some(oldest)
    }
}

fn bytes_of(line: &LogLine) -> usize {
    line.text.len().max(LINE_BYTES_MIN) + line.entity.as_ref().map_or(0, String::len)
}

fn escaped(text: &str) -> String {
    let mut safe = String::with_capacity(text.len());
    for character in text.chars() {
        if character.is_control() && character != '\t' {
            safe.extend(character.escape_default());
        } else {
            safe.push(character);
        }
    }
    safe
}

#[cfg(test)]
mod tests {
    use super::*;
    use uuid::Uuid;

    #[test]
    fn log_keeps_its_last_lines_with_their_numbers() {
        let (logs, agent) = (Logs::default(), AgentId::from_uuid(Uuid::from_u128(1)));
        let line = "x".repeat(BYTES_MAX / 4);
        for _ in 0..10 {
            logs.write(
                &"acme".parse().unwrap(),
                agent,
                None,
                String::new(),
                "info",
                &line,
            );
        }
        let kept = logs.tail(agent, None, 100);
        assert_eq!(
            kept.iter().map(|line| line.sequence).collect::<Vec<_>>(),
            [7, 8, 9, 10]
        );
        assert_eq!(logs.tail(agent, Some(9), 100).len(), 1);
    }

    #[test]
    fn last_failures_outlive_other_lines() {
        let (logs, agent) = (Logs::default(), AgentId::from_uuid(Uuid::from_u128(1)));
        let text = "x".repeat(FAILURE_BYTES_MAX / 2);
        for level in ["error", "node", "info", "error"]
            .into_iter()
            .chain(["info"; 10])
        {
            logs.write(
                &"acme".parse().unwrap(),
                agent,
                None,
                String::new(),
                level,
                &text,
            );
        }
        let kept = |after, limit| -> Vec<u64> {
            let lines = logs.tail(agent, after, limit);
            lines.iter().map(|line| line.sequence).collect()
        };
        assert_eq!(kept(None, 100), [2, 4, 11, 12, 13, 14]);
        assert_eq!(kept(None, 5), [4, 11, 12, 13, 14]);
        assert_eq!(kept(Some(2), 2), [4, 11]);
    }

    #[test]
    fn number_of_empty_lines_is_limited() {
        let (logs, agent) = (Logs::default(), AgentId::from_uuid(Uuid::from_u128(1)));
        for _ in 0..5_000 {
            logs.write(
                &"acme".parse().unwrap(),
                agent,
                None,
                String::new(),
                "info",
                "",
            );
        }
        assert_eq!(logs.tail(agent, None, usize::MAX).len(), 4_096);
    }

    #[tokio::test]
    async fn follower_of_all_agents_receives_their_new_lines() {
        let logs = Logs::default();
        let agents = [1, 2].map(|number| AgentId::from_uuid(Uuid::from_u128(number)));
        logs.write(
            &"acme".parse().unwrap(),
            agents[0],
            None,
            String::new(),
            "info",
            "before",
        );
        let mut follower = logs.follow_all();
        for agent in agents {
            logs.write(
                &"acme".parse().unwrap(),
                agent,
                None,
                String::new(),
                "info",
                "after",
            );
            let (of, line) = follower.recv().await.unwrap();
            assert_eq!((of, line.text.as_str()), (agent, "after"));
        }
    }

    #[test]
    fn control_characters_in_log_lines_are_escaped() {
        let (logs, agent) = (Logs::default(), AgentId::from_uuid(Uuid::from_u128(1)));
        logs.write(
            &"acme".parse().unwrap(),
            agent,
            None,
            String::new(),
            "info",
            "\u{1b}[2Jgone\r\n",
        );
        assert_eq!(logs.tail(agent, None, 1)[0].text, "\\u{1b}[2Jgone\\r\\n");
    }

    #[test]
    fn lines_of_an_earlier_log_are_distinguished_by_their_time() {
        let (logs, agent) = (Logs::default(), AgentId::from_uuid(Uuid::from_u128(1)));
        let behind = |id: &str| logs.behind(agent, &Seen::parse(id).unwrap());
        assert_eq!(behind("7@noon"), None);
        for at in ["one", "two", "three"] {
            logs.write(
                &"acme".parse().unwrap(),
                agent,
                None,
                at.to_owned(),
                "info",
                "x",
            );
        }
        assert_eq!(behind("2@two"), Some(2));
        assert_eq!(behind("2@yesterday"), None);
        assert_eq!(behind("4@four"), None);
        assert_eq!(behind("0@before"), Some(0));
        for wrong in ["", "x", "2", "@2", "-1", "2.5@two"] {
            assert_eq!(Seen::parse(wrong), None, "{wrong}");
        }
    }

    #[tokio::test]
    async fn follower_receives_only_new_lines() {
        let (logs, agent) = (Logs::default(), AgentId::from_uuid(Uuid::from_u128(1)));
        logs.write(
            &"acme".parse().unwrap(),
            agent,
            None,
            String::new(),
            "info",
            "before",
        );
        let mut follower = logs.follow(agent);
        logs.write(
            &"acme".parse().unwrap(),
            agent,
            None,
            String::new(),
            "warn",
            "after",
        );
        assert_eq!(follower.recv().await.unwrap().text, "after");
    }
}
