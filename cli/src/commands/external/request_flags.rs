//! The flags `--header` and `--field`. No error repeats a value, which could be a credential.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

use crate::{error::CliError, exit::Exit, explain};

fn malformed(what: &str) -> CliError {
    CliError::new(&explain::USAGE, Exit::Usage, what)
}

/// `None` without the flag.
pub(super) fn headers(flags: &[String]) -> Result<Option<BTreeMap<String, String>>, CliError> {
    let header = |flag: &String| {
        let (name, value) = flag
            .split_once(':')
            .ok_or_else(|| malformed("--header takes 'NAME: VALUE'"))?;
        Ok((name.to_owned(), value.to_owned()))
    };
    (!flags.is_empty())
        .then(|| {
            flags
                .iter()
                .filter(|flag| !flag.is_empty())
                .map(header)
                .collect()
        })
        .transpose()
}

/// `None` without the flag. Dots in a name lead into objects.
pub(super) fn fields(flags: &[String]) -> Result<Option<BTreeMap<String, Value>>, CliError> {
    let mut fields = Value::Object(Map::new());
    for flag in flags.iter().filter(|flag| !flag.is_empty()) {
        let pair = flag
            .split_once('=')
            .filter(|(name, _)| !name.split('.').any(str::is_empty));
        let (name, text) = pair.ok_or_else(|| malformed("--field takes NAME=VALUE"))?;
        let value = match serde_json::from_str(text) {
            Ok(value) => value,
            Err(error) if text.starts_with(['{', '[']) => {
                return Err(malformed("the value of a --field is not valid JSON").because(&error));
            }
            Err(_text) => text.into(),
        };
        let place = name.split('.').try_fold(&mut fields, |outer, part| {
            Some(
                outer
                    .as_object_mut()?
                    .entry(part)
                    .or_insert_with(|| Map::new().into()),
            )
        });
        *place.ok_or_else(|| malformed("a --field is inside another that is no object"))? = value;
    }
    Ok(serde_json::from_value(fields)
        .ok()
        .filter(|_| !flags.is_empty()))
}

/// The lines of `show` for headers.
pub(super) fn header_lines(
    headers: &BTreeMap<String, String>,
    of_secret: Option<&String>,
) -> Vec<(&'static str, String)> {
    let plain = headers
        .iter()
        .map(|(name, value)| format!("{name}: {value}"));
    let lines = plain.chain(of_secret.map(|name| format!("{name}: (the secret)")));
    lines.map(|line| ("header", line)).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn fields_are_json_or_text_and_nest_by_dots() {
        let parsed = |flags: &[&str]| {
            fields(&Vec::from_iter(flags.iter().map(ToString::to_string))).map(|all| json!(all))
        };
        assert_eq!(
            parsed(&[
                "effort=low",
                "options.num_ctx=8",
                "options.stop=[\"a\"]",
                "temperature=null"
            ])
            .unwrap(),
            json!({ "effort": "low", "options": { "num_ctx": 8, "stop": ["a"] }, "temperature": null })
        );
        assert_eq!(
            (parsed(&[]).unwrap(), parsed(&[""]).unwrap()),
            (json!(null), json!({}))
        );
        for flags in [&["effort"][..], &["=1"], &["a={b: 1}"], &["a=1", "a.b=2"]] {
            assert!(parsed(flags).is_err(), "{flags:?}");
        }
    }
}
