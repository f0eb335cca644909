//! JSON and YAML documents. Each has a version and a kind, so that scripts can reject unknown ones.

use std::{borrow::Cow, collections::BTreeSet, fmt::Write as _};

use serde::Serialize;
use serde_json::{Map, Value, json};

use crate::{error::CliError, exit::Exit, explain, render::Shape, values::is_direction_override};

/// The version of every document.
pub const API_VERSION: &str = "caxton/v1";

/// Serializes a value of the API.
///
/// # Errors
/// The value cannot be serialized; all types of the API can.
pub fn value<T: Serialize>(item: &T) -> Result<Value, CliError> {
    serde_json::to_value(item).map_err(|error| {
        CliError::new(
            &explain::INTERNAL,
            Exit::Failed,
            "a value cannot be serialized",
        )
        .because(&error)
    })
}

/// Wraps one object in a document.
#[must_use]
pub fn item(kind: &str, value: Value) -> Value {
    let mut document = Map::new();
    document.insert("apiVersion".into(), API_VERSION.into());
    document.insert("kind".into(), kind.into());
    match value {
        Value::Object(fields) => document.extend(fields),
        other => {
            document.insert("value".into(), other);
        }
    }
    Value::Object(document)
}

/// Wraps several objects in a document.
#[must_use]
pub fn list(shape: &Shape, items: Vec<Value>) -> Value {
    json!({ "apiVersion": API_VERSION, "kind": format!("{}List", shape.kind), "items": items })
}

/// Names the nodes that did not answer in the document of a list.
pub fn add_missing_nodes(list: &mut Value, missing_nodes: &BTreeSet<String>) {
    if let Value::Object(fields) = list
        && !missing_nodes.is_empty()
    {
        let nodes = missing_nodes.iter().cloned().collect();
        fields.insert("missing_nodes".into(), nodes);
    }
}

/// Formats indented JSON with a line end.
#[must_use]
pub fn json(value: &Value) -> String {
    escape_controls(&format!("{value:#}\n")).into_owned()
}

/// Escapes the controls and direction overrides that JSON permits in a string. The value stays the same.
pub(crate) fn escape_controls(text: &str) -> Cow<'_, str> {
    let is_control = |c: char| matches!(c, '\u{7f}'..='\u{9f}') || is_direction_override(c);
    if !text.contains(is_control) {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        if is_control(c) {
            // Writing into a string cannot fail.
            let _ = write!(escaped, "\\u{:04x}", u32::from(c));
        } else {
            escaped.push(c);
        }
    }
    Cow::Owned(escaped)
}

/// Formats YAML.
///
/// # Errors
/// The value cannot be serialized; all JSON values can.
pub fn yaml(value: &Value) -> Result<String, CliError> {
    serde_saphyr::to_string(value).map_err(|error| {
        CliError::new(
            &explain::INTERNAL,
            Exit::Failed,
            "a value cannot be serialized",
        )
        .because(&error)
    })
}

/// Joins lines, each with a line end.
pub fn lines(lines: impl IntoIterator<Item = String>) -> String {
    lines.into_iter().map(|line| line + "\n").collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::render::shapes;

    #[test]
    fn documents_have_version_and_kind() {
        let one = item("Agent", json!({ "name": "billing", "handled": 3 }));
        assert_eq!(one["apiVersion"], "caxton/v1");
        assert_eq!(one["kind"], "Agent");
        assert_eq!(one["name"], "billing");
        let all = list(&shapes::AGENT, vec![json!({ "name": "billing" })]);
        assert_eq!(all["kind"], "AgentList");
        assert_eq!(all["items"][0]["name"], "billing");
    }

    #[test]
    fn only_incomplete_lists_name_missing_nodes() {
        let whole = list(&shapes::AGENT, Vec::new());
        let mut document = whole.clone();
        add_missing_nodes(&mut document, &BTreeSet::new());
        assert_eq!(document, whole);
        add_missing_nodes(&mut document, &BTreeSet::from(["node-3".to_owned()]));
        assert_eq!(document["missing_nodes"], json!(["node-3"]));
    }

    #[test]
    fn yaml_survives_a_round_trip() {
        let value = item(
            "Agent",
            json!({ "name": "no", "list": ["a: b", "1"], "n": 3, "nul": null }),
        );
        let back: Value = serde_saphyr::from_str(&yaml(&value).unwrap()).unwrap();
        assert_eq!(back, value);
    }
}
