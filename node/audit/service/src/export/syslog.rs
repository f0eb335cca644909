//! Sends the audit log to a syslog receiver over TLS (RFC 5425).
//!
//! RFC 5425 has no acknowledgements: bytes that a socket accepted may never arrive. So each session sends some lines
//! and ends as section 4.4 says: this side sends `close_notify`, and the receiver responds with its own, which TLS
//! authenticates.
//!
//! Some receivers, rsyslog with GnuTLS among them, close the connection without that response. Their kernel then shows
//! whether they read everything: it resets a connection that is closed with unread bytes. The price: an attacker on the
//! path can imitate such an end and drop lines unnoticed, which is logged once. Each session costs a handshake.

use std::{
    io,
    path::Path,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use caxton_environment::outbound::connector;
use rustls::pki_types::ServerName;
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _, split},
    net::TcpStream,
    time::{sleep, timeout},
};
use tokio_rustls::TlsConnector;

use super::{SessionError, StartExportError};

/// Timeout of one session.
pub(super) const SESSION_MAX: Duration = Duration::from_secs(60);
/// How long this side waits for an early end of the receiver before it sends its own `close_notify`. An end that
/// arrives before is that of a receiver that is stopping, with bytes unread. A reset after a close gets the same time
/// to arrive. The price: at most 5,000 lines a second.
const CLOSE_DELAY: Duration = Duration::from_millis(200);

/// A syslog receiver.
pub(crate) struct Receiver {
    address: String,
    name: ServerName<'static>,
    tls: TlsConnector,
    /// Whether the missing `close_notify` of the receiver was logged.
    is_reported: AtomicBool,
}

impl Receiver {
    /// The receiver at `HOST:PORT`, whose certificate must lead to the CA in a PEM file.
    ///
    /// # Errors
    /// The file has no certificate, or the address has no valid host name.
    pub(crate) fn new(address: &str, ca: &Path) -> Result<Self, StartExportError> {
        let tls = connector(ca).map_err(|why| StartExportError::Ca {
            path: ca.to_owned(),
            why,
        })?;
        let unnamed = || StartExportError::Address(address.to_owned());
        let (host, _port) = address.rsplit_once(':').ok_or_else(unnamed)?;
        let bare = host.trim_start_matches('[').trim_end_matches(']');
        let name = ServerName::try_from(bare.to_owned()).map_err(|_no_name| unnamed())?;
        Ok(Self {
            address: address.to_owned(),
            name,
            tls,
            is_reported: AtomicBool::new(false),
        })
    }

    /// Sends lines, and returns when the receiver has read them all.
    pub(super) async fn take(&self, bytes: &[u8]) -> Result<(), SessionError> {
        let session = async {
            let socket = TcpStream::connect(&self.address).await?;
            let stream = self.tls.connect(self.name.clone(), socket).await?;
            let (mut from, mut to) = split(stream);
            // A receiver that ends before this side does has not read everything.
            tokio::select! {
                biased;
                ended = read_until_closed(&mut from) => {
                    ended?;
                    return Err(SessionError::Early);
                }
                sent = to.write_all(bytes) => sent?,
            }
            to.flush().await?;
            if let Ok(ended) = timeout(CLOSE_DELAY, read_until_closed(&mut from)).await {
                ended?;
                return Err(SessionError::Early);
            }
            to.shutdown().await?;
            let ended = read_until_closed(&mut from).await;
            let (mut socket, _tls) = from.unsplit(to).into_inner();
            match ended {
                // A receiver that closes with unread bytes resets the connection.
                Ok(()) => read_until_closed(&mut socket).await,
                Err(SessionError::Network(error))
                    if error.kind() == io::ErrorKind::UnexpectedEof =>
                {
                    self.closed_without_answer(&socket).await
                }
                Err(error) => Err(error),
            }
        };
        let done = timeout(SESSION_MAX, session).await;
        done.unwrap_or(Err(SessionError::Slow))
    }
}

impl Receiver {
    /// Handles a connection that the receiver closed without `close_notify`: it read everything unless a reset follows.
    async fn closed_without_answer(&self, socket: &TcpStream) -> Result<(), SessionError> {
        sleep(CLOSE_DELAY).await;
        if let Some(error) = socket.take_error()? {
            return Err(error.into());
        }
        if !self.is_reported.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                receiver = self.address,
                "the syslog receiver closes connections without TLS close_notify: an attacker on the path could drop audit lines unnoticed"
            );
        }
        Ok(())
    }
}

/// Reads until the other side closes, and discards what it reads. For TLS the end is the other side's `close_notify`; a
/// broken connection is an error.
async fn read_until_closed(from: &mut (impl AsyncRead + Unpin)) -> Result<(), SessionError> {
    let mut ignored = [0; 256];
    while from.read(&mut ignored).await? > 0 {}
    Ok(())
}
