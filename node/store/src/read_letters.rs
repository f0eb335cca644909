//! Reads and searches dead letters.

use std::ops::Bound;

use caxton_actors::ports::DeadLetter;
use caxton_capabilities::MessageId;
use uuid::Uuid;

use super::{
    dead_letters::{DeadLetterCursor, DeadLetterFilter, DeadLetterScan, FoundLetter, ScanCursor},
    read::{ReadError, Reader},
    recent::Order,
    tables::{MessageRow, dead_key, decode, message_key, split_dead_key},
};

/// Most dead letters that one search examines: about 20 ms with small messages.
const SCAN_ROWS_MAX: usize = 10_000;
/// Bytes of dead letters after which a search stops; it reads the messages, too.
const SCAN_BYTES_MAX: usize = 64 << 20;

impl Reader<'_> {
    /// Dead letters, the newest first.
    pub(super) fn dead_letters(
        &self,
        filter: &DeadLetterFilter,
        after: Option<DeadLetterCursor>,
        limit: usize,
    ) -> Result<Vec<DeadLetter>, ReadError> {
        let end = after.map(|place| dead_key(place.at_ms, &message_key(place.message)));
        let keys = (
            Bound::Unbounded,
            end.map_or(Bound::Unbounded, Bound::Excluded),
        );
        let letters =
            self.select(|tables| tables.dead.excerpt(keys, Order::Descending, usize::MAX))?;
        let since_ms = filter.since_ms.unwrap_or(0);
        let mut found = Vec::new();
        for row in letters.rows()? {
            if found.len() >= limit {
                break;
            }
            let letter: DeadLetter = decode("dead-letters", row?.1.value())?;
            if letter.at_ms < since_ms {
                break;
            }
            if filter.admits(&letter) {
                found.push(letter);
            }
        }
        Ok(found)
    }

    /// The dead letters of the first millisecond from `since_ms` on that has any, in the order in which they were stored.
    pub(super) fn next_letters(
        &self,
        since_ms: u64,
    ) -> Result<Vec<(ScanCursor, MessageId)>, ReadError> {
        let excerpt =
            |keys, limit| self.select(|tables| tables.dead.excerpt(keys, Order::Ascending, limit));
        let first = excerpt(
            (
                Bound::Included(dead_key(since_ms, &[0; 16])),
                Bound::Unbounded,
            ),
            1,
        )?;
        let Some((first, _)) = first.rows()?.next().transpose()? else {
            return Ok(Vec::new());
        };
        let (at_ms, mut found) = (split_dead_key(&first).0, Vec::new());
        let keys = (
            Bound::Included(first),
            Bound::Included(dead_key(at_ms, &[0xff; 16])),
        );
        for row in excerpt(keys, usize::MAX)?.rows()? {
            let id = MessageId::from_uuid(Uuid::from_bytes(split_dead_key(&row?.0).1));
            let sequence = self.message(id)?.map_or(0, MessageRow::sequence);
            found.push((ScanCursor { at_ms, sequence }, id));
        }
        if found.is_empty() {
            // They were deleted meanwhile.
            return self.next_letters(at_ms);
        }
        found.sort_unstable();
        Ok(found)
    }

    /// Searches dead letters from the oldest to the newest, starting behind `after`: at most `limit` letters, and a
    /// bounded part of the table.
    pub(super) fn scan_dead_letters(
        &self,
        filter: &DeadLetterFilter,
        after: Option<ScanCursor>,
        limit: usize,
    ) -> Result<DeadLetterScan, ReadError> {
        let mut since_ms = Some(
            filter
                .since_ms
                .max(after.map(|after| after.at_ms))
                .unwrap_or(0),
        );
        let (mut scan, mut rows, mut bytes) = (DeadLetterScan::default(), 0, 0);
        while let Some(from_ms) = since_ms {
            let letters = self.next_letters(from_ms)?;
            let at_ms = letters.first().map(|(place, _)| place.at_ms);
            let Some(at_ms) =
                at_ms.filter(|at_ms| filter.until_ms.is_none_or(|until| *at_ms <= until))
            else {
                break;
            };
            for (place, id) in letters
                .into_iter()
                .filter(|(place, _)| Some(*place) > after)
            {
                let Some(letter) = self.dead_letter(id)? else {
                    continue;
                };
                (rows, bytes) = (rows + 1, bytes + letter.envelope.content.len());
                if filter.admits(&letter) {
                    scan.found.push(FoundLetter {
                        message: id,
                        receiver: letter.envelope.receiver.as_agent().cloned(),
                        at_ms: letter.at_ms,
                    });
                }
                if scan.found.len() >= limit || rows >= SCAN_ROWS_MAX || bytes >= SCAN_BYTES_MAX {
                    scan.next = Some(place);
                    return Ok(scan);
                }
            }
            since_ms = at_ms.checked_add(1);
        }
        Ok(scan)
    }

    /// The dead letter of a message.
    pub(super) fn dead_letter(&self, id: MessageId) -> Result<Option<DeadLetter>, ReadError> {
        let Some(MessageRow::Dead { at_ms, .. }) = self.message(id)? else {
            return Ok(None);
        };
        let key = dead_key(at_ms, &message_key(id));
        let found = self.select(|tables| tables.dead.lookup(key))?;
        let letter = found.row()?.map(|row| decode("dead-letters", row.value()));
        Ok(letter.transpose()?)
    }
}
