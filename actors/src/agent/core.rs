//! Decides what an agent does with each message and after a failure. Pure: time and results come in, decisions go out.
//!
//! A durable message that failed is *parked* with its conversation. Messages that arrive in that conversation meanwhile
//! wait behind it, which preserves their order; other conversations continue.

use std::{
    collections::{HashMap, HashSet, VecDeque},
    fmt,
    sync::Arc,
    time::Duration,
};

use caxton_capabilities::{ConversationId, Principal};
use tokio::time::Instant;

use crate::{
    conversation::{Act, Awaited, Conversations, Illegal, Overdue, State},
    envelope::{Budget, Delivery, Envelope, Performative, Protocol},
    gateway::ReservedBytes,
    ports::ProgramFailure,
    supervision::Occupied,
};

/// Retry delay for a message that failed because of the node.
const OUTAGE_WAIT: Duration = Duration::from_secs(1);

/// Attempts and delays for durable messages.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RetryPolicy {
    /// Attempts in total; then the message becomes a dead letter.
    pub attempts_max: u32,
    /// Delay before the second attempt; it doubles with each further one.
    pub first: Duration,
    /// The longest delay.
    pub longest: Duration,
}

impl RetryPolicy {
    fn wait(&self, attempts: u32) -> Duration {
        let doublings = attempts.saturating_sub(1).min(20);
        self.first.saturating_mul(1 << doublings).min(self.longest)
    }
}

/// A message that an agent handles, with the capacity it occupies until it is done.
pub(crate) struct Job {
    pub(crate) envelope: Arc<Envelope>,
    /// Its sequence in the ledger; `None` if it is not durable.
    pub(crate) sequence: Option<u64>,
    pub(crate) attempts: u32,
    /// Whether a program may have begun it already. `attempts` counts only failures: neither an interruption nor a crash.
    pub(crate) may_have_begun: bool,
    /// Set if another leader has left it: the last durable message before it in its conversation.
    pub(crate) follows: Option<u64>,
    /// The last durable message that had not reached the mailbox when this one did.
    pub(crate) missed: u64,
    /// The epoch of the trust it was accepted under; 0 if unknown.
    pub(crate) epoch: u64,
    pub(crate) since: Instant,
    pub(crate) bytes: Option<ReservedBytes>,
    pub(crate) place: Option<Occupied>,
    /// Set if the message reports that this answer is overdue.
    pub(crate) overdue: Option<Box<Overdue>>,
    /// What its reply reports to a caller with a budget.
    pub(crate) spent: Option<Box<Budget>>,
}

impl Job {
    pub(crate) fn new(
        envelope: Arc<Envelope>,
        sequence: Option<u64>,
        bytes: Option<ReservedBytes>,
        since: Instant,
    ) -> Self {
        Self {
            envelope,
            sequence,
            attempts: 0,
            may_have_begun: false,
            follows: None,
            missed: 0,
            epoch: 0,
            since,
            bytes,
            place: None,
            overdue: None,
            spent: None,
        }
    }

    /// Makes a canary's error a fault if no sender receives it and tries again: then the current version retries the message.
    pub(crate) fn canary_failed(&self, fault: &mut ProgramFailure) {
        if fault.own.is_some() && self.sequence.is_some() && self.envelope.is_triggered() {
            (fault.own, fault.lasting) = (None, false);
        }
    }

    /// Whether its `reply-by` has passed.
    pub(crate) fn is_late(&self, now_ms: u64) -> bool {
        self.envelope.reply_by.is_some_and(|by_ms| by_ms < now_ms)
    }

    /// Whether it may be answered beside a run.
    pub(crate) fn is_query(&self) -> bool {
        self.envelope.performative == Performative::Query
            && self.sequence.is_none()
            && self.envelope.starts_run()
    }

    pub(crate) fn count_failure(&mut self, fault: &ProgramFailure) {
        self.attempts = if fault.is_of_node() {
            // Not counted as an attempt, but not the first either: the protocol was already checked.
            self.attempts.max(1)
        } else {
            self.attempts + 1
        };
    }
}

impl fmt::Debug for Job {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Job")
            .field("message", &self.envelope.id)
            .field("sequence", &self.sequence)
            .field("attempts", &self.attempts)
            .field("admitted", &(self.place.is_some() && self.bytes.is_some()))
            .finish_non_exhaustive()
    }
}

