//! Serves the calls of other members.

use std::{
    sync::{Arc, OnceLock, Weak},
    time::{Duration, SystemTime},
};

use caxton_actors::ports::unix_ms;
use caxton_mesh::{Caller, Mesh, Service, lane::Inbound};
use futures_util::future::BoxFuture;
use tokio::sync::watch;

use super::{
    api_calls::{API, ApiCallsSlot, DEVICES, PARTITION, PROGRAM},
    authority::MemberCa,
    ca::{Ca, RenewRequest},
    cosign::witness::MemberWitness,
    decode,
    roster::Departure,
    state::SignedState,
    state_sync::StateSync,
    state_transfer::fetch,
};
use crate::{
    access::document::Access,
    environment::Environment,
    lanes::LaneSlot,
    replicated::{COMMIT, CONSENSUS, ControlState, FOLLOW},
};

/// Renews the caller's certificates, on the node with the CA.
pub(crate) const RENEW: u16 = 1;
/// Returns the node's cluster state.
pub(crate) const STATE: u16 = 2;

/// Removes the caller, which leaves the cluster.
pub(crate) const LEAVE: u16 = 3;

/// Delivers a cluster state. The response is sent when the state is in force.
pub(crate) const PUSH: u16 = 4;
/// Cosigns the checkpoint of the caller's audit log.
pub(crate) const COSIGN: u16 = 5;
/// Announces a state that is too large for [`PUSH`], by its mark. The node fetches it from the caller, and responds in
/// the same way.
pub(crate) const ANNOUNCE: u16 = 6;
/// Returns the time of this node's clock, in Unix milliseconds.
pub(crate) const TIME: u16 = 7;
/// Timeout for a delivered state to take effect.
const IN_FORCE: Duration = Duration::from_secs(2);

/// Makes the mesh trust the roots and revocation lists of this state.
pub(super) fn trust_by(held: &SignedState, mesh: &Mesh) {
    let bundle = &held.bundle;
    mesh.trust().replace(bundle.mesh_roots().to_vec());
    mesh.trust().replace_lists(bundle.revocations().clone());
}

/// Answers calls of other members.
pub(crate) struct Calls {
    pub(crate) environment: Arc<Environment>,
    pub(crate) authority: Option<Arc<MemberCa>>,
    pub(crate) control: Option<Arc<ControlState>>,
    pub(crate) state: watch::Receiver<Arc<SignedState>>,
    pub(crate) state_sync: Option<Arc<StateSync>>,
    pub(crate) witness: Arc<MemberWitness>,
    /// The epoch of the access document that is in force.
    pub(crate) in_force: watch::Receiver<u64>,
    /// The mesh for fetching announced states, once it runs.
    pub(crate) mesh: Arc<OnceLock<Weak<Mesh>>>,
    /// Receives messages for agents, once they are loaded.
    pub(crate) lanes: LaneSlot,
    /// The management API, once it runs.
    pub(crate) api: ApiCallsSlot,
    /// The partitions of this node, once they run.
    pub(crate) partitions: ApiCallsSlot,
    /// The service for remote agents, once it runs.
    pub(crate) devices: ApiCallsSlot,
}

impl Calls {
    /// The CA, if it runs on this node now.
    fn ca(&self) -> Option<Arc<Ca>> {
        self.authority.as_ref()?.ca()
    }

    async fn control(&self, from: &Caller, kind: u16, body: Vec<u8>) -> Result<Vec<u8>, String> {
        let control = self.control.as_ref().ok_or("no such call")?;
        control.serve(from, kind, body).await
    }

