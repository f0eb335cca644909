//! Has every member that is up cosign this node's audit log, and stores the cosignatures beside it.

use std::{collections::BTreeMap, io, sync::Arc, time::Duration};

use caxton_audit::{
    Cosigned, KeepCosignatureError, KeyKind, NoteSignature, Origin, SignedCheckpoint, VerifierKey,
    consistency,
};
use caxton_audit_service::{Audit, witness_name};
use caxton_mesh::{CallError, Mesh, PeerName, membership::State};
use futures_util::future::join_all;
use tokio::{task::spawn_blocking, time::MissedTickBehavior};
use tokio_util::sync::CancellationToken;

use super::{CosignReply, CosignRequest};
use crate::{member_service::COSIGN, start::Cluster};

/// How often members are asked if the log has grown.
const EVERY: Duration = Duration::from_secs(10);
/// Timeout for one member. All are asked at the same time.
const ASK_TIMEOUT: Duration = Duration::from_secs(4);
/// Attempts for one checkpoint: the first may only return where the proof must start.
const TRIES: usize = 2;

/// A member did not cosign.
#[derive(Debug, thiserror::Error)]
enum AskError {
    #[error("the log cannot be read")]
    Read(#[from] io::Error),
    #[error(transparent)]
    Call(#[from] CallError),
    #[error("the response is malformed")]
    Malformed,
    #[error("the response is not a cosignature of this log by that member")]
    NotCosigned,
    #[error("the member asked for another proof after each one it received")]
    Unsettled,
    #[error("the node is stopping")]
    Stopping,
}

/// A cosignature with its verifier key.
type Line = (NoteSignature, VerifierKey);

/// The next step after a response.
#[derive(Debug, PartialEq)]
enum Next {
    Keep(Line),
    ProveFrom(u64),
}

/// Interprets the response of `witness` to a request for `checkpoint`.
fn next(
    checkpoint: &SignedCheckpoint,
    witness: &str,
    reply: CosignReply,
) -> Result<Next, AskError> {
    let (line, key) = match reply {
        // No proof can start at a later size: the log was truncated, and the witness refuses older checkpoints.
        CosignReply::From(size) if size > checkpoint.checkpoint().size => {
            return Err(AskError::Malformed);
        }
        CosignReply::From(size) => return Ok(Next::ProveFrom(size)),
        CosignReply::Cosigned { line, key } => (line, key),
    };
    let line = NoteSignature::parse(&line).map_err(|_malformed| AskError::Malformed)?;
    let key: VerifierKey = key.parse().map_err(|_malformed| AskError::Malformed)?;
    // A member may sign only in its own name, or one member could appear as many.
    let is_its_own = key.name() == witness && key.kind() == KeyKind::Witness;
    if is_its_own && checkpoint.with_cosignature(&line, &key).is_some() {
        Ok(Next::Keep((line, key)))
    } else {
        Err(AskError::NotCosigned)
    }
}

/// Requests cosignatures until the node stops.
pub async fn ask(audit: Arc<Audit>, cluster: Arc<Cluster>, stop: CancellationToken) {
    let mut asking = Asking::default();
    let mut held = cluster.state();
    held.mark_changed();
    let mut tick = tokio::time::interval(EVERY);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            Ok(()) = held.changed() => {
                let current = Arc::clone(&held.borrow_and_update());
                cluster.witness.forget(&current.state.removed).await;
            }
            _ = tick.tick() => {
                let round = asking.round(&audit, &cluster.mesh);
                if stop.run_until_cancelled(round).await.is_none() {
                    return;
                }
            }
        }
    }
}

/// The last result of each member.
#[derive(Debug, Default)]
struct Asking {
    /// The log size that each member cosigned last.
    cosigned: BTreeMap<PeerName, u64>,
    /// The last error of each member, so that it is logged once.
    refused: BTreeMap<PeerName, String>,
}

