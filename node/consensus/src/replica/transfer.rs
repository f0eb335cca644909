//! The requests of a partition's leader to another member, and all its rows for one that lacks purged entries.

use std::{
    collections::BTreeSet,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use caxton_store::{
    RowParts, StoredLedger,
    copies::{CopyRows, Installation},
};
use futures_util::{Stream, future::BoxFuture, stream::BoxStream};
use openraft::{
    OptionalSend,
    errors::{ReplicationClosed, StreamingError},
    network::{RPCOption, RaftNetworkFactory, RaftNetworkV2, stream_append_sequential},
    raft::{
        AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest,
        TransferLeaderResponse, VoteRequest, VoteResponse,
    },
    type_config::alias::SnapshotOf,
};
use tokio::{task::spawn_blocking, time::Instant};

use super::{clock::Clock, handle::Raft, notices::without_replaced, probes::without_inherited};
use crate::{
    engine::{Engine, Proposal, SNAPSHOT_TIMEOUT, Vote},
    peer::{Failure, Peer, Peers, failure},
    ports::VoterId,
    wire::{Answer, Refusal, Request, RowsPart},
};

/// How long a member may take to write a part. Its database can be busy with other partitions.
const PART_TIMEOUT: Duration = Duration::from_secs(30);

/// The content of a snapshot.
pub(super) enum Rows {
    /// None, because the snapshot is not sent.
    None,
    View(StoredLedger),
    Received(Installation),
}

/// What a member shares with its requests.
#[derive(Debug)]
pub(super) struct Traffic {
    clock: Mutex<Clock>,
    /// Whether requests with entries or heartbeats are dropped.
    pub(super) is_mute: AtomicBool,
    /// Members that lack entries which they have acknowledged: their disks were restored from a backup.
    lost: Mutex<BTreeSet<VoterId>>,
    /// Views that are being sent.
    sending: AtomicUsize,
    next_view: AtomicU64,
}

impl Traffic {
    pub(super) fn new() -> Self {
        Self {
            clock: Mutex::new(Clock::new(Instant::now())),
            is_mute: AtomicBool::new(false),
            lost: Mutex::default(),
            sending: AtomicUsize::new(0),
            next_view: AtomicU64::new(0),
        }
    }

    pub(super) fn clock(&self) -> MutexGuard<'_, Clock> {
        self.clock.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn lost(&self) -> MutexGuard<'_, BTreeSet<VoterId>> {
        self.lost.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn is_sending_rows(&self) -> bool {
        self.sending.load(Ordering::Acquire) > 0
    }
}

/// Counts a view while it is sent.
struct Sending<'a>(&'a Traffic);

impl Drop for Sending<'_> {
    fn drop(&mut self) {
        self.0.sending.fetch_sub(1, Ordering::AcqRel);
    }
}

/// Makes a [`Member`] for each other member.
pub(super) struct Members {
    pub(super) peers: Peers,
    pub(super) traffic: Arc<Traffic>,
}

impl RaftNetworkFactory<Engine> for Members {
    type Network = Member;

    async fn new_client(&mut self, target: u64, node: &()) -> Member {
        Member {
            id: VoterId(target),
            peer: self.peers.new_client(target, node).await,
            peers: self.peers.clone(),
            traffic: Arc::clone(&self.traffic),
            acknowledged: None,
            lacks_inherited: false,
        }
    }
}

/// Another member, during one leadership or election.
pub(super) struct Member {
    id: VoterId,
    peer: Peer,
    peers: Peers,
    traffic: Arc<Traffic>,
    /// The last entry that it has confirmed to have.
    acknowledged: Option<u64>,
    /// Whether it has lacked an entry of an earlier leader.
    lacks_inherited: bool,
}

impl Member {
    async fn append(
        &mut self,
        request: AppendEntriesRequest<Engine>,
        option: RPCOption,
    ) -> Result<AppendResult<Engine>, Failure> {
        if !self.lacks_inherited
            && let Some(short) = without_inherited(&request)
        {
            match self.peer.append_entries(short, option.clone()).await? {
                Err(AppendError::Conflict { .. }) => self.lacks_inherited = true,
                answer => return Ok(answer),
            }
        }
        self.peer.append_entries(request, option).await
    }

