//! How a node outside the control group follows its rows. Pure: the answers of a member, and the copy that a follower makes of
//! them.
//!
//! An answer has rows in the order of their last change, up to a bounded size. A copy becomes visible once it is complete up to
//! one revision, so readers never see a part of a transaction.

use std::mem;

use super::{
    change::GroupKey,
    messages::{News, Position},
    permission::is_public,
    rows::{Copied, Rows, STATE_BYTES_MAX},
};

/// Bytes of rows in an answer, unless a single row is larger. With the largest row it fits into 5 MiB.
const ANSWER_BYTES: usize = 256 << 10;

/// The rows after a position. `None`: there are none yet.
pub(super) fn after(rows: &Rows, position: &Position, leader: Option<String>) -> Option<News> {
    let is_continued = position.group == rows.group() && rows.forgotten() <= position.base;
    let is_known = position.group == rows.group() && rows.revision() <= position.base;
    if is_known && *position == Position::complete(position.group, position.base) {
        return None;
    }
    let start = Position {
        group: rows.group(),
        base: rows.revision(),
        ..Position::default()
    };
    let position = if is_continued { position } else { &start };
    let mut news = News {
        group: rows.group(),
        is_restart: !is_continued,
        base: position.base,
        complete: Some(rows.revision()),
        rows: Vec::new(),
        leader,
    };
    let mut size = 0;
    for (name, revision, bytes) in rows.changed_after(position.revision, &position.name) {
        let is_known_deletion = bytes.is_none() && revision <= position.base;
        if is_known_deletion || !is_public(&name) {
            continue;
        }
        let length = name.len() + bytes.as_ref().map_or(0, |bytes| bytes.len());
        if size > 0 && size + length > ANSWER_BYTES {
            news.complete = None;
            break;
        }
        size += length;
        news.rows.push((name, revision, bytes));
    }
    Some(news)
}

/// The answer of a member contradicts the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a member of the control group sent contradicting rows")]
pub(super) struct NewsError;

/// A copy that is complete up to `revision`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Complete {
    pub(super) group: GroupKey,
    pub(super) revision: u64,
    /// Whether the rows replace all earlier ones.
    pub(super) is_restart: bool,
    pub(super) rows: Vec<Copied>,
}

/// A copy in progress.
#[derive(Debug)]
pub(super) struct Copying {
    position: Position,
    is_restart: bool,
    rows: Vec<Copied>,
    size: usize,
}

impl Copying {
    /// Continues from the follower's rows.
    pub(super) const fn new(group: GroupKey, revision: u64) -> Self {
        Self {
            position: Position::complete(group, revision),
            is_restart: false,
            rows: Vec::new(),
            size: 0,
        }
    }

    /// The position for the next request.
    pub(super) const fn position(&self) -> &Position {
        &self.position
    }

