//! The HTTP client of one tenant. Tenants share no connection, so none can delay or observe the requests of another.
//!
//! INVARIANT: a response leaves this module only masked and bounded.

mod response;

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use caxton_capabilities::{TenantId, WebOrigin};
use futures_util::future::BoxFuture;
use http::{HeaderMap, HeaderValue, Method, StatusCode, Uri, header};
use http_body_util::Full;
use hyper_util::{client::legacy, rt::TokioTimer};
use url::Url;

pub(crate) use self::response::too_large;
pub use self::response::{Body, Response};
use crate::{
    connect::{Connector, Network},
    failure::{CallFailure, FailureKind, root_cause},
    mask::Masker,
    models::Dialects,
};

const URL_BYTES_MAX: usize = 16 << 10;
/// Bytes of the headers of a response, and of one read.
const HEAD_BYTES_MAX: u32 = 128 << 10;
/// How long an unused connection stays open, and how many for each server.
const IDLE_TIMEOUT: Duration = Duration::from_secs(20);
const IDLE_MAX: usize = 64;
const USER_AGENT: &str = concat!("caxton/", env!("CARGO_PKG_VERSION"));

/// The URL of a request, with its origin as rights and secrets name it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Destination {
    pub(crate) url: Url,
    pub(crate) origin: WebOrigin,
}

impl Destination {
    /// # Errors
    /// Not an `http` or `https` URL, or one with a password.
    pub fn parse(text: &str) -> Result<Self, CallFailure> {
        Self::of(Url::parse(text))
    }

    pub(crate) fn of(parsed: Result<Url, url::ParseError>) -> Result<Self, CallFailure> {
        // The text is not repeated: its query may be confidential.
        let invalid = |reason: &str| FailureKind::Invalid.because(format!("invalid URL: {reason}"));
        let mut url = parsed.map_err(|error| invalid(&error.to_string()))?;
        if !matches!(url.scheme(), "http" | "https") {
            return Err(invalid("expected `https://` or `http://`"));
        }
        if !url.username().is_empty() || url.password().is_some() {
            return Err(invalid("credentials belong in a header"));
        }
        if url.as_str().len() > URL_BYTES_MAX {
            return Err(invalid(&format!("it has more than {URL_BYTES_MAX} bytes")));
        }
        url.set_fragment(None);
        let (host, port) = (url.host_str(), url.port_or_known_default());
        let origin = WebOrigin::try_new(
            url.scheme() == "https",
            host.unwrap_or_default(),
            port.unwrap_or_default(),
        );
        let origin = origin.map_err(|_host| invalid("invalid host"))?;
        Ok(Self { url, origin })
    }

    #[must_use]
    pub const fn origin(&self) -> &WebOrigin {
        &self.origin
    }

    #[must_use]
    pub const fn url(&self) -> &Url {
        &self.url
    }
}

/// The bytes of a call so far, which stay known when it is cancelled.
#[derive(Debug, Default)]
pub struct Traffic {
    sent: AtomicU64,
    received: AtomicU64,
}

impl Traffic {
    #[must_use]
    pub fn sent(&self) -> u64 {
        self.sent.load(Ordering::Relaxed)
    }

    #[must_use]
    pub fn received(&self) -> u64 {
        self.received.load(Ordering::Relaxed)
    }

    pub fn add(&self, sent: usize, received: usize) {
        self.sent.fetch_add(sent as u64, Ordering::Relaxed);
        self.received.fetch_add(received as u64, Ordering::Relaxed);
    }
}

/// A request whose permission has been checked, with its credentials.
pub(crate) struct Request<'a> {
    pub(crate) method: Method,
    pub(crate) to: &'a Destination,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
    pub(crate) masker: Masker,
    /// Of the response's body.
    pub(crate) bytes_max: usize,
    pub(crate) traffic: Arc<Traffic>,
}

#[derive(Clone, Debug)]
struct Executor(Arc<Network>);

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for Executor {
    fn execute(&self, task: F) {
        self.0.spawn(task);
    }
}

