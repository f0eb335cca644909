//! Joins the streams of server-sent events of several nodes into one.
//!
//! The stream ends with that of the node that was asked, or if events were lost: a client that connects again receives what
//! it missed by `Last-Event-ID`. Log lines of other nodes that are older than the last one that it received are missing.

use std::{
    collections::{HashSet, VecDeque},
    future::ready,
};

use axum::{
    body::{Body, BodyDataStream, Bytes},
    response::Response,
};
use futures_util::{Stream, StreamExt as _, stream};

/// Largest event: a log line or a message without its content has a few KiB.
const EVENT_BYTES_MAX: usize = 1 << 20;
/// Messages that are remembered, because the nodes of both sender and receiver report them.
const MESSAGES_MAX: usize = 4_096;

/// Splits a body into events. A comment is an event, too.
pub(super) fn events(body: Body) -> impl Stream<Item = Bytes> + Send + 'static {
    events_up_to(body, EVENT_BYTES_MAX)
}

/// The same with another limit. A longer event ends the stream.
pub(super) fn events_up_to(
    body: Body,
    bytes_max: usize,
) -> impl Stream<Item = Bytes> + Send + 'static {
    let begin = (body.into_data_stream(), Bytes::new());
    stream::unfold(begin, move |rest: (BodyDataStream, Bytes)| async move {
        let (mut data, mut chunk) = rest;
        let mut event = Vec::new();
        loop {
            let end = if event.ends_with(b"\n") && chunk.starts_with(b"\n") {
                Some(1)
            } else {
                chunk
                    .windows(2)
                    .position(|pair| pair == b"\n\n")
                    .map(|at| at + 2)
            };
            // The rest is not copied: a node may send thousands of events at once.
            let length = end.unwrap_or(chunk.len());
            event.extend_from_slice(&chunk.split_to(length));
            if end.is_some() {
                return Some((Bytes::from(event), (data, chunk)));
            }
            chunk = data
                .next()
                .await?
                .ok()
                .filter(|_| event.len() < bytes_max)?;
        }
    })
}

/// Drops repeated messages and numbers the others, because the numbers of several nodes would mix.
#[derive(Debug, Default)]
struct Messages {
    known: HashSet<String>,
    order: VecDeque<String>,
    sent: u64,
}

impl Messages {
    /// The event as the client receives it; none if the client has the message.
    fn next(&mut self, event: Bytes) -> Option<Bytes> {
        let text = String::from_utf8_lossy(&event);
        let message = text.split_once("\"message\":\"");
        let Some((_, message)) = message else {
            return Some(event);
        };
        let id = message.split('"').next().unwrap_or_default().to_owned();
        if !self.known.insert(id.clone()) {
            return None;
        }
        self.order.push_back(id);
        if self.order.len() > MESSAGES_MAX
            && let Some(oldest) = self.order.pop_front()
        {
            self.known.remove(&oldest);
        }
        self.sent += 1;
        let lines = text.split_inclusive('\n').map(|line| {
            if line.starts_with("id:") {
                format!("id: {}\n", self.sent)
            } else {
                line.to_owned()
            }
        });
        Some(lines.collect::<String>().into())
    }
}

/// The response with the events of this node and the `others`, in the order of their arrival. With `is_of_messages`, each
/// message is in it once. Nodes that did not answer are named in a comment.
pub(super) fn join(
    own: Response,
    others: impl Stream<Item = Bytes> + Send + 'static,
    is_of_messages: bool,
    missing: &[String],
) -> Response {
    let (head, own) = own.into_parts();
    // `None` marks an end.
    let own = events(own).map(Some).chain(stream::iter([None]));
    let others = others.map(Some).chain(stream::iter([None]));
    let all = stream::select(own, others);
    let all = all.take_while(|event| ready(event.is_some()));
    let mut messages = is_of_messages.then(Messages::default);
    let sent = all.filter_map(move |event| {
        ready(event.and_then(|event| match &mut messages {
            Some(messages) => messages.next(event),
            None => Some(event),
        }))
    });
    let note = (!missing.is_empty()).then(|| {
        let nodes = missing.join(", ");
        Bytes::from(format!(": no answer from {nodes}\n\n"))
    });
    let sent = stream::iter(note).chain(sent);
    Response::from_parts(head, Body::from_stream(sent.map(Ok::<_, axum::Error>)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use http_body_util::BodyExt as _;

    fn response(chunks: &[&'static str]) -> Response {
        let chunks: Vec<_> = chunks
            .iter()
            .map(|chunk| Ok::<_, axum::Error>(*chunk))
            .collect();
        Response::new(Body::from_stream(stream::iter(chunks)))
    }

    async fn text(response: Response) -> String {
        let body = response.into_body().collect().await.unwrap();
        String::from_utf8(body.to_bytes().to_vec()).unwrap()
    }

    #[tokio::test]
    async fn events_of_two_nodes_are_not_mixed() {
        let own = response(&["data: o", "ne\n\ndata: two\n", "\ndata: cut"]);
        let other = events(response(&["data: three\n\n"]).into_body());
        let joined = text(join(own, other, false, &["node-3".to_owned()])).await;
        assert!(
            joined.starts_with(": no answer from node-3\n\n"),
            "{joined}"
        );
        assert!(joined.contains("data: one\n\n"), "{joined}");
        assert!(!joined.contains("cut"), "{joined}");
    }

    #[tokio::test]
    async fn events_span_chunks_up_to_their_limit() {
        let body = response(&["a", "b\n", "\nc\n\nlong", "er\n\n"]).into_body();
        assert_eq!(
            events_up_to(body, 4).collect::<Vec<_>>().await,
            ["ab\n\n", "c\n\n"]
        );
    }

    #[test]
    fn message_that_two_nodes_report_is_sent_once() {
        let event = |id: u64, message: &str| {
            let data = format!("{{\"message\":\"{message}\"}}");
            Bytes::from(format!("event: message\nid: {id}\ndata: {data}\n\n"))
        };
        let mut messages = Messages::default();
        assert_eq!(messages.next(event(7, "msg_a")), Some(event(1, "msg_a")));
        assert_eq!(messages.next(event(1, "msg_a")), None);
        assert_eq!(messages.next(event(2, "msg_b")), Some(event(2, "msg_b")));
        let comment = Bytes::from_static(b":\n\n");
        assert_eq!(messages.next(comment.clone()), Some(comment));
    }
}
