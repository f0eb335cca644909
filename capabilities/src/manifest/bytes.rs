//! The encoding of signed manifests, known only to this file (docs/internals/formats/manifest.md, "Bytes"). There is exactly one
//! encoding of each, and one signed manifest for each encoding.
//!
//! Signatures are not verified here: `signed.rs` does that.

use std::collections::{BTreeMap, BTreeSet};

use super::{Contents, Manifest, ManifestError, SignedManifest};
use crate::{
    entities::EntityTerms,
    id::Name,
    key::{KeyId, QUANTUM_BYTES, Twice},
    terms::{RIGHTS_MAX, Rights},
    text::TextError,
    wire::{self, Reader, WireError},
};

/// Longest signed manifest: 40 KiB. One with every field at its bound is some 39.8 KiB, 3.3 of it signatures.
pub const MANIFEST_BYTES_MAX: usize = 40 << 10;
/// What a signed manifest's text begins with.
pub const MANIFEST_PREFIX: &str = "cxm1.";
/// What the bytes of a deployment without an environment begin with: a name and the version.
const MAGIC: [u8; 4] = *b"CXM\x01";
/// The same for a deployment with an environment, which version 1 cannot describe.
const MAGIC_ENVIRONMENT: [u8; 4] = *b"CXM\x02";
/// The same for a deployment with schedules or topics.
const MAGIC_TRIGGERS: [u8; 4] = *b"CXM\x03";
/// The same for a deployment with entities.
const MAGIC_ENTITIES: [u8; 4] = *b"CXM\x04";

