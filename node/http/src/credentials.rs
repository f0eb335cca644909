//! Credentials: which operator an API key, service token, JSON Web Token or client certificate identifies, and
//! whether it is still valid. What the operator may do is decided in `permit`.

use std::{collections::BTreeSet, net::IpAddr, sync::Arc};

use caxton_access::{
    api_keys::KeyOwner,
    jwt::{Login, Logins},
    service::InForce,
    service_tokens::{self, CredentialBasis, ServiceTokens},
    state::{Creation, CreationKind},
};
use caxton_actors::ports::unix_ms;
use caxton_api::codes;
use caxton_capabilities::{EntityId, Name, Principal, Reason, Scopes, hex::hex};
use caxton_cluster::{start::Cluster, state::SignedState};
use caxton_jwt::LEEWAY_SECONDS;
use caxton_pki::{CertificateDer, CertificateSummary, Role, VerifiedChain, VerifyChainError};
use sha2::{Digest as _, Sha256};
use tokio::sync::watch;
use zeroize::Zeroizing;

use super::{
    authenticate::{AuthenticationFailure, JWT_PREFIX},
    extract::{Caller, Method, UnauthenticatedRequest},
    forward::VerifiedKey,
    problem::{Answer, Failure},
    request_events,
};
use crate::app::App;

/// Retry time when the limit of service tokens is reached, in seconds.
const RETRY_S: u64 = 5;

/// The identifier of a credential in logs: 64 bits of its digest. Credentials have 256 random bits, so this does not
/// help to guess them.
pub(super) fn short(kind: &str, digest: &[u8; 32]) -> String {
    let start = digest.first_chunk::<8>().map(|bytes| hex(bytes));
    format!("{kind}_{}", start.unwrap_or_default())
}

/// The client certificate of a connection, verified once. Every request checks whether it is still valid.
#[derive(Debug)]
pub(super) struct Presented {
    verified: Result<Arc<VerifiedChain>, VerifyChainError>,
    /// The certificates, leaf first.
    chain: Arc<[Vec<u8>]>,
    /// Identifier in logs, with the serial number for revocation.
    credential: String,
    pub(super) fingerprint: Option<caxton_pki::Fingerprint>,
    is_post_quantum: bool,
}

/// The identifier of the credential that a request has presented. JSON Web Tokens are many, so they share one.
pub(super) fn identifier(shown: Option<&[u8]>, presented: Option<&Presented>) -> Option<String> {
    match shown {
        Some(token) if token.starts_with(JWT_PREFIX) => Some("jwt".to_owned()),
        Some(key) if key.starts_with(service_tokens::PREFIX.as_bytes()) => {
            Some(short("svc", &Sha256::digest(key).into()))
        }
        Some(key) => Some(short("key", &Sha256::digest(key).into())),
        None => presented.map(|presented| presented.credential.clone()),
    }
}

fn refused(error: &VerifyChainError) -> AuthenticationFailure {
    let failure = AuthenticationFailure::from(format!("invalid client certificate: {error}"));
    match error {
        VerifyChainError::Revoked { .. } => failure.because(Reason::CertificateRevoked),
        _ => failure,
    }
}

/// Checks that the operators and credentials that have created a credential permit its use now, from this address.
pub(super) fn check_lineage(
    app: &App,
    credential: &Creation,
    from: Option<IpAddr>,
) -> Result<(), Reason> {
    let (access, now_ms) = (&app.access.in_force().access, app.environment.expiry_ms());
    access.check_lineage(credential, now_ms, from, |serial| {
        is_revoked_certificate(app, serial)
    })
}

fn is_revoked_certificate(app: &App, serial: &str) -> bool {
    let state = app
        .cluster
        .as_ref()
        .map(|cluster| Arc::clone(&cluster.state().borrow()));
    let known = state.zip(serial.parse().ok());
    known.is_none_or(|(state, serial)| state.bundle.revocations().contains(&serial))
}

/// Where credentials are looked up.
#[derive(Debug)]
pub(super) struct Credentials {
    app: Arc<App>,
    service_tokens: ServiceTokens,
    /// Configured issuers of JSON Web Tokens; none if the node accepts no such tokens.
    logins: Option<Arc<Logins>>,
    /// The issuer of end users' tokens, and the operator as which they send.
    users: Option<(Arc<Logins>, Name)>,
}

