//! The files of a member in its data folder: the number of its start, its keys and its certificates.
//!
//! Keys are created on the node and never leave it. Each set of keys and certificates has a folder of its own, which is
//! written completely before the file `pki/member` names it. So a crash leaves either the old set or the new one;
//! without that file the node has not joined.

use std::{
    fs, io,
    path::{Path, PathBuf},
    time::SystemTime,
};

use caxton_actors::ports::unix_ms;
use caxton_ca::authority_folder;
use caxton_environment::key_files::{IdentityError, read_text, refuse_exposed};
use caxton_files::{Draft, FileError, data_file, durable};
use caxton_mesh::{Credentials, PeerName, join::Admitted};
use caxton_pki::{
    CertificateDer, CertificateSummary, MlDsa87Key, P384Key, Purpose, TrustBundle, pem,
};

use super::{
    import::forget_control,
    state::{self, SignedState},
};

const GENERATION: &str = "generation";
const PKI: &str = "pki";
/// Names the folder in use.
const MARKER: &str = "member";
/// Folder with the keys of a join that is not complete.
const JOINING: &str = "joining";
/// Folder with the keys of a renewal that is not complete. Its name makes it encrypted like the folder in use.
const RENEWING: &str = "member-next";
const MESH_KEY: &str = "mesh.key.pem";
const MESH_CHAIN: &str = "mesh.crt.pem";
const WEB_KEY: &str = "web.key.pem";
const WEB_CHAIN: &str = "web.crt.pem";
/// Earlier revocation lists that are kept because newer ones are not valid yet; usually there are none.
const KEPT_LISTS: &str = "kept-lists.pem";
/// The newest cluster state.
const STATE: &str = "cluster.state";
/// The id of the join token that was used last, or was not needed.
const TOKEN: &str = "token";
const SEEDS: &str = "seeds";
const AGREED: &str = "members";

/// Returns the number of this start. It is higher than the last, and on disk before any member learns it.
///
/// It is at least the Unix time in milliseconds, so that members accept a node whose folder was restored from a backup:
/// a start takes longer than that, so no earlier one has reached this number. If two processes use copies of one folder,
/// members ask the connected one to tell them apart.
pub(crate) fn next_generation(data: &Path, now: SystemTime) -> Result<u64, IdentityError> {
    let path = data.join(GENERATION);
    let last = match fs::read_to_string(&path) {
        Ok(text) => text
            .trim()
            .parse::<u64>()
            .map_err(|_not_a_number| IdentityError::Content {
                path: path.clone(),
                reason: "the file contains no number; remove it to have a new one created"
                    .to_owned(),
            })?,
        Err(error) if error.kind() == io::ErrorKind::NotFound => 0,
        Err(source) => return Err(IdentityError::File(FileError { path, source })),
    };
    let next = last.saturating_add(1).max(unix_ms(now));
    durable::write(&path, format!("{next}\n").as_bytes(), 0o600)?;
    Ok(next)
}

/// The addresses of members, from the last run.
pub(crate) fn seeds(data: &Path) -> Vec<std::net::SocketAddr> {
    let text = fs::read_to_string(data.join(SEEDS)).unwrap_or_default();
    text.lines().filter_map(|line| line.parse().ok()).collect()
}

/// The members that were agreed on, from the last run.
pub(crate) fn agreed(data: &Path) -> Vec<PeerName> {
    let text = fs::read_to_string(data.join(AGREED)).unwrap_or_default();
    text.lines().map(Into::into).collect()
}

/// Saves both for the next start.
pub(crate) fn keep_members(
    data: &Path,
    seeds: &[std::net::SocketAddr],
    agreed: &[PeerName],
) -> Result<(), IdentityError> {
    let lines = |items: &mut dyn Iterator<Item = String>| {
        items.fold(String::new(), |text, item| text + &item + "\n")
    };
    let seeds = lines(&mut seeds.iter().map(ToString::to_string));
    durable::write(&data.join(SEEDS), seeds.as_bytes(), 0o600)?;
    let agreed = lines(&mut agreed.iter().map(ToString::to_string));
    Ok(durable::write(
        &data.join(AGREED),
        agreed.as_bytes(),
        0o600,
    )?)
}

