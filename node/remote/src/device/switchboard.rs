//! Shares a device's link between its programs, and hides reconnects from them. Pure: times are those of a monotonic clock.
//!
//! After a reset the gateway delivers a message again. A program that still has it does not receive it twice, and a `done` that was
//! lost is repeated.
//! The exception is a program that has made calls for it: see `calls`.

mod calls;

use std::{
    collections::{BTreeMap, VecDeque},
    num::NonZeroUsize,
    time::Duration,
};

use bytes::Bytes;
use caxton_capabilities::{MessageId, hex::hex};

use crate::protocol::{
    Attempt, CALL_TIMEOUT_MS, CAPACITY_MAX, Event, Incoming, OPEN_REQUESTS_MAX, Outgoing, Request,
    line, random,
};

pub(super) type ProgramId = u64;

/// How long a request waits for a connection.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a request other than `ask` waits for its answer, and how much longer than its timeout an `ask` does.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(15);
const CALL_MARGIN: Duration = Duration::from_millis(500);
/// Requests that wait for a connection or a place. Then programs are no longer read.
const WAITING_MAX: usize = 64;
/// Ended messages that are remembered, besides one for each that the device can have at once.
const REMEMBERED_MAX: usize = 15;

#[derive(Debug)]
pub(super) enum Effect {
    ToGateway(Bytes),
    ToProgram(ProgramId, Bytes),
}

#[derive(Debug)]
struct Open {
    program: ProgramId,
    /// The program's own `ref`.
    r#ref: u64,
    line: Bytes,
    is_repeatable: bool,
    is_repeated: bool,
    since: Duration,
    /// For an `ask`, when its timeout has passed.
    deadline: Option<Duration>,
    /// For a call, the attempt that makes it.
    attempt: Option<Attempt>,
}

impl Open {
    fn new(program: ProgramId, r#ref: u64, request: &Request, now: Duration) -> Self {
        Self {
            program,
            r#ref,
            line: line(request),
            is_repeatable: false,
            is_repeated: false,
            since: now,
            deadline: None,
            attempt: None,
        }
    }
}

/// A message that a program has.
#[derive(Debug)]
struct Handler {
    program: ProgramId,
    /// That of its delivery.
    number: u64,
    is_durable: bool,
    has_called: bool,
}

#[derive(Debug)]
enum Handling {
    By(Handler),
    /// The program still has it, but its end has no effect. With the reason.
    Withdrawn(ProgramId, String),
    Done(ProgramId, Bytes),
}

