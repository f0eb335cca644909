//! Calls of the REST API that tests need, as an operator.

use std::{pin::pin, time::Duration};

use anyhow::{Result, ensure};
use caxton_api::{
    paths::{self, fill},
    types::{
        Actor, Agent, DeadLetter, Deployed, Deployment, MessageStatus, Node, Program, Rollback,
        SendMessage, Sent,
    },
};
use caxton_cli::{
    client::{Client, Request, WASM},
    error::CliError,
};

/// Long enough for a machine that compiles at the same time.
const TIMEOUT: Duration = Duration::from_secs(60);
/// How long the node waits for the answer to a message.
const ANSWER_TIMEOUT_MS: u64 = 60_000;

/// An operator of the tenant `default`, with the key of a context.
#[derive(Clone, Debug)]
pub struct Operator {
    /// The client of the node.
    pub client: Client,
}

/// A message that is not durable, unless [`Operator::send`] gives it an idempotency key.
#[must_use]
pub fn message(to: &str, performative: &str, content: &str) -> SendMessage {
    SendMessage {
        to: to.to_owned(),
        performative: Some(performative.to_owned()),
        content: Some(content.to_owned()),
        delivery: Some("at-most-once".to_owned()),
        ..SendMessage::default()
    }
}

/// A durable message.
#[must_use]
pub fn durable(to: &str, performative: &str, content: &str) -> SendMessage {
    SendMessage {
        delivery: Some("at-least-once".to_owned()),
        ..message(to, performative, content)
    }
}

impl Operator {
    /// Uploads a program; returns its digest.
    ///
    /// # Errors
    /// The node refuses the program.
    pub async fn upload(&self, wasm: Vec<u8>) -> Result<String, CliError> {
        let request = Request::new("POST".parse().map_err(bad)?, paths::PROGRAMS).body(WASM, wasm);
        Ok(self.client.call::<Program>(request).await?.digest)
    }

    /// Deploys an agent.
    ///
    /// # Errors
    /// The node refuses the deployment.
    pub async fn deploy(&self, agent: &str, deployment: &Deployment) -> Result<Deployed, CliError> {
        caxton_cli::deployer::deploy_named(&self.client, "default", agent, deployment, None).await
    }

    /// Deploys an uploaded program with default settings.
    ///
    /// # Errors
    /// The node refuses the deployment.
    pub async fn run(&self, agent: &str, program: &str) -> Result<Deployed, CliError> {
        let program = program.to_owned();
        self.deploy(
            agent,
            &Deployment {
                program,
                ..Deployment::default()
            },
        )
        .await
    }

    /// Rolls an agent back to a version; without one, to the version before.
    ///
    /// # Errors
    /// The node refuses the rollback.
    pub async fn rollback(&self, agent: &str, version: Option<u64>) -> Result<Deployed, CliError> {
        let path = fill(paths::AGENT_ROLLBACK, &["default", agent]);
        self.client
            .call(
                Request::new("POST".parse().map_err(bad)?, path).json(&Rollback {
                    version,
                    ..Rollback::default()
                })?,
            )
            .await
    }

    /// Sends an agent a command such as [`paths::AGENT_STOP`].
    ///
    /// # Errors
    /// The node refuses the command.
    pub async fn control(&self, path: &str, agent: &str) -> Result<serde_json::Value, CliError> {
        let path = fill(path, &["default", agent]);
        self.client
            .call_or_empty(Request::new("POST".parse().map_err(bad)?, path))
            .await
    }

    /// Sends a message. With an idempotency key it is durable.
    ///
    /// # Errors
    /// The node refuses the message.
    pub async fn send(&self, message: &SendMessage, key: Option<&str>) -> Result<Sent, CliError> {
        let message = SendMessage {
            delivery: message.delivery.clone().filter(|_| key.is_none()),
            ..message.clone()
        };
        let request = Request::new("POST".parse().map_err(bad)?, paths::MESSAGES)
            .header_if("idempotency-key", key.map(str::to_owned))
            .json(&message)?
            .timeout(Duration::from_secs(90));
        self.client.call(request).await
    }

    /// Sends a message and waits for its answer, whose performative must be `inform`.
    ///
    /// # Errors
    /// The message was refused or failed, or the answer did not arrive in time.
    pub async fn ask(&self, message: SendMessage) -> Result<String> {
        let waiting = SendMessage {
            wait_ms: Some(ANSWER_TIMEOUT_MS),
            ..message
        };
        let answer = self.send(&waiting, None).await?.answer;
        let answer = answer.ok_or_else(|| anyhow::anyhow!("no answer"))?;
        ensure!(answer.performative == "inform", "{answer:?}");
        Ok(answer.content.unwrap_or_default())
    }

