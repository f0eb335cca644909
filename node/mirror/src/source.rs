//! This node's part of the cluster's state, as rows. Each row is in a scope that one node writes at a time:
//!
//! | scope | rows | writer |
//! |---|---|---|
//! | `cluster` | devices, certificates, policies | the leader of the control group |
//! | `partition N` | agents, dead letters | the leader of that partition |
//! | `node NAME` | pinned agents and their dead letters, sessions | that node |

use std::{
    hash::{DefaultHasher, Hash, Hasher as _},
    sync::Arc,
};

use caxton_access::service::AccessService;
use caxton_actors::ports::{AgentRecord, DeadLetter, Desired, Ledger as _, REMOTE_PROGRAM};
use caxton_capabilities::{Address, hex::hex};
use caxton_cluster::ca::{FILES, files_in};
use caxton_devices::Devices;
use caxton_metadata::{ControlState, PARTITIONS, PartitionRow, Role};
use caxton_partitions::Partitions;
use caxton_store::{DeadLetterCursor, DeadLetterFilter, Store, StoredLedger};
use jiff::Timestamp;
use serde_json::{Value, json};

use crate::schema::Table;

const CLUSTER: &str = "cluster";
/// Dead letters that are read at once, each with its content.
const PAGE: usize = 32;

/// Rows with their ids.
pub(crate) type Rows = Vec<(String, Value)>;

/// The rows of one table in one scope.
pub(crate) struct Part {
    pub(crate) table: Table,
    pub(crate) scope: String,
    /// Changes with the rows, if that is cheaper to find out than they are.
    pub(crate) stamp: Option<u64>,
    /// `None` if they cannot be read now, as after a change of the leader. It blocks.
    pub(crate) read: Box<dyn FnOnce() -> Option<Rows>>,
}

