//! The changes that a deployment reports: those of its settings, and those of default limits that depend on them.

use std::collections::BTreeMap;

use caxton_actors::registry::{Plan, PlanResult};
use caxton_api::types::Change;

use super::{convert, permit::Permitted};

const LIMIT_PREFIX: &str = "limits.";

/// The changes of a plan, followed by the limits that rise or fall with a journal although no version names them.
pub(super) fn changes_of(node: &Permitted, plan: &Plan) -> Vec<Change> {
    let mut changes: Vec<Change> = plan.changes.iter().cloned().map(convert::change).collect();
    let record = &plan.record;
    if matches!(plan.outcome, PlanResult::Updated)
        && let Some(version) = record.canary_version().or(record.current_version())
    {
        let named_before = limits_before(&version.limits, &changes);
        let before = node.wasm.effective_limits(&named_before);
        for (name, value) in node.wasm.effective_limits(&version.limits) {
            let is_named = named_before.contains_key(&name) || version.limits.contains_key(&name);
            if !is_named && before.get(&name) != Some(&value) {
                changes.push(Change {
                    field: format!("{LIMIT_PREFIX}{name}"),
                    from: before.get(&name).map(u64::to_string),
                    to: Some(value.to_string()),
                });
            }
        }
    }
    changes
}

/// The limits that the replaced version named. The planned record may no longer have that version.
fn limits_before(after: &BTreeMap<String, u64>, changes: &[Change]) -> BTreeMap<String, u64> {
    let mut limits = after.clone();
    for change in changes {
        if let Some(name) = change.field.strip_prefix(LIMIT_PREFIX) {
            match change.from.as_deref().and_then(|from| from.parse().ok()) {
                Some(value) => limits.insert(name.to_owned(), value),
                None => limits.remove(name),
            };
        }
    }
    limits
}
