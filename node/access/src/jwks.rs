//! Fetches the key set of an issuer of JSON Web Tokens over HTTPS, from the configured address or the one that the
//! issuer's configuration names: each request on a connection of its own, bounded in bytes and time, without
//! redirects. A token cannot influence the address.
//!
//! A background task fetches, so no request waits for it: every `auth.jwt.jwks_refresh`, and when a token names an
//! unknown key, but at most once in 30 seconds.

use std::{path::PathBuf, sync::Arc, time::Duration};

use bytes::Bytes;
use caxton_actors::ports::unix_ms;
use caxton_config::{JwksUrl, JwtKeys};
use caxton_egress::{CallFailure, Client, Destination, Network, NetworkSettings};
use caxton_environment::{
    Environment,
    outbound::{ConnectorError, certificates},
};
use caxton_jwt::KEY_SET_BYTES_MAX;
use http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use tokio::time::{sleep, timeout};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::jwt::Logins;

/// Timeout of one fetch.
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);
/// Minimum time between two fetches, and the delay after a failed one.
const FETCH_INTERVAL_MIN: Duration = Duration::from_secs(30);

/// The key set could not be fetched. The previous one stays valid until it is too old.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FetchError {
    #[error("`{path}`: {why}")]
    Ca { path: PathBuf, why: ConnectorError },
    #[error("the issuer's configuration is not usable: {0}")]
    Discovery(&'static str),
    #[error("the issuer's configuration names the issuer `{}`, and the setting must be exactly that", .0.escape_debug())]
    OtherIssuer(String),
    #[error(transparent)]
    Network(#[from] CallFailure),
    #[error("the response has status {0}, not 200")]
    Status(StatusCode),
    #[error("the request timed out")]
    Slow,
}

/// The address of a key set, and the CA that the host's certificate must lead to.
#[derive(Debug)]
struct KeySetSource<'a> {
    url: &'a JwksUrl,
    /// The issuer, if `url` is that of its configuration.
    discovers: Option<&'a str>,
    /// PEM file with the CA certificates; none: those of the system. It is read for each fetch, so it can be replaced.
    ca: Option<&'a PathBuf>,
    network: &'a NetworkSettings,
    timeout_after: Duration,
}

impl KeySetSource<'_> {
    async fn fetch(&self) -> Result<Bytes, FetchError> {
        let body = self.get(self.url).await?;
        match self.discovers {
            Some(issuer) => self.get(&key_set_url(&body, issuer)?).await,
            None => Ok(body),
        }
    }

    async fn get(&self, url: &JwksUrl) -> Result<Bytes, FetchError> {
        let fetched = timeout(self.timeout_after, self.exchange(url)).await;
        fetched.unwrap_or(Err(FetchError::Slow))
    }

    async fn exchange(&self, url: &JwksUrl) -> Result<Bytes, FetchError> {
        let mut settings = self.network.clone();
        if let Some(ca) = self.ca {
            settings.trust.roots = certificates(ca).map_err(|why| FetchError::Ca {
                path: ca.clone(),
                why,
            })?;
            settings.trust.is_exclusive = true;
        }
        let end = CancellationToken::new().drop_guard();
        let client = Client::new(Network::new(
            settings,
            TaskTracker::new(),
            end.token().clone(),
        ));
        let to = Destination::parse(&format!("https://{}{}", url.authority(), url.path))?;
        let headers =
            HeaderMap::from_iter([(header::ACCEPT, HeaderValue::from_static("application/json"))]);
        match client
            .exchange(Method::GET, &to, headers, Vec::new(), KEY_SET_BYTES_MAX)
            .await?
        {
            (StatusCode::OK, body) => Ok(body.into()),
            // SECURITY: redirects are refused, or whoever can send one would choose the trusted keys.
            (status, _) => Err(FetchError::Status(status)),
        }
    }
}

/// The address of the key set in an issuer's configuration.
fn key_set_url(configuration: &[u8], issuer: &str) -> Result<JwksUrl, FetchError> {
    #[derive(serde::Deserialize)]
    struct Configuration {
        issuer: String,
        jwks_uri: String,
    }
    let found: Configuration = serde_json::from_slice(configuration)
        .map_err(|_shape| FetchError::Discovery("it lacks `issuer` or `jwks_uri`"))?;
    // SECURITY: OpenID Connect Discovery 1.0, section 4.3.
    if found.issuer != issuer {
        return Err(FetchError::OtherIssuer(
            found.issuer.chars().take(200).collect(),
        ));
    }
    let url = found.jwks_uri.parse();
    url.map_err(|_form| FetchError::Discovery("`jwks_uri` is no `https` URL"))
}

/// Fetches the key set periodically; returns at once if the keys come from a file.
///
/// # Cancel safety
/// May be dropped at any time.
pub async fn follow(logins: Arc<Logins>, network: NetworkSettings, environment: Arc<Environment>) {
    let (issuer, keys) = logins.source();
    let JwtKeys::Url {
        url,
        is_discovery,
        ca,
        refresh,
    } = keys
    else {
        return;
    };
    let source = KeySetSource {
        url,
        discovers: is_discovery.then_some(issuer),
        ca: ca.as_ref(),
        network: &network,
        timeout_after: FETCH_TIMEOUT,
    };
    loop {
        let fetched = source.fetch().await;
        let has_keys = logins.fetched(fetched, unix_ms(environment.now()));
        sleep(FETCH_INTERVAL_MIN).await;
        if has_keys {
            // A token with an unknown key that arrived during the pause triggers the next fetch now.
            let _early = timeout(refresh.saturating_sub(FETCH_INTERVAL_MIN), logins.wanted()).await;
        }
    }
}

#[cfg(test)]
mod tests;
