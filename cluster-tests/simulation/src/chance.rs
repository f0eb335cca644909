//! The random numbers of a seed (SplitMix64).

use std::{cell::Cell, ops::RangeInclusive, time::Duration};

thread_local! {
    static STATE: Cell<u64> = const { Cell::new(0) };
}

pub(crate) fn begin(seed: u64) {
    STATE.set(seed);
    // Otherwise two seeds could give the same numbers, a few draws apart.
    STATE.set(next());
}

fn next() -> u64 {
    let state = STATE.get().wrapping_add(0x9e37_79b9_7f4a_7c15);
    STATE.set(state);
    let mixed = (state ^ (state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

pub fn fill(bytes: &mut [u8]) {
    for chunk in bytes.chunks_mut(8) {
        for (byte, random) in chunk.iter_mut().zip(next().to_le_bytes()) {
            *byte = random;
        }
    }
}

pub(crate) fn number(range: RangeInclusive<u64>) -> u64 {
    range.start() + next() % (range.end() - range.start() + 1)
}

pub(crate) fn count(range: RangeInclusive<usize>) -> usize {
    let number = number(*range.start() as u64..=*range.end() as u64);
    usize::try_from(number).expect("it is within a range of this type")
}

pub(crate) fn millis(range: RangeInclusive<u64>) -> Duration {
    Duration::from_millis(number(range))
}

/// True in so many of a hundred cases.
pub(crate) fn percent(cases: u64) -> bool {
    next() % 100 < cases
}

/// One of `all`, which MUST NOT be empty.
pub(crate) fn pick<T: Clone>(all: &[T]) -> T {
    let picked = all.get(count(0..=all.len() - 1));
    picked.expect("the index is in the slice").clone()
}
