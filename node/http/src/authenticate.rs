//! Authentication: an API key (`Authorization: Bearer cxk1_…`) or service token (`cxs1_…`), looked up by SHA-256 (RFC
//! 6750, section 2.1); a JSON Web Token of a configured issuer (docs/operating/jwt.md); or the client certificate of the
//! connection. If a request carries both a certificate and a header, both must identify the same operator.
//!
//! This runs for every path, unknown ones included, except the two health probes. It runs before the body is read, so
//! an unauthenticated request costs only its headers and one hash.

use std::sync::Arc;

use axum::{
    extract::{MatchedPath, Request, State},
    http::{HeaderMap, header},
    middleware::Next,
    response::{IntoResponse as _, Response},
};
use caxton_access::service_tokens;
use caxton_api::{
    codes,
    operations::{self, Access, LimitClass, Operation, Responder},
    paths,
};
use caxton_capabilities::{PolicyAction, Reason, ResourceId};
use caxton_jwt::TOKEN_BYTES_MAX;
use sha2::{Digest as _, Sha256};

use super::{
    console::{FromConsole, SignOuts},
    credentials::{Presented, identifier},
    dry_run,
    extract::{Caller, Peer, RequestTrace, UnauthenticatedRequest},
    forward::{CONSOLE, ForwardedBy, pass},
    forwarded::client,
    limits::{Budget, LimitStatus, set_headers},
    permit::HandlerContext,
    problem::Failure,
    protocols::Translated,
    users,
};

/// Prefix of API keys.
const KEY_PREFIX: &str = "cxk1_";
/// Longest accepted key in bytes; keys have 69.
const KEY_BYTES_MAX: usize = 256;
/// First characters of a JSON Web Token: the base64 of `{"`.
pub(super) const JWT_PREFIX: &[u8] = b"eyJ";

/// Why a request is not authenticated.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct AuthenticationFailure {
    pub(super) reason: Reason,
    /// The text for the audit log.
    pub(super) text: String,
    /// Whether the caller gets neither, but always the same text.
    is_hidden: bool,
    /// Whether the client certificate has failed, so that no key was looked at.
    pub(super) is_of_certificate: bool,
}

impl AuthenticationFailure {
    /// An invalid JSON Web Token.
    pub(super) fn token(text: impl Into<String>) -> Self {
        Self {
            is_hidden: true,
            ..Self::from(text.into())
        }
    }

    pub(super) fn because(self, reason: Reason) -> Self {
        Self { reason, ..self }
    }

    fn into_failure(self) -> Failure {
        let (text, reason) = if self.is_hidden {
            ("the token is not valid here", Reason::InvalidCredential)
        } else {
            (&*self.text, self.reason)
        };
        Failure::new(codes::UNAUTHENTICATED, text).reason(reason)
    }
}

impl From<String> for AuthenticationFailure {
    fn from(text: String) -> Self {
        Self {
            reason: Reason::InvalidCredential,
            text,
            is_hidden: false,
            is_of_certificate: false,
        }
    }
}

impl From<&'static str> for AuthenticationFailure {
    fn from(text: &'static str) -> Self {
        text.to_owned().into()
    }
}

impl From<Reason> for AuthenticationFailure {
    fn from(reason: Reason) -> Self {
        Self::from(reason.text()).because(reason)
    }
}

/// Whether a request needs no credential. On a public path, that includes methods that it does not have.
fn is_public(request: &Request) -> bool {
    let of_path = || {
        let path = request.extensions().get::<MatchedPath>()?.as_str();
        operations::all().iter().find(|row| row.path == path)
    };
    // SECURITY: a request without an operation reaches no handler.
    operation(request)
        .or_else(of_path)
        .is_some_and(|row| row.access == Access::Public)
}

/// Refuses a request, as one that can be repeated, until this node knows the access state.
pub(crate) fn require_access_state(context: &HandlerContext) -> Result<(), Failure> {
    if context.knows_access() {
        return Ok(());
    }
    let detail = "this node has not received the operators, keys and policies of its cluster yet";
    Err(Failure::new(codes::NOT_READY, detail)
        .remedy("use another node, and start the control nodes that are down"))
}

