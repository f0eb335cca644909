//! API keys of operators: authentication, scopes and permitted networks.

use std::{collections::BTreeSet, net::IpAddr, sync::Arc};

use caxton_capabilities::{Name, Reason, Scopes, SharedMap};
use caxton_config::Network;

use super::state::{Access, KeyRow};

/// The operator and the limits of one API key.
#[derive(Clone, Debug)]
pub struct KeyOwner {
    pub operator: Name,
    /// Empty: all of the operator's authority.
    pub scopes: Arc<Scopes>,
    /// Set for the key of a session of the console: the groups that the identity provider has reported.
    pub login: Option<Arc<BTreeSet<Arc<str>>>>,
    networks: Vec<Network>,
    /// Unix milliseconds from which on the key has expired.
    expires_ms: u64,
    revoked: bool,
}

impl KeyOwner {
    /// The key that the node was founded with: all of the owner's authority, from any address.
    pub(crate) fn founding(operator: Name) -> Self {
        Self {
            operator,
            scopes: Arc::default(),
            login: None,
            networks: Vec::new(),
            expires_ms: u64::MAX,
            revoked: false,
        }
    }

    /// The authority of a credential other than an API key: all of the operator's, from any address.
    pub fn unrestricted(operator: Name) -> Self {
        Self::founding(operator)
    }

    /// The same operator with other scopes, which the caller has found to be narrower.
    #[must_use]
    pub fn narrowed(&self, scopes: Scopes) -> Self {
        Self {
            scopes: Arc::new(scopes),
            ..self.clone()
        }
    }

    /// SECURITY: a row with malformed scopes or networks yields no key.
    fn of(row: &KeyRow) -> Option<Self> {
        let networks = row.networks.iter().map(|text| text.parse());
        Some(Self {
            operator: row.operator.clone(),
            scopes: Arc::new(Scopes::parse(row.scopes.iter().map(String::as_str)).ok()?),
            networks: networks.collect::<Result<_, _>>().ok()?,
            login: (row.login.as_ref())
                .map(|groups| Arc::new(groups.iter().map(|group| group.as_str().into()).collect())),
            expires_ms: row.expires_ms,
            revoked: row.revoked.is_some(),
        })
    }

    fn opens(&self, now_ms: u64, from: Option<IpAddr>) -> Result<(), Reason> {
        if self.revoked {
            return Err(Reason::KeyRevoked);
        }
        if now_ms >= self.expires_ms {
            return Err(Reason::KeyExpired);
        }
        let is_within = |from: IpAddr| self.networks.iter().any(|one| one.contains(from));
        if !self.networks.is_empty() && !from.is_some_and(is_within) {
            return Err(Reason::KeyAddress);
        }
        Ok(())
    }
}

/// The keys that have a row, by the SHA-256 of each: the name, and the owner unless the row is malformed.
#[derive(Clone, Debug, Default)]
pub(crate) struct ListedKeys(SharedMap<[u8; 32], (Name, Option<Arc<KeyOwner>>)>);

impl ListedKeys {
    pub(crate) fn insert(&mut self, name: &Name, row: &KeyRow) {
        (self.0).insert(row.hash, (name.clone(), KeyOwner::of(row).map(Arc::new)));
    }

    pub(crate) fn remove(&mut self, row: &KeyRow) {
        self.0.remove(&row.hash);
    }
}

/// All keys. Published; read for each request.
#[derive(Clone, Debug)]
pub struct Keys {
    listed: ListedKeys,
    founding: ([u8; 32], Arc<KeyOwner>),
}

impl Keys {
    /// The keys of the access state, and the one that the node was founded with.
    pub(crate) fn of(access: &Access, founding: ([u8; 32], &Name)) -> Self {
        Self {
            listed: access.index().keys,
            founding: (founding.0, Arc::new(KeyOwner::founding(founding.1.clone()))),
        }
    }

    /// The name of the key with this SHA-256, whether it is valid or not. That of the founder has none.
    pub fn name_of(&self, digest: &[u8; 32]) -> Option<&Name> {
        self.listed.0.get(digest).map(|(name, _)| name)
    }

    /// The owner of the key whose SHA-256 is `digest`, if the key is valid now and permitted from this address.
    ///
    /// The look-up is by digest: its timing reveals nothing about the key, which has 256 random bits.
    ///
    /// # Errors
    /// Why the key is denied. The caller has the key, so it may learn the reason.
    pub fn authenticate(
        &self,
        digest: &[u8; 32],
        now_ms: u64,
        from: Option<IpAddr>,
    ) -> Result<Arc<KeyOwner>, Reason> {
        let known = if *digest == self.founding.0 {
            Some(&self.founding.1)
        } else {
            self.listed
                .0
                .get(digest)
                .and_then(|(_, owner)| owner.as_ref())
        };
        let known = known.ok_or(Reason::UnknownApiKey)?;
        known.opens(now_ms, from).map(|()| Arc::clone(known))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::ChangeRecord;

    fn row(scopes: &[&str], networks: &[&str]) -> KeyRow {
        let texts = |all: &[&str]| all.iter().map(|text| (*text).to_owned()).collect();
        KeyRow {
            has_lineage: true,
            login: None,
            hash: [1; 32],
            operator: "ann".parse().unwrap(),
            scopes: texts(scopes),
            networks: texts(networks),
            made: ChangeRecord {
                by: "operator:admin".into(),
                at_ms: 0,
                reason: String::new(),
            },
            expires_ms: 100,
            revoked: None,
        }
    }

    fn shown(row: KeyRow, now_ms: u64, from: &str) -> Result<String, Reason> {
        let mut access = Access::default();
        access.keys.insert("first".parse().unwrap(), row);
        let keys = Keys::of(&access, ([9; 32], &"admin".parse().unwrap()));
        let known = keys.authenticate(&[1; 32], now_ms, from.parse().ok());
        known.map(|known| known.operator.to_string())
    }

    #[test]
    fn expired_revoked_and_unknown_api_keys_are_denied() {
        assert_eq!(shown(row(&[], &[]), 99, "").unwrap(), "ann");
        assert_eq!(shown(row(&[], &[]), 100, ""), Err(Reason::KeyExpired));
        let mut revoked = row(&[], &[]);
        revoked.revoked = Some(revoked.made.clone());
        assert_eq!(shown(revoked, 0, ""), Err(Reason::KeyRevoked));
        let keys = Keys::of(&Access::default(), ([9; 32], &"admin".parse().unwrap()));
        assert!(keys.authenticate(&[1; 32], 0, None).is_err());
        assert!(keys.authenticate(&[9; 32], u64::MAX - 1, None).is_ok());
    }

    #[test]
    fn api_key_is_denied_outside_its_networks() {
        let bound = || row(&[], &["192.0.2.0/24", "2001:db8::/32"]);
        for from in ["192.0.2.7", "::ffff:192.0.2.7", "2001:db8::1"] {
            assert!(shown(bound(), 0, from).is_ok(), "{from}");
        }
        for from in ["192.0.3.7", "2001:db9::1", ""] {
            assert!(shown(bound(), 0, from).is_err(), "{from}");
        }
    }

    #[test]
    fn api_key_with_malformed_scopes_or_networks_is_denied() {
        assert!(shown(row(&["nonsense"], &[]), 0, "").is_err());
        assert!(shown(row(&[], &["nonsense"]), 0, "192.0.2.7").is_err());
    }
}
