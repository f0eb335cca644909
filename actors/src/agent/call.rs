//! The calls of one reaction: sends each request, and waits for its reply.
//!
//! A durable call of a durable message has an entry in the [journal](super::journal). Its reply is an ordinary durable message,
//! which stays pending until a commit moves it into that entry: so at any moment the ledger has it in one of the two places.
//!
//! A refusal or a timeout is stored only with the next call, which may depend on it. Without one, a repetition tries again.

use std::{
    mem,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use caxton_capabilities::{Address, MessageId, Principal};
use futures_util::future::BoxFuture;
use serde::Deserialize;
use tokio::time::Instant;

use super::journal::{self, Asked, Entry, Found, Journal, Outcome, diverged};
use crate::{
    envelope::{CALLERS_MAX, Delivery, Envelope, Step},
    gateway::{AgentPort, Gateway, Refusal, Reply, Wait},
    labels,
    new_message::NewMessage,
    own_keys::Writes,
    ports::{
        Acceptance, CallFailure, CallResult, LedgerError, Mark, ProgramFailure, RefusedMessage,
    },
    runs::CANCELLED,
};

/// Pending messages that are read at a time in search of a reply.
const PAGE: usize = 64;

/// The failure of a call whose receiver's run was cancelled.
pub(super) const RECEIVER_CANCELLED: &str = "receiver-cancelled";

impl Gateway {
    /// Makes a call as a task of a reaction that is not repeated, or that does not need the request to be sent only once.
    ///
    /// # Errors
    /// The node has failed, and the reaction must have no effect.
    pub async fn call_as_task(
        &self,
        caller: &Address,
        handled: &Envelope,
        request: NewMessage,
        timeout: Duration,
    ) -> Result<CallResult, ProgramFailure> {
        let port = self
            .routes()
            .actor(caller)
            .ok_or_else(|| ProgramFailure::unavailable("the agent has stopped".to_owned()))?;
        Caller::new(self, &port, handled, false)
            .call_as_task(request, None, timeout)
            .await
    }
}

/// What ends a call without a reply.
enum Ended {
    /// The program receives this, and continues.
    Call(CallFailure),
    /// The reaction has no effect.
    Reaction(ProgramFailure),
}

impl From<LedgerError> for Ended {
    fn from(error: LedgerError) -> Self {
        match error {
            LedgerError::Quota { .. } => failed("quota", error.to_string()),
            error => Self::Reaction(ProgramFailure::unavailable(error.to_string())),
        }
    }
}

fn failed(kind: &str, reason: String) -> Ended {
    Ended::Call(CallFailure::new(kind, reason))
}

/// A call with an entry in the journal.
struct Durable {
    name: String,
    asked: Asked,
}

impl Durable {
    fn write(&self, outcome: Outcome) -> (String, Option<Vec<u8>>) {
        let request = self.asked.clone();
        journal::write(&self.name, &Entry { request, outcome })
    }
}

/// The calls of one reaction.
pub(super) struct Caller<'a> {
    gateway: &'a Gateway,
    port: &'a AgentPort,
    handled: &'a Envelope,
    /// Whether the reaction is repeated after a failure.
    is_repeatable: bool,
    /// The calls that the journal has, or would have had without a failure.
    names: Vec<String>,
    /// The request of the last one.
    last: Option<MessageId>,
    /// Changes of the journal that are stored with the next call.
    unstored: Writes,
    /// The commit that takes the last reply from the pending messages.
    pub(super) receipt: Option<BoxFuture<'static, Result<Vec<Acceptance>, LedgerError>>>,
}

impl<'a> Caller<'a> {
    pub(super) fn new(
        gateway: &'a Gateway,
        port: &'a AgentPort,
        handled: &'a Envelope,
        is_repeatable: bool,
    ) -> Self {
        Self {
            gateway,
            port,
            handled,
            is_repeatable,
            names: Vec::new(),
            last: None,
            unstored: Writes::new(),
            receipt: None,
        }
    }

    /// The number of its durable calls.
    pub(super) fn numbered(&self) -> u32 {
        u32::try_from(self.names.len()).unwrap_or(u32::MAX)
    }

