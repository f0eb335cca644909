//! Tests of `agent deploy`: names, plans and errors.

use caxton_api::types::{Agent, Change};
use clap::Parser;

use super::*;
use crate::args::{AgentCommand, Cli, Command};

fn args(line: &str) -> Deploy {
    let words = format!("caxton agent deploy {line}");
    match Cli::try_parse_from(words.split(' ')).unwrap().command {
        Some(Command::Agent(agent)) => match *agent {
            AgentCommand::Deploy(deploy) => *deploy,
            other => panic!("{other:?}"),
        },
        other => panic!("{other:?}"),
    }
}

#[test]
fn agent_name_defaults_to_the_program_name() {
    for (target, name) in [
        ("demo:ping", "ping"),
        ("./target/my_agent.wasm", "my-agent"),
        ("/x/Billing.v2.wasm", "billing-v2"),
    ] {
        assert_eq!(name_of(target).unwrap(), name, "{target}");
    }
    for target in ["-", "sha256:0123", "a.wasm", "demo:", "größe.wasm"] {
        assert_eq!(
            name_of(target).unwrap_err().fix,
            ["add --name NAME"],
            "{target}"
        );
    }
}

#[test]
fn upload_has_the_timeout_of_a_deployment() {
    let planned = plan(&args("demo:ping"), "acme").unwrap();
    let request = format!("{:?}", upload_request(&planned[0], Vec::new()));
    assert!(request.contains("timeout: Some(4800s)"), "{request}");
}

#[test]
fn targets_need_distinct_agents() {
    let planned = plan(&args("demo:ping demo:pong"), "acme").unwrap();
    assert_eq!(
        planned
            .iter()
            .map(|one| one.agent.to_string())
            .collect::<Vec<_>>(),
        ["acme/ping", "acme/pong"]
    );
    let named = plan(&args("x.wasm --name other/billing"), "acme").unwrap();
    assert_eq!(named[0].agent.to_string(), "other/billing");
    assert_eq!(
        plan(&args("demo:ping a/ping.wasm"), "acme")
            .unwrap_err()
            .exit,
        Exit::Usage
    );
    assert_eq!(
        plan(&args("demo:ping demo:pong --name x-y"), "acme")
            .unwrap_err()
            .exit,
        Exit::Usage
    );
}

#[test]
fn folder_as_a_target_is_a_project() {
    let root = tempfile::tempdir().unwrap();
    let folder = root.path().to_str().unwrap();
    let write = |text: &str| std::fs::write(root.path().join("caxton.toml"), text).unwrap();
    assert!(plan(&args(folder), "acme").is_err());
    for (text, line, agent) in [
        ("program = 'my_agent.wasm'", "", "acme/my-agent"),
        ("name = 'billing'\nprogram = 'a.wasm'", "", "acme/billing"),
        (
            "name = 'other/billing'\nprogram = 'a.wasm'",
            "",
            "other/billing",
        ),
        (
            "name = 'billing'\nprogram = 'a.wasm'",
            " --name billing-eu",
            "acme/billing-eu",
        ),
        ("program = 'demo:ping'", "", "acme/ping"),
    ] {
        write(text);
        let planned = plan(&args(&format!("{folder}{line}")), "acme").unwrap();
        assert_eq!(planned[0].agent.to_string(), agent, "{text}");
        let is_demo = text.contains("demo:");
        assert_eq!(planned[0].target.starts_with(folder), !is_demo, "{text}");
    }
}

#[test]
fn deployment_errors_name_the_file() {
    let refused = CliError::new(&codes::PROGRAM_REFUSED, Exit::Failed, "refused");
    assert_eq!(
        about(refused, "broken.wasm").what,
        "broken.wasm cannot run here"
    );
    let denied = CliError::new(&codes::FORBIDDEN, Exit::Denied, "not permitted");
    assert_eq!(about(denied, "broken.wasm").what, "not permitted");
}

#[test]
fn program_source_does_not_reveal_folders() {
    assert_eq!(source("/home/me/secret-project/a.wasm"), "a.wasm");
    assert_eq!(source("demo:ping"), "demo:ping");
}

#[test]
fn plan_lists_the_changes() {
    let agent = Agent {
        entities: None,
        active_entities: None,
        entity_bytes: None,
        entities_by_node: [].into(),
        outdated_shards: None,
        idle_after_ms: None,
        remote: None,
        suspended_code: None,
        classification: None,
        declassifies_to: None,
        waiting: 0,
        waits_for: None,
        paused_for: None,
        partition: None,
        sequence: 0,
        outcome: None,
        id: "agt_1".into(),
        tenant: "default".into(),
        name: "ping".into(),
        state: "running".into(),
        version: 2,
        program: "sha256:b".into(),
        source: "ping.wasm".into(),
        owner: "operator:dev".into(),
        created_at: String::new(),
        deployed_at: String::new(),
        node: "node-1".into(),
        mailbox: 0,
        mailbox_max: 1,
        handled: 0,
        failed: 0,
        instances: 1,
        memory_bytes: 0,
        cpu_us: 0,
        last_error: None,
        suspended: None,
        services: Vec::new(),
        protocols: Vec::new(),
        limits: Default::default(),
        versions: Vec::new(),
        settings: None,
        canary: None,
        state_format: None,
        topics: Vec::new(),
    };
    let mut deployed = Deployed {
        created_tenant: false,
        outcome: "updated".into(),
        dry_run: true,
        agent,
        changes: vec![
            Change {
                field: "program".into(),
                from: Some("sha256:a".into()),
                to: Some("sha256:b".into()),
            },
            Change {
                field: "limits.memory_bytes".into(),
                from: None,
                to: Some("33554432".into()),
            },
        ],
        took_us: 10,
        deployment: None,
    };
    let drawn = human(std::slice::from_ref(&deployed));
    let drawn = anstream::adapter::strip_str(&drawn).to_string();
    assert_eq!(
        drawn,
        "ping  would be updated  version 2  running  agt_1\n  program: sha256:a → sha256:b\n  limits.memory_bytes: - → 32 MiB\n"
    );
    deployed.dry_run = false;
    let drawn = human(std::slice::from_ref(&deployed));
    assert!(drawn.contains("limits.memory_bytes: - → 32 MiB"), "{drawn}");
    deployed.outcome = "created".into();
    assert_eq!(human(std::slice::from_ref(&deployed)).lines().count(), 1);
    deployed.agent.tenant = "acme".into();
    assert!(human(&[deployed]).starts_with("acme/ping  "));
}

#[test]
fn changed_time_limits_have_units() {
    assert_eq!(readable("limits.wait", Some("900000")), "15m 0s");
    assert_eq!(readable("limits.run_time", Some("86400000")), "1d 0h");
    assert_eq!(readable("limits.run_calls", Some("900")), "900");
    assert_eq!(
        readable("limits.run_calls", Some("1099511627776")),
        "no limit"
    );
}
