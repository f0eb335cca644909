//! The messages to one member that are not durable. Most are posted on the lane at once. After a large message, or when the
//! lane has no room, they wait here and a task posts them, in the same order.

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use caxton_mesh::lane::{Done, Lane, LaneEnd, SendError, Unsent};
use caxton_metadata::codec::EncodeError;

use super::{
    parts::{PART_BYTES, split},
    tokens::SentTokens,
};

/// Bytes of waiting messages for each member.
const WAITING_BYTES_MAX: usize = 64 << 20;
/// The least that a waiting message counts: 32,768 of them may wait.
const WAITING_COST_MIN: usize = 2 << 10;

/// A lane, with the tokens that its receiver has.
pub(super) struct OpenLane {
    pub(super) lane: Arc<Lane>,
    pub(super) tokens: SentTokens,
}

/// The lane for messages, and those that wait for it.
#[derive(Default)]
struct State {
    open: Option<OpenLane>,
    waiting: VecDeque<(Vec<u8>, Done)>,
    waiting_bytes: usize,
    /// Whether a task posts the waiting messages.
    is_posting: bool,
}

/// The messages to one member. Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct Outgoing(Arc<Mutex<State>>);

fn cost(message: &[u8]) -> usize {
    message.len().max(WAITING_COST_MIN)
}

impl Outgoing {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sends the message that `encode` returns. Returns the lane if a task must call [`Self::post_waiting`].
    pub(super) fn send(
        &self,
        open: impl Fn() -> Option<OpenLane>,
        encode: impl Fn(&mut SentTokens) -> Result<Vec<u8>, EncodeError>,
        mut done: Done,
    ) -> Option<Arc<Lane>> {
        let mut locked = self.state();
        let state = &mut *locked;
        let mut last = SendError::NotSent(LaneEnd::Unreachable);
        // If the lane has ended, the message is encoded again for the next one.
        for _ in 0..2 {
            if state.open.is_none() {
                state.open = open();
            }
            let is_posting = state.is_posting;
            let Some(OpenLane { lane, tokens }) = state.open.as_mut() else {
                break;
            };
            tokens.begin();
            let Ok(mut message) = encode(tokens) else {
                *tokens = SentTokens::new();
                break;
            };
            if !is_posting && message.len() <= PART_BYTES {
                match lane.post(message, done) {
                    Ok(()) => return None,
                    Err(unsent) => {
                        Unsent {
                            error: last,
                            message,
                            done,
                        } = unsent;
                    }
                }
                if last != SendError::Full {
                    state.open = None;
                    continue;
                }
            }
            if state.waiting_bytes + cost(&message) > WAITING_BYTES_MAX {
                last = SendError::Full;
                // The receiver does not get the new tokens of this message.
                *tokens = SentTokens::new();
                break;
            }
            let lane = Arc::clone(lane);
            state.waiting_bytes += cost(&message);
            state.waiting.push_back((message, done));
            state.is_posting = true;
            return (!is_posting).then_some(lane);
        }
        // Without the lock, because `done` may send another message.
        drop(locked);
        done(Err(last));
        None
    }

    /// Sends all tokens again: the receiver does not know them.
    pub(super) fn forget_tokens(&self) {
        if let Some(open) = &mut self.state().open {
            open.tokens = SentTokens::new();
        }
    }

    /// Posts the waiting messages until there are none.
    pub(super) async fn post_waiting(self, lane: Arc<Lane>) {
        while let Some((message, done)) = self.next() {
            let mut parts = split(message);
            let last = parts.pop().unwrap_or_default();
            let mut sent = Ok(());
            for part in parts {
                // The answer to the last part is that to the message.
                sent = sent.and(post(&lane, part, Box::new(|_received| {})).await);
            }
            let sent = match sent {
                Ok(()) => post(&lane, last, done).await,
                Err(unsent) => Err(Unsent { done, ..unsent }),
            };
            if let Err(unsent) = sent {
                self.give_up(unsent);
                return;
            }
        }
    }

    fn next(&self) -> Option<(Vec<u8>, Done)> {
        let mut state = self.state();
        let next = state.waiting.pop_front();
        match &next {
            Some((message, _)) => state.waiting_bytes -= cost(message),
            None => state.is_posting = false,
        }
        next
    }

    /// The lane has ended, and with it all messages that wait for it.
    fn give_up(&self, unsent: Unsent) {
        let mut state = self.state();
        state.open = None;
        state.is_posting = false;
        state.waiting_bytes = 0;
        let waiting = std::mem::take(&mut state.waiting);
        drop(state);
        (unsent.done)(Err(unsent.error.clone()));
        for (_, done) in waiting {
            done(Err(unsent.error.clone()));
        }
    }
}

/// Posts a message as soon as the lane has room for it.
async fn post(lane: &Lane, mut message: Vec<u8>, mut done: Done) -> Result<(), Unsent> {
    loop {
        lane.room_for(message.len()).await;
        match lane.post(message, done) {
            Err(unsent) if unsent.error == SendError::Full => {
                (message, done) = (unsent.message, unsent.done);
            }
            posted => return posted,
        }
    }
}
