//! Publishes the cluster state: signs the next one, commits it, and sends it to the members.

use std::{
    error::Error,
    sync::{Arc, PoisonError, atomic::Ordering},
    time::SystemTime,
};

use caxton_mesh::membership::State as MemberState;
use futures_util::future::{BoxFuture, join_all};
use tokio::sync::MutexGuard;

use super::{
    Ca, CaServiceError,
    rows::{ACCESS, STATE},
};
use crate::{
    ca::CaFolder,
    cluster::{
        maintenance::ignores,
        roster::Roster,
        state::{self, CONTEXT, SignedState, State, group_version, next_version},
        state_transfer::pass,
    },
};

/// The members on which a change is in effect.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Propagation {
    /// Members that confirmed the change, this node first.
    pub effective_on: Vec<String>,
    /// Members that have not confirmed it, including those that are down.
    pub awaited: Vec<String>,
}

impl Propagation {
    /// Adds the members that could not be asked. They may still serve clients.
    fn with_absent(mut self, members: Vec<String>) -> Self {
        let is_absent =
            |name: &String| !self.effective_on.contains(name) && !self.awaited.contains(name);
        let absent: Vec<String> = members.into_iter().filter(is_absent).collect();
        self.awaited.extend(absent);
        self
    }
}

impl Ca {
    /// The last published cluster state.
    pub(crate) fn published(&self) -> Arc<SignedState> {
        self.placement.state.current()
    }

    pub(super) fn access(&self) -> Vec<u8> {
        let access = self.access.lock().unwrap_or_else(PoisonError::into_inner);
        access.clone()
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
        let signed = self.sign(roster, self.access(), is_start).await?;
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
        access: Vec<u8>,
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
            access,
            version: if has_group {
                group_version(version)
            } else {
                version
            },
            unless: is_start.then_some(last),
        };
        self.work(move |folder, now| draft.sign(folder, now)).await
    }

    /// Commits and publishes the access document together with the state that contains it. [`Ca::push`] speeds up its
    /// distribution.
    ///
    /// # Errors
    /// Nothing was changed, or the outcome is unknown: then this CA is closed, and the next one shows it.
    pub(crate) fn publish_access(
        &self,
        access: Vec<u8>,
    ) -> BoxFuture<'_, Result<(), CaServiceError>> {
        Box::pin(async move {
            let roster = self.roster.lock().await;
            let signed = self.sign(&roster, access.clone(), false).await?;
            let signed = signed.ok_or(CaServiceError::State)?;
            let rows = vec![
                (ACCESS.to_owned(), Some(access.clone())),
                (STATE.to_owned(), Some(signed.bytes.clone())),
            ];
            self.rows.commit(rows).await?;
            *self.access.lock().unwrap_or_else(PoisonError::into_inner) = access;
            self.show(signed);
            Ok(())
        })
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
            let is_ignored = ignores(&member.facts, published.rank);
            async move {
                let passed = pass(mesh, &name, published).await;
                (name.to_string(), passed.is_ok() && !is_ignored)
            }
        });
        let mut reached = Propagation::default();
        reached.effective_on.push(mesh.name().to_string());
        for (name, is_in_force) in join_all(calls).await {
            if is_in_force {
                reached.effective_on.push(name);
            } else {
                reached.awaited.push(name);
            }
        }
        reached.with_absent(self.roster().names(false))
    }
}

/// The contents of the next cluster state.
struct NextState {
    cluster: String,
    members: Vec<String>,
    removed: Vec<String>,
    access: Vec<u8>,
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
            access: self.access,
        };
        if let Some(last) = self.unless {
            let next = std::mem::replace(&mut state.version, last.state.version);
            if state == last.state {
                return Ok(None);
            }
            state.version = next;
        }
        let sign = |body: &[u8]| folder.sign_statement(CONTEXT, body).ok();
        let bytes = state::assemble(&state, sign).ok_or(CaServiceError::State)?;
        let held = state::own(&bytes, now).map_err(|_of_our_own_making| CaServiceError::State)?;
        Ok(Some(held))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_that_are_down_are_awaited() {
        let names = |all: &[&str]| {
            all.iter()
                .map(|name| (*name).to_owned())
                .collect::<Vec<_>>()
        };
        let reached = Propagation {
            effective_on: names(&["node-1"]),
            awaited: names(&["node-2"]),
        };
        let reached = reached.with_absent(names(&["node-1", "node-2", "node-3"]));
        assert_eq!(reached.effective_on, ["node-1"]);
        assert_eq!(reached.awaited, ["node-2", "node-3"]);
    }
}
