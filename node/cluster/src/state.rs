//! The cluster state that the CA signs: trust bundle, members, control nodes and removals. Any member can forward it,
//! and none can change it. Pure.

use std::{
    collections::BTreeSet,
    fmt,
    str::FromStr,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

pub use caxton_metadata::state_row::State;
use caxton_metadata::{codec::decode_exact, state_row::DecodeStateError};
use caxton_pki::{
    CertificateDer, CertificateSummary, IssuerId, RevocationStatus, TrustBundle, TrustBundleError,
    fingerprint, issued_by, statement_issuer,
};
use serde::{Deserialize, Serialize};
use serde_with::{As, Bytes};

mod lists;

pub(super) use lists::has_valid_lists;
use lists::{lacks, supersedes};

/// The context of the signature.
pub(crate) const CONTEXT: &str = "cluster state";
/// 4.5 MiB, the largest replicated row: a bundle with two roots has 58 KB, a full revocation list 406 KB, 1,024 names
/// 64 KB. Caxton 0.1 used the rest for its access state.
pub(crate) const STATE_BYTES_MAX: usize = (9 << 20) / 2;

/// The number of provisional states between two that members have confirmed.
const CONFIRMED_STEP: u64 = 1 << 20;
/// 70 years of a thousand confirmed changes a second after [`GROUP_VERSION`]. A higher version was forged with a stolen
/// key.
const VERSION_MAX: u64 = 1 << 62;
/// The first version that members confirm to a CA that other nodes can continue. Until then one node has the CA, as in earlier
/// releases, and a later start of an old copy of that node is recognized by this.
const GROUP_VERSION: u64 = 1 << 61;

/// Whether the state was signed for a cluster that can lose any node, also the one with the CA.
pub(crate) const fn has_control_group(version: u64) -> bool {
    version >= GROUP_VERSION
}

/// The version of a confirmed state in such a cluster.
///
/// INVARIANT: not before another node can lead. Until then a backup of the only node with the CA takes its place, with an
/// earlier release too, and members must accept what it signs.
pub(crate) fn group_version(version: u64) -> u64 {
    version.max(GROUP_VERSION)
}

/// The version of the state after `last`.
///
/// INVARIANT: every state of an isolated CA that was restored from a backup ranks below the next state that members had
/// confirmed before. So members keep their state, and the CA merges it. This does not depend on a clock.
pub(crate) fn next_version(last: u64, is_confirmed: bool) -> u64 {
    if is_confirmed {
        (last / CONFIRMED_STEP + 1).saturating_mul(CONFIRMED_STEP)
    } else {
        last.saturating_add(1)
    }
}

/// Whether a state was signed before members confirmed the previous one.
pub(crate) const fn is_provisional(version: u64) -> bool {
    !version.is_multiple_of(CONFIRMED_STEP)
}

/// The encoding on disk and between nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Signed {
    #[serde(with = "As::<Bytes>")]
    state: Vec<u8>,
    #[serde(with = "As::<Bytes>")]
    signature: Vec<u8>,
}

/// The order of states.
///
/// SECURITY: the age of the signing authority comes first. Whoever has stolen its key can sign any version, but ranks
/// below every state of the next authority.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rank {
    /// The start of the signing certificate's validity, in Unix seconds.
    since_s: u64,
    version: u64,
}

impl Rank {
    /// As [`has_control_group`].
    pub(crate) const fn has_control_group(self) -> bool {
        has_control_group(self.version)
    }
}

impl fmt::Display for Rank {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.since_s, self.version)
    }
}

/// The text does not contain a rank.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ParseRankError;

impl FromStr for Rank {
    type Err = ParseRankError;

    /// Parses the rank at the start of a mark.
    fn from_str(mark: &str) -> Result<Self, Self::Err> {
        let mut parts = mark.split('.').map(str::parse);
        match (parts.next(), parts.next()) {
            (Some(Ok(since_s)), Some(Ok(version))) => Ok(Self { since_s, version }),
            _ => Err(ParseRankError),
        }
    }
}

/// A verified cluster state, with its signed bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SignedState {
    pub state: State,
    pub bundle: TrustBundle,
    pub(crate) bytes: Vec<u8>,
    pub(crate) rank: Rank,
}

