//! The CA's roster: its record of join tokens and members. Pure: the caller makes it durable before acting on it.
//!
//! - `admission`: which node gets a name
//! - `join_tokens`: the tokens with which nodes join
//! - `merge`: merges members and removals after a restore from a backup

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use serde::{Deserialize, Serialize};

mod admission;
mod join_tokens;
mod merge;

pub(crate) use join_tokens::NEIGHBOURS;
pub use join_tokens::{TokenRow, TooManyTokens};
pub(crate) use merge::Names;

/// SHA-256 of a secret or key.
pub(crate) type Digest = [u8; 32];
/// Keys of earlier certificates that are kept for each name, because such a certificate may still be valid.
const FORMER_KEYS_MAX: usize = 4;

/// A node name and its owner.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NameRow {
    /// SHA-256 of the ML-DSA-87 key in the member's last certificate, as SubjectPublicKeyInfo.
    pub(crate) key: Digest,
    pub(crate) admitted_ms: u64,
    /// The token with which the node joined; empty for the founder, and none for a founder that has not started with this
    /// version.
    pub(crate) token: Option<String>,
    /// When the last certificate expires; 0 if it was revoked.
    #[serde(default)]
    pub(crate) ends_ms: u64,
    /// When the node was removed and its certificates were revoked. Another node may use the name.
    pub(crate) removed_ms: Option<u64>,
    /// The node left, and was not removed by an operator.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_left: bool,
    /// Keys of earlier certificates.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) former_keys: Vec<Digest>,
    /// The address from which the node last requested a certificate that lists it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) address: Option<IpAddr>,
    /// Host names of the member's HTTPS API that an operator chose.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) hosts: Vec<String>,
}

impl NameRow {
    /// Whether all certificates of this name were revoked.
    fn is_revoked(&self) -> bool {
        self.removed_ms.is_some() || (self.ends_ms == 0 && self.token.is_some())
    }

    fn keys(&self) -> impl Iterator<Item = &Digest> {
        self.former_keys.iter().chain([&self.key])
    }
}

/// Why a member is removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Departure {
    Removed,
    /// The node left the cluster.
    Left,
}

/// The CA's record of join tokens and members.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Roster {
    pub tokens: BTreeMap<String, TokenRow>,
    pub(crate) names: BTreeMap<String, NameRow>,
    /// Keys of removed nodes whose names were assigned again. They are never certified again. About 120 bytes each.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) revoked_keys: BTreeSet<Digest>,
}

impl Roster {
    /// Assigns a name to the holder of this key.
    fn assign(&mut self, now_ms: u64, name: &str, key: &Digest, token: Option<String>) {
        let mut former_keys: Vec<Digest> = Vec::new();
        let mut hosts = Vec::new();
        if let Some(before) = self.names.get(name) {
            if before.is_revoked() {
                self.revoked_keys.extend(before.keys());
            } else {
                former_keys.extend(before.keys().filter(|held| *held != key));
                hosts.clone_from(&before.hosts);
            }
        }
        let row = NameRow {
            key: *key,
            admitted_ms: now_ms,
            token,
            ends_ms: 0,
            removed_ms: None,
            has_left: false,
            former_keys,
            address: None,
            hosts,
        };
        self.names.insert(name.to_owned(), row);
    }

    /// Records the key of a member's newest certificate, and when that expires.
    pub(crate) fn issued(&mut self, name: &str, key: &Digest, ends_ms: u64) {
        if let Some(row) = self.names.get_mut(name) {
            if row.key != *key {
                row.former_keys.retain(|held| held != key);
                let surplus = (row.former_keys.len() + 1).saturating_sub(FORMER_KEYS_MAX);
                row.former_keys.drain(..surplus);
                row.former_keys.push(row.key);
            }
            (row.key, row.ends_ms) = (*key, ends_ms);
        }
    }

    /// Records the address of a member. Another member with the same address loses it.
    pub(crate) fn set_address(&mut self, name: &str, address: IpAddr) {
        for (held, row) in &mut self.names {
            if held == name {
                row.address = Some(address);
            } else if row.address == Some(address) {
                row.address = None;
            }
        }
    }

    /// Whether an authenticated member may renew: its certificate was not revoked. The key is not checked, because the
    /// member renews with a new one.
    pub(crate) fn may_renew(&self, now_ms: u64, name: &str) -> bool {
        let row = self.names.get(name);
        row.is_some_and(|row| row.removed_ms.is_none() && now_ms < row.ends_ms)
    }

    /// The same for a member that has authenticated with a certificate for this key. If it has issued that one to itself,
    /// the certificate in the roster may have expired.
    pub(crate) fn may_renew_with(&self, now_ms: u64, name: &str, key: &Digest) -> bool {
        let is_own = |row: &NameRow| row.keys().any(|held| held == key);
        !self.is_revoked(key)
            && (self.may_renew(now_ms, name) || self.names.get(name).is_some_and(is_own))
    }

    /// Whether the certificates of a member were not revoked, even if they have expired.
    pub(crate) fn is_trusted(&self, name: &str) -> bool {
        self.names.get(name).is_some_and(|row| !row.is_revoked())
    }

    /// Marks a member's certificates as revoked, so that it cannot renew.
    pub(crate) fn lock_out(&mut self, name: &str) {
        if let Some(row) = self.names.get_mut(name) {
            row.ends_ms = 0;
        }
    }

    /// Whether there is a member with this name.
    pub fn is_member(&self, name: &str) -> bool {
        self.names
            .get(name)
            .is_some_and(|row| row.removed_ms.is_none())
    }

    /// The members that have joined with this token.
    pub fn joined_with(&self, token: &str) -> impl Iterator<Item = &String> {
        let members = self
            .names
            .iter()
            .filter(|(_, row)| row.removed_ms.is_none());
        members.filter_map(move |(name, row)| (row.token.as_deref() == Some(token)).then_some(name))
    }

    /// Removes a member. Returns false if there is none with this name.
    pub(crate) fn remove(&mut self, now_ms: u64, name: &str, why: Departure) -> bool {
        // SECURITY: not before any existing token, even if the clock was set back since its creation.
        let created = self.tokens.values().map(|token| token.created_ms);
        let removed_ms = created.fold(now_ms, u64::max);
        let row = self.names.get_mut(name);
        let Some(row) = row.filter(|row| row.removed_ms.is_none()) else {
            return false;
        };
        row.removed_ms = Some(removed_ms);
        row.has_left = why == Departure::Left;
        row.address = None;
        true
    }

    /// The names of all members, or of all removed nodes.
    pub(crate) fn names(&self, removed: bool) -> Vec<String> {
        let rows = self.names.iter();
        rows.filter(|(_, row)| row.removed_ms.is_some() == removed)
            .map(|(name, _)| name.clone())
            .collect()
    }
}

#[cfg(test)]
mod tests;
