//! The content of the row `state`, which the CA signs.

use serde::{Deserialize, Serialize};
use serde_with::{As, Bytes};

use crate::codec::decode_exact;

/// The format that this version writes. The first one has no number: it begins with the state's version, which is never 0.
const FORMAT: u64 = 2;

/// The signed contents.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct State {
    /// Increases with each state.
    pub version: u64,
    pub cluster: String,
    /// The canonical encoding of the trust bundle.
    #[serde(with = "As::<Bytes>")]
    pub bundle: Vec<u8>,
    /// The names of all members, including those that are down.
    pub members: Vec<String>,
    /// Names of removed nodes.
    pub removed: Vec<String>,
    /// Empty, unless Caxton 0.1 has signed the state.
    #[serde(with = "As::<Bytes>")]
    pub former_access: Vec<u8>,
    /// The members from which a node without rows may take them. The first format lacks this field.
    pub control: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DecodeStateError {
    Malformed,
    /// A later version of Caxton has written this format.
    Newer(u64),
}

impl State {
    /// The bytes that are signed.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        // Values without maps and floats always have an encoding.
        postcard::to_vec(&(0_u64, FORMAT, self)).unwrap_or_default()
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeStateError> {
        let decoded = match postcard::take_from_bytes(bytes) {
            Ok(((0_u64, FORMAT), state)) => decode_exact(state),
            Ok(((0, later), _)) => return Err(DecodeStateError::Newer(later)),
            // A zero byte encodes an empty list.
            Ok(_) | Err(_) => decode_exact(&[bytes, &[0]].concat()),
        };
        decoded.map_err(|_malformed| DecodeStateError::Malformed)
    }
}
