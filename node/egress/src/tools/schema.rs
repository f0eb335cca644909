//! Turns the schemas that servers publish into valid JSON Schema 2020-12. Pure.
//!
//! A keyword of an earlier draft is translated, and one that cannot be understood is left out: the server checks its arguments
//! itself.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use serde_json::{Map, Value, json};

const TYPES: [&str; 7] = [
    "array", "boolean", "integer", "null", "number", "object", "string",
];
/// Keywords with one schema, with a list of them, and with schemas by name.
const OF_ONE: [&str; 11] = [
    "additionalProperties",
    "contains",
    "contentSchema",
    "else",
    "if",
    "items",
    "not",
    "propertyNames",
    "then",
    "unevaluatedItems",
    "unevaluatedProperties",
];
const OF_LIST: [&str; 4] = ["allOf", "anyOf", "oneOf", "prefixItems"];
const BY_NAME: [&str; 5] = [
    "$defs",
    "definitions",
    "dependentSchemas",
    "patternProperties",
    "properties",
];
/// What a reference escapes.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'/')
    .remove(b'~')
    .remove(b'$')
    .remove(b'_')
    .remove(b'-')
    .remove(b'.');

/// The schema that a reference points to, if it is a pointer into `root`.
pub(super) fn target<'a>(root: &'a Value, reference: &str) -> Option<&'a Value> {
    let pointer = percent_decode_str(reference.strip_prefix('#')?)
        .decode_utf8()
        .ok()?;
    root.pointer(&pointer).filter(|found| is_schema(found))
}

fn is_schema(value: &Value) -> bool {
    value.is_object() || value.is_boolean()
}

/// Returns whether a constraint was left out.
pub(super) fn repair(schema: &mut Value, is_pattern: &dyn Fn(&str) -> bool) -> bool {
    let has_lost = visit(schema, &|keywords| {
        translate(keywords);
        let mut has_lost = false;
        keywords.retain(|keyword, value| {
            let is_kept = is_valid(keyword, value, is_pattern);
            has_lost |= !is_kept && !value.is_null();
            is_kept
        });
        has_lost
    });
    // Translated keywords have moved their schemas, so references are checked afterwards.
    let root = schema.clone();
    has_lost
        | visit(schema, &|keywords| {
            let Some(reference) = keywords.remove("$ref") else {
                return false;
            };
            let found = reference
                .as_str()
                .filter(|text| target(&root, text).is_some());
            let pointer = found.and_then(|text| {
                percent_decode_str(text.strip_prefix('#')?)
                    .decode_utf8()
                    .ok()
            });
            let escaped =
                pointer.map(|pointer| format!("#{}", utf8_percent_encode(&pointer, ESCAPED)));
            let is_lost = escaped.is_none();
            keywords.extend(escaped.map(|text| ("$ref".to_owned(), text.into())));
            is_lost
        })
}

/// Changes a schema and those inside it. `change` returns whether it has left out a constraint, and so does this.
fn visit(schema: &mut Value, change: &dyn Fn(&mut Map<String, Value>) -> bool) -> bool {
    let Value::Object(keywords) = schema else {
        return false;
    };
    let (has_lost, mut looser) = (change(keywords), Vec::new());
    for (keyword, value) in keywords.iter_mut() {
        let inner: Vec<&mut Value> = match value {
            _ if OF_ONE.contains(&keyword.as_str()) => vec![value],
            Value::Array(all) if OF_LIST.contains(&keyword.as_str()) => all.iter_mut().collect(),
            Value::Object(all) if BY_NAME.contains(&keyword.as_str()) => all.values_mut().collect(),
            _ => continue,
        };
        let count = inner
            .into_iter()
            .map(|one| usize::from(visit(one, change)))
            .sum::<usize>();
        looser.extend((count > 0).then(|| keyword.clone()));
    }
    // Below these, a schema that accepts more makes the whole accept less.
    for keyword in looser
        .iter()
        .filter(|keyword| ["not", "if", "oneOf"].contains(&keyword.as_str()))
    {
        if let Some(branches) = keywords.remove(keyword).filter(|_| keyword == "oneOf") {
            keywords.entry("anyOf").or_insert(branches);
        }
    }
    has_lost || !looser.is_empty()
}

