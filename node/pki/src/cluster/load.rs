//! Loading a cluster's authority from its bundle and the available keys.

use super::{
    CertificateAuthority, CertificateDer, ClusterAuthority, Generation, IssuerId, ListTerms,
    Signer, TrustBundle, issued_by,
};
use crate::authority::LoadAuthorityError;
use crate::key::PublicKey;
use crate::summary::parse_certificate;
use crate::validity::Validity;

/// Why a bundle and some keys do not form an authority.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LoadClusterError {
    /// A key is of no authority in the bundle, or the same key came twice.
    #[error("a key belongs to no authority of the trust bundle, or was given twice")]
    ForeignKey,
    /// None of the keys is an intermediate's, so no leaf could be signed.
    #[error("none of the keys belongs to an intermediate authority")]
    NoIntermediate,
    /// A certificate and its key do not form an authority.
    #[error("an authority of the trust bundle is unusable")]
    CertificateAuthority(#[source] LoadAuthorityError),
}

impl<S: Signer, W: Signer> ClusterAuthority<S, W> {
    /// The authority of a bundle, with the available keys: an intermediate's, and those of roots that are not
    /// offline. Of several roots or intermediates the one whose key comes first is the newest.
    ///
    /// # Errors
    /// When a key belongs to no authority of the bundle, or none to an intermediate.
    pub fn load(
        bundle: &TrustBundle,
        mesh_keys: Vec<S>,
        web_keys: impl IntoIterator<Item = W>,
        terms: ListTerms,
    ) -> Result<Self, LoadClusterError> {
        let mut keyless: Vec<CertificateDer<'static>> = [
            bundle.mesh_roots(),
            bundle.web_roots(),
            bundle.intermediates(),
        ]
        .concat();
        let (mut roots, mut generations) = (Vec::new(), Vec::new());
        for key in mesh_keys {
            let (authority, cross) = take(&mut keyless, key, bundle.mesh_roots())?;
            if issued_by(authority.certificate(), authority.certificate()) {
                roots.push(authority);
            } else {
                generations.push(Generation { authority, cross });
            }
        }
        let web_roots = web_keys
            .into_iter()
            .map(|key| take(&mut keyless, key, &[]).map(|(authority, _)| authority))
            .collect::<Result<_, _>>()?;
        if generations.is_empty() {
            return Err(LoadClusterError::NoIntermediate);
        }
        let current = generations.remove(0);
        Ok(Self {
            trust_domain: bundle.trust_domain().clone(),
            current,
            former: generations,
            roots,
            web_roots,
            keyless,
            revocations: bundle.revocations().clone(),
            terms,
        })
    }
}

/// Takes all certificates of a key out of the rest. The one that the newest root signed is the
/// authority's own, the others are by older roots.
fn take<T: Signer>(
    rest: &mut Vec<CertificateDer<'static>>,
    key: T,
    roots: &[CertificateDer<'static>],
) -> Result<(CertificateAuthority<T>, Vec<CertificateDer<'static>>), LoadClusterError> {
    let wanted = key.public_key();
    let is_of_key = |der: &mut CertificateDer<'static>| {
        let parsed = parse_certificate(der).ok();
        parsed.and_then(|parsed| PublicKey::from_parsed(parsed.public_key()))
            == Some(wanted.clone())
    };
    let mut found: Vec<_> = rest.extract_if(.., is_of_key).collect();
    found.sort_by_key(|der| {
        roots
            .iter()
            .filter(|root| issued_by(der, root))
            .map(age)
            .max()
    });
    let own = found.pop().ok_or(LoadClusterError::ForeignKey)?;
    let authority =
        CertificateAuthority::load(own, key).map_err(LoadClusterError::CertificateAuthority)?;
    Ok((authority, found))
}

/// The age of a root, for sorting: later for newer roots. Roots of the same second are ordered by name, so
/// that the result is always the same.
fn age(root: &CertificateDer<'static>) -> Option<(std::time::SystemTime, IssuerId)> {
    let parsed = parse_certificate(root).ok()?;
    let validity = Validity::from_parsed(parsed.validity())?;
    Some((validity.not_before(), IssuerId::of_parsed(&parsed)))
}