/// The state is not valid or not accepted. The current one stays.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum StateError {
    #[error("the cluster's state is malformed")]
    Malformed,
    #[error("the trust bundle of the cluster's state is unusable")]
    Bundle(#[source] TrustBundleError),
    #[error("the cluster's state is not signed by an authority that is trusted")]
    Signature,
    #[error("the cluster's state is damaged")]
    Damaged,
    #[error("the state belongs to another cluster")]
    OtherCluster,
    #[error("the state does not contain the expected root certificate")]
    OtherRoot,
    #[error("the state has a root certificate that no trusted root has certified")]
    Root,
    #[error("the state has the version of this node's state, but other content")]
    Conflict,
    /// A later version of Caxton signed the state.
    #[error(
        "the cluster's state has format {0}, which this node cannot read: update Caxton on this node"
    )]
    Newer(u64),
    /// The CA was restored from a backup and has not merged the members' state.
    #[error(
        "the state lacks revocations or members that this node knows: the CA was restored from a backup"
    )]
    Forgets,
}

/// A state that is signed by an authority of the cluster, but may be older than the current one.
#[derive(Clone, Debug)]
pub(crate) struct Offered {
    pub(crate) state: State,
    pub(crate) bundle: TrustBundle,
    pub(crate) rank: Rank,
}

impl From<&SignedState> for Offered {
    fn from(held: &SignedState) -> Self {
        Self {
            state: held.state.clone(),
            bundle: held.bundle.clone(),
            rank: held.rank,
        }
    }
}

/// Encodes a state with its signature.
pub(crate) fn assemble(
    state: &State,
    sign: impl FnOnce(&[u8]) -> Option<Vec<u8>>,
) -> Option<Vec<u8>> {
    let body = state.encode();
    let signature = sign(&body)?;
    let signed = Signed {
        state: body,
        signature,
    };
    postcard::to_vec(&signed).ok()
}

/// The same with the signature of this authority.
pub(crate) fn signed_by(
    ca: &caxton_ca::CaFolder,
    state: &State,
) -> Result<Vec<u8>, caxton_ca::CaError> {
    let signature = ca.sign_statement(CONTEXT, &state.encode())?;
    assemble(state, |_| Some(signature)).ok_or(caxton_pki::IssueError::Sign.into())
}

fn parse(bytes: &[u8]) -> Result<(State, TrustBundle, Signed), StateError> {
    if bytes.len() > STATE_BYTES_MAX {
        return Err(StateError::Malformed);
    }
    let signed: Signed = decode_exact(bytes).map_err(|_malformed| StateError::Malformed)?;
    let state = State::decode(&signed.state).map_err(|error| match error {
        DecodeStateError::Malformed => StateError::Malformed,
        DecodeStateError::Newer(format) => StateError::Newer(format),
    })?;
    let bundle = TrustBundle::decode(&state.bundle).map_err(StateError::Bundle)?;
    Ok((state, bundle, signed))
}

/// Finds the signer among `authorities`, and the start of its validity. `trusted` must not have revoked it.
fn signer(
    signed: &Signed,
    authorities: &[CertificateDer<'static>],
    trusted: &TrustBundle,
    now: SystemTime,
) -> Result<(IssuerId, u64), StateError> {
    let found = statement_issuer(authorities, CONTEXT, &signed.state, &signed.signature, now)
        .ok_or(StateError::Signature)?;
    let own = || {
        let is_own = |one: &&CertificateDer<'static>| IssuerId::of(one) == Ok(found);
        authorities.iter().filter(is_own)
    };
    if own().any(|one| is_revoked(one, trusted, now)) {
        return Err(StateError::Signature);
    }
    Ok((found, own().map(since).max().unwrap_or_default()))
}

/// Whether a list of `trusted` revokes the certificate, even a list that is not valid now.
pub(super) fn is_revoked(
    certificate: &CertificateDer<'_>,
    trusted: &TrustBundle,
    now: SystemTime,
) -> bool {
    let roots = trusted.mesh_roots().iter();
    let mut above = roots.chain(trusted.intermediates());
    above.any(|above| {
        let status = trusted.revocations().status(certificate, above, now);
        matches!(status, RevocationStatus::Revoked { .. })
    })
}

fn since(certificate: &CertificateDer<'static>) -> u64 {
    CertificateSummary::parse(certificate)
        .ok()
        .and_then(|summary| summary.not_before.duration_since(UNIX_EPOCH).ok())
        .map_or(0, |since| since.as_secs())
}

/// Whether a trusted root signed the certificate.
fn is_under(certificate: &CertificateDer<'_>, trusted: &TrustBundle) -> bool {
    let mut roots = trusted.mesh_roots().iter();
    roots.any(|root| issued_by(certificate, root))
}

/// Whether trusted roots certify the mesh roots in `offered`.
///
/// SECURITY: an intermediate can sign a state, but must not introduce a root. A new root comes with a new intermediate
/// that the old root has certified too, which needs the old root's key. An intermediate that is already known does not
/// prove this, because whoever has its key could put any root above it.
fn vouched(trusted: &TrustBundle, offered: &TrustBundle, now: SystemTime) -> bool {
    let known = |id: &IssuerId| {
        let mut held = trusted.intermediates().iter();
        held.any(|one| IssuerId::of(one) == Ok(*id))
    };
    let is_vouched = |root: &CertificateDer<'static>| {
        let all = || offered.intermediates().iter();
        all().filter(|one| issued_by(one, root)).any(|below| {
            let Ok(id) = IssuerId::of(below) else {
                return false;
            };
            let mut same = all().filter(|one| IssuerId::of(one) == Ok(id));
            !known(&id) && same.any(|one| is_under(one, trusted) && !is_revoked(one, trusted, now))
        })
    };
    let mut roots = offered.mesh_roots().iter();
    roots.all(|root| trusted.mesh_roots().contains(root) || is_vouched(root))
}

