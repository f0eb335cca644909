//! Appends this node's audit log to the table `audit_events`. The position is committed with the events.

use std::time::Duration;

use caxton_audit::{Line, Record};
use caxton_audit_service::{Audit, Hold, follower::Follower};
use caxton_egress::{CallFailure, FailureKind};
use serde_json::{Value, json};
use tokio::time::{Instant, timeout};

use crate::{
    schema::{RESULT_BYTES_MAX, connect, insert, replace_nul},
    server::{Server, in_time},
    service::Progress,
};

/// How often an idle log is noted as current.
const IDLE: Duration = Duration::from_millis(500);

/// An erased line has only its place.
fn row(node: &str, record: &Record) -> Value {
    let event: Value = match &record.line {
        Line::Text(line) => serde_json::from_slice(line).unwrap_or_default(),
        Line::Erased { .. } => Value::Null,
    };
    let at = |pointer| event.pointer(pointer);
    let mut row = json!({
        "node": node, "sequence": record.sequence, "leaf": record.line.leaf(), "at": at("/timestamp"), "event_type": at("/event_type"),
        "severity": at("/severity"), "actor": at("/actor"), "action": at("/action"), "resource": at("/resource"),
        "result": at("/outcome/result"), "tenant": at("/context/tenant"), "event": event,
    });
    replace_nul(&mut row);
    row
}

/// Returns when the log is closed.
pub(crate) async fn append(
    server: &Server,
    schema: &str,
    audit: &Audit,
    hold: &Hold,
    progress: &Progress,
) -> Result<(), CallFailure> {
    let mut connection = connect(server, schema).await?;
    // The key tells a new log of a node from its former one.
    let (log, node) = (
        audit.verifier().to_string(),
        audit.checkpoint().checkpoint().origin.node().to_owned(),
    );
    let size = || audit.checkpoint().checkpoint().size;
    connection.queue(
        &format!(r#"INSERT INTO "{schema}".audit_positions AS own VALUES ($1, 0) ON CONFLICT (log) DO UPDATE SET position = own.position RETURNING position"#),
        &[Some(&log)],
    );
    let found = in_time(connection.results(RESULT_BYTES_MAX)).await?;
    let position: Option<u64> = found.first().and_then(|rows| rows.text(0)?.parse().ok());
    // A log that is shorter was restored from a copy. Its events that the table has already are skipped by their leaves.
    let mut follower = Follower::new(
        audit,
        position.filter(|position| *position <= size()).unwrap_or(0),
    );
    let inserted = format!("{} ON CONFLICT DO NOTHING", insert(schema, "audit_events"));
    let moved = format!(r#"UPDATE "{schema}".audit_positions SET position = $2 WHERE log = $1"#);
    let kept = format!(r#"SELECT FROM "{schema}".audit_positions WHERE log = $1"#);
    // The size of the log at some time, which the mirror is to reach.
    let mut goal = (Instant::now(), size());
    loop {
        match timeout(IDLE, follower.next()).await {
            Ok(Some(records)) => {
                let rows: Value = records.iter().map(|record| row(&node, record)).collect();
                connection.queue(&inserted, &[Some(&rows.to_string())]);
                connection.queue(
                    &moved,
                    &[Some(&log), Some(&follower.position().to_string())],
                );
            }
            Ok(None) => return Ok(()),
            Err(_idle) => connection.queue(&kept, &[Some(&log)]),
        }
        // Another task or node can create a dropped schema before this one notices.
        if in_time(connection.results(RESULT_BYTES_MAX))
            .await?
            .last()
            .is_none_or(|rows| rows.count == 0)
        {
            return Err(FailureKind::NotFound
                .because("the position of the audit log was deleted: the log is copied again"));
        }
        hold.release_before(follower.position());
        let is_reached = follower.position() >= goal.1;
        progress.note(is_reached.then_some(goal.0));
        if is_reached {
            goal = (Instant::now(), size());
        }
    }
}