/// The forms of drafts 3 to 7, and of OpenAPI 3.0.
fn translate(keywords: &mut Map<String, Value>) {
    for name in [
        "$schema",
        "$id",
        "$anchor",
        "$dynamicAnchor",
        "$recursiveAnchor",
    ] {
        keywords.remove(name);
    }
    for (exclusive, bound) in [
        ("exclusiveMinimum", "minimum"),
        ("exclusiveMaximum", "maximum"),
    ] {
        if keywords.get(exclusive).is_some_and(Value::is_boolean)
            && keywords.remove(exclusive) == Some(true.into())
            && let Some(bound) = keywords.remove(bound)
        {
            keywords.insert(exclusive.to_owned(), bound);
        }
    }
    if keywords.get("items").is_some_and(Value::is_array) {
        for (old, new) in [("items", "prefixItems"), ("additionalItems", "items")] {
            let moved = keywords.remove(old);
            keywords.extend(moved.map(|value| (new.to_owned(), value)));
        }
    }
    if keywords.get("nullable") == Some(&true.into())
        && let Some(own) = keywords
            .get_mut("type")
            .filter(|own| own.is_string() && **own != "null")
    {
        *own = json!([own.take(), "null"]);
    }
}

/// Whether a keyword has the form that the specification asks for. Named schemas of another form are replaced.
fn is_valid(keyword: &str, value: &mut Value, is_pattern: &dyn Fn(&str) -> bool) -> bool {
    let is_type = |value: &Value| value.as_str().is_some_and(|word| TYPES.contains(&word));
    match (keyword, value) {
        ("type" | "required", Value::Array(all)) => {
            let mut seen = std::collections::HashSet::new();
            all.retain(|one| one.as_str().is_none_or(|text| seen.insert(text.to_owned())));
            if keyword == "type" {
                !all.is_empty() && all.iter().all(is_type)
            } else {
                all.iter().all(Value::is_string)
            }
        }
        ("type", value) => is_type(value),
        ("pattern", Value::String(pattern)) => is_pattern(pattern),
        (_, Value::Array(all)) if OF_LIST.contains(&keyword) => {
            !all.is_empty() && all.iter().all(is_schema)
        }
        (_, Value::Object(all)) if BY_NAME.contains(&keyword) => {
            all.values_mut()
                .filter(|one| !is_schema(one))
                .for_each(|one| *one = json!({}));
            keyword != "patternProperties" || all.keys().all(|pattern| is_pattern(pattern))
        }
        (_, value) if OF_ONE.contains(&keyword) => is_schema(value),
        ("minimum" | "maximum" | "exclusiveMinimum" | "exclusiveMaximum", value) => {
            value.is_number()
        }
        ("multipleOf", value) => value.as_f64().is_some_and(|factor| factor > 0.0),
        (
            "minLength" | "maxLength" | "minItems" | "maxItems" | "minProperties" | "maxProperties"
            | "minContains" | "maxContains",
            value,
        ) => value
            .as_f64()
            .is_some_and(|count| count >= 0.0 && count.fract() == 0.0),
        ("enum", value) => value.as_array().is_some_and(|all| !all.is_empty()),
        ("examples", value) => value.is_array(),
        ("dependencies" | "dependentRequired", value) => value.is_object(),
        ("uniqueItems" | "deprecated" | "readOnly" | "writeOnly", value) => value.is_boolean(),
        (
            "title" | "description" | "format" | "$comment" | "$ref" | "contentEncoding"
            | "contentMediaType",
            value,
        ) => value.is_string(),
        ("required" | "pattern" | "$dynamicRef" | "$recursiveRef", _) => false,
        _ => !OF_LIST.contains(&keyword) && !BY_NAME.contains(&keyword),
    }
}

