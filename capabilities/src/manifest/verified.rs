//! Compares a deployment with the verified manifest that was signed for it.

use std::collections::{BTreeMap, BTreeSet};

use super::Manifest;
use crate::{
    entities::EntityTerms,
    id::{Address, Name},
    key::KeyId,
};

/// A requested deployment.
#[derive(Clone, Copy, Debug)]
pub struct Deployment<'a> {
    /// The address.
    pub address: &'a Address,
    /// SHA-256 of the program, computed from its bytes.
    pub program: &'a [u8; 32],
    /// The limits that are set.
    pub limits: &'a BTreeMap<String, u64>,
    /// The protocols that are declared.
    pub protocols: &'a BTreeSet<String>,
    /// The services that are offered.
    pub services: &'a BTreeSet<Name>,
    /// SHA-256 of the value of each variable.
    pub environment: &'a BTreeMap<String, [u8; 32]>,
    /// The digest of the schedules and topics.
    pub triggers: Option<[u8; 32]>,
    /// The terms of the entities.
    pub entities: Option<EntityTerms>,
}

/// The deployment differs from the signed manifest, and must not be carried out.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("`{field}` differs from the signed manifest{}", entry.as_ref().map(|entry| format!(": `{entry}`")).unwrap_or_default())]
pub struct Altered {
    /// The field that differs: `tenant`, `name`, `program`, `limits`, `protocols`, `services`, `environment`,
    /// `triggers`, `entities` or `imports`.
    pub field: &'static str,
    /// The first entry that differs, if the field has entries.
    pub entry: Option<String>,
}

/// A manifest with two valid signatures of a known deployer. Only
/// [`SignedManifest::verify`](super::SignedManifest::verify) makes one.
#[derive(Clone, Debug)]
pub struct VerifiedManifest {
    pub(super) manifest: Manifest,
    pub(super) key: KeyId,
    pub(super) operator: Name,
    pub(super) digest: [u8; 32],
}

impl VerifiedManifest {
    /// The signed manifest.
    #[must_use]
    pub const fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    /// The key that signed it.
    #[must_use]
    pub const fn key(&self) -> KeyId {
        self.key
    }

    /// The operator responsible for that key.
    #[must_use]
    pub const fn operator(&self) -> &Name {
        &self.operator
    }

    /// As [`SignedManifest::digest`](super::SignedManifest::digest).
    #[must_use]
    pub const fn digest(&self) -> [u8; 32] {
        self.digest
    }

    /// Checks that `deployment` is exactly what was signed.
    ///
    /// # Errors
    /// [`Altered`] names the first difference.
    pub fn of(&self, deployment: &Deployment<'_>) -> Result<(), Altered> {
        let signed = self.manifest.contents();
        let whole = |field, is_same| {
            if is_same {
                Ok(())
            } else {
                Err(Altered { field, entry: None })
            }
        };
        let address = deployment.address;
        whole("tenant", signed.address.tenant == address.tenant)?;
        whole("name", signed.address.agent == address.agent)?;
        whole("program", signed.program == *deployment.program)?;
        entry("limits", different(&signed.limits, deployment.limits))?;
        let protocols = signed.protocols.symmetric_difference(deployment.protocols);
        entry("protocols", protocols.min().cloned())?;
        let services = signed.services.symmetric_difference(deployment.services);
        entry("services", services.min().map(Name::to_string))?;
        let variable = different(&signed.environment, deployment.environment);
        entry("environment", variable)?;
        whole("triggers", signed.triggers == deployment.triggers)?;
        whole("entities", signed.entities == deployment.entities)
    }

    /// Checks that the manifest allows all interfaces that the program imports. It may import fewer.
    ///
    /// # Errors
    /// [`Altered`] names the first import that the manifest lacks.
    pub fn imports<'a>(&self, all: impl IntoIterator<Item = &'a str>) -> Result<(), Altered> {
        let signed = &self.manifest.contents().imports;
        let beyond = all.into_iter().find(|import| !signed.contains(*import));
        entry("imports", beyond.map(str::to_owned))
    }
}

/// The first name whose value is not the same in both, or that only one of them has.
fn different<T: Ord>(one: &BTreeMap<String, T>, other: &BTreeMap<String, T>) -> Option<String> {
    let one = one.iter().collect::<BTreeSet<_>>();
    let other = other.iter().collect::<BTreeSet<_>>();
    let differs = one.symmetric_difference(&other).next();
    differs.map(|(name, _)| (*name).clone())
}

fn entry(field: &'static str, differs: Option<String>) -> Result<(), Altered> {
    match differs {
        None => Ok(()),
        entry => Err(Altered { field, entry }),
    }
}
