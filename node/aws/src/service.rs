//! One request to a service of AWS, and its error.

use std::{sync::Arc, time::Duration};

use caxton_config::{AwsSettings, Config};
use caxton_egress::{CallFailure, Client, Destination, Network, Response};
use caxton_environment::{
    Environment,
    outbound::{network_settings, read_secret},
};
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};
use serde_json::Value;
use tokio::time::timeout;
use tokio_util::{
    sync::{CancellationToken, DropGuard},
    task::TaskTracker,
};
use zeroize::Zeroizing;

use crate::{
    role::Role,
    signature::{Credentials, Scope},
};

/// The largest answer in JSON is a secret of 64 KiB, of which each byte may be escaped.
const JSON_BYTES_MAX: usize = 512 << 10;
/// Characters of a server's message that an error quotes.
const MESSAGE_CHARS_MAX: usize = 300;

/// A request has failed. The texts are one line, without secrets.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AwsError {
    /// The settings cannot be used. Nothing was sent.
    #[error("{0}")]
    Settings(String),
    /// The service does not answer, or not now.
    #[error("{0}")]
    Unavailable(String),
    /// The service has refused the request with this code.
    #[error("{reason}")]
    Refused { code: String, reason: String },
}

impl AwsError {
    pub(crate) fn of(action: &str, status: StatusCode, code: &str, message: &str) -> Self {
        // SECURITY: this message quotes the signed request, with its session token.
        let message = message.split("The Canonical String").next();
        let text = format!("{code}: {}", message.unwrap_or_default());
        let text = text.chars().take(MESSAGE_CHARS_MAX);
        let text: String = text
            .map(|one| if one.is_control() { ' ' } else { one })
            .collect();
        let reason = format!("{action} failed with {} {text}", status.as_u16());
        let reason = reason.trim_end_matches([':', ' ']).to_owned();
        if status.is_server_error()
            || status == StatusCode::TOO_MANY_REQUESTS
            || [
                "ThrottlingException",
                "RequestTimeout",
                "InternalError",
                "SlowDown",
            ]
            .contains(&code)
        {
            return Self::Unavailable(reason);
        }
        Self::Refused {
            code: code.to_owned(),
            reason,
        }
    }

    fn of_json(action: &str, status: StatusCode, answer: &Value) -> Self {
        let text = |field| answer.get(field).and_then(Value::as_str);
        let code = text("__type").and_then(|kind| kind.rsplit('#').next());
        let message = text("message").or_else(|| text("Message"));
        Self::of(
            action,
            status,
            code.unwrap_or_default(),
            message.unwrap_or_default(),
        )
    }

    /// The service's code, if it has refused the request.
    #[must_use]
    pub fn code(&self) -> Option<&str> {
        match self {
            Self::Refused { code, .. } => Some(code),
            Self::Settings(_) | Self::Unavailable(_) => None,
        }
    }
}

impl From<CallFailure> for AwsError {
    fn from(failure: CallFailure) -> Self {
        Self::Unavailable(failure.reason)
    }
}

/// Bounds the time of a request.
pub async fn within<T>(
    limit: Duration,
    request: impl Future<Output = Result<T, AwsError>>,
) -> Result<T, AwsError> {
    let late = |_elapsed| {
        Err(AwsError::Unavailable(format!(
            "no answer within {} s",
            limit.as_secs()
        )))
    };
    timeout(limit, request).await.unwrap_or_else(late)
}

fn host(service: &str, region: &str) -> String {
    let country = if region.starts_with("cn-") { ".cn" } else { "" };
    format!("{service}.{region}.amazonaws.com{country}")
}

/// A service in a region, with connections of its own.
#[derive(Debug)]
pub struct Service {
    client: Client,
    name: &'static str,
    pub(crate) settings: AwsSettings,
    role: Option<Role>,
    _connections: DropGuard,
}

