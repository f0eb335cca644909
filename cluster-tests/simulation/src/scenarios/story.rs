//! What the scenarios with a fixed story share.

use std::sync::Arc;

use caxton_actors::ports::PartitionId;
use caxton_capabilities::Address;
use caxton_partitions::layout::Layout;

use crate::{
    check::{Invariant, Violation},
    cluster::{self, Limits},
    machine::NodeId,
    workload::{
        agents::{PINNED, PINNED_NODE, WORKERS, address},
        client, operator,
        task::{self, Answer, Manner, Origin, Step, TaskId},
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
    until_replied(id, node).await
}

/// Lets an agent send one message to each of the receivers, in one reaction.
pub(super) async fn send_to_all(sender: &str, receivers: Vec<Address>) -> Result<(), Violation> {
    let id = task::plain(address(sender), Origin::Client(0, Manner::Request));
    let send = |receiver| Step::Send(task::plain(receiver, Origin::Step(id)));
    let steps = receivers.into_iter().map(send).collect();
    task::with(id, |task| task.steps = steps);
    let node = if sender == PINNED {
        PINNED_NODE
    } else {
        NodeId(1)
    };
    until_replied(id, node).await
}

/// Sends the task of a client through a node, and expects its reply.
pub(super) async fn until_replied(id: TaskId, node: NodeId) -> Result<(), Violation> {
    let answer = client::send(id, node).await.answer;
    expect(
        matches!(answer, Answer::Replied(_)),
        format!("a reply through {node}, not {answer:?}"),
    )
}