    /// Adds an answer. Returns the copy once it is complete.
    pub(super) fn add(&mut self, news: News) -> Result<Option<Complete>, NewsError> {
        if news.is_restart {
            self.rows.clear();
            self.size = 0;
            self.is_restart = true;
        } else if news.group != self.position.group {
            return Err(NewsError);
        }
        for (name, _, bytes) in &news.rows {
            self.size += name.len() + bytes.as_ref().map_or(0, |bytes| bytes.len());
        }
        // Rows that change while they are copied arrive twice.
        if self.size > 2 * STATE_BYTES_MAX {
            return Err(NewsError);
        }
        let last = news
            .rows
            .last()
            .map(|(name, revision, _)| (name.to_string(), *revision));
        self.rows.extend(news.rows);
        let Some(revision) = news.complete else {
            let (name, revision) = last.ok_or(NewsError)?;
            let next = Position {
                group: news.group,
                base: news.base,
                revision,
                name,
            };
            if !news.is_restart
                && (revision, &next.name) <= (self.position.revision, &self.position.name)
            {
                return Err(NewsError);
            }
            self.position = next;
            return Ok(None);
        };
        let done = mem::replace(self, Self::new(news.group, revision));
        Ok(Some(Complete {
            group: news.group,
            revision,
            is_restart: done.is_restart,
            rows: done.rows,
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::change::{Change, Entry};

    fn write(rows: &mut Rows, index: u64, writes: &[(&str, Option<usize>)]) {
        let writes = writes.iter();
        let entry = Entry::Change(Change {
            conditions: Vec::new(),
            writes: writes
                .map(|(name, length)| ((*name).to_owned(), length.map(|length| vec![1; length])))
                .collect(),
        });
        rows.apply(index, &entry.encode().unwrap());
    }

    fn found() -> Rows {
        let mut rows = Rows::default();
        let entry = Entry::Found {
            group: [1; 16],
            rows: Vec::new(),
        };
        rows.apply(1, &entry.encode().unwrap());
        rows
    }

    /// Copies until there is nothing new. `meanwhile` runs after each answer. Returns the number of answers.
    fn follow(
        rows: &mut Rows,
        copy: &mut Rows,
        mut meanwhile: impl FnMut(&mut Rows, usize),
    ) -> usize {
        let mut copying = Copying::new(copy.group(), copy.revision());
        for answers in 0..1_000 {
            let Some(news) = after(rows, copying.position(), None) else {
                return answers;
            };
            if let Some(complete) = copying.add(news).unwrap() {
                if complete.is_restart {
                    *copy = Rows::default();
                }
                copy.copy(complete.group, complete.revision, complete.rows);
            }
            meanwhile(rows, answers);
        }
        panic!("the copy does not end");
    }

    #[test]
    fn follower_gets_only_later_public_rows() {
        let (mut rows, mut copy) = (found(), Rows::default());
        let secret = [("authority/ca.key", Some(9)), ("roster", Some(9))];
        write(&mut rows, 2, &secret);
        write(
            &mut rows,
            3,
            &[("access", Some(5)), ("agents/acme/a", Some(5))],
        );
        assert_eq!(follow(&mut rows, &mut copy, |_, _| ()), 1);
        assert_eq!(copy.encode(), rows.filtered(is_public).encode());
        write(
            &mut rows,
            4,
            &[("access", Some(6)), ("agents/acme/a", None)],
        );
        let position = Position::complete(copy.group(), copy.revision());
        let news = after(&rows, &position, None).unwrap();
        assert_eq!((news.rows.len(), news.is_restart), (2, false));
        follow(&mut rows, &mut copy, |_, _| ());
        assert_eq!(copy.encode(), rows.filtered(is_public).encode());
        assert_eq!(copy.list("").count(), 1);
    }

    #[test]
    fn large_copy_is_consistent_while_rows_change() {
        let (mut rows, mut copy) = (found(), Rows::default());
        for index in 0..20 {
            let name = format!("row/{index}");
            write(&mut rows, 2 + index, &[(name.as_str(), Some(100 << 10))]);
        }
        let answers = follow(&mut rows, &mut copy, |rows, answer| {
            if answer < 5 {
                let index = 100 + u64::try_from(answer).unwrap();
                let (one, other) = (format!("row/{answer}"), format!("row/{}", 19 - answer));
                let writes = [(one.as_str(), None), (other.as_str(), Some(answer))];
                write(rows, index, &writes);
            }
        });
        assert!(answers > 5, "{answers}");
        assert_eq!(copy.encode(), rows.encode());
    }

    #[test]
    fn follower_with_a_gap_gets_a_complete_copy() {
        let (mut rows, mut copy) = (found(), Rows::default());
        write(&mut rows, 2, &[("a", Some(1)), ("b", Some(1))]);
        follow(&mut rows, &mut copy, |_, _| ());
        write(&mut rows, 3, &[("a", None)]);
        // A member that was restored from a snapshot does not know earlier deletions.
        let mut rows = Rows::decode(&rows.encode()).unwrap();
        let position = Position::complete(copy.group(), copy.revision());
        assert!(after(&rows, &position, None).unwrap().is_restart);
        follow(&mut rows, &mut copy, |_, _| ());
        assert_eq!(copy.encode(), rows.encode());
    }

    #[test]
    fn member_that_is_behind_has_no_news() {
        let mut rows = found();
        write(&mut rows, 2, &[("a", Some(1))]);
        assert_eq!(after(&rows, &Position::complete([1; 16], 7), None), None);
        assert!(after(&rows, &Position::complete([2; 16], 7), None).is_some());
    }

    #[test]
    fn answers_without_progress_are_refused() {
        let mut copying = Copying::new([1; 16], 1);
        let mut news = News {
            group: [1; 16],
            is_restart: false,
            base: 1,
            complete: None,
            rows: Vec::new(),
            leader: None,
        };
        assert_eq!(copying.add(news.clone()), Err(NewsError));
        news.rows.push(("a".into(), 1, None));
        assert_eq!(copying.add(news.clone()), Err(NewsError));
        news.group = [2; 16];
        assert_eq!(copying.add(news), Err(NewsError));
    }
}
