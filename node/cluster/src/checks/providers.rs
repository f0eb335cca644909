//! The check of the providers that keep keys outside the node.

use std::collections::BTreeMap;

use super::Check;

pub(super) fn check(health: &BTreeMap<String, Option<String>>) -> Option<Check> {
    let name = "key-providers";
    let failing = health.iter().filter_map(|(provider, trouble)| {
        Some(format!("`{provider}` does not work: {}", trouble.as_ref()?))
    });
    let failing: Vec<String> = failing.collect();
    if failing.is_empty() {
        let all =
            Vec::from_iter(health.keys().map(|provider| format!("`{provider}`"))).join(" and ");
        return (!health.is_empty()).then(|| Check::pass(name, format!("the node reaches {all}")));
    }
    let remedy = "restore the provider, its credentials or its keys: all control nodes need the same ones. Until then only what needs them fails (docs/operating/keys.md)";
    Some(Check::warn(name, failing.join("; "), remedy))
}
