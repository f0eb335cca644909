//! Wraps every request: trace id, timeout, log line and metrics. A panic becomes a 500, and every error a problem.

use std::{any::Any, panic::AssertUnwindSafe, sync::Arc};

use axum::{
    extract::{MatchedPath, Request, State},
    http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header},
    middleware::Next,
    response::{IntoResponse as _, Response},
};
use caxton_api::{
    operations::{self, Effect, Timeout},
    paths,
};
use caxton_capabilities::TraceId;
use futures_util::{FutureExt as _, future::Either};
use tokio::time::{Instant, timeout};
use tracing::Instrument as _;

use super::{
    extract::{Peer, RequestTrace},
    forward::{AnsweredElsewhere, ForwardedBy},
    permit::HandlerContext,
    problem::Failure,
    request_timeout::{request_timeout, timed_out},
};

/// W3C Trace Context, section 3.2.
const TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");
/// Trace id of the response, for people and scripts.
const X_TRACE_ID: HeaderName = HeaderName::from_static("x-trace-id");
/// The route of requests that match none.
const UNMATCHED: &str = "unmatched";
const NOT_OF_OPENAI: &str = "of OpenAI's API, only /v1/chat/completions and /v1/models are served; with the AI SDK, use `openai.chat(MODEL)`";
const NO_PREFLIGHT: &str = "a page can use only the operations of end users, and only if its origin is in api.allowed_origins";

/// Runs the request with its timeout, and logs the outcome.
pub(super) async fn observe(
    State(context): State<Arc<HandlerContext>>,
    mut request: Request,
    next: Next,
) -> Response {
    let trace = trace_of(request.headers()).unwrap_or_else(|| context.fresh_trace());
    request.extensions_mut().insert(RequestTrace(trace));
    let mut line = Line::begin(&context, &request, trace);
    let operation = operations::find(request.method().as_str(), &line.route);
    if let Some(operation) = operation {
        request.extensions_mut().insert(operation);
    }
    let timeout_class = match operation {
        Some(operation) => operation.timeout,
        // A page waits for requests of the API, which have their own timeouts.
        None if line.route == crate::console::PAGES => Timeout::Work,
        None => Timeout::Usual,
    };
    let config = context.config();
    let limit = request_timeout(
        config.api.request_timeout,
        config.compile.wall_max,
        timeout_class,
    );
    // A span is formatted when it is created, which costs as much as a program's reaction to a message.
    let span = if is_for_messages(&line.route) {
        tracing::debug_span!("request", %trace)
    } else {
        tracing::info_span!("request", %trace)
    };
    let is_change = match operation {
        Some(operation) => matches!(operation.effect, Effect::Change(_)),
        // The forms of the console, and its login.
        None => !request.method().is_safe(),
    };
    let handled = AssertUnwindSafe(next.run(request))
        .catch_unwind()
        .instrument(span);
    let handled = if is_change {
        Either::Left(context.finishing(Box::pin(handled)))
    } else {
        Either::Right(handled)
    };
    let answer = match timeout(limit, handled).await {
        Ok(Ok(answer)) => answer,
        Ok(Err(panic)) => panicked(&*panic).into_response(),
        Err(_elapsed) => timed_out(limit).into_response(),
    };
    let mut answer = line.problem(answer, trace);
    line.status = Some(answer.status());
    set_headers(answer.headers_mut(), trace);
    answer
}

fn is_for_messages(route: &str) -> bool {
    matches!(route, paths::MESSAGES | paths::MESSAGE_BATCHES)
}

/// The log line of a request, written when this is dropped, also if the client disconnects before the response.
struct Line {
    context: Arc<HandlerContext>,
    begun: Instant,
    method: &'static str,
    route: String,
    peer: Option<std::net::SocketAddr>,
    trace: TraceId,
    /// Whether another node forwarded the request.
    is_forwarded: bool,
    /// Whether a page of the console only reads.
    is_page: bool,
    /// Whether the path is one of OpenAI's API.
    is_of_openai: bool,
    is_preflight: bool,
    status: Option<StatusCode>,
}