/// The id of the join token that this member no longer needs.
pub(crate) fn used_token(data: &Path) -> Option<String> {
    let text = fs::read_to_string(data.join(PKI).join(TOKEN)).ok()?;
    Some(text.trim().to_owned())
}

/// Whether the node joined the cluster of another one with a token.
pub fn has_joined(data: &Path) -> bool {
    used_token(data).is_some()
}

/// Records that a member has joined. Release 50082ae kept no token, and its members without a CA are the ones that joined;
/// a control node later has a copy of the CA too.
pub(crate) fn keep_joined(data: &Path) {
    if !has_joined(data)
        && let Err(error) = keep_used_token(data, "")
    {
        tracing::warn!(%error, "cannot record that this node has joined its cluster");
    }
}

/// Saves the id, so that a token that stays in the configuration is not tried at each start.
pub(crate) fn keep_used_token(data: &Path, id: &str) -> Result<(), IdentityError> {
    let path = data.join(PKI).join(TOKEN);
    Ok(durable::write(&path, format!("{id}\n").as_bytes(), 0o600)?)
}

/// The private keys of a member, created before it requests certificates.
pub struct Keys {
    pub(crate) mesh: MlDsa87Key,
    pub(crate) web: P384Key,
}

impl std::fmt::Debug for Keys {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Keys(..)")
    }
}

impl Keys {
    /// Reads the keys of an incomplete join, or creates new ones: a request that is repeated after a lost response must
    /// use the same keys.
    pub(crate) fn read_or_make(data: &Path) -> Result<Self, IdentityError> {
        Self::read_or_make_in(&data.join(PKI).join(JOINING))
    }

    /// The same for a renewal. The CA may have recorded these keys, and then readmits the member with no others.
    pub(crate) fn read_or_make_next(data: &Path) -> Result<Self, IdentityError> {
        Self::read_or_make_in(&data.join(PKI).join(RENEWING))
    }

    /// The keys of a renewal that is not complete, if there is one.
    pub(crate) fn read_next(data: &Path) -> Result<Option<Self>, IdentityError> {
        Self::read(&data.join(PKI).join(RENEWING))
    }

    fn read_or_make_in(folder: &Path) -> Result<Self, IdentityError> {
        make_folder(folder)?;
        if let Some(keys) = Self::read(folder)? {
            return Ok(keys);
        }
        let keys = Self::make()?;
        keys.write(folder)?;
        Ok(keys)
    }

    /// Creates keys without writing them.
    pub(crate) fn make() -> Result<Self, IdentityError> {
        let failed = |error: caxton_pki::KeyError| IdentityError::Issue(error.to_string());
        Ok(Self {
            mesh: MlDsa87Key::generate().map_err(failed)?,
            web: P384Key::generate().map_err(failed)?,
        })
    }

    fn read(folder: &Path) -> Result<Option<Self>, IdentityError> {
        let (mesh, web) = (folder.join(MESH_KEY), folder.join(WEB_KEY));
        if !mesh.exists() || !web.exists() {
            return Ok(None);
        }
        for path in [&mesh, &web] {
            refuse_exposed(path)?;
        }
        Ok(Some(Self {
            mesh: pem::decode_key(&read_text(&mesh)?).map_err(|error| content(&mesh, &error))?,
            web: pem::decode_key(&read_text(&web)?).map_err(|error| content(&web, &error))?,
        }))
    }

    fn write(&self, folder: &Path) -> Result<(), IdentityError> {
        let failed = |error: caxton_pki::KeyError| IdentityError::Issue(error.to_string());
        let mesh = pem::encode_key(&self.mesh).map_err(failed)?;
        let web = pem::encode_key(&self.web).map_err(failed)?;
        durable::write(&folder.join(MESH_KEY), mesh.as_bytes(), 0o600)?;
        Ok(durable::write(
            &folder.join(WEB_KEY),
            web.as_bytes(),
            0o600,
        )?)
    }
}

