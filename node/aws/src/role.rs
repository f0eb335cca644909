//! Exchanges the token of a pod at STS for the short-lived credentials of its role, and renews them.

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, SystemTime},
};

use caxton_config::AwsRole;
use caxton_egress::{Client, Destination};
use caxton_environment::outbound::read_token;
use http::{HeaderMap, HeaderValue, Method, header};
use jiff::Timestamp;
use url::form_urlencoded::Serializer;
use zeroize::Zeroizing;

use crate::{
    service::{AwsError, within},
    signature::Credentials,
    xml::element,
};

const ACTION: &str = "AssumeRoleWithWebIdentity";
/// Shorter than the deadline of any request that needs the credentials.
const TIMEOUT: Duration = Duration::from_secs(5);
const ANSWER_BYTES_MAX: usize = 64 << 10;
/// After a failed renewal, while the credentials are still valid.
const PAUSE: Duration = Duration::from_secs(30);

struct Held {
    credentials: Arc<Credentials>,
    renewal: SystemTime,
    end: SystemTime,
}

pub(crate) struct Role {
    settings: AwsRole,
    url: String,
    held: Mutex<Option<Held>>,
}

impl std::fmt::Debug for Role {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.settings.fmt(f)
    }
}

impl Role {
    /// `host` is the public one of STS in the region.
    pub(crate) fn new(settings: &AwsRole, host: &str) -> Self {
        let url = settings.sts_endpoint.clone();
        Self {
            settings: settings.clone(),
            url: url.unwrap_or_else(|| format!("https://{host}/")),
            held: Mutex::default(),
        }
    }

    fn held(&self) -> MutexGuard<'_, Option<Held>> {
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Renews them after half of their time, so that they outlast an outage of STS.
    pub(crate) async fn credentials(
        &self,
        client: &Client,
        now: SystemTime,
    ) -> Result<Arc<Credentials>, AwsError> {
        let mut valid = None;
        if let Some(held) = self.held().as_mut().filter(|held| now < held.end) {
            if now < held.renewal {
                return Ok(Arc::clone(&held.credentials));
            }
            // Other requests use them meanwhile.
            held.renewal = now + PAUSE;
            valid = Some(Arc::clone(&held.credentials));
        }
        match within(TIMEOUT, self.assume(client)).await {
            Ok((credentials, end)) => {
                let credentials = Arc::new(credentials);
                *self.held() = Some(Held {
                    credentials: Arc::clone(&credentials),
                    renewal: now + end.duration_since(now).unwrap_or_default() / 2,
                    end,
                });
                Ok(credentials)
            }
            Err(error) => valid.ok_or(error),
        }
    }

    /// The request needs no signature.
    async fn assume(&self, client: &Client) -> Result<(Credentials, SystemTime), AwsError> {
        let token = read_token(&self.settings.token_file);
        let token = token
            .map_err(|why| AwsError::Settings(format!("AWS_WEB_IDENTITY_TOKEN_FILE: {why}")))?;
        let form = Serializer::new(String::new())
            .extend_pairs([
                ("Action", ACTION),
                ("Version", "2011-06-15"),
                ("RoleArn", &self.settings.arn),
                ("RoleSessionName", "caxton"),
                ("WebIdentityToken", token.expose()),
            ])
            .finish();
        let to =
            Destination::parse(&self.url).map_err(|failure| AwsError::Settings(failure.reason))?;
        let kind = HeaderValue::from_static("application/x-www-form-urlencoded");
        let headers = HeaderMap::from_iter([(header::CONTENT_TYPE, kind)]);
        let response = client
            .request(
                Method::POST,
                &to,
                headers,
                form.into_bytes(),
                ANSWER_BYTES_MAX,
            )
            .await?;
        let body = Zeroizing::new(response.body.collect().await?);
        let field = |name| element(str::from_utf8(&body).ok()?, name);
        if !response.status.is_success() {
            let [code, message] = ["Code", "Message"].map(|name| field(name).unwrap_or_default());
            return Err(AwsError::of(
                ACTION,
                response.status,
                &code,
                &message.replace(token.expose(), ""),
            ));
        }
        let granted = || {
            let credentials = Credentials::temporary(
                field("AccessKeyId")?,
                field("SecretAccessKey")?,
                field("SessionToken")?,
            );
            Some((
                credentials,
                field("Expiration")?
                    .parse::<Timestamp>()
                    .ok()?
                    .try_into()
                    .ok()?,
            ))
        };
        granted().ok_or_else(|| {
            AwsError::Unavailable(format!("the answer to {ACTION} is not that of STS"))
        })
    }
}
