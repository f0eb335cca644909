//! `caxton agent freeze` and `unfreeze`: the emergency stop for the programs of all tenants, and its end.

use std::path::Path;

use caxton_api::{
    codes, paths,
    types::{Freeze as Frozen, Health, HealthCheck, NewFreeze, NodeChecks, Page},
};
use reqwest::Method;

use super::{
    App,
    confirm::Question,
    revoke::{members, require_confirmed},
};
use crate::{
    args::Freeze,
    client::{Client, Request},
    error::CliError,
    exit::Exit,
    render::shapes,
    values::sanitize,
};

/// The name of the node's check of the freeze.
pub(super) const CHECK: &str = "freeze";

pub(super) async fn run(app: &App, args: Freeze) -> Result<Exit, CliError> {
    let client = app.client()?;
    let effect = "stops the programs of all tenants at once";
    let question = Question {
        effect,
        answer: "all",
        yes: args.yes,
    };
    let body = NewFreeze {
        reason: args.reason,
    };
    let request = Request::new(Method::POST, paths::FREEZE).json(&body)?;
    let is_local = app.global.local.is_some();
    let advised = |error| {
        if is_local {
            error
        } else {
            with_local_freeze(error)
        }
    };
    question
        .about(app, &client, &request)
        .await
        .map_err(advised)?;
    let changed = client.call(request).await.map_err(advised)?;
    show(app, &client, changed).await
}

/// Lets the programs of all tenants run again.
pub(super) async fn lift(app: &App) -> Result<Exit, CliError> {
    let client = app.client()?;
    let request = Request::new(Method::DELETE, paths::FREEZE);
    let changed: Frozen = client.call(request).await?;
    let confirmed = changed.effective_on.clone();
    let exit = show(app, &client, changed).await;
    // Whoever may not read the checks gets no hint.
    let checks = client
        .call::<Page<NodeChecks>>(Request::get(paths::CHECKS))
        .await;
    for node in checks.map(|page| page.items).unwrap_or_default() {
        let is_frozen = node
            .checks
            .iter()
            .any(|check| check.name == CHECK && check.status != "pass");
        if is_frozen && confirmed.contains(&node.name) {
            let name = sanitize(&node.name, false);
            app.terminal.hint(&format!("{name} stays frozen\n  next  sudo caxton --local DATA agent unfreeze    on its machine"));
        }
    }
    exit
}

/// Shows the actual state, and of the response to a change only the members that have confirmed it.
async fn show(app: &App, client: &Client, changed: Frozen) -> Result<Exit, CliError> {
    let mut now: Frozen = client.call(Request::get(paths::FREEZE)).await?;
    now.effective_on = changed.effective_on;
    now.awaited = changed.awaited;
    app.terminal
        .item_as(&shapes::FREEZE, &now, |_| report(&now))?;
    if now.frozen {
        let undo = undo(&now, app.global.local.as_deref());
        app.terminal
            .hint(&format!("  next  {undo}    once the cause is gone"));
        let local = "run on each of them: sudo caxton --local DATA agent freeze --all --yes";
        return require_confirmed("the freeze", &now.awaited).map_err(|error| error.fix(local));
    }
    require_confirmed("the end of the freeze", &now.awaited)
        .map_err(|error| error.command("caxton cluster members"))
}

/// Shows on standard error since when, by whom and why the programs are frozen.
pub(super) async fn hint(app: &App, client: &Client) {
    if app.terminal.quiet || app.terminal.format.is_json() {
        return;
    }
    // Readiness needs no permission, so a caller who may not see the freeze causes no refusal in the audit log.
    let Some(check) = frozen_check(client).await else {
        return;
    };
    let details = details(client).await;
    let text = details.unwrap_or_else(|| sanitize(&check.text, false));
    app.terminal.hint(&format!("frozen: {text}"));
}

/// The node's check of the freeze, if it does not pass.
pub(super) async fn frozen_check(client: &Client) -> Option<HealthCheck> {
    let answer = client.send(Request::get(paths::READY)).await.ok()?;
    let body = client.bytes(answer).await.ok()?;
    let health: Health = serde_json::from_slice(&body).ok()?;
    let mut checks = health.checks.into_iter();
    checks.find(|check| check.name == CHECK && check.status != "pass")
}

