//! Compares the revocation lists of cluster states. Pure.

use std::time::{Duration, SystemTime};

use caxton_pki::TrustBundle;

/// Authorities drop a revocation from their lists after 100 days, when the certificate has expired.
const REVOCATION_KEPT: Duration = Duration::from_secs(99 * 24 * 60 * 60);

/// Whether the newest list of each authority has begun and has not expired.
pub(crate) fn has_valid_lists(bundle: &TrustBundle, now: SystemTime) -> bool {
    let mut lists = bundle.revocations().lists();
    lists.all(|list| list.is_valid_at(now))
}

/// Whether the revocation lists of `later` lack a recent revocation of `earlier`.
pub(super) fn lacks(later: &TrustBundle, earlier: &TrustBundle, now: SystemTime) -> bool {
    earlier.revocations().lists().any(|list| {
        let later = later.revocations().list(list.issuer());
        later.is_some_and(|later| later.lacks(list, |entry| entry.at + REVOCATION_KEPT > now))
    })
}

/// Whether `later` has a valid list for each of `earlier`, with all its recent revocations, whatever their numbers are.
pub(super) fn supersedes(later: &TrustBundle, earlier: &TrustBundle, now: SystemTime) -> bool {
    let mut lists = earlier.revocations().lists();
    later.trust_domain() == earlier.trust_domain()
        && lists.all(|list| later.revocations().list(list.issuer()).is_some())
        && has_valid_lists(later, now)
        && !lacks(later, earlier, now)
}
