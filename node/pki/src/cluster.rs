//! All authorities of a cluster, and their rotation.
//!
//! A cluster has a mesh root, whose key may be offline, an intermediate that signs the leaves, and a web
//! root. [`ClusterAuthority`] has their certificates, the available keys, and the newest revocation list of
//! each. [`ClusterAuthority::bundle`] is what members trust; with the bundle and the keys the authority can
//! be [loaded](ClusterAuthority::load) again.
//!
//! | step | leaves that are trusted afterwards |
//! |---|---|
//! | [`next_intermediate`](ClusterAuthority::next_intermediate) | those of the old and of the new intermediate |
//! | [`next_root`](ClusterAuthority::next_root) | the same, also by members that know only one of the roots |
//! | [`retire`](ClusterAuthority::retire) | those of the newest intermediate under the newest root |
//! | [`next_web_root`](ClusterAuthority::next_web_root) | those of the old and of the new web root |
//! | [`retire_web_root`](ClusterAuthority::retire_web_root) | those of the newest web root |
//! | [`emergency`](ClusterAuthority::emergency) | those of a new intermediate |
//! | [`disown_former`](ClusterAuthority::disown_former) | those of the newest intermediate; the roots' lists revoke the others |
//!
//! A step that fails changes nothing. The caller decides when a step is due, distributes the bundle, and
//! retires an old authority only once every member has the new bundle. For a compromised *root*, call
//! `next_root` and then `retire` at once.

use std::time::{Duration, SystemTime};

use crate::CertificateDer;
use crate::ServerName;
use crate::authority::{CertificateAuthority, IssueError};
use crate::bundle::{TrustBundle, TrustBundleError};
use crate::issuer::{IssuerId, issued_by};
use crate::key::Signer;
use crate::request::CertificateRequest;
use crate::revocation::{RevocationReason, Revocations, Serial};
use crate::spiffe::{SpiffeId, TrustDomain};

mod adopt;
mod listing;
mod load;
mod rotation;

pub use load::LoadClusterError;

/// Intermediates that may be trusted beside the one that signs: the last one, and one more while a root is
/// rotated.
const FORMER_MAX: usize = 2;
/// Roots of the mesh, or of the web, at one time: the one that goes and the one that comes.
const ROOTS_MAX: usize = 2;

/// Why a rotation or the renewal of a list failed. Nothing has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClusterError {
    /// The step needs the key of a root, and that key is not here.
    #[error("the root's key is required, and it is offline")]
    RootOffline,
    /// There are as many authorities as may be trusted at once.
    #[error("limit of trusted authorities reached: retire an older one first")]
    TooManyAuthorities,
    /// No authority of the cluster whose key is here issued the certificate.
    #[error("the certificate was issued by none of the cluster's available authorities")]
    NotOurs,
    /// A certificate or list could not be signed.
    #[error("a certificate or list could not be signed")]
    Issue(#[source] IssueError),
}

/// How long revocation lists are valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ListTerms {
    /// Of a list by a mesh root, whose key may have to be brought.
    pub root: Duration,
    /// For a list by an authority that signs leaves. A node that receives no new one for so long trusts
    /// nobody.
    pub issuing: Duration,
    /// How long a leaf stays on a list: at least as long as any leaf lives, after which it has expired.
    pub remember: Duration,
}

impl Default for ListTerms {
    /// 90 days for a root, a day for the others; leaves are remembered for 100 days.
    fn default() -> Self {
        let day = Duration::from_secs(24 * 60 * 60);
        Self {
            root: 90 * day,
            issuing: day,
            remember: 100 * day,
        }
    }
}

/// The lifetimes of new authorities.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AuthorityLifetimes {
    /// Of a mesh or web root.
    pub root: Duration,
    /// Of an intermediate; it never outlives its root.
    pub intermediate: Duration,
}

/// An intermediate with what its leaves carry besides its own certificate.
#[derive(Debug)]
struct Generation<S> {
    authority: CertificateAuthority<S>,
    /// Its certificates by other roots.
    cross: Vec<CertificateDer<'static>>,
}

impl<S: Signer> Generation<S> {
    /// Its certificates, those by older roots first. OpenSSL tries only the first one that fits, and during a
    /// root rotation it is the members without the new root that know only one.
    fn certificates(&self) -> impl Iterator<Item = &CertificateDer<'static>> {
        let own = std::iter::once(self.authority.certificate());
        self.cross.iter().chain(own)
    }
}

/// The authorities of a cluster: `S` signs for the mesh, `W` for the web.
#[derive(Debug)]
pub struct ClusterAuthority<S, W> {
    trust_domain: TrustDomain,
    /// Signs leaves.
    current: Generation<S>,
    /// Intermediates whose leaves are still trusted; newest first.
    former: Vec<Generation<S>>,
    /// Mesh roots whose keys are here, newest first.
    roots: Vec<CertificateAuthority<S>>,
    /// Web roots whose keys are here, newest first.
    web_roots: Vec<CertificateAuthority<W>>,
    /// Authorities whose keys are not here.
    keyless: Vec<CertificateDer<'static>>,
    revocations: Revocations,
    terms: ListTerms,
}