    async fn send_rows(
        &self,
        vote: Vote,
        snapshot: SnapshotOf<Engine, Rows>,
    ) -> Result<SnapshotResponse<Engine>, Failure> {
        let Rows::View(view) = snapshot.snapshot else {
            return Err(failure("the snapshot has no rows"));
        };
        self.traffic.sending.fetch_add(1, Ordering::AcqRel);
        let _sending = Sending(&self.traffic);
        let mut parts = RowParts::new(view);
        let view = self.traffic.next_view.fetch_add(1, Ordering::Relaxed);
        // The first part is empty, so that no rows are read for a member that is away.
        let (mut rows, mut is_last) = (Some(vec![]), false);
        for number in 0.. {
            let bound = match (number, is_last) {
                (0, _) => self.peers.timeout,
                (_, true) => SNAPSHOT_TIMEOUT,
                (_, false) => PART_TIMEOUT,
            };
            let part = RowsPart {
                vote,
                meta: snapshot.meta.clone(),
                view,
                number,
                rows: Proposal(rows.unwrap_or_default().into()),
            };
            let answer = self
                .peers
                .ask(self.id, &Request::Rows(Box::new(part)), bound)
                .await;
            match answer.map_err(failure)? {
                Answer::Installed(vote) if is_last => return Ok(SnapshotResponse::new(vote)),
                Answer::Continue if !is_last => {}
                _ => break,
            }
            let read = spawn_blocking(move || (parts.next_part(), parts)).await;
            let (next, rest) = read.map_err(failure)?;
            (rows, parts) = (next.map_err(failure)?, rest);
            is_last = rows.is_none();
        }
        Err(failure(format!(
            "member {} answered another request",
            self.id
        )))
    }
}

impl RaftNetworkV2<Engine> for Member {
    type SnapshotData = Rows;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Engine>,
        option: RPCOption,
    ) -> Result<AppendResult<Engine>, Failure> {
        if self.traffic.is_mute.load(Ordering::Acquire) {
            return Err(failure("this leader receives no answers"));
        }
        let before = request.prev_log_id.map(|id| id.index());
        let answer = self.append(request, option).await?;
        self.traffic.clock().receive(Instant::now());
        match &answer {
            Ok(last) => self.acknowledged = self.acknowledged.max(last.map(|id| id.index())),
            Err(AppendError::Conflict { .. })
                if before.is_some() && before <= self.acknowledged =>
            {
                self.traffic.lost().insert(self.id);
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
        let requests = without_replaced(input, |request| request.entries.is_empty());
        stream_append_sequential(self, Box::pin(requests), option)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Engine>,
        option: RPCOption,
    ) -> Result<VoteResponse<Engine>, Failure> {
        let answer = self.peer.vote(request, option).await?;
        self.traffic.clock().receive(Instant::now());
        Ok(answer)
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Engine>,
        option: RPCOption,
    ) -> Result<VoteResponse<Engine>, Failure> {
        self.peer.pre_vote(request, option).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: SnapshotOf<Engine, Rows>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Engine>, StreamingError<Engine>> {
        tokio::select! {
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = self.send_rows(vote, snapshot) => sent.map_err(StreamingError::from),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Engine>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<Engine>, Failure> {
        self.peer.transfer_leader(request, option).await
    }
}

/// The rows that have arrived from a leader. Only one view is received at a time.
#[derive(Debug)]
pub(super) struct Arriving {
    /// The sender, its view, and the number of the next part.
    next: (Vote, u64, u64),
    installation: Installation,
}

/// Writes a part, and installs the rows after the last one. It MUST run to its end.
pub(super) async fn receive_rows(
    raft: &Raft,
    copy: &Arc<CopyRows>,
    part: RowsPart,
    arriving: &mut Option<Arriving>,
) -> Result<Answer, Refusal> {
    let RowsPart {
        vote,
        meta,
        view,
        number,
        rows,
    } = part;
    let stopped = |_failed| Refusal::Stopped;
    let installation = if number == 0 {
        *arriving = None;
        let copy = Arc::clone(copy);
        spawn_blocking(move || copy.install())
            .await
            .map_err(stopped)?
    } else {
        let next = arriving.take_if(|arriving| arriving.next == (vote, view, number));
        let installation = next.ok_or(Refusal::PartMissing)?.installation;
        if rows.0.is_empty() {
            let snapshot = SnapshotOf::<Engine, Rows> {
                meta,
                snapshot: Rows::Received(installation),
            };
            let installed = raft.install_full_snapshot(vote, snapshot).await;
            return Ok(Answer::Installed(
                installed.map_err(|_ended| Refusal::Stopped)?.vote,
            ));
        }
        let add = move || installation.add(&rows.0).map(|()| installation);
        spawn_blocking(add).await.map_err(stopped)?
    };
    *arriving = Some(Arriving {
        next: (vote, view, number + 1),
        installation: installation.map_err(|_invalid| Refusal::Malformed)?,
    });
    Ok(Answer::Continue)
}
