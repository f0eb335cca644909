//! Waits at the first start until the clock of this machine is plausible.

use std::time::Duration;

use caxton_environment::{Environment, clocks::release::wrong};
use sd_notify::NotifyState;

use crate::node::notify_systemd;

/// How long a node waits for a time server before it creates its first certificates.
const WAIT_MAX: Duration = Duration::from_secs(60);
const CHECK_EVERY: Duration = Duration::from_millis(500);

/// Waits until the clock is plausible, at most [`WAIT_MAX`].
pub(crate) async fn settle(environment: &Environment) {
    let Some(text) = wrong(environment.now()) else {
        return;
    };
    tracing::warn!(text, "waiting for the clock to be set");
    let usec = u32::try_from((WAIT_MAX * 2).as_micros()).unwrap_or(u32::MAX);
    notify_systemd(&[
        NotifyState::ExtendTimeoutUsec(usec),
        NotifyState::Status("waiting for the clock to be set"),
    ]);
    let right = async {
        while wrong(environment.now()).is_some() {
            tokio::time::sleep(CHECK_EVERY).await;
        }
    };
    // The next step of the start fails if the clock is still wrong.
    let _settled = tokio::time::timeout(WAIT_MAX, right).await;
}
