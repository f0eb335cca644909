//! One connection, from its `hello` to its end: heartbeats, messages and packets run beside each other on one task.

use std::{
    convert::Infallible,
    sync::{Arc, Weak},
    time::Duration,
};

use ipnet::Ipv4Net;
use quinn::{Connection, SendStream};
use tokio::time::{Instant, sleep_until, timeout_at};

use super::{
    Counts, Gateway, Published, Session,
    listener::Opening,
    pulse::{Pulse, Step},
    session::Identity,
};
use crate::{
    lease,
    protocol::{
        CloseCode, Closed, DEVICE_LINE_BYTES_MAX, FromDevice, FromGateway, Hello, Lines,
        TunnelGrant, Welcome, line, write_line,
    },
    tunnel::datagram::Assembler,
};

/// Networks that one device may announce.
const ROUTES_MAX: usize = 32;

/// The control stream.
struct Control {
    send: SendStream,
    lines: Lines,
    /// What the device was told last.
    told: Weak<Published>,
    trust_id: Option<String>,
}

fn routes(hello: &Hello) -> Result<Option<Vec<Ipv4Net>>, Closed> {
    let Some(tunnel) = &hello.tunnel else {
        return Ok(None);
    };
    let routes = tunnel
        .routes
        .iter()
        .map(|text| text.parse::<Ipv4Net>().ok().map(|network| network.trunc()));
    let routes = routes
        .collect::<Option<Vec<_>>>()
        .filter(|routes| routes.len() <= ROUTES_MAX);
    routes.map(Some).ok_or_else(|| {
        CloseCode::Protocol.because(format!("`routes` has at most {ROUTES_MAX} IPv4 networks"))
    })
}

impl Gateway {
    pub(super) async fn serve(&self, connection: Connection, identity: Identity, opening: Opening) {
        let greeted = Box::pin(timeout_at(opening.deadline, hello(&connection))).await;
        let (mut control, hello) = match greeted
            .unwrap_or_else(|_late| Err(CloseCode::Protocol.because("no `hello` has arrived")))
        {
            Ok(greeted) => greeted,
            Err(closed) => return self.refuse(&connection, &closed),
        };
        let Ok(_place) = self.sessions.try_acquire() else {
            self.counts.refuse("limit-sessions");
            return CloseCode::Unavailable
                .because("the gateway has reached remote.sessions_max")
                .send(&connection);
        };
        let pulse = Pulse::new(
            Duration::ZERO,
            self.settings.heartbeat_interval,
            self.settings.token_rotation,
        );
        let (posture, tokens) = (hello.posture.clone(), Arc::clone(&self.tokens));
        let session = Arc::new(Session::new(
            connection.clone(),
            identity,
            posture,
            pulse,
            tokens,
            self.cluster.now(),
        ));
        let run = async {
            Box::pin(self.welcome(&connection, &session, &mut control, hello)).await?;
            drop(opening);
            tokio::select! {
                biased;
                ended = self.keep_pulse(&connection, &session, &mut control) => ended,
                ended = self.pass_messages(&connection, &session) => ended,
                ended = self.pass_packets(&connection, &session) => ended,
            }
        };
        let Err(closed) = run.await;
        let closed = session.close(closed);
        if session.id().is_none() || matches!(closed.code, CloseCode::Protocol | CloseCode::Slow) {
            self.counts.refuse(closed.code.as_str());
        }
        self.cluster.closed(&session, &closed);
    }

    async fn welcome(
        &self,
        connection: &Connection,
        session: &Arc<Session>,
        control: &mut Control,
        hello: Box<Hello>,
    ) -> Result<(), Closed> {
        let opened = self
            .cluster
            .open(session, hello.resume, routes(&hello)?)
            .await?;
        let _first = session.id.set(opened.session);
        Counts::add(&self.counts.opened);
        let published = self.cluster.published();
        let welcome = Welcome {
            session: opened.session,
            resumed: opened.resumed,
            agent: session.agent.clone(),
            node: self.settings.node.clone(),
            token: session.token().unwrap_or_default(),
            heartbeat_ms: u64::try_from(self.settings.heartbeat_interval.as_millis())
                .unwrap_or(u64::MAX),
            line_bytes_max: self.settings.line_bytes_max,
            websocket: opened.websocket,
            update: published.update(hello.trust.as_deref()),
            tunnel: opened.tunnel.map(|terms| TunnelGrant {
                address: terms.address,
                network: terms.network.to_string(),
                routes: terms.routes.iter().map(ToString::to_string).collect(),
            }),
        };
        (control.told, control.trust_id) = (
            Arc::downgrade(&published),
            Some(published.trust_id().to_owned()),
        );
        self.write(
            connection,
            control,
            &FromGateway::Welcome(Box::new(welcome)),
        )
        .await
    }

