//! Reads the caller, the path, the query and the body of a request. Unknown parameters and fields are
//! errors.

use std::{
    collections::BTreeSet,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use axum::{
    body::{Body, Bytes, HttpBody as _},
    extract::{FromRequestParts, Path, Query, Request},
    http::{HeaderMap, Uri, header, request::Parts as Head},
};
use caxton_access::{api_keys::KeyOwner, service_tokens::CredentialBasis};
use caxton_api::{
    codes,
    operations::{Effect, Operation},
};
use caxton_capabilities::{AccessSnapshot, EntityId, PolicyPrincipal, Principal, TraceId};
use http_body_util::BodyExt as _;
use serde::{Deserialize, de::DeserializeOwned};
use tokio::time::{Instant, timeout_at};

use super::{
    forward::ForwardedBy,
    permit::HandlerContext,
    problem::{Answer, Failure},
};

/// Timeout for the upload of a program: 64 MiB at 1 Mbit/s.
const UPLOAD_TIME: Duration = Duration::from_secs(600);
/// Size of the JSON around a message's content.
const MESSAGE_FRAME_BYTES: usize = 64 << 10;

/// The authenticated caller.
#[derive(Clone, Debug)]
pub(super) struct Caller {
    pub(super) principal: Principal,
    /// The operator of the credential, and its scopes.
    pub(super) key_owner: Arc<KeyOwner>,
    /// Identifier of the credential in logs. Not a secret.
    pub(super) credential: String,
    /// What the credential is based on; the credential ends with it.
    pub(super) basis: CredentialBasis,
    pub(super) method: Method,
    /// The client certificate, leaf first, if it identified the caller.
    pub(super) chain: Arc<[Vec<u8>]>,
    /// Groups from the claims of a JSON Web Token, valid for this request only.
    pub(super) groups: Arc<BTreeSet<Arc<str>>>,
    /// Set for an end user: the id of the only entities that the credential reaches.
    pub(super) user: Option<EntityId>,
    /// The request and its client address.
    pub(super) origin: UnauthenticatedRequest,
}

impl Caller {
    /// Whether the credential has all rights of its operator, and is not a short-lived one that stands for another.
    pub(super) fn may_create_credentials(&self) -> bool {
        self.key_owner.scopes.is_everything()
            && self.method != Method::ServiceToken
            && self.key_owner.login.is_none()
            && self.user.is_none()
    }

    /// The principal with its roles and groups, for a policy decision.
    pub(super) fn principal_in(&self, snapshot: &AccessSnapshot) -> PolicyPrincipal {
        let mut asking = snapshot.principal(&self.principal);
        if !self.groups.is_empty() {
            let groups = self.groups.iter().cloned();
            Arc::make_mut(&mut asking.facts).groups.extend(groups);
        }
        asking
    }
}

/// An authentication method.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Method {
    ApiKey,
    ServiceToken,
    Jwt,
    Certificate,
    /// The user that runs the node, or root, on the local socket.
    Local,
    /// The signature of a webhook.
    Webhook,
}

impl Method {
    pub(super) const fn as_str(self) -> &'static str {
        match self {
            Self::ApiKey => "api-key",
            Self::ServiceToken => "service-token",
            Self::Jwt => "jwt",
            Self::Certificate => "certificate",
            Self::Local => "local",
            Self::Webhook => "webhook",
        }
    }
}

/// A request and its client address, known before authentication.
#[derive(Clone, Debug)]
pub(super) struct UnauthenticatedRequest {
    /// Method and path.
    pub(super) operation: String,
    /// Address of the client; none if a trusted proxy did not report it.
    pub(super) address: Option<IpAddr>,
    pub(super) trace: Option<TraceId>,
    /// The start of the client's `User-Agent`.
    pub(super) user_agent: Option<Arc<str>>,
    /// Of the client's certificate, also of an invalid one.
    pub(super) fingerprint: Option<caxton_pki::Fingerprint>,
    /// The member that forwarded the request.
    pub(super) forwarded_by: Option<Arc<ForwardedBy>>,
    /// Whether the console of this node or of that member has made the request.
    pub(super) is_console: bool,
    /// Whether the request stops something or revokes authority.
    pub(super) is_emergency: bool,
    /// Whether it only asks what it would do.
    pub(super) is_dry_run: bool,
}

impl UnauthenticatedRequest {
    /// The address for decisions; none if it is unknown, or if only a member reports it that is no authority.
    pub(super) fn trusted_address(&self) -> Option<IpAddr> {
        let by = self.forwarded_by.as_deref();
        self.address.filter(|_| by.is_none_or(|by| by.is_authority))
    }
}

