//! The lines that exporters still need. Retention leaves them whole.

use std::sync::{
    Arc, Mutex, PoisonError, Weak,
    atomic::{AtomicU64, Ordering},
};

/// Keeps the lines from a position on, at first all, for as long as it exists.
#[derive(Clone, Debug, Default)]
pub struct Hold(Arc<AtomicU64>);

impl Hold {
    /// The target has the lines before `position`.
    pub fn release_before(&self, position: u64) {
        self.0.store(position, Ordering::Relaxed);
    }

    /// The first line that the target does not have.
    pub fn position(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

#[derive(Debug, Default)]
pub(super) struct Holds(Mutex<Vec<Weak<AtomicU64>>>);

impl Holds {
    pub(super) fn add(&self) -> Hold {
        let hold = Hold::default();
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.push(Arc::downgrade(&hold.0));
        hold
    }

    /// The first line that some exporter needs.
    pub(super) fn first(&self) -> u64 {
        let all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let held = all.iter().filter_map(Weak::upgrade).map(Hold);
        held.map(|hold| hold.position()).min().unwrap_or(u64::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slowest_exporter_decides_what_is_kept() {
        let holds = Holds::default();
        assert_eq!(holds.first(), u64::MAX);
        let (file, mirror) = (holds.add(), holds.add());
        file.release_before(90);
        assert_eq!(holds.first(), 0);
        mirror.release_before(40);
        assert_eq!(holds.first(), 40);
        drop(mirror);
        assert_eq!(holds.first(), 90);
    }
}
