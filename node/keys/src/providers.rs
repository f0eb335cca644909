//! The configured providers of one process. Callers block; the calls run on a thread of their own, each with a deadline.

use std::{
    collections::BTreeMap,
    fmt, io,
    sync::{Arc, Mutex, MutexGuard, PoisonError, mpsc},
    thread,
    time::Duration,
};

use caxton_config::{Config, KeyProvider, KeyReference};
use caxton_egress::{Client, Network};
use caxton_environment::outbound::network_settings;
use caxton_files::{FileError, secret_file::ExposedError};
use caxton_pki::{KeyAlgorithm, PublicKey};
use futures_util::future::join_all;
use tokio::{
    runtime::{Builder, Handle},
    time::{Instant, sleep, timeout},
};
use tokio_util::{
    sync::{CancellationToken, DropGuard},
    task::TaskTracker,
};
use zeroize::Zeroizing;

use crate::{
    aws::AwsKms,
    backend::{Backend, Call, Cause, Failure, ProviderError},
    google::GoogleKms,
    pkcs11::Pkcs11,
    secrets::{ID_TEXT, forbid_core_dumps},
    signing::StoredKey,
};

const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// A service generates a key in hardware within some seconds.
const CREATE_TIMEOUT: Duration = Duration::from_secs(20);
/// The time between two probes of a provider that works, and of one that does not.
const PROBE_EVERY: Duration = Duration::from_secs(15);
const PROBE_AGAIN: Duration = Duration::from_secs(1);
/// How long the refusal of a key is reported, if it is not used again.
const REFUSAL_KEPT: Duration = Duration::from_secs(300);
/// Uses that wait for the audit log. A start has fewer than ten, and a command has no log.
const UNRECORDED_MAX: usize = 64;

