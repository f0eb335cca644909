//! Exchanges the token of a pod at STS for the short-lived credentials of its role, and renews them.

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use caxton_config::AwsRole;
use caxton_egress::{Client, Destination};
use caxton_environment::{outbound::read_token, short_lived::ShortLived};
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

pub(crate) struct Role {
    settings: AwsRole,
    url: String,
    held: ShortLived<Credentials>,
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
            held: ShortLived::default(),
        }
    }

    pub(crate) async fn credentials(
        &self,
        client: &Client,
        now: SystemTime,
    ) -> Result<Arc<Credentials>, AwsError> {
        let assumed = async { within(TIMEOUT, self.assume(client)).await };
        self.held.get(now, assumed).await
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
