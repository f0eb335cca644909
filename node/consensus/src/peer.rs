//! Sends the engine's requests to another member.
//!
//! One request with entries at a time is under way to each follower, because `Transport::call` does not keep the order of calls.

use std::{
    collections::BTreeSet,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use futures_util::{Stream, future::BoxFuture, stream::BoxStream};
use openraft::{
    OptionalSend,
    errors::{RPCError, ReplicationClosed, StreamingError, Unreachable},
    network::{RPCOption, RaftNetworkFactory, RaftNetworkV2, stream_append_sequential},
    raft::{
        AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest,
        TransferLeaderResponse, VoteRequest, VoteResponse,
    },
};
use tokio::time::{Instant, timeout};

use crate::{
    clock::Clock,
    engine::{Engine, Vote},
    machine::{Contents, Snapshot},
    notices::without_replaced,
    ports::{Transport, VoterId},
    probes::without_inherited,
    replica::Options,
    transfer::send_snapshot,
    wire::{self, Answer, Request},
};

pub(crate) type Failure = RPCError<Engine>;

/// The time after which a small request to another member is given up.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// A large request has as much more time as it needs at this rate.
const BYTES_PER_S_MIN: usize = 1 << 20;

pub(crate) fn failure(reason: impl ToString) -> Failure {
    RPCError::Unreachable(Unreachable::from_string(reason))
}

/// What a member shares with its requests.
#[derive(Debug)]
pub(crate) struct Traffic {
    clock: Mutex<Clock>,
    /// Whether requests with entries or heartbeats are dropped.
    pub(crate) is_mute: AtomicBool,
    /// Members that lack entries which they have acknowledged: their disks were restored from a backup.
    lost: Mutex<BTreeSet<VoterId>>,
    /// Snapshots that are being sent.
    sending: AtomicUsize,
    next_transfer: AtomicU64,
}

impl Traffic {
    pub(crate) fn new() -> Self {
        Self {
            clock: Mutex::new(Clock::new(Instant::now())),
            is_mute: AtomicBool::new(false),
            lost: Mutex::default(),
            sending: AtomicUsize::new(0),
            next_transfer: AtomicU64::new(0),
        }
    }

    pub(crate) fn clock(&self) -> MutexGuard<'_, Clock> {
        self.clock.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn lost(&self) -> MutexGuard<'_, BTreeSet<VoterId>> {
        self.lost.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn begin_sending(&self) -> Sending<'_> {
        self.sending.fetch_add(1, Ordering::AcqRel);
        Sending {
            traffic: self,
            number: self.next_transfer.fetch_add(1, Ordering::Relaxed),
        }
    }

    pub(crate) fn is_sending_snapshot(&self) -> bool {
        self.sending.load(Ordering::Acquire) > 0
    }
}

/// Counts a snapshot while it is sent.
pub(crate) struct Sending<'a> {
    traffic: &'a Traffic,
    pub(crate) number: u64,
}

impl Drop for Sending<'_> {
    fn drop(&mut self) {
        self.traffic.sending.fetch_sub(1, Ordering::AcqRel);
    }
}

/// Makes a [`Peer`] for each other member.
#[derive(Clone)]
pub(crate) struct Peers {
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) options: Options,
    pub(crate) traffic: Arc<Traffic>,
}

impl RaftNetworkFactory<Engine> for Peers {
    type Network = Peer;

    async fn new_client(&mut self, target: u64, _node: &()) -> Peer {
        Peer {
            id: VoterId(target),
            peers: self.clone(),
            acknowledged: None,
            lacks_inherited: false,
        }
    }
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
        if request.is_below(self.options.floor) {
            return Err("this member stands for election only after it has caught up".to_owned());
        }
        let request = wire::encode_within(request, self.options.request_bytes_max);
        let request = request.ok_or("request is too large")?;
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

/// Another member, during one leadership or election.
pub(crate) struct Peer {
    id: VoterId,
    peers: Peers,
    /// The last entry that it has confirmed to have.
    acknowledged: Option<u64>,
    /// Whether it has lacked an entry of an earlier leader.
    lacks_inherited: bool,
}

impl Peer {
    async fn ask(&self, request: &Request) -> Result<Answer, Failure> {
        let answer = self.peers.ask(self.id, request, REQUEST_TIMEOUT).await;
        answer.map_err(failure)
    }

    fn unexpected(&self) -> Failure {
        failure(format!("member {} answered another request", self.id))
    }

    async fn ask_append(
        &self,
        request: AppendEntriesRequest<Engine>,
    ) -> Result<AppendResult<Engine>, Failure> {
        match self.ask(&Request::Append(request)).await? {
            Answer::Append(appended) => Ok(appended.map_err(Into::into)),
            _ => Err(self.unexpected()),
        }
    }

    async fn ask_vote(&self, request: &Request) -> Result<VoteResponse<Engine>, Failure> {
        match self.ask(request).await? {
            Answer::Vote(vote) => Ok(vote),
            _ => Err(self.unexpected()),
        }
    }

    async fn append(
        &mut self,
        request: AppendEntriesRequest<Engine>,
    ) -> Result<AppendResult<Engine>, Failure> {
        if !self.lacks_inherited
            && let Some(short) = without_inherited(&request)
        {
            match self.ask_append(short).await? {
                Err(AppendError::Conflict { .. }) => self.lacks_inherited = true,
                answer => return Ok(answer),
            }
        }
        self.ask_append(request).await
    }
}

impl RaftNetworkV2<Engine> for Peer {
    type SnapshotData = Contents;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Engine>,
        _option: RPCOption,
    ) -> Result<AppendResult<Engine>, Failure> {
        if self.peers.traffic.is_mute.load(Ordering::Acquire) {
            return Err(failure("this leader receives no answers"));
        }
        let before = request.prev_log_id.map(|id| id.index());
        let answer = self.append(request).await?;
        self.peers.traffic.clock().receive(Instant::now());
        let has_acknowledged = before.is_some() && before <= self.acknowledged;
        match &answer {
            Ok(last) => self.acknowledged = self.acknowledged.max(last.map(|id| id.index())),
            Err(AppendError::Conflict { .. })
                if has_acknowledged && !self.peers.options.resends_lost_entries =>
            {
                self.peers.traffic.lost().insert(self.id);
                return Err(failure("the member has lost entries"));
            }
            _ => {}
        }
        Ok(answer)
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<AppendResult<Engine>, Failure>>, Failure>>
    where
        S: Stream<Item = AppendEntriesRequest<Engine>> + OptionalSend + Unpin + 'static,
    {
        let delay = self.peers.options.notice_delay;
        let requests = without_replaced(input, delay, |request| request.entries.is_empty());
        stream_append_sequential(self, Box::pin(requests), option)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Engine>,
        _option: RPCOption,
    ) -> Result<VoteResponse<Engine>, Failure> {
        let answer = self.ask_vote(&Request::Vote(request)).await?;
        self.peers.traffic.clock().receive(Instant::now());
        Ok(answer)
    }

    /// The engine's default grants it without asking.
    async fn pre_vote(
        &mut self,
        request: VoteRequest<Engine>,
        _option: RPCOption,
    ) -> Result<VoteResponse<Engine>, Failure> {
        self.ask_vote(&Request::PreVote(request)).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Engine>, StreamingError<Engine>> {
        let sent = send_snapshot(self.peers.clone(), self.id, vote, snapshot);
        tokio::select! {
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = sent => sent.map_err(StreamingError::from),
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
