//! What a deployment says about the entities of its agent.

use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

/// The number and the lifetime of an agent's entities.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct EntityTerms {
    /// The most entities. Each sender can create them.
    pub max: u64,
    /// An entity leaves memory after so long without a message.
    pub idle_after_ms: u64,
    /// An entity without timers is deleted after so long without a message.
    pub expire_after_ms: Option<u64>,
}

impl EntityTerms {
    /// The values of `max`.
    pub const MAX: RangeInclusive<u64> = 1..=1_000_000_000;
    /// The values of `idle_after_ms`: up to a day.
    pub const IDLE_AFTER_MS: RangeInclusive<u64> = 1..=86_400_000;
    /// The values of `expire_after_ms`: a second to ten years.
    pub const EXPIRE_AFTER_MS: RangeInclusive<u64> = 1_000..=3_650 * 86_400_000;

    /// Whether each value is in its range.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        Self::MAX.contains(&self.max)
            && Self::IDLE_AFTER_MS.contains(&self.idle_after_ms)
            && self
                .expire_after_ms
                .is_none_or(|ms| Self::EXPIRE_AFTER_MS.contains(&ms))
    }
}

impl Default for EntityTerms {
    fn default() -> Self {
        Self {
            max: 1_000_000,
            idle_after_ms: 30_000,
            expire_after_ms: None,
        }
    }
}
