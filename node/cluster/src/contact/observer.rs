//! Observes whether this node reaches a majority of the control group.
//!
//! It is a task of its own from the start of the mesh on: `security.isolation_max` can be shorter than the rest of the
//! node's start, or than a renewal or a search for members in the maintenance loop.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use caxton_environment::Environment;
use caxton_mesh::{
    Mesh, PeerName,
    membership::{State, View},
};
use caxton_metadata::{ControlState, Role};
use tokio::{
    sync::watch,
    task::{AbortHandle, JoinSet},
    time::{sleep, timeout},
};

use super::Contact;
use crate::{ca::VOTERS, state::SignedState};

/// A fifth of the shortest `security.isolation_max`; the health check warns after half of it.
pub(super) const OBSERVE_EVERY: Duration = Duration::from_secs(1);
/// How long the start waits for a contact if the last one is too old to last that long.
const FIRST_CONTACT: Duration = Duration::from_secs(5);

/// Updates the last contact. It keeps neither the mesh nor the control group alive.
#[derive(Debug)]
pub(crate) struct ContactObserver {
    contact: Arc<Contact>,
    name: PeerName,
    view: watch::Receiver<Arc<View>>,
    role: watch::Receiver<Role>,
    state: watch::Receiver<Arc<SignedState>>,
    control: Weak<ControlState>,
    environment: Arc<Environment>,
}

/// The task of a [`ContactObserver`]. It also ends when this is dropped.
#[derive(Debug)]
pub(crate) struct ContactTask {
    _owner: JoinSet<()>,
    task: AbortHandle,
}

impl ContactTask {
    pub(crate) fn stop(&self) {
        self.task.abort();
    }
}

impl ContactObserver {
    pub(crate) fn new(
        contact: &Arc<Contact>,
        mesh: &Mesh,
        state: &watch::Receiver<Arc<SignedState>>,
        control: &Arc<ControlState>,
        environment: &Arc<Environment>,
    ) -> Self {
        Self {
            contact: Arc::clone(contact),
            name: Arc::clone(mesh.name()),
            view: mesh.view(),
            role: control.role(),
            state: state.clone(),
            control: Arc::downgrade(control),
            environment: Arc::clone(environment),
        }
    }

    /// Starts the task. A node that was off for too long first finds other members, before it accepts requests.
    pub(crate) async fn start(mut self) -> ContactTask {
        let _late = timeout(FIRST_CONTACT, self.await_contact()).await;
        if self.contact.deadline.is_over(self.environment.now()) {
            tracing::warn!(
                "no other member responds, and the last contact is too old: requests are refused"
            );
        }
        let mut owner = JoinSet::new();
        let task = owner.spawn(async move {
            while self.next_occasion().await {
                self.observe();
            }
        });
        ContactTask {
            _owner: owner,
            task,
        }
    }

    async fn await_contact(&mut self) {
        while !self.observe()
            && (self.contact.deadline).is_over(self.environment.now() + FIRST_CONTACT)
            && self.next_occasion().await
        {}
    }

    /// Waits until the next observation is due. `false` if the node has stopped.
    async fn next_occasion(&mut self) -> bool {
        // Views change with every fact of every member. Only an isolated node has to react to them at once.
        let is_urgent = (self.contact.deadline).is_over(self.environment.now() + OBSERVE_EVERY);
        tokio::select! {
            changed = self.view.changed(), if is_urgent => changed.is_ok(),
            changed = self.role.changed() => changed.is_ok(),
            () = sleep(OBSERVE_EVERY) => true,
        }
    }

    /// Updates the last contact, and returns whether there is one now. A node leads only while a majority confirms it,
    /// so a leader depends on no other.
    fn observe(&self) -> bool {
        let Some(control) = self.control.upgrade() else {
            return false;
        };
        let is_other = |name: &String| **name != *self.name;
        let has_others = self.state.borrow().state.members.iter().any(is_other);
        let role = self.role.borrow().clone();
        let view = Arc::clone(&self.view.borrow());
        let mut others = view.members.iter().filter(|member| !member.is_own);
        let is_connected = others.any(|member| member.is_connected);
        let has_leader = has_running_leader(&role, |name| Some(view.member(name)?.state));
        // A node knows no leader before it has received its first rows.
        let is_in_contact = is_connected && (has_leader || control.list(VOTERS).is_empty());
        let is_needed = has_others && !matches!(role, Role::Leader { .. });
        (self.contact).observe(self.environment.now(), is_needed, is_in_contact);
        is_in_contact
    }
}

/// Whether a node leads that the membership does not know to be gone.
///
/// SECURITY: a node that does not hear the leader takes its name from another member. Two members of a minority can
/// repeat the name to each other for as long as the network split lasts.
fn has_running_leader(role: &Role, state_of: impl Fn(&str) -> Option<State>) -> bool {
    match role {
        Role::Leader { .. } => true,
        Role::Follower { leader } => {
            let state = leader.as_deref().and_then(state_of);
            matches!(state, Some(State::Alive | State::Suspect))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leader_that_is_down_is_no_contact() {
        let follows = |leader: Option<&str>, state| {
            let leader = leader.map(PeerName::from);
            has_running_leader(&Role::Follower { leader }, |_| state)
        };
        assert!(follows(Some("node-1"), Some(State::Alive)));
        assert!(follows(Some("node-1"), Some(State::Suspect)));
        assert!(!follows(Some("node-1"), Some(State::Down)));
        assert!(!follows(Some("node-1"), Some(State::Left)));
        assert!(!follows(Some("node-1"), None));
        assert!(!follows(None, Some(State::Alive)));
        assert!(has_running_leader(&Role::Leader { term: 1 }, |_| None));
    }
}
