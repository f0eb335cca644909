//! From one authority to the next: the steps that the head of `cluster` names.

use super::listing::{issuing_list, root_list};
use super::{
    AuthorityLifetimes, CertificateAuthority, CertificateDer, ClusterAuthority, ClusterError,
    Duration, FORMER_MAX, Generation, ROOTS_MAX, RevocationReason, Serial, Signer, SystemTime,
    issued_by,
};
use crate::revocation::{Revocation, RevocationList};
use crate::summary::parse_certificate;
use crate::validity::{CLOCK_SKEW, Validity};

/// How many seconds ahead of the clock a successor may begin. Authorities are rotated by hand, or once a
/// year.
const AHEAD_MAX: Duration = Duration::from_secs(60);

/// The time by which the successor of an authority is made.
///
/// INVARIANT: it begins at least a second after that one. The newest authority is found by the second in which it begins, and of
/// two that began in the same second, the wrong one could stay when the older is retired.
fn succeeding(last: &CertificateDer<'_>, now: SystemTime) -> SystemTime {
    let validity = parse_certificate(last)
        .ok()
        .and_then(|last| Validity::from_parsed(last.validity()));
    let next = validity.map(|last| last.not_before() + CLOCK_SKEW + Duration::from_secs(1));
    // One that was made by a clock far ahead is not followed there.
    let is_ahead = |next: &SystemTime| {
        next.duration_since(now)
            .is_ok_and(|ahead| ahead <= AHEAD_MAX)
    };
    next.filter(is_ahead).unwrap_or(now)
}

impl<S: Signer, W: Signer> ClusterAuthority<S, W> {
    /// Checks that a new intermediate can be created now, `with_root` also a new root.
    ///
    /// # Errors
    /// When the root's key is not here, or older authorities must be retired first.
    pub fn check_rotation(&self, with_root: bool) -> Result<(), ClusterError> {
        self.roots.first().ok_or(ClusterError::RootOffline)?;
        let has_all_roots = with_root && self.mesh_roots_known() >= ROOTS_MAX;
        if has_all_roots || self.former.len() >= FORMER_MAX {
            return Err(ClusterError::TooManyAuthorities);
        }
        Ok(())
    }

    /// A new intermediate under the newest root. Leaves of the old one stay trusted until it is retired.
    ///
    /// # Errors
    /// When the root's key is not here, two former intermediates are not retired, or signing fails.
    pub fn next_intermediate(
        &mut self,
        key: S,
        lifetime: Duration,
        now: SystemTime,
    ) -> Result<(), ClusterError> {
        self.check_rotation(false)?;
        let next = self.make_generation(key, lifetime, now)?;
        let list = issuing_list(&next.authority, &self.revocations, &self.terms, None, now)?;
        let last = std::mem::replace(&mut self.current, next);
        self.former.insert(0, last);
        self.hold(vec![list]);
        Ok(())
    }

    /// Makes room for another intermediate where as many as may be are trusted: the roots revoke the oldest. For an
    /// emergency, in which all of them are about to be revoked.
    ///
    /// # Errors
    /// When the key of a root that certified it is not here, or a list cannot be signed.
    pub fn make_room(&mut self, now: SystemTime) -> Result<(), ClusterError> {
        let kept = FORMER_MAX - 1;
        let oldest = self.former.iter().skip(kept);
        let lost: Vec<_> = oldest.flat_map(Generation::certificates).collect();
        if lost.is_empty() {
            return Ok(());
        }
        let lists = self.lists_revoking(&lost, now)?;
        self.former.truncate(kept);
        self.forget_lists();
        self.hold(lists);
        Ok(())
    }

