//! Brings programs to the nodes with copies of a partition.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use caxton_actors::{
    blocking::spawn_blocking,
    ports::{Digest, PartitionId},
};
use caxton_capabilities::Name;
use futures_util::future::join_all;
use tokio::time::Instant;

use crate::{
    calls::{HostCall, PROGRAM, PartitionError},
    locked,
    partitions::Partitions,
    ports::CallError,
};

/// How long a node may take to read a program, and to send each chunk of it.
const FETCH_TIMEOUT: Duration = Duration::from_secs(30);

/// The longest compilation, with the time that it waits for others.
const COMPILED_WITHIN: Duration = Duration::from_secs(600);

/// How often a deployment looks whether a node that compiles is down.
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// How long further deployments of a program rely on the answers of its nodes. A node keeps an unused program for an hour.
const DISTRIBUTED_FOR: Duration = Duration::from_secs(1);

/// A program that all nodes with copies of a partition had, those nodes, and the time.
type Distribution = (Digest, Vec<Name>, Instant);

/// The last distribution in each partition.
#[derive(Default)]
pub(crate) struct Distributed(Mutex<HashMap<PartitionId, Distribution>>);

impl Distributed {
    fn contains(&self, partition: PartitionId, program: Digest, nodes: &[Name]) -> bool {
        locked(&self.0)
            .get(&partition)
            .is_some_and(|(last, on, at)| {
                *last == program && on == nodes && at.elapsed() < DISTRIBUTED_FOR
            })
    }

    fn insert(&self, partition: PartitionId, program: Digest, nodes: Vec<Name>) {
        locked(&self.0).insert(partition, (program, nodes, Instant::now()));
    }
}

impl Partitions {
    pub(crate) async fn stored_program(&self, program: Digest) -> Result<Vec<u8>, String> {
        let store = Arc::clone(&self.parts.store);
        let bytes = spawn_blocking(move || store.program(program)).await;
        let bytes = bytes.map_err(|error| error.to_string())?;
        bytes.map_err(|_unknown| "the node does not have the program".to_owned())
    }

    /// A program from this node or any other, first from those of `first`.
    pub async fn fetch(&self, program: Digest, first: impl Fn(&Name) -> bool) -> Option<Vec<u8>> {
        let members = self.service.cluster().members().into_iter();
        let mut nodes: Vec<Name> = members
            .filter_map(|(node, is_up)| is_up.then_some(node))
            .collect();
        nodes.sort_by_key(|node| (*node != self.parts.own, !first(node)));
        for node in nodes {
            // SECURITY: the program must match the signed digest, from any node.
            if let Some(bytes) = self
                .fetch_from(&node, program)
                .await
                .filter(|bytes| Digest::of(bytes) == program)
            {
                return Some(bytes);
            }
        }
        None
    }

    async fn fetch_from(&self, node: &Name, program: Digest) -> Option<Vec<u8>> {
        if *node == self.parts.own {
            return self.stored_program(program).await.ok();
        }
        let call = PROGRAM.with_answer_bytes_max(self.parts.program_bytes_max);
        let (control, node) = (&self.parts.control, node.as_str().into());
        Some(
            control
                .call(&node, call, program, FETCH_TIMEOUT)
                .await
                .ok()?
                .0,
        )
    }

    /// Makes a program ready to run on this node. A missing or damaged file is fetched, first from `source`.
    pub(crate) async fn compile(
        &self,
        partition: PartitionId,
        program: Digest,
        source: Option<&Name>,
    ) -> Result<(), String> {
        let layout = self.service.layout();
        let first = |node: &Name| {
            source.map_or_else(|| layout.has_copy(partition, node), |source| source == node)
        };
        let fetch = async {
            let bytes = self.fetch(program, first).await;
            bytes.ok_or_else(|| format!("no node has the program {program}"))
        };
        self.parts.runtime.prepare(program, Box::pin(fetch)).await
    }

    /// Returns when all running nodes with a copy of the partition have compiled a program. Those must be a majority.
    pub async fn distribute(
        self: &Arc<Self>,
        partition: PartitionId,
        program: Digest,
    ) -> Result<(), PartitionError> {
        let (layout, call) = (self.service.layout(), HostCall::Compile(partition, program));
        let copies = layout
            .partitions
            .get(&partition)
            .map_or(&[][..], |row| &row.copies);
        let nodes: Vec<Name> = copies.iter().map(|copy| copy.node.clone()).collect();
        if self.distributed.contains(partition, program, &nodes) {
            return Ok(());
        }
        let compile = async |node: &Name| {
            let down = async {
                while self.service.cluster().members().get(node) == Some(&true) {
                    tokio::time::sleep(LOOK_EVERY).await;
                }
            };
            tokio::select! {
                biased;
                () = down => Err(format!("node `{node}` is down")),
                compiled = self.call(node, COMPILED_WITHIN, &call) => compiled.map_err(|error| match error {
                    CallError::Refused(reason) => format!("node `{node}`: {reason}"),
                    other => other.to_string(),
                }),
            }
        };
        let results = join_all(copies.iter().map(|copy| compile(&copy.node))).await;
        let failures: Vec<String> = results.into_iter().filter_map(Result::err).collect();
        if 2 * failures.len() < copies.len() {
            if failures.is_empty() {
                self.distributed.insert(partition, program, nodes);
            }
            return Ok(());
        }
        Err(PartitionError::Unavailable(format!(
            "most copies of partition {partition} lack the program: {}",
            failures.join("; ")
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn distribution_counts_only_for_its_program_and_nodes_and_not_for_long() {
        let nodes: Vec<Name> = ["node-1", "node-2"]
            .map(|name| name.parse().unwrap())
            .into();
        let (known, partition, program) = (Distributed::default(), PartitionId(1), Digest([1; 32]));
        known.insert(partition, program, nodes.clone());
        assert!(known.contains(partition, program, &nodes));
        assert!(!known.contains(PartitionId(2), program, &nodes));
        assert!(!known.contains(partition, Digest([2; 32]), &nodes));
        assert!(!known.contains(partition, program, &nodes[..1]));
        tokio::time::advance(DISTRIBUTED_FOR).await;
        assert!(!known.contains(partition, program, &nodes));
    }
}
