//! Conditions for the text and context of log lines.

use std::collections::BTreeSet;

use caxton_api::types::LogLine;
use caxton_capabilities::Reason;
use caxton_store::history::{
    logs::Logs,
    select::{LineFilter, NamedAgent},
};

use crate::{
    extract::shown,
    new_message::utc_time,
    problem::{Answer, Failure},
};

/// Ids that an error lists for an ambiguous prefix.
const CANDIDATES_MAX: usize = 8;

/// Conditions for the text and context of lines, as the client wrote them.
pub(super) struct Conditions {
    pub(super) entity: Option<String>,
    pub(super) message: Option<String>,
    pub(super) trace: Option<String>,
    pub(super) level: Option<String>,
    pub(super) text: Option<String>,
    pub(super) since: Option<String>,
}

impl Conditions {
    /// Checks the conditions. Prefixes of ids must be unique among the lines of `agents`.
    pub(super) fn filter(self, logs: &Logs, agents: &[NamedAgent]) -> Answer<LineFilter> {
        let is_wanted = |line: &LogLine| self.entity.is_none() || self.entity == line.entity;
        let is_base32 = |byte: u8| b"0123456789abcdefghjkmnpqrstvwxyz".contains(&byte);
        if let Some(start) = &self.message {
            let digits = start.strip_prefix("msg_");
            if !digits.is_some_and(|digits| digits.len() <= 26 && digits.bytes().all(is_base32)) {
                let detail = format!("message `{}` must be `msg_…` or its start", shown(start));
                return Err(Failure::invalid(detail));
            }
            let fits = logs.ids(
                agents,
                |line| line.message.as_deref().filter(|_| is_wanted(line)),
                start,
                CANDIDATES_MAX,
            );
            unique(start, fits)?;
        }
        if let Some(start) = &self.trace {
            let is_hex = |byte: u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
            if !((4..=32).contains(&start.len()) && start.bytes().all(is_hex)) {
                let detail = format!(
                    "trace `{}` must have 4 to 32 hexadecimal digits in lower case",
                    shown(start)
                );
                return Err(Failure::invalid(detail));
            }
            let fits = logs.ids(
                agents,
                |line| line.trace.as_deref().filter(|_| is_wanted(line)),
                start,
                CANDIDATES_MAX,
            );
            unique(start, fits)?;
        }
        let since = self.since.as_deref();
        let since = since.map(|text| utc_time("since", text)).transpose()?;
        Ok(LineFilter {
            entity: self.entity,
            message: self.message,
            trace: self.trace,
            level: self.level.as_deref().map(str::parse).transpose()?,
            text: self.text,
            // Times of lines have six decimals, too, so they are compared as texts.
            since: since.map(|since| format!("{since:.6}")),
        })
    }
}

fn unique(start: &str, fits: BTreeSet<String>) -> Answer<()> {
    if fits.len() <= 1 {
        return Ok(());
    }
    let detail = format!("`{}` is the prefix of several ids", shown(start));
    Err(Failure::invalid(detail)
        .reason(Reason::AmbiguousId)
        .findings(fits.into_iter().collect()))
}

#[cfg(test)]
mod tests {
    use caxton_capabilities::AgentId;
    use caxton_store::history::logs::LineMessage;

    use super::*;

    fn filter(message: Option<&str>, trace: Option<&str>) -> Answer<LineFilter> {
        let agent: AgentId = "agt_00000000000000000000000001".parse().unwrap();
        let logs = Logs::default();
        for id in [
            "msg_00000000000000000000000001",
            "msg_00000000000000000000000002",
        ] {
            let message = LineMessage {
                entity: None,
                id: id.parse().unwrap(),
                trace: "0af7651916cd43dd8448eb211c80319c".parse().unwrap(),
            };
            logs.write(
                &"acme".parse().unwrap(),
                agent,
                Some(message),
                String::new(),
                "info",
                "x",
            );
        }
        let conditions = Conditions {
            entity: None,
            message: message.map(str::to_owned),
            trace: trace.map(str::to_owned),
            level: Some("warn".to_owned()),
            text: None,
            since: Some("2026-11-21T12:00:00Z".to_owned()),
        };
        conditions.filter(&logs, &[(agent, "acme/one".into())])
    }

    #[test]
    fn unique_prefixes_of_ids_are_accepted() {
        let found = filter(Some("msg_00000000000000000000000001"), Some("0af7")).unwrap();
        assert_eq!(found.since.as_deref(), Some("2026-11-21T12:00:00.000000Z"));
        let ambiguous = filter(Some("msg_0"), None).unwrap_err();
        let text = format!("{ambiguous:?}");
        assert!(text.contains("prefix of several ids"), "{text}");
        assert!(text.contains("msg_00000000000000000000000002"), "{text}");
        for message in ["", "cnv_1", "msg_A"] {
            assert!(filter(Some(message), None).is_err(), "{message}");
        }
        for trace in ["", "0af", "0AF7", "xyz1"] {
            assert!(filter(None, Some(trace)).is_err(), "{trace}");
        }
    }
}
