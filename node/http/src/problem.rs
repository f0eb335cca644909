//! The form of an error: problem details (RFC 9457), one form for every error response.
//!
//! A handler returns a [`Failure`]. `observe` turns it into a body, because it knows the trace id, and logs the
//! cause. Only the code, the detail and the findings are public.

use std::error::Error;

use axum::{
    body::Body,
    http::{HeaderValue, StatusCode, header},
    response::{IntoResponse, Response},
};
use caxton_api::{
    PROBLEM_JSON,
    codes::{self, Code},
    types::Problem,
};
use caxton_capabilities::{Reason, TraceId};
use caxton_files::full_disk::{NO_SPACE, is_caused_by_full};

/// Most characters of a detail or a finding, which may quote text from the client.
const TEXT_CHARS_MAX: usize = 1_000;
/// Retry time when a queue is full, in seconds: most queues drain faster.
pub(super) const RETRY_AFTER_S: u64 = 1;

/// A failed request.
#[derive(Clone, Debug)]
pub(super) struct Failure(Box<Inside>);

#[derive(Clone, Debug)]
struct Inside {
    code: Code,
    detail: String,
    findings: Vec<String>,
    retry_after_s: Option<u64>,
    cause: Option<String>,
    command: Option<String>,
    reason: Option<Reason>,
    similar: Option<String>,
}

/// The result of a handler.
pub(super) type Answer<T> = Result<T, Failure>;

impl Failure {
    /// A failure with its public detail.
    pub(super) fn new(code: Code, detail: impl Into<String>) -> Self {
        Self(Box::new(Inside {
            code,
            detail: detail.into(),
            findings: Vec::new(),
            retry_after_s: None,
            cause: None,
            command: None,
            reason: None,
            similar: None,
        }))
    }

    /// The request cannot be parsed.
    pub(super) fn bad_request(detail: impl Into<String>) -> Self {
        Self::new(codes::BAD_REQUEST, detail)
    }

    /// A value is invalid or out of bounds.
    pub(super) fn invalid(detail: impl Into<String>) -> Self {
        Self::new(codes::INVALID_VALUE, detail)
    }

    /// The resource does not exist.
    pub(super) fn not_found(detail: impl Into<String>) -> Self {
        Self::new(codes::NOT_FOUND, detail)
    }

