//! This node's key for issuing capability tokens. It is created at the first start; its public half lies beside it.

use std::{fs, path::Path, sync::Arc};

use caxton_actors::ports::{TokenAuthority, Version, remote::delegates};
use caxton_capabilities::{
    Address, AgentKeys, CHANCE_BYTES, Deployed, Grant, HolderKey, Issuer, IssuerKey, Issuers,
    LIFETIME_SECONDS_MAX, Moment, Rights, Token, TrustDomain,
    hex::{hex, unhex},
};
use caxton_environment::{
    Environment,
    key_files::{IdentityError, read_text, refuse_exposed},
};
use caxton_files::durable;
use caxton_metadata::NodeKeys;
use zeroize::Zeroizing;

const KEY: &str = "token-issuer.key";
const PUBLIC: &str = "token-issuer.pub";
/// Prefix of the key file's text.
const PREFIX: &str = "cxik1_";
const OTHER_KEY: &str = "the key does not match `token-issuer.pub`: restore both files from a backup. Without one, remove `token-issuer.pub`, and deploy the agents again if their messages are refused";

/// Issues tokens to the agents of this node, and derives the keys that hold them.
pub struct TokenIssuer {
    key: IssuerKey,
    agents: AgentKeys,
    trust_domain: TrustDomain,
    environment: Arc<Environment>,
}

impl std::fmt::Debug for TokenIssuer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TokenIssuer")
            .field("key", &self.key.public().id())
            .finish_non_exhaustive()
    }
}

impl TokenIssuer {
    /// Opens the key in the data folder, or creates it. `spiffe_id` is the node's.
    pub fn open(
        data: &Path,
        spiffe_id: &str,
        environment: &Arc<Environment>,
    ) -> Result<Self, IdentityError> {
        let path = data.join(KEY);
        if !path.exists() {
            let _usually_none = fs::remove_file(data.join(PUBLIC));
            let secret: Zeroizing<[u8; 64]> = Zeroizing::new(environment.bytes());
            let text = Zeroizing::new(format!("{PREFIX}{}\n", hex(&*secret)));
            durable::write(&path, text.as_bytes(), 0o600)?;
        }
        refuse_exposed(&path)?;
        let content = |reason: &str| IdentityError::Content {
            path: path.clone(),
            reason: reason.to_owned(),
        };
        let text = read_text(&path)?;
        let digits = text.trim().strip_prefix(PREFIX);
        let secret = digits.and_then(unhex).map(Zeroizing::new).ok_or_else(|| {
            content("the file contains no key for tokens; remove it to have a new one created, then deploy the agents again")
        })?;
        let key = IssuerKey::from_secret(&secret).map_err(|error| content(&error.to_string()))?;
        let public = format!("{}\n", hex(&key.public().to_bytes()));
        match fs::read(data.join(PUBLIC)) {
            Ok(known) if known.trim_ascii() == public.trim().as_bytes() => {}
            // Any bytes are a key, and with another one the tokens of all agents would be invalid.
            Ok(_) => return Err(content(OTHER_KEY)),
            Err(_) => durable::write(&data.join(PUBLIC), public.as_bytes(), 0o644)?,
        }
        let trust_domain = spiffe_id.strip_prefix("spiffe://").unwrap_or(spiffe_id);
        let trust_domain = trust_domain.split('/').next().unwrap_or_default();
        Ok(Self {
            key,
            agents: AgentKeys::from_secret(&secret),
            trust_domain: trust_domain
                .parse()
                .map_err(|error: caxton_capabilities::TermsError| content(&error.to_string()))?,
            environment: Arc::clone(environment),
        })
    }

    /// The cluster that this node issues tokens for.
    pub const fn trust_domain(&self) -> &TrustDomain {
        &self.trust_domain
    }

    /// The keys that other nodes need to verify and to delegate tokens.
    pub fn public_keys(&self) -> NodeKeys {
        NodeKeys {
            issuer: self.key.public().clone(),
            holder: delegates().map(|agent| self.agents.of(&agent).public()),
        }
    }

