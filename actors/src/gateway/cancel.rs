//! Cancels a timer or a subscription for an operator, also of an agent that is stopped.

use std::{sync::Arc, time::Duration};

use caxton_capabilities::Topic;
use tokio::time::timeout;

use super::{AgentPort, Gateway};
use crate::{
    agent::subscriptions,
    own_keys::Writes,
    ports::{LedgerError, Mark, unix_ms},
};

/// How long a change from outside waits for the agent's running reaction.
pub(crate) const REACTION_ENDS_WITHIN: Duration = Duration::from_secs(10);

/// The timer or subscription was not cancelled.
#[derive(Clone, Debug, thiserror::Error)]
pub enum CancelError {
    /// A reaction of the agent has not ended in time.
    #[error(
        "the agent is still handling a message, which may change its timers and subscriptions: try again"
    )]
    Reacting,
    /// The ledger has failed.
    #[error(transparent)]
    Ledger(#[from] LedgerError),
}

impl Gateway {
    /// Cancels a timer between two reactions. Returns whether it existed.
    ///
    /// # Errors
    /// See [`CancelError`].
    pub async fn cancel_timer(
        &self,
        port: &Arc<AgentPort>,
        name: &str,
    ) -> Result<bool, CancelError> {
        self.between_reactions(port, || {
            let timers = port.timers();
            let mut edit = timers.edit(timers.moment(unix_ms(self.now()))?)?;
            Ok(edit.cancel(name)?.then(|| edit.finish()))
        })
        .await
    }

    /// Cancels a subscription of the agent's program between two reactions. Returns whether it existed. The registry lists the change
    /// within a second.
    ///
    /// # Errors
    /// See [`CancelError`].
    pub async fn unsubscribe(
        &self,
        port: &Arc<AgentPort>,
        topic: &Topic,
    ) -> Result<bool, CancelError> {
        self.between_reactions(port, || {
            let mut writes = Writes::new();
            subscriptions::write(&[(topic.clone(), false)].into(), &mut writes);
            Ok(port.subscribed().contains(topic).then_some(writes))
        })
        .await
    }

    /// Commits changes of the runtime's keys, if there are any.
    async fn between_reactions(
        &self,
        port: &Arc<AgentPort>,
        changes: impl FnOnce() -> Result<Option<Writes>, LedgerError>,
    ) -> Result<bool, CancelError> {
        let locked = timeout(REACTION_ENDS_WITHIN, port.between_reactions()).await;
        let lock = locked.map_err(|_elapsed| CancelError::Reacting)?;
        let Some(writes) = changes()? else {
            return Ok(false);
        };
        let settlement = port.settlement(Mark::None, writes);
        let settled = port.home.ledger().settle(settlement);
        let (gateway, port) = (self.clone(), Arc::clone(port));
        // In a task, so that the agent waits for the commit also if the client does not.
        let committed = self.0.tasks.spawn(async move {
            let _lock = lock;
            settled.await?;
            subscriptions::load(&gateway, &port)
        });
        committed.await.unwrap_or(Err(LedgerError::Closed))?;
        Ok(true)
    }
}
