//! One authenticated connection of a device: what its task, the cluster and WebSockets share.

use std::{
    collections::{BTreeMap, VecDeque},
    fmt,
    net::SocketAddr,
    sync::{Arc, Mutex, OnceLock, Weak},
    time::{Duration, SystemTime},
};

use bytes::Bytes;
use caxton_capabilities::{Address, SessionId};
use caxton_pki::{Fingerprint, PublicKey, TrustBundle, VerifiedChain, VerifyChainError};
use quinn::Connection;
use tokio::{sync::Notify, time::Instant};

use super::{
    pulse::{Pulse, Step},
    token::{Binding, TokenKey},
};
use crate::{
    lease::ConnectionId,
    protocol::{CloseCode, Closed, Posture, locked, random, tls},
    tunnel::datagram,
};

/// A client of a session: 0 is the message stream, and each WebSocket has a number.
pub type ClientId = u32;

/// Lines that a client has not read yet.
const UNREAD_BYTES_MAX: usize = 16 << 20;
/// What a line counts besides its bytes.
const LINE_OVERHEAD_BYTES: usize = 64;
const WEBSOCKETS_MAX: usize = 8;

/// The steps of all sessions are taken together at these distances, so that a thread does not wake for each.
const GRID: Duration = Duration::from_millis(10);

/// The first point of the grid after `time`.
fn on_grid(time: Instant) -> Instant {
    static ORIGIN: OnceLock<Instant> = OnceLock::new();
    let past = time
        .saturating_duration_since(*ORIGIN.get_or_init(Instant::now))
        .as_nanos()
        % GRID.as_nanos();
    time + GRID.saturating_sub(Duration::from_nanos(
        u64::try_from(past).unwrap_or_default(),
    ))
}

#[derive(Default)]
struct Unread {
    lines: VecDeque<Bytes>,
    bytes: usize,
}

struct State {
    pulse: Pulse,
    is_suspended: bool,
    posture: Posture,
    last_heartbeat: Instant,
    challenged: Instant,
    heartbeat_took: Option<Duration>,
    clients: BTreeMap<ClientId, Unread>,
    next_client: ClientId,
    closed: Option<Closed>,
}

/// The identity in a completed handshake.
pub(super) struct Identity {
    pub(super) agent: Address,
    pub(super) chain: VerifiedChain,
    pub(super) certificate: Fingerprint,
    pub(super) key: PublicKey,
}

pub struct Session {
    pub connection_id: ConnectionId,
    pub agent: Address,
    pub chain: VerifiedChain,
    pub certificate: Fingerprint,
    /// The fingerprint of the device's key.
    pub key: [u8; 32],
    public_key: PublicKey,
    /// The last bundle that had the root of `chain`.
    trusted_by: Mutex<Weak<TrustBundle>>,
    pub(super) id: OnceLock<SessionId>,
    connection: Connection,
    exporter: [u8; 32],
    tokens: Arc<TokenKey>,
    begun: (Instant, SystemTime),
    state: Mutex<State>,
    /// Notifies of new lines, of the end of a suspension, and of the end.
    changed: Notify,
}

impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Session")
            .field("agent", &self.agent)
            .field("id", &self.id)
            .finish_non_exhaustive()
    }
}

impl Session {
    pub(super) fn new(
        connection: Connection,
        identity: Identity,
        posture: Posture,
        pulse: Pulse,
        tokens: Arc<TokenKey>,
        now: SystemTime,
    ) -> Self {
        let clients = [(0, Unread::default())].into();
        let state = State {
            pulse,
            is_suspended: false,
            posture,
            last_heartbeat: Instant::now(),
            challenged: Instant::now(),
            heartbeat_took: None,
            clients,
            next_client: 1,
            closed: None,
        };
        Self {
            connection_id: u64::from_le_bytes(random()),
            agent: identity.agent,
            chain: identity.chain,
            certificate: identity.certificate,
            key: *identity.key.fingerprint().as_bytes(),
            public_key: identity.key,
            trusted_by: Mutex::default(),
            id: OnceLock::new(),
            exporter: tls::exporter(&connection),
            connection,
            tokens,
            begun: (Instant::now(), now),
            state: Mutex::new(state),
            changed: Notify::new(),
        }
    }

