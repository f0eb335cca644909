//! The first part of each recent stream to an operator. It stands for the whole stream in the trace.
//!
//! Parts for agents are not streams in this sense: each of them causes a reaction, which its row shows.

use std::{
    collections::HashMap,
    hash::BuildHasher as _,
    mem,
    sync::{Mutex, PoisonError},
};

use caxton_capabilities::{MessageId, Principal};
use foldhash::fast::RandomState;

use crate::envelope::{Envelope, Step};

/// Streams in one generation; both take about 800 KiB. A stream that is silent while so many others send may get a second row.
const STREAMS_MAX: usize = 8_192;

/// First parts, by the hash of their stream.
#[derive(Default)]
struct Generations {
    current: HashMap<u64, MessageId, RandomState>,
    previous: HashMap<u64, MessageId, RandomState>,
}

#[derive(Default)]
pub(super) struct TracedStreams {
    hasher: RandomState,
    generations: Mutex<Generations>,
}

impl TracedStreams {
    /// Whether the trace omits this step of a part. It keeps the parts that a reaction could not send.
    pub(super) fn omits(&self, part: &Envelope, step: &Step) -> bool {
        if !matches!(part.receiver, Principal::Operator(_)) || matches!(step, Step::Unsent { .. }) {
            return false;
        }
        let stream = self.hasher.hash_one((
            part.trace.trace,
            part.conversation,
            &part.sender,
            &part.receiver,
            &part.in_reply_to,
        ));
        let mut generations = self
            .generations
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let Generations { current, previous } = &mut *generations;
        let first = *current
            .entry(stream)
            .or_insert_with(|| previous.remove(&stream).unwrap_or(part.id));
        if current.len() >= STREAMS_MAX {
            *previous = mem::take(current);
        }
        first != part.id
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::testing::envelope;

    #[test]
    fn active_stream_keeps_its_first_part_and_silent_one_is_forgotten() {
        let streams = TracedStreams::default();
        let omits = |request: usize, id: u128| {
            let part = Envelope {
                receiver: Principal::Operator("ann".parse().unwrap()),
                in_reply_to: Some(request.to_string().into()),
                ..envelope(Uuid::from_u128(id), "acme/one", "acme/two")
            };
            streams.omits(&part, &Step::Answered)
        };
        for request in 0..3 * STREAMS_MAX {
            assert!(!omits(request, 1));
            assert!(omits(0, 2));
        }
        assert_eq!([omits(0, 1), omits(1, 2)], [false, false]);
        for id in [1, 2] {
            let for_agent = envelope(Uuid::from_u128(id), "acme/one", "acme/two");
            assert!(!streams.omits(&for_agent, &Step::Answered));
        }
    }
}
