//! A periodic message to one actor. The actor's state owns the timer and ends it.

use std::time::Duration;

use tokio::task::JoinHandle;

use crate::supervision::{BoundedRef, TrySendError};

/// Sends a message periodically until it is dropped.
#[derive(Debug)]
pub(crate) struct Ticker(JoinHandle<()>);

impl Ticker {
    /// Sends `make()` to `mailbox` as soon as its actor runs, and then at each interval `every`. If the mailbox is full, the tick is skipped.
    pub(crate) fn start<M: Send + 'static>(
        mailbox: &BoundedRef<M>,
        every: Duration,
        make: fn() -> M,
    ) -> Self {
        let mailbox = mailbox.clone();
        let beat = async move {
            let mut interval = tokio::time::interval(every);
            interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Skip);
            interval.tick().await;
            // The actor that starts a ticker gets its mailbox a moment later, and the next tick can be an hour away.
            while let Err(TrySendError::Gone(_)) = mailbox.try_send_control(make()) {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            loop {
                interval.tick().await;
                let _skipped = mailbox.try_send_control(make());
            }
        };
        #[expect(
            clippy::disallowed_methods,
            reason = "this value owns the task and aborts it"
        )]
        Self(tokio::spawn(beat))
    }
}

impl Drop for Ticker {
    fn drop(&mut self) {
        self.0.abort();
    }
}
