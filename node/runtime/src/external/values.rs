//! The values of secrets on this node: unsealed, or read from a directory or from AWS, and cached while their rows stay the same.

use std::{
    collections::HashMap,
    fs::Metadata,
    io::ErrorKind,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use caxton_access::state::{Access, AwsSource, SecretRow};
use caxton_capabilities::{Address, Classification};
use caxton_egress::{Masker, SecretValue};
use caxton_files::{durable, text::secret_value};
use caxton_keys::secrets::{SealError, Sealed, SecretKeys};
use tokio::time::Instant;
use zeroize::Zeroizing;

use super::{aws_secrets::AwsSecrets, service::External};

/// Bytes of a value: a private key with its certificates fits.
pub const VALUE_BYTES_MAX: usize = 16 << 10;
/// How long the content of a file is used before it is read again.
const FILE_FRESH_FOR: Duration = Duration::from_secs(1);

/// The value of a secret is not available on this node.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ValueError {
    #[error(transparent)]
    Seal(#[from] SealError),
    #[error("`secrets.directory` is not set")]
    NoDirectory,
    #[error("`secrets.directory` has no file `{0}/{1}` or `{0}.{1}`")]
    NoFile(String, String),
    #[error("its file cannot be used: {0}")]
    File(String),
    #[error("`secrets.aws` is not set")]
    NoAws,
    #[error("AWS Secrets Manager: {0}")]
    Aws(String),
    #[error("AWS Secrets Manager is unavailable: {0}")]
    AwsUnavailable(String),
}

impl ValueError {
    /// Whether another node, or this one with other settings, would have the value.
    pub(super) const fn is_of_node(&self) -> bool {
        matches!(
            self,
            Self::NoDirectory
                | Self::NoAws
                | Self::AwsUnavailable(_)
                | Self::Seal(
                    SealError::NoKey | SealError::UnknownKey(_) | SealError::Unavailable(_)
                )
        )
    }
}

struct Cached {
    /// The classification and the sealed values that it was made from.
    source: (Classification, Option<Sealed>, Option<Sealed>),
    aws: Option<AwsSource>,
    read_at: Instant,
    current: Arc<SecretValue>,
    previous: Option<Arc<SecretValue>>,
    /// The value that a file or AWS had before. It is masked, but not valid: these have no grace period.
    replaced: Option<Arc<SecretValue>>,
}

impl Cached {
    fn is_of(&self, row: &SecretRow) -> bool {
        let (classification, sealed, previous) = &self.source;
        let previous_now = row.previous.as_ref().map(|previous| &previous.sealed);
        self.aws == row.aws
            && (*classification, sealed, previous.as_ref())
                == (row.classification, &row.sealed, previous_now)
    }
}

pub(super) struct Values {
    pub(super) keys: Arc<SecretKeys>,
    directory: Option<PathBuf>,
    pub(super) aws: Option<AwsSecrets>,
    /// The node's own keys, which systemd writes into the same folder.
    protected: Arc<[PathBuf]>,
    cached: Mutex<HashMap<Address, Cached>>,
}

impl Values {
    pub(super) fn new(
        keys: Arc<SecretKeys>,
        directory: Option<PathBuf>,
        aws: Option<AwsSecrets>,
        protected: Vec<PathBuf>,
    ) -> Self {
        Self {
            keys,
            directory,
            aws,
            protected: protected.into(),
            cached: Mutex::default(),
        }
    }

    fn cached(&self) -> MutexGuard<'_, HashMap<Address, Cached>> {
        self.cached.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn aws(&self) -> Result<&AwsSecrets, ValueError> {
        self.aws.as_ref().ok_or(ValueError::NoAws)
    }

    /// Checks that this node is set up for a secret.
    pub(super) fn check(&self, row: &SecretRow) -> Result<(), ValueError> {
        match &row.sealed {
            Some(sealed) if !self.keys.has(&sealed.kek) => {
                Err(self.keys.missing(&sealed.kek).into())
            }
            None if row.aws.is_some() => self.aws().map(drop),
            None if self.directory.is_none() => Err(ValueError::NoDirectory),
            Some(_) | None => Ok(()),
        }
    }

    /// Whether the directory has a file for this secret that is not empty.
    pub(super) fn has_file(&self, name: &Address) -> bool {
        let mut files = self
            .directory
            .iter()
            .flat_map(|directory| files_of(directory, name));
        files.any(|file| {
            file.metadata()
                .is_ok_and(|file| file.is_file() && file.len() > 0)
        })
    }

    /// Forgets the values of secrets that were deleted or changed.
    pub(super) fn retain(&self, access: &Access) {
        if let Some(aws) = &self.aws {
            aws.retain(access);
        }
        self.cached().retain(|name, cached| {
            access
                .secrets
                .get(name)
                .is_some_and(|row| cached.is_of(row))
        });
    }

    async fn load(&self, name: &Address, row: &SecretRow) -> Result<Cached, ValueError> {
        let of_aws = match &row.aws {
            Some(source) => Some(self.aws()?.value(name, source).await?),
            None => None,
        };
        let (keys, directory, name, row) = (
            Arc::clone(&self.keys),
            self.directory.clone(),
            name.clone(),
            row.clone(),
        );
        let protected = Arc::clone(&self.protected);
        blocking(move || {
            let (context, is_masked) = (
                row.context(&name),
                row.classification != Classification::Public,
            );
            let current = match (&row.sealed, of_aws) {
                (Some(sealed), _) => keys.unseal(&name.to_string(), &context, sealed)?,
                (None, Some(value)) => usable(value, is_masked)
                    .map_err(|why| ValueError::Aws(format!("the value has {why}")))?,
                (None, None) => read_file(
                    &directory.ok_or(ValueError::NoDirectory)?,
                    &protected,
                    &name,
                    is_masked,
                )?,
            };
            let sealed_before = row.previous.map(|previous| previous.sealed);
            let previous = sealed_before
                .as_ref()
                .map(|sealed| keys.unseal(&name.to_string(), &context, sealed));
            let previous = optional(previous)?;
            Ok(Cached {
                source: (row.classification, row.sealed, sealed_before),
                aws: row.aws,
                read_at: Instant::now(),
                current: SecretValue::new(current, is_masked),
                previous: previous.map(|bytes| SecretValue::new(bytes, is_masked)),
                replaced: None,
            })
        })
        .await
    }
}

/// A previous value that cannot be opened is left out, but not for an outage: the cache would lack it afterwards too.
fn optional<T>(previous: Option<Result<T, SealError>>) -> Result<Option<T>, SealError> {
    match previous.transpose() {
        Err(outage @ SealError::Unavailable(_)) => Err(outage),
        other => Ok(other.ok().flatten()),
    }
}

/// Tokens and files may block.
pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, ValueError> + Send + 'static,
) -> Result<T, ValueError> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|_stopping| SealError::Unavailable("the node is stopping".to_owned()))?
}

