//! Which statements an agent may send. Pure.
//!
//! This keeps a call one transaction. It is no access control: the privileges of the database's user are.

use super::values::Parameter;

/// The protocol counts them in 16 bits.
pub(crate) const PARAMETERS_MAX: usize = u16::MAX as usize;
/// The first words of the statements that end or nest a transaction. `PREPARE TRANSACTION` is one of them.
const OF_TRANSACTIONS: [&str; 9] = [
    "ABORT",
    "BEGIN",
    "COMMIT",
    "END",
    "PREPARE",
    "RELEASE",
    "ROLLBACK",
    "SAVEPOINT",
    "START",
];

#[derive(Debug)]
pub(crate) struct Statement {
    pub(crate) sql: String,
    pub(crate) parameters: Vec<Parameter>,
    /// The transaction is rolled back unless it returns or changes so many rows.
    pub(crate) expected_rows: Option<u64>,
}

/// The text behind a comment that has begun. Such comments nest.
fn behind_comment(mut rest: &[u8]) -> &[u8] {
    let mut depth = 1_usize;
    while depth > 0 {
        (depth, rest) = match rest {
            [b'*', b'/', rest @ ..] => (depth - 1, rest),
            [b'/', b'*', rest @ ..] => (depth + 1, rest),
            [_, rest @ ..] => (depth, rest),
            [] => break,
        };
    }
    rest
}

/// The first word in upper case, as the server finds it behind comments, brackets and empty statements.
pub(crate) fn verb(sql: &str) -> String {
    let mut rest = sql.as_bytes();
    loop {
        rest = match rest {
            [b'-', b'-', line @ ..] => {
                let end = line.iter().position(|byte| b"\r\n".contains(byte));
                end.and_then(|end| line.get(end..)).unwrap_or_default()
            }
            [b'/', b'*', comment @ ..] => behind_comment(comment),
            [0..=b' ' | b';' | b'(', rest @ ..] => rest,
            _ => break,
        };
    }
    let letters = rest
        .iter()
        .take(16)
        .take_while(|byte| byte.is_ascii_alphabetic());
    letters
        .map(|byte| char::from(byte.to_ascii_uppercase()))
        .collect()
}

pub(crate) fn check_statement(sql: &str) -> Result<(), String> {
    match verb(sql).as_str() {
        _ if sql.contains('\0') => Err("a statement must not contain a NUL".to_owned()),
        "" => Err("a statement starts with a word such as `SELECT`".to_owned()),
        "COPY" => Err("`COPY` is not supported: use `INSERT` or `SELECT`".to_owned()),
        verb if OF_TRANSACTIONS.contains(&verb) => Err(format!(
            "`{verb}` is not permitted: each call is one transaction, which can have several statements"
        )),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn end_of_a_transaction_is_found_behind_anything_that_the_server_skips() {
        for sql in [
            "commit",
            " \t\u{b}\u{c};; CoMmIt and chain",
            "/* a /* select */ select */ rollback",
            "-- select\rend",
            "/*/ select */abort",
            "prepare transaction 'x'",
            "copy t from stdin",
            "/* open",
            "select '\0'",
            "",
        ] {
            assert!(check_statement(sql).is_err(), "{sql:?}");
        }
        for sql in [
            "select 'commit'",
            "-- commit\n(select 1)",
            "/* é */ with a as (select 1) table a;",
        ] {
            assert_eq!(check_statement(sql), Ok(()), "{sql:?}");
        }
    }
}
