//! Messages that are not durable, from when they are sent until the node of their receiver has answered.
//!
//! Usually they leave at once. While the receiver moves to another node they wait here, and so do those that its former node has
//! refused meanwhile. They follow it in their order, when that node has answered all others.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    mem,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use caxton_capabilities::{Address, ConversationId, Name};
use tokio::{
    sync::{Notify, futures::OwnedNotified},
    time::{Instant, timeout},
};

use super::{Posted, Target};
use crate::{
    envelope::Envelope,
    gateway::{Gateway, Refusal},
    ports::remote::{NotDelivered, PostResult},
};

/// How long a message waits for the node of its receiver: an election takes about two seconds.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// Messages to the next node wait for the answers of the former one until that was silent for this long. After a crash, the election
/// takes longer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// A new leader refuses messages while it loads its agents, which can take this long.
const LOADED_WITHIN: Duration = Duration::from_secs(1);

/// Pauses between two attempts. They double: a handover takes milliseconds, an election seconds.
const PAUSES: (Duration, Duration) = (Duration::from_millis(1), Duration::from_millis(50));

/// Bytes that may wait for one receiver, and for all. A single message may be larger.
const BYTES_MAX: (usize, usize) = (16 << 20, 64 << 20);

/// What a waiting message counts besides its content, which limits their number to 16,384 for each receiver.
const MESSAGE_BYTES: usize = 1_024;

const NO_LEADER: &str = "this node reaches no leader of it now";

/// A message with the receiver of its result.
struct Travelling {
    /// Later messages have higher ones.
    number: u64,
    posted: Posted,
    done: PostResult,
    /// When it is given up; `None` until it has to wait.
    deadline: Option<Instant>,
}

impl Travelling {
    fn bytes(&self) -> usize {
        MESSAGE_BYTES + self.posted.envelope.content.len()
    }

    fn key(&self) -> (ConversationId, u64) {
        (self.posted.envelope.conversation, self.number)
    }

    fn give_up(self) {
        (self.done)(Err(NotDelivered::Unreachable(NO_LEADER.to_owned())));
    }
}

/// The messages to one agent, or to the entities of one shard.
#[derive(Default)]
struct Transit {
    /// All that wait here or for an answer, by conversation and number.
    open: BTreeSet<(ConversationId, u64)>,
    /// Those that wait here, by number.
    waiting: BTreeMap<u64, Travelling>,
    bytes: usize,
    /// The node to which the last ones went, and when it last answered or began to owe an answer.
    last: Option<(Name, Instant)>,
    /// Whether that node is known to run the agent. Otherwise it gets one message at a time: it could refuse one and accept the next.
    is_confirmed: bool,
    /// Whether a task sends the waiting messages.
    is_flushing: bool,
    /// Notifies of answers; `None` while no task waits for one.
    answered: Option<Arc<Notify>>,
}

impl Transit {
    fn unanswered(&self) -> usize {
        self.open.len() - self.waiting.len()
    }

    fn is_last(&self, node: &Name) -> bool {
        self.last.as_ref().is_some_and(|(last, _)| last == node)
    }

    /// Stops waiting for the answers of another node than `node`, if that is silent.
    fn abandon_other(&mut self, node: &Name, now: Instant) {
        let is_silent =
            |(last, heard): &(Name, Instant)| last != node && now - *heard > ANSWER_TIMEOUT;
        if self.last.as_ref().is_some_and(is_silent) {
            let waiting = &self.waiting;
            self.open.retain(|(_, number)| waiting.contains_key(number));
        }
    }

    /// Notes that a message goes to `node`. Call it before the message counts as unanswered.
    fn note_sent(&mut self, node: &Name, now: Instant) {
        if self.unanswered() == 0 {
            self.is_confirmed &= self.last.is_none() || self.is_last(node);
            self.last = Some((node.clone(), now));
        }
    }

    /// The waiting messages that can go to `node` now.
    fn take_due(&mut self, node: &Name, now: Instant) -> Vec<Travelling> {
        self.abandon_other(node, now);
        if self.waiting.is_empty() || (self.unanswered() > 0 && !self.accepts_more(node)) {
            return Vec::new();
        }
        self.note_sent(node, now);
        let count = if self.is_confirmed { usize::MAX } else { 1 };
        let due = self.waiting.extract_if(.., |_, _| true).take(count);
        due.map(|(_, message)| message).collect()
    }

    fn accepts_more(&self, node: &Name) -> bool {
        self.is_confirmed && self.is_last(node)
    }