/// Passes on authenticated requests, all requests for the health probes, and requests whose handlers authenticate them:
/// deliveries of webhooks by their signatures, promises and WebSockets by their tokens.
pub(super) async fn authenticate(
    State(context): State<Arc<HandlerContext>>,
    request: Request,
    next: Next,
) -> Response {
    if is_public(&request) {
        return next.run(request).await;
    }
    // A valid key would be reported as unknown.
    if let Err(failure) = require_access_state(&context) {
        return failure.into_response();
    }
    let origin = origin(&context, &request);
    let shown = key(request.headers());
    if shown.is_ok_and(|shown| shown.is_some_and(|shown| shown.starts_with(JWT_PREFIX))) {
        context
            .credentials
            .refresh_issuer_keys(context.now_ns())
            .await;
    }
    let presented = request.extensions().get::<Arc<Presented>>();
    let presented = presented.map(Arc::as_ref);
    // SECURITY: a browser presents its certificate for the requests of every page.
    let is_forged = presented.is_some()
        && shown == Ok(None)
        && caxton_console::is_cross_origin(request.uri(), request.headers());
    let session = request.extensions().get::<SignOuts>();
    let known = if is_forged {
        Err("a client certificate does not authenticate the request of another site's page")
    } else if session.is_some_and(|session| *session != SignOuts::now(&context)) {
        Err("all sessions were ended: sign in again")
    } else {
        shown
    };
    let known = known.map_err(AuthenticationFailure::from);
    let known =
        known.and_then(|shown| (context.credentials).authenticate(shown, presented, &origin));
    let (mut answer, limits) = match known {
        Ok(caller) => known_caller(&context, caller, request, next).await,
        Err(failed) => {
            // A certificate is verified first. SECURITY: a made-up key beside a revoked one must not become an actor.
            let key = shown.ok().flatten().filter(|_| !failed.is_of_certificate);
            let revoked = failed
                .reason
                .is_revocation()
                .then(|| identifier(key, presented))
                .flatten();
            let holder = revoked
                .as_ref()
                .and(key)
                .and_then(|key| holder(&context, key));
            let text = format!("{}{}", failed.text, holder.unwrap_or_default());
            context
                .unknown_credential(&origin, (failed.reason, &text), revoked.as_deref())
                .await;
            match context
                .limits()
                .unauthenticated(origin.address, context.now_ns())
            {
                Ok(limits) => {
                    let failure = failed.into_failure();
                    (failure.into_response(), limits)
                }
                Err(soon) => (Failure::from(soon).into_response(), vec![soon.status()]),
            }
        }
    };
    set_headers(answer.headers_mut(), &limits);
    answer
}

/// Audits a public request with a wrong signature or token, and counts it like one without a valid key.
pub(super) async fn refuse_stranger(
    context: &HandlerContext,
    origin: &UnauthenticatedRequest,
    failure: Failure,
) -> Failure {
    context.unknown(origin, failure.detail()).await;
    match context
        .limits()
        .unauthenticated(origin.address, context.now_ns())
    {
        Ok(_left) => failure,
        Err(soon) => soon.into(),
    }
}

/// A path without the token of a promise, also if the client has added something to the URL.
fn audited_path(path: &str) -> &str {
    let has_token = path.contains("/promises/msg_") || path.starts_with("/promises/");
    if has_token { paths::PROMISE } else { path }
}

/// The row of the table that `observe` has found for a request.
fn operation(request: &Request) -> Option<&'static Operation> {
    request.extensions().get().copied()
}

fn limit_class(request: &Request) -> LimitClass {
    operation(request).map_or(LimitClass::Ordinary, |operation| operation.limit)
}

