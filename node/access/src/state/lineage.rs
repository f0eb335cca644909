//! Which credentials have created a key, a certificate, a token or a grant.
//!
//! A row lists all ancestors, not only the last one, so a request needs one look-up for each, and no ancestor needs to be kept.
//! Whether a credential has ended is decided when it is used. A revocation therefore changes one row, and also ends a
//! credential that is created at the same moment. What the cluster's first key creates has no row.

use std::{fmt, net::IpAddr, str::FromStr};

use caxton_capabilities::{Address, Name, Reason};
use caxton_config::Network;
use serde::{Deserialize, Serialize};

use super::{Access, ChangeError, RoleGrant};

/// Operators and credentials in one row: seven generations of keys for other operators.
const SOURCES_MAX: usize = 16;
/// Rows of things that are gone are removed whenever the table has grown by this many.
const PRUNE_EVERY: usize = 256;

/// The kinds of things that give access.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CreationKind {
    Key,
    /// By its serial number.
    Certificate,
    /// By the name of its operator.
    Password,
    JoinToken,
    EnrollmentToken,
    Operator,
    /// `OPERATOR ID`.
    DeployerKey,
    Team,
    /// `ROLE@TENANT GROUP`.
    Role,
    /// `TENANT/SECRET AGENT`.
    SecretGrant,
    Hook,
    Policy,
}

impl CreationKind {
    /// Each kind with its word in the name of a row.
    const WORDS: [(Self, &str); 12] = [
        (Self::Key, "key"),
        (Self::Certificate, "certificate"),
        (Self::Password, "password"),
        (Self::JoinToken, "join-token"),
        (Self::EnrollmentToken, "enrollment-token"),
        (Self::Operator, "operator"),
        (Self::DeployerKey, "deployer-key"),
        (Self::Team, "team"),
        (Self::Role, "role"),
        (Self::SecretGrant, "secret-grant"),
        (Self::Hook, "hook"),
        (Self::Policy, "policy"),
    ];

    /// The thing of this kind with this name or id.
    pub fn named(self, id: impl fmt::Display) -> Creation {
        let id = id.to_string();
        Creation { kind: self, id }
    }
}

/// A thing that gives access, as `KIND:ID`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Creation {
    pub kind: CreationKind,
    pub id: String,
}

impl Creation {
    /// For people.
    pub fn described(&self) -> String {
        let id = &self.id;
        let (first, second) = id.split_once(' ').unwrap_or_default();
        match self.kind {
            CreationKind::Key => format!("API key {id}"),
            CreationKind::Certificate => format!("certificate {id}"),
            CreationKind::Password => format!("password of operator {id}"),
            CreationKind::JoinToken => format!("join token {id}"),
            CreationKind::EnrollmentToken => format!("enrolment token {id}"),
            CreationKind::Operator => format!("roles of operator {id}"),
            CreationKind::DeployerKey => format!("deployer key {second} of operator {first}"),
            CreationKind::Team => format!("team {id}"),
            CreationKind::Role => format!("role {first} of group {second}"),
            CreationKind::SecretGrant => format!("grant of secret {first} to agent {second}"),
            CreationKind::Hook => format!("webhook {id}"),
            CreationKind::Policy => format!("policy {id}"),
        }
    }

    fn name(&self) -> Option<Name> {
        self.id.parse().ok()
    }
}

impl fmt::Display for Creation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let known = CreationKind::WORDS
            .iter()
            .find(|(kind, _)| *kind == self.kind);
        write!(f, "{}:{}", known.map_or("", |(_, word)| word), self.id)
    }
}

impl FromStr for Creation {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (word, id) = text.split_once(':').ok_or("expected `KIND:ID`")?;
        let known = CreationKind::WORDS.iter().find(|(_, known)| *known == word);
        Ok(known.ok_or("unknown kind")?.0.named(id))
    }
}

impl From<Creation> for String {
    fn from(creation: Creation) -> Self {
        creation.to_string()
    }
}

impl TryFrom<String> for Creation {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

/// The sources of a [`Creation`], oldest first, and the limits that it has from them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Lineage {
    /// It is not valid while one of these operators, keys and certificates is revoked.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ends_with: Vec<Creation>,
    /// It stays valid when one of these is revoked, and that revocation lists it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub outlasts: Vec<Creation>,
    /// When it expires at the latest, in Unix milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until_ms: Option<u64>,
    /// The networks from which it is accepted, in CIDR form; empty: all.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub networks: Vec<String>,
}

impl Lineage {
    /// That of something which neither ends with these sources nor has their limits.
    #[must_use]
    pub fn lasting(self) -> Self {
        let mut outlasts = self.outlasts;
        self.ends_with
            .into_iter()
            .for_each(|source| append(&mut outlasts, source));
        // Lasting keys can create their successors for ever.
        outlasts.drain(..outlasts.len().saturating_sub(SOURCES_MAX));
        Self {
            outlasts,
            ..Self::default()
        }
    }

