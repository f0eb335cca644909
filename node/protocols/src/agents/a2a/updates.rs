//! The stream of a task: the task, the status `WORKING`, its parts as the artifact `parts`, the artifact `reply`, and its last status.

use std::{future::ready, time::Duration};

use axum::response::Response;
use caxton_api::types::Run;
use futures_util::{StreamExt as _, future::BoxFuture, stream};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::{documents, ended, run_of};
use crate::{
    agents::{
        client::Client,
        events::{Event, Events},
        jsonrpc::{self, Error},
        response::{self, Refusal},
    },
    json::{event, with},
};

type Opening = BoxFuture<'static, Result<Events, Refusal>>;
/// The next event, with the further ones.
type NextEvent = BoxFuture<'static, Result<(Event, Events), Refusal>>;

/// The first and the longest pause between two looks at a run that has not begun. The stream of a run has no event for its start.
const START_PAUSES: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(8));

fn next_event(
    opening: impl Future<Output = Result<Events, Refusal>> + Send + 'static,
) -> NextEvent {
    Box::pin(async move {
        let mut events = opening.await?;
        Ok((events.next().await?, events))
    })
}

struct Updates {
    client: Client,
    /// That of the request.
    id: Value,
    run: Run,
    /// The parts so far as JSON, which replace the artifact after a reset. The node bounds those of a run.
    parts: Vec<String>,
}

pub(super) fn respond(client: Client, id: &Value, run: Run, opening: Opening) -> Response {
    let first = event(&jsonrpc::result(
        id,
        &json!({ "task": documents::task(&run) }),
    ));
    let updates = Updates {
        client,
        id: id.clone(),
        run,
        parts: Vec::new(),
    };
    let rest = stream::unfold(Some((updates, next_event(opening))), async |open| {
        let (mut updates, next) = open?;
        Some(match updates.next(next).await {
            Ok((text, next)) => (text, next.map(|next| (updates, next))),
            Err(refusal) => (event(&Error::from(refusal).document(&updates.id)), None),
        })
    });
    response::events(stream::iter([first]).chain(rest).boxed())
}

impl Updates {
    fn update(&self, kind: &str, fields: Value) -> String {
        let ids = json!({ "taskId": self.run.id, "contextId": documents::context(&self.run) });
        event(&jsonrpc::result(
            &self.id,
            &json!({ kind: with(ids, fields) }),
        ))
    }

    fn parts_update(&self, parts: &[Value], append: bool) -> String {
        let artifact = json!({ "artifactId": "parts", "name": "parts", "parts": parts });
        self.update(
            "artifactUpdate",
            json!({ "artifact": artifact, "append": append }),
        )
    }

    fn status_update(&self) -> String {
        let status = documents::status(&self.run);
        self.update("statusUpdate", json!({ "status": status }))
    }

    /// Returns when the run is seen to work or to wait.
    async fn until_begun(&self) {
        let mut pause = START_PAUSES.0;
        loop {
            sleep(pause).await;
            let run = self.client.run(&self.run.id).await;
            if run.is_ok_and(|run| run.state != "queued" && !run.has_ended()) {
                return;
            }
            pause = (pause * 2).min(START_PAUSES.1);
        }
    }

    /// The next updates, and the event after them unless they are the last.
    async fn next(&mut self, mut next: NextEvent) -> Result<(String, Option<NextEvent>), Refusal> {
        if self.run.state == "queued" {
            let arrived = tokio::select! {
                arrived = &mut next => Some(arrived?),
                () = self.until_begun() => None,
            };
            let has_ended = matches!(arrived, Some((Event::Result(_), _)));
            if let Some(arrived) = arrived {
                next = Box::pin(ready(Ok(arrived)));
            }
            if !has_ended {
                "running".clone_into(&mut self.run.state);
                return Ok((self.status_update(), Some(next)));
            }
        }
        let (arrived, events) = next.await?;
        let text = match arrived {
            Event::Part(part) => {
                let part = documents::part(&part);
                self.parts.push(part.to_string());
                self.parts_update(&[part], self.parts.len() > 1)
            }
            Event::Reset(keep) => {
                self.parts.truncate(keep);
                let mut kept: Vec<Value> = self
                    .parts
                    .iter()
                    .filter_map(|part| serde_json::from_str(part).ok())
                    .collect();
                // An artifact needs a part.
                kept.extend((keep == 0).then(|| json!({ "text": "" })));
                self.parts_update(&kept, false)
            }
            Event::Result(sent) => {
                self.run = ended(&self.client, run_of(self.run.agent.clone(), *sent)).await;
                let reply = documents::reply(&self.run).map(|reply| {
                    self.update(
                        "artifactUpdate",
                        json!({ "artifact": reply, "lastChunk": true }),
                    )
                });
                return Ok((reply.unwrap_or_default() + &self.status_update(), None));
            }
        };
        Ok((text, Some(next_event(ready(Ok(events))))))
    }
}
