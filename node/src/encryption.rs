//! Encryption at rest in a node: unlocks its data folder, and keeps the files under a current key while it runs.

use std::{
    io,
    ops::ControlFlow,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, SystemTime},
};

use caxton_audit::{Ending, EventType};
use caxton_config::{Config, Encryption, KeyReference, Problem};
use caxton_files::encryption::{Kek, KekError, Maintained, UnlockError, Vault, is_encrypted};
use caxton_http::app::App;
use caxton_keys::{
    Cause, KeyProvider, KeyUse, OpenProvidersError, Providers,
    data_folder::{self, WrappedKekError},
};
use caxton_runtime::external::refuse_exposure;
use caxton_store::Store;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::default_keys;

/// The longest time between two looks at the age of the key.
const LOOK_EVERY: Duration = Duration::from_secs(60 * 60);
/// The pause after a failure, such as a full disk.
const RETRY_AFTER: Duration = Duration::from_secs(30);

/// A data folder cannot be unlocked. Its files are unchanged.
#[derive(Debug, thiserror::Error)]
pub enum EncryptionError {
    /// The folder is encrypted, but no key is configured.
    #[error(
        "data folder `{0}` is encrypted: set encryption.key_file (CAXTON_ENCRYPTION_KEY_FILE) or encryption.key to its key-encryption key"
    )]
    NoKey(PathBuf),
    /// The folder is encrypted, and the file of its key does not exist.
    #[error(
        "data folder `{0}` is encrypted, and its key `{1}` does not exist: put your copy of that file back, because a new key cannot open the data"
    )]
    LostKey(PathBuf, PathBuf),
    /// A configured key cannot be read.
    #[error(transparent)]
    Key(#[from] KekError),
    /// The settings of a provider cannot be used.
    #[error(transparent)]
    Providers(#[from] OpenProvidersError),
    /// A provider does not wrap or unwrap the key.
    #[error("the key-encryption key of the data folder cannot be used")]
    Wrapped(#[from] WrappedKekError),
    /// The folder has nothing that this key has wrapped.
    #[error(
        "data folder `{0}` is not encrypted with `{1}`: name its present key as encryption.previous_key or previous_key_file"
    )]
    OtherKey(PathBuf, KeyReference),
    /// The keys of the folder cannot be read or created.
    #[error(transparent)]
    Unlock(#[from] UnlockError),
}

impl EncryptionError {
    /// Whether a PKCS#11 token has refused the PIN or the key.
    pub(crate) fn is_refused_by_token(&self) -> bool {
        let Self::Wrapped(WrappedKekError::Provider(error)) = self else {
            return false;
        };
        error.provider == KeyProvider::Pkcs11 && error.cause == Cause::Refused
    }
}

/// Unlocks a data folder for this process, for as long as the result is kept. `None` if it is not encrypted. Nothing is written.
///
/// # Errors
/// The folder is encrypted, and no configured key unlocks it.
pub fn unlock(
    settings: &Encryption,
    providers: &Providers,
    folder: &Path,
) -> Result<Option<Arc<Vault>>, EncryptionError> {
    if !is_encrypted(folder) {
        Vault::refuse_lost_keyring(folder)?;
        return Ok(None);
    }
    forbid_core_dumps();
    // Read only when it is needed: afterwards it may be deleted before its setting.
    let previous = || {
        kek(
            &settings.previous_key_file,
            &settings.previous_key,
            providers,
            folder,
        )
    };
    let Some(current) = kek(&settings.key_file, &settings.key, providers, folder)? else {
        let Some(key) = settings.key.clone() else {
            // Commands that root runs on the folder of the packaged service do not have its credential.
            let kek = Kek::read(Path::new(caxton_config::SERVICE_KEY_FILE), folder).ok();
            let vault = kek.and_then(|kek| Vault::unlock(folder, kek, None).ok());
            return vault
                .map(Some)
                .ok_or_else(|| EncryptionError::NoKey(folder.to_owned()));
        };
        // The node has not started with the new key yet.
        let previous =
            previous()?.ok_or_else(|| EncryptionError::OtherKey(folder.to_owned(), key))?;
        return Ok(Some(Vault::unlock(folder, previous, None)?));
    };
    let vault = match Vault::unlock(folder, current.clone(), None) {
        Err(UnlockError::WrongKey(_)) if let Some(previous) = previous()? => {
            Vault::unlock(folder, current, Some(&previous))
        }
        unlocked => unlocked,
    };
    Ok(Some(vault?))
}

/// Reads the key-encryption key from a key file, or unwraps it with a provider's key.
fn kek(
    file: &Option<PathBuf>,
    key: &Option<KeyReference>,
    providers: &Providers,
    folder: &Path,
) -> Result<Option<Kek>, EncryptionError> {
    match (file, key) {
        (Some(file), _) => match Kek::read(file, folder) {
            Err(KekError::File(error))
                if error.source.kind() == io::ErrorKind::NotFound && is_encrypted(folder) =>
            {
                Err(EncryptionError::LostKey(folder.to_owned(), file.clone()))
            }
            read => Ok(Some(read?)),
        },
        (None, Some(key)) => Ok(data_folder::read(providers, key, folder)?),
        (None, None) => Ok(None),
    }
}

/// A core dump would write the keys, and plain content, to a disk.
fn forbid_core_dumps() {
    let limit = Rlimit {
        current: Some(0),
        ..getrlimit(Resource::Core)
    };
    let _lowering_cannot_fail = setrlimit(Resource::Core, limit);
}

/// Why a node could not use or protect the configured key-encryption keys. A file that the current user cannot read is no problem, because
/// the node's user may be able to, and neither is a credential of systemd, which exists only while its service runs.
#[must_use]
pub fn unusable_keys(config: &Config) -> Vec<Problem> {
    // The first start creates that one.
    let is_due =
        default_keys::missing_data_key(config).is_some() && !default_keys::has_data(config);
    let data_key = config.encryption.key_file.clone().filter(|_| !is_due);
    let files = [
        ("encryption.key_file", &data_key),
        ("secrets.key_file", &config.secrets.key_file),
        (
            "secrets.previous_key_file",
            &config.secrets.previous_key_file,
        ),
    ];
    let problems = files.map(|(setting, file)| unusable_key(config, setting, file.as_deref()));
    let other_files = [
        ("keys.pkcs11.module", &config.keys.pkcs11.module),
        (
            "egress.proxy_credentials_file",
            &config.egress.proxy_credentials_file,
        ),
    ];
    let other_files = other_files.into_iter().chain(config.keys.secret_files());
    let missing = other_files.map(|(setting, file)| missing_file(setting, file.as_deref()));
    let exposed = refuse_exposure(config, &config.node.data).err();
    let exposed = exposed.map(|error| Problem::new(error.to_string(), None));
    problems
        .into_iter()
        .chain(missing)
        .chain([exposed])
        .flatten()
        .collect()
}

/// The token itself is not opened, because it locks after a few wrong PINs.
fn missing_file(setting: &str, file: Option<&Path>) -> Option<Problem> {
    let file = file.filter(|file| !file.starts_with("/run/credentials"))?;
    let is_missing = file.try_exists().is_ok_and(|exists| !exists);
    is_missing.then(|| {
        Problem::new(
            format!("`{setting}`: `{}` does not exist", file.display()),
            None,
        )
    })
}

fn unusable_key(config: &Config, setting: &str, file: Option<&Path>) -> Option<Problem> {
    let file = file.filter(|file| !file.starts_with("/run/credentials"))?;
    let cause = match Kek::read(file, &config.node.data).err()? {
        KekError::File(error) if error.source.kind() == io::ErrorKind::PermissionDenied => {
            return None;
        }
        KekError::File(error) => format!("{error}: {}", error.source),
        error => error.to_string(),
    };
    Some(Problem::new(format!("`{setting}`: {cause}"), None))
}

/// [`unlock`] for a node that starts: with a configured key, the folder is encrypted from now on.
pub(crate) fn begin(
    settings: &Encryption,
    providers: &Providers,
    folder: &Path,
    now: SystemTime,
) -> Result<Option<Arc<Vault>>, EncryptionError> {
    // The start will fail, and must not change the folder of the node that runs.
    if (settings.key_file.is_some() || settings.key.is_some()) && !Store::is_in_use(folder) {
        if let Some(key) = &settings.key {
            // Otherwise a wrong key would leave its file.
            if is_encrypted(folder) {
                unlock(settings, providers, folder)?;
            }
            data_folder::create(providers, key, folder)?;
        }
        if !is_encrypted(folder)
            && let Some(kek) = kek(&settings.key_file, &settings.key, providers, folder)?
        {
            Vault::create(folder, &kek, now)?;
        }
    }
    unlock(settings, providers, folder)
}

/// [`unlock`] for the folder in which a cluster is founded: with a configured key, its first files are encrypted too.
///
/// # Errors
/// The key cannot be read, or the folder cannot be created.
pub fn begin_new(
    settings: &Encryption,
    providers: &Providers,
    folder: &Path,
    now: SystemTime,
) -> Result<Option<Arc<Vault>>, EncryptionError> {
    // The folder of a member will be refused, and must stay as it is.
    if (settings.key_file.is_none() && settings.key.is_none())
        || caxton_cluster::files::is_member(folder)
    {
        return unlock(settings, providers, folder);
    }
    caxton_files::durable::make_folder(folder).map_err(UnlockError::from)?;
    begin(settings, providers, folder, now)
}

/// Encrypts existing files and rotates the data key, until the node stops.
pub(crate) async fn maintain(app: Arc<App>, vault: Arc<Vault>) {
    let rotate_after = app.config.encryption.rotate_after;
    let key = vault.status().key;
    record(&app, "unlock", &format!("data key {key}"));
    let job = app.environment.job("rotation-data-key");
    let backlog = || {
        let status = vault.status();
        status.plain_files.max(status.is_rotating.into()) as u64
    };
    let mut trouble = None;
    loop {
        let (working, stop, now) = (Arc::clone(&vault), app.stop.clone(), app.environment.now());
        let done = tokio::task::spawn_blocking(move || {
            let mut step = || {
                if stop.is_cancelled() {
                    ControlFlow::Break(())
                } else {
                    ControlFlow::Continue(())
                }
            };
            working.maintain(now, rotate_after, &mut step)
        });
        let pause = match done.await {
            Ok(Ok(done)) => {
                report(&app, &vault, done);
                job.succeed(backlog());
                trouble = None;
                (rotate_after / 4).min(LOOK_EVERY)
            }
            _ if app.stop.is_cancelled() => return,
            Ok(Err(_)) | Err(_) => {
                let now = vault.status().trouble;
                if now != trouble {
                    tracing::warn!(
                        error = now,
                        "cannot encrypt a file of the data folder; the node tries again"
                    );
                }
                job.fail("a file cannot be written", backlog());
                trouble = now;
                RETRY_AFTER.min(rotate_after)
            }
        };
        let paused = app.stop.run_until_cancelled(tokio::time::sleep(pause));
        if paused.await.is_none() {
            return;
        }
    }
}

/// Writes each use of a provider's key to the audit log.
pub(crate) fn audit_uses(providers: &Providers, audit: &Arc<caxton_audit_service::Audit>) {
    let audit = Arc::downgrade(audit);
    providers.record_with(move |used: KeyUse| {
        let Some(audit) = audit.upgrade() else { return };
        let event = audit.event(
            EventType::KeyUsed,
            used.action,
            &format!("key:{}", used.key),
        );
        audit.append(match used.failure {
            None => event.ended(Ending::Success, &used.subject),
            Some(reason) => event.ended(Ending::Failure, &format!("{}: {reason}", used.subject)),
        });
    });
}

fn report(app: &App, vault: &Vault, done: Maintained) {
    let (key, files) = (vault.status().key, done.encrypted_files);
    if files > 0 {
        tracing::info!(files, "encrypted the existing files of the data folder");
        record(
            app,
            "encrypt",
            &format!("{files} files with data key {key}"),
        );
    }
    if done.has_rotated {
        tracing::info!(key, "rotated the data key");
        record(app, "rotate", &format!("data key {key}"));
    }
}

fn record(app: &App, action: &str, words: &str) {
    let event = app.audit.event(EventType::KeyUsed, action, "data-key");
    app.audit.append(event.ended(Ending::Success, words));
}

#[cfg(test)]
mod tests {
    use caxton_keys::ProviderError;

    use super::*;

    #[test]
    fn only_the_refusal_of_a_token_prevents_restarts() {
        let is_final = |provider, cause| {
            let error = ProviderError {
                provider,
                cause,
                reason: String::new(),
            };
            EncryptionError::Wrapped(error.into()).is_refused_by_token()
        };
        assert!(is_final(KeyProvider::Pkcs11, Cause::Refused));
        assert!(!is_final(KeyProvider::Pkcs11, Cause::Unavailable));
        assert!(!is_final(KeyProvider::AwsKms, Cause::Refused));
    }
}
