//! The gateway's socket: from a first packet to an authenticated connection, or to the answer of an enrolment.

use std::{
    fmt, io,
    net::{IpAddr, SocketAddr, UdpSocket},
    sync::{Arc, Mutex, OnceLock},
    time::Duration,
};

use caxton_capabilities::Name;
use caxton_pki::{
    CertificateDer, CertificateRequest, KeyAlgorithm, PublicKey, Role, VerifiedChain,
    VerifyChainError, fingerprint,
};
use quinn::{
    Connection, Endpoint, Incoming, Runtime, ServerConfig, TokioRuntime, ValidationTokenConfig,
    crypto::rustls::HandshakeData,
};
use tokio::{
    sync::Semaphore,
    time::{Instant, timeout, timeout_at},
};
use tokio_util::task::TaskTracker;

use super::{
    Cluster, Counts, EnrollRequest,
    admission::Admission,
    proxied::Proxied,
    session::Identity,
    socket::{Admits, Filter, Ids},
    token::TokenKey,
};
use crate::protocol::{
    CloseCode, Closed, DEVICE_LINE_BYTES_MAX, EnrollAnswer, EnrollLine, Lines, RefusalKind, line,
    locked, proof_bytes,
    tls::{self, GatewayTls},
};

/// From a validated address to the first line.
const OPENING_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a device may take to receive an answer, and the gateway to send its closing packets.
const CLOSING_TIMEOUT: Duration = Duration::from_secs(1);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// Heartbeats of 10,000 sessions for a tenth of a second. The system may permit less.
const SOCKET_BUFFER_BYTES: usize = 8 << 20;

#[derive(Clone, Debug)]
pub struct GatewaySettings {
    pub node: Name,
    pub heartbeat_interval: Duration,
    pub token_rotation: Duration,
    pub sessions_max: usize,
    pub connections_per_s: u32,
    pub admits: Admits,
    /// The addresses of proxies, if there are any.
    pub proxies: Option<Admits>,
    /// The limit of a line of the message stream.
    pub line_bytes_max: usize,
}

/// A node's gateway for remote agents.
pub struct Gateway {
    pub(super) settings: GatewaySettings,
    pub(super) cluster: Arc<dyn Cluster>,
    pub(super) counts: Arc<Counts>,
    pub(super) tokens: Arc<TokenKey>,
    pub(super) sessions: Semaphore,
    endpoint: Endpoint,
    server: ServerConfig,
    admission: Mutex<Admission>,
    begun: Instant,
    tasks: TaskTracker,
    /// Runs a session on the thread that has received its packet.
    runtime: Arc<dyn Runtime>,
}

impl fmt::Debug for Gateway {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Gateway")
            .field("settings", &self.settings)
            .finish_non_exhaustive()
    }
}

/// A connection without a session, which counts towards the limits of its address.
pub(super) struct Opening {
    gateway: Arc<Gateway>,
    address: IpAddr,
    pub(super) deadline: Instant,
}

impl Drop for Opening {
    fn drop(&mut self) {
        locked(&self.gateway.admission).leave(self.address);
    }
}

fn tls_of(cluster: &dyn Cluster) -> Arc<GatewayTls> {
    Arc::new(GatewayTls {
        own: Arc::clone(cluster.credentials().certified()),
        bundle: Arc::clone(&cluster.published().bundle),
        now: cluster.now(),
        cross_signed: cluster.cross_signed(),
        is_enrolment: OnceLock::new(),
        device: OnceLock::new(),
    })
}

