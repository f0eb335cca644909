//! The row of an enrolment token: the fields of 0.1 in their order, and then the later ones.

use std::collections::BTreeSet;

use caxton_actors::envelope::Protocol;
use caxton_capabilities::{Name, TenantId, Topic};
use serde::{Deserialize, Deserializer, Serialize};

use super::{AgentSettings, TokenRow, TokenTerms};

#[derive(Serialize, Deserialize)]
pub(super) struct StoredToken {
    name: Name,
    tenant: TenantId,
    agent: Option<Name>,
    groups: BTreeSet<Name>,
    former_groups: BTreeSet<Name>,
    rights: Vec<String>,
    services: Vec<Name>,
    topics: BTreeSet<Topic>,
    protocols: Vec<Protocol>,
    uses_max: u32,
    expires_ms: u64,
    created_ms: u64,
    created_by: Name,
    uses: u32,
    is_revoked: bool,
    hash: [u8; 32],
    root: [u8; 32],
    #[serde(deserialize_with = "false_after_the_end")]
    has_entities: bool,
}

fn false_after_the_end<'de, D: Deserializer<'de>>(rest: D) -> Result<bool, D::Error> {
    bool::deserialize(rest).or(Ok(false))
}

impl From<TokenRow> for StoredToken {
    fn from(row: TokenRow) -> Self {
        let terms = row.terms;
        Self {
            name: terms.name,
            tenant: terms.tenant,
            agent: terms.agent,
            groups: terms.groups,
            former_groups: terms.former_groups,
            rights: terms.settings.rights,
            services: terms.settings.services,
            topics: terms.settings.topics,
            protocols: terms.settings.protocols,
            uses_max: terms.uses_max,
            expires_ms: terms.expires_ms,
            created_ms: terms.created_ms,
            created_by: terms.created_by,
            uses: row.uses,
            is_revoked: row.is_revoked,
            hash: row.hash,
            root: row.root,
            has_entities: terms.settings.has_entities,
        }
    }
}

impl From<StoredToken> for TokenRow {
    fn from(stored: StoredToken) -> Self {
        let settings = AgentSettings {
            rights: stored.rights,
            services: stored.services,
            topics: stored.topics,
            protocols: stored.protocols,
            has_entities: stored.has_entities,
        };
        let terms = TokenTerms {
            name: stored.name,
            tenant: stored.tenant,
            agent: stored.agent,
            groups: stored.groups,
            former_groups: stored.former_groups,
            settings,
            uses_max: stored.uses_max,
            expires_ms: stored.expires_ms,
            created_ms: stored.created_ms,
            created_by: stored.created_by,
        };
        Self {
            terms,
            uses: stored.uses,
            is_revoked: stored.is_revoked,
            hash: stored.hash,
            root: stored.root,
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::rows::{TokenRow, decode, encode};

    #[test]
    fn row_of_the_released_version_has_no_entities() {
        let terms = b"\x01\x03pcs\x04acme\0\0\0\x01\x06send *\0\0\0\x02\x09\x08\x03ada";
        let released = [&terms[..], &[1, 0], &[7; 32], &[8; 32]].concat();
        let mut row: TokenRow = decode(&released).unwrap();
        assert_eq!(row.terms.settings.rights, ["send *"]);
        assert_eq!((row.terms.uses_max, row.uses, row.root), (2, 1, [8; 32]));
        assert!(!row.terms.settings.has_entities);

        row.terms.settings.has_entities = true;
        let stored = encode(&row).unwrap();
        assert_eq!(stored, [&released[..], &[1]].concat());
        assert_eq!(decode(&stored), Some(row));
    }
}
