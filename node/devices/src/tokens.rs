//! Enrolment tokens: create, list, revoke, and check one that a device presents.

use caxton_capabilities::Address;
use caxton_mesh::root_hash;
use caxton_metadata::Change;
use caxton_remote::protocol::{EnrollAnswer, EnrollToken, RefusalKind};
use subtle::ConstantTimeEq as _;
use zeroize::Zeroizing;

use crate::{
    AgentSettings, Devices, DevicesError, TokenRow, TokenTerms,
    calls::Call,
    rows::{self, LAST_ADDRESS, TOKENS},
};

const TOKENS_MAX: usize = 10_000;

impl TokenRow {
    /// SECURITY: only the holder of the secret learns more than that a token is invalid.
    pub(crate) fn of(row: Option<Self>, token: &EnrollToken) -> Result<Self, EnrollAnswer> {
        let row = row.filter(|row| row.hash.ct_eq(&token.hash()).into());
        let row = row.ok_or_else(|| {
            RefusalKind::TokenInvalid.because(
                "the cluster has not issued this enrolment token, or it has expired long ago",
            )
        })?;
        if row.is_revoked {
            return Err(RefusalKind::TokenRevoked.because("the enrolment token was revoked"));
        }
        Ok(row)
    }

    /// Checks that it permits another enrolment.
    pub(crate) fn check_use(&self, now_ms: u64) -> Result<(), EnrollAnswer> {
        if now_ms >= self.terms.expires_ms {
            return Err(RefusalKind::TokenExpired.because("the enrolment token has expired"));
        }
        if self.uses >= self.terms.uses_max {
            return Err(RefusalKind::TokenUsed.because(format!(
                "the enrolment token is used up: its limit is {}",
                self.terms.uses_max
            )));
        }
        Ok(())
    }
}

impl Devices {
    /// Creates a token, on the leader. Returns its id, and its text, which is not stored.
    pub async fn create_token(
        &self,
        terms: TokenTerms,
    ) -> Result<(String, Zeroizing<String>), DevicesError> {
        // During a rotation, the root of this node's own chain.
        let (bundle, credentials) = (
            self.publish(false).bundle.clone(),
            self.parts.cluster.mesh.credentials(),
        );
        let issued = |root: &&_| {
            credentials
                .chain()
                .last()
                .is_some_and(|top| top == *root || caxton_pki::issued_by(top, root))
        };
        let root = bundle
            .mesh_roots()
            .iter()
            .find(issued)
            .or(bundle.mesh_roots().first());
        let token = EnrollToken::generate(root_hash(root.ok_or_else(|| {
            DevicesError::Unavailable("the cluster has no root certificate".to_owned())
        })?));
        let _one = self.changing.lock().await;
        if self.control().list(TOKENS).len() >= TOKENS_MAX {
            return Err(DevicesError::Conflict(format!(
                "limit of {TOKENS_MAX} enrolment tokens reached: expired ones are deleted after a week"
            )));
        }
        let row = TokenRow {
            terms,
            uses: 0,
            is_revoked: false,
            hash: token.hash(),
            root: token.root,
        };
        let mut change = Change {
            conditions: Vec::new(),
            writes: vec![(format!("{TOKENS}{}", token.id()), rows::encode(&row))],
        };
        if self.control().get(LAST_ADDRESS).is_none() {
            change
                .writes
                .push((LAST_ADDRESS.to_owned(), rows::encode(&(0_u32, 0_u32))));
        }
        self.control().commit(change).await?;
        Ok((token.id(), token.expose()))
    }

    /// The settings of a remote agent; `None` if the name is free.
    pub async fn settings_of(
        &self,
        agent: &Address,
    ) -> Result<Option<AgentSettings>, DevicesError> {
        if self.agent_id(agent).is_none() {
            return Ok(None);
        }
        let settings = self
            .at_home(self.home_of(agent), Call::Settings(agent.clone()))
            .await;
        settings.map_err(|refusal| match refusal {
            EnrollAnswer::Refused {
                kind: RefusalKind::NameTaken,
                reason,
            } => DevicesError::Conflict(reason),
            _ => DevicesError::Unavailable(format!("the node that runs `{agent}` does not answer")),
        })
    }

    /// All tokens, by id. Those of a retired root count as revoked.
    #[must_use]
    pub fn tokens(&self) -> Vec<(String, TokenRow)> {
        let roots: Vec<_> = self
            .publish(false)
            .bundle
            .mesh_roots()
            .iter()
            .map(root_hash)
            .collect();
        let mut tokens = rows::list::<TokenRow>(self.control(), TOKENS);
        for (_, row) in &mut tokens {
            row.is_revoked |= !roots.contains(&row.root);
        }
        tokens
    }

    /// Revokes a token, on the leader. Its devices stay enrolled.
    pub async fn revoke_token(&self, id: &str) -> Result<(), DevicesError> {
        let _one = self.changing.lock().await;
        let (row, unchanged) = rows::read::<TokenRow>(self.control(), format!("{TOKENS}{id}"));
        let row = row.ok_or_else(|| DevicesError::Unknown("unknown enrolment token".to_owned()))?;
        let writes = vec![(
            unchanged.0.clone(),
            rows::encode(&TokenRow {
                is_revoked: true,
                ..row
            }),
        )];
        self.control()
            .commit(Change {
                conditions: vec![unchanged],
                writes,
            })
            .await?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_expires_at_its_time() {
        let name: caxton_capabilities::Name = "alice".parse().unwrap();
        let terms = TokenTerms {
            name: name.clone(),
            tenant: "acme".parse().unwrap(),
            agent: None,
            groups: [].into(),
            former_groups: [].into(),
            settings: AgentSettings::default(),
            uses_max: 1,
            expires_ms: 5_000,
            created_ms: 0,
            created_by: name,
        };
        let row = TokenRow {
            terms,
            uses: 0,
            is_revoked: false,
            hash: [0; 32],
            root: [0; 32],
        };
        assert!(row.check_use(4_999).is_ok());
        assert!(matches!(
            row.check_use(5_000),
            Err(EnrollAnswer::Refused {
                kind: RefusalKind::TokenExpired,
                ..
            })
        ));
    }
}
