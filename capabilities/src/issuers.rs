//! The issuers that a verifier trusts, and the revocation list. Both are immutable and numbered: a change is a new
//! value with another epoch, and clears what was cached under the old one (`cache.rs`).

use std::collections::BTreeMap;

use crate::{
    grant::{Grant, Pattern},
    id::{TenantId, TokenId},
    key::{IssuerPublic, KeyId},
    moment::Moment,
    right::Action,
    shared::SharedSet,
    terms::{Rights, TermsError, TrustDomain},
};

/// Issuers of one cluster: 1,024 of them are some 5 MiB.
pub const ISSUERS_MAX: usize = 1_024;
/// Revoked tokens, and revoked keys: 65,536 of each are some 4 MiB.
pub const REVOKED_MAX: usize = 65_536;

/// Too many entries. Nothing was created.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum IssuersError {
    /// Too many issuers.
    #[error("a cluster has at most {ISSUERS_MAX} issuers")]
    Issuers,
    /// Too many revoked tokens or keys.
    #[error("the revocation list has at most {REVOKED_MAX} tokens and {REVOKED_MAX} keys")]
    Revoked,
}

/// A trusted key, what it may issue, and until when.
#[derive(Clone, Debug)]
pub struct Issuer {
    /// The key.
    pub key: IssuerPublic,
    /// The rights that its tokens may grant: one of these must include each right of a first block.
    pub may_issue: Rights,
    /// Valid until just before this second. Its tokens expire with it.
    pub valid_until: Moment,
}

impl Issuer {
    /// A key that may issue everything.
    ///
    /// # Errors
    /// None in practice: there are fewer actions than a block may have rights.
    pub fn of_cluster(key: IssuerPublic, valid_until: Moment) -> Result<Self, TermsError> {
        Self::over(key, &Pattern::Everything, valid_until)
    }

    /// A key that may issue everything over one tenant, its agents and its things, and nothing else.
    ///
    /// # Errors
    /// None in practice, as above.
    pub fn of_tenant(
        key: IssuerPublic,
        tenant: TenantId,
        valid_until: Moment,
    ) -> Result<Self, TermsError> {
        Self::over(key, &Pattern::Tenant(tenant), valid_until)
    }

    fn over(key: IssuerPublic, over: &Pattern, valid_until: Moment) -> Result<Self, TermsError> {
        // URLs belong to no tenant.
        let has_resources =
            |action: &Action| *action != Action::Http || *over == Pattern::Everything;
        let actions = Action::ALL.into_iter().filter(has_resources);
        let grants = actions.map(|action| Grant::new(action, over.clone()));
        Ok(Self {
            key,
            may_issue: Rights::try_new(grants)?,
            valid_until,
        })
    }
}

/// The issuers that one cluster trusts.
#[derive(Clone, Debug)]
pub struct Issuers {
    trust_domain: TrustDomain,
    epoch: u64,
    issuers: BTreeMap<KeyId, Issuer>,
}

impl Issuers {
    /// A set of issuers; of two with the same key the later one wins. `epoch` MUST differ after each change.
    ///
    /// # Errors
    /// [`IssuersError::Issuers`].
    pub fn try_new(
        trust_domain: TrustDomain,
        epoch: u64,
        all: impl IntoIterator<Item = Issuer>,
    ) -> Result<Self, IssuersError> {
        let mut issuers = BTreeMap::new();
        for issuer in all {
            issuers.insert(issuer.key.id(), issuer);
            if issuers.len() > ISSUERS_MAX {
                return Err(IssuersError::Issuers);
            }
        }
        Ok(Self {
            trust_domain,
            epoch,
            issuers,
        })
    }

    /// The cluster they issue for.
    #[must_use]
    pub const fn trust_domain(&self) -> &TrustDomain {
        &self.trust_domain
    }

    /// The epoch of this set.
    #[must_use]
    pub const fn epoch(&self) -> u64 {
        self.epoch
    }

    /// The issuer with this key.
    #[must_use]
    pub fn get(&self, key: &KeyId) -> Option<&Issuer> {
        self.issuers.get(key)
    }
}

/// The revocation list: tokens, with all tokens derived from them, and keys of issuers and holders.
#[derive(Clone, Default, Debug)]
pub struct Revoked {
    epoch: u64,
    tokens: SharedSet<TokenId>,
    keys: SharedSet<KeyId>,
}

impl Revoked {
    /// A revocation list. `epoch` MUST differ after each change.
    ///
    /// # Errors
    /// [`IssuersError::Revoked`].
    pub fn try_new(
        epoch: u64,
        tokens: impl IntoIterator<Item = TokenId>,
        keys: impl IntoIterator<Item = KeyId>,
    ) -> Result<Self, IssuersError> {
        Ok(Self {
            epoch,
            tokens: bounded(tokens)?,
            keys: bounded(keys)?,
        })
    }

    /// Adds or removes a token, and begins the next epoch. The caller bounds their number.
    pub fn set_token(&mut self, id: &TokenId, is_revoked: bool) {
        self.tokens.set(id, is_revoked);
        self.epoch += 1;
    }

    /// The epoch of this list.
    #[must_use]
    pub const fn epoch(&self) -> u64 {
        self.epoch
    }

    /// Whether this token itself was revoked.
    #[must_use]
    pub fn has_token(&self, id: &TokenId) -> bool {
        self.tokens.contains(id)
    }

    /// Whether any of these was revoked. A token's last id is its own; the others are those of the tokens it derives
    /// from.
    #[must_use]
    pub fn any_token(&self, ids: impl IntoIterator<Item = TokenId>) -> bool {
        !self.tokens.is_empty() && ids.into_iter().any(|id| self.tokens.contains(&id))
    }

    /// Whether this key was revoked.
    #[must_use]
    pub fn has_key(&self, id: &KeyId) -> bool {
        self.keys.contains(id)
    }
}

fn bounded<T: Ord>(all: impl IntoIterator<Item = T>) -> Result<SharedSet<T>, IssuersError> {
    let mut kept = SharedSet::default();
    for one in all {
        kept.insert(one);
        if kept.len() > REVOKED_MAX {
            return Err(IssuersError::Revoked);
        }
    }
    Ok(kept)
}

#[cfg(test)]
mod tests {
    use super::*;
    use uuid::Uuid;

    #[test]
    fn duplicate_revocations_are_merged() {
        let id = |nth: usize| TokenId::from_uuid(Uuid::from_u128(nth as u128));
        let twice = (0..REVOKED_MAX).flat_map(|nth| [id(nth), id(nth)]);
        let revoked = Revoked::try_new(1, twice, []).unwrap();
        assert!(revoked.has_token(&id(REVOKED_MAX - 1)));
        let more = (0..=REVOKED_MAX).map(id);
        let refused = Revoked::try_new(1, more, []).unwrap_err();
        assert_eq!(refused, IssuersError::Revoked);
    }

    #[test]
    fn issuers_are_bounded() {
        let key = crate::key::IssuerKey::from_secret(&[1; 64]).unwrap();
        let until = Moment::from_seconds(9).unwrap();
        let one = Issuer::of_cluster(key.public().clone(), until).unwrap();
        let domain: TrustDomain = "acme.example".parse().unwrap();
        let same = std::iter::repeat_n(one, ISSUERS_MAX + 1);
        assert!(
            Issuers::try_new(domain, 1, same).is_ok(),
            "one key, many times"
        );
    }
}