/// The decision about a message that arrived.
#[derive(Debug)]
pub(crate) enum ArrivalDecision {
    /// Pass the message to the program.
    Run(Job),
    /// The message waits behind another of its conversation, or reports a timeout while a run waits.
    Parked,
    /// The message is a duplicate of one that is already handled.
    Seen,
    /// The performative is illegal in its conversation: refuse the message.
    Illegal(Job, Illegal),
    /// The message's `reply-by` has passed.
    TooLate(Job),
    /// The message reports a missing answer, but the answer has arrived.
    Answered(Job),
    /// The node reports a failure of a message whose missing answer was reported before.
    Reported(Job),
    /// The message answers a call that does not wait now, or cancels a run.
    LateReply(Job),
}

/// A message with a lower sequence than one that arrived before it: it is done already, or was overtaken. If the ledger
/// still has it as pending, it goes to [`Core::recovered`].
#[derive(Debug)]
pub(crate) struct Overtaken(pub(crate) Box<Job>);

/// The decision about a message that failed.
#[derive(Debug)]
pub(crate) enum AfterFault {
    /// Retry: record the attempt in the ledger and call [`Core::due`] after `wait`.
    Retry { wait: Duration, attempts: u32 },
    /// Move the message to the dead letters and answer the sender.
    GiveUp(Job),
    /// The program refused the message itself: it is done, and the sender gets the answer.
    Answer {
        job: Job,
        performative: Performative,
    },
}

struct Parked {
    head: Option<Job>,
    behind: VecDeque<Job>,
}

/// The agent's core.
pub(crate) struct Core {
    retry: RetryPolicy,
    conversations: Conversations,
    parked: HashMap<ConversationId, Parked>,
    /// The highest sequence that was seen. Messages below it may have been overtaken, because senders run concurrently
    /// after the ledger accepted their messages.
    seen: u64,
    /// Whether a durable message has found the device of a remote agent offline, or its run waits. Later ones arrive again, and are judged then.
    pub(crate) is_blocked: bool,
    has_waiting_run: bool,
    /// Timeouts whose turn came while a run waited, at most one for each open conversation. They are reported after it.
    postponed: VecDeque<Overdue>,
}

impl Core {
    pub(crate) fn new(
        retry: RetryPolicy,
        declared: Vec<Protocol>,
        conversations_max: usize,
    ) -> Self {
        Self {
            retry,
            conversations: Conversations::new(declared, conversations_max),
            parked: HashMap::new(),
            seen: 0,
            is_blocked: false,
            has_waiting_run: false,
            postponed: VecDeque::new(),
        }
    }

    /// Notes that a run begins or ceases to wait. The agent stays blocked until it reads its ledger again.
    pub(crate) const fn set_waiting_run(&mut self, is_waiting: bool) {
        self.has_waiting_run = is_waiting;
        self.is_blocked |= is_waiting;
    }

    /// Replaces the protocols by those of a new version.
    pub(crate) fn declare(&mut self, declared: Vec<Protocol>) {
        self.conversations.declare(declared);
    }

    /// Forgets all conversations, whose keys were deleted.
    pub(crate) fn forget_conversations(&mut self) {
        self.conversations.clear();
    }

    /// Restores a conversation from the store.
    pub(crate) fn restore(&mut self, key: &str, value: &[u8]) {
        self.conversations.restore(key, value);
    }

    /// Makes all open conversations part of the next changes to write, except these.
    pub(crate) fn store_conversations(&mut self, except: &HashSet<ConversationId>) {
        self.conversations.store_all(except);
    }

    /// Changes of conversations that must be written to the store.
    pub(crate) fn conversation_writes(&mut self) -> Vec<(String, Option<Vec<u8>>)> {
        self.conversations.take_writes()
    }

    /// Decides about a message that arrived at `now_ms` (milliseconds since the Unix epoch).
    pub(crate) fn offered(&mut self, job: Job, now_ms: u64) -> Result<ArrivalDecision, Overtaken> {
        if job.sequence.is_some_and(|sequence| sequence <= self.seen) {
            return Err(Overtaken(Box::new(job)));
        }
        Ok(self.recovered(job, now_ms))
    }

    /// The same for a message that is pending in the ledger.
    pub(crate) fn recovered(&mut self, job: Job, now_ms: u64) -> ArrivalDecision {
        if self.holds(&job) {
            return ArrivalDecision::Seen;
        }
        self.seen = self.seen.max(job.sequence.unwrap_or_default());
        // It is not parked: the message before it may need it.
        if !job.envelope.starts_run() {
            return ArrivalDecision::LateReply(job);
        }
        // A blocked agent reads all durable messages again, in their order.
        let is_read_again = self.is_blocked && job.sequence.is_some();
        if !is_read_again && let Some(parked) = self.parked.get_mut(&job.envelope.conversation) {
            parked.behind.push_back(job);
            return ArrivalDecision::Parked;
        }
        self.judge(job, now_ms)
    }