/// The certificates and keys of a member, and the cluster state.
#[derive(Debug)]
pub struct Membership {
    pub(crate) keys: Keys,
    pub(crate) mesh_chain: Vec<CertificateDer<'static>>,
    pub(crate) web_chain: Vec<CertificateDer<'static>>,
    pub state: SignedState,
}

impl Membership {
    /// The node name in the certificate.
    pub fn name(&self) -> Option<String> {
        let leaf = CertificateSummary::parse(self.mesh_chain.first()?).ok()?;
        Some(leaf.spiffe?.name().to_owned())
    }

    /// Whether the cluster has no other members. One that has removed this node has.
    pub(crate) fn is_alone(&self) -> bool {
        let own = self.name();
        let mut members = self.state.state.members.iter();
        members.all(|member| Some(member) == own.as_ref())
    }

    /// Whether its certificate has expired.
    pub(crate) fn is_expired(&self, now: SystemTime) -> bool {
        let leaf = self.mesh_chain.first();
        let leaf = leaf.and_then(|leaf| CertificateSummary::parse(leaf).ok());
        leaf.is_some_and(|leaf| leaf.not_after < now)
    }

    /// Whether members with this trust bundle accept the certificate.
    pub(crate) fn is_accepted_by(&self, bundle: &TrustBundle, now: SystemTime) -> bool {
        self.mesh_chain.split_first().is_some_and(|(leaf, others)| {
            let verified = bundle.verify(leaf, others, now, Purpose::MeshClient);
            verified.is_ok()
        })
    }

    /// Reads the membership; none if the node has not joined.
    pub fn read(data: &Path, now: SystemTime) -> Result<Option<Self>, IdentityError> {
        let Some(folder) = Self::folder(data)? else {
            return Ok(None);
        };
        let state = read_state(data, now)?.ok_or_else(|| IdentityError::Content {
            path: data.join(PKI).join(STATE),
            reason: "the cluster's state is missing; remove `pki/member` and join again".to_owned(),
        })?;
        let keys = Keys::read(&folder)?.ok_or_else(|| IdentityError::Content {
            path: folder.clone(),
            reason: "the member's keys are missing; remove `pki/member` and join again".to_owned(),
        })?;
        let chain = |name: &str| {
            let path = folder.join(name);
            pem::decode_certificates(&read_text(&path)?).map_err(|error| content(&path, &error))
        };
        Ok(Some(Self {
            keys,
            mesh_chain: chain(MESH_CHAIN)?,
            web_chain: chain(WEB_CHAIN)?,
            state,
        }))
    }

    /// Combines the CA's response with the keys that it is for.
    pub(crate) fn from_admitted(admitted: Admitted, keys: Keys, state: SignedState) -> Self {
        let certificates = |list: Vec<Vec<u8>>| list.into_iter().map(Into::into).collect();
        Self {
            keys,
            mesh_chain: certificates(admitted.mesh_chain),
            web_chain: certificates(admitted.web_chain),
            state,
        }
    }

    /// Writes the membership into a new folder, puts that in use, and removes the old one.
    pub(crate) fn write(&self, data: &Path) -> Result<(), IdentityError> {
        self.write_with(data, || write_state(data, &self.state))
    }

    /// The same without the state, for a running node, which may have received or signed a newer state meanwhile.
    pub(crate) fn write_certificates(&self, data: &Path) -> Result<(), IdentityError> {
        self.write_with(data, || Ok(()))
    }

