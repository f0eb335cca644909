//! The other members, as the replicated state and the partitions need them: the mesh, or a simulation.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use caxton_mesh::{
    CallError, Mesh, PeerName,
    call::{Call, Payload, Raw},
    membership::SharedView,
};
use futures_util::future::BoxFuture;
use tokio::sync::watch;

/// Reaches other members.
pub trait Network: Send + Sync + 'static {
    /// Sends a request to a member.
    fn call(
        &self,
        to: PeerName,
        call: Call<Raw, Raw>,
        body: Vec<u8>,
        limit: Duration,
    ) -> BoxFuture<'static, Result<Vec<u8>, CallError>>;

    /// The members, now and whenever they change. `None` when the mesh has stopped.
    fn view(&self) -> Option<watch::Receiver<SharedView>>;

    /// The control nodes in the newest signed cluster state.
    fn control_nodes(&self) -> Vec<String>;
}

/// The network of a running node.
pub(super) struct Connected<F> {
    pub(super) mesh: Weak<Mesh>,
    pub(super) control_nodes: F,
}

impl<F: Fn() -> Vec<String> + Send + Sync + 'static> Network for Connected<F> {
    fn call(
        &self,
        to: PeerName,
        call: Call<Raw, Raw>,
        body: Vec<u8>,
        limit: Duration,
    ) -> BoxFuture<'static, Result<Vec<u8>, CallError>> {
        let mesh = self.mesh.upgrade();
        Box::pin(async move {
            let mesh = mesh.ok_or_else(|| CallError::Unreachable(Arc::clone(&to)))?;
            let Raw(answer) = mesh.call(&to, call, Raw(body), limit).await?;
            Ok(answer)
        })
    }

    fn view(&self) -> Option<watch::Receiver<SharedView>> {
        self.mesh.upgrade().map(|mesh| mesh.view())
    }

    fn control_nodes(&self) -> Vec<String> {
        (self.control_nodes)()
    }
}

/// Sends typed calls over a [`Network`].
#[derive(Clone)]
pub(super) struct Sender(pub(super) Arc<dyn Network>);

impl Sender {
    pub(super) fn view(&self) -> Option<watch::Receiver<SharedView>> {
        self.0.view()
    }

    /// As [`Mesh::call`].
    pub(super) async fn call<Q: Payload, A: Payload>(
        &self,
        to: &PeerName,
        call: Call<Q, A>,
        request: Q,
        limit: Duration,
    ) -> Result<A, CallError> {
        let answer = self
            .0
            .call(Arc::clone(to), call.raw(), request.into_bytes(), limit);
        A::from_bytes(answer.await?).ok_or(CallError::Malformed)
    }
}