    /// A new root with a new intermediate. The old root certifies that intermediate as well, so new leaves
    /// are trusted by members that know the old root, the new one, or both. Leaves of the old intermediate
    /// are trusted by members that know the old root.
    ///
    /// # Errors
    /// When the old root's key is not here, there are two roots already, or signing fails.
    pub fn next_root(
        &mut self,
        [root, intermediate]: [S; 2],
        lifetimes: AuthorityLifetimes,
        now: SystemTime,
    ) -> Result<(), ClusterError> {
        let old = self.roots.first().ok_or(ClusterError::RootOffline)?;
        let now = succeeding(old.certificate(), now);
        let now = succeeding(self.current.authority.certificate(), now);
        self.check_rotation(true)?;
        let make = || {
            let root =
                CertificateAuthority::mesh_root(&self.trust_domain, root, lifetimes.root, now)?;
            let authority = root.intermediate(intermediate, lifetimes.intermediate, now)?;
            let cross = vec![old.cross_certify(&authority, lifetimes.intermediate, now)?];
            Ok((root, Generation { authority, cross }))
        };
        let (root, next) = make().map_err(ClusterError::Issue)?;
        let (held, terms) = (&self.revocations, &self.terms);
        let lists = vec![
            root_list(&root, held, terms, &[], now)?,
            issuing_list(&next.authority, held, terms, None, now)?,
        ];
        let last = std::mem::replace(&mut self.current, next);
        self.former.insert(0, last);
        self.roots.insert(0, root);
        self.hold(lists);
        Ok(())
    }

    /// Checks that a new web root can be created now.
    ///
    /// # Errors
    /// When there are two already.
    pub fn check_web_rotation(&self) -> Result<(), ClusterError> {
        if self.has_former_web_root() {
            return Err(ClusterError::TooManyAuthorities);
        }
        Ok(())
    }

    /// A new web root, which is trusted beside the old one until that is retired.
    ///
    /// # Errors
    /// When there are two already, or signing fails.
    pub fn next_web_root(
        &mut self,
        key: W,
        lifetime: Duration,
        now: SystemTime,
    ) -> Result<(), ClusterError> {
        self.check_web_rotation()?;
        let now = self
            .known_web_roots()
            .fold(now, |now, last| succeeding(last, now));
        let root = CertificateAuthority::web_root(&self.trust_domain, key, lifetime, now)
            .map_err(ClusterError::Issue)?;
        let list = issuing_list(&root, &self.revocations, &self.terms, None, now)?;
        self.web_roots.insert(0, root);
        self.hold(vec![list]);
        Ok(())
    }

    /// Keeps only the newest web root.
    pub fn retire_web_root(&mut self) {
        if !self.web_roots.is_empty() {
            self.web_roots.truncate(1);
            self.keyless
                .retain(|certificate| !is_classical(certificate));
            self.forget_lists();
        }
    }

    /// Whether an older web root is trusted beside the newest.
    #[must_use]
    pub fn has_former_web_root(&self) -> bool {
        self.known_web_roots().count() >= ROOTS_MAX
    }