impl<S: Signer, W: Signer> ClusterAuthority<S, W> {
    /// New certificates for new keys, with a first list of each.
    ///
    /// # Errors
    /// When a key is of the wrong kind or does not sign, or a time is impossible.
    pub fn generate(
        trust_domain: &TrustDomain,
        [root, intermediate]: [S; 2],
        web_root: W,
        lifetimes: AuthorityLifetimes,
        terms: ListTerms,
        now: SystemTime,
    ) -> Result<Self, ClusterError> {
        let make = || {
            let root = CertificateAuthority::mesh_root(trust_domain, root, lifetimes.root, now)?;
            let intermediate = root.intermediate(intermediate, lifetimes.intermediate, now)?;
            let web_root =
                CertificateAuthority::web_root(trust_domain, web_root, lifetimes.root, now)?;
            Ok((root, intermediate, web_root))
        };
        let (root, intermediate, web_root) = make().map_err(ClusterError::Issue)?;
        let mut cluster = Self {
            trust_domain: trust_domain.clone(),
            current: Generation {
                authority: intermediate,
                cross: Vec::new(),
            },
            former: Vec::new(),
            roots: vec![root],
            web_roots: vec![web_root],
            keyless: Vec::new(),
            revocations: Revocations::new(),
            terms,
        };
        cluster.renew_lists(now)?;
        Ok(cluster)
    }

    /// The realm in which it issues.
    #[must_use]
    pub fn trust_domain(&self) -> &TrustDomain {
        &self.trust_domain
    }

    /// The newest mesh root, when its key is here.
    #[must_use]
    pub fn mesh_root(&self) -> Option<&CertificateAuthority<S>> {
        self.roots.first()
    }

    /// The authority that signs the leaves of the mesh.
    #[must_use]
    pub fn mesh_intermediate(&self) -> &CertificateAuthority<S> {
        &self.current.authority
    }

    /// The root that browsers and ordinary HTTPS clients know, when its key is here: of two, the older. Classical.
    #[must_use]
    pub fn web_root(&self) -> Option<&CertificateAuthority<W>> {
        self.web_roots.last()
    }

    /// The web roots whose keys are here, newest first.
    #[must_use]
    pub fn web_roots(&self) -> &[CertificateAuthority<W>] {
        &self.web_roots
    }

    /// The newest list of each authority.
    #[must_use]
    pub fn revocations(&self) -> &Revocations {
        &self.revocations
    }

    /// The bundle that members are to trust now.
    ///
    /// # Errors
    /// When the lists have grown beyond the limit of a bundle.
    pub fn bundle(&self) -> Result<TrustBundle, TrustBundleError> {
        let lists: Vec<Vec<u8>> = self
            .revocations
            .lists()
            .map(|list| list.der().to_vec())
            .collect();
        TrustBundle::try_new(self.certificates().cloned().collect(), &lists)
    }

    /// A node's chain for the mesh: the leaf, and each certificate of its issuer, without roots.
    ///
    /// # Errors
    /// As [`CertificateAuthority::issue_node`].
    pub fn issue_mesh_node(
        &self,
        request: &CertificateRequest,
        id: &SpiffeId,
        hosts: &[ServerName<'_>],
        lifetime: Duration,
        now: SystemTime,
    ) -> Result<Vec<CertificateDer<'static>>, IssueError> {
        let leaf = self
            .current
            .authority
            .issue_node(request, id, hosts, lifetime, now)?;
        Ok(self.chain(leaf))
    }

    /// An agent's or operator's chain for the mesh, as [`Self::issue_mesh_node`].
    ///
    /// # Errors
    /// As [`CertificateAuthority::issue_client`].
    pub fn issue_mesh_client(
        &self,
        request: &CertificateRequest,
        id: &SpiffeId,
        lifetime: Duration,
        now: SystemTime,
    ) -> Result<Vec<CertificateDer<'static>>, IssueError> {
        let leaf = self
            .current
            .authority
            .issue_client(request, id, lifetime, now)?;
        Ok(self.chain(leaf))
    }

    fn chain(&self, leaf: CertificateDer<'static>) -> Vec<CertificateDer<'static>> {
        std::iter::once(leaf)
            .chain(self.current.certificates().cloned())
            .collect()
    }

    fn generations(&self) -> impl Iterator<Item = &Generation<S>> {
        std::iter::once(&self.current).chain(&self.former)
    }

    fn certificates(&self) -> impl Iterator<Item = &CertificateDer<'static>> {
        let roots = self.roots.iter().map(CertificateAuthority::certificate);
        let web = self.web_roots.iter().map(CertificateAuthority::certificate);
        let issuing = self.generations().flat_map(Generation::certificates);
        roots.chain(web).chain(issuing).chain(&self.keyless)
    }

    /// Drops the lists of authorities that are no longer here.
    fn forget_lists(&mut self) {
        let keep: Vec<IssuerId> = self
            .certificates()
            .filter_map(|certificate| IssuerId::of(certificate).ok())
            .collect();
        self.revocations.retain(|issuer| keep.contains(&issuer));
    }
}
