//! Checks of the context and its node.

use caxton_api::{
    paths,
    types::{Health, Node, NodeChecks, Whoami},
};
use jiff::{Timestamp, civil::DateTime, fmt::rfc2822, tz::TimeZone};
use reqwest::{Response, header::DATE};

use super::{
    super::{App, freeze},
    Check, cluster,
};
use crate::{
    client::{Client, Request},
    context::Contexts,
    error::CliError,
    explain,
    values::shell_word,
};

/// From this clock difference on, there is a warning.
const SKEW_WARN_SECONDS: u64 = 5;
/// From this clock difference on, tokens and certificates begin to fail.
const SKEW_FAIL_SECONDS: u64 = 60;

/// The checks of the context, its node and the cluster of that one.
pub(super) async fn checks(app: &App) -> Vec<Check> {
    let mut checks = Vec::new();
    let client = match connect(app, &mut checks) {
        Ok(client) => client,
        Err(error) => {
            checks.push(Check::of_error("context", &error));
            checks.extend(skip(
                &[
                    "node",
                    "trust",
                    "readiness",
                    "clock",
                    "access",
                    "certificate",
                ],
                "no context",
            ));
            return checks;
        }
    };
    match client.send(Request::get(paths::LIVE)).await {
        Err(error) => {
            unreachable(&mut checks, &error);
            checks
        }
        Ok(answer) => {
            let (place, trust) = match client.local_data() {
                Some(data) => (
                    format!("answers in {}", data.display()),
                    "local socket: the system identifies node and user",
                ),
                None => (
                    format!("answers at {}", client.server()),
                    "TLS 1.3, issued by the context's authority",
                ),
            };
            checks.push(Check::pass("node", place));
            checks.push(Check::pass("trust", trust));
            checks.push(clock(&answer, Timestamp::now()));
            let mut probed = readiness(&client).await;
            let Some(node) = access(&client, &mut probed).await else {
                return [checks, probed].concat();
            };
            let nodes = cluster::of_nodes(&client).await;
            let mut listed = nodes.iter().flat_map(|(nodes, _missing)| nodes);
            if let Some(own) = listed.find(|one| one.name == node.name) {
                add_findings(&mut probed, own);
            }
            checks.extend(probed);
            checks.extend(protection(node.development, &checks));
            let of_cluster = cluster::checks(&client, &node.name, nodes, &checks).await;
            checks.extend(of_cluster);
            checks.push(super::deadlocks::check(&client).await);
            checks
        }
    }
}

/// Warns of a production node without encryption at rest or process isolation. The node has these checks only if it or another member
/// has the protection. It does not warn itself, because that would raise the alerts of a cluster that has always run so.
fn protection(is_development: bool, checks: &[Check]) -> Option<Check> {
    let all = [
        ("encryption", "encryption at rest"),
        ("workers", "process isolation"),
    ];
    let lacking = all
        .into_iter()
        .filter(|(name, _)| !is_development && checks.iter().all(|check| check.check != *name));
    let lacking: Vec<_> = lacking.map(|(_, words)| words).collect();
    let advice = "remove isolation: none, encryption.key_file: none and security.require_protection: false from the settings of every node";
    (!lacking.is_empty()).then(|| {
        Check::warn(
            "protection",
            format!("this production node has no {}", lacking.join(" and no ")),
            advice,
        )
    })
}

fn connect(app: &App, checks: &mut Vec<Check>) -> Result<Client, CliError> {
    let client = app.client()?;
    checks.push(match &client.target().context {
        Some(name) => file(&app.contexts()?, name),
        None => Check::skip(
            "context",
            "no context in use: flags or environment variables select the node",
        ),
    });
    Ok(client)
}

fn file(contexts: &Contexts, name: &str) -> Check {
    let path = contexts
        .file(name)
        .map(|path| path.display().to_string())
        .unwrap_or_default();
    match contexts.exposed(name) {
        Ok(None) => Check::pass(
            "context",
            format!("{name}, {path} is readable only by its owner"),
        ),
        Ok(Some(mode)) => Check::fail(
            "context",
            format!("{path} contains an API key and has mode {mode:04o}"),
            "replace the key if other people use this machine",
        )
        .with_command(format!("chmod 600 {}", shell_word(&path))),
        Err(error) => Check::of_error("context", &error),
    }
}

