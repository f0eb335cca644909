//! Answering the requests of other members.
//!
//! A removed member is refused: it does not know that it was removed, and would ask for elections forever. A member that
//! this one does not know is answered: it may have been added, and elected, while this one was away.

use openraft::type_config::alias::SnapshotOf;

use crate::{
    engine::Engine,
    instance::Instance,
    ports::VoterId,
    snapshot::SNAPSHOT_BYTES_MAX,
    state::Contents,
    wire::{Answer, PART_BYTES_MAX, Refusal, Request, SnapshotPart},
};

/// The parts of a snapshot that have arrived. Only one snapshot is received at a time, which bounds the memory.
#[derive(Debug)]
pub(crate) struct Incoming {
    from: VoterId,
    bytes: Vec<u8>,
}

impl Instance {
    /// Answers a request of the member `from`.
    pub(crate) async fn answer(
        &self,
        from: VoterId,
        request: Request,
        incoming: &tokio::sync::Mutex<Option<Incoming>>,
    ) -> Result<Answer, Refusal> {
        // A leader that removed itself still hands over; the engine compares its vote.
        let hands_over = matches!(request, Request::HandOver(_));
        if self.state.is_removed(from) && !hands_over {
            return Err(Refusal::Removed);
        }
        let stopped = |_ended| Refusal::Stopped;
        Ok(match request {
            Request::Append(request) => {
                let answer = self.raft.append_entries(request).await.map_err(stopped)?;
                Answer::Append(answer.map_err(Into::into))
            }
            // SECURITY: a member without entries is new, or has lost its disk. With its vote, a member that lacks
            // acknowledged entries could lead.
            Request::Vote(_) | Request::PreVote(_) if self.is_blank() => {
                return Err(Refusal::Blank);
            }
            Request::Vote(request) => Answer::Vote(self.raft.vote(request).await.map_err(stopped)?),
            Request::PreVote(request) => {
                Answer::Vote(self.raft.pre_vote(request).await.map_err(stopped)?)
            }
            Request::HandOver(request) => {
                let answer = self.raft.handle_transfer_leader(request).await;
                Answer::HandOver(answer.map_err(|_ended| Refusal::Stopped)?)
            }
            Request::Snapshot(part) => {
                let mut incoming = incoming.lock().await;
                self.receive_part(from, *part, &mut incoming).await?
            }
            Request::Applied => Answer::Applied(self.state.applied()),
            Request::Rows(_) => return Err(Refusal::Malformed),
        })
    }

    async fn receive_part(
        &self,
        from: VoterId,
        part: SnapshotPart,
        incoming: &mut Option<Incoming>,
    ) -> Result<Answer, Refusal> {
        let (Ok(offset), Ok(total)) = (usize::try_from(part.offset), usize::try_from(part.total))
        else {
            return Err(Refusal::Malformed);
        };
        if total > SNAPSHOT_BYTES_MAX || part.bytes.len() > PART_BYTES_MAX {
            return Err(Refusal::Malformed);
        }
        if offset == 0 {
            let bytes = Vec::new();
            *incoming = Some(Incoming { from, bytes });
        }
        let received = incoming
            .as_mut()
            .filter(|received| received.from == from && received.bytes.len() == offset);
        let received = received.ok_or(Refusal::PartMissing)?;
        received.bytes.extend_from_slice(&part.bytes);
        if received.bytes.len() < total {
            return Ok(Answer::Continue);
        }
        let bytes = incoming
            .take()
            .map(|received| received.bytes)
            .unwrap_or_default();
        if bytes.len() > total {
            return Err(Refusal::Malformed);
        }
        let snapshot = SnapshotOf::<Engine, Contents> {
            meta: part.meta,
            snapshot: Contents::new(bytes),
        };
        let installed = self.raft.install_full_snapshot(part.vote, snapshot).await;
        Ok(Answer::Installed(
            installed.map_err(|_ended| Refusal::Stopped)?.vote,
        ))
    }
}