/// The connections of one tenant.
#[derive(Clone, Debug)]
pub struct Client {
    pool: legacy::Client<Connector, Full<Bytes>>,
    connector: Connector,
    pub(crate) dialects: Arc<Dialects>,
}

impl Client {
    /// A client that reaches only the private addresses that are allowed for all.
    #[must_use]
    pub fn new(network: Arc<Network>) -> Self {
        Self::with(Connector::new(network, None))
    }

    /// A client that also reaches those that are allowed for this tenant.
    #[must_use]
    pub fn of_tenant(network: Arc<Network>, tenant: &TenantId) -> Self {
        Self::with(Connector::new(network, Some(tenant)))
    }

    fn with(connector: Connector) -> Self {
        let network = Arc::clone(&connector.network);
        let pool = legacy::Client::builder(Executor(network))
            .timer(TokioTimer::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_TIMEOUT)
            .pool_max_idle_per_host(IDLE_MAX)
            .http1_max_buf_size(HEAD_BYTES_MAX as usize)
            .http2_max_header_list_size(HEAD_BYTES_MAX)
            // A connection that has died silently would otherwise take all further requests to its server.
            .http2_keep_alive_interval(IDLE_TIMEOUT)
            .build(connector.clone());
        Self {
            pool,
            connector,
            dialects: Arc::default(),
        }
    }

    pub(crate) fn network(&self) -> &Arc<Network> {
        &self.connector.network
    }

    /// Connects to a server that does not speak HTTP. `egress.proxy` does not apply.
    ///
    /// # Errors
    /// None of its addresses is allowed or can be reached.
    pub async fn connect(&self, host: &str, port: u16) -> Result<crate::Stream, CallFailure> {
        self.connector.stream(host, port).await
    }

    /// Starts TLS on such a connection, and verifies that the server is `host`.
    ///
    /// # Errors
    /// The handshake has failed.
    pub async fn secure(
        &self,
        stream: crate::Stream,
        host: &str,
    ) -> Result<crate::Stream, CallFailure> {
        let secured = self.connector.secure(stream, host).await;
        secured.map_err(|error| {
            FailureKind::Unreachable.because(format!("cannot start TLS with `{host}`: {error}"))
        })
    }

    /// Checks the addresses of a server without connecting to it.
    ///
    /// # Errors
    /// None of them is allowed, or the name cannot be resolved.
    pub async fn check(&self, to: &Destination) -> Result<(), CallFailure> {
        let (host, port) = (to.url.host_str(), to.url.port_or_known_default());
        let found = self
            .connector
            .addresses(host.unwrap_or_default(), port.unwrap_or_default());
        found.await.map(drop)
    }

    /// Sends a request of the node itself to a server of its configuration, and follows no redirect.
    ///
    /// # Errors
    /// The server cannot be reached, or the body of its response has more than `bytes_max` bytes.
    pub async fn exchange(
        &self,
        method: Method,
        to: &Destination,
        headers: HeaderMap,
        body: Vec<u8>,
        bytes_max: usize,
    ) -> Result<(StatusCode, Vec<u8>), CallFailure> {
        let response = self.request(method, to, headers, body, bytes_max).await?;
        Ok((response.status, response.body.collect().await?))
    }

    /// As [`Self::exchange`], but returns with the head of the response.
    ///
    /// # Errors
    /// The server cannot be reached.
    pub async fn request(
        &self,
        method: Method,
        to: &Destination,
        headers: HeaderMap,
        body: Vec<u8>,
        bytes_max: usize,
    ) -> Result<Response, CallFailure> {
        let request = Request {
            method,
            to,
            headers,
            body: body.into(),
            masker: Masker::default(),
            bytes_max,
            traffic: Arc::default(),
        };
        self.send(request).await
    }

