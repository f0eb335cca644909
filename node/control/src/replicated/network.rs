//! The other members, as the replicated state needs them: the mesh, or a simulation in tests.

use std::{
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use caxton_mesh::{CallError, Mesh, PeerName, membership::SharedView};
use futures_util::{StreamExt as _, future::BoxFuture, stream};
use tokio::sync::watch;

use super::parts;

/// Parts of a request that are sent at the same time.
const PARTS_AT_ONCE: usize = 8;

/// Reaches other members.
pub(super) trait Network: Send + Sync + 'static {
    /// Sends a request to a member.
    fn call(
        &self,
        to: PeerName,
        kind: u16,
        body: Vec<u8>,
        limit: Duration,
    ) -> BoxFuture<'static, Result<Vec<u8>, CallError>>;

    /// The members, now and whenever they change. `None` when the mesh has stopped.
    fn view(&self) -> Option<watch::Receiver<SharedView>>;
}

impl Network for Weak<Mesh> {
    fn call(
        &self,
        to: PeerName,
        kind: u16,
        body: Vec<u8>,
        limit: Duration,
    ) -> BoxFuture<'static, Result<Vec<u8>, CallError>> {
        let mesh = self.upgrade();
        Box::pin(async move {
            match mesh {
                Some(mesh) => mesh.call(&to, kind, body, limit).await,
                None => Err(CallError::Unreachable(to)),
            }
        })
    }

    fn view(&self) -> Option<watch::Receiver<SharedView>> {
        self.upgrade().map(|mesh| mesh.view())
    }
}

/// A request failed.
#[derive(Debug)]
pub struct SendError {
    /// Whether the member may have executed the request.
    pub may_have_arrived: bool,
    pub error: CallError,
}

impl SendError {
    fn new(error: CallError) -> Self {
        let may_have_arrived = match &error {
            CallError::Unreachable(_) | CallError::TooLong(_) | CallError::Refused(_) => false,
            CallError::Timeout(_)
            | CallError::Connection(_)
            | CallError::Write(_)
            | CallError::Malformed => true,
        };
        Self {
            may_have_arrived,
            error,
        }
    }
}

/// Sends requests of any length. Small ones are a single call.
#[derive(Clone)]
pub(super) struct Sender {
    network: Arc<dyn Network>,
    /// The number of the next request. It begins at random, so that requests before a restart have other numbers.
    next: Arc<AtomicU64>,
}

impl Sender {
    pub(super) fn new(network: Arc<dyn Network>, first: u64) -> Self {
        Self {
            network,
            next: Arc::new(AtomicU64::new(first)),
        }
    }

    pub(super) fn view(&self) -> Option<watch::Receiver<SharedView>> {
        self.network.view()
    }

    /// Sends a request that fits into one call.
    pub(super) async fn call(
        &self,
        to: &PeerName,
        kind: u16,
        body: Vec<u8>,
        limit: Duration,
    ) -> Result<Vec<u8>, CallError> {
        self.network.call(Arc::clone(to), kind, body, limit).await
    }

    /// Sends a request in parts. `limit` applies to each.
    pub(super) async fn send(
        &self,
        to: &PeerName,
        kind: u16,
        request: &[u8],
        limit: Duration,
    ) -> Result<Vec<u8>, SendError> {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let too_long = |_length| SendError::new(CallError::TooLong(request.len()));
        let mut parts = parts::split(number, request).map_err(too_long)?;
        let last = parts.pop().unwrap_or_default();
        let first = parts.into_iter();
        let calls = first.map(|part| self.network.call(Arc::clone(to), kind, part, limit));
        let mut answers = stream::iter(calls).buffer_unordered(PARTS_AT_ONCE);
        while let Some(answer) = answers.next().await {
            // The receiver executes nothing before it has the last part.
            answer.map_err(|error| SendError {
                may_have_arrived: false,
                error,
            })?;
        }
        let answer = self.network.call(Arc::clone(to), kind, last, limit).await;
        answer.map_err(SendError::new)
    }
}
