//! `caxton doctor`: diagnoses problems, from the context to the disks of all members, and suggests fixes.

mod cluster;
mod deadlocks;
mod local;
mod remote;

use std::borrow::Cow;

use caxton_api::{
    paths,
    types::{Finding, FindingReason, HealthCheck},
};
use owo_colors::OwoColorize as _;
use serde::Serialize;
use serde_json::{Value, json};

use super::App;
use crate::{
    args::Doctor,
    client::Request,
    error::{CliError, is_safe_to_paste},
    exit::Exit,
    fixes::{Fixes, Invocation},
    render::{document, shapes, table::Tone, wrapped},
    values::sanitize,
};

const PROBLEMS_MAX: usize = 100;

/// The result of a check.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum CheckStatus {
    Pass,
    Warn,
    Fail,
    Skip,
}

/// A check with its finding.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub(super) struct Check {
    check: Cow<'static, str>,
    result: CheckStatus,
    found: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    advice: Option<String>,
    /// A command that fixes the problem, or shows more of it.
    #[serde(skip_serializing_if = "Option::is_none")]
    command: Option<String>,
    /// The node with the finding, if it is not the node of the context.
    #[serde(skip_serializing_if = "Option::is_none")]
    node: Option<String>,
}

impl Check {
    fn pass(check: impl Into<Cow<'static, str>>, found: impl Into<String>) -> Self {
        Self {
            check: check.into(),
            result: CheckStatus::Pass,
            found: found.into(),
            advice: None,
            command: None,
            node: None,
        }
    }

    fn skip(check: &'static str, why: impl Into<String>) -> Self {
        Self {
            result: CheckStatus::Skip,
            ..Self::pass(check, why)
        }
    }

    fn warn(check: &'static str, found: impl Into<String>, advice: impl Into<String>) -> Self {
        Self {
            result: CheckStatus::Warn,
            advice: Some(advice.into()),
            ..Self::pass(check, found)
        }
    }

    fn fail(check: &'static str, found: impl Into<String>, advice: impl Into<String>) -> Self {
        Self {
            result: CheckStatus::Fail,
            ..Self::warn(check, found, advice)
        }
    }

    fn with_command(self, command: impl Into<String>) -> Self {
        Self {
            command: Some(command.into()),
            ..self
        }
    }

    /// Whether all nodes report the same for this check.
    fn is_of_cluster(&self) -> bool {
        matches!(
            &*self.check,
            "freeze" | "control-group" | "api-keys" | "policies" | "root" | "intermediate"
        )
    }

    /// A check by the node itself.
    fn of_node(check: HealthCheck) -> Self {
        let HealthCheck {
            name,
            status,
            text,
            remedy,
        } = check;
        Self {
            result: match status.as_str() {
                "pass" => CheckStatus::Pass,
                "warn" => CheckStatus::Warn,
                // SECURITY: an unknown status counts as a failure.
                _ => CheckStatus::Fail,
            },
            command: remedy
                .as_ref()
                .and_then(|_| command_for(&name))
                .map(str::to_owned),
            advice: remedy,
            ..Self::pass(name, text)
        }
    }

    fn of_error(check: &'static str, error: &CliError) -> Self {
        let mut found = vec![error.what.clone()];
        found.extend(error.why.iter().map(|why| why.trim().to_owned()));
        let Fixes { hints, commands } = Invocation::default().fixes(error);
        let command = commands
            .into_iter()
            .find(|command| command != "caxton doctor");
        Self {
            result: CheckStatus::Fail,
            advice: (!hints.is_empty()).then(|| hints.join("; ")),
            command,
            ..Self::pass(check, found.join(": "))
        }
    }
}

/// Ends the freeze of the cluster. With `--local` it would end only a freeze of that node.
const UNFREEZE: &str = "caxton agent unfreeze";

/// A suggested command, with the flags by which `doctor` has reached its node.
fn on_same_node(app: &App, command: &str) -> String {
    if command == UNFREEZE && app.global.local.is_some() {
        return command.to_owned();
    }
    app.invocation.on_same_node(command)
}

