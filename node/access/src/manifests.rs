//! Signed deployments: a program runs exactly as its deployer signed it. This is checked at deployment and at every
//! start.
//!
//! A deployer is an operator with a signing key, whose public half is in the access state. A deployment needs the
//! key of an operator who is not revoked. Deployed agents keep running when their deployer leaves.

use std::{
    collections::{BTreeMap, BTreeSet, HashSet},
    fmt,
    sync::{Arc, Mutex, PoisonError},
};

use caxton_actors::ports::Version;
use caxton_capabilities::{
    Address, Altered, Deployer, Deployers, Deployment, EntityTerms, IssuerPublic, Manifest,
    ManifestRefused, Name, SignedManifest, VerifiedManifest, environment::digests, is_downgrade,
};

use super::{service::AccessService, state::Access};

/// Manifests whose signatures were verified already: each has two, and instances start often.
const VERIFIED_MAX: usize = 16_384;

/// The deployment does not match a trusted, signed manifest. It is refused.
#[derive(Debug, thiserror::Error)]
pub enum NotSigned {
    #[error(
        "the deployment is not signed, and this node accepts only signed ones: deploy with caxton agent deploy, which signs"
    )]
    Unsigned,
    #[error("the manifest is malformed")]
    Malformed(#[from] caxton_capabilities::MalformedManifest),
    /// The access state does not contain the key.
    #[error("the deployment is signed with an unknown key: add the key with caxton operator key")]
    UnknownDeployer,
    #[error("the manifest is not valid: {0}")]
    Refused(ManifestRefused),
    #[error("the deployment differs from its signed manifest: {0}")]
    Altered(#[from] Altered),
    #[error("the requested rights differ from the signed ones")]
    Rights,
    #[error("the manifest is older than that of the version in use: sign the deployment again")]
    Downgrade,
    #[error("{0}")]
    Keys(#[from] caxton_capabilities::DeployersError),
}

/// The deployment that is compared with its manifest.
#[derive(Clone, Copy, Debug)]
pub struct DeploymentRequest<'a> {
    pub address: &'a Address,
    pub program: &'a [u8; 32],
    pub limits: &'a BTreeMap<String, u64>,
    pub protocols: &'a BTreeSet<String>,
    pub services: &'a BTreeSet<Name>,
    /// SHA-256 of the value of each variable.
    pub environment: &'a BTreeMap<String, [u8; 32]>,
    /// The digest of its schedules and topics.
    pub triggers: Option<[u8; 32]>,
    pub entities: Option<EntityTerms>,
    /// What the program imports.
    pub imports: &'a [String],
    /// Their texts, sorted; none if the request did not name rights.
    pub rights: Option<&'a [String]>,
}

/// The manifest of a deployment, with valid signatures of an active deployer. Only [`Manifests::verify_signatures`] makes
/// one.
#[derive(Debug)]
pub struct DeployerManifest {
    signed: SignedManifest,
    verified: VerifiedManifest,
    /// The access state with the deployer's key.
    access: Arc<Access>,
}

/// Checks manifests.
pub struct Manifests {
    access_service: Arc<AccessService>,
    is_required: bool,
    verified: Mutex<HashSet<[u8; 32]>>,
}

impl fmt::Debug for Manifests {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Manifests")
            .field("is_required", &self.is_required)
            .finish_non_exhaustive()
    }
}

impl Manifests {
    pub fn new(access_service: Arc<AccessService>, is_required: bool) -> Self {
        Self {
            access_service,
            is_required,
            verified: Mutex::default(),
        }
    }

    /// Verifies the signatures of a deployment's manifest; none for an unsigned deployment where signatures are optional.
    pub fn verify_signatures(
        &self,
        text: Option<&str>,
    ) -> Result<Option<DeployerManifest>, NotSigned> {
        let Some(text) = text else {
            return if self.is_required {
                Err(NotSigned::Unsigned)
            } else {
                Ok(None)
            };
        };
        let signed = SignedManifest::from_text(text)?;
        let access = Arc::clone(&self.access_service.in_force().access);
        let verified = verify(&signed, &access, true)?;
        Ok(Some(DeployerManifest {
            signed,
            verified,
            access,
        }))
    }

