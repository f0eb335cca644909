//! Remote agents that call models and tools at their local endpoint. `.ci/workers` has the frameworks, and a failover.
#![expect(clippy::indexing_slicing, reason = "a missing field fails the test")]

use anyhow::{Context as _, Result, ensure};
use caxton_cluster_tests::Home;
use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

use super::{
    Site,
    approvals::with_policy,
    contains,
    runs::{until_calls, with_job},
};
use crate::{
    node::binary,
    remote::device::{Device, Program},
};

const CHAT: &str = "/v1/chat/completions";

/// A node with a model, tools and rules for approvals, and the device of the agent `worker`.
async fn site(rights: &str, handling_timeout: &str) -> Result<(Site, Device)> {
    let mut home = Home::new(binary())?;
    home.set("CAXTON_REMOTE_LISTEN", "127.0.0.1:0");
    home.set("CAXTON_REMOTE_HANDLING_TIMEOUT", handling_timeout);
    let site = with_policy(with_job(Site::in_home(home, "").await?)?)?;
    let token = site.sh(&format!("caxton enroll-token create --name test {rights}"))?;
    let (mut device, gateway) = (
        Device::new(Vec::new())?,
        site.node.ready["gateway"].as_str(),
    );
    device
        .enroll(gateway.context("no gateway")?, &token, "worker", &[])?
        .expect(0)?;
    device.connect(&[]).await?;
    Ok((site, device))
}

async fn usual_site() -> Result<(Site, Device)> {
    site("--right 'model default' --right 'tool math/add'", "5m").await
}

fn chat(text: &str, is_streamed: bool) -> Value {
    json!({"model": "default", "messages": [{"role": "user", "content": text}], "stream": is_streamed})
}

fn tool(name: &str, a: u64) -> Value {
    json!({"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": {"name": name, "arguments": {"a": a, "b": 1}}})
}

/// A program that listens, with its endpoint.
struct Worker {
    program: Program,
    address: String,
    key: String,
}

impl Worker {
    async fn start(device: &Device) -> Result<Self> {
        let mut program = device.program().await?;
        let granted = program.request(json!({"type": "endpoint"})).await?;
        let text = |name: &str| granted[name].as_str().context(granted.to_string());
        program.write(json!({"type": "listen"})).await?;
        Ok(Self {
            address: text("url")?.replace("http://", ""),
            key: text("key")?.to_owned(),
            program,
        })
    }

    /// Sends a request of HTTP/1.0, whose response ends with its connection.
    async fn begin(&self, path: &str, body: &Value) -> Result<TcpStream> {
        let (mut stream, body) = (TcpStream::connect(&self.address).await?, body.to_string());
        let (key, length) = (&self.key, body.len());
        let request = format!(
            "POST {path} HTTP/1.0\r\nauthorization: Bearer {key}\r\ncontent-length: {length}\r\n\r\n{body}"
        );
        stream.write_all(request.as_bytes()).await?;
        Ok(stream)
    }

    async fn expect(&self, path: &str, body: &Value, text: &str) -> Result<()> {
        contains(&rest(self.begin(path, body).await?).await?, text)
    }

    /// Reads that the message is withdrawn, and replies all the same.
    async fn withdrawn(&mut self, message: &Value, reason: &str) -> Result<()> {
        let line = self.program.read().await?;
        ensure!(line["type"] == "withdrawn", "{line}");
        contains(&line["reason"].to_string(), reason)?;
        self.expect(CHAT, &chat("late", false), "410 Gone").await?;
        self.program.reply(message, "sorry").await
    }
}

async fn rest(mut stream: TcpStream) -> Result<String> {
    let mut text = String::new();
    stream.read_to_string(&mut text).await?;
    Ok(text)
}

