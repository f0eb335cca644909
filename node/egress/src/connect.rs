//! Makes connections: resolves a name, checks its addresses, connects, and completes TLS.
//!
//! SECURITY: the address that is checked is the one that is connected to, so a name server cannot change its answer in between.
//! A proxy resolves the name again, and has to refuse private addresses itself.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use caxton_capabilities::TenantId;
use futures_util::future::{BoxFuture, select_ok};
use http::Uri;
use hyper_util::rt::TokioIo;
use rustls::{ClientConfig, pki_types::ServerName};
use tokio::{
    net::TcpStream,
    sync::{OnceCell, OwnedSemaphorePermit, Semaphore},
    time::{sleep, timeout},
};
use tokio_rustls::{TlsConnector, client::TlsStream};
use tokio_util::{either::Either, sync::CancellationToken, task::TaskTracker};

use crate::{
    addresses::{PrivateNetwork, refusal},
    failure::{CallFailure, FailureKind},
    proxy::Proxy,
    resolver::Resolver,
    stream::{Socket, Stream},
    trust::Trust,
};

/// Time for the name, the connection and TLS together.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Time until the next address is tried too (RFC 8305, section 5).
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);
/// Time for a name before it is left to the proxy: many networks with a proxy resolve no public names.
const PROXIED_NAME_TIMEOUT: Duration = Duration::from_secs(2);
/// Addresses of one name that are tried.
const ATTEMPTS_MAX: u32 = 4;

/// How a node reaches servers outside its cluster.
#[derive(Clone, Debug, Default)]
pub struct NetworkSettings {
    /// For every client.
    pub allowed: Vec<PrivateNetwork>,
    /// Each only for the client of its tenant.
    pub allowed_tenants: Vec<(TenantId, PrivateNetwork)>,
    /// Empty: those of the system.
    pub name_servers: Vec<SocketAddr>,
    pub trust: Trust,
    pub proxy: Option<Proxy>,
    /// Open connections of all tenants.
    pub connections_max: usize,
    /// Open connections of one tenant.
    pub tenant_connections_max: usize,
}

impl NetworkSettings {
    /// For the servers that the node's own configuration names: they may have any address but that of a metadata service.
    #[must_use]
    pub fn for_operator(self) -> Self {
        let everything = [IpAddr::from([0_u8; 4]), IpAddr::from([0_u8; 16])];
        Self {
            allowed: everything
                .map(|address| PrivateNetwork {
                    address,
                    prefix: 0,
                    port: None,
                })
                .into(),
            connections_max: 32,
            tenant_connections_max: 32,
            ..self
        }
    }
}

/// What the clients of all tenants share. It reads no file until the first call.
#[derive(Debug)]
pub struct Network {
    pub(crate) settings: NetworkSettings,
    connections: Arc<Semaphore>,
    tls: OnceCell<Arc<ClientConfig>>,
    tasks: TaskTracker,
    stop: CancellationToken,
}

impl Network {
    /// Its connections and processes end with `stop`.
    #[must_use]
    pub fn new(
        settings: NetworkSettings,
        tasks: TaskTracker,
        stop: CancellationToken,
    ) -> Arc<Self> {
        Arc::new(Self {
            connections: Arc::new(Semaphore::new(settings.connections_max)),
            settings,
            tls: OnceCell::new(),
            tasks,
            stop,
        })
    }

    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.tasks
            .spawn(self.stop.clone().run_until_cancelled_owned(task));
    }

    pub(crate) fn stop(&self) -> CancellationToken {
        self.stop.child_token()
    }

    async fn tls(&self) -> io::Result<TlsConnector> {
        let load = async {
            let trust = self.settings.trust.clone();
            tokio::task::spawn_blocking(|| trust.config())
                .await?
                .map(Arc::new)
        };
        Ok(Arc::clone(self.tls.get_or_try_init(|| load).await?).into())
    }
}

/// Makes the connections of one tenant.
#[derive(Clone, Debug)]
pub(crate) struct Connector {
    pub(crate) network: Arc<Network>,
    allowed: Arc<[PrivateNetwork]>,
    connections: Arc<Semaphore>,
    resolver: Arc<OnceCell<Resolver>>,
}

impl Connector {
    pub(crate) fn new(network: Arc<Network>, tenant: Option<&TenantId>) -> Self {
        let own = network.settings.allowed_tenants.iter();
        let own = own.filter_map(|(of, allowed)| (Some(of) == tenant).then_some(allowed));
        Self {
            allowed: own.chain(&network.settings.allowed).copied().collect(),
            connections: Arc::new(Semaphore::new(network.settings.tenant_connections_max)),
            resolver: Arc::default(),
            network,
        }
    }

