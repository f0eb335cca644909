//! The clock and the cluster of a simulated node. The control group is a table that never fails: it has its own simulation.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::{Duration, SystemTime},
};

use caxton_actors::ports::Clock;
use caxton_capabilities::Name;
use caxton_metadata::{Change, CommitError, Row};
use caxton_partitions::ports::{CallError, Cluster};
use futures_util::future::BoxFuture;
use tokio::{sync::watch, time::timeout};

use crate::{
    locked,
    world::{World, below, name},
};

/// The world as one run of a node sees it.
#[derive(Clone)]
pub(crate) struct View {
    pub(crate) world: Arc<World>,
    pub(crate) node: usize,
    pub(crate) is_running: Arc<AtomicBool>,
}

impl Clock for View {
    fn now(&self) -> SystemTime {
        let ahead = locked(&self.world.state)
            .machines
            .get(&self.node)
            .map(|machine| machine.clock_ahead);
        SystemTime::UNIX_EPOCH + Duration::from_secs(1 << 30) + ahead.unwrap_or_default()
    }
}

impl Cluster for View {
    fn list(&self, prefix: &str) -> Vec<(String, Row)> {
        let state = locked(&self.world.state);
        state
            .rows
            .iter()
            .filter(|(name, _)| name.starts_with(prefix))
            .map(|(name, row)| (name.clone(), row.clone()))
            .collect()
    }

    fn get(&self, name: &str) -> Option<Row> {
        locked(&self.world.state).rows.get(name).cloned()
    }

    fn revision(&self) -> watch::Receiver<u64> {
        self.world.revision.subscribe()
    }

    fn commit(&self, change: Change) -> BoxFuture<'_, Result<(), CommitError>> {
        Box::pin(async move {
            let (mut state, revision) =
                (locked(&self.world.state), *self.world.revision.borrow() + 1);
            let is_met = |(name, wanted): &(String, u64)| {
                state.rows.get(name).map_or(0, |row| row.revision) == *wanted
            };
            if !self.is_running.load(SeqCst) || !change.conditions.iter().all(is_met) {
                return Err(CommitError::Unavailable);
            }
            for (name, bytes) in change.writes {
                state.rows.insert(
                    name,
                    Row {
                        bytes: bytes.unwrap().into(),
                        revision,
                    },
                );
            }
            self.world.revision.send_replace(revision);
            Ok(())
        })
    }

    fn has_caught_up(&self) -> bool {
        true
    }

    fn leader(&self) -> Option<Name> {
        self.members()
            .into_iter()
            .find_map(|(node, is_up)| is_up.then_some(node))
    }

    fn members(&self) -> BTreeMap<Name, bool> {
        locked(&self.world.state)
            .machines
            .iter()
            .map(|(node, machine)| (name(*node), machine.running.is_some()))
            .collect()
    }

    fn is_drained(&self) -> bool {
        locked(&self.world.state)
            .machines
            .get(&self.node)
            .is_some_and(|machine| machine.is_drained)
    }

    fn random(&self) -> u64 {
        below(&mut locked(&self.world.state).chance, u64::MAX)
    }

    fn call(
        &self,
        to: &Name,
        request: Vec<u8>,
        limit: Duration,
    ) -> BoxFuture<'static, Result<Vec<u8>, CallError>> {
        let (
            Self {
                world,
                node: from,
                is_running,
            },
            to,
        ) = (
            self.clone(),
            to.as_str().trim_start_matches("node-").parse().unwrap(),
        );
        locked(&world.state).request_bytes += request.len();
        // In a task: a request is executed although its sender has given up.
        let exchange = tokio::spawn(timeout(Duration::from_secs(30), async move {
            is_running.load(SeqCst).then_some(())?;
            world.carry(from, to).await;
            let node = world.node(to)?;
            let answer = node.service.serve(&name(from), &request).await.ok();
            node.is_running.load(SeqCst).then_some(())?;
            world.carry(to, from).await;
            answer
        }));
        Box::pin(async move {
            let answer = timeout(limit, exchange)
                .await
                .ok()
                .and_then(|answer| answer.ok()?.ok()?);
            answer.ok_or_else(|| CallError::Unknown("no answer".to_owned()))
        })
    }
}
