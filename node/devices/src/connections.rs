//! The gateway's part: keeps each connection attached to the home of its agent, and passes lines between them.
//!
//! INVARIANT: a frame for a gateway causes no other frame, so a home can send one while it holds its lock.

mod gateway;

use std::{
    collections::HashMap,
    net::SocketAddr,
    sync::{Arc, Mutex, OnceLock, PoisonError, RwLock},
    time::Duration,
};

use bytes::Bytes;
use caxton_audit::{Ending, EventType, Text};
use caxton_capabilities::{Name, RuleName, SessionId};
use caxton_remote::{
    gateway::{ClientId, Opened, Outbox, Session},
    lease::ConnectionId,
    protocol::{CloseCode, Closed, Event, line},
};
use ipnet::Ipv4Net;
use tokio::{
    sync::Notify,
    time::{Instant, timeout},
};

use crate::{
    Devices, locked,
    relay::{Frame, ToGateway, ToHome},
    rows::{Origin, SessionRecord},
    tunnels::Tunnel,
};

/// How long a connection may be without a home. An election is faster; then the device tries another gateway.
const HOMELESS_MAX: Duration = Duration::from_secs(6);
/// How long an attempt to attach waits for its answer, and the pause after a refusal.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);
pub(crate) const ATTEMPT_PAUSE: Duration = Duration::from_millis(50);

struct Attachment {
    /// The node that was asked last.
    home: Option<Name>,
    attempt: u32,
    /// `None` while it is attached; otherwise since when it is not, and when the next attempt is due.
    homeless: Option<(Instant, Instant)>,
    record: Option<SessionRecord>,
    rule: RuleName,
    /// Whether the home has ended the session, and audited that.
    is_closed_by_home: bool,
}

pub(crate) struct Connection {
    pub(crate) session: Arc<Session>,
    resume: Option<SessionId>,
    attachment: Mutex<Attachment>,
    changed: Notify,
    pub(crate) tunnel: OnceLock<Box<Mutex<Tunnel>>>,
}

impl Connection {
    pub(crate) fn record(&self) -> Option<SessionRecord> {
        locked(&self.attachment).record.clone()
    }

    pub(crate) fn rule(&self) -> RuleName {
        Arc::clone(&locked(&self.attachment).rule)
    }

    /// The home, while the connection is attached to it.
    fn home(&self) -> Option<Name> {
        let attachment = locked(&self.attachment);
        attachment
            .home
            .clone()
            .filter(|_| attachment.homeless.is_none())
    }

    /// The home has forgotten the clients and their requests.
    fn lose(&self, attachment: &mut Attachment) {
        let now = Instant::now();
        match &mut attachment.homeless {
            Some((_, due)) => *due = (*due).min(now + ATTEMPT_PAUSE),
            None => {
                attachment.homeless = Some((now, now));
                self.session.push(None, &line(&Event::Reset));
            }
        }
    }
}

#[derive(Default)]
pub(crate) struct Connections(RwLock<HashMap<ConnectionId, Arc<Connection>>>);

impl Connections {
    pub(crate) fn get(&self, connection: ConnectionId) -> Option<Arc<Connection>> {
        self.0
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .get(&connection)
            .cloned()
    }

    pub(crate) fn all(&self) -> Vec<Arc<Connection>> {
        self.0
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .values()
            .cloned()
            .collect()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .is_empty()
    }

    /// Returns the number of connections.
    fn insert(&self, connection: Arc<Connection>) -> usize {
        let mut all = self.0.write().unwrap_or_else(PoisonError::into_inner);
        all.insert(connection.session.connection_id, connection);
        all.len()
    }

    fn remove(&self, id: ConnectionId) -> Option<Arc<Connection>> {
        self.0
            .write()
            .unwrap_or_else(PoisonError::into_inner)
            .remove(&id)
    }
}

