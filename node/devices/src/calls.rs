//! Requests between the services of two nodes, as JSON. They are rare; frames of the relay are not.

use std::{net::SocketAddr, time::Duration};

use caxton_actors::ports::PartitionId;
use caxton_capabilities::{Address, Name};
use caxton_mesh::{
    CallHandler, Caller, NOT_SERVED,
    call::{self, CallKind, Raw},
};
use caxton_remote::protocol::EnrollIntent;
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{Devices, TokenTerms};

/// A batch of the relay.
pub(crate) const FRAMES: call::Call<Raw, ()> = call::Call::new(CallKind::DeviceFrames);
/// A [`Call`] and its answer.
const JSON: call::Call<Raw, Raw> = call::Call::new(CallKind::Devices);

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Call {
    /// To the leader.
    Enroll {
        intent: EnrollIntent,
        request: Vec<u8>,
        address: SocketAddr,
    },
    /// To the leader: a remote agent was deleted.
    Release(Address),
    /// From the leader to an agent's home.
    Create {
        agent: Address,
        terms: Box<TokenTerms>,
        partition: Option<PartitionId>,
    },
    Remove(Address),
    Settings(Address),
    /// A page of the node's sessions.
    Sessions {
        agent: Option<Address>,
        after: Option<caxton_capabilities::SessionId>,
    },
    /// Closes the sessions that these rows and this access state end.
    Sweep {
        revision: u64,
        epoch: u64,
    },
}

fn json(value: &impl Serialize) -> Result<Vec<u8>, String> {
    serde_json::to_vec(value).map_err(|error| error.to_string())
}

impl Devices {
    /// Asks a node, which may be this one.
    pub(crate) async fn call<T: DeserializeOwned>(
        &self,
        to: &Name,
        call: &Call,
        limit: Duration,
    ) -> Result<T, String> {
        let answer = if *to == self.parts.own {
            self.answer(to, call.clone()).await?
        } else {
            let (mesh, member) = (&self.parts.cluster.mesh, to.as_str().into());
            let answer = mesh.call(&member, JSON, Raw(json(call)?), limit).await;
            answer.map_err(|error| error.to_string())?.0
        };
        serde_json::from_slice(&answer)
            .map_err(|_unknown| format!("the answer of node `{to}` is malformed"))
    }

    fn answer<'a>(&'a self, from: &'a Name, call: Call) -> BoxFuture<'a, Result<Vec<u8>, String>> {
        Box::pin(async move {
            match call {
                Call::Enroll {
                    intent,
                    request,
                    address,
                } => json(&self.enroll_here(intent, &request, address).await),
                // SECURITY: only the leader has checked a token.
                Call::Create { .. } | Call::Remove(_)
                    if self.parts.cluster.leader().as_deref() != Some(from.as_str()) =>
                {
                    Err(format!("node `{from}` does not lead the cluster"))
                }
                Call::Create {
                    agent,
                    terms,
                    partition,
                } => json(&self.create_here(agent, *terms, partition).await),
                Call::Release(agent) => json(&self.release_here(agent).await),
                Call::Remove(agent) => json(&self.remove_here(agent).await),
                Call::Settings(agent) => json(&self.settings_here(&agent).await),
                Call::Sessions { agent, after } => json(&self.session_page(agent.as_ref(), after)),
                Call::Sweep { revision, epoch } => json(&self.sweep_at(revision, epoch).await?),
            }
        })
    }
}

impl CallHandler for Devices {
    fn call<'a>(
        &'a self,
        from: &'a Caller,
        kind: CallKind,
        request: Vec<u8>,
    ) -> BoxFuture<'a, Result<Vec<u8>, String>> {
        Box::pin(async move {
            let name: Name = from
                .name
                .parse()
                .map_err(|_invalid| "the caller has no valid name")?;
            match kind {
                CallKind::DeviceFrames if request.len() > self.request_bytes_max() => {
                    Err("the batch has a frame above this node's `messages.bytes_max`".to_owned())
                }
                CallKind::DeviceFrames => {
                    self.receive_batch(&name, FRAMES.request(request)?.0.into())?;
                    Ok(FRAMES.answer(()))
                }
                CallKind::Devices => {
                    let call = serde_json::from_slice(&JSON.request(request)?.0);
                    let call = call.map_err(|_unknown| "the call is malformed")?;
                    Ok(JSON.answer(Raw(self.answer(&name, call).await?)))
                }
                _ => Err(NOT_SERVED.to_owned()),
            }
        })
    }
}
