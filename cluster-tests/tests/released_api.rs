//! The REST API of the last release is a part of today's: clients that were generated from its document go on working.

use std::collections::BTreeSet;

use anyhow::Result;
use serde_json::Value;

const RELEASED: &[u8] = include_bytes!("released/53b059bf-openapi.json.zst");
const CURRENT: &str = include_str!("../../node/api/openapi.json");

/// What a document offers, and what it demands of requests. Names of schemas and texts are left out.
#[derive(Default)]
struct Interface {
    offers: BTreeSet<String>,
    demands: BTreeSet<String>,
}

fn members(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}

fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// The types, values and fields of a schema, each with its place. `above` has the references that lead to it.
fn describe(document: &Value, schema: &Value, at: &str, above: &[&str], facts: &mut Vec<String>) {
    if let Some(reference) = schema["$ref"].as_str() {
        let target = document.pointer(&reference[1..]);
        if let Some(target) = target.filter(|_| !above.contains(&reference)) {
            describe(document, target, at, &[above, &[reference]].concat(), facts);
        }
        return;
    }
    let types = std::iter::once(&schema["type"]).chain(items(&schema["type"]));
    let types = types
        .filter_map(Value::as_str)
        .filter(|word| *word != "null");
    facts.extend(types.map(|word| format!("{at} is {word}")));
    facts.extend(
        items(&schema["enum"])
            .iter()
            .map(|value| format!("{at} can be {value}")),
    );
    facts.extend(
        items(&schema["required"])
            .iter()
            .map(|name| format!("{at} has {name}")),
    );
    for (name, inner) in members(&schema["properties"]) {
        describe(document, inner, &format!("{at}.{name}"), above, facts);
    }
    for word in ["items", "additionalProperties"] {
        if let Some(inner) = schema.get(word) {
            describe(document, inner, &format!("{at}[]"), above, facts);
        }
    }
    for inner in ["oneOf", "anyOf", "allOf"]
        .iter()
        .flat_map(|word| items(&schema[word]))
    {
        describe(document, inner, at, above, facts);
    }
}

fn interface(document: &Value) -> Interface {
    let mut found = Interface::default();
    let facts = |schema: &Value, at: &str| {
        let mut facts = vec![at.to_owned()];
        describe(document, schema, at, &[], &mut facts);
        facts
    };
    for (path, methods) in members(&document["paths"]) {
        for (method, operation) in members(methods) {
            let at = format!("{method} {path}:");
            found
                .offers
                .insert(format!("{at} {}", operation["operationId"]));
            for parameter in items(&operation["parameters"]) {
                let at = format!("{at} {} {}", parameter["in"], parameter["name"]);
                found.offers.extend(facts(&parameter["schema"], &at));
                found
                    .demands
                    .extend((parameter["required"] == true).then_some(at));
            }
            let body = &operation["requestBody"];
            found
                .demands
                .extend((body["required"] == true).then(|| format!("{at} a body")));
            for (media_type, content) in members(&body["content"]) {
                let facts = facts(&content["schema"], &format!("{at} {media_type} "));
                let (required, others): (Vec<_>, _) =
                    facts.into_iter().partition(|fact| fact.contains(" has "));
                found.demands.extend(required);
                found.offers.extend(others);
            }
            for (status, response) in members(&operation["responses"]) {
                found.offers.insert(format!("{at} {status}"));
                for (media_type, content) in
                    members(&response["content"]).filter(|_| status.starts_with('2'))
                {
                    found.offers.extend(facts(
                        &content["schema"],
                        &format!("{at} {status} {media_type} "),
                    ));
                }
            }
        }
    }
    found
}

#[test]
fn released_paths_parameters_and_fields_still_exist() -> Result<()> {
    let released = interface(&serde_json::from_slice(&zstd::decode_all(RELEASED)?)?);
    let current = interface(&serde_json::from_str(CURRENT)?);
    assert!(released.offers.len() > 3_000, "{}", released.offers.len());
    let lost = Vec::from_iter(released.offers.difference(&current.offers));
    assert!(lost.is_empty(), "no longer offered: {lost:#?}");
    let is_released = |fact: &&String| {
        let operation = fact.split_inclusive(':').next().unwrap_or_default();
        // A new object may require fields, unless it is required itself.
        let place = fact
            .rsplit_once(" has ")
            .map_or(operation, |(object, _)| object);
        released.offers.iter().any(|known| known.starts_with(place))
    };
    let stricter = Vec::from_iter(
        current
            .demands
            .difference(&released.demands)
            .filter(is_released),
    );
    assert!(stricter.is_empty(), "now required: {stricter:#?}");
    Ok(())
}