/// The trace that the request belongs to.
#[derive(Clone, Copy, Debug)]
pub(super) struct RequestTrace(pub(super) TraceId);

/// The address at the other end of the connection.
#[derive(Clone, Copy, Debug)]
pub(super) struct Peer(pub(super) SocketAddr);

/// The only parameter of a path.
#[derive(Clone, Debug)]
pub(super) struct PathParam(pub(super) String);

/// The trace that another node has found for the id in the path.
#[derive(Clone, Debug)]
pub(super) struct TraceParam(pub(super) String);

/// Refuses any query.
#[derive(Debug)]
pub(super) struct NoQuery;

impl<S: Sync> FromRequestParts<S> for RequestTrace {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Head, _state: &S) -> Answer<Self> {
        let missing = || Failure::new(codes::INTERNAL, "the request has no trace id");
        parts.extensions.get::<Self>().copied().ok_or_else(missing)
    }
}

impl<S: Sync + Send> FromRequestParts<S> for PathParam {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Head, state: &S) -> Answer<Self> {
        let found = Path::from_request_parts(parts, state).await;
        let Path(found) = found.map_err(|error| Failure::bad_request(error.body_text()))?;
        Ok(Self(found))
    }
}

/// Parses a name. The error says which one is invalid.
pub(super) fn name<T: std::str::FromStr>(what: &str, text: &str) -> Answer<T>
where
    T::Err: std::fmt::Display,
{
    text.parse()
        .map_err(|error| Failure::invalid(format!("{what} `{}`: {error}", shown(text))))
}

/// Text from a client for use in messages: shortened, on one line.
pub(super) fn shown(text: &str) -> String {
    text.chars().take(80).flat_map(char::escape_debug).collect()
}

pub(super) fn query<T: DeserializeOwned>(uri: &Uri) -> Answer<T> {
    let Query(query) = Query::try_from_uri(uri).map_err(|error| {
        let text = error.body_text();
        let why = text.split_once(": ").map_or(text.as_str(), |(_, why)| why);
        Failure::bad_request(format!("invalid query: {why}"))
    })?;
    Ok(query)
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Nothing {}

pub(super) fn refuse_query(uri: &Uri) -> Answer<()> {
    query(uri).map(|Nothing {}| ())
}

/// Refuses the body of an operation that has none, unless it is an empty object.
///
/// SECURITY: a field that is ignored, such as `dry_run` or `tenant`, may be meant to restrict the request.
pub(super) async fn refuse_body(
    context: &HandlerContext,
    headers: &HeaderMap,
    body: Body,
) -> Answer<()> {
    if body.is_end_stream() {
        return Ok(());
    }
    let api = &context.config().api;
    let bytes = bounded_body(headers, body, api.body_bytes_max, api.request_timeout).await?;
    if bytes.trim_ascii().is_empty() {
        return Ok(());
    }
    parse(&bytes).map(|Nothing {}| ())
}

impl<S: Sync + Send> FromRequestParts<S> for NoQuery {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Head, _state: &S) -> Answer<Self> {
        refuse_query(&parts.uri).map(|()| Self)
    }
}

/// Reads the JSON body of an operation. An optional one can be empty.
pub(super) async fn json_body(
    context: &HandlerContext,
    operation: &Operation,
    headers: &HeaderMap,
    body: Body,
) -> Answer<Bytes> {
    let config = context.config();
    let mut bytes_max = config.api.body_bytes_max;
    if operation.effect == Effect::Message {
        // The largest message fits, base 64 included.
        let encoded = config.messages.bytes_max.div_ceil(3).saturating_mul(4);
        bytes_max = bytes_max.max(encoded.saturating_add(MESSAGE_FRAME_BYTES));
    }
    // `curl -d` declares a form. SECURITY: a form of another site's page has no credential that the API accepts.
    let is_form = is_type(headers, "application/x-www-form-urlencoded") == Some(true);
    let json = is_type(headers, "application/json").map(|is_json| is_json || is_form);
    let may_be_missing = operation.body.is_some_and(|body| body.is_optional)
        && json.is_none()
        && declared(headers).is_none_or(|bytes| bytes == 0);
    if json != Some(true) && !may_be_missing {
        return Err(wrong_type("application/json"));
    }
    let bounds = Bounds {
        bytes_max,
        time: config.api.request_timeout,
        pause: context.body_pause(),
    };
    let bytes = read(headers, body, &bounds).await?;
    if may_be_missing && !bytes.is_empty() {
        return Err(wrong_type("application/json"));
    }
    Ok(bytes)
}

