//! The secrets of a test, and the rules by which a node replaces their placeholders.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use super::Node;
use crate::{CallError, Error, Request};

const PLACEHOLDER_PREFIX: &str = "cxph_";
/// The headers in which a node replaces placeholders by default.
const HEADERS: [&str; 3] = ["authorization", "x-api-key", "api-key"];

#[derive(Debug, Default)]
pub(super) struct Secrets {
    by_name: BTreeMap<String, Secret>,
}

#[derive(Debug, Default)]
struct Secret {
    value: Vec<u8>,
    hosts: Vec<String>,
    headers: Vec<String>,
    is_readable: bool,
}

impl Node {
    /// Grants a secret that is bound to these hosts, or rotates it. The agent gets only its placeholder, which is replaced
    /// in the headers `authorization`, `x-api-key` and `api-key`. A host without a port matches any port.
    pub fn set_secret(&self, name: &str, value: impl Into<Vec<u8>>, hosts: &[&str]) {
        let secrets = &mut self.state.borrow_mut().outside.secrets.by_name;
        let secret = secrets.entry(name.to_owned()).or_insert_with(|| Secret {
            headers: HEADERS.map(String::from).into(),
            ..Secret::default()
        });
        secret.value = value.into();
        secret.hosts = hosts.iter().map(ToString::to_string).collect();
    }

    /// Sets the headers in which a secret's placeholder is replaced.
    ///
    /// # Panics
    /// Without an earlier [`Node::set_secret`].
    pub fn set_secret_headers(&self, name: &str, headers: &[&str]) {
        let secrets = &mut self.state.borrow_mut().outside.secrets;
        secrets.existing(name).headers = headers.iter().map(ToString::to_string).collect();
    }

    /// Lets the agent read a secret's value, as the right `secret NAME` does.
    ///
    /// # Panics
    /// Without an earlier [`Node::set_secret`].
    pub fn allow_raw_secret(&self, name: &str) {
        let secrets = &mut self.state.borrow_mut().outside.secrets;
        secrets.existing(name).is_readable = true;
    }
}

impl Secrets {
    fn existing(&mut self, name: &str) -> &mut Secret {
        let secret = self.by_name.get_mut(name);
        secret.expect("the test calls `set_secret` first")
    }

    fn granted(&self, name: &str) -> Result<&Secret, Error> {
        let denied = || Error::Denied(format!("the test has no secret `{name}`"));
        self.by_name.get(name).ok_or_else(denied)
    }

    pub(super) fn value(&self, name: &str) -> Result<Vec<u8>, Error> {
        let secret = self.granted(name)?;
        if !secret.is_readable {
            let text = format!("the test does not allow the raw value of secret `{name}`");
            return Err(Error::Denied(text));
        }
        Ok(secret.value.clone())
    }

    pub(super) fn placeholder(&self, name: &str) -> Result<String, Error> {
        self.granted(name).map(|_| placeholder_of(name))
    }

    /// The request as the server at `host` receives it.
    pub(super) fn insert_values(
        &self,
        request: &Request,
        host: &str,
    ) -> Result<Request, CallError> {
        if request.url.contains(PLACEHOLDER_PREFIX) {
            let reason = "a URL must not contain the placeholder of a secret";
            return Err(CallError::new("denied", reason));
        }
        let mut received = request.clone();
        for (name, secret) in &self.by_name {
            for (header, text) in &mut received.headers {
                if secret.applies_to(host, header) {
                    let value = String::from_utf8_lossy(&secret.value);
                    *text = text.replace(&placeholder_of(name), &value);
                }
            }
        }
        Ok(received)
    }
}

impl Secret {
    fn applies_to(&self, host: &str, header: &str) -> bool {
        let has = |all: &[String], name: &str| all.iter().any(|one| one.eq_ignore_ascii_case(name));
        let without_port = host.rsplit_once(':').map_or(host, |(name, _)| name);
        has(&self.headers, header) && (has(&self.hosts, host) || has(&self.hosts, without_port))
    }
}

/// It has the form of a node's, but is the same in each run of a test.
fn placeholder_of(name: &str) -> String {
    let mut hasher = DefaultHasher::new();
    name.hash(&mut hasher);
    format!(
        "{PLACEHOLDER_PREFIX}{name}_{0:016x}{0:016x}",
        hasher.finish()
    )
}
