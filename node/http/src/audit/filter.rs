//! Selects events of the audit log. The log has no index: a search reads it, from the end if it wants the last events.

use std::{ops::Range, sync::Arc};

use caxton_api::types::AuditLine;
use caxton_audit::{Event, EventType, Line, ReadLogError, Reader, Record};
use caxton_audit_service::Audit;
use tokio_util::sync::CancellationToken;

use crate::{
    extract::shown,
    new_message::utc_time,
    problem::{Answer, Failure},
};

/// The lines that a search reads first, and the factor for each further step back.
const WINDOW_FIRST: u64 = 2_048;
const WINDOW_FACTOR: u64 = 4;
/// Actions that reveal no content when they only look at something.
const READS: [&str; 6] = ["read", "logs", "trace", "metrics", "audit-read", "operate"];

/// The parameters of a request that select events.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Conditions {
    pub(super) kind: Option<String>,
    pub(super) actor: Option<String>,
    pub(super) resource: Option<String>,
    pub(super) result: Option<String>,
    pub(super) text: Option<String>,
    pub(super) routine: Option<bool>,
    pub(super) since: Option<String>,
    pub(super) until: Option<String>,
}

#[derive(Debug)]
pub(super) struct Filter {
    conditions: Conditions,
    /// Texts in lower case that the line of each matching event contains. Looking for them is faster than parsing.
    needles: Vec<String>,
    since_ms: i64,
    until_ms: i64,
}

impl Filter {
    pub(super) fn parse(mut conditions: Conditions) -> Answer<Self> {
        let mut needles = Vec::new();
        let Conditions {
            kind,
            actor,
            resource,
            text,
            ..
        } = &mut conditions;
        for text in [kind, actor, resource, text].into_iter().flatten() {
            text.make_ascii_lowercase();
            let json = serde_json::Value::from(text.as_str()).to_string();
            needles.extend(json.get(1..json.len() - 1).map(str::to_owned));
        }
        if let Some(other) = conditions
            .result
            .as_deref()
            .filter(|word| !["success", "denied", "failure"].contains(word))
        {
            return Err(Failure::invalid(format!(
                "unknown result `{}`; expected success, denied or failure",
                shown(other)
            )));
        }
        let time = |name, text: Option<&str>| {
            text.map(|text| utc_time(name, text).map(|time| time.as_millisecond()))
                .transpose()
        };
        Ok(Self {
            since_ms: time("since", conditions.since.as_deref())?.unwrap_or(i64::MIN),
            until_ms: time("until", conditions.until.as_deref())?.unwrap_or(i64::MAX),
            conditions,
            needles,
        })
    }

    fn is_empty(&self) -> bool {
        self.conditions == Conditions::default()
    }

    /// An event whose text was erased matches only without conditions.
    pub(super) fn matches(&self, record: &Record) -> bool {
        if self.is_empty() {
            return true;
        }
        let Line::Text(line) = &record.line else {
            return false;
        };
        let lower = String::from_utf8_lossy(line).to_ascii_lowercase();
        let Conditions {
            kind,
            actor,
            resource,
            result,
            routine,
            ..
        } = &self.conditions;
        let contains = |wanted: &Option<String>, text: &str| {
            wanted
                .as_ref()
                .is_none_or(|part| text.to_ascii_lowercase().contains(part))
        };
        self.needles.iter().all(|needle| lower.contains(needle))
            && event(record).is_some_and(|event| {
                kind.as_ref()
                    .is_none_or(|start| event.event_type.as_str().starts_with(start))
                    && contains(actor, event.actor.as_str())
                    && contains(resource, event.resource.as_str())
                    && contains(result, event.outcome.result.as_str())
                    && (self.since_ms..=self.until_ms).contains(&event.timestamp.as_millis())
                    && (*routine != Some(false) || !is_routine(&event))
            })
    }
}

fn event(record: &Record) -> Option<Event> {
    match &record.line {
        Line::Text(line) => serde_json::from_slice(line).ok(),
        Line::Erased { .. } => None,
    }
}

fn is_routine(event: &Event) -> bool {
    let (verb, request) = event.verb_and_request();
    let is_read = READS.contains(&verb) && request.is_some_and(|line| line.starts_with("GET "));
    event.event_type == EventType::AuthorizationAllow && (is_read || verb == "send")
}

/// A search of this node's log. It blocks.
pub(super) struct Search {
    pub(super) audit: Arc<Audit>,
    pub(super) filter: Filter,
    pub(super) cancelled: CancellationToken,
}

