//! Stories about the messages between agents.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::story::{begin, expect, send_to_all};
use crate::{
    Settings,
    check::{self, Violation},
    cluster::{self, Limits},
    faults,
    machine::{NodeId, network},
    node::Node,
    workload::{
        agents::{self, PINNED, PINNED_NODE, address},
        client,
        operator::{self, persist},
        task::{self, Manner, Mix, Origin},
    },
};

/// Receivers have room for only a part of each page, remember few ids, and get every page a second time.
pub(super) async fn crowded_channels(_: Settings) -> Result<usize, Violation> {
    let mut limits = Limits {
        tombstones_max: 8,
        ..Limits::default()
    };
    limits.admission.tenant_bytes_max = 8 << 10;
    cluster::found(3, limits).await?;
    operator::deploy_all().await?;
    network::change(|faults| faults.duplicate_percent = 100);
    let enough = CancellationToken::new();
    let client = |number| {
        let sending = client::keep_sending(number, Mix::only_bursts(), 100, enough.clone());
        tokio::spawn(sending)
    };
    let clients = [0, 1, 2].map(client);
    sleep(Duration::from_secs(2)).await;
    enough.cancel();
    join_all(clients).await;
    check::finish(None).await
}

/// A node has missed that an agent was unpinned, and gets its messages from another node than it expects.
pub(super) async fn missed_unpin(_: Settings) -> Result<usize, Violation> {
    // Without a vote, it only follows the rows of the control group.
    let late = begin_with_fourth().await?;
    network::change(|faults| faults.lagging = Some(late));
    let partition = persist("unpins the agent", operator::unpin).await?;
    faults::set_drain(PINNED_NODE, true);
    let has_left = || {
        cluster::leaders(partition)
            .iter()
            .any(|node| *node != PINNED_NODE)
    };
    cluster::until("another node runs it", has_left).await?;
    send_to_all(PINNED, agents::receivers()).await?;
    sleep(Duration::from_secs(3)).await;
    check::finish(None).await
}

/// An unpin is refused while messages for that agent are on their way to the partition that was to receive the agent.
pub(super) async fn refused_unpin(_: Settings) -> Result<usize, Violation> {
    let cut_off = begin_with_fourth().await?;
    // The unpin waits ten seconds for the agent's messages to that node.
    network::cut(PINNED_NODE, &[cut_off]);
    send_to_all(PINNED, agents::receivers()).await?;
    let unpin = tokio::spawn(operator::unpin());
    sleep(Duration::from_millis(9_700)).await;
    network::change(|faults| faults.delay_ms_max = 400);
    // Those that come after the refusal must not overtake the earlier ones.
    for _ in 0..20 {
        let id = task::plain(address(PINNED), Origin::Client(0, Manner::Inform));
        client::send(id, PINNED_NODE).await;
        sleep(Duration::from_millis(40)).await;
    }
    let unpinned = format!("{:?}", unpin.await);
    let is_refused = unpinned.contains("still wait in an outbox");
    expect(is_refused, format!("a refusal, not {unpinned}"))?;
    check::finish(None).await
}

/// Adds a node that runs agents, and has no vote in the control group.
async fn begin_with_fourth() -> Result<NodeId, Violation> {
    let fourth = NodeId(4);
    begin().await?;
    cluster::join(1).await?;
    let runs_one = |node: Arc<Node>| {
        (agents::receivers().iter()).any(|one| node.tree.gateway.open_port(one).is_some())
    };
    let has_agents = || cluster::running(fourth).is_some_and(runs_one);
    cluster::until("agents move to the new node", has_agents).await?;
    cluster::until_healthy().await?;
    Ok(fourth)
}