/// The `User-Agent`, with one byte more than an audit event takes, so that the event marks it as truncated.
pub(crate) fn user_agent(headers: &HeaderMap) -> Option<Arc<str>> {
    let sent = headers.get(header::USER_AGENT)?.as_bytes();
    let start = sent
        .get(..=caxton_audit::USER_AGENT_BYTES_MAX)
        .unwrap_or(sent);
    Some(String::from_utf8_lossy(start).into())
}

pub(super) fn origin(context: &HandlerContext, request: &Request) -> UnauthenticatedRequest {
    let mark = dry_run::mark(request.uri().query());
    let forwarded_by = request.extensions().get::<Arc<ForwardedBy>>();
    let is_console = request.extensions().get::<FromConsole>().is_some()
        || (forwarded_by.is_some() && request.headers().contains_key(CONSOLE));
    let via = if is_console { " via console" } else { "" };
    let operation = format!(
        "{} {}{mark}{via}",
        request.method(),
        audited_path(request.uri().path())
    );
    let trace = request.extensions().get().map(|RequestTrace(trace)| *trace);
    let is_emergency = limit_class(request) == LimitClass::Emergency;
    let user_agent = user_agent(request.headers());
    let presented = request.extensions().get::<Arc<Presented>>();
    let fingerprint = presented.and_then(|presented| presented.fingerprint);
    if let Some(by) = forwarded_by {
        return UnauthenticatedRequest {
            user_agent,
            fingerprint,
            operation: format!("{operation} via {}", by.node),
            address: by.address,
            trace,
            forwarded_by: Some(Arc::clone(by)),
            is_console,
            is_emergency,
            is_dry_run: false,
        };
    }
    let peer = request.extensions().get();
    let trusted = &context.config().api.trusted_proxies;
    UnauthenticatedRequest {
        operation,
        user_agent,
        fingerprint,
        address: peer.and_then(|Peer(peer)| client(peer.ip(), request.headers(), trusted)),
        trace,
        forwarded_by: None,
        is_console,
        is_emergency,
        is_dry_run: false,
    }
}

/// Passes on an authenticated request, unless the caller exceeds a rate limit.
async fn known_caller(
    context: &HandlerContext,
    caller: Caller,
    mut request: Request,
    next: Next,
) -> (Response, Vec<LimitStatus>) {
    let budget = Budget::of(&caller);
    let is_page = caller.origin.is_console && request.method() == http::Method::GET;
    let kind = if caller.user.is_some() {
        LimitClass::User
    } else if is_page {
        LimitClass::Page
    } else {
        limit_class(&request)
    };
    // SECURITY: the reserve still bounds other callers, whose requests could fill the audit log.
    let is_exempt = || {
        kind == LimitClass::Emergency
            && context.may_on(&caller, PolicyAction::Freeze, ResourceId::Cluster)
    };
    // The node that the client has asked counts its request, and makes further ones for it.
    let is_translated = request.extensions().get::<Translated>().is_some();
    let is_counted = match kind {
        LimitClass::Message => is_translated,
        LimitClass::User => is_translated || caller.origin.forwarded_by.is_some(),
        _ => false,
    };
    if !is_counted
        && let Err(soon) = context.limits().request(&budget, kind, context.now_ns())
        && !is_exempt()
    {
        return (Failure::from(soon).into_response(), vec![soon.status()]);
    }
    if caller.user.is_some() {
        let is_dry_run = !dry_run::mark(request.uri().query()).is_empty();
        if let Err(failure) = users::check_operation(operation(&request), is_dry_run) {
            return (failure.into_response(), Vec::new());
        }
    }
    // Also a node that only forwards a value has it in its memory.
    if operation(&request).is_some_and(|operation| operation.has_secret) {
        caxton_keys::secrets::forbid_core_dumps();
    }
    request.extensions_mut().insert(caller);
    let responder = operation(&request).map_or(Responder::Here, |operation| operation.responder);
    let mut answer = match responder {
        Responder::Here => next.run(request).await,
        // Boxed, so that requests that are answered here do not pay for its size.
        place => Box::pin(pass(context, place, request, next)).await,
    };
    if let Some(failure) = answer.extensions_mut().remove::<Failure>() {
        answer.extensions_mut().insert(context.explained(failure));
    }
    let limits = context.limits().left(&budget, kind, context.now_ns());
    (answer, limits)
}

