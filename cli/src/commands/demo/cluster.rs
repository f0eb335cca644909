//! The three temporary nodes of a demo.

use std::time::Duration;

use caxton_api::{paths, types::ClusterStatus};
use futures_util::future::try_join_all;
use tokio::time::Instant;

use crate::{
    client::{Client, Request},
    commands::{App, child::Node, cluster::cause},
    error::CliError,
    exit::Exit,
    explain,
    render::progress::Progress,
};

const CONTEXTS: [&str; 3] = ["demo-1", "demo-2", "demo-3"];

/// How long the new cluster may take to become healthy.
const HEALTHY_WITHIN: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(super) struct Member {
    pub(super) name: String,
    pub(super) client: Client,
    pub(super) node: Node,
}

/// Starts the nodes with these variables in their environment, and waits until their cluster is healthy.
pub(super) async fn start(
    progress: &Progress,
    variables: &[(&str, String)],
) -> Result<[Member; 3], CliError> {
    progress.step("  starting three temporary nodes …");
    let mut members = Vec::new();
    for node in Node::start_with(&CONTEXTS, variables).await? {
        let client = node.client()?;
        let name = until_healthy(&client).await?.node;
        members.push(Member { name, client, node });
    }
    progress.done("✓ three nodes, which survive the loss of any one");
    members.try_into().map_err(|_fewer| {
        let what = "the temporary cluster did not start";
        CliError::new(&explain::NODE_START, Exit::Failed, what)
    })
}

pub(super) async fn until_healthy(client: &Client) -> Result<ClusterStatus, CliError> {
    let deadline = Instant::now() + HEALTHY_WITHIN;
    loop {
        let status: ClusterStatus = client.call(Request::get(paths::CLUSTER)).await?;
        if status.state == "healthy" && status.survives == Some(1) {
            return Ok(status);
        }
        if Instant::now() > deadline {
            let what = "the temporary cluster did not become healthy";
            let error = CliError::new(&explain::NO_ANSWER, Exit::TimedOut, what);
            return Err(error.why(cause(&status).0));
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Stops the two nodes that were not killed.
pub(super) async fn stop(survivors: [Member; 2]) -> Result<(), CliError> {
    try_join_all(survivors.map(|member| member.node.stop())).await?;
    Ok(())
}

pub(super) fn hint_next(app: &App) {
    app.terminal.hint(
        "✓ nodes stopped, their data deleted\n  next  caxton dev up · caxton agent new my-agent",
    );
}