impl Credentials {
    /// The credentials that `app` knows.
    pub(super) fn new(app: Arc<App>) -> Self {
        let jwt = app.config.jwt.clone();
        let logins = jwt.map(|jwt| Arc::new(Logins::open(jwt)));
        let users = app.config.users.clone().map(|mut users| {
            users.jwt.issuer = users.jwt.issuer.without_groups();
            (Arc::new(Logins::open(users.jwt)), users.operator)
        });
        Self {
            users,
            app,
            service_tokens: ServiceTokens::default(),
            logins,
        }
    }

    /// Configured issuers of JSON Web Tokens.
    pub(super) fn logins(&self) -> Option<Arc<Logins>> {
        self.logins.clone()
    }

    /// The same with that of end users.
    pub(super) fn issuers(&self) -> Vec<Arc<Logins>> {
        let users = self.users.iter().map(|(issuer, _)| issuer);
        self.logins.iter().chain(users).cloned().collect()
    }

    /// Reloads the keys of the token issuers if they changed; checks at most once a second.
    pub(super) async fn refresh_issuer_keys(&self, now_ns: u64) {
        for logins in self
            .issuers()
            .into_iter()
            .filter(|logins| logins.is_due(now_ns))
        {
            // This fails only while the node is stopping.
            let _stopping = tokio::task::spawn_blocking(move || logins.look()).await;
        }
    }

