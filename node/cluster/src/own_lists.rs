//! Replaces revocation lists that are not valid on a node that starts or is isolated: by those of other members, or without a
//! leader by its own.
//!
//! Without valid lists no member trusts another. So if the whole cluster was off or suspended for longer than its lists are valid, or
//! they were signed while its clocks were ahead, no node could be elected that renews them. Each node that can sign then
//! does this for itself, before it is elected, and the others receive its state without the mesh.
//!
//! SECURITY: the new state differs only in its lists, which revoke at least what the old ones did. An old copy of a node
//! gains nothing: members with a later state ignore this one. A node that reaches a running CA whose lists are not valid signs
//! nothing, because then its own clock is the wrong one. If it does not, members keep their valid lists beside the ones that it has signed.

use std::{
    net::SocketAddr,
    path::Path,
    sync::Arc,
    time::{Duration, SystemTime},
};

use caxton_ca::{CaFolder, CaView, KeyAccess, authority_folder};
use caxton_environment::Environment;
use caxton_mesh::{
    join::{self, JoinError, Renewal},
    root_hash,
};
use caxton_pki::TrustBundle;
use tokio::{sync::Mutex, time::timeout};

use super::{
    ca::{CaPlacement, CaServiceError},
    files,
    state::{CONTEXT, SignedState, State, assemble, has_valid_lists, next_version},
    state_transfer::ask_all,
};

/// How long a member without valid revocation lists waits for newer ones at its start. It asks again while it runs.
const LISTS_TIMEOUT: Duration = Duration::from_secs(10);
/// A running CA responds at once. Members without one wait longer for an election.
const CA_TIMEOUT: Duration = Duration::from_secs(3);

/// The newest cluster state that a starting node has found or signed.
#[derive(Debug)]
pub(super) struct Refreshed {
    pub(super) state: SignedState,
    /// Whether another node has responded as the CA.
    pub(super) is_ca_running: bool,
}

/// The cluster state, or a newer one if its revocation lists or this node's certificate are not valid: then the CA cannot
/// be asked over the mesh.
pub(super) async fn refreshed(
    held: SignedState,
    has_valid_certificate: bool,
    seeds: &[SocketAddr],
    data: &Path,
    keys: Arc<KeyAccess>,
    environment: &Environment,
) -> Refreshed {
    let now = environment.now();
    let is_usable =
        |state: &SignedState| has_valid_certificate && has_valid_lists(&state.bundle, now);
    if is_usable(&held) {
        return Refreshed {
            state: held,
            is_ca_running: false,
        };
    }
    let (mut newest, mut has_response, mut is_clock_confirmed) = (held.clone(), false, false);
    let adopt = |bytes: Vec<u8>| {
        has_response = true;
        let theirs = held.verified(&bytes, now);
        is_clock_confirmed |= theirs.is_ok_and(|theirs| has_valid_lists(&theirs.bundle, now));
        match newest.next(&bytes, now) {
            Ok(Some(newer)) => {
                newest = newer;
                true
            }
            Ok(None) => false,
            Err(error) => {
                tracing::warn!(%error, "the cluster's state was refused");
                false
            }
        }
    };
    // Each member that is down costs seconds, and there may be hundreds.
    let _late = timeout(LISTS_TIMEOUT, ask_all(&held, seeds, adopt)).await;
    let is_ca_running =
        has_response && !is_usable(&newest) && reaches_ca(&newest.bundle, seeds).await;
    if !has_valid_lists(&newest.bundle, now) {
        // If a member's lists are valid now, this node has signed later ones during a start with a wrong clock.
        if is_ca_running && !is_clock_confirmed {
            tracing::warn!(
                "the revocation lists of the running CA are not valid now: check the clock of this machine"
            );
        } else {
            tracing::warn!(
                "the revocation lists have expired or are not valid yet, and no member has newer valid ones"
            );
            match renewed(&newest, data, keys, now).await {
                Ok(Some(renewed)) => newest = renewed,
                Ok(None) => {}
                Err(error) => tracing::warn!(%error, "this node cannot renew the revocation lists"),
            }
        }
    }
    if newest.rank != held.rank
        && let Err(error) = files::write_state(data, &newest)
    {
        tracing::warn!(%error, "the cluster's state could not be saved");
    }
    Refreshed {
        state: newest,
        is_ca_running,
    }
}