    /// Makes a call. The outer error ends the reaction.
    ///
    /// # Cancel safety
    /// Safe: a repetition of the reaction finds a durable call in the journal.
    pub(super) async fn call(
        &mut self,
        request: NewMessage,
        timeout: Duration,
    ) -> Result<CallResult, ProgramFailure> {
        let is_durable = request.delivery.unwrap_or(self.handled.delivery) == Delivery::AtLeastOnce;
        let result = if is_durable && self.is_repeatable {
            Box::pin(self.call_once(request, timeout)).await
        } else {
            self.exchange(self.labelled(request), None, timeout).await
        };
        self.result(result)
    }

    /// Makes the call of a task, and waits for its commits. With the name of an entry and an id, its request is sent only once.
    pub(super) async fn call_as_task(
        mut self,
        request: NewMessage,
        named: Option<(String, MessageId)>,
        timeout: Duration,
    ) -> Result<CallResult, ProgramFailure> {
        let made = async {
            let reply = match named {
                Some((name, id)) => {
                    let outcome = Journal(self.port.own_keys())
                        .entry(&name)?
                        .map(|entry| entry.outcome);
                    let call = Durable {
                        name,
                        asked: Asked::of(self.handled, &request),
                    };
                    self.continue_call(
                        NewMessage {
                            id: Some(id),
                            ..request
                        },
                        &call,
                        outcome,
                        timeout,
                    )
                    .await?
                }
                None => self.exchange(self.labelled(request), None, timeout).await?,
            };
            if let Some(receipt) = self.receipt.take() {
                receipt.await?;
            }
            Ok(reply)
        };
        let result = Box::pin(made).await;
        self.result(result)
    }

    /// A request without an entry, with a new id.
    fn labelled(&self, request: NewMessage) -> NewMessage {
        let id = self.gateway.parts().ids.message();
        NewMessage {
            id: Some(id),
            reply_with: Some(labels::of_call(&self.port.address, id)),
            ..request
        }
    }

    fn result(&self, result: Result<Arc<Envelope>, Ended>) -> Result<CallResult, ProgramFailure> {
        let failure = match result {
            Ok(reply) if reply.sender == Principal::Node => CallFailure {
                budget: reply.budget.clone(),
                ..failure_in(&reply)
            },
            Ok(reply) => return Ok(Ok(reply)),
            Err(Ended::Call(failure)) => failure,
            Err(Ended::Reaction(fault)) => return Err(fault),
        };
        self.gateway
            .totals()
            .calls_failed
            .fetch_add(1, Ordering::Relaxed);
        Ok(Err(failure))
    }

    /// Sends a request that has its id, or waits for its reply, as far as its entry has not come.
    async fn continue_call(
        &mut self,
        mut request: NewMessage,
        call: &Durable,
        outcome: Option<Outcome>,
        timeout: Duration,
    ) -> Result<Arc<Envelope>, Ended> {
        let label = labels::of_call(&self.port.address, &call.name);
        match outcome {
            Some(Outcome::Replied(reply)) => Ok(reply),
            Some(Outcome::Failed(failure)) => Err(Ended::Call(failure)),
            Some(Outcome::Sent) => {
                let wait = self.port.awaiting.begin(label, request.receiver.clone());
                self.reply(&wait, &request.receiver, Some(call), Search::Now, timeout)
                    .await
            }
            None => {
                request.reply_with = Some(label);
                self.exchange(request, Some(call), timeout).await
            }
        }
    }

    /// Makes a call, unless the journal has it.
    async fn call_once(
        &mut self,
        mut request: NewMessage,
        timeout: Duration,
    ) -> Result<Arc<Envelope>, Ended> {
        let (port, number) = (self.port, self.numbered());
        let asked = Asked::of(self.handled, &request);
        let id = asked.id(port.id, self.handled, self.last);
        self.last = Some(id);
        let name = journal::call_name(self.handled.id, number, id);
        let journal = Journal(port.own_keys());
        let (name, outcome) =
            match journal.find(self.handled.id, (number, &name), &asked, &self.names)? {
                Found::Made(name, outcome) => (name, Some(outcome)),
                Found::Other(receiver) => return Err(Ended::Reaction(diverged(number, &receiver))),
                Found::Nothing => (name, None),
            };
        self.names.push(name.clone());
        if outcome.is_none() {
            journal.replace(self.handled.id, &mut self.unstored)?;
        }
        request.id = Some(id);
        let call = Durable { name, asked };
        let result = self.continue_call(request, &call, outcome, timeout).await;
        if let Err(Ended::Call(failure)) = &result {
            self.unstored
                .extend([call.write(Outcome::Failed(failure.clone()))]);
        }
        result
    }

