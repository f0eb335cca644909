//! Rules that every row must follow.

use std::collections::BTreeSet;

use super::*;
use crate::paths;

#[test]
fn each_operation_is_declared_once_and_completely() {
    let mut ids = BTreeSet::new();
    for row in all() {
        assert!(ids.insert(row.id), "{} is declared twice", row.id);
        assert_eq!(find(row.method.as_str(), row.path).unwrap().id, row.id);
        assert!(!row.summary.is_empty() && !row.tag.is_empty(), "{}", row.id);
        assert_ne!(row.access, Access::OneOf(&[]), "{} has no action", row.id);
        assert_ne!(row.effect, Effect::Change(&[]), "{} has no event", row.id);
        assert!(row.replies.iter().any(|one| one.status < 300), "{}", row.id);
    }
}

#[test]
fn only_get_and_two_questions_change_nothing() {
    let is_post = |row: &&Operation| row.method != Method::Get;
    let reads = all().iter().filter(|row| row.effect == Effect::Read);
    let ids: Vec<_> = reads.filter(is_post).map(|row| row.id).collect();
    assert_eq!(ids, ["check_access", "evaluate_policies"]);
    let mut gets = all().iter().filter(|row| row.method == Method::Get);
    assert!(gets.all(|row| row.effect == Effect::Read));
}

#[test]
fn paths_have_the_parameters_of_their_target_and_responder() {
    for row in all() {
        let mut needed = match row.access {
            Access::Action(_, Target::Agent | Target::AgentOrEntity | Target::AgentKeys) => {
                vec!["tenant", "agent"]
            }
            Access::Action(_, Target::Tenant) => vec!["tenant"],
            Access::Action(_, Target::Operator) => vec!["operator"],
            Access::Action(_, Target::Policy) => vec!["policy"],
            Access::Action(_, Target::Group) => vec!["group"],
            Access::Action(_, Target::External(kind)) => vec!["tenant", kind.as_str()],
            _ => Vec::new(),
        };
        match row.responder {
            Responder::Agent => needed.extend(["tenant", "agent"]),
            Responder::Node => needed.push("node"),
            _ => {}
        }
        for name in needed {
            assert!(row.path_parameters().any(|own| own == name), "{}", row.id);
        }
    }
}

#[test]
fn backup_is_a_read_with_an_audit_event() {
    let backup = find("GET", paths::BACKUP).unwrap();
    assert_eq!(backup.effect, Effect::Read);
    assert_eq!(backup.events(), [EventType::AdminCreated]);
}

#[test]
fn head_is_found_as_get() {
    assert_eq!(find("HEAD", paths::AGENT_LOGS).unwrap().id, "list_log");
    assert!(find("PATCH", paths::AGENT).is_none());
    assert!(find("GET", "unmatched").is_none());
}

#[test]
fn every_way_to_stop_or_revoke_something_is_an_emergency_action() {
    let words = "revocations rotations freeze block stop revoke terminate";
    let is_named = |row: &&Operation| words.split(' ').any(|word| row.path.contains(word));
    let posts = all().iter().filter(|row| row.method == Method::Post);
    let classes: Vec<_> = posts.filter(is_named).map(|row| row.limit).collect();
    assert_eq!(classes, [LimitClass::Emergency; 11]);
}

#[test]
fn granting_authority_or_starting_something_has_no_reserve() {
    for (method, path) in [
        ("DELETE", paths::FREEZE),
        ("DELETE", paths::TENANT_BLOCK),
        ("POST", paths::API_KEYS),
        ("POST", paths::AGENT_START),
        ("POST", paths::OPERATOR_REINSTATE),
        ("GET", paths::ACCESS_REVOCATIONS),
    ] {
        assert_eq!(find(method, path).unwrap().limit, LimitClass::Ordinary);
    }
}

#[test]
fn only_messages_and_their_replies_use_the_limit_of_messages() {
    let rows = all().iter().filter(|row| row.limit == LimitClass::Message);
    let ids: BTreeSet<_> = rows.map(|row| row.id).collect();
    assert_eq!(
        ids,
        [
            "call_a2a",
            "call_mcp",
            "create_chat_completion",
            "deliver_hook",
            "get_a2a_card",
            "get_card",
            "get_only_a2a_card",
            "get_run",
            "list_openai_models",
            "deliver_promise",
            "send_message",
            "send_messages",
            "stream_reply",
            "stream_run"
        ]
        .into()
    );
}

/// Whoever may send to a run can also resolve its promises, which are not for its user.
#[test]
fn end_users_only_send_and_follow_their_runs() {
    let ids = all()
        .iter()
        .filter(|row| row.is_for_users)
        .map(|row| row.id);
    assert_eq!(
        Vec::from_iter(ids),
        [
            "stream_reply",
            "send_message",
            "get_run",
            "stream_run",
            "cancel_run",
            "create_chat_completion"
        ]
    );
}

/// No policy applies on the local socket.
#[test]
fn the_local_socket_changes_only_the_freeze() {
    let local = all().iter().filter(|row| row.is_local);
    let changes = local.filter(|row| row.effect != Effect::Read);
    let ids: Vec<_> = changes.map(|row| row.id).collect();
    assert_eq!(ids, ["freeze", "unfreeze"]);
}