impl Devices {
    /// Attaches a connection to its current home, if that is due. Returns whether it is attached.
    pub(crate) fn keep_attached(&self, connection: &Connection) -> bool {
        let (session, now) = (&connection.session, Instant::now());
        let (home, mut attachment) = (self.home_of(&session.agent), locked(&connection.attachment));
        let has_moved = attachment.home != home;
        if has_moved {
            connection.lose(&mut attachment);
            attachment.home.clone_from(&home);
        }
        let Some((since, due)) = attachment.homeless else {
            return true;
        };
        if now >= since + HOMELESS_MAX {
            session.close(
                CloseCode::Unavailable
                    .because("the gateway cannot reach the node that runs the agent"),
            );
        } else if let Some(home) = home.filter(|_| has_moved || now >= due) {
            (attachment.attempt, attachment.homeless) =
                (attachment.attempt + 1, Some((since, now + ATTEMPT_TIMEOUT)));
            let origin = Origin {
                node: self.parts.own.clone(),
                connection: session.connection_id,
                address: session.address(),
                heartbeat_interval: self.parts.settings.heartbeat_interval,
            };
            let attach = ToHome::Attach {
                origin,
                attempt: attachment.attempt,
                open: attachment.record.is_none().then_some(connection.resume),
            };
            drop(attachment);
            self.send(
                &home,
                Frame::Home(session.agent.clone(), attach),
                Bytes::new(),
            );
            if session.is_suspended() {
                self.tell_home(connection, ToHome::Suspend(session.connection_id));
            }
        }
        false
    }

    /// Sends a frame to the node that was last asked to be the home.
    fn tell_home(&self, connection: &Connection, frame: ToHome) {
        let home = locked(&connection.attachment).home.clone();
        if let Some(home) = home {
            self.send(
                &home,
                Frame::Home(connection.session.agent.clone(), frame),
                Bytes::new(),
            );
        }
    }

    pub(crate) fn lose_home(&self, home: &Name) {
        for connection in self.connections.all() {
            let mut attachment = locked(&connection.attachment);
            if attachment.home.as_ref() == Some(home) {
                connection.lose(&mut attachment);
                // The answer to an earlier attempt is about an attachment that the home has forgotten.
                attachment.attempt += 1;
                self.has_work.notify_one();
            }
        }
    }

    pub(crate) fn receive_at_gateway(
        &self,
        from: &Name,
        connection: ConnectionId,
        frame: ToGateway,
        payload: &Bytes,
    ) {
        let Some(connection) = self.connections.get(connection) else {
            return;
        };
        let mut attachment = locked(&connection.attachment);
        // SECURITY: only the agent's home speaks to its device.
        if attachment.home.as_ref() != Some(from) {
            return;
        }
        match frame {
            ToGateway::Line(client) => return connection.session.push(Some(client), payload),
            ToGateway::Attached { attempt, .. } if attempt != attachment.attempt => {}
            ToGateway::Attached { record, .. } => {
                (attachment.record, attachment.homeless) = (Some(record), None)
            }
            ToGateway::Lost => {
                connection.lose(&mut attachment);
                self.has_work.notify_one();
            }
            ToGateway::Close(closed) => {
                attachment.is_closed_by_home = connection.session.close(closed.clone()) == closed
            }
        }
        connection.changed.notify_waiters();
    }

    /// Authorizes a connection again; with `policies` also by those.
    pub(crate) fn review(&self, connection: &Connection, policies: bool) -> Result<(), Closed> {
        self.check_permitted(&connection.session, connection.record().as_ref())?;
        // A step of the clock can make a node stale for a moment. The upkeep closes its connections if that lasts.
        match policies.then(|| self.check_policies(&connection.session)) {
            Some(Ok(rule)) => locked(&connection.attachment).rule = rule,
            Some(Err(closed)) if closed.code != CloseCode::Unavailable => return Err(closed),
            Some(Err(_)) | None => {}
        }
        Ok(())
    }

    /// Why this gateway sends devices to others.
    pub(crate) fn sheds(&self) -> Option<Closed> {
        let has_gateway = |member: &Name| {
            self.control()
                .get(&format!("{}{member}", caxton_metadata::GATEWAYS))
                .is_some()
        };
        let is_other = |member: &Name| {
            *member != self.parts.own && self.is_reachable(member) && has_gateway(member)
        };
        (self.parts.drain.is_on() && self.members().iter().any(is_other))
            .then(|| CloseCode::Draining.because("the node is drained"))
    }

