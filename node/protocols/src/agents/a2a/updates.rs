//! The stream of a task: the task, its parts as the artifact `parts`, the artifact `reply`, and its last status.

use axum::response::Response;
use caxton_api::types::Run;
use futures_util::{StreamExt as _, future::BoxFuture, stream};
use serde_json::{Value, json};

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
    let rest = stream::unfold(Some((updates, opening)), async |open| {
        let (mut updates, opening) = open?;
        Some(match updates.next(opening).await {
            Ok((text, events)) => (
                text,
                events.map(|events| (updates, Box::pin(std::future::ready(Ok(events))) as Opening)),
            ),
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

    /// The updates for the next event, and the further events unless it was the last.
    async fn next(&mut self, opening: Opening) -> Result<(String, Option<Events>), Refusal> {
        let mut events = opening.await?;
        let text = match events.next().await? {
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
                let status = self.update(
                    "statusUpdate",
                    json!({ "status": documents::status(&self.run) }),
                );
                return Ok((reply.unwrap_or_default() + &status, None));
            }
        };
        Ok((text, Some(events)))
    }
}
