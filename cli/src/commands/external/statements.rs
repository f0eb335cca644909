//! The file of a database's named statements. Pure.
//!
//! ```sql
//! -- name: open-orders(customer)
//! -- The open orders of a customer.
//! SELECT id, total FROM orders WHERE customer = $1;
//! ```

use std::collections::BTreeMap;

use caxton_api::types::NamedStatement;

/// The name and the parameters behind `-- name:`, if the line starts a statement.
fn heading(line: &str) -> Option<(&str, Option<&str>)> {
    let (word, rest) = line.trim().strip_prefix("--")?.split_once(':')?;
    let (name, parameters) = rest.split_once('(').unwrap_or((rest, ")"));
    word.trim()
        .eq_ignore_ascii_case("name")
        .then(|| (name.trim(), parameters.strip_suffix(')')))
}

/// The node checks the names and the statements.
pub(super) fn parse(text: &str) -> Result<BTreeMap<String, NamedStatement>, String> {
    const HEADING: &str = "`-- name: NAME(PARAMETER, …)`";
    let mut all: Vec<(String, NamedStatement)> = Vec::new();
    for (number, line) in (1..).zip(text.lines()) {
        let comment = line
            .trim()
            .strip_prefix("--")
            .or_else(|| line.trim().is_empty().then_some(""));
        match (heading(line), all.last_mut(), comment) {
            (Some((_, None)), ..) => return Err(format!("line {number}: expected {HEADING}")),
            (Some((name, Some(parameters))), ..) => {
                if all.iter().any(|(known, _)| known == name) {
                    return Err(format!(
                        "line {number}: an earlier statement has the same name"
                    ));
                }
                let parameters = parameters
                    .split(',')
                    .map(str::trim)
                    .filter(|name| !name.is_empty());
                all.push((
                    name.to_owned(),
                    NamedStatement {
                        parameters: parameters.map(str::to_owned).collect(),
                        ..NamedStatement::default()
                    },
                ));
            }
            (None, None, Some(_)) => {}
            (None, None, None) => {
                return Err(format!(
                    "line {number}: a statement needs a line {HEADING} before it"
                ));
            }
            (None, Some((_, statement)), Some(comment)) if statement.sql.is_empty() => {
                statement.description = format!("{} {}", statement.description, comment.trim())
                    .trim()
                    .to_owned();
            }
            (None, Some((_, statement)), _) => statement.sql.extend([line, "\n"]),
        }
    }
    for (_, statement) in &mut all {
        statement.sql.truncate(statement.sql.trim_end().len());
    }
    Ok(all.into_iter().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statements_have_their_names_parameters_and_descriptions() {
        let text = "-- Of the shop.\r\n\r\n--Name: open( who ,since )\r\n-- Open\r\n-- orders.\r\nSELECT $1, -- first\r\n-- second\r\n$2;\r\n\r\n-- name: all\nTABLE t";
        let expected = serde_json::json!({
            "open": {"description": "Open orders.", "sql": "SELECT $1, -- first\n-- second\n$2;", "parameters": ["who", "since"]},
            "all": {"description": "", "sql": "TABLE t", "parameters": []},
        });
        assert_eq!(serde_json::json!(parse(text).unwrap()), expected);
        for (text, line) in [
            ("SELECT 1", 1),
            ("\n-- name: a(b", 2),
            ("-- name: a\nTABLE t\n-- name: a()", 3),
        ] {
            assert!(
                parse(text)
                    .unwrap_err()
                    .starts_with(&format!("line {line}: ")),
                "{text}"
            );
        }
    }
}
