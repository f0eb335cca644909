//! Deletes the journal of a dead letter that an operator has purged. No reaction can use it, so its actor need not run.

use caxton_capabilities::{Address, MessageId};

use super::Journal;
use crate::{
    gateway::Gateway,
    own_keys::{OwnKeys, Writes},
    ports::{EntityEvent, EntityRef, LedgerError, Mark, Settlement},
};

impl Gateway {
    /// Deletes the journal of a purged message, if its receiver is on this node and has one.
    ///
    /// # Errors
    /// The ledger has failed. The journal then stays until its agent or entity is deleted.
    pub async fn purge_journal(
        &self,
        receiver: &Address,
        message: MessageId,
    ) -> Result<(), LedgerError> {
        let Some(port) = self.routes().get(receiver) else {
            return Ok(());
        };
        let entity = receiver
            .entity
            .clone()
            .map(|id| EntityRef { agent: port.id, id });
        let (ledger, agent) = (
            &**port.home.ledger(),
            entity.as_ref().map_or(port.id, EntityRef::key),
        );
        let mut writes = Writes::new();
        Journal(OwnKeys { ledger, agent }).forget_failed(message, &mut writes)?;
        if writes.is_empty() {
            return Ok(());
        }
        let entity = entity.map(|entity| (entity, EntityEvent::Wrote));
        match ledger
            .settle(Settlement {
                agent,
                entity,
                ..port.settlement(Mark::None, writes)
            })
            .await
        {
            Ok(_) | Err(LedgerError::AgentRemoved) => Ok(()),
            Err(error) => Err(error),
        }
    }
}
