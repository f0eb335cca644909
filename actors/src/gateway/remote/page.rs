//! Delivers one page of an outbox: finds the node of each receiver, sends the messages, and clears those that were stored.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::Duration,
};

use caxton_capabilities::{Name, Principal};
use futures_util::future::{BoxFuture, join_all};
use tokio::time::Instant;

use super::{
    InboundOrder, Target, denied, in_transit, is_about_issuer,
    outbox::{Outbox, Pass, without_token},
    refusal::NextAttempt,
};
use crate::{
    envelope::{Envelope, Performative, Step},
    gateway::{FinalAnswer, Gateway, Refusal, decision::is_early},
    ports::{
        Acceptance, DeadLetter, LedgerError, Mark, PartitionId, Pending, Settlement,
        remote::{NotDelivered, OtherNodes, RemoteMessage},
        unix_ms,
    },
};

/// How long a receiver must be missing in the directory before its messages are given up: the copy of a node that has just
/// begun to lead can be older than that of the former leader.
const MISSING_FOR: Duration = Duration::from_secs(3);

const SENT_ELSEWHERE: &str = "the sender runs on another node, and only that node can send its messages to others: let the sender send the message again";

/// Where the messages to one receiver go now.
#[derive(Clone)]
enum Way {
    /// To this node, which leads the partition if there is one.
    To(Name, Option<PartitionId>),
    Waiting,
    /// The receiver does not exist.
    Nowhere,
}

/// The messages of a page for one node.
#[derive(Default)]
struct Batch {
    messages: Vec<RemoteMessage>,
    /// For each message: as it was stored, and the partition of its receiver.
    sent: Vec<Sent>,
}

struct Sent {
    envelope: Arc<Envelope>,
    partition: Option<PartitionId>,
    has_own_token: bool,
}

impl Gateway {
    /// Returns `false` if the outbox must begin again after a pause.
    pub(super) async fn send_page(
        &self,
        others: &OtherNodes,
        outbox: &mut Outbox,
        page: Vec<Pending>,
        pass: &mut Pass,
    ) -> bool {
        let Some(batches) = self.batches(outbox, page, pass).await else {
            return false;
        };
        let delivering = batches.into_iter().map(async |(node, batch)| {
            let envelopes = batch.sent.iter().map(|sent| &*sent.envelope).collect();
            self.0.remote.unanswered.until_none_before(envelopes).await;
            let results = self.deliver_batch(others, &node, batch.messages, &batch.sent);
            (results.await, node, batch.sent)
        });
        let delivered = join_all(delivering).await;
        let _running = self.0.remote.outboxes.running.read().await;
        let (unsent, mut done, mut is_sent) = (&self.0.remote.unsent, Vec::new(), true);
        for (results, node, all) in delivered {
            for (sent, result) in all.iter().zip(results) {
                let envelope = &sent.envelope;
                let Err(error) = result else {
                    pass.has_delivered = true;
                    unsent.remove(envelope);
                    done.push(settle(outbox, Mark::Done(envelope.id), None));
                    continue;
                };
                match self.next_attempt(outbox, sent, &error) {
                    NextAttempt::Final => {
                        let refusal = Refusal::of_remote(error, &envelope.receiver, &node);
                        is_sent &= self.give_up(outbox, envelope, &refusal).await.is_ok();
                    }
                    // The receiver is being unpinned, which this node's directory does not show yet.
                    NextAttempt::LaterForReceiver if error.is_for_other_node() => {
                        pass.moving.insert(envelope.receiver.clone());
                        self.postpone(envelope, pass);
                    }
                    NextAttempt::LaterForReceiver => {
                        self.postpone(envelope, pass);
                    }
                    NextAttempt::LaterForNode => {
                        unsent.remove_all(envelope);
                        tracing::debug!(node = node.as_str(), %error, "durable messages wait");
                        is_sent = false;
                    }
                }
            }
        }
        // They share a flush, because all were submitted before.
        join_all(done).await.iter().all(Result::is_ok) && is_sent
    }

