//! The bytes of calls between APIs: a value in the postcard encoding, followed by a part of a body (docs/internals/formats/wire.md,
//! section 4). Pure.

use std::{fmt, net::IpAddr};

use axum::{
    body::Bytes,
    http::{HeaderMap, HeaderName, header},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

/// Bytes of a request's body in one call. A call has at most 256 KiB; the rest is for the longest head: headers of 32 KiB
/// and a chain of certificates.
pub(super) const REQUEST_PART_BYTES: usize = 160 << 10;
/// Bytes of a response's body in one answer, which has at most 5 MiB.
pub(super) const RESPONSE_PART_BYTES: usize = 4 << 20;

/// A call of the kind `API`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Call {
    /// Starts an exchange: the head of a request and the first part of its body.
    Begin(Box<RequestHead>),
    /// The next part of the request's body.
    Continue { exchange: u64, is_last: bool },
    /// Requests the next part of the response's body.
    More { exchange: u64 },
    /// The client is gone: its request ends.
    Cancel { exchange: u64 },
}

/// A call of the kind `PROGRAM`: starts an exchange whose response is the program.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ProgramCall {
    /// As in [`RequestHead`].
    pub(super) exchange: u64,
    /// SHA-256 of the program.
    pub(super) digest: [u8; 32],
}

/// The head of a forwarded request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RequestHead {
    /// Random; identifies the exchange among those of the caller.
    pub(super) exchange: u64,
    /// Whether the whole body is in this call.
    pub(super) is_last: bool,
    /// Whether only the node that leads may serve the request.
    pub(super) is_for_leader: bool,
    /// The method.
    pub(super) method: String,
    /// Path and query.
    pub(super) path: String,
    /// The headers that matter.
    pub(super) headers: Headers,
    /// The client's address, if it is known.
    pub(super) address: Option<IpAddr>,
    /// What identifies the client.
    pub(super) proof: Proof,
}

/// What identifies the client of a forwarded request.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Proof {
    /// The API key or token in the headers.
    Header,
    /// The client certificate of the connection: its chain, leaf first.
    Certificate(Vec<Vec<u8>>),
    /// SHA-256 of the API key that a service token was obtained with.
    ApiKey([u8; 32]),
    /// The API key that the caller's data folder contains for the owner of the node, or a service token obtained with it.
    OwnerKey,
}

/// Shows only the kind.
impl fmt::Debug for Proof {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Header => "Header",
            Self::Certificate(_) => "Certificate",
            Self::ApiKey(_) => "ApiKey",
            Self::OwnerKey => "OwnerKey",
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

/// The answer to a [`Call`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Reply {
    /// The node does not lead. Nothing was done.
    NotLeader,
    /// The node does not accept this [`Proof`] from the caller. Nothing was done.
    NotTrusted,
    /// The node is ready for the next part of the request's body.
    Continue,
    /// The head of the response and the first part of its body.
    Response {
        status: u16,
        headers: Headers,
        is_last: bool,
    },
    /// The next part of the response's body.
    Part { is_last: bool },
    /// The exchange was cancelled.
    Cancelled,
}

/// A value followed by a part of a body.
pub(super) fn encode(value: &impl Serialize, part: &[u8]) -> Vec<u8> {
    let mut bytes = postcard::to_allocvec(value).expect("these types have an encoding");
    bytes.extend_from_slice(part);
    bytes
}

/// The value, and the part of a body that follows it.
///
/// # Errors
/// The bytes do not start with such a value.
pub(super) fn decode<T: DeserializeOwned>(bytes: Vec<u8>) -> Result<(T, Bytes), postcard::Error> {
    let bytes = Bytes::from(bytes);
    let (value, part) = postcard::take_from_bytes::<T>(&bytes)?;
    let start = bytes.len() - part.len();
    Ok((value, bytes.slice(start..)))
}

/// Whether the bytes are a [`Call`]. Panics if it cannot be encoded again.
#[cfg(any(test, fuzzing))]
pub(crate) fn is_call(bytes: &[u8]) -> bool {
    let Ok((call, part)) = decode::<Call>(bytes.to_vec()) else {
        return false;
    };
    let again = decode::<Call>(encode(&call, &part));
    assert_eq!(again, Ok((call, part)));
    true
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::http::HeaderValue;

    fn head() -> RequestHead {
        let mut headers = Headers::default();
        headers.add(&header::AUTHORIZATION, "Bearer cxk1_secret");
        RequestHead {
            exchange: 300,
            is_last: true,
            is_for_leader: false,
            method: "PUT".to_owned(),
            path: "/api/v1/tenants/acme/agents/one?x=1".to_owned(),
            headers,
            address: Some([192, 0, 2, 1].into()),
            proof: Proof::ApiKey([7; 32]),
        }
    }

    #[test]
    fn values_are_decoded_with_the_body_that_follows() {
        let call = Call::Begin(Box::new(head()));
        let (decoded, part) = decode::<Call>(encode(&call, b"body")).unwrap();
        assert_eq!((decoded, &part[..]), (call, &b"body"[..]));
        assert!(decode::<Call>(vec![200, 1]).is_err());
        assert!(decode::<Call>(Vec::new()).is_err());
    }

    #[test]
    fn debug_output_hides_credentials() {
        let shown = format!("{:?}", Call::Begin(Box::new(head())));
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
    fn largest_parts_fit_into_a_call_and_its_answer() {
        let mut large = head();
        large.headers.0.push(("x".to_owned(), vec![0; 32 << 10]));
        large.proof = Proof::Certificate(vec![vec![0; 8 << 10]; 3]);
        let call = encode(&Call::Begin(Box::new(large)), &vec![0; REQUEST_PART_BYTES]);
        assert!(call.len() < (256 << 10) - 16, "{}", call.len());
        let response = Reply::Response {
            status: 200,
            headers: Headers(vec![("x".to_owned(), vec![0; 32 << 10])]),
            is_last: true,
        };
        let answer = encode(&response, &vec![0; RESPONSE_PART_BYTES]);
        assert!(answer.len() < (5 << 20) - 16, "{}", answer.len());
    }
}