    /// `None` until the cluster has accepted the session.
    pub fn id(&self) -> Option<SessionId> {
        self.id.get().copied()
    }

    /// The time by which its certificate expires. A step of the wall clock does not change it.
    pub fn clock(&self) -> SystemTime {
        self.begun.1 + self.begun.0.elapsed()
    }

    /// Checks that its certificate is still valid. The root is looked up once for each bundle, because that parses and hashes it.
    pub fn check_certificate(&self, bundle: &Arc<TrustBundle>) -> Result<(), VerifyChainError> {
        let mut trusted_by = locked(&self.trusted_by);
        if trusted_by.as_ptr() == Arc::as_ptr(bundle) {
            // The chain expires with its root at the latest.
            return bundle.revocations().check_chain(&self.chain, self.clock());
        }
        bundle.check_chain(&self.chain, self.clock())?;
        *trusted_by = Arc::downgrade(bundle);
        Ok(())
    }

    pub fn address(&self) -> SocketAddr {
        caxton_mesh::address::canonical(self.connection.remote_address())
    }

    pub fn round_trip(&self) -> Duration {
        self.connection.rtt()
    }

    pub fn posture(&self) -> Posture {
        locked(&self.state).posture.clone()
    }

    pub fn is_suspended(&self) -> bool {
        locked(&self.state).is_suspended
    }

    /// Whether it is neither suspended nor closed.
    pub fn is_active(&self) -> bool {
        let state = locked(&self.state);
        !state.is_suspended && state.closed.is_none()
    }

    pub fn heartbeat_age(&self) -> Duration {
        locked(&self.state).last_heartbeat.elapsed()
    }

    /// The time from when the last answered challenge was due until its heartbeat was verified.
    pub fn heartbeat_took(&self) -> Option<Duration> {
        locked(&self.state).heartbeat_took
    }

    /// Closes the connection now. Returns the first reason, which may be an earlier one.
    pub fn close(&self, closed: Closed) -> Closed {
        let mut state = locked(&self.state);
        state.clients.clear();
        let first = state.closed.get_or_insert(closed).clone();
        drop(state);
        first.send(&self.connection);
        self.changed.notify_waiters();
        first
    }

    /// Waits until `ready` has a value, or the session is closed.
    async fn until<T>(&self, mut ready: impl FnMut(&mut State) -> Option<T>) -> Result<T, Closed> {
        loop {
            let changed = self.changed.notified();
            {
                let mut state = locked(&self.state);
                if let Some(closed) = &state.closed {
                    return Err(closed.clone());
                }
                if let Some(value) = ready(&mut state) {
                    return Ok(value);
                }
            }
            changed.await;
        }
    }

    pub async fn closed(&self) -> Closed {
        let Err(closed) = self.until(|_| None::<std::convert::Infallible>).await;
        closed
    }

    /// Waits while the session is suspended.
    pub async fn active(&self) -> Result<(), Closed> {
        self.until(|state| (!state.is_suspended).then_some(()))
            .await
    }

    /// Queues a line for a client, or for all. A client that does not read closes the session.
    pub fn push(&self, client: Option<ClientId>, line: &Bytes) {
        let mut is_slow = false;
        for (_, unread) in locked(&self.state)
            .clients
            .iter_mut()
            .filter(|(id, _)| client.is_none_or(|client| client == **id))
        {
            // One line of any size fits.
            is_slow |= unread.bytes > UNREAD_BYTES_MAX;
            unread.bytes += line.len() + LINE_OVERHEAD_BYTES;
            unread.lines.push_back(line.clone());
        }
        if is_slow {
            self.close(CloseCode::Slow.because("the device has left more than 16 MiB unread"));
        }
        self.changed.notify_waiters();
    }

    /// Sends an IP packet to the device, or drops it.
    pub fn send_packet(&self, packet: &[u8]) {
        if self.is_active() {
            datagram::send(&self.connection, packet);
        }
    }