    /// `state` is written before the new folder is in use.
    fn write_with(
        &self,
        data: &Path,
        state: impl FnOnce() -> Result<(), IdentityError>,
    ) -> Result<(), IdentityError> {
        let pki = data.join(PKI);
        let old = Self::folder(data)?;
        let number = old
            .as_deref()
            .and_then(|old| old.to_str()?.rsplit_once('-')?.1.parse::<u64>().ok())
            .map_or(1, |number| number + 1);
        let name = format!("{MARKER}-{number}");
        let folder = pki.join(&name);
        make_folder(&folder)?;
        self.keys.write(&folder)?;
        for (name, certificates) in [(MESH_CHAIN, &self.mesh_chain), (WEB_CHAIN, &self.web_chain)] {
            let text = pem::encode_certificates(certificates);
            durable::write(&folder.join(name), text.as_bytes(), 0o644)?;
        }
        state()?;
        durable::write(&pki.join(MARKER), format!("{name}\n").as_bytes(), 0o644)?;
        for gone in old
            .into_iter()
            .chain([pki.join(JOINING), pki.join(RENEWING)])
        {
            let _left_behind = fs::remove_dir_all(gone);
        }
        Ok(())
    }

    /// The folder in use; none if the node has not joined.
    fn folder(data: &Path) -> Result<Option<PathBuf>, IdentityError> {
        let pki = data.join(PKI);
        let marker = pki.join(MARKER);
        if !marker.exists() {
            return Ok(None);
        }
        let name = read_text(&marker)?.trim().to_owned();
        let plain = name
            .strip_prefix(MARKER)
            .and_then(|rest| rest.strip_prefix('-'))
            .is_some_and(|number| number.parse::<u64>().is_ok());
        if plain {
            Ok(Some(pki.join(name)))
        } else {
            Err(IdentityError::Content {
                path: marker,
                reason: "the file does not name a folder of certificates".to_owned(),
            })
        }
    }

    /// The node's credentials in the mesh.
    pub fn credentials(&self) -> Result<Credentials, IdentityError> {
        let chain = self.state.bundle.chain_to_send(&self.mesh_chain);
        Credentials::new(chain, &self.keys.mesh)
            .map_err(|error| IdentityError::Issue(error.to_string()))
    }
}

/// Deletes the membership: keys, certificates, the cluster state, and this node's part in deciding for the cluster.
pub(crate) fn forget(data: &Path) -> Result<(), IdentityError> {
    let pki = data.join(PKI);
    let file = |path: PathBuf| move |source| IdentityError::File(FileError { path, source });
    let folder = Membership::folder(data)?;
    // The marker first: without it, the other files have no effect.
    let marker = pki.join(MARKER);
    fs::remove_file(&marker).map_err(file(marker.clone()))?;
    if let Some(folder) = folder {
        fs::remove_dir_all(&folder).map_err(file(folder.clone()))?;
    }
    for rest in [STATE, TOKEN] {
        let _not_there = fs::remove_file(pki.join(rest));
    }
    // SECURITY: a control node has the keys of the cluster's authority.
    let authority = authority_folder(data);
    if authority.exists() {
        fs::remove_dir_all(&authority).map_err(file(authority.clone()))?;
    }
    forget_control(data);
    forget_members(data);
    Ok(())
}

/// Deletes the saved members and their addresses.
pub(crate) fn forget_members(data: &Path) {
    for file in [SEEDS, AGREED] {
        let _not_there = fs::remove_file(data.join(file));
    }
}

/// Whether the node has certificates of a cluster.
pub fn is_member(data: &Path) -> bool {
    data.join(PKI).join(MARKER).exists()
}