impl Handling {
    const fn program(&self) -> Option<ProgramId> {
        match self {
            Self::By(Handler { program, .. }) | Self::Withdrawn(program, _) => Some(*program),
            Self::Done(..) => None,
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Switchboard {
    /// The limit of a line; `None` without a connection.
    line_bytes_max: Option<usize>,
    /// The time of the last tick.
    now: Duration,
    last_ref: u64,
    open: BTreeMap<u64, Open>,
    waiting: BTreeMap<u64, Open>,
    /// The last one without a message receives the next.
    listeners: Vec<ProgramId>,
    handled: VecDeque<(MessageId, Handling)>,
    /// The highest capacity so far. The gateway can miss the ends of so many messages.
    most_at_once: usize,
    /// The program that has last ended a message.
    last_ender: Option<ProgramId>,
    /// Whether a message was returned because no listener was free: one may still have a message that has timed out.
    is_held_back: bool,
    pub(super) effects: Vec<Effect>,
}

impl Switchboard {
    pub(super) fn has_room(&self) -> bool {
        self.waiting.len() < WAITING_MAX
    }

    pub(super) fn is_listening(&self) -> bool {
        !self.listeners.is_empty()
    }

    /// Whether a program waits for an answer.
    pub(super) fn owes(&self, program: ProgramId) -> bool {
        self.open
            .values()
            .chain(self.waiting.values())
            .any(|open| open.program == program)
    }

    fn tell(&mut self, program: ProgramId, event: &Event) {
        self.effects.push(Effect::ToProgram(program, line(event)));
    }

    fn send(&mut self, line: Bytes) {
        self.effects
            .extend(self.line_bytes_max.map(|_| Effect::ToGateway(line)));
    }

    pub(super) fn request(&mut self, program: ProgramId, mut request: Request, now: Duration) {
        let mut is_repeatable = matches!(request, Request::Find { .. });
        // Only the node knows the delivery mode of a `cause`, and a key would override it.
        let inherits = |message: &Outgoing| message.delivery.is_none() && message.cause.is_some();
        if let Request::Send { message, key, .. } = &mut request
            && (key.is_some() || (message.is_durable() && !inherits(message)))
        {
            key.get_or_insert_with(|| hex(&random::<16>()));
            is_repeatable = true;
        }
        let deadline = match request {
            Request::Ask { timeout_ms, .. } => Some(
                now.saturating_add(Duration::from_millis(timeout_ms.unwrap_or(CALL_TIMEOUT_MS)))
                    .saturating_add(CALL_MARGIN),
            ),
            _ => None,
        };
        match &mut request {
            Request::Send { r#ref, .. }
            | Request::Ask { r#ref, .. }
            | Request::Find { r#ref, .. }
            | Request::Status { r#ref }
            | Request::Endpoint { r#ref } => {
                let r#ref = std::mem::replace(r#ref, self.last_ref + 1);
                self.enqueue(Open {
                    is_repeatable,
                    deadline,
                    ..Open::new(program, r#ref, &request, now)
                });
            }
            Request::Post { .. } | Request::Part { .. } => {
                self.call(program, program, request, now)
            }
            &mut Request::Resume { r#ref } => self.resume(program, r#ref),
            Request::Listen { .. } => self.set_listening(program, true),
            Request::Pause => self.set_listening(program, false),
            &mut (Request::Done { id, .. } | Request::Fail { id, .. } | Request::Return { id }) => {
                self.end(program, id, &request)
            }
        }
    }

    /// Adds a request whose line has the `ref` after the last one.
    fn enqueue(&mut self, open: Open) {
        self.last_ref += 1;
        self.waiting.insert(self.last_ref, open);
        self.flush();
    }

    fn set_listening(&mut self, program: ProgramId, is_listening: bool) {
        let before = self.listeners.len();
        self.listeners.retain(|other| *other != program);
        self.listeners.extend(is_listening.then_some(program));
        self.most_at_once = self
            .listeners
            .len()
            .max(self.most_at_once)
            .min(CAPACITY_MAX);
        if before > 0 && !self.is_listening() {
            self.send(line(&Request::Pause));
        } else if before != self.listeners.len() || (is_listening && self.is_held_back) {
            self.listen();
        }
    }

    /// Tells the gateway how many programs listen, if any does.
    fn listen(&mut self) {
        if let Some(count) = NonZeroUsize::new(self.listeners.len()) {
            let capacity = Some(count).filter(|count| count.get() > 1);
            self.send(line(&Request::Listen { capacity }));
        }
    }

    /// Keeps the line that has ended a message, and forgets the oldest ones.
    fn remember(&mut self, id: MessageId, program: ProgramId, done: Bytes) {
        self.handled.push_front((id, Handling::Done(program, done)));
        let mut room = 0..REMEMBERED_MAX + self.most_at_once;
        self.handled
            .retain(|(_, handling)| handling.program().is_some() || room.next().is_some());
    }

    fn end(&mut self, program: ProgramId, id: MessageId, request: &Request) {
        let own = self
            .handled
            .iter()
            .position(|(known, handling)| *known == id && handling.program() == Some(program));
        let Some((_, handling)) = own.and_then(|at| self.handled.remove(at)) else {
            return self.tell(
                program,
                &Event::error(
                    None,
                    "invalid",
                    format!("message {id} is not one that this client handles"),
                ),
            );
        };
        if std::mem::take(&mut self.is_held_back) {
            self.listen();
        }
        if matches!(handling, Handling::Withdrawn(..)) {
            return;
        }
        self.last_ender = Some(program);
        let ending = line(request);
        if self.line_bytes_max.is_some_and(|most| ending.len() > most) {
            let reason = "the messages in `done` are too large";
            self.tell(program, &Event::error(None, "too-large", reason));
            return self.send(line(&Request::Fail {
                id,
                reason: reason.to_owned(),
                retry: false,
            }));
        }
        if matches!(request, Request::Done { .. }) {
            self.remember(id, program, ending.clone());
        }
        self.send(ending);
        // It implies a pause, and another program may listen.
        if matches!(request, Request::Return { .. }) {
            self.listen();
        }
    }

    /// Sends the requests that wait, as far as the gateway has room.
    fn flush(&mut self) {
        while let Some(most) = self
            .line_bytes_max
            .filter(|_| self.open.len() < OPEN_REQUESTS_MAX)
            && let Some((number, open)) = self.waiting.pop_first()
        {
            if open.line.len() > most {
                self.tell(
                    open.program,
                    &Event::error(
                        Some(open.r#ref),
                        "too-large",
                        "the message is larger than messages.bytes_max",
                    ),
                );
            } else {
                self.send(open.line.clone());
                self.open.insert(
                    number,
                    Open {
                        since: self.now.max(open.since),
                        ..open
                    },
                );
            }
        }
    }

    pub(super) fn event(&mut self, received: Bytes, now: Duration) {
        match serde_json::from_slice(&received).unwrap_or(Event::Unknown) {
            Event::Unknown => {}
            Event::Reset => self.reset(self.line_bytes_max, now),
            Event::Message { message, number } => self.deliver(&message, number, received),
            Event::Withdrawn { attempt, reason } => self.withdraw(attempt, &reason),
            // It refuses a `done`, which must not be repeated. A busy gateway has not read it, and does not say which.
            Event::Error {
                r#ref: None, id, ..
            } => {
                let mut ender = self.last_ender;
                self.handled.retain(|(known, handling)| match handling {
                    Handling::Done(program, _) if id == Some(*known) => {
                        ender = Some(*program);
                        false
                    }
                    Handling::Done(..) => id.is_some(),
                    Handling::By(_) | Handling::Withdrawn(..) => true,
                });
                self.effects
                    .extend(ender.map(|program| Effect::ToProgram(program, received)));
            }
            mut answer => {
                let is_last = !matches!(answer, Event::Head { .. } | Event::Data { .. });
                let Some((r#ref, open)) = answer
                    .ref_mut()
                    .and_then(|r#ref| self.open.get(r#ref).map(|open| (r#ref, open)))
                else {
                    return;
                };
                let (number, program) = (std::mem::replace(r#ref, open.r#ref), open.program);
                if is_last {
                    self.open.remove(&number);
                }
                self.tell(program, &answer);
                self.flush();
            }
        }
    }

    fn deliver(&mut self, message: &Incoming, number: u64, received: Bytes) {
        let id = message.id;
        self.withdraw_called(|known, _| known == id, "the message is delivered again");
        let is_free = |program: &&ProgramId| {
            !self
                .handled
                .iter()
                .any(|(_, handling)| handling.program() == Some(**program))
        };
        let listener = self.listeners.iter().rfind(is_free).copied();
        let mut all = self.handled.iter_mut();
        let known = all
            .find(|(known, handling)| *known == id && !matches!(handling, Handling::Withdrawn(..)));
        match (known, listener) {
            (Some((_, Handling::By(handler))), _) => handler.number = number,
            (Some((_, Handling::Done(_, done))), _) => {
                let done = done.clone();
                self.send(done);
            }
            (_, None) => {
                self.is_held_back = true;
                self.send(line(&Request::Return { id }));
            }
            (_, Some(program)) => {
                let handler = Handler {
                    program,
                    number,
                    is_durable: message.delivery == "at-least-once",
                    has_called: false,
                };
                self.handled.push_front((id, Handling::By(handler)));
                self.effects.push(Effect::ToProgram(program, received));
            }
        }
    }

    /// The link was lost or replaced: `line_bytes_max` is that of the new one.
    pub(super) fn reset(&mut self, line_bytes_max: Option<usize>, now: Duration) {
        self.line_bytes_max = line_bytes_max;
        self.withdraw_called(|_, handler| handler.is_durable, calls::DISCONNECTED);
        for (number, open) in std::mem::take(&mut self.open) {
            if open.is_repeatable {
                self.waiting.insert(
                    number,
                    Open {
                        since: now,
                        is_repeated: true,
                        ..open
                    },
                );
            } else {
                let reason = "the connection was lost or the agent has moved; the message may have been sent";
                self.tell(
                    open.program,
                    &Event::error(Some(open.r#ref), "interrupted", reason),
                );
            }
        }
        // A message that is not durable is not delivered again, and may still wait for its end.
        let ended = self.handled.iter().filter_map(|(_, one)| match one {
            Handling::Done(_, done) => Some(done.clone()),
            Handling::By(_) | Handling::Withdrawn(..) => None,
        });
        for done in ended.take(self.most_at_once).collect::<Vec<_>>() {
            self.send(done);
        }
        self.listen();
        self.flush();
    }

    /// Answers the requests that have waited too long: for their answer, or for a connection, which is missing for `reason`.
    pub(super) fn tick(&mut self, now: Duration, reason: &str) {
        self.now = now;
        let is_overdue = |open: &Open| now >= open.deadline.unwrap_or(open.since + ANSWER_TIMEOUT);
        for (_, open) in self
            .open
            .extract_if(.., |_, open| is_overdue(open))
            .collect::<Vec<_>>()
        {
            let kind = if open.deadline.is_some() {
                "no-reply"
            } else {
                "interrupted"
            };
            self.tell(
                open.program,
                &Event::error(
                    Some(open.r#ref),
                    kind,
                    "the cluster has not answered in time; the message may have been sent",
                ),
            );
        }
        let is_connected = self.line_bytes_max.is_some();
        let is_late = |open: &Open| {
            open.deadline.is_some_and(|deadline| now >= deadline)
                || (!is_connected && now >= open.since + CONNECTION_TIMEOUT)
        };
        for (_, open) in self
            .waiting
            .extract_if(.., |_, open| is_late(open))
            .collect::<Vec<_>>()
        {
            let (kind, reason) = if is_connected {
                (
                    "busy",
                    format!(
                        "the programs of this device have {OPEN_REQUESTS_MAX} other requests open"
                    ),
                )
            } else {
                (
                    if open.is_repeated {
                        "interrupted"
                    } else {
                        "unreachable"
                    },
                    format!("the device is not connected: {reason}"),
                )
            };
            self.tell(open.program, &Event::error(Some(open.r#ref), kind, reason));
        }
        self.flush();
    }

    /// A program has closed its socket. Its requests are still sent.
    pub(super) fn leave(&mut self, program: ProgramId) {
        let has_paused = !self.listeners.contains(&program);
        self.set_listening(program, false);
        let own = self
            .handled
            .iter()
            .filter(|(_, handling)| handling.program() == Some(program));
        for id in own.map(|(id, _)| *id).collect::<Vec<_>>() {
            // The message may be what has crashed the program, so this attempt counts.
            let failed = Request::Fail {
                id,
                reason: "the program has ended before it handled the message".to_owned(),
                retry: true,
            };
            self.end(
                program,
                id,
                &if has_paused {
                    Request::Return { id }
                } else {
                    failed
                },
            );
        }
    }
}

#[cfg(test)]
mod tests;