    /// Adopts a state from a member. Its signature by the CA decides, not the sender.
    async fn pushed(&self, from: &Caller, body: &[u8]) -> Result<Vec<u8>, String> {
        let now = self.environment.now();
        let peer = &*from.name;
        if let Some(ca) = self.ca() {
            return match ca.offer(body, now) {
                Ok(true) => Ok(Vec::new()),
                // SECURITY: this is no confirmation that the state is in force here.
                Ok(false) => Err("the state is not in force here".to_owned()),
                Err(error) => {
                    tracing::warn!(%error, peer, "the cluster's state was refused");
                    Err("the state is refused".to_owned())
                }
            };
        }
        let state_sync = self.state_sync.as_ref().ok_or("this node has no state")?;
        let before = self.state.borrow().rank;
        if let Err(error) = state_sync.receive(body, now) {
            tracing::warn!(%error, peer, "the cluster's state was refused");
            return Err("the state is refused".to_owned());
        }
        let held = Arc::clone(&self.state.borrow());
        // SECURITY: the response confirms that the state is in force. `maintenance::run` does the same for every state,
        // but may be waiting for a member that does not respond.
        if held.rank > before
            && let Some(mesh) = self.mesh.get().and_then(Weak::upgrade)
        {
            trust_by(&held, &mesh);
        }
        if held.bytes != body && !held.covers(body, now) {
            return Err("this node holds a later state".to_owned());
        }
        let access = Access::decode(&held.state.access)
            .map_err(|_unknown| "the access document cannot be read")?;
        let mut in_force = self.in_force.clone();
        let decided = in_force.wait_for(|epoch| *epoch >= access.epoch);
        match tokio::time::timeout(IN_FORCE, decided).await {
            Ok(Ok(_)) => Ok(Vec::new()),
            Ok(Err(_)) | Err(_) => Err("the state is not in force yet".to_owned()),
        }
    }

    async fn announced(&self, from: &Caller, mark: &[u8]) -> Result<Vec<u8>, String> {
        let mark = str::from_utf8(mark).map_err(|_binary| "the mark is malformed")?;
        let held = Arc::clone(&self.state.borrow());
        if held.mark() == mark {
            return self.pushed(from, &held.bytes).await;
        }
        let mesh = self.mesh.get().and_then(Weak::upgrade);
        let mesh = mesh.ok_or("the node is starting")?;
        let fetched = fetch(&mesh, &from.name).await;
        let state = fetched.map_err(|error| format!("the state cannot be fetched: {error}"))?;
        self.pushed(from, &state).await
    }

    async fn leave(&self, from: &Caller) -> Result<Vec<u8>, String> {
        let ca = self.ca().ok_or("this node issues no certificates")?;
        match ca.remove(&from.name, Departure::Left).await {
            Ok(_) => Ok(Vec::new()),
            Err(error) => {
                tracing::error!(%error, peer = &*from.name, "a member that leaves could not be removed");
                Err("the CA cannot write its roster now: try again".to_owned())
            }
        }
    }

    async fn renew(&self, from: &Caller, body: &[u8]) -> Result<Vec<u8>, String> {
        let ca = self.ca().ok_or("this node issues no certificates")?;
        let request: RenewRequest =
            decode(body).map_err(|_malformed| "the request is malformed")?;
        let granted = ca.renew(&from.name, from.address, &request).await?;
        postcard::to_allocvec(&granted).map_err(|error| error.to_string())
    }
}

impl Service for Calls {
    fn now(&self) -> SystemTime {
        self.environment.now()
    }

    fn call<'a>(
        &'a self,
        from: &'a Caller,
        kind: u16,
        body: Vec<u8>,
    ) -> BoxFuture<'a, Result<Vec<u8>, String>> {
        Box::pin(async move {
            match kind {
                RENEW => self.renew(from, &body).await,
                LEAVE => self.leave(from).await,
                PUSH => self.pushed(from, &body).await,
                ANNOUNCE => self.announced(from, &body).await,
                CONSENSUS | COMMIT | FOLLOW => self.control(from, kind, body).await,
                COSIGN => self.witness.answer(from, &body).await,
                TIME => {
                    postcard::to_allocvec(&unix_ms(self.now())).map_err(|error| error.to_string())
                }
                STATE => Ok(self.state.borrow().bytes.clone()),
                API | PROGRAM => self.api.serve(from, kind, body).await,
                PARTITION => self.partitions.serve(from, kind, body).await,
                DEVICES => self.devices.serve(from, kind, body).await,
                _ => Err("no such call".to_owned()),
            }
        })
    }

    fn lane(&self, lane: Inbound) -> BoxFuture<'_, ()> {
        Box::pin(self.lanes.serve(lane))
    }
}
