//! Join tokens, with which nodes join the cluster. Each is limited in uses and time.

use serde::{Deserialize, Serialize};

use super::{Digest, Roster};

/// Including expired tokens that were not removed yet.
pub(super) const TOKENS_MAX: usize = 1_000;
/// The creator of the token that a development node leaves for its user's other nodes. No operator can have this name.
pub(crate) const NEIGHBOURS: &str = "this machine";

/// A join token, without its secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenRow {
    /// SHA-256 of the secret, with which a node proves that it has the token.
    pub(crate) hash: Digest,
    pub created_ms: u64,
    pub expires_ms: u64,
    pub uses: u32,
    pub uses_left: u32,
    /// The operator who created it.
    pub made_by: String,
    /// Host names for the HTTPS certificates of the nodes that join with it. `{node}` stands for the name of each.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub hosts: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("limit of {TOKENS_MAX} join tokens reached: revoke some with `caxton revoke join-token`")]
pub struct TooManyTokens;

impl Roster {
    /// After the clock was set back, dates removals before `now_ms`, so that a new token counts as later than they are.
    ///
    /// SECURITY: the existing tokens move too, so none of them becomes later than a removal.
    fn backdate_removals(&mut self, now_ms: u64) {
        if self
            .names
            .values()
            .all(|row| row.removed_ms <= Some(now_ms))
        {
            return;
        }
        let before_ms = now_ms.saturating_sub(1);
        let removals = self.names.values_mut().flat_map(|row| &mut row.removed_ms);
        let creations = self.tokens.values_mut().map(|token| &mut token.created_ms);
        for time_ms in removals.chain(creations) {
            *time_ms = before_ms.min(*time_ms);
        }
    }

    /// Adds a token. If there are too many, expired ones are removed.
    pub(crate) fn add_token(
        &mut self,
        now_ms: u64,
        id: String,
        row: TokenRow,
    ) -> Result<(), TooManyTokens> {
        if self.tokens.len() >= TOKENS_MAX {
            self.tokens.retain(|_, held| held.expires_ms > now_ms);
        }
        if self.tokens.len() >= TOKENS_MAX {
            return Err(TooManyTokens);
        }
        self.backdate_removals(now_ms);
        self.tokens.insert(id, row);
        Ok(())
    }
}
