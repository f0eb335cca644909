//! Delivers the first messages of an outbox: finds the node of their receiver, sends them, and clears those that were stored.

use std::{
    collections::{BTreeMap, HashMap},
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use caxton_capabilities::{Address, Name, Principal, PrincipalId};
use futures_util::future::{BoxFuture, join_all};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::Instant,
};

use super::{Target, paced_outbox_for, stored::without_token};
use crate::{
    envelope::{Envelope, Performative, Step},
    gateway::{
        BusyWith, FinalAnswer, Gateway, Home, Refusal, RouteRequest,
        decision::is_early,
        remote::{InboundOrder, denied, in_transit, is_about_issuer},
    },
    ports::{
        Acceptance, DeadLetter, LedgerError, Mark, Pending, Settlement,
        remote::{NotDelivered, OutboxId, RemoteMessage},
        unix_ms,
    },
};

/// Messages that an outbox reads and sends at once.
const PAGE: usize = 64;
/// No more messages are added to a page with this size, because contents can be large.
const PAGE_BYTES: usize = 8 << 20;
/// Messages that are read before the size of the page is checked.
const STEP: usize = 4;

/// Messages that all outboxes of a ledger have on their way to one node. A partition recognizes as many after any time.
const WINDOW: u32 = 128;
/// A message counts once more for each such part of its content, so a window has about 16 MiB.
const WINDOW_UNIT_BYTES: usize = 128 << 10;

/// How long a receiver must be missing in the directory before the cluster is asked to confirm that, and its messages are
/// given up. The copy of a node that has just begun to lead can be older than that of the former leader.
const MISSING_FOR: Duration = Duration::from_secs(3);

const SENT_ELSEWHERE: &str = "the sender runs on another node, and only that node can send its messages to others: let the sender send the message again";

/// Bounds the memory of the pages for one node. A node that does not answer delays no messages to others.
struct Window {
    /// Held from reading a page until it has room.
    reading: tokio::sync::Mutex<()>,
    room: Arc<Semaphore>,
}

/// The windows of a ledger; `None` stands for the messages that are given up.
#[derive(Default)]
pub(super) struct Windows(Mutex<HashMap<Option<Name>, Arc<Window>>>);

impl Windows {
    fn of(&self, node: Option<&Name>) -> Arc<Window> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        Arc::clone(all.entry(node.cloned()).or_insert_with(|| {
            Arc::new(Window {
                reading: tokio::sync::Mutex::default(),
                room: Arc::new(Semaphore::new(WINDOW as usize)),
            })
        }))
    }
}

/// An outbox while it has messages.
pub(super) struct Sending<'a> {
    home: &'a Arc<Home>,
    outbox: &'a OutboxId,
    /// The size of its next page. A busy receiver is offered few messages.
    page: usize,
    /// Since when the directory has not had its receiver.
    missing: Option<Instant>,
    /// The depth of the receiver (see `pressure`), if it has refused the last page.
    pub(super) depth: u8,
}

impl<'a> Sending<'a> {
    pub(super) const fn new(home: &'a Arc<Home>, outbox: &'a OutboxId) -> Self {
        Self {
            home,
            outbox,
            page: PAGE,
            missing: None,
            depth: 0,
        }
    }

    /// Its first messages, with their room in the window.
    async fn read(
        &self,
        window: &Window,
    ) -> Result<(Vec<Pending>, OwnedSemaphorePermit), LedgerError> {
        let _reading = window.reading.lock().await;
        let (mut page, mut bytes) = (Vec::<Pending>::new(), 0);
        while page.len() < self.page && bytes < PAGE_BYTES {
            let (after, wanted) = (
                page.last().map_or(0, |last| last.sequence),
                STEP.min(self.page - page.len()),
            );
            let step = self.home.ledger().pending(self.outbox.id, after, wanted)?;
            let is_last = step.len() < wanted;
            bytes += (step.iter().map(|one| one.envelope.content.len())).sum::<usize>();
            page.extend(step);
            if is_last {
                break;
            }
        }
        let units = u32::try_from(page.len() + bytes / WINDOW_UNIT_BYTES).unwrap_or(WINDOW);
        let room = Arc::clone(&window.room).acquire_many_owned(units.min(WINDOW));
        Ok((page, room.await.map_err(|_never| LedgerError::Closed)?))
    }

