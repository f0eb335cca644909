//! The access state of a cluster without rows: one export in the row [`FIRST_ROW`], which the first leader replaces by a row for each
//! thing, in one transaction. That of a new cluster is empty.

use caxton_metadata::ControlState;

use crate::state::{Access, RowError};

pub const FIRST_ROW: &str = "access";

/// What a data folder of an earlier release adds to that row.
#[derive(Debug)]
pub struct Former {
    /// Nodes decide by the newer of this and the row.
    pub access: Option<Access>,
    /// The key that tags the rows; a random one if it returns none.
    pub key: fn(&ControlState) -> Option<[u8; 32]>,
}

pub fn decode_first(export: &[u8]) -> Result<Access, RowError> {
    Access::decode(export).map_err(|error| RowError {
        name: FIRST_ROW.to_owned(),
        reason: error.to_string(),
    })
}
