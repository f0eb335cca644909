//! Answers the requests of other members.

use std::sync::{Arc, atomic::Ordering};

use openraft::{
    async_runtime::WatchReceiver as _,
    raft::{AppendEntriesRequest, AppendError, AppendResult},
};
use tokio::time::Instant;

use crate::{
    engine::Engine,
    fork::contradicts,
    replica::Replica,
    wire::{self, Answer, Refusal, Request},
};

impl Replica {
    /// Answers a request that the transport of another member sent. The caller has checked that it is one.
    /// Without `has_room`, entries and snapshots are refused.
    pub async fn receive(&self, request: &[u8], has_room: bool) -> Vec<u8> {
        let admit = |request: &Request| match request {
            Request::Append(append) if !has_room && !append.entries.is_empty() => {
                Err(Refusal::Stopped)
            }
            Request::Snapshot(_) if !has_room => Err(Refusal::Stopped),
            _ => Ok(()),
        };
        self.receive_if(request, admit).await
    }

    /// Answers a request, unless `admit` refuses it.
    pub(crate) async fn receive_if(
        &self,
        request: &[u8],
        admit: impl FnOnce(&Request) -> Result<(), Refusal>,
    ) -> Vec<u8> {
        self.traffic().clock().receive(Instant::now());
        self.traffic().is_mute.store(false, Ordering::Release);
        let request = wire::decode_within(request, self.0.peers.options.request_bytes_max);
        let request = request.ok_or(Refusal::Malformed);
        match request.and_then(|request| admit(&request).map(|()| request)) {
            Ok(request) => wire::encode_answer(self.answer(request).await),
            Err(refusal) => wire::encode_answer(Err(refusal)),
        }
    }

    async fn answer(&self, request: Request) -> Result<Answer, Refusal> {
        let (raft, stopped) = (&self.0.raft, |_ended| Refusal::Stopped);
        Ok(match request {
            Request::Append(request) => {
                Answer::Append(self.append(request).await?.map_err(Into::into))
            }
            Request::Vote(_) | Request::PreVote(_) if Instant::now() < self.0.votes_from => {
                return Err(Refusal::Stopped);
            }
            Request::Vote(request) => {
                let answer = raft.vote(request).await.map_err(stopped)?;
                if answer.vote_granted {
                    self.traffic().clock().vote(Instant::now());
                }
                Answer::Vote(answer)
            }
            Request::PreVote(request) => {
                Answer::Vote(raft.pre_vote(request).await.map_err(stopped)?)
            }
            Request::HandOver(request) => {
                let answer = raft.handle_transfer_leader(request).await;
                Answer::HandOver(answer.map_err(|_ended| Refusal::Stopped)?)
            }
            Request::Snapshot(part) => {
                let (replica, arriving) = (self.clone(), Arc::clone(&self.0.arriving));
                let mut arriving = arriving.lock_owned().await;
                // In a task, because a write of the installation must not outlive the lock.
                let received = async move { replica.receive_part(*part, &mut arriving).await };
                let received = self.0.tasks.spawn(received).await;
                received.map_err(|_stopping| Refusal::Stopped)??
            }
            Request::Applied => {
                let applied = self.0.state.position().last_log_id;
                Answer::Applied(applied.map_or(0, |id| id.index()))
            }
        })
    }

    async fn append(
        &self,
        request: AppendEntriesRequest<Engine>,
    ) -> Result<AppendResult<Engine>, Refusal> {
        let (vote, applied) = {
            let metrics = self.0.metrics.borrow_watched();
            (metrics.vote, metrics.last_applied)
        };
        // Before the answer, which can wait for the disk.
        if request.vote >= vote {
            self.traffic().clock().hear_leader(Instant::now());
        }
        let entries = request.entries.iter().map(|entry| &entry.log_id);
        let mut ids = entries.chain(&request.prev_log_id);
        let is_other = applied.is_some_and(|applied| ids.any(|id| contradicts(id, &applied)));
        let answer = self.0.raft.append_entries(request).await;
        // A former leader may lack committed entries.
        if is_other && !matches!(answer, Ok(Err(AppendError::HigherVote(_)))) {
            self.0.has_forked.store(true, Ordering::Release);
            let _ended = self.0.raft.shutdown().await;
            return Err(Refusal::Stopped);
        }
        answer.map_err(|_ended| Refusal::Stopped)
    }
}
