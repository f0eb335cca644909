//! What the director of a run does.
//!
//! - `random`: draws limits, workload and faults
//! - `leaders`, `replicas`, `channels`, `restores`, `growth`: stories about each; `story`: what they share

mod channels;
mod growth;
mod leaders;
mod random;
mod replicas;
mod restores;
mod story;

use futures_util::future::BoxFuture;

use crate::{Settings, check::Violation};

/// Returns the number of messages that agents have handled.
type Direct = fn(Settings) -> BoxFuture<'static, Result<usize, Violation>>;

/// A story, whose details the seed draws.
#[derive(Clone, Copy, Debug)]
pub struct Scenario {
    pub name: &'static str,
    pub(crate) direct: Direct,
}

/// The scenarios that read [`Settings::nodes`].
pub const WITH_NODES: [&str; 3] = ["random", "moves_and_restore", "growth"];

macro_rules! scenarios {
    ($($module:ident::$name:ident),* $(,)?) => {
        /// The first is the default.
        pub const ALL: &[Scenario] = &[$(Scenario {
            name: stringify!($name),
            direct: |settings| Box::pin($module::$name(settings)),
        }),*];
    };
}

scenarios![
    random::random,
    random::moves_and_restore,
    leaders::splits,
    leaders::handover,
    leaders::deposed_leader,
    leaders::stranger,
    replicas::absence,
    replicas::empty_disk,
    replicas::lost_majority,
    replicas::other_history,
    channels::crowded_channels,
    channels::missed_unpin,
    channels::refused_unpin,
    restores::backup_of_outboxes,
    restores::outbox_after_restore,
    restores::missed_restore,
    restores::restore_behind_leader,
    growth::interrupted_move,
    growth::rival_moves,
    growth::growth,
];