/// Whether the web roots of a verified state are known, or a new intermediate has signed it.
///
/// SECURITY: only a mesh root can certify a new intermediate, so the key of a known one is not enough to introduce a web root.
fn has_vouched_web_roots(
    trusted: &TrustBundle,
    offered: &TrustBundle,
    bytes: &[u8],
    now: SystemTime,
) -> bool {
    let is_by_new = |signed: Signed| {
        statement_issuer(
            trusted.intermediates(),
            CONTEXT,
            &signed.state,
            &signed.signature,
            now,
        )
        .is_none()
    };
    let mut web = offered.web_roots().iter();
    web.all(|root| trusted.web_roots().contains(root)) || decode_exact(bytes).is_ok_and(is_by_new)
}

/// Verifies the first state of a node that joins and knows only the root's SHA-256. An authority that is certified by
/// exactly this root must have signed it.
pub(crate) fn first(
    bytes: &[u8],
    root: &[u8; 32],
    now: SystemTime,
) -> Result<SignedState, StateError> {
    let (state, bundle, signed) = parse(bytes)?;
    let mut roots = bundle.mesh_roots().iter();
    let root = roots
        .find(|known| fingerprint(known).as_bytes() == root)
        .ok_or(StateError::OtherRoot)?;
    let (found, since_s) = signer(&signed, bundle.intermediates(), &bundle, now)?;
    // SECURITY: a member could add roots and authorities of its own beside the real ones.
    let mut authorities = bundle.intermediates().iter();
    if !authorities.any(|one| IssuerId::of(one) == Ok(found) && issued_by(one, root)) {
        return Err(StateError::Signature);
    }
    Ok(held(state, bundle, bytes, since_s))
}

/// Reads the state from this node's disk. One of its own authorities must have signed it, which detects damage. That
/// authority is not verified: a process that can write this file can also read the node's keys.
pub(crate) fn own(bytes: &[u8], now: SystemTime) -> Result<SignedState, StateError> {
    let (state, bundle, signed) = parse(bytes)?;
    let since_s = match signer(&signed, bundle.intermediates(), &bundle, now) {
        Ok((_, since_s)) => since_s,
        // The authority may have expired, or the clock may be wrong. The rank must not depend on that: with a lower
        // one, older states would be accepted as newer.
        Err(_) => {
            let signs = |one: &&CertificateDer<'static>| {
                let (issuers, begun) = (std::slice::from_ref(*one), since(one));
                let begun = UNIX_EPOCH + Duration::from_secs(begun);
                statement_issuer(issuers, CONTEXT, &signed.state, &signed.signature, begun)
                    .is_some()
            };
            let signers = bundle.intermediates().iter().filter(signs);
            signers.map(since).max().ok_or(StateError::Damaged)?
        }
    };
    Ok(held(state, bundle, bytes, since_s))
}

/// Decodes a state whose signature is invalid, as most inputs of a fuzzer are.
#[cfg(any(test, fuzzing))]
pub(crate) fn unsigned(bytes: &[u8]) -> Result<SignedState, StateError> {
    parse(bytes).map(|(state, bundle, _)| held(state, bundle, bytes, 0))
}

fn held(state: State, bundle: TrustBundle, bytes: &[u8], since_s: u64) -> SignedState {
    let version = state.version;
    SignedState {
        state,
        bundle,
        bytes: bytes.to_vec(),
        rank: Rank { since_s, version },
    }
}

/// Whether `later` lacks members or removals of `earlier`. A regular successor never does.
fn forgets(later: &State, earlier: &State) -> bool {
    let known: BTreeSet<&String> = later.members.iter().chain(&later.removed).collect();
    let mut names = earlier.members.iter().chain(&earlier.removed);
    names.any(|name| !known.contains(name))
}