    /// The issuers that this node trusts: itself.
    pub fn issuers(&self) -> Result<Issuers, String> {
        let until = Moment::from_seconds(0).map(|begin| begin.after(u64::MAX));
        let until = until.ok_or("the end of time cannot be represented")?;
        let own = Issuer::of_cluster(self.key.public().clone(), until);
        let own = own.map_err(|error| error.to_string())?;
        Issuers::try_new(self.trust_domain.clone(), 1, [own]).map_err(|error| error.to_string())
    }
}

impl TokenIssuer {
    /// A token for `agent` that `key` holds.
    ///
    /// # Errors
    /// As [`TokenAuthority::issue`].
    pub fn issue_with(
        &self,
        key: &HolderKey,
        agent: &Address,
        version: &Version,
    ) -> Result<Vec<u8>, String> {
        let grants = version.rights.iter().map(|text| text.parse::<Grant>());
        let grants: Vec<Grant> = grants
            .collect::<Result<_, _>>()
            .map_err(|error| error.to_string())?;
        let begin = Moment::of(self.environment.now())
            .ok_or("the clock shows a time that cannot be represented")?;
        let deployed = Deployed {
            trust_domain: self.trust_domain.clone(),
            behalf: &version.deployed_by,
            agent,
            holder: key.public(),
            rights: Rights::try_new(grants).map_err(|error| error.to_string())?,
            times: (begin, begin.after(LIFETIME_SECONDS_MAX)),
        };
        let chance: Zeroizing<[u8; CHANCE_BYTES]> = Zeroizing::new(self.environment.bytes());
        let token = Token::for_agent(&self.key, deployed, &chance);
        token
            .map(|token| token.to_bytes())
            .map_err(|error| error.to_string())
    }

    /// The keys of the agents that are pinned to this node.
    #[must_use]
    pub const fn agent_keys(&self) -> &AgentKeys {
        &self.agents
    }
}

impl TokenAuthority for TokenIssuer {
    fn issue(&self, agent: &Address, version: &Version) -> Result<Vec<u8>, String> {
        self.issue_with(&self.key(agent), agent, version)
    }

    fn key(&self, agent: &Address) -> HolderKey {
        self.agents.of(agent)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_issuer_key_is_created_once_with_a_private_mode() {
        use std::os::unix::fs::PermissionsExt as _;
        let folder = tempfile::tempdir().unwrap();
        let environment = Arc::new(Environment::new());
        let open =
            || TokenIssuer::open(folder.path(), "spiffe://dev.caxton/node/one", &environment);
        let id = open().unwrap().key.public().id();
        assert_eq!(open().unwrap().key.public().id(), id);
        let path = folder.path().join(KEY);
        let mode = fs::metadata(&path).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        assert!(!format!("{:?}", open().unwrap()).contains("cxik1"));
        fs::set_permissions(&path, fs::Permissions::from_mode(0o644)).unwrap();
        assert!(open().is_err(), "others could read it");
    }

    #[test]
    fn damaged_token_issuer_key_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let environment = Arc::new(Environment::new());
        let open =
            || TokenIssuer::open(folder.path(), "spiffe://dev.caxton/node/one", &environment);
        open().unwrap();
        let path = folder.path().join(KEY);
        let whole = fs::read(&path).unwrap();
        for digit in PREFIX.len()..whole.len() - 1 {
            let mut damaged = whole.clone();
            damaged[digit] = if whole[digit] == b'0' { b'1' } else { b'0' };
            fs::write(&path, damaged).unwrap();
            assert!(open().unwrap_err().to_string().contains(OTHER_KEY));
        }
        fs::remove_file(&path).unwrap();
        open().unwrap();
    }

    #[test]
    fn malformed_token_issuer_key_is_reported() {
        let folder = tempfile::tempdir().unwrap();
        let environment = Arc::new(Environment::new());
        for text in ["", "cxik1_12", &format!("cxik1_{}", "é".repeat(64))] {
            durable::write(&folder.path().join(KEY), text.as_bytes(), 0o600).unwrap();
            let refused =
                TokenIssuer::open(folder.path(), "spiffe://dev.caxton/node/one", &environment);
            assert!(
                refused
                    .unwrap_err()
                    .to_string()
                    .contains("no key for tokens"),
                "{text}"
            );
        }
    }
}
