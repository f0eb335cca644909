//! Creates and revokes join tokens.

use std::{path::Path, time::Duration};

use caxton_environment::key_files::IdentityError;
use caxton_files::{durable, secret_file};
use caxton_mesh::{join::JoinToken, root_hash};
use caxton_pki::CertificateSummary;
use zeroize::Zeroizing;

use super::{Ca, CaServiceError};
use crate::roster::{Digest, NEIGHBOURS, TokenRow};

/// The file in the data folder of a development node with the token for its user's other nodes.
const NEIGHBOUR_TOKEN: &str = "neighbours.token";
const NEIGHBOUR_TOKEN_LIFETIME: Duration = Duration::from_secs(30 * 24 * 3_600);
const NEIGHBOURS_MAX: u32 = 1_000;
/// A token has about 110 characters.
const TOKEN_BYTES_MAX: usize = 1_024;

/// A new join token, with its secret.
#[derive(Clone, Debug)]
pub struct TokenMade {
    pub token: JoinToken,
    pub row: TokenRow,
}

impl Ca {
    /// Creates a join token.
    pub async fn token_create(
        &self,
        lifetime: Duration,
        uses: u32,
        made_by: &str,
        hosts: Vec<String>,
    ) -> Result<TokenMade, CaServiceError> {
        let root = self.newest_root().ok_or(CaServiceError::State)?;
        let token = JoinToken::generate(root);
        let now = self.now_ms();
        let lifetime_ms = u64::try_from(lifetime.as_millis()).unwrap_or(u64::MAX);
        let row = TokenRow {
            hash: token.key(),
            created_ms: now,
            expires_ms: now.saturating_add(lifetime_ms),
            uses,
            uses_left: uses,
            made_by: made_by.to_owned(),
            hosts,
        };
        let mut roster = self.roster.lock().await;
        let mut next = roster.clone();
        if made_by == NEIGHBOURS {
            // Only the newest is in use. Earlier releases created one at each start.
            next.tokens.retain(|_, held| held.made_by != NEIGHBOURS);
        }
        next.add_token(now, token.id().to_owned(), row.clone())?;
        self.replace_roster(&mut roster, next).await?;
        tracing::info!(token = token.id(), made_by, uses, "join token created");
        Ok(TokenMade { token, row })
    }

    /// The token that a development node leaves for its user's other nodes. Its starts share one until half of the
    /// lifetime or of the uses is over.
    pub(crate) async fn neighbour_token(&self) -> Result<JoinToken, CaServiceError> {
        let file = self.data().join(NEIGHBOUR_TOKEN);
        if let Some(token) = read_token(&file).filter(|token| self.is_fresh(token)) {
            return Ok(token);
        }
        let (lifetime, uses) = (NEIGHBOUR_TOKEN_LIFETIME, NEIGHBOURS_MAX);
        let token = self
            .token_create(lifetime, uses, NEIGHBOURS, Vec::new())
            .await?
            .token;
        let line = Zeroizing::new(format!("{}\n", *token.expose()));
        durable::write(&file, line.as_bytes(), 0o600).map_err(IdentityError::from)?;
        Ok(token)
    }

    /// Whether the token was not revoked, and more than half of its lifetime and uses are left.
    fn is_fresh(&self, token: &JoinToken) -> bool {
        let roster = self.roster();
        let Some(row) = roster.tokens.get(token.id()) else {
            return false;
        };
        let left_ms = row.expires_ms.saturating_sub(self.now_ms());
        let lifetime_ms = row.expires_ms.saturating_sub(row.created_ms);
        row.hash == token.key()
            && left_ms > lifetime_ms / 2
            && row.uses_left > row.uses / 2
            && self.newest_root().as_ref() == Some(token.root())
    }

    /// SHA-256 of the cluster's newest root certificate.
    fn newest_root(&self) -> Option<Digest> {
        let published = self.published();
        let newest = published.bundle.mesh_roots().iter().max_by_key(|root| {
            CertificateSummary::parse(root)
                .map(|root| root.not_before)
                .ok()
        });
        newest.map(root_hash)
    }

    /// Revokes a join token. Returns false if there is none with this id.
    pub async fn token_revoke(&self, id: &str) -> Result<bool, CaServiceError> {
        let mut roster = self.roster.lock().await;
        let mut next = roster.clone();
        let was_there = next.tokens.remove(id).is_some();
        self.replace_roster(&mut roster, next).await?;
        Ok(was_there)
    }
}

/// The token that this node left for its user's other nodes when it last had the CA. It may be valid still.
pub(crate) fn last_neighbour_token(data: &Path) -> Option<JoinToken> {
    read_token(&data.join(NEIGHBOUR_TOKEN))
}

/// The token in a file; `None` if it is missing or others can read it.
fn read_token(file: &Path) -> Option<JoinToken> {
    secret_file::check(file).ok()?.ok()?;
    let text = durable::read_text(file, TOKEN_BYTES_MAX).ok()?;
    text.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use caxton_ca::{Protection, Terms};
    use caxton_environment::Environment;

    use super::*;
    use crate::{
        ca::restore::tests::open,
        founding::{Founder, found_with},
    };

    #[tokio::test]
    async fn starts_of_a_development_node_share_one_join_token() {
        let data = tempfile::tempdir().unwrap();
        let (now, day) = (Environment::new().now(), Duration::from_secs(86_400));
        let founder = Founder::new(data.path(), "acme.example", "node-1");
        found_with(founder, &[], Protection::Plain, Terms::default(), day, now).unwrap();
        let ca = open(data.path(), Vec::new()).await;
        // As earlier releases left them.
        for _ in 0..3 {
            let mut roster = ca.roster.lock().await;
            let mut next = roster.clone();
            let row = TokenRow {
                hash: [1; 32],
                created_ms: 0,
                expires_ms: u64::MAX,
                uses: 1_000,
                uses_left: 1_000,
                made_by: NEIGHBOURS.to_owned(),
                hosts: Vec::new(),
            };
            let id = format!("old-{}", next.tokens.len());
            next.add_token(0, id, row).unwrap();
            ca.replace_roster(&mut roster, next).await.unwrap();
        }
        let others = ca
            .token_create(day, 1, "operator:admin", Vec::new())
            .await
            .unwrap();
        let first = ca.neighbour_token().await.unwrap();
        assert_eq!(ca.neighbour_token().await.unwrap(), first);
        assert_eq!(ca.roster().tokens.len(), 2);
        assert!(ca.token_revoke(first.id()).await.unwrap());
        assert_ne!(ca.neighbour_token().await.unwrap(), first);
        assert!(ca.roster().tokens.contains_key(others.token.id()));
    }
}
