//! Reads fields of JSON by their pointers (RFC 6901), and writes server-sent events.

use serde_json::Value;

/// A field that is present and not `null`.
pub(crate) fn field<'a>(document: &'a Value, pointer: &str) -> Option<&'a Value> {
    document.pointer(pointer).filter(|value| !value.is_null())
}

/// Empty unless the field is a string.
pub(crate) fn text<'a>(document: &'a Value, pointer: &str) -> &'a str {
    field(document, pointer)
        .and_then(Value::as_str)
        .unwrap_or_default()
}

/// Empty unless the field is an array.
pub(crate) fn items<'a>(document: &'a Value, pointer: &str) -> &'a [Value] {
    field(document, pointer)
        .and_then(Value::as_array)
        .map_or(&[], Vec::as_slice)
}

pub(crate) fn is_true(document: &Value, pointer: &str) -> bool {
    field(document, pointer) == Some(&Value::Bool(true))
}

/// Sets members of an object.
pub(crate) fn with(mut object: Value, members: Value) -> Value {
    if let (Value::Object(object), Value::Object(members)) = (&mut object, members) {
        object.extend(members);
    }
    object
}

/// A client's text in an error: short, and on one line.
pub(crate) fn shown(text: &str) -> String {
    text.chars().take(80).flat_map(char::escape_debug).collect()
}

/// An event without a name.
pub(crate) fn event(data: &Value) -> String {
    format!("data: {data}\n\n")
}

/// An event that is named after its `type`.
pub(crate) fn named_event(kind: &str, fields: Value) -> String {
    format!(
        "event: {kind}\n{}",
        event(&with(serde_json::json!({ "type": kind }), fields))
    )
}
