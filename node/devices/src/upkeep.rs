//! Follows revocations, policies, leaders and time. Without a session it only waits.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use caxton_access::service::Author;
use caxton_capabilities::Address;
use caxton_metadata::{Change, GATEWAYS};
use caxton_pki::IssuerId;
use caxton_remote::protocol::CloseCode;
use tokio::{
    task::coop::consume_budget,
    time::{Instant, sleep, timeout},
};

use crate::{
    Devices, Enrolment,
    calls::Call,
    connections::ATTEMPT_PAUSE,
    rows::{self, CROSS_SIGNED, ENROLMENTS, TERMINATED, TOKENS, Termination},
};

/// The pause between two looks at all sessions grows with their number, so that these take a hundredth of a core.
const TICK: Duration = Duration::from_millis(500);
const TICK_MAX: Duration = Duration::from_secs(2);
/// After a step of its clock a node can count as isolated for a second.
const STALE_GRACE: Duration = Duration::from_secs(2);
/// Between two looks for rows that are no longer needed.
const COLLECT_PAUSE: Duration = Duration::from_secs(5);
const COLLECT_PAUSE_MAX: Duration = Duration::from_secs(3_600);
/// An expired token is still refused as such for this long. A termination outlasts every node that has not heard of it.
const KEPT_MS: u64 = 7 * 86_400_000;
const TERMINATION_KEPT_MS: u64 = 31 * 86_400_000;
/// An interrupted enrolment reserves its name for this long.
const CLAIM_KEPT_MS: u64 = 3_600_000;

impl Devices {
    /// Closes the connections whose authority has ended; with `policies` also those that policies deny.
    pub(crate) async fn sweep(&self, policies: bool) {
        let connections = self.connections.all();
        // Revocations first: policies can take a hundred times as long.
        for with_policies in [false, true].into_iter().take(1 + usize::from(policies)) {
            for connection in &connections {
                match self.review(connection, with_policies) {
                    Err(closed) => drop(connection.session.close(closed)),
                    Ok(()) if with_policies => self.review_tunnel(connection, false),
                    Ok(()) => {}
                }
                consume_budget().await;
            }
        }
        self.sweep_homes(true).await;
    }

    /// Does what is due by time, or by a change of leaders. Returns whether all connections have a home.
    async fn tick(&self, stale_since: &mut Option<Instant>) -> bool {
        let stale = self.is_stale();
        *stale_since = stale.map(|_| stale_since.unwrap_or_else(Instant::now));
        let stale =
            stale.filter(|_| stale_since.is_some_and(|since| since.elapsed() >= STALE_GRACE));
        let all = stale
            .map(|reason| CloseCode::Unavailable.because(reason))
            .or_else(|| self.sheds());
        self.sweep_homes(false).await;
        self.tunnels.peers_mut().expire(self.uptime());
        let mut are_attached = true;
        for connection in self.connections.all() {
            consume_budget().await;
            let session = &connection.session;
            let expired = || {
                (session.clock() > session.chain.not_after())
                    .then(|| CloseCode::Certificate.because("the certificate has expired"))
            };
            match all.clone().or_else(expired) {
                Some(closed) => drop(session.close(closed)),
                // One that opens its session attaches itself.
                None if session.id().is_none() => {}
                None => are_attached &= self.keep_attached(&connection),
            }
        }
        are_attached
    }

    pub(crate) async fn follow(self: Arc<Self>) {
        let (mut access, mut rows, mut state) = (
            self.parts.access.changes(),
            self.control().revision(),
            self.parts.cluster.state(),
        );
        let (mut leaders, mut stale_since, mut pause) =
            (self.parts.messages.leader_changes(), None, TICK);
        loop {
            while self.connections.is_empty()
                && self.homes.is_empty()
                && self.tunnels.peers().is_empty()
            {
                stale_since = None;
                self.has_work.notified().await;
            }
            let sweep = tokio::select! {
                biased;
                Ok(()) = access.changed() => Some(true),
                Ok(()) = state.changed() => Some(false),
                Ok(()) = rows.changed() => Some(false),
                Ok(()) = leaders.changed() => None,
                () = self.has_work.notified() => None,
                () = sleep(pause) => None,
            };
            let begun = Instant::now();
            if let Some(policies) = sweep {
                self.sweep(policies).await;
            }
            pause = if self.tick(&mut stale_since).await {
                (100 * begun.elapsed()).clamp(TICK, TICK_MAX)
            } else {
                ATTEMPT_PAUSE
            };
            // Constant changes take a tenth of a core at most. Revocations do not wait for this: their nodes ask for a sweep.
            sleep((9 * begun.elapsed()).min(TICK)).await;
        }
    }

    /// Announces this node's gateway, and on the leader deletes the rows that are no longer needed.
    pub(crate) async fn keep_rows(self: Arc<Self>) {
        let (mut revision, mut missing) = (self.control().revision(), BTreeSet::new());
        // A cluster without remote agents needs no rows.
        while !self.is_used() && revision.changed().await.is_ok() {}
        let mut collected = Instant::now();
        loop {
            self.publish(true);
            self.keep_cross_signed().await;
            let name = format!("{GATEWAYS}{}", self.parts.own);
            let wanted = self.parts.address.as_ref().and_then(rows::encode);
            let mut is_complete = self.control().get(&name).map(|row| row.bytes.to_vec()) == wanted;
            if !is_complete {
                is_complete = self
                    .control()
                    .commit(Change {
                        conditions: Vec::new(),
                        writes: vec![(name, wanted)],
                    })
                    .await
                    .is_ok();
            }
            let is_due = collected.elapsed() >= COLLECT_PAUSE;
            if is_due {
                missing = if self.parts.cluster.ca().is_some() {
                    self.collect(&missing).await
                } else {
                    BTreeSet::new()
                };
                collected = Instant::now();
            }
            sleep(ATTEMPT_PAUSE).await;
            let _due = timeout(
                if is_complete && is_due && missing.is_empty() {
                    COLLECT_PAUSE_MAX
                } else {
                    COLLECT_PAUSE
                },
                revision.changed(),
            )
            .await;
        }
    }

