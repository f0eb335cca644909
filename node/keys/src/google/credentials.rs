//! The token for Google Cloud, from a file with the key of a service account, with an external account, or with an access token.

use std::{
    path::{Path, PathBuf},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use aws_lc_rs::{
    rand::SystemRandom,
    signature::{RSA_PKCS1_SHA256, RsaKeyPair},
};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use caxton_capabilities::Digest;
use caxton_config::Secret;
use caxton_egress::Client;
use caxton_environment::{
    Environment,
    outbound::{read_secret, read_token},
    short_lived::ShortLived,
};
use caxton_pki::pem;
use http::{Method, StatusCode};
use serde_json::{Value, json};
use tokio::time::timeout;
use url::{Host, Url, form_urlencoded::Serializer};

use super::SERVICE;
use crate::{
    backend::{Cause, Failure},
    https::{destination, exchange, text},
};

const SCOPE: &str = "https://www.googleapis.com/auth/cloud-platform";
/// Shorter than the deadline of a call, which can then still use the token that was to be renewed.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(3);
/// Of a token that the node signs or requests: the longest that Google allows by default.
const LIFETIME: Duration = Duration::from_secs(3_600);

pub(super) struct Credentials {
    file: PathBuf,
    /// With the digest of the file for which it was issued.
    exchanged: ShortLived<(Digest, Secret)>,
}

fn unusable(why: impl std::fmt::Display) -> Failure {
    Cause::Refused.because(format!("`keys.google_kms.credentials_file`: {why}"))
}

fn field<'a>(account: &'a Value, name: &str) -> Result<&'a str, Failure> {
    text(account, name).map_err(|_missing| unusable(format!("the account lacks `{name}`")))
}

impl Credentials {
    pub(super) fn new(file: PathBuf) -> Self {
        Self {
            file,
            exchanged: ShortLived::default(),
        }
    }

    /// The file is read for each call, so that it can be replaced.
    pub(super) async fn token(&self, client: &Client) -> Result<Secret, Failure> {
        let content = read_secret(&self.file).map_err(unusable)?;
        if !content.expose().starts_with('{') {
            return Ok(content);
        }
        let account: Value = serde_json::from_str(content.expose()).map_err(|_malformed| {
            unusable("expected the JSON of a service account or of an external account, or an access token")
        })?;
        let now = Environment::new().now();
        if text(&account, "/type").ok() != Some("external_account") {
            return self_signed(&account, now);
        }
        let digest = Digest::of(content.expose().as_bytes());
        self.exchanged.forget_if(|(earlier, _)| *earlier != digest);
        let issued = async {
            let exchanged = timeout(EXCHANGE_TIMEOUT, federated(client, &account)).await;
            let late = |_| Cause::Unavailable.because("Google's STS has not answered in time");
            let (token, lifetime) = exchanged.map_err(late)??;
            Ok::<_, Failure>(((digest, token), now + lifetime))
        };
        Ok(self.exchanged.get(now, issued).await?.1.clone())
    }
}

/// A token that a service account signs for itself (AIP-4111).
fn self_signed(account: &Value, now: SystemTime) -> Result<Secret, Failure> {
    let invalid = || unusable("`private_key` is not a key of RSA");
    let der = pem::decode_section(field(account, "/private_key")?, "PRIVATE KEY")
        .map_err(|_malformed| invalid())?;
    let key = RsaKeyPair::from_pkcs8(&der).map_err(|_rejected| invalid())?;
    let now = now.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let email = field(account, "/client_email")?;
    let parts = [
        json!({ "alg": "RS256", "typ": "JWT", "kid": field(account, "/private_key_id")? }),
        json!({ "iss": email, "sub": email, "aud": SERVICE, "iat": now, "exp": now + LIFETIME.as_secs() }),
    ];
    let signed = parts
        .map(|part| URL_SAFE_NO_PAD.encode(part.to_string()))
        .join(".");
    let mut signature = vec![0; key.public_modulus_len()];
    key.sign(
        &RSA_PKCS1_SHA256,
        &SystemRandom::new(),
        signed.as_bytes(),
        &mut signature,
    )
    .map_err(|_unspecified| invalid())?;
    let signature = URL_SAFE_NO_PAD.encode(signature);
    Ok(Secret::of(format!("{signed}.{signature}")))
}

