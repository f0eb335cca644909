//! The entries of a run as keys of its agent. Each commit is one list of entries, cut into rows.

use caxton_capabilities::{MessageId, TraceId};

use super::{core::Entry, journal_prefix};
use crate::{
    own_keys::{OwnKeys, Writes, encoded},
    ports::LedgerError,
};

/// The database copies a whole row when it changes a neighbour.
const ROW_BYTES: usize = 64 << 10;

/// The rows of one run.
#[derive(Debug)]
pub(super) struct Rows {
    prefix: String,
    commits: usize,
}

impl Rows {
    /// Those of a run that has stored nothing.
    pub(super) fn new(run: MessageId, trace: TraceId) -> Self {
        // An idempotency key, and with it the id of a message, can be used again after its dead letter was purged.
        let prefix = format!("{}{trace}/", journal_prefix(run));
        Self { prefix, commits: 0 }
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.commits == 0
    }

    /// Reads the stored entries, after which later ones are appended.
    pub(super) fn load(&mut self, keys: OwnKeys<'_>) -> Result<Vec<Entry>, LedgerError> {
        let (mut entries, mut names) = (
            Vec::new(),
            keys.list(&self.prefix, usize::MAX)?.into_iter().peekable(),
        );
        while names.peek().is_some() {
            let (mut bytes, commit) = (Vec::new(), self.next_commit());
            while let Some(name) = names.next_if(|name| name.starts_with(&commit)) {
                bytes.extend(keys.ledger.kv_get(keys.agent, &name)?.unwrap_or_default());
            }
            // Further rows may follow the list: a commit of a killed actor can be overwritten by a shorter one.
            let (list, _rest) =
                postcard::take_from_bytes::<Vec<Entry>>(&bytes).map_err(|_malformed| {
                    LedgerError::Unreadable(
                        format!("the journal {commit:?} is damaged, or of a later version").into(),
                    )
                })?;
            entries.extend(list);
        }
        Ok(entries)
    }

    pub(super) fn append(&mut self, entries: &[Entry], writes: &mut Writes) {
        if entries.is_empty() {
            return;
        }
        let (commit, bytes) = (self.next_commit(), encoded(&entries).unwrap_or_default());
        let rows = bytes.chunks(ROW_BYTES).enumerate();
        writes.extend(
            rows.map(|(number, row)| (format!("{commit}{number:03x}"), Some(row.to_vec()))),
        );
    }

    fn next_commit(&mut self) -> String {
        self.commits += 1;
        format!("{}{:06x}/", self.prefix, self.commits)
    }
}