    /// Stores the certificates with which a device that was away during a rotation of the root can still verify a gateway.
    /// Call it before a root is retired, which removes them from the cluster's state.
    pub async fn keep_cross_signed(&self) {
        if !self.is_used() || self.parts.cluster.ca().is_none() {
            return;
        }
        let (published, credentials) = (self.publish(false), self.parts.cluster.mesh.credentials());
        let mut authorities = BTreeMap::<_, Vec<&[u8]>>::new();
        for certificate in published.bundle.intermediates() {
            let id = IssuerId::of(certificate).ok();
            authorities.entry(id).or_default().push(certificate);
        }
        // All roots have certified the newest intermediate, which this node may not use yet.
        let is_own = |all: &[&[u8]]| credentials.chain().iter().any(|own| all.contains(&&**own));
        let newest = (authorities.into_values()).max_by_key(|all| (all.len(), is_own(all)));
        let Some(issuers) = newest.filter(|all| all.len() > 1) else {
            return;
        };
        let wanted = rows::encode(&issuers);
        if self
            .control()
            .get(CROSS_SIGNED)
            .map(|row| row.bytes.to_vec())
            != wanted
        {
            let writes = vec![(CROSS_SIGNED.to_owned(), wanted)];
            let _again_later = self
                .control()
                .commit(Change {
                    conditions: Vec::new(),
                    writes,
                })
                .await;
        }
    }

    /// Has the leader delete the key and the groups of a deleted agent now, before its name is used again. If that fails, it does so later.
    pub async fn release_name(&self, agent: &Address) {
        if let Some(leader) = self
            .parts
            .cluster
            .leader()
            .and_then(|leader| leader.parse().ok())
        {
            let _later = self
                .call::<()>(&leader, &Call::Release(agent.clone()), COLLECT_PAUSE)
                .await;
        }
    }

    pub(crate) async fn release_here(&self, agent: Address) {
        // The directory can follow the deletion a moment later.
        let deadline = Instant::now() + STALE_GRACE;
        while self.agent_id(&agent).is_some() && Instant::now() < deadline {
            sleep(ATTEMPT_PAUSE).await;
        }
        self.collect(&[agent].into()).await;
    }

    /// Deletes expired rows, and the keys and groups of the agents that were `missing` before and still are. Returns those that are
    /// missing for the first time: an agent that moves can be missing from the directory for a moment.
    async fn collect(&self, missing: &BTreeSet<Address>) -> BTreeSet<Address> {
        let (one, control, now_ms) = (
            self.changing.lock().await,
            self.control(),
            self.parts.environment.expiry_ms(),
        );
        let is_past = |since_ms: u64, kept_ms: u64| now_ms > since_ms.saturating_add(kept_ms);
        let enrolments = rows::list::<Enrolment>(control, ENROLMENTS)
            .into_iter()
            .filter_map(|(name, row)| Some((name.parse::<Address>().ok()?, row)));
        let is_gone = |(agent, row): &(Address, Enrolment)| match row.agent {
            Some(id) => self.agent_id(agent) != Some(id),
            None => self.agent_id(agent).is_none() && is_past(row.enrolled_ms, CLAIM_KEPT_MS),
        };
        let mut gone: BTreeSet<Address> =
            enrolments.filter(is_gone).map(|(agent, _)| agent).collect();
        let in_force = self.parts.access.in_force();
        gone.extend(
            in_force
                .access
                .groups
                .keys()
                .filter(|agent| self.agent_id(agent).is_none())
                .cloned(),
        );
        let deleted: Vec<&Address> = gone.intersection(missing).collect();
        // SECURITY: groups first, so that a later agent of the name does not keep them.
        if deleted
            .iter()
            .any(|agent| in_force.access.groups.contains_key(agent))
        {
            let author = Author {
                operator: self.parts.access.owner(),
                force: false,
            };
            let changed = self.parts.access.change(author, |access| {
                deleted
                    .iter()
                    .try_for_each(|agent| access.set_groups(agent, BTreeSet::new()))
            });
            if changed.await.is_err() {
                return gone;
            }
        }
        let tokens = self
            .tokens()
            .into_iter()
            .filter(|(_, row)| is_past(row.terms.expires_ms, KEPT_MS))
            .map(|(id, _)| format!("{TOKENS}{id}"));
        let sessions = format!("{TERMINATED}session/");
        let ended = rows::list::<Termination>(control, &sessions)
            .into_iter()
            .filter(|(_, row)| is_past(row.number, TERMINATION_KEPT_MS));
        let names = deleted
            .iter()
            .map(|agent| rows::enrolment_name(agent))
            .chain(tokens)
            .chain(ended.map(|(id, _)| format!("{sessions}{id}")));
        let writes: Vec<_> = names.take(16_384).map(|name| (name, None)).collect();
        if !writes.is_empty()
            && let Err(error) = control
                .commit(Change {
                    conditions: Vec::new(),
                    writes,
                })
                .await
        {
            tracing::debug!(%error, "rows of remote agents were not deleted");
        }
        drop(one);
        gone
    }
}
