//! The secrets of a test, and the rules by which a node replaces their placeholders and masks their values.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use super::Node;
use crate::{CallError, Error, Request, Response};

const PLACEHOLDER_PREFIX: &str = "cxph_";
/// The headers in which a node replaces placeholders by default.
const HEADERS: [&str; 3] = ["authorization", "x-api-key", "api-key"];
const MASK: &str = "[masked]";
/// A node accepts a shorter value only for a public secret, which it does not mask.
const MASKED_BYTES_MIN: usize = 8;

#[derive(Debug, Default)]
pub(super) struct Secrets {
    by_name: BTreeMap<String, Secret>,
}

#[derive(Debug, Default)]
struct Secret {
    value: Vec<u8>,
    origins: Vec<String>,
    headers: Vec<String>,
    is_bound_to_bodies: bool,
    is_readable: bool,
}

impl Node {
    /// Grants a secret that is bound to these hosts, or rotates it. The agent gets only its placeholder, which is replaced
    /// in the headers `authorization`, `x-api-key` and `api-key`. A request with it anywhere else is `denied`.
    ///
    /// A host is a name or `*.name`, with `https://` and the scheme's port unless it has others. In its responses, a value
    /// of 8 bytes or more becomes `[masked]`.
    pub fn set_secret(&self, name: &str, value: impl Into<Vec<u8>>, hosts: &[&str]) {
        let secrets = &mut self.state.borrow_mut().outside.secrets.by_name;
        let secret = secrets.entry(name.to_owned()).or_insert_with(|| Secret {
            headers: HEADERS.map(String::from).into(),
            ..Secret::default()
        });
        secret.value = value.into();
        secret.origins = hosts.iter().map(|host| origin_of(host)).collect();
    }

    /// Sets the headers in which a secret's placeholder is replaced.
    ///
    /// # Panics
    /// Without an earlier [`Node::set_secret`].
    pub fn set_secret_headers(&self, name: &str, headers: &[&str]) {
        let secrets = &mut self.state.borrow_mut().outside.secrets;
        secrets.existing(name).headers = headers.iter().map(ToString::to_string).collect();
    }

    /// Binds a secret to the bodies of requests too, as `caxton secret set --body` does.
    ///
    /// # Panics
    /// Without an earlier [`Node::set_secret`].
    pub fn allow_secret_in_body(&self, name: &str) {
        let secrets = &mut self.state.borrow_mut().outside.secrets;
        secrets.existing(name).is_bound_to_bodies = true;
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

    /// The request as its server receives it. It is `denied` if a placeholder is where its secret is not bound.
    pub(super) fn insert_values(&self, request: &Request) -> Result<Request, CallError> {
        let (origin, mut received) = (origin_of(&request.url), request.clone());
        for (name, secret) in &self.by_name {
            let placeholder = placeholder_of(name);
            if let Some(refusal) = secret.refusal(&placeholder, request, &origin) {
                let reason = format!("secret `{name}` {refusal}");
                return Err(CallError::new("denied", &reason));
            }
            for (_, text) in &mut received.headers {
                *text = text.replace(&placeholder, &String::from_utf8_lossy(&secret.value));
            }
            received.body = replaced(&received.body, placeholder.as_bytes(), &secret.value);
        }
        Ok(received)
    }

    /// Masks the values of the secrets that are bound to the server of `url`.
    pub(super) fn mask(&self, url: &str, response: &mut Response) {
        let origin = origin_of(url);
        for secret in self.by_name.values() {
            if secret.value.len() < MASKED_BYTES_MIN || !secret.has_origin(&origin) {
                continue;
            }
            for (_, text) in &mut response.headers {
                *text = text.replace(&*String::from_utf8_lossy(&secret.value), MASK);
            }
            response.body = replaced(&response.body, &secret.value, MASK.as_bytes());
        }
    }
}

impl Secret {
    fn has_origin(&self, origin: &str) -> bool {
        self.origins
            .iter()
            .any(|bound| match bound.split_once('*') {
                Some((scheme, rest)) => origin.starts_with(scheme) && origin.ends_with(rest),
                None => bound == origin,
            })
    }

    fn has_header(&self, name: &str) -> bool {
        let mut headers = self.headers.iter();
        headers.any(|bound| bound.eq_ignore_ascii_case(name))
    }

    /// Why a node would not insert this secret in the request.
    fn refusal(&self, placeholder: &str, request: &Request, origin: &str) -> Option<String> {
        let headers = request.headers.iter();
        let mut headers = headers.filter(|(_, text)| text.contains(placeholder));
        let is_in_body = find(&request.body, placeholder.as_bytes()).is_some();
        let is_used = is_in_body || headers.clone().next().is_some();
        if request.url.contains(placeholder) {
            Some("is never inserted in a URL".to_owned())
        } else if is_used && !self.has_origin(origin) {
            Some(format!("is not bound to `{origin}`"))
        } else if let Some((name, _)) = headers.find(|(name, _)| !self.has_header(name)) {
            Some(format!("is not bound to the header `{name}`"))
        } else {
            (is_in_body && !self.is_bound_to_bodies).then(|| "is not bound to bodies".to_owned())
        }
    }
}

/// `scheme://host:port` of a URL or of a secret's host.
fn origin_of(text: &str) -> String {
    let text = text.to_ascii_lowercase();
    let (scheme, rest) = text.split_once("://").unwrap_or(("https", &text));
    let host = rest.split(['/', '?', '#']).next().unwrap_or(rest);
    let port = match scheme {
        _ if host.contains(':') && !host.ends_with(']') => "",
        "http" => ":80",
        _ => ":443",
    };
    format!("{scheme}://{host}{port}")
}

fn find(bytes: &[u8], part: &[u8]) -> Option<usize> {
    bytes.windows(part.len()).position(|found| found == part)
}

fn replaced(mut bytes: &[u8], old: &[u8], new: &[u8]) -> Vec<u8> {
    let mut result = Vec::new();
    while let Some(at) = find(bytes, old) {
        result.extend(bytes[..at].iter().chain(new));
        bytes = &bytes[at + old.len()..];
    }
    result.extend(bytes);
    result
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