    /// Skips the messages to a receiver until the next pass.
    fn postpone(&self, envelope: &Envelope, pass: &mut Pass) {
        pass.busy.insert(envelope.receiver.clone());
        // A handover is short, and later messages of the conversation must still follow this one.
        let is_in_partition = |agent| self.partition_of(agent).is_some();
        if !pass.moving.contains(&envelope.receiver)
            && !envelope.receiver.as_agent().is_some_and(is_in_partition)
        {
            self.0.remote.unsent.remove_all(envelope);
        }
    }

    /// The messages of a page that can be sent now, by node. `None` if the ledger has failed.
    async fn batches(
        &self,
        outbox: &mut Outbox,
        page: Vec<Pending>,
        pass: &mut Pass,
    ) -> Option<BTreeMap<Name, Batch>> {
        let mut batches = BTreeMap::<Name, Batch>::new();
        // INVARIANT: all messages to one receiver take the same way, so that they keep their order.
        let mut ways = HashMap::new();
        for Pending { envelope, .. } in page {
            let receiver = &envelope.receiver;
            // A caller is busy because it waits for this very reply.
            let is_behind = pass.busy.contains(receiver) && envelope.answered_call().is_none();
            let way = if is_behind || self.holds(receiver) {
                Way::Waiting
            } else {
                let way = ways.entry(receiver.clone());
                way.or_insert_with(|| self.way(outbox, receiver)).clone()
            };
            let refusal = match way {
                Way::Waiting => None,
                Way::Nowhere => Some(Refusal::UnknownReceiver(receiver.clone())),
                Way::To(node, partition) => match self.with_authority(&envelope, &node) {
                    Ok(mut message) => {
                        let batch = batches.entry(node).or_default();
                        let travelling = in_transit(&message.envelope, || self.now());
                        batch.sent.push(Sent {
                            envelope: std::mem::replace(&mut message.envelope, travelling),
                            partition,
                            has_own_token: message.own.is_none(),
                        });
                        batch.messages.push(message);
                        continue;
                    }
                    Err(Refusal::Denied(why))
                        if is_early(&why.refusal)
                            || self.awaits_token(&envelope.sender, &why.refusal)
                            // The token was replaced a moment ago.
                            || (is_about_issuer(&why.refusal)
                                && self.with_authority(&envelope, &node).is_ok()) =>
                    {
                        None
                    }
                    Err(refusal) => Some(refusal),
                },
            };
            match refusal {
                None => self.postpone(&envelope, pass),
                Some(refusal) => {
                    let (envelope, _) = without_token(&envelope);
                    self.give_up(outbox, &envelope, &refusal).await.ok()?;
                }
            }
        }
        Some(batches)
    }

    fn way(&self, outbox: &mut Outbox, receiver: &Principal) -> Way {
        let Some(agent) = receiver.as_agent() else {
            return Way::Nowhere;
        };
        let is_down = |node| self.others().is_none_or(|all| all.gateways.is_down(node));
        let target = self.target_of(agent);
        let node = match (&target, &outbox.node) {
            (Some(Target::Partition(partition)), _) => {
                let leader = self.running_leader_of(*partition);
                return leader.map_or(Way::Waiting, |node| Way::To(node, Some(*partition)));
            }
            (_, Some(node)) => Some(node).filter(|node| !is_down(node)),
            _ if self.0.routes.get(agent).is_some() => self.own_name(),
            (Some(Target::Node(node)), None) => Some(node).filter(|node| !is_down(node)),
            (Some(Target::Outbox) | None, None) => {
                let since = outbox.missing.entry(receiver.clone());
                let is_gone = since.or_insert_with(Instant::now).elapsed() >= MISSING_FOR;
                return if is_gone && !self.is_behind() {
                    Way::Nowhere
                } else {
                    Way::Waiting
                };
            }
        };
        node.map_or(Way::Waiting, |node| Way::To(node.clone(), None))
    }

