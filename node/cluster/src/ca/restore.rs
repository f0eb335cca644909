//! Handles a control group that was restored from a backup: members have a later state, which the CA merges before it
//! continues. While a majority of the group keeps its data, the CA has every committed change, and no member has a later
//! state.
//!
//! While members confirm the states of the CA, nothing is stored here. Otherwise the last confirmed state is, so that the
//! changes of both sides can be told apart.

use std::{
    collections::BTreeSet,
    sync::{Arc, PoisonError},
    time::SystemTime,
};

use caxton_audit::{Ending, EventType};
use tokio::sync::MutexGuard;

use super::{
    Ca, CaServiceError, VOTERS, node_named,
    rows::{AGREED, STATE},
};
use crate::{
    maintenance::STATE_FACT,
    roster::{Departure, Names, Roster},
    state::{self, Offered, SignedState, StateError, has_control_group, is_provisional},
};

impl Ca {
    /// Accepts a state from a member. Returns false if it is not in force here: either this node's state lacks something in it,
    /// which is merged within a second, or an old copy of a node signed it.
    ///
    /// # Errors
    /// The state is not signed by an authority of this cluster.
    pub(crate) fn offer(&self, bytes: &[u8], now: SystemTime) -> Result<bool, StateError> {
        let published = self.published();
        let state = published.verified(bytes, now)?;
        let is_behind = published.is_behind(&state, now);
        if is_behind {
            let mut offered = self.offered.lock().unwrap_or_else(PoisonError::into_inner);
            *offered = Some(bytes.to_vec());
        }
        Ok(!is_behind && !published.voids(&state))
    }

    /// Takes the state that is waiting to be merged.
    pub(crate) fn take_offered(&self) -> Option<Vec<u8>> {
        let mut offered = self.offered.lock().unwrap_or_else(PoisonError::into_inner);
        offered.take()
    }

    /// Whether at least half of the other members are connected and have no later state.
    fn is_confirmed(&self, roster: &Roster) -> bool {
        let Some(mesh) = self.mesh() else {
            return false;
        };
        let (published, view) = (self.published(), mesh.view().borrow().clone());
        let others = roster.names(false).len().saturating_sub(1);
        let connected = view
            .members
            .iter()
            .filter(|member| !member.is_own && member.is_connected);
        let agreeing = connected
            .filter_map(|member| member.facts.get(STATE_FACT))
            .filter(|mark| {
                **mark == published.mark() || mark.parse().is_ok_and(|rank| published.rank > rank)
            })
            .count();
        others > 0 && agreeing * 2 >= others
    }

    /// Whether members have confirmed a provisional state of this node, or the first one since other nodes can continue the
    /// CA. It is then signed again, with a rank that no restored copy of this node reaches.
    pub(super) fn is_newly_confirmed(&self, roster: &Roster) -> bool {
        let version = self.published().state.version;
        let is_first = self.has_successors() && !has_control_group(version);
        (is_first || is_provisional(version)) && self.is_confirmed(roster)
    }

    /// Whether other nodes can lead the control group. One of two members only has a copy.
    pub(super) fn has_successors(&self) -> bool {
        self.placement.control.list(VOTERS).len() > 2
    }

    /// Returns whether the next state is confirmed, and stores the last confirmed one if it is not.
    pub(super) async fn confirm(
        &self,
        roster: &MutexGuard<'_, Roster>,
    ) -> Result<bool, CaServiceError> {
        let is_confirmed = self.is_confirmed(roster);
        let has_agreed = self.agreed().is_some();
        if is_confirmed == has_agreed {
            self.set_agreed((!is_confirmed).then(|| self.published()))
                .await?;
        }
        Ok(is_confirmed)
    }

    /// The last state that members had confirmed, if newer ones are not confirmed.
    pub(crate) fn agreed(&self) -> Option<Arc<SignedState>> {
        let agreed = self.agreed.lock().unwrap_or_else(PoisonError::into_inner);
        agreed.clone()
    }

    async fn set_agreed(&self, agreed: Option<Arc<SignedState>>) -> Result<(), CaServiceError> {
        let bytes = agreed.as_ref().map(|held| held.bytes.clone());
        self.rows.commit(vec![(AGREED.to_owned(), bytes)]).await?;
        *self.agreed.lock().unwrap_or_else(PoisonError::into_inner) = agreed;
        Ok(())
    }

    /// Merges a later state that this node has received from other members, before this CA signs its first state.
    pub(super) async fn recover(&self, is_first: bool) -> Result<(), CaServiceError> {
        let now = self.placement.environment.now();
        if let Some(bytes) = self.rows.read(AGREED)
            && let Ok(held) = state::own(&bytes, now)
        {
            *self.agreed.lock().unwrap_or_else(PoisonError::into_inner) = Some(Arc::new(held));
        }
        let published = self.published();
        // The control group may have been restored without the rest of this node's data folder, or the other way round.
        let own = Offered::from(&*published);
        let committed = self.rows.read(STATE);
        if is_first || committed.is_none_or(|committed| *committed != *published.bytes) {
            let mut roster = self.roster.lock().await;
            let revoked = self
                .adopt_lists(&mut roster, &own, &own.state.removed)
                .await?;
            drop(roster);
            let roster = self.roster();
            let mut names = own.state.members.iter().chain(&own.state.removed);
            if !revoked.is_empty() || names.any(|name| !roster.names.contains_key(name)) {
                self.adopt(&own).await?;
            }
        }
        self.apply_offline_revocations().await
    }

