//! The stream of a run: the parts of its reply after `Last-Event-ID`, and then its result.

use axum::{
    http::{HeaderMap, HeaderName, HeaderValue},
    response::Response,
};
use caxton_actors::{
    envelope::{Delivery, Performative},
    labels,
    runs::{
        FoundRun, RunRecord,
        parts::{Part, PartEvent, PartPosition, PartReader},
    },
};
use caxton_api::types::{Message, ReplyEvent, Reset, Sent};
use caxton_capabilities::PolicyAction;
use futures_util::{
    StreamExt as _,
    stream::{self, BoxStream},
};

use crate::{
    call::Call,
    convert,
    problem::{Answer, Failure},
    runs,
    streams::{Next, Source},
};

/// The trace of a run that has ended. It tells that run from a later one with the same idempotency key.
pub(super) const ENDED_TRACE: HeaderName = HeaderName::from_static("caxton-ended-trace");

/// Events, each with the position after it.
pub(super) type RunEvents = BoxStream<'static, (PartPosition, ReplyEvent)>;

pub(crate) async fn stream_run(call: &Call) -> Answer<Response> {
    let position = last_position(call.headers())?;
    let run = runs::find(call, PolicyAction::ContentRead).await?;
    let ended_trace = ended_trace(&run.record);
    let reader = PartReader::new(&call.node()?.tree.gateway, run, position);
    let mut response = call.stream(RunSource(events(reader)))?;
    response
        .headers_mut()
        .extend(ended_trace.map(|trace| (ENDED_TRACE, trace)));
    Ok(response)
}

pub(super) fn ended_trace(run: &RunRecord) -> Option<HeaderValue> {
    HeaderValue::try_from(run.trace.to_string())
        .ok()
        .filter(|_| run.state.has_ended())
}

/// The position in `Last-Event-ID`. A plain number is the id of an event before any part of a run.
pub(super) fn last_position(headers: &HeaderMap) -> Answer<PartPosition> {
    let id = headers.get("last-event-id");
    let Some(id) = id.filter(|id| !id.as_bytes().iter().all(u8::is_ascii_digit)) else {
        return Ok(PartPosition::default());
    };
    let position = id.to_str().ok().and_then(PartPosition::parse);
    position.ok_or_else(|| {
        Failure::bad_request("Last-Event-ID must be the id of an event of this stream")
    })
}

/// The events of a run of this node. They end without a result if the node can no longer read the run.
pub(super) fn events(reader: PartReader) -> RunEvents {
    let events = stream::unfold(Some(reader), |reader| async move {
        let mut reader = reader?;
        let event = next_event(&mut reader).await;
        let event = event
            .inspect_err(|failure| {
                tracing::debug!(
                    error = failure.detail(),
                    "the stream of a run was interrupted"
                )
            })
            .ok()?;
        let (position, has_more) = (reader.position(), event.sent.is_none());
        Some(((position, event), has_more.then_some(reader)))
    });
    events.boxed()
}

async fn next_event(reader: &mut PartReader) -> Answer<ReplyEvent> {
    let (next, mut event) = (reader.recv().await?, ReplyEvent::default());
    let (run, position) = (reader.run(), reader.position());
    match next {
        PartEvent::Part(part, label) => {
            event.part = Some(message(&run.record, position, part, &label))
        }
        PartEvent::Reset => {
            event.reset = Some(Reset {
                keep: position.count,
            })
        }
        PartEvent::Ended => event.sent = Some(result(run)?),
    }
    Ok(event)
}

fn message(run: &RunRecord, position: PartPosition, part: Part, label: &str) -> Message {
    let (content, content_base64) = convert::content(&part.content.0);
    Message {
        id: part
            .message
            .unwrap_or_else(|| position.part_id(run.id))
            .to_string(),
        performative: Performative::Agree.to_string(),
        sender: run.receiver.to_string(),
        receiver: run.sender.to_string(),
        conversation: run.conversation.to_string(),
        protocol: None,
        reply_with: Some(labels::PART.to_owned()),
        in_reply_to: Some(label.to_owned()),
        content_type: part.content_type,
        content,
        content_base64,
        delivery: Delivery::AtMostOnce.to_string(),
    }
}

fn result(run: &FoundRun) -> Answer<Sent> {
    let record = &run.record;
    Ok(Sent {
        message: record.id.to_string(),
        conversation: record.conversation.to_string(),
        trace: record.trace.to_string(),
        durable: true,
        sequence: None,
        duplicate: false,
        answer: run.details()?.result.as_deref().map(convert::message),
        took_us: None,
        partition: None,
        state: Some(record.state.to_string()),
        leader: None,
    })
}

/// An event of a reply with this id.
pub(super) const fn named(id: String, item: ReplyEvent) -> Next<ReplyEvent> {
    let name = if item.reset.is_some() {
        "reset"
    } else {
        RunSource::EVENT
    };
    Next::Named { name, id, item }
}

struct RunSource(RunEvents);

impl Source for RunSource {
    type Item = ReplyEvent;
    const EVENT: &'static str = "reply";

    async fn next(&mut self) -> Next<ReplyEvent> {
        self.0.next().await.map_or(Next::End, |(position, event)| {
            named(position.to_string(), event)
        })
    }
}
