//! Durable messages of operators to agents in partitions. The node that was asked stores nothing: it acknowledges a message when
//! the partition has committed it, and repeats it under the same id while the leader changes.
//!
//! The reply to a request is stored with the reaction, so that the next leader can send it to a client that still waits. Unless
//! the client chose the key, the asking node has that reply deleted with a later request, usually before the database has it.

use std::{sync::Arc, time::Duration};

use caxton_capabilities::{Name, Principal};
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use tokio::{
    sync::watch,
    time::{Instant, timeout_at},
};

use crate::{
    envelope::{Delivery, Envelope},
    gateway::{
        Accepted, AgentPort, BusyWith, Gateway, Home, Refusal, RequestError,
        remote::{in_transit, is_well_formed, on_arrival},
    },
    new_message::NewMessage,
    ports::{
        LedgerError, PartitionId, Submission, has_client_key, has_idempotency_key,
        remote::{NotDelivered, RepeatedRequest},
        time_for, with_stored_reply,
    },
};

/// How long a message waits for a leader: several elections.
const ACCEPTED_WITHIN: Duration = Duration::from_secs(8);

/// The shortest and the longest pause between two attempts. It is an eighth of the time since the leader has changed: a handover
/// takes milliseconds, an election seconds.
const PAUSES: (Duration, Duration) = (Duration::from_millis(1), Duration::from_millis(100));

/// How often a waiting request asks for its reply although the leader is the same: a connection may have lost it.
const ASK_EVERY: Duration = Duration::from_secs(2);

/// How long a stored reply may take after the answer that its request is known.
const REPLY_WITHIN: Duration = Duration::from_secs(1);

/// Why an attempt did not succeed.
enum Failed {
    /// Another attempt would be refused too.
    Finally(Refusal),
    /// The node does not lead, or cannot be reached. It has stored nothing.
    Unsent,
    /// The message may be stored.
    Unknown,
}

impl Gateway {
    /// The partition that must commit this message of an operator, if any.
    pub(in crate::gateway) fn committing(&self, message: &NewMessage) -> Option<PartitionId> {
        if message.delivery != Some(Delivery::AtLeastOnce) {
            return None;
        }
        let receiver = message.receiver.as_agent()?;
        match self.0.routes.get(receiver) {
            Some(port) => port.home.partition(),
            None => self.partition_of(receiver),
        }
    }

    /// Sends a durable message, and returns when its partition has committed it.
    pub(in crate::gateway) async fn send_to_partition(
        &self,
        partition: PartitionId,
        message: NewMessage,
    ) -> Result<Accepted, Refusal> {
        let is_signed = message.is_signed;
        let envelope = Arc::new(self.stamped(message, self.now()));
        let deadline = Instant::now() + ACCEPTED_WITHIN + time_for(envelope.content.len());
        self.submit(partition, &envelope, is_signed, deadline).await
    }

    /// Sends a durable message, and waits for the reply of whichever node leads the partition.
    pub(in crate::gateway) async fn request_from_partition(
        &self,
        partition: PartitionId,
        mut message: NewMessage,
        timeout: Duration,
    ) -> Result<(Accepted, Arc<Envelope>), RequestError> {
        let (begun, now, is_signed) = (Instant::now(), self.now(), message.is_signed);
        let new_id = || with_stored_reply(self.parts().ids.message_at(now));
        message.id = Some(message.id.unwrap_or_else(new_id));
        let asked = Arc::new(self.stamped(message, now));
        let ticket = self.ticket(&asked);
        // Before the message is sent, so that no later leader is missed.
        let leaders = self.slot(partition).leader.subscribe();
        let deadline = begun + ACCEPTED_WITHIN + time_for(asked.content.len());
        let accepted = self.submit(partition, &asked, is_signed, deadline).await?;
        let answer = match ticket {
            Some(mut ticket) => tokio::select! {
                biased;
                answer = self.0.timers.timeout_at(begun + timeout, ticket.answer()) => answer.flatten(),
                () = self.keep_asking(partition, &asked, leaders, accepted.duplicate) => None,
            },
            None => None,
        };
        match answer {
            Some(answer) => {
                if !has_client_key(asked.id) {
                    self.slot(partition).finish(asked.id);
                }
                Ok((accepted, answer))
            }
            None if self.is_draining() && begun.elapsed() < timeout => {
                Err(RequestError::NodeStopped { accepted })
            }
            None => Err(RequestError::NoAnswer {
                accepted,
                waited: timeout.min(begun.elapsed()),
                outage: self.outage(&asked.receiver),
            }),
        }
    }

