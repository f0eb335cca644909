//! The calls that a device makes for the message that it handles, and their responses.
//!
//! Decision: a device cannot cancel a call. It cannot tell a closed request from a crash of its program, after which the journal
//! should have the whole result. The price: a model whose stream is closed early writes it to its end.

use std::{
    collections::{BTreeMap, HashMap},
    future::pending,
    sync::{Arc, Mutex},
};

use caxton_actors::ports::ProgramFailure;
use caxton_remote::{
    gateway::ClientId,
    protocol::{Attempt, Content, Event, WITHDRAWN},
};
use caxton_runtime::remote::{BegunCall, CallEvent, RemoteCall, RemoteHost};
use tokio::{
    sync::oneshot,
    time::{Instant, timeout},
};
use tokio_util::{
    sync::{CancellationToken, DropGuard},
    task::TaskTracker,
};

use super::{Client, Presence, convert::Invalid};
use crate::{Devices, locked};

/// The bytes of a response in one line, and after which it waits for `resume`. So 16 responses fit into what a device may leave unread.
const DATA_BYTES_MAX: usize = 32 << 10;
const WINDOW_BYTES: usize = 256 << 10;
/// What a line counts besides its content.
const LINE_BYTES: usize = 64;
const ENDED: &str = "the attempt of the message has ended";

#[derive(Default)]
struct State {
    is_used: bool,
    last_end: Option<Instant>,
    paused: HashMap<(ClientId, u64), oneshot::Sender<()>>,
    fault: Option<ProgramFailure>,
}

/// The calls of one attempt.
pub(super) struct Calls {
    pub(super) host: RemoteHost,
    state: Mutex<State>,
    open: TaskTracker,
    has_fault: CancellationToken,
    /// The device receives no more of the responses.
    abandoned: CancellationToken,
    ended: CancellationToken,
}

impl Calls {
    /// They end when the guard is dropped.
    pub(super) fn new(host: RemoteHost) -> (Arc<Self>, DropGuard) {
        let ended = CancellationToken::new();
        let calls = Self {
            host,
            state: Mutex::default(),
            open: TaskTracker::new(),
            has_fault: CancellationToken::new(),
            abandoned: ended.child_token(),
            ended: ended.clone(),
        };
        (Arc::new(calls), ended.drop_guard())
    }

    pub(super) fn is_used(&self) -> bool {
        locked(&self.state).is_used
    }

    /// When a call was last open.
    pub(super) fn last_active(&self) -> Option<Instant> {
        if self.open.is_empty() {
            locked(&self.state).last_end
        } else {
            Some(Instant::now())
        }
    }

    /// The failure with which a call has ended the attempt.
    pub(super) fn fault(&self) -> Option<ProgramFailure> {
        locked(&self.state).fault.clone()
    }

    pub(super) async fn unless_fault<T>(
        &self,
        work: impl Future<Output = Result<T, ProgramFailure>>,
    ) -> Result<T, ProgramFailure> {
        let result = self.has_fault.run_until_cancelled(work).await;
        let fault = || {
            self.fault()
                .unwrap_or_else(|| ProgramFailure::unavailable(ENDED.to_owned()))
        };
        result.unwrap_or_else(|| Err(fault()))
    }

    pub(super) fn abandon(&self) {
        self.abandoned.cancel();
    }

    /// Waits until no call is open.
    pub(super) async fn until_ended(&self) -> Result<(), ProgramFailure> {
        if !self.open.is_empty() {
            self.host.log("the attempt has ended; the next one follows when its open calls have their results");
        }
        self.open.close();
        self.open.wait().await;
        Ok(())
    }

