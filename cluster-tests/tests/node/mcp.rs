//! `caxton mcp serve`, as a client of the Model Context Protocol uses it.

use std::{
    io::{BufRead as _, BufReader, Write as _},
    process::Stdio,
};

use anyhow::{Context as _, Result};
use caxton_cluster_tests::Home;
use caxton_testing::needs;
use serde_json::{Value, json};

use crate::node::{
    node,
    shell::{run, succeed},
};

/// Calls tools one after the other in one session, and returns the responses.
fn session(home: &Home, flags: &[&str], calls: &[(&str, Value)]) -> Result<Vec<Value>> {
    let mut command = home.command([&["mcp", "serve"], flags].concat());
    let mut server = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()?;
    let mut input = server.stdin.take().unwrap();
    let mut output = BufReader::new(server.stdout.take().unwrap()).lines();
    let client = json!({ "protocolVersion": "2025-06-18", "capabilities": {}, "clientInfo": { "name": "test", "version": "1" } });
    writeln!(
        input,
        "{}",
        json!({ "jsonrpc": "2.0", "id": "first", "method": "initialize", "params": client })
    )?;
    output.next().context("no response")??;
    writeln!(
        input,
        "{}",
        json!({ "jsonrpc": "2.0", "method": "notifications/initialized" })
    )?;
    let mut responses = Vec::new();
    for (id, (name, arguments)) in calls.iter().enumerate() {
        let params = json!({ "name": name, "arguments": arguments });
        writeln!(
            input,
            "{}",
            json!({ "jsonrpc": "2.0", "id": id, "method": "tools/call", "params": params })
        )?;
        responses.push(serde_json::from_str(
            &output.next().context("no response")??,
        )?);
    }
    drop(input);
    assert!(server.wait()?.success());
    Ok(responses)
}

#[test]
fn tools_deploy_and_message_an_agent() -> Result<()> {
    let (home, _node, _operator) = node()?;
    let calls = [
        ("deploy_agent", json!({ "program": "demo:echo" })),
        (
            "send_message",
            json!({ "to": "echo", "content": "hello", "wait": true }),
        ),
        ("show_agent", json!({ "agent": "ehco" })),
        ("cluster_overview", json!({})),
        ("diagnose", json!({})),
        ("list_agents", json!({})),
        ("read_log", json!({ "agent": "echo" })),
        ("list_traces", json!({})),
        ("list_dead_letters", json!({})),
        ("explain_error", json!({ "code": "CX0404" })),
        ("stop_agent", json!({ "agent": "echo" })),
        ("start_agent", json!({ "agent": "echo" })),
    ];
    let responses = session(&home, &["--allow-changes"], &calls)?;
    for ((name, _), response) in calls.iter().zip(&responses) {
        assert_eq!(
            response["result"]["isError"],
            *name == "show_agent",
            "{name}: {response}"
        );
    }
    assert_eq!(
        responses[1]["result"]["structuredContent"]["answer"]["content"],
        "hello"
    );
    assert!(
        responses[2].to_string().contains("did you mean"),
        "{}",
        responses[2]
    );
    Ok(())
}

#[test]
fn tools_have_only_the_rights_of_the_key_and_of_read_only() -> Result<()> {
    let (home, _node, _operator) = node()?;
    succeed(
        &home,
        "caxton agent deploy demo:echo && caxton apikey create model --scope 'observe default/*' --out model.key",
    )?;
    let stop = [("stop_agent", json!({ "agent": "echo" }))];
    let refused = session(&home, &[], &stop)?;
    assert_eq!(refused[0]["error"]["message"], "unknown tool `stop_agent`");
    let key = home.path().join("model.key").display().to_string();
    let denied = session(&home, &["--allow-changes", "--api-key-file", &key], &stop)?;
    assert!(denied[0].to_string().contains("CX0403"), "{}", denied[0]);
    assert_eq!(
        succeed(&home, "caxton agent show echo --jq .state")?,
        "running"
    );
    Ok(())
}

#[test]
fn http_transport_needs_loopback_the_key_and_no_foreign_origin() -> Result<()> {
    needs!(Curl);
    let (home, _node, _operator) = node()?;
    succeed(&home, "caxton apikey create model --out model.key")?;
    run(&home, "caxton mcp serve --listen 0.0.0.0:0")?.expect(2)?;
    let key = home.path().join("model.key").display().to_string();
    let mut command = home.command([
        "mcp",
        "serve",
        "--listen",
        "127.0.0.1:0",
        "--api-key-file",
        &key,
    ]);
    let mut server = command
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()?;
    let url = BufReader::new(server.stdout.take().unwrap())
        .lines()
        .next()
        .context("no address")??;
    let status = |headers: &str| {
        let body = json!({ "jsonrpc": "2.0", "id": 1, "method": "tools/list" });
        let curl = "curl -s -o body -w '%{http_code}' -H 'Content-Type: application/json' -H 'Accept: application/json, text/event-stream'";
        succeed(&home, &format!("{curl} {headers} -d '{body}' {url}"))
    };
    let known = r#"-H "Authorization: Bearer $(cat model.key)""#;
    let statuses = [
        status(""),
        status("-H 'Authorization: Bearer cxk1_0'"),
        status(&format!("{known} -H 'Origin: https://pages.example'")),
        status(&format!("{known} -H 'Host: pages.example'")),
        status(known),
    ];
    let call = json!({ "jsonrpc": "2.0", "id": 2, "method": "tools/call", "params": { "name": "list_agents", "arguments": {} } });
    let after_rotation = succeed(
        &home,
        &format!(
            r#"set -e; old=$(cat model.key); caxton apikey create next --out next.key; caxton revoke key model --yes; cat next.key >model.key
            curl -s -H 'Content-Type: application/json' -H 'Accept: application/json, text/event-stream' -H "Authorization: Bearer $old" -d '{call}' {url}"#
        ),
    );
    server.kill()?;
    server.wait()?;
    assert!(after_rotation?.contains("CX0401"));
    assert_eq!(
        statuses.map(Result::unwrap),
        ["401", "401", "403", "403", "200"]
    );
    assert!(succeed(&home, "cat body")?.contains("list_agents"));
    Ok(())
}
