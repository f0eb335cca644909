//! Reads secrets of AWS Secrets Manager.

use std::{collections::BTreeMap, time::Duration};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use caxton_config::{AwsSettings, Config};
use serde_json::{Value, json};
use zeroize::Zeroizing;

use crate::service::{AwsError, Service, within};

/// A reaction can wait for two requests.
const TIMEOUT: Duration = Duration::from_secs(5);

/// A secret without its value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SecretDescription {
    pub arn: String,
    pub tags: BTreeMap<String, String>,
    /// The id of the version `AWSCURRENT`. `None` if the secret has no such version, or is marked for deletion.
    pub version: Option<String>,
}

impl SecretDescription {
    fn of(answer: &Value) -> Option<Self> {
        let text = |value: &Value, field| Some(value.get(field)?.as_str()?.to_owned());
        let tags = answer
            .get("Tags")
            .and_then(Value::as_array)
            .into_iter()
            .flatten();
        let stages = answer.get("VersionIdsToStages").and_then(Value::as_object);
        let current = stages.into_iter().flatten().find(|(_, stages)| {
            stages
                .as_array()
                .is_some_and(|all| all.iter().any(|stage| stage == "AWSCURRENT"))
        });
        let is_deleted = answer
            .get("DeletedDate")
            .is_some_and(|date| !date.is_null());
        Some(Self {
            arn: text(answer, "ARN")?,
            tags: tags
                .filter_map(|tag| text(tag, "Key").zip(text(tag, "Value")))
                .collect(),
            version: current.filter(|_| !is_deleted).map(|(id, _)| id.clone()),
        })
    }
}

#[derive(Debug)]
pub struct SecretsManager(Service);

fn malformed(action: &str) -> AwsError {
    AwsError::Unavailable(format!(
        "the answer to {action} is not that of Secrets Manager"
    ))
}

impl SecretsManager {
    pub fn open(config: &Config, settings: &AwsSettings) -> Result<Self, AwsError> {
        Service::open(config, "secretsmanager", settings).map(Self)
    }

    async fn call(&self, action: &str, request: Value) -> Result<Value, AwsError> {
        within(TIMEOUT, self.0.call("secretsmanager", action, &request)).await
    }

    /// Describes the secret with this name or ARN.
    pub async fn describe(&self, id: &str) -> Result<SecretDescription, AwsError> {
        let answer = self
            .call("DescribeSecret", json!({ "SecretId": id }))
            .await?;
        SecretDescription::of(&answer).ok_or_else(|| malformed("DescribeSecret"))
    }

    /// The bytes of a version, or its text without the end of the last line, which `--secret-string file://…` includes.
    pub async fn value(&self, arn: &str, version: &str) -> Result<Zeroizing<Vec<u8>>, AwsError> {
        let request = json!({ "SecretId": arn, "VersionId": version });
        let mut answer = self.call("GetSecretValue", request).await?;
        let mut take = |field| match answer.get_mut(field).map(Value::take) {
            Some(Value::String(text)) => Some(Zeroizing::new(text.into_bytes())),
            _ => None,
        };
        let (mut text, encoded) = (take("SecretString"), take("SecretBinary"));
        if let Some(text) = &mut text
            && text.pop_if(|last| *last == b'\n').is_some()
        {
            text.pop_if(|last| *last == b'\r');
        }
        let value = text.or_else(|| STANDARD.decode(&*encoded?).ok().map(Zeroizing::new));
        value.ok_or_else(|| malformed("GetSecretValue"))
    }
}
