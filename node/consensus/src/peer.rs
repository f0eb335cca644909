//! Sending the engine's requests to another member.
//!
//! One request at a time is under way to each follower (`stream_append` is the engine's own): `Transport::call` does not
//! keep the order of calls, and a group with few writes gains nothing from more.

use std::{sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use openraft::{
    OptionalSend,
    errors::{RPCError, ReplicationClosed, StreamingError, Unreachable},
    network::{RPCOption, RaftNetworkFactory, RaftNetworkV2},
    raft::{
        AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest,
        TransferLeaderResponse, VoteRequest, VoteResponse,
    },
    type_config::alias::SnapshotOf,
};
use tokio::time::timeout;

use crate::{
    engine::{Engine, SNAPSHOT_TIMEOUT, Vote},
    floor::Floor,
    ports::{Transport, VoterId},
    state::Contents,
    wire::{self, Answer, PART_BYTES_MAX, Request, SnapshotPart},
};

pub(crate) type Failure = RPCError<Engine>;

/// A large request has as much more time as it needs at this rate.
const BYTES_PER_S_MIN: usize = 1 << 20;

/// Makes a [`Peer`] for each member.
#[derive(Clone)]
pub(crate) struct Peers {
    pub(crate) transport: Arc<dyn Transport>,
    /// The time after which a request is given up.
    pub(crate) timeout: Duration,
    pub(crate) floor: Option<Floor>,
    /// The largest request.
    pub(crate) bytes_max: usize,
}

impl RaftNetworkFactory<Engine> for Peers {
    type Network = Peer;

    async fn new_client(&mut self, target: u64, _node: &()) -> Peer {
        Peer {
            id: VoterId(target),
            peers: self.clone(),
        }
    }
}

/// Another member.
pub(crate) struct Peer {
    id: VoterId,
    peers: Peers,
}

pub(crate) fn failure(reason: impl ToString) -> Failure {
    RPCError::Unreachable(Unreachable::from_string(reason))
}

impl Peers {
    /// Sends a request and returns the answer, unless it is a refusal.
    pub(crate) async fn ask(
        &self,
        to: VoterId,
        request: &Request,
        bound: Duration,
    ) -> Result<Answer, String> {
        // SECURITY: a candidate votes for itself.
        if request.is_below(self.floor) {
            return Err("this member stands for election only after it has caught up".to_owned());
        }
        let request = wire::encode_within(request, self.bytes_max).ok_or("request is too large")?;
        let bound = bound + Duration::from_secs((request.len() / BYTES_PER_S_MIN) as u64);
        let call: BoxFuture<'static, _> = self.transport.call(to, request);
        // Without this bound, one lost answer stops replication to the member forever.
        let Ok(answer) = timeout(bound, call).await else {
            return Err(format!("member {to} did not answer in time"));
        };
        match wire::decode(&answer?) {
            Some(Answer::Refused(refusal)) => Err(format!("member {to}: {refusal}")),
            Some(answer) => Ok(answer),
            None => Err(format!("answer of member {to} is malformed")),
        }
    }
}

impl Peer {
    async fn ask(&self, request: &Request) -> Result<Answer, Failure> {
        let answer = self.peers.ask(self.id, request, self.peers.timeout).await;
        answer.map_err(failure)
    }

    fn unexpected(&self) -> Failure {
        failure(format!("member {} answered another request", self.id))
    }

    async fn send_snapshot(
        &self,
        vote: Vote,
        snapshot: SnapshotOf<Engine, Contents>,
    ) -> Result<SnapshotResponse<Engine>, Failure> {
        let contents = snapshot.snapshot;
        let length = |bytes: usize| u64::try_from(bytes).unwrap_or(u64::MAX);
        let (mut offset, total) = (0, contents.len());
        loop {
            let end = total.min(offset + PART_BYTES_MAX);
            let part = SnapshotPart {
                vote,
                meta: snapshot.meta.clone(),
                offset: length(offset),
                total: length(total),
                bytes: contents.get(offset..end).unwrap_or_default().to_vec(),
            };
            // The member installs the snapshot before it answers the last part.
            let bound = if end == total {
                SNAPSHOT_TIMEOUT
            } else {
                self.peers.timeout
            };
            let request = Request::Snapshot(Box::new(part));
            match self
                .peers
                .ask(self.id, &request, bound)
                .await
                .map_err(failure)?
            {
                Answer::Installed(vote) => return Ok(SnapshotResponse::new(vote)),
                Answer::Continue if end < total => offset = end,
                _ => return Err(self.unexpected()),
            }
        }
    }
}

impl RaftNetworkV2<Engine> for Peer {
    type SnapshotData = Contents;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Engine>,
        _option: RPCOption,
    ) -> Result<AppendResult<Engine>, Failure> {
        match self.ask(&Request::Append(request)).await? {
            Answer::Append(appended) => Ok(appended.map_err(Into::into)),
            _ => Err(self.unexpected()),
        }
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Engine>,
        _option: RPCOption,
    ) -> Result<VoteResponse<Engine>, Failure> {
        match self.ask(&Request::Vote(request)).await? {
            Answer::Vote(vote) => Ok(vote),
            _ => Err(self.unexpected()),
        }
    }

    /// The engine's default grants it without asking.
    async fn pre_vote(
        &mut self,
        request: VoteRequest<Engine>,
        _option: RPCOption,
    ) -> Result<VoteResponse<Engine>, Failure> {
        match self.ask(&Request::PreVote(request)).await? {
            Answer::Vote(vote) => Ok(vote),
            _ => Err(self.unexpected()),
        }
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: SnapshotOf<Engine, Contents>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Engine>, StreamingError<Engine>> {
        tokio::select! {
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = self.send_snapshot(vote, snapshot) => sent.map_err(StreamingError::from),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Engine>,
        _option: RPCOption,
    ) -> Result<TransferLeaderResponse<Engine>, Failure> {
        match self.ask(&Request::HandOver(request)).await? {
            Answer::HandOver(answer) => Ok(answer),
            _ => Err(self.unexpected()),
        }
    }
}
