//! Tracks when this node last had contact with a majority of the control group. Without it a node is isolated, because no
//! revocation or policy change can reach it.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::{Mutex, PoisonError},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use caxton_capabilities::ContactDeadline;
use caxton_files::durable;
use caxton_metadata::{control_folder, is_copy_unsaved};

use super::{expiry::Expiry, start::Cluster};

pub(super) mod observer;

const FILE: &str = "contact";
/// Exists while the cluster state on disk is older than the one that was in force. Empty, so that a full disk can hold it.
const UNSAVED: &str = "state-unsaved";
/// The last contact is saved after a tenth of `isolation_max`, within these bounds. A restart loses at most that much of
/// it, and each write costs a sync.
const WRITE_EVERY_MIN: Duration = Duration::from_secs(5);
const WRITE_EVERY_MAX: Duration = Duration::from_secs(10 * 60);

/// Records that the cluster state in force is not on disk.
///
/// SECURITY: after a crash the node has forgotten revocations that it has confirmed, so its last contact no longer counts.
pub(super) fn mark_unsaved(data: &Path) {
    let marker = data.join(UNSAVED);
    let created = fs::File::create(&marker).map_err(durable::at(&marker));
    if let Err(error) = created.and_then(|_empty| durable::sync_folder(data)) {
        tracing::error!(%error, "after a crash this node would decide by an older state of the cluster");
    }
}

/// Records that the cluster state in force is on disk.
pub(super) fn mark_saved(data: &Path) {
    let _usually_none = fs::remove_file(data.join(UNSAVED));
}

/// The time of the last contact, in memory and on disk, so that a restart does not reset it.
#[derive(Debug)]
pub(crate) struct Contact {
    file: PathBuf,
    /// How long the node works without contact. A revocation can be withheld from it for as long.
    isolation_max: Duration,
    deadline: ContactDeadline,
    last: Mutex<Last>,
}

#[derive(Clone, Copy, Debug)]
struct Last {
    at: SystemTime,
    written: SystemTime,
    /// Whether there are other members that this node depends on.
    is_needed: bool,
    /// Whether `at` only stands for a contact that no longer counts. It is not saved.
    is_void: bool,
}

impl Contact {
    /// Reads the saved time. A node that starts for the first time has just been admitted by a member.
    pub(crate) fn open(data: &Path, isolation_max: Duration, now: SystemTime) -> Self {
        let file = data.join(FILE);
        let text = fs::read_to_string(&file).unwrap_or_default();
        let noted = text.trim().parse().ok().map(Duration::from_secs);
        let noted = noted.and_then(|since| UNIX_EPOCH.checked_add(since));
        // A future time was saved with a wrong clock.
        let mut at = noted.map_or(now, |noted| noted.min(now));
        let is_void = data.join(UNSAVED).exists() || is_copy_unsaved(&control_folder(data));
        if is_void {
            tracing::warn!(
                "the last change of the cluster was not saved: requests are refused until this node reaches a majority"
            );
            let over = isolation_max + Duration::from_secs(1);
            at = now.checked_sub(over).unwrap_or(UNIX_EPOCH);
        }
        let last = Last {
            at,
            written: noted.unwrap_or(UNIX_EPOCH),
            is_needed: false,
            is_void,
        };
        Self {
            file,
            isolation_max,
            deadline: ContactDeadline::default(),
            last: Mutex::new(last),
        }
    }

    /// The deadline after which this node refuses requests.
    pub(crate) fn deadline(&self) -> ContactDeadline {
        self.deadline.clone()
    }

    /// Updates the time. `is_needed`: this node depends on other members. `is_connected`: it is in contact with the majority.
    pub(crate) fn observe(&self, now: SystemTime, is_needed: bool, is_connected: bool) {
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        last.is_needed = is_needed;
        if is_connected || !is_needed {
            (last.at, last.is_void) = (now, false);
        }
        self.deadline
            .set(is_needed.then(|| last.at + self.isolation_max));
        let age = last.at.duration_since(last.written);
        let every = (self.isolation_max / 10).clamp(WRITE_EVERY_MIN, WRITE_EVERY_MAX);
        if last.is_void || age.is_ok_and(|age| age < every) {
            return;
        }
        last.written = last.at;
        let seconds = last.at.duration_since(UNIX_EPOCH).unwrap_or_default();
        let text = format!("{}\n", seconds.as_secs());
        if let Err(error) = durable::write(&self.file, text.as_bytes(), 0o600) {
            tracing::debug!(%error, "the time of the last contact cannot be saved");
        }
    }

