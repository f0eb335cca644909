//! Changes from the console. A button leads to a page with the API's dry run and the equivalent command; only the form on that
//! page changes anything.

use axum::response::{IntoResponse as _, Redirect, Response};
use caxton_api::{
    codes,
    paths::{self, fill},
    types::{Agent, Approval, DryRun},
};
use http::Method;
use serde_json::{Value, json};

use crate::{
    format::{self, quoted},
    request::url,
    screens,
    sessions::locked,
    view::{Block, Cell, Field, Form, Page, Section, Tone, agent_page},
    visit::{Fetched, Visit, parse, trouble},
};

/// The request of an action.
#[derive(Debug)]
struct Plan {
    title: String,
    /// The words after `caxton`.
    command: String,
    method: Method,
    path: String,
    /// Has a `reason` if the operator may give one.
    body: Value,
    /// The page that follows.
    back: String,
}

fn plan(name: &str, target: &str, reason: &str) -> Fetched<Plan> {
    let entity = target.splitn(3, '/').nth(2);
    // SECURITY: another action, or an empty id, would reach the whole agent. The name of an actor has more parts too.
    if entity.is_some_and(|id| {
        id.is_empty() || !["revoke-agent", "reinstate-agent", "restart"].contains(&name)
    }) {
        return Err(trouble(
            codes::INVALID_VALUE,
            "this action does not take this entity",
        ));
    }
    // An id can contain `@`.
    let (subject, version) = target
        .split_once('@')
        .filter(|_| entity.is_none())
        .unwrap_or((target, ""));
    let (parts, word) = (Vec::from_iter(subject.split('/').take(2)), quoted(subject));
    let post = |title: &str, command: &str, path: &str, back: &str| Plan {
        title: title.replace("{}", subject),
        command: command.replace("{}", &word),
        method: Method::POST,
        path: if path.matches('{').count() == 2 {
            fill(path, &parts)
        } else {
            fill(path, &[subject])
        },
        body: Value::Null,
        back: fill(&format!("/console/{back}"), &parts),
    };
    let delete = |title, command, path, back| Plan {
        method: Method::DELETE,
        ..post(title, command, path, back)
    };
    let with_reason = |plan: Plan| Plan {
        body: json!({ "reason": reason }),
        ..plan
    };
    let revoke = |kind: &str, back| Plan {
        body: json!({ kind: subject, "reason": reason }),
        ..post(
            &format!("Revoke {kind} {{}}"),
            &format!("revoke {kind} {{}}"),
            paths::ACCESS_REVOCATIONS,
            back,
        )
    };
    // The target is `APPROVAL@DIGEST`. The API refuses an empty digest.
    let decide = |title, command, path| Plan {
        body: json!({ "reason": reason, "digest": version }),
        ..post(title, command, path, "approvals/{}")
    };
    let agent = "agents/{}/{}";
    let back_to_subject = |plan: Plan| Plan {
        back: agent_page(subject).unwrap_or(plan.back),
        ..plan
    };
    Ok(match name {
        "start" => post("Start {}", "agent start {}", paths::AGENT_START, agent),
        "stop" => post("Stop {}", "agent stop {}", paths::AGENT_STOP, agent),
        "rollback" | "abort-canary" => {
            let version: u64 = version
                .parse()
                .map_err(|_other| trouble(codes::INVALID_VALUE, "the version is not a number"))?;
            let title = match name {
                "rollback" => format!("Roll {{}} back to version {version}"),
                _ => "Abort the canary of {}".to_owned(),
            };
            let command = format!("agent rollback {{}} --to {version}");
            Plan {
                body: json!({ "version": version }),
                ..post(&title, &command, paths::AGENT_ROLLBACK, agent)
            }
        }
        "revoke-agent" => back_to_subject(revoke("agent", agent)),
        "reinstate-agent" => {
            let plan = post(
                "Reinstate {}",
                "agent reinstate {}",
                paths::AGENT_REINSTATE,
                agent,
            );
            back_to_subject(Plan {
                path: url(&plan.path, &[("entity", entity.unwrap_or_default())]),
                ..plan
            })
        }
        "replay" => post(
            "Replay {}",
            "message dead-letters replay {}",
            paths::DEAD_LETTER_REPLAY,
            "dead-letters",
        ),
        "cancel-run" => with_reason(post(
            "Cancel run {}",
            "run cancel {}",
            paths::RUN_CANCEL,
            "runs/{}",
        )),
        "end-run" => Plan {
            body: json!({ "reason": reason, "force": true }),
            ..post(
                "End run {} at once",
                "run cancel {} --force",
                paths::RUN_CANCEL,
                "runs/{}",
            )
        },
        "approve" => decide("Approve {}", "approval approve {}", paths::APPROVAL_APPROVE),
        "refuse" => decide("Refuse {}", "approval refuse {}", paths::APPROVAL_REFUSE),
        "restart" => post(
            "Restart {}",
            "node actors restart {}",
            paths::ACTOR_RESTART,
            "cluster",
        ),
        "drain" => post(
            "Drain {}",
            "cluster drain {}",
            paths::NODE_DRAIN,
            "nodes/{}",
        ),
        "undrain" => delete(
            "End the drain of {}",
            "cluster drain {} --undo",
            paths::NODE_DRAIN,
            "nodes/{}",
        ),
        "freeze" => with_reason(post(
            "Freeze all programs",
            "agent freeze --all",
            paths::FREEZE,
            "emergency",
        )),
        "unfreeze" => delete(
            "Unfreeze all programs",
            "agent unfreeze",
            paths::FREEZE,
            "emergency",
        ),
        "block" => post(
            "Block tenant {}",
            "tenant block {}",
            paths::TENANT_BLOCK,
            "emergency",
        ),
        "unblock" => delete(
            "Unblock tenant {}",
            "tenant block {} --undo",
            paths::TENANT_BLOCK,
            "emergency",
        ),
        "revoke-key" => revoke("key", "credentials"),
        "revoke-operator" => revoke("operator", "credentials"),
        "reinstate-operator" => post(
            "Reinstate {}",
            "operator reinstate {}",
            paths::OPERATOR_REINSTATE,
            "credentials",
        ),
        "unlock" => delete(
            "Unlock the password of {}",
            "operator password {} --unlock",
            paths::OPERATOR_PASSWORD_LOCK,
            "credentials",
        ),
        "terminate" => with_reason(post(
            "Terminate session {}",
            "session terminate {}",
            paths::SESSION_TERMINATE,
            "sessions",
        )),
        "terminate-all" => with_reason(post(
            "Terminate all remote sessions",
            "session terminate-all",
            paths::SESSIONS_TERMINATE_ALL,
            "sessions",
        )),
        "rotate" => Plan {
            body: json!({ "kind": "intermediate" }),
            ..post(
                "Rotate the intermediate authority",
                "security rotate-intermediate",
                paths::ROTATIONS,
                "trust",
            )
        },
        _ => return Err(screens::unknown()),
    })
}