    /// An internal error. The error and its causes are logged, but not sent to the client.
    pub(super) fn internal(detail: &'static str, error: &(dyn Error + 'static)) -> Self {
        Self::new(codes::INTERNAL, detail).because(error)
    }

    /// Adds individual findings.
    pub(super) fn findings(mut self, findings: Vec<String>) -> Self {
        self.0.findings.extend(findings);
        self
    }

    /// Sets the time after which a retry may succeed.
    pub(super) fn retry_after(mut self, seconds: u64) -> Self {
        self.0.retry_after_s = Some(seconds);
        self
    }

    /// Adds the cause, which is only logged. A full disk is reported to the client, who can then have it fixed.
    pub(super) fn because(mut self, error: &(dyn Error + 'static)) -> Self {
        if is_caused_by_full(error) {
            (self.0.code, self.0.detail) = (codes::NOT_DURABLE, NO_SPACE.to_owned());
        }
        let mut chain = error.to_string();
        let mut next = error.source();
        while let Some(source) = next {
            chain.push_str(": ");
            chain.push_str(&source.to_string());
            next = source.source();
        }
        self.0.cause = Some(chain);
        self
    }

    /// Replaces the remedy of the code, for a cause that needs another one.
    pub(super) fn remedy(mut self, remedy: &'static str) -> Self {
        self.0.code.remedy = remedy;
        self
    }

    /// A tenant's quota is reached. It has the code of all limits, but waiting does not help.
    pub(super) fn quota(detail: String, tenant: &caxton_capabilities::TenantId) -> Self {
        let mut failure =
            Self::new(codes::BUSY, detail).command(format!("caxton tenant quota {tenant}"));
        failure.0.code.title = "quota reached";
        failure
            .remedy(
                "delete what the tenant no longer needs, or have an administrator raise its quota",
            )
            .retry_after(crate::error_codes::QUOTA_RETRY_S)
    }

    /// Adds a finding.
    pub(super) fn finding(mut self, finding: String) -> Self {
        self.0.findings.push(finding);
        self
    }

    /// Adds the command that removes the cause.
    pub(super) fn command(mut self, command: impl Into<String>) -> Self {
        self.0.command = Some(command.into());
        self
    }

    /// Adds the reason as a value.
    pub(super) fn reason(mut self, reason: impl Into<Option<Reason>>) -> Self {
        self.0.reason = reason.into();
        self
    }

    pub(super) fn is_for(&self, reason: Reason) -> bool {
        self.0.reason == Some(reason)
    }

    /// Adds the name that was probably meant.
    pub(super) fn similar(mut self, name: Option<impl ToString>) -> Self {
        self.0.similar = name.map(|name| name.to_string());
        self
    }

    /// Replaces the public detail.
    pub(super) fn with_detail(mut self, detail: String) -> Self {
        self.0.detail = detail;
        self
    }

    /// The public detail.
    pub(super) fn detail(&self) -> &str {
        &self.0.detail
    }

    /// The code.
    pub(super) fn code(&self) -> Code {
        self.0.code
    }

    /// The cause, for the log.
    pub(super) fn cause(&self) -> Option<&str> {
        self.0.cause.as_deref()
    }

    /// Logs what the client is not told.
    pub(super) fn log_cause(&self, trace: TraceId, route: &str) {
        let code = self.code();
        if code == codes::INTERNAL {
            let error = self.cause().unwrap_or("unknown cause");
            tracing::error!(code = code.code, %trace, route, error, "request failed: internal error");
        } else if let Some(error) = self.cause() {
            tracing::warn!(code = code.code, %trace, route, error, "request refused");
        }
    }

    /// The response body.
    pub(super) fn problem(&self, trace: TraceId) -> Problem {
        let Inside {
            code,
            detail,
            findings,
            command,
            ..
        } = &*self.0;
        Problem {
            kind: format!("urn:caxton:error:{}", code.code),
            title: code.title.to_owned(),
            status: code.status,
            detail: clip(detail),
            code: code.code.to_owned(),
            remedy: code.remedy.to_owned(),
            trace_id: trace.to_string(),
            command: command.clone(),
            reason: self.0.reason,
            similar: self.0.similar.clone(),
            findings: findings.iter().map(|finding| clip(finding)).collect(),
        }
    }

    /// The whole response, with the headers of `answer`.
    pub(super) fn render(&self, answer: Response, trace: TraceId) -> Response {
        self.render_as(answer, &self.problem(trace))
    }

    /// As [`Self::render`], with the member `error` that clients of OpenAI's API show.
    pub(super) fn render_for_openai(&self, answer: Response, trace: TraceId) -> Response {
        let problem = self.problem(trace);
        let mut body =
            caxton_protocols::openai_error(problem.status, &problem.code, &problem.detail);
        if let (Some(body), Ok(serde_json::Value::Object(members))) =
            (body.as_object_mut(), serde_json::to_value(&problem))
        {
            body.extend(members);
        }
        self.render_as(answer, &body)
    }

    fn render_as(&self, answer: Response, body: &impl serde::Serialize) -> Response {
        let body = serde_json::to_vec(body).unwrap_or_default();
        let (mut head, _) = answer.into_parts();
        head.status = status(self.0.code);
        let headers = &mut head.headers;
        headers.remove(header::CONTENT_LENGTH);
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(PROBLEM_JSON));
        if let Some(seconds) = self.0.retry_after_s {
            headers.insert(header::RETRY_AFTER, HeaderValue::from(seconds));
        }
        if head.status == StatusCode::UNAUTHORIZED {
            // RFC 6750, section 3.
            headers.insert(
                header::WWW_AUTHENTICATE,
                HeaderValue::from_static("Bearer realm=\"caxton\""),
            );
        }
        Response::from_parts(head, Body::from(body))
    }

    /// The failure for an error response of the HTTP library.
    pub(super) fn of_status(status: StatusCode) -> Self {
        match status {
            StatusCode::NOT_FOUND => Self::not_found("unknown path"),
            StatusCode::METHOD_NOT_ALLOWED => Self::new(
                codes::METHOD_NOT_ALLOWED,
                "this path does not support the method; see the Allow header",
            ),
            StatusCode::PAYLOAD_TOO_LARGE => {
                Self::new(codes::TOO_LARGE, "the request is too large")
            }
            StatusCode::UNSUPPORTED_MEDIA_TYPE => Self::new(
                codes::UNSUPPORTED_MEDIA,
                "this path does not accept the content type",
            ),
            other if other.is_client_error() => Self::bad_request("the request is malformed"),
            _ => Self::new(codes::INTERNAL, "the request failed"),
        }
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        let mut answer = status(self.0.code).into_response();
        answer.extensions_mut().insert(self);
        answer
    }
}

