//! The messages of a join: requests, which a token or a key proves, and their answers.

use std::{fmt, net::SocketAddr};

use aws_lc_rs::hmac;
use serde::{Deserialize, Serialize};

use super::JoinToken;

/// Domain separation: the prefix of all proven bytes.
const PROOF_DOMAIN: &[u8] = b"caxton join 1\0";

/// The request of a new node.
#[derive(Clone, Serialize, Deserialize)]
pub struct JoinRequest {
    /// The token's id.
    pub token: String,
    /// Proof that the sender has the token's secret: HMAC-SHA-256 over the rest.
    pub proof: [u8; 32],
    /// The name that it would have.
    pub name: String,
    /// PKCS#10 for its ML-DSA-87 key.
    pub mesh_request: Vec<u8>,
    /// PKCS#10 for its P-384 key.
    pub web_request: Vec<u8>,
    /// Whether it has encryption at rest and process isolation, by its own word.
    pub is_protected: bool,
}

impl JoinRequest {
    /// A request that a token proves.
    #[must_use]
    pub fn new(token: &JoinToken, name: &str, mesh_request: Vec<u8>, web_request: Vec<u8>) -> Self {
        let mut request = Self {
            token: token.id().to_owned(),
            proof: [0; 32],
            name: name.to_owned(),
            mesh_request,
            web_request,
            is_protected: false,
        };
        let tag = hmac::sign(&proof_key(&token.key()), &request.proven());
        for (to, from) in request.proof.iter_mut().zip(tag.as_ref()) {
            *to = *from;
        }
        request
    }

    /// Whether the sender has the secret with this SHA-256. In constant time.
    #[must_use]
    pub fn is_proven_by(&self, key: &[u8; 32]) -> bool {
        hmac::verify(&proof_key(key), &self.proven(), &self.proof).is_ok()
    }

    /// The bytes to prove: each part with its length, so that no two requests have the same bytes.
    fn proven(&self) -> Vec<u8> {
        let parts = [
            self.token.as_bytes(),
            self.name.as_bytes(),
            &self.mesh_request,
            &self.web_request,
        ];
        let mut bytes = PROOF_DOMAIN.to_vec();
        for part in parts {
            bytes.extend(u64::try_from(part.len()).unwrap_or(u64::MAX).to_be_bytes());
            bytes.extend_from_slice(part);
        }
        bytes
    }
}

fn proof_key(key: &[u8; 32]) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, key)
}

impl fmt::Debug for JoinRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JoinRequest")
            .field("token", &self.token)
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}

/// A request of a member whose certificate is no longer trusted: the request for the mesh is for the key of
/// its last certificate, and signed by it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Renewal {
    /// Its name.
    pub name: String,
    /// PKCS#10 for its ML-DSA-87 key.
    pub mesh_request: Vec<u8>,
    /// PKCS#10 for its P-384 key.
    pub web_request: Vec<u8>,
}

/// The answer for a new member. Certificates are DER, leaf first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Admitted {
    /// Its chain for the mesh.
    pub mesh_chain: Vec<Vec<u8>>,
    /// Its chain for HTTPS.
    pub web_chain: Vec<Vec<u8>>,
    /// The cluster state signed by the CA.
    pub state: Vec<u8>,
    /// Addresses of members.
    pub seeds: Vec<SocketAddr>,
}

/// The answer to a request to join.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JoinAnswer {
    /// Welcome.
    Admitted(Box<Admitted>),
    /// This node issues no certificates; these do.
    Elsewhere(Vec<SocketAddr>),
    /// No, and why. The token is as it was.
    Refused(String),
}

/// A request to the join service.
#[derive(Serialize, Deserialize)]
pub(crate) enum JoinServiceRequest {
    /// I would be a member.
    Join(JoinRequest),
    /// Asks for the cluster state signed by the CA: for a member whose revocation lists have expired, so that
    /// it trusts nobody.
    State,
    /// Asks for new certificates: the authority of the old ones was revoked while the member was away.
    Renew(Renewal),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn join_proof_is_valid_only_for_its_token_and_request() {
        let (token, other) = (JoinToken::generate([9; 32]), JoinToken::generate([9; 32]));
        let request = JoinRequest::new(&token, "a", vec![1, 2], vec![3]);
        assert!(request.is_proven_by(&token.key()));
        assert!(!request.is_proven_by(&other.key()));
        let changes: [fn(&mut JoinRequest); 6] = [
            |request| request.token.push('0'),
            |request| request.name.push('b'),
            |request| request.mesh_request = vec![1],
            |request| request.web_request = vec![2, 3],
            // The same bytes, cut elsewhere.
            |request| {
                request.mesh_request = vec![1];
                request.web_request = vec![2, 3];
            },
            |request| request.proof[31] ^= 1,
        ];
        for change in changes {
            let mut changed = request.clone();
            change(&mut changed);
            assert!(!changed.is_proven_by(&token.key()), "{changed:?}");
        }
    }
}