impl Gateway {
    /// Serves devices on `socket` until [`Self::stop`].
    pub fn start(
        socket: UdpSocket,
        settings: GatewaySettings,
        cluster: Arc<dyn Cluster>,
        counts: Arc<Counts>,
    ) -> io::Result<Arc<Self>> {
        socket2::SockRef::from(&socket).set_recv_buffer_size(SOCKET_BUFFER_BYTES)?;
        let mut no_tokens = ValidationTokenConfig::default();
        no_tokens.sent(0);
        let mut server = ServerConfig::with_crypto(tls_of(&*cluster).config());
        server
            .transport_config(tls::transport(
                Some(3 * settings.heartbeat_interval + OPENING_TIMEOUT),
                2,
            ))
            .validation_token_config(no_tokens)
            // First packets that wait for the listener: 5 MiB, and 4 MiB of those that follow them.
            .max_incoming(4_096)
            .incoming_buffer_size(16 << 10)
            .incoming_buffer_size_total(4 << 20);
        let (ids, runtime) = (Ids::new(), caxton_mesh::runtime());
        let mut socket = TokioRuntime.wrap_udp_socket(socket)?;
        if let Some(proxies) = settings.proxies.clone() {
            socket = Arc::new(Proxied::new(
                socket,
                proxies,
                ids,
                settings.sessions_max,
                Arc::clone(&counts),
            ));
        }
        let socket = Filter {
            admits: settings.admits.clone(),
            socket,
            ids,
            counts: Arc::clone(&counts),
        };
        let gateway = Arc::new(Self {
            endpoint: Endpoint::new_with_abstract_socket(
                ids.endpoint(),
                Some(server.clone()),
                Arc::new(socket),
                Arc::clone(&runtime),
            )?,
            server,
            sessions: Semaphore::new(settings.sessions_max),
            admission: Mutex::new(Admission::new(settings.connections_per_s)),
            tokens: Arc::new(TokenKey::generate()),
            begun: Instant::now(),
            tasks: TaskTracker::new(),
            runtime,
            settings,
            cluster,
            counts,
        });
        gateway.tasks.spawn(Arc::clone(&gateway).listen());
        Ok(gateway)
    }

    pub fn address(&self) -> io::Result<SocketAddr> {
        self.endpoint.local_addr()
    }

    /// Sends all devices to other gateways. Their sessions continue.
    pub async fn stop(&self) {
        self.endpoint
            .close((CloseCode::Draining as u32).into(), b"the node stops");
        self.tasks.close();
        let _late = timeout(CLOSING_TIMEOUT, async {
            tokio::join!(self.tasks.wait(), self.endpoint.wait_idle())
        })
        .await;
    }

    async fn listen(self: Arc<Self>) {
        while let Some(incoming) = self.endpoint.accept().await {
            tokio::task::coop::consume_budget().await;
            // SECURITY: neither state nor public-key work for an address that may be spoofed (RFC 9000, section 8.1.2).
            if !incoming.remote_address_validated() {
                Counts::add(&self.counts.retries);
                let _answered_before = incoming.retry();
                continue;
            }
            let address = incoming.remote_address().ip();
            let entered = locked(&self.admission).enter(address, self.begun.elapsed());
            if let Err(limit) = entered {
                self.counts.refuse(limit);
                incoming.refuse();
                continue;
            }
            let opening = Opening {
                gateway: Arc::clone(&self),
                address,
                deadline: Instant::now() + OPENING_TIMEOUT,
            };
            let connection = Arc::clone(&self).receive(Box::new(incoming), opening);
            self.runtime
                .spawn(Box::pin(self.tasks.track_future(connection)));
        }
    }

    async fn receive(self: Arc<Self>, incoming: Box<Incoming>, opening: Opening) {
        // Rare steps are boxed: this future lives as long as the session.
        let (connection, chain) =
            match Box::pin(timeout_at(opening.deadline, self.handshake(*incoming))).await {
                Ok(Ok(connected)) => connected,
                Ok(Err(reason)) => return self.counts.refuse(reason),
                Err(_late) => return self.counts.refuse("handshake-timeout"),
            };
        let data = connection
            .handshake_data()
            .and_then(|data| data.downcast::<HandshakeData>().ok());
        if data.is_some_and(|data| data.protocol.as_deref() == Some(tls::ALPN_ENROLL)) {
            return Box::pin(self.enroll(&connection, &opening)).await;
        }
        match identity(&connection, chain) {
            Ok(identity) => self.serve(connection, identity, opening).await,
            Err(closed) => self.refuse(&connection, &closed),
        }
    }

