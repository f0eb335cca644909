//! The transaction of an agent's call.
//!
//! ```text
//! 1  BEGIN, the settings, the statements, and a question: has this transaction written, and has this call a stored result?
//! 2  after a write INSERT the result under the call's key; then COMMIT, DISCARD ALL
//! ```
//!
//! A repeated call runs its statements again, finds the stored result, and rolls back. If the first one is still in progress, the
//! primary key lets only one of them commit.
//!
//! INVARIANT: behind a pooler each transaction may have another connection to the server. So none depends on an earlier one, and its
//! reset is in the batch that ends it.

use caxton_egress::{CallFailure, FailureKind};

use super::{
    connection::{Connection, Rows},
    lists::ListForms,
    statement::Statement,
    stored::ResultKeys,
    values::{ListForm, Parameter, results_json},
};
use crate::{
    database::Once,
    outcome::{Error, READ_ONLY, Refusal},
    settings::Settings,
};

const VERSION_MIN: u32 = 140_000;
const OWN_BYTES_MAX: usize = 1 << 20;
const FIND_TABLE: &str = "SELECT current_setting('server_version_num'), (SELECT relnamespace::regnamespace || '.caxton_calls' \
    FROM pg_class WHERE oid = to_regclass('caxton_calls') AND has_table_privilege(oid, 'SELECT')), \
    EXISTS (SELECT FROM pg_catalog.pg_foreign_table)";
/// How values are read and printed, whatever the server's defaults are. `ISO` keeps its order of day and month for input.
const FORMATS: [&str; 5] = [
    "SET LOCAL client_encoding = 'UTF8'",
    "SET LOCAL TimeZone = 'UTC'",
    "SET LOCAL DateStyle = 'ISO'",
    "SET LOCAL extra_float_digits = 3",
    "SET LOCAL bytea_output = 'hex'",
];
/// A write to a foreign table gives the local transaction no id, only this lock. Reading all locks is slow, so it is asked only where needed.
const OR_FOREIGN_WRITE: &str = " OR EXISTS (SELECT FROM pg_catalog.pg_locks JOIN pg_catalog.pg_foreign_table ON ftrelid = relation \
    WHERE pid = pg_catalog.pg_backend_pid() AND mode IN ('RowExclusiveLock', 'AccessExclusiveLock'))";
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
/// The SQLSTATE for a list where none is taken.
const DATATYPE_MISMATCH: &str = "42804";

pub(crate) struct Session {
    pub(crate) connection: Connection,
    /// The table of results with its schema, because a statement can change `search_path`. The error is the reason if it is missing.
    table: Result<String, String>,
    writes: u32,
    has_foreign_tables: bool,
    lists: ListForms,
}

/// Two columns with the stored result of a call: the encrypted one for the row `$1`, and the plain one that 0.2 has stored under the call's key, `$2`.
fn lookup(table: &str) -> String {
    format!(
        "(SELECT result FROM {table} WHERE key = $1), (SELECT result FROM {table} WHERE key = $2)"
    )
}

