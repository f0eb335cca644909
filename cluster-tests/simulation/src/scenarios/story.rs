//! What the scenarios with a fixed story share.

use std::sync::Arc;

use caxton_actors::ports::PartitionId;
use caxton_partitions::layout::Layout;

use crate::{
    check::{Invariant, Violation},
    cluster::{self, Limits},
    machine::NodeId,
    workload::{
        agents::{WORKERS, address},
        client, operator,
        task::{self, Answer, Manner, Origin},
    },
};

/// The agent that the stories are about.
pub(super) const HERO: &str = WORKERS[0];

/// Three nodes with the usual limits, and all agents.
pub(super) async fn begin() -> Result<(), Violation> {
    cluster::found(3, Limits::default()).await?;
    operator::deploy_all().await
}

pub(super) fn expect(holds: bool, what: String) -> Result<(), Violation> {
    (holds.then_some(()))
        .ok_or_else(|| Violation::new(Invariant::Story, format!("expected: {what}")))
}

/// The node MUST run.
pub(super) fn layout(node: NodeId) -> Arc<Layout> {
    let node = cluster::running(node).expect("the story has started it");
    node.partitions.service.layout()
}

/// The leader and the partition of the hero.
pub(super) async fn home() -> Result<(NodeId, PartitionId), Violation> {
    let found = operator::persist("looks for the agent", || operator::locate(address(HERO)));
    let (leader, partition) = found.await?;
    Ok((leader, partition.expect("it is not pinned")))
}

/// Sends a request through a node, and expects its reply.
pub(super) async fn request(agent: &str, node: NodeId) -> Result<(), Violation> {
    let id = task::plain(address(agent), Origin::Client(0, Manner::Request));
    let answer = client::send(id, node).await.answer;
    expect(
        matches!(answer, Answer::Replied(_)),
        format!("a reply through {node}, not {answer:?}"),
    )
}
