//! Gives agents their replicas when a cluster grows to three nodes.
//!
//! On fewer nodes a new agent is pinned, because replicas would not help. If its deployment did not ask for that, the node's ledger
//! has a mark with its name. Agents of Caxton 0.1 have none, so they stay where they are.

use std::{sync::Arc, time::Duration};

use caxton_actors::ports::LedgerError;
use caxton_capabilities::Address;
use futures_util::future::BoxFuture;
use tokio::time::sleep;

use crate::{calls::PartitionError, partitions::Partitions, placement::Placement, planner::COPIES};

/// The names of the marks start with this.
const MARKS: &str = "replicate/";

/// The pause between two looks at the cluster.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// The pause after a move has failed. An attempt can stop its agent for ten seconds.
const RETRY_AFTER: Duration = Duration::from_secs(300);

fn mark(agent: &Address) -> String {
    format!("{MARKS}{agent}")
}

impl Partitions {
    /// Notes that a new agent is pinned only until the cluster has three nodes. Later writes of the ledger follow this one.
    pub fn replicate_later(&self, agent: &Address) -> BoxFuture<'static, Result<(), LedgerError>> {
        self.parts.store.meta_put(&mark(agent), Vec::new())
    }

    /// Notes that an agent is pinned on purpose, or no longer pinned.
    pub async fn keep_in_place(&self, agent: &Address) -> Result<(), LedgerError> {
        let (store, mark) = (&self.parts.store, mark(agent));
        match store.meta_get(&mark)? {
            Some(_) => store.meta_remove(&mark).await,
            None => Ok(()),
        }
    }

    fn marked(&self) -> Vec<Address> {
        let names = self.parts.store.meta_names(MARKS).unwrap_or_default();
        let names = names.iter().filter_map(|name| name.strip_prefix(MARKS));
        names.filter_map(|name| name.parse().ok()).collect()
    }

    /// Whether a new partition would have all its replicas at once.
    fn has_grown(&self) -> bool {
        let (layout, members) = (self.service.layout(), self.service.cluster().members());
        let ready = members.iter().filter(|(node, is_up)| {
            **is_up && layout.disks.get(*node).is_some_and(|disk| !disk.is_leaving)
        });
        ready.count() >= COPIES && self.service.cluster().has_caught_up()
    }

    /// Moves the marked agents into partitions, whenever the cluster is large enough. Never returns.
    pub(crate) async fn replicate_marked(self: Arc<Self>) {
        self.parts.registry.loaded().await;
        let mut revision = self.service.cluster().revision();
        loop {
            revision.mark_unchanged();
            let is_small = self.service.cluster().members().len() < COPIES;
            let marked = if is_small { Vec::new() } else { self.marked() };
            let mut pause = LOOK_EVERY;
            for agent in marked.iter().take_while(|_| self.has_grown()) {
                if let Err(error) = self.replicate(agent).await {
                    tracing::warn!(%agent, %error, "an agent has no replicas yet: caxton agent unpin tries it again");
                    pause = RETRY_AFTER;
                }
            }
            sleep(pause).await;
            // A node that joins changes the revision, and so does a deployment.
            if marked.is_empty() && revision.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    async fn replicate(self: &Arc<Self>, agent: &Address) -> Result<(), PartitionError> {
        let port = self.parts.gateway.routes().get(agent);
        let is_pinned =
            port.is_some_and(|port| port.home.partition().is_none() && !port.version().is_remote());
        // It may have been pinned on purpose while others were moved.
        if is_pinned && self.parts.store.meta_get(&mark(agent))?.is_some() {
            let partition = Box::pin(self.unpin(agent.clone(), &Placement::default())).await?;
            tracing::info!(%agent, partition = partition.0, "the cluster has grown: the agent has replicas now");
        }
        Ok(self.keep_in_place(agent).await?)
    }
}