    /// Waits until the mailbox of an agent is empty. A deployment leaves a control message there, which a test would
    /// mistake for its own.
    ///
    /// # Errors
    /// The agent is unknown, or stays busy.
    pub async fn until_idle(&self, agent: &str) -> Result<()> {
        until("the agent is idle", async || {
            Ok((self.agent(agent).await?.mailbox == 0).then_some(()))
        })
        .await
    }

    /// Sends a slow request to a [`journal`](crate::guest::journal), and returns its future answer once the agent was seen
    /// to handle it. On a busy machine one look can take longer than the message, so then another one is sent.
    ///
    /// # Errors
    /// A request fails, or none is seen in time.
    pub async fn keep_busy<'a>(
        &'a self,
        agent: &'a str,
    ) -> Result<impl Future<Output = Result<String>> + 'a> {
        self.until_idle(agent).await?;
        let ask = move || Box::pin(self.ask(message(agent, "request", "~")));
        let mut answer = ask();
        let mut seen = pin!(until("the message is being handled", async || {
            Ok((self.agent(agent).await?.mailbox == 1).then_some(()))
        }));
        loop {
            tokio::select! {
                seen = &mut seen => return seen.map(|()| answer),
                early = &mut answer => answer = early.map(|_| ask())?,
            }
        }
    }

    /// One agent.
    ///
    /// # Errors
    /// There is no such agent.
    pub async fn agent(&self, agent: &str) -> Result<Agent, CliError> {
        let path = fill(paths::AGENT, &["default", agent]);
        self.client.call(Request::get(path)).await
    }

    /// The node itself.
    ///
    /// # Errors
    /// The node does not answer.
    pub async fn node(&self) -> Result<Node> {
        let nodes: Vec<Node> = self.client.list(Request::get(paths::NODES), 1).await?;
        nodes
            .into_iter()
            .next()
            .ok_or_else(|| anyhow::anyhow!("no node"))
    }

    /// The supervised actors.
    ///
    /// # Errors
    /// The node does not answer.
    pub async fn actors(&self) -> Result<Vec<Actor>, CliError> {
        let who: caxton_api::types::Whoami = self.client.call(Request::get(paths::WHOAMI)).await?;
        let path = fill(paths::NODE_ACTORS, &[&who.node]);
        self.client.list(Request::get(path), 1_000).await
    }

    /// Restarts an actor by its full name.
    ///
    /// # Errors
    /// There is no such actor.
    pub async fn restart(&self, actor: &str) -> Result<Actor, CliError> {
        let path = fill(paths::ACTOR_RESTART, &[actor]);
        self.client
            .call(Request::new("POST".parse().map_err(bad)?, path))
            .await
    }

    /// The dead letters.
    ///
    /// # Errors
    /// The node does not answer.
    pub async fn dead_letters(&self) -> Result<Vec<DeadLetter>, CliError> {
        self.client
            .list(Request::get(paths::DEAD_LETTERS), 1_000)
            .await
    }

    /// The state of a durable message.
    ///
    /// # Errors
    /// This is not the id of a message.
    pub async fn status(&self, message: &str) -> Result<MessageStatus, CliError> {
        let path = fill(paths::MESSAGE, &[message]);
        self.client.call(Request::get(path)).await
    }

    /// The lines that a journal has stored for a conversation.
    ///
    /// # Errors
    /// The journal does not answer.
    pub async fn lines(&self, agent: &str, conversation: &str) -> Result<Vec<String>> {
        let kept = self.ask(message(agent, "query", conversation)).await?;
        Ok(kept.lines().map(str::to_owned).collect())
    }
}

/// Polls `condition` until it returns a value.
///
/// # Errors
/// The condition failed or timed out.
pub async fn until<T>(
    what: &str,
    mut condition: impl AsyncFnMut() -> Result<Option<T>>,
) -> Result<T> {
    let begun = tokio::time::Instant::now();
    loop {
        if let Some(found) = condition().await? {
            return Ok(found);
        }
        ensure!(begun.elapsed() < TIMEOUT, "timed out waiting for: {what}");
        tokio::time::sleep(crate::process::poll_pause(begun.elapsed())).await;
    }
}

fn bad<E: std::fmt::Display>(error: E) -> CliError {
    std::io::Error::other(error.to_string()).into()
}