    /// Sends a request that has its id and label, and waits for the reply.
    async fn exchange(
        &mut self,
        request: NewMessage,
        call: Option<&Durable>,
        timeout: Duration,
    ) -> Result<Arc<Envelope>, Ended> {
        let (gateway, port) = (self.gateway, self.port);
        let receiver = request.receiver.clone();
        let callers = self.callers(&receiver)?;
        if timeout.is_zero() {
            let reason = "the `reply-by` of the request has passed";
            return Err(failed("quota", reason.to_owned()));
        }
        let wait = port.awaiting.begin(
            request.reply_with.clone().unwrap_or_default(),
            receiver.clone(),
        );
        let prepared = gateway.prepare_call(port, self.handled, request, callers);
        let prepared = prepared.map_err(|(envelope, refusal)| self.refused(envelope, &refusal))?;
        let mut writes = Writes::new();
        if let Some(call) = call {
            writes.clone_from(&self.unstored);
            writes.extend([call.write(Outcome::Sent)]);
        }
        let envelope = Arc::clone(&prepared.envelope);
        let sent = gateway.send_call(port, prepared, writes).await;
        let search = match sent {
            Ok(None) => Search::After(0),
            Ok(Some(acceptance)) if acceptance.duplicate => Search::Repeated,
            Ok(Some(acceptance)) => Search::After(acceptance.sequence),
            Err(Refusal::NotDurable(error)) => return Err(error.into()),
            Err(refusal) => return Err(self.refused(envelope, &refusal)),
        };
        if call.is_some() {
            mem::take(&mut self.unstored);
        }
        self.reply(&wait, &receiver, call, search, timeout).await
    }

    /// The agents that wait for a request to `receiver`, this one last.
    fn callers(&self, receiver: &Principal) -> Result<Vec<Address>, Ended> {
        let Some(receiver) = receiver.as_agent() else {
            return Err(failed("invalid", format!("`{receiver}` is not an agent")));
        };
        let own = &self.port.address;
        let callers: Vec<Address> = self.handled.callers.iter().chain([own]).cloned().collect();
        if let Some(first) = callers.iter().position(|caller| caller == receiver) {
            let mut path: Vec<String> = callers
                .iter()
                .skip(first)
                .map(ToString::to_string)
                .collect();
            // An entity can be there several times in a row.
            path.dedup();
            path.push(receiver.to_string());
            return Err(failed("cycle", path.join(" → ")));
        }
        if callers.len() > CALLERS_MAX {
            let reason = format!("at most {CALLERS_MAX} agents may wait in one chain of calls");
            return Err(failed("too-deep", reason));
        }
        Ok(callers)
    }

    fn refused(&self, envelope: Arc<Envelope>, refusal: &Refusal) -> Ended {
        let (gateway, port) = (self.gateway, self.port);
        let (kind, reason) = (refusal.kind(), refusal.to_string());
        if matches!(refusal, Refusal::Draining)
            || gateway.is_passing(&port.home, &envelope, refusal)
        {
            return Ended::Reaction(ProgramFailure::unavailable(reason));
        }
        let unsent = RefusedMessage {
            envelope,
            kind,
            reason,
        };
        gateway.record_unsent(&unsent, self.handled.id);
        failed(kind, unsent.reason)
    }

    /// Waits for the reply, and takes it from the ledger.
    async fn reply(
        &mut self,
        wait: &Wait<'_>,
        receiver: &Principal,
        call: Option<&Durable>,
        search: Search,
        timeout: Duration,
    ) -> Result<Arc<Envelope>, Ended> {
        let gateway = self.gateway;
        let (mut is_due, mut read) = match search {
            Search::Now | Search::Repeated => (true, 0),
            Search::After(sequence) => (false, sequence),
        };
        let deadline = Instant::now() + timeout;
        let reply = loop {
            if is_due && let Some(reply) = Box::pin(self.search(wait, &mut read, call)).await? {
                break reply;
            }
            match gateway.until(deadline, wait.next()).await {
                Some(Some(reply)) => break reply,
                Some(None) => is_due = true,
                None => {
                    // A failure of the node is not one of the receiver: the repeated reaction waits again.
                    if let Some(outage) = gateway.outage(receiver).filter(|_| call.is_some()) {
                        return Err(outage.into());
                    }
                    let reason = match search {
                        Search::After(_) => format!(
                            "`{receiver}` did not reply within {} ms, and may still handle the request",
                            timeout.as_millis()
                        ),
                        // An earlier attempt has waited for a part of the time.
                        Search::Now => format!(
                            "`{receiver}` did not reply in time, and may still handle the request"
                        ),
                        Search::Repeated => format!(
                            "`{receiver}` was sent this request before the caller was restored or replayed, and does not handle it twice; no reply has come"
                        ),
                    };
                    return Err(failed("no-reply", reason));
                }
            }
        };
        self.take(reply, call)
    }