/// The state with renewed lists, for a running node whose members respond but have no valid ones; none if it needs none, a CA
/// runs, or this node cannot sign.
///
/// # Errors
/// The copy of the authority cannot be opened.
pub(super) async fn renewed_without_ca(
    placement: &CaPlacement,
    seeds: &[SocketAddr],
    copying: &Mutex<()>,
) -> Result<Option<SignedState>, CaServiceError> {
    let (held, now) = (placement.state.current(), placement.environment.now());
    if has_valid_lists(&held.bundle, now) || reaches_ca(&held.bundle, seeds).await {
        return Ok(None);
    }
    let _not_copied_meanwhile = copying.lock().await;
    renewed(&held, &placement.data, Arc::clone(&placement.keys), now).await
}

/// Whether a member acts as the CA. Only the CA refuses an empty renewal, in every release, and it changes nothing for it.
async fn reaches_ca(bundle: &TrustBundle, seeds: &[SocketAddr]) -> bool {
    let empty = Renewal {
        name: String::new(),
        mesh_request: Vec::new(),
        web_request: Vec::new(),
    };
    let ask = async {
        for root in bundle.mesh_roots().iter().map(root_hash) {
            if let Err(JoinError::Refused { .. }) = join::renew(seeds, root, &empty).await {
                return true;
            }
        }
        false
    };
    timeout(CA_TIMEOUT, ask).await.unwrap_or(false)
}

/// Opens this node's copy of the authority; none if it has no copy with the intermediates of `bundle`, or no passphrase.
///
/// # Errors
/// The copy cannot be read, or the passphrase is wrong.
pub(super) fn open_copy(
    folder: &Path,
    bundle: &TrustBundle,
    keys: &KeyAccess,
) -> Result<Option<CaFolder>, CaServiceError> {
    let Some(view) = CaView::find(folder)? else {
        return Ok(None);
    };
    let Some(keys) = view.opened_by(keys) else {
        return Ok(None);
    };
    let ca = CaFolder::open(folder, keys)?;
    let known = ca.bundle()?;
    let mut intermediates = bundle.intermediates().iter();
    let is_current = intermediates.all(|one| known.intermediates().contains(one));
    Ok(is_current.then_some(ca))
}

/// The state with renewed lists; none if this node has no current copy of the authority, or cannot open it.
async fn renewed(
    held: &SignedState,
    data: &Path,
    keys: Arc<KeyAccess>,
    now: SystemTime,
) -> Result<Option<SignedState>, CaServiceError> {
    let (held, folder) = (held.clone(), authority_folder(data));
    let signed = tokio::task::spawn_blocking(move || {
        let Some(mut ca) = open_copy(&folder, &held.bundle, &keys)? else {
            return Ok(None);
        };
        ca.adopt(&held.bundle, now)?;
        ca.renew_complete_lists(now)?;
        let state = State {
            version: next_version(held.state.version, false),
            bundle: ca.bundle()?.encode(),
            ..held.state.clone()
        };
        let sign = |body: &[u8]| ca.sign_statement(CONTEXT, body).ok();
        let bytes = assemble(&state, sign).ok_or(CaServiceError::State)?;
        held.next(&bytes, now)
            .map_err(|_refused| CaServiceError::State)
    });
    signed.await.map_err(|_stopping| CaServiceError::Stopping)?
}

#[cfg(test)]
mod tests {
    use std::net::UdpSocket;

    use caxton_ca::{Protection, Terms};
    use tokio::time::Instant;

    use super::*;
    use crate::{
        checks::{CheckStatus, Kind, facts::of_expiry},
        expiry::Expiry,
        founding::{Founder, found_with},
        state,
    };

    const DAY: Duration = Duration::from_secs(86_400);

    #[tokio::test]
    async fn expired_lists_are_renewed_without_a_leader() {
        let data = tempfile::tempdir().unwrap();
        let now = Environment::new().now();
        let founder = Founder::new(data.path(), "acme.example", "node-1");
        let (terms, founded) = (Terms::default(), now - 30 * DAY);
        found_with(founder, &[], Protection::Plain, terms, 60 * DAY, founded).unwrap();
        let held = files::read_state(data.path(), now).unwrap().unwrap();
        assert!(!has_valid_lists(&held.bundle, now));
        let next = renewed(&held, data.path(), Arc::default(), now)
            .await
            .unwrap();
        let next = next.unwrap();
        assert!(has_valid_lists(&next.bundle, now) && next.rank > held.rank);
        assert_eq!(next.state.members, held.state.members);
        let empty = tempfile::tempdir().unwrap();
        let none = renewed(&held, empty.path(), Arc::default(), now)
            .await
            .unwrap();
        assert!(none.is_none(), "this node has no copy of the authority");
    }