fn skip(names: &[&'static str], why: &str) -> Vec<Check> {
    names.iter().map(|name| Check::skip(name, why)).collect()
}

fn unreachable(checks: &mut Vec<Check>, error: &CliError) {
    let rest = ["clock", "readiness", "access", "certificate"];
    if error.code == explain::NOT_TRUSTED.code {
        checks.push(Check::pass("node", "a server answers"));
        checks.push(Check::of_error("trust", error));
        checks.extend(skip(&rest, "not trusted"));
    } else {
        checks.push(Check::of_error("node", error));
        checks.extend(skip(&["trust"], "no node"));
        checks.extend(skip(&rest, "no node"));
    }
}

/// Compares the `Date` header of the node with the local clock. The header has whole seconds, so one second is normal.
fn clock(answer: &Response, now: Timestamp) -> Check {
    let date = answer
        .headers()
        .get(DATE)
        .and_then(|date| date.to_str().ok());
    skew(date, now)
}

fn skew(date: Option<&str>, now: Timestamp) -> Check {
    let Some(there) = date.and_then(http_date) else {
        return Check::skip("clock", "the node does not report its time");
    };
    let skew = now.as_second().abs_diff(there.as_second());
    let found = format!("{skew} s difference");
    let advice = "synchronize both clocks with a time server";
    let command = "timedatectl status";
    match skew {
        0..SKEW_WARN_SECONDS => Check::pass("clock", found),
        SKEW_WARN_SECONDS..SKEW_FAIL_SECONDS => {
            Check::warn("clock", found, advice).with_command(command)
        }
        _ => Check::fail("clock", found, advice).with_command(command),
    }
}

/// Parses `Sun, 06 Nov 1994 08:49:37 GMT` (RFC 9110, section 5.6.7), the only format that servers send.
fn http_date(text: &str) -> Option<Timestamp> {
    let utc = DateTime::strptime("%a, %d %b %Y %H:%M:%S GMT", text).ok();
    let plain = utc
        .and_then(|time| time.to_zoned_datetime(TimeZone::UTC).ok())
        .map(|zoned| zoned.timestamp());
    plain.or_else(|| rfc2822::parse(text).ok().map(|zoned| zoned.timestamp()))
}

/// The readiness of the node, and its own checks.
async fn readiness(client: &Client) -> Vec<Check> {
    let seen = async {
        let answer = client.send(Request::get(paths::READY)).await?;
        let ready = answer.status().is_success();
        let body = client.bytes(answer).await?;
        Ok::<_, CliError>((ready, serde_json::from_slice::<Health>(&body).ok()))
    };
    match seen.await {
        Err(error) => vec![Check::of_error("readiness", &error)],
        Ok((is_ready, health)) => {
            let (reasons, own) = health.map_or_else(Default::default, |health| {
                (health.reasons.join("; "), health.checks)
            });
            let advice = "see the checks below, and the node's log";
            let first = if is_ready {
                Check::pass("readiness", "ready")
            } else {
                Check::fail("readiness", format!("not ready: {reasons}"), advice)
            };
            let own = own.into_iter().map(Check::of_node);
            [first].into_iter().chain(own).collect()
        }
    }
}

/// The probe needs no credential, and so withholds the findings that name something. The node's list of checks has them.
fn add_findings(probed: &mut [Check], own: &NodeChecks) {
    // `access` has added the operator and the reason to the finding of the freeze.
    for whole in own.checks.iter().filter(|one| one.name != freeze::CHECK) {
        if let Some(check) = probed.iter_mut().find(|check| check.check == whole.name) {
            let public = std::mem::replace(check, Check::of_node(whole.clone()));
            // The first line repeats the findings of the failed checks.
            if let Some(readiness) = probed.first_mut() {
                readiness.found = readiness.found.replace(&public.found, &whole.text);
            }
        }
    }
}

async fn access(client: &Client, checks: &mut Vec<Check>) -> Option<Node> {
    let who: Whoami = match client.call(Request::get(paths::WHOAMI)).await {
        Ok(who) => who,
        Err(error) => {
            checks.push(Check::of_error("access", &error));
            checks.extend(skip(&["certificate"], "no access"));
            return None;
        }
    };
    checks.push(Check::pass(
        "access",
        format!("{} by {}", who.principal, who.method),
    ));
    let frozen = |check: &&mut Check| check.check == freeze::CHECK && check.advice.is_some();
    if let Some(check) = checks.iter_mut().find(frozen)
        && let Some(found) = freeze::details(client).await
    {
        check.found = found;
    }
    let path = paths::fill(paths::NODE, &[&who.node]);
    match client.call::<Node>(Request::get(path)).await {
        Ok(node) => Some(node),
        Err(error) if error.status == Some(403) => {
            checks.push(Check::skip(
                "nodes",
                "this credential may not read the node",
            ));
            None
        }
        Err(error) => {
            checks.push(Check::of_error("nodes", &error));
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{super::CheckStatus, *};

    #[test]
    fn production_node_is_told_which_protection_it_lacks() {
        let found = |is_development, names: &[&'static str]| {
            let checks: Vec<_> = names.iter().map(|name| Check::pass(*name, "")).collect();
            protection(is_development, &checks).map(|check| check.found)
        };
        assert_eq!(
            found(false, &["workers"]).unwrap(),
            "this production node has no encryption at rest"
        );
        assert_eq!(
            [found(true, &[]), found(false, &["workers", "encryption"])],
            [None, None]
        );
    }

    #[test]
    fn clock_differences_are_reported() {
        let now: Timestamp = "2026-11-21T12:00:00Z".parse().unwrap();
        for (date, expected) in [
            (Some("Sat, 21 Nov 2026 11:59:59 GMT"), CheckStatus::Pass),
            (Some("Sat, 21 Nov 2026 12:00:30 GMT"), CheckStatus::Warn),
            (Some("Sat, 21 Nov 2026 11:00:00 GMT"), CheckStatus::Fail),
            (Some("noon"), CheckStatus::Skip),
            (None, CheckStatus::Skip),
        ] {
            assert_eq!(skew(date, now).result, expected, "{date:?}");
        }
    }
}
