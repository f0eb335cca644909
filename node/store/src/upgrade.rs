//! The migrations of a ledger of Caxton 0.1. They are transactions, so that each replica gets them from its leader, and a crash
//! loses at most the current part. The module `upgrade` of `caxton_cluster` lists all migrations.

use std::ops::Bound;

use caxton_actors::{
    envelope::Envelope,
    ports::{
        LedgerError,
        remote::{OutboxId, is_former_outbox},
    },
};
use serde::{Deserialize, Serialize};

use super::{
    expiry::{BATCH_ROWS, is_settled_before},
    handle::StoredLedger,
    queue::WAITING_MAX,
    tables::{
        IdKey, MessageRow, agent_key, decode, encode, message_key, pending_key, split_pending_key,
    },
    transaction::{Applied, Group},
};

/// The row of `meta` with the [`Migration`].
const MIGRATION: &str = "queued";

/// Bytes of messages that one transaction moves into another outbox.
const PART_BYTES: usize = 4 << 20;

/// What a message counts besides its size, which limits their number to 4,096.
const ROW_BYTES: usize = 1_024;

/// Stores of format 5 have settled messages that are in no queue. They are appended once, a part with each group.
#[derive(Serialize, Deserialize)]
enum Migration {
    After { id: IdKey, before_sequence: u64 },
    Done,
}

impl Group<'_> {
    /// Queues some settled messages of format 5, as if they were settled now.
    pub(super) fn queue_former_settled(&mut self) -> Applied<()> {
        let (start, before_sequence) = match self.meta_row(MIGRATION)? {
            Some(Migration::Done) => return Ok(()),
            Some(Migration::After {
                id,
                before_sequence,
            }) => (Bound::Excluded(id), before_sequence),
            // A new ledger writes nothing until it is used.
            None if !self.changed && self.messages.len() == 0 => return Ok(()),
            None => (Bound::Unbounded, self.first_sequence),
        };
        let (mut ids, mut last, mut seen) = (Vec::new(), None, 0);
        for row in self
            .messages
            .range((start, Bound::Unbounded))?
            .take(BATCH_ROWS)
        {
            let (id, row) = row?;
            if is_settled_before(row.value(), before_sequence) {
                ids.push(id);
            }
            (last, seen) = (Some(id), seen + 1);
        }
        self.settled_now.extend(ids);
        let next = last.filter(|_| seen == BATCH_ROWS);
        let state = next.map_or(Migration::Done, |id| Migration::After {
            id,
            before_sequence,
        });
        self.put_meta(MIGRATION, &encode(&state)?)
    }

    /// Moves some messages from an outbox of Caxton 0.1 into those of their receivers. Returns whether none are left that can be read.
    fn upgrade_part(&mut self, former: &IdKey) -> Applied<bool> {
        self.refuse_on_full_disk()?;
        let (mut moving, mut bytes) = (Vec::new(), 0);
        for row in (self.pending).range(pending_key(former, 0)..=pending_key(former, u64::MAX))? {
            let (key, row) = row?;
            let envelope = decode::<Envelope>("pending", row.value()).ok();
            let Some((outbox, id)) = envelope
                .and_then(|envelope| Some((OutboxId::for_message(&envelope)?, envelope.id)))
            else {
                continue;
            };
            let (id, (_, sequence)) = (message_key(id), split_pending_key(&key));
            let attempts = match self.message(&id) {
                Ok(Some(MessageRow::Pending { attempts, .. })) => attempts,
                _ => 0,
            };
            let agent = agent_key(outbox.id);
            let state = encode(&MessageRow::Pending {
                agent,
                sequence,
                attempts,
            })?;
            bytes += ROW_BYTES + row.value().len();
            moving.push((
                key,
                pending_key(&agent, sequence),
                row.value().to_vec(),
                id,
                state,
            ));
            if bytes >= PART_BYTES {
                break;
            }
        }
        for (from, to, row, id, state) in moving {
            self.remove_pending(&from)?;
            self.put_pending(&to, &row)?;
            self.messages.insert(&id, &state)?;
            self.changed = true;
        }
        Ok(bytes < PART_BYTES)
    }
}

impl StoredLedger {
    pub(super) async fn upgrade_former_outboxes(self) -> Result<(), LedgerError> {
        for id in self.read(|reader| reader.scan_for_outboxes())? {
            let (former, mut is_done) = (agent_key(id), !is_former_outbox(id));
            while !is_done {
                let part = move |group: &mut Group<'_>| group.upgrade_part(&former);
                is_done = self.submit(PART_BYTES, WAITING_MAX, part).await?;
            }
        }
        Ok(())
    }
}
