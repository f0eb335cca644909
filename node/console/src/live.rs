//! Server-sent events for a page that is watched: its live sections, and the log of an agent.
//!
//! A stream is the only thing that reads the cluster periodically, so the work ends when the browser closes it. It does not
//! extend its session.

use std::{convert::Infallible, sync::Arc, time::Duration};

use axum::{
    body::Body,
    response::{IntoResponse as _, Response, Sse, sse::Event},
};
use caxton_api::paths;
use futures_util::{Stream, StreamExt as _, stream};
use http::{Method, StatusCode};
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::{format::undisguised, request::url, screens, sessions::locked, visit::Visit};

/// The time between two renderings.
const EVERY: Duration = Duration::from_secs(3);
/// The stored lines with which a log starts.
pub(crate) const LOG_TAIL: &str = "200";

pub(crate) async fn respond(visit: Visit) -> Response {
    let Ok(slot) = Arc::clone(&visit.console.streams).try_acquire_owned() else {
        return StatusCode::TOO_MANY_REQUESTS.into_response();
    };
    let stop = visit.console.stop.clone().cancelled_owned();
    if let [first, tenant, agent, last] = visit.segments.as_slice()
        && (first.as_str(), last.as_str()) == ("agents", "log")
    {
        let tail = ("tail", LOG_TAIL);
        let path = if visit.fields.get("nodes") == "all" {
            url(
                paths::LOGS_STREAM,
                &[
                    ("tenant", tenant.as_str()),
                    ("agent", agent.as_str()),
                    ("entity", visit.fields.get("entity")),
                    tail,
                ],
            )
        } else {
            url(
                &paths::fill(paths::AGENT_LOGS_STREAM, &[tenant, agent]),
                &[tail],
            )
        };
        let (head, body) = match visit.api().open(Method::GET, &path, &Value::Null).await {
            Ok(response) => response.into_parts(),
            Err(trouble) => {
                return events(stream::iter([event("trouble", &json!(trouble.detail))]));
            }
        };
        let end = async move {
            let _slot = slot;
            while is_open(&visit) {
                sleep(EVERY).await;
            }
        };
        return Response::from_parts(
            head,
            Body::from_stream(body.into_data_stream().take_until(end)),
        );
    }
    let updates = stream::unfold(Some((visit, slot)), async |open| {
        let (visit, slot) = open?;
        sleep(EVERY).await;
        let update = Box::pin(update(&visit)).await;
        Some(update.map_or_else(
            || (event("ended", &Value::Null), None),
            |update| (update, Some((visit, slot))),
        ))
    });
    events(
        stream::iter([Event::default().comment("")])
            .chain(updates)
            .take_until(stop),
    )
}

fn is_open(visit: &Visit) -> bool {
    visit
        .console
        .sessions
        .find(&visit.token, visit.node.now_ms())
        .is_some()
}

/// The live sections as they are now; none if the session has ended.
async fn update(visit: &Visit) -> Option<Event> {
    is_open(visit).then_some(())?;
    let page = match visit.api().whoami().await {
        Err(refusal) if refusal.status == 401 => {
            locked(&visit.session.state).is_closed = true;
            return None;
        }
        Err(trouble) => Err(trouble),
        Ok(_who) => screens::page(visit).await,
    };
    Some(match page {
        Ok(page) => {
            let live = page.sections.iter().filter(|section| section.is_live);
            event(
                "sections",
                &Value::from_iter(
                    live.map(|section| (section.id, undisguised(&section.to_string()))),
                ),
            )
        }
        Err(trouble) => event("trouble", &json!(trouble.detail)),
    })
}

/// The response to a stream without a session.
pub(crate) fn ended() -> Response {
    events(stream::iter([event("ended", &Value::Null)]))
}

fn event(name: &str, data: &Value) -> Event {
    Event::default().event(name).data(data.to_string())
}

fn events(events: impl Stream<Item = Event> + Send + 'static) -> Response {
    (
        [("x-accel-buffering", "no")],
        Sse::new(events.map(Ok::<_, Infallible>)),
    )
        .into_response()
}
