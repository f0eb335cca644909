//! The content of a row `voters/ID`: the node behind an id of the control group.

use std::collections::BTreeMap;

use caxton_consensus::VoterId;
use serde::{Deserialize, Serialize};

use super::rows::Rows;
use crate::codec::decode_exact;

/// The rows of the group's members, learners included, start with this.
pub(super) const VOTERS: &str = "voters/";
/// The format of a row.
const VERSION: u8 = 1;

/// A member of the control group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct VoterRow {
    /// The name of the node.
    pub(super) name: String,
    /// Whether the node can open the certificate authority.
    pub(super) can_sign: bool,
}

impl VoterRow {
    /// The name of a member's row.
    pub(super) fn row_name(id: VoterId) -> String {
        format!("{VOTERS}{:016x}", id.0)
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        // Values without maps and floats always have an encoding.
        postcard::to_vec(&(VERSION, self)).unwrap_or_default()
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        match bytes.split_first()? {
            (&VERSION, row) => decode_exact(row).ok(),
            _later => None,
        }
    }

    /// The member with this id.
    pub(super) fn find(rows: &Rows, id: VoterId) -> Option<Self> {
        Self::decode(&rows.get(&Self::row_name(id))?.bytes)
    }

    /// The members of the group. Rows that this version cannot read are left out.
    pub(super) fn all(rows: &Rows) -> BTreeMap<VoterId, Self> {
        let member = |(name, row): (&std::sync::Arc<str>, super::Row)| {
            let id = u64::from_str_radix(name.strip_prefix(VOTERS)?, 16).ok()?;
            Some((VoterId(id), Self::decode(&row.bytes)?))
        };
        rows.list(VOTERS).filter_map(member).collect()
    }
}
