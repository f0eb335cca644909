//! A device with a home folder of its own, and a program on it.

use std::{
    fs,
    path::PathBuf,
    process::{Child, Stdio},
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use caxton_cluster_tests::{CommandOutput, Home, operator::until};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    net::UnixStream,
    time::timeout,
};

use crate::remote::binary;

pub(crate) struct Device {
    service: Option<Child>,
    pub(crate) home: Home,
}

impl Drop for Device {
    fn drop(&mut self) {
        self.kill();
    }
}

impl Device {
    pub(crate) fn new(wrapper: Vec<String>) -> Result<Self> {
        Ok(Self {
            service: None,
            home: Home::new(binary())?.with_wrapper(wrapper),
        })
    }

    pub(crate) fn folder(&self) -> PathBuf {
        self.home.path().join(".local/state/caxton/device")
    }

    pub(crate) fn enroll(
        &self,
        gateway: &str,
        token: &str,
        name: &str,
        more: &[&str],
    ) -> Result<CommandOutput> {
        self.home.run_with(
            [
                &[
                    "agent",
                    "enroll",
                    "--gateway",
                    gateway,
                    "--token-stdin",
                    "--name",
                    name,
                ],
                more,
            ]
            .concat(),
            token.as_bytes(),
        )
    }

    /// Starts `caxton agent connect`, and waits for its socket.
    pub(crate) async fn start(&mut self, more: &[&str]) -> Result<()> {
        self.spawn(&[&["agent", "connect"], more].concat())?;
        self.until_logged("programs connect to").await
    }

    /// Starts a command that runs until it is stopped.
    pub(crate) fn spawn(&mut self, words: &[&str]) -> Result<()> {
        let log = fs::File::create(self.home.path().join("device.log"))?;
        self.service = Some(
            self.home
                .command(words)
                .stdin(Stdio::null())
                .stderr(log)
                .spawn()?,
        );
        Ok(())
    }

    /// The same, and waits for its session.
    pub(crate) async fn connect(&mut self, more: &[&str]) -> Result<Value> {
        self.start(more).await?;
        self.until("a connection", |status| status["state"] == "connected")
            .await
    }

    pub(crate) fn log(&self) -> String {
        fs::read_to_string(self.home.path().join("device.log")).unwrap_or_default()
    }

    pub(crate) async fn until_logged(&self, text: &str) -> Result<()> {
        until(text, async || Ok(self.log().contains(text).then_some(())))
            .await
            .with_context(|| self.log())
    }

    pub(crate) async fn program(&self) -> Result<Program> {
        Ok(Program(BufReader::new(
            UnixStream::connect(self.folder().join("agent.sock"))
                .await
                .with_context(|| self.log())?,
        )))
    }

    pub(crate) async fn status(&self) -> Result<Value> {
        self.program()
            .await?
            .request(json!({"type": "status"}))
            .await
    }

    /// Waits for a status.
    pub(crate) async fn until(&self, what: &str, holds: impl Fn(&Value) -> bool) -> Result<Value> {
        until(what, async || Ok(Some(self.status().await?).filter(&holds)))
            .await
            .with_context(|| self.log())
    }

    /// Waits for a connection after the one of `before`.
    pub(crate) async fn reconnected(&self, before: &Value) -> Result<Value> {
        self.until("another connection", |status| {
            status["state"] == "connected" && status["connections"] != before["connections"]
        })
        .await
    }

    pub(crate) fn signal(&self, signal: Signal) -> Result<()> {
        let id = self.service.as_ref().context("not started")?.id();
        Ok(kill_process(
            Pid::from_raw(id.try_into()?).context("no process")?,
            signal,
        )?)
    }

    /// Waits until the service has ended by itself. Returns its exit code.
    pub(crate) async fn exit(&mut self) -> Result<Option<i32>> {
        let service = self.service.as_mut().context("not started")?;
        let status = until("the end of the service", async || Ok(service.try_wait()?)).await;
        Ok(status.with_context(|| self.log())?.code())
    }

    pub(crate) async fn stop(&mut self) -> Result<()> {
        self.signal(Signal::TERM)?;
        ensure!(self.exit().await? == Some(0), "{}", self.log());
        Ok(())
    }

    pub(crate) fn kill(&mut self) {
        if let Some(mut service) = self.service.take() {
            let _ended = service.kill().and_then(|()| service.wait());
        }
    }
}

pub(crate) struct Program(BufReader<UnixStream>);

impl Program {
    pub(crate) async fn write(&mut self, line: Value) -> Result<()> {
        Ok(self.0.write_all(format!("{line}\n").as_bytes()).await?)
    }

    pub(crate) async fn read(&mut self) -> Result<Value> {
        let mut line = String::new();
        timeout(Duration::from_secs(60), self.0.read_line(&mut line))
            .await
            .context("no line has arrived")??;
        serde_json::from_str(&line).with_context(|| format!("not JSON: `{line}`"))
    }

    /// Ends its input, and waits until the service has closed the socket.
    pub(crate) async fn close(&mut self) -> Result<()> {
        self.0.shutdown().await?;
        while self.0.read_line(&mut String::new()).await? > 0 {}
        Ok(())
    }

    pub(crate) async fn request(&mut self, line: Value) -> Result<Value> {
        self.write(line).await?;
        self.read().await
    }

    /// Returns when the cluster knows that this program listens. No message may be waiting.
    pub(crate) async fn listen(&mut self) -> Result<()> {
        self.write(json!({"type": "listen"})).await?;
        let found = self
            .request(json!({"type": "find", "service": "none"}))
            .await?;
        ensure!(found["type"] == "found", "{found}");
        Ok(())
    }

    pub(crate) async fn ask(&mut self, to: &str, content: &str) -> Result<Value> {
        self.request(json!({"type": "ask", "message": {"to": to, "content": content}}))
            .await
    }

    /// Asks `echo` until it answers: a call during a failover is interrupted.
    pub(crate) async fn until_echoed(&mut self) -> Result<()> {
        let mut last = Value::Null;
        let echoed = until("an echo", async || {
            last = self.ask("echo", "there").await?;
            Ok((last["message"]["content"] == "there").then_some(()))
        });
        echoed.await.with_context(|| last.to_string())
    }

    pub(crate) async fn receive(&mut self) -> Result<Value> {
        let line = self.read().await?;
        ensure!(line["type"] == "message", "{line}");
        Ok(line["message"].clone())
    }

    pub(crate) async fn reply(&mut self, message: &Value, content: &str) -> Result<()> {
        self.write(json!({"type": "done", "id": message["id"], "send": [{"content": content}]}))
            .await
    }

    /// Receives a message, ends it, and returns its content.
    pub(crate) async fn take(&mut self) -> Result<String> {
        let message = self.receive().await?;
        self.write(json!({"type": "done", "id": message["id"]}))
            .await?;
        Ok(message["content"].as_str().unwrap_or_default().to_owned())
    }
}
