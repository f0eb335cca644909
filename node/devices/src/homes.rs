//! The home's part: the session of each remote agent that this node runs, and the connection that has it.
//!
//! | module | responsibility |
//! |---|---|
//! | `sessions` | opens, continues and ends sessions |
//! | `requests` | performs the lines of a device, in their order |
//! | `delivery` | delivers a message, and waits for its end |
//! | `reaction` | checks the messages of a `done` |
//! | `calls` | the calls that a device makes for a message: models, tools and parts |
//! | `instance` | the instance of a remote agent, as its actor uses it |
//! | `convert` | messages between lines and envelopes |

mod calls;
mod convert;
mod delivery;
mod instance;
mod reaction;
mod requests;
mod sessions;

use std::{
    collections::{HashMap, VecDeque},
    sync::{Arc, Mutex, atomic::AtomicUsize},
    time::Duration,
};

use bytes::Bytes;
use caxton_actors::{
    envelope::Envelope,
    gateway::{AgentPort, Gateway},
};
use caxton_capabilities::{Address, Name, SessionId};
use caxton_remote::{
    gateway::ClientId,
    lease::{ConnectionId, Lease},
    protocol::{Event, line},
};
use tokio::{
    sync::{Notify, Semaphore},
    time::Instant,
};
use tokio_util::sync::DropGuard;

use crate::{
    Devices, locked,
    relay::{Frame, ToGateway},
    rows::{self, SessionRecord},
};
use delivery::Delivery;
pub use instance::WithDevices;
use requests::Work;

/// How long messages wait for a device that was listening, and connects again.
const RECONNECT_GRACE: Duration = Duration::from_secs(5);
/// The same after the device has connected, sent a message or paused.
const LISTEN_GRACE: Duration = Duration::from_secs(2);

/// A connection that is attached to this home.
struct Link {
    node: Name,
    connection: ConnectionId,
    is_suspended: bool,
    /// With the number of messages that each handles at once. The last one with room receives the next.
    listeners: Vec<(ClientId, usize)>,
    /// Its open calls, which end with it; `None` before the first.
    calls: Option<(Arc<Semaphore>, DropGuard)>,
}

/// The client that has sent a line.
#[derive(Clone)]
struct Client {
    node: Name,
    connection: ConnectionId,
    id: ClientId,
}

struct OpenSession {
    record: SessionRecord,
    lease: Lease<SessionId>,
    last_heartbeat: Instant,
}

#[derive(Default)]
struct State {
    session: Option<OpenSession>,
    link: Option<Link>,
    /// Until when messages wait for a listener.
    grace: Option<Instant>,
    /// Whether the actor knows that the device listens, or has not asked.
    is_actor_online: bool,
    /// At most one for the agent, and one for each of its entities.
    deliveries: Vec<Delivery>,
    /// The number of the last one.
    last_delivery: u64,
    /// The last delivered message, without its content.
    cause: Option<Arc<Envelope>>,
    queue: VecDeque<Work>,
    is_working: bool,
    /// The last messages that the device has not ended in time.
    timed_out: VecDeque<caxton_capabilities::MessageId>,
}

impl State {
    /// Lets messages wait for a program that may be about to listen.
    fn expect_listener(&mut self) {
        // Not without pause: the messages to a device that only sends would pile up.
        let now = Instant::now();
        if !self.is_listening() && self.grace.is_none_or(|last| now >= last + LISTEN_GRACE) {
            self.grace = Some(now + LISTEN_GRACE);
        }
    }

    /// Whether a client receives messages, now or after those that it has.
    fn is_listening(&self) -> bool {
        (self.link.as_ref()).is_some_and(|link| !link.is_suspended && !link.listeners.is_empty())
    }

    fn link_of(&mut self, node: &Name, connection: ConnectionId) -> Option<&mut Link> {
        self.link
            .as_mut()
            .filter(|link| link.connection == connection && link.node == *node)
    }
}

/// A remote agent that has a session, or is opening one.
struct Presence {
    port: Arc<AgentPort>,
    messages: Gateway,
    state: Mutex<State>,
    changed: Notify,
    /// Held by the one delivery that waits for a client. Those of other entities follow in their order.
    first_in_line: tokio::sync::Mutex<()>,
}

