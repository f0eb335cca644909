//! Keeps the latest ended runs of an agent or entity. The end of a run passes the oldest ones on to [`expiry`].

use caxton_capabilities::MessageId;
use serde::{Deserialize, Serialize};

use super::{RunDetails, RunRecord, expiry, record::details_key};
use crate::{
    own_keys::{OwnKeys, RUNS, Writes, encoded},
    ports::LedgerError,
};

const RUNS_MAX: u64 = 1_000;
/// Their steps, results and parts, besides those of the latest: half of what the restore of one entity may have.
const BYTES_MAX: usize = 8 << 20;

/// The numbers of the kept runs, and their size.
#[derive(Default, Serialize, Deserialize)]
struct Queue {
    first: u64,
    next: u64,
    bytes: usize,
}

#[derive(Serialize, Deserialize)]
struct KeptRun {
    id: MessageId,
    ended_ms: Option<u64>,
    bytes: usize,
}

/// Stores the details of an ended run. Unless its tenant `has_room`, it is the only one that is kept beyond its time.
pub(crate) fn keep(
    keys: OwnKeys<'_>,
    record: &RunRecord,
    details: &RunDetails,
    parts_bytes: usize,
    has_room: bool,
    writes: &mut Writes,
) -> Result<(), LedgerError> {
    let (queue_key, key) = ([RUNS, "ended"].concat(), |number: u64| {
        format!("{RUNS}ended/{number:012x}")
    });
    let mut queue: Queue = keys.get(&queue_key)?.unwrap_or_default();
    while queue.first < queue.next
        && (!has_room || queue.next - queue.first >= RUNS_MAX || queue.bytes > BYTES_MAX)
    {
        if let Some(oldest) = keys.get::<KeptRun>(&key(queue.first))? {
            queue.bytes = queue.bytes.saturating_sub(oldest.bytes);
            // After a replay the record is that of a later run.
            let stored = RunRecord::load(keys, oldest.id)?;
            if let Some(stored) =
                stored.filter(|stored| stored.ended_ms == oldest.ended_ms && stored.id != record.id)
            {
                let now_ms = record.ended_ms.unwrap_or_default();
                expiry::delete_when_due(keys, (&stored, oldest.bytes), now_ms, writes)?;
            }
        }
        writes.insert(key(queue.first), None);
        queue.first += 1;
    }
    let details = encoded(details);
    let bytes = parts_bytes + details.as_ref().map_or(0, Vec::len);
    writes.insert(details_key(record.id), details);
    writes.insert(
        key(queue.next),
        encoded(&KeptRun {
            id: record.id,
            ended_ms: record.ended_ms,
            bytes,
        }),
    );
    (queue.next, queue.bytes) = (queue.next + 1, queue.bytes + bytes);
    writes.insert(queue_key, encoded(&queue));
    Ok(())
}