impl Line {
    fn begin(context: &Arc<HandlerContext>, request: &Request, trace: TraceId) -> Self {
        let route = request.extensions().get::<MatchedPath>();
        let is_forwarded = request.extensions().get::<Arc<ForwardedBy>>().is_some();
        Self {
            context: Arc::clone(context),
            begun: Instant::now(),
            method: method_word(request.method()),
            route: route.map_or(UNMATCHED, MatchedPath::as_str).to_owned(),
            peer: request.extensions().get::<Peer>().map(|peer| peer.0),
            trace,
            is_forwarded,
            is_page: request.method() == Method::GET
                && (route.is_some_and(|route| route.as_str() == crate::console::PAGES)
                    || request
                        .extensions()
                        .get::<crate::console::FromConsole>()
                        .is_some()
                    || (is_forwarded && request.headers().contains_key(crate::forward::CONSOLE))),
            is_of_openai: request.uri().path().starts_with("/v1/"),
            is_preflight: request.method() == Method::OPTIONS
                && request
                    .headers()
                    .contains_key(header::ACCESS_CONTROL_REQUEST_METHOD),
            status: None,
        }
    }

    /// Converts an error response into a problem, and logs the cause of internal errors.
    fn problem(&self, mut answer: Response, trace: TraceId) -> Response {
        let status = answer.status();
        if status.is_success() || status.is_informational() || status.is_redirection() {
            return answer;
        }
        if answer.extensions().get::<AnsweredElsewhere>().is_some() {
            return answer;
        }
        let failure = match answer.extensions_mut().remove::<Failure>() {
            Some(failure) => failure,
            // A response with its own body, such as the health of a node that is not ready.
            None if is_json(answer.headers()) => return answer,
            None => Failure::of_status(status),
        };
        let failure =
            if self.is_of_openai && self.route == UNMATCHED && status == StatusCode::NOT_FOUND {
                Failure::not_found(NOT_OF_OPENAI)
            } else if self.is_preflight {
                failure.finding(NO_PREFLIGHT.to_owned())
            } else {
                failure
            };
        let code = failure.code();
        failure.log_cause(trace, &self.route);
        // SECURITY: the name of the node would show that an agent exists which the caller may not read.
        let failure = if self.is_forwarded && code.status != 403 {
            // The client sent the request to another node, to which "this node" and "the disk" do not apply.
            failure.finding(format!("node `{}` answered", self.context.about().name))
        } else {
            failure
        };
        if self.is_of_openai {
            failure.render_for_openai(answer, trace)
        } else {
            failure.render(answer, trace)
        }
    }
}

impl Drop for Line {
    fn drop(&mut self) {
        let Self {
            begun,
            method,
            route,
            peer,
            trace,
            status,
            ..
        } = self;
        let took = begun.elapsed();
        // 499: the client disconnected first; a common convention, not in the HTTP standard.
        let status = status.map_or(499, |status| status.as_u16());
        self.context.measures.observe(method, route, status, took);
        let ms = u64::try_from(took.as_millis()).unwrap_or(u64::MAX);
        let peer = peer.map(tracing::field::display);
        let is_probe = matches!(&**route, paths::LIVE | paths::READY | paths::METRICS);
        // Thousands a second, and each is in the traces.
        let is_message = is_for_messages(route) && status < 400;
        if is_probe || is_message || (self.is_page && status < 400) {
            tracing::debug!(method, route = &**route, status, ms, peer, %trace, "request");
        } else {
            tracing::info!(method, route = &**route, status, ms, peer, %trace, "request");
        }
    }
}

fn is_json(headers: &HeaderMap) -> bool {
    let json = HeaderValue::from_static("application/json");
    headers.get(header::CONTENT_TYPE) == Some(&json)
}

/// The method as a label for metrics, from a closed set: clients can send any method.
fn method_word(method: &Method) -> &'static str {
    match *method {
        Method::GET => "GET",
        Method::HEAD => "HEAD",
        Method::POST => "POST",
        Method::PUT => "PUT",
        Method::DELETE => "DELETE",
        Method::PATCH => "PATCH",
        Method::OPTIONS => "OPTIONS",
        _ => "other",
    }
}

fn panicked(panic: &(dyn Any + Send)) -> Failure {
    let text = panic.downcast_ref::<&str>().copied();
    let text = text.or_else(|| panic.downcast_ref::<String>().map(String::as_str));
    let error = std::io::Error::other(format!("panic: {}", text.unwrap_or("no message")));
    Failure::internal("the request failed", &error)
}

