//! The folder with a device's identity.
//!
//! Everything but the key is one file, so that a crash leaves the former identity or the new one.

use std::{
    fs, io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use caxton_capabilities::Address;
use caxton_files::durable::{self, FolderLock};
use caxton_pki::{CertificateDer, CertificateSummary, TrustBundle, pem};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{DeviceError, Granted, KeyPlace};
use crate::protocol::Update;

const FORMAT: u32 = 1;
const RECORD: &str = "device.json";
/// The key of an enrolment that is not complete.
const PENDING: &str = "pending.json";
const FILE_BYTES_MAX: usize = 4 << 20;
const GATEWAYS_MAX: usize = 32;

/// The contents of `device.json`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Record {
    format: u32,
    pub agent: Address,
    /// The id of the enrolment token.
    pub token: String,
    pub key: KeyPlace,
    /// The gateways that the owner has named, and those that the cluster has.
    pub gateways: Vec<String>,
    pub learned_gateways: Vec<String>,
    /// When the certificate is renewed, in seconds since 1970.
    pub renew_at: u64,
    pub chain: String,
    pub trust: String,
}

/// A record with its certificates decoded.
#[derive(Clone, Debug)]
pub struct Identity {
    pub record: Record,
    pub chain: Vec<CertificateDer<'static>>,
    pub certificate: CertificateSummary,
    pub bundle: Arc<TrustBundle>,
}

/// After two thirds of the remaining time.
fn renew_at(expires: SystemTime, now: SystemTime) -> u64 {
    // A certificate that has expired by this device's clock is renewed each hour, not in a loop.
    let left = expires
        .duration_since(now)
        .map_or(Duration::from_secs(3_600), |left| left * 2 / 3);
    (now + left.max(Duration::from_secs(2)))
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default()
        .as_secs()
}

impl Identity {
    fn decode(mut record: Record) -> Result<Self, String> {
        if record.format != FORMAT {
            return Err(format!("format {} is unknown", record.format));
        }
        let chain = pem::decode_certificates(&record.chain).map_err(|error| error.to_string())?;
        let certificate = CertificateSummary::parse(chain.first().ok_or("the chain is empty")?)
            .map_err(|error| error.to_string())?;
        // The name is signed only in the certificate.
        if let Some(agent) = certificate
            .spiffe
            .as_ref()
            .and_then(|id| id.name().parse().ok())
        {
            record.agent = agent;
        }
        let bundle =
            Arc::new(TrustBundle::from_pem(&record.trust).map_err(|error| error.to_string())?);
        Ok(Self {
            record,
            chain,
            certificate,
            bundle,
        })
    }

    pub(super) fn granted(
        granted: Granted,
        token: String,
        key: KeyPlace,
        gateways: Vec<String>,
        now: SystemTime,
    ) -> Result<Self, DeviceError> {
        let Granted {
            agent,
            chain,
            trust,
            gateways: mut learned_gateways,
        } = granted;
        learned_gateways.truncate(GATEWAYS_MAX);
        let record = Record {
            format: FORMAT,
            agent,
            token,
            key,
            gateways,
            learned_gateways,
            renew_at: 0,
            chain,
            trust,
        };
        let mut identity = Self::decode(record).map_err(|reason| {
            DeviceError::Invalid(format!("the gateway's answer is malformed: {reason}"))
        })?;
        identity.record.renew_at = renew_at(identity.certificate.not_after, now);
        Ok(identity)
    }

    /// Adopts news of a gateway. Returns whether the record has changed.
    pub(super) fn update(&mut self, mut update: Update) -> bool {
        let before = self.record.clone();
        update.gateways.truncate(GATEWAYS_MAX);
        self.record.learned_gateways = update.gateways;
        // SECURITY: an older revocation list does not replace a newer one.
        if let Some(bundle) = update.trust.and_then(|trust| {
            self.bundle
                .replaced_by(TrustBundle::from_pem(&trust).ok()?)
                .ok()
        }) {
            (self.record.trust, self.bundle) = (bundle.to_pem(), Arc::new(bundle));
        }
        self.record != before
    }

    /// All gateways, each once: `first`, the owner's, the cluster's.
    #[must_use]
    pub fn gateways(&self, first: &[String]) -> Vec<String> {
        let mut learned = self.record.learned_gateways.clone();
        // Devices of a lost node spread over the others.
        learned.sort_by_cached_key(|_| crate::protocol::random::<2>());
        let mut all: Vec<String> = Vec::new();
        for gateway in first.iter().chain(&self.record.gateways).chain(&learned) {
            if !all.contains(gateway) {
                all.push(gateway.clone());
            }
        }
        all
    }
}

#[derive(Clone, Debug)]
pub struct Folder(pub PathBuf);

impl Folder {
    /// The default socket for local programs.
    #[must_use]
    pub fn socket(&self) -> PathBuf {
        self.0.join("agent.sock")
    }

    pub(super) fn lock(&self) -> Result<FolderLock, DeviceError> {
        // Root would replace its files by ones that their owner cannot read.
        if fs::metadata(&self.0).is_ok_and(|folder| {
            folder.uid() != 0 && folder.uid() != rustix::process::geteuid().as_raw()
        }) {
            return Err(DeviceError::Invalid(format!(
                "`{}` belongs to another user: run the command as that user, for a tunnel with CAP_NET_ADMIN",
                self.0.display()
            )));
        }
        durable::lock_folder(&self.0)?.ok_or_else(|| DeviceError::InUse(self.0.clone()))
    }

    fn read<T: DeserializeOwned>(path: &Path) -> Result<Option<T>, DeviceError> {
        match durable::read_text(path, FILE_BYTES_MAX) {
            Ok(text) => serde_json::from_str(&text).map_err(|error| DeviceError::Damaged {
                path: path.to_owned(),
                reason: error.to_string(),
            }),
            Err(error) if error.source.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    fn write(&self, name: &str, value: &impl Serialize) -> Result<(), DeviceError> {
        let text = serde_json::to_string_pretty(value)
            .map_err(|error| DeviceError::Invalid(error.to_string()))?;
        Ok(durable::write(
            &self.0.join(name),
            format!("{text}\n").as_bytes(),
            0o600,
        )?)
    }

    pub fn identity(&self) -> Result<Identity, DeviceError> {
        let path = self.0.join(RECORD);
        let record = Self::read(&path)?.ok_or_else(|| DeviceError::NotEnrolled(self.0.clone()))?;
        Identity::decode(record).map_err(|reason| DeviceError::Damaged { path, reason })
    }

    pub(super) fn save(&self, identity: &Identity) -> Result<(), DeviceError> {
        self.write(RECORD, &identity.record)
    }

    pub(super) fn pending(&self) -> Option<KeyPlace> {
        Self::read(&self.0.join(PENDING)).ok()?
    }

    pub(super) fn set_pending(&self, key: Option<&KeyPlace>) -> Result<(), DeviceError> {
        key.map_or_else(|| self.remove(PENDING), |key| self.write(PENDING, key))
    }

    /// Deletes the identity with its key.
    pub(super) fn clear(&self, identity: &Identity) -> Result<(), DeviceError> {
        self.remove(RECORD)?;
        identity.record.key.delete(&self.0);
        Ok(())
    }

    fn remove(&self, name: &str) -> Result<(), DeviceError> {
        let path = self.0.join(name);
        match fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(durable::at(&path)(error).into())
            }
            _ => Ok(durable::sync_folder(&self.0)?),
        }
    }
}