    /// The addresses of `host` that may be connected to.
    pub(crate) async fn addresses(
        &self,
        host: &str,
        port: u16,
    ) -> Result<Vec<SocketAddr>, CallFailure> {
        let found = self.resolve(host).await?;
        let (mut class, allowed) = (None, &*self.allowed);
        let mut addresses: Vec<_> = found
            .into_iter()
            .map(|ip| SocketAddr::new(ip, port))
            .collect();
        addresses.retain(|address| {
            refusal(allowed, *address)
                .map(|refused| class = Some(refused))
                .is_none()
        });
        match class {
            // The address is not named: tenants must not learn the names of the operator's network.
            Some(class) if addresses.is_empty() => Err(FailureKind::Denied.because(format!(
                "`{host}:{port}` has a {class} address, which the node's setting `egress.allow_private` does not allow for this tenant"
            ))),
            _ => Ok(addresses),
        }
    }

    async fn resolve(&self, host: &str) -> Result<Vec<IpAddr>, CallFailure> {
        if let Ok(address) = host.trim_matches(['[', ']']).parse() {
            return Ok(vec![address]);
        }
        let settings = &self.network.settings;
        let failed = |reason: &str| {
            FailureKind::Unreachable.because(format!("cannot resolve `{host}`: {reason}"))
        };
        let resolver = self.resolver.get_or_try_init(|| async {
            Resolver::new(&settings.name_servers, 2 * settings.tenant_connections_max)
        });
        let resolver = resolver.await.map_err(|error| failed(&error.to_string()))?;
        resolver
            .resolve(host)
            .await
            .map_err(|reason| failed(&reason))
    }

    /// The addresses to connect to, and the proxy if they are its own. It takes HTTPS to servers without a private address.
    async fn route(
        &self,
        host: &str,
        port: u16,
        is_tls: bool,
    ) -> Result<(Vec<SocketAddr>, Option<&Proxy>), CallFailure> {
        // A name without a domain is local.
        let proxy = self.network.settings.proxy.as_ref();
        let Some(proxy) = proxy.filter(|_| is_tls && host.contains(['.', ':'])) else {
            return Ok((self.addresses(host, port).await?, None));
        };
        if let Ok(Ok(found)) = timeout(PROXIED_NAME_TIMEOUT, self.resolve(host)).await
            && found
                .iter()
                .any(|ip| refusal(&[], SocketAddr::new(*ip, port)).is_some())
        {
            return Ok((self.addresses(host, port).await?, None));
        }
        let own = self.resolve(&proxy.host).await?.into_iter();
        Ok((
            own.map(|ip| SocketAddr::new(ip, proxy.port)).collect(),
            Some(proxy),
        ))
    }

    fn permits(&self) -> Result<[OwnedSemaphorePermit; 2], CallFailure> {
        let permit = |connections: &Arc<Semaphore>, whose: &str| {
            let permit = Arc::clone(connections).try_acquire_owned();
            permit.map_err(|_none| {
                FailureKind::Busy.because(format!(
                    "the {whose} has too many open connections to other servers"
                ))
            })
        };
        Ok([
            permit(&self.connections, "tenant")?,
            permit(&self.network.connections, "node")?,
        ])
    }

    /// A connection without TLS, and never through the proxy.
    pub(crate) async fn stream(&self, host: &str, port: u16) -> Result<Stream, CallFailure> {
        let permits = self.permits()?;
        let failed = |error: io::Error| {
            FailureKind::Unreachable.because(format!("cannot connect to `{host}:{port}`: {error}"))
        };
        let connected = async {
            first_connection(self.addresses(host, port).await?)
                .await
                .map_err(failed)
        };
        let tcp = timeout(CONNECT_TIMEOUT, connected)
            .await
            .map_err(|late| failed(late.into()))??;
        tcp.set_nodelay(true).map_err(failed)?;
        Ok(Stream {
            transport: Either::Left(tcp),
            _permits: permits,
        })
    }