/// The bytes or text are not a signed manifest.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum MalformedManifest {
    /// The text is malformed.
    #[error("the text of the signed manifest is malformed")]
    Text(#[source] TextError),
    /// Too many bytes.
    #[error("the signed manifest is longer than {MANIFEST_BYTES_MAX} bytes")]
    Long,
    /// The header is not that of a known version.
    #[error("the header is not that of a signed manifest of version 1 to 4")]
    Magic,
    /// The end is missing.
    #[error("the signed manifest is truncated")]
    Short,
    /// Bytes follow the end.
    #[error("trailing bytes after the signed manifest: {0}")]
    Trailing(usize),
    /// A value outside its grammar or bound.
    #[error("the signed manifest has an invalid value in `{0}`")]
    Value(&'static str),
    /// Entries that are unsorted or duplicated.
    #[error("the signed manifest has unsorted or duplicate entries in `{0}`")]
    Order(&'static str),
    /// Contents that no manifest may have.
    #[error("the contents of the signed manifest are invalid")]
    Contents(#[source] ManifestError),
}

impl From<WireError> for MalformedManifest {
    fn from(error: WireError) -> Self {
        match error {
            WireError::Text(error) => Self::Text(error),
            WireError::Long => Self::Long,
            WireError::Magic => Self::Magic,
            WireError::Short => Self::Short,
            WireError::Trailing(count) => Self::Trailing(count),
            WireError::Value { field, .. } => Self::Value(field),
            WireError::Order { field, .. } => Self::Order(field),
            // Only tokens have blocks, and their readers are not used here.
            WireError::Blocks(_) | WireError::Kind { .. } | WireError::Fields { .. } => {
                Self::Value("block")
            }
        }
    }
}

/// Encodes a signed manifest.
pub(super) fn encode(signed: &SignedManifest) -> Vec<u8> {
    let contents = signed.manifest.contents();
    let magic = match contents.triggers {
        _ if contents.entities.is_some() => MAGIC_ENTITIES,
        Some(_) => MAGIC_TRIGGERS,
        None if contents.environment.is_empty() => MAGIC,
        None => MAGIC_ENVIRONMENT,
    };
    let mut out = magic.to_vec();
    out.extend(body(&signed.key, &signed.manifest));
    out.extend(signed.seal.classical);
    out.extend(signed.seal.quantum.as_slice());
    out
}

/// The signed bytes: the id of the deployer's key, so that the signature is bound to it, and the contents.
///
/// INVARIANT: no bytes are a body of two versions, because each list states its length: those of a later version would have a
/// tail in an earlier one. After the environment, version 3 has 32 bytes and version 4 has 25 or 57.
/// So a signature is never valid for another version.
pub(super) fn body(key: &KeyId, manifest: &Manifest) -> Vec<u8> {
    let said = manifest.contents();
    let mut out = Vec::with_capacity(1_024);
    out.extend(key.as_bytes());
    match &said.trust_domain {
        Some(domain) => {
            out.push(1);
            wire::text(&mut out, domain.as_str());
        }
        None => out.push(0),
    }
    wire::text(&mut out, said.address.tenant.as_str());
    wire::text(&mut out, said.address.agent.as_str());
    out.extend(said.program);
    out.extend(said.number.to_be_bytes());
    out.extend(said.signed_at.seconds().to_be_bytes());
    out.push(wire::short(said.limits.len()));
    for (name, value) in &said.limits {
        wire::text(&mut out, name);
        out.extend(value.to_be_bytes());
    }
    texts(&mut out, said.imports.iter().map(String::as_str));
    texts(&mut out, said.protocols.iter().map(String::as_str));
    texts(&mut out, said.services.iter().map(Name::as_str));
    let rights = said.rights.as_ref().map_or(&[][..], Rights::as_slice);
    out.push(wire::short(rights.len()));
    for grant in rights {
        out.extend(wire::grant_bytes(grant));
    }
    if !said.environment.is_empty() || said.triggers.is_some() || said.entities.is_some() {
        out.push(wire::short(said.environment.len()));
        for (name, digest) in &said.environment {
            wire::text(&mut out, name);
            out.extend(digest);
        }
    }
    if let Some(terms) = said.entities {
        for value in [
            terms.max,
            terms.idle_after_ms,
            terms.expire_after_ms.unwrap_or(0),
        ] {
            out.extend(value.to_be_bytes());
        }
        out.push(said.triggers.is_some().into());
    }
    out.extend(said.triggers.iter().flatten());
    out
}

fn texts<'a>(out: &mut Vec<u8>, all: impl ExactSizeIterator<Item = &'a str>) {
    out.push(wire::short(all.len()));
    for one in all {
        wire::text(out, one);
    }
}

/// Decodes a signed manifest. Only the canonical encoding is accepted.
pub(super) fn decode(bytes: &[u8]) -> Result<SignedManifest, MalformedManifest> {
    if bytes.len() > MANIFEST_BYTES_MAX {
        return Err(MalformedManifest::Long);
    }
    let mut reader = Reader::new(bytes);
    let magic = reader.array::<4>()?;
    if ![MAGIC, MAGIC_ENVIRONMENT, MAGIC_TRIGGERS, MAGIC_ENTITIES].contains(&magic) {
        return Err(MalformedManifest::Magic);
    }
    let key = KeyId::from_bytes(reader.array()?);
    let mut contents = contents(&mut reader)?;
    if magic != MAGIC {
        contents.environment = entries(&mut reader, "environment", Reader::array)?;
    }
    if magic == MAGIC_ENTITIES {
        contents.entities = Some(entities(&mut reader)?);
        contents.triggers = match reader.byte()? {
            0 => None,
            1 => Some(reader.array()?),
            _ => return Err(MalformedManifest::Value("triggers")),
        };
    } else if magic == MAGIC_TRIGGERS {
        contents.triggers = Some(reader.array()?);
    } else if magic == MAGIC_ENVIRONMENT && contents.environment.is_empty() {
        // An empty one is encoded as version 1, so that there is one encoding.
        return Err(MalformedManifest::Value("environment"));
    }
    let manifest = Manifest::try_new(contents).map_err(MalformedManifest::Contents)?;
    let classical = reader.array()?;
    let quantum = reader.take(QUANTUM_BYTES)?.to_vec().into_boxed_slice();
    let quantum = quantum
        .try_into()
        .map_err(|_length| MalformedManifest::Short)?;
    reader.end()?;
    Ok(SignedManifest {
        manifest,
        key,
        seal: Twice { classical, quantum },
    })
}

fn contents(reader: &mut Reader<'_>) -> Result<Contents, MalformedManifest> {
    let trust_domain = match reader.byte()? {
        0 => None,
        1 => Some(reader.parsed("trust domain")?),
        _ => return Err(MalformedManifest::Value("trust domain")),
    };
    Ok(Contents {
        trust_domain,
        address: reader.address("address")?,
        program: reader.array()?,
        number: u64::from_be_bytes(reader.array()?),
        signed_at: reader.moment()?,
        limits: entries(reader, "limits", |reader| {
            reader.array().map(u64::from_be_bytes)
        })?,
        imports: set(reader, "imports")?,
        protocols: set(reader, "protocols")?,
        services: set(reader, "services")?,
        rights: rights(reader)?,
        environment: BTreeMap::new(),
        triggers: None,
        entities: None,
    })
}

fn entities(reader: &mut Reader<'_>) -> Result<EntityTerms, WireError> {
    let mut number = || reader.array().map(u64::from_be_bytes);
    Ok(EntityTerms {
        max: number()?,
        idle_after_ms: number()?,
        expire_after_ms: Some(number()?).filter(|ms| *ms != 0),
    })
}

/// Values by name, each read by `value`.
fn entries<'a, T>(
    reader: &mut Reader<'a>,
    field: &'static str,
    value: impl Fn(&mut Reader<'a>) -> Result<T, WireError>,
) -> Result<BTreeMap<String, T>, MalformedManifest> {
    let mut all = BTreeMap::new();
    for _ in 0..reader.byte()? {
        let name: String = reader.parsed(field)?;
        if all.last_key_value().is_some_and(|(last, _)| *last >= name) {
            return Err(MalformedManifest::Order(field));
        }
        all.insert(name, value(reader)?);
    }
    Ok(all)
}

fn set<T: std::str::FromStr + Ord>(
    reader: &mut Reader<'_>,
    field: &'static str,
) -> Result<BTreeSet<T>, MalformedManifest> {
    let mut all = BTreeSet::new();
    for _ in 0..reader.byte()? {
        let one: T = reader.parsed(field)?;
        if all.last().is_some_and(|last| *last >= one) {
            return Err(MalformedManifest::Order(field));
        }
        all.insert(one);
    }
    Ok(all)
}

fn rights(reader: &mut Reader<'_>) -> Result<Option<Rights>, MalformedManifest> {
    match reader.byte()? {
        0 => Ok(None),
        count if usize::from(count) <= RIGHTS_MAX => Ok(Some(reader.grants(count)?)),
        _ => Err(MalformedManifest::Value("rights")),
    }
}
