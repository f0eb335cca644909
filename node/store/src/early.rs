//! Operations that are applied before their commit: see `uncommitted`.

use std::sync::Arc;

use caxton_actors::{
    envelope::Envelope,
    ports::{Acceptance, Early, LedgerError, Settlement},
};
use caxton_capabilities::{AgentId, MessageId};
use futures_util::future::BoxFuture;

use super::{
    handle::StoredLedger,
    ledger::written_bytes,
    queue::WAITING_MAX,
    store::SMALL_BYTES,
    tables::{agent_key, message_key},
    transaction::{Applied, Group},
    uncommitted::{EarlyTerms, Pending},
};

/// A larger operation is queued. It would be encoded twice if it does not fit into the open entry, and gains little.
const BYTES_MAX: usize = 256 << 10;

impl StoredLedger {
    fn apply_early<T>(
        &self,
        terms: EarlyTerms,
        work: impl FnOnce(&mut Group<'_>) -> Applied<Option<T>>,
    ) -> Option<Pending<T>> {
        let uncommitted = self.uncommitted().filter(|_| self.source.is_writable())?;
        let mut locked = uncommitted.lock();
        let applied = (self.source).select(|tables| locked.apply_early(tables, terms, work));
        applied.ok().flatten()
    }

    /// The writer is woken by the first poll of the commit. What its caller does until then can share the entry.
    fn awaited<T>(&self, pending: Pending<T>) -> Early<T> {
        let (ledger, entry) = (self.clone(), pending.entry);
        let committed = Box::pin(async move {
            if (ledger.uncommitted()).is_some_and(|uncommitted| uncommitted.request(entry)) {
                // If the queue is full, the writer is awake.
                drop(ledger.flush());
            }
            let committed = pending.committed.await;
            committed.unwrap_or_else(|_dropped| Err(ledger.source.ended()))
        });
        Early {
            result: pending.result,
            entry,
            committed,
        }
    }

    pub(super) fn accept_now(
        &self,
        agent: AgentId,
        envelope: &Arc<Envelope>,
    ) -> Option<Early<Acceptance>> {
        if envelope.content.len() > BYTES_MAX || self.uncommitted()?.has_queued_messages() {
            return None;
        }
        let new = self.sealed_message(agent, envelope).ok()?;
        let terms = EarlyTerms {
            bytes: SMALL_BYTES + new.envelope.len(),
            ..EarlyTerms::default()
        };
        // The first message with this id may not be committed yet, and its repetition must wait for that.
        let accept =
            |group: &mut Group<'_>| Ok(Some(group.accept(&new)?).filter(|it| !it.duplicate));
        Some(self.awaited(self.apply_early(terms, accept)?))
    }

    pub(super) fn settle_now(
        &self,
        settlement: &Settlement,
        follows: u64,
    ) -> Option<Early<Vec<Acceptance>>> {
        let sent = settlement.outgoing.iter().map(|(_, envelope)| envelope);
        let sent = sent.chain(settlement.replies.iter().map(|(_, reply)| reply));
        let sent: usize = sent.map(|envelope| envelope.content.len()).sum();
        if sent + written_bytes(&settlement.writes) > BYTES_MAX
            || self
                .uncommitted()?
                .has_queued_writes(&agent_key(settlement.agent))
        {
            return None;
        }
        let (bytes, row) = self.settlement_row(settlement.clone()).ok()?;
        let terms = EarlyTerms {
            bytes,
            follows,
            writer: (!row.writes.is_empty()).then_some(row.agent),
        };
        Some(self.awaited(self.apply_early(terms, |group| group.settle(&row).map(Some))?))
    }

    pub(super) fn forget_now(&self, requests: &[MessageId]) {
        let forget = |group: &mut Group<'_>| {
            for request in requests {
                group.forget_finished(&message_key(*request))?;
            }
            Ok(None::<()>)
        };
        // The next entry takes these changes along. Without one they expire like other requests.
        self.apply_early(EarlyTerms::default(), forget);
    }

    pub(super) fn confirm(
        &self,
        message: MessageId,
    ) -> BoxFuture<'static, Result<(), LedgerError>> {
        let id = message_key(message);
        if !(self.uncommitted()).is_some_and(|uncommitted| uncommitted.lock().is_in_doubt(&id)) {
            return Box::pin(std::future::ready(Ok(())));
        }
        self.submit(SMALL_BYTES, WAITING_MAX, move |group| {
            group.refuse_lost(&id)
        })
    }
}