    /// Searches the pending messages after `read` for the reply, and then the journal, to which it may have moved meanwhile.
    async fn search(
        &mut self,
        wait: &Wait<'_>,
        read: &mut u64,
        call: Option<&Durable>,
    ) -> Result<Option<Reply>, LedgerError> {
        let port = self.port;
        loop {
            let page = port.home.ledger().pending(port.id, *read, PAGE)?;
            let Some(last) = page.last() else { break };
            *read = last.sequence;
            if let Some(found) = page.into_iter().find(|one| wait.expects(&one.envelope)) {
                // The reaction may act on the reply, so the reply must be committed first.
                port.home.ledger().stored(found.envelope.id).await?;
                let (envelope, is_stored) = (found.envelope, true);
                return Ok(Some(Reply {
                    envelope,
                    is_stored,
                }));
            }
            tokio::task::yield_now().await;
        }
        let entry = call
            .map(|call| Journal(port.own_keys()).entry(&call.name))
            .transpose()?;
        Ok(match entry.flatten().map(|entry| entry.outcome) {
            Some(Outcome::Replied(envelope)) => Some(Reply {
                envelope,
                is_stored: false,
            }),
            Some(Outcome::Sent | Outcome::Failed(_)) | None => None,
        })
    }

    /// Moves a reply into the journal. The commit is not awaited: any later one of the reaction follows it.
    fn take(&mut self, reply: Reply, call: Option<&Durable>) -> Result<Arc<Envelope>, Ended> {
        let (gateway, port) = (self.gateway, self.port);
        let Reply {
            envelope,
            is_stored,
        } = reply;
        // SECURITY: a stored reply may have waited for long, and its sender may have been revoked since.
        if is_stored && let Err(denied) = gateway.still_permits(&envelope) {
            return Err(failed("reply-refused", denied.to_string()));
        }
        gateway.record(&envelope, Step::Answered);
        let entry = call.map(|call| call.write(Outcome::Replied(Arc::clone(&envelope))));
        if is_stored {
            let settlement = port.settlement(Mark::Done(envelope.id), Writes::from_iter(entry));
            self.receipt = Some(port.home.ledger().settle(settlement));
        } else {
            self.unstored.extend(entry);
        }
        Ok(envelope)
    }
}

/// When the ledger is searched for a reply.
#[derive(Clone, Copy)]
enum Search {
    /// At once: an earlier attempt has sent the request.
    Now,
    /// At once: the ledger knows the request, and the journal does not.
    Repeated,
    /// Only if an answer was stored without passing the gateway, and after this sequence.
    After(u64),
}

/// The failure that an answer of the node reports.
pub(crate) fn failure_in(answer: &Envelope) -> CallFailure {
    #[derive(Deserialize)]
    struct Content {
        error: String,
        reason: String,
        receiver: String,
    }
    match serde_json::from_slice(&answer.content) {
        Ok(Content {
            error,
            reason,
            receiver,
        }) => {
            // Otherwise the caller would take it for its own cancellation.
            if error == CANCELLED {
                return CallFailure::new(RECEIVER_CANCELLED, reason);
            }
            // Otherwise a program's `denied` would look like a refusal of the node. The prefix is part of the format:
            // released versions have stored such answers, and programs read their three fields.
            let Some(text) =
                reason.strip_prefix(&format!("the program returned the error `{error}`"))
            else {
                return CallFailure::new(&error, reason);
            };
            // An error that passes through a chain of calls keeps its first cause.
            let reason = match text.strip_prefix(": agent-error: ") {
                Some(cause) => cause.to_owned(),
                None => format!("`{receiver}` returned `{error}`{text}"),
            };
            CallFailure::new("agent-error", reason)
        }
        Err(_) => CallFailure::new(
            "unreachable",
            "the answer of the receiver's node is malformed".to_owned(),
        ),
    }
}
