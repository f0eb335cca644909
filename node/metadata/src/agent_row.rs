//! The content of a row `agents/TENANT/NAME`: the node to which the agent is pinned, or its partition.

use caxton_actors::ports::PartitionId;
use caxton_capabilities::AgentId;
use serde::{Deserialize, Serialize};

use crate::codec::decode_exact;

/// The rows of agents start with this.
pub const AGENTS: &str = "agents/";
/// The format of a row.
const VERSION: u8 = 1;

/// The format of a row with a partition, whose fields follow the others.
const IN_PARTITION: u8 = 2;

/// The entry of an agent in the cluster's directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AgentRow {
    pub id: AgentId,
    /// The name of the node to which the agent is pinned; empty if it is in a partition.
    pub node: String,
    /// Services under which other agents find it.
    pub services: Vec<String>,
    /// When the agent was created, in Unix milliseconds.
    pub created_ms: u64,
    pub partition: Option<InPartition>,
}

/// What the directory knows of an agent in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InPartition {
    pub id: PartitionId,
    /// The public key that holds its tokens.
    pub holder: [u8; 32],
    /// The memory limit of its current version, for quotas.
    pub memory_bytes: u64,
}

#[derive(Serialize, Deserialize)]
struct Encoded {
    id: [u8; 16],
    node: String,
    services: Vec<String>,
    created_ms: u64,
}

/// A row does not contain an agent, or a later version of Caxton wrote it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the row of an agent is malformed, or has a later format")]
pub struct DecodeAgentError;

impl AgentRow {
    /// The name of an agent's row.
    pub fn name(tenant: &str, agent: &str) -> String {
        format!("{AGENTS}{tenant}/{agent}")
    }

    pub fn encode(&self) -> Vec<u8> {
        let encoded = Encoded {
            id: *self.id.uuid().as_bytes(),
            node: self.node.clone(),
            services: self.services.clone(),
            created_ms: self.created_ms,
        };
        // Values without maps and floats always have an encoding.
        match self.partition {
            Some(partition) => postcard::to_vec(&(IN_PARTITION, encoded, partition)),
            None => postcard::to_vec(&(VERSION, encoded)),
        }
        .unwrap_or_default()
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeAgentError> {
        let decoded: Result<(Encoded, _), _> = match bytes.split_first() {
            Some((&VERSION, row)) => decode_exact(row).map(|encoded| (encoded, None)),
            Some((&IN_PARTITION, row)) => {
                decode_exact(row).map(|(encoded, partition)| (encoded, Some(partition)))
            }
            Some(_) | None => return Err(DecodeAgentError),
        };
        let (encoded, partition) = decoded.map_err(|_malformed| DecodeAgentError)?;
        if partition.is_some() && !encoded.node.is_empty() {
            return Err(DecodeAgentError);
        }
        Ok(Self {
            id: AgentId::from_uuid(uuid::Uuid::from_bytes(encoded.id)),
            node: encoded.node,
            services: encoded.services,
            created_ms: encoded.created_ms,
            partition,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn agent_is_read_as_it_was_written() {
        let agent = AgentRow {
            partition: None,
            id: AgentId::from_uuid(uuid::Uuid::from_u128(7)),
            node: "node-1".to_owned(),
            services: vec!["quotes".to_owned()],
            created_ms: 1_800_000_000_000,
        };
        let mut bytes = agent.encode();
        assert_eq!(AgentRow::decode(&bytes), Ok(agent));
        assert_eq!(AgentRow::decode(&bytes[..9]), Err(DecodeAgentError));
        bytes[0] = VERSION + 1;
        assert_eq!(AgentRow::decode(&bytes), Err(DecodeAgentError));
    }
}
