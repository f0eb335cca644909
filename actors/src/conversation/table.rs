//! The open conversations of one agent. Enforces their protocols. Bounded: the oldest conversation is evicted, unless the
//! agent waits for its deadline. Those end by themselves, and further ones are refused.

use std::{
    collections::{BTreeSet, HashMap, HashSet, VecDeque},
    sync::Arc,
};

use caxton_capabilities::{ConversationId, Principal};

use super::{
    awaited::{Awaited, ByTime, Overdue},
    kept,
    protocol::{Cause, Illegal, Role, State, begins, next},
};
use crate::envelope::{Performative, Protocol};

/// One message of a conversation, as far as the table needs it.
#[derive(Clone, Copy, Debug)]
pub struct Act<'a> {
    /// The conversation.
    pub conversation: ConversationId,
    /// The other party, seen from the table's owner.
    pub peer: &'a Principal,
    /// The protocol that the message names.
    pub protocol: Option<Protocol>,
    /// The performative.
    pub performative: Performative,
    /// The label that an answer refers to.
    pub label: &'a Arc<str>,
    /// Whether the message is durable: then the conversation survives a restart too.
    pub durable: bool,
    /// The deadline of the sender for an answer.
    pub awaited: Option<Awaited>,
}

#[cfg(any(test, fuzzing))]
#[path = "../../fuzz/kept.rs"]
pub(super) mod fuzz;

/// Missed deadlines that are remembered.
const GIVEN_UP_MAX: usize = 256;
/// For each conversation that can be evicted, the table holds so many with a deadline of its owner.
const WATCHED_PER_OPEN: usize = 64;
/// How much earlier than here a deadline can pass for a peer on another node, in milliseconds: its message was on its way.
const TRANSIT_MS: u64 = 1_000;

pub(crate) type Key = (ConversationId, Principal);

#[derive(Clone, Debug)]
pub(super) struct Open {
    pub(super) protocol: Protocol,
    pub(super) state: State,
    /// The role of the table's owner.
    pub(super) role: Role,
    pub(super) label: Arc<str>,
    /// The deadline for an answer of the party whose turn it is.
    pub(super) awaited: Option<Awaited>,
    order: u64,
    /// Whether the conversation is in the store.
    kept: bool,
}

impl Open {
    /// The deadline for an answer that the owner waits for.
    fn own_deadline(&self) -> Option<Awaited> {
        self.awaited.filter(|_| self.state.turn() != self.role)
    }
}

/// An agent's open conversations, by conversation and peer.
#[derive(Clone, Debug)]
pub struct Conversations {
    declared: Vec<Protocol>,
    open: HashMap<Key, Open>,
    /// The number of those with a deadline of the owner.
    watched: usize,
    /// The keys of the others, in the order in which they were opened or answered; stale entries are skipped.
    age: VecDeque<(u64, Key)>,
    next_order: u64,
    open_max: usize,
    /// Conversations with changes that are not stored yet.
    changed: BTreeSet<Key>,
    /// Deadlines of the owner that were not reported yet.
    by_time: ByTime,
    /// The last messages whose answers were reported as missing, the oldest first.
    given_up: VecDeque<Overdue>,
}

impl Conversations {
    /// A table that enforces the protocols `declared`, for `open_max` conversations.
    #[must_use]
    pub fn new(declared: Vec<Protocol>, open_max: usize) -> Self {
        Self {
            declared,
            open: HashMap::new(),
            watched: 0,
            age: VecDeque::new(),
            next_order: 0,
            open_max: open_max.max(1),
            changed: BTreeSet::new(),
            by_time: ByTime::default(),
            given_up: VecDeque::new(),
        }
    }

    /// The most conversations that a table for `open_max` holds.
    pub(crate) const fn capacity(open_max: usize) -> usize {
        open_max.saturating_mul(WATCHED_PER_OPEN + 1)
    }

