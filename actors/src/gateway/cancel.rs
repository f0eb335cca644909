//! An operator's changes of an agent's timers, subscriptions and keys, which happen between its reactions. The agent may be stopped.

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

/// The change was not made.
#[derive(Clone, Debug, thiserror::Error)]
pub enum CancelError {
    /// A reaction of the agent has not ended in time.
    #[error(
        "the agent is still handling a message, which may change its keys, timers and subscriptions: try again"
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
        let name = name.to_owned();
        self.between_reactions(port, move |gateway, port| {
            let timers = port.timers();
            let mut edit = timers.edit(timers.moment(unix_ms(gateway.now()))?)?;
            Ok(edit.cancel(&name)?.then(|| edit.finish()))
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
        let topic = topic.clone();
        self.between_reactions(port, move |_, port| {
            let mut writes = Writes::new();
            subscriptions::write(&[(topic.clone(), false)].into(), &mut writes);
            Ok(port.subscribed().contains(&topic).then_some(writes))
        })
        .await
    }

    /// Runs `write` while the agent does not react. A reaction that has read a key before would otherwise overwrite the change.
    ///
    /// # Errors
    /// See [`CancelError`].
    pub async fn write_keys<T: Send + 'static>(
        &self,
        port: &AgentPort,
        write: impl Future<Output = Result<T, LedgerError>> + Send + 'static,
    ) -> Result<T, CancelError> {
        let locked = timeout(REACTION_ENDS_WITHIN, port.between_reactions()).await;
        let lock = locked.map_err(|_elapsed| CancelError::Reacting)?;
        // In a task, so that the agent waits for the commit also if the client does not.
        let committed = self.0.tasks.spawn(async move {
            let _lock = lock;
            write.await
        });
        Ok(committed.await.unwrap_or(Err(LedgerError::Closed))?)
    }

    /// Commits changes of the runtime's keys, if there are any.
    async fn between_reactions(
        &self,
        port: &Arc<AgentPort>,
        changes: impl FnOnce(&Self, &AgentPort) -> Result<Option<Writes>, LedgerError> + Send + 'static,
    ) -> Result<bool, CancelError> {
        let (gateway, owned) = (self.clone(), Arc::clone(port));
        self.write_keys(port, async move {
            let Some(writes) = changes(&gateway, &owned)? else {
                return Ok(false);
            };
            let settlement = owned.settlement(Mark::None, writes);
            owned.home.ledger().settle(settlement).await?;
            subscriptions::load(&gateway, &owned).map(|_| true)
        })
        .await
    }
}