    /// Locks out the members that were revoked in the folder while no CA ran: by `security revoke --dir`, or by `own_lists`.
    ///
    /// INVARIANT: a lock-out is committed before the state with its revocation, so the roster has those of the committed state.
    /// The published state does not show that: `own_lists` signs one without the roster.
    async fn apply_offline_revocations(&self) -> Result<(), CaServiceError> {
        let mut roster = self.roster.lock().await;
        let Some(bytes) = self.rows.read(STATE) else {
            return Ok(());
        };
        let now = self.placement.environment.now();
        let committed = state::own(&bytes, now).map_err(|_damaged| CaServiceError::State)?;
        let mut revoked = self
            .work(move |folder, _| Ok(folder.members_revoked_since(&committed.bundle)))
            .await?;
        revoked.retain(|name| *name != self.placement.node && roster.is_trusted(name));
        self.lock_out_revoked(&mut roster, &revoked, &[]).await
    }

    /// Merges the later state of the members, and publishes the result.
    pub(crate) async fn merge(&self, offered: &Offered) -> Result<(), CaServiceError> {
        self.adopt(offered).await?;
        self.publish_state(&self.roster.lock().await).await
    }

    /// Merges the revocation lists. Locks out and returns the members that they revoke, and removes those of them that are in
    /// `removed`.
    ///
    /// SECURITY: the roster is committed first. Once the lists are merged, a repetition no longer finds these members, and they
    /// would get new certificates for their keys. One commit for both is not enough: the folder is written before the commit,
    /// and a single voter keeps the changes in its folder when it starts.
    async fn adopt_lists(
        &self,
        roster: &mut MutexGuard<'_, Roster>,
        offered: &Offered,
        removed: &[String],
    ) -> Result<BTreeSet<String>, CaServiceError> {
        let lists = offered.bundle.clone();
        let expected = self
            .work(move |folder, now| Ok(folder.members_revoked_by(&lists, now)))
            .await?;
        self.lock_out_revoked(roster, &expected, removed).await?;
        let lists = offered.bundle.clone();
        let revoked = self
            .work(move |folder, now| Ok(folder.adopt(&lists, now)?))
            .await?;
        // The merge may also have added the lists of other issuers.
        self.lock_out_revoked(roster, &revoked, removed).await?;
        Ok(revoked)
    }

    /// Locks out these members, and revokes older join tokens, with which they could return.
    async fn lock_out_revoked(
        &self,
        roster: &mut MutexGuard<'_, Roster>,
        revoked: &BTreeSet<String>,
        removed: &[String],
    ) -> Result<(), CaServiceError> {
        if revoked.is_empty() {
            return Ok(());
        }
        let mut next = Roster::clone(roster);
        for name in revoked {
            next.lock_out(name);
            if removed.contains(name) {
                next.remove(self.now_ms(), name, Departure::Removed);
            }
        }
        next.tokens
            .retain(|_, token| token.created_ms >= self.started_ms);
        self.replace_roster(roster, next).await
    }

    /// Merges members, removals and revocations that this node has lost.
    async fn adopt(&self, offered: &Offered) -> Result<(), CaServiceError> {
        let mut roster = self.roster.lock().await;
        let revoked = self.adopt_lists(&mut roster, offered, &[]).await?;
        let agreed = self.agreed().unwrap_or_else(|| self.published());
        let now = self.now_ms();
        let lifetime = u64::try_from(self.placement.lifetime.as_millis()).unwrap_or(u64::MAX);
        let mut next = roster.clone();
        next.merge(
            now,
            now.saturating_add(lifetime),
            Names {
                members: &offered.state.members,
                removed: &offered.state.removed,
            },
            Names {
                members: &agreed.state.members,
                removed: &agreed.state.removed,
            },
        );
        next.tokens
            .retain(|_, token| token.created_ms >= self.started_ms);
        for name in &revoked {
            next.lock_out(name);
        }
        self.replace_roster(&mut roster, next).await?;
        {
            let mut floor = self.floor.lock().unwrap_or_else(PoisonError::into_inner);
            *floor = offered.state.version.max(*floor);
        }
        let kind = EventType::CertificateRevoked;
        let event = self
            .placement
            .audit
            .event(kind, "merge", &node_named(&self.placement.node));
        let words =
            "restored from a backup: merged the state of the members, revoked older join tokens";
        self.placement
            .audit
            .append(event.ended(Ending::Success, words));
        tracing::warn!(
            version = offered.state.version,
            "the cluster was restored from a backup: the later state that members hold is merged, and older join tokens are revoked"
        );
        Ok(())
    }

    /// Records the certificate of a connected member, in case the backup did not have it.
    pub(super) async fn note_shown(&self, member: &str) -> Result<(), CaServiceError> {
        let chain = self.mesh().and_then(|mesh| mesh.chain_of(member));
        let Some(leaf) = chain.and_then(|chain| chain.into_iter().next()) else {
            return Ok(());
        };
        self.work(move |folder, now| Ok(folder.note(&leaf, now)?))
            .await
    }
}

#[cfg(test)]
pub(super) mod tests;
