//! Erases the text of old events in the table `audit_events`, as the audit log does. A row keeps its place and its hash.
//!
//! Each node erases its own events, and those of nodes that have left the cluster. The age is measured with the server's clock.

use std::{convert::Infallible, time::Duration};

use caxton_audit::{Category, EventType, Retention};
use caxton_egress::CallFailure;
use tokio::time::sleep;

use crate::{
    schema::{RESULT_BYTES_MAX, connect},
    server::{Server, in_time},
    source::Source,
};

const EVERY: Duration = Duration::from_secs(3_600);
/// Rows of one statement, which must end within the timeout of an exchange.
const ROWS_MAX: u32 = 5_000;

/// An array of PostgreSQL. Names of nodes and types of events need no escapes.
fn array<'a>(items: impl Iterator<Item = &'a str>) -> String {
    let quoted: Vec<String> = items.map(|item| format!("\"{item}\"")).collect();
    format!("{{{}}}", quoted.join(","))
}

pub(crate) async fn run(
    server: &Server,
    schema: &str,
    source: &Source,
    retention: Retention,
) -> Result<Infallible, CallFailure> {
    let statement = format!(
        r#"UPDATE "{schema}".audit_events
           SET (at, event_type, severity, actor, action, resource, result, tenant, event) = (NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL)
           WHERE (node, sequence, leaf) IN (
               SELECT node, sequence, leaf FROM "{schema}".audit_events
               WHERE at < now() - $1::bigint * interval '1 millisecond' AND event_type = ANY ($2::text[]) AND node <> ALL ($3::text[])
               LIMIT {ROWS_MAX})"#
    );
    loop {
        let mut connection = connect(server, schema).await?;
        let members = source.control.members();
        let others = members.iter().map(String::as_str);
        let others = array(others.filter(|member| *member != source.control.name()));
        for category in Category::ALL {
            let age_ms = retention.age_ms(category).to_string();
            let kinds = EventType::ALL
                .iter()
                .filter(|kind| kind.category() == category && kind.is_erased());
            let kinds = array(kinds.map(|kind| kind.as_str()));
            loop {
                connection.queue(&statement, &[Some(&age_ms), Some(&kinds), Some(&others)]);
                let results = in_time(connection.results(RESULT_BYTES_MAX)).await?;
                if results.last().is_none_or(|rows| rows.count == 0) {
                    break;
                }
            }
        }
        drop(connection);
        sleep(EVERY).await;
    }
}
