//! The transaction of an agent's call.
//!
//! ```text
//! 1  BEGIN, the timeouts, the statements, and a question: has this transaction written, and has this call a stored result?
//! 2  only after a write: INSERT the result under the call's key, COMMIT, DISCARD ALL
//!    otherwise, without waiting: COMMIT, DISCARD ALL
//! ```
//!
//! A repeated call runs its statements again, finds the stored result, and rolls back. If the first one is still in progress, the
//! primary key lets only one of them commit. So a read takes one round trip, and a write two.

use caxton_egress::{CallFailure, FailureKind};

use super::{
    connection::{Connection, Rows},
    statement::Statement,
    values::results_json,
};
use crate::{
    database::Once,
    outcome::{Error, Refusal},
    settings::Settings,
};

const VERSION_MIN: u32 = 140_000;
const OWN_BYTES_MAX: usize = 1 << 20;
const FIND_TABLE: &str = "SELECT current_setting('server_version_num'), (SELECT relnamespace::regnamespace || '.caxton_calls' \
    FROM pg_class WHERE oid = to_regclass('caxton_calls') AND has_table_privilege(oid, 'SELECT')), \
    to_regproc('pg_catalog.pg_current_xact_id_if_assigned')::oid";
const CREATE_TABLE: [&str; 2] = [
    "CREATE TABLE caxton_calls (key uuid PRIMARY KEY, result text NOT NULL, expires_at timestamptz NOT NULL)",
    "CREATE INDEX ON caxton_calls (expires_at)",
];
/// SECURITY: ends each call, with its settings, temporary tables, advisory locks and cursors.
const RESET: &str = "DISCARD ALL";
/// Precedes each use of the table of results, to which a role that a statement has taken has no access.
const OWN_ROLE: &str = "RESET ROLE";
/// One in so many writes of a connection deletes expired results, up to four times as many.
const PURGE_EVERY: u32 = 64;
/// The code of a result with another number of rows than `expect_rows`.
const UNEXPECTED_ROWS: &str = "unexpected-rows";

pub(crate) struct Session {
    pub(crate) connection: Connection,
    /// The table of results with its schema, because a statement can change `search_path`. The error is the reason if it is missing.
    table: Result<String, String>,
    writes: u32,
    /// The id of the function that returns null unless the transaction has written.
    has_written: u32,
}

fn is_refused<T>(result: Result<T, Error>) -> Result<Result<T, Refusal>, Error> {
    match result {
        Ok(value) => Ok(Ok(value)),
        Err(Error::Refused(refusal)) => Ok(Err(refusal)),
        Err(error) => Err(error),
    }
}

impl Session {
    pub(crate) async fn begin(
        connection: Connection,
        settings: &Settings,
    ) -> Result<Self, CallFailure> {
        let mut session = Self {
            connection,
            table: Err(String::new()),
            writes: 0,
            has_written: 0,
        };
        session.find_table().await.map_err(Error::of_login)?;
        if session.table.is_err() && !settings.read_only {
            for sql in CREATE_TABLE {
                session.connection.queue(sql, &[]);
            }
            let created = is_refused(session.connection.results(OWN_BYTES_MAX).await)
                .map_err(Error::of_login)?;
            session.table = Err(created
                .err()
                .map(|refusal| refusal.message)
                .unwrap_or_default());
            // Also after a refusal: another connection may have been faster.
            session.find_table().await.map_err(Error::of_login)?;
        }
        Ok(session)
    }

    async fn one(
        &mut self,
        sql: &str,
        parameters: &[Option<&str>],
        bytes_max: usize,
    ) -> Result<Rows, Error> {
        self.connection.queue(sql, parameters);
        self.connection
            .results(bytes_max)
            .await?
            .pop()
            .ok_or_else(Error::malformed)
    }

