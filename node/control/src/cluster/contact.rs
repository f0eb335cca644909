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
use tokio::time::timeout;

use super::{
    ca::VOTERS,
    expiry::{Expiry, ISOLATION_MAX},
    start::Cluster,
};
use crate::{environment::Environment, replicated::Role};

const FILE: &str = "contact";
/// Exists while the cluster state on disk is older than the one that was in force. Empty, so that a full disk can hold it.
const UNSAVED: &str = "state-unsaved";
/// A restart loses at most this much of the last contact.
const WRITE_EVERY: Duration = Duration::from_secs(10 * 60);
/// How long the start waits for a contact if the last one was too long ago.
const FIRST_CONTACT: Duration = Duration::from_secs(5);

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
    pub(crate) fn open(data: &Path, now: SystemTime) -> Self {
        let file = data.join(FILE);
        let text = fs::read_to_string(&file).unwrap_or_default();
        let noted = text.trim().parse().ok().map(Duration::from_secs);
        let noted = noted.and_then(|since| UNIX_EPOCH.checked_add(since));
        // A future time was saved with a wrong clock.
        let mut at = noted.map_or(now, |noted| noted.min(now));
        let is_void = data.join(UNSAVED).exists();
        if is_void {
            tracing::warn!(
                file = UNSAVED,
                "the last change of the cluster was not saved: requests are refused until this node reaches a majority"
            );
            let over = ISOLATION_MAX + Duration::from_secs(1);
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
            .set(is_needed.then(|| last.at + ISOLATION_MAX));
        let age = last.at.duration_since(last.written);
        if last.is_void || age.is_ok_and(|age| age < WRITE_EVERY) {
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
        last.is_needed.then(|| Expiry::of_contact(last.at))
    }
}

impl Cluster {
    /// Updates the last contact. A node is in contact while it reaches a majority of the control group. A node that leads
    /// is that majority's part, and depends on no other.
    pub(super) fn observe_contact(&self, now: SystemTime) {
        let is_other = |name: &String| **name != **self.mesh.name();
        let has_others = self.state.borrow().state.members.iter().any(is_other);
        let (leads, has_leader) = match &*self.control.role().borrow() {
            Role::Leader { .. } => (true, true),
            Role::Follower { leader } => (false, leader.is_some()),
        };
        let view = self.mesh.view().borrow().clone();
        let mut others = view.members.iter().filter(|member| !member.is_own);
        let is_connected = others.any(|member| member.is_connected);
        // A CA of an earlier version has no control group.
        let has_group = !self.control.list(VOTERS).is_empty();
        let is_in_contact = is_connected && (has_leader || !has_group);
        self.contact
            .observe(now, has_others && !leads, is_in_contact);
    }

    /// Lets a node that was off for a day find other members before it accepts requests.
    pub(super) async fn await_contact(&self, environment: &Environment) {
        let (mut view, mut role) = (self.mesh.view(), self.control.role());
        let meet = async {
            loop {
                self.observe_contact(environment.now());
                if !self.contact.deadline().is_over(environment.now()) {
                    return;
                }
                let changed = tokio::select! {
                    changed = view.changed() => changed,
                    changed = role.changed() => changed,
                };
                if changed.is_err() {
                    return;
                }
            }
        };
        if timeout(FIRST_CONTACT, meet).await.is_err() {
            tracing::warn!(
                "no other member responds, and the last contact is too old: requests are refused"
            );
        }
    }

    /// The deadline after which this node refuses requests.
    pub fn contact_deadline(&self) -> ContactDeadline {
        self.contact.deadline()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3_600);

    fn now() -> SystemTime {
        UNIX_EPOCH + 1_000_000 * HOUR
    }

    #[test]
    fn member_without_contact_for_a_day_is_isolated() {
        let data = tempfile::TempDir::new().unwrap();
        let contact = Contact::open(data.path(), now());
        contact.observe(now(), true, true);
        contact.observe(now() + 23 * HOUR, true, false);
        assert!(!contact.deadline().is_over(now() + 24 * HOUR));
        assert!(contact.deadline().is_over(now() + 25 * HOUR));
        let restarted = Contact::open(data.path(), now() + 25 * HOUR);
        restarted.observe(now() + 25 * HOUR, true, false);
        assert!(restarted.deadline().is_over(now() + 25 * HOUR));
        restarted.observe(now() + 25 * HOUR, true, true);
        assert!(!restarted.deadline().is_over(now() + 48 * HOUR));
    }

    #[test]
    fn contact_does_not_count_while_a_state_is_marked_as_unsaved() {
        let data = tempfile::TempDir::new().unwrap();
        let is_isolated_after_start = || {
            let contact = Contact::open(data.path(), now());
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
        let contact = Contact::open(data.path(), now());
        contact.observe(now(), false, false);
        assert!(!contact.deadline().is_over(now() + 10_000 * HOUR));
        assert_eq!(contact.expiry(), None);
    }

    #[test]
    fn future_contact_time_is_ignored() {
        let data = tempfile::TempDir::new().unwrap();
        let contact = Contact::open(data.path(), now());
        contact.observe(now() + 1_000 * HOUR, true, true);
        let restarted = Contact::open(data.path(), now());
        restarted.observe(now(), true, false);
        assert!(restarted.deadline().is_over(now() + 25 * HOUR));
    }
}