    /// Marks one of its messages. That is submitted at once, so that several calls share a flush.
    fn settle(
        &self,
        mark: Mark,
        answer: Option<&FinalAnswer>,
    ) -> BoxFuture<'static, Result<Vec<Acceptance>, LedgerError>> {
        self.home.ledger().settle(Settlement {
            agent: self.outbox.id,
            entity: None,
            mark,
            writes: BTreeMap::new(),
            outgoing: Vec::from_iter(answer.and_then(FinalAnswer::outgoing)),
            replies: Vec::from_iter(answer.and_then(FinalAnswer::reply)),
            refused: Vec::new(),
        })
    }
}

/// What has become of a page.
pub(super) enum Sent {
    /// The outbox is empty.
    Nothing,
    /// The next page can follow at once.
    All,
    /// The receiver has accepted some messages, and is busy now.
    Part,
    /// The receiver is busy, or cannot be reached, for this reason.
    Refused(String),
}

/// Where the messages of an outbox go now.
enum Way {
    To(Name),
    /// They wait, for this reason.
    Waiting(&'static str),
    /// The receiver does not exist.
    Nowhere(Refusal),
}

/// What becomes of a message.
enum Verdict {
    Stored,
    Later(String),
    Never(Refusal),
}

impl Gateway {
    /// Whether the agent was revoked or its tenant is blocked. Accepted messages wait until that ends, as on one node.
    pub(crate) fn holds(&self, receiver: &Address) -> bool {
        let (trust, agent) = (
            self.0.parts.trust.now(),
            PrincipalId::Agent(receiver.clone()),
        );
        trust.snapshot().refuses(&agent).is_some()
    }

    pub(super) async fn send_page(
        &self,
        sending: &mut Sending<'_>,
        windows: &Windows,
    ) -> Result<Sent, LedgerError> {
        let ledger = sending.home.ledger();
        if ledger.next_pending(sending.outbox.id, 0)?.is_none() {
            return Ok(Sent::Nothing);
        }
        // Before messages are read, because they can be large and the node may be away for days.
        let way = self.way(sending).await;
        let window = match &way {
            Way::Waiting(reason) => return Ok(Sent::Refused((*reason).to_owned())),
            Way::To(node) => windows.of(Some(node)),
            Way::Nowhere(_) => windows.of(None),
        };
        let (page, _room) = sending.read(&window).await?;
        // INVARIANT: the page was read before a pause that begins after this line.
        drop(self.outboxes_running().await);
        let verdicts = match way {
            Way::To(node) => self.offer(sending, &node, &page).await,
            Way::Nowhere(refusal) => (page.iter())
                .map(|_| Verdict::Never(refusal.clone()))
                .collect(),
            Way::Waiting(_) => Vec::new(),
        };
        let _running = self.outboxes_running().await;
        let (mut stored, mut refused) = (Vec::new(), Vec::new());
        let mut busy = None;
        for (pending, verdict) in page.iter().zip(verdicts) {
            match verdict {
                Verdict::Stored => {
                    stored.push(sending.settle(Mark::Done(pending.envelope.id), None))
                }
                // After a refusal the others are refused only to keep their order.
                Verdict::Later(_) if !refused.is_empty() => {}
                Verdict::Later(reason) => busy = busy.or(Some(reason)),
                Verdict::Never(refusal) => refused.push(self.give_up(sending, pending, refusal)),
            }
        }
        let ended = stored.len() + refused.len();
        let (stored, refused) = tokio::join!(join_all(stored), join_all(refused));
        let before = if busy.is_some() { 1 } else { sending.page };
        sending.page = before.max(2 * ended).min(PAGE);
        stored.into_iter().try_for_each(|done| done.map(drop))?;
        refused.into_iter().collect::<Result<(), _>>()?;
        Ok(match (busy, ended) {
            (None, _) => Sent::All,
            (Some(reason), 0) => Sent::Refused(reason),
            (Some(_), _) => Sent::Part,
        })
    }

