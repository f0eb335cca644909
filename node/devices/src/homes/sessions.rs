//! Opens, continues and ends sessions. Each change of session or connection is stored with the agent before its gateway learns of it.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use caxton_actors::ports::Desired;
use caxton_audit::{Ending, EventType};
use caxton_capabilities::{Address, Name, SessionId};
use caxton_remote::{
    lease::{self, ConnectionId, Lease},
    protocol::{CloseCode, Closed, Posture},
};
use tokio::time::Instant;

use super::{Link, Presence, State, requests::Work, unlink};
use crate::{
    Devices, SessionState, SessionView, locked,
    relay::{ToGateway, ToHome},
    rows::{self, Origin, SessionRecord},
};

/// A gateway that has a connection ends its session itself, and within this time the home hears of it.
const GATEWAY_HEAD_START: Duration = Duration::from_secs(1);

fn stopped() -> Closed {
    CloseCode::Denied.because("the agent is stopped")
}

impl Devices {
    pub(crate) fn receive_at_home(
        &self,
        from: &Name,
        agent: &Address,
        frame: ToHome,
        payload: Bytes,
    ) {
        let (ToHome::Attach {
            origin: Origin { connection, .. },
            ..
        }
        | ToHome::Heartbeat(connection)
        | ToHome::Suspend(connection)
        | ToHome::Line(connection, _)
        | ToHome::Leave(connection, _)
        | ToHome::Detach { connection, .. }) = frame;
        // SECURITY: no gateway can speak for an agent that runs a program.
        let port = self
            .parts
            .messages
            .open_port(agent)
            .filter(|port| port.version().is_remote());
        let Some(presence) = port.and_then(|port| self.presence(&port)) else {
            return self.tell_gateway(from, connection, ToGateway::Lost);
        };
        match frame {
            ToHome::Heartbeat(_) | ToHome::Suspend(_) => presence.change(|state| {
                self.beat(
                    state,
                    from,
                    connection,
                    matches!(frame, ToHome::Heartbeat(_)),
                )
            }),
            ToHome::Attach {
                origin,
                attempt,
                open: None,
            } => presence.change(|state| {
                match Lease::confirm(
                    state.session.as_mut().map(|open| &mut open.lease),
                    connection,
                    self.uptime(),
                    None,
                ) {
                    Ok(()) if origin.node == *from => self.link(state, &origin, attempt),
                    Ok(()) => {}
                    Err(closed) => self.tell_gateway(from, connection, ToGateway::Close(closed)),
                }
            }),
            frame => self.enqueue(
                &presence,
                Work::new(from.clone(), frame, payload, &self.homes.queued_bytes),
            ),
        }
    }

    fn beat(&self, state: &mut State, from: &Name, connection: ConnectionId, is_heartbeat: bool) {
        let interval = state
            .session
            .as_ref()
            .map(|open| open.record.origin.heartbeat_interval)
            .filter(|_| is_heartbeat);
        if let Err(closed) = Lease::confirm(
            state.session.as_mut().map(|open| &mut open.lease),
            connection,
            self.uptime(),
            interval,
        ) {
            return self.tell_gateway(from, connection, ToGateway::Close(closed));
        }
        if let Some(open) = state.session.as_mut().filter(|_| is_heartbeat) {
            open.last_heartbeat = Instant::now();
        }
        match state.link_of(from, connection) {
            Some(link) => link.is_suspended = !is_heartbeat,
            None => self.tell_gateway(from, connection, ToGateway::Lost),
        }
    }

    fn link(&self, state: &mut State, origin: &Origin, attempt: u32) {
        let Some(record) = state.session.as_ref().map(|open| open.record.clone()) else {
            return;
        };
        if let Some(former) = unlink(state).filter(|former| former.connection != origin.connection)
        {
            self.tell_gateway(
                &former.node,
                former.connection,
                ToGateway::Close(lease::replaced()),
            );
        }
        state
            .deliveries
            .iter_mut()
            .for_each(|delivery| delivery.resume(record.session));
        state.link = Some(Link {
            node: origin.node.clone(),
            connection: origin.connection,
            is_suspended: false,
            listeners: Vec::new(),
            calls: None,
        });
        state.grace = state.grace.max(Some(Instant::now() + super::LISTEN_GRACE));
        self.tell_gateway(
            &origin.node,
            origin.connection,
            ToGateway::Attached { attempt, record },
        );
    }

