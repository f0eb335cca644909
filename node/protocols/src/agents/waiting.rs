//! Keeps a client and its proxies waiting for a slow answer. If they gave up, the client would repeat its request, and the agent would
//! run again.

use std::time::Duration;

use axum::{
    body::{Body, Bytes, to_bytes},
    response::Response,
};
use caxton_api::waits::{HEAD_WITHIN, KEEP_ALIVE};
use futures_util::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use http::{HeaderMap, HeaderValue, header};
use tokio::time::timeout;

use super::response::{EVENT_STREAM, JSON};

/// In these, OpenAI's clients for Python and JavaScript state their timeout in seconds.
const TIMEOUT_HEADERS: [&str; 2] = ["x-stainless-read-timeout", "x-stainless-timeout"];
const SILENCE_MIN: Duration = Duration::from_millis(500);

type Chunks = BoxStream<'static, Result<Bytes, axum::Error>>;

/// The response that a client expects.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Form {
    Json,
    Events,
}

impl Form {
    pub(super) const fn of(is_stream: bool) -> Self {
        if is_stream { Self::Events } else { Self::Json }
    }

    /// What a parser skips: white space before a document, and a comment between events.
    const fn filler(self) -> Bytes {
        Bytes::from_static(match self {
            Self::Json => b"\n",
            Self::Events => b":\n\n",
        })
    }

    fn head(self) -> Response {
        let kind = match self {
            Self::Json => JSON,
            Self::Events => EVENT_STREAM,
        };
        let mut head = Response::default();
        let headers = head.headers_mut();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(kind));
        headers.insert("x-accel-buffering", HeaderValue::from_static("no"));
        head
    }

    /// The body of a response whose head comes too late. In a stream, a refusal becomes the only event.
    fn late_body(self, response: Response) -> Chunks {
        if self == Self::Json || is_stream(&response) {
            return response.into_body().into_data_stream().boxed();
        }
        let event = async {
            // The node bounds its own responses.
            let document = to_bytes(response.into_body(), usize::MAX).await?;
            Ok([b"data: ", &*document, b"\n\n"].concat().into())
        };
        stream::once(event).boxed()
    }
}

fn is_stream(response: &Response) -> bool {
    let kind = response.headers().get(header::CONTENT_TYPE);
    kind.is_some_and(|kind| kind == EVENT_STREAM)
}

/// How long a client may get nothing.
#[derive(Clone, Copy, Debug)]
pub(super) struct Patience(Duration);

impl Patience {
    pub(super) fn of(headers: &HeaderMap) -> Self {
        let half_of = |name| {
            let seconds: f64 = headers.get(name)?.to_str().ok()?.parse().ok()?;
            Duration::try_from_secs_f64(seconds / 2.0).ok()
        };
        let stated = TIMEOUT_HEADERS.into_iter().find_map(half_of);
        Self(stated.map_or(HEAD_WITHIN, |half| half.clamp(SILENCE_MIN, HEAD_WITHIN)))
    }

    /// A response that comes in time keeps its status. A later one follows a head with 200, so its body alone tells of an error.
    pub(super) async fn respond(
        self,
        form: Form,
        response: impl Future<Output = Response> + Send + 'static,
    ) -> Response {
        let mut response = Box::pin(response);
        let chunks = match timeout(self.0, &mut response).await {
            Ok(response) if is_stream(&response) => form.late_body(response),
            Ok(whole) => return whole,
            Err(_late) => {
                let body = stream::once(response).flat_map(move |late| form.late_body(late));
                stream::iter([Ok(form.filler())]).chain(body).boxed()
            }
        };
        let pause = self.0.min(KEEP_ALIVE);
        let filled = stream::unfold(chunks, move |mut chunks| async move {
            let next = timeout(pause, chunks.next()).await;
            Some((
                next.unwrap_or_else(|_silent| Some(Ok(form.filler())))?,
                chunks,
            ))
        });
        form.head().map(|_| Body::from_stream(filled))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tokio::time::{Instant, sleep};

    use super::*;
    use crate::agents::response;

    /// The status, and each chunk with its second, of a response that takes so many seconds.
    async fn received(
        (form, stated): (Form, &'static str),
        seconds: u64,
        response: Response,
    ) -> (u16, Vec<String>) {
        let mut headers = HeaderMap::new();
        headers.insert(TIMEOUT_HEADERS[0], HeaderValue::from_static(stated));
        let begun = Instant::now();
        let slow = async move {
            sleep(Duration::from_secs(seconds)).await;
            response
        };
        let response = Patience::of(&headers).respond(form, slow).await;
        let status = response.status().as_u16();
        let timed = response.into_body().into_data_stream().map(|chunk| {
            let text = String::from_utf8(chunk.unwrap().into()).unwrap();
            format!("{} {text}", begun.elapsed().as_secs())
        });
        (status, timed.collect().await)
    }

    fn failure() -> Response {
        response::json(502, &json!({ "error": 1 }))
    }

    #[tokio::test(start_paused = true)]
    async fn response_in_time_keeps_its_status() {
        for form in [Form::Json, Form::Events] {
            let (status, chunks) = received((form, "600"), 24, failure()).await;
            assert_eq!((status, chunks.concat()), (502, r#"24 {"error":1}"#.into()));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn late_response_follows_its_head_and_keep_alives() {
        for stated in ["600", "NOT_GIVEN", "-1", "inf", "nan"] {
            let (status, chunks) = received((Form::Json, stated), 64, failure()).await;
            assert_eq!(status, 200);
            assert_eq!(chunks, ["25 \n", "40 \n", "55 \n", r#"64 {"error":1}"#]);
        }
        let (_, chunks) = received((Form::Events, "600"), 30, failure()).await;
        assert_eq!(chunks, ["25 :\n\n", "30 data: {\"error\":1}\n\n"]);
    }

    #[tokio::test(start_paused = true)]
    async fn client_with_a_short_timeout_is_served_within_it() {
        for (seconds, expected) in [
            (0, ["2 :\n\n", "4 :\n\n", "5 last"].as_slice()),
            (4, &["2 :\n\n", "4 :\n\n", "6 :\n\n", "8 :\n\n", "9 last"]),
        ] {
            let last = stream::once(async {
                sleep(Duration::from_secs(5)).await;
                "last".to_owned()
            });
            let events = response::events(last.boxed());
            let (_, chunks) = received((Form::Events, "4"), seconds, events).await;
            assert_eq!(chunks, expected);
        }
    }
}
