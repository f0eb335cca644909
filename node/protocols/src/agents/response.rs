//! Responses to clients: JSON, streams of events, and refusals.

use std::convert::Infallible;

use axum::{
    body::Body,
    response::{IntoResponse as _, Response},
};
use caxton_api::{codes::Code, types::Problem};
use futures_util::{StreamExt as _, stream::BoxStream};
use http::{HeaderValue, StatusCode, header};
use serde_json::Value;

pub(super) const JSON: &str = "application/json";
pub(super) const EVENT_STREAM: &str = "text/event-stream";

/// Why a request has no result. Each protocol gives it its own form.
#[derive(Clone, Debug)]
pub(super) struct Refusal {
    pub(super) status: u16,
    /// A code of the REST API, or the performative of the agent's reply.
    pub(super) code: String,
    pub(super) message: String,
    pub(super) retry_after: Option<HeaderValue>,
}

impl Refusal {
    pub(super) fn new(code: Code, message: impl Into<String>) -> Self {
        Self {
            status: code.status,
            code: code.code.to_owned(),
            message: message.into(),
            retry_after: None,
        }
    }

    /// A response with its status.
    pub(super) fn respond(&self, body: &Value) -> Response {
        let mut response = json(self.status, body);
        response.headers_mut().extend(
            self.retry_after
                .clone()
                .map(|after| (header::RETRY_AFTER, after)),
        );
        response
    }
}

impl From<Problem> for Refusal {
    fn from(problem: Problem) -> Self {
        let texts: Vec<_> = [problem.detail]
            .into_iter()
            .chain(problem.findings)
            .collect();
        Self {
            status: problem.status,
            code: problem.code,
            message: texts.join("; "),
            retry_after: None,
        }
    }
}

pub(super) fn json(status: u16, body: &Value) -> Response {
    let status = StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    (status, [(header::CONTENT_TYPE, JSON)], body.to_string()).into_response()
}

/// Each item has any number of whole events.
pub(super) fn events(items: BoxStream<'static, String>) -> Response {
    let headers = [(header::CONTENT_TYPE, EVENT_STREAM)];
    let items = items.filter(|item| std::future::ready(!item.is_empty()));
    (headers, Body::from_stream(items.map(Ok::<_, Infallible>))).into_response()
}
