//! Serves the calls of other members.

use std::{
    net::IpAddr,
    sync::{Arc, OnceLock, Weak},
    time::SystemTime,
};

use caxton_access::replica::AccessReplica;
use caxton_actors::ports::unix_ms;
use caxton_config::AddressFilter;
use caxton_environment::Environment;
use caxton_mesh::{
    CallHandler, Caller, Mesh, NOT_SERVED, Service,
    call::{Call, CallKind, CallStream, Raw},
    join::Admitted,
    lane::Inbound,
};
use caxton_metadata::ControlState;
use futures_util::future::BoxFuture;
use tokio::sync::watch;

use super::{
    authority::MemberCa,
    ca::{Ca, RenewRequest},
    cosign::{CosignReply, CosignRequest, witness::MemberWitness},
    handler_slot::HandlerSlot,
    roster::Departure,
    state::SignedState,
    state_sync::StateSync,
};
use crate::lanes::LaneSlot;

pub(crate) const RENEW: Call<RenewRequest, Admitted> = Call::new(CallKind::Renew);
pub(crate) const STATE: Call<(), Raw> = Call::new(CallKind::State);
pub(crate) const LEAVE: Call<(), ()> = Call::new(CallKind::Leave);
pub(crate) const PUSH_STATE: Call<Raw, ()> = Call::new(CallKind::PushState);
pub(crate) const COSIGN: Call<CosignRequest, CosignReply> = Call::new(CallKind::Cosign);
/// The answer is in Unix milliseconds.
pub const TIME: Call<(), u64> = Call::new(CallKind::Time);

/// Makes the mesh trust the roots and revocation lists of this state.
pub(super) fn trust_by(held: &SignedState, mesh: &Mesh) {
    let bundle = &held.bundle;
    mesh.trust().replace(bundle.mesh_roots().to_vec());
    mesh.trust().replace_lists(bundle.revocations().clone());
}

/// Answers calls of other members.
pub(crate) struct Calls {
    pub(crate) environment: Arc<Environment>,
    pub(crate) filter: AddressFilter,
    pub(crate) authority: Option<Arc<MemberCa>>,
    pub(crate) control: Option<Arc<ControlState>>,
    pub(crate) state: watch::Receiver<Arc<SignedState>>,
    pub(crate) state_sync: Option<Arc<StateSync>>,
    pub(crate) witness: Arc<MemberWitness>,
    pub(crate) access: Option<Arc<AccessReplica>>,
    /// The mesh, once it runs.
    pub(crate) mesh: Arc<OnceLock<Weak<Mesh>>>,
    /// Receives messages for agents, once they are loaded.
    pub(crate) lanes: LaneSlot,
    /// The management API, once it runs.
    pub(crate) api: HandlerSlot,
    /// The partitions of this node, once they run.
    pub(crate) partitions: HandlerSlot,
    /// The service for remote agents, once it runs.
    pub(crate) devices: HandlerSlot,
}

impl Calls {
    /// The CA, if it runs on this node now.
    fn ca(&self) -> Option<Arc<Ca>> {
        self.authority.as_ref()?.ca()
    }

    /// Adopts a state from a member. Its signature by the CA decides, not the sender.
    async fn pushed(&self, from: &Caller, body: &[u8]) -> Result<(), String> {
        let now = self.environment.now();
        let peer = &*from.name;
        if let Some(ca) = self.ca() {
            return match ca.offer(body, now) {
                Ok(true) => Ok(()),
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
        Ok(())
    }

    async fn leave(&self, from: &Caller) -> Result<(), String> {
        let ca = self.ca().ok_or("this node issues no certificates")?;
        match ca.remove(&from.name, Departure::Left).await {
            Ok(_) => Ok(()),
            Err(error) => {
                tracing::error!(%error, peer = &*from.name, "a member that leaves could not be removed");
                Err("the CA cannot write its roster now: try again".to_owned())
            }
        }
    }

    async fn answer(
        &self,
        from: &Caller,
        kind: CallKind,
        request: Vec<u8>,
    ) -> Result<Vec<u8>, String> {
        match kind {
            CallKind::Renew => {
                let ca = self.ca().ok_or("this node issues no certificates")?;
                let granted = ca
                    .renew(&from.name, from.address, &RENEW.request(request)?)
                    .await?;
                Ok(RENEW.answer(granted))
            }
            CallKind::State => Ok(STATE.answer(Raw(self.state.borrow().bytes.clone()))),
            CallKind::Leave => self.leave(from).await.map(|()| LEAVE.answer(())),
            CallKind::PushState => {
                let Raw(state) = PUSH_STATE.request(request)?;
                self.pushed(from, &state)
                    .await
                    .map(|()| PUSH_STATE.answer(()))
            }
            CallKind::Cosign => {
                let reply = self.witness.answer(from, &COSIGN.request(request)?).await?;
                Ok(COSIGN.answer(reply))
            }
            CallKind::Time => Ok(TIME.answer(unix_ms(self.now()))),
            CallKind::Engine
            | CallKind::Describe
            | CallKind::Invite
            | CallKind::GroupView
            | CallKind::IsComplete
            | CallKind::Compare
            | CallKind::Commit
            | CallKind::FollowRows
            | CallKind::LastRevision => {
                let control = self.control.as_ref().ok_or(NOT_SERVED)?;
                control.serve(from, kind, request).await
            }
            CallKind::AwaitAccess
            | CallKind::LastAccess
            | CallKind::RecoverAccess
            | CallKind::RetireAgent => {
                let access = self.access.as_ref().ok_or(NOT_SERVED)?;
                access.serve(from, kind, request).await
            }
            CallKind::Program | CallKind::Partitions | CallKind::BackupRows => {
                self.partitions
                    .handler()
                    .await?
                    .call(from, kind, request)
                    .await
            }
            CallKind::Devices | CallKind::DeviceFrames => {
                self.devices
                    .handler()
                    .await?
                    .call(from, kind, request)
                    .await
            }
            CallKind::Forward => Err(NOT_SERVED.to_owned()),
        }
    }
}

impl CallHandler for Calls {
    fn call<'a>(
        &'a self,
        from: &'a Caller,
        kind: CallKind,
        request: Vec<u8>,
    ) -> BoxFuture<'a, Result<Vec<u8>, String>> {
        Box::pin(self.answer(from, kind, request))
    }

    fn stream<'a>(
        &'a self,
        from: &'a Caller,
        kind: CallKind,
        request: Vec<u8>,
        stream: CallStream,
    ) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            match self.api.handler().await {
                Ok(api) => api.stream(from, kind, request, stream).await,
                Err(refusal) => stream.writer.refuse(refusal).await,
            }
        })
    }
}

impl Service for Calls {
    fn now(&self) -> SystemTime {
        self.environment.now()
    }

    fn admits(&self, address: IpAddr) -> bool {
        self.filter.admits(address)
    }

    fn lane(&self, lane: Inbound) -> BoxFuture<'_, ()> {
        Box::pin(self.lanes.serve(lane))
    }
}