    async fn find_table(&mut self) -> Result<(), Error> {
        let found = self.one(FIND_TABLE, &[], OWN_BYTES_MAX).await?;
        if found.text(0).and_then(|version| version.parse().ok()) < Some(VERSION_MIN) {
            return Err(FailureKind::Invalid
                .because("the server is older than PostgreSQL 14")
                .into());
        }
        let function = found.text(2).and_then(|id| id.parse().ok());
        self.has_written = function.ok_or_else(Error::malformed)?;
        if let Some(table) = found.text(1) {
            self.table = Ok(table.to_owned());
        }
        Ok(())
    }

    /// Why this session cannot write.
    pub(crate) fn obstacle(&self) -> Option<String> {
        let reason = self.table.as_ref().err()?;
        Some(format!(
            "writes are refused until the user can create or use the table of their results ({reason}): {}; GRANT SELECT, INSERT, DELETE ON caxton_calls TO the user",
            CREATE_TABLE.join("; ")
        ))
    }

    pub(crate) async fn parameter_types(&mut self, sql: &str) -> Result<Vec<String>, Error> {
        self.connection.queue_description(sql);
        let described = self
            .connection
            .results(OWN_BYTES_MAX)
            .await?
            .pop()
            .ok_or_else(Error::malformed)?;
        let ids: Vec<_> = described
            .parameter_types
            .iter()
            .map(u32::to_string)
            .collect();
        let sql = "SELECT format_type(id, NULL) FROM unnest($1::oid[]) WITH ORDINALITY AS one (id, place) ORDER BY place";
        let names = self
            .one(
                sql,
                &[Some(&format!("{{{}}}", ids.join(",")))],
                OWN_BYTES_MAX,
            )
            .await?;
        let names = names.iter().filter_map(|mut row| row.next()?);
        Ok(names
            .map(|name| String::from_utf8_lossy(name).chars().take(128).collect())
            .collect())
    }

    /// Runs the statements as one transaction, and returns their results as JSON.
    pub(crate) async fn run(
        &mut self,
        settings: &Settings,
        statements: &[Statement],
        once: Once<'_>,
        bytes_max: usize,
    ) -> Result<String, Error> {
        let table = self.table.clone().ok().filter(|_| !settings.read_only);
        let outcome = match is_refused(
            self.transaction(settings, statements, table.as_deref(), once, bytes_max)
                .await,
        )? {
            Ok(results) => Ok(results),
            Err(refusal) => {
                self.end("ROLLBACK");
                // The earlier write of this call may be the cause, as of a duplicate key. Or only the reset was refused.
                let stored = match &table {
                    Some(table) => {
                        let sql = format!("SELECT result FROM {table} WHERE key = $1");
                        self.one(&sql, &[Some(once.key)], bytes_max)
                            .await
                            .map_err(unknown_outcome)?
                            .text(0)
                            .map(str::to_owned)
                    }
                    None => None,
                };
                self.end(RESET);
                stored.ok_or(Error::Refused(refusal))
            }
        };
        // The outcome stands if this fails, and the next call finds the connection broken.
        let _broken = self.connection.wire.send().await;
        outcome
    }

    fn end(&mut self, sql: &str) {
        self.connection.queue(sql, &[]);
        self.connection.end_unread();
    }

    fn end_without_write(&mut self, verb: &str) {
        self.connection.queue(verb, &[]);
        self.end(RESET);
    }

