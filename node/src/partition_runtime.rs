//! The sandbox and the external calls of this node, as its partitions use them.

use std::sync::Arc;

use caxton_actors::ports::{AgentRecord, Digest, PartitionId, Version};
use caxton_partitions::ports::Runtime;
use caxton_runtime::{external::External, programs::Wasm};
use futures_util::future::BoxFuture;

pub(crate) struct PartitionRuntime {
    pub(crate) wasm: Arc<Wasm>,
    pub(crate) external: Arc<External>,
}

impl Runtime for PartitionRuntime {
    fn is_stored(&self, program: Digest) -> bool {
        self.wasm.is_stored(program)
    }

    fn prepare<'a>(
        &'a self,
        program: Digest,
        fetch: BoxFuture<'a, Result<Vec<u8>, String>>,
    ) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async move {
            let _arriving = self.wasm.arrivals.lock(program).await;
            if self.wasm.is_stored(program) && self.wasm.program(program).await.is_ok() {
                return Ok(());
            }
            let uploaded = self.wasm.upload(fetch.await?.into()).await;
            uploaded.map(drop).map_err(|error| error.to_string())
        })
    }

    fn memory_limit(&self, version: &Version) -> u64 {
        self.wasm.memory_bytes(&version.limits)
    }

    fn has_locked_secrets(&self) -> bool {
        self.external.has_locked_secrets()
    }

    fn may_lack_secret(&self, agent: &AgentRecord) -> bool {
        self.external.may_lack_secret(agent)
    }

    fn is_calling(&self, partition: PartitionId) -> bool {
        self.external.is_calling(partition)
    }
}
