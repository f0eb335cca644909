//! Reads the stream of a reply or a run, as the REST API sends it.

use axum::body::{Body, BodyDataStream};
use caxton_api::{
    codes,
    types::{Message, ReplyEvent, Sent},
};
use futures_util::StreamExt as _;

use super::response::Refusal;

#[derive(Debug)]
pub(super) enum Event {
    Part(Box<Message>),
    /// Only so many parts stay valid.
    Reset(usize),
    /// The last event.
    Result(Box<Sent>),
}

/// The node bounds the size of each event.
pub(super) struct Events {
    body: BodyDataStream,
    unread: Vec<u8>,
}

impl Events {
    pub(super) fn new(body: Body) -> Self {
        Self {
            body: body.into_data_stream(),
            unread: Vec::new(),
        }
    }

    /// After an error or the result there is no further event.
    pub(super) async fn next(&mut self) -> Result<Event, Refusal> {
        let mut searched = 0;
        loop {
            let mut pairs = self.unread.get(searched..).unwrap_or_default().windows(2);
            if let Some(at) = pairs.position(|pair| pair == b"\n\n") {
                let event: Vec<u8> = self.unread.drain(..searched + at + 2).collect();
                let event = String::from_utf8_lossy(&event);
                if let Some(data) = event.lines().find_map(|line| line.strip_prefix("data: ")) {
                    return parse(data);
                }
                // A keep-alive.
                searched = 0;
                continue;
            }
            searched = self.unread.len().saturating_sub(1);
            match self.body.next().await {
                Some(Ok(bytes)) => self.unread.extend_from_slice(&bytes),
                Some(Err(_)) | None => {
                    return Err(interrupted(
                        "a node has stopped, or the credential is no longer valid",
                    ));
                }
            }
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
}