    /// Removes the waiting messages that `is_lost` selects.
    fn take_lost(&mut self, is_lost: impl Fn(&Travelling) -> bool) -> Vec<Travelling> {
        let lost = self.waiting.extract_if(.., |_, one| is_lost(one));
        let lost: Vec<_> = lost.map(|(_, message)| message).collect();
        for message in &lost {
            self.open.remove(&message.key());
        }
        lost
    }

    /// Whether a message of this conversation with a lower number is open.
    fn has_before(&self, (conversation, number): (ConversationId, u64)) -> bool {
        let mut before = self.open.range((conversation, 0)..(conversation, number));
        before.next().is_some()
    }

    fn next_answer(&mut self) -> OwnedNotified {
        Arc::clone(self.answered.get_or_insert_default()).notified_owned()
    }

    fn notify(&mut self) {
        if let Some(answered) = self.answered.take() {
            answered.notify_waiters();
        }
    }
}

#[derive(Default)]
struct State {
    by_receiver: HashMap<Address, Transit>,
    next_number: u64,
    /// The size of all waiting messages.
    bytes: usize,
}

/// The messages of this node that are in transit. Lanes bound the number of the unanswered ones.
#[derive(Default)]
pub(in crate::gateway) struct Transits {
    state: Mutex<State>,
    /// Whether there are any, so that messages within a node take no lock.
    has_any: AtomicBool,
}

impl Transits {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn has_any_for(&self, receiver: &Address) -> bool {
        self.has_any.load(Ordering::Acquire)
            && self.state().by_receiver.contains_key(&*receiver.unit())
    }

    /// Changes the messages to `receiver`. `change` also gets a new number, and whether another message may wait.
    fn change<T>(
        &self,
        receiver: &Address,
        change: impl FnOnce(&mut Transit, u64, bool) -> T,
    ) -> T {
        let receiver = &*receiver.unit();
        let mut locked = self.state();
        let state = &mut *locked;
        state.next_number += 1;
        let transit = state.by_receiver.entry(receiver.clone()).or_default();
        let before = transit.bytes;
        let has_room = before < BYTES_MAX.0 && state.bytes < BYTES_MAX.1;
        let result = change(transit, state.next_number, has_room);
        state.bytes = state.bytes + transit.bytes - before;
        if transit.open.is_empty() && !transit.is_flushing {
            transit.notify();
            state.by_receiver.remove(receiver);
        }
        (self.has_any).store(!state.by_receiver.is_empty(), Ordering::Release);
        result
    }
}

fn bytes(messages: &[Travelling]) -> usize {
    messages.iter().map(Travelling::bytes).sum()
}

/// What to do with a message once the lock is released.
enum Next {
    Send(Name, Travelling),
    Answer(PostResult, Result<(), NotDelivered>),
    /// It waits. `true` if no task sends it yet.
    Wait(bool),
}

fn hold(transit: &mut Transit, mut message: Travelling, has_room: bool) -> Next {
    if !has_room {
        transit.open.remove(&message.key());
        return Next::Answer(message.done, Err(NotDelivered::Full));
    }
    message.deadline.get_or_insert(Instant::now() + WAIT_MAX);
    transit.bytes += message.bytes();
    transit.open.insert(message.key());
    transit.waiting.insert(message.number, message);
    Next::Wait(!mem::replace(&mut transit.is_flushing, true))
}

impl Gateway {
    /// The node that gets the messages for an agent now, and whether it has run the agent for a while. `None` during an election.
    /// Of an agent that the directory does not have, this node knows best.
    fn node_for(&self, agent: &Address) -> Option<(Name, bool)> {
        match self.target_of(agent) {
            Some(Target::Node(node)) => Some((node, true)),
            Some(Target::Partition(partition)) => {
                let is_loaded = self.time_since_election(partition) > LOADED_WITHIN;
                Some((self.running_leader_of(partition)?, is_loaded))
            }
            None => Some((self.own_name()?.clone(), true)),
        }
    }

    /// Sends a message to an agent. `done` is called exactly once.
    pub(in crate::gateway::remote) fn post(&self, posted: Posted, done: PostResult) {
        let envelope = Arc::clone(&posted.envelope);
        let Some(receiver) = envelope.receiver.as_agent() else {
            return done(Err(NotDelivered::refused(&Refusal::malformed())));
        };
        // This node would deliver it during the call, and its sender may hold locks.
        let node = self
            .node_for(receiver)
            .filter(|(node, _)| !self.is_own(node));
        let next = (self.0.remote.transits).change(receiver, |transit, number, has_room| {
            let message = Travelling {
                number,
                posted,
                done,
                deadline: None,
            };
            match node {
                Some((node, is_loaded))
                    if !transit.is_flushing
                        && (transit.open.is_empty() || transit.accepts_more(&node)) =>
                {
                    transit.is_confirmed |= transit.open.is_empty() && is_loaded;
                    transit.note_sent(&node, Instant::now());
                    transit.open.insert(message.key());
                    Next::Send(node, message)
                }
                _ => hold(transit, message, has_room),
            }
        });
        self.proceed(receiver, next);
    }