    pub(super) fn stream_outbox(self: &Arc<Self>) -> Outbox {
        Outbox {
            session: Arc::clone(self),
            client: 0,
        }
    }

    /// Adds a WebSocket that presents the session's token.
    pub fn add_client(self: &Arc<Self>, token: &str) -> Result<Outbox, &'static str> {
        let (generation, mut state) = (self.generation_of(token), locked(&self.state));
        if state.closed.is_some()
            || !generation.is_some_and(|generation| state.pulse.accepts(generation))
        {
            return Err(
                "the session token is not valid: it rotates, and `caxton agent status -o json` shows the current one",
            );
        }
        if state.clients.len() > WEBSOCKETS_MAX {
            return Err("the session has too many WebSockets");
        }
        let client = state.next_client;
        state.next_client = client.checked_add(1).unwrap_or(1);
        state.clients.insert(client, Unread::default());
        Ok(Outbox {
            session: Arc::clone(self),
            client,
        })
    }

    fn binding(&self) -> Option<Binding<'_>> {
        Some(Binding {
            session: self.id()?,
            certificate: self.certificate.as_bytes(),
            exporter: &self.exporter,
        })
    }

    fn generation_of(&self, token: &str) -> Option<u64> {
        self.tokens.verify(self.binding()?, token)
    }

    pub(super) fn token(&self) -> Option<String> {
        Some(
            self.tokens
                .issue(self.binding()?, locked(&self.state).pulse.generation()),
        )
    }

    pub(super) fn due(&self) -> Instant {
        on_grid(self.begun.0 + locked(&self.state).pulse.due())
    }

    pub(super) fn tick(&self) -> Option<Step> {
        let mut state = locked(&self.state);
        let due = on_grid(self.begun.0 + state.pulse.due());
        let step = state.pulse.tick(self.begun.0.elapsed(), random);
        if matches!(step, Some(Step::Challenge { .. })) {
            state.challenged = due;
        }
        state.is_suspended |= step == Some(Step::Suspend);
        step
    }

    /// Verifies a heartbeat, and adopts its posture. Only the session's task calls this and [`Self::tick`].
    pub(super) fn heartbeat(
        &self,
        token: &str,
        posture: Posture,
        signature: &[u8],
    ) -> Result<(), &'static str> {
        // A copy, so that no lock is held while the signature is verified.
        let mut pulse = locked(&self.state).pulse;
        let is_signed = |nonce: &[u8; 32]| {
            self.public_key
                .verifies(&posture.signed(&self.exporter, nonce), signature)
        };
        pulse.heartbeat(self.begun.0.elapsed(), self.generation_of(token), is_signed)?;
        let mut state = locked(&self.state);
        (state.pulse, state.posture, state.last_heartbeat) = (pulse, posture, Instant::now());
        state.heartbeat_took = Some(state.challenged.elapsed());
        Ok(())
    }

    /// Ends a suspension, once the cluster has authorized the heartbeat.
    pub(super) fn resume(&self) {
        if std::mem::take(&mut locked(&self.state).is_suspended) {
            self.changed.notify_waiters();
        }
    }
}

/// The lines for one client. Dropping it removes the client.
#[derive(Debug)]
pub struct Outbox {
    pub session: Arc<Session>,
    pub client: ClientId,
}

impl Outbox {
    /// The next line. It waits while the session is suspended.
    ///
    /// # Cancel safety
    /// Safe: no line is lost.
    pub async fn next(&self) -> Result<Bytes, Closed> {
        let take = |state: &mut State| {
            let unread = state
                .clients
                .get_mut(&self.client)
                .filter(|_| !state.is_suspended)?;
            let line = unread.lines.pop_front()?;
            unread.bytes -= line.len() + LINE_OVERHEAD_BYTES;
            Some(line)
        };
        self.session.until(take).await
    }
}

impl Drop for Outbox {
    fn drop(&mut self) {
        locked(&self.session.state).clients.remove(&self.client);
    }
}
