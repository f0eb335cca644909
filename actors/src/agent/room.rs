//! An agent waits for room: in the queue of a receiver before a reaction, and in the storage of its tenant before a commit.
//! `gateway/pressure.rs` and `gateway/storage.rs` decide when it must.

use std::{sync::Arc, time::Duration};

use caxton_capabilities::TenantId;
use tokio::time::sleep;

use super::{actor::AgentState, core::Job};
use crate::{
    envelope::{Delivery, Step},
    gateway::{BusyWith, Fit, Gateway, Growth, Pause},
    own_keys::Writes,
    ports::{LedgerError, ProgramFailure, Reaction, StoredBytes, has_idempotency_key},
};

/// The first and the longest time after which a paused agent looks again. It doubles in between.
const LOOK_AFTER: (Duration, Duration) = (Duration::from_millis(2), Duration::from_millis(128));

/// The usual size of a stored message besides its content.
const MESSAGE_BYTES: u64 = StoredBytes::MESSAGE + 224;

fn written_bytes(writes: &Writes) -> u64 {
    let sizes = (writes.iter()).filter_map(|(key, value)| Some(key.len() + value.as_ref()?.len()));
    sizes.sum::<usize>() as u64
}

/// Checks that the state of a tenant stays within its quota with `writes`.
pub(crate) fn may_keep(
    gateway: &Gateway,
    tenant: &TenantId,
    writes: &Writes,
) -> Result<(), ProgramFailure> {
    let room = gateway.storage_room(tenant);
    let exceeded = room.quota_exceeded_by_state(written_bytes(writes));
    exceeded.map_or(Ok(()), |quota| {
        Err(ProgramFailure::storage_quota(tenant, quota))
    })
}

/// Whether a tenant uses less than half of its limit. Ended runs that are kept beyond their time must never keep new work out.
pub(super) fn has_room_for_history(gateway: &Gateway, tenant: &TenantId) -> bool {
    let room = gateway.storage_room(tenant);
    room.stored().total() < room.limit() / 2
}

/// The result of holding a reaction against the storage of its tenant.
pub(super) enum StorageVerdict {
    Commit,
    /// It is discarded, and repeated when this growth fits.
    Wait(Growth, BusyWith),
    Fail(ProgramFailure),
}

impl AgentState {
    /// Waits while `must_wait`. Returns `false` if the agent is to stop before that.
    ///
    /// # Cancel safety
    /// Safe: the function only waits.
    async fn wait_for_room(&mut self, pause: Pause, must_wait: impl Fn() -> bool) -> bool {
        let (port, mut wait) = (Arc::clone(&self.arguments.port), LOOK_AFTER.0);
        let _shown = port.show_paused(pause);
        // Its receivers may need the permit.
        if port.entity.is_some() {
            self.end_instances();
        }
        while must_wait() {
            if self.is_ending() {
                // No later message may overtake this one.
                self.has_left_call = true;
                return false;
            }
            sleep(wait).await;
            wait = LOOK_AFTER.1.min(wait * 2);
        }
        true
    }

    /// Waits until the agent is not too far ahead of its receivers. Returns `false` if it is to stop before that.
    pub(super) async fn wait_for_receivers(&mut self, job: &Job) -> bool {
        let (gateway, port) = (
            self.arguments.gateway.clone(),
            Arc::clone(&self.arguments.port),
        );
        if !job.envelope.callers.is_empty() {
            port.pressure.set_called(true);
        }
        let has_room = !gateway.must_pause(&port)
            || self
                .wait_for_room(Pause::Backlog, || gateway.must_pause(&port))
                .await;
        port.pressure.resume();
        has_room
    }

