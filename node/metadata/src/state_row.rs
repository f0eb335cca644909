//! The content of the row `state`, which the CA signs.

use serde::{Deserialize, Serialize};

/// The signed contents.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct State {
    /// Increases with each state.
    pub version: u64,
    pub cluster: String,
    /// The canonical encoding of the trust bundle.
    pub bundle: Vec<u8>,
    /// The names of all members, including those that are down.
    pub members: Vec<String>,
    /// Names of removed nodes.
    pub removed: Vec<String>,
    /// Empty, unless Caxton 0.1 has signed the state.
    pub former_access: Vec<u8>,
}
