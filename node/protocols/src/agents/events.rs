//! Reads the stream of a reply or a run, as the REST API sends it.

use std::time::Duration;

use axum::body::{Body, BodyDataStream};
use caxton_api::{
    codes,
    types::{Message, ReplyEvent, Sent},
};
use futures_util::{StreamExt as _, future::BoxFuture};
use tokio::time::Instant;

use super::response::Refusal;

/// A reopened stream that ends sooner, without an event, is given up: a node that stops ends each stream at once.
const OPEN_AT_LEAST: Duration = Duration::from_millis(250);

#[derive(Debug)]
pub(super) enum Event {
    Part(Box<Message>),
    /// Only so many parts stay valid.
    Reset(usize),
    /// The last event.
    Result(Box<Sent>),
}

type Reopen = Box<dyn Fn(String) -> BoxFuture<'static, Result<Body, Refusal>> + Send>;

/// The node bounds the size of each event.
pub(super) struct Events {
    body: BodyDataStream,
    unread: Vec<u8>,
    /// The id of the last event, or an empty text.
    last_id: String,
    reopen: Option<Reopen>,
}

impl Events {
    pub(super) fn new(body: Body) -> Self {
        Self {
            body: body.into_data_stream(),
            unread: Vec::new(),
            last_id: String::new(),
            reopen: None,
        }
    }

    /// If the body ends before the result, `reopen` gets the id of the last event and returns a body with the rest.
    pub(super) fn with_reopening(
        self,
        reopen: impl Fn(String) -> BoxFuture<'static, Result<Body, Refusal>> + Send + 'static,
    ) -> Self {
        Self {
            reopen: Some(Box::new(reopen)),
            ..self
        }
    }

    /// After an error or the result there is no further event.
    pub(super) async fn next(&mut self) -> Result<Event, Refusal> {
        let mut reopened: Option<Instant> = None;
        loop {
            if let Some(data) = self.next_data().await {
                return parse(&data);
            }
            let has_lasted = reopened.is_none_or(|at| at.elapsed() >= OPEN_AT_LEAST);
            let Some(reopen) = self.reopen.as_ref().filter(|_| has_lasted) else {
                return Err(interrupted(
                    "a node has stopped, or the credential is no longer valid",
                ));
            };
            let body = reopen(self.last_id.clone());
            (self.body, self.unread) = (body.await?.into_data_stream(), Vec::new());
            reopened = Some(Instant::now());
        }
    }

    /// The data of the next event of the body; `None` at its end.
    async fn next_data(&mut self) -> Option<String> {
        let mut searched = 0;
        loop {
            let mut pairs = self.unread.get(searched..).unwrap_or_default().windows(2);
            if let Some(at) = pairs.position(|pair| pair == b"\n\n") {
                let event: Vec<u8> = self.unread.drain(..searched + at + 2).collect();
                let event = String::from_utf8_lossy(&event);
                let field = |name| event.lines().find_map(|line| line.strip_prefix(name));
                if let Some(id) = field("id: ") {
                    id.clone_into(&mut self.last_id);
                }
                if let Some(data) = field("data: ") {
                    return Some(data.to_owned());
                }
                // A keep-alive.
                searched = 0;
                continue;
            }
            searched = self.unread.len().saturating_sub(1);
            let bytes = self.body.next().await?.ok()?;
            self.unread.extend_from_slice(&bytes);
        }
    }
}

fn interrupted(cause: &str) -> Refusal {
    Refusal::new(
        codes::NOT_READY,
        format!("the stream was interrupted, and the agent continues: {cause}"),
    )
}

fn parse(data: &str) -> Result<Event, Refusal> {
    match serde_json::from_str(data).unwrap_or_default() {
        ReplyEvent {
            part: Some(part), ..
        } => Ok(Event::Part(Box::new(part))),
        ReplyEvent {
            reset: Some(reset), ..
        } => Ok(Event::Reset(reset.keep)),
        ReplyEvent {
            sent: Some(sent), ..
        } => Ok(Event::Result(Box::new(sent))),
        ReplyEvent {
            problem: Some(problem),
            ..
        } => Err(problem.into()),
        // The event `lagged`.
        ReplyEvent { .. } => Err(interrupted("the client has not read it in time")),
    }
}

#[cfg(test)]
mod tests {
    use futures_util::{FutureExt as _, stream};

    use super::*;

    #[test]
    fn events_are_read_wherever_their_bytes_are_split() {
        let text = ":\n\nevent: reset\nid: 1\ndata: {\"reset\":{\"keep\":3}}\n\nevent: lagged\ndata: {\"lost\":1}\n\n";
        for size in 1..=text.len() {
            let chunks: Vec<_> = text
                .as_bytes()
                .chunks(size)
                .map(|chunk| std::io::Result::Ok(chunk.to_vec()))
                .collect();
            let mut events = Events::new(Body::from_stream(stream::iter(chunks)));
            let mut next = || events.next().now_or_never().unwrap();
            assert!(matches!(next(), Ok(Event::Reset(3))));
            assert!(next().unwrap_err().message.contains("not read it in time"));
            assert!(next().unwrap_err().message.contains("a node has stopped"));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn stream_is_reopened_after_its_last_whole_event_until_it_ends_at_once() {
        let reset = |id, keep| format!("id: {id}\ndata: {{\"reset\":{{\"keep\":{keep}}}}}\n\n");
        let first = reset("1-1", 1) + "id: 1-2\ndata: {";
        let mut events = Events::new(first.into()).with_reopening(move |last_id| {
            let rest = match &*last_id {
                "1-1" => reset("1-2", 2),
                _ => String::new(),
            };
            Box::pin(async { Ok(rest.into()) })
        });
        assert!(matches!(events.next().await, Ok(Event::Reset(1))));
        assert!(matches!(events.next().await, Ok(Event::Reset(2))));
        let refusal = events.next().await.unwrap_err();
        assert!(refusal.message.contains("a node has stopped"));
    }
}
