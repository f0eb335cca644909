//! Performs the lines of a device, one after the other. A task exists only while lines wait.

use std::{
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use caxton_actors::{
    envelope::{Delivery, Envelope},
    new_message::NewMessage,
};
use caxton_capabilities::{Name, Performative};
use caxton_remote::protocol::{CALL_TIMEOUT_MS, Event, OPEN_REQUESTS_MAX, Outgoing, Request};
use tokio::{sync::Semaphore, time::timeout};
use tokio_util::sync::CancellationToken;

use super::{
    Client, Presence,
    convert::{Invalid, incoming, keyed_id, new_message},
    delivery::Outcome,
};
use crate::{
    Devices, locked,
    relay::{ToGateway, ToHome},
};

/// Agents in an answer to `find`. With the longest addresses they take 198 kB, and a line to a device has at most 256 KiB.
const FOUND_MAX: usize = 1_500;

/// Lines of one agent that wait: the open requests of its stream and its WebSockets, and the lines without an answer.
const QUEUE_MAX: usize = 16 * OPEN_REQUESTS_MAX;
/// The bytes of all that wait on this node, above which each agent may have only one.
const QUEUED_BYTES_MAX: usize = 256 << 20;
const CALLS_MAX: usize = 4 * OPEN_REQUESTS_MAX;
const CALL_TIMEOUT_MS_MAX: u64 = 600_000;

/// A frame that waits. It counts towards the node's limit until it is dropped.
pub(super) struct Work {
    from: Name,
    frame: Option<ToHome>,
    payload: Bytes,
    queued_bytes: Arc<AtomicUsize>,
}

impl Work {
    pub(super) fn new(
        from: Name,
        frame: ToHome,
        payload: Bytes,
        queued_bytes: &Arc<AtomicUsize>,
    ) -> Self {
        queued_bytes.fetch_add(payload.len(), Ordering::Relaxed);
        Self {
            from,
            frame: Some(frame),
            payload,
            queued_bytes: Arc::clone(queued_bytes),
        }
    }
}

impl Drop for Work {
    fn drop(&mut self) {
        self.queued_bytes
            .fetch_sub(self.payload.len(), Ordering::Relaxed);
    }
}

impl Devices {
    pub(super) fn enqueue(&self, presence: &Arc<Presence>, work: Work) {
        let mut state = locked(&presence.state);
        let is_full = state.queue.len() >= QUEUE_MAX
            || (!state.queue.is_empty()
                && self.homes.queued_bytes.load(Ordering::Relaxed) > QUEUED_BYTES_MAX);
        if let Some(ToHome::Line(connection, client)) = work.frame.as_ref().filter(|_| is_full) {
            self.counts.refuse("limit-requests");
            let event = Event::error(
                Request::ref_in(&work.payload),
                "busy",
                format!("too many requests wait: at most {OPEN_REQUESTS_MAX} may be open"),
            );
            return self.tell_client(&work.from, *connection, *client, &event);
        }
        state.queue.push_back(work);
        if !std::mem::replace(&mut state.is_working, true) {
            drop(state);
            self.run_now(|this| this.work(Arc::clone(presence)));
        }
    }

    async fn work(self: Arc<Self>, presence: Arc<Presence>) {
        let next = || {
            let mut state = locked(&presence.state);
            state.is_working = !state.queue.is_empty();
            if !state.is_working {
                // Most devices are idle.
                state.queue = VecDeque::new();
            }
            state.queue.pop_front()
        };
        while let Some(mut work) = next() {
            match work.frame.take() {
                Some(ToHome::Attach {
                    origin,
                    attempt,
                    open,
                }) if origin.node == work.from => {
                    Box::pin(self.open_here(&presence, origin, attempt, open.flatten())).await
                }
                Some(ToHome::Detach {
                    connection,
                    ends_session,
                }) => self.detach(&presence, &work.from, connection, ends_session),
                Some(ToHome::Leave(connection, id)) => presence.change(|state| {
                    let Some(link) = state.link_of(&work.from, connection) else {
                        return;
                    };
                    link.listeners.retain(|(listener, _)| *listener != id);
                    state
                        .deliveries
                        .iter_mut()
                        .for_each(|delivery| delivery.leave(id));
                }),
                Some(ToHome::Line(connection, id)) => {
                    self.take_line(
                        &presence,
                        Client {
                            node: work.from.clone(),
                            connection,
                            id,
                        },
                        &work.payload,
                    )
                    .await
                }
                Some(ToHome::Attach { .. } | ToHome::Heartbeat(_) | ToHome::Suspend(_)) | None => {}
            }
            tokio::task::coop::consume_budget().await;
        }
    }

    async fn take_line(&self, presence: &Presence, client: Client, line: &[u8]) {
        // SECURITY: only the connection that has the session acts as the agent.
        if locked(&presence.state)
            .link_of(&client.node, client.connection)
            .is_none()
        {
            return self.tell_gateway(&client.node, client.connection, ToGateway::Lost);
        }
        let answer = match Request::parse(line) {
            Ok(request) => self.perform(presence, &client, request).await,
            Err(invalid) => {
                if let Some(failure) = Request::failure_in(line) {
                    self.perform(presence, &client, failure).await;
                }
                Some(*invalid)
            }
        };
        answer
            .inspect(|answer| self.tell_client(&client.node, client.connection, client.id, answer));
    }

    async fn perform(
        &self,
        presence: &Presence,
        client: &Client,
        request: Request,
    ) -> Option<Event> {
        let listen = |capacity: Option<usize>| {
            presence.change(|state| {
                let link = state.link_of(&client.node, client.connection)?;
                let had_listener = !link.listeners.is_empty();
                link.listeners
                    .retain(|(listener, _)| *listener != client.id);
                link.listeners
                    .extend(capacity.map(|most| (client.id, most)));
                if had_listener && link.listeners.is_empty() {
                    state.expect_listener();
                }
                None
            })
        };
        let failed =
            |r#ref: u64| move |Invalid(kind, reason)| Event::error(Some(r#ref), &kind, reason);
        match request {
            Request::Send {
                r#ref,
                message,
                key,
            } => Some(
                self.send_message(presence, r#ref, *message, key)
                    .await
                    .unwrap_or_else(failed(r#ref)),
            ),
            Request::Ask {
                r#ref,
                message,
                timeout_ms,
            } => self
                .ask(presence, client, r#ref, *message, timeout_ms)
                .await
                .err()
                .map(failed(r#ref)),
            Request::Find { r#ref, service } => {
                let agents = self
                    .parts
                    .messages
                    .find(&presence.port.address.tenant, &service);
                Some(if agents.len() > FOUND_MAX {
                    let detail = format!(
                        "{} agents offer the service, but a device can list {FOUND_MAX}",
                        agents.len()
                    );
                    Event::error(Some(r#ref), "too-large", detail)
                } else {
                    Event::Found { r#ref, agents }
                })
            }
            Request::Status { r#ref } | Request::Endpoint { r#ref } => Some(Event::error(
                Some(r#ref),
                "invalid",
                "only `caxton agent connect` answers `status` and `endpoint`",
            )),
            Request::Post {
                r#ref,
                attempt,
                path,
                headers,
                content,
            } => self
                .post(
                    presence,
                    (client, r#ref),
                    attempt,
                    (&path, &headers, content),
                )
                .err()
                .map(failed(r#ref)),
            Request::Part {
                r#ref,
                attempt,
                content_type,
                content,
            } => Some(
                self.send_part(presence, client, attempt, content_type, content)
                    .await
                    .map_or_else(failed(r#ref), |()| Event::End { r#ref }),
            ),
            Request::Resume { r#ref } => {
                for delivery in &locked(&presence.state).deliveries {
                    delivery.calls.resume(client.id, r#ref);
                }
                None
            }
            Request::Listen { capacity } => listen(Some(capacity.map_or(1, usize::from))),
            Request::Pause => listen(None),
            Request::Return { id } => {
                listen(None).or_else(|| self.end_delivery(presence, id, |_| Ok(Outcome::Returned)))
            }
            Request::Fail { id, reason, retry } => {
                self.end_delivery(presence, id, |_| Ok(Outcome::failed(&reason, retry)))
            }
            Request::Done { id, send } => self.end_delivery(presence, id, |handled| {
                self.reaction(presence, handled, send)
            }),
        }
    }

    /// A message outside a reaction, with the handled one that it names.
    fn outside(
        &self,
        presence: &Presence,
        message: Outgoing,
        performative: Performative,
    ) -> Result<(NewMessage, Option<Arc<Envelope>>), Invalid> {
        let port = &presence.port;
        // SECURITY: a freeze stops what programs send by stopping them, which it cannot do to a device.
        if let Some(reason) = self
            .parts
            .access
            .in_force()
            .trust()
            .snapshot()
            .stops(&port.address, port.version().number)
        {
            return Err(Invalid::new("denied", reason.text()));
        }
        let cause = message
            .cause
            .and_then(|id| locked(&presence.state).delivered(id));
        let is_durable = message.is_durable();
        let mut message = new_message(message, &port.address, None, performative, self.now_ms())?;
        if is_durable && cause.is_none() {
            message.delivery = Some(Delivery::AtLeastOnce);
        }
        Ok((message, cause))
    }

    async fn send_message(
        &self,
        presence: &Presence,
        r#ref: u64,
        mut message: Outgoing,
        key: Option<String>,
    ) -> Result<Event, Invalid> {
        if key.is_some()
            && message
                .delivery
                .get_or_insert_with(|| "at-least-once".to_owned())
                == "at-most-once"
        {
            return Err(Invalid::new(
                "invalid",
                "a message with a `key` is durable: omit `delivery`",
            ));
        }
        let (mut message, cause) = self.outside(presence, message, Performative::Inform)?;
        // Its reply can be faster than the program's `listen`.
        locked(&presence.state).expect_listener();
        message.id = key
            .map(|key| keyed_id(presence.port.id, &key))
            .transpose()?;
        let accepted = self
            .parts
            .messages
            .send_for(&presence.port, cause.as_deref(), message)
            .await?;
        Ok(Event::Sent {
            r#ref,
            id: accepted.id,
            conversation: accepted.conversation,
            trace: accepted.trace,
            duplicate: accepted.duplicate,
        })
    }

    /// Sends the request of a call. Its answer follows on a task of its own.
    async fn ask(
        &self,
        presence: &Presence,
        client: &Client,
        r#ref: u64,
        message: Outgoing,
        timeout_ms: Option<u64>,
    ) -> Result<(), Invalid> {
        let timeout_ms = Some(timeout_ms.unwrap_or(CALL_TIMEOUT_MS))
            .filter(|ms| (1..=CALL_TIMEOUT_MS_MAX).contains(ms));
        let timeout_ms = timeout_ms.ok_or_else(|| {
            Invalid::new(
                "invalid",
                format!("`timeout_ms` must be 1 to {CALL_TIMEOUT_MS_MAX}"),
            )
        })?;
        let (request, cause) = self.outside(presence, message, Performative::Request)?;
        let timeout_ms = request.reply_by.map_or(timeout_ms, |due| {
            timeout_ms.min(due.saturating_sub(self.now_ms()))
        });
        let place = locked(&presence.state).link.as_mut().and_then(|link| {
            let (places, end) = link.calls.get_or_insert_with(|| {
                (
                    Arc::new(Semaphore::new(CALLS_MAX)),
                    CancellationToken::new().drop_guard(),
                )
            });
            Some((
                Arc::clone(places).try_acquire_owned().ok()?,
                end.token().clone(),
            ))
        });
        let (place, end) = place.ok_or_else(|| {
            Invalid::new(
                "busy",
                format!("at most {OPEN_REQUESTS_MAX} requests may be open"),
            )
        })?;
        let (receiver, client) = (request.receiver.clone(), client.clone());
        let call = self
            .parts
            .messages
            .call_for(&presence.port, cause.as_deref(), request)
            .await?;
        self.run_now(|this| async move {
            let reply = timeout(Duration::from_millis(timeout_ms), call.reply(&this.parts.messages));
            let Some(reply) = end.run_until_cancelled(reply).await else { return };
            drop(place);
            let answer = match reply {
                Ok(Ok(reply)) => Event::Reply { r#ref, message: incoming(&reply) },
                Ok(Err(failure)) => Event::error(Some(r#ref), &failure.kind, failure.reason),
                Err(_late) => Event::error(Some(r#ref), "no-reply", format!("`{receiver}` did not reply within {timeout_ms} ms, and may still handle the request")),
            };
            this.tell_client(&client.node, client.connection, client.id, &answer);
        });
        Ok(())
    }
}