    /// The changes to write to the agent's store, so that the table survives a restart.
    pub(crate) fn take_writes(&mut self) -> Vec<(String, Option<Vec<u8>>)> {
        let changed = std::mem::take(&mut self.changed);
        let open = &mut self.open;
        let write = |key: Key| {
            let value = open.get_mut(&key).map(|entry| {
                entry.kept = true;
                kept::value_of(entry)
            });
            (kept::key_of(&key), value)
        };
        changed.into_iter().map(write).collect()
    }

    /// Makes all open conversations part of the next [`take_writes`](Self::take_writes), except these.
    pub(crate) fn store_all(&mut self, except: &HashSet<ConversationId>) {
        let unstored = self.open.iter().filter(|(_, open)| !open.kept);
        self.changed.extend(unstored.map(|(key, _)| key.clone()));
        self.changed
            .retain(|(conversation, _)| !except.contains(conversation));
    }

    /// Forgets all conversations, without writes.
    pub(crate) fn clear(&mut self) {
        *self = Self::new(std::mem::take(&mut self.declared), self.open_max);
    }

    /// The id of each open conversation, once for each peer in it.
    pub(crate) fn ids(&self) -> impl Iterator<Item = ConversationId> {
        self.open.keys().map(|(conversation, _)| *conversation)
    }

    /// Restores an entry written by [`take_writes`](Self::take_writes). An entry that does not parse is skipped.
    pub(crate) fn restore(&mut self, key: &str, value: &[u8]) {
        let Some(line) = kept::read(key, value) else {
            return;
        };
        let open = Open {
            protocol: line.protocol,
            state: line.state,
            role: line.role,
            label: line.label,
            awaited: line.awaited,
            order: 0,
            kept: true,
        };
        self.keep(line.key, open);
    }

    /// Replaces the protocols by those of another version of the program; open conversations continue.
    pub fn declare(&mut self, declared: Vec<Protocol>) {
        self.declared = declared;
    }

    /// The number of open conversations.
    #[must_use]
    pub fn open(&self) -> usize {
        self.open.len()
    }

    /// Checks and records an act that the owner received.
    ///
    /// # Errors
    /// The act is illegal; nothing changed.
    pub fn received(&mut self, act: Act<'_>) -> Result<(), Illegal> {
        self.step(act, false)?;
        if begins(act.performative).is_some() {
            self.use_again(act);
        }
        Ok(())
    }

    /// Ends a conversation that the peer begins again, if the owner has not answered by the peer's deadline.
    pub(crate) fn end_if_missed(&mut self, act: Act<'_>, now_ms: u64) {
        if self.open.is_empty() || begins(act.performative).is_none() {
            return;
        }
        let key = (act.conversation, act.peer.clone());
        let owes = |open: &&Open| open.role == Role::Participant && open.state.turn() == open.role;
        if let Some(open) = self.open.get(&key).filter(owes)
            && let Some(awaited) = open.awaited
            && awaited.by_ms < now_ms.saturating_add(TRANSIT_MS)
        {
            self.give_up(&Overdue {
                protocol: open.protocol,
                label: Arc::clone(&open.label),
                awaited,
                conversation: key.0,
                peer: key.1,
            });
        }
    }

    /// Checks and records an act that the owner sends.
    ///
    /// # Errors
    /// The act is illegal; nothing changed.
    pub fn sent(&mut self, act: Act<'_>) -> Result<(), Illegal> {
        self.step(act, true)?;
        self.use_again(act);
        Ok(())
    }

    /// Answers to a label that is used again are not late.
    fn use_again(&mut self, act: Act<'_>) {
        self.given_up.retain(|overdue| {
            !overdue.is_for(act.conversation, act.label) || overdue.peer != *act.peer
        });
    }

    /// Ends the conversation whose last message has `label`, because the runtime answered for its peer.
    pub fn ended_by_node(&mut self, conversation: ConversationId, label: &str) {
        let over = |key: &Key, entry: &Open| key.0 == conversation && &*entry.label == label;
        let ended: Vec<Key> = self
            .open
            .iter()
            .filter(|(key, entry)| over(key, entry))
            .map(|(key, _)| key.clone())
            .collect();
        ended.iter().for_each(|key| self.close(key));
    }

