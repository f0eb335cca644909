//! Outboxes: durable messages for agents on another node. The ledger stores them in the same settlement as the reaction
//! that sent them, and they are done once the other node has stored them.
//!
//! Messages to one agent keep their order. If an agent is busy, its messages wait and those to others continue.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    sync::{Arc, PoisonError, RwLock},
    time::Duration,
};

use caxton_capabilities::{AgentId, Name, Principal, PrincipalId, Verified};
use futures_util::future::{BoxFuture, join_all};
use tokio::{
    sync::Notify,
    time::{Instant, sleep, timeout_at},
};

use super::{denied, in_transit, refusal::NextAttempt};
use crate::{
    envelope::{Envelope, Performative, Step},
    gateway::{FinalAnswer, Gateway, Refusal},
    ports::{
        Acceptance, DeadLetter, LedgerError, Mark, Pending, Settlement,
        remote::{NotDelivered, OtherNodes, RemoteMessage, outbox_of},
        unix_ms,
    },
};

/// Messages that are read and sent at once, with their contents.
const PAGE: usize = 64;
/// No more messages are added to a page with this size, because contents can be large.
const PAGE_BYTES: usize = 8 << 20;
/// Messages that are read before the size of the page is checked.
const STEP: usize = 4;
/// Delay before messages are sent again that a node did not accept.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// The same for messages to busy agents. It doubles while nothing is delivered.
const PAUSES: (Duration, Duration) = (Duration::from_millis(10), Duration::from_secs(10));
/// The pause for each page of the outbox: a page takes a tenth of that to read.
const PAGE_PAUSE: Duration = Duration::from_millis(5);
const SENT_ELSEWHERE: &str = "the sender runs on another node, and only that node can send its messages to others: let the sender send the message again";
/// Bytes of the length before a stored token.
const LENGTH_BYTES: usize = 4;

/// Wakes the tasks of outboxes, by node.
#[derive(Default)]
pub(super) struct Outboxes(RwLock<HashMap<Name, Arc<Notify>>>);

impl Outboxes {
    fn wake(&self, node: &Name) {
        let known = self.0.read().unwrap_or_else(PoisonError::into_inner);
        if let Some(wake) = known.get(node) {
            wake.notify_one();
        }
    }

    fn of(&self, node: &Name) -> Arc<Notify> {
        let mut known = self.0.write().unwrap_or_else(PoisonError::into_inner);
        Arc::clone(known.entry(node.clone()).or_default())
    }
}

/// One reading of an outbox, from its beginning to its end and then as messages are added.
struct Pass {
    /// Pages that were read since the last pause.
    pages: u32,
    /// All messages up to this sequence were sent, or wait for the next pass.
    after: u64,
    /// Receivers that were busy. Their messages are skipped.
    busy: HashSet<Principal>,
    /// Whether a message was delivered.
    has_delivered: bool,
    /// Between the end of this pass and the next one.
    pause: Duration,
    /// When the next pass begins, once this one has reached the end.
    next_at: Option<Instant>,
}

impl Pass {
    fn new(pause: Duration) -> Self {
        Self {
            pages: 0,
            after: 0,
            busy: HashSet::new(),
            has_delivered: false,
            pause,
            next_at: None,
        }
    }

    /// Waits at the end of the outbox until messages were added. If receivers were busy, the next pass begins after a pause.
    async fn wait(&mut self, wake: &Notify) {
        let pages = std::mem::take(&mut self.pages);
        if self.busy.is_empty() {
            return wake.notified().await;
        }
        let now = Instant::now();
        let pause = self.pause.max(PAGE_PAUSE * pages).min(PAUSES.1);
        let at = *self.next_at.get_or_insert(now + pause);
        if at > now && timeout_at(at, wake.notified()).await.is_ok() {
            return;
        }
        *self = Self::new(if self.has_delivered {
            PAUSES.0
        } else {
            PAUSES.1.min(self.pause * 2)
        });
    }
}

impl Gateway {
    /// Whether the agent was revoked or its tenant is blocked. Accepted messages wait until that ends, as on one node.
    pub(super) fn holds(&self, receiver: &Principal) -> bool {
        let trust = self.0.parts.trust.now();
        receiver.as_agent().is_some_and(|agent| {
            let agent = PrincipalId::Agent(agent.clone());
            trust.standing().refuses(&agent).is_some()
        })
    }

    /// Wakes the task of an outbox after a message was stored.
    pub(in crate::gateway) fn wake_outbox(&self, node: &Name) {
        self.0.remote.outboxes.wake(node);
    }