/// Reads the newest cluster state; none if the node never received one.
pub(crate) fn read_state(
    data: &Path,
    now: SystemTime,
) -> Result<Option<SignedState>, IdentityError> {
    let path = data.join(PKI).join(STATE);
    match data_file::read(&path) {
        Ok(bytes) => {
            let remedy =
                "copy this file from another member, or restore the data folder from a backup";
            let mut held = state::own(&bytes, now)
                .map_err(|error| content(&path, &format_args!("{error}: {remedy}")))?;
            let kept = data.join(PKI).join(KEPT_LISTS);
            if kept.exists() {
                let restored = held.bundle.restore_kept_lists(&read_text(&kept)?, now);
                restored.map_err(|error| content(&kept, &error))?;
            }
            Ok(Some(held))
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(IdentityError::File(FileError { path, source })),
    }
}

/// Writes the cluster state, completely or not at all.
pub(crate) fn write_state(data: &Path, held: &SignedState) -> Result<(), IdentityError> {
    StateDraft::write(data, held)?.publish()
}

/// A cluster state on disk, beside the one that it will replace.
#[derive(Debug)]
pub(crate) struct StateDraft {
    data: PathBuf,
    bundle: Draft,
    /// Earlier valid lists beside newer ones of the state, if there are any.
    kept: Option<Draft>,
    state: Draft,
}

impl StateDraft {
    pub(crate) fn write(data: &Path, held: &SignedState) -> Result<Self, IdentityError> {
        let pki = data.join(PKI);
        let text = held.bundle.to_pem();
        let kept = held.bundle.kept_lists_to_pem();
        let kept =
            (!kept.is_empty()).then(|| Draft::write(&pki.join(KEPT_LISTS), kept.as_bytes(), 0o644));
        Ok(Self {
            bundle: Draft::write(&pki.join("trust-bundle.pem"), text.as_bytes(), 0o644)?,
            kept: kept.transpose()?,
            state: Draft::write(&pki.join(STATE), &held.bytes, 0o644)?,
            data: data.to_owned(),
        })
    }

    /// Kept lists are written before the state that needs them, and deleted after it.
    pub(crate) fn publish(self) -> Result<(), IdentityError> {
        self.bundle.publish()?;
        let has_kept = self.kept.is_some();
        if let Some(kept) = self.kept {
            kept.publish()?;
        }
        self.state.publish()?;
        super::contact::mark_saved(&self.data);
        if !has_kept {
            let _none = fs::remove_file(self.data.join(PKI).join(KEPT_LISTS));
        }
        Ok(())
    }
}

fn make_folder(folder: &Path) -> Result<(), IdentityError> {
    use std::os::unix::fs::DirBuilderExt as _;
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(folder)
        .map_err(|source| {
            IdentityError::File(FileError {
                path: folder.to_owned(),
                source,
            })
        })
}

fn content(path: &Path, error: &dyn std::fmt::Display) -> IdentityError {
    IdentityError::Content {
        path: path.to_owned(),
        reason: error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use caxton_ca::{Protection, Terms};

    use super::*;
    use crate::founding::{Founder, found_with};

    #[test]
    fn restored_folder_gets_a_later_generation_within_the_same_second() {
        let (original, backup) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let (original, backup) = (original.path(), backup.path());
        let at = |ms: u64| UNIX_EPOCH + Duration::from_millis(1_800_000_000_000 + ms);
        next_generation(original, at(0)).unwrap();
        fs::copy(original.join(GENERATION), backup.join(GENERATION)).unwrap();
        let lost = next_generation(original, at(300)).unwrap();
        assert!(next_generation(backup, at(600)).unwrap() > lost);
        // A clock that was set back does not lower it.
        assert!(next_generation(original, at(0)).unwrap() > lost);
    }

    #[test]
    fn renewed_certificates_do_not_replace_a_later_state() {
        let data = tempfile::tempdir().unwrap();
        let (data, day) = (data.path(), Duration::from_secs(86_400));
        let now = UNIX_EPOCH + 20_000 * day;
        let founder = Founder::new(data, "acme.example", "node-1");
        found_with(founder, &[], Protection::Plain, Terms::default(), day, now).unwrap();
        let membership = Membership::read(data, now).unwrap().unwrap();
        let state = data.join(PKI).join(STATE);
        fs::write(&state, b"a later one").unwrap();
        membership.write_certificates(data).unwrap();
        assert_eq!(fs::read(&state).unwrap(), b"a later one");
        membership.write(data).unwrap();
        assert_eq!(fs::read(&state).unwrap(), membership.state.bytes);
    }
}