impl Search {
    /// At most `most` matching events: those after a position, or from the `tail`th last one on.
    pub(super) fn lines(
        &self,
        after: Option<u64>,
        tail: Option<u64>,
        most: usize,
    ) -> Result<Vec<AuditLine>, ReadLogError> {
        let size = self.audit.checkpoint().checkpoint().size;
        let range = match (after, tail) {
            (Some(after), _) => after.saturating_add(1)..size,
            (None, Some(tail)) if self.filter.is_empty() => size.saturating_sub(tail)..size,
            (None, Some(tail)) => self.last(usize::try_from(tail).unwrap_or(usize::MAX), size)?,
            (None, None) => 0..size,
        };
        let mut found = Vec::new();
        self.read(range, |record| {
            found.extend(self.filter.matches(record).then(|| super::shape(record)));
            found.len() < most
        })?;
        Ok(found)
    }

    /// Passes lines to `look` while it returns true.
    fn read(
        &self,
        range: Range<u64>,
        mut look: impl FnMut(&Record) -> bool,
    ) -> Result<(), ReadLogError> {
        if range.is_empty() {
            return Ok(());
        }
        let mut reader = Reader::open(self.audit.folder(), range.start)?;
        while let Some(record) = reader.next(range.end)? {
            if self.cancelled.is_cancelled() {
                return Err(ReadLogError::Folder(std::io::ErrorKind::Interrupted.into()));
            }
            if !look(&record) {
                break;
            }
        }
        Ok(())
    }

    /// The lines from the `wanted`th last match to the last one.
    fn last(&self, mut wanted: usize, size: u64) -> Result<Range<u64>, ReadLogError> {
        let (mut range, mut end, mut window) = (0..0, size, WINDOW_FIRST);
        while end > 0 && wanted > 0 {
            let start = end.saturating_sub(window);
            let (mut matches, mut is_before_since) = (Vec::new(), false);
            self.read(start..end, |record| {
                if record.sequence == start {
                    is_before_since = event(record)
                        .is_some_and(|first| first.timestamp.as_millis() < self.filter.since_ms);
                }
                matches.extend(self.filter.matches(record).then_some(record.sequence));
                true
            })?;
            if let (Some(first), Some(last)) = (
                matches.get(matches.len().saturating_sub(wanted)),
                matches.last(),
            ) {
                range = *first..range.end.max(last + 1);
            }
            wanted = if is_before_since {
                0
            } else {
                wanted.saturating_sub(matches.len())
            };
            (end, window) = (start, window.saturating_mul(WINDOW_FACTOR));
        }
        Ok(range)
    }
}

#[cfg(test)]
mod tests {
    use caxton_audit::Timestamp;

    use super::*;

    #[test]
    fn conditions_apply_to_their_own_fields() {
        let matches = |action: &str, conditions| {
            let event = Event::new(
                Timestamp::from_millis(1_000),
                EventType::AuthorizationAllow,
                "operator:ada",
                action,
                "acme/one",
            );
            Filter::parse(conditions).unwrap().matches(&Record {
                sequence: 0,
                line: Line::Text(event.to_line().into()),
            })
        };
        let (some, none) = (|text: &str| Some(text.to_owned()), Conditions::default);
        assert!(matches(
            "stop",
            Conditions {
                actor: some("Ada"),
                kind: some("authorization."),
                ..none()
            }
        ));
        assert!(!matches(
            "stop",
            Conditions {
                actor: some("acme"),
                ..none()
            }
        ));
        assert!(!matches(
            "stop",
            Conditions {
                kind: some("allow"),
                ..none()
            }
        ));
        assert!(matches(
            "stop \"Now\"",
            Conditions {
                text: some("\"now\""),
                ..none()
            }
        ));
        assert!(matches(
            "stop",
            Conditions {
                until: some("1970-01-01T00:00:01Z"),
                ..none()
            }
        ));
        assert!(!matches(
            "stop",
            Conditions {
                since: some("1970-01-01T00:00:01.001Z"),
                ..none()
            }
        ));
        let shown = [
            "send POST /",
            "read GET /",
            "content-read GET /",
            "operate POST /",
        ]
        .map(|action| {
            matches(
                action,
                Conditions {
                    routine: Some(false),
                    ..none()
                },
            )
        });
        assert_eq!(shown, [false, false, true, true]);
    }
}