    async fn way(&self, sending: &mut Sending<'_>) -> Way {
        let agent = &sending.outbox.receiver;
        if self.decides_now().is_err() {
            return Way::Waiting("this node is starting, or out of contact with its cluster");
        }
        if self.holds(agent) {
            return Way::Waiting("the receiver was revoked, or its tenant is blocked");
        }
        let Some(others) = self.others() else {
            // A node outside any cluster has only paced messages, which all stay in its ledger.
            return match self.0.routes.get(agent) {
                Some(_) => Way::To(Name::first()),
                None => Way::Nowhere(Refusal::UnknownReceiver(Principal::Agent(agent.clone()))),
            };
        };
        let node = match self.target_of(agent) {
            Some(Target::Partition(partition)) => self.running_leader_of(partition),
            _ if self.0.routes.get(agent).is_some() => self.own_name().cloned(),
            Some(Target::Node(node)) => Some(node).filter(|node| !others.gateways.is_down(node)),
            None => {
                let receiver = Principal::Agent(agent.clone());
                let since = sending.missing.get_or_insert_with(Instant::now);
                return match others.agents.removed_node_of(agent) {
                    Some(node) => Way::Nowhere(Refusal::Unreachable {
                        receiver,
                        node,
                        reason: "it was removed from the cluster".into(),
                    }),
                    None if since.elapsed() < MISSING_FOR
                        || !Box::pin(self.is_certainly_absent(agent)).await =>
                    {
                        Way::Waiting("the directory on this node does not have the receiver yet")
                    }
                    None => Way::Nowhere(Refusal::UnknownReceiver(receiver)),
                };
            }
        };
        sending.missing = None;
        node.map_or(
            Way::Waiting("no node that runs the receiver is reachable"),
            Way::To,
        )
    }

    /// Sends a page to a node. Messages without a verdict wait behind one that does.
    async fn offer(
        &self,
        sending: &mut Sending<'_>,
        node: &Name,
        page: &[Pending],
    ) -> Vec<Verdict> {
        let (outbox, home) = (sending.outbox, sending.home);
        let agent = &outbox.receiver;
        for Pending { envelope, .. } in page {
            self.until_arrived(envelope, node).await;
        }
        // For each message: whether an outdated token will be replaced, or why it is not sent.
        let (mut messages, mut checked, mut held) = (Vec::new(), Vec::new(), None);
        for Pending { envelope, .. } in page {
            match self.with_authority(envelope, node) {
                Ok(message) if self.exceeds_token_rate(outbox, node, &message) => {
                    held = Some(Verdict::Later(BusyWith::Rate.as_str().to_owned()));
                    break;
                }
                Ok(message) => {
                    checked.push(Ok(
                        message.own.is_none() && home.replaces_token_of(&envelope.sender)
                    ));
                    messages.push(message);
                }
                Err(Refusal::Denied(why))
                    if is_early(&why.refusal)
                        || self.awaits_token(&envelope.sender, &why.refusal)
                        // The token was replaced a moment ago.
                        || (is_about_issuer(&why.refusal)
                            && self.with_authority(envelope, node).is_ok()) =>
                {
                    held = Some(Verdict::Later(why.to_string()));
                    break;
                }
                Err(refusal) => checked.push(Err(refusal)),
            }
        }
        let mut results = self.deliver_to(agent, node, messages).await.into_iter();
        let verdict = |checked: Result<bool, Refusal>| {
            let is_replaceable = match checked {
                Ok(is_replaceable) => is_replaceable,
                Err(refusal) => return Verdict::Never(refusal),
            };
            let error = match results.next() {
                Some(Ok(())) => return Verdict::Stored,
                Some(Err(error)) => error,
                None => return Verdict::Later("the receiver has left its node".to_owned()),
            };
            sending.depth = sending.depth.max(error.depth());
            let is_moving = error.is_unknown_receiver() && self.may_be_elsewhere(agent, node);
            let is_replaced = error.is_unknown_issuer() && is_replaceable;
            if is_moving || is_replaced || !error.is_final() {
                return Verdict::Later(error.to_string());
            }
            let receiver = Principal::Agent(agent.clone());
            Verdict::Never(Refusal::of_remote(error, &receiver, node))
        };
        checked.into_iter().map(verdict).chain(held).collect()
    }

    /// Whether an agent may exist although `node` does not know it. The directory decides that: the agent may be on its way to that
    /// node or have left it, or it has stayed pinned to this node after a move that was refused.
    fn may_be_elsewhere(&self, agent: &Address, node: &Name) -> bool {
        match self.target_of(agent) {
            Some(target) => target != Target::Node(node.clone()),
            None => !self.is_own(node) && self.is_pinned_here(agent),
        }
    }

    fn is_pinned_here(&self, agent: &Address) -> bool {
        let port = self.0.routes.get(agent);
        port.is_some_and(|port| port.home.partition().is_none())
    }

    /// Counts a message of a paced outbox towards the rates of its token, unless this gateway receives and counts it.
    ///
    /// SECURITY: each receiving node counts too, but only its own messages.
    fn exceeds_token_rate(&self, outbox: &OutboxId, to: &Name, message: &RemoteMessage) -> bool {
        let envelope = &message.envelope;
        if self.others().is_none()
            || self.is_own(to)
            || paced_outbox_for(envelope).as_ref() != Some(outbox)
        {
            return false;
        }
        let route_request = RouteRequest {
            token: message.token.as_ref(),
            ..RouteRequest::of(envelope)
        };
        let routed = self.route(&route_request, self.now());
        routed.is_ok_and(|(permit, _)| !self.is_in_token_rate(&permit))
    }

