//! Keeps the tables equal to this node's part of the state.
//!
//! A writer knows the digest of each row in its scopes, and writes only the differences. It reads these digests from the server when
//! it takes a scope over, and again from time to time. That also repairs what a former writer has committed late, and deleted rows.

use std::{
    collections::{BTreeMap, HashMap},
    convert::Infallible,
    sync::Arc,
    time::Duration,
};

use caxton_databases::postgres::Connection;
use caxton_egress::{CallFailure, FailureKind};
use serde_json::{Value, json};
use tokio::{
    task::spawn_blocking,
    time::{Instant, sleep},
};

use crate::{
    schema::{RESULT_BYTES_MAX, Table, connect, replace_nul},
    server::{Server, in_time},
    service::{Progress, ROUND},
    source::{Source, digest},
};

/// How long the digests of the server are relied on.
const COMPARE_EVERY: Duration = Duration::from_secs(60);
/// How often a node notes that it writes, and the leader removes the rows that no node writes.
const UPKEEP_EVERY: Duration = Duration::from_secs(5);
/// The sessions of a node that has not written for so long are removed.
const SILENCE_MAX: Duration = Duration::from_secs(30);
/// A pause is at least so many times as long as reading the state took, which bounds the share of a core.
const PAUSE_FACTOR: u32 = 4;
/// Rows of one statement.
const BATCH: usize = 500;

type Key = (Table, String);
/// By the ids of the rows. The server stores them as signed numbers.
type Digests = HashMap<String, i64>;

/// What the server has of one table in one scope.
struct Known {
    digests: Digests,
    /// Of the rows that it has.
    stamp: Option<u64>,
    compared: Instant,
}

/// The present rows of one table in one scope; `None` if they are unchanged or cannot be read.
type Snapshot = (Key, Option<u64>, Option<BTreeMap<String, (i64, Value)>>);

fn snapshots(source: &Arc<Source>, stamps: &HashMap<Key, u64>) -> Vec<Snapshot> {
    let with_digest = |(id, mut row): (String, Value)| {
        replace_nul(&mut row);
        (id, (digest(&row).cast_signed(), row))
    };
    let parts = source.parts().into_iter().map(|part| {
        let key = (part.table, part.scope);
        let is_unchanged = part.stamp.is_some() && part.stamp.as_ref() == stamps.get(&key);
        let rows = if is_unchanged { None } else { (part.read)() };
        (
            key,
            part.stamp,
            rows.map(|rows| rows.into_iter().map(with_digest).collect()),
        )
    });
    parts.collect()
}

struct Writer<'a> {
    connection: Connection,
    schema: &'a str,
}