    /// Checks a deployment against its manifest. Returns the signer and the bytes to keep.
    pub fn deployed(
        &self,
        manifest: DeployerManifest,
        request: &DeploymentRequest<'_>,
        before: Option<&Version>,
    ) -> Result<(Name, Vec<u8>), NotSigned> {
        let DeployerManifest {
            signed,
            mut verified,
            access,
        } = manifest;
        let in_force = self.access_service.in_force();
        // SECURITY: the deployer may have been revoked since.
        if !Arc::ptr_eq(&access, &in_force.access) {
            verified = verify(&signed, &in_force.access, true)?;
        }
        verified.of(&Deployment {
            address: request.address,
            program: request.program,
            limits: request.limits,
            protocols: request.protocols,
            services: request.services,
            environment: request.environment,
            triggers: request.triggers,
            entities: request.entities,
        })?;
        verified.imports(request.imports.iter().map(String::as_str))?;
        let wanted = verified.manifest().contents().rights.as_ref();
        let wanted = wanted.map(|rights| {
            let mut texts: Vec<String> = rights.iter().map(ToString::to_string).collect();
            texts.sort_unstable();
            texts
        });
        if wanted.as_deref() != request.rights {
            return Err(NotSigned::Rights);
        }
        let kept = before.and_then(|version| SignedManifest::from_bytes(&version.manifest).ok());
        if kept.is_some_and(|kept| is_downgrade(kept.manifest(), verified.manifest())) {
            return Err(NotSigned::Downgrade);
        }
        self.remember(verified.digest()); // The trial starts the program next.
        Ok((verified.operator().clone(), signed.to_bytes()))
    }

    /// Checks that a version, whose program has these imports, is what was signed and may start. Whether the deployer
    /// is still active does not matter.
    pub fn starts(
        &self,
        address: &Address,
        version: &Version,
        imports: &[String],
    ) -> Result<(), NotSigned> {
        if version.manifest.is_empty() {
            return if self.is_required {
                Err(NotSigned::Unsigned)
            } else {
                Ok(())
            };
        }
        let signed = SignedManifest::from_bytes(&version.manifest)?;
        let digest = signed.digest();
        let is_known = |all: &Mutex<HashSet<_>>| {
            let all = all.lock().unwrap_or_else(PoisonError::into_inner);
            all.contains(&digest)
        };
        if !is_known(&self.verified) {
            verify(&signed, &self.access_service.in_force().access, false)?;
            self.remember(digest);
        }
        is_as_signed(signed.manifest(), address, version, imports)
    }

    /// The id of the deleted key with which a version was signed, if any. Such a version goes on running, but is not returned to.
    pub fn retired_signer(&self, version: &Version) -> Option<String> {
        let id = SignedManifest::from_bytes(&version.manifest)
            .ok()?
            .key()
            .to_string();
        let access = &self.access_service.in_force().access;
        access.is_retired_deployer(&id).then_some(id)
    }

    /// Records that the signatures of the manifest with this digest are valid.
    fn remember(&self, digest: [u8; 32]) {
        let mut all = self.verified.lock().unwrap_or_else(PoisonError::into_inner);
        if all.len() >= VERIFIED_MAX {
            all.clear();
        }
        all.insert(digest);
    }
}

/// Compares a version with its manifest. Defaults that the node adds for a sample program are not part of the manifest.
fn is_as_signed(
    manifest: &Manifest,
    address: &Address,
    version: &Version,
    imports: &[String],
) -> Result<(), NotSigned> {
    let signed = manifest.contents();
    let altered = |field| {
        let entry = None;
        Err(NotSigned::Altered(Altered { field, entry }))
    };
    if signed.environment != digests(&version.environment) {
        return altered("environment");
    }
    if signed.triggers != version.triggers.digest() {
        return altered("triggers");
    }
    if signed.entities != version.entities {
        return altered("entities");
    }
    let limits = signed.limits.iter();
    let same = signed.address.covers(address)
        && signed.program == version.program.0
        && imports.iter().all(|name| signed.imports.contains(name))
        && limits.fold(true, |same, (name, value)| {
            same && version.limits.get(name) == Some(value)
        });
    if same { Ok(()) } else { altered("version") }
}

