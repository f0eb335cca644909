//! Whether this node's part of the mirrors is current.

use std::time::Duration;

use super::Check;

/// Rounds take milliseconds, and a new connection some seconds.
const LAG_MAX: Duration = Duration::from_secs(30);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MirrorFacts {
    /// The time since all that this node writes was last current.
    pub lag: Duration,
    /// Why a server is not written now.
    pub failure: Option<String>,
}

pub(super) fn check(mirror: &MirrorFacts) -> Check {
    match &mirror.failure {
        Some(failure) => Check::warn(
            "mirror",
            failure.clone(),
            "correct the server or the settings `mirror`: the node catches up by itself",
        ),
        None if mirror.lag > LAG_MAX => Check::warn(
            "mirror",
            format!("the mirror is {} s behind", mirror.lag.as_secs()),
            "wait while it catches up, or give its server more resources",
        ),
        None => Check::pass(
            "mirror",
            "this node's part of the mirror is current".to_owned(),
        ),
    }
}
