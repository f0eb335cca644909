//! Where a device keeps its ML-DSA-87 key.

use std::path::{Path, PathBuf};

use caxton_capabilities::{Digest, hex::hex};
use caxton_files::{durable, secret_file, text};
use caxton_pkcs11::{Pkcs11Key, Token, TokenConfig, TokenPlace};
use caxton_pki::{
    ExportableKey as _, MlDsa87Key, PASSPHRASE_BYTES_MAX, SealCost, SharedSigner, open_key,
    seal_key,
};
use linux_keyutils::{KeyPermissionsBuilder, KeyRing, KeyRingIdentifier, Permission};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use super::DeviceError;
use crate::protocol::random;

const MACHINE_ID: &str = "/etc/machine-id";
const KEY_FILE_BYTES_MAX: usize = 16 << 10;

/// A kind of storage for keys.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(tag = "store", rename_all = "kebab-case")]
pub enum KeyStore {
    /// A file that is encrypted with the machine's id, so that a copy of the folder is useless. Without an id it is [`Self::Generated`].
    Machine,
    /// A file that is encrypted with a random passphrase beside it.
    Generated,
    /// A file that is encrypted with the passphrase in another file.
    Passphrase { file: PathBuf },
    /// The user's keyring in the kernel, until the machine restarts.
    Keyring,
    Pkcs11 {
        module: PathBuf,
        token: String,
        pin_file: PathBuf,
    },
}

/// One key in a store.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct KeyPlace {
    #[serde(flatten)]
    pub store: KeyStore,
    /// Part of the name of its file, or its label.
    pub id: String,
}

fn unusable(error: impl std::error::Error) -> DeviceError {
    DeviceError::Key(DeviceError::chain(&error))
}

fn read_secret(path: &Path) -> Result<Zeroizing<Vec<u8>>, DeviceError> {
    secret_file::check(path)
        .map_err(durable::at(path))?
        .map_err(unusable)?;
    Ok(text::secret_value(&durable::read(
        path,
        4 * PASSPHRASE_BYTES_MAX,
    )?))
}

fn machine_id() -> Option<String> {
    let id = std::fs::read_to_string(MACHINE_ID).ok()?;
    Some(id.trim().to_owned()).filter(|id| id.len() == 32)
}

fn keyring() -> Result<KeyRing, DeviceError> {
    KeyRing::from_special_id(KeyRingIdentifier::User, true).map_err(in_keyring)
}

fn in_keyring(error: linux_keyutils::KeyError) -> DeviceError {
    DeviceError::Key(match error {
        linux_keyutils::KeyError::KeyDoesNotExist => {
            "the kernel's keyring has lost it, as at every restart of the machine: enrol again"
                .to_owned()
        }
        error => format!("the kernel's keyring has answered {error:?}"),
    })
}

impl KeyPlace {
    /// Creates a key in `store`.
    pub(super) fn generate(
        folder: &Path,
        store: KeyStore,
    ) -> Result<(Self, SharedSigner), DeviceError> {
        let store = if store == KeyStore::Machine && machine_id().is_none() {
            KeyStore::Generated
        } else {
            store
        };
        let place = Self {
            store,
            id: hex(&random::<8>()),
        };
        if let Some(token) = place.token(None)? {
            let key = Pkcs11Key::generate(&token, &place.label()).map_err(unusable)?;
            return Ok((place, SharedSigner::new(key)));
        }
        let key = MlDsa87Key::generate().map_err(unusable)?;
        if place.store == KeyStore::Keyring {
            // In the process's keyring first: only a process that possesses a key can set its permissions.
            let own =
                KeyRing::from_special_id(KeyRingIdentifier::Thread, true).map_err(in_keyring)?;
            let stored = own
                .add_key(&place.label(), key.to_pkcs8().map_err(unusable)?.as_slice())
                .map_err(in_keyring)?;
            let for_user = KeyPermissionsBuilder::builder()
                .posessor(Permission::ALL)
                .user(Permission::ALL)
                .build();
            stored.set_perms(for_user).map_err(in_keyring)?;
            keyring()?.link_key(stored).map_err(in_keyring)?;
            return Ok((place, SharedSigner::new(key)));
        }
        if place.store == KeyStore::Generated {
            durable::write(
                &place.file(folder, "passphrase"),
                Zeroizing::new(hex(&random::<32>())).as_bytes(),
                0o600,
            )?;
        }
        // A passphrase of 128 random bits needs no slow hash.
        let cost = match place.store {
            KeyStore::Passphrase { .. } => SealCost::default(),
            _ => SealCost::try_new(19 << 10, 2, 1).unwrap_or_default(),
        };
        let sealed = seal_key(&key, &place.passphrase(folder, None)?, cost).map_err(unusable)?;
        durable::write(&place.file(folder, "pem"), sealed.as_bytes(), 0o600)?;
        Ok((place, SharedSigner::new(key)))
    }