    /// That of a credential of `operator`, which ends with them whatever its sources are.
    #[must_use]
    pub fn acting_for(mut self, operator: &Name) -> Self {
        let operator = CreationKind::Operator.named(operator);
        if self.source().is_some() && !self.ends_with.contains(&operator) {
            self.ends_with.insert(0, operator);
        }
        self
    }

    /// Expires at this time at the latest.
    pub fn limit(&mut self, until_ms: Option<u64>) {
        self.until_ms = self.until_ms.into_iter().chain(until_ms).min();
    }

    fn source(&self) -> Option<&Creation> {
        self.ends_with.last().or(self.outlasts.last())
    }
}

fn append(sources: &mut Vec<Creation>, source: Creation) {
    sources.retain(|other| *other != source);
    sources.push(source);
}

/// What a revocation means for the things that its subject has created.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Descendants {
    pub ended: Vec<Creation>,
    pub remaining: Vec<Creation>,
}

impl Access {
    /// Returns the lineage that a creation inherits from a caller with these keys and certificates. `operator` is `None` for
    /// the cluster's owner, because the owner cannot be revoked.
    pub fn inherited(&self, operator: Option<&Name>, credentials: Vec<Creation>) -> Lineage {
        let mut all = Lineage::default();
        for credential in credentials {
            let own = self.lineages.get(&credential).cloned().unwrap_or_default();
            all.limit(own.until_ms);
            own.ends_with
                .into_iter()
                .for_each(|source| append(&mut all.ends_with, source));
            own.outlasts
                .into_iter()
                .for_each(|source| append(&mut all.outlasts, source));
            let key = self.key_of(&credential);
            let networks = key.map_or(own.networks, |key| key.networks.clone());
            if !networks.is_empty() {
                all.networks = networks;
            }
            // A session of the console stands for a password or an identity provider, and is revoked at each sign-out.
            if key.is_some_and(|key| key.login.is_some()) {
                append(&mut all.outlasts, credential);
            } else {
                all.limit(key.map(|key| key.expires_ms));
                append(&mut all.ends_with, credential);
            }
        }
        let operator = operator.map(|name| CreationKind::Operator.named(name));
        if let Some(operator) = operator.filter(|operator| !all.ends_with.contains(operator)) {
            all.ends_with.insert(0, operator);
        }
        all
    }

    fn key_of(&self, creation: &Creation) -> Option<&super::KeyRow> {
        let name = (creation.kind == CreationKind::Key).then(|| creation.name());
        self.keys.get(&name??)
    }

    /// The sources of a creation; none for one of the cluster's first key, or of 0.2.
    pub fn lineage(&self, creation: &Creation) -> Option<&Lineage> {
        self.lineages.get(creation)
    }

    /// Records the sources of a creation, in place of those of an earlier one with its name.
    pub fn set_lineage(
        &mut self,
        creation: Creation,
        lineage: Lineage,
        now_ms: u64,
    ) -> Result<(), ChangeError> {
        if lineage.ends_with.len() > SOURCES_MAX {
            return Err(ChangeError::Invalid(
                "the credential of this request descends from too many others: ask an administrator for one that is `--lasting`".to_owned(),
            ));
        }
        if let Some(source) = self.revoked_source(&lineage, |_| false) {
            return Err(ChangeError::Invalid(format!(
                "`{source}` was revoked meanwhile"
            )));
        }
        if lineage == Lineage::default() {
            self.lineages.remove(&creation);
            return Ok(());
        }
        if self.lineages.len() % PRUNE_EVERY == PRUNE_EVERY - 1 {
            self.forget_lineages(|access, creation, row| !access.exists(creation, row, now_ms));
        }
        self.lineages.insert(creation, lineage);
        Ok(())
    }

    /// Removes the rows of things that are gone.
    pub fn forget_lineages(&mut self, is_gone: impl Fn(&Self, &Creation, &Lineage) -> bool) {
        let gone = self
            .lineages
            .iter()
            .filter(|(creation, row)| is_gone(self, creation, row));
        for creation in Vec::from_iter(gone.map(|(creation, _)| creation.clone())) {
            self.lineages.remove(&creation);
        }
    }