    /// Sends messages to a node, and returns the result of each.
    async fn deliver_batch(
        &self,
        others: &OtherNodes,
        node: &Name,
        messages: Vec<RemoteMessage>,
        sent: &[Sent],
    ) -> Vec<Result<(), NotDelivered>> {
        if self.is_own(node) {
            return self.deliver_here(node, messages).await;
        }
        let mut changes = self.leader_changes();
        // The connection to a node that has crashed looks open for longer than the election takes.
        let replaced = async {
            let has_moved = |partition| self.leader_of(partition).is_some_and(|now| now != *node);
            while !sent.iter().filter_map(|one| one.partition).any(has_moved) {
                if changes.changed().await.is_err() {
                    std::future::pending::<()>().await;
                }
            }
        };
        tokio::select! {
            biased;
            results = others.gateways.deliver(node, messages) => results,
            () = replaced => {
                let unknown = NotDelivered::Unknown("another node leads the partition".to_owned());
                vec![Err(unknown); sent.len()]
            }
        }
    }

    /// Stores messages in other ledgers of this node, as if another node had sent them.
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
        let stopping =
            |_| vec![Err(NotDelivered::Unknown("this node is stopping".to_owned())); count];
        delivering.await.unwrap_or_else(stopping)
    }

    fn next_attempt(&self, outbox: &Outbox, sent: &Sent, error: &NotDelivered) -> NextAttempt {
        let has_moved = |agent| self.partition_of(agent).is_some();
        // The directory decides whether an agent of a partition exists: its leader may not have loaded it yet.
        let is_arriving = error.is_unknown_receiver()
            && (sent.partition.is_some()
                || sent.envelope.receiver.as_agent().is_some_and(has_moved));
        let is_replaced =
            error.is_unknown_issuer() && sent.has_own_token && outbox.home.partition().is_some();
        match NextAttempt::of(error) {
            _ if is_arriving || is_replaced => NextAttempt::LaterForReceiver,
            // Other nodes accept the other messages of the common outbox.
            NextAttempt::LaterForNode if outbox.node.is_none() => NextAttempt::LaterForReceiver,
            next => next,
        }
    }

    /// A stored message with the current token of its sender.
    fn with_authority(&self, stored: &Arc<Envelope>, to: &Name) -> Result<RemoteMessage, Refusal> {
        let sender = stored.sender.as_agent();
        let sender = sender.filter(|sender| self.0.routes.get(sender).is_none());
        if sender.is_some_and(|sender| self.is_elsewhere(sender)) {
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
        let chosen = chosen.map(|bytes| self.delegated_token(bytes).map_err(refused));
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
    pub(super) async fn give_up(
        &self,
        outbox: &Outbox,
        envelope: &Arc<Envelope>,
        refusal: &Refusal,
    ) -> Result<(), LedgerError> {
        // INVARIANT: the agents of a closed home lose their ports, which is no reason to give up their messages.
        if outbox.home.is_closed() {
            return Err(LedgerError::Deposed);
        }
        let (kind, reason) = (refusal.kind(), refusal.to_string());
        let answer = self.final_answer(&outbox.home, envelope, Performative::Refuse, kind, &reason);
        let letter = DeadLetter {
            envelope: Arc::clone(envelope),
            at_ms: unix_ms(self.now()),
            attempts: 1,
            kind: kind.to_owned(),
            reason: reason.clone(),
        };
        settle(outbox, Mark::Dead(letter), answer.as_ref()).await?;
        self.0.remote.unsent.remove(envelope);
        self.record_refused(envelope, refusal);
        self.record(envelope, Step::DeadLettered { reason });
        if let Some(answer) = answer {
            self.deliver_final(&answer);
        }
        Ok(())
    }
}

/// Marks a message of an outbox. It is submitted at once, so that several calls share a flush.
fn settle(
    outbox: &Outbox,
    mark: Mark,
    answer: Option<&FinalAnswer>,
) -> BoxFuture<'static, Result<Vec<Acceptance>, LedgerError>> {
    outbox.home.ledger().settle(Settlement {
        agent: outbox.id(),
        mark,
        writes: BTreeMap::new(),
        outgoing: Vec::from_iter(answer.and_then(FinalAnswer::outgoing)),
        replies: Vec::from_iter(answer.and_then(FinalAnswer::reply)),
        refused: Vec::new(),
    })
}