    /// Waits until the tenant has room for a reaction that was discarded. Returns `false` if the agent is to stop before that.
    pub(super) async fn wait_for_storage(
        &mut self,
        job: &Job,
        growth: Growth,
        limit: BusyWith,
    ) -> bool {
        let (gateway, port) = (
            self.arguments.gateway.clone(),
            Arc::clone(&self.arguments.port),
        );
        // Their memory has the effects of that reaction.
        self.end_instances();
        let (kind, reason) = ("storage", limit.as_str().to_owned());
        port.status.set_error(&format!("{kind}: {reason}"));
        gateway.record(
            &job.envelope,
            Step::Failed {
                kind,
                reason,
                retry: true,
            },
        );
        let is_full = || {
            matches!(
                gateway.storage_room(&port.address.tenant).fit(growth),
                Fit::Later(_)
            )
        };
        self.wait_for_room(Pause::Storage, is_full).await
    }

    /// Decides whether the tenant has room for a reaction to `job`.
    pub(super) async fn check_storage(
        &mut self,
        job: &Job,
        reaction: &Reaction,
    ) -> Result<StorageVerdict, LedgerError> {
        let mut growth = self.growth_of(job, reaction);
        if growth.state == 0 && growth.messages <= 0 {
            return Ok(StorageVerdict::Commit);
        }
        self.count_uncommitted(growth).await?;
        let port = &self.arguments.port;
        let (tenant, ledger) = (&port.address.tenant, port.home.ledger());
        let room = self.arguments.gateway.storage_room(tenant);
        // Only near a limit is it worth reading the values that the reaction replaces.
        if room.fit(growth) != Fit::Now {
            for key in reaction.writes.keys() {
                let replaced = ledger.kv_get(port.id, key)?;
                let bytes = replaced.map_or(0, |value| key.len() + value.len());
                growth.state = growth.state.saturating_sub_unsigned(bytes as u64);
            }
        }
        Ok(match room.fit(growth) {
            Fit::Now => StorageVerdict::Commit,
            Fit::Later(limit) if job.sequence.is_some() => StorageVerdict::Wait(growth, limit),
            // Its sender was promised one attempt, and may wait for the answer.
            Fit::Later(limit) => {
                let reason = format!("`{}` cannot store more: {}", port.address, limit.as_str());
                StorageVerdict::Fail(ProgramFailure::lasting("quota", reason))
            }
            Fit::Never(quota) => StorageVerdict::Fail(ProgramFailure::storage_quota(tenant, quota)),
        })
    }

    /// The total has only committed reactions. So near the limit an agent waits for its own, instead of running ahead of them.
    async fn count_uncommitted(&mut self, growth: Growth) -> Result<(), LedgerError> {
        let (gateway, port) = (&self.arguments.gateway, &self.arguments.port);
        let bytes = u64::try_from(growth.state.saturating_add(growth.messages)).unwrap_or(0);
        let with_earlier = self.uncommitted_bytes.saturating_add(bytes);
        let fits = || {
            let room = gateway.storage_room(&port.address.tenant);
            room.admit_new(with_earlier).is_ok()
        };
        self.uncommitted_bytes = if !port.commits.are_done() && fits() {
            with_earlier
        } else {
            port.commits.done().await?;
            bytes
        };
        Ok(())
    }

    /// What a reaction stores, less the message that it ends.
    fn growth_of(&self, job: &Job, reaction: &Reaction) -> Growth {
        let handled = &job.envelope;
        let size = |content: &[u8]| MESSAGE_BYTES + content.len() as u64;
        let timers = (reaction.timers.iter())
            .filter_map(|(name, new)| Some(name.len() + new.as_ref()?.content.len()));
        let state = written_bytes(&reaction.writes)
            + (timers.sum::<usize>() + self.new_record_bytes()) as u64;
        let stored = reaction
            .sent
            .iter()
            .filter(|sent| match sent.receiver.as_agent() {
                Some(_) => sent.delivery.unwrap_or(handled.delivery) == Delivery::AtLeastOnce,
                None => sent.receiver == handled.sender && has_idempotency_key(handled.id),
            });
        let sent: u64 = stored.map(|sent| size(&sent.content)).sum();
        let ended = job.sequence.map_or(0, |_| size(&handled.content));
        Growth {
            state: state.cast_signed(),
            messages: sent.cast_signed() - ended.cast_signed(),
        }
    }
}