/// Providers refuse a whole prompt for one schema that is invalid, or whose root is more than an object with properties. The
/// node still validates arguments against the alternatives that are merged here.
pub(crate) fn adapt_for_model(schema: &mut Value, is_for_openai: bool) {
    repair(schema, &|_| true);
    let whole = schema.clone();
    let Value::Object(root) = schema else {
        return *schema = json!({ "type": "object", "properties": {} });
    };
    for keyword in ["$ref", "allOf", "anyOf", "oneOf"] {
        let branches = match root.remove(keyword) {
            Some(Value::Array(all)) => all,
            Some(reference) => vec![json!({ "$ref": reference })],
            None => continue,
        };
        for branch in &branches {
            let referred = branch
                .get("$ref")
                .and_then(|reference| target(&whole, reference.as_str()?));
            merge_branch(
                root,
                referred.unwrap_or(branch),
                ["$ref", "allOf"].contains(&keyword),
            );
        }
    }
    root.retain(|keyword, _| !["not", "enum", "const"].contains(&keyword.as_str()));
    root.insert("type".to_owned(), "object".into());
    if is_for_openai {
        root.entry("properties").or_insert_with(|| json!({}));
        visit(schema, &|keywords| {
            let is_array = |own: &Value| {
                own == "array"
                    || own
                        .as_array()
                        .is_some_and(|all| all.contains(&"array".into()))
            };
            if keywords.get("type").is_some_and(is_array) {
                keywords.entry("items").or_insert_with(|| json!({}));
            }
            false
        });
    }
}

fn merge_branch(root: &mut Map<String, Value>, branch: &Value, always_applies: bool) {
    for (name, new) in branch
        .get("properties")
        .and_then(Value::as_object)
        .into_iter()
        .flatten()
    {
        let Value::Object(all) = root.entry("properties").or_insert_with(|| json!({})) else {
            return;
        };
        let known = all.entry(name).or_insert_with(|| new.clone());
        if always_applies || known == new {
            continue;
        }
        match known.get_mut("anyOf").and_then(Value::as_array_mut) {
            Some(choices) => choices.extend((!choices.contains(new)).then(|| new.clone())),
            None => *known = json!({ "anyOf": [known.take(), new] }),
        }
    }
    if let Some(Value::Array(required)) = branch.get("required").filter(|_| always_applies)
        && let Value::Array(all) = root.entry("required").or_insert_with(|| json!([]))
    {
        all.retain(|name| !required.contains(name));
        all.extend(required.iter().cloned());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn adapted(mut schema: Value, is_for_openai: bool) -> Value {
        adapt_for_model(&mut schema, is_for_openai);
        schema
    }

    #[test]
    fn alternatives_at_the_root_become_properties_for_a_model() {
        let branch = |kind: &str, own: &str| json!({ "properties": { "kind": { "const": kind }, own: { "type": "string" } }, "required": [own] });
        let either = json!({ "oneOf": [branch("page", "id"), branch("search", "text")], "not": { "required": ["all"] } });
        let properties = json!({ "kind": { "anyOf": [{ "const": "page" }, { "const": "search" }] }, "id": { "type": "string" }, "text": { "type": "string" } });
        assert_eq!(
            adapted(either, false),
            json!({ "type": "object", "properties": properties })
        );
        let referred = adapted(
            json!({ "$ref": "#/$defs/a", "$defs": { "a": branch("page", "id") } }),
            false,
        );
        assert_eq!(
            (&referred["required"], &referred["properties"]["id"]["type"]),
            (&json!(["id"]), &json!("string"))
        );
    }

    #[test]
    fn valid_schema_reaches_a_model_unchanged_and_openai_gets_what_it_requires() {
        let valid = json!({ "type": "object", "properties": { "type": { "type": "array", "default": { "required": null } } }, "required": ["type"] });
        assert_eq!(adapted(valid.clone(), false), valid);
        assert_eq!(
            adapted(valid, true)["properties"]["type"]["items"],
            json!({})
        );
        assert_eq!(
            adapted(json!({}), true),
            json!({ "type": "object", "properties": {} })
        );
    }
}
