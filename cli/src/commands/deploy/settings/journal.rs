//! Converts the switch for a journal to the limit that the API has for it.

use std::collections::BTreeMap;

use caxton_capabilities::JOURNAL_BYTES;

use crate::{error::CliError, exit::Exit, explain};

/// The limit that gives an agent a journal.
const JOURNAL_LIMIT: &str = "journal_bytes";

pub(super) fn set_journal(limits: &mut BTreeMap<String, u64>, has_journal: bool) {
    let named = limits
        .get(JOURNAL_LIMIT)
        .copied()
        .filter(|bytes| *bytes > 0);
    let bytes = if has_journal {
        named.unwrap_or(JOURNAL_BYTES)
    } else {
        0
    };
    limits.insert(JOURNAL_LIMIT.to_owned(), bytes);
}

/// Refuses a limit that says the opposite of the switch beside it.
pub(super) fn check_journal(
    limits: &BTreeMap<String, u64>,
    has_journal: bool,
) -> Result<(), CliError> {
    match limits.get(JOURNAL_LIMIT) {
        Some(bytes) if (*bytes > 0) != has_journal => {
            let switch = if has_journal { "on" } else { "off" };
            let what = format!(
                "the journal is turned {switch}, but the limit `{JOURNAL_LIMIT}` is {bytes}"
            );
            Err(CliError::new(&explain::INPUT, Exit::Usage, what)
                .fix("remove one of the two settings"))
        }
        Some(_) | None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::deploy::project_file::ProjectFile;

    #[test]
    fn journal_has_the_default_size_unless_a_limit_names_one() {
        for (before, has_journal, after) in [
            (None, true, 32 << 20),
            (Some(0), true, 32 << 20),
            (Some(7), true, 7),
            (Some(7), false, 0),
        ] {
            let mut limits =
                BTreeMap::from_iter(before.map(|bytes| (JOURNAL_LIMIT.to_owned(), bytes)));
            set_journal(&mut limits, has_journal);
            assert_eq!(limits[JOURNAL_LIMIT], after);
        }
        let parsed = |line| {
            ProjectFile::parse(&format!("program = 'a'\n{line}"))
                .ok()
                .map(|file| file.journal)
        };
        assert_eq!(
            ["", "journal = true", "journal = 'yes'"].map(parsed),
            [Some(None), Some(Some(true)), None]
        );
    }
}
