//! `caxton cluster recover --data`: continues a cluster on one stopped control node.

use std::path::Path;

use caxton_api::types::DryRun;
use serde_json::json;

use super::super::{App, confirm::Question};
use crate::{
    error::CliError,
    exit::Exit,
    explain,
    node::{
        self,
        recovery::{Recovery, RecoveryError},
    },
    render::shapes,
};

pub(super) fn run(app: &App, data: &Path, yes: bool) -> Result<Exit, CliError> {
    let failed = |error: &dyn std::error::Error| {
        CliError::new(
            &explain::STORE,
            Exit::Failed,
            "the cluster cannot continue on this node",
        )
        .because(error)
    };
    let _unlocked = node::unlock_folder(data)?;
    let _handover = node::Handover::of(data);
    let recovery = Recovery::plan(data).map_err(|error| match error {
        RecoveryError::Rows(_) => failed(&error).fix("use another remaining node, or restore a backup into a new cluster: docs/operating/recovery.md"),
        _ => failed(&error).fix("stop the node, and name its data folder with --data"),
    })?;
    let Recovery {
        cluster,
        node,
        members,
        control_nodes,
        saved,
        ..
    } = &recovery;
    if control_nodes.is_empty() {
        let plan = DryRun::unchanged(&format!("{node} is the only control node already"));
        app.terminal.dry_run(&plan)?;
        return Ok(Exit::Ok);
    }
    let saved = saved
        .and_then(|at| jiff::Timestamp::try_from(at).ok())
        .map(|at| format!("{at:.0}"));
    let effect = format!(
        "makes {node} the only control node of {cluster}, without {}. It keeps the CA, API keys and devices that it knows. Changes that it has not received are lost, revocations too: its last one is from {}",
        control_nodes.join(" and "),
        saved.as_deref().unwrap_or("an unknown time"),
    );
    if app.global.is_dry_run {
        app.terminal.dry_run(&DryRun::new(effect))?;
        return Ok(Exit::Ok);
    }
    Question {
        effect: &effect,
        answer: cluster,
        yes,
    }
    .ask(app)?;
    let document = json!({ "node": node, "former_control_nodes": control_nodes, "other_members": members, "saved_at": saved });
    let done = format!("✓ {node} is the only control node of {cluster} from its next start on\n");
    let deletions = members
        .iter()
        .map(|member| format!("\n        caxton cluster delete {member} --yes    # if it is lost"));
    let next = format!(
        "  next  start the node, then:{}\n        caxton cluster recover --yes\n  a lost node must not start before it is deleted; repeat the revocations since {}",
        deletions.collect::<String>(),
        saved.as_deref().unwrap_or("its last contact"),
    );
    recovery.carry_out().map_err(|error| failed(&error))?;
    app.terminal
        .item_as(&shapes::OUTCOME, &document, |_| done.clone())?;
    app.terminal.hint(&next);
    Ok(Exit::Ok)
}
