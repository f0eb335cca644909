//! Calls between nodes, in place of the mesh. The control group and the partitions make them.

use std::{
    net::{Ipv4Addr, SocketAddr},
    time::Duration,
};

use caxton_mesh::{
    CallError, CallHandler as _, Caller, PeerName,
    call::{Call, CallKind, Raw},
    membership::SharedView,
};
use caxton_metadata::Network;
use futures_util::future::BoxFuture;
use tokio::{
    sync::{oneshot, watch},
    time::{sleep, timeout},
};

use super::{NodeId, gossip, host, network};
use crate::{chance, cluster};

/// The other members, as one node reaches them.
pub(crate) struct Calls {
    pub(crate) own: NodeId,
    pub(crate) view: watch::Receiver<SharedView>,
}

impl Network for Calls {
    fn call(
        &self,
        to: PeerName,
        call: Call<Raw, Raw>,
        request: Vec<u8>,
        limit: Duration,
    ) -> BoxFuture<'static, Result<Vec<u8>, CallError>> {
        let (from, is_down) = (self.own, gossip::is_down(&self.view.borrow(), &to));
        Box::pin(async move {
            let node = NodeId::of(&to);
            let is_connected = host::process_id(node).is_some() && network::is_open(from, node);
            // A node needs a moment to notice that a connection has ended.
            if !is_connected && (is_down || chance::percent(30)) {
                return Err(CallError::Unreachable(to));
            }
            let (reply, answer) = oneshot::channel();
            network::send(node, request.len(), move || {
                tokio::spawn(async move {
                    let answer = serve(node, from, call.kind(), request).await;
                    while matches!(call.kind(), CallKind::FollowRows) && network::is_lagging(from) {
                        sleep(Duration::from_millis(100)).await;
                    }
                    let bytes = answer.as_ref().map_or(0, Vec::len);
                    network::send(from, bytes, move || drop(reply.send(answer)));
                });
            });
            let answered = async {
                let Ok(answer) = answer.await else {
                    sleep(chance::millis(10..=5_000)).await;
                    return Err(CallError::Reset);
                };
                answer.map_err(|reason| CallError::Refused(reason.into()))
            };
            (timeout(limit, answered).await).unwrap_or(Err(CallError::Timeout(limit)))
        })
    }

    fn view(&self) -> Option<watch::Receiver<SharedView>> {
        Some(self.view.clone())
    }

    fn control_nodes(&self) -> Vec<String> {
        cluster::signed_state().state.control.clone()
    }
}

async fn serve(
    node: NodeId,
    from: NodeId,
    kind: CallKind,
    request: Vec<u8>,
) -> Result<Vec<u8>, String> {
    const STARTING: &str = "the node is starting or stopping";
    let progress = host::process(node)
        .ok_or(STARTING)?
        .progress
        .borrow()
        .clone();
    let caller = Caller {
        name: from.to_string().into(),
        address: SocketAddr::from((Ipv4Addr::LOCALHOST, 1)),
    };
    if let CallKind::Program | CallKind::Partitions | CallKind::BackupRows = kind {
        let partitions = &progress.node.ok_or(STARTING)?.partitions;
        partitions.call(&caller, kind, request).await
    } else {
        let control = progress.control.ok_or(STARTING)?;
        control.serve(&caller, kind, request).await
    }
}