impl Asking {
    async fn round(&mut self, audit: &Arc<Audit>, mesh: &Mesh) {
        let checkpoint = audit.checkpoint();
        let size = checkpoint.checkpoint().size;
        let view = mesh.view().borrow().clone();
        let up = view.members.iter().filter(|member| {
            let is_behind = self.cosigned.get(&member.name) != Some(&size);
            !member.is_own && member.state == State::Alive && is_behind
        });
        let calls = up.map(|member| {
            let (name, checkpoint) = (Arc::clone(&member.name), &checkpoint);
            let from = self.cosigned.get(&name).copied().unwrap_or(0);
            async move {
                let line = ask_member(audit, mesh, &name, checkpoint, from).await;
                (name, line)
            }
        });
        let mut lines = Vec::new();
        for (name, line) in join_all(calls).await {
            match line {
                Ok(line) => {
                    self.refused.remove(&name);
                    lines.push((name, line));
                }
                Err(error) => self.report_refusal(name, &error),
            }
        }
        if lines.is_empty() {
            return;
        }
        let names: Vec<PeerName> = lines.iter().map(|(name, _)| Arc::clone(name)).collect();
        let audit = Arc::clone(audit);
        let kept = spawn_blocking(move || keep(&audit, &checkpoint, lines)).await;
        match kept {
            Ok(Ok(())) => self
                .cosigned
                .extend(names.into_iter().map(|name| (name, size))),
            Ok(Err(error)) => {
                tracing::error!(%error, "cosignatures of the audit log could not be saved")
            }
            Err(_stopping) => {}
        }
    }

    /// Logs why a member did not cosign, unless it was logged before.
    fn report_refusal(&mut self, name: PeerName, error: &AskError) {
        let (peer, text) = (&*name, error.to_string());
        if self.refused.get(&name) == Some(&text) {
            return;
        }
        match error {
            AskError::Call(CallError::Refused(_)) => {
                tracing::error!(peer, %error, "a member refuses to cosign this node's audit log");
            }
            _ => tracing::warn!(peer, %error, "a member did not cosign this node's audit log"),
        }
        self.refused.insert(name, text);
    }
}

/// Asks one member, with a second proof if the member requests one.
async fn ask_member(
    audit: &Arc<Audit>,
    mesh: &Mesh,
    member: &PeerName,
    checkpoint: &SignedCheckpoint,
    mut from: u64,
) -> Result<Line, AskError> {
    let signed = checkpoint.checkpoint();
    let theirs = Origin::of_node(signed.origin.trust_domain(), member);
    let witness = witness_name(&theirs.map_err(|_no_name| AskError::Malformed)?);
    for _ in 0..TRIES {
        let (folder, size) = (audit.folder().to_owned(), signed.size);
        let proof = spawn_blocking(move || consistency(&folder, from, size)).await;
        let request = CosignRequest {
            key: audit.verifier().to_string(),
            note: checkpoint.note(),
            from,
            proof: proof.map_err(|_stopping| AskError::Stopping)??,
        };
        let answer = mesh.call(member, COSIGN, request, ASK_TIMEOUT).await?;
        match next(checkpoint, &witness, answer)? {
            Next::Keep(line) => return Ok(line),
            Next::ProveFrom(size) => from = size,
        }
    }
    Err(AskError::Unsettled)
}

/// Cosignatures could not be stored.
#[derive(Debug, thiserror::Error)]
enum KeepCosignaturesError {
    #[error(transparent)]
    File(#[from] io::Error),
    #[error(transparent)]
    Keep(#[from] KeepCosignatureError),
}

fn keep(
    audit: &Audit,
    checkpoint: &SignedCheckpoint,
    lines: Vec<(PeerName, Line)>,
) -> Result<(), KeepCosignaturesError> {
    let mut kept = Cosigned::open(audit.folder(), audit.verifier())?;
    for (_, (line, key)) in lines {
        kept.keep(checkpoint, &line, &key)?;
    }
    Ok(kept.write()?)
}

#[cfg(test)]
mod tests;
