//! The tables of the mirror. A later version may add columns, and must not change these.

use caxton_databases::postgres::Connection;
use caxton_egress::CallFailure;
use serde_json::Value;

use crate::server::{EXCHANGE_TIMEOUT, Server, in_time};

/// Of the results of one batch. The largest is the list of the rows in one scope.
pub(crate) const RESULT_BYTES_MAX: usize = 64 << 20;

/// A table with a row for each thing that exists now.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) enum Table {
    Agents,
    Devices,
    Sessions,
    Certificates,
    Policies,
    DeadLetters,
}

impl Table {
    pub(crate) const ALL: [Self; 6] = [
        Self::Agents,
        Self::Devices,
        Self::Sessions,
        Self::Certificates,
        Self::Policies,
        Self::DeadLetters,
    ];

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Agents => "agents",
            Self::Devices => "devices",
            Self::Sessions => "sessions",
            Self::Certificates => "certificates",
            Self::Policies => "policies",
            Self::DeadLetters => "dead_letters",
        }
    }

    /// Besides `id`, and the two of the mirror itself: `scope` says who writes a row, and `digest` whether it has changed.
    const fn columns(self) -> &'static str {
        match self {
            Self::Agents => {
                "tenant text, name text, state text, suspended text, version bigint, program text, owner text, rights text[], created_at timestamptz, deployed_at timestamptz"
            }
            Self::Devices => {
                "tenant text, name text, groups text[], key_fingerprint text, tunnel_address inet, enrolled_at timestamptz, expires_at timestamptz"
            }
            Self::Sessions => {
                "agent text, tenant text, node text, state text, address text, certificate_fingerprint text, posture jsonb, opened_at timestamptz"
            }
            Self::Certificates => {
                "subject text, is_ca boolean, is_revoked boolean, expires_at timestamptz"
            }
            Self::Policies => "version bigint, author text, text text, applied_at timestamptz",
            Self::DeadLetters => {
                "tenant text, sender text, receiver text, performative text, bytes bigint, attempts bigint, fault text, reason text, failed_at timestamptz"
            }
        }
    }

    /// Inserts or replaces the rows in the JSON array `$1`.
    pub(crate) fn upsert(self, schema: &str) -> String {
        let names = self
            .columns()
            .split(", ")
            .filter_map(|column| column.split(' ').next());
        let changes: Vec<_> = names
            .chain(["scope", "digest"])
            .map(|name| format!("{name} = excluded.{name}"))
            .collect();
        format!(
            "{} ON CONFLICT (id) DO UPDATE SET {}",
            insert(schema, self.name()),
            changes.join(", ")
        )
    }
}

/// Inserts the rows in the JSON array `$1`.
pub(crate) fn insert(schema: &str, table: &str) -> String {
    format!(
        r#"INSERT INTO "{schema}".{table} SELECT * FROM jsonb_populate_recordset(NULL::"{schema}".{table}, $1)"#
    )
}

/// PostgreSQL refuses a NUL in a text, so one row with it would stop the mirror for good.
pub(crate) fn replace_nul(value: &mut Value) {
    match value {
        Value::String(text) if text.contains('\0') => *text = text.replace('\0', "\u{fffd}"),
        Value::Array(items) => items.iter_mut().for_each(replace_nul),
        Value::Object(members) => members.values_mut().for_each(replace_nul),
        _ => {}
    }
}

fn definitions(schema: &str) -> Vec<String> {
    let create = |table: &str, columns: &str| {
        format!(r#"CREATE TABLE IF NOT EXISTS "{schema}".{table} ({columns})"#)
    };
    let index = |table: &str, column: &str| {
        format!(r#"CREATE INDEX IF NOT EXISTS {table}_{column} ON "{schema}".{table} ({column})"#)
    };
    let mut all = vec![
        create(
            "writers",
            "node text PRIMARY KEY, seen_at timestamptz NOT NULL",
        ),
        create(
            "audit_positions",
            "log text PRIMARY KEY, position bigint NOT NULL",
        ),
        create(
            "audit_events",
            "node text, sequence bigint, leaf text, at timestamptz, event_type text, severity text, actor text, action text, resource text, \
             result text, tenant text, event jsonb, PRIMARY KEY (node, sequence, leaf)",
        ),
        index("audit_events", "at"),
    ];
    for table in Table::ALL {
        all.push(create(
            table.name(),
            &format!(
                "id text PRIMARY KEY, {}, scope text NOT NULL, digest bigint NOT NULL",
                table.columns()
            ),
        ));
        all.push(index(table.name(), "scope"));
    }
    all
}

/// Connects, and creates the tables that are missing.
pub(crate) async fn connect(server: &Server, schema: &str) -> Result<Connection, CallFailure> {
    let mut connection = server.postgres().await?;
    let definitions = definitions(schema);
    let names: Vec<_> = Table::ALL
        .map(Table::name)
        .into_iter()
        .chain(["writers", "audit_positions", "audit_events"])
        .collect();
    // A statement that this node has given up must not hold locks, or take effect long after its repetition.
    connection.set_timeout(EXCHANGE_TIMEOUT);
    connection.queue(
        "SELECT count(to_regclass(quote_ident($1) || '.' || name)) = count(*) FROM unnest($2::text[]) AS name",
        &[Some(schema), Some(&format!("{{{}}}", names.join(",")))],
    );
    let found = in_time(connection.results(RESULT_BYTES_MAX)).await?;
    if found.last().and_then(|rows| rows.text(0)) != Some("t") {
        // `IF NOT EXISTS` fails if another node creates the same at that moment, and needs the privilege to create it in any case.
        connection.queue(
            "SELECT pg_advisory_xact_lock(hashtext($1))",
            &[Some(schema)],
        );
        connection.queue(&format!(r#"DO $$ BEGIN IF NOT EXISTS (SELECT FROM pg_namespace WHERE nspname = '{schema}') THEN CREATE SCHEMA "{schema}"; END IF; END $$"#), &[]);
        for definition in &definitions {
            connection.queue(definition, &[]);
        }
        in_time(connection.results(RESULT_BYTES_MAX)).await?;
    }
    Ok(connection)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    #[test]
    fn nul_is_replaced_at_any_depth() {
        let mut row = json!({"posture": {"os": ["a\0b", 1]}});
        super::replace_nul(&mut row);
        assert_eq!(row, json!({"posture": {"os": ["a\u{fffd}b", 1]}}));
    }
}
