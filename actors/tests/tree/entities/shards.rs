//! The shards of an agent follow its record, and count as one.

use std::time::Duration;

use caxton_actors::{
    envelope::Delivery::AtLeastOnce,
    gateway::Refusal,
    ports::{Desired, Ids, Ledger, Reaction},
    registry::{Deployment, RegistryError},
    shards::{Revision, ShardAction, ShardChange, ShardsError},
};
use caxton_capabilities::{Address, EntityTerms, Shard};
use futures_util::future::join_all;
use tokio::time::{sleep, timeout};

use super::{BRIEF, CHAT, Site, until};
use crate::{script::add, stage::Stage};

#[tokio::test(flavor = "multi_thread")]
async fn pages_of_all_shards_are_merged_and_shards_are_not_agents() {
    let site = Site::new(BRIEF).await;
    let ids: Vec<_> = (0..60)
        .map(|number| format!("{}-{number:02}", number / 50))
        .collect();
    join_all(ids.iter().map(|id| site.count(id))).await;
    let mut listed = Vec::<String>::new();
    for expected in [20, 20, 10, 0] {
        let page = site
            .tree
            .gateway
            .list_entities(&site.port(), "0-", listed.last().map(String::as_str), 20)
            .await
            .unwrap();
        assert_eq!(page.len(), expected);
        listed.extend(page.iter().map(|one| one.id.to_string()));
    }
    assert_eq!(listed, ids[..50]);
    assert_eq!(site.tree.registry.list().await.unwrap().len(), 2);

    site.tree
        .registry
        .remove(CHAT.parse().unwrap())
        .await
        .unwrap();
    assert_eq!(site.store.agents().unwrap().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn limit_counts_the_new_entities_of_all_shards() {
    let site = Site::new(EntityTerms { max: 5, ..BRIEF }).await;
    let sent = (0..48).map(|id| {
        site.tree
            .gateway
            .send(site.script(&format!("chat/{id}"), &[add("n")], AtLeastOnce))
    });
    assert_eq!(join_all(sent).await.iter().flatten().count(), 5);
}

#[tokio::test(flavor = "multi_thread")]
async fn shards_follow_a_change_that_a_crash_has_interrupted() {
    let mut site = Site::new(BRIEF).await;
    let mut record = site.tree.registry.get(CHAT.parse().unwrap()).await.unwrap();
    record.desired = Desired::Stopped;
    site.store.save_agent(record).await.unwrap();
    site.restart().await;
    until("all are stopped", || {
        site.shards()
            .iter()
            .filter(|shard| shard.desired() == Desired::Stopped)
            .count()
            == Shard::COUNT
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn delayed_change_is_refused() {
    let site = Site::new(BRIEF).await;
    let first = site.tree.registry.get(CHAT.parse().unwrap()).await.unwrap();
    site.deploy_with(CHAT, 2, Some(BRIEF)).await;
    let (shard, from) = (
        site.shard("ann").address.shard.unwrap(),
        Revision::of_record(&first),
    );
    for action in [
        ShardAction::Create,
        ShardAction::Update(from),
        ShardAction::Remove(from),
    ] {
        let change = ShardChange {
            agent: first.clone(),
            partition: None,
            shards: vec![(shard, action)],
        };
        assert!(
            site.tree.registry.change_shards(change).await.is_err(),
            "{action:?}"
        );
        assert_eq!(site.shard("ann").version().number, 2);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_deployment_creates_missing_shards() {
    let mut site = Site::new(BRIEF).await;
    // As after a crash during its first deployment.
    let mut record = site
        .tree
        .registry
        .remove(CHAT.parse().unwrap())
        .await
        .unwrap();
    record.id = site.world.agent();
    site.store.save_agent(record).await.unwrap();
    site.restart().await;
    site.set(Desired::Running).await;
    assert_eq!(site.tree.gateway.entity_summary(&site.port()).outdated, 16);
    let early = site
        .tree
        .gateway
        .send(site.script("chat/ann", &[], AtLeastOnce))
        .await;
    assert!(matches!(early, Err(Refusal::NotKnownYet(_))), "{early:?}");

    site.deploy_with(CHAT, 1, Some(BRIEF)).await;
    assert_eq!(site.count("ann").await, "1");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_forced_deployment_deletes_the_entities_of_a_lost_agent() {
    let mut site = Site::new(BRIEF).await;
    site.count("ann").await;
    site.store.remove_agent(site.port().id, 0).await.unwrap();
    site.restart().await;
    let deploy = |force| {
        site.tree.registry.deploy(
            Deployment {
                force,
                entities: Some(BRIEF),
                ..Stage::deployment(CHAT, 1, &[])
            },
            false,
        )
    };
    assert!(
        deploy(false)
            .await
            .unwrap_err()
            .to_string()
            .contains("lost agent")
    );
    assert_eq!(site.count("ann").await, "2");
    deploy(true).await.unwrap();
    assert_eq!(site.count("ann").await, "1");
}

fn chat() -> Deployment {
    Deployment {
        entities: Some(BRIEF),
        ..Stage::deployment(CHAT, 1, &[])
    }
}

#[tokio::test(start_paused = true)]
async fn waits_of_queued_changes_do_not_add_up() {
    let agent: Address = CHAT.parse().unwrap();
    // The blocked removal of a shard makes each attempt fail. That of the agent keeps the lock.
    for removed in [agent.shards().next().unwrap(), agent.clone()] {
        let stage = Stage::new().await;
        stage.play(CHAT, |_| Ok(Reaction::default()));
        let registry = &stage.tree.registry;
        registry.deploy(chat(), false).await.unwrap();
        let _blocked = stage.ledger.removals.acquire().await.unwrap();
        timeout(Duration::from_secs(1), registry.remove(removed))
            .await
            .unwrap_err();
        let changes = [0, 0, 3, 6].map(|delay| async move {
            sleep(Duration::from_secs(delay)).await;
            timeout(Duration::from_secs(9), registry.deploy(chat(), false)).await
        });
        for result in join_all(changes).await {
            assert!(
                matches!(
                    result,
                    Ok(Err(RegistryError::Shards(ShardsError::NotUpdated(..))))
                ),
                "{result:?}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn delayed_update_of_a_recurring_revision_is_reverted() {
    let site = Site::new(BRIEF).await;
    let mut agent = site.tree.registry.get(CHAT.parse().unwrap()).await.unwrap();
    let action = ShardAction::Update(Revision::of_record(&agent));
    agent.desired = Desired::Stopped;
    site.set(Desired::Stopped).await;
    site.set(Desired::Running).await;
    let shard = site.shard("ann");
    let stop = ShardChange {
        agent,
        partition: None,
        shards: vec![(shard.address.shard.unwrap(), action)],
    };
    site.tree.registry.change_shards(stop).await.unwrap();
    until("the shard runs", || shard.desired() == Desired::Running).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn deployment_after_an_interrupted_removal_names_the_remedy() {
    let site = Site::new(BRIEF).await;
    site.count("ann").await;
    let (registry, shard) = (&site.tree.registry, site.shard("ann").address.clone());
    registry.remove(shard).await.unwrap();
    let error = registry
        .deploy(chat(), false)
        .await
        .unwrap_err()
        .to_string();
    assert!(error.contains("`caxton agent delete acme/chat`"), "{error}");

    registry.remove(CHAT.parse().unwrap()).await.unwrap();
    registry.deploy(chat(), false).await.unwrap();
    assert_eq!(site.count("ann").await, "1");
}