    /// When this node stops working without contact; none if it depends on no other member.
    pub(crate) fn expiry(&self) -> Option<Expiry> {
        let last = *self.last.lock().unwrap_or_else(PoisonError::into_inner);
        last.is_needed
            .then(|| Expiry::of_contact(last.at, self.isolation_max))
    }
}

impl Cluster {
    /// The deadline after which this node refuses requests.
    pub fn contact_deadline(&self) -> ContactDeadline {
        self.contact.deadline()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);
    const HOUR: Duration = Duration::from_secs(3_600);

    fn now() -> SystemTime {
        UNIX_EPOCH + 1_000_000 * HOUR
    }

    #[test]
    fn member_without_contact_for_a_day_is_isolated() {
        let data = tempfile::TempDir::new().unwrap();
        let contact = Contact::open(data.path(), 24 * HOUR, now());
        contact.observe(now(), true, true);
        contact.observe(now() + 23 * HOUR, true, false);
        assert!(!contact.deadline().is_over(now() + 24 * HOUR));
        assert!(contact.deadline().is_over(now() + 25 * HOUR));
        let restarted = Contact::open(data.path(), 24 * HOUR, now() + 25 * HOUR);
        restarted.observe(now() + 25 * HOUR, true, false);
        assert!(restarted.deadline().is_over(now() + 25 * HOUR));
        restarted.observe(now() + 25 * HOUR, true, true);
        assert!(!restarted.deadline().is_over(now() + 48 * HOUR));
    }

    #[test]
    fn contact_does_not_count_while_a_state_is_marked_as_unsaved() {
        let data = tempfile::TempDir::new().unwrap();
        let is_isolated_after_start = || {
            let contact = Contact::open(data.path(), 24 * HOUR, now());
            contact.observe(now(), true, false);
            contact.deadline().is_over(now())
        };
        assert!(!is_isolated_after_start());
        mark_unsaved(data.path());
        assert!(is_isolated_after_start());
        mark_saved(data.path());
        assert!(!is_isolated_after_start());
    }

    #[test]
    fn node_without_other_members_is_never_isolated() {
        let data = tempfile::TempDir::new().unwrap();
        let contact = Contact::open(data.path(), 24 * HOUR, now());
        contact.observe(now(), false, false);
        assert!(!contact.deadline().is_over(now() + 10_000 * HOUR));
        assert_eq!(contact.expiry(), None);
    }

    #[test]
    fn connected_member_is_neither_isolated_nor_warned_of_with_the_shortest_period() {
        let data = tempfile::TempDir::new().unwrap();
        let contact = Contact::open(data.path(), 5 * SECOND, now());
        // The deadline is rounded down to a second, so the end of a second is the worst time to observe.
        let mut at = now() + Duration::from_millis(999);
        for _ in 0..10 {
            contact.observe(at, true, true);
            // Every other observation is missed.
            at += 2 * observer::OBSERVE_EVERY;
            assert!(!contact.deadline().is_over(at));
            assert!(!contact.expiry().unwrap().is_due(at));
        }
    }

    #[test]
    fn leader_is_isolated_after_it_has_lost_its_majority() {
        let data = tempfile::TempDir::new().unwrap();
        let contact = Contact::open(data.path(), 5 * SECOND, now());
        contact.observe(now() + HOUR, false, true);
        contact.observe(now() + HOUR + SECOND, true, false);
        assert!(!contact.deadline().is_over(now() + HOUR + 5 * SECOND));
        assert!(contact.deadline().is_over(now() + HOUR + 6 * SECOND));
    }

    #[test]
    fn restart_loses_at_most_a_tenth_of_a_short_period() {
        let data = tempfile::TempDir::new().unwrap();
        let contact = Contact::open(data.path(), 100 * SECOND, now());
        for seconds in 0..=119 {
            contact.observe(now() + seconds * SECOND, true, true);
        }
        let restart = now() + 119 * SECOND;
        let restarted = Contact::open(data.path(), 100 * SECOND, restart);
        restarted.observe(restart, true, false);
        assert!(!restarted.deadline().is_over(restart + 90 * SECOND));
        assert!(restarted.deadline().is_over(restart + 101 * SECOND));
    }

    #[test]
    fn future_contact_time_is_ignored() {
        let data = tempfile::TempDir::new().unwrap();
        let contact = Contact::open(data.path(), 24 * HOUR, now());
        contact.observe(now() + 1_000 * HOUR, true, true);
        let restarted = Contact::open(data.path(), 24 * HOUR, now());
        restarted.observe(now(), true, false);
        assert!(restarted.deadline().is_over(now() + 25 * HOUR));
    }
}
