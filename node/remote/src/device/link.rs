//! One connection of a device, with its session.

use std::{convert::Infallible, sync::Arc, time::Duration};

use bytes::Bytes;
use caxton_pki::{CertificateDer, SharedSigner, TrustBundle};
use quinn::{Connection, SendStream};
use rcgen::SigningKey as _;
use rustls::sign::CertifiedKey;
use tokio::{sync::Notify, time::timeout};

use crate::tunnel::datagram::PROBE;

use super::{
    DeviceError,
    dial::{Caller, Dialled, SharedSocket, dial},
    service::PROBE_AFTER,
};
use crate::protocol::{
    CloseCode, Closed, FromDevice, FromGateway, GATEWAY_LINE_BYTES_MAX, Hello, Lines, Posture,
    Update, Welcome, line,
    tls::{self, Anchor, DeviceSigner},
    write_line,
};

/// The gateway may wait for an election.
const WELCOME_TIMEOUT: Duration = Duration::from_secs(15);
/// What a gateway may announce as the limit of a line.
const LINE_BYTES_MAX: usize = 256 << 20;

/// What a device connects with.
#[derive(Clone, Debug)]
pub struct Credentials {
    key: SharedSigner,
    own: Arc<CertifiedKey>,
    anchor: Anchor,
    socket: Option<SharedSocket>,
}

impl Credentials {
    #[must_use]
    pub fn new(
        chain: Vec<CertificateDer<'static>>,
        key: SharedSigner,
        bundle: Arc<TrustBundle>,
    ) -> Self {
        Self {
            own: Arc::new(CertifiedKey::new(
                chain,
                Arc::new(DeviceSigner(key.clone())),
            )),
            key,
            anchor: Anchor::Bundle(bundle),
            socket: None,
        }
    }

    /// The same device, on a socket that it shares with others.
    #[must_use]
    pub fn on(&self, socket: Option<SharedSocket>) -> Self {
        Self {
            socket,
            ..self.clone()
        }
    }

    pub(crate) async fn dial(&self, gateways: &[String]) -> Result<Dialled, DeviceError> {
        dial(
            gateways,
            Caller {
                anchor: &self.anchor,
                own: Some(&self.own),
                socket: self.socket.as_ref(),
            },
        )
        .await
    }

    /// Connects to one of the gateways, and opens a session.
    pub async fn connect(&self, gateways: &[String], hello: Hello) -> Result<Link, DeviceError> {
        Ok(self.greet(self.dial(gateways).await?, hello).await?)
    }

    pub(super) async fn greet(&self, dialled: Dialled, hello: Hello) -> Result<Link, Closed> {
        let connection = dialled.connection.clone();
        let (mut send, receive) = connection.open_bi().await?;
        // Heartbeats overtake long messages.
        let _closed = send.set_priority(1);
        write_line(&connection, &mut send, line(&FromDevice::Hello(hello))).await?;
        let mut lines = Lines::new(&connection, receive, GATEWAY_LINE_BYTES_MAX);
        let welcome = match timeout(WELCOME_TIMEOUT, lines.parse()).await {
            Ok(Ok(FromGateway::Welcome(welcome))) => *welcome,
            Ok(Err(closed)) => return Err(closed),
            Ok(Ok(_)) | Err(_) => {
                drop(dialled);
                return Err(CloseCode::Unavailable.because("the gateway has sent no `welcome`"));
            }
        };
        let (requests, events) = connection.open_bi().await?;
        let events = Lines::new(
            &connection,
            events,
            welcome.line_bytes_max.min(LINE_BYTES_MAX),
        );
        Ok(Link {
            dialled,
            heart: Heart {
                connection: connection.clone(),
                send,
                lines,
                key: self.key.clone(),
                token: welcome.token.clone(),
            },
            requests: Requests(connection, requests),
            events,
            welcome,
        })
    }
}

/// A connection with a session. Dropping it closes the connection, and the session can be continued.
#[derive(Debug)]
pub struct Link {
    /// INVARIANT: the first field, so that the connection is closed before its streams.
    pub(super) dialled: Dialled,
    pub welcome: Welcome,
    pub(super) heart: Heart,
    pub(super) requests: Requests,
    pub(super) events: Lines,
}

impl Link {
    /// Sends a line on the message stream, and returns the next one that arrives. It answers no heartbeat meanwhile.
    pub async fn exchange(&mut self, request: Bytes) -> Result<Bytes, Closed> {
        self.requests.write(request).await?;
        self.events.next().await
    }

    /// Only answers heartbeats and probes a silent gateway, as an idle device does, until the connection ends.
    pub async fn idle(&mut self, posture: &Posture) -> Closed {
        let (connection, heard) = (&self.dialled.connection, Notify::new());
        let probe = async {
            loop {
                if timeout(PROBE_AFTER, heard.notified()).await.is_err() {
                    let _closed = connection.send_datagram(PROBE);
                }
            }
        };
        tokio::select! {
            Err(closed) = self.heart.beat(|| posture.clone(), |_news| heard.notify_one()) => closed,
            closed = probe => closed,
        }
    }

    /// Ends the session.
    pub async fn close(self) {
        CloseCode::Goodbye
            .because("the device has stopped")
            .send(&self.dialled.connection);
        let _late = timeout(Duration::from_secs(1), self.dialled.endpoint.wait_idle()).await;
    }
}

#[derive(Debug)]
pub(super) struct Requests(Connection, SendStream);

impl Requests {
    pub(super) async fn write(&mut self, line: Bytes) -> Result<(), Closed> {
        write_line(&self.0, &mut self.1, line).await
    }
}

/// What arrives on the control stream.
pub(super) enum News {
    /// A heartbeat was sent with this token.
    Heartbeat(String),
    Update(Update),
}

/// The control stream.
pub(super) struct Heart {
    connection: Connection,
    send: SendStream,
    lines: Lines,
    key: SharedSigner,
    token: String,
}

impl std::fmt::Debug for Heart {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Heart")
    }
}

impl Heart {
    /// Answers challenges until the connection ends.
    pub(super) async fn beat(
        &mut self,
        posture: impl Fn() -> Posture,
        mut tell: impl FnMut(News),
    ) -> Result<Infallible, Closed> {
        loop {
            match self.lines.parse().await? {
                FromGateway::Challenge { nonce, token } => {
                    self.token = token.unwrap_or_else(|| self.token.clone());
                    let posture = posture();
                    let signature = self
                        .key
                        .sign(&posture.signed(&tls::exporter(&self.connection), &nonce));
                    let signature = signature.map_err(|_failed| {
                        CloseCode::Moving.because("the device's key does not sign")
                    })?;
                    let heartbeat = FromDevice::Heartbeat {
                        token: self.token.clone(),
                        posture,
                        signature,
                    };
                    write_line(&self.connection, &mut self.send, line(&heartbeat)).await?;
                    tell(News::Heartbeat(self.token.clone()));
                }
                FromGateway::Update(update) => tell(News::Update(update)),
                FromGateway::Welcome(_) | FromGateway::Unknown => {}
            }
        }
    }
}