impl Writer<'_> {
    async fn run(
        &mut self,
        sql: &str,
        parameters: &[Option<&str>],
    ) -> Result<Vec<caxton_databases::postgres::Rows>, CallFailure> {
        self.connection.queue(sql, parameters);
        in_time(self.connection.results(RESULT_BYTES_MAX)).await
    }

    async fn known(&mut self, (table, scope): &Key) -> Result<Known, CallFailure> {
        let sql = format!(
            r#"SELECT id, digest FROM "{}".{} WHERE scope = $1"#,
            self.schema,
            table.name()
        );
        let found = self.run(&sql, &[Some(scope)]).await?;
        let digests = found.iter().flat_map(|rows| rows.iter()).filter_map(|row| {
            let mut texts = row.map(|value| str::from_utf8(value?).ok());
            Some((texts.next()??.to_owned(), texts.next()??.parse().ok()?))
        });
        Ok(Known {
            digests: digests.collect(),
            stamp: None,
            compared: Instant::now(),
        })
    }

    async fn update(
        &mut self,
        (table, scope): &Key,
        before: &Digests,
        rows: BTreeMap<String, (i64, Value)>,
    ) -> Result<Digests, CallFailure> {
        let digests: Digests = rows
            .iter()
            .map(|(id, (digest, _))| (id.clone(), *digest))
            .collect();
        let changed = rows
            .into_iter()
            .filter(|(id, (digest, _))| before.get(id) != Some(digest));
        let changed = changed.map(|(id, (digest, mut row))| {
            if let Some(columns) = row.as_object_mut() {
                columns.extend(
                    [
                        ("id", json!(id)),
                        ("scope", json!(scope)),
                        ("digest", json!(digest)),
                    ]
                    .map(|(name, value)| (name.to_owned(), value)),
                );
            }
            row
        });
        for batch in changed.collect::<Vec<_>>().chunks(BATCH) {
            self.run(
                &table.upsert(self.schema),
                &[Some(&json!(batch).to_string())],
            )
            .await?;
        }
        let gone: Vec<_> = before
            .keys()
            .filter(|id| !digests.contains_key(*id))
            .collect();
        for batch in gone.chunks(BATCH) {
            // A row that has moved to another scope stays.
            let sql = format!(
                r#"DELETE FROM "{}".{} WHERE scope = $1 AND id IN (SELECT jsonb_array_elements_text($2))"#,
                self.schema,
                table.name()
            );
            self.run(&sql, &[Some(scope), Some(&json!(batch).to_string())])
                .await?;
        }
        Ok(digests)
    }

    async fn keep_up(&mut self, source: &Source) -> Result<(), CallFailure> {
        let schema = self.schema;
        let seen = format!(
            r#"INSERT INTO "{schema}".writers VALUES ($1, now()) ON CONFLICT (node) DO UPDATE SET seen_at = now()"#
        );
        self.run(&seen, &[Some(source.control.name())]).await?;
        if !source.is_leader() {
            return Ok(());
        }
        let scopes = json!(source.scopes()).to_string();
        for (table, scope) in [
            ("agents", "scope"),
            ("dead_letters", "scope"),
            ("writers", "'node ' || node"),
        ] {
            self.run(
                &format!(r#"DELETE FROM "{schema}".{table} WHERE NOT $1::jsonb ? ({scope})"#),
                &[Some(&scopes)],
            )
            .await?;
        }
        let writing = format!(
            r#"SELECT node FROM "{schema}".writers WHERE seen_at > now() - interval '{} s'"#,
            SILENCE_MAX.as_secs()
        );
        self.run(
            &format!(r#"DELETE FROM "{schema}".sessions WHERE node NOT IN ({writing})"#),
            &[],
        )
        .await
        .map(drop)
    }
}

/// Returns only after a failure.
pub(crate) async fn write(
    server: &Server,
    schema: &str,
    source: &Arc<Source>,
    progress: &Progress,
) -> Result<Infallible, CallFailure> {
    let mut writer = Writer {
        connection: connect(server, schema).await?,
        schema,
    };
    let (mut known, mut kept_up) = (HashMap::<Key, Known>::new(), None::<Instant>);
    loop {
        if kept_up.is_none_or(|at| at.elapsed() >= UPKEEP_EVERY) {
            // This node was stalled, and the leader may have removed its sessions.
            if kept_up.is_some_and(|at| at.elapsed() >= SILENCE_MAX / 2) {
                known.clear();
            }
            writer.keep_up(source).await?;
            kept_up = Some(Instant::now());
        }
        known.retain(|_, one| one.compared.elapsed() < COMPARE_EVERY);
        let stamps = known
            .iter()
            .filter_map(|(key, one)| Some((key.clone(), one.stamp?)))
            .collect();
        let (begun, reader) = (Instant::now(), Arc::clone(source));
        let read = spawn_blocking(move || snapshots(&reader, &stamps)).await;
        let (read, took) = (
            read.map_err(|error| FailureKind::Failed.because(error.to_string()))?,
            begun.elapsed(),
        );
        // The scopes that this node no longer writes are forgotten.
        let mut before = std::mem::take(&mut known);
        for (key, stamp, rows) in read {
            let mut one = match before.remove(&key) {
                Some(one) => one,
                None => writer.known(&key).await?,
            };
            if let Some(rows) = rows {
                (one.digests, one.stamp) = (writer.update(&key, &one.digests, rows).await?, stamp);
            }
            known.insert(key, one);
        }
        progress.note(Some(begun));
        sleep(ROUND.max(took * PAUSE_FACTOR)).await;
    }
}