/// The command for a check of a node that does not pass.
fn command_for(check: &str) -> Option<&'static str> {
    Some(match check {
        "drain" => "caxton cluster drain --undo",
        "freeze" => UNFREEZE,
        "dead-letters" => "caxton message dead-letters list",
        "api-keys" => "caxton apikey list",
        "members" | "control-group" | "ports" | "mtu" | "seeds" | "contact" => {
            "caxton cluster members -o wide"
        }
        "root" | "intermediate" | "revocation-lists" | "certificate" => "caxton security show",
        "policies" => "caxton policy list",
        "clocks" => "timedatectl status",
        _ => return None,
    })
}

pub(super) async fn run(app: &App, args: Doctor) -> Result<Exit, CliError> {
    let mut checks = checks(app).await;
    let problems = problems(app, &checks).await;
    // The check does not say whether the freeze is that of one node.
    let is_local = |finding: &&Finding| finding.reason == FindingReason::NodeFrozen;
    if let Some(local) = problems.iter().find(is_local) {
        let frozen = checks.iter_mut().filter(|check| check.check == "freeze");
        frozen
            .filter_map(|check| check.command.as_mut())
            .for_each(|command| command.clone_from(&local.command));
    }
    show(app, &problems, &checks, args.strict)?;
    Ok(verdict(&problems, &checks, args.strict))
}

/// The problems that the node finds in the cluster. If it cannot be asked, a check says why.
async fn problems(app: &App, checks: &[Check]) -> Vec<Finding> {
    let is_answering = checks
        .iter()
        .any(|check| check.check == "access" && check.result == CheckStatus::Pass);
    let Some(client) = app.client().ok().filter(|_| is_answering) else {
        return Vec::new();
    };
    let tenant = app.global.tenant.as_deref();
    let request = Request::get(paths::PROBLEMS).query_if("tenant", tenant);
    let found = client.list(request, PROBLEMS_MAX);
    let mut found: Vec<Finding> = found.await.unwrap_or_default();
    for finding in &mut found {
        let command = Some(&*finding.command).filter(|command| is_safe_to_paste(command));
        finding.command = on_same_node(app, command.unwrap_or("caxton doctor"));
    }
    found
}

/// Runs all checks.
pub(super) async fn checks(app: &App) -> Vec<Check> {
    let mut checks = remote::checks(app).await;
    checks.extend(local::checks());
    for command in checks.iter_mut().filter_map(|check| check.command.as_mut()) {
        *command = on_same_node(app, command);
    }
    checks
}

fn verdict(problems: &[Finding], checks: &[Check], strict: bool) -> Exit {
    let bad = |check: &Check| {
        check.result == CheckStatus::Fail || (strict && check.result == CheckStatus::Warn)
    };
    if checks.iter().any(bad) || (strict && problems.iter().any(|finding| finding.is_critical)) {
        Exit::Findings
    } else {
        Exit::Ok
    }
}

fn show(app: &App, problems: &[Finding], checks: &[Check], strict: bool) -> Result<(), CliError> {
    if app.terminal.format.is_human() {
        let width = app.terminal.width();
        return app
            .terminal
            .write(&(listed(problems, width) + &human(checks, width)));
    }
    if app.terminal.format == crate::render::Format::Ndjson {
        return app.terminal.list(&shapes::CHECK, checks);
    }
    let word = if verdict(problems, checks, strict) == Exit::Ok {
        "ok"
    } else {
        "refused"
    };
    let report =
        json!({ "verdict": word, "problems": problems, "checks": document::value(&checks)? });
    let name: fn(&Value) -> String = |report| {
        report
            .get("verdict")
            .and_then(Value::as_str)
            .unwrap_or_default()
            .to_owned()
    };
    app.terminal.item(
        &crate::render::Shape {
            kind: "Checkup",
            name,
            ..shapes::CHECK
        },
        &report,
    )
}

