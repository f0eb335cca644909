//! Segments for the next batches: a spare one is created before it is needed, so that callers need not wait for it, and so
//! that a full disk does not stop the log at once.

use std::{io, sync::Arc};

use caxton_files::full_disk::is_full;

use super::Disk;

/// Size of the first segment after a start: 1 MiB, which is quickly filled with zeroes. Tests fill small segments sooner.
const BYTES_MIN: u64 = if cfg!(test) { 16 << 10 } else { 1 << 20 };
/// Each further segment is twice as large, up to this size.
const BYTES_MAX: u64 = 64 << 20;
/// A segment is made larger than needed only if this many of its size fit beside the reserve: the rest is for saving its entries,
/// and for the other files of the node.
const FITTING_MIN: u64 = 4;

/// Creates segments. Their numbers grow, so the segment with the highest number is the newest.
pub(super) struct Spares {
    disk: Arc<dyn Disk>,
    /// The number of the next segment.
    next: u64,
    /// The preferred size of the next segment.
    size: u64,
    /// The number and size of a segment that is ready.
    ready: Option<(u64, u64)>,
}

impl Spares {
    pub(super) fn new(disk: Arc<dyn Disk>, next: u64) -> Self {
        Self {
            disk,
            next,
            size: BYTES_MIN,
            ready: None,
        }
    }

    /// The number and size of an empty segment for a first batch of `bytes`.
    pub(super) fn take(&mut self, bytes: u64) -> io::Result<(u64, u64)> {
        let (number, size) = match self.ready.take() {
            Some(ready) if ready.1 >= bytes => ready,
            unfit => {
                if let Some((number, _)) = unfit {
                    // If this fails, the next start deletes it.
                    let _gone = self.disk.remove(number);
                }
                self.create(bytes)?
            }
        };
        self.size = size.saturating_mul(2).clamp(BYTES_MIN, BYTES_MAX);
        Ok((number, size))
    }

    /// Creates the spare segment, unless it is ready.
    pub(super) fn prepare(&mut self) -> io::Result<()> {
        if self.ready.is_none() {
            self.ready = Some(self.create(0)?);
        }
        Ok(())
    }

    /// Creates a segment of at least `bytes`; on a nearly full disk it is small.
    fn create(&mut self, bytes: u64) -> io::Result<(u64, u64)> {
        let needed = bytes.max(1).next_multiple_of(BYTES_MIN);
        let mut size = needed.max(self.size);
        while size > needed && !self.disk.has_room(size.saturating_mul(FITTING_MIN)) {
            size = needed.max(size / 2 / BYTES_MIN * BYTES_MIN);
        }
        let mut created = self.disk.create(self.next, size);
        if created.as_ref().is_err_and(is_full) && needed < size {
            size = needed;
            created = self.disk.create(self.next, size);
        }
        created?;
        let number = self.next;
        self.next = number.saturating_add(1);
        Ok((number, size))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A disk with this much room, on which segments take none.
    struct Room(u64);

    impl Disk for Room {
        fn has_room(&self, bytes: u64) -> bool {
            bytes <= self.0
        }
        fn segments(&self) -> io::Result<Vec<u64>> {
            Ok(Vec::new())
        }
        fn read(&self, _segment: u64) -> io::Result<Vec<u8>> {
            Ok(Vec::new())
        }
        fn create(&self, _segment: u64, _bytes: u64) -> io::Result<()> {
            Ok(())
        }
        fn write(&self, _segment: u64, _offset: u64, _bytes: &[u8]) -> io::Result<()> {
            Ok(())
        }
        fn flush(&self, _segment: u64) -> io::Result<()> {
            Ok(())
        }
        fn remove(&self, _segment: u64) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn segments_do_not_grow_into_the_reserve() {
        for (room, expected) in [
            (99, [1, 2, 4, 8, 16, 9]),
            (16, [1, 2, 4, 4, 4, 9]),
            (0, [1, 1, 1, 1, 1, 9]),
        ] {
            let mut spares = Spares::new(Arc::new(Room(room * BYTES_MIN)), 1);
            let mut sizes = [1; 5].map(|bytes| spares.take(bytes).unwrap().1).to_vec();
            spares.size = BYTES_MIN;
            sizes.push(spares.take(9 * BYTES_MIN).unwrap().1);
            assert_eq!(sizes, expected.map(|units| units * BYTES_MIN));
        }
    }
}
