//! The topics to which a program has subscribed. Its keys are the truth; the routes of this node, the agent's record and the
//! cluster's directory follow them.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use caxton_capabilities::{Topic, triggers::TOPICS_MAX};
use tokio::time::{sleep, timeout};

use super::actor::{AgentArguments, AgentState};
use crate::{
    gateway::{AgentPort, Gateway},
    own_keys::{TOPICS, Writes, encoded},
    ports::{Desired, LedgerError},
    registry::RegistryError,
};

/// How long the messages of a reaction wait for the directory to have its subscriptions. The registry repeats a change that failed.
const LISTED_WITHIN: Duration = Duration::from_secs(2);

/// Adds the writes for changed subscriptions.
pub(crate) fn write(changes: &BTreeMap<Topic, bool>, writes: &mut Writes) {
    for (topic, is_subscribed) in changes {
        writes.insert(
            format!("{TOPICS}{topic}"),
            encoded(&()).filter(|_| *is_subscribed),
        );
    }
}

/// Makes the routes of this node follow the committed keys. Returns whether they may have changed.
pub(crate) fn load(gateway: &Gateway, port: &Arc<AgentPort>) -> Result<bool, LedgerError> {
    if let Some(entity) = &port.entity {
        return gateway.load_entity_topics(&entity.shard).map(|()| true);
    }
    let keys = port.own_keys().list(TOPICS, TOPICS_MAX)?;
    let topics = keys
        .iter()
        .filter_map(|key| key.strip_prefix(TOPICS)?.parse().ok());
    let topics: BTreeSet<Topic> = topics.collect();
    let has_changed = *port.subscribed() != topics;
    if has_changed {
        port.subscribed.store(Arc::new(topics));
        gateway.routes().update(port);
    }
    Ok(has_changed)
}

impl AgentState {
    /// Publishes the subscriptions after a reaction has changed them, before its messages leave.
    pub(super) async fn list_subscriptions(&mut self) -> Result<(), LedgerError> {
        if load(&self.arguments.gateway, &self.arguments.port)? {
            let AgentArguments { registry, port, .. } = &self.arguments;
            let listed = async {
                // Other entities of the shard subscribe at the same time.
                while let Err(RegistryError::UnderWay(_) | RegistryError::NotRunning) = registry
                    .list_subscriptions(port.unit().address.clone())
                    .await
                    && port.entity.is_some()
                    && port.desired() == Desired::Running
                {
                    sleep(LISTED_WITHIN / 100).await;
                }
            };
            let _later = timeout(LISTED_WITHIN, listed).await;
        }
        Ok(())
    }
}
