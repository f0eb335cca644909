//! Transfers the cluster state between members.

use std::{
    future::ready,
    net::SocketAddr,
    sync::Arc,
    time::{Duration, SystemTime},
};

use caxton_actors::ports::time_for;
use caxton_mesh::{CallError, Mesh, PeerName, call::Raw, join::refresh, root_hash};
use futures_util::StreamExt as _;
use tokio::time::{Instant, sleep, timeout_at};

use super::{
    member_service::{PUSH_STATE, STATE},
    state::SignedState,
};

/// Timeout for a member to put a state in force: within the second in which a revocation takes effect.
const PUSH_TIMEOUT: Duration = Duration::from_millis(900);
/// Timeout for fetching a state.
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);

/// Timeout for the other members once one has sent a newer state.
const REST_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a starting node waits for members that are down.
const NEWEST_TIMEOUT: Duration = Duration::from_millis(1_500);

/// Sends a state to a member, and waits until it is in force there.
///
/// # Errors
/// The member does not respond in time, or has a newer state.
pub(super) async fn pass(
    mesh: &Mesh,
    member: &PeerName,
    held: &SignedState,
) -> Result<(), CallError> {
    // A state of megabytes takes longer to verify.
    let limit = PUSH_TIMEOUT + 4 * time_for(held.bytes.len());
    pass_within(mesh, member, held, limit).await
}

async fn pass_within(
    mesh: &Mesh,
    member: &PeerName,
    held: &SignedState,
    limit: Duration,
) -> Result<(), CallError> {
    mesh.call(member, PUSH_STATE, Raw(held.bytes.clone()), limit)
        .await
}

/// Fetches the state of a member.
///
/// # Errors
/// The member does not respond in time.
pub(super) async fn fetch(mesh: &Arc<Mesh>, member: &PeerName) -> Result<Vec<u8>, CallError> {
    Ok(mesh.call(member, STATE, (), FETCH_TIMEOUT).await?.0)
}

/// Asks the members at these addresses for their states, without mesh connections, and passes each response on as it
/// arrives. After one was useful, the others get [`REST_TIMEOUT`]. Returns whether any member responded.
pub(super) async fn ask_all(
    held: &SignedState,
    addresses: &[SocketAddr],
    mut is_of_use: impl FnMut(Vec<u8>) -> bool,
) -> bool {
    let roots: Vec<[u8; 32]> = held.bundle.mesh_roots().iter().map(root_hash).collect();
    let answers = refresh(addresses, &roots);
    tokio::pin!(answers);
    let (mut has_answer, mut deadline) = (false, None);
    loop {
        let next = match deadline {
            Some(deadline) => timeout_at(deadline, answers.next()).await.ok().flatten(),
            None => answers.next().await,
        };
        let Some(bytes) = next else {
            return has_answer;
        };
        has_answer = true;
        if is_of_use(bytes) && deadline.is_none() {
            deadline = Some(Instant::now() + REST_TIMEOUT);
        }
    }
}

/// The newest of `held` and the states of the first members that respond, who are a majority with this node, and their number.
///
/// SECURITY: a node that was away, or was restored from a backup, must not accept revoked certificates until the mesh updates it.
pub(super) async fn newest(
    held: SignedState,
    addresses: &[SocketAddr],
    now: SystemTime,
) -> (SignedState, usize) {
    let roots: Vec<[u8; 32]> = held.bundle.mesh_roots().iter().map(root_hash).collect();
    let answers = refresh(addresses, &roots).take(held.state.members.len() / 2);
    let answers = answers.take_until(sleep(NEWEST_TIMEOUT));
    let later = |(newest, count): (SignedState, usize), bytes: Vec<u8>| {
        let newest = newest.next(&bytes, now).ok().flatten().unwrap_or(newest);
        ready((newest, count + 1))
    };
    answers.fold((held, 0), later).await
}

#[cfg(test)]
mod tests;
