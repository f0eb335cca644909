//! Runs that waited in 0.2 go on in this version, and repeat no finished call.
//!
//! The data is that of three encrypted nodes; `c7783399-runs.json` describes it. Its rights, journals and models name a server
//! at a fixed port of loopback, so each test has a network namespace. That server answered `NAME then`, and answers `NAME now`
//! here: a run's result shows which responses came from its journal.

use std::{
    fmt::Write as _,
    sync::{Arc, LazyLock, Mutex},
};

use anyhow::{Context as _, Result, bail, ensure};
use aws_lc_rs::hmac;
use caxton_cluster_tests::{Home, NodeProcess, latency::enter, network::Network};
use caxton_testing::needs;
use serde_json::{Value, json};
use tokio::{
    io::{AsyncWriteExt as _, BufReader},
    net::{TcpListener, TcpStream},
    runtime::Runtime,
};

use crate::node::{
    external::server::{Received, document, receive, response},
    shell::succeed,
    upgrade::{expect, home_from, restore, start_cluster},
};

/// The home of the stopped nodes of commit c7783399 with their backup, and a time shortly after their stop.
const RELEASED: (&[u8], i64) = (
    include_bytes!("../released/c7783399-runs.tar.zst"),
    1_799_118_600,
);
static EXPECTED: LazyLock<Value> =
    LazyLock::new(|| serde_json::from_str(include_str!("../released/c7783399-runs.json")).unwrap());

type Calls = Arc<Mutex<Vec<Received>>>;

fn text(value: &Value) -> &str {
    value.as_str().unwrap()
}

fn entries(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().unwrap().iter()
}

/// The data has the digest of this description.
fn approved_tool() -> Value {
    let schema = json!({ "type": "object", "properties": { "item": { "type": "string" } } });
    json!({ "name": "price", "description": "The price of an item", "inputSchema": schema })
}

async fn serve(stream: TcpStream, calls: Calls) -> Result<()> {
    let mut stream = BufReader::new(stream);
    let request = receive(&mut stream).await?;
    let body: Value = serde_json::from_str(&request.body).unwrap_or_default();
    let result = |result| {
        document(
            200,
            &json!({ "jsonrpc": "2.0", "id": body["id"], "result": result }),
        )
    };
    let answer = match (request.path(), body["method"].as_str()) {
        ("/mcp", Some("initialize")) => result(json!({
            "protocolVersion": "2025-11-25", "capabilities": { "tools": {} }, "serverInfo": { "name": "shop", "version": "1" }
        })),
        ("/mcp", Some("tools/list")) => result(json!({ "tools": [approved_tool()] })),
        ("/mcp", Some("tools/call")) => {
            result(json!({ "content": [{ "type": "text", "text": "price now" }] }))
        }
        ("/mcp", Some("notifications/initialized")) => response(202, "", ""),
        ("/mcp", _) => response(400, "", "no session"),
        ("/v1/chat/completions", _) => document(
            200,
            &json!({
                "choices": [{ "message": { "content": "model now" }, "finish_reason": "stop" }],
                "usage": { "prompt_tokens": 3, "completion_tokens": 2 }
            }),
        ),
        (path, _) => response(200, "", &format!("{} now", path.trim_start_matches('/'))),
    };
    if request.path() != "/mcp" || body["method"] == "tools/call" {
        calls.lock().unwrap().push(request);
    }
    Ok(stream.write_all(answer.as_bytes()).await?)
}

/// Checks the paths of the calls since the last check, and returns those calls.
fn expect_calls(calls: &Calls, expected: &Value) -> Vec<Received> {
    let made = std::mem::take(&mut *calls.lock().unwrap());
    let mut paths: Vec<_> = made.iter().map(Received::path).collect();
    paths.sort_unstable();
    assert_eq!(&json!(paths), expected);
    made
}

/// The output of a command that must succeed.
fn json_of(home: &Home, words: &[&str]) -> Result<Value> {
    let ran = home.run([words, &["--context", "dev", "-o", "json"]].concat())?;
    ran.expect(0).with_context(|| words.join(" "))?.json()
}