    /// Ends the conversation with `peer` if its last message has `label`: the runtime has answered that for the owner.
    pub(crate) fn answered_by_node(&mut self, key: &Key, label: &str) {
        if self.open.get(key).is_some_and(|open| &*open.label == label) {
            self.close(key);
        }
    }

    /// Refuses an answer to a message whose deadline was reported. An answer without a protocol would be legal otherwise.
    ///
    /// # Errors
    /// The answer is late.
    pub(crate) fn refuse_late(&self, act: Act<'_>, in_reply_to: &str) -> Result<(), Illegal> {
        let mut given_up = self.given_up.iter();
        match given_up
            .find(|late| late.is_for(act.conversation, in_reply_to) && late.peer == *act.peer)
        {
            Some(late) if begins(act.performative).is_none() => Err(Illegal {
                act: act.performative,
                protocol: late.protocol,
                state: State::Start,
                cause: Cause::Late,
            }),
            Some(_) | None => Ok(()),
        }
    }

    /// Whether the owner was told that the message with this label got no answer, and no other one with it waits.
    pub(crate) fn was_given_up(&self, conversation: ConversationId, label: &str) -> bool {
        let waits = |(key, open): (&Key, &Open)| key.0 == conversation && &*open.label == label;
        let mut given_up = self.given_up.iter();
        given_up.any(|overdue| overdue.is_for(conversation, label)) && !self.open.iter().any(waits)
    }

    /// When the next answer is due: milliseconds since the Unix epoch.
    pub(crate) fn next_due(&self) -> Option<u64> {
        self.by_time.next()
    }

    /// The next overdue answer. Each is reported once. The conversation is unchanged until
    /// [`give_up`](Self::give_up), so that it is reported again after a restart in between.
    pub(crate) fn overdue(&mut self, now_ms: u64) -> Option<Overdue> {
        loop {
            let key = self.by_time.take_passed(now_ms)?;
            let Some((open, awaited)) = self
                .open
                .get(&key)
                .and_then(|open| Some((open, open.awaited?)))
            else {
                continue;
            };
            return Some(Overdue {
                protocol: open.protocol,
                label: Arc::clone(&open.label),
                awaited,
                conversation: key.0,
                peer: key.1,
            });
        }
    }

    /// Ends a conversation without an answer. Returns `false` if the answer has arrived meanwhile.
    pub(crate) fn give_up(&mut self, overdue: &Overdue) -> bool {
        let key = (overdue.conversation, overdue.peer.clone());
        let waits = self
            .open
            .get(&key)
            .is_some_and(|open| open.awaited == Some(overdue.awaited));
        if waits {
            self.close(&key);
            if self.given_up.len() == GIVEN_UP_MAX {
                self.given_up.pop_front();
            }
            self.given_up.push_back(overdue.clone());
        }
        waits
    }

    fn close(&mut self, key: &Key) {
        let Some(entry) = self.open.remove(key) else {
            return;
        };
        self.watched -= usize::from(entry.own_deadline().is_some());
        if let Some(awaited) = entry.awaited {
            self.by_time.remove(awaited.by_ms, key);
        }
        if entry.kept {
            self.changed.insert(key.clone());
        }
    }

    /// Whether protocols are enforced: the owner has declared one.
    pub(crate) const fn are_watched(&self) -> bool {
        !self.declared.is_empty()
    }

