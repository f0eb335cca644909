//! In place of access control, the audit log and the node's certificate. Policies permit everything. Tokens are real: each node issues
//! them with its own key, and trusts those of the members that its directory lists.

use std::{
    sync::{Arc, OnceLock},
    time::{Duration, SystemTime},
};

use caxton_actors::{
    ca::{Certificates, Renewal},
    envelope::{Envelope, Hop},
    policy::PolicyMessage,
    ports::{Denials, Hops, ProgramFailure, Refusals, RefusedMessage},
    tree::Tree,
};
use caxton_capabilities::{
    AccessSnapshot, AgentId, Denied, Issuers, Policies, PolicyRequest, Principal, Ruling, TraceId,
    Trust,
};
use caxton_cluster::directory::TokenTrust;
use futures_util::future::BoxFuture;

use crate::{
    events::{self, Subject},
    machine::host::START_MS,
    workload::TaskId,
};

#[derive(Debug)]
struct PermitAll;

impl Policies for PermitAll {
    fn epoch(&self) -> u64 {
        1
    }

    fn decide(&self, _request: &PolicyRequest) -> Ruling {
        Ruling::Permit(["simulation/all".into()].into())
    }
}

#[derive(Default)]
pub(super) struct AccessControl(OnceLock<Tree>);

impl AccessControl {
    pub(super) fn trust_in(issuers: Issuers) -> Trust {
        let snapshot = AccessSnapshot::new(issuers);
        Trust::new(Arc::new(PermitAll), Arc::new(snapshot), None)
    }
}

impl TokenTrust for AccessControl {
    fn attach(&self, tree: &Tree) {
        self.0.get_or_init(|| tree.clone());
    }

    fn trust(&self, issuers: Issuers) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move {
            let (tree, epoch) = (self.0.get().ok_or("no actors")?, issuers.epoch());
            let replace = PolicyMessage::Replace(Self::trust_in(issuers));
            let _restarting = tree.policy.admit().await.send(replace);
            let mut trust = tree.trust.clone();
            let decides = trust.wait_for(|trust| trust.snapshot().issuers.epoch() >= epoch);
            decides.await.map_err(|_ended| "no actors".to_owned())
        })
    }
}

/// Adds the refusals of a node to the history.
pub(super) struct Recorder;

fn record(envelope: &Envelope, kind: &str, reason: &str) {
    events::reach(&format!("a reaction or its message was refused: {kind}"));
    let subject = TaskId::of(envelope).map_or(Subject::Cluster, Subject::Task);
    events::record(subject, format!("{kind}: {reason}"));
}

impl Refusals for Recorder {
    fn refused(&self, _agent: AgentId, messages: &[RefusedMessage]) {
        for message in messages {
            record(&message.envelope, message.kind, &message.reason);
        }
    }

    fn discarded(&self, _agent: AgentId, handled: &Envelope, fault: &ProgramFailure) {
        record(handled, fault.kind, &fault.reason);
    }
}

impl Denials for Recorder {
    fn denied(&self, from: &Principal, to: &Principal, _trace: Option<TraceId>, why: &Denied) {
        events::announce(format!("a message from {from} to {to} is denied: {why}"));
    }
}

impl Hops for Recorder {
    fn record(&self, _hop: Hop) {}
}

impl Certificates for Recorder {
    fn not_after(&self) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_millis(2 * START_MS)
    }

    fn check_every(&self) -> Duration {
        Duration::from_secs(3_600)
    }

    fn renew_before(&self) -> Duration {
        Duration::ZERO
    }

    fn renew(&self) -> Result<Renewal, String> {
        Ok(Renewal::Done)
    }
}
