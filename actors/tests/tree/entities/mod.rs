//! Entities on a real store, whose thread needs real time. A tenant has two instances, and the node four.

mod deletion;
mod instances;
mod lifecycle;
mod shards;
mod storage;
mod topics;

use std::{
    ops::Deref,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use caxton_actors::{
    envelope::Delivery::AtLeastOnce,
    gateway::AgentPort,
    ports::{Desired, EntityRef, Ledger},
    registry::Deployment,
};
use caxton_capabilities::EntityTerms;
use caxton_store::{Options, Store};
use tempfile::TempDir;

use crate::{script::add, stage::Stage};

const CHAT: &str = "acme/chat";
/// Entities leave memory at the next tick.
const BRIEF: EntityTerms = EntityTerms {
    max: 100_000,
    idle_after_ms: 1,
    expire_after_ms: None,
};
/// Entities leave memory only for others.
const LASTING: EntityTerms = EntityTerms {
    idle_after_ms: 3_600_000,
    ..BRIEF
};

/// A tree with the scripted agents `chat`, which has entities, and `plain`.
struct Site {
    stage: Stage,
    store: Store,
    _folder: TempDir,
}

impl Deref for Site {
    type Target = Stage;

    fn deref(&self) -> &Stage {
        &self.stage
    }
}

async fn restarted(stage: &Stage, store: &Store) -> Stage {
    stage.tree.stop(Duration::from_secs(60)).await;
    let (world, cast) = (Arc::clone(&stage.world), Arc::clone(&stage.cast));
    Stage::with_store(world, Arc::clone(&stage.ledger), cast, store.ledger()).await
}

impl Site {
    async fn new(terms: EntityTerms) -> Self {
        Self::with(terms, Options::default()).await
    }

    async fn with(terms: EntityTerms, options: Options) -> Self {
        let (stage, folder) = (
            Stage::scripted(&["chat", "plain"]).await,
            tempfile::tempdir().unwrap(),
        );
        let store = Store::open(folder.path(), options, stage.world.clone()).unwrap();
        let site = Self {
            stage: restarted(&stage, &store).await,
            store,
            _folder: folder,
        };
        site.deploy("acme/plain", &[]).await;
        site.deploy_with(CHAT, 1, Some(terms)).await;
        site
    }

    async fn deploy_with(&self, agent: &str, program: u8, entities: Option<EntityTerms>) {
        let deployment = Deployment {
            entities,
            ..Stage::deployment(agent, program, &[])
        };
        self.tree.registry.deploy(deployment, false).await.unwrap();
    }

    async fn restart(&mut self) {
        self.stage = restarted(&self.stage, &self.store).await;
    }

    async fn set(&self, desired: Desired) {
        self.tree
            .registry
            .set_desired(CHAT.parse().unwrap(), desired)
            .await
            .unwrap();
    }

    fn port(&self) -> Arc<AgentPort> {
        self.tree
            .gateway
            .routes()
            .get(&CHAT.parse().unwrap())
            .unwrap()
    }

    fn shard(&self, id: &str) -> Arc<AgentPort> {
        self.tree
            .gateway
            .routes()
            .get(&self.port().address.with_entity(id.parse().unwrap()))
            .unwrap()
    }

    fn shards(&self) -> Vec<Arc<AgentPort>> {
        self.tree.gateway.routes().shards_of(&CHAT.parse().unwrap())
    }

    fn active(&self) -> u64 {
        self.tree.gateway.entity_summary(&self.port()).active
    }

    fn entity(&self, id: &str) -> EntityRef {
        EntityRef {
            agent: self.shard(id).id,
            id: id.parse().unwrap(),
        }
    }

    fn key(&self, id: &str, key: &str) -> String {
        let value = self.store.kv_get(self.entity(id).key(), key).unwrap();
        String::from_utf8(value.unwrap_or_default()).unwrap()
    }

    fn ids(&self) -> Vec<String> {
        let all = self
            .shards()
            .into_iter()
            .flat_map(|shard| self.store.entities(shard.id, "", None, 100_000).unwrap());
        let mut ids: Vec<_> = all.map(|(id, _)| id.to_string()).collect();
        ids.sort();
        ids
    }

    /// Adds one to the entity's count, and returns that.
    async fn count(&self, id: &str) -> String {
        self.run(&format!("chat/{id}"), &[add("n")], AtLeastOnce)
            .await
    }

    async fn delete(&self, id: &str) -> u64 {
        self.tree
            .gateway
            .delete_entities(&self.port(), vec![id.parse().unwrap()])
            .await
            .unwrap()
    }

    async fn all_evicted(&self) {
        until("all are evicted", || self.active() == 0).await;
    }

    fn advance_clock(&self, seconds: i64) {
        self.world.step_s.fetch_add(seconds, Ordering::Relaxed);
    }
}

async fn until(what: &str, holds: impl Fn() -> bool) {
    let mut polls = tokio::time::interval(Duration::from_millis(5));
    let waiting = async {
        while !holds() {
            polls.tick().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(120), waiting)
        .await
        .expect(what);
}