    /// Starts TLS for a protocol other than HTTP.
    pub(crate) async fn secure(&self, mut stream: Stream, host: &str) -> io::Result<Stream> {
        if let Either::Left(tcp) = stream.transport {
            let mut config = ClientConfig::clone(self.network.tls().await?.config());
            // PostgreSQL 17 refuses a client that offers only other protocols.
            config.alpn_protocols.clear();
            stream.transport = Either::Right(handshake(Arc::new(config).into(), host, tcp).await?);
        }
        Ok(stream)
    }

    async fn connect(&self, uri: &Uri) -> Result<Socket, CallFailure> {
        let is_tls = uri.scheme() == Some(&http::uri::Scheme::HTTPS);
        let host = uri.host().unwrap_or_default();
        let port = uri.port_u16().unwrap_or(if is_tls { 443 } else { 80 });
        let permits = self.permits()?;
        let (addresses, proxy) = self.route(host, port, is_tls).await?;
        let way = proxy.map_or("", |_| " through `egress.proxy`");
        let failed = |error: io::Error| {
            FailureKind::Unreachable
                .because(format!("cannot connect to `{host}:{port}`{way}: {error}"))
        };
        let mut tcp = first_connection(addresses).await.map_err(failed)?;
        tcp.set_nodelay(true).map_err(failed)?;
        if let Some(proxy) = proxy {
            proxy.tunnel(&mut tcp, host, port).await.map_err(failed)?;
        }
        let transport = if is_tls {
            let connector = self.network.tls().await.map_err(failed)?;
            Either::Right(handshake(connector, host, tcp).await.map_err(failed)?)
        } else {
            Either::Left(tcp)
        };
        Ok(Socket {
            stream: TokioIo::new(Stream {
                transport,
                _permits: permits,
            }),
        })
    }
}

async fn handshake(
    connector: TlsConnector,
    host: &str,
    tcp: TcpStream,
) -> io::Result<Box<TlsStream<TcpStream>>> {
    let name =
        ServerName::try_from(host.trim_matches(['[', ']']).to_owned()).map_err(io::Error::other)?;
    connector
        .connect(name, tcp)
        .await
        .map(Box::new)
        .map_err(explained)
}

/// Names the remedy for the usual failures of TLS.
fn explained(error: io::Error) -> io::Error {
    use rustls::{
        CertificateError::{Other, UnknownIssuer},
        Error::{InvalidCertificate, InvalidMessage},
    };
    io::Error::other(
        match error.get_ref().and_then(|inner| inner.downcast_ref()) {
            Some(InvalidCertificate(UnknownIssuer)) => {
                "the node does not trust the CA of the server's certificate: add it to `egress.ca_file`"
            }
            Some(InvalidCertificate(Other(cause)))
                if cause.to_string().contains("CaUsedAsEndEntity") =>
            {
                "the server's certificate is that of a CA: give the server one with `CA:FALSE`"
            }
            Some(InvalidMessage(_)) => "the server does not speak TLS on this port",
            _ => return error,
        },
    )
}

/// `addresses` is not empty.
async fn first_connection(mut addresses: Vec<SocketAddr>) -> io::Result<TcpStream> {
    // A machine may have no route for one family, so the second attempt uses the other.
    let is_first_v4 = addresses.first().is_some_and(SocketAddr::is_ipv4);
    if let Some(other) = addresses
        .iter()
        .position(|address| address.is_ipv4() != is_first_v4)
    {
        addresses.swap(1, other);
    }
    let attempts = (0..ATTEMPTS_MAX).zip(addresses).map(|(number, address)| {
        Box::pin(async move {
            if number > 0 {
                sleep(ATTEMPT_DELAY * number).await;
            }
            TcpStream::connect(address).await
        })
    });
    Ok(select_ok(attempts).await?.0)
}

impl tower::Service<Uri> for Connector {
    type Response = Socket;
    type Error = CallFailure;
    type Future = BoxFuture<'static, Result<Socket, CallFailure>>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<Result<(), CallFailure>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let this = self.clone();
        Box::pin(async move {
            let connected = timeout(CONNECT_TIMEOUT, this.connect(&uri)).await;
            connected.unwrap_or_else(|_late| {
                let (host, seconds) = (uri.host().unwrap_or_default(), CONNECT_TIMEOUT.as_secs());
                let has_proxy =
                    this.network.settings.proxy.is_some() && uri.scheme_str() == Some("https");
                let hint = if has_proxy {
                    "; check `egress.proxy`"
                } else {
                    ""
                };
                Err(FailureKind::Unreachable.because(format!(
                    "cannot connect to `{host}` within {seconds} s{hint}"
                )))
            })
        })
    }
}
