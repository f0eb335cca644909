//! The agents of a partition during one leadership: loads them into the registry, and releases them.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use caxton_actors::{
    gateway::Home,
    ports::{AgentRecord, Carried, Desired, Ledger as _, PartitionId, unix_ms},
    registry::RegistryError,
};
use caxton_store::StoredLedger;
use futures_util::future::BoxFuture;
use tokio::time::{sleep, timeout};

use crate::{entries::Entries, moves::Source, partitions::Partitions, ports::Agents};

/// How long a new leader waits for programs that it has not received yet. Their agents then fail until they arrive.
const FETCHED_WITHIN: Duration = Duration::from_secs(10);

/// How long a new leader waits for the actors of its agents to start.
const STARTED_WITHIN: Duration = Duration::from_secs(1);

/// The pause between two requests to a restarting registry.
const RETRY_AFTER: Duration = Duration::from_millis(20);

pub(crate) struct LedAgents {
    pub(crate) partitions: Arc<Partitions>,
    pub(crate) partition: PartitionId,
    pub(crate) ledger: StoredLedger,
    staging: Arc<tokio::sync::Mutex<()>>,
    /// Set when the agents begin to load.
    pub(crate) loaded: OnceLock<(Arc<Home>, Entries)>,
}

impl Partitions {
    /// Starts agents that are in the ledger of `home`.
    pub(crate) async fn start_agents(
        &self,
        home: &Arc<Home>,
        records: Vec<AgentRecord>,
    ) -> Result<(), RegistryError> {
        let runtime = &self.parts.runtime;
        let mut programs: Vec<_> = records
            .iter()
            .flat_map(|record| record.needed_programs(&**home.ledger()))
            .collect();
        programs.sort_unstable();
        programs.dedup();
        let fetch = async {
            for program in programs
                .into_iter()
                .filter(|program| !runtime.is_stored(*program))
            {
                if let Some(partition) = home.partition() {
                    let _tried_again_later = self.compile(partition, program, None).await;
                }
            }
        };
        let _late = timeout(FETCHED_WITHIN, fetch).await;
        self.registry.load(home, records).await
    }
}

impl LedAgents {
    pub(crate) fn new(
        partitions: Arc<Partitions>,
        partition: PartitionId,
        ledger: StoredLedger,
    ) -> Arc<Self> {
        Arc::new(Self {
            partitions,
            partition,
            ledger,
            staging: Arc::default(),
            loaded: OnceLock::new(),
        })
    }

    pub(crate) fn source(&self, home: &Arc<Home>) -> Source {
        Source {
            ledger: self.ledger.clone(),
            home: Arc::clone(home),
            staging: Arc::clone(&self.staging),
        }
    }

    async fn load_all(&self) -> Result<(), RegistryError> {
        let authority = self.partitions.authority(&self.ledger).await?;
        self.ledger
            .finish_removals(unix_ms(self.partitions.parts.environment.now()))
            .await?;
        let entries = Entries::new(&self.partitions, self.partition, Arc::clone(&authority));
        let home = Home::of_partition(
            self.partition,
            Arc::new(self.ledger.for_agents()),
            authority,
            Arc::new(entries.clone()),
            self.partitions.gateway.limits(),
        );
        let (home, _) = self.loaded.get_or_init(|| (Arc::new(home), entries));
        self.partitions
            .start_agents(home, self.ledger.agents()?)
            .await?;
        // An agent whose actor does not run yet refuses messages that are not durable.
        let ports = self.partitions.gateway.routes().all();
        let started = async {
            for port in ports.iter().filter(|port| Arc::ptr_eq(&port.home, home)) {
                while port.desired() == Desired::Running && !port.is_up() {
                    sleep(Duration::from_millis(1)).await;
                }
            }
        };
        let _failing = timeout(STARTED_WITHIN, started).await;
        Ok(())
    }
}

impl Agents for LedAgents {
    fn load(&self) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move { self.load_all().await.map_err(|error| error.to_string()) })
    }

    fn run(&self, carried: Vec<Carried>) -> BoxFuture<'_, ()> {
        let gateway = &self.partitions.gateway;
        Box::pin(async move {
            if let Some((home, entries)) = self.loaded.get() {
                gateway.deliver_carried(home, carried);
                gateway.open(home);
                let source = self.source(home);
                tokio::join!(
                    gateway.run_outboxes(home),
                    self.keep_entries(&source, entries),
                    self.partitions.follow_hash(&source)
                );
            }
        })
    }

    fn release(&self, force: bool) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let Some((home, _)) = self.loaded.get() else {
                return true;
            };
            if force {
                home.close();
            }
            // A registry that restarts has released all agents.
            for _ in 0..50 {
                match self.partitions.registry.release(home).await {
                    Ok(()) => break,
                    Err(_) if !home.is_closed() => return false,
                    Err(_) => sleep(RETRY_AFTER).await,
                }
            }
            true
        })
    }

    fn take_carried(&self) -> Vec<Carried> {
        self.loaded
            .get()
            .map(|(home, _)| home.take_carried())
            .unwrap_or_default()
    }
}