impl Service {
    /// The service with this name in signatures, through the proxy and CAs of `egress`. Nothing is sent.
    pub fn open(
        config: &Config,
        name: &'static str,
        settings: &AwsSettings,
    ) -> Result<Self, AwsError> {
        let (network, stop) = (
            network_settings(config).map_err(AwsError::Settings)?,
            CancellationToken::new(),
        );
        Ok(Self {
            client: Client::new(Network::new(
                network.for_operator(),
                TaskTracker::new(),
                stop.clone(),
            )),
            name,
            settings: settings.clone(),
            role: (settings.role.as_ref())
                .map(|role| Role::new(role, &host("sts", &settings.region))),
            _connections: stop.drop_guard(),
        })
    }

    /// The public host of the service in its region.
    pub(crate) fn host(&self) -> String {
        host(self.name, &self.settings.region)
    }

    /// The file is read for each request, so that another program can renew it.
    async fn credentials(&self) -> Result<Arc<Credentials>, AwsError> {
        if let Some(role) = &self.role {
            return role
                .credentials(&self.client, Environment::new().now())
                .await;
        }
        let file = self.settings.credentials_file.as_deref();
        let text = file.map_or_else(|| Err("not set".to_owned()), read_secret);
        let credentials = text.and_then(|text| Credentials::parse(text.expose()));
        credentials.map(Arc::new).map_err(|why| {
            AwsError::Settings(format!("`{}`: {why}", self.settings.credentials_key))
        })
    }

    /// Signs and sends a request, without a deadline. Returns the head of any response.
    pub(crate) async fn send(
        &self,
        (method, url): (Method, &str),
        mut headers: Vec<(&'static str, String)>,
        body: Vec<u8>,
        bytes_max: usize,
    ) -> Result<Response, AwsError> {
        let credentials = self.credentials().await?;
        let to = Destination::parse(url).map_err(|failure| AwsError::Settings(failure.reason))?;
        let scope = Scope {
            region: &self.settings.region,
            service: self.name,
            at: Environment::new().now(),
        };
        credentials.sign(&scope, &method, to.url(), &mut headers, &body);
        let mut all = HeaderMap::new();
        for (name, value) in headers {
            let mut value = HeaderValue::from_str(&value).map_err(|_letters| {
                AwsError::Settings(
                    "the credentials contain characters that a header cannot have".to_owned(),
                )
            })?;
            value.set_sensitive(true);
            all.insert(HeaderName::from_static(name), value);
        }
        Ok(self
            .client
            .request(method, &to, all, body, bytes_max)
            .await?)
    }

    /// Calls `action` of a service with the protocol JSON 1.1, without a deadline.
    pub async fn call(
        &self,
        target: &str,
        action: &str,
        request: &Value,
    ) -> Result<Value, AwsError> {
        let url = self.settings.endpoint.clone();
        let url = url.unwrap_or_else(|| format!("https://{}/", self.host()));
        let headers = vec![
            ("content-type", "application/x-amz-json-1.1".to_owned()),
            ("x-amz-target", format!("{target}.{action}")),
        ];
        let body = request.to_string().into_bytes();
        let response = self
            .send((Method::POST, &url), headers, body, JSON_BYTES_MAX)
            .await?;
        let body = Zeroizing::new(response.body.collect().await?);
        let answer = serde_json::from_slice(&body).unwrap_or_default();
        match response.status {
            StatusCode::OK => Ok(answer),
            status => Err(AwsError::of_json(action, status, &answer)),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn errors_are_classified_and_quote_no_request() {
        let of = |status, kind: &str, message: &str| {
            let answer = json!({ "__type": kind, "message": message });
            AwsError::of_json("Sign", StatusCode::from_u16(status).unwrap(), &answer)
        };
        assert_eq!(of(400, "ThrottlingException", "").code(), None);
        assert_eq!(of(500, "KMSInternalException", "").code(), None);
        assert_eq!(
            of(400, "a.b#DisabledException", "").code(),
            Some("DisabledException")
        );
        let message =
            "No match.\n\nThe Canonical String for this request: x-amz-security-token:SECRET";
        assert_eq!(
            of(400, "InvalidSignatureException", message).to_string(),
            "Sign failed with 400 InvalidSignatureException: No match."
        );
    }
}
