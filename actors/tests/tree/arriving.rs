//! The tokens of agents that move into a partition. Other nodes accept only those that a node with a copy of it has issued.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use caxton_actors::{
    gateway::Home,
    ports::{AgentRecord, Reaction},
};

use crate::{
    missed::partition_on,
    remote::{ASKER, until},
    stage::Stage,
    wire::Wire,
};

/// A node that leads a partition, and an agent of it that is not running. The issuer of its token has no copy.
async fn moving_agent() -> (Stage, Arc<Home>, AgentRecord) {
    let (node, wire) = (Stage::new().await, Arc::<Wire>::default());
    wire.connect("node-1", &node);
    node.play(ASKER, |_| Ok(Reaction::default()));
    let former = node.beside().await;
    former.deploy(ASKER, &[]).await;
    former.tree.stop(Duration::from_secs(1)).await;
    let home = partition_on(&node, &former).await;
    node.tree.gateway.open(&home);
    let withdrawn = (node.tree.registry).withdraw(ASKER.parse().unwrap(), async { true });
    let record = withdrawn.await.unwrap();
    // A new token differs by its time.
    tokio::time::sleep(Duration::from_secs(2)).await;
    wire.has_lost_issuer.store(true, Ordering::Relaxed);
    (node, home, record)
}

fn token(record: &AgentRecord) -> Vec<u8> {
    record.current_version().unwrap().token.clone()
}

#[tokio::test(start_paused = true)]
async fn agent_gets_a_token_of_its_new_partition_before_the_directory_has_it_there() {
    let (node, home, mut record) = moving_agent().await;
    let before = token(&record);
    node.tree.gateway.adopt_token(&home, &mut record).unwrap();
    assert_ne!(token(&record), before);
}

#[tokio::test(start_paused = true)]
async fn token_is_renewed_if_its_issuer_has_lost_its_copy_during_a_move() {
    let (node, home, record) = moving_agent().await;
    let before = token(&record);
    node.tree.registry.renew_tokens().await;
    node.tree.registry.load(&home, vec![record]).await.unwrap();
    until(|| token(&home.ledger().agents().unwrap()[0]) != before).await;
}