/// Since when the programs are frozen, by whom and why; `None` if they are not, or if the caller may not see it.
pub(super) async fn details(client: &Client) -> Option<String> {
    let now: Frozen = client.call(Request::get(paths::FREEZE)).await.ok()?;
    now.frozen.then(|| summary(&now))
}

/// The state, and the members if some have not confirmed its change.
fn report(now: &Frozen) -> String {
    let mut text = summary(now) + "\n";
    if !now.awaited.is_empty() {
        text += &members(&now.effective_on, &now.awaited);
    }
    text
}

/// Suggests the command that works without the disk, and without a majority, if one of them was the reason.
fn with_local_freeze(error: CliError) -> CliError {
    if [codes::NOT_DURABLE.code, codes::NOT_READY.code].contains(&&*error.code) {
        let local = "run on each node, works without the disk or a majority: sudo caxton --local DATA agent freeze --all --yes";
        return error.fix_first(local);
    }
    error
}

/// The command that ends the freeze. One over the local socket can be lifted only there.
fn undo(now: &Frozen, local: Option<&Path>) -> String {
    let is_local = now.by.as_ref().is_some_and(|by| by.starts_with("local:"));
    match (is_local, local) {
        (true, Some(folder)) => format!("caxton --local {} agent unfreeze", folder.display()),
        (true, None) => "sudo caxton --local DATA agent unfreeze".to_owned(),
        (false, _) => "caxton agent unfreeze".to_owned(),
    }
}

fn summary(now: &Frozen) -> String {
    if !now.frozen {
        return "programs run".to_owned();
    }
    let parts = [
        Some("the programs of all tenants are stopped".to_owned()),
        now.since.as_ref().map(|since| format!("since {since}")),
        now.by.as_ref().map(|by| format!("by {by}")),
    ];
    let mut text = parts.into_iter().flatten().collect::<Vec<_>>().join(" ");
    if let Some(reason) = now.reason.as_ref().filter(|reason| !reason.is_empty()) {
        text = format!("{text}: {reason}");
    }
    sanitize(&text, false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_disk_and_lost_majority_suggest_the_local_freeze() {
        let error = |code| CliError::new(code, Exit::Failed, "refused");
        let named = |error: CliError| {
            error
                .fix
                .iter()
                .any(|fix| fix.to_string().contains("--local"))
        };
        assert!(named(with_local_freeze(error(&codes::NOT_DURABLE))));
        assert!(named(with_local_freeze(error(&codes::NOT_READY))));
        assert!(!named(with_local_freeze(error(&codes::FORBIDDEN))));
    }

    #[test]
    fn local_freeze_is_lifted_locally() {
        let mut now = Frozen {
            frozen: true,
            since: None,
            by: Some("operator:ada".to_owned()),
            reason: None,
            effective_on: Vec::new(),
            awaited: Vec::new(),
        };
        let local = Some(Path::new("/data"));
        assert_eq!(undo(&now, None), "caxton agent unfreeze");
        assert_eq!(undo(&now, local), "caxton agent unfreeze");
        now.by = Some("local:uid-0".to_owned());
        assert!(undo(&now, None).contains("--local DATA"));
        assert!(undo(&now, local).contains("--local /data"));
    }

    #[test]
    fn frozen_state_shows_time_operator_and_reason() {
        let mut now = Frozen {
            frozen: false,
            since: None,
            by: None,
            reason: None,
            effective_on: Vec::new(),
            awaited: Vec::new(),
        };
        assert_eq!(summary(&now), "programs run");
        now.frozen = true;
        assert_eq!(summary(&now), "the programs of all tenants are stopped");
        now.since = Some("2026-11-22T00:00:00Z".to_owned());
        now.by = Some("ada".to_owned());
        now.reason = Some("a key\u{1b}[2J may be lost".to_owned());
        assert_eq!(
            summary(&now),
            "the programs of all tenants are stopped since 2026-11-22T00:00:00Z by ada: a key\\u{1b}[2J may be lost"
        );
    }
}