    /// Opens the key. `secret_file` replaces the file with the passphrase or the PIN that was named at the enrolment.
    pub fn open(
        &self,
        folder: &Path,
        secret_file: Option<&Path>,
    ) -> Result<SharedSigner, DeviceError> {
        if let Some(token) = self.token(secret_file)? {
            return Ok(SharedSigner::new(
                Pkcs11Key::open(&token, &self.label()).map_err(unusable)?,
            ));
        }
        if self.store == KeyStore::Keyring {
            let der = keyring()?
                .search(&self.label())
                .and_then(|key| key.read_to_vec())
                .map_err(in_keyring)?;
            return Ok(SharedSigner::new(
                MlDsa87Key::from_pkcs8(&Zeroizing::new(der)).map_err(unusable)?,
            ));
        }
        let sealed = durable::read_text(&self.file(folder, "pem"), KEY_FILE_BYTES_MAX)?;
        match open_key::<MlDsa87Key>(&sealed, &self.passphrase(folder, secret_file)?) {
            Ok(key) => Ok(SharedSigner::new(key)),
            Err(_) if self.store == KeyStore::Machine => Err(DeviceError::Key(format!(
                "its file is damaged, or was encrypted on a machine with another {MACHINE_ID}: enrol again; in a container use --passphrase-file"
            ))),
            Err(error) => Err(unusable(error)),
        }
    }

    /// Deletes the key, unless a PKCS#11 token has it.
    pub(super) fn delete(&self, folder: &Path) {
        for extension in ["pem", "passphrase"] {
            let _usually_one = std::fs::remove_file(self.file(folder, extension));
        }
        if self.store == KeyStore::Keyring
            && let Ok(keyring) = keyring()
        {
            let _lost_already = keyring
                .search(&self.label())
                .and_then(|key| key.invalidate());
        }
    }

    /// Where the key is, and what protects it.
    #[must_use]
    pub fn describe(&self) -> String {
        match &self.store {
            KeyStore::Machine => "file, encrypted with this machine's id".to_owned(),
            KeyStore::Generated => {
                "file, encrypted with a passphrase in the same folder".to_owned()
            }
            KeyStore::Passphrase { file } => {
                format!("file, encrypted with the passphrase in {}", file.display())
            }
            KeyStore::Keyring => "kernel keyring, until the machine restarts".to_owned(),
            KeyStore::Pkcs11 { token, .. } => {
                format!("PKCS#11 token {token}, label {}", self.label())
            }
        }
    }

    fn label(&self) -> String {
        format!("caxton-device-{}", self.id)
    }

    fn file(&self, folder: &Path, extension: &str) -> PathBuf {
        folder.join(format!("key-{}.{extension}", self.id))
    }

    fn token(&self, secret_file: Option<&Path>) -> Result<Option<Token>, DeviceError> {
        let KeyStore::Pkcs11 {
            module,
            token,
            pin_file,
        } = &self.store
        else {
            return Ok(None);
        };
        let config = TokenConfig {
            module: module.clone(),
            place: TokenPlace::Label(token.clone()),
            pin: read_secret(secret_file.unwrap_or(pin_file))?,
        };
        Token::open(&config).map(Some).map_err(unusable)
    }

    fn passphrase(
        &self,
        folder: &Path,
        secret_file: Option<&Path>,
    ) -> Result<Zeroizing<Vec<u8>>, DeviceError> {
        match &self.store {
            KeyStore::Passphrase { file } => read_secret(secret_file.unwrap_or(file)),
            KeyStore::Generated => read_secret(&self.file(folder, "passphrase")),
            _ => {
                let id = machine_id()
                    .ok_or_else(|| DeviceError::Key(format!("{MACHINE_ID} cannot be read")))?;
                Ok(Zeroizing::new(
                    Digest::of(format!("caxton device key 1\0{id}").as_bytes())
                        .to_hex()
                        .into_bytes(),
                ))
            }
        }
    }
}
