//! A deployment or rollback beside the current version: the settings that it keeps, the access that it widens, and the changes that it
//! reports.

use caxton_actors::{
    ports::Version,
    registry::{Plan, PlanError, PlanResult, RegistryError, VersionAccess},
};
use caxton_api::{
    codes,
    types::{Change, Deployment},
};
use caxton_capabilities::{Address, Reason};

use super::{
    convert,
    permit::Permitted,
    problem::{Answer, Failure},
};

/// The request with the settings of the `current` version that it does not change.
///
/// SECURITY: the result applies only to that version. Otherwise it could undo a concurrent deployment, and so widen access.
pub(super) fn merged(
    agent: &Address,
    current: Option<&Version>,
    body: Deployment,
) -> Answer<Deployment> {
    let number = current.map_or(0, |version| version.number);
    if let Some(wanted) = body.if_version.filter(|wanted| *wanted != number) {
        let current = number;
        return Err(RegistryError::from(PlanError::VersionMismatch { current, wanted }).into());
    }
    let kept = |version: &Version| Deployment::of_settings(version.settings(), &agent.tenant);
    let merged = current.map(kept).unwrap_or_default().merge(body);
    Ok(Deployment {
        if_version: Some(number),
        ..merged.map_err(Failure::invalid)?
    })
}

/// Refuses a version that has more rights or accepts more messages than the current one. Only a grant skips this check.
pub(super) async fn refuse_widened(
    node: &Permitted,
    agent: &Address,
    current: &Version,
    new: &Version,
) -> Answer<()> {
    let imports = match node.wasm.program(current.program).await {
        Ok(program) => program.imports().to_vec(),
        // SECURITY: the imports of a deleted program are unknown, so every import of the new one counts as new.
        Err(_) => Vec::new(),
    };
    // Both have today's defaults here, so that the first deployment after an upgrade needs no grant for them.
    let current = VersionAccess {
        version: current,
        limits: node.wasm.effective_limits(&current.limits),
        imports,
    };
    let new = VersionAccess {
        version: new,
        limits: node.wasm.effective_limits(&new.limits),
        imports: node.wasm.program(new.program).await?.imports().to_vec(),
    };
    let more = new.widens(&current);
    if more.is_empty() {
        return Ok(());
    }
    let detail = format!(
        "this version of `{agent}` has more rights or accepts more messages than the current one: permit that with --grant, or `grant` in the body of a request"
    );
    let findings = more.iter().map(|one| format!("+ {one}")).collect();
    Err(Failure::new(codes::CONFLICT, detail)
        .reason(Reason::NeedsGrant)
        .findings(findings))
}

/// The changes of a plan, followed by the limits that differ from the version `before` although neither names them.
pub(super) fn changes_of(node: &Permitted, plan: &Plan, before: Option<&Version>) -> Vec<Change> {
    let mut changes: Vec<Change> = plan.changes.iter().cloned().map(convert::change).collect();
    let record = &plan.record;
    if matches!(plan.outcome, PlanResult::Updated)
        && let Some(before) = before
        && let Some(after) = record.canary_version().or(record.current_version())
    {
        let in_force = node.wasm.limits_in_force(before);
        for (name, value) in node.wasm.limits_in_force(after) {
            let is_named = before.limits.contains_key(&name) || after.limits.contains_key(&name);
            if !is_named && in_force.get(&name) != Some(&value) {
                changes.push(Change {
                    field: format!("limits.{name}"),
                    from: in_force.get(&name).map(u64::to_string),
                    to: Some(value.to_string()),
                });
            }
        }
    }
    changes
}