/// The problems, before the checks.
fn listed(problems: &[Finding], width: Option<usize>) -> String {
    let mut text = String::new();
    for finding in problems {
        let (word, tone) = if finding.is_critical {
            ("critical", Tone::Bad)
        } else {
            ("warning ", Tone::Notable)
        };
        let lines = wrapped("          ", &finding.text, width.unwrap_or(usize::MAX));
        text += &format!("{}  {}", tone.paint(word), lines.trim_start());
        if !finding.command.starts_with("caxton doctor") {
            text += &format!("          {}\n", finding.command);
        }
    }
    if !text.is_empty() {
        text.push('\n');
    }
    text
}

fn human(checks: &[Check], width: Option<usize>) -> String {
    let mut text = String::new();
    let widest = checks
        .iter()
        .map(|check| check.check.len())
        .max()
        .unwrap_or_default();
    for check in checks {
        let word = match check.result {
            CheckStatus::Pass => "[pass]".green().to_string(),
            CheckStatus::Warn => "[warn]".yellow().to_string(),
            CheckStatus::Fail => "[fail]".red().bold().to_string(),
            CheckStatus::Skip => "[skip]".dimmed().to_string(),
        };
        let (room, indent) = (width.unwrap_or(usize::MAX), " ".repeat(widest + 9));
        let node = check
            .node
            .as_ref()
            .map(|node| format!("{node}: "))
            .unwrap_or_default();
        let found = wrapped(&indent, &format!("{node}{}", check.found), room);
        let name = sanitize(&check.check, false);
        text.push_str(&format!(
            "{word} {name:<widest$}  {}",
            found.get(indent.len()..).unwrap_or("\n")
        ));
        if let Some(advice) = check
            .advice
            .as_ref()
            .filter(|advice| Some(*advice) != check.command.as_ref())
        {
            text.push_str(&wrapped(&format!("{indent}hint: "), advice, room));
        }
        if let Some(command) = &check.command {
            text.push_str(&format!("{indent}fix:  {}\n", sanitize(command, false)));
        }
    }
    let count = |result| checks.iter().filter(|check| check.result == result).count();
    text.push_str(&format!(
        "{} passed, {}, {} failed, {} skipped\n",
        count(CheckStatus::Pass),
        caxton_api::types::counted(count(CheckStatus::Warn), "warning"),
        count(CheckStatus::Fail),
        count(CheckStatus::Skip),
    ));
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warnings_are_findings_only_with_strict() {
        let pass = Check::pass("trust", "good");
        let warn = Check::warn("limits", "open files 1024", "raise it");
        let fail = Check::fail("node", "away", "start it");
        assert_eq!(verdict(&[], &[pass.clone(), warn.clone()], false), Exit::Ok);
        assert_eq!(
            verdict(&[], &[pass.clone(), warn.clone()], true),
            Exit::Findings
        );
        assert_eq!(verdict(&[], &[pass, fail], false), Exit::Findings);
    }

    #[test]
    fn checks_of_the_node_keep_text_and_remedy() {
        let of_node = |status: &str| {
            Check::of_node(HealthCheck {
                name: "disk".to_owned(),
                status: status.to_owned(),
                text: "no space".to_owned(),
                remedy: Some("free some".to_owned()),
            })
        };
        assert_eq!(
            of_node("fail"),
            Check::fail("disk", "no space", "free some")
        );
        assert_eq!(of_node("warn").result, CheckStatus::Warn);
        assert_eq!(of_node("worse").result, CheckStatus::Fail);
    }

    #[test]
    fn checks_show_advice_for_their_findings() {
        let checks = [
            Check::pass("trust", "good"),
            Check::warn("limits", "open files 1024", "raise it").with_command("ulimit -n 65536"),
        ];
        let drawn = anstream::adapter::strip_str(&human(&checks, None)).to_string();
        assert_eq!(
            drawn,
            "[pass] trust   good\n\
             [warn] limits  open files 1024\n\
             \x20              hint: raise it\n\
             \x20              fix:  ulimit -n 65536\n\
             1 passed, 1 warning, 0 failed, 0 skipped\n"
        );
    }
}