    #[tokio::test(start_paused = true)]
    async fn start_does_not_wait_long_for_members_that_are_down() {
        let (data, environment) = (tempfile::tempdir().unwrap(), Environment::new());
        let data = data.path();
        let now = environment.now();
        let founder = Founder::new(data, "acme.example", "node-1");
        let terms = Terms::default();
        found_with(founder, &[], Protection::Plain, terms, DAY, now - 30 * DAY).unwrap();
        let held = files::read_state(data, now).unwrap().unwrap();
        // A member without a copy of the authority.
        std::fs::remove_dir_all(authority_folder(data)).unwrap();
        let silent = || UdpSocket::bind("127.0.0.1:0").unwrap();
        let silent: Vec<UdpSocket> = (0..64).map(|_| silent()).collect();
        let seeds = silent.iter().map(|socket| socket.local_addr().unwrap());
        let (seeds, begun) = (seeds.collect::<Vec<_>>(), Instant::now());
        let same = refreshed(
            held.clone(),
            true,
            &seeds,
            data,
            Arc::default(),
            &environment,
        )
        .await;
        assert_eq!(same.state.rank, held.rank);
        assert!(begun.elapsed() < LISTS_TIMEOUT + Duration::from_secs(1));
    }

    /// The state of a cluster that was founded at this time, and has revoked the certificates of its node.
    fn with_revocation(data: &Path, founded: SystemTime) -> SignedState {
        let founder = Founder::new(data, "acme.example", "node-1");
        found_with(
            founder,
            &[],
            Protection::Plain,
            Terms::default(),
            90 * DAY,
            founded,
        )
        .unwrap();
        let held = files::read_state(data, founded).unwrap().unwrap();
        let mut ca = CaFolder::open(&authority_folder(data), None).unwrap();
        ca.revoke_member("node-1", founded).unwrap();
        let state = State {
            bundle: ca.bundle().unwrap().encode(),
            ..held.state
        };
        let bytes = assemble(&state, |body| ca.sign_statement(CONTEXT, body).ok());
        state::own(&bytes.unwrap(), founded).unwrap()
    }

    fn revocations(held: &SignedState) -> usize {
        held.bundle
            .revocations()
            .lists()
            .map(|list| list.revocations().len())
            .sum()
    }

    fn check(held: &SignedState, now: SystemTime) -> CheckStatus {
        let validity = of_expiry(Expiry::of_lists(held.bundle.revocations(), now).unwrap());
        Kind::RevocationList
            .check(&[&validity], now)
            .unwrap()
            .outcome
    }

    #[tokio::test]
    async fn lists_from_a_clock_that_was_ahead_are_renewed_with_all_revocations() {
        for ahead in [10 * DAY, 120 * DAY] {
            let (data, environment) = (tempfile::tempdir().unwrap(), Environment::new());
            let (data, now) = (data.path(), environment.now());
            let held = with_revocation(data, now - DAY);
            let early = renewed(&held, data, Arc::default(), now + ahead)
                .await
                .unwrap()
                .unwrap();
            // As it is read from the disk, without the lists that were valid before.
            let early = state::own(&early.bytes, now).unwrap();
            assert_eq!(check(&early, now), CheckStatus::Fail);
            let next = refreshed(early, true, &[], data, Arc::default(), &environment)
                .await
                .state;
            assert_eq!(check(&next, environment.now()), CheckStatus::Pass);
            assert_eq!((revocations(&held), revocations(&next)), (2, 2));
            assert_eq!(
                files::read_state(data, now).unwrap().unwrap().rank,
                next.rank
            );
        }
    }

    #[tokio::test]
    async fn lists_of_one_node_with_a_wrong_clock_do_not_stop_the_others() {
        let now = Environment::new().now();
        for wrong in [now - 10 * DAY, now + 10 * DAY] {
            let data = tempfile::tempdir().unwrap();
            let old = with_revocation(data.path(), now - 30 * DAY);
            let held = renewed(&old, data.path(), Arc::default(), now)
                .await
                .unwrap()
                .unwrap();
            let theirs = renewed(&held, data.path(), Arc::default(), wrong)
                .await
                .unwrap()
                .unwrap();
            let next = held.next(&theirs.bytes, now).unwrap().unwrap();
            assert_eq!(
                (check(&next, now), revocations(&next)),
                (CheckStatus::Pass, 2)
            );
        }
    }
}
