//! Authenticates operators by JSON Web Tokens of the configured issuer. The operator is the one that the claims are
//! mapped to (`identities`), or the one named by `sub`. The key set comes from a file, which is read again when it
//! changes, or is fetched (`jwks`).
//!
//! A token authenticates an operator and authorizes nothing; whether the operator exists is checked elsewhere. A file
//! without a valid key set leaves the previous keys in use, because tools may write it in pieces. A missing file, or
//! one that others can write, removes the keys. A fetched key set is valid for a day if no later one can be fetched.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::{self, Read as _},
    os::unix::fs::MetadataExt as _,
    path::Path,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use bytes::Bytes;
use caxton_capabilities::{Name, ParseNameError};
use caxton_config::{Jwt, JwtKeys, identities::Identities};
use caxton_files::text::{self, TextError};
use caxton_jwt::{Claims, Issuer, KEY_SET_BYTES_MAX, KeySet, KeySetError, Refused, verify};
use sha2::{Digest as _, Sha256};
use tokio::sync::Notify;

use super::jwks::FetchError;

/// How long a fetched key set is valid without a newer one.
const FETCHED_MAX_MS: u64 = 24 * 60 * 60 * 1_000;
/// The file is checked at most this often.
const CHECK_INTERVAL_NS: u64 = 1_000_000_000;

/// The identity that a token proves.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Login {
    pub operator: Name,
    /// The operator's groups at the issuer.
    pub groups: BTreeSet<Arc<str>>,
    /// Unix milliseconds from which on credentials based on the token are invalid.
    pub until_ms: u64,
    /// SHA-256 of the token's id (`jti`), or of the token if it has none.
    pub digest: [u8; 32],
}

/// The token does not authenticate an operator. The text is for the log.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum LoginError {
    #[error("this node has no keys of the token's issuer")]
    NoKeys,
    #[error("the issuer's keys were last fetched more than a day ago")]
    OldKeys,
    #[error(transparent)]
    Refused(#[from] Refused),
    #[error(
        "the token's `sub` is not the name of an operator: give one its identity (`caxton operator set --identity`)"
    )]
    Subject(#[source] ParseNameError),
    #[error("no operator has the identity in the token's claims")]
    Unmapped,
}