fn verify(
    signed: &SignedManifest,
    access: &Access,
    must_be_active: bool,
) -> Result<VerifiedManifest, NotSigned> {
    let id = signed.key().to_string();
    let rows = access.operators.iter();
    let rows = rows.filter(|(_, row)| !must_be_active || row.revoked.is_none());
    let keys = rows.flat_map(|(name, row)| {
        let key = row.deployers.get(&id);
        let known = key.and_then(|text| text.parse::<IssuerPublic>().ok());
        known.map(|key| Deployer {
            key,
            operator: name.clone(),
        })
    });
    let retired = access
        .retired_deployers
        .get(&id)
        .filter(|_| !must_be_active);
    let retired = retired.and_then(|retired| {
        Some(Deployer {
            key: retired.public.parse().ok()?,
            operator: retired.operator.clone(),
        })
    });
    let deployers = Deployers::try_new(None, keys.chain(retired).take(1))?;
    if deployers.get(&signed.key()).is_none() {
        return Err(NotSigned::UnknownDeployer);
    }
    signed.verify(&deployers).map_err(NotSigned::Refused)
}

#[cfg(test)]
mod tests {
    use caxton_actors::ports::{Accepts, Digest};
    use caxton_capabilities::{Contents, Moment};

    use super::*;

    fn version() -> Version {
        let variables = [("CITY", "Graz"), ("LOG_LEVEL", "info")];
        Version {
            idle_after_ms: None,
            card: caxton_actors::ports::Card::default(),
            number: 1,
            program: Digest([7; 32]),
            source: "one.wasm".to_owned(),
            deployed_ms: 0,
            deployed_by: "operator:ann".parse().unwrap(),
            limits: [("cpu".to_owned(), 1_000)].into(),
            protocols: Vec::new(),
            services: Vec::new(),
            rights: Vec::new(),
            accepts: Accepts::default(),
            environment: variables
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
                .into(),
            token: Vec::new(),
            manifest: Vec::new(),
            is_rejected: false,
            has_current_defaults: true,
            state_format: caxton_actors::ports::StateFormat::default(),
            triggers: caxton_capabilities::Triggers::default(),
            entities: None,
        }
    }

    fn address() -> Address {
        "acme/one".parse().unwrap()
    }

    /// What was signed for `version`.
    fn manifest(version: &Version) -> Manifest {
        Manifest::try_new(Contents {
            trust_domain: None,
            address: address(),
            program: version.program.0,
            number: 1,
            limits: version.limits.clone(),
            imports: ["caxton:agent/log".to_owned()].into(),
            protocols: BTreeSet::new(),
            services: BTreeSet::new(),
            rights: None,
            environment: digests(&version.environment),
            signed_at: Moment::EPOCH,
            triggers: None,
            entities: None,
        })
        .unwrap()
    }

    #[test]
    fn stored_version_that_differs_from_its_manifest_does_not_start() {
        let log = ["caxton:agent/log".to_owned()];
        let check = |change: &dyn Fn(&mut Version), imports: &[String], expected: Option<&str>| {
            let mut stored = version();
            change(&mut stored);
            let answer = is_as_signed(&manifest(&version()), &address(), &stored, imports);
            let field = match answer {
                Ok(()) => None,
                Err(NotSigned::Altered(altered)) => Some(altered.field),
                Err(other) => panic!("{other}"),
            };
            assert_eq!(field, expected);
        };
        check(&|_| (), &log, None);
        check(&|_| (), &[], None);
        // A demo's own limits are not signed.
        check(
            &|stored| stored.limits.extend([("wall".to_owned(), 1)]),
            &log,
            None,
        );
        let changed = Some("version");
        check(&|_| (), &["caxton:agent/kv".to_owned()], changed);
        check(&|stored| stored.program = Digest([8; 32]), &log, changed);
        check(&|stored| stored.limits.clear(), &log, changed);
        let terms = Some(EntityTerms::default());
        check(&|stored| stored.entities = terms, &log, Some("entities"));
        let entity = Address::parse_actor("acme/one/a").unwrap();
        is_as_signed(&manifest(&version()), &entity, &version(), &log).unwrap();
        let environment = Some("environment");
        check(&|stored| stored.environment.clear(), &log, environment);
        check(
            &|stored| {
                stored
                    .environment
                    .extend([("CITY".to_owned(), "Linz".to_owned())]);
            },
            &log,
            environment,
        );
        check(
            &|stored| {
                stored
                    .environment
                    .extend([("AREA".to_owned(), String::new())])
            },
            &log,
            environment,
        );
    }
}
