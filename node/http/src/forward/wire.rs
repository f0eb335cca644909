//! The heads of a forwarded request and of its response (docs/internals/formats/wire.md, section 4). Pure.
//!
//! ```text
//! the node that was asked              the node that answers
//!   RequestHead                 --->
//!                               <---   Continue, if the head awaits it
//!   body, end of the stream     --->
//!                               <---   Response, body, end of the stream
//! ```
//!
//! A body that breaks off resets its stream. A client that leaves stops the stream of the response, which ends the request.

use std::{fmt, net::IpAddr};

use axum::http::{HeaderMap, HeaderName, header};
use caxton_mesh::call::{Call, CallKind};
use serde::{Deserialize, Serialize};

pub(super) const FORWARD: Call<RequestHead, Reply> = Call::new(CallKind::Forward);

/// The head of a forwarded request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RequestHead {
    /// Whether the body is sent only after [`Reply::Continue`].
    pub(super) awaits_continue: bool,
    /// Whether only the node that leads may serve the request.
    pub(super) is_for_leader: bool,
    pub(super) method: String,
    /// Path and query.
    pub(super) path: String,
    /// The headers that matter.
    pub(super) headers: Headers,
    /// The client's address, if it is known.
    pub(super) address: Option<IpAddr>,
    pub(super) proof: Proof,
}

/// What identifies the client of a forwarded request.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Proof {
    /// The API key or token in the headers.
    Header,
    /// The client certificate of the connection: its chain, leaf first.
    Certificate(Vec<Vec<u8>>),
    /// A credential that only the node that was asked can verify.
    Verified(VerifiedKey),
}

/// A service token, or the API key that the data folder of a node contains for the owner.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct VerifiedKey {
    /// SHA-256 of the API key that a service token was obtained with; none for that key of the owner.
    pub(crate) digest: Option<[u8; 32]>,
    /// Set for a service token: its scopes, which can be narrower than those of the key.
    pub(crate) token_scopes: Option<Vec<String>>,
}

/// Shows nothing of the key.
impl fmt::Debug for VerifiedKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("VerifiedKey").finish_non_exhaustive()
    }
}

/// Shows only the kind.
impl fmt::Debug for Proof {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Header => "Header",
            Self::Certificate(_) => "Certificate",
            Self::Verified(_) => "Verified",
        })
    }
}

/// Headers: name and value.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Headers(pub(super) Vec<(String, Vec<u8>)>);

/// Shows only the names: a value can be a credential.
impl fmt::Debug for Headers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = self.0.iter().map(|(name, _)| name);
        f.debug_list().entries(names).finish()
    }
}

impl Headers {
    /// The headers that `is_wanted`.
    pub(super) fn of(headers: &HeaderMap, is_wanted: impl Fn(&HeaderName) -> bool) -> Self {
        let wanted = headers.iter().filter(|(name, _)| is_wanted(name));
        Self(
            wanted
                .map(|(name, value)| (name.as_str().to_owned(), value.as_bytes().to_vec()))
                .collect(),
        )
    }

    /// Adds a header.
    pub(super) fn add(&mut self, name: &HeaderName, value: &str) {
        let value = value.as_bytes().to_vec();
        self.0.push((name.as_str().to_owned(), value));
    }
}

/// Whether a header of a response concerns only its own connection (RFC 9110, section 7.6.1).
pub(super) fn is_of_connection(name: &HeaderName) -> bool {
    [&header::CONNECTION, &header::TRANSFER_ENCODING].contains(&name)
}

/// An answer to a [`RequestHead`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Reply {
    /// The node does not lead. Nothing was done.
    NotLeader,
    /// The node does not accept this [`Proof`] from the caller. Nothing was done.
    NotTrusted,
    /// The node serves the request, and waits for its body.
    Continue,
    /// The head of the response. Its body follows.
    Response { status: u16, headers: Headers },
}

/// Whether the bytes are a [`RequestHead`]. Panics if it cannot be encoded again.
#[cfg(any(test, fuzzing))]
pub(crate) fn is_call(bytes: &[u8]) -> bool {
    use caxton_mesh::call::Payload as _;

    let Ok(head) = FORWARD.request(bytes.to_vec()) else {
        return false;
    };
    assert_eq!(FORWARD.request(head.clone().into_bytes()), Ok(head));
    true
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::http::HeaderValue;
    use caxton_mesh::call::Payload as _;

    fn head() -> RequestHead {
        let mut headers = Headers::default();
        headers.add(&header::AUTHORIZATION, "Bearer cxk1_secret");
        RequestHead {
            awaits_continue: false,
            is_for_leader: false,
            method: "PUT".to_owned(),
            path: "/api/v1/tenants/acme/agents/one?x=1".to_owned(),
            headers,
            address: Some([192, 0, 2, 1].into()),
            proof: Proof::Verified(VerifiedKey {
                digest: Some([7; 32]),
                token_scopes: None,
            }),
        }
    }

    #[test]
    fn debug_output_hides_credentials() {
        let shown = format!("{:?}", head());
        assert!(shown.contains("authorization"), "{shown}");
        assert!(!shown.contains("secret") && !shown.contains('7'), "{shown}");
    }

    #[test]
    fn headers_keep_repeated_values_in_order() {
        let mut headers = HeaderMap::new();
        for value in ["one", "two"] {
            headers.append(header::AUTHORIZATION, HeaderValue::from_static(value));
        }
        headers.append(header::COOKIE, HeaderValue::from_static("other"));
        let kept = Headers::of(&headers, |name| *name == header::AUTHORIZATION);
        let values: Vec<&[u8]> = kept.0.iter().map(|(_, value)| &value[..]).collect();
        assert_eq!(values, [b"one", b"two"]);
    }

    #[test]
    fn largest_head_fits_into_its_call() {
        let mut large = head();
        large.path.push_str(&"x".repeat(64 << 10));
        large.headers.0.push(("x".to_owned(), vec![0; 32 << 10]));
        large.proof = Proof::Certificate(vec![vec![0; 8 << 10]; 3]);
        assert!(large.into_bytes().len() < CallKind::Forward.request_bytes_max());
    }
}
