//! The deleted agents and entities whose traces and logs are not erased yet.
//!
//! The entry that deletes one also writes a row `erasure/TIME/KEY` of `meta`. So every kind of deletion has one, and the next start or
//! the next leader finds it after a crash. The node removes the row when it has erased its own records and the other nodes can follow.

use std::time::UNIX_EPOCH;

use caxton_actors::ports::{EntityRef, LedgerError};
use futures_util::future::BoxFuture;

use super::{
    entities::under,
    handle::StoredLedger,
    history::Erasure,
    queue::WAITING_MAX,
    recent::Order,
    store::SMALL_BYTES,
    tables::{IdKey, agent_of, decode, encode},
    transaction::{Applied, Group},
};

const ERASURES: &str = "erasure/";

/// Some of the erasures that wait in a ledger, the oldest first.
#[derive(Debug, Default)]
pub struct DueErasures {
    /// Those whose rows can be read.
    pub erasures: Vec<Erasure>,
    rows: Vec<String>,
}

impl DueErasures {
    /// Whether the ledger has none.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }
}

/// The name and the content of a row that is not written yet.
pub(super) struct ErasureRow(String, Vec<u8>);

impl StoredLedger {
    /// Up to `limit` erasures that wait.
    ///
    /// # Errors
    /// The store cannot be read.
    pub fn due_erasures(&self, limit: usize) -> Result<DueErasures, LedgerError> {
        self.read(|reader| {
            let found = reader
                .select(|tables| (tables.meta).excerpt(under(ERASURES), Order::Ascending, limit))?;
            let mut due = DueErasures::default();
            for row in found.rows()?.take(limit) {
                let (name, row) = row?;
                // A damaged row is removed with the others, so that it does not block them.
                due.erasures
                    .extend(decode::<Erasure>("meta", row.value()).ok());
                due.rows.push(name);
            }
            Ok(due)
        })
    }

    /// Removes erasures that were carried out.
    pub fn finish_erasures(&self, due: DueErasures) -> BoxFuture<'static, Result<(), LedgerError>> {
        let bytes = SMALL_BYTES + due.rows.iter().map(String::len).sum::<usize>();
        self.submit(bytes, WAITING_MAX, move |group| {
            for name in &due.rows {
                group.changed |= group.meta.remove(name)?.is_some();
            }
            Ok(())
        })
    }
}

impl Group<'_> {
    /// The row for the deletion of an agent, or of an entity of a shard. A shard itself needs none, because the row of its agent covers
    /// it. A damaged record has no address, and must not prevent its deletion.
    pub(super) fn erasure_row(
        &self,
        unit: &IdKey,
        entity: Option<&EntityRef>,
    ) -> Applied<Option<ErasureRow>> {
        let Some(record) = self.record_of(unit)? else {
            return Ok(None);
        };
        let (address, key) = match entity {
            Some(entity) => (record.address.with_entity(entity.id.clone()), entity.key()),
            None if record.address.shard.is_some() => return Ok(None),
            None => (record.address.clone(), agent_of(unit)),
        };
        let since = self.clock.now().duration_since(UNIX_EPOCH);
        let at_us = u64::try_from(since.unwrap_or_default().as_micros()).unwrap_or(u64::MAX);
        let name = format!("{ERASURES}{at_us:016x}/{}", key.uuid());
        let erasure = Erasure::new(address, record.agent_id(), at_us);
        Ok(Some(ErasureRow(name, encode(&erasure)?)))
    }

    pub(super) fn put_erasure(&mut self, row: Option<ErasureRow>) -> Applied<()> {
        row.map_or(Ok(()), |ErasureRow(name, row)| self.put_meta(&name, &row))
    }
}