/// Kubernetes and systemd write flat directories; the Vault agent writes any.
fn files_of(directory: &Path, name: &Address) -> [PathBuf; 2] {
    let (tenant, secret) = (name.tenant.as_str(), name.agent.as_str());
    [
        directory.join(tenant).join(secret),
        directory.join(format!("{tenant}.{secret}")),
    ]
}

fn is_same_file(path: &Path, other: &Metadata) -> bool {
    path.metadata()
        .is_ok_and(|own| (own.dev(), own.ino()) == (other.dev(), other.ino()))
}

/// The value, or what is wrong with its length.
fn usable(value: Zeroizing<Vec<u8>>, is_masked: bool) -> Result<Zeroizing<Vec<u8>>, String> {
    let min = if is_masked {
        SecretValue::MASKED_BYTES_MIN
    } else {
        1
    };
    if value.trim_ascii().len() < min {
        return Err(format!("fewer than {min} bytes"));
    }
    if value.len() > VALUE_BYTES_MAX {
        return Err(format!("more than {VALUE_BYTES_MAX} bytes"));
    }
    Ok(value)
}

fn read_file(
    directory: &Path,
    protected: &[PathBuf],
    name: &Address,
    is_masked: bool,
) -> Result<Zeroizing<Vec<u8>>, ValueError> {
    for file in files_of(directory, name) {
        // Reading a pipe could block for ever.
        match std::fs::metadata(&file) {
            Err(error)
                if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) =>
            {
                continue;
            }
            Ok(found) if !found.is_file() => {
                return Err(ValueError::File("it is not a regular file".to_owned()));
            }
            // SECURITY: `secrets.key` has the form `TENANT.NAME`.
            Ok(found) if protected.iter().any(|own| is_same_file(own, &found)) => {
                return Err(ValueError::File("it is a key of the node".to_owned()));
            }
            Ok(_) | Err(_) => {}
        }
        let bytes = durable::read(&file, VALUE_BYTES_MAX)
            .map_err(|error| ValueError::File(error.source.to_string()))?;
        return usable(secret_value(&bytes), is_masked)
            .map_err(|why| ValueError::File(format!("it has {why}")));
    }
    Err(ValueError::NoFile(
        name.tenant.to_string(),
        name.agent.to_string(),
    ))
}