/// The header that continues a trace.
pub(super) fn traceparent(trace: TraceId) -> (HeaderName, String) {
    // The span id: the random low half of the trace id, never zero.
    let span = u64::try_from(trace.as_u128() & u128::from(u64::MAX))
        .unwrap_or(1)
        .max(1);
    (TRACEPARENT, format!("00-{trace}-{span:016x}-01"))
}

fn set_headers(headers: &mut HeaderMap, trace: TraceId) {
    // hyper's own `Date` stands still after the clock was set back.
    let date = jiff::Timestamp::now().strftime("%a, %d %b %Y %H:%M:%S GMT");
    let values = [
        (X_TRACE_ID, trace.to_string()),
        traceparent(trace),
        (header::DATE, date.to_string()),
    ];
    for (name, value) in values {
        if let Ok(value) = HeaderValue::try_from(value) {
            headers.insert(name, value);
        }
    }
    headers.insert(
        header::X_CONTENT_TYPE_OPTIONS,
        HeaderValue::from_static("nosniff"),
    );
    let store = HeaderValue::from_static("no-store");
    headers.entry(header::CACHE_CONTROL).or_insert(store);
}

/// The trace id of a client that sends `traceparent`. Invalid values are ignored, as the standard requires.
pub(super) fn trace_of(headers: &HeaderMap) -> Option<TraceId> {
    let mut values = headers.get_all(TRACEPARENT).iter();
    let (Some(value), None) = (values.next(), values.next()) else {
        return None;
    };
    let text = value.to_str().ok()?;
    let mut parts = text.split('-');
    let (version, trace, span, flags) =
        (parts.next()?, parts.next()?, parts.next()?, parts.next()?);
    let hex = |part: &str, digits: usize| {
        let lower = |byte: u8| byte.is_ascii_digit() || (b'a'..=b'f').contains(&byte);
        part.len() == digits && part.bytes().all(lower)
    };
    let sound = hex(version, 2)
        && version != "ff"
        && hex(span, 16)
        && span.bytes().any(|digit| digit != b'0')
        && hex(flags, 2)
        // Only a later version may have more parts.
        && (version != "00" || parts.next().is_none());
    if sound { trace.parse().ok() } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";

    fn check(values: &[&str], expected: Option<&str>) {
        let mut headers = HeaderMap::new();
        for value in values {
            headers.append(TRACEPARENT, HeaderValue::from_str(value).unwrap());
        }
        assert_eq!(
            trace_of(&headers).map(|trace| trace.to_string()).as_deref(),
            expected,
            "{values:?}"
        );
    }

    #[test]
    fn a_valid_traceparent_is_continued() {
        let good = format!("00-{TRACE}-00f067aa0ba902b7-01");
        check(&[&good], Some(TRACE));
        check(
            &[&format!("01-{TRACE}-00f067aa0ba902b7-01-later")],
            Some(TRACE),
        );
        check(&[&good, &good], None);
        check(&[&format!("{good}-more")], None);
        check(&[&format!("ff-{TRACE}-00f067aa0ba902b7-01")], None);
        check(&[&format!("00-{TRACE}-0000000000000000-01")], None);
        check(
            &[&format!("00-{}-00f067aa0ba902b7-01", "0".repeat(32))],
            None,
        );
        check(&[&good.to_uppercase()], None);
        check(&["", "x"], None);
    }

    #[test]
    fn the_traceparent_of_a_response_is_valid() {
        let mut headers = HeaderMap::new();
        set_headers(&mut headers, TRACE.parse().unwrap());
        assert_eq!(trace_of(&headers).unwrap().to_string(), TRACE);
        assert_eq!(headers.get(X_TRACE_ID).unwrap(), TRACE);
    }

    #[test]
    fn a_panic_becomes_a_500_without_its_message() {
        let payload: Box<dyn Any + Send> = Box::new("index out of bounds".to_owned());
        let failure = panicked(&*payload);
        assert_eq!(failure.code(), caxton_api::codes::INTERNAL);
        assert_eq!(failure.cause(), Some("panic: index out of bounds"));
    }
}