    /// Delivers the durable messages for agents on `node`, until the future is dropped.
    ///
    /// # Cancel safety
    /// Safe: a message that was delivered, but is not marked as done, is delivered again and stored once.
    pub async fn run_outbox(&self, node: Name) {
        let Some(others) = self.others() else { return };
        let (wake, outbox) = (self.0.remote.outboxes.of(&node), outbox_of(&node));
        let mut pass = Pass::new(PAUSES.0);
        loop {
            // Before messages are read, because they can be large and the node may be away for days.
            others.gateways.reached(&node).await;
            let is_sent = match self.next_page(outbox, pass.after) {
                Ok(page) if page.is_empty() => {
                    pass.wait(&wake).await;
                    continue;
                }
                Ok(page) => {
                    pass.after = page.last().map_or(pass.after, |last| last.sequence);
                    pass.pages = pass.pages.saturating_add(1);
                    self.decides_now().is_ok()
                        && self.send_page(others, &node, page, &mut pass).await
                }
                Err(error) => {
                    tracing::warn!(node = node.as_str(), %error, "the outbox cannot be read");
                    false
                }
            };
            if !is_sent {
                sleep(RETRY_AFTER).await;
                pass = Pass::new(PAUSES.0);
            }
        }
    }

    /// The next messages of an outbox; none at its end.
    fn next_page(&self, outbox: AgentId, mut after: u64) -> Result<Vec<Pending>, LedgerError> {
        let (mut page, mut bytes) = (Vec::new(), 0);
        while page.len() < PAGE && bytes < PAGE_BYTES {
            let step = self.parts().ledger.pending(outbox, after, STEP)?;
            let Some(last) = step.last() else { break };
            after = last.sequence;
            bytes += (step.iter())
                .map(|pending| pending.envelope.content.len())
                .sum::<usize>();
            page.extend(step);
        }
        Ok(page)
    }

    /// Returns `false` if the node accepts no messages now.
    async fn send_page(
        &self,
        others: &OtherNodes,
        node: &Name,
        page: Vec<Pending>,
        pass: &mut Pass,
    ) -> bool {
        let (outbox, unsent) = (outbox_of(node), &self.0.remote.unsent);
        let mut messages = Vec::with_capacity(page.len());
        for pending in page {
            let receiver = &pending.envelope.receiver;
            if pass.busy.contains(receiver) || self.holds(receiver) {
                pass.busy.insert(receiver.clone());
                unsent.remove_all(&pending.envelope);
                continue;
            }
            match self.with_authority(&pending.envelope, node) {
                Ok(message) => messages.push(message),
                Err(refusal) => {
                    let (envelope, _) = without_token(&pending.envelope);
                    if self.give_up(outbox, &envelope, &refusal).await.is_err() {
                        return false;
                    }
                }
            }
        }
        let sent: Vec<_> = (messages.iter_mut())
            .map(|message| {
                let sent = in_transit(&message.envelope, || self.now());
                std::mem::replace(&mut message.envelope, sent)
            })
            .collect();
        let results = others.gateways.deliver(node, messages).await;
        let (mut done, mut is_sent) = (Vec::with_capacity(sent.len()), true);
        for (envelope, result) in sent.iter().zip(results) {
            let Err(error) = result else {
                pass.has_delivered = true;
                unsent.remove(envelope);
                done.push(self.settle_outbox(outbox, Mark::Done(envelope.id), None));
                continue;
            };
            match NextAttempt::of(&error) {
                NextAttempt::Final => {
                    let refusal = Refusal::of_remote(error, &envelope.receiver, node);
                    is_sent &= self.give_up(outbox, envelope, &refusal).await.is_ok();
                }
                NextAttempt::LaterForReceiver => {
                    unsent.remove_all(envelope);
                    pass.busy.insert(envelope.receiver.clone());
                }
                NextAttempt::LaterForNode => {
                    unsent.remove_all(envelope);
                    log_delay(node, &error);
                    is_sent = false;
                }
            }
        }
        // They share a flush, because all were submitted before.
        is_sent && join_all(done).await.iter().all(Result::is_ok)
    }

    /// A stored message with the current token of its sender.
    fn with_authority(&self, stored: &Arc<Envelope>, to: &Name) -> Result<RemoteMessage, Refusal> {
        let sender = stored.sender.as_agent();
        let sender = sender.filter(|sender| self.0.routes.get(sender).is_none());
        let others = self.others();
        if sender
            .is_some_and(|sender| others.is_some_and(|all| all.agents.node_of(sender).is_some()))
        {
            // A dead letter whose receiver was moved: this node cannot act for the sender.
            return Err(Refusal::NotAccepted {
                receiver: stored.receiver.clone(),
                reason: SENT_ELSEWHERE,
            });
        }
        self.still_permits(stored).map_err(Refusal::Denied)?;
        let (envelope, chosen) = without_token(stored);
        let refused = |why| denied(stored, why);
        let own = match &envelope.sender {
            Principal::Agent(sender) => Some(self.own_sealed(sender).map_err(refused)?),
            Principal::Operator(_) | Principal::Node => None,
        };
        let chosen = chosen.map(|bytes| self.handed_on(bytes).map_err(refused));
        let (token, own) = match chosen.transpose()? {
            Some(chosen) => (Some(chosen), own),
            None => (own, None),
        };
        Ok(RemoteMessage {
            waiting: self.waiting_operator(&envelope, to),
            envelope,
            token,
            own,
            cause: None,
            is_hurried: true,
        })
    }

