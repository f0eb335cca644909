//! The keys that hold the tokens of a partition's agents. They derive from a secret that all its copies have, so a token stays usable
//! with the next leader. An agent that has moved in keeps the key that it had.

use std::{fmt, sync::Arc};

use caxton_access::issuer::TokenIssuer;
use caxton_actors::ports::{LedgerError, TokenAuthority, Version};
use caxton_capabilities::{Address, AgentKeys, HolderKey};
use caxton_store::StoredLedger;
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};

use crate::partitions::Partitions;

/// The row of the secret from which the keys derive.
const SECRET: &str = "partition-secret";

/// The secret of one agent's key.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct HolderSecret([u8; 32]);

impl fmt::Debug for HolderSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HolderSecret").finish_non_exhaustive()
    }
}

fn holder_row(agent: &Address) -> String {
    format!("holder/{agent}")
}

fn read<const N: usize>(ledger: &StoredLedger, row: &str) -> Result<Option<[u8; N]>, LedgerError> {
    Ok(ledger.meta_get(row)?.and_then(|row| row.try_into().ok()))
}

/// Stores the key of an agent that moves into this ledger.
pub(crate) fn keep_holder(
    ledger: &StoredLedger,
    agent: &Address,
    holder: &HolderSecret,
) -> BoxFuture<'static, Result<(), LedgerError>> {
    ledger.meta_put(&holder_row(agent), holder.0.to_vec())
}

struct PartitionIssuer {
    node: Arc<TokenIssuer>,
    derived: AgentKeys,
    ledger: StoredLedger,
}

impl TokenAuthority for PartitionIssuer {
    fn issue(&self, agent: &Address, version: &Version) -> Result<Vec<u8>, String> {
        self.node.issue_with(&self.key(agent), agent, version)
    }

    fn key(&self, agent: &Address) -> HolderKey {
        // A ledger that cannot be read commits nothing that is done with another key.
        let kept = read(&self.ledger, &holder_row(agent)).ok().flatten();
        kept.map_or_else(
            || self.derived.of(agent),
            |secret| HolderKey::from_secret(&secret),
        )
    }
}

impl Partitions {
    /// Issues the tokens of the agents in a partition.
    pub(crate) async fn authority(
        &self,
        ledger: &StoredLedger,
    ) -> Result<Arc<dyn TokenAuthority>, LedgerError> {
        let secret = match read(ledger, SECRET)? {
            Some(secret) => secret,
            None => {
                let secret: [u8; 64] = self.parts.environment.bytes();
                ledger.meta_put(SECRET, secret.to_vec()).await?;
                secret
            }
        };
        Ok(Arc::new(PartitionIssuer {
            node: Arc::clone(&self.parts.issuer),
            derived: AgentKeys::from_secret(&secret),
            ledger: ledger.clone(),
        }))
    }

    /// The key of an agent that leaves this ledger.
    pub(crate) fn holder_secret(
        &self,
        ledger: &StoredLedger,
        agent: &Address,
    ) -> Result<HolderSecret, LedgerError> {
        Ok(HolderSecret(
            match (read(ledger, &holder_row(agent))?, read(ledger, SECRET)?) {
                (Some(kept), _) => kept,
                (None, Some(secret)) => *AgentKeys::from_secret(&secret).secret_of(agent),
                (None, None) => *self.parts.issuer.agent_keys().secret_of(agent),
            },
        ))
    }
}