impl SignedState {
    /// Verifies that an authority of this cluster signed `bytes`.
    ///
    /// SECURITY: under a root that is trusted *now*, before anything in the new state is used.
    pub(crate) fn verified(&self, bytes: &[u8], now: SystemTime) -> Result<Offered, StateError> {
        let (state, bundle, signed) = parse(bytes)?;
        if state.cluster != self.state.cluster {
            return Err(StateError::OtherCluster);
        }
        let brought = bundle.intermediates().iter();
        let brought = brought.filter(|one| is_under(one, &self.bundle)).cloned();
        let authorities: Vec<_> = self
            .bundle
            .intermediates()
            .iter()
            .cloned()
            .chain(brought)
            .collect();
        let (_, since_s) = signer(&signed, &authorities, &self.bundle, now)?;
        let version = state.version;
        Ok(Offered {
            state,
            bundle,
            rank: Rank { since_s, version },
        })
    }

    /// Verifies `bytes` and returns them as the new state; none if they are not newer than this one.
    ///
    /// SECURITY: revocations are append-only. A state that lacks one is refused, whatever its rank.
    pub(crate) fn next(&self, bytes: &[u8], now: SystemTime) -> Result<Option<Self>, StateError> {
        let Offered {
            state,
            bundle: offered,
            rank,
        } = self.verified(bytes, now)?;
        if rank < self.rank {
            return Ok(None);
        }
        if rank == self.rank {
            return if state == self.state {
                Ok(None)
            } else {
                Err(StateError::Conflict)
            };
        }
        if !vouched(&self.bundle, &offered, now)
            || !has_vouched_web_roots(&self.bundle, &offered, bytes, now)
        {
            return Err(StateError::Root);
        }
        // Lists that a node has signed without a leader may have higher numbers than the CA's, or the same. They must not
        // hide its later revocations.
        let mut bundle =
            if is_provisional(self.state.version) && supersedes(&offered, &self.bundle, now) {
                offered
            } else {
                // Revocation lists that are newer here are kept.
                self.bundle
                    .replaced_by(offered)
                    .map_err(StateError::Bundle)?
            };
        if forgets(&state, &self.state) || lacks(&bundle, &self.bundle, now) {
            return Err(StateError::Forgets);
        }
        bundle.keep_valid_lists(&self.bundle, now);
        Ok(Some(held(state, bundle, bytes, rank.since_s)))
    }

    /// Whether an old copy of the node that once had the only CA signed `offered`, while other nodes have continued the CA.
    pub(crate) const fn voids(&self, offered: &Offered) -> bool {
        self.rank.has_control_group() && !offered.rank.has_control_group()
    }

    /// Whether the CA, which has this state, lacks something in `offered` because it was restored from a backup.
    ///
    /// SECURITY: the changes of an old copy of another node are void. Merging them would revive what the copy does not know to be
    /// revoked.
    pub(crate) fn is_behind(&self, offered: &Offered, now: SystemTime) -> bool {
        if self.voids(offered) {
            return false;
        }
        let Offered {
            state,
            bundle,
            rank,
        } = offered;
        let is_later = *rank > self.rank || (*rank == self.rank && *state != self.state);
        let is_lost = forgets(&self.state, state) || lacks(&self.bundle, bundle, now);
        state.version < VERSION_MAX && (is_later || is_lost)
    }

    /// Whether everything that `bytes` revoke is revoked here, so that this node can keep its own state.
    pub(crate) fn covers(&self, bytes: &[u8], now: SystemTime) -> bool {
        self.verified(bytes, now).is_ok_and(|older| {
            !forgets(&self.state, &older.state) && !lacks(&self.bundle, &older.bundle, now)
        })
    }

    /// The mark of this state: its rank and the start of its hash.
    pub(crate) fn mark(&self) -> String {
        let hash = fingerprint(&self.bytes).to_string();
        let start: String = hash.chars().take(16).collect();
        format!("{}.{start}", self.rank)
    }

    /// Whether a chain is from the newest authority of this state.
    pub(crate) fn is_newest(&self, chain: &[CertificateDer<'static>]) -> bool {
        let intermediates = self.bundle.intermediates();
        // Of several that were created in the same second, any will do.
        let newest = intermediates.iter().map(since).max();
        let mut of_newest = intermediates
            .iter()
            .filter(|one| Some(since(one)) == newest);
        chain
            .first()
            .is_none_or(|leaf| of_newest.any(|one| issued_by(leaf, one)))
    }
}

#[cfg(test)]
mod tests;