/// Differs between builds, after which all rows are written once more.
pub(crate) fn digest(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

fn time(ms: u64) -> Option<String> {
    Some(
        Timestamp::from_millisecond(ms.try_into().ok()?)
            .ok()?
            .to_string(),
    )
}

/// The parts of a node that the mirror reads.
#[derive(Debug)]
pub struct Source {
    pub control: Arc<ControlState>,
    pub access: Arc<AccessService>,
    pub store: Arc<Store>,
    pub partitions: Option<Arc<Partitions>>,
    pub devices: Option<Arc<Devices>>,
}

/// Reads the rows of a part, unless this node no longer writes it.
type Reader = Box<dyn FnOnce(&Source) -> Option<Rows>>;

impl Source {
    pub(crate) fn is_leader(&self) -> bool {
        matches!(*self.control.role().borrow(), Role::Leader { .. })
    }

    /// The scopes that the cluster has.
    pub(crate) fn scopes(&self) -> Vec<String> {
        let members = self
            .control
            .members()
            .into_iter()
            .chain([self.control.name().to_owned()]);
        let partitions = self
            .control
            .list(PARTITIONS)
            .into_iter()
            .filter_map(|(name, _)| PartitionRow::id(&name));
        let all = members
            .map(|name| format!("node {name}"))
            .chain(partitions.map(|id| format!("partition {id}")));
        all.chain([CLUSTER.to_owned()]).collect()
    }

    /// Those that this node writes now. It blocks.
    pub(crate) fn parts(self: &Arc<Self>) -> Vec<Part> {
        let own = format!("node {}", self.control.name());
        let mut parts = Vec::new();
        let mut add = |table, scope: &str, stamp, read: Reader| {
            let source = Arc::clone(self);
            parts.push(Part {
                table,
                scope: scope.to_owned(),
                stamp,
                read: Box::new(move || read(&source)),
            });
        };
        add(
            Table::Sessions,
            &own,
            None,
            Box::new(|source| Some(source.sessions())),
        );
        let led = self.partitions.iter().flat_map(|all| all.service.ledgers());
        for ledger in led.chain([StoredLedger::clone(&self.store)]) {
            let scope = ledger
                .partition()
                .map_or_else(|| own.clone(), |id| format!("partition {id}"));
            let other = ledger.clone();
            add(
                Table::DeadLetters,
                &scope,
                dead_letter_stamp(&ledger),
                Box::new(move |_| dead_letters(&other)),
            );
            add(
                Table::Agents,
                &scope,
                None,
                Box::new(move |source| source.agents(&ledger)),
            );
        }
        if self.is_leader() {
            let revisions: Vec<_> = self
                .control
                .list(FILES)
                .iter()
                .map(|(_, row)| row.revision)
                .collect();
            add(
                Table::Certificates,
                CLUSTER,
                Some(digest(&revisions)),
                Box::new(Self::certificates),
            );
            let epoch = self.access.in_force().access.epoch;
            add(
                Table::Policies,
                CLUSTER,
                Some(epoch),
                Box::new(|source| Some(source.policies())),
            );
            let revision = *self.control.revision().borrow();
            add(
                Table::Devices,
                CLUSTER,
                Some(digest(&(revision, epoch))),
                Box::new(|source| Some(source.enrolments())),
            );
        }
        parts
    }

    fn agents(&self, ledger: &StoredLedger) -> Option<Rows> {
        let in_force = self.access.in_force();
        let row = |record: AgentRecord| {
            let version = record.current_version();
            let row = json!({
                "tenant": record.address.tenant.as_str(),
                "name": record.address.agent.as_str(),
                "state": if record.desired == Desired::Running { "running" } else { "stopped" },
                "suspended": in_force.trust().snapshot().stops(&record.address, record.current),
                "version": record.current,
                "program": version.map(|one| if one.program == REMOTE_PROGRAM { "remote".to_owned() } else { one.program.to_string() }),
                "owner": record.owner.to_string(),
                "rights": version.map(|one| &one.rights),
                "created_at": time(record.created_ms),
                "deployed_at": version.and_then(|one| time(one.deployed_ms)),
            });
            (record.address.to_string(), row)
        };
        Some(
            ledger
                .agents()
                .ok()?
                .into_iter()
                .filter(|record| record.address.shard.is_none())
                .map(row)
                .collect(),
        )
    }

    pub(crate) fn sessions(&self) -> Rows {
        let sessions = self
            .devices
            .iter()
            .flat_map(|devices| devices.connected_sessions());
        let rows = sessions.map(|session| {
            let row = json!({
                "agent": session.agent.to_string(),
                "tenant": session.agent.tenant.as_str(),
                "node": session.node.as_str(),
                "state": session.state.as_str(),
                "address": session.address.to_string(),
                "certificate_fingerprint": session.certificate,
                "posture": session.posture,
                "opened_at": time(session.opened_ms),
            });
            (session.id.to_string(), row)
        });
        rows.collect()
    }

    fn enrolments(&self) -> Rows {
        let in_force = self.access.in_force();
        let rows = self
            .devices
            .iter()
            .flat_map(|devices| devices.enrolments())
            .filter_map(|(id, enrolment)| {
                let address: Address = id.parse().ok()?;
                let row = json!({
                    "tenant": address.tenant.as_str(),
                    "name": address.agent.as_str(),
                    "groups": in_force.access.groups.get(&address).cloned().unwrap_or_default(),
                    "key_fingerprint": hex(&enrolment.key),
                    "tunnel_address": enrolment.tunnel_address,
                    "enrolled_at": time(enrolment.enrolled_ms),
                    "expires_at": time(enrolment.expires_ms),
                });
                Some((id, row))
            });
        rows.collect()
    }

    fn certificates(&self) -> Option<Rows> {
        let files = self.control.list(FILES);
        let listed = caxton_ca::list_certificates(&files_in(
            files.iter().map(|(name, row)| (name.as_str(), &*row.bytes)),
        ))?;
        let rows = listed.into_iter().map(|one| {
            let expires_at = time(one.expires_s.saturating_mul(1_000));
            (one.serial, json!({"subject": one.subject, "is_ca": one.is_ca, "is_revoked": one.is_revoked, "expires_at": expires_at}))
        });
        Some(rows.collect())
    }

    fn policies(&self) -> Rows {
        let in_force = self.access.in_force();
        let rows = in_force.access.policies.iter().map(|(name, row)| {
            (name.to_string(), json!({"version": row.version, "author": row.author, "text": row.text, "applied_at": time(row.applied_ms)}))
        });
        rows.collect()
    }
}

/// A change adds a newest one or lowers their number. The exception, after the clock was set back, waits for the next comparison with
/// the server.
fn dead_letter_stamp(ledger: &StoredLedger) -> Option<u64> {
    let newest = ledger
        .dead_letters(&DeadLetterFilter::default(), None, 1)
        .ok()?;
    let newest = newest
        .first()
        .map(|letter| (letter.at_ms, letter.envelope.id));
    Some(digest(&(ledger.dead_letter_count().ok()?, newest)))
}

fn dead_letter(letter: &DeadLetter) -> (String, Value) {
    let envelope = &letter.envelope;
    let row = json!({
        "tenant": envelope.receiver.as_agent().map(|agent| agent.tenant.as_str()),
        "sender": envelope.sender.to_string(),
        "receiver": envelope.receiver.to_string(),
        "performative": envelope.performative.as_str(),
        "bytes": envelope.content.len(),
        "attempts": letter.attempts,
        "fault": letter.kind,
        "reason": letter.reason,
        "failed_at": time(letter.at_ms),
    });
    (envelope.id.to_string(), row)
}

fn dead_letters(ledger: &StoredLedger) -> Option<Rows> {
    let (mut rows, mut after) = (Rows::new(), None);
    loop {
        let page = ledger
            .dead_letters(&DeadLetterFilter::default(), after, PAGE)
            .ok()?;
        let Some(last) = page.last() else {
            return Some(rows);
        };
        after = Some(DeadLetterCursor::of(last));
        rows.extend(page.iter().map(dead_letter));
    }
}
