//! The HTTP request of a program: each hop is permitted, gets its secrets, and is sent.

use std::sync::Arc;

use bytes::Bytes;
use caxton_capabilities::{HttpTarget, WebOrigin};
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header};
use url::Position;

use crate::{
    client::{Client, Destination, Request, Response, Traffic},
    failure::{CallFailure, FailureKind},
    inject::{Injection, Place, has_placeholder},
    mask::{Masker, SecretValue},
    placeholder::Placeholder,
};

const REDIRECTS_MAX: usize = 5;
const HEADERS_MAX: usize = 128;
const HEADER_BYTES_MAX: usize = 32 << 10;
/// Headers that the node writes itself. Those of the program are dropped.
const OF_CONNECTION: [&str; 8] = [
    "connection",
    "content-length",
    "expect",
    "http2-settings",
    "keep-alive",
    "te",
    "trailer",
    "transfer-encoding",
];
/// SECURITY: with these a server or its proxy would act on another method, path or host than the one that was permitted.
const REFUSED: [&str; 10] = [
    "host",
    "proxy-authorization",
    "proxy-connection",
    "upgrade",
    "x-forwarded-host",
    "x-http-method",
    "x-http-method-override",
    "x-method-override",
    "x-original-url",
    "x-rewrite-url",
];
pub(crate) const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");

/// Decides what the requests of one call may do.
pub trait Permissions: Sync {
    type Permit: Permit;

    /// Decides the first request, and then each redirect.
    fn permit(
        &self,
        target: &HttpTarget,
    ) -> impl Future<Output = Result<Self::Permit, CallFailure>> + Send;
}

/// What one permitted request needs to be sent.
pub trait Permit: Send + Sync {
    fn client(&self) -> Client;

    /// The most that the response's body may have.
    fn bytes_max(&self) -> usize;

    /// Whether the caller has received this placeholder from its node.
    fn is_issued(&self, placeholder: &Placeholder) -> bool;

    /// The value for a placeholder. An implementer MUST refuse [`Place::Url`], and places and servers that the secret is not
    /// bound to.
    fn secret(
        &self,
        placeholder: &Placeholder,
        place: Place<'_>,
        target: &HttpTarget,
    ) -> impl Future<Output = Result<Arc<SecretValue>, CallFailure>> + Send;

    /// The values that this server may know, also from other requests.
    fn masker(
        &self,
        origin: &WebOrigin,
    ) -> impl Future<Output = Result<Masker, CallFailure>> + Send;
}

/// A request as a program wrote it.
#[derive(Clone, Debug)]
pub struct FetchRequest {
    method: Method,
    to: Destination,
    headers: HeaderMap,
    body: Bytes,
    pub follows_redirects: bool,
}

impl FetchRequest {
    /// A request that follows no redirect. `idempotency_key` is added unless the headers have one.
    ///
    /// # Errors
    /// A part is invalid.
    pub fn parse(
        method: &str,
        url: &str,
        headers: &[(String, String)],
        body: Vec<u8>,
        idempotency_key: &str,
    ) -> Result<Self, CallFailure> {
        let method = Method::from_bytes(method.to_ascii_uppercase().as_bytes()).ok();
        // `TRACE` asks the server to echo the credentials.
        let is_usable = |method: &Method| {
            !["CONNECT", "TRACE", "TRACK"].contains(&method.as_str()) && method.as_str().len() <= 32
        };
        let method = method
            .filter(is_usable)
            .ok_or_else(|| FailureKind::Invalid.because("invalid or unsupported method"))?;
        let to = Destination::parse(url)?;
        // Libraries that sign their requests repeat the host of the URL. Any other one is refused.
        let own = &to.url[Position::BeforeHost..Position::AfterPort];
        let is_own_host = |(name, value): &(String, String)| {
            name.eq_ignore_ascii_case("host") && value.trim().eq_ignore_ascii_case(own)
        };
        let others = headers.iter().filter(|header| !is_own_host(header));
        let mut headers = parse_headers(&Vec::from_iter(others.cloned()))?;
        if let Ok(key) = HeaderValue::from_str(idempotency_key) {
            headers.entry(IDEMPOTENCY_KEY).or_insert(key);
        }
        Ok(Self {
            method,
            to,
            headers,
            body: body.into(),
            follows_redirects: false,
        })
    }

    #[must_use]
    pub fn target(&self) -> HttpTarget {
        HttpTarget {
            method: self.method.to_string(),
            origin: self.to.origin.clone(),
            path: self.to.url.path().to_owned(),
        }
    }