    fn step(&mut self, act: Act<'_>, by_owner: bool) -> Result<(), Illegal> {
        if !self.are_watched() || matches!(act.peer, Principal::Node) {
            return Ok(());
        }
        let key = (act.conversation, act.peer.clone());
        let known = self
            .open
            .get(&key)
            .map(|open| (open.protocol, open.state, open.role));
        let Some((protocol, state, owner_role)) = known.or_else(|| self.start(act, by_owner))
        else {
            return Ok(());
        };
        let role = if by_owner {
            owner_role
        } else {
            owner_role.other()
        };
        let illegal = Illegal {
            act: act.performative,
            protocol,
            state,
            cause: Cause::State,
        };
        match next(protocol, state, role, act.performative).ok_or(illegal)? {
            State::Start => self.close(&key),
            state => {
                let awaited = act.awaited.filter(|_| state.turn() == role.other());
                let before = self.open.get(&key);
                let is_full = self.watched >= self.open_max.saturating_mul(WATCHED_PER_OPEN);
                if by_owner
                    && awaited.is_some()
                    && is_full
                    && before.is_none_or(|open| open.own_deadline().is_none())
                {
                    return Err(Illegal {
                        act: act.performative,
                        protocol,
                        state,
                        cause: Cause::Deadlines(self.watched),
                    });
                }
                let kept = before.is_some_and(|open| open.kept);
                // A deadline must be reported even after a restart. And the store must be updated with each
                // change, or it would report deadlines that are over.
                if act.durable || (by_owner && awaited.is_some()) || kept {
                    self.changed.insert(key.clone());
                }
                let open = Open {
                    protocol,
                    state,
                    role: owner_role,
                    label: Arc::clone(act.label),
                    awaited,
                    order: 0,
                    kept: false,
                };
                self.keep(key, open);
            }
        }
        Ok(())
    }

    /// Protocol, state and role for the first act of a conversation; `None` if no declared protocol covers it.
    fn start(&self, act: Act<'_>, by_owner: bool) -> Option<(Protocol, State, Role)> {
        let owner = if by_owner {
            Role::Initiator
        } else {
            Role::Participant
        };
        let declared = |protocol: &Protocol| self.declared.contains(protocol);
        if let Some(named) = act.protocol.filter(declared) {
            return Some((named, State::Start, owner));
        }
        if let Some(begun) = begins(act.performative) {
            return declared(&begun).then_some((begun, State::Start, owner));
        }
        // Acts that only make sense as an answer need something to answer; a bare `inform` does not.
        let answers = match act.performative {
            Performative::Propose | Performative::AcceptProposal | Performative::RejectProposal => {
                declared(&Protocol::ContractNet).then_some(Protocol::ContractNet)
            }
            Performative::Agree | Performative::Refuse | Performative::Cancel => {
                self.declared.first().copied()
            }
            _ => None,
        };
        answers.map(|protocol| (protocol, State::Start, owner))
    }

    /// Adds or updates a conversation. An update keeps whether it is stored, and its age unless it gains or loses a deadline.
    fn keep(&mut self, key: Key, mut new: Open) {
        let before = self.open.remove(&key);
        if let Some(before) = &before {
            self.watched -= usize::from(before.own_deadline().is_some());
            if let Some(awaited) = before.awaited {
                self.by_time.remove(awaited.by_ms, &key);
            }
            new.kept = before.kept;
        }
        let aging = before.filter(|before| before.own_deadline().is_none());
        new.order = self.next_order;
        self.next_order += 1;
        match (new.own_deadline(), aging) {
            (Some(awaited), _) => {
                self.watched += 1;
                self.by_time.add(awaited.by_ms, key.clone());
            }
            (None, Some(before)) => new.order = before.order,
            (None, None) => {
                self.make_room();
                self.age.push_back((new.order, key.clone()));
            }
        }
        self.open.insert(key, new);
    }

    fn make_room(&mut self) {
        let is_current = |open: &HashMap<Key, Open>, (order, key): &(u64, Key)| {
            open.get(key).is_some_and(|open| open.order == *order)
        };
        while self.open.len() - self.watched >= self.open_max
            && let Some(oldest) = self.age.pop_front()
        {
            if is_current(&self.open, &oldest) {
                self.close(&oldest.1);
            }
        }
        if self.age.len() >= self.open_max * 2 {
            self.age.retain(|entry| is_current(&self.open, entry));
        }
    }
}

#[cfg(test)]
impl Conversations {
    /// Entries in the table and in its two indices.
    pub(super) fn sizes(&self) -> (usize, usize, usize) {
        (self.open.len(), self.age.len(), self.by_time.len())
    }
}