/// The page that asks for a confirmation.
pub(crate) async fn confirmation(visit: &Visit, name: &str) -> Fetched<Page> {
    let (mut target, mut sections) = (visit.fields.get("target").to_owned(), Vec::new());
    // SECURITY: the form has the digest of the content on its own page, whichever link has led there.
    if matches!(name, "approve" | "refuse") {
        let approval = visit
            .get::<Approval>(&fill(paths::APPROVAL, &[&target]))
            .await?;
        sections.push(screens::runs::held_call(&approval));
        target = format!("{}@{}", approval.id, approval.digest);
    }
    let plan = plan(name, &target, "")?;
    let tried = visit
        .api()
        .send(
            plan.method.clone(),
            &url(&plan.path, &[("dry_run", "true")]),
            &plan.body,
        )
        .await;
    let tried = tried.and_then(|bytes| parse::<DryRun>(&bytes));
    let is_refused = tried
        .as_ref()
        .is_err_and(|trouble| trouble.status < 500 && trouble.status != 429);
    let mut section = Section::new("effect", "Effect", format::command(&plan.command, &[])).show(
        tried,
        |section, tried| {
            section.with(Block::Note(
                if tried.changes {
                    Tone::Warning
                } else {
                    Tone::Plain
                },
                format!("This {}.", tried.effect),
            ))
        },
    );
    if !is_refused {
        let mut fields = vec![Field::hidden("target", &target)];
        fields.extend(
            plan.body
                .get("reason")
                .map(|_| Field::text("reason", "Reason, for the audit log", "", "")),
        );
        section = section.with(Form::post(
            &fill("/console/actions/{}", &[name]),
            &plan.title,
            fields,
        ));
    }
    let back = if name == "cancel-run" {
        "Back"
    } else {
        "Cancel"
    };
    sections.push(section.with(Block::Links(vec![Cell::link(back, plan.back)])));
    Ok(Page::new("", format!("{}?", plan.title), sections))
}

