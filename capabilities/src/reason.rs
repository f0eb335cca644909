//! Why something was refused, as a value. Refusals, errors of the API and audit events carry it, so that no program
//! needs to read a text.

use std::fmt;

use serde::{Deserialize, Serialize};

macro_rules! reasons {
    ($($name:ident = $word:literal, $text:literal;)+) => {
        /// A reason. Its word never changes; later releases add others.
        #[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
        pub enum Reason {
            $(#[doc = $text] #[serde(rename = $word)] $name,)+
            /// One that this release does not know.
            #[serde(rename = "other", other)]
            Other,
        }

        impl Reason {
            /// Every known one.
            pub const ALL: &'static [Self] = &[$(Self::$name,)+];

            /// The word in the API and in the audit log.
            #[must_use]
            pub const fn as_str(self) -> &'static str {
                match self { $(Self::$name => $word,)+ Self::Other => "other" }
            }

            /// The same for people.
            #[must_use]
            pub const fn text(self) -> &'static str {
                match self { $(Self::$name => $text,)+ Self::Other => "for a reason of a later release" }
            }
        }
    };
}

reasons! {
    NoCredential = "no-credential", "the request carries no API key: send the header Authorization: Bearer cxk1_…";
    InvalidCredential = "invalid-credential", "the credential is not valid here";
    UnknownApiKey = "unknown-api-key", "unknown API key";
    KeyExpired = "key-expired", "the API key has expired";
    KeyAddress = "key-address", "the API key is not accepted from this address";
    KeyRevoked = "key-revoked", "the API key was revoked";
    CertificateRevoked = "certificate-revoked", "the certificate was revoked";
    OperatorRevoked = "operator-revoked", "the operator was revoked";
    AgentRevoked = "agent-revoked", "the agent was revoked";
    EntityRevoked = "entity-revoked", "the entity was revoked";
    VersionRevoked = "version-revoked", "the version was revoked";
    TokenRevoked = "token-revoked", "the agent's capability token was revoked";
    EnrollmentTokenRevoked = "enrollment-token-revoked", "the enrolment token was revoked";
    TenantBlocked = "tenant-blocked", "the tenant is blocked";
    Frozen = "frozen", "the programs of all tenants are frozen";
    NodeFrozen = "node-frozen", "its node is frozen locally";
    RestoredAfterRemoval = "restored-after-removal", "the agent was removed from the cluster, and this copy is from a backup: remove it, then deploy it again";
    OutOfDate = "node-out-of-date", "the policies and revocations of this node are out of date: check its connection to the CA";
    Isolated = "node-isolated", "this node has been isolated from its cluster for too long, or could not save its last change: it needs contact to most control nodes";
    Policy = "policy", "denied by policy";
    Scope = "scope", "the credential's scopes do not cover this request";
    InvalidToken = "invalid-token", "the capability token is missing or not valid";
    OtherIssuer = "other-issuer", "the capability token was not issued by the node of the agent that it is for";
    NoRight = "no-right", "the capability token does not have the right";
    RightNotHeld = "right-not-held", "the caller cannot grant a right that they do not hold";
    SignerDenied = "signer-denied", "the operator who signed the manifest is not permitted either";
    RouteOverlap = "route-overlap", "it overlaps remote.tunnel_network";
    NeedsGrant = "needs-grant", "the version has more rights than the current one, which `grant` permits";
    NeedsForce = "needs-force", "the change is harmful unless it is intended, which `force` confirms";
    UnknownNode = "unknown-node", "the cluster has no such node";
    UnknownKey = "unknown-key", "the agent has no such key";
    UnknownTimer = "unknown-timer", "the agent has no such timer";
    UnknownSubscription = "unknown-subscription", "the agent has no such subscription";
    UnknownStep = "unknown-step", "the run has no such promise or approval";
    NoEntities = "no-entities", "the agent is deployed without entities";
    EntityLimit = "entity-limit", "the agent has reached its limit of entities";
    AmbiguousId = "ambiguous-id", "several ids have this prefix";
    IdempotencyKeyReused = "idempotency-key-reused", "the idempotency key was used for another message";
    NoReply = "no-reply", "the message was accepted, but no reply arrived in time";
    DryRun = "dry-run", "the request only asked what it would do";
    Unlocked = "unlocked", "a password was unlocked";
    Classified = "classified", "the message has a higher class than its receiver";
    Declassifies = "declassifies", "the agent may declassify, so its deployment also needs `tenant-admin`";
    SourceRevoked = "source-revoked", "the operator, key or certificate that created this credential was revoked or deleted";
    SourceExpired = "source-expired", "the credential that created this one has expired";
    SourceAddress = "source-address", "the credential that created this one is not accepted from this address";
    WiderThanSource = "wider-than-source", "a credential cannot create one that is wider in rights, time or addresses";
    SetAbove = "set-above", "the restriction was set at a higher level than that of the caller";
    DeployerDeleted = "deployer-deleted", "the key that signed the version was deleted";
}

impl Reason {
    /// Whether a credential or an authority was revoked.
    #[must_use]
    pub const fn is_revocation(self) -> bool {
        matches!(
            self,
            Self::KeyRevoked
                | Self::CertificateRevoked
                | Self::OperatorRevoked
                | Self::AgentRevoked
                | Self::EntityRevoked
                | Self::VersionRevoked
                | Self::TokenRevoked
                | Self::EnrollmentTokenRevoked
                | Self::SourceRevoked
        )
    }

    /// Whether a node refuses everything, while another one may not.
    #[must_use]
    pub const fn is_stale_node(self) -> bool {
        matches!(self, Self::OutOfDate | Self::Isolated)
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.text())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_reason_has_its_own_word_and_a_later_one_is_read() {
        for reason in Reason::ALL {
            let word = serde_json::Value::from(reason.as_str());
            assert_eq!(serde_json::to_value(reason).unwrap(), word);
            assert_eq!(serde_json::from_value::<Reason>(word).unwrap(), *reason);
        }
        let later = serde_json::from_str::<Reason>("\"of-a-later-release\"");
        assert_eq!(later.unwrap(), Reason::Other);
    }
}