/// The API key or token in the headers; none without an Authorization header.
pub(super) fn key(headers: &HeaderMap) -> Result<Option<&[u8]>, &'static str> {
    let mut values = headers.get_all(header::AUTHORIZATION).iter();
    let value = match (values.next(), values.next()) {
        (Some(value), None) => value.as_bytes(),
        (None, _) => return Ok(None),
        (Some(_), Some(_)) => return Err("the request carries two Authorization headers"),
    };
    let (scheme, key) = value
        .split_at_checked("Bearer ".len())
        .unwrap_or((value, &[]));
    let kinds = [KEY_PREFIX, service_tokens::PREFIX];
    let ours = kinds.iter().any(|kind| key.starts_with(kind.as_bytes()));
    let bytes_max = if key.starts_with(JWT_PREFIX) {
        TOKEN_BYTES_MAX
    } else if ours {
        KEY_BYTES_MAX
    } else {
        0
    };
    if scheme.eq_ignore_ascii_case(b"Bearer ") && !key.is_empty() && key.len() <= bytes_max {
        Ok(Some(key))
    } else {
        Err("the Authorization header is not `Bearer cxk1_…`")
    }
}

/// The name and the operator of an API key, to follow the reason in an audit event.
fn holder(context: &HandlerContext, key: &[u8]) -> Option<String> {
    let in_force = context.in_force();
    let name = in_force.keys.name_of(&Sha256::digest(key).into())?;
    let row = in_force.access.keys.get(name)?;
    Some(format!(", key:{name} of operator:{}", row.operator))
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::http::HeaderValue;

    fn found(values: &[&str]) -> Result<Option<String>, &'static str> {
        let mut headers = HeaderMap::new();
        for value in values {
            headers.append(header::AUTHORIZATION, HeaderValue::from_str(value).unwrap());
        }
        let found = key(&headers)?;
        Ok(found.map(|key| String::from_utf8_lossy(key).into_owned()))
    }

    fn check(values: &[&str], expected: Option<&str>) {
        let expected = expected.map(|key| Some(key.to_owned()));
        assert_eq!(found(values).ok(), expected, "{values:?}");
    }

    #[test]
    fn token_of_a_promise_is_not_audited() {
        for path in [
            "/promises/x",
            "/promises/msg_1.paid.00/",
            "/api/v1/promises/msg_1.paid.00",
        ] {
            assert_eq!(audited_path(path), paths::PROMISE);
        }
        let by_name = "/api/v1/runs/msg_1/promises/paid";
        assert_eq!(audited_path(by_name), by_name);
    }

    #[test]
    fn a_missing_key_differs_from_an_invalid_one() {
        assert_eq!(found(&[]), Ok(None));
        assert!(found(&[""]).is_err());
    }

    #[test]
    fn only_a_single_well_formed_bearer_key_is_accepted() {
        check(&["Bearer cxk1_abc"], Some("cxk1_abc"));
        check(&["bearer cxk1_abc"], Some("cxk1_abc"));
        check(&["Bearer cxk1_abc", "Bearer cxk1_abc"], None);
        check(&["Basic cxk1_abc"], None);
        check(&["Bearer abc"], None);
        check(&["Bearer"], None);
        check(&["Bea"], None);
        check(&[&format!("Bearer cxk1_{}", "a".repeat(300))], None);
        check(&["Bearer eyJh.eyJz.c2ln"], Some("eyJh.eyJz.c2ln"));
        let most = format!("eyJ{}", "a".repeat(TOKEN_BYTES_MAX - 3));
        check(&[&format!("Bearer {most}")], Some(&most));
        check(&[&format!("Bearer {most}a")], None);
        check(&["Basic eyJh.eyJz.c2ln"], None);
    }
}