    fn proceed(&self, receiver: &Address, next: Next) {
        match next {
            Next::Send(node, message) => {
                let (gateway, to) = (self.clone(), receiver.clone());
                let mut posted = message.posted.clone();
                posted.is_hurried |= message.deadline.is_some();
                let done = move |result| gateway.note_answer(&to, message, result);
                self.post_to_node(&node, posted, Box::new(done));
            }
            Next::Answer(done, result) => done(result),
            Next::Wait(true) => drop(self.0.tasks.spawn(self.clone().flush(receiver.clone()))),
            Next::Wait(false) => {}
        }
    }

    fn note_answer(
        &self,
        receiver: &Address,
        message: Travelling,
        result: Result<(), NotDelivered>,
    ) {
        // Only an agent in a partition goes on without its node.
        let has_moved = result.as_ref().is_err_and(|error| {
            error.is_moved() || (error.is_unsent() && self.partition_of(receiver).is_some())
        });
        let (next, overtaken) =
            (self.0.remote.transits).change(receiver, |transit, _, has_room| {
                // Later messages have gone to another node, so this one is not sent again.
                if !transit.open.contains(&message.key()) {
                    return (Next::Answer(message.done, result), Vec::new());
                }
                transit
                    .last
                    .iter_mut()
                    .for_each(|last| last.1 = Instant::now());
                transit.is_confirmed = !has_moved;
                if has_moved {
                    return (hold(transit, message, has_room), Vec::new());
                }
                let (conversation, number) = message.key();
                transit.open.remove(&message.key());
                transit.notify();
                let is_overtaken =
                    |one: &Travelling| one.key().0 == conversation && one.number < number;
                let overtaken = match transit.waiting.first_key_value() {
                    Some((first, _)) if *first < number => transit.take_lost(is_overtaken),
                    Some(_) | None => Vec::new(),
                };
                transit.bytes -= bytes(&overtaken);
                (Next::Answer(message.done, result), overtaken)
            });
        overtaken.into_iter().for_each(Travelling::give_up);
        self.proceed(receiver, next);
    }

    /// Sends the waiting messages, until there are none.
    async fn flush(self, receiver: Address) {
        let (transits, mut leaders) = (&self.0.remote.transits, self.leader_changes());
        let mut pause = PAUSES.0;
        loop {
            let (node, now) = (
                self.node_for(&receiver).map(|(node, _)| node),
                Instant::now(),
            );
            // A node that stops does not wait for an election.
            let is_hopeless = node.is_none() && self.is_draining();
            let (lost, due, answered) = transits.change(&receiver, |transit, _, _| {
                let lost = transit.take_lost(|one| is_hopeless || one.deadline <= Some(now));
                let due = node.iter().flat_map(|node| transit.take_due(node, now));
                let due: Vec<_> = due.collect();
                transit.bytes -= bytes(&lost) + bytes(&due);
                if !lost.is_empty() {
                    transit.notify();
                }
                (lost, due, transit.next_answer())
            });
            lost.into_iter().for_each(Travelling::give_up);
            for (node, message) in node.iter().cycle().zip(due) {
                self.proceed(&receiver, Next::Send(node.clone(), message));
            }
            let is_flushing = transits.change(&receiver, |transit, _, _| {
                transit.is_flushing = !transit.waiting.is_empty();
                transit.is_flushing
            });
            if !is_flushing {
                return;
            }
            pause = tokio::select! {
                () = answered => PAUSES.0,
                changed = timeout(pause, leaders.changed()) => match changed {
                    Ok(_changed) => PAUSES.0,
                    Err(_same) => PAUSES.1.min(pause * 2),
                },
            };
        }
    }

    /// Waits until a durable message to `node` cannot overtake one of its conversation that is in transit: rule 2.
    pub(in crate::gateway) async fn until_arrived(&self, durable: &Envelope, node: &Name) {
        let transits = &self.0.remote.transits;
        let receiver = durable.receiver.as_agent();
        let Some(receiver) = receiver.filter(|agent| transits.has_any_for(agent)) else {
            return;
        };
        let mut own = None;
        while let Some(answered) = transits.change(receiver, |transit, number, _| {
            transit.abandon_other(node, Instant::now());
            let own = (durable.conversation, *own.get_or_insert(number));
            transit.has_before(own).then(|| transit.next_answer())
        }) {
            let _answered_or_silent = timeout(ANSWER_TIMEOUT / 4, answered).await;
        }
    }
}
