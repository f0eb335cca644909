//! What the console needs of the node that serves it.

use std::{fmt, net::IpAddr};

use axum::{body::Body, response::Response};
use caxton_api::types::SecretText;
use futures_util::future::BoxFuture;
use http::{Extensions, Request};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

/// The route that exchanges a [`Login`] for a key. Only the console and other members can reach it.
pub const LOGIN_PATH: &str = "/internal/login";

/// The node, as one request of a browser sees it.
pub trait Node: Send + Sync {
    /// Runs a request of the API as if the browser had sent it. An implementer MUST add no credential to it.
    fn call(&self, request: Request<Body>) -> BoxFuture<'static, Response>;

    /// The client certificate of the browser's connection. It may be invalid.
    fn certificate(&self) -> Option<Credential>;

    /// The address of the browser.
    fn address(&self) -> Option<IpAddr>;

    /// Counts an attempt to sign in. Returns whether the limits of unauthenticated requests permit it.
    fn admit(&self) -> bool;

    /// Records a change in the audit log. Returns whether it is on disk.
    fn record(&self, change: SessionChange<'_>) -> BoxFuture<'static, bool>;

    /// Unix milliseconds that do not go back.
    fn now_ms(&self) -> u64;
}

/// What authenticates the requests of a session.
#[derive(Clone, Default)]
pub struct Credential {
    /// The API key or token.
    pub bearer: Option<Zeroizing<String>>,
    /// The client certificate, as the API expects it in a request.
    pub extensions: Extensions,
}

impl fmt::Debug for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("..")
    }
}

/// The start or the end of a session.
#[derive(Clone, Copy, Debug)]
pub enum SessionChange<'a> {
    /// An operator has signed in.
    Opened {
        /// `operator:NAME`.
        principal: &'a str,
        /// The identifier of the credential.
        credential: &'a str,
        /// `link`, `certificate`, `password` or `oidc`.
        method: &'a str,
    },
    /// An operator has signed out.
    Closed {
        /// `operator:NAME`.
        principal: &'a str,
        /// The identifier of the credential.
        credential: &'a str,
    },
    /// An attempt has failed before it reached the API, for this reason.
    Refused(&'a str),
}

/// The proof of an operator who has no credential of the API yet.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "snake_case")]
pub enum Login {
    /// Both factors.
    Password {
        /// The operator's name, as typed.
        operator: String,
        /// The password.
        password: SecretText,
        /// The one-time code.
        code: SecretText,
        /// Replaces the password.
        new_password: Option<SecretText>,
    },
    /// An ID token of the identity provider.
    Oidc {
        /// The token.
        id_token: SecretText,
        /// The secret from which its nonce was derived.
        verifier: SecretText,
    },
}

/// The API key that stands for a session. It never reaches the browser.
#[derive(Debug, Serialize, Deserialize)]
pub struct LoggedIn {
    /// Its name in the list of keys.
    pub name: String,
    /// The key.
    pub key: SecretText,
}
