//! A client follows the parts of a run, on whichever node has it. After each break it continues from its last position.

use std::{sync::Arc, time::Duration};

use caxton_actors::runs::parts::{PartEvent, PartPosition, PartReader};
use tokio::time::{sleep, timeout};

use super::{
    client::key_of,
    task::{self, Attempt, TaskId},
};
use crate::{
    chance, cluster,
    events::{self, Subject},
    node::Node,
};

/// How long a node waits for the next event, and how long a client waits for a node.
const EVENT_WITHIN: Duration = Duration::from_secs(2);
const ANSWER_WITHIN: Duration = Duration::from_secs(12);

/// A client gives up a run that it has not found so often, if the run may not exist.
const MISSES_MAX: u32 = 12;

/// What a client has of a stream.
#[derive(Clone, Debug, Default)]
pub(crate) struct Stream {
    pub(crate) parts: Vec<u8>,
    pub(crate) has_ended: bool,
}

/// Events, each with the position after it.
type Events = Vec<(PartPosition, PartEvent)>;

/// Reads until the connection breaks, which it does after a few events.
async fn read(node: Arc<Node>, id: TaskId, position: PartPosition) -> Option<Events> {
    let (gateway, mut events) = (&node.tree.gateway, Vec::new());
    let run = gateway.find_run(key_of(id)).ok()??;
    let mut reader = PartReader::new(gateway, run, position);
    for _ in 0..chance::count(1..=3) {
        let Ok(Ok(event)) = timeout(EVENT_WITHIN, reader.recv()).await else {
            break;
        };
        events.push((reader.position(), event));
    }
    Some(events)
}

/// The next events from the first node that has the run.
async fn search(id: TaskId, position: PartPosition) -> Option<Events> {
    for node in cluster::members() {
        let answer = cluster::on(node, |node| read(node, id, position));
        if let Ok(Some(Some(events))) = timeout(ANSWER_WITHIN, answer).await {
            return Some(events);
        }
    }
    None
}

/// The run of a refused message does not exist, and a clock that is ahead deletes an ended one.
fn may_be_missing(id: TaskId) -> bool {
    let is_accepted = task::with(id, |task| task.attempts.iter().any(Attempt::is_accepted));
    !is_accepted || events::has_reached("fault: ClockStep")
}

/// Follows the run of a task to its end.
pub(super) async fn follow(id: TaskId) {
    let (mut stream, mut position, mut misses) = (Stream::default(), PartPosition::default(), 0);
    while !stream.has_ended && (misses < MISSES_MAX || !may_be_missing(id)) {
        task::with(id, |task| task.stream = Some(stream.clone()));
        sleep(chance::millis(0..=50) * (1 + misses.min(MISSES_MAX))).await;
        let events = search(id, position).await;
        misses = if events.is_some() { 0 } else { misses + 1 };
        for (after, event) in events.into_iter().flatten() {
            match event {
                PartEvent::Part(part, _) => stream.parts.extend(part.content.0),
                PartEvent::Reset => {
                    events::reach("a client has dropped the parts of an earlier attempt");
                    stream.parts.truncate(after.count);
                }
                PartEvent::Ended => stream.has_ended = true,
            }
            position = after;
            events::record(Subject::Task(id), format!("its client has {stream:?}"));
        }
    }
    task::with(id, |task| task.stream = stream.has_ended.then_some(stream));
}
