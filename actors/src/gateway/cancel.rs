//! Cancels a timer for an operator, also of an agent that is stopped.

use std::{sync::Arc, time::Duration};

use tokio::time::timeout;

use super::{AgentPort, Gateway};
use crate::ports::{LedgerError, Mark, unix_ms};

/// How long a change from outside waits for the agent's running reaction.
pub(crate) const REACTION_ENDS_WITHIN: Duration = Duration::from_secs(10);

/// The timer was not cancelled.
#[derive(Clone, Debug, thiserror::Error)]
pub enum CancelTimerError {
    /// A reaction of the agent has not ended in time.
    #[error("the agent is still handling a message, which may change its timers: try again")]
    Reacting,
    /// The ledger has failed.
    #[error(transparent)]
    Ledger(#[from] LedgerError),
}

impl Gateway {
    /// Cancels a timer between two reactions. Returns whether it existed.
    ///
    /// # Errors
    /// See [`CancelTimerError`].
    pub async fn cancel_timer(
        &self,
        port: &AgentPort,
        name: &str,
    ) -> Result<bool, CancelTimerError> {
        let locked = timeout(
            REACTION_ENDS_WITHIN,
            Arc::clone(&port.reacting).lock_owned(),
        )
        .await;
        let lock = locked.map_err(|_elapsed| CancelTimerError::Reacting)?;
        let timers = port.timers();
        let mut edit = timers.edit(timers.moment(unix_ms(self.now()))?)?;
        if !edit.cancel(name)? {
            return Ok(false);
        }
        let settlement = port.own_keys().settlement(Mark::None, edit.finish());
        let settled = port.home.ledger().settle(settlement);
        // In a task, so that the agent waits for the commit also if the client does not.
        let committed = self.0.tasks.spawn(async move {
            let _lock = lock;
            settled.await
        });
        committed.await.unwrap_or(Err(LedgerError::Closed))?;
        Ok(true)
    }
}
