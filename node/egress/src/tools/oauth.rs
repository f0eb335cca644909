//! Access tokens for a server of tools, by OAuth's grant of client credentials (RFC 6749, section 4.4).
//!
//! A token is used until its server refuses it. That needs no clock, and also covers a token that was revoked.

use std::sync::Arc;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use http::{HeaderMap, HeaderValue, Method, header};
use serde::Deserialize;
use tokio::sync::Mutex;
use url::form_urlencoded::{Serializer, byte_serialize};
use zeroize::Zeroizing;

use crate::{
    client::{Client, Destination, Request},
    failure::{CallFailure, FailureKind},
    inject::credential_header,
    mask::{Masker, SecretValue},
};

const RESPONSE_BYTES_MAX: usize = 64 << 10;

/// The node as a client of an authorization server.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OAuth {
    pub token_url: Destination,
    pub client_id: String,
    pub scope: Option<String>,
}

/// A token response or an error response.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Document {
    access_token: String,
    token_type: String,
    error: String,
    error_description: String,
}

/// The token of one session.
pub(super) struct Tokens {
    token_url: Destination,
    /// The client's id and secret for the scheme Basic.
    credentials: Arc<SecretValue>,
    form: String,
    masker: Masker,
    /// Locked while it is requested, so that parallel calls share one request.
    current: Mutex<Option<Arc<SecretValue>>>,
}

impl Tokens {
    /// `masker` has the client's secret.
    pub(super) fn new(
        oauth: &OAuth,
        secret: &SecretValue,
        resource: &Destination,
        mut masker: Masker,
    ) -> Self {
        // RFC 6749, section 2.3.1.
        let pair = byte_serialize(oauth.client_id.as_bytes())
            .chain([":"])
            .chain(byte_serialize(secret.expose()));
        let pair = Zeroizing::new(String::from_iter(pair));
        let credentials =
            SecretValue::new(BASE64_STANDARD.encode(&*pair).into_bytes().into(), true);
        masker.add(&credentials);
        // MCP demands the audience (RFC 8707). A query can contain a key.
        let mut audience = resource.url.clone();
        audience.set_query(None);
        let mut form = Serializer::new(String::new());
        form.extend_pairs([
            ("grant_type", "client_credentials"),
            ("resource", audience.as_str()),
        ]);
        form.extend_pairs(oauth.scope.iter().map(|scope| ("scope", scope)));
        Self {
            token_url: oauth.token_url.clone(),
            credentials,
            form: form.finish(),
            masker,
            current: Mutex::default(),
        }
    }

    /// A token other than the `refused` one.
    pub(super) async fn get(
        &self,
        client: &Client,
        refused: Option<&Arc<SecretValue>>,
    ) -> Result<Arc<SecretValue>, CallFailure> {
        let mut current = self.current.lock().await;
        current.take_if(|token| refused.is_some_and(|refused| Arc::ptr_eq(token, refused)));
        if let Some(token) = &*current {
            return Ok(Arc::clone(token));
        }
        Ok(Arc::clone(current.insert(self.request(client).await?)))
    }

    /// SECURITY: it follows no redirect, because the secret is bound to this server.
    async fn request(&self, client: &Client) -> Result<Arc<SecretValue>, CallFailure> {
        let request = Request {
            method: Method::POST,
            to: &self.token_url,
            headers: HeaderMap::from_iter([
                (
                    header::AUTHORIZATION,
                    credential_header("Basic ", &self.credentials)?,
                ),
                (
                    header::CONTENT_TYPE,
                    HeaderValue::from_static("application/x-www-form-urlencoded"),
                ),
                (header::ACCEPT, HeaderValue::from_static("application/json")),
            ]),
            body: self.form.clone().into(),
            masker: self.masker.clone(),
            bytes_max: RESPONSE_BYTES_MAX,
            traffic: Arc::default(),
        };
        let response = client.send(request).await?;
        let (status, wait) = (
            response.status,
            response.header("retry-after").map(str::to_owned),
        );
        let body = Zeroizing::new(response.body.collect().await?);
        let document: Document = serde_json::from_slice(&body).unwrap_or_default();
        if !status.is_success() {
            let kind = if matches!(status.as_u16(), 400 | 401 | 403) {
                FailureKind::Denied
            } else {
                FailureKind::Failed
            };
            let reason = format!(
                "the authorization server answers {status}: {} {}",
                document.error, document.error_description
            );
            return Err(kind
                .because(self.masker.text(reason.trim_end_matches([' ', ':'])))
                .of_response(status, wait.as_deref()));
        }
        if document.access_token.is_empty() || !document.token_type.eq_ignore_ascii_case("bearer") {
            return Err(FailureKind::Failed.because("the authorization server has returned no bearer token; check the URL of its token endpoint"));
        }
        Ok(SecretValue::new(
            document.access_token.into_bytes().into(),
            true,
        ))
    }
}
