//! Detects that most voters were restored from backups, and have elected a leader that lacks committed changes.
//!
//! The engine cannot: that leader gives the same ids to other entries. So every node reports its last changes to each new leader.
//! A leader that lacks one renews the group, which replaces all copies, and removes the voter that has it, which is then invited
//! under a new id. `renewal` covers the only voter.
//!
//! SECURITY: no voter discards its own disk on a leader's word. The removal is an entry, which a majority must commit.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use caxton_consensus::VoterId;
use caxton_mesh::{CallError, PeerName};
use tokio::{sync::Notify, time::sleep};

use super::{
    candidates::Remembered,
    change::{GroupKey, is_same_group},
    control_state::ControlState,
    members::StepError,
    messages::{COMPARE, LastChanges},
    role::{Leading, Role},
    rows::LAST_CHANGES,
    take_part::ANSWER_TIMEOUT,
};

/// Time before a report is repeated.
const RETRY: Duration = Duration::from_millis(500);

/// Each member with the history of its rows, and its id in the group.
type Members = BTreeMap<PeerName, (GroupKey, Option<VoterId>)>;

/// The members with changes that this leader lacks.
#[derive(Debug, Default)]
pub(super) struct Diverged {
    members: Mutex<Members>,
    /// The same while it is the only voter, each with its history. That voter decides in `renewal`.
    of_only_voter: Mutex<BTreeMap<PeerName, GroupKey>>,
    pub(super) reported: Notify,
}

impl Diverged {
    pub(super) fn of_only_voter(&self) -> MutexGuard<'_, BTreeMap<PeerName, GroupKey>> {
        (self.of_only_voter.lock()).unwrap_or_else(PoisonError::into_inner)
    }

    fn with<T>(&self, change: impl FnOnce(&mut Members) -> T) -> T {
        change(&mut self.members.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl ControlState {
    /// Reports to each new leader the changes that this node had before it followed that leader.
    pub(super) async fn report_changes(self: Arc<Self>) {
        let mut role = self.role();
        loop {
            let mut last = self.own_changes().await;
            loop {
                let known = role.wait_for(|role| *role != Role::Follower { leader: None });
                let Ok(known) = known.await.map(|role| role.clone()) else {
                    return;
                };
                match known {
                    Role::Follower {
                        leader: Some(leader),
                    } if !self.report(&leader, &last).await => {
                        sleep(RETRY).await;
                        // That leader may have committed changes and be gone already: the next one must hear of them too.
                        for change in self.own_changes().await.changes {
                            if last.changes.len() < 2 * LAST_CHANGES
                                && !last.changes.contains(&change)
                            {
                                last.changes.push(change);
                            }
                        }
                    }
                    _ => break,
                }
            }
            if role.changed().await.is_err() {
                return;
            }
        }
    }

    async fn own_changes(&self) -> LastChanges {
        // A restored only voter discards what it wrote alone while it holds this lock.
        let _unchanged = self.changing_part.lock().await;
        let file = self.voter_file().filter(|file| !file.is_blank);
        self.rows.with(|rows| LastChanges {
            group: rows.group(),
            voter: file.map(|file| file.id),
            changes: rows.last_changes(),
        })
    }

    /// Returns whether the report needs no repetition.
    async fn report(&self, leader: &PeerName, last: &LastChanges) -> bool {
        let Some(sender) = self.sender.borrow().clone() else {
            return false;
        };
        let answer = sender
            .call(leader, COMPARE, last.clone(), ANSWER_TIMEOUT)
            .await;
        matches!(answer, Ok(true) | Err(CallError::Refused(_)))
    }

    /// Answers [`COMPARE`].
    pub(super) async fn compare(&self, member: &PeerName, last: &LastChanges) -> bool {
        let Some(Leading { part, status }) = self.leadership() else {
            return false;
        };
        if !self.lacks(last) {
            return true;
        }
        // A follower can apply an entry before its leader does.
        if part.group.confirm().await.is_err() {
            return false;
        }
        if !self.lacks(last) {
            return true;
        }
        if status.voters.len() == 1 {
            (self.diverged.of_only_voter()).insert(Arc::clone(member), last.group);
        } else {
            // SECURITY: a member can only cause its own removal.
            let voter = (last.voter).filter(|id| self.name_of(*id).as_ref() == Some(member));
            (self.diverged).with(|members| members.insert(Arc::clone(member), (last.group, voter)));
        }
        self.diverged.reported.notify_one();
        true
    }

    fn lacks(&self, last: &LastChanges) -> bool {
        self.rows.with(|rows| {
            let is_missing = |(revision, name): &(u64, Arc<str>)| !rows.has_change(*revision, name);
            is_same_group(&last.group, &rows.group())
                && (last.group > rows.group() || last.changes.iter().any(is_missing))
        })
    }

    /// Replaces the rows of one member that has diverged. Returns whether there was one. After an error it can be repeated.
    pub(super) async fn repair_diverged(
        &self,
        Leading { part, status }: &Leading,
        remembered: &mut Remembered,
    ) -> Result<bool, StepError> {
        let first = |members: &mut Members| {
            let (member, report) = members.first_key_value()?;
            Some((Arc::clone(member), *report))
        };
        let Some((member, (group, voter))) = self.diverged.with(first) else {
            return Ok(false);
        };
        tracing::error!(
            peer = &*member,
            "most control nodes were restored from a backup: this member has changes that the leader lacks, and they are discarded"
        );
        if group >= self.group() && !remembered.has_renewed {
            self.renew(part, status).await?;
            remembered.has_renewed = true;
        }
        if let Some(voter) = voter.filter(|id| status.voters.contains(id)) {
            part.group.remove(voter).await?;
            remembered.described.clear();
        }
        self.diverged.with(|members| members.remove(&member));
        Ok(true)
    }
}
