//! The names of scheduled backups, and which of them are kept. Pure.
//!
//! INVARIANT: a name has the id of its cluster. A cluster that is founded after a disaster, with the old settings, thus neither
//! deletes the backups of the lost one, nor are its own mistaken for them.

use std::{collections::BTreeMap, fmt, time::SystemTime};

use jiff::Timestamp;

pub(crate) const PREFIX: &str = "caxton-";
pub(crate) const SUFFIX: &str = ".backup";
const PARTIAL: &str = "-partial";

/// `caxton-CLUSTER-TIME[-partial].backup`. The names of one cluster are ordered by time.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct BackupName {
    cluster: String,
    time: String,
    /// Whether agents are missing in the backup.
    pub(crate) is_partial: bool,
}

impl BackupName {
    /// `cluster` has hexadecimal digits.
    pub(crate) fn new(cluster: String, at: SystemTime, is_partial: bool) -> Self {
        let at = Timestamp::try_from(at).unwrap_or_default();
        Self {
            cluster,
            time: at.strftime("%Y%m%dT%H%M%SZ").to_string(),
            is_partial,
        }
    }

    /// `None` for any other file.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let rest = text.strip_prefix(PREFIX)?.strip_suffix(SUFFIX)?;
        let complete = rest.strip_suffix(PARTIAL);
        let (cluster, time) = complete.unwrap_or(rest).split_once('-')?;
        let form = time.replace(|one: char| one.is_ascii_digit(), "0");
        (form == "00000000T000000Z" && cluster.bytes().all(|byte| byte.is_ascii_hexdigit())).then(
            || Self {
                cluster: cluster.to_owned(),
                time: time.to_owned(),
                is_partial: complete.is_some(),
            },
        )
    }

    pub(crate) fn is_of_same_cluster(&self, other: &Self) -> bool {
        self.cluster == other.cluster
    }

    /// The backups to delete now that this one is stored: complete ones beyond `keep`, and all other partial ones.
    pub(crate) fn replaces(&self, mut stored: Vec<Self>, keep: usize) -> Vec<Self> {
        stored.retain(|other| other.is_of_same_cluster(self) && other != self);
        stored.sort();
        let (mut expired, complete): (Vec<_>, Vec<_>) =
            stored.into_iter().partition(|other| other.is_partial);
        let others_kept = keep.saturating_sub(usize::from(!self.is_partial));
        expired.extend(complete.into_iter().rev().skip(others_kept));
        expired
    }
}

impl fmt::Display for BackupName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let partial = if self.is_partial { PARTIAL } else { "" };
        write!(f, "{PREFIX}{}-{}{partial}{SUFFIX}", self.cluster, self.time)
    }
}

/// The newest backup, if it is complete and all are of one cluster. Otherwise those to choose from: the newest complete and a later
/// partial one of each cluster.
pub(crate) fn newest(mut stored: Vec<BackupName>) -> Result<BackupName, Vec<BackupName>> {
    stored.sort();
    let mut candidates = BTreeMap::new();
    for name in stored {
        candidates.remove(&(name.cluster.clone(), true));
        candidates.insert((name.cluster.clone(), name.is_partial), name);
    }
    match Vec::from_iter(candidates.into_values()).as_slice() {
        [only] if !only.is_partial => Ok(only.clone()),
        several => Err(several.to_vec()),
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use super::*;

    /// From `a1 a2? b3`: the cluster, the day, and a mark if it is partial.
    fn names(text: &str) -> Vec<BackupName> {
        let name = |word: &str| {
            let day: u64 = word[1..2].parse().unwrap();
            BackupName::new(
                word[..1].to_owned(),
                UNIX_EPOCH + Duration::from_secs(day * 86_400),
                word.ends_with('?'),
            )
        };
        text.split_whitespace().map(name).collect()
    }

    #[test]
    fn only_names_of_scheduled_backups_are_recognized() {
        for name in names("a1 b2?") {
            assert_eq!(BackupName::parse(&name.to_string()), Some(name));
        }
        for other in [
            "caxton-a-19700102T000000Z.backup.copy",
            "caxton-a-19700102T000000Z-kept.backup",
            "caxton-x/a-19700102T000000Z.backup",
            "caxton-before-upgrade.backup",
        ] {
            assert_eq!(BackupName::parse(other), None, "{other}");
        }
    }

    #[test]
    fn retention_spares_other_clusters_and_counts_only_complete_backups() {
        for (new, stored, keep, expired) in [
            ("a4", "a1 a2 a3 a4 b1", 2, "a2 a1"),
            ("a4?", "a1 a2 a3? a4?", 2, "a3?"),
            ("a4", "a1 a3? a4", 2, "a3?"),
            // The clock was set back.
            ("a1", "a1 a8 a9", 1, "a9 a8"),
        ] {
            assert_eq!(
                names(new)[0].replaces(names(stored), keep),
                names(expired),
                "{stored}"
            );
        }
    }

    #[test]
    fn newest_backup_is_chosen_only_if_there_is_no_doubt() {
        assert_eq!(newest(names("a3 a1 a2?")), Ok(names("a3").remove(0)));
        for (stored, candidates) in [
            ("", ""),
            ("a1 a2 b3", "a2 b3"),
            ("a1 a2?", "a1 a2?"),
            ("a1?", "a1?"),
        ] {
            assert_eq!(newest(names(stored)), Err(names(candidates)));
        }
    }
}
