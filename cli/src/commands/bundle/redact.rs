//! Removes secrets and data of tenants from what a debug bundle collects.
//!
//! The API returns no secrets in these lists. But people and programs paste them into reasons, names and logs.

use serde_json::Value;

const REDACTED: &str = "[redacted]";
/// The beginnings of keys and tokens: those of Caxton, and JSON Web Tokens.
const SECRETS: [&str; 10] = [
    "cxk1_", "cxs1_", "cxj1.", "cxe1.", "cxt1.", "cxp1.", "cxis1.", "cxik1_", "cxhs1.", "eyJ",
];
/// Fields that are never collected: contents, variables, and the lines of the audit log, which repeat its other fields.
const PRIVATE: [&str; 4] = ["content", "content_base64", "environment", "line"];

/// Redacts all texts in a value, and removes its private fields.
pub(super) fn value(value: &mut Value, keeps_texts_of_programs: bool) {
    match value {
        Value::String(found) => *found = text(found),
        Value::Array(items) => items
            .iter_mut()
            .for_each(|item| self::value(item, keeps_texts_of_programs)),
        Value::Object(fields) => {
            // An error of a program can quote the message that it handled.
            let is_dead_letter = fields.contains_key("fault");
            // The audit log has the names of an agent's stored keys.
            for name in ["action", "request"] {
                if let Some(Value::String(text)) = fields.get_mut(name)
                    && let Some((operation, _key)) = text.split_once(" kv ")
                {
                    *text = format!("{operation} kv {REDACTED}");
                    fields.remove("reason");
                }
            }
            fields.retain(|name, _| !PRIVATE.contains(&name.as_str()));
            for (name, field) in fields {
                let is_of_program = name == "last_error" || (name == "reason" && is_dead_letter);
                if is_of_program && !keeps_texts_of_programs {
                    *field = REDACTED.into();
                }
                self::value(field, keeps_texts_of_programs);
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

/// A text without keys, tokens, and the passwords of URLs.
pub(super) fn text(text: &str) -> String {
    if text.contains("PRIVATE KEY-----") {
        return REDACTED.to_owned();
    }
    let ends_word = |c: char| c.is_whitespace() || "\"'`".contains(c);
    let words = text.split_inclusive(ends_word).map(|piece| {
        let (word, end) = piece.split_at(piece.trim_end_matches(ends_word).len());
        if let Some(start) = SECRETS.iter().filter_map(|prefix| word.find(prefix)).min() {
            return format!("{}{REDACTED}{end}", word.get(..start).unwrap_or_default());
        }
        match word
            .split_once("://")
            .map(|(scheme, rest)| (scheme, rest.rsplit_once('@')))
        {
            Some((scheme, Some((_user, host)))) => format!("{scheme}://{REDACTED}@{host}{end}"),
            _ => piece.to_owned(),
        }
    });
    words.collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn pasted_secrets_are_redacted() {
        for (pasted, expected) in [
            (
                "lost `cxk1_0a1b` and\ncxj1.a.b-c",
                "lost `[redacted]` and\n[redacted]",
            ),
            ("token=eyJhbGci.e30.sig größe", "token=[redacted] größe"),
            (
                "https://ada:pass@word@idp.example/keys",
                "https://[redacted]@idp.example/keys",
            ),
            ("-----BEGIN PRIVATE KEY-----\nMIIB", "[redacted]"),
            (
                "spiffe://acme.example/node/node-1",
                "spiffe://acme.example/node/node-1",
            ),
        ] {
            assert_eq!(text(pasted), expected);
        }
    }

    #[test]
    fn texts_of_programs_are_kept_only_on_request() {
        let redacted = |keeps: bool| {
            let mut all = json!([{ "fault": "trap", "reason": "order 7", "content": "x" }, { "last_error": "cxs1_a" }, { "reason": "lost" }]);
            value(&mut all, keeps);
            all
        };
        assert_eq!(
            redacted(false),
            json!([{ "fault": "trap", "reason": REDACTED }, { "last_error": REDACTED }, { "reason": "lost" }])
        );
        assert_eq!(
            redacted(true),
            json!([{ "fault": "trap", "reason": "order 7" }, { "last_error": REDACTED }, { "reason": "lost" }])
        );
    }
}