    pub(super) fn refuse(&self, connection: &Connection, closed: &Closed) {
        self.counts.refuse(closed.code.as_str());
        closed.send(connection);
    }

    /// The connection with the device's chain, or the reason for the metrics.
    async fn handshake(
        &self,
        incoming: Incoming,
    ) -> Result<(Connection, Option<VerifiedChain>), &'static str> {
        let (tls, mut config) = (tls_of(&*self.cluster), self.server.clone());
        config.crypto = tls.config();
        let connected = async { incoming.accept_with(Arc::new(config))?.await }.await;
        match (connected, tls.device.get()) {
            (
                _,
                Some(Err(VerifyChainError::Expired { .. } | VerifyChainError::NotYetValid { .. })),
            ) => Err("certificate-expired"),
            (_, Some(Err(VerifyChainError::Revoked { .. }))) => Err("certificate-revoked"),
            (_, Some(Err(_))) => Err("certificate-invalid"),
            (Ok(connection), chain) => Ok((connection, chain.and_then(|chain| chain.clone().ok()))),
            (Err(_), _) => Err("handshake"),
        }
    }

    async fn enroll(&self, connection: &Connection, opening: &Opening) {
        let read = async {
            let (send, receive) = connection.accept_bi().await.ok()?;
            Some((
                send,
                Lines::new(connection, receive, DEVICE_LINE_BYTES_MAX)
                    .parse::<EnrollLine>()
                    .await,
            ))
        };
        let Ok(Some((mut send, request))) = timeout_at(opening.deadline, read).await else {
            // `caxton agent diagnostics` closes without a request.
            if connection.close_reason().is_some() {
                return;
            }
            return self.refuse(
                connection,
                &CloseCode::Protocol.because("no request has arrived"),
            );
        };
        let answer = match request
            .map_err(|error| error.to_string())
            .and_then(|request| proven(connection, request))
        {
            Ok(request) => self.cluster.enroll(request).await,
            Err(reason) => RefusalKind::Invalid.because(reason),
        };
        if let EnrollAnswer::Refused { kind, .. } = &answer {
            self.counts.refuse(kind.as_str());
        }
        let answered = async {
            send.write_chunk(line(&answer)).await.ok()?;
            send.finish().ok()?;
            // A close can overtake the answer.
            Some(connection.closed().await)
        };
        let _gone = timeout(ANSWER_TIMEOUT, answered).await;
        CloseCode::Goodbye.because("").send(connection);
    }
}

fn proven(connection: &Connection, line: EnrollLine) -> Result<EnrollRequest, String> {
    let request =
        CertificateRequest::parse_and_verify(&line.request).map_err(|error| error.to_string())?;
    let key = request.public_key();
    if key.key_algorithm() != KeyAlgorithm::MlDsa87 {
        return Err("the request is not for an ML-DSA-87 key".to_owned());
    }
    if !key.verifies(&proof_bytes(&tls::exporter(connection)), &line.proof) {
        return Err("the proof was not signed by the request's key for this connection".to_owned());
    }
    let address = caxton_mesh::address::canonical(connection.remote_address());
    Ok(EnrollRequest {
        intent: line.intent,
        request: line.request,
        key: *key.fingerprint().as_bytes(),
        address,
    })
}

/// SECURITY: only the URI name of the verified leaf names the agent.
fn identity(connection: &Connection, chain: Option<VerifiedChain>) -> Result<Identity, Closed> {
    let chain = chain
        .ok_or_else(|| CloseCode::Certificate.because("the device has presented no certificate"))?;
    let read = || {
        let agent = chain
            .id()
            .name()
            .parse()
            .ok()
            .filter(|_| chain.id().role() == Role::Agent)?;
        let certificates = connection
            .peer_identity()?
            .downcast::<Vec<CertificateDer<'static>>>()
            .ok()?;
        let leaf = certificates.first()?;
        Some(Identity {
            agent,
            certificate: fingerprint(leaf),
            key: PublicKey::of_certificate(leaf)?,
            chain: chain.clone(),
        })
    };
    read().ok_or_else(|| {
        CloseCode::NotEnrolled.because("the certificate is not that of a remote agent")
    })
}