    /// An earlier request with the key of `asked`, whose agent has been removed since, and its reply if there is one. The
    /// directory no longer names the agent's partition, so all are asked.
    pub(in crate::gateway) async fn request_of_removed(
        &self,
        asked: &Arc<Envelope>,
    ) -> Option<(Accepted, Option<Arc<Envelope>>)> {
        let submission = Submission::Repeated(RepeatedRequest::of(asked)?);
        let (mut ticket, deadline) = (self.ticket(asked)?, Instant::now() + ASK_EVERY);
        let partitions: Vec<_> = self.0.partitions.slots.load().keys().copied().collect();
        let ask =
            |partition| Box::pin(self.at_leader(partition, asked, &submission, false, deadline));
        let mut answers: FuturesUnordered<_> = partitions.into_iter().map(ask).collect();
        let accepted = loop {
            if let Ok(accepted) = answers.next().await? {
                break accepted;
            }
        };
        // A stored reply is sent before that answer, but not on the same stream.
        let reply = timeout_at(Instant::now() + REPLY_WITHIN, ticket.answer()).await;
        let reply = reply.ok().flatten();
        let is_of_receiver =
            |reply: &Arc<Envelope>| [&asked.receiver, &Principal::Node].contains(&&reply.sender);
        reply
            .as_ref()
            .is_none_or(is_of_receiver)
            .then_some((accepted, reply))
    }

    /// Tells each new leader that this node waits for a reply. Returns if the partition has forgotten the request.
    async fn keep_asking(
        &self,
        partition: PartitionId,
        asked: &Arc<Envelope>,
        mut leaders: watch::Receiver<Option<Name>>,
        is_repeated: bool,
    ) {
        // The reply to a repeated request may be deleted, and then there is nothing to wait for.
        let mut pause = if is_repeated { PAUSES.1 } else { ASK_EVERY };
        loop {
            let _changed_or_due = timeout_at(Instant::now() + pause, leaders.changed()).await;
            let Some(repeated) = RepeatedRequest::of(asked) else {
                return;
            };
            let submission = Submission::Repeated(repeated);
            let deadline = Instant::now() + ASK_EVERY;
            let asking = self.at_leader(partition, asked, &submission, false, deadline);
            pause = match Box::pin(asking).await {
                Err(Refusal::Forgotten) => return,
                Err(_) => PAUSES.1,
                Ok(_) => ASK_EVERY,
            };
        }
    }

    async fn submit(
        &self,
        partition: PartitionId,
        envelope: &Arc<Envelope>,
        is_signed: bool,
        deadline: Instant,
    ) -> Result<Accepted, Refusal> {
        if self.is_draining() {
            return Err(Refusal::Draining);
        }
        let (bytes, max) = (envelope.content.len(), self.limits().message_bytes_max);
        if bytes > max {
            return Err(Refusal::TooLarge { bytes, max });
        }
        // An earlier message was queued on this node, or sent while the receiver was pinned.
        let follows = |agent| self.0.home.has_unsent(agent, envelope.conversation);
        while envelope.receiver.as_agent().is_some_and(follows) {
            if Instant::now() >= deadline {
                return Err(Refusal::NoLeader {
                    receiver: envelope.receiver.clone(),
                    partition,
                    may_be_stored: false,
                });
            }
            tokio::time::sleep(PAUSES.0).await;
        }
        let submission = Submission::Message {
            envelope: in_transit(envelope, || self.now()),
            finished: self.slot(partition).take_finished(),
        };
        let accepted = self.at_leader(partition, envelope, &submission, is_signed, deadline);
        let accepted = accepted.await?;
        Ok(Accepted {
            // An attempt of this very request may have stored the message.
            duplicate: accepted.duplicate && accepted.trace != envelope.trace.trace,
            ..accepted
        })
    }

