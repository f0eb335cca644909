//! The validity of the node's certificates, for checks and metrics.

use caxton_pki::{CertificateDer, CertificateSummary};

use super::{Identity, Source};
use crate::checks::{Kind, Validity};

/// The validity of a chain's leaf; none if it cannot be parsed.
pub(super) fn of_chain(kind: Kind, chain: &[CertificateDer<'_>]) -> Option<Validity> {
    let leaf = CertificateSummary::parse(chain.first()?).ok()?;
    Some(Validity::new(kind, leaf.not_after).from(leaf.not_before))
}

impl Identity {
    /// The validity of the certificates in use.
    pub fn validities(&self) -> Vec<Validity> {
        let mut all = self.current.load().validities.clone();
        let has_files = match &self.source {
            Source::Member { web, .. } => web.is_some(),
            Source::Files(_) => true,
        };
        // The node renews its certificates this long before they expire; warn when half of that time has passed.
        let due = self.security.renew_before / 2;
        let is_renewed = |one: &&mut Validity| one.kind != Kind::ApiCertificate || !has_files;
        for one in all.iter_mut().filter(is_renewed) {
            one.warn_before = one.warn_before.min(due);
        }
        all
    }
}
