//! Tracks the audit logs of other members. This node cosigns a log that continues what it has seen, and reports any
//! other.

use std::{
    collections::{BTreeMap, HashMap},
    fmt,
    mem::{Discriminant, discriminant},
    sync::{Arc, Mutex as SyncMutex, PoisonError},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use caxton_actors::ports::LedgerError;
use caxton_audit::{
    AuditKey, Ending, EventType, Origin, PROOF_HASHES_MAX, Severity, Text, VerifierKey, Witness,
    WitnessError,
};
use caxton_audit_service::Audit;
use caxton_environment::Environment;
use caxton_mesh::Caller;
use caxton_store::Store;
use serde::{Deserialize, Serialize};
use tokio::{sync::Mutex, time::Instant};

use super::{CosignReply, CosignRequest};

/// Row of the store with the logs seen, as JSON.
const ROW: &str = "audit-witness";
/// A member whose log was restored asks every ten seconds, and each request is the same contradiction.
const REPORT_AGAIN: Duration = Duration::from_secs(60 * 60);

/// This node cannot act as a witness.
#[derive(Debug, thiserror::Error)]
pub enum OpenWitnessError {
    #[error("the record of other nodes' audit logs cannot be read")]
    Ledger(#[from] LedgerError),
    #[error("the record of other nodes' audit logs is damaged")]
    Damaged(#[from] serde_json::Error),
}

/// The log is not cosigned. What was seen stays unchanged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
enum CosignRefusal {
    #[error("the request is malformed")]
    Malformed,
    #[error("the log is of `{0}`, not of the caller")]
    Foreign(String),
    #[error("the log's key differs from the one first seen")]
    OtherKey,
    #[error(transparent)]
    Witness(#[from] WitnessError),
}

impl CosignRefusal {
    /// Whether the log contradicts what was seen, and is not merely malformed.
    fn is_contradiction(&self) -> bool {
        match self {
            Self::Foreign(_) | Self::OtherKey => true,
            Self::Witness(error) => matches!(
                error,
                WitnessError::Older { .. }
                    | WitnessError::Forked { .. }
                    | WitnessError::NotProven { .. }
            ),
            Self::Malformed => false,
        }
    }
}

/// The logs that this node has seen.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Seen {
    witness: Witness,
    /// The key of each log, as it was first seen.
    keys: BTreeMap<String, String>,
}

impl Seen {
    /// Responds to the member whose log is `origin`.
    fn answer(
        &mut self,
        origin: &Origin,
        request: &CosignRequest,
        by: &AuditKey,
        now_seconds: u64,
    ) -> Result<CosignReply, CosignRefusal> {
        let key: VerifierKey = request
            .key
            .parse()
            .map_err(|_no_key| CosignRefusal::Malformed)?;
        // SECURITY: a member may send only its own log, or it could make another's look forked.
        if key.name() != origin.as_str() {
            return Err(CosignRefusal::Foreign(key.name().to_owned()));
        }
        let known = self.keys.get(origin.as_str());
        if known.is_some_and(|known| *known != request.key) {
            return Err(CosignRefusal::OtherKey);
        }
        if request.proof.len() > PROOF_HASHES_MAX {
            return Err(CosignRefusal::Malformed);
        }
        let note = request.note.as_bytes();
        match (self.witness).cosign(note, &key, &request.proof, by, now_seconds) {
            Ok(line) => {
                self.keys.insert(origin.to_string(), request.key.clone());
                let line = line.to_line().trim_end().to_owned();
                let key = by.verifier().to_string();
                Ok(CosignReply::Cosigned { line, key })
            }
            // The caller could not know where the proof must start.
            Err(WitnessError::NotProven { seen }) if seen != request.from => {
                Ok(CosignReply::From(seen))
            }
            Err(error) => Err(error.into()),
        }
    }

    fn forget(&mut self, origin: &Origin) {
        self.witness.forget(origin.as_str());
        self.keys.remove(origin.as_str());
    }
}

/// The contradictions that were reported, by member.
#[derive(Debug, Default)]
struct Reported(HashMap<(String, Discriminant<CosignRefusal>), Instant>);

impl Reported {
    /// Whether to report a contradiction now. If so, it is marked as reported.
    fn is_due(&mut self, member: &str, refusal: &CosignRefusal, now: Instant) -> bool {
        let key = (member.to_owned(), discriminant(refusal));
        let last = self.0.get(&key);
        let is_due = last.is_none_or(|last| now.duration_since(*last) >= REPORT_AGAIN);
        if is_due {
            self.0.insert(key, now);
        }
        is_due
    }

    /// Removes the reports about a removed node, whose name another may use.
    fn forget(&mut self, name: &str) {
        self.0.retain(|(member, _), _| member != name);
    }
}

/// This node as a witness of other members' logs.
pub(crate) struct MemberWitness {
    trust_domain: String,
    store: Arc<Store>,
    audit: Arc<Audit>,
    environment: Arc<Environment>,
    seen: Mutex<Seen>,
    reported: SyncMutex<Reported>,
}

impl fmt::Debug for MemberWitness {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MemberWitness").finish_non_exhaustive()
    }
}

impl MemberWitness {
    /// Opens the record of the logs seen.
    ///
    /// # Errors
    /// The record cannot be read. Without it, this node would cosign a forked log.
    pub(crate) fn open(
        store: &Arc<Store>,
        audit: &Arc<Audit>,
        environment: &Arc<Environment>,
    ) -> Result<Self, OpenWitnessError> {
        let seen = match store.meta_get(ROW)? {
            Some(row) => serde_json::from_slice(&row)?,
            None => Seen::default(),
        };
        Ok(Self {
            trust_domain: audit
                .checkpoint()
                .checkpoint()
                .origin
                .trust_domain()
                .to_owned(),
            store: Arc::clone(store),
            audit: Arc::clone(audit),
            environment: Arc::clone(environment),
            seen: Mutex::new(seen),
            reported: SyncMutex::default(),
        })
    }

    /// Cosigns the caller's log if it continues what was seen. The new checkpoint is on disk before the response is
    /// sent.
    ///
    /// # Errors
    /// The reason, for the caller. A contradiction is also recorded in this node's audit log.
    ///
    /// # Cancel safety
    /// A dropped call may have been recorded; the same request is cosigned again.
    pub(crate) async fn answer(
        &self,
        from: &Caller,
        request: &CosignRequest,
    ) -> Result<CosignReply, String> {
        let origin = Origin::of_node(&self.trust_domain, &from.name);
        let origin = origin.map_err(|error| error.to_string())?;
        let mut seen = self.seen.lock().await;
        let mut next = seen.clone();
        let now = self.environment.now();
        match next.answer(&origin, request, self.audit.witness(), seconds(now)) {
            Ok(reply) => {
                self.keep(&mut seen, next).await?;
                Ok(reply)
            }
            Err(refusal) => {
                drop(seen);
                self.report(from, &origin, &refusal);
                Err(refusal.to_string())
            }
        }
    }

    /// Removes the logs of removed nodes. Other nodes may use the names, with new logs.
    pub(crate) async fn forget(&self, nodes: &[String]) {
        let mut seen = self.seen.lock().await;
        let mut next = seen.clone();
        for node in nodes {
            if let Ok(origin) = Origin::of_node(&self.trust_domain, node) {
                next.forget(&origin);
            }
            let mut reported = self.reported.lock().unwrap_or_else(PoisonError::into_inner);
            reported.forget(node);
        }
        let _said = self.keep(&mut seen, next).await;
    }

    /// Replaces the record of the logs seen, on disk first.
    async fn keep(&self, seen: &mut Seen, next: Seen) -> Result<(), String> {
        if *seen == next {
            return Ok(());
        }
        let row = serde_json::to_vec(&next).expect("all maps have string keys");
        match self.store.meta_put(ROW, row).await {
            Ok(()) => {
                *seen = next;
                Ok(())
            }
            Err(error) => {
                tracing::error!(%error, "the record of other nodes' audit logs cannot be written");
                Err("the witness cannot write now: try again".to_owned())
            }
        }
    }

    fn report(&self, from: &Caller, origin: &Origin, refusal: &CosignRefusal) {
        let peer = &*from.name;
        if !refusal.is_contradiction() {
            tracing::warn!(peer, error = %refusal, "a member's audit log is not cosigned");
            return;
        }
        let mut reported = self.reported.lock().unwrap_or_else(PoisonError::into_inner);
        if !reported.is_due(peer, refusal, Instant::now()) {
            return;
        }
        drop(reported);
        tracing::error!(peer, error = %refusal, "a member's audit log contradicts what this node has seen of it before");
        let kind = EventType::AuditDoubted;
        let event = self.audit.event(kind, "cosign", origin.as_str());
        let mut event = event.ended(Ending::Denied, &refusal.to_string());
        event.actor = Text::escape(&format!("node:{peer}"));
        event.severity = Severity::High;
        event.context.address = Some(Text::escape(&from.address.to_string()));
        self.audit.append(event);
    }
}

fn seconds(now: SystemTime) -> u64 {
    let since = now.duration_since(UNIX_EPOCH);
    since.map_or(0, |since| since.as_secs())
}

#[cfg(test)]
mod tests;