    /// Repeats a request until the leader of the partition has answered it.
    async fn at_leader(
        &self,
        partition: PartitionId,
        envelope: &Envelope,
        submission: &Submission,
        is_signed: bool,
        deadline: Instant,
    ) -> Result<Accepted, Refusal> {
        let (mut partition, mut leaders) = (partition, self.slot(partition).leader.subscribe());
        let (mut since, mut may_be_stored) = (Instant::now(), false);
        loop {
            let listed = envelope
                .receiver
                .as_agent()
                .and_then(|agent| self.partition_of(agent));
            if let Some(next) = listed.filter(|listed| *listed != partition) {
                // INVARIANT: only requests with a key move with their agent. Another message could be handled twice.
                if may_be_stored && !has_idempotency_key(envelope.id) {
                    return Err(Refusal::NoLeader {
                        receiver: envelope.receiver.clone(),
                        partition,
                        may_be_stored,
                    });
                }
                (partition, leaders) = (next, self.slot(next).leader.subscribe());
            }
            let failed = match self.running_leader_of(partition) {
                None => Failed::Unsent,
                Some(leader) => {
                    let attempt = async {
                        self.until_arrived(envelope, &leader).await;
                        (self.attempt(&leader, partition, envelope, submission, is_signed)).await
                    };
                    let replaced = leaders.wait_for(|now| now.as_ref() != Some(&leader));
                    tokio::select! {
                        biased;
                        result = timeout_at(deadline, attempt) => match result {
                            Ok(Ok(accepted)) => return Ok(accepted),
                            Ok(Err(failed)) => failed,
                            Err(_late) => Failed::Unknown,
                        },
                        () = async { drop(replaced.await) } => {
                            since = Instant::now();
                            Failed::Unknown
                        }
                    }
                }
            };
            match failed {
                // A refusal says that the message has no effect, which an earlier attempt may have.
                Failed::Finally(Refusal::Busy { .. }) if may_be_stored => {}
                Failed::Finally(refusal) if is_signed => {
                    return Err(refusal.of_signed(&envelope.receiver, may_be_stored));
                }
                Failed::Finally(refusal) => return Err(refusal),
                Failed::Unknown => may_be_stored = true,
                Failed::Unsent => {}
            }
            let pause = (since.elapsed() / 8).clamp(PAUSES.0, PAUSES.1);
            if Instant::now() + pause >= deadline || self.is_draining() {
                return Err(Refusal::NoLeader {
                    receiver: envelope.receiver.clone(),
                    partition,
                    may_be_stored,
                });
            }
            if timeout_at(Instant::now() + pause, leaders.changed())
                .await
                .is_ok()
            {
                since = Instant::now();
            }
        }
    }

    async fn attempt(
        &self,
        leader: &Name,
        partition: PartitionId,
        envelope: &Envelope,
        submission: &Submission,
        is_signed: bool,
    ) -> Result<Accepted, Failed> {
        let Some((own, leaders)) = self.0.partitions.cluster.get() else {
            return Err(Failed::Unsent);
        };
        let refusal = if leader == own {
            let taken = self.take_submission(own, partition, submission.clone(), is_signed);
            match taken.await {
                Ok(accepted) => return Ok(accepted),
                Err(refusal) => refusal,
            }
        } else {
            match leaders.submit(leader, partition, submission.clone()).await {
                Ok(accepted) => return Ok(accepted),
                Err(NotDelivered::Unknown(_)) => return Err(Failed::Unknown),
                Err(error) => Refusal::of_remote(error, &envelope.receiver, leader),
            }
        };
        let is_listed = |agent| self.partition_of(agent).is_some();
        Err(match refusal {
            Refusal::NotDurable(LedgerError::Deposed) => Failed::Unknown,
            Refusal::Moved(_) | Refusal::Unreachable { .. } => Failed::Unsent,
            // The agent is about to arrive in the partition, or this node is about to learn of its removal.
            Refusal::UnknownReceiver(_) if envelope.receiver.as_agent().is_some_and(is_listed) => {
                Failed::Unsent
            }
            refusal => Failed::Finally(refusal),
        })
    }

