//! The values of secrets in AWS Secrets Manager, as this node last read them.
//!
//! Each node asks for the current version of each secret in the background, so a call waits for AWS only if the node has no value
//! yet. An outage leaves the last value in use; an answer that the secret is gone or forbidden removes it.
//!
//! SECURITY: the node's credentials can read the secrets of all tenants. So the owner of a secret in AWS names the tenant that may
//! use it, in a tag.

use std::{
    collections::HashMap,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use caxton_access::state::{Access, AwsSource};
use caxton_aws::{AwsError, SecretsManager};
use caxton_capabilities::Address;
use futures_util::{StreamExt as _, stream};
use serde_json::Value;
use tokio::time::Instant;
use zeroize::Zeroizing;

use super::values::ValueError;

const TENANT_TAG: &str = "caxton-tenant";
/// Codes by which AWS revokes a secret. Others, such as for expired credentials, are outages.
const REVOKING: [&str; 4] = [
    "AccessDeniedException",
    "DecryptionFailure",
    "InvalidRequestException",
    "ResourceNotFoundException",
];
/// How long calls fail without asking again, while there is no value.
const FAILURE_KEPT: Duration = Duration::from_secs(1);
const REQUESTS_AT_ONCE: usize = 8;

#[derive(Clone)]
struct Version {
    /// The ARN of the secret, and the id of the version.
    id: (String, String),
    value: Zeroizing<Vec<u8>>,
}

struct Reading {
    version: Option<Version>,
    /// Why the last request failed.
    failure: Option<ValueError>,
    begun: Instant,
    ended: Instant,
}

type Key = (Address, AwsSource);

pub(super) struct AwsSecrets {
    service: SecretsManager,
    pub(super) refresh: Duration,
    readings: Mutex<HashMap<Key, Reading>>,
}

impl From<AwsError> for ValueError {
    fn from(error: AwsError) -> Self {
        match error.code() {
            Some(code) if REVOKING.contains(&code) => Self::Aws(error.to_string()),
            _ => Self::AwsUnavailable(error.to_string()),
        }
    }
}

/// The field of a JSON object. Errors quote nothing of it.
fn field_of(json: &[u8], field: &str) -> Result<Zeroizing<Vec<u8>>, ValueError> {
    let mut object: Value = serde_json::from_slice(json).unwrap_or_default();
    match object.get_mut(field).map(Value::take) {
        Some(Value::String(text)) => Ok(text.into_bytes().into()),
        Some(Value::Number(number)) => Ok(number.to_string().into_bytes().into()),
        _ => Err(ValueError::Aws(format!(
            "the secret is not a JSON object with a text in the field `{field}`"
        ))),
    }
}

impl AwsSecrets {
    pub(super) fn new(service: SecretsManager, refresh: Duration) -> Self {
        Self {
            service,
            refresh,
            readings: Mutex::default(),
        }
    }

    fn readings(&self) -> MutexGuard<'_, HashMap<Key, Reading>> {
        self.readings.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn current(
        &self,
        (name, source): &Key,
        known: Option<Version>,
    ) -> Result<Version, ValueError> {
        let found = self.service.describe(&source.id).await?;
        let tenant = name.tenant.as_str();
        if found
            .tags
            .get(TENANT_TAG)
            .is_none_or(|tagged| tagged != tenant)
        {
            return Err(ValueError::Aws(format!(
                "the secret lacks the tag `{TENANT_TAG}` with the value `{tenant}`"
            )));
        }
        let no_version =
            || ValueError::Aws("the secret has no current version, or is being deleted".to_owned());
        let id = (found.arn, found.version.ok_or_else(no_version)?);
        if let Some(known) = known.filter(|known| known.id == id) {
            return Ok(known);
        }
        let whole = self.service.value(&id.0, &id.1).await?;
        let value = match &source.field {
            Some(field) => field_of(&whole, field)?,
            None => whole,
        };
        tracing::info!(secret = %name, version = id.1, "read a version of a secret from AWS Secrets Manager");
        Ok(Version { id, value })
    }

    async fn read(&self, key: Key) {
        let known = self
            .readings()
            .get(&key)
            .and_then(|reading| reading.version.clone());
        let begun = Instant::now();
        let result = self.current(&key, known).await;
        let mut readings = self.readings();
        let before = readings.get(&key);
        // SECURITY: a slow answer must not undo a later one that revokes the secret.
        if before.is_some_and(|before| before.begun > begun) {
            return;
        }
        let (version, failure) = match result {
            Ok(version) => (Some(version), None),
            Err(outage @ ValueError::AwsUnavailable(_)) => (
                before.and_then(|before| before.version.clone()),
                Some(outage),
            ),
            Err(refusal) => (None, Some(refusal)),
        };
        if let Some(error) = failure
            .as_ref()
            .filter(|_| before.is_none_or(|before| before.failure != failure))
        {
            tracing::warn!(secret = %key.0, %error, "cannot read a secret");
        }
        let ended = Instant::now();
        readings.insert(
            key,
            Reading {
                version,
                failure,
                begun,
                ended,
            },
        );
    }

    /// Reads a secret now.
    pub(super) async fn check(&self, name: &Address, source: &AwsSource) -> Result<(), ValueError> {
        self.read((name.clone(), source.clone())).await;
        self.failure(name, source)
            .map_or(Ok(()), |(failure, _)| Err(failure))
    }

    pub(super) async fn value(
        &self,
        name: &Address,
        source: &AwsSource,
    ) -> Result<Zeroizing<Vec<u8>>, ValueError> {
        let key = (name.clone(), source.clone());
        let is_usable =
            |reading: &Reading| reading.version.is_some() || reading.ended.elapsed() < FAILURE_KEPT;
        if !self.readings().get(&key).is_some_and(is_usable) {
            self.read(key.clone()).await;
        }
        match self.readings().get(&key) {
            Some(Reading {
                version: Some(version),
                ..
            }) => Ok(version.value.clone()),
            Some(Reading {
                failure: Some(failure),
                ..
            }) => Err(failure.clone()),
            _ => Err(ValueError::Aws(
                "the secret was changed meanwhile".to_owned(),
            )),
        }
    }

    /// Why the last request for a secret failed, and whether an earlier value is still in use.
    pub(super) fn failure(&self, name: &Address, source: &AwsSource) -> Option<(ValueError, bool)> {
        let readings = self.readings();
        let reading = readings.get(&(name.clone(), source.clone()))?;
        Some((reading.failure.clone()?, reading.version.is_some()))
    }

    /// Forgets the values of secrets that were deleted or changed.
    pub(super) fn retain(&self, access: &Access) {
        self.readings().retain(|(name, source), _| {
            access
                .secrets
                .get(name)
                .is_some_and(|row| row.aws.as_ref() == Some(source))
        });
    }

    /// Asks for the current version of each secret.
    pub(super) async fn read_all(&self, access: &Access) {
        let keys = access.secrets.iter();
        let keys: Vec<Key> = keys
            .filter_map(|(name, row)| Some((name.clone(), row.aws.clone()?)))
            .collect();
        stream::iter(keys)
            .for_each_concurrent(REQUESTS_AT_ONCE, |key| self.read(key))
            .await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn field_is_a_text_or_a_number_and_errors_quote_no_value() {
        let json = br#"{"password": "a\"b;c", "port": 5432, "more": {"hidden": 1}}"#;
        assert_eq!(*field_of(json, "password").unwrap(), b"a\"b;c");
        assert_eq!(*field_of(json, "port").unwrap(), b"5432");
        for (json, field) in [(&json[..], "more"), (json, "user"), (b"hidden", "port")] {
            assert!(
                !field_of(json, field)
                    .unwrap_err()
                    .to_string()
                    .contains("hidden")
            );
        }
    }
}