    /// Whether a durable message is newer than all that have arrived.
    pub(crate) fn is_new(&self, job: &Job) -> bool {
        job.sequence > Some(self.seen)
    }

    /// Whether a durable message is parked here.
    pub(crate) fn holds(&self, job: &Job) -> bool {
        let Some(parked) = self.parked.get(&job.envelope.conversation) else {
            return false;
        };
        let mut held = parked.head.iter().chain(&parked.behind);
        job.sequence.is_some() && held.any(|held| held.sequence == job.sequence)
    }

    fn judge(&mut self, job: Job, now_ms: u64) -> ArrivalDecision {
        if let Some(overdue) = &job.overdue {
            if self.has_waiting_run {
                self.postponed.push_back(Overdue::clone(overdue));
                return ArrivalDecision::Parked;
            }
            return if self.conversations.give_up(overdue) {
                ArrivalDecision::Run(job)
            } else {
                ArrivalDecision::Answered(job)
            };
        }
        let envelope = &job.envelope;
        if job.is_late(now_ms) {
            return ArrivalDecision::TooLate(job);
        }
        if self.is_blocked {
            return ArrivalDecision::Run(job);
        }
        if matches!(envelope.sender, Principal::Node) {
            if let Some(label) = &envelope.in_reply_to {
                if self
                    .conversations
                    .was_given_up(envelope.conversation, label)
                {
                    return ArrivalDecision::Reported(job);
                }
                self.conversations
                    .ended_by_node(envelope.conversation, label);
            }
            return ArrivalDecision::Run(job);
        }
        if !self.is_watched(envelope) {
            return ArrivalDecision::Run(job);
        }
        let label = envelope.label();
        let act = act(envelope, &envelope.sender, &label);
        if job.attempts == 0 {
            self.conversations.end_if_missed(act, now_ms);
        }
        let asked = envelope.in_reply_to.as_deref();
        let in_time = asked.map_or(Ok(()), |asked| self.conversations.refuse_late(act, asked));
        match in_time.and_then(|()| self.conversations.received(act)) {
            Err(illegal) if job.attempts == 0 => ArrivalDecision::Illegal(job, illegal),
            // A retry was checked at its first attempt. A replayed dead letter opens its conversation again if it can.
            Ok(()) | Err(_) => ArrivalDecision::Run(job),
        }
    }

    /// Whether protocols apply to a message. In one to itself an agent has both roles.
    pub(crate) fn is_watched(&self, envelope: &Envelope) -> bool {
        self.conversations.are_watched() && envelope.sender != envelope.receiver
    }

    /// Ends the conversation of a message that the runtime answers for the agent, as the answer does at the sender.
    pub(crate) fn answered_by_node(&mut self, asked: &Envelope) {
        if self.conversations.open() > 0 {
            let key = (asked.conversation, asked.sender.clone());
            self.conversations.answered_by_node(&key, &asked.label());
        }
    }

    /// Checks and records a message that the agent sends.
    ///
    /// A message that `is_apart` from the exchange being handled may have any performative, unless it names a protocol
    /// or a conversation with its receiver is open: `refuse` in a conversation of its own answers nothing.
    pub(crate) fn says(&mut self, envelope: &Envelope, is_apart: bool) -> Result<(), Illegal> {
        // Who receives parts of a reply only waits for its end.
        let is_part = envelope.is_part()
            && (envelope.receiver.as_agent().is_none() || envelope.answered_call().is_some());
        if !self.is_watched(envelope) || is_part || envelope.topic().is_some() {
            return Ok(());
        }
        let label = envelope.label();
        let act = act(envelope, &envelope.receiver, &label);
        if let Some(asked) = &envelope.in_reply_to {
            self.conversations.refuse_late(act, asked)?;
        }
        let sent = self.conversations.sent(act);
        let is_free = is_apart && envelope.protocol.is_none();
        match sent {
            Err(illegal) if is_free && illegal.state == State::Start => Ok(()),
            sent => sent,
        }
    }

    /// The open conversations.
    pub(crate) fn open_conversations(&self) -> HashSet<ConversationId> {
        self.conversations.ids().collect()
    }

    /// Whether conversations are open.
    pub(crate) fn has_conversations(&self) -> bool {
        self.conversations.open() > 0
    }