/// Parses a JSON object. The error has line and column. The parser limits the nesting to 128.
pub(super) fn parse<T: DeserializeOwned>(bytes: &[u8]) -> Answer<T> {
    // serde would also accept an array, with the fields in order.
    if bytes.trim_ascii_start().first() != Some(&b'{') {
        let detail = "invalid body: expected a JSON object";
        return Err(Failure::bad_request(detail));
    }
    serde_json::from_slice(bytes)
        .map_err(|error| Failure::bad_request(format!("invalid body: {error}")))
}

/// The media type of any bytes.
pub(super) const OCTETS: &str = "application/octet-stream";

/// Reads a large body of this media type.
pub(super) async fn upload(
    context: &HandlerContext,
    headers: &HeaderMap,
    body: Body,
    media_type: &str,
    bytes_max: usize,
) -> Answer<Bytes> {
    if is_type(headers, media_type) != Some(true) {
        return Err(wrong_type(media_type));
    }
    let bounds = Bounds {
        bytes_max,
        time: UPLOAD_TIME,
        pause: context.body_pause(),
    };
    read(headers, body, &bounds).await
}

/// The headers and the body of a request of any media type.
pub(super) async fn any_body(
    request: Request,
    context: &HandlerContext,
    bytes_max: usize,
) -> Answer<(HeaderMap, Bytes)> {
    let (head, body) = request.into_parts();
    let bounds = Bounds {
        bytes_max,
        time: context.config().api.request_timeout,
        pause: context.body_pause(),
    };
    let bytes = read(&head.headers, body, &bounds).await?;
    Ok((head.headers, bytes))
}

/// A body that is read before its handler runs.
pub(super) async fn bounded_body(
    headers: &HeaderMap,
    body: Body,
    bytes_max: usize,
    time: Duration,
) -> Answer<Bytes> {
    read(
        headers,
        body,
        &Bounds {
            bytes_max,
            time,
            pause: time,
        },
    )
    .await
}

/// Size and time limits for a body.
struct Bounds {
    bytes_max: usize,
    time: Duration,
    pause: Duration,
}

/// Reads a body within its limits.
async fn read(headers: &HeaderMap, mut body: Body, bounds: &Bounds) -> Answer<Bytes> {
    let too_large = || {
        let detail = format!("the body must have at most {} bytes", bounds.bytes_max);
        Failure::new(codes::TOO_LARGE, detail)
    };
    // A declared size that is too large is refused before reading.
    let declared_bytes = declared(headers).unwrap_or(0);
    if declared_bytes > u64::try_from(bounds.bytes_max).unwrap_or(u64::MAX) {
        return Err(too_large());
    }
    let deadline = Instant::now() + bounds.time;
    let mut bytes = Vec::new();
    loop {
        let at = deadline.min(Instant::now() + bounds.pause);
        let Ok(frame) = timeout_at(at, body.frame()).await else {
            return Err(Failure::bad_request("the body did not arrive in time"));
        };
        match frame {
            None => return Ok(bytes.into()),
            Some(Err(_broken)) => {
                return Err(Failure::bad_request(
                    "the connection broke while the body was sent",
                ));
            }
            Some(Ok(frame)) => {
                let Ok(data) = frame.into_data() else {
                    continue;
                };
                if bytes.len().saturating_add(data.len()) > bounds.bytes_max {
                    return Err(too_large());
                }
                bytes.extend_from_slice(&data);
            }
        }
    }
}

fn declared(headers: &HeaderMap) -> Option<u64> {
    headers
        .get(header::CONTENT_LENGTH)?
        .to_str()
        .ok()?
        .parse()
        .ok()
}

/// Whether the content type is `wanted`, ignoring parameters; none without a content type.
fn is_type(headers: &HeaderMap, wanted: &str) -> Option<bool> {
    let value = headers
        .get(header::CONTENT_TYPE)?
        .to_str()
        .unwrap_or_default();
    let essence = value.split(';').next().unwrap_or_default().trim();
    Some(essence.eq_ignore_ascii_case(wanted))
}

fn wrong_type(wanted: &str) -> Failure {
    Failure::new(
        codes::UNSUPPORTED_MEDIA,
        format!("this path accepts only {wanted}"),
    )
}

#[cfg(test)]
mod tests;
