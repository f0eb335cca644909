//! Who leads the control group, and whether this node may act as the leader.

use std::{
    sync::{Arc, PoisonError},
    time::Duration,
};

use caxton_consensus::{LEASE, Status};
use caxton_mesh::PeerName;
use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};

use super::{
    control_state::{ControlState, Part},
    messages::LeaderRank,
};

/// A member that received nothing from its leader for this long follows others: longer than an election takes.
const IN_TOUCH: Duration = Duration::from_secs(3);

/// Who leads the control group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Role {
    /// This node leads, has applied everything that was committed before, and may act as the cluster's authority.
    Leader { term: u64 },
    /// Another node leads; `None` during an election or without a majority.
    Follower { leader: Option<PeerName> },
}

/// This node's part while it leads.
#[derive(Clone, Debug)]
pub(super) struct Leading {
    pub(super) part: Part,
    pub(super) status: Status,
}

impl Leading {
    /// Decides if two nodes lead one group.
    pub(super) fn rank(&self) -> LeaderRank {
        LeaderRank {
            is_confirmed: self.status.voters.len() > 1,
            term: self.status.term,
            applied: self.status.applied,
            voter: self.part.id,
        }
    }
}

impl ControlState {
    /// Publishes the role: the group's leader, or else the one that the followed member knows.
    pub(super) async fn watch_role(self: Arc<Self>) {
        let mut parts = self.part.subscribe();
        let mut followed = self.followed_leader.subscribe();
        loop {
            let part = parts.borrow_and_update().clone();
            let mut status = part.as_ref().map(|part| part.group.status());
            loop {
                let known = status
                    .as_mut()
                    .map(|status| status.borrow_and_update().clone());
                let followed_leader = followed.borrow_and_update().clone();
                let role = part.as_ref().zip(known.as_ref());
                let role = role.and_then(|(part, status)| self.role_in_group(part, status));
                // Leaders and followers lose contact without a change of the status.
                let expiry = match (&role, &known) {
                    (Some(Role::Leader { .. }), Some(known)) if known.voters.len() > 1 => {
                        known.last_contact.map(|contact| contact + LEASE)
                    }
                    (Some(Role::Follower { .. }), _) => {
                        self.last_heartbeat().map(|last| last + IN_TOUCH)
                    }
                    _ => None,
                };
                self.set_role(role.unwrap_or(Role::Follower {
                    leader: followed_leader,
                }));
                tokio::select! {
                    is_running = next(&mut status) => if !is_running {
                        // The group was stopped, and the part is replaced soon.
                        status = None;
                    },
                    _replaced = parts.changed() => break,
                    _other = followed.changed() => {}
                    () = until(expiry) => {}
                }
            }
        }
    }

    /// The role of a member that knows the leader of its group.
    fn role_in_group(&self, part: &Part, status: &Status) -> Option<Role> {
        if status.may_act(Instant::now()) {
            return Some(Role::Leader { term: status.term });
        }
        // The engine names a leader until it knows another one.
        let leader = status.leader.filter(|_| self.is_in_touch());
        let leader = leader.filter(|leader| *leader != part.id)?;
        Some(Role::Follower {
            leader: Some(self.name_of(leader)?),
        })
    }

    fn last_heartbeat(&self) -> Option<Instant> {
        *self
            .heartbeat
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn note_heartbeat(&self) {
        let was_in_touch = self.is_in_touch();
        let mut last = self
            .heartbeat
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        *last = Some(Instant::now());
        drop(last);
        if !was_in_touch {
            // The role comes from the group again.
            self.followed_leader.send_replace(None);
        }
    }

    /// Whether the leader of the group brings this member its rows.
    pub(super) fn is_in_touch(&self) -> bool {
        let last = self.last_heartbeat();
        last.is_some_and(|last| last.elapsed() < IN_TOUCH)
    }

    fn set_role(&self, role: Role) {
        self.role.send_if_modified(|last| {
            let is_other = *last != role;
            if is_other {
                self.note_leader(&role);
                *last = role;
            }
            is_other
        });
    }

    fn note_leader(&self, role: &Role) {
        let leader = match role {
            Role::Leader { .. } => Some(&*self.parts.name),
            Role::Follower { leader } => leader.as_deref(),
        };
        if let Some(leader) = leader {
            tracing::info!(leader, "the leader of the control group changed");
        } else {
            tracing::info!("no node leads the control group now");
        }
        let mut leaderless = self
            .leaderless
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        *leaderless = leader.is_none().then(Instant::now);
    }

    /// For how long no node has led the group, as far as this node knows; `None` while one leads.
    pub fn time_without_leader(&self) -> Option<Duration> {
        let leaderless = *self
            .leaderless
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        leaderless.map(|since| since.elapsed())
    }

    /// This node's part, with its status, if it leads and may act.
    pub(super) fn leadership(&self) -> Option<Leading> {
        let part = self.part.borrow().clone()?;
        let status = part.group.status().borrow().clone();
        let may_act = status.may_act(Instant::now());
        may_act.then_some(Leading { part, status })
    }
}

/// Waits for the next status. `false` if the group was stopped.
async fn next(status: &mut Option<watch::Receiver<Status>>) -> bool {
    match status {
        Some(status) => status.changed().await.is_ok(),
        None => std::future::pending().await,
    }
}

async fn until(instant: Option<Instant>) {
    match instant {
        Some(instant) => sleep_until(instant).await,
        None => std::future::pending().await,
    }
}
