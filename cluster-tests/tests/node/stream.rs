//! Streams of messages and log lines, and a client that does not read its stream.

use std::{
    io::{BufRead as _, BufReader, Read as _},
    process::{Child, ChildStdout, Stdio},
    time::Duration,
};

use anyhow::{Context as _, Result};
use caxton_api::paths::{self, fill};
use caxton_cli::client::Request;
use caxton_cluster_tests::{
    Home,
    guest::{NOTHING, echo, guest},
    operator::{Operator, message},
};
use futures_util::future::try_join_all;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::node::{node, resident_kib};

/// Long enough for a machine that compiles at the same time.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Permitted cost of an unread stream: its queue, its socket and what the allocator keeps.
const UNREAD_KIB_MAX: u64 = 64 << 10;
/// Messages during the unread stream, more than all buffers on the way hold, and their senders.
const MESSAGE_EVENT: usize = 24_000;
const SENDERS: usize = 24;

/// A command that follows a stream.
struct Follower(Child, BufReader<ChildStdout>);

impl Follower {
    fn start(home: &Home, args: &[&str]) -> Result<Self> {
        let mut command = home.command(args);
        command
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let mut child = command.spawn()?;
        let out = BufReader::new(child.stdout.take().context("no output")?);
        Ok(Self(child, out))
    }

    fn line(&mut self) -> Result<Value> {
        let mut line = String::new();
        self.1.read_line(&mut line)?;
        serde_json::from_str(&line).with_context(|| format!("not JSON: {line}"))
    }

    /// Sends Ctrl-C; returns the exit code and standard error.
    fn interrupt(&mut self) -> Result<(Option<i32>, String)> {
        let id = Pid::from_raw(i32::try_from(self.0.id())?).context("no id")?;
        kill_process(id, Signal::INT)?;
        self.end()
    }

    fn end(&mut self) -> Result<(Option<i32>, String)> {
        let mut stderr = String::new();
        self.0
            .stderr
            .take()
            .context("no errors")?
            .read_to_string(&mut stderr)?;
        Ok((self.0.wait()?.code(), stderr))
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        let _ended = self.0.kill();
        let _reaped = self.0.wait();
    }
}

/// Sends to these agents until the follower prints its first event: from then on it misses none.
async fn first_event(operator: &Operator, follower: &mut Follower, to: &[&str]) -> Result<Value> {
    let (sender, mut first) = tokio::sync::oneshot::channel();
    std::thread::scope(|scope| {
        scope.spawn(move || sender.send(follower.line()));
        let sending = async {
            loop {
                for agent in to {
                    operator.ask(message(agent, "request", "x")).await?;
                }
                if let Ok(line) = first.try_recv() {
                    return line;
                }
            }
        };
        tokio::task::block_in_place(|| tokio::runtime::Handle::current().block_on(sending))
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn message_stream_is_filtered_by_agent_and_ends_cleanly() -> Result<()> {
    let (home, node, operator) = node()?;
    let program = operator.upload(echo()?).await?;
    for agent in ["one", "two", "other"] {
        operator.run(agent, &program).await?;
    }
    let args = [
        "message", "list", "--watch", "--agents", "one,two", "-o", "ndjson",
    ];
    let mut follower = Follower::start(&home, &args)?;
    let first = first_event(&operator, &mut follower, &["other", "two", "one"]).await?;
    let mut seen = vec![first];
    for _ in 0..20 {
        operator.ask(message("other", "request", "x")).await?;
        operator.ask(message("one", "request", "x")).await?;
        seen.push(follower.line()?);
    }
    for one in &seen {
        let ends = format!("{} {}", one["sender"], one["receiver"]);
        assert!(
            ends.contains("default/one") || ends.contains("default/two"),
            "{one}"
        );
    }
    assert_eq!(
        follower.interrupt()?,
        (Some(130), String::new()),
        "nothing may be on standard error"
    );

    let mut second = Follower::start(&home, &args)?;
    first_event(&operator, &mut second, &["one"]).await?;
    assert!(
        node.stop()?.success(),
        "an open stream must not delay the stop of the node"
    );
    let mut rest = String::new();
    second.1.read_to_string(&mut rest)?;
    let (code, stderr) = second.end()?;
    assert_eq!(code, Some(1), "{stderr}");
    assert!(stderr.contains("CX1013"), "{stderr}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn agent_log_is_followed_line_by_line() -> Result<()> {
    let (home, _node, operator) = node()?;
    let body = format!(
        "(call $log (i32.const 1) (i32.load offset=96 (local.get $m)) (i32.load offset=100 (local.get $m))) {NOTHING}"
    );
    let program = operator.upload(guest("", &body)?).await?;
    operator.run("writer", &program).await?;
    operator
        .send(&message("writer", "inform", "first"), None)
        .await?;
    let mut follower = Follower::start(&home, &["agent", "logs", "writer", "-f", "-o", "ndjson"])?;
    // Earlier lines come first, among them that of the health message.
    while follower.line()?["text"] != "first" {}
    for number in 0..10 {
        let text = format!("line {number}");
        operator
            .send(&message("writer", "inform", &text), None)
            .await?;
        assert_eq!(follower.line()?["text"], text.as_str());
    }
    assert_eq!(follower.interrupt()?.0, Some(130));

    // A client that resumes after a line of an agent that was deployed again receives the lines of the new one.
    home.run(["agent", "delete", "writer", "--yes"])?
        .expect(0)?;
    operator.run("writer", &program).await?;
    operator
        .send(&message("writer", "inform", "again"), None)
        .await?;
    let path = fill(paths::AGENT_LOGS_STREAM, &["default", "writer"]);
    for seen in ["11", "11@2026-11-21T12:00:01.234567Z"] {
        let request = Request::get(&path).header_if("last-event-id", Some(seen.to_owned()));
        let mut events = operator.client.stream(request).await?;
        let resumed = async {
            loop {
                let event = events.next().await?.context("the stream ended")?;
                if event.data.contains("again") {
                    return Ok::<_, anyhow::Error>(());
                }
            }
        };
        tokio::time::timeout(TIMEOUT, resumed).await??;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn stalled_stream_reader_is_disconnected_and_memory_stays_bounded() -> Result<()> {
    let (home, node, operator) = node()?;
    operator
        .run("busy", &operator.upload(guest("", NOTHING)?).await?)
        .await?;
    let mut follower = Follower::start(&home, &["message", "list", "--watch", "-o", "ndjson"])?;
    operator
        .run("one", &operator.upload(echo()?).await?)
        .await?;
    first_event(&operator, &mut follower, &["one"]).await?;
    let before = resident_kib(&node)?;
    let flood = (0..SENDERS).map(|_| async {
        let inform = message("busy", "inform", "x");
        for _ in 0..MESSAGE_EVENT / SENDERS {
            // A full mailbox refuses messages, which the stream shows as well.
            let _busy = operator.send(&inform, None).await;
        }
        operator.ask(message("one", "request", "x")).await
    });
    try_join_all(flood).await?;
    let after = resident_kib(&node)?;
    println!("resident {before} KiB before, {after} KiB after {MESSAGE_EVENT} messages");
    assert!(
        after < before + UNREAD_KIB_MAX,
        "{before} KiB before, {after} KiB after"
    );
    let mut rest = String::new();
    follower.1.read_to_string(&mut rest)?;
    let (code, stderr) = follower.end()?;
    assert_eq!(code, Some(1), "{stderr}");
    assert!(stderr.contains("CX1013"), "{stderr}");
    assert!(
        rest.lines().count() < MESSAGE_EVENT,
        "the stream was not cut off"
    );
    Ok(())
}
