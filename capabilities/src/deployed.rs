//! The token of a deployed agent: issued on behalf of its deployer, usable only by the agent.
//!
//! It has two blocks: the issuer's, whose subject is the deployer, and one for the agent, which its runtime holds. The
//! key between the two is random and discarded; the runtime's key is derived from a secret of the node whenever it is
//! needed ([`AgentKeys`]). So the bytes of the token are useless without that key. For each message the runtime adds a
//! third block, which is sealed and as narrow as the program chose
//! ([`Verified::extended`](crate::verify::Verified::extended)).

use aws_lc_rs::hmac;
use zeroize::Zeroizing;

use crate::{
    caveat::Caveats,
    id::{Address, Principal},
    key::{HolderKey, HolderPublic, IssuerKey},
    moment::Moment,
    terms::{Rights, Terms, TrustDomain},
    token::{MakeError, Token},
    transcript::AGENT_KEY,
};

/// Random bytes that a token is made with.
pub const CHANCE_BYTES: usize = 64;

/// Derives the key with which the runtime holds the tokens of each agent: always the same key, stored nowhere.
pub struct AgentKeys(hmac::Key);

impl AgentKeys {
    /// Derives keys from a secret of the node. That may be its issuer's secret: HMAC-SHA-256 separates the two uses.
    #[must_use]
    pub fn from_secret(secret: &[u8; 64]) -> Self {
        Self(hmac::Key::new(hmac::HMAC_SHA256, secret))
    }

    /// The key of `agent`, which its entities share.
    #[must_use]
    pub fn of(&self, agent: &Address) -> HolderKey {
        HolderKey::from_secret(&self.secret_of(agent))
    }

    /// The secret of that key. It reveals no other one.
    #[must_use]
    pub fn secret_of(&self, agent: &Address) -> Zeroizing<[u8; 32]> {
        let named = [AGENT_KEY, agent.without_entity().to_string().as_bytes()].concat();
        let mut secret = Zeroizing::new([0; 32]);
        secret.copy_from_slice(hmac::sign(&self.0, &named).as_ref()); // HMAC-SHA-256 gives 32 bytes.
        secret
    }
}

impl std::fmt::Debug for AgentKeys {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("AgentKeys").finish_non_exhaustive()
    }
}

/// The deployment that a token is issued for.
#[derive(Clone, Debug)]
pub struct Deployed<'a> {
    /// The cluster.
    pub trust_domain: TrustDomain,
    /// The deployer, on whose behalf the agent acts.
    pub behalf: &'a Principal,
    /// The agent.
    pub agent: &'a Address,
    /// The key with which its runtime holds the token.
    pub holder: HolderPublic,
    /// The rights that the token grants.
    pub rights: Rights,
    /// Start and end of its validity.
    pub times: (Moment, Moment),
}

impl Token {
    /// A token for an agent, which its runtime holds. `chance` must be fresh secret random bytes.
    ///
    /// # Errors
    /// The validity period is invalid, or signing failed.
    pub fn for_agent(
        issuer: &IssuerKey,
        deployed: Deployed<'_>,
        chance: &[u8; CHANCE_BYTES],
    ) -> Result<Self, MakeError> {
        let (between, nonces) = chance.split_at(32);
        let array = |bytes: &[u8]| bytes.try_into().unwrap_or([0; 16]);
        let (first, second) = nonces.split_at(16);
        let between = HolderKey::from_secret(between.try_into().unwrap_or(&[0; 32]));
        let (begin, end) = deployed.times;
        let caveats = Caveats {
            not_before: Some(begin),
            expires: Some(end),
            tenant: Some(deployed.agent.tenant.clone()),
            ..Caveats::default()
        };
        let terms = Terms {
            subject: Some(deployed.behalf.clone()),
            rights: deployed.rights.clone(),
            caveats,
            holder: Some(between.public()),
        };
        let issued = Self::issue(issuer, deployed.trust_domain, terms, array(first))?;
        let terms = Terms {
            subject: Some(Principal::Agent(deployed.agent.clone())),
            rights: deployed.rights,
            caveats: Caveats::default(),
            holder: Some(deployed.holder),
        };
        issued.attenuate(&between, terms, array(second))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cast::{BEGIN, END, at, domain, issuer, issuers, rights};
    use crate::{
        allow::Request,
        extend::{Narrowing, Next},
        issuers::Revoked,
        right::Right,
        verify::verify,
    };

    #[test]
    fn agent_token_allows_its_rights_only_to_that_agent() {
        let (behalf, agent) = (
            "operator:ann".parse().unwrap(),
            "acme/one".parse::<Principal>().unwrap(),
        );
        let key = AgentKeys::from_secret(&[9; 64]).of(agent.as_agent().unwrap());
        let deployed = Deployed {
            trust_domain: domain(),
            behalf: &behalf,
            agent: agent.as_agent().unwrap(),
            holder: key.public(),
            rights: rights(&["send acme/*"]),
            times: (at(BEGIN), at(END)),
        };
        let token = Token::for_agent(&issuer(1), deployed, &[7; CHANCE_BYTES]).unwrap();
        let revoked = Revoked::default();
        let held = verify(&token, &issuers(), &revoked, at(BEGIN)).unwrap();
        let next = Next {
            subject: agent.clone(),
            holder: None,
            less: Narrowing::default(),
        };
        let verified = held.extended(&key, next, &revoked, at(BEGIN)).unwrap();
        let right = Right::send(&"acme/two".parse().unwrap());
        let tenant = "acme".parse().unwrap();
        let ask = |presenter: Option<&Principal>, tenant| {
            let request = Request {
                presenter,
                tenant,
                ..Request::new(&right, at(BEGIN))
            };
            // The bytes that are kept are no use without the key.
            assert!(held.authorize(&request).is_err());
            verified.authorize(&request)
        };
        let allowed = ask(Some(&agent), Some(&tenant)).unwrap();
        let subjects: Vec<_> = allowed.subjects().flatten().cloned().collect();
        assert_eq!(subjects, [behalf.clone(), agent.clone(), agent.clone()]);
        assert_eq!(allowed.behalf().count(), 0, "only the requester itself");
        assert!(ask(Some(&behalf), Some(&tenant)).is_err());
        assert!(ask(None, Some(&tenant)).is_err());
        assert!(ask(Some(&agent), None).is_err());
    }

    #[test]
    fn each_agent_key_is_derived_only_from_the_secret() {
        let of = |secret: u8, agent: &str| {
            let keys = AgentKeys::from_secret(&[secret; 64]);
            keys.of(&Address::parse_actor(agent).unwrap()).public()
        };
        assert_eq!(of(1, "acme/one"), of(1, "acme/one"));
        assert_eq!(of(1, "acme/one"), of(1, "acme/one/ann"));
        assert_ne!(of(1, "acme/one"), of(1, "acme/two"));
        assert_ne!(of(1, "acme/one"), of(1, "other/one"));
        assert_ne!(of(1, "acme/one"), of(2, "acme/one"));
        let keys = AgentKeys::from_secret(&[1; 64]);
        assert!(!format!("{keys:?}").contains('1'));
    }
}