/// A provider cannot be set up. One that is only down is no error.
#[derive(Debug, thiserror::Error)]
pub enum OpenProvidersError {
    #[error("the token's `pin_file` cannot be read")]
    Pin(#[from] FileError),
    #[error("the token's `pin_file`: {0}")]
    Exposed(#[from] ExposedError),
    #[error("the token's `pin_file` is empty")]
    EmptyPin,
    #[error("{0}")]
    Network(String),
    #[error("cannot start the thread for key providers")]
    Thread(#[from] io::Error),
}

/// One use of a key, for the audit log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyUse {
    /// `create`, `sign`, `identify`, `wrap` or `unwrap`.
    pub action: &'static str,
    pub key: KeyReference,
    /// What the key was used for.
    pub subject: String,
    pub failure: Option<String>,
}

enum Recorder {
    Waiting(Vec<KeyUse>),
    Attached(Box<dyn Fn(KeyUse) + Send>),
}

#[derive(Default)]
struct Health {
    /// Why the provider as a whole does not work.
    down: Option<Failure>,
    /// The last key that it has refused.
    refused: Option<(String, Failure, Instant)>,
    /// The names of the CA's keys in it, and whether each wraps.
    required: Vec<(String, bool)>,
    /// Why one of them was not found.
    missing: Option<Failure>,
}

struct Provider {
    kind: KeyProvider,
    backend: Arc<dyn Backend>,
    health: Mutex<Health>,
}

struct Running {
    all: Vec<Provider>,
    runtime: Handle,
    recorder: Mutex<Recorder>,
    _stop: DropGuard,
}

/// The providers of this process; by default none. Cheap to clone.
#[derive(Clone, Default)]
pub struct Providers(Option<Arc<Running>>);

impl fmt::Debug for Providers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list()
            .entries(self.all().iter().map(|one| one.kind))
            .finish()
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

async fn within<T>(limit: Duration, call: Call<'_, T>) -> Result<T, Failure> {
    let late = |_elapsed| {
        Err(Cause::Unavailable.because(format!("no answer within {} s", limit.as_secs())))
    };
    timeout(limit, call).await.unwrap_or_else(late)
}

/// Whether a provider answers, and why one of these keys is not found in it.
async fn probe(
    backend: Arc<dyn Backend>,
    keys: Vec<(String, bool)>,
) -> Result<Option<Failure>, Failure> {
    within(CALL_TIMEOUT, backend.probe()).await?;
    for (name, is_wrapping) in keys {
        match within(CALL_TIMEOUT, backend.find(&name, is_wrapping)).await {
            Err(Failure { cause, reason }) if cause != Cause::Unavailable => {
                return Ok(Some(cause.because(format!(
                    "a key of the CA is missing on this node: {reason}"
                ))));
            }
            found => found?,
        }
    }
    Ok(None)
}

impl Health {
    /// Notes the result of a probe, or of the use of a key.
    fn note(&mut self, kind: KeyProvider, key: Option<&str>, failure: Option<&Failure>) {
        let down = failure.filter(|failure| {
            key.is_none() || self.down.is_some() || failure.cause == Cause::Unavailable
        });
        match (&self.down, down) {
            (None, Some(Failure { reason, .. })) => {
                tracing::warn!(provider = %kind, reason, "the key provider does not work")
            }
            (Some(_), None) => {
                tracing::info!(provider = %kind, "the key provider works again")
            }
            _ => {}
        }
        self.down = down.cloned();
        match (key, failure) {
            (_, Some(failure)) if failure.cause == Cause::Refused => {
                // Rejected credentials are no fault of a key, and the probes notice their renewal.
                let key = key.filter(|_| down.is_none());
                self.refused = key.map(|key| (key.to_owned(), failure.clone(), Instant::now()));
            }
            (Some(key), None) => drop(self.refused.take_if(|(refused, ..)| refused == key)),
            _ => {}
        }
    }

    /// Why the provider does not work, for the keys whose names are `is_relevant`.
    fn trouble(&self, is_relevant: impl Fn(&str) -> bool) -> Option<&Failure> {
        let refused = self
            .refused
            .as_ref()
            .filter(|(key, _, at)| is_relevant(key) && at.elapsed() < REFUSAL_KEPT);
        self.down
            .as_ref()
            .or(self.missing.as_ref())
            .or(refused.map(|(_, failure, _)| failure))
    }

    fn has_required(&self) -> bool {
        let is_required = |key: &str| self.required.iter().any(|(name, _)| name == key);
        self.required.is_empty() || self.trouble(is_required).is_none()
    }
}

impl Providers {
    /// Sets up the configured providers, and calls none.
    pub fn open(config: &Config) -> Result<Self, OpenProvidersError> {
        let (keys, stop) = (&config.keys, CancellationToken::new());
        let client = || {
            let settings = network_settings(config).map_err(OpenProvidersError::Network)?;
            let network = Network::new(settings.for_operator(), TaskTracker::new(), stop.clone());
            Ok::<_, OpenProvidersError>(Client::new(network))
        };
        let mut all: Vec<(KeyProvider, Arc<dyn Backend>)> = Vec::new();
        if let (Some(module), Some(pin_file)) = (&keys.pkcs11.module, &keys.pkcs11.pin_file) {
            all.push((
                KeyProvider::Pkcs11,
                Arc::new(Pkcs11::open(module, &keys.pkcs11.token, pin_file)?),
            ));
        }
        if keys.aws_kms.secret_file().is_some() {
            let service = caxton_aws::Service::open(config, "kms", &keys.aws_kms);
            let service =
                service.map_err(|error| OpenProvidersError::Network(error.to_string()))?;
            all.push((KeyProvider::AwsKms, Arc::new(AwsKms::new(service))));
        }
        if let Some(file) = &keys.google_kms.credentials_file {
            let google = GoogleKms::new(client()?, keys.google_kms.clone(), file.clone());
            all.push((KeyProvider::GoogleKms, Arc::new(google)));
        }
        if all.is_empty() {
            return Ok(Self(None));
        }
        forbid_core_dumps();
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let (handle, stopped) = (runtime.handle().clone(), stop.clone().cancelled_owned());
        thread::Builder::new()
            .name("key-providers".to_owned())
            .spawn(move || runtime.block_on(stopped))?;
        let provider = |(kind, backend)| Provider {
            kind,
            backend,
            health: Mutex::default(),
        };
        Ok(Self(Some(Arc::new(Running {
            all: all.into_iter().map(provider).collect(),
            runtime: handle,
            recorder: Mutex::new(Recorder::Waiting(Vec::new())),
            _stop: stop.drop_guard(),
        }))))
    }

    fn all(&self) -> &[Provider] {
        self.0.as_ref().map_or(&[], |running| &running.all)
    }

    fn find(&self, kind: KeyProvider) -> Result<(&Running, &Provider), ProviderError> {
        let found = self
            .0
            .as_deref()
            .zip(self.all().iter().find(|one| one.kind == kind));
        found.ok_or_else(|| {
            Cause::Refused
                .because(format!("the settings `{}` are missing", kind.section()))
                .of(kind)
        })
    }

    /// An error unless this provider is configured.
    pub fn expect(&self, kind: KeyProvider) -> Result<(), ProviderError> {
        self.find(kind).map(drop)
    }

    /// Passes each use of a key to `record`, also those before this call.
    pub fn record_with(&self, record: impl Fn(KeyUse) + Send + 'static) {
        let Some(running) = &self.0 else { return };
        let mut recorder = lock(&running.recorder);
        if let Recorder::Waiting(uses) = &mut *recorder {
            uses.drain(..).for_each(&record);
        }
        *recorder = Recorder::Attached(Box::new(record));
    }

    /// Each provider, and why it does not work.
    #[must_use]
    pub fn health(&self) -> BTreeMap<String, Option<String>> {
        let of = |one: &Provider| {
            (
                one.kind.to_string(),
                lock(&one.health)
                    .trouble(|_| true)
                    .map(|failure| failure.reason.clone()),
            )
        };
        self.all().iter().map(of).collect()
    }

    /// From now on the probes also look for these keys, instead of earlier ones.
    pub fn require(&self, keys: &[StoredKey]) {
        for provider in self.all() {
            let own = keys
                .iter()
                .filter(|key| key.reference().provider == provider.kind);
            lock(&provider.health).required = own
                .map(|key| (key.reference().name.clone(), key.is_wrapped()))
                .collect();
        }
    }

    /// Whether the providers of those keys work, and have them.
    #[must_use]
    pub fn have_required(&self) -> bool {
        self.all()
            .iter()
            .all(|provider| lock(&provider.health).has_required())
    }

    /// Whether a provider fails as a whole, for example because it rejects the credentials. Probes it, and blocks.
    pub(crate) fn is_down(&self, kind: KeyProvider) -> bool {
        let Ok((running, provider)) = self.find(kind) else {
            return false;
        };
        let probing = probe(Arc::clone(&provider.backend), Vec::new());
        let (sender, answer) = mpsc::sync_channel(1);
        running
            .runtime
            .spawn(async move { drop(sender.send(probing.await)) });
        let failure = answer.recv().ok().and_then(Result::err);
        lock(&provider.health).note(kind, None, failure.as_ref());
        failure.is_some()
    }

    /// Probes the providers until it is dropped.
    pub async fn watch(&self) {
        let Some(running) = &self.0 else { return };
        let watch = async |provider: &Provider| {
            let (mut probed, mut sought): (Option<Instant>, Vec<(String, bool)>) =
                (None, Vec::new());
            loop {
                let (is_down, required) = {
                    let health = lock(&provider.health);
                    (health.down.is_some(), health.required.clone())
                };
                let is_due = probed.is_none_or(|at| at.elapsed() >= PROBE_EVERY);
                if is_down || is_due || sought != required {
                    sought.clone_from(&required);
                    let probe = running
                        .runtime
                        .spawn(probe(Arc::clone(&provider.backend), required));
                    let Ok(result) = probe.await else { return };
                    lock(&provider.health).note(provider.kind, None, result.as_ref().err());
                    if let Ok(missing) = result {
                        lock(&provider.health).missing = missing;
                    }
                    probed = Some(Instant::now());
                }
                sleep(PROBE_AGAIN).await;
            }
        };
        join_all(running.all.iter().map(watch)).await;
    }

    /// Runs one call with the name of a key, and records it.
    fn call<T: Send + 'static, F: Future<Output = Result<T, Failure>> + Send + 'static>(
        &self,
        (action, key, subject): (&'static str, &KeyReference, &str),
        call: impl FnOnce(Arc<dyn Backend>, String) -> F,
    ) -> Result<T, ProviderError> {
        let (running, provider) = self.find(key.provider)?;
        let limit = if action == "create" {
            CREATE_TIMEOUT
        } else {
            CALL_TIMEOUT
        };
        let call = Box::pin(call(Arc::clone(&provider.backend), key.name.clone()));
        let (sender, answer) = mpsc::sync_channel(1);
        running
            .runtime
            .spawn(async move { drop(sender.send(within(limit, call).await)) });
        let result = answer
            .recv()
            .unwrap_or_else(|_dropped| Err(Cause::Unavailable.because("the call was aborted")));
        lock(&provider.health).note(provider.kind, Some(&key.name), result.as_ref().err());
        let used = KeyUse {
            action,
            key: key.clone(),
            subject: subject.to_owned(),
            failure: result.as_ref().err().map(|failure| failure.reason.clone()),
        };
        match &mut *lock(&running.recorder) {
            Recorder::Waiting(uses) => uses.extend((uses.len() < UNRECORDED_MAX).then_some(used)),
            Recorder::Attached(record) => record(used),
        }
        result.map_err(|failure| failure.of(key.provider))
    }

    pub(crate) fn create_signing_key(
        &self,
        label: &KeyReference,
        algorithm: KeyAlgorithm,
    ) -> Result<(String, PublicKey), ProviderError> {
        self.call(
            ("create", label, &algorithm.to_string()),
            |backend, label| async move { backend.create_signing_key(&label, algorithm).await },
        )
    }

    pub(crate) fn create_wrapping_key(
        &self,
        label: &KeyReference,
    ) -> Result<String, ProviderError> {
        self.call(("create", label, "AES-256"), |backend, label| async move {
            backend.create_wrapping_key(&label).await
        })
    }

    pub(crate) fn sign(
        &self,
        key: &KeyReference,
        subject: &str,
        public: &PublicKey,
        message: &[u8],
    ) -> Result<Vec<u8>, ProviderError> {
        let (public, message) = (public.clone(), message.to_vec());
        self.call(("sign", key, subject), |backend, name| async move {
            let signature = backend.sign(&name, &public, &message).await?;
            // SECURITY: a faulty signature could reveal the key.
            let is_valid = public.verifies(&message, &signature);
            is_valid.then_some(signature).ok_or_else(|| {
                Cause::Refused.because(format!("the signature is not one of the key `{name}`"))
            })
        })
    }

    /// Also checks that the key decrypts: a rotation to one that only encrypts would replace all secrets with unreadable ones.
    pub(crate) fn identify(
        &self,
        key: &KeyReference,
        subject: &str,
    ) -> Result<[u8; 8], ProviderError> {
        self.call(("identify", key, subject), |backend, name| async move {
            let id = backend.identify(&name).await?;
            let wrapped = backend.wrap(&name, ID_TEXT, ID_TEXT).await?;
            match backend.unwrap(&name, ID_TEXT, &wrapped).await {
                Ok(_) => Ok(id),
                Err(failure) if failure.cause == Cause::Unavailable => Err(failure),
                Err(Failure { reason, .. }) => Err(Cause::Refused
                    .because(format!("the key encrypts, but does not decrypt: {reason}"))),
            }
        })
    }

    /// Encrypts a key. It opens only with the same `context`.
    pub(crate) fn wrap(
        &self,
        key: &KeyReference,
        subject: &str,
        context: &[u8],
        plain: &[u8],
    ) -> Result<Vec<u8>, ProviderError> {
        let (context, plain) = (context.to_vec(), Zeroizing::new(plain.to_vec()));
        self.call(("wrap", key, subject), |backend, name| async move {
            backend.wrap(&name, &context, &plain).await
        })
    }

    pub(crate) fn unwrap(
        &self,
        key: &KeyReference,
        subject: &str,
        context: &[u8],
        wrapped: &[u8],
    ) -> Result<Zeroizing<Vec<u8>>, ProviderError> {
        let (context, wrapped) = (context.to_vec(), wrapped.to_vec());
        self.call(("unwrap", key, subject), |backend, name| async move {
            backend.unwrap(&name, &context, &wrapped).await
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refuse(health: &mut Health, key: Option<&str>) {
        let failure = Cause::Refused.because("denied");
        health.note(KeyProvider::AwsKms, key, Some(&failure));
    }

    #[test]
    fn refusals_end_when_credentials_are_renewed() {
        let mut health = Health::default();
        for key in [Some("root"), None, Some("root")] {
            refuse(&mut health, key);
        }
        assert!(health.down.is_some());
        health.note(KeyProvider::AwsKms, None, None);
        assert_eq!(health.trouble(|_| true), None);
    }

    #[test]
    fn refusal_of_another_key_does_not_affect_the_ca() {
        let mut health = Health {
            required: vec![("root".to_owned(), false)],
            ..Health::default()
        };
        refuse(&mut health, Some("secrets"));
        assert!(health.has_required() && health.trouble(|_| true).is_some());
        refuse(&mut health, Some("root"));
        assert!(!health.has_required());
    }
}