/// Returns the body of the response.
fn post(
    home: &Home,
    node: &NodeProcess,
    path: &Value,
    headers: &str,
    body: &Value,
) -> Result<String> {
    let url = format!(
        "{}{}",
        text(&node.ready["api_url"]).trim_end_matches('/'),
        text(path)
    );
    let curl =
        "curl --silent --show-error --fail --insecure --noproxy '*' -H 'content-type: text/plain'";
    succeed(
        home,
        &format!("{curl} {headers} --data-binary '{}' {url}", text(body)),
    )
}

fn expect_keys(home: &Home, agents: &Value) -> Result<()> {
    for (agent, keys) in entries(agents) {
        for (key, value) in entries(keys) {
            let read = home.run(["agent", "kv", "get", agent, key, "--context", "dev"])?;
            assert_eq!(
                read.expect(0)?.text().trim_end(),
                text(value),
                "{agent} {key}"
            );
        }
    }
    Ok(())
}

fn expect_stored_data(home: &Home) -> Result<()> {
    for (agent, state) in entries(&EXPECTED["agents"]) {
        expect(
            home,
            &format!("agent show {agent} --jq .state"),
            text(state),
        )?;
    }
    // Each keeps the default limits of 0.2, which were lower without a journal.
    for (agent, limits) in [
        ("jobs", [20_000, 8 << 20, 5]),
        ("cart", [1_000, 64 << 10, 0]),
    ] {
        let shown = json_of(home, &["agent", "show", agent])?;
        let shown =
            ["cpu", "kv_value_bytes", "model_retries"].map(|name| shown["limits"][name].clone());
        assert_eq!(shown, limits, "{agent}");
    }
    for entity in EXPECTED["entities"]["default/cart"].as_array().unwrap() {
        expect(home, "entity list cart -o json", text(entity))?;
    }
    expect_keys(home, &EXPECTED["keys"])?;
    for (agent, timers) in entries(&EXPECTED["timers"]) {
        let listed = json_of(home, &["agent", "timers", "list", agent])?;
        for (name, due) in entries(timers) {
            let is_it = |timer: &Value| {
                timer["name"] == *name && text(&timer["due_at"]).starts_with(text(due))
            };
            ensure!(
                listed["items"].as_array().unwrap().iter().any(is_it),
                "{name}: {listed}"
            );
        }
    }
    for (command, value) in [
        (
            "agent subscriptions list --topic sales -o json",
            "/subscriptions/0/1",
        ),
        (
            "agent show payroll --jq .classification",
            "/classes/payroll",
        ),
        ("tenant show acme --jq .teams", "/tenant/teams/web@acme/0"),
        ("model show chat --jq .model", "/model/model"),
        ("tool show shop --jq .tools[0].state", "/tool/tools/price"),
        ("approval list -o json", "/approval/id"),
    ] {
        expect(home, command, text(EXPECTED.pointer(value).unwrap()))?;
    }
    for (name, old) in entries(&EXPECTED["runs"]) {
        let shown = json_of(home, &["run", "show", text(&old["id"])])?;
        let steps = shown["steps"].as_array().unwrap();
        let steps: Value = steps.iter().map(|step| step["state"].clone()).collect();
        assert_eq!(
            (&shown["state"], &steps),
            (&old["state"], &old["steps"]),
            "{name}"
        );
    }
    Ok(())
}

/// Gives each run what it waits for, and compares its result.
fn finish_runs(home: &Home, node: &NodeProcess) -> Result<()> {
    for (name, old) in entries(&EXPECTED["runs"]) {
        let id = text(&old["id"]);
        match old["then"].as_str() {
            Some("post") => drop(post(home, node, &old["path"], "", &old["value"])?),
            Some("resolve") => drop(json_of(
                home,
                &[
                    "run",
                    "resolve",
                    id,
                    "paid",
                    "--content",
                    text(&old["value"]),
                ],
            )?),
            Some("approve") => drop(json_of(
                home,
                &[
                    "approval",
                    "approve",
                    text(&EXPECTED["approval"]["id"]),
                    "--yes",
                ],
            )?),
            Some("cancel") => drop(json_of(home, &["run", "cancel", id])?),
            Some("replay") => drop(json_of(home, &["message", "dead-letters", "replay", id])?),
            None => {}
            Some(other) => bail!("unknown action `{other}`"),
        }
        expect(
            home,
            &format!("run show {id} --jq .result.content"),
            text(&old["result"]),
        )
        .context(name.clone())?;
    }
    Ok(())
}