    /// Serves a request that an operator has sent to the node `from`.
    ///
    /// SECURITY: that node's word is needed only for who the operator is. The message is authorized here.
    ///
    /// # Errors
    /// The refusal, as that node receives it.
    pub async fn submitted(
        &self,
        from: &Name,
        partition: PartitionId,
        submission: Submission,
    ) -> Result<Accepted, NotDelivered> {
        self.decides_now().map_err(NotDelivered::unavailable)?;
        if let Some(others) = self.others() {
            others.gateways.heard_from(from);
        }
        let taken = self.take_submission(from, partition, submission, false);
        taken
            .await
            .map_err(|refusal| NotDelivered::refused(&refusal))
    }

    async fn take_submission(
        &self,
        from: &Name,
        partition: PartitionId,
        submission: Submission,
        is_signed: bool,
    ) -> Result<Accepted, Refusal> {
        let home = self.home_of(partition).filter(|home| home.is_open());
        let home = home.ok_or(Refusal::Moved(Principal::Node))?;
        let envelope = match submission {
            Submission::Message { envelope, finished } => {
                if !finished.is_empty() {
                    home.ledger().forget_requests(&finished);
                }
                envelope
            }
            Submission::Repeated(repeated) => {
                let first = self.repeat_in(&home, from, &repeated, None)?;
                return first.ok_or(Refusal::Forgotten);
            }
        };
        let mut envelope = Arc::unwrap_or_clone(envelope);
        let now = self.now();
        on_arrival(&mut envelope, now);
        let Principal::Operator(operator) = envelope.sender.clone() else {
            return Err(Refusal::malformed());
        };
        if !is_well_formed(&envelope) || envelope.delivery != Delivery::AtLeastOnce {
            return Err(Refusal::malformed());
        }
        (envelope.tokens, envelope.behalf, envelope.delegated_token) =
            (Vec::new(), Vec::new(), None);
        let (repeated, receiver) = (RepeatedRequest::of(&envelope), envelope.receiver.clone());
        let earlier = || match &repeated {
            Some(repeated) => self.repeat_in(&home, from, repeated, Some(&receiver)),
            None => Ok(None),
        };
        if self.may_have_void_key(&home, &envelope).await {
            return Err(Refusal::Moved(receiver.clone()));
        }
        if let Some(first) = earlier()? {
            return Ok(first);
        }
        if !self.is_own(from) {
            self.remember_waiting(envelope.conversation, envelope.id, &operator, from);
        }
        let accepted = self.store_in(&home, envelope, is_signed).await?;
        if accepted.duplicate {
            // The first request was stored at the same time.
            earlier()?;
        }
        Ok(accepted)
    }

    /// Whether `home` remembers the request for a receiver that it no longer has, and that may exist elsewhere. That agent may have
    /// been restored or replaced since, which only its present ledger knows.
    async fn may_have_void_key(&self, home: &Arc<Home>, request: &Envelope) -> bool {
        let is_here = |port: Arc<AgentPort>| Arc::ptr_eq(&port.home, home);
        let Some(agent) = request.receiver.as_agent() else {
            return false;
        };
        !self.0.routes.get(agent).is_some_and(is_here)
            && matches!(home.ledger().keyed_request(request.id), Ok(Some(_)))
            && !Box::pin(self.is_certainly_absent(agent)).await
    }

    /// Authorizes and stores a message for an agent in `home`.
    async fn store_in(
        &self,
        home: &Arc<Home>,
        envelope: Envelope,
        is_signed: bool,
    ) -> Result<Accepted, Refusal> {
        let receiver = envelope.receiver.clone();
        let prepared = self.prepare(home, envelope, None, is_signed, self.now());
        let mut prepared = prepared.map_err(|(_unsent, refusal)| match refusal {
            Refusal::NotKnownYet(_) => self.absent(&receiver),
            refusal => refusal,
        })?;
        if !prepared.is_for_agent_in(home) {
            return Err(self.absent(&receiver));
        }
        // Each request whose client waits has a key.
        prepared.is_awaited = has_idempotency_key(prepared.envelope.id);
        self.commit(prepared)
            .await
            .map_err(|refusal| match refusal {
                Refusal::NotDurable(LedgerError::Busy) => Refusal::Busy {
                    receiver,
                    with: BusyWith::Mailbox,
                },
                refusal => refusal,
            })
    }
}
