//! The topics to which a program has subscribed. Its keys are the truth; the routes of this node, the agent's record and the
//! cluster's directory follow them.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use caxton_capabilities::{Topic, triggers::TOPICS_MAX};
use tokio::time::timeout;

use super::actor::{AgentArguments, AgentState};
use crate::{
    gateway::{AgentPort, Gateway},
    own_keys::{Writes, encoded},
    ports::LedgerError,
};

const TOPICS: &str = "\u{1}topic/";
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

/// Makes the routes of this node follow the committed keys. Returns whether they have changed.
pub(crate) fn load(gateway: &Gateway, port: &Arc<AgentPort>) -> Result<bool, LedgerError> {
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
            let _later = timeout(
                LISTED_WITHIN,
                registry.list_subscriptions(port.address.clone()),
            )
            .await;
        }
        Ok(())
    }
}
