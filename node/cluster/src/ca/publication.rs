//! Publishes the cluster state: signs the next one, commits it, and sends it to the members.

use std::{
    error::Error,
    sync::{Arc, PoisonError, atomic::Ordering},
    time::SystemTime,
};

use caxton_ca::CaFolder;
use caxton_mesh::membership::State as MemberState;
use caxton_metadata::Propagation;
use futures_util::future::join_all;
use tokio::sync::MutexGuard;

use super::{Ca, CaServiceError, rows::STATE};
use crate::{
    roster::Roster,
    state::{self, SignedState, State, group_version, next_version},
    state_transfer::pass,
};

impl Ca {
    /// The last published cluster state.
    pub(crate) fn published(&self) -> Arc<SignedState> {
        self.placement.state.current()
    }

    pub(super) fn control_nodes(&self) -> Vec<String> {
        self.placement.control.control_nodes().into_keys().collect()
    }

    /// Signs, commits and publishes the next state. The caller holds the roster's lock.
    pub(super) async fn publish_state(
        &self,
        roster: &MutexGuard<'_, Roster>,
    ) -> Result<(), CaServiceError> {
        self.publish_changes(roster, false).await
    }

    /// The same; with `is_start` only if the state differs from the last.
    pub(super) async fn publish_changes(
        &self,
        roster: &MutexGuard<'_, Roster>,
        is_start: bool,
    ) -> Result<(), CaServiceError> {
        self.is_unpublished.store(true, Ordering::Release);
        let signed = self.sign(roster, is_start).await?;
        if let Some(signed) = signed {
            let row = (STATE.to_owned(), Some(signed.bytes.clone()));
            self.rows.commit(vec![row]).await?;
            self.show(signed);
        } else {
            self.is_unpublished.store(false, Ordering::Release);
        }
        Ok(())
    }

    /// Publishes a committed state. It is in effect even if it cannot be written to the disk; that is repeated soon.
    fn show(&self, signed: SignedState) {
        let written = self.placement.state.publish(signed);
        let is_written = written.is_ok();
        let was_logged = self.is_unwritten.swap(!is_written, Ordering::AcqRel);
        if let Err(error) = written
            && !was_logged
        {
            let source = Error::source(&error).map(ToString::to_string);
            let source = source.as_deref();
            tracing::error!(%error, source, "the cluster's state could not be written to the disk; this will be retried");
        }
        self.is_unpublished.store(!is_written, Ordering::Release);
    }

    /// Signs the next state; with `is_start` only if it differs.
    async fn sign(
        &self,
        roster: &MutexGuard<'_, Roster>,
        is_start: bool,
    ) -> Result<Option<SignedState>, CaServiceError> {
        let last = self.published();
        let floor = *self.floor.lock().unwrap_or_else(PoisonError::into_inner);
        let is_confirmed = !is_start && self.confirm(roster).await?;
        let version = next_version(last.state.version.max(floor), is_confirmed);
        let has_group = is_confirmed && self.has_successors();
        let draft = NextState {
            cluster: self.placement.cluster.clone(),
            members: roster.names(false),
            removed: roster.names(true),
            // At a start members have not confirmed a state, and `maintain` names the nodes when they have.
            control: if is_start && !last.state.control.is_empty() {
                last.state.control.clone()
            } else {
                self.control_nodes()
            },
            version: if has_group {
                group_version(version)
            } else {
                version
            },
            unless: is_start.then_some(last),
        };
        self.work(move |folder, now| draft.sign(folder, now)).await
    }

    /// Sends the published state to every reachable member, and waits until each has it in force. The others learn of
    /// it by gossip.
    pub(crate) async fn push(&self) -> Propagation {
        let Some(mesh) = self.mesh() else {
            return Propagation::default();
        };
        let view = mesh.view().borrow().clone();
        let published = self.published();
        let others = view.members.iter().filter(|member| {
            !member.is_own && matches!(member.state, MemberState::Alive | MemberState::Suspect)
        });
        let calls = others.map(|member| {
            let (mesh, name, published) = (&mesh, Arc::clone(&member.name), &published);
            async move {
                let passed = pass(mesh, &name, published).await;
                (name.to_string(), passed.is_ok())
            }
        });
        let answers = join_all(calls).await;
        Propagation::of(mesh.name(), answers, self.roster().names(false))
    }
}

/// The contents of the next cluster state.
struct NextState {
    cluster: String,
    members: Vec<String>,
    removed: Vec<String>,
    control: Vec<String>,
    version: u64,
    /// The current state, if a new one is needed only when it differs.
    unless: Option<Arc<SignedState>>,
}

impl NextState {
    fn sign(
        self,
        folder: &CaFolder,
        now: SystemTime,
    ) -> Result<Option<SignedState>, CaServiceError> {
        let mut state = State {
            version: self.version,
            cluster: self.cluster,
            bundle: folder.bundle()?.encode(),
            members: self.members,
            removed: self.removed,
            former_access: Vec::new(),
            control: self.control,
        };
        if let Some(last) = self.unless {
            let next = std::mem::replace(&mut state.version, last.state.version);
            if state == last.state {
                return Ok(None);
            }
            state.version = next;
        }
        let bytes = state::signed_by(folder, &state)?;
        let held = state::own(&bytes, now).map_err(|_of_our_own_making| CaServiceError::State)?;
        Ok(Some(held))
    }
}
