//! Manifests: the signed description of a deployment and of everything it requests, with a number that only grows
//! (docs/internals/formats/manifest.md).
//!
//! [`Manifest::sign`] signs one with a deployer's key, [`SignedManifest::verify`] checks the signatures, and
//! [`VerifiedManifest::of`] compares a deployment with it. [`widening`] lists what a new manifest requests beyond an
//! old one, [`is_downgrade`] detects an older one. Policies decide what a deployer may deploy; nothing here does.

mod bytes;
mod deployers;
mod signed;
mod verified;
mod widened;

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    entities::EntityTerms,
    environment::{VARIABLE_BYTES_MAX, VARIABLES_MAX, is_variable},
    id::{Address, Name},
    moment::Moment,
    terms::{Rights, TrustDomain},
};

pub use bytes::{MANIFEST_BYTES_MAX, MANIFEST_PREFIX, MalformedManifest};
pub use deployers::{DEPLOYERS_MAX, Deployer, Deployers, DeployersError};
pub use signed::{ManifestRefused, SignedManifest};
pub use verified::{Altered, Deployment, VerifiedManifest};
pub use widened::{Widened, is_downgrade, widening};

/// Limits that one manifest may set: more than exist.
pub const LIMITS_MAX: usize = 64;
/// Longest name of a limit.
pub const LIMIT_BYTES_MAX: usize = 64;
/// Interfaces that one manifest may list: × 129 bytes = 8 KiB.
pub const IMPORTS_MAX: usize = 64;
/// Longest name of an interface, its version included.
pub const IMPORT_BYTES_MAX: usize = 128;
/// Protocols that one agent may declare: more than exist.
pub const PROTOCOLS_MAX: usize = 16;
/// Longest name of a protocol.
pub const PROTOCOL_BYTES_MAX: usize = 64;
/// Services that one agent may offer.
pub const SERVICES_MAX: usize = 64;

/// Invalid contents. No manifest was created.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ManifestError {
    /// Manifests are numbered from 1.
    #[error("the number of a manifest is 1 or more")]
    Number,
    /// Too many entries.
    #[error("a manifest has at most {most} {field}, this one has {count}")]
    Many {
        /// The field.
        field: &'static str,
        /// The limit.
        most: usize,
        /// The number of entries.
        count: usize,
    },
    /// The name of a limit outside its grammar.
    #[error("the name of a limit has 1 to {LIMIT_BYTES_MAX} characters of `a-z 0-9 _`")]
    Limit,
    /// The name of an interface outside its grammar.
    #[error(
        "the name of an import has 1 to {IMPORT_BYTES_MAX} characters of `a-z A-Z 0-9 : / @ . + - _`"
    )]
    Import,
    /// The name of a protocol outside its grammar.
    #[error("the name of a protocol has 1 to {PROTOCOL_BYTES_MAX} characters of `a-z 0-9 -`")]
    Protocol,
    /// The name of a variable outside its grammar.
    #[error(
        "the name of a variable has 1 to {VARIABLE_BYTES_MAX} characters of `A-Z a-z 0-9 _`, the first no digit"
    )]
    Variable,
    /// The address of an entity.
    #[error("a manifest is for an agent, not for one of its entities")]
    Address,
    /// A value outside the ranges of [`EntityTerms`].
    #[error(
        "an agent has 1 to 1000000000 entities, which are idle after 1ms to 1d and expire after 1s to 3650d"
    )]
    Entities,
}

/// The contents of a manifest, not yet checked.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Contents {
    /// The cluster it is for. Without one it is valid in every cluster that knows its deployer.
    pub trust_domain: Option<TrustDomain>,
    /// The tenant and the name under which it is deployed.
    pub address: Address,
    /// SHA-256 of the program's bytes.
    pub program: [u8; 32],
    /// Grows with each manifest that a deployer signs for this address, from 1: a lower number is older.
    pub number: u64,
    /// Limits by name, each in its own unit. The node chooses those that are not set.
    pub limits: BTreeMap<String, u64>,
    /// Interfaces that the program may import, such as `caxton:agent/kv`.
    pub imports: BTreeSet<String>,
    /// Protocols that are enforced for the agent.
    pub protocols: BTreeSet<String>,
    /// Services under which others find the agent.
    pub services: BTreeSet<Name>,
    /// The rights that the agent requests; `None` requests none.
    pub rights: Option<Rights>,
    /// SHA-256 of the value of each variable by name ([`digests`](crate::environment::digests)).
    pub environment: BTreeMap<String, [u8; 32]>,
    /// The [digest](crate::Triggers::digest) of the schedules and topics, if there are any.
    pub triggers: Option<[u8; 32]>,
    /// The terms of its entities, if it has any.
    pub entities: Option<EntityTerms>,
    /// The signing time by the deployer's clock. Informational: no decision depends on it.
    pub signed_at: Moment,
}

/// Checked contents. Made by [`Manifest::try_new`] and by reading a signed manifest.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Manifest(Contents);

impl Manifest {
    /// Checks the limits and grammar of `contents`.
    ///
    /// # Errors
    /// [`ManifestError`]: the first violation.
    pub fn try_new(contents: Contents) -> Result<Self, ManifestError> {
        if contents.number == 0 {
            return Err(ManifestError::Number);
        }
        if contents.address.entity.is_some() {
            return Err(ManifestError::Address);
        }
        if contents.entities.is_some_and(|terms| !terms.is_valid()) {
            return Err(ManifestError::Entities);
        }
        at_most("limits", contents.limits.len(), LIMITS_MAX)?;
        at_most("imports", contents.imports.len(), IMPORTS_MAX)?;
        at_most("protocols", contents.protocols.len(), PROTOCOLS_MAX)?;
        at_most("services", contents.services.len(), SERVICES_MAX)?;
        at_most("variables", contents.environment.len(), VARIABLES_MAX)?;
        if !contents.limits.keys().all(|name| is_limit(name)) {
            return Err(ManifestError::Limit);
        }
        if !contents.imports.iter().all(|name| is_import(name)) {
            return Err(ManifestError::Import);
        }
        if !contents.protocols.iter().all(|name| is_protocol(name)) {
            return Err(ManifestError::Protocol);
        }
        if !contents.environment.keys().all(|name| is_variable(name)) {
            return Err(ManifestError::Variable);
        }
        Ok(Self(contents))
    }

    /// The contents.
    #[must_use]
    pub const fn contents(&self) -> &Contents {
        &self.0
    }
}

const fn at_most(field: &'static str, count: usize, most: usize) -> Result<(), ManifestError> {
    if count <= most {
        Ok(())
    } else {
        Err(ManifestError::Many { field, most, count })
    }
}

fn is_limit(name: &str) -> bool {
    let plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_';
    (1..=LIMIT_BYTES_MAX).contains(&name.len()) && name.bytes().all(plain)
}

fn is_import(name: &str) -> bool {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b":/@.+-_".contains(&byte);
    (1..=IMPORT_BYTES_MAX).contains(&name.len()) && name.bytes().all(plain)
}

fn is_protocol(name: &str) -> bool {
    let plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    (1..=PROTOCOL_BYTES_MAX).contains(&name.len()) && name.bytes().all(plain)
}

#[cfg(test)]
mod tests;
