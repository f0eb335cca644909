//! An operator's change of an entity's keys.

use std::sync::Arc;

use caxton_capabilities::EntityId;

use super::deletion::Fence;
use crate::{
    gateway::{AgentPort, CancelError, Gateway},
    ports::LedgerError,
};

impl Gateway {
    /// [`Self::write_keys`] for an entity of a shard, which is not activated meanwhile.
    ///
    /// # Errors
    /// See [`CancelError`].
    pub async fn write_entity_keys<T: Send + 'static>(
        &self,
        shard: &Arc<AgentPort>,
        id: EntityId,
        write: impl Future<Output = Result<T, LedgerError>> + Send + 'static,
    ) -> Result<T, CancelError> {
        let (gateway, fence) = (self.clone(), Fence::new(shard).await);
        let written = self.spawn(async move {
            match fence.add(&id) {
                Some(active) => gateway.write_keys(&active, write).await,
                None => Ok(write.await?),
            }
        });
        written.await.unwrap_or(Err(LedgerError::Closed.into()))
    }
}
