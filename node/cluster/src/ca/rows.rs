//! The rows of the CA in the replicated state: its files, its roster and the signed cluster state.
//!
//! INVARIANT: each decision of the CA is committed here before its result is returned. If a commit fails or is cancelled,
//! this CA is closed for good, and the node opens another one from the rows: so a change that was not committed has no
//! effect, and one whose outcome was unknown has the effect that the rows show.

use std::sync::Arc;

use caxton_actors::ports::unix_ms;
use caxton_ca::Files;
use caxton_environment::Environment;
use caxton_metadata::{Change, ControlState};
use tokio_util::sync::CancellationToken;

use super::CaServiceError;

/// Prefix of the rows with the authority's files.
pub const FILES: &str = "authority/file/";
/// Written by each CA when it opens. Every commit depends on it, so that a former CA can commit nothing.
const OPENED: &str = "authority/opened";
/// The last cluster state that members had confirmed, while newer ones are not confirmed.
pub(crate) const AGREED: &str = "authority/agreed";
/// The roster, as JSON.
pub(crate) const ROSTER: &str = "roster";
/// The signed cluster state.
pub(crate) const STATE: &str = "state";
/// A row has at most 4.5 MiB, and `ca.json` may have 16 MiB: it is stored in parts.
const PART_BYTES: usize = 4 << 20;

/// Rows to write, and to delete.
pub(crate) type Writes = Vec<(String, Option<Vec<u8>>)>;

/// Commits the changes of one CA, until another one is opened.
pub(super) struct CaRows {
    control: Arc<ControlState>,
    /// The revision of [`OPENED`].
    opened: u64,
    /// Cancelled when a commit has failed.
    closed: CancellationToken,
}

impl CaRows {
    /// Makes this CA the only one that can commit. The rows that are read afterwards are the newest.
    pub(super) async fn open(
        control: &Arc<ControlState>,
        node: &str,
        environment: &Environment,
    ) -> Result<Self, CaServiceError> {
        let words = format!("{node} {}", unix_ms(environment.now()));
        let opened = control
            .commit(Change {
                conditions: Vec::new(),
                writes: vec![(OPENED.to_owned(), Some(words.into_bytes()))],
            })
            .await?;
        Ok(Self {
            control: Arc::clone(control),
            opened,
            closed: CancellationToken::new(),
        })
    }

    /// Commits rows together.
    ///
    /// # Errors
    /// This CA is closed: another one was opened, or the rows could not be committed.
    ///
    /// # Cancel safety
    /// A dropped call closes this CA, because its outcome is unknown.
    pub(super) async fn commit(&self, writes: Writes) -> Result<(), CaServiceError> {
        if self.closed.is_cancelled() {
            return Err(CaServiceError::Closed);
        }
        let unknown = self.closed.clone().drop_guard();
        let change = Change {
            conditions: vec![(OPENED.to_owned(), self.opened)],
            writes,
        };
        self.control.commit(change).await?;
        let _open = unknown.disarm();
        Ok(())
    }

    /// Cancelled when this CA is closed.
    pub(super) const fn closed(&self) -> &CancellationToken {
        &self.closed
    }

    pub(super) fn read(&self, name: &str) -> Option<Arc<[u8]>> {
        self.control.get(name).map(|row| row.bytes)
    }

    /// The authority's files.
    pub(super) fn files(&self) -> Files {
        files(&self.control)
    }
}

/// The authority's files in the replicated state; none on nodes that are not voters.
pub(crate) fn files(control: &ControlState) -> Files {
    let rows = control.list(FILES);
    files_in(rows.iter().map(|(name, row)| (name.as_str(), &*row.bytes)))
}

/// The authority's files among these rows.
pub fn files_in<'a>(rows: impl Iterator<Item = (&'a str, &'a [u8])>) -> Files {
    let mut parts: Vec<(String, usize, &[u8])> = rows
        .filter_map(|(row, content)| {
            let (part, name) = row.strip_prefix(FILES)?.split_once('/')?;
            Some((name.to_owned(), part.parse().ok()?, content))
        })
        .collect();
    parts.sort_by(|one, other| (&one.0, one.1).cmp(&(&other.0, other.1)));
    let mut files = Files::new();
    for (name, _, bytes) in parts {
        files.entry(name).or_default().extend_from_slice(bytes);
    }
    files
}

/// The rows of a file: `authority/file/PART/NAME`.
fn parts<'a>(name: &'a str, bytes: &'a [u8]) -> impl Iterator<Item = (String, &'a [u8])> {
    let parts = bytes.chunks(PART_BYTES).enumerate();
    parts.map(move |(part, bytes)| (format!("{FILES}{part}/{name}"), bytes))
}

/// The rows of a new group.
pub(crate) fn imported(files: &Files) -> Vec<(String, Vec<u8>)> {
    let parts = files.iter().flat_map(|(name, bytes)| parts(name, bytes));
    parts.map(|(row, bytes)| (row, bytes.to_vec())).collect()
}

/// The writes that replace the files `before` by `after`.
pub(crate) fn changed(before: &Files, after: &Files) -> Writes {
    let mut writes = Writes::new();
    for (name, bytes) in after {
        let held = before.get(name).map(Vec::as_slice).unwrap_or_default();
        if held != bytes {
            let written = parts(name, bytes).map(|(row, bytes)| (row, Some(bytes.to_vec())));
            writes.extend(written);
        }
        let surplus = parts(name, held).skip(parts(name, bytes).count());
        writes.extend(surplus.map(|(row, _)| (row, None)));
    }
    let gone = before.iter().filter(|(name, _)| !after.contains_key(*name));
    let gone = gone.flat_map(|(name, bytes)| parts(name, bytes));
    writes.extend(gone.map(|(row, _)| (row, None)));
    writes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_changed_files_are_written() {
        let file = |name: &str, bytes: usize, with: u8| (name.to_owned(), vec![with; bytes]);
        let before = Files::from([
            file("ca.json", 2 * PART_BYTES + 1, 1),
            file("keys/a", 10, 1),
            file("keys/b", 10, 1),
        ]);
        let after = Files::from([
            file("ca.json", PART_BYTES + 1, 2),
            file("keys/b", 10, 1),
            file("keys/c", 10, 1),
        ]);
        let writes = changed(&before, &after);
        let names = |is_written: bool| -> Vec<&str> {
            let of = writes.iter().filter(|(_, row)| row.is_some() == is_written);
            of.map(|(name, _)| name.strip_prefix(FILES).unwrap())
                .collect()
        };
        assert_eq!(names(true), ["0/ca.json", "1/ca.json", "0/keys/c"]);
        assert_eq!(names(false), ["2/ca.json", "0/keys/a"]);
        assert!(changed(&after, &after).is_empty());
        assert_eq!(imported(&before).len(), 5);
    }
}
