//! Arguments: what is rejected before any request, and what the error suggests.

use std::fs;

use serde_json::Value;

use crate::home::Home;

#[test]
fn misspelt_commands_get_a_suggestion() {
    for args in [
        &["agnet", "list"][..],
        &["agent", "lst"],
        &["agent", "list", "--limt", "3"],
    ] {
        let ran = Home::new().run(args);
        assert_eq!((ran.code, ran.out.as_str()), (2, ""), "{args:?}");
        assert!(ran.err.contains("did you mean"), "{args:?}: {}", ran.err);
    }
}

#[test]
fn help_succeeds_and_a_missing_command_is_a_usage_error() {
    for (args, code) in [
        (&["--version"][..], 0),
        (&["agent", "--help"], 0),
        (&["agent"], 2),
    ] {
        assert_eq!(Home::new().run(args).code, code, "{args:?}");
    }
}

#[test]
fn former_command_names_still_work() {
    let home = Home::with_absent_node();
    let run = |line: &str| home.run(&line.split(' ').collect::<Vec<_>>());
    for (former, current) in [
        ("context ls", "context list"),
        ("help policy rm", "help policy delete"),
    ] {
        let (old, new) = (run(former), run(current));
        assert_eq!((old.code, old.out), (0, new.out), "{former}");
    }
}

#[test]
fn usage_errors_are_problem_documents_with_json() {
    let ran = Home::new().run(&["agent", "lst", "-o", "json"]);
    assert_eq!(ran.code, 2);
    let problem: Value = serde_json::from_str(&ran.err).unwrap();
    assert_eq!(
        (&problem["kind"], &problem["code"]),
        (&"Problem".into(), &"CX1001".into())
    );
}

#[test]
fn invalid_arguments_are_rejected_before_any_request() {
    let home = Home::with_absent_node();
    for args in [
        &["message", "send", "--to", "ping", "--timeout", "soon"][..],
        &["message", "send", "--to", "ping", "--performative", "shout"],
        &["message", "send", "--to", "a/b/c", "--content", "x"],
        &[
            "message",
            "send",
            "--to",
            "ping",
            "--content-file",
            "absent",
        ],
        &["agent", "deploy", "absent.wasm"],
        &["agent", "deploy", "demo:ping", "demo:ping"],
        &["agent", "deploy", "-"],
        &["agent", "show", "../x"],
        &["revoke", "deployment", "billing", "--yes"],
        &["revoke", "agent", "a/b/c", "--yes"],
        &["policy", "apply", "absent.yaml"],
        &["policy", "apply", "Absent.cedar"],
        &["policy", "explain", "absent.yaml", "--node"],
        &["api", "GET", "agents"],
        &["agent", "kv", "set", "billing", "total"],
        &["agent", "kv", "set", "billing", "total", "1", "--file", "x"],
        &["agent", "kv", "set", "billing", "total", "--file", "absent"],
        &["message", "dead-letters", "purge"],
        &["message", "dead-letters", "purge", "--since", "soon"],
        &["message", "dead-letters", "replay"],
        &["message", "dead-letters", "replay", "msg_1", "--all"],
        &["agent", "list", "--server", "http://127.0.0.1:1"],
    ] {
        let ran = home.run(args);
        assert_eq!(ran.code, 2, "{args:?}: {}", ran.err);
    }
}

#[test]
fn join_token_needs_the_address_of_a_member() {
    let home = Home::new();
    fs::write(home.path().join("alone.yaml"), "node:\n").unwrap();
    fs::write(
        home.path().join("joins.yaml"),
        "mesh:\n  join: 127.0.0.1:7946\n",
    )
    .unwrap();
    for (file, expected) in [
        ("alone.yaml", "mesh.join"),
        ("joins.yaml", "standard input holds no join token"),
    ] {
        let ran = home.run(&["node", "start", "--config", file, "--token-stdin"]);
        assert_eq!(ran.code, 2, "{ran:?}");
        assert!(ran.err.contains(expected), "{file}: {}", ran.err);
    }
}

#[test]
fn empty_names_are_refused_but_any_path_of_the_api_is_sent() {
    let home = Home::with_absent_node();
    let empty = home.run(&["trace", "show", ""]);
    assert!(
        empty.code == 2 && empty.err.contains("is empty"),
        "{empty:?}"
    );
    assert_eq!(home.run(&["api", "GET", "/api/v1/agents/"]).code, 6);
}

#[test]
fn failed_check_has_the_command_that_fixes_it() {
    let first = ".checks[0] | .result, .command";
    let ran = Home::new().run(&["doctor", "--jq", first]);
    assert_eq!(ran.out, "fail\ncaxton node start\n", "{ran:?}");
}