    /// Gives a new connection the session that it names, or a new one.
    pub(super) async fn open_here(
        &self,
        presence: &Presence,
        origin: Origin,
        attempt: u32,
        resume: Option<SessionId>,
    ) {
        let (agent, port) = (&presence.port.address, &presence.port);
        let refuse =
            |closed| self.tell_gateway(&origin.node, origin.connection, ToGateway::Close(closed));
        if port.desired() == Desired::Stopped && !port.home.is_closed() {
            return refuse(stopped());
        }
        let (record, stored) = presence.change(|state| {
            self.end_if_due(presence, state);
            let is_same = |lease: &Lease<SessionId>| {
                lease.connection == origin.connection || lease.continues(resume, self.uptime())
            };
            let record = match state.session.as_ref().filter(|open| is_same(&open.lease)) {
                Some(open) => SessionRecord {
                    origin: origin.clone(),
                    ..open.record.clone()
                },
                None => {
                    self.end(presence, state, &lease::replaced());
                    let session = SessionId::from_uuid(
                        caxton_actors::ports::Ids::message(&*self.parts.environment).uuid(),
                    );
                    SessionRecord {
                        session,
                        opened_ms: self.now_ms(),
                        terminations: self.terminations(&agent.tenant),
                        origin: origin.clone(),
                    }
                }
            };
            state.session = Some(self.begin(record.clone()));
            (record.clone(), port.store_session(rows::encode(&record)))
        });
        let stored = stored.await;
        presence.change(|state| match stored {
            Ok(_)
                if state
                    .session
                    .as_ref()
                    .is_some_and(|open| open.record == record) =>
            {
                self.link(state, &origin, attempt)
            }
            Err(error)
                if !port.home.is_closed()
                    && !matches!(error, caxton_actors::ports::LedgerError::Deposed) =>
            {
                refuse(
                    CloseCode::Unavailable
                        .because(format!("the session cannot be stored: {error}")),
                );
            }
            Ok(_) | Err(_) => self.tell_gateway(&origin.node, origin.connection, ToGateway::Lost),
        });
    }

    pub(super) fn detach(
        &self,
        presence: &Presence,
        from: &Name,
        connection: ConnectionId,
        ends_session: bool,
    ) {
        presence.change(|state| {
            if state.link_of(from, connection).is_some() {
                unlink(state);
            }
            // The gateway has audited it.
            if ends_session
                && state
                    .session
                    .as_ref()
                    .is_some_and(|open| open.lease.connection == connection)
            {
                self.forget(presence, state);
            }
        });
    }

    /// Deletes the session. A failure is harmless: the next leader lets its lease expire.
    fn forget(&self, presence: &Presence, state: &mut State) -> Option<SessionRecord> {
        let (open, deleted) = (state.session.take()?, presence.port.store_session(None));
        state.grace = None;
        self.spawn(|_| async move { drop(deleted.await) });
        Some(open.record)
    }

    /// Ends the session, audits that, and closes its connection.
    fn end(&self, presence: &Presence, state: &mut State, closed: &Closed) {
        let link = unlink(state);
        if let Some(record) = self.forget(presence, state) {
            let event = self.event(
                EventType::SessionEnded,
                "connect",
                &presence.port.address,
                Some(record.session),
                record.origin.address,
            );
            self.audit(event.ended(
                Ending::Success,
                &format!("{}: {}", closed.code.as_str(), closed.reason),
            ));
        }
        link.inspect(|link| {
            self.tell_gateway(
                &link.node,
                link.connection,
                ToGateway::Close(closed.clone()),
            )
        });
    }

    fn end_if_due(&self, presence: &Presence, state: &mut State) {
        let Some(open) = &state.session else { return };
        let due = if open.lease.is_expired(self.uptime()) {
            Err(lease::expired())
        } else {
            self.check_record(&presence.port.address, &open.record)
        };
        if let Err(closed) = due {
            self.end(presence, state, &closed);
        }
    }

    /// Ends sessions that are due, and forgets agents that have moved. With `rows`, terminations and revocations may have changed.
    pub(crate) async fn sweep_homes(&self, rows: bool) {
        let now = self.uptime();
        for presence in self.homes.all() {
            tokio::task::coop::consume_budget().await;
            let port = &presence.port;
            let is_here = self
                .parts
                .messages
                .routes()
                .get(&port.address)
                .is_some_and(|current| Arc::ptr_eq(&current, port));
            if port.home.is_closed() || !is_here {
                self.abandon(&presence);
                continue;
            }
            let mut state = locked(&presence.state);
            let Some(open) = &state.session else { continue };
            // The gateway of a connected session ends and audits it, unless that node has fallen silent.
            let is_due = match state.link {
                Some(_) => open
                    .lease
                    .is_expired(now.saturating_sub(GATEWAY_HEAD_START)),
                None => rows || open.lease.is_expired(now),
            };
            if port.desired() == Desired::Stopped && port.home.is_open() {
                self.end(&presence, &mut state, &stopped());
            } else if is_due {
                self.end_if_due(&presence, &mut state);
            }
            if state.session.is_none() {
                presence.changed.notify_waiters();
            }
        }
        // Only this table hands out presences, so one without another owner gets none meanwhile.
        locked(&self.homes.present).retain(|_, presence| {
            Arc::strong_count(presence) > 1 || locked(&presence.state).session.is_some()
        });
    }

    /// The sessions of this home, as they are shown if no gateway has their connection.
    pub(crate) fn home_sessions(
        &self,
        is_wanted: impl Fn(&Address, Option<SessionId>) -> bool,
    ) -> impl Iterator<Item = SessionView> {
        self.homes.all().into_iter().filter_map(move |presence| {
            let state = locked(&presence.state);
            let open = state
                .session
                .as_ref()
                .filter(|open| is_wanted(&presence.port.address, Some(open.record.session)))?;
            Some(SessionView {
                id: open.record.session,
                agent: presence.port.address.clone(),
                node: open.record.origin.node.clone(),
                state: SessionState::Disconnected,
                address: open.record.origin.address,
                opened_ms: open.record.opened_ms,
                heartbeat_age: open.last_heartbeat.elapsed(),
                heartbeat_took: None,
                rtt: None,
                posture: Posture::default(),
                certificate: String::new(),
                rule: String::new(),
                tunnel_address: None,
                routes: Vec::new(),
                flows: 0,
            })
        })
    }
}