impl Presence {
    /// Changes the state, and wakes the agent.
    fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = locked(&self.state);
        let changed = change(&mut state);
        if state.is_listening() {
            state.grace = None;
            if !std::mem::replace(&mut state.is_actor_online, true) {
                self.messages.come_online(&self.port);
            }
        }
        drop(state);
        self.changed.notify_waiters();
        changed
    }
}

/// Forgets the connection, with its listeners and calls.
fn unlink(state: &mut State) -> Option<Link> {
    let link = state.link.take()?;
    if !link.listeners.is_empty() {
        state.grace = Some(Instant::now() + RECONNECT_GRACE);
    }
    state.deliveries.iter_mut().for_each(Delivery::interrupt);
    Some(link)
}

#[derive(Default)]
pub(crate) struct Homes {
    present: Mutex<HashMap<Address, Arc<Presence>>>,
    /// Bytes of all lines that wait.
    queued_bytes: Arc<AtomicUsize>,
}

impl Homes {
    pub(crate) fn is_empty(&self) -> bool {
        locked(&self.present).is_empty()
    }

    fn get(&self, agent: &Address) -> Option<Arc<Presence>> {
        locked(&self.present).get(agent).cloned()
    }

    fn all(&self) -> Vec<Arc<Presence>> {
        locked(&self.present).values().cloned().collect()
    }
}

impl Devices {
    /// Whether a program on the agent's device listens. Only the agent's home knows that.
    #[must_use]
    pub fn is_online(&self, agent: &Address) -> bool {
        self.homes
            .get(agent)
            .is_some_and(|presence| locked(&presence.state).is_listening())
    }

    /// The presence of the agent behind `port`, with the session that an earlier leader has stored.
    fn presence(&self, port: &Arc<AgentPort>) -> Option<Arc<Presence>> {
        let mut present = locked(&self.homes.present);
        if let Some(known) = present
            .get(&port.address)
            .filter(|known| Arc::ptr_eq(&known.port, port))
        {
            return Some(Arc::clone(known));
        }
        let session = port
            .session()
            .ok()?
            .and_then(|bytes| rows::decode(&bytes))
            .map(|record| self.begin(record));
        let state = State {
            grace: session.as_ref().map(|_| Instant::now() + RECONNECT_GRACE),
            session,
            ..State::default()
        };
        let presence = Arc::new(Presence {
            port: Arc::clone(port),
            messages: self.parts.messages.clone(),
            state: Mutex::new(state),
            changed: Notify::new(),
            first_in_line: tokio::sync::Mutex::new(()),
        });
        let former = present.insert(port.address.clone(), Arc::clone(&presence));
        if present.len() == 1 {
            self.has_work.notify_one();
        }
        drop(present);
        former.inspect(|former| self.abandon(former));
        Some(presence)
    }

    fn begin(&self, record: SessionRecord) -> OpenSession {
        let lease = Lease::new(
            record.session,
            record.origin.connection,
            self.uptime(),
            record.origin.heartbeat_interval,
        );
        OpenSession {
            record,
            lease,
            last_heartbeat: Instant::now(),
        }
    }

    /// Leaves an agent to its next home.
    fn abandon(&self, presence: &Presence) {
        presence.change(|state| {
            state.session = None;
            unlink(state)
                .inspect(|link| self.tell_gateway(&link.node, link.connection, ToGateway::Lost));
        });
    }

    pub(crate) fn lose_gateway(&self, node: &Name) {
        for presence in self.homes.all() {
            presence.change(|state| {
                state
                    .link
                    .as_ref()
                    .is_some_and(|link| link.node == *node)
                    .then(|| unlink(state))
            });
        }
    }

    fn tell_gateway(&self, node: &Name, connection: ConnectionId, frame: ToGateway) {
        self.send(node, Frame::Gateway(connection, frame), Bytes::new());
    }

    fn tell_client(&self, node: &Name, connection: ConnectionId, client: ClientId, event: &Event) {
        self.send(
            node,
            Frame::Gateway(connection, ToGateway::Line(client)),
            line(event),
        );
    }
}
