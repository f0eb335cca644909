//! Values from and to JSON. The server parses and prints them as text, so every type works. Pure.

use std::{collections::BTreeSet, fmt::Write as _};

use serde::de::IgnoredAny;
use serde_json::{Value, value::RawValue};

use super::connection::Rows;
use crate::outcome::{Error, Refusal};

/// The dimensions of an array in PostgreSQL.
const DIMENSIONS_MAX: usize = 6;
/// JavaScript would round a larger integer.
const SAFE_INTEGER_MAX: u64 = (1 << 53) - 1;

/// A value for a statement.
#[derive(Debug)]
pub(crate) enum Parameter {
    /// `None` for null.
    Text(Option<String>),
    /// Only the type of its place decides between the two texts.
    List {
        json: String,
        /// Or why it is no array.
        array: Result<String, String>,
    },
}

/// How a type takes a list.
#[derive(Clone, Copy, Debug)]
pub(super) enum ListForm {
    Array,
    Json,
    None,
}

impl Parameter {
    /// A number keeps its digits, and an object stays JSON.
    pub(crate) fn parse(value: &RawValue) -> Result<Self, String> {
        let text = text_within(value, DIMENSIONS_MAX);
        if !value.get().starts_with('[') {
            return text.map(Self::Text);
        }
        Ok(Self::List {
            json: value.get().to_owned(),
            array: text.map(Option::unwrap_or_default),
        })
    }

    pub(super) const fn is_list(&self) -> bool {
        matches!(self, Self::List { .. })
    }

    /// The text for the server.
    pub(super) fn text(&self, form: ListForm) -> Result<Option<&str>, &str> {
        match (self, form) {
            (Self::Text(text), _) => Ok(text.as_deref()),
            (Self::List { json, .. }, ListForm::Json) => Ok(Some(json)),
            (Self::List { array, .. }, ListForm::Array) => {
                array.as_deref().map(Some).map_err(String::as_str)
            }
            (Self::List { .. }, ListForm::None) => Err(
                "only an array, `json` or `jsonb` takes a list: cast the parameter to one of them, or pass a text",
            ),
        }
    }
}

fn text_within(value: &RawValue, dimensions: usize) -> Result<Option<String>, String> {
    let (json, invalid) = (value.get(), |error| format!("invalid parameter: {error}"));
    Ok(Some(match json.bytes().next() {
        Some(b'n') => return Ok(None),
        Some(b'"') => serde_json::from_str(json).map_err(invalid)?,
        Some(b'[') => {
            let inner = dimensions
                .checked_sub(1)
                .ok_or_else(|| format!("an array has at most {DIMENSIONS_MAX} dimensions"))?;
            let element = |element: &RawValue| {
                Ok(match text_within(element, inner)? {
                    None => "NULL".to_owned(),
                    Some(array) if element.get().starts_with('[') => array,
                    Some(text) => {
                        format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
                    }
                })
            };
            let elements: Vec<&RawValue> = serde_json::from_str(json).map_err(invalid)?;
            format!(
                "{{{}}}",
                elements
                    .into_iter()
                    .map(element)
                    .collect::<Result<Vec<_>, String>>()?
                    .join(",")
            )
        }
        _ => json.to_owned(),
    }))
}