#[tokio::test(flavor = "multi_thread")]
async fn worker_calls_only_with_its_key_its_rights_and_a_message() -> Result<()> {
    let (site, device) = usual_site().await?;
    site.sh("caxton model add other --provider openai --url URL --model other; caxton model add default --agent-calls 2")?;
    let mut worker = Worker::start(&device).await?;
    let list = json!({"jsonrpc": "2.0", "id": 1, "method": "tools/list"});
    let handshake = json!({"jsonrpc": "2.0", "id": 1, "method": "initialize"});
    worker.expect("/mcp", &handshake, "serverInfo").await?;
    let outside = "only while the program handles a message";
    worker.expect("/mcp", &list, outside).await?;

    let run = site.begin("worker", "go").await?;
    let message = worker.program.receive().await?;
    let mut other = Worker::start(&device).await?;
    other.expect(CHAT, &chat("hello", false), outside).await?;
    other.key = "0".repeat(48);
    other
        .expect(CHAT, &chat("hello", false), "401 Unauthorized")
        .await?;
    assert!(site.paths().is_empty());

    let mut foreign = chat("hello", false);
    foreign["model"] = "other".into();
    for (path, body, text) in [
        (CHAT, chat("hello", false), "answer is hello"),
        (
            "/v1/messages?beta=true",
            chat("hello", true),
            "event: message_stop",
        ),
        (CHAT, chat("hello", false), "429 Too Many Requests"),
        (CHAT, foreign, "no right `model default#other`"),
        (CHAT, json!([]), "400 Bad Request"),
        ("/v1/files", json!({}), "404 Not Found"),
        (
            "/mcp",
            list,
            r#""tools":[{"name":"math_add","description":"Adds","inputSchema":{"#,
        ),
        ("/mcp", tool("math_add", 2), r#""text":"3""#),
        (
            "/mcp",
            tool("math_leak", 2),
            "no right `tool default#math/leak`",
        ),
        ("/mcp", tool("add", 2), "unknown tool"),
        (
            CHAT,
            chat(&"x".repeat(12 << 20), false),
            "429 Too Many Requests",
        ),
    ] {
        worker.expect(path, &body, text).await?;
    }
    assert_eq!(site.paths(), [CHAT, CHAT, "/mcp"]);
    worker.program.reply(&message, "done").await?;
    assert_eq!(site.output(&run, "succeeded").await?, "done");

    worker.program.close().await?;
    worker.expect("/mcp", &handshake, "401 Unauthorized").await
}

#[tokio::test(flavor = "multi_thread")]
async fn next_process_gets_the_results_of_one_that_has_crashed() -> Result<()> {
    let (site, device) = usual_site().await?;
    let run = site.begin("worker", "go").await?;
    let mut first = Worker::start(&device).await?;
    first.program.receive().await?;
    let mut second = Worker::start(&device).await?;
    let part = |text: &str| json!({"type": "part", "content": text});
    assert_eq!(first.program.request(part("one ")).await?["type"], "end");
    first
        .expect("/mcp", &tool("math_add", 1), r#""text":"2""#)
        .await?;
    // It is far larger than the window of a response.
    first
        .expect(CHAT, &chat("count to 5000", true), "[DONE]")
        .await?;
    let open = first.begin(CHAT, &chat("please wait", false)).await?;
    site.server.until_waiting(1).await?;
    drop((open, first));
    site.server.release();

    let message = second.program.receive().await?;
    second
        .expect(CHAT, &chat("please wait", false), "answer is please wait")
        .await?;
    second
        .expect(CHAT, &chat("count to 5000", true), "5000 ")
        .await?;
    second
        .expect("/mcp", &tool("math_add", 5), r#""text":"6""#)
        .await?;
    second
        .expect("/mcp", &tool("math_add", 1), r#""text":"2""#)
        .await?;
    for text in ["one ", "two "] {
        assert_eq!(second.program.request(part(text)).await?["type"], "end");
    }
    second.program.reply(&message, "done").await?;
    assert_eq!(site.output(&run, "succeeded").await?, "done");
    let calls = site.server.calls();
    assert_eq!(site.paths(), ["/mcp", CHAT, CHAT, "/mcp"]);
    assert_ne!(calls[0].key(), calls[3].key());
    let stream = site.sh(&format!("caxton api GET /api/v1/runs/{run}/stream"))?;
    assert_eq!(
        (
            stream.matches("one ").count(),
            stream.matches("two ").count()
        ),
        (1, 1),
        "{stream}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn run_of_a_worker_waits_for_approvals_without_its_device() -> Result<()> {
    let (site, mut device) = usual_site().await?;
    let run = site.begin("worker", "go").await?;
    let mut worker = Worker::start(&device).await?;
    let message = worker.program.receive().await?;
    worker
        .expect(CHAT, &chat("plan", false), "answer is plan")
        .await?;
    worker
        .expect("/mcp", &tool("math_add", 500), "waits for an approval")
        .await?;
    worker.withdrawn(&message, "waits for an approval").await?;
    site.until_state(&run, "waiting").await?;
    site.refuse(&run).await?;

    let message = worker.program.receive().await?;
    worker
        .expect("/mcp", &tool("math_add", 500), "too much")
        .await?;
    worker
        .expect("/mcp", &tool("math_add", 200), "waits for an approval")
        .await?;
    worker.withdrawn(&message, "waits for an approval").await?;
    site.until_state(&run, "waiting").await?;
    device.stop().await?;
    let later = site.begin("worker", "later").await?;
    site.approve(&run).await?;
    assert_eq!(site.paths(), [CHAT]);

    device.connect(&[]).await?;
    let mut worker = Worker::start(&device).await?;
    let message = worker.program.receive().await?;
    assert_eq!(message["content"], "go");
    worker
        .expect(CHAT, &chat("plan", false), "answer is plan")
        .await?;
    worker
        .expect("/mcp", &tool("math_add", 500), "too much")
        .await?;
    worker
        .expect("/mcp", &tool("math_add", 200), r#""text":"201""#)
        .await?;
    worker.program.reply(&message, "done").await?;
    assert_eq!(site.output(&run, "succeeded").await?, "done");
    assert_eq!(
        (site.paths().len(), site.shown(&run)?.approvals.len()),
        (2, 2)
    );
    assert_eq!(worker.program.receive().await?["id"], *later);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn worker_cannot_repeat_an_approved_call_by_returning_its_message() -> Result<()> {
    let (site, device) = usual_site().await?;
    let run = site.begin("worker", "go").await?;
    let mut worker = Worker::start(&device).await?;
    let message = worker.program.receive().await?;
    worker
        .expect("/mcp", &tool("math_add", 500), "waits for an approval")
        .await?;
    worker.withdrawn(&message, "waits for an approval").await?;
    site.server.hold_new_calls();
    site.approve(&run).await?;

    worker.program.receive().await?;
    let open = worker.begin("/mcp", &tool("math_add", 500)).await?;
    until_calls(&site.server, 1).await?;
    worker
        .program
        .write(json!({"type": "return", "id": message["id"]}))
        .await?;
    contains(&rest(open).await?, "has ended")?;
    site.server.release();
    worker.program.write(json!({"type": "listen"})).await?;
    worker.program.receive().await?;
    worker
        .expect("/mcp", &tool("math_add", 500), r#""text":"501""#)
        .await?;
    assert_eq!(site.paths(), ["/mcp"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn cancellation_withdraws_the_message_from_a_worker() -> Result<()> {
    let (site, device) = usual_site().await?;
    let run = site.begin("worker", "go").await?;
    let mut worker = Worker::start(&device).await?;
    let message = worker.program.receive().await?;
    let open = worker.begin(CHAT, &chat("please wait", false)).await?;
    site.server.until_waiting(1).await?;
    site.sh(&format!("caxton run cancel {run}"))?;
    contains(&rest(open).await?, "410 Gone")?;
    worker.withdrawn(&message, "cancelled").await?;
    site.until_state(&run, "cancelled").await?;
    site.server.until_waiting(0).await
}

#[tokio::test(flavor = "multi_thread")]
async fn time_of_a_call_does_not_count_as_that_of_the_worker() -> Result<()> {
    let (site, device) = site("--right 'model default'", "10s").await?;
    let mut worker = Worker::start(&device).await?;
    site.begin("worker", "go").await?;
    let message = worker.program.receive().await?;
    // The node repeats the call after this pause, which exceeds the timeout.
    site.server.refuse_next(1, 429, 12);
    worker
        .expect(CHAT, &chat("hello", false), "answer is hello")
        .await?;
    worker.withdrawn(&message, "remote.handling_timeout").await
}
