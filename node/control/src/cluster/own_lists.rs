//! Replaces expired revocation lists on a node that starts: by those of other members, or without a leader by its own.
//!
//! Without valid lists no member trusts another. So if the whole cluster was off for longer than its lists are valid, no
//! node could be elected that renews them. Each node that can sign then does this for itself, before it is elected, and the
//! others receive its state without the mesh.
//!
//! SECURITY: the new state differs only in its lists, which revoke at least what the old ones did. The node refuses requests
//! meanwhile, because its last contact to a leader was too long ago. An old copy of a node gains nothing: members with a
//! later state ignore this one.

use std::{
    net::SocketAddr,
    path::Path,
    sync::Arc,
    time::{Duration, SystemTime},
};

use super::{
    ca::CaServiceError,
    files,
    state::{CONTEXT, SignedState, State, assemble, next_version},
    state_transfer::ask_all,
};
use crate::{
    ca::{CaFolder, CaView, Passphrase, authority_folder},
    environment::Environment,
};

/// How long a member with expired revocation lists waits for newer ones at its start. It asks again while it runs.
const LISTS_TIMEOUT: Duration = Duration::from_secs(10);

/// The cluster state, or a newer one if its revocation lists have expired: without valid lists no certificate is
/// trusted, so the CA cannot be asked over the mesh.
pub(super) async fn freshened(
    held: SignedState,
    seeds: &[SocketAddr],
    data: &Path,
    passphrase: Option<Arc<Passphrase>>,
    environment: &Environment,
) -> SignedState {
    let now = environment.now();
    if has_valid_lists(&held, now) {
        return held;
    }
    let mut newest = held.clone();
    let adopt = |bytes: Vec<u8>| match newest.next(&bytes, now) {
        Ok(Some(newer)) => {
            newest = newer;
            true
        }
        Ok(None) => false,
        Err(error) => {
            tracing::warn!(%error, "the cluster's state was refused");
            false
        }
    };
    // Each member that is down costs seconds, and there may be hundreds.
    let _late = tokio::time::timeout(LISTS_TIMEOUT, ask_all(&held, seeds, adopt)).await;
    if newest.rank == held.rank {
        tracing::warn!("the revocation lists have expired, and no member has newer ones");
        match renewed(&held, data, passphrase, now).await {
            Ok(Some(renewed)) => newest = renewed,
            Ok(None) => return newest,
            Err(error) => {
                tracing::warn!(%error, "this node cannot renew the revocation lists");
                return newest;
            }
        }
    }
    if let Err(error) = files::write_state(data, &newest) {
        tracing::warn!(%error, "the cluster's state could not be saved");
    }
    newest
}

fn has_valid_lists(held: &SignedState, now: SystemTime) -> bool {
    let mut lists = held.bundle.revocations().lists();
    lists.all(|list| list.next_update() > now)
}

/// The state with renewed lists; none if this node has no current copy of the authority, or cannot open it.
async fn renewed(
    held: &SignedState,
    data: &Path,
    passphrase: Option<Arc<Passphrase>>,
    now: SystemTime,
) -> Result<Option<SignedState>, CaServiceError> {
    let (held, folder) = (held.clone(), authority_folder(data));
    let signed = tokio::task::spawn_blocking(move || {
        let Some(view) = CaView::find(&folder)? else {
            return Ok(None);
        };
        let passphrase = match (view.is_sealed(), passphrase) {
            (false, _) => None,
            (true, Some(passphrase)) => Some(passphrase.share()),
            (true, None) => return Ok(None),
        };
        let mut ca = CaFolder::open(&folder, passphrase)?;
        let known = ca.bundle()?;
        let mut intermediates = held.bundle.intermediates().iter();
        if !intermediates.all(|one| known.intermediates().contains(one)) {
            return Ok(None);
        }
        ca.adopt(&held.bundle, now)?;
        ca.renew_lists(now)?;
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

    use tokio::time::Instant;

    use super::*;
    use crate::ca::{Founder, Protection, Terms, found_with};

    const DAY: Duration = Duration::from_secs(86_400);

    #[tokio::test]
    async fn expired_lists_are_renewed_without_a_leader() {
        let data = tempfile::tempdir().unwrap();
        let now = Environment::new().now();
        let founder = Founder::new(data.path(), "acme.example", "node-1");
        let (terms, founded) = (Terms::default(), now - 30 * DAY);
        found_with(founder, &[], Protection::Plain, terms, 60 * DAY, founded).unwrap();
        let held = files::read_state(data.path(), now).unwrap().unwrap();
        assert!(!has_valid_lists(&held, now));
        let next = renewed(&held, data.path(), None, now).await.unwrap();
        let next = next.unwrap();
        assert!(has_valid_lists(&next, now) && next.rank > held.rank);
        assert_eq!(next.state.members, held.state.members);
        let empty = tempfile::tempdir().unwrap();
        let none = renewed(&held, empty.path(), None, now).await.unwrap();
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
        let same = freshened(held.clone(), &seeds, data, None, &environment).await;
        assert_eq!(same.rank, held.rank);
        assert!(begun.elapsed() < LISTS_TIMEOUT + Duration::from_secs(1));
    }
}