    /// Sends messages to a node. Returns the result of each; none if their receiver has left that node meanwhile.
    async fn deliver_to(
        &self,
        receiver: &Address,
        node: &Name,
        messages: Vec<RemoteMessage>,
    ) -> Vec<Result<(), NotDelivered>> {
        if messages.is_empty() {
            return Vec::new();
        }
        let Some(others) = self.others().filter(|_| !self.is_own(node)) else {
            return self.deliver_here(node, messages).await;
        };
        let mut changes = self.leader_changes();
        // The connection to a node that has crashed looks open for longer than the election takes.
        let replaced = async {
            let leader = || self.leader_of(self.partition_of(receiver)?);
            while leader().is_none_or(|now| now == *node) {
                if changes.changed().await.is_err() {
                    std::future::pending::<()>().await;
                }
            }
        };
        tokio::select! {
            biased;
            results = others.gateways.deliver(node, messages) => results,
            () = replaced => Vec::new(),
        }
    }

    /// Stores messages in another ledger of this node, as if another node had sent them.
    async fn deliver_here(
        &self,
        own: &Name,
        messages: Vec<RemoteMessage>,
    ) -> Vec<Result<(), NotDelivered>> {
        let (mut inbound_order, count) = (InboundOrder::default(), messages.len());
        let mut begun = Vec::with_capacity(count);
        for message in messages {
            begun.push(inbound_order.store(self, own, message));
        }
        // In a task, so that a stored message is delivered even if this outbox ends meanwhile.
        let delivering = self.0.tasks.spawn(async move {
            let mut results = Vec::with_capacity(count);
            for storing in begun {
                results.push(match storing {
                    Ok(storing) => storing.stored().await.deliver(),
                    Err(error) => Err(error),
                });
            }
            results
        });
        delivering.await.unwrap_or_default()
    }

    /// A stored message with the current token of its sender.
    fn with_authority(&self, stored: &Arc<Envelope>, to: &Name) -> Result<RemoteMessage, Refusal> {
        let sender = stored.sender.as_agent();
        let is_namesake = |sender: &Address| {
            !self.is_own(to)
                && self.is_pinned_here(sender)
                && matches!(self.target_of(sender), Some(Target::Node(_)))
        };
        let absent = sender.filter(|sender| self.0.routes.get(sender).is_none());
        if absent.is_some_and(|sender| self.is_elsewhere(sender)) || sender.is_some_and(is_namesake)
        {
            // A dead letter whose receiver was moved, or an agent whose name another node has entered: this node cannot act for it.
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
        let chosen = chosen.map(|bytes| self.delegated_token(bytes).map_err(refused));
        let (token, own) = match chosen.transpose()? {
            Some(chosen) => (Some(chosen), own),
            None => (own, None),
        };
        Ok(RemoteMessage {
            waiting: self.waiting_operator(&envelope, to),
            envelope: in_transit(&envelope, || self.now()),
            token,
            own,
            cause: stored.trace.cause,
            is_hurried: true,
        })
    }

    /// Moves a message that its receiver can never accept to the dead letters, and answers the sender.
    async fn give_up(
        &self,
        sending: &Sending<'_>,
        pending: &Pending,
        refusal: Refusal,
    ) -> Result<(), LedgerError> {
        // INVARIANT: the agents of a closed home lose their ports, which is no reason to give up their messages.
        if sending.home.is_closed() {
            return Err(LedgerError::Deposed);
        }
        let (envelope, _) = without_token(&pending.envelope);
        let (kind, reason) = (refusal.kind(), refusal.to_string());
        let answer =
            self.final_answer(sending.home, &envelope, Performative::Refuse, kind, &reason);
        let letter = DeadLetter {
            envelope: Arc::clone(&envelope),
            at_ms: unix_ms(self.now()),
            attempts: 1,
            kind: kind.to_owned(),
            reason: reason.clone(),
        };
        sending.settle(Mark::Dead(letter), answer.as_ref()).await?;
        self.record_refused(&envelope, &refusal);
        self.record(&envelope, Step::DeadLettered { reason });
        if let Some(answer) = answer {
            self.deliver_final(&answer);
        }
        Ok(())
    }
}