    /// The request that a redirect asks for (RFC 9110, section 15.4).
    fn redirect(&mut self, status: StatusCode, location: &str) -> Result<(), CallFailure> {
        let to = Destination::of(self.to.url.join(location))?;
        let becomes_get = match status {
            StatusCode::SEE_OTHER => self.method != Method::HEAD,
            StatusCode::MOVED_PERMANENTLY | StatusCode::FOUND => self.method == Method::POST,
            _ => false,
        };
        if becomes_get {
            (self.method, self.body) = (Method::GET, Bytes::new());
            self.headers.remove(header::CONTENT_TYPE);
        }
        if to.origin != self.to.origin {
            let is_credential = |name: &HeaderName, value: &HeaderValue| {
                ["authorization", "cookie", "x-api-key", "api-key"].contains(&name.as_str())
                    || has_placeholder(value.as_bytes())
            };
            let kept = self
                .headers
                .iter()
                .filter(|(name, value)| !is_credential(name, value));
            self.headers = kept
                .map(|(name, value)| (name.clone(), value.clone()))
                .collect();
        }
        self.to = to;
        Ok(())
    }
}

pub(crate) fn parse_headers(headers: &[(String, String)]) -> Result<HeaderMap, CallFailure> {
    let invalid = |reason: String| FailureKind::Invalid.because(reason);
    let bytes: usize = headers
        .iter()
        .map(|(name, value)| name.len() + value.len())
        .sum();
    if headers.len() > HEADERS_MAX || bytes > HEADER_BYTES_MAX {
        return Err(invalid(format!(
            "a request has at most {HEADERS_MAX} headers of {HEADER_BYTES_MAX} bytes together"
        )));
    }
    let mut parsed = HeaderMap::with_capacity(headers.len() + 3);
    for (name, value) in headers {
        let name: HeaderName = name
            .parse()
            .map_err(|_syntax| invalid("invalid name of a header".to_owned()))?;
        let value = HeaderValue::from_bytes(value.trim().as_bytes())
            .map_err(|_syntax| invalid(format!("header `{name}` has a control character")))?;
        if REFUSED.contains(&name.as_str()) {
            return Err(invalid(format!("the header `{name}` cannot be set")));
        }
        if !OF_CONNECTION.contains(&name.as_str()) {
            parsed.append(name, value);
        }
    }
    Ok(parsed)
}

/// Sends a request, and returns when the head of its last response has arrived.
///
/// # Errors
/// The request or one of its redirects is not permitted, or has failed.
pub async fn fetch(
    permissions: &impl Permissions,
    mut request: FetchRequest,
    traffic: &Arc<Traffic>,
) -> Result<Response, CallFailure> {
    let mut masker = Masker::default();
    let mut response = send(permissions, &request, &mut masker, traffic).await?;
    for redirects in 0.. {
        let is_redirect = [301, 302, 303, 307, 308].contains(&response.status.as_u16());
        // SECURITY: the header is masked, so a server cannot pass a value on to another one with it.
        let location = response.header("location");
        let Some(location) = location.filter(|_| is_redirect && request.follows_redirects) else {
            break;
        };
        if redirects == REDIRECTS_MAX {
            return Err(FailureKind::Failed.because(format!(
                "the server redirects more than {REDIRECTS_MAX} times"
            )));
        }
        let redirected =
            |failure: CallFailure| failure.kind.because(format!("after a redirect: {failure}"));
        request
            .redirect(response.status, location)
            .map_err(redirected)?;
        drop(response);
        response = send(permissions, &request, &mut masker, traffic)
            .await
            .map_err(redirected)?;
    }
    // A program that asks for a compression expects those bytes.
    if !request.headers.contains_key(header::ACCEPT_ENCODING) {
        response.decompress()?;
    }
    Ok(response)
}

async fn send(
    permissions: &impl Permissions,
    request: &FetchRequest,
    masker: &mut Masker,
    traffic: &Arc<Traffic>,
) -> Result<Response, CallFailure> {
    let target = request.target();
    let permit = permissions.permit(&target).await?;
    masker.extend(&permit.masker(&target.origin).await?);
    let mut injection = Injection {
        permit: &permit,
        target: &target,
        masker,
        count: 0,
    };
    injection.url(request.to.url.as_str()).await?;
    let headers = injection.headers(&request.headers).await?;
    let body = injection.body(&request.headers, &request.body).await?;
    let request = Request {
        method: request.method.clone(),
        to: &request.to,
        headers,
        body: body.map_or_else(|| request.body.clone(), Bytes::from_owner),
        masker: masker.clone(),
        bytes_max: permit.bytes_max(),
        traffic: Arc::clone(traffic),
    };
    permit.client().send(request).await
}

#[cfg(test)]
mod tests;