    /// When the next awaited answer is due.
    pub(crate) fn next_due(&self) -> Option<u64> {
        let postponed = self.postponed.front().map(|one| one.awaited.by_ms);
        postponed.or_else(|| self.conversations.next_due())
    }

    /// The next overdue answer; each is reported once.
    pub(crate) fn overdue(&mut self, now_ms: u64) -> Option<Overdue> {
        self.postponed
            .pop_front()
            .or_else(|| self.conversations.overdue(now_ms))
    }

    /// The delay before the next attempt, if the message has one after this failure.
    pub(crate) fn wait_after(&self, job: &Job, fault: &ProgramFailure) -> Option<Duration> {
        if job.sequence.is_none() || fault.own.is_some() || fault.lasting {
            return None;
        }
        if fault.is_of_node() {
            return Some(OUTAGE_WAIT.min(self.retry.longest));
        }
        let attempts = job.attempts + 1;
        (attempts < self.retry.attempts_max).then(|| self.retry.wait(attempts))
    }

    /// Decides about a message that failed.
    pub(crate) fn failed(&mut self, mut job: Job, fault: &ProgramFailure) -> AfterFault {
        let wait = self.wait_after(&job, fault);
        job.count_failure(fault);
        if let Some(not_understood) = fault.own {
            let performative = if not_understood {
                Performative::NotUnderstood
            } else {
                Performative::Failure
            };
            return AfterFault::Answer { job, performative };
        }
        let Some(wait) = wait else {
            return AfterFault::GiveUp(job);
        };
        let attempts = job.attempts;
        let conversation = job.envelope.conversation;
        let parked = self.parked.entry(conversation).or_insert_with(|| Parked {
            head: None,
            behind: VecDeque::new(),
        });
        parked.head = Some(job);
        AfterFault::Retry { wait, attempts }
    }

    /// Decides about the head of a parked conversation whose delay is over.
    pub(crate) fn due(
        &mut self,
        conversation: ConversationId,
        now_ms: u64,
    ) -> Option<ArrivalDecision> {
        let job = self.parked.get_mut(&conversation)?.head.take()?;
        Some(self.judge(job, now_ms))
    }

    /// Removes the messages that wait for a retry, and those behind them.
    pub(crate) fn take_parked(&mut self) -> Vec<Job> {
        let parked = std::mem::take(&mut self.parked).into_values();
        let jobs = parked.flat_map(|parked| parked.head.into_iter().chain(parked.behind));
        jobs.collect()
    }

    /// The number of messages that wait for a retry, or behind one that does.
    pub(crate) fn parked(&self) -> usize {
        self.parked
            .values()
            .map(|parked| 1 + parked.behind.len())
            .sum()
    }

    /// The messages that wait for their own retry.
    pub(crate) fn retried(&self) -> impl Iterator<Item = &Envelope> {
        self.parked
            .values()
            .filter_map(|parked| Some(&*parked.head.as_ref()?.envelope))
    }

    /// Whether any message waits for a retry.
    pub(crate) fn has_parked(&self) -> bool {
        !self.parked.is_empty()
    }

    /// Whether messages of a conversation wait behind one that failed.
    pub(crate) fn is_parked(&self, conversation: ConversationId) -> bool {
        self.parked.contains_key(&conversation)
    }

    /// Decides about the next message of a conversation whose head is done. Without one the conversation is no longer
    /// parked.
    pub(crate) fn unparked(
        &mut self,
        conversation: ConversationId,
        now_ms: u64,
    ) -> Option<ArrivalDecision> {
        let parked = self.parked.get_mut(&conversation)?;
        if parked.head.is_some() {
            return None; // The head failed again and waits.
        }
        match parked.behind.pop_front() {
            Some(job) => Some(self.judge(job, now_ms)),
            None => {
                self.parked.remove(&conversation);
                None
            }
        }
    }
}

fn act<'a>(envelope: &Envelope, peer: &'a Principal, label: &'a Arc<str>) -> Act<'a> {
    let is_durable = envelope.delivery == Delivery::AtLeastOnce;
    Act {
        conversation: envelope.conversation,
        peer,
        protocol: envelope.protocol,
        performative: envelope.performative,
        label,
        durable: is_durable,
        awaited: envelope.reply_by.map(|by_ms| Awaited {
            by_ms,
            message: envelope.id,
            trace: envelope.trace.trace,
            is_durable,
        }),
    }
}

#[cfg(test)]
mod tests;
