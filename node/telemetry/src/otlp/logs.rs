//! Log records: the lines of agents, and a copy of the node's own log.

use std::{
    fmt,
    sync::{Arc, OnceLock},
};

use caxton_actors::ports::unix_ms;
use caxton_api::types::LogLine;
use caxton_capabilities::TraceId;
use caxton_environment::Environment;
use tokio::sync::broadcast;
use tracing::{Event, Subscriber, field::Field};
use tracing_subscriber::{Layer, layer::Context};

use super::wire::{Message, Value::Text};

/// Lines of the node that wait for the exporter.
const WAITING_MAX: usize = 1_024;

/// The log belongs to the process, and so does its copy. It exists only once logs are exported.
static COPY: OnceLock<(broadcast::Sender<Message>, Arc<Environment>)> = OnceLock::new();

/// Copies the node's log to the export, if there is one.
#[derive(Clone, Copy, Debug)]
pub struct NodeLog;

impl NodeLog {
    pub(super) fn subscribe(environment: &Arc<Environment>) -> broadcast::Receiver<Message> {
        let (sender, _) =
            COPY.get_or_init(|| (broadcast::channel(WAITING_MAX).0, Arc::clone(environment)));
        sender.subscribe()
    }
}

impl<S: Subscriber> Layer<S> for NodeLog {
    fn on_event(&self, event: &Event<'_>, _context: Context<'_, S>) {
        let Some((sender, environment)) = COPY.get() else {
            return;
        };
        let at_ns = unix_ms(environment.now()).saturating_mul(1_000_000);
        let mut record = begin(
            at_ns,
            &event.metadata().level().as_str().to_ascii_lowercase(),
        );
        event.record(&mut |field: &Field, value: &dyn fmt::Debug| {
            let text = format!("{value:?}");
            let text = text
                .strip_prefix('"')
                .and_then(|rest| rest.strip_suffix('"'))
                .unwrap_or(&text);
            match field.name() {
                "message" => record.bytes(5, Message::default().bytes(1, text)),
                "trace" => in_trace(&mut record, text),
                name => record.attribute(6, name, Text(text)),
            };
        });
        let _stopped = sender.send(record);
    }
}

fn begin(at_ns: u64, level: &str) -> Message {
    let severity = match level {
        "trace" => 1,
        "debug" => 5,
        "warn" | "node" => 13,
        "error" => 17,
        _ => 9,
    };
    let mut record = Message::default();
    record.fixed(1, at_ns).number(2, severity).bytes(3, level);
    record
}

fn in_trace<'a>(record: &'a mut Message, trace: &str) -> &'a mut Message {
    match trace.parse::<TraceId>() {
        Ok(trace) => record.bytes(9, trace.as_u128().to_be_bytes()),
        Err(_other) => record,
    }
}

/// The record of an agent's line, in the span of the message that the agent was handling.
pub(super) fn of_agent(agent: &str, line: &LogLine) -> Message {
    let at = line.at.parse::<jiff::Timestamp>().unwrap_or_default();
    let mut record = begin(u64::try_from(at.as_nanosecond()).unwrap_or(0), &line.level);
    record
        .bytes(5, Message::default().bytes(1, &line.text))
        .attribute(6, "caxton.agent", Text(agent))
        .attribute(
            6,
            "caxton.tenant",
            Text(agent.split_once('/').map_or("", |(tenant, _)| tenant)),
        );
    if let Some(entity) = &line.entity {
        record.attribute(6, "caxton.entity", Text(entity));
    }
    if let (Some(trace), Some(Ok(message))) = (
        &line.trace,
        line.message
            .as_deref()
            .map(str::parse::<caxton_capabilities::MessageId>),
    ) {
        in_trace(&mut record, trace).bytes(10, message.span_id(0));
    }
    record
}