    /// Moves a message that its receiver can never accept to the dead letters, and answers the sender.
    async fn give_up(
        &self,
        outbox: AgentId,
        envelope: &Arc<Envelope>,
        refusal: &Refusal,
    ) -> Result<(), LedgerError> {
        let (kind, reason) = (refusal.kind(), refusal.to_string());
        let answer = self.final_answer(envelope, Performative::Refuse, kind, &reason);
        let letter = DeadLetter {
            envelope: Arc::clone(envelope),
            at_ms: unix_ms(self.now()),
            attempts: 1,
            kind: kind.to_owned(),
            reason: reason.clone(),
        };
        self.settle_outbox(outbox, Mark::Dead(letter), answer.as_ref())
            .await?;
        self.0.remote.unsent.remove(envelope);
        self.record_refused(envelope, refusal);
        self.record(envelope, Step::DeadLettered { reason });
        if let Some(answer) = answer {
            self.deliver_final(&answer);
        }
        Ok(())
    }

    /// Marks a message of an outbox. It is submitted at once, so that several calls share a flush.
    fn settle_outbox(
        &self,
        outbox: AgentId,
        mark: Mark,
        answer: Option<&FinalAnswer>,
    ) -> BoxFuture<'static, Result<Vec<Acceptance>, LedgerError>> {
        self.parts().ledger.settle(Settlement {
            agent: outbox,
            mark,
            writes: BTreeMap::new(),
            outgoing: Vec::from_iter(answer.and_then(FinalAnswer::outgoing)),
            replies: Vec::from_iter(answer.and_then(FinalAnswer::reply)),
        })
    }

    /// Moves all messages for a node that was removed from the cluster to the dead letters.
    ///
    /// # Errors
    /// The ledger failed; the rest of the messages wait.
    pub async fn bury_outbox(&self, node: &Name) -> Result<usize, LedgerError> {
        let (outbox, mut buried) = (outbox_of(node), 0);
        loop {
            let page = self.next_page(outbox, 0)?;
            if page.is_empty() {
                return Ok(buried);
            }
            for pending in page {
                let (envelope, _) = without_token(&pending.envelope);
                let refusal = Refusal::Unreachable {
                    receiver: envelope.receiver.clone(),
                    node: node.clone(),
                    reason: "it was removed from the cluster".into(),
                };
                self.give_up(outbox, &envelope, &refusal).await?;
                buried += 1;
            }
        }
    }
}

fn log_delay(node: &Name, error: &NotDelivered) {
    tracing::debug!(node = node.as_str(), %error, "durable messages wait");
}

/// The form in which a message is stored if it is sent with another token than its sender's own: the token lies before the
/// authority that is delegated with the message.
pub(super) fn with_token(envelope: &Envelope, token: &Verified) -> Arc<Envelope> {
    let token = token.token().to_bytes();
    let length = u32::try_from(token.len()).unwrap_or(u32::MAX).to_be_bytes();
    let handed_on = envelope.handed_on.as_deref().unwrap_or_default();
    Arc::new(Envelope {
        handed_on: Some([length.as_slice(), &token, handed_on].concat().into()),
        ..envelope.clone()
    })
}

/// The message as it was before [`with_token`], and the token. Delegated authority begins with the version of its encoding,
/// which is never 0, and a length with 0: tokens have at most 16 KiB.
fn without_token(stored: &Arc<Envelope>) -> (Arc<Envelope>, Option<&[u8]>) {
    let split = || {
        let (length, rest) = stored
            .handed_on
            .as_deref()?
            .split_at_checked(LENGTH_BYTES)?;
        let length = u32::from_be_bytes(length.try_into().ok()?);
        rest.split_at_checked(usize::try_from(length).ok()?)
    };
    let is_plain = |bytes: &Arc<[u8]>| bytes.first() != Some(&0);
    let Some((token, handed_on)) = (!stored.handed_on.as_ref().is_none_or(is_plain))
        .then(split)
        .flatten()
    else {
        return (Arc::clone(stored), None);
    };
    let envelope = Envelope {
        handed_on: (!handed_on.is_empty()).then(|| handed_on.into()),
        ..Envelope::clone(stored)
    };
    (Arc::new(envelope), Some(token))
}