pub(crate) async fn perform(visit: &Visit, name: &str) -> Fetched<Response> {
    let plan = plan(name, visit.fields.get("target"), visit.fields.get("reason"))?;
    if name == "abort-canary" {
        require_canary(visit).await?;
    }
    let result: Value = parse(
        &visit
            .api()
            .send(plan.method, &plan.path, &plan.body)
            .await?,
    )
    .unwrap_or_default();
    let awaited = result
        .get("awaited")
        .and_then(Value::as_array)
        .into_iter()
        .flatten();
    let awaited = Vec::from_iter(awaited.filter_map(Value::as_str)).join(", ");
    let pending = if awaited.is_empty() {
        String::new()
    } else {
        format!(" Not confirmed yet by {awaited}.")
    };
    let outcome = if name == "replay" {
        " The message is queued; if it fails again, it returns to this list."
    } else {
        ""
    };
    locked(&visit.session.state).notice = Some(format!("Done: {}.{pending}{outcome}", plan.title));
    Ok(Redirect::to(&plan.back).into_response())
}

/// Refuses if the canary has ended since the page was shown: the request would roll back a version that was promoted.
async fn require_canary(visit: &Visit) -> Fetched<()> {
    let parts = Vec::from_iter(visit.fields.get("target").split(['/', '@']).take(2));
    let agent = visit.get::<Agent>(&fill(paths::AGENT, &parts)).await?;
    match agent.canary {
        Some(canary) if canary.state == "running" => Ok(()),
        _ => Err(trouble(
            codes::CONFLICT,
            format!(
                "the canary has ended, and the agent has version {}",
                agent.version
            ),
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decision_always_names_a_digest() {
        let approve = plan("approve", "msg_1.2@sha256:ab", "").unwrap();
        assert_eq!(approve.path, "/api/v1/approvals/msg_1.2/approve");
        assert_eq!(approve.body["digest"], "sha256:ab");
        assert_eq!(plan("approve", "msg_1.2", "").unwrap().body["digest"], "");
    }

    #[test]
    fn action_on_an_entity_reaches_only_that_entity() {
        const ENTITY: &str = "acme/chat/a/b@c";
        assert_eq!(
            plan("revoke-agent", ENTITY, "").unwrap().body["agent"],
            ENTITY
        );
        let reinstate = plan("reinstate-agent", ENTITY, "").unwrap();
        assert_eq!(
            url(&reinstate.path, &[("dry_run", "true")]),
            "/api/v1/tenants/acme/agents/chat/reinstate?entity=a%2Fb%40c&dry_run=true"
        );
        assert!(plan("reinstate-agent", "acme/chat/", "").is_err());
        assert!(plan("stop", "acme/chat", "").is_ok());
        assert!(plan("stop", "acme/chat/alice", "").is_err());
    }
}
