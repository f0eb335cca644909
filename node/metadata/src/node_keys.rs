//! The content of a row `issuers/NODE`: the public keys with which a node issues and holds capability tokens.

use caxton_capabilities::{HolderPublic, IssuerPublic};
use serde::{Deserialize, Serialize};

use crate::codec::decode;

/// The format of a row.
const VERSION: u8 = 1;

/// The public keys of a node.
#[derive(Clone, Debug)]
pub struct NodeKeys {
    /// Verifies the tokens of its agents.
    pub issuer: IssuerPublic,
    /// Holds tokens that are delegated to its agents.
    pub holder: Option<HolderPublic>,
}

#[derive(Serialize, Deserialize)]
struct Encoded {
    issuer: Vec<u8>,
    holder: Vec<u8>,
}

impl NodeKeys {
    pub fn encode(&self) -> Vec<u8> {
        let holder = self.holder.as_ref().map(HolderPublic::as_bytes);
        let encoded = Encoded {
            issuer: self.issuer.to_bytes(),
            holder: holder.map_or_else(Vec::new, |bytes| bytes.to_vec()),
        };
        // Values without maps and floats always have an encoding.
        postcard::to_vec(&(VERSION, encoded)).unwrap_or_default()
    }

    /// `None` if the row is malformed, or a later version of Caxton wrote it.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (version, encoded) = bytes.split_first()?;
        if *version != VERSION {
            return None;
        }
        let Encoded { issuer, holder } = decode(encoded).ok()?;
        Some(Self {
            issuer: IssuerPublic::from_bytes(&issuer).ok()?,
            holder: HolderPublic::from_bytes(&holder).ok(),
        })
    }
}

#[cfg(test)]
mod tests {
    use caxton_capabilities::{HolderKey, IssuerKey};

    use super::*;

    #[test]
    fn keys_are_read_as_they_were_written() {
        let keys = NodeKeys {
            issuer: IssuerKey::from_secret(&[7; 64]).unwrap().public().clone(),
            holder: Some(HolderKey::from_secret(&[8; 32]).public()),
        };
        let mut bytes = keys.encode();
        let read = NodeKeys::decode(&bytes).unwrap();
        assert_eq!(read.issuer.id(), keys.issuer.id());
        assert_eq!(read.holder, keys.holder);
        assert!(NodeKeys::decode(&bytes[..99]).is_none());
        bytes[0] = VERSION + 1;
        assert!(NodeKeys::decode(&bytes).is_none());
    }
}