fn push_value(json: &mut String, type_id: u32, value: Option<&[u8]>) {
    let Some(text) = value.map(String::from_utf8_lossy) else {
        return json.push_str("null");
    };
    // SECURITY: only valid JSON is copied, whatever the server sends.
    let is_json = || serde_json::from_str::<IgnoredAny>(&text).is_ok();
    // The ids of the built-in types are fixed in `pg_type.dat`.
    let is_copied = match type_id {
        16 => return json.push_str(if text == "t" { "true" } else { "false" }),
        // bigint, smallint, integer, oid
        20 | 21 | 23 | 26 => {
            let digits = text.strip_prefix('-').unwrap_or(&text);
            let is_plain = digits == "0" || digits.starts_with(|first| matches!(first, '1'..='9'));
            is_plain
                && digits
                    .parse::<u64>()
                    .is_ok_and(|number| number <= SAFE_INTEGER_MAX)
        }
        // real, double precision: without a point, Python and Rust would read an integer.
        700 | 701 if is_json() && !text.contains(['.', 'e']) => return json.extend([&text, ".0"]),
        // json, jsonb
        114 | 3_802 | 700 | 701 => is_json(),
        _ => false,
    };
    if is_copied {
        json.push_str(&text);
    } else if (text.bytes()).all(|byte| byte >= b' ' && byte != b'"' && byte != b'\\') {
        json.extend(["\"", &text, "\""]);
    } else {
        let _infallible = write!(json, "{}", Value::from(text));
    }
}

/// `[{"rows": [{COLUMN: VALUE}], "count": N}]`.
pub(super) fn results_json(results: &[Rows], bytes_max: usize) -> Result<String, Error> {
    let mut json = String::from("[");
    let separate = |json: &mut String| {
        if !matches!(json.as_bytes().last(), Some(b'[' | b'{')) {
            json.push(',');
        }
    };
    for result in results {
        let mut seen = BTreeSet::new();
        if let Some((name, _)) = result.columns.iter().find(|(name, _)| !seen.insert(name)) {
            let message =
                format!("the result has two columns `{name}`: give each its own name with `AS`");
            return Err(Error::Refused(Refusal::new("42701", &message)));
        }
        let columns: Vec<_> = result
            .columns
            .iter()
            .map(|(name, type_id)| (format!("{}:", Value::from(name.as_str())), *type_id))
            .collect();
        separate(&mut json);
        json.push_str(r#"{"rows":["#);
        for row in result.iter() {
            separate(&mut json);
            json.push('{');
            for ((key, type_id), value) in columns.iter().zip(row) {
                separate(&mut json);
                json.push_str(key);
                push_value(&mut json, *type_id, value);
            }
            json.push('}');
            if json.len() > bytes_max {
                return Err(Error::too_large(bytes_max));
            }
        }
        let _infallible = write!(json, r#"],"count":{}}}"#, result.count);
    }
    Ok(json + "]")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(json: &str) -> Result<Option<String>, String> {
        let parameter = Parameter::parse(serde_json::from_str(json).unwrap())?;
        Ok(parameter.text(ListForm::Array)?.map(str::to_owned))
    }

    #[test]
    fn parameters_keep_their_digits_and_quotes() {
        for (json, expected) in [
            (
                "12345678901234567890.123456789012345678",
                "12345678901234567890.123456789012345678",
            ),
            (r#""a'\"; --\n""#, "a'\"; --\n"),
            (
                r#"[["a\"}", null], ["\\", "NULL"]]"#,
                r#"{{"a\"}",NULL},{"\\","NULL"}}"#,
            ),
            (r#"{"a": [1]}"#, r#"{"a": [1]}"#),
            ("[]", "{}"),
        ] {
            assert_eq!(text(json), Ok(Some(expected.to_owned())));
        }
        assert_eq!(text("null"), Ok(None));
        assert!(text(&format!("{}{}", "[".repeat(100), "]".repeat(100))).is_err());
    }

    #[test]
    fn value_that_is_not_of_its_type_stays_text() {
        /// A `RawValue` refuses this name.
        const SPECIAL: &str = r#"{"$serde_json::private::RawValue": "5"}"#;
        for (type_id, value, expected) in [
            (20, "9007199254740991", "9007199254740991"),
            (20, "-9007199254740992", r#""-9007199254740992""#),
            (23, "+1", r#""+1""#),
            (701, "NaN", r#""NaN""#),
            (114, SPECIAL, SPECIAL),
            (114, r#"1},"isError":true"#, r#""1},\"isError\":true""#),
        ] {
            let mut json = String::new();
            push_value(&mut json, type_id, Some(value.as_bytes()));
            assert_eq!(json, expected);
        }
    }
}