/// The file has no usable key set.
#[derive(Debug, thiserror::Error)]
enum KeyFileError {
    #[error("the file cannot be read")]
    File(#[from] io::Error),
    #[error("not a regular file")]
    NoFile,
    #[error("the file is writable by other users: chmod go-w")]
    Exposed,
    /// The previous key set stays in use.
    #[error("the file is not text")]
    Text(#[from] TextError),
    /// The previous key set stays in use.
    #[error("not a valid key set")]
    Set(#[from] KeySetError),
}

/// Identifies a version of the file: modification time, length and inode.
type Stamp = (i64, i64, u64, u64);

#[derive(Debug, Default)]
struct CachedKeys {
    keys: Option<Arc<KeySet>>,
    stamp: Option<Stamp>,
    /// When the key set was last fetched, in Unix milliseconds.
    fetched_ms: Option<u64>,
    checked_ns: Option<u64>,
    /// The last problem that was logged, so that each is logged once.
    problem: Option<String>,
}

impl CachedKeys {
    /// Whether the key set was fetched too long ago. Keys from a file do not expire.
    fn is_old(&self, now_ms: u64) -> bool {
        let fetched = self.fetched_ms;
        fetched.is_some_and(|at| now_ms.saturating_sub(at) > FETCHED_MAX_MS)
    }
}

/// Whether there are keys of the issuer, and how long they are valid.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum KeysHeld {
    /// There are no keys: tokens are refused.
    Missing,
    /// They come from a file and do not expire.
    Lasting,
    /// They were fetched and expire unless a newer set is fetched.
    Until { until: SystemTime, life: Duration },
}

/// Verifies the tokens of one issuer.
#[derive(Debug)]
pub struct Logins {
    issuer: Issuer,
    keys: JwtKeys,
    operators: Identities,
    cache: Mutex<CachedKeys>,
    /// Notified when a token names an unknown key.
    wanted: Notify,
}

impl Logins {
    /// Reads the key set if it comes from a file. Tokens are refused until there is one.
    pub fn open(jwt: Jwt) -> Self {
        let logins = Self {
            issuer: jwt.issuer,
            keys: jwt.keys,
            operators: jwt.operators,
            cache: Mutex::default(),
            wanted: Notify::new(),
        };
        logins.look();
        logins
    }

    /// The name of the issuer, and where its keys come from.
    pub(crate) fn source(&self) -> (&str, &JwtKeys) {
        (self.issuer.name(), &self.keys)
    }

    /// Whether there are keys to verify tokens with, and until when they are valid.
    pub fn keys_held(&self) -> KeysHeld {
        let cache = self.cache.lock().unwrap_or_else(PoisonError::into_inner);
        match (&cache.keys, cache.fetched_ms) {
            (None, _) => KeysHeld::Missing,
            (Some(_), None) => KeysHeld::Lasting,
            (Some(_), Some(at)) => KeysHeld::Until {
                until: UNIX_EPOCH + Duration::from_millis(at.saturating_add(FETCHED_MAX_MS)),
                life: Duration::from_millis(FETCHED_MAX_MS),
            },
        }
    }

    /// Waits until a token names an unknown key.
    pub(crate) async fn wanted(&self) {
        self.wanted.notified().await;
    }

    /// Stores a fetched key set; after an error the previous one is kept. Returns whether there is a new one.
    pub(crate) fn fetched(&self, fetched: Result<Bytes, FetchError>, now_ms: u64) -> bool {
        let fetched = fetched.map_err(|error| error.to_string());
        let parsed = fetched.and_then(|bytes| {
            let parsed = KeySet::parse(&bytes);
            parsed.map_err(|error| format!("{}: {error}", KeyFileError::Set(error)))
        });
        let mut cache = self.cache.lock().unwrap_or_else(PoisonError::into_inner);
        let problem = match parsed {
            Ok(keys) => {
                (cache.keys, cache.fetched_ms) = (Some(self.log_loaded(keys)), Some(now_ms));
                None
            }
            Err(error) if cache.is_old(now_ms) => Some(format!(
                "{error}; all tokens are refused, because the last keys are too old"
            )),
            Err(error) => Some(error),
        };
        self.report_problem(&mut cache, problem);
        cache.problem.is_none()
    }

    /// Whether the file should be checked now. True for one caller per second.
    pub fn is_due(&self, now_ns: u64) -> bool {
        if matches!(self.keys, JwtKeys::Url { .. }) {
            return false;
        }
        let mut cache = self.cache.lock().unwrap_or_else(PoisonError::into_inner);
        let checked = cache.checked_ns;
        let is_due = checked.is_none_or(|at| now_ns >= at.saturating_add(CHECK_INTERVAL_NS));
        if is_due {
            cache.checked_ns = Some(now_ns);
        }
        is_due
    }

    /// Checks the file, and reads it if it has changed. Blocks on the disk.
    pub fn look(&self) {
        let JwtKeys::File(file) = &self.keys else {
            return;
        };
        let before = (self.cache.lock().unwrap_or_else(PoisonError::into_inner)).stamp;
        let found = stamp(file).and_then(|now| {
            if Some(now) == before {
                Ok((now, None))
            } else {
                Ok((now, Some(read(file)?)))
            }
        });
        let mut cache = self.cache.lock().unwrap_or_else(PoisonError::into_inner);
        let problem = match found {
            Ok((_, None)) => return,
            Ok((now, Some(bytes))) => {
                cache.stamp = Some(now);
                let text = text::decode(&bytes).map_err(KeyFileError::Text);
                let parsed =
                    text.and_then(|text| KeySet::parse(text.as_bytes()).map_err(KeyFileError::Set));
                parsed
                    .map(|keys| cache.keys = Some(self.log_loaded(keys)))
                    .err()
            }
            // SECURITY: removing the file removes its keys.
            Err(error) => {
                (cache.keys, cache.stamp) = (None, None);
                Some(error)
            }
        };
        let problem = problem.map(|error| match &error {
            KeyFileError::File(inner) => format!("{error}: {inner}"),
            KeyFileError::Text(inner) => format!("{error}: {inner}"),
            KeyFileError::Set(inner) => format!("{error}: {inner}"),
            KeyFileError::NoFile | KeyFileError::Exposed => error.to_string(),
        });
        self.report_problem(&mut cache, problem);
    }

    /// Logs a problem once.
    fn report_problem(&self, cache: &mut CachedKeys, problem: Option<String>) {
        if let Some(error) = problem.as_ref().filter(|_| problem != cache.problem) {
            let from = &self.keys;
            tracing::error!(%from, error, "the keys of the JSON Web Token issuer cannot be loaded");
        }
        cache.problem = problem;
    }

    fn log_loaded(&self, keys: KeySet) -> Arc<KeySet> {
        let from = &self.keys;
        for left_out in keys.left_out() {
            let (place, why) = (left_out.place, left_out.why);
            tracing::warn!(%from, place, ?why, "a key of the JSON Web Token issuer is not usable and is ignored");
        }
        let usable = keys.len();
        tracing::info!(%from, keys = usable, "the keys of the JSON Web Token issuer were loaded");
        Arc::new(keys)
    }

    /// The operator that the configuration, or else the identities of the cluster's operators, map the claims to;
    /// without any mapping, the one whose name is `sub`.
    fn operator(&self, claims: &Claims, cluster: &Identities) -> Result<Name, LoginError> {
        let mapped = self.operators.operator(claims);
        if let Some(operator) = mapped.or_else(|| cluster.operator(claims)) {
            return Ok(operator.clone());
        }
        if !self.operators.is_empty() {
            return Err(LoginError::Unmapped);
        }
        let name = claims.subject.parse().map_err(LoginError::Subject)?;
        // SECURITY: a subject who can choose its name at the issuer must not become an operator that has an identity.
        if cluster.has(&name) {
            Err(LoginError::Unmapped)
        } else {
            Ok(name)
        }
    }

    /// The claims of a token that is valid at `now_ms`, in Unix milliseconds.
    ///
    /// # Errors
    /// The token is not valid, or there are no keys.
    pub fn claims(&self, token: &str, now_ms: u64) -> Result<Claims, LoginError> {
        let keys = {
            let cache = self.cache.lock().unwrap_or_else(PoisonError::into_inner);
            // SECURITY: an issuer that cannot be reached cannot revoke a key.
            if cache.is_old(now_ms) {
                return Err(LoginError::OldKeys);
            }
            cache.keys.clone().ok_or(LoginError::NoKeys)?
        };
        let issuers = [(self.issuer.clone(), keys)];
        let claims = verify(token, &issuers, now_ms / 1_000).inspect_err(|refused| {
            if *refused == Refused::NoKey {
                self.wanted.notify_one();
            }
        })?;
        Ok(claims)
    }

    /// The operator that `token` authenticates at `now_ms`, in Unix milliseconds. `cluster` has the identities of the
    /// cluster's operators.
    ///
    /// # Errors
    /// The token is not valid, or maps to no operator.
    pub fn identify(
        &self,
        token: &str,
        cluster: &Identities,
        now_ms: u64,
    ) -> Result<Login, LoginError> {
        let claims = self.claims(token, now_ms)?;
        let named = claims.id.as_deref().unwrap_or(token);
        let operator = self.operator(&claims, cluster)?;
        Ok(Login {
            operator,
            groups: claims
                .groups
                .iter()
                .map(|group| group.as_str().into())
                .collect(),
            until_ms: claims.expires.saturating_mul(1_000),
            digest: Sha256::digest(named.as_bytes()).into(),
        })
    }
}

fn stamp(path: &Path) -> Result<Stamp, KeyFileError> {
    let file = fs::metadata(path)?;
    if !file.is_file() {
        return Err(KeyFileError::NoFile);
    }
    // SECURITY: whoever can write the file can authenticate as anybody.
    if file.mode() & 0o022 != 0 {
        return Err(KeyFileError::Exposed);
    }
    Ok((file.mtime(), file.mtime_nsec(), file.len(), file.ino()))
}

/// Reads the file, up to one byte more than a key set may have.
fn read(path: &Path) -> Result<Vec<u8>, KeyFileError> {
    let most = u64::try_from(KEY_SET_BYTES_MAX).unwrap_or(u64::MAX);
    let mut bytes = Vec::new();
    File::open(path)?
        .take(most.saturating_add(1))
        .read_to_end(&mut bytes)?;
    Ok(bytes)
}

#[cfg(test)]
mod tests;