    /// Sends one request, and follows no redirect.
    pub(crate) fn send<'a>(
        &'a self,
        request: Request<'a>,
    ) -> BoxFuture<'a, Result<Response, CallFailure>> {
        Box::pin(async move {
            let Request {
                method,
                to,
                mut headers,
                body,
                masker,
                bytes_max,
                traffic,
            } = request;
            headers
                .entry(header::USER_AGENT)
                .or_insert(HeaderValue::from_static(USER_AGENT));
            if !masker.is_empty() {
                headers.insert(
                    header::ACCEPT_ENCODING,
                    HeaderValue::from_static("identity"),
                );
            }
            // Servers answer 411 without it.
            if body.is_empty() && [Method::POST, Method::PUT, Method::PATCH].contains(&method) {
                headers.insert(header::CONTENT_LENGTH, 0.into());
            }
            let uri = to.url.as_str().parse::<Uri>();
            let uri =
                uri.map_err(|error| FailureKind::Invalid.because(format!("invalid URL: {error}")))?;
            traffic.add(to.url.as_str().len() + size(&headers) + body.len(), 0);
            let mut request = http::Request::new(Full::new(body));
            (
                *request.method_mut(),
                *request.uri_mut(),
                *request.headers_mut(),
            ) = (method, uri, headers);
            let response = self.pool.request(request).await.map_err(|error| {
                let cause = root_cause(&error);
                let failed = || {
                    let what = if refuses_certificate(cause) {
                        "does not accept this node's client certificate, or requires one"
                    } else {
                        "sent no valid response"
                    };
                    FailureKind::Failed
                        .because(masker.text(&format!("`{}` {what}: {cause}", to.origin)))
                };
                cause.downcast_ref().cloned().unwrap_or_else(failed)
            })?;
            let (head, incoming) = response.into_parts();
            traffic.add(0, size(&head.headers));
            let headers = masked_headers(
                &head.headers,
                &masker,
                !hyper::body::Body::is_end_stream(&incoming),
            )?;
            if hyper::body::Body::size_hint(&incoming).lower() > bytes_max as u64 {
                return Err(too_large(bytes_max));
            }
            let body = Body {
                incoming,
                gunzip: None,
                masked: Some(masker.stream()),
                received: 0,
                bytes_max,
                traffic,
            };
            Ok(Response {
                status: head.status,
                headers,
                body,
            })
        })
    }
}

fn size(headers: &HeaderMap) -> usize {
    headers
        .iter()
        .map(|(name, value)| name.as_str().len() + value.len())
        .sum()
}

fn masked_headers(
    headers: &HeaderMap,
    masker: &Masker,
    has_body: bool,
) -> Result<Vec<(String, String)>, CallFailure> {
    let mut masked = Vec::with_capacity(headers.len());
    for (name, value) in headers {
        let is_coded = |plain: &str| {
            !value.is_empty() && !value.as_bytes().eq_ignore_ascii_case(plain.as_bytes())
        };
        // SECURITY: the program could decompress a value that was not masked.
        let is_compressed = (name == header::CONTENT_ENCODING && is_coded("identity"))
            || (name == header::TRANSFER_ENCODING && is_coded("chunked"));
        if is_compressed && has_body && !masker.is_empty() {
            let reason = "the server has compressed its response against the request, so secrets cannot be masked in it";
            return Err(FailureKind::Failed.because(reason));
        }
        // Masking changes the length.
        let is_wrong = name == header::CONTENT_LENGTH && !masker.is_empty();
        if !is_wrong && name != header::TRANSFER_ENCODING && name != header::CONNECTION {
            let value = masker.bytes(value.as_bytes());
            masked.push((
                masker.text(name.as_str()),
                String::from_utf8_lossy(&value).into_owned(),
            ));
        }
    }
    Ok(masked)
}

/// Whether a server has ended TLS because of the client's certificate. In TLS 1.3 that comes after the handshake.
fn refuses_certificate(cause: &(dyn std::error::Error + 'static)) -> bool {
    use rustls::AlertDescription::{
        BadCertificate, CertificateExpired, CertificateRequired, CertificateUnknown, UnknownCA,
    };
    let inner = cause
        .downcast_ref::<std::io::Error>()
        .and_then(std::io::Error::get_ref);
    let tls = inner.map_or_else(|| cause.downcast_ref(), |inner| inner.downcast_ref());
    matches!(
        tls,
        Some(rustls::Error::AlertReceived(
            BadCertificate
                | CertificateExpired
                | CertificateRequired
                | CertificateUnknown
                | UnknownCA
        ))
    )
}