/// The idempotency key of the run that had ended is still known.
fn repeat_ended_run(home: &Home) -> Result<()> {
    let old = &EXPECTED["runs"]["ended"];
    let (to, content, key) = (text(&old["to"]), text(&old["content"]), text(&old["key"]));
    let sent = json_of(
        home,
        &[
            "message",
            "send",
            "--to",
            to,
            "--content",
            content,
            "--idempotency-key",
            key,
            "--wait",
        ],
    )?;
    assert_eq!(sent["message"], old["id"]);
    Ok(())
}

/// The model, the tool and the webhook work with their secrets.
fn use_integrations(home: &Home, node: &NodeProcess, calls: &Calls) -> Result<()> {
    let new = &EXPECTED["new_run"];
    let sent = json_of(
        home,
        &[
            "message",
            "send",
            "--to",
            text(&new["to"]),
            "--content",
            text(&new["content"]),
            "--wait",
        ],
    )?;
    assert_eq!(sent["answer"]["content"], new["result"]);
    expect_calls(calls, &new["calls"]);

    let hook = &EXPECTED["hook"];
    let key = hmac::Key::new(hmac::HMAC_SHA256, text(&hook["secret"]).as_bytes());
    let mut headers =
        "-H 'x-github-delivery: new' -H 'x-github-event: push' -H x-hub-signature-256:sha256="
            .to_owned();
    for byte in hmac::sign(&key, text(&hook["body"]).as_bytes()).as_ref() {
        write!(headers, "{byte:02x}")?;
    }
    assert_eq!(
        post(home, node, &hook["path"], &headers, &hook["body"])?,
        hook["reply"]
    );
    Ok(())
}

/// `open` starts the nodes with the data.
fn check(open: fn(&Home) -> Result<Vec<NodeProcess>>) -> Result<()> {
    needs!(Curl);
    let (Some(network), Some(mut home)) = (Network::new(1)?, home_from(RELEASED)?) else {
        return Ok(());
    };
    for (name, value) in entries(&EXPECTED["settings"]) {
        home.set(name, text(value));
    }
    let key = home.path().join("data.key").display().to_string();
    home.set("CAXTON_ENCRYPTION_KEY_FILE", key);
    // Threads and processes inherit the namespace of the thread that starts them.
    let inside = || {
        enter(network.name(0)?)?;
        let (runtime, calls) = (Runtime::new()?, Calls::default());
        let address = format!("127.0.0.1:{}", EXPECTED["mock_port"]);
        let (listener, recorded) = (runtime.block_on(TcpListener::bind(address))?, calls.clone());
        runtime.spawn(async move {
            let mut connections = tokio::task::JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                connections.spawn(serve(stream, recorded.clone()));
            }
        });

        let nodes = open(&home)?;
        expect_stored_data(&home)?;
        expect_calls(&calls, &json!([]));
        finish_runs(&home, &nodes[0])?;
        repeat_ended_run(&home)?;
        // A message waited behind a run.
        expect(&home, "agent kv get default/jobs/order-7 behind", "1")?;
        expect_keys(&home, &EXPECTED["keys_afterwards"])?;
        let made = expect_calls(&calls, &EXPECTED["calls"]);
        let shipping = made.iter().find(|call| call.path() == "/ship").unwrap();
        assert_eq!(
            shipping.header("authorization"),
            format!("Bearer {}", text(&EXPECTED["token"]))
        );
        use_integrations(&home, &nodes[0], &calls)?;
        let path = |name: &str| home.path().join(name).display().to_string();
        let (receipt, key) = (path("receipt.json"), path("audit.pub"));
        home.run(["run", "verify", &receipt, "--key-file", &key])?
            .expect(0)
            .map(drop)
    };
    std::thread::scope(|scope| scope.spawn(inside).join().unwrap())
}

#[test]
fn waiting_runs_of_0_2_go_on_without_repeating_a_call() -> Result<()> {
    check(|home| Ok(start_cluster(home)?.into()))
}

#[test]
fn waiting_runs_in_a_backup_of_0_2_go_on_without_repeating_a_call() -> Result<()> {
    check(|home| Ok(vec![restore(home, "runs.backup")?]))
}
