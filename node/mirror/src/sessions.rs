//! The active sessions of this gateway in Redis: the key `NAME:session:ID` has a session as JSON.
//!
//! SECURITY: a key expires unless it is renewed. So a service that checks it refuses a session whose end could not be written.

use std::{collections::HashMap, convert::Infallible, time::Duration};

use caxton_egress::CallFailure;
use tokio::time::{Instant, sleep};

use crate::{
    server::{Server, in_time},
    service::{Progress, ROUND},
    source::Source,
};

const LIFETIME_S: &str = "15";
const RENEW_EVERY: Duration = Duration::from_secs(5);
/// A session that has continued at another gateway has the value of that one.
const DELETE_OWN: &str =
    "if redis.call('GET', KEYS[1]) == ARGV[1] then redis.call('DEL', KEYS[1]) end";
const REPLY_BYTES_MAX: usize = 1 << 16;

/// The keys that this node may have written, with their values. It outlives a connection.
#[derive(Default)]
pub(crate) struct SessionKeys(HashMap<String, String>);

impl SessionKeys {
    /// Returns only after a failure.
    pub(crate) async fn write(
        &mut self,
        server: &Server,
        name: &str,
        source: &Source,
        progress: &Progress,
    ) -> Result<Infallible, CallFailure> {
        let (mut connection, mut renewed) = (server.redis().await?, None::<Instant>);
        loop {
            let begun = Instant::now();
            let active = source
                .sessions()
                .into_iter()
                .filter(|(_, row)| row.get("state").is_some_and(|state| state == "active"));
            let active: HashMap<_, _> = active
                .map(|(id, row)| (format!("{name}:session:{id}"), row.to_string()))
                .collect();
            let is_due = renewed.is_none_or(|at| at.elapsed() >= RENEW_EVERY);
            let ended = self.0.iter().filter(|(key, _)| !active.contains_key(*key));
            // First, because a server that is full still deletes.
            let mut commands: Vec<_> = ended
                .map(|(key, value)| vec!["EVAL", DELETE_OWN, "1", key, value])
                .collect();
            let changed = active
                .iter()
                .filter(|(key, value)| is_due || self.0.get(*key) != Some(value));
            commands.extend(changed.map(|(key, value)| vec!["SET", key, value, "EX", LIFETIME_S]));
            if is_due {
                commands.push(vec!["PING"]);
                renewed = Some(begun);
            }
            for command in &commands {
                connection.queue(
                    &command
                        .iter()
                        .map(|word| word.as_bytes())
                        .collect::<Vec<_>>(),
                );
            }
            for _ in 0..commands.len() {
                in_time(connection.reply(REPLY_BYTES_MAX)).await?;
            }
            self.0 = active;
            progress.note(Some(begun));
            sleep(ROUND).await;
        }
    }
}