    /// SECURITY: a device that does not read must not stop the timers of its heartbeats.
    async fn write(
        &self,
        connection: &Connection,
        control: &mut Control,
        value: &FromGateway,
    ) -> Result<(), Closed> {
        let deadline = Instant::now() + self.settings.heartbeat_interval;
        match timeout_at(
            deadline,
            write_line(connection, &mut control.send, line(value)),
        )
        .await
        {
            Ok(written) => written,
            Err(_late) => {
                Err(CloseCode::Protocol.because("the device does not read its control stream"))
            }
        }
    }

    async fn keep_pulse(
        &self,
        connection: &Connection,
        session: &Session,
        control: &mut Control,
    ) -> Result<Infallible, Closed> {
        loop {
            tokio::select! {
                biased;
                received = control.lines.parse() => self.take_heartbeat(session, received?)?,
                () = sleep_until(session.due()) => match session.tick() {
                    Some(Step::Challenge { nonce, has_rotated }) => {
                        let token = has_rotated.then(|| session.token()).flatten();
                        Box::pin(self.challenge(connection, control, &FromGateway::Challenge { nonce: nonce.into(), token })).await?;
                    }
                    Some(Step::Suspend) => self.cluster.suspended(session),
                    Some(Step::End) => return Err(lease::expired()),
                    None => {}
                },
            }
        }
    }

    /// Sends a challenge, and then news about the cluster.
    async fn challenge(
        &self,
        connection: &Connection,
        control: &mut Control,
        challenge: &FromGateway,
    ) -> Result<(), Closed> {
        self.write(connection, control, challenge).await?;
        let published = self.cluster.published();
        if control.told.as_ptr() != Arc::as_ptr(&published) {
            let update = published.update(control.trust_id.as_deref());
            (control.told, control.trust_id) =
                (Arc::downgrade(&published), Some(update.trust_id.clone()));
            self.write(connection, control, &FromGateway::Update(update))
                .await?;
        }
        Ok(())
    }

    fn take_heartbeat(&self, session: &Session, received: FromDevice) -> Result<(), Closed> {
        let FromDevice::Heartbeat {
            token,
            posture,
            signature,
        } = received
        else {
            return Err(CloseCode::Protocol.because("the device has sent a second `hello`"));
        };
        posture.check()?;
        session
            .heartbeat(&token, posture, &signature)
            .map_err(|reason| {
                self.counts.refuse(reason);
                CloseCode::Protocol.because(format!("the heartbeat is not valid ({reason})"))
            })?;
        self.cluster.heartbeat(session)?;
        session.resume();
        Counts::add(&self.counts.heartbeats);
        Ok(())
    }

    async fn pass_messages(
        &self,
        connection: &Connection,
        session: &Arc<Session>,
    ) -> Result<Infallible, Closed> {
        let (mut send, receive) = connection.accept_bi().await?;
        let (mut lines, outbox) = (
            Lines::new(connection, receive, self.settings.line_bytes_max),
            session.stream_outbox(),
        );
        let inward = async {
            loop {
                let line = lines.next().await?;
                session.active().await?;
                self.cluster.forward(session, outbox.client, line).await;
                tokio::task::coop::consume_budget().await;
            }
        };
        let outward = async {
            loop {
                write_line(connection, &mut send, outbox.next().await?).await?;
            }
        };
        tokio::select! {
            biased;
            ended = inward => ended,
            ended = outward => ended,
        }
    }

    async fn pass_packets(
        &self,
        connection: &Connection,
        session: &Session,
    ) -> Result<Infallible, Closed> {
        let mut assembler = Assembler::default();
        loop {
            if let Some(packet) = assembler
                .take(connection.read_datagram().await?)
                .filter(|_| session.is_active())
            {
                self.cluster.packet(session, packet);
            }
            tokio::task::coop::consume_budget().await;
        }
    }
}

async fn hello(connection: &Connection) -> Result<(Control, Box<Hello>), Closed> {
    let (send, receive) = connection.accept_bi().await?;
    // Challenges overtake long messages.
    let _closed = send.set_priority(1);
    let mut lines = Lines::new(connection, receive, DEVICE_LINE_BYTES_MAX);
    let FromDevice::Hello(hello) = lines.parse().await? else {
        return Err(CloseCode::Protocol.because("the first line must be `hello`"));
    };
    hello.posture.check()?;
    Ok((
        Control {
            send,
            lines,
            told: Weak::new(),
            trust_id: None,
        },
        Box::new(hello),
    ))
}
