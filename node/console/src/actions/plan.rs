//! The API's request for each action of the console.

use caxton_api::{
    codes,
    paths::{self, fill},
};
use http::Method;
use serde_json::{Value, json};

use crate::{
    format::quoted,
    request::url,
    screens,
    view::agent_page,
    visit::{Fetched, trouble},
};

/// The request of an action.
#[derive(Debug)]
pub(super) struct Plan {
    pub(super) title: String,
    /// The words after `caxton`.
    pub(super) command: String,
    pub(super) method: Method,
    pub(super) path: String,
    /// Has a `reason` and a `message` if the operator may give them.
    pub(super) body: Value,
    /// The page that follows.
    pub(super) back: String,
}

/// What the operator has entered in the form, or confirms with it.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Given<'a> {
    pub(super) reason: &'a str,
    pub(super) message: &'a str,
    pub(super) grant: bool,
    pub(super) force: bool,
}

pub(super) fn plan(name: &str, target: &str, given: Given<'_>) -> Fetched<Plan> {
    let Given {
        reason,
        message,
        grant,
        force,
    } = given;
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
    let decide = |title, command, path, body| Plan {
        body,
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
            let mut command = format!("agent rollback {{}} --to {version}");
            command.extend(
                grant
                    .then_some(" --grant")
                    .into_iter()
                    .chain(force.then_some(" --force")),
            );
            Plan {
                body: json!({ "version": version, "grant": grant, "force": force }),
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
        "cancel-run" => Plan {
            body: json!({ "reason": reason, "message": message }),
            ..post(
                "Cancel run {}",
                "run cancel {}",
                paths::RUN_CANCEL,
                "runs/{}",
            )
        },
        "end-run" => Plan {
            body: json!({ "reason": reason, "message": message, "force": true }),
            ..post(
                "End run {} at once",
                "run cancel {} --force",
                paths::RUN_CANCEL,
                "runs/{}",
            )
        },
        "approve" => decide(
            "Approve {}",
            "approval approve {}",
            paths::APPROVAL_APPROVE,
            json!({ "reason": reason, "digest": version }),
        ),
        "refuse" => decide(
            "Refuse {}",
            "approval refuse {}",
            paths::APPROVAL_REFUSE,
            json!({ "reason": reason, "message": message, "digest": version }),
        ),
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decision_always_names_a_digest() {
        let approve = plan("approve", "msg_1.2@sha256:ab", Given::default()).unwrap();
        assert_eq!(approve.path, "/api/v1/approvals/msg_1.2/approve");
        assert_eq!(approve.body["digest"], "sha256:ab");
        assert_eq!(
            plan("approve", "msg_1.2", Given::default()).unwrap().body["digest"],
            ""
        );
    }

    #[test]
    fn action_on_an_entity_reaches_only_that_entity() {
        const ENTITY: &str = "acme/chat/a/b@c";
        assert_eq!(
            plan("revoke-agent", ENTITY, Given::default()).unwrap().body["agent"],
            ENTITY
        );
        let reinstate = plan("reinstate-agent", ENTITY, Given::default()).unwrap();
        assert_eq!(
            url(&reinstate.path, &[("dry_run", "true")]),
            "/api/v1/tenants/acme/agents/chat/reinstate?entity=a%2Fb%40c&dry_run=true"
        );
        assert!(plan("reinstate-agent", "acme/chat/", Given::default()).is_err());
        assert!(plan("stop", "acme/chat", Given::default()).is_ok());
        assert!(plan("stop", "acme/chat/alice", Given::default()).is_err());
    }
}