    /// After a refusal the transaction may still be open, and the connection is not reset.
    async fn transaction(
        &mut self,
        settings: &Settings,
        statements: &[Statement],
        table: Option<&str>,
        once: Once<'_>,
        bytes_max: usize,
    ) -> Result<String, Error> {
        let connection = &mut self.connection;
        connection.queue(
            if settings.read_only {
                "BEGIN READ ONLY"
            } else {
                "BEGIN"
            },
            &[],
        );
        connection.queue(
            &format!("SET LOCAL statement_timeout = {}", settings.timeout_ms),
            &[],
        );
        if !settings.read_only {
            // Releases its locks if this node stalls before the commit.
            connection.queue(
                &format!(
                    "SET LOCAL idle_in_transaction_session_timeout = {}",
                    settings.timeout_ms.max(1_000)
                ),
                &[],
            );
        }
        let rows_max = u32::try_from(settings.rows_max + 1).unwrap_or(u32::MAX);
        for statement in statements {
            let parameters: Vec<_> = statement.parameters.iter().map(Option::as_deref).collect();
            connection.queue_bounded(&statement.sql, &parameters, rows_max);
        }
        // With `BEGIN` and the timeouts.
        let first = 2 + usize::from(!settings.read_only);
        let end = first + statements.len();
        let all = if let Some(table) = table.filter(|_| !once.is_first) {
            let question = format!(
                "SELECT pg_catalog.pg_current_xact_id_if_assigned(), (SELECT result FROM {table} WHERE key = $1)"
            );
            connection.queue(OWN_ROLE, &[]);
            connection.queue(&question, &[Some(once.key)]);
            connection.results(bytes_max).await?
        } else {
            (connection.results_with_call(end, self.has_written, bytes_max)).await?
        };
        let (state, all) = all.split_last().ok_or_else(Error::malformed)?;
        let results = all.get(first..end).ok_or_else(Error::malformed)?;
        if let Some(stored) = state.text(1) {
            self.end_without_write("ROLLBACK");
            return Ok(stored.to_owned());
        }
        check_rows(statements, results, settings.rows_max)?;
        let json = results_json(results, bytes_max)?;
        match (state.text(0), table) {
            (None, _) if settings.read_only => self.end_without_write("ROLLBACK"),
            (None, _) => self.end_without_write("COMMIT"),
            (Some(_), Some(table)) => self.commit(table, &json, once).await?,
            // SECURITY: a statement can lift `READ ONLY`, but nothing is committed.
            (Some(_), None) if settings.read_only => {
                return Err(Error::Refused(Refusal::new(
                    "25006",
                    "the database is read-only for agents",
                )));
            }
            // The connection is dropped, so that the next one looks for the table again.
            (Some(_), None) => {
                return Err(FailureKind::Denied
                    .because(self.obstacle().unwrap_or_default())
                    .into());
            }
        }
        Ok(json)
    }

    async fn commit(&mut self, table: &str, json: &str, once: Once<'_>) -> Result<(), Error> {
        let insert =
            format!("INSERT INTO {table} VALUES ($1, $2, now() + $3 * interval '1 second')");
        self.connection.queue(OWN_ROLE, &[]);
        self.connection.queue(
            &insert,
            &[
                Some(once.key),
                Some(json),
                Some(&once.kept_for.as_secs().to_string()),
            ],
        );
        self.connection.queue("COMMIT", &[]);
        self.connection.queue(RESET, &[]);
        self.connection.results(OWN_BYTES_MAX).await?;
        if self.writes.is_multiple_of(PURGE_EVERY) {
            let expired = format!(
                "SELECT key FROM {table} WHERE expires_at < now() LIMIT {}",
                4 * PURGE_EVERY
            );
            // A refusal only leaves them to the next time.
            self.end(&format!(
                "DO $$ BEGIN SET LOCAL lock_timeout = 100; DELETE FROM {table} WHERE key = ANY (ARRAY ({expired})); EXCEPTION WHEN OTHERS THEN END $$"
            ));
        }
        self.writes = self.writes.wrapping_add(1);
        Ok(())
    }
}

/// A refusal would tell the program that nothing was written.
fn unknown_outcome(error: Error) -> Error {
    match error {
        Error::Refused(Refusal { message, .. }) => Error::Broken(message),
        other => other,
    }
}

fn check_rows(statements: &[Statement], results: &[Rows], rows_max: u64) -> Result<(), Error> {
    for (number, (statement, result)) in (1..).zip(statements.iter().zip(results)) {
        if result.rows.len() as u64 > rows_max {
            let reason = format!(
                "the result has more than {rows_max} rows, which is the database's limit; nothing was written"
            );
            return Err(FailureKind::TooLarge.because(reason).into());
        }
        if let Some(expected) = statement
            .expected_rows
            .filter(|expected| *expected != result.count)
        {
            let message = format!(
                "the number of rows of statement {number} is {}, not {expected}",
                result.count
            );
            return Err(Error::Refused(Refusal::new(UNEXPECTED_ROWS, &message)));
        }
    }
    Ok(())
}