    /// A source that was revoked or deleted, if any. The revocation lists of the CA know that of certificates.
    pub fn revoked_source<'a>(
        &self,
        lineage: &'a Lineage,
        is_revoked_certificate: impl Fn(&str) -> bool,
    ) -> Option<&'a Creation> {
        lineage.ends_with.iter().find(|source| match source.kind {
            CreationKind::Certificate => is_revoked_certificate(&source.id),
            CreationKind::Operator => source.name().is_none_or(|name| {
                let row = self.operators.get(&name);
                self.deleted_operators.contains_key(&name)
                    || row.is_some_and(|row| row.revoked.is_some())
            }),
            _ => self.key_of(source).is_none_or(|key| key.revoked.is_some()),
        })
    }

    /// Checks that the sources of a credential permit its use now, from this address.
    pub fn check_lineage(
        &self,
        credential: &Creation,
        now_ms: u64,
        from: Option<IpAddr>,
        is_revoked_certificate: impl Fn(&str) -> bool,
    ) -> Result<(), Reason> {
        let Some(lineage) = self.lineages.get(credential) else {
            return Ok(());
        };
        let contains = |network: &String| {
            from.zip(network.parse::<Network>().ok())
                .is_some_and(|(from, network)| network.contains(from))
        };
        if self
            .revoked_source(lineage, is_revoked_certificate)
            .is_some()
        {
            Err(Reason::SourceRevoked)
        } else if lineage.until_ms.is_some_and(|until_ms| now_ms >= until_ms) {
            Err(Reason::SourceExpired)
        } else if lineage.networks.is_empty() || lineage.networks.iter().any(contains) {
            Ok(())
        } else {
            Err(Reason::SourceAddress)
        }
    }

    /// Whether a creation still exists, and has not expired. Only the CA knows that of join tokens.
    fn exists(&self, creation: &Creation, lineage: &Lineage, now_ms: u64) -> bool {
        let (first, second) = (creation.id.split_once(' ')).unwrap_or((&creation.id, ""));
        let operator = || self.operators.get(&first.parse::<Name>().ok()?);
        let address = || first.parse::<Address>().ok();
        match creation.kind {
            // SECURITY: also an expired key or password keeps its row, without which it would have no limits.
            CreationKind::Key => self.key_of(creation).is_some(),
            CreationKind::Password => operator().is_some_and(|row| row.password.is_some()),
            CreationKind::Certificate | CreationKind::EnrollmentToken => {
                lineage.until_ms.is_none_or(|until_ms| now_ms < until_ms)
            }
            CreationKind::JoinToken => true,
            CreationKind::Operator => operator().is_some(),
            CreationKind::DeployerKey => {
                operator().is_some_and(|row| row.deployers.contains_key(second))
            }
            CreationKind::Team => self
                .operators
                .values()
                .any(|row| row.groups.contains(first)),
            CreationKind::Role => first.parse::<RoleGrant>().is_ok_and(|role| {
                let tenant = role.tenant.as_ref().and_then(|name| self.tenants.get(name));
                tenant
                    .is_some_and(|row| row.group_roles.contains(&(second.to_owned(), role.clone())))
            }),
            CreationKind::SecretGrant => {
                let secret = address().and_then(|name| self.secrets.get(&name));
                secret.is_some_and(|row| row.agents.contains(second))
            }
            CreationKind::Hook => address().is_some_and(|name| self.hooks.contains_key(&name)),
            CreationKind::Policy => creation
                .name()
                .is_some_and(|name| self.policies.contains_key(&name)),
        }
    }

    /// What an operator, key or certificate has created, directly or through other credentials, and has not ended already.
    pub fn descendants(&self, source: &Creation, now_ms: u64) -> Descendants {
        let is_active = |key: &super::KeyRow| {
            key.revoked.is_none() && now_ms < key.expires_ms && key.login.is_none()
        };
        let mut found = Descendants::default();
        for (creation, row) in self
            .lineages
            .iter()
            .filter(|(creation, _)| *creation != source)
        {
            let list = if row.ends_with.contains(source) {
                &mut found.ended
            } else if row.outlasts.contains(source) {
                &mut found.remaining
            } else {
                continue;
            };
            let is_revoked_key = |other: &Creation| {
                other != source && self.key_of(other).is_some_and(|key| key.revoked.is_some())
            };
            // A token is ended by a step of its own, which may have failed.
            let is_token = matches!(
                creation.kind,
                CreationKind::JoinToken | CreationKind::EnrollmentToken
            );
            let has_ended = !is_token && row.ends_with.iter().any(is_revoked_key);
            if !has_ended
                && self.exists(creation, row, now_ms)
                && self.key_of(creation).is_none_or(is_active)
            {
                list.push(creation.clone());
            }
        }
        // Keys of 0.2 name only the operator who created them.
        let revoked_key = self.key_of(source);
        let maker = revoked_key.map_or(source.to_string(), |key| {
            format!("operator:{}", key.operator)
        });
        for (name, key) in self.keys.iter() {
            let is_later = revoked_key.map_or(key.operator.as_str() != source.id, |revoked| {
                key.made.at_ms > revoked.made.at_ms
            });
            if key.made.by == maker && is_later && !key.has_lineage && is_active(key) {
                found.remaining.push(CreationKind::Key.named(name));
            }
        }
        found
    }
}

#[cfg(test)]
mod tests;
