//! Admission: which node gets a name in the cluster, and which keys are never certified again.

use super::{Digest, NEIGHBOURS, Roster};

/// Names that were ever assigned: each takes about 150 bytes in one row of the store.
const NAMES_MAX: usize = 4_096;

/// Why a node is not admitted. The text is sent to it, so it reveals no more than that node may know.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum AdmissionRefused {
    /// An unknown id or a wrong secret: not distinguished.
    #[error("unknown join token: create one with `caxton token create --join`")]
    UnknownToken,
    #[error("the join token has expired: create one with `caxton token create --join`")]
    Expired,
    #[error("the join token is used up: create one with `caxton token create --join`")]
    UsedUp,
    #[error(
        "the name `{0}` belongs to another node: choose another with --name, in a new data folder, or delete that node with `caxton cluster delete {0}`"
    )]
    NameTaken(String),
    /// SECURITY: a removed node may still have a token with uses left.
    #[error(
        "`{0}` was removed from the cluster after this join token was created: create a new one with `caxton token create --join`"
    )]
    Removed(String),
    #[error(
        "the certificates of `{0}` were revoked: delete it with `caxton cluster delete {0}`, then join with a new token"
    )]
    Revoked(String),
    #[error("the key of this request was revoked: join with a new key")]
    RevokedKey,
    #[error("limit of {NAMES_MAX} node names reached")]
    Full,
    /// A removed node, another key or an expired certificate: not distinguished.
    #[error(
        "this is not the key of a member whose certificate is valid: make a token with `caxton token create --join`, and start the node with --join and --token-file; its agents stay"
    )]
    NotTheHolder,
}

impl Roster {
    /// Assigns a name to a node with a valid token, or returns why not. Repeating a request with the same key and name,
    /// as after a lost response, does not use the token again. A member whose certificate has expired rejoins with
    /// another token and its own key.
    ///
    /// SECURITY: a revoked key is never accepted again. A removed name is, with a token that was created later: an
    /// operator wanted that.
    pub(crate) fn admit(
        &mut self,
        now_ms: u64,
        token: &str,
        is_proven: impl FnOnce(&Digest) -> bool,
        name: &str,
        key: &Digest,
    ) -> Result<(), AdmissionRefused> {
        let row = self
            .tokens
            .get(token)
            .ok_or(AdmissionRefused::UnknownToken)?;
        if !is_proven(&row.hash) {
            return Err(AdmissionRefused::UnknownToken);
        }
        if now_ms >= row.expires_ms {
            return Err(AdmissionRefused::Expired);
        }
        if let Some(held) = self.names.get(name) {
            let is_later = |removed_ms| row.created_ms > removed_ms || row.made_by == NEIGHBOURS;
            match held.removed_ms {
                Some(removed_ms) if !held.has_left && !is_later(removed_ms) => {
                    return Err(AdmissionRefused::Removed(name.to_owned()));
                }
                Some(_) => {}
                // Earlier keys are accepted as well: the response with the last certificate may have been lost.
                None if !held.keys().any(|held| held == key) => {
                    return Err(AdmissionRefused::NameTaken(name.to_owned()));
                }
                None if held.is_revoked() => {
                    return Err(AdmissionRefused::Revoked(name.to_owned()));
                }
                None if held.token.as_deref() == Some(token) => return Ok(()),
                None => {}
            }
        }
        if self.is_revoked(key) {
            return Err(AdmissionRefused::RevokedKey);
        }
        if row.uses_left == 0 {
            return Err(AdmissionRefused::UsedUp);
        }
        if !self.names.contains_key(name) && self.names.len() >= NAMES_MAX {
            return Err(AdmissionRefused::Full);
        }
        let hosts: Vec<_> = row
            .hosts
            .iter()
            .map(|host| host.replace("{node}", name))
            .collect();
        if let Some(row) = self.tokens.get_mut(token) {
            row.uses_left -= 1;
        }
        self.assign(now_ms, name, key, Some(token.to_owned()));
        if let Some(row) = self.names.get_mut(name).filter(|_| !hosts.is_empty()) {
            row.hosts = hosts;
        }
        Ok(())
    }

    /// Registers the founder of the cluster, which needs no token, with its current certificate and the host names in
    /// it. From then on it is a member like the others.
    pub(crate) fn found(
        &mut self,
        now_ms: u64,
        name: &str,
        key: &Digest,
        ends_ms: u64,
        hosts: Vec<String>,
    ) {
        if !self.is_member(name) {
            self.assign(now_ms, name, key, None);
        }
        self.issued(name, key, ends_ms);
        if let Some(row) = self.names.get_mut(name) {
            row.token.get_or_insert_default();
            row.hosts = hosts;
        }
    }

    /// Whether the key belongs to a node that was revoked or removed.
    pub(crate) fn is_revoked(&self, key: &Digest) -> bool {
        let mut revoked = self.names.values().filter(|row| row.is_revoked());
        self.revoked_keys.contains(key) || revoked.any(|row| row.keys().any(|held| held == key))
    }

    /// Checks that this is the key of the member's newest certificate, and that the certificate is valid.
    pub(crate) fn is_holder(
        &self,
        now_ms: u64,
        name: &str,
        key: &Digest,
    ) -> Result<(), AdmissionRefused> {
        let row = self.names.get(name).ok_or(AdmissionRefused::NotTheHolder)?;
        let holds = row.removed_ms.is_none() && row.key == *key && now_ms < row.ends_ms;
        holds.then_some(()).ok_or(AdmissionRefused::NotTheHolder)
    }
}
