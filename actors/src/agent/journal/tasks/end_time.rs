//! When a task has ended, if that was before the attempt learns of it.
//!
//! A run that wakes starts its tasks again, and several of them may have ended meanwhile: the payment came on Monday, its timeout
//! passed on Tuesday, and the agent is started on Wednesday. Each then needs a commit before the program can read its result, and
//! those finish in any order. So a wait for several tasks takes their times from here, and lets none overtake an earlier one.

use std::collections::HashMap;

use caxton_capabilities::Principal;

use super::super::{Asked, Entry, Journal, OF_RUN, Outcome, Run};
use crate::{
    envelope::{Delivery, Envelope, Performative},
    new_message::NewMessage,
    ports::LedgerError,
    runs::{
        Approval, ApprovalState,
        promises::{Arrivals, promise_key, value_of},
        signals::approval_key,
    },
};

/// Pending messages that are read at a time.
const PAGE: usize = 64;

/// What can end a task without its run.
#[derive(Debug)]
pub enum TaskKind {
    /// This time, in milliseconds since the Unix epoch.
    Sleep(u64),
    /// A value for the promise of this name.
    Promise(String),
    /// The reply to a request that an earlier attempt may have sent.
    Reply(SentRequest),
    /// Only the refusal or expiry of its approval.
    Call,
}

/// A durable request of a run, and its number among equal ones.
#[derive(Debug)]
pub struct SentRequest {
    asked: Asked,
    nth: u32,
    reply_by: Option<u64>,
}

/// The time in the id of a reply. One whose id has none counts as the earliest.
fn sent_ms(reply: &Envelope) -> u64 {
    reply.id.uuid().get_timestamp().map_or(0, |time| {
        let (seconds, nanoseconds) = time.to_unix();
        seconds * 1_000 + u64::from(nanoseconds / 1_000_000)
    })
}

impl Run {
    /// The kind of a call of an agent. `nth` counts the run's equal requests from 1.
    #[must_use]
    pub fn kind_of_request(&self, request: &NewMessage, nth: u32) -> TaskKind {
        if self.earlier_state.is_none() || request.delivery == Some(Delivery::AtMostOnce) {
            return TaskKind::Call;
        }
        TaskKind::Reply(SentRequest {
            asked: Asked::of(&self.handled, request),
            nth,
            reply_by: request.reply_by,
        })
    }

    /// The time by which a task ends, if the ledger or the clock determines it. Once that has passed, its result follows at once.
    #[must_use]
    pub fn known_end_ms(&self, step: u32, kind: &TaskKind) -> Option<u64> {
        let found = match kind {
            TaskKind::Sleep(due_ms) => return Some(*due_ms),
            TaskKind::Promise(name) => self.resolved_ms(name),
            TaskKind::Reply(request) => self.replied_ms(request).and_then(|found| match found {
                None => self.refused_ms(step),
                found => Ok(found),
            }),
            TaskKind::Call => self.refused_ms(step),
        };
        self.or_halt(found).ok()?
    }

    fn resolved_ms(&self, name: &str) -> Result<Option<u64>, LedgerError> {
        let (keys, run) = (self.port.own_keys(), self.handled.id);
        if let Some(at_ms) = Arrivals::load(keys, run)?.time_ms(name) {
            // Another node's clock may have been ahead.
            return Ok(Some(at_ms.min(self.now_ms())));
        }
        let key = promise_key(run, self.handled.trace.trace, name);
        Ok(value_of(keys, run, &key)?.map(|_| 0))
    }

    fn replied_ms(&self, request: &SentRequest) -> Result<Option<u64>, LedgerError> {
        let journal = Journal(self.port.own_keys());
        let (name, _) = journal.name_in_run(&self.handled, &request.asked, request.nth)?;
        let replied_ms = match journal.entry(&name)? {
            Some(Entry {
                outcome: Outcome::Replied(reply),
                ..
            }) => Some(sent_ms(&reply)),
            Some(_) => self.tasks.state().waiting_replies.get(&name).copied(),
            None => return Ok(None),
        };
        Ok(replied_ms
            .map(|at_ms| at_ms.min(self.now_ms()))
            .or(request.reply_by))
    }

    fn refused_ms(&self, step: u32) -> Result<Option<u64>, LedgerError> {
        if self.earlier_state.is_none() {
            return Ok(None);
        }
        let key = approval_key(self.handled.id, self.handled.trace.trace, step);
        let approval: Option<Approval> = self.port.own_keys().get(&key)?;
        let at_ms = approval
            .filter(|approval| !approval.is_closed)
            .and_then(|approval| match approval.state {
                ApprovalState::Refused => approval.decisions.last().map(|last| last.at_ms),
                ApprovalState::Pending | ApprovalState::Expired => Some(approval.expires_ms()),
                ApprovalState::Approved | ApprovalState::Withdrawn => None,
            });
        Ok(at_ms.filter(|at_ms| *at_ms <= self.now_ms()))
    }

    /// Notes the replies that have reached the mailbox since an attempt was interrupted. A run that waits has none there.
    pub(in crate::agent::journal) fn note_waiting_replies(&self) -> Result<(), LedgerError> {
        let (keys, run) = (self.port.own_keys(), self.handled.id);
        let unanswered = Journal(keys).unanswered(run)?.into_iter();
        let mut receivers: HashMap<_, _> = unanswered
            .map(|(id, receiver)| (format!("{run}{OF_RUN}{id}"), receiver))
            .collect();
        let mut read = 0;
        while !receivers.is_empty() {
            let page = keys.ledger.pending(keys.agent, read, PAGE)?;
            let Some(last) = page.last() else { break };
            read = last.sequence;
            for reply in page.iter().map(|pending| &pending.envelope) {
                let name = reply.answered_call().unwrap_or_default();
                // SECURITY: any sender can write the label.
                let is_reply = receivers
                    .get(name)
                    .is_some_and(|from| [from, &Principal::Node].contains(&&reply.sender));
                if is_reply && reply.performative != Performative::Agree {
                    receivers.remove(name);
                    let replies = &mut self.tasks.state().waiting_replies;
                    replies.insert(name.to_owned(), sent_ms(reply));
                }
            }
        }
        Ok(())
    }

    /// Whether a task ends as usual although the run is cancelled.
    ///
    /// A value that has arrived before the cancellation was acknowledged, so the program receives it, and its next call fails
    /// instead. The same goes for what has ended before that value, which would otherwise lose a race that it has won.
    pub(super) fn precedes_cancellation(&self, step: u32, kind: &TaskKind) -> bool {
        let Some(cancelled_ms) = self.cancellation().map(|request| request.at_ms) else {
            return false;
        };
        let arrivals = self.or_halt(Arrivals::load(self.port.own_keys(), self.handled.id));
        let last_ms = arrivals.ok().and_then(|all| all.last_ms(cancelled_ms));
        last_ms.is_some_and(|last_ms| {
            self.known_end_ms(step, kind)
                .is_some_and(|end_ms| end_ms <= last_ms)
        })
    }
}
