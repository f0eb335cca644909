//! Sends a snapshot in parts to a member that lacks purged entries, and receives one.

use std::{sync::Arc, time::Duration};

use caxton_store::blocking::spawn_blocking;
use openraft::raft::SnapshotResponse;

use crate::{
    engine::{Engine, Proposal, SNAPSHOT_TIMEOUT, Vote},
    machine::{Contents, Installation, Snapshot},
    peer::{Failure, Peers, REQUEST_TIMEOUT, failure},
    ports::VoterId,
    replica::Replica,
    wire::{Answer, Refusal, Request, SnapshotPart},
};

/// How long a member may take to write a part. Its database can be busy with other partitions.
const PART_TIMEOUT: Duration = Duration::from_secs(30);

/// Sends a snapshot to the member `to`, and returns when it is installed.
pub(crate) async fn send_snapshot(
    peers: Peers,
    to: VoterId,
    vote: Vote,
    snapshot: Snapshot,
) -> Result<SnapshotResponse<Engine>, Failure> {
    let Contents::Outgoing(mut parts) = snapshot.snapshot else {
        return Err(failure("the snapshot has no content"));
    };
    let sending = peers.traffic.begin_sending();
    // The first part is empty, so that nothing is read for a member that is away.
    let (mut bytes, mut is_last) = (Some(vec![]), false);
    for number in 0.. {
        let bound = match (number, is_last) {
            (0, _) => REQUEST_TIMEOUT,
            (_, true) => SNAPSHOT_TIMEOUT,
            (_, false) => PART_TIMEOUT,
        };
        let request = Request::Snapshot(Box::new(SnapshotPart {
            vote,
            meta: snapshot.meta.clone(),
            transfer: sending.number,
            number,
            bytes: Proposal(bytes.unwrap_or_default().into()),
        }));
        match peers.ask(to, &request, bound).await.map_err(failure)? {
            Answer::Installed(vote) if is_last => return Ok(SnapshotResponse::new(vote)),
            Answer::Continue if !is_last => {}
            _ => break,
        }
        let read = spawn_blocking(move || (parts.next(), parts)).await;
        let (next, rest) = read.map_err(failure)?;
        (bytes, parts) = (next.transpose().map_err(failure)?, rest);
        is_last = bytes.is_none();
    }
    Err(failure(format!("member {to} answered another request")))
}

/// The parts that have arrived from a leader. Only one snapshot is received at a time.
pub(crate) struct Arriving {
    /// The sender, its transfer, and the number of the next part.
    next: (Vote, u64, u64),
    installation: Box<dyn Installation>,
}

impl Replica {
    /// Writes a part, and installs the snapshot after the last one. It MUST run to its end.
    pub(crate) async fn receive_part(
        &self,
        part: SnapshotPart,
        arriving: &mut Option<Arriving>,
    ) -> Result<Answer, Refusal> {
        let (vote, transfer, number) = (part.vote, part.transfer, part.number);
        let installation = if number == 0 {
            *arriving = None;
            let state = Arc::clone(&self.0.state);
            spawn_blocking(move || state.install()).await
        } else {
            let next = arriving.take_if(|arriving| arriving.next == (vote, transfer, number));
            let mut installation = next.ok_or(Refusal::PartMissing)?.installation;
            if part.bytes.0.is_empty() {
                let (meta, snapshot) = (part.meta, Contents::Received(installation));
                let installed =
                    (self.0.raft).install_full_snapshot(vote, Snapshot { meta, snapshot });
                let installed = installed.await.map_err(|_ended| Refusal::Stopped)?;
                return Ok(Answer::Installed(installed.vote));
            }
            spawn_blocking(move || installation.add(&part.bytes.0).map(|()| installation)).await
        };
        let installation = installation.map_err(|_failed| Refusal::Stopped)?;
        *arriving = Some(Arriving {
            next: (vote, transfer, number + 1),
            installation: installation.map_err(|_invalid| Refusal::Malformed)?,
        });
        Ok(Answer::Continue)
    }
}