    fn known_web_roots(&self) -> impl Iterator<Item = &CertificateDer<'static>> {
        let own = self.web_roots.iter().map(CertificateAuthority::certificate);
        own.chain(self.keyless.iter().filter(|der| is_classical(der)))
    }

    /// Keeps only the intermediate that signs now and the root that issued it. Members with the new bundle
    /// reject all leaves of the others: they have no list of theirs.
    pub fn retire(&mut self) {
        let current = self.current.authority.certificate().clone();
        let keeps = |root: &CertificateDer<'_>| issued_by(&current, root);
        self.roots.retain(|root| keeps(root.certificate()));
        self.keyless
            .retain(|certificate| keeps(certificate) || is_classical(certificate));
        self.former.clear();
        self.current.cross.clear();
        self.forget_lists();
    }

    /// A new intermediate at once, because the key of one may be compromised. Every other intermediate is
    /// revoked by the roots that certified it, with all its leaves.
    ///
    /// # Errors
    /// When the key of a root that certified one of them is not here: only that root can revoke the
    /// certificate.
    pub fn emergency(
        &mut self,
        key: S,
        lifetime: Duration,
        now: SystemTime,
    ) -> Result<(), ClusterError> {
        let next = self.make_generation(key, lifetime, now)?;
        let lost: Vec<_> = self
            .generations()
            .flat_map(Generation::certificates)
            .chain(self.keyless_intermediates())
            .collect();
        let mut lists = self.lists_revoking(&lost, now)?;
        lists.push(issuing_list(
            &next.authority,
            &self.revocations,
            &self.terms,
            None,
            now,
        )?);
        self.current = next;
        self.leave_current(lists);
        Ok(())
    }

    /// Revokes every intermediate but the one that signs now, with all their leaves: the end of an emergency
    /// in which members first had time to get leaves of the new one.
    ///
    /// # Errors
    /// As [`Self::emergency`].
    pub fn disown_former(&mut self, now: SystemTime) -> Result<(), ClusterError> {
        let lost: Vec<_> = self
            .former
            .iter()
            .flat_map(Generation::certificates)
            .chain(self.keyless_intermediates())
            .collect();
        let lists = self.lists_revoking(&lost, now)?;
        self.leave_current(lists);
        Ok(())
    }

    fn keyless_intermediates(&self) -> impl Iterator<Item = &CertificateDer<'static>> {
        self.keyless.iter().filter(|der| !is_root(der))
    }

    /// New lists of the roots, which revoke these certificates.
    fn lists_revoking(
        &self,
        lost: &[&CertificateDer<'static>],
        now: SystemTime,
    ) -> Result<Vec<RevocationList>, ClusterError> {
        let by = |root: &CertificateAuthority<S>| {
            let root = root.certificate().clone();
            lost.iter().filter(move |der| issued_by(der, &root))
        };
        if lost
            .iter()
            .any(|der| !self.roots.iter().any(|root| by(root).any(|one| one == der)))
        {
            return Err(ClusterError::RootOffline);
        }
        let list = |root: &CertificateAuthority<S>| {
            let entries: Vec<Revocation> = by(root)
                .filter_map(|der| Serial::of(der).ok())
                .map(|serial| Revocation {
                    serial,
                    reason: RevocationReason::CaCompromise,
                    at: now,
                })
                .collect();
            root_list(root, &self.revocations, &self.terms, &entries, now)
        };
        self.roots.iter().map(list).collect()
    }

    /// Keeps only the roots and the intermediate that signs now.
    fn leave_current(&mut self, lists: Vec<RevocationList>) {
        self.former.clear();
        self.keyless.retain(is_root);
        self.forget_lists();
        self.hold(lists);
    }

    /// An intermediate under the newest available root, certified by the other one too.
    fn make_generation(
        &self,
        key: S,
        lifetime: Duration,
        now: SystemTime,
    ) -> Result<Generation<S>, ClusterError> {
        let (newest, others) = self.roots.split_first().ok_or(ClusterError::RootOffline)?;
        let now = succeeding(self.current.authority.certificate(), now);
        let authority = newest
            .intermediate(key, lifetime, now)
            .map_err(ClusterError::Issue)?;
        let cross = others
            .iter()
            .map(|root| root.cross_certify(&authority, lifetime, now))
            .collect::<Result<_, _>>()
            .map_err(ClusterError::Issue)?;
        Ok(Generation { authority, cross })
    }

    /// Whether an older intermediate or root is trusted beside the newest.
    #[must_use]
    pub fn has_former(&self) -> bool {
        let keyless = self.keyless_intermediates().next().is_some();
        !self.former.is_empty() || keyless || self.mesh_roots_known() > 1
    }

    /// Whether the key of each mesh root is here, so that each intermediate can be revoked.
    #[must_use]
    pub fn holds_every_root(&self) -> bool {
        self.mesh_roots_known() == self.roots.len()
    }

    fn mesh_roots_known(&self) -> usize {
        let keyless = self.keyless.iter();
        let elsewhere = keyless.filter(|der| is_root(der) && !is_classical(der));
        self.roots.len() + elsewhere.count()
    }
}

fn is_root(certificate: &CertificateDer<'_>) -> bool {
    issued_by(certificate, certificate)
}

/// True for web roots.
fn is_classical(certificate: &CertificateDer<'_>) -> bool {
    crate::CertificateSummary::parse(certificate).is_ok_and(|summary| !summary.is_post_quantum)
}