    pub(super) fn resume(&self, client: ClientId, r#ref: u64) {
        locked(&self.state).paused.remove(&(client, r#ref));
    }

    /// The next event of a call. It never returns one that ends the attempt.
    async fn next(&self, call: &BegunCall) -> CallEvent {
        let fault = match self.host.next(call).await {
            CallEvent::EndsAttempt(fault) => fault,
            event => return event,
        };
        locked(&self.state).fault.get_or_insert(fault);
        self.has_fault.cancel();
        pending().await
    }
}

/// Writes one response to its client.
struct Response {
    devices: Arc<Devices>,
    client: Client,
    r#ref: u64,
    /// Since the last pause.
    bytes: usize,
}

impl Response {
    fn tell(&self, event: &Event) {
        let Client {
            node,
            connection,
            id,
        } = &self.client;
        self.devices.tell_client(node, *connection, *id, event);
    }

    async fn data(&mut self, calls: &Calls, bytes: &[u8]) -> Result<(), Invalid> {
        let (parts, r#ref) = (&self.devices.parts, self.r#ref);
        let size = DATA_BYTES_MAX.min(parts.messages.limits().message_bytes_max);
        for chunk in bytes.chunks(size.max(1)) {
            self.bytes += chunk.len() + LINE_BYTES;
            let (content, paused) = (Content::of(chunk), self.bytes >= WINDOW_BYTES);
            let resumed = paused.then(|| {
                let (sender, resumed) = oneshot::channel();
                locked(&calls.state)
                    .paused
                    .insert((self.client.id, r#ref), sender);
                resumed
            });
            self.tell(&Event::Data {
                r#ref,
                content,
                paused,
            });
            if let Some(resumed) = resumed {
                self.bytes = 0;
                let reason = "the response was not read within remote.handling_timeout";
                let _sender_dropped = timeout(parts.settings.handling_timeout, resumed)
                    .await
                    .map_err(|_late| Invalid::new("no-reply", reason))?;
            }
        }
        Ok(())
    }

    async fn pass_on(&mut self, calls: &Calls, call: &BegunCall) -> Result<(), Invalid> {
        let r#ref = self.r#ref;
        loop {
            match calls.next(call).await {
                CallEvent::Head(status, content_type) => self.tell(&Event::Head {
                    r#ref,
                    status,
                    content_type,
                }),
                CallEvent::Data(bytes) => self.data(calls, &bytes).await?,
                CallEvent::Whole((status, body)) => {
                    self.tell(&json_head(r#ref, status));
                    return self.data(calls, body.as_bytes()).await;
                }
                CallEvent::Failed { kind, reason } => return Err(Invalid(kind, reason)),
                CallEvent::End | CallEvent::EndsAttempt(_) => return Ok(()),
            }
        }
    }

    /// Passes a call on while the device has its message, and then waits for its end.
    async fn follow(mut self, calls: &Calls, call: &BegunCall) {
        let passed = calls
            .abandoned
            .run_until_cancelled(self.pass_on(calls, call))
            .await;
        let r#ref = self.r#ref;
        match passed.unwrap_or_else(|| Err(Invalid::new(WITHDRAWN, ENDED))) {
            Ok(()) => self.tell(&Event::End { r#ref }),
            Err(Invalid(kind, reason)) => {
                self.tell(&Event::error(Some(r#ref), &kind, reason));
                let rest = async {
                    while let CallEvent::Head(..) | CallEvent::Data(_) = calls.next(call).await {}
                };
                calls.ended.run_until_cancelled(rest).await;
            }
        }
        locked(&calls.state).last_end = Some(Instant::now());
    }
}

fn json_head(r#ref: u64, status: u16) -> Event {
    Event::Head {
        r#ref,
        status,
        content_type: "application/json".to_owned(),
    }
}

fn bytes_of(content: Content) -> Result<Vec<u8>, Invalid> {
    content
        .into_bytes()
        .map_err(|error| Invalid::new("invalid", error))
}

impl Devices {
    /// Lets `join` add a call to an attempt, which cannot end meanwhile.
    fn in_attempt<T>(
        &self,
        presence: &Presence,
        client: &Client,
        attempt: Option<Attempt>,
        join: impl FnOnce(&Arc<Calls>) -> T,
    ) -> Result<T, Invalid> {
        let reason = "models, tools and parts can be used only while the program handles a message";
        let attempt = attempt.ok_or_else(|| Invalid::new("invalid", reason))?;
        let state = locked(&presence.state);
        let mut deliveries = state.deliveries.iter();
        let Some(delivery) = deliveries.find(|one| one.is_open_for(attempt)) else {
            let event = Event::Withdrawn {
                attempt,
                reason: ENDED.to_owned(),
            };
            self.tell_client(&client.node, client.connection, client.id, &event);
            return Err(Invalid::new(WITHDRAWN, ENDED));
        };
        locked(&delivery.calls.state).is_used = true;
        Ok(join(&delivery.calls))
    }

    /// Begins a request to the local endpoint. Its response follows on a task of its own.
    pub(super) fn post(
        &self,
        presence: &Presence,
        (client, r#ref): (&Client, u64),
        attempt: Option<Attempt>,
        (path, headers, content): (&str, &BTreeMap<String, String>, Content),
    ) -> Result<(), Invalid> {
        let call = match RemoteCall::post(path, headers, bytes_of(content)?) {
            Ok(call) => call,
            Err((status, body)) => {
                let content = Content::of(body.as_bytes());
                let data = Event::Data {
                    r#ref,
                    content,
                    paused: false,
                };
                for event in [json_head(r#ref, status), data, Event::End { r#ref }] {
                    self.tell_client(&client.node, client.connection, client.id, &event);
                }
                return Ok(());
            }
        };
        let join = |calls: &Arc<Calls>| (Arc::clone(calls), calls.open.token());
        let (calls, open) = self.in_attempt(presence, client, attempt, join)?;
        let call = calls
            .host
            .begin(call)
            .map_err(|(kind, reason)| Invalid(kind, reason))?;
        let client = client.clone();
        self.spawn(|devices| async move {
            let response = Response {
                devices,
                client,
                r#ref,
                bytes: 0,
            };
            response.follow(&calls, &call).await;
            drop(open);
        });
        Ok(())
    }

    /// Returns when the part has left, so parts keep their order.
    pub(super) async fn send_part(
        &self,
        presence: &Presence,
        client: &Client,
        attempt: Option<Attempt>,
        content_type: Option<String>,
        content: Content,
    ) -> Result<(), Invalid> {
        let content_type = content_type.unwrap_or_else(|| "text/plain".to_owned());
        let part = RemoteCall::part(content_type, bytes_of(content)?);
        let calls = self.in_attempt(presence, client, attempt, Arc::clone)?;
        let call = calls
            .host
            .begin(part)
            .map_err(|(kind, reason)| Invalid(kind, reason))?;
        match calls.abandoned.run_until_cancelled(calls.next(&call)).await {
            Some(CallEvent::Failed { kind, reason }) => Err(Invalid(kind, reason)),
            Some(_) => Ok(()),
            None => Err(Invalid::new(WITHDRAWN, ENDED)),
        }
    }
}