impl External {
    /// The value of a secret, followed by the one before its rotation while that is valid.
    ///
    /// # Errors
    /// See [`ValueError`].
    pub async fn values(
        &self,
        name: &Address,
        row: &SecretRow,
    ) -> Result<(Arc<SecretValue>, Option<Arc<SecretValue>>), ValueError> {
        let has_previous = row
            .previous
            .as_ref()
            .is_some_and(|previous| self.now_ms() < previous.until_ms);
        let of = |cached: &Cached| {
            (
                Arc::clone(&cached.current),
                cached.previous.clone().filter(|_| has_previous),
            )
        };
        let is_fresh = |cached: &&Cached| {
            cached.is_of(row) && (row.sealed.is_some() || cached.read_at.elapsed() < FILE_FRESH_FOR)
        };
        if let Some(cached) = self.values.cached().get(name).filter(is_fresh) {
            return Ok(of(cached));
        }
        let mut loaded = self.values.load(name, row).await?;
        let mut cached = self.values.cached();
        if let Some(before) = cached
            .remove(name)
            .filter(|before| before.source.0 == row.classification)
        {
            if before.current.expose() == loaded.current.expose() {
                // Sessions are kept while the value is the same object.
                (loaded.current, loaded.replaced) = (before.current, before.replaced);
            } else if row.sealed.is_none() {
                loaded.replaced = Some(before.current);
            }
        }
        let values = of(&loaded);
        cached.insert(name.clone(), loaded);
        Ok(values)
    }

    /// Checks that this node can read the value of a secret that the cluster does not store.
    ///
    /// # Errors
    /// See [`ValueError`].
    pub async fn check_source(&self, name: &Address, row: &SecretRow) -> Result<(), ValueError> {
        if let Some(source) = &row.aws {
            self.values.aws()?.check(name, source).await?;
        }
        self.values.load(name, row).await.map(drop)
    }

    /// The value of a secret, and what masks it.
    pub(super) async fn value(
        &self,
        name: &Address,
        row: &SecretRow,
        masker: &mut Masker,
    ) -> Result<Arc<SecretValue>, ValueError> {
        let (current, mut previous) = self.values(name, row).await?;
        if row.sealed.is_none() {
            previous = self
                .values
                .cached()
                .get(name)
                .and_then(|cached| cached.replaced.clone());
        }
        previous
            .iter()
            .chain([&current])
            .for_each(|value| masker.add(value));
        Ok(current)
    }

    /// Checks that this node may seal a value for `name`.
    ///
    /// # Errors
    /// It has no key, or not that of the other secrets: each node could then open only some.
    pub fn check_sealing(&self, name: &Address) -> Result<(), ValueError> {
        let (access, keys) = (
            Arc::clone(&self.access.in_force().access),
            &self.values.keys,
        );
        let others = access.secrets.iter().filter(|(other, _)| *other != name);
        let mut ids = others.filter_map(|(_, row)| Some(&row.sealed.as_ref()?.kek));
        if let Some(id) = ids
            .next()
            .filter(|id| !keys.has(id) && !ids.any(|id| keys.has(id)))
        {
            return Err(keys.missing(id).into());
        }
        Ok(keys.can_seal().then_some(()).ok_or(SealError::NoKey)?)
    }

    /// Seals a value for this row.
    ///
    /// # Errors
    /// As [`Self::check_sealing`], or the key cannot be used.
    pub async fn seal(
        &self,
        name: &Address,
        row: &SecretRow,
        value: Zeroizing<Vec<u8>>,
    ) -> Result<Sealed, ValueError> {
        self.check_sealing(name)?;
        let (keys, context, now_ms) = (
            Arc::clone(&self.values.keys),
            row.context(name),
            self.now_ms(),
        );
        let name = name.to_string();
        blocking(move || Ok(keys.seal(&name, &context, &value, now_ms)?)).await
    }

    /// The row with new data keys under this node's current key, and without a previous value that has expired.
    ///
    /// # Errors
    /// This node cannot open or seal it.
    pub async fn resealed(&self, name: &Address, row: &SecretRow) -> Result<SecretRow, ValueError> {
        let (keys, context, now_ms, mut row) = (
            Arc::clone(&self.values.keys),
            row.context(name),
            self.now_ms(),
            row.clone(),
        );
        let name = name.to_string();
        blocking(move || {
            let is_lost = |sealed: &Sealed| {
                let opened = keys.unseal(&name, &context, sealed);
                matches!(opened, Err(SealError::Damaged | SealError::UnknownKey(_)))
            };
            row.previous
                .take_if(|previous| previous.until_ms <= now_ms || is_lost(&previous.sealed));
            for sealed in row
                .sealed
                .iter_mut()
                .chain(row.previous.iter_mut().map(|previous| &mut previous.sealed))
            {
                *sealed = keys.seal(
                    &name,
                    &context,
                    &keys.unseal(&name, &context, sealed)?,
                    now_ms,
                )?;
            }
            Ok(row)
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outage_is_not_taken_for_a_missing_previous_value() {
        let failed = |error| optional::<()>(Some(Err(error)));
        assert!(matches!(failed(SealError::Damaged), Ok(None)));
        assert!(failed(SealError::Unavailable("no answer".into())).is_err());
    }
}
