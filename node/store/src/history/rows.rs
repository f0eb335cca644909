//! The content of log records. Records of traces contain hops directly.

use caxton_api::types::LogLine;
use caxton_capabilities::AgentId;
use serde::{Deserialize, Serialize};

use super::record::{Row, decode};

/// A line of an agent's log in a file.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct LineRow {
    pub(super) agent: AgentId,
    pub(super) sequence: u64,
    pub(super) at: String,
    pub(super) level: String,
    pub(super) text: String,
    pub(super) message: Option<String>,
    pub(super) trace: Option<String>,
    pub(super) entity: Option<String>,
}

impl Row for LineRow {
    const VERSION: u8 = 3;

    /// Later versions have only appended optional fields, and postcard writes `None` as a zero byte.
    fn of_earlier(version: u8, content: &[u8]) -> Option<Self> {
        let absent: &[u8] = match version {
            1 => &[0; 3], // Message, trace and entity.
            2 => &[0],
            _ => return None,
        };
        decode(&[content, absent].concat())
    }
}

impl LineRow {
    pub(super) fn of(agent: AgentId, line: LogLine) -> Self {
        Self {
            agent,
            sequence: line.sequence,
            at: line.at,
            level: line.level,
            text: line.text,
            message: line.message,
            trace: line.trace,
            entity: line.entity,
        }
    }

    pub(super) fn line(self) -> (AgentId, LogLine) {
        let line = LogLine {
            sequence: self.sequence,
            at: self.at,
            level: self.level,
            text: self.text,
            message: self.message,
            trace: self.trace,
            agent: None,
            entity: self.entity,
        };
        (self.agent, line)
    }
}