    /// Verifies the client certificate of a connection, leaf first.
    pub(super) fn present(&self, chain: &[CertificateDer<'_>]) -> Presented {
        let leaf = chain.first().map(|leaf| CertificateSummary::parse(leaf));
        let leaf = leaf.and_then(Result::ok);
        let is_post_quantum = leaf.as_ref().is_some_and(|leaf| leaf.is_post_quantum);
        let serial = leaf.map(|leaf| leaf.serial);
        Presented {
            fingerprint: chain.first().map(|leaf| caxton_pki::fingerprint(leaf)),
            is_post_quantum,
            credential: format!("crt_{}", serial.unwrap_or_default()),
            verified: self.verify(chain).map(Arc::new),
            chain: chain.iter().map(|one| one.to_vec()).collect(),
        }
    }

    fn verify(&self, chain: &[CertificateDer<'_>]) -> Result<VerifiedChain, VerifyChainError> {
        let (leaf, above) = chain.split_first().ok_or(VerifyChainError::Malformed)?;
        let held = self
            .cluster_state()
            .ok_or(VerifyChainError::UnknownIssuer)?;
        let now = self.app.environment.now();
        held.bundle.verify_caller(leaf, above, now)
    }

    /// The trust anchors and revocation lists of the cluster.
    fn cluster_state(&self) -> Option<Arc<SignedState>> {
        let cluster = self.app.cluster.as_ref()?;
        Some(Arc::clone(&cluster.state().borrow()))
    }

    /// Identifies the caller by the API key, service token or JSON Web Token in the request, or by the certificate of
    /// the connection.
    ///
    /// # Errors
    /// The credential is missing or invalid, or not accepted from this address.
    pub(super) fn authenticate(
        &self,
        shown: Option<&[u8]>,
        presented: Option<&Presented>,
        origin: &UnauthenticatedRequest,
    ) -> Result<Caller, AuthenticationFailure> {
        // SECURITY: the certificate comes first, so that a valid key does not hide an invalid certificate.
        let certified = presented.map(|presented| self.by_certificate(presented, origin));
        let certified = certified.transpose().map_err(|mut failure| {
            failure.is_of_certificate = true;
            failure
        })?;
        let forwarded_by = origin.forwarded_by.as_deref();
        if let (None, Some(key)) = (shown, forwarded_by.and_then(|by| by.verified.as_ref())) {
            return self.by_verified_key(key, origin);
        }
        let Some(shown) = shown else {
            return certified.ok_or_else(|| Reason::NoCredential.into());
        };
        let caller = if shown.starts_with(JWT_PREFIX) {
            self.by_jwt(shown, origin)?
        } else {
            self.by_key(shown, origin)?
        };
        match certified {
            None => Ok(caller),
            Some(other) if other.principal != caller.principal => Err(
                "the client certificate and the Authorization header identify different operators"
                    .into(),
            ),
            Some(other) => Ok(Caller {
                basis: caller.basis.and(other.basis),
                ..caller
            }),
        }
    }

    /// Identifies the caller by an API key or service token.
    fn by_key(
        &self,
        shown: &[u8],
        origin: &UnauthenticatedRequest,
    ) -> Result<Caller, AuthenticationFailure> {
        let digest: [u8; 32] = Sha256::digest(shown).into();
        // SECURITY: setting the clock back does not make expired keys valid.
        let now_ms = self.app.environment.expiry_ms();
        let is_service = shown.starts_with(service_tokens::PREFIX.as_bytes());
        let (key_owner, credential, basis, method) = if is_service {
            let service = self.service_tokens.get(&digest, now_ms);
            let service = service.ok_or("unknown or expired service token")?;
            // SECURITY: a service token ends with the credential that it was obtained with.
            self.check_basis(&service.basis, origin.trusted_address())?;
            let credential = format!("{} {}", service.credential, short("svc", &digest));
            let (basis, method) = (service.basis, Method::ServiceToken);
            (service.owner, credential, basis, method)
        } else {
            let key_owner = self.key_owner(&digest, origin.trusted_address())?;
            let basis = CredentialBasis {
                key: Some(digest),
                ..CredentialBasis::default()
            };
            (key_owner, short("key", &digest), basis, Method::ApiKey)
        };
        self.key_caller(key_owner, credential, basis, method, origin)
    }

    /// The operator and the limits of an API key that is valid now, from this address.
    fn key_owner(&self, digest: &[u8; 32], from: Option<IpAddr>) -> Result<Arc<KeyOwner>, Reason> {
        let keys = &self.app.access.in_force().keys;
        let owner = keys.authenticate(digest, self.app.environment.expiry_ms(), from)?;
        // The revocation of its own operator is reported as such.
        if let Some(name) = keys
            .name_of(digest)
            .filter(|_| self.is_operator(&owner.operator))
        {
            check_lineage(&self.app, &CreationKind::Key.named(name), from)?;
        }
        Ok(owner)
    }

    /// Identifies the caller by a credential that another node has verified.
    fn by_verified_key(
        &self,
        verified: &VerifiedKey,
        origin: &UnauthenticatedRequest,
    ) -> Result<Caller, AuthenticationFailure> {
        let (mut key_owner, credential) = match &verified.digest {
            Some(digest) => (
                self.key_owner(digest, origin.trusted_address())?,
                short("key", digest),
            ),
            None => {
                let node = origin.forwarded_by.as_deref().map(|by| &*by.node);
                let owner = KeyOwner::unrestricted(self.app.access.owner().clone());
                (
                    Arc::new(owner),
                    format!("owner:{}", node.unwrap_or_default()),
                )
            }
        };
        let mut method = Method::ApiKey;
        if let Some(scopes) = &verified.token_scopes {
            let scopes = Scopes::parse(scopes.iter().map(String::as_str)).ok();
            let scopes = scopes.filter(|scopes| key_owner.scopes.include(scopes));
            key_owner = Arc::new(key_owner.narrowed(scopes.ok_or(Reason::Scope)?));
            method = Method::ServiceToken;
        }
        let basis = CredentialBasis {
            key: verified.digest,
            ..CredentialBasis::default()
        };
        self.key_caller(key_owner, credential, basis, method, origin)
    }

    /// The caller with a valid key, unless the operator was revoked.
    fn key_caller(
        &self,
        key_owner: Arc<KeyOwner>,
        credential: String,
        basis: CredentialBasis,
        method: Method,
        origin: &UnauthenticatedRequest,
    ) -> Result<Caller, AuthenticationFailure> {
        // SECURITY: policies refuse revoked operators too, but not every path evaluates policies.
        let trust = self.app.tree.trust.now();
        if trust
            .snapshot()
            .revoked_operators
            .contains(&key_owner.operator)
        {
            return Err(Reason::OperatorRevoked.into());
        }
        // A service token from a JSON Web Token is based on nothing that is deleted with its operator.
        if !self.is_operator(&key_owner.operator) {
            return Err(
                AuthenticationFailure::from("the operator was revoked or deleted")
                    .because(Reason::OperatorRevoked),
            );
        }
        Ok(Caller {
            principal: Principal::Operator(key_owner.operator.clone()),
            groups: key_owner.login.clone().unwrap_or_default(),
            key_owner,
            credential,
            basis,
            method,
            chain: Arc::default(),
            user: None,
            origin: origin.clone(),
        })
    }

    /// Identifies the caller by a JSON Web Token: an operator in the access state, or the owner. Every failure
    /// gives the caller the same text.
    fn by_jwt(
        &self,
        shown: &[u8],
        origin: &UnauthenticatedRequest,
    ) -> Result<Caller, AuthenticationFailure> {
        if self.logins.is_none() && self.users.is_none() {
            return Err("this node does not accept JSON Web Tokens".into());
        }
        let token = str::from_utf8(shown)
            .map_err(|_other| AuthenticationFailure::token("the token is not UTF-8"))?;
        let in_force = self.app.access.in_force();
        let (login, user) = self
            .identify(token, &in_force)
            .map_err(AuthenticationFailure::token)?;
        // SECURITY: setting the clock back does not make expired tokens valid.
        let leeway_ms = LEEWAY_SECONDS * 1_000;
        if self.app.environment.expiry_ms() >= login.until_ms.saturating_add(leeway_ms) {
            return Err(AuthenticationFailure::token(
                "the token expired before the clock was set back",
            ));
        }
        if !self.is_operator(&login.operator) {
            let is_known = in_force.access.operators.contains_key(&login.operator);
            return Err(if is_known {
                AuthenticationFailure::token("the token identifies an operator who was revoked")
                    .because(Reason::OperatorRevoked)
            } else {
                AuthenticationFailure::token("the token identifies no operator of this cluster")
            });
        }
        Ok(Caller {
            principal: Principal::Operator(login.operator.clone()),
            key_owner: Arc::new(KeyOwner::unrestricted(login.operator)),
            credential: match &user {
                Some(user) => format!("{} user:{user}", short("usr", &login.digest)),
                None => short("jwt", &login.digest),
            },
            basis: CredentialBasis {
                until_ms: Some(login.until_ms),
                ..CredentialBasis::default()
            },
            method: Method::Jwt,
            chain: Arc::default(),
            user,
            groups: Arc::new(login.groups),
            origin: origin.clone(),
        })
    }

    /// The operator of a token, and its end user if it is of their issuer. An error is the text for the audit log.
    fn identify(
        &self,
        token: &str,
        in_force: &InForce,
    ) -> Result<(Login, Option<EntityId>), String> {
        let (now_ms, mut reasons) = (unix_ms(self.app.environment.now()), Vec::new());
        // SECURITY: users come first, so that a token with both audiences has their few rights.
        if let Some((issuer, operator)) = &self.users {
            match issuer.claims(token, now_ms) {
                Ok(claims) => {
                    let user = claims
                        .subject
                        .parse()
                        .map_err(|_invalid| "the token's `sub` is not the id of an entity")?;
                    let login = Login {
                        operator: operator.clone(),
                        // SECURITY: the groups of an application are not those of the cluster.
                        groups: BTreeSet::new(),
                        until_ms: claims.expires.saturating_mul(1_000),
                        // All tokens of a user share one rate limit.
                        digest: Sha256::digest(&claims.subject).into(),
                    };
                    return Ok((login, Some(user)));
                }
                Err(why) => reasons.push(format!("auth.users: {why}")),
            }
        }
        match self
            .logins
            .as_ref()
            .map(|logins| logins.identify(token, &in_force.identities, now_ms))
        {
            Some(Ok(login)) => return Ok((login, None)),
            Some(Err(why)) => reasons.insert(0, why.to_string()),
            None => {}
        }
        Err(reasons.join("; "))
    }

    /// Identifies the caller by a client certificate: an operator in the access state, or the owner.
    fn by_certificate(
        &self,
        presented: &Presented,
        origin: &UnauthenticatedRequest,
    ) -> Result<Caller, AuthenticationFailure> {
        let chain = presented.verified.as_ref().map_err(refused)?;
        if !presented.is_post_quantum && !self.app.config.api.classical_certificates {
            return Err(
                "this node accepts no classical client certificates (api.classical_certificates)"
                    .into(),
            );
        }
        let basis = CredentialBasis {
            certificate: Some(Arc::clone(chain)),
            until_ms: Some(unix_ms(chain.not_after())),
            ..CredentialBasis::default()
        };
        // SECURITY: the certificate may have been revoked since the connection was opened.
        self.check_basis(&basis, origin.trusted_address())?;
        let id = chain.id();
        // SECURITY: nodes have client certificates too, and may have the same names as operators.
        let name = (id.role() == Role::Operator).then(|| id.name().parse().ok());
        let name: Name =
            (name.flatten()).ok_or("the client certificate was not issued to an operator")?;
        if !self.is_operator(&name) {
            let text = "the client certificate names an unknown or revoked operator";
            return Err(AuthenticationFailure::from(text).because(Reason::OperatorRevoked));
        }
        Ok(Caller {
            principal: Principal::Operator(name.clone()),
            key_owner: Arc::new(KeyOwner::unrestricted(name)),
            credential: presented.credential.clone(),
            basis,
            method: Method::Certificate,
            chain: Arc::clone(&presented.chain),
            user: None,
            groups: Arc::default(),
            origin: origin.clone(),
        })
    }

    /// Whether the operator exists and is not revoked.
    fn is_operator(&self, name: &Name) -> bool {
        let access = &self.app.access;
        match access.in_force().access.operators.get(name) {
            Some(row) => row.revoked.is_none(),
            None => name == access.owner(),
        }
    }

    /// Checks that what a credential is based on is still valid.
    fn check_basis(
        &self,
        basis: &CredentialBasis,
        from: Option<IpAddr>,
    ) -> Result<(), AuthenticationFailure> {
        let now = self.app.environment.now();
        if let Some(chain) = &basis.certificate {
            let held = self.cluster_state().ok_or(VerifyChainError::UnknownIssuer);
            let checked = held.and_then(|held| held.bundle.check_chain(chain, now));
            checked.map_err(|error| refused(&error))?;
            if let Some(serial) = chain.serial() {
                check_lineage(&self.app, &CreationKind::Certificate.named(serial), from)?;
            }
        }
        if let Some(key) = &basis.key {
            self.key_owner(key, from)?;
        }
        match basis.until_ms {
            // SECURITY: setting the clock back does not make expired credentials valid.
            Some(until) if self.app.environment.expiry_ms() >= until => {
                Err("the credential has expired".into())
            }
            _ => Ok(()),
        }
    }

    /// Whether the credential of `caller` is still valid.
    pub(super) fn is_still_valid(&self, caller: &Caller) -> bool {
        let is_gone = matches!(&caller.principal, Principal::Operator(name) if caller.method == Method::Jwt && !self.is_operator(name));
        !is_gone && (self.check_basis(&caller.basis, caller.origin.trusted_address())).is_ok()
    }

    /// Notifies of changes to the trust anchors and revocation lists of the cluster.
    pub(super) fn trust_changes(&self) -> Option<watch::Receiver<Arc<SignedState>>> {
        self.app.cluster.as_deref().map(Cluster::state)
    }

    /// Whether the certificate with this serial number is on a revocation list of the cluster.
    pub(super) fn is_revoked_certificate(&self, serial: &str) -> bool {
        is_revoked_certificate(&self.app, serial)
    }

    /// Issues a service token with these scopes to the caller, valid for 15 minutes. If that cannot be audited, no token is issued.
    pub(super) async fn service_token(
        &self,
        caller: &Caller,
        scopes: Scopes,
    ) -> Answer<(Zeroizing<String>, u64)> {
        let now = self.app.environment.now();
        let now_ms = self.app.environment.expiry_ms();
        let made = self.service_tokens.make(
            Arc::new(caller.key_owner.narrowed(scopes)),
            caller.credential.clone(),
            caller.basis.clone(),
            now_ms,
            &self.app.environment,
        );
        let event = request_events::session(caller, made.is_some(), &self.app.about.name, now);
        self.app.audit.record(event).await?;
        made.ok_or_else(|| {
            let detail = "the limit of active service tokens is reached: try again later";
            Failure::new(codes::BUSY, detail).retry_after(RETRY_S)
        })
    }
}