fn status(code: Code) -> StatusCode {
    StatusCode::from_u16(code.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
}

fn clip(text: &str) -> String {
    match text.char_indices().nth(TEXT_CHARS_MAX) {
        Some((end, _)) => format!("{}…", text.get(..end).unwrap_or_default()),
        None => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use http_body_util::BodyExt as _;

    async fn rendered(failure: Failure) -> (StatusCode, http::HeaderMap, Problem) {
        let trace = TraceId::from_u128(7).unwrap();
        let answer = failure.clone().into_response();
        let answer = failure.render(answer, trace);
        let (head, body) = answer.into_parts();
        let bytes = body.collect().await.unwrap().to_bytes();
        (
            head.status,
            head.headers,
            serde_json::from_slice(&bytes).unwrap(),
        )
    }

    #[tokio::test]
    async fn problems_do_not_reveal_internal_errors() {
        let inside = std::io::Error::other("/var/lib/caxton: disk on fire");
        let failure = Failure::internal("the store cannot be read", &inside);
        assert_eq!(failure.cause(), Some("/var/lib/caxton: disk on fire"));
        let (status, headers, problem) = rendered(failure).await;
        assert_eq!((status.as_u16(), problem.status), (500, 500));
        assert_eq!(headers.get(header::CONTENT_TYPE).unwrap(), PROBLEM_JSON);
        assert_eq!(problem.kind, "urn:caxton:error:CX0500");
        assert_eq!(problem.trace_id, "00000000000000000000000000000007");
        assert_eq!(problem.remedy, codes::INTERNAL.remedy);
        assert!(!format!("{problem:?}").contains("fire"), "{problem:?}");
    }

    #[tokio::test]
    async fn a_401_names_the_scheme_and_a_429_the_retry_time() {
        let (status, headers, _) = rendered(Failure::new(codes::UNAUTHENTICATED, "who?")).await;
        assert_eq!(status, StatusCode::UNAUTHORIZED);
        assert_eq!(
            headers.get(header::WWW_AUTHENTICATE).unwrap(),
            "Bearer realm=\"caxton\""
        );
        let (_, headers, _) = rendered(Failure::new(codes::BUSY, "full").retry_after(3)).await;
        assert_eq!(headers.get(header::RETRY_AFTER).unwrap(), "3");
    }

    #[tokio::test]
    async fn long_details_are_truncated() {
        let (.., problem) = rendered(Failure::bad_request("ä".repeat(5_000))).await;
        assert_eq!(problem.detail.chars().count(), TEXT_CHARS_MAX + 1);
    }

    #[test]
    fn errors_of_the_http_library_have_a_code() {
        for (status, code) in [
            (404, "CX0404"),
            (405, "CX0405"),
            (413, "CX0416"),
            (415, "CX0415"),
            (431, "CX0400"),
            (502, "CX0500"),
        ] {
            let failure = Failure::of_status(StatusCode::from_u16(status).unwrap());
            assert_eq!(failure.code().code, code);
        }
    }
}