    async fn open_session(
        &self,
        session: &Arc<Session>,
        resume: Option<SessionId>,
        routes: Option<Vec<Ipv4Net>>,
    ) -> Result<Opened, Closed> {
        if let Some(closed) = self.sheds().or_else(|| {
            self.is_stale()
                .map(|reason| CloseCode::Unavailable.because(reason))
        }) {
            return Err(closed);
        }
        let is_final = |checked: &Result<_, Closed>| {
            !checked
                .as_ref()
                .is_err_and(|closed| closed.code == CloseCode::NotEnrolled)
        };
        let enrolment = self
            .caught_up(|| self.check_permitted(session, None), is_final)
            .await?;
        if routes.is_some() && !self.tunnel_network().contains(&enrolment.tunnel_address) {
            return Err(CloseCode::Certificate
                .because("remote.tunnel_network has changed: a renewal assigns a new address"));
        }
        let (rule, now) = (self.check_policies(session)?, Instant::now());
        let attachment = Attachment {
            home: None,
            attempt: 0,
            homeless: Some((now, now)),
            record: None,
            rule,
            is_closed_by_home: false,
        };
        let connection = Arc::new(Connection {
            session: Arc::clone(session),
            resume,
            attachment: Mutex::new(attachment),
            changed: Notify::new(),
            tunnel: OnceLock::new(),
        });
        if self.connections.insert(Arc::clone(&connection)) == 1 {
            self.has_work.notify_one();
        }
        let record = loop {
            let changed = connection.changed.notified();
            session.active().await?;
            if let Some(record) = self
                .keep_attached(&connection)
                .then(|| connection.record())
                .flatten()
            {
                break record;
            }
            let _look_again = timeout(ATTEMPT_PAUSE, changed).await;
        };
        // SECURITY: a revocation before the connection was in the table has not closed it.
        self.review(&connection, true)?;
        let (resumed, device) = (resume == Some(record.session), session.posture().device());
        let kind = if resumed {
            EventType::SessionRenewed
        } else {
            EventType::SessionOpened
        };
        let mut event = self.event(
            kind,
            "connect",
            &session.agent,
            Some(record.session),
            session.address(),
        );
        event.context.rule = Some(Text::escape(&connection.rule()));
        let words = format!(
            "certificate {}; device {} {}, {}",
            session.certificate, device.os, device.version, device.posture
        );
        let recorded = self
            .parts
            .audit
            .record(event.ended(Ending::Success, &words))
            .await;
        recorded.map_err(|error| {
            CloseCode::Unavailable.because(format!("the gateway cannot audit the session: {error}"))
        })?;
        let tunnel =
            routes.map(|routes| self.open_tunnel(&connection, enrolment.tunnel_address, routes));
        Ok(Opened {
            session: record.session,
            resumed,
            websocket: self.websocket_url(record.session),
            tunnel,
        })
    }

    fn websocket_url(&self, session: SessionId) -> String {
        let api = self.parts.api_address;
        let host = match self
            .address()
            .and_then(|address| address.rsplit_once(':'))
            .filter(|_| api.ip().is_unspecified())
        {
            Some((host, _)) => format!("{host}:{}", api.port()),
            None => SocketAddr::to_string(&api),
        };
        format!("wss://{host}/api/v1/sessions/{session}/ws")
    }

    /// Adds a WebSocket to a session of this gateway. The caller MUST call [`Self::leave`] when it ends.
    pub fn join(&self, session: SessionId, token: &str) -> Result<Outbox, &'static str> {
        let connection = self
            .connections
            .all()
            .into_iter()
            .find(|connection| connection.session.id() == Some(session));
        let joined = connection.map_or(
            Err("the session is not connected to this node: `caxton agent status` shows its URL"),
            |connection| connection.session.add_client(token),
        );
        joined.inspect_err(|_| self.counts.refuse("websocket"))
    }

    pub fn leave(&self, outbox: &Outbox) {
        if let Some(connection) = self.connections.get(outbox.session.connection_id) {
            self.tell_home(
                &connection,
                ToHome::Leave(outbox.session.connection_id, outbox.client),
            );
        }
    }

    /// Passes a line of a client to the home. It waits while the connection has none.
    pub async fn pass(&self, session: &Session, client: ClientId, line: Bytes) {
        while let Some(connection) = self.connections.get(session.connection_id) {
            let changed = connection.changed.notified();
            if let Some(home) = connection.home() {
                self.send(
                    &home,
                    Frame::Home(
                        session.agent.clone(),
                        ToHome::Line(session.connection_id, client),
                    ),
                    line,
                );
                if home != self.parts.own {
                    self.relay.room(&home).await;
                }
                return;
            }
            let _look_again = Box::pin(timeout(ATTEMPT_TIMEOUT, changed)).await;
        }
    }
}