/// The result in the second and third column of a row, which are those of [`lookup`].
fn stored_in(row: &Rows, keys: &ResultKeys) -> Result<Option<String>, Error> {
    let sealed = row.text(1).map(|stored| keys.open(stored)).transpose()?;
    Ok(sealed.or_else(|| row.text(2).map(str::to_owned)))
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
            has_foreign_tables: false,
            lists: ListForms::default(),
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
        self.has_foreign_tables = found.text(2) == Some("t");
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
        let made = self.transaction(settings, statements, table.as_deref(), once, bytes_max);
        let outcome = match (is_refused(made.await)?, &table) {
            (Ok(results), _) => Ok(results),
            (Err(refusal), None) => {
                self.roll_back();
                Err(Error::Refused(refusal))
            }
            // The earlier write of this call may be the cause, as of a duplicate key. Or only the reset was refused.
            (Err(refusal), Some(table)) => {
                let keys = ResultKeys::of(once.key);
                for sql in [
                    "ROLLBACK",
                    RESET,
                    "SELECT set_config('client_encoding', 'UTF8', true)",
                ] {
                    self.connection.queue(sql, &[]);
                }
                let sql = format!("SELECT NULL, {}", lookup(table));
                let parameters = [Some(&*keys.row), Some(once.key)];
                let found = self.one(&sql, &parameters, bytes_max).await;
                stored_in(&found.map_err(unknown_outcome)?, &keys)?.ok_or(Error::Refused(refusal))
            }
        };
        // The outcome stands if this fails, and the next call finds the connection broken.
        let _broken = self.connection.wire.send().await;
        outcome
    }

    /// Does not wait for the server.
    fn roll_back(&mut self) {
        self.connection.queue("ROLLBACK", &[]);
        self.connection.queue(RESET, &[]);
        self.connection.end_unread();
    }

    /// Returns the number of these statements.
    fn queue_begin(&mut self, settings: &Settings) -> usize {
        let (begin, idle_ms) = if settings.read_only {
            ("BEGIN READ ONLY", 0)
        } else {
            ("BEGIN", settings.timeout_ms.max(1_000))
        };
        let timeouts = [
            format!("SET LOCAL statement_timeout = {}", settings.timeout_ms),
            // Releases its locks if this node stalls before the commit.
            format!("SET LOCAL idle_in_transaction_session_timeout = {idle_ms}"),
        ];
        let timeouts = timeouts
            .iter()
            .take(1 + usize::from(idle_ms > 0))
            .map(String::as_str);
        let all = [begin].into_iter().chain(FORMATS).chain(timeouts);
        all.map(|sql| self.connection.queue(sql, &[])).count()
    }

    /// Queues the statements. Returns the results of what had to run meanwhile.
    async fn queue_statements(
        &mut self,
        statements: &[Statement],
        rows_max: u64,
        bytes_max: usize,
    ) -> Result<Vec<Rows>, Error> {
        let rows_max = u32::try_from(rows_max + 1).unwrap_or(u32::MAX);
        let (mut results, mut forms, mut described) = (Vec::new(), Vec::new(), None);
        for (number, statement) in (1..).zip(statements) {
            let lists = Vec::from_iter(statement.parameters.iter().map(Parameter::is_list));
            // Many rows are inserted by the same statement, one after the other.
            if lists.contains(&true) && described.as_ref() != Some(&(&statement.sql, lists.clone()))
            {
                let found = self
                    .lists
                    .of(&mut self.connection, statement, &mut results, bytes_max);
                forms = found.await?;
            }
            described = Some((&statement.sql, lists));
            let forms = forms
                .iter()
                .copied()
                .chain(std::iter::repeat(ListForm::None));
            let texts = statement
                .parameters
                .iter()
                .zip(forms)
                .map(|(value, form)| value.text(form));
            let parameters = texts.collect::<Result<Vec<_>, _>>().map_err(|reason| {
                Error::Refused(Refusal::new(
                    DATATYPE_MISMATCH,
                    &format!("statement {number}: {reason}"),
                ))
            })?;
            self.connection
                .queue_bounded(&statement.sql, &parameters, rows_max);
        }
        Ok(results)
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
        let (first, keys) = (self.queue_begin(settings), ResultKeys::of(once.key));
        let mut all = self
            .queue_statements(statements, settings.rows_max, bytes_max)
            .await?;
        let foreign = if self.has_foreign_tables {
            OR_FOREIGN_WRITE
        } else {
            ""
        };
        let question =
            format!("SELECT pg_catalog.pg_current_xact_id_if_assigned() IS NOT NULL{foreign}");
        if let Some(table) = table.filter(|_| !once.is_first) {
            self.connection.queue(OWN_ROLE, &[]);
            let question = format!("{question}, {}", lookup(table));
            self.connection
                .queue(&question, &[Some(&keys.row), Some(once.key)]);
        } else {
            self.connection.queue(&question, &[]);
        }
        all.extend(self.connection.results(bytes_max).await?);
        let (state, all) = all.split_last().ok_or_else(Error::malformed)?;
        let results = all
            .get(first..first + statements.len())
            .ok_or_else(Error::malformed)?;
        if let Some(stored) = stored_in(state, &keys)? {
            self.roll_back();
            return Ok(stored);
        }
        check_rows(statements, results, settings.rows_max)?;
        let json = results_json(results, bytes_max)?;
        let has_written =
            state.text(0) != Some("f") || results.iter().any(|result| result.is_change);
        match (has_written, table) {
            (false, _) if settings.read_only => self.roll_back(),
            // This commit can fail too, such as that of a `NOTIFY` or of a serializable read.
            (false, _) => self.commit().await?,
            (true, Some(table)) => self.commit_with(table, &keys, &json, once).await?,
            // SECURITY: a statement can lift `READ ONLY`, but nothing is committed.
            (true, None) if settings.read_only => {
                return Err(Error::Refused(Refusal::new(
                    READ_ONLY,
                    "the database is read-only for agents",
                )));
            }
            // The connection is dropped, so that the next one looks for the table again.
            (true, None) => {
                return Err(FailureKind::Denied
                    .because(self.obstacle().unwrap_or_default())
                    .into());
            }
        }
        Ok(json)
    }

    async fn commit(&mut self) -> Result<(), Error> {
        self.connection.queue("COMMIT", &[]);
        self.connection.queue(RESET, &[]);
        self.connection.results(OWN_BYTES_MAX).await.map(drop)
    }

    /// Commits a write together with its result.
    async fn commit_with(
        &mut self,
        table: &str,
        keys: &ResultKeys,
        json: &str,
        once: Once<'_>,
    ) -> Result<(), Error> {
        let insert =
            format!("INSERT INTO {table} VALUES ($1, $2, now() + $3 * interval '1 second')");
        let sealed = keys.seal(json)?;
        self.connection.queue(OWN_ROLE, &[]);
        self.connection.queue(
            &insert,
            &[
                Some(&keys.row),
                Some(&sealed),
                Some(&once.kept_for.as_secs().to_string()),
            ],
        );
        // After a failed `COMMIT` a pooler would take the connection back before its reset.
        self.connection.queue("SET CONSTRAINTS ALL IMMEDIATE", &[]);
        self.commit().await?;
        if self.writes.is_multiple_of(PURGE_EVERY) {
            let expired = format!(
                "SELECT key FROM {table} WHERE expires_at < now() LIMIT {}",
                4 * PURGE_EVERY
            );
            // A refusal only leaves them to the next time.
            self.connection.queue(&format!(
                "DO $$ BEGIN SET LOCAL lock_timeout = 100; DELETE FROM {table} WHERE key = ANY (ARRAY ({expired})); EXCEPTION WHEN OTHERS THEN END $$"
            ), &[]);
            self.connection.end_unread();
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