/// The token that the platform has given the node, such as that of its pod.
fn subject_token(account: &Value) -> Result<Secret, Failure> {
    let file = text(account, "/credential_source/file").map_err(|_other| {
        unusable("a node asks no metadata service and runs no program: give the external account a `credential_source` with a `file`")
    })?;
    let content = read_token(Path::new(file)).map_err(unusable)?;
    let Ok(name) = text(
        account,
        "/credential_source/format/subject_token_field_name",
    ) else {
        return Ok(content);
    };
    let document: Value = serde_json::from_str(content.expose()).unwrap_or_default();
    let token = document.get(name).and_then(Value::as_str);
    let token = token.ok_or_else(|| unusable(format!("`{file}` has no field `{name}`")))?;
    Ok(Secret::of(token.to_owned()))
}

/// Exchanges that token at STS, and the result for that of a service account if the file names one (AIP-4117). Returns its lifetime too.
async fn federated(client: &Client, account: &Value) -> Result<(Secret, Duration), Failure> {
    let subject = subject_token(account)?;
    let form = Serializer::new(String::new())
        .extend_pairs([
            (
                "grant_type",
                "urn:ietf:params:oauth:grant-type:token-exchange",
            ),
            (
                "requested_token_type",
                "urn:ietf:params:oauth:token-type:access_token",
            ),
            ("audience", field(account, "/audience")?),
            ("scope", SCOPE),
            ("subject_token_type", field(account, "/subject_token_type")?),
            ("subject_token", subject.expose()),
        ])
        .finish();
    let headers = [(
        "content-type",
        "application/x-www-form-urlencoded".to_owned(),
    )];
    let answer = post(
        client,
        field(account, "/token_url")?,
        &headers,
        form,
        &subject,
    )
    .await?;
    let token = Secret::of(text(&answer, "/access_token")?.to_owned());
    let Ok(url) = text(account, "/service_account_impersonation_url") else {
        let seconds = answer.get("expires_in").and_then(Value::as_u64);
        let lifetime = seconds.map_or(LIFETIME, Duration::from_secs);
        return Ok((token, lifetime.min(LIFETIME)));
    };
    let headers = [
        ("authorization", format!("Bearer {}", token.expose())),
        ("content-type", "application/json".to_owned()),
    ];
    let request = json!({ "scope": [SCOPE], "lifetime": format!("{}s", LIFETIME.as_secs()) });
    let answer = post(client, url, &headers, request.to_string(), &token).await?;
    Ok((
        Secret::of(text(&answer, "/accessToken")?.to_owned()),
        LIFETIME,
    ))
}

/// Sends a request that contains the token `sent`, which therefore needs TLS or loopback, and is removed from an error.
async fn post(
    client: &Client,
    url: &str,
    headers: &[(&'static str, String)],
    body: String,
    sent: &Secret,
) -> Result<Value, Failure> {
    let is_private = Url::parse(url).is_ok_and(|url| {
        url.scheme() == "https" || matches!(url.host(), Some(Host::Ipv4(ip)) if ip.is_loopback())
    });
    if !is_private {
        return Err(unusable(
            "the URLs of an external account must begin with `https://`",
        ));
    }
    let to = destination(url)?;
    let (status, answer) = exchange(client, Method::POST, &to, headers, body.into_bytes()).await?;
    let cause = match status {
        StatusCode::OK => return Ok(answer),
        _ if status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS => {
            Cause::Unavailable
        }
        _ => Cause::Refused,
    };
    // STS has the errors of OAuth, and the service for impersonation those of Google's APIs.
    let reason = text(&answer, "/error_description").or_else(|_| text(&answer, "/error/message"));
    Err(cause.because(format!(
        "`{url}` answers {}: {}",
        status.as_u16(),
        reason.unwrap_or_default().replace(sent.expose(), "")
    )))
}
