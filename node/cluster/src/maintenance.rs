//! Background tasks of a member: publishes this node's facts, fetches newer cluster states, rotates connection keys,
//! saves the members' addresses, and maintains the authority on the node with the CA.

use std::{
    collections::{BTreeSet, HashMap},
    net::SocketAddr,
    sync::Arc,
    time::Duration,
};

use caxton_actors::{ca::Certificates as _, ports::unix_ms};
use caxton_audit::EventType;
use caxton_mesh::{
    Mesh, PeerName,
    membership::{Facts, Member, State},
};
use tokio::time::Instant;

use super::{
    addresses,
    ca::Ca,
    context::MemberContext,
    expiry::{Countdown, Subject},
    files,
    member_service::trust_by,
    own_certificates::PendingRenewal,
    reconnect::{Search, reconnect},
    renew::renew,
    start::Cluster,
    state::{Rank, SignedState, StateError},
    state_transfer::{fetch, pass},
};

/// Fact of a node that issues certificates.
pub const CA_FACT: &str = "ca";
/// Fact of a node that accepts no new agents.
pub const DRAIN_FACT: &str = "draining";
/// Fact with the mark of a node's cluster state.
pub(super) const STATE_FACT: &str = "state";
/// Fact with the intermediate that has issued the certificate that a node uses.
pub(super) const ISSUER_FACT: &str = "issuer";
/// How often a node updates its facts.
const PUBLISH_EVERY: Duration = Duration::from_secs(1);
/// Delay before a state that could not be fetched or was refused is fetched from the same member again.
const FETCH_AGAIN: Duration = Duration::from_secs(10);
/// Timeout for a node with the ca role to issue a certificate.
pub(super) const RENEW_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs these tasks until the node stops.
pub async fn run(context: MemberContext) {
    let authority = context.cluster.authority.maintain();
    let mut saved = SavedMembers::default();
    tokio::join!(
        context.stop.run_until_cancelled(authority),
        keep_member(&context, &mut saved)
    );
    // The next start must also find a member that has just joined.
    save_members(&context.cluster, &mut saved);
}

async fn keep_member(context: &MemberContext, saved: &mut SavedMembers) {
    let cluster = &*context.cluster;
    let mut publish = tokio::time::interval(PUBLISH_EVERY);
    publish.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let rotation = context.settings.key_rotation_interval;
    let mut rekeyed = Instant::now();
    let mut search = Search::new(Instant::now());
    let mut edition = context.identity.edition();
    let (mut held, mut view) = (cluster.state.clone(), cluster.mesh.view());
    let mut applied = Applied::default();
    let mut useless = UselessStates::default();
    let mut countdowns = [Countdown::default(), Countdown::default()];
    let mut renewal = PendingRenewal::default();
    held.mark_changed();
    // The first state has no news: it may be years old.
    let mut has_applied = false;
    loop {
        tokio::select! {
            () = context.stop.cancelled() => return,
            () = context.identity.renewal_wanted() => {
                if !renew(context).await {
                    renewal.note_failure(&context.identity);
                }
            }
            Ok(()) = held.changed() => {
                let now = Arc::clone(&held.borrow_and_update());
                let changes = applied.apply(&cluster.mesh, &now).await;
                // The CA records its own changes where it makes them.
                let is_recorded = !has_applied || cluster.ca().is_some();
                for (kind, name) in changes.into_iter().filter(|_| !is_recorded) {
                    let event = context.audit.event(kind, "hear", &format!("node:{name}"));
                    context.audit.append(event);
                }
                has_applied = true;
                if !now.is_newest(&context.identity.mesh_chain()) || context.identity.lacks_web_root(&now.bundle) {
                    context.identity.want_renewal();
                }
            }
            Ok(()) = view.changed() => {
                view.mark_unchanged();
                fetch_newer_state(context, &mut useless).await;
                continue;
            }
            _ = publish.tick() => {
                count_down(context, &mut countdowns);
                renewal.request_if_due(cluster);
                fetch_newer_state(context, &mut useless).await;
                if is_connected_or_alone(&cluster.mesh) {
                    search.ended(Instant::now());
                } else if search.is_due(Instant::now()) {
                    let mut arrival = view.clone();
                    // Only a connection interrupts the search, which may have many members to ask.
                    let has_come = arrival.wait_for(|view| {
                        let mut members = view.members.iter();
                        members.any(|member| !member.is_own && member.is_connected)
                    });
                    tokio::select! {
                        () = context.stop.cancelled() => return,
                        _ = has_come => {}
                        () = reconnect(context, &mut search) => {}
                    }
                    search.failed(Instant::now());
                }
            }
        }
        if let Err(error) = cluster.mesh.tell(facts(context)) {
            tracing::error!(%error, "this node's facts could not be published");
        }
        save_members(cluster, saved);
        let now = context.identity.edition();
        if now != edition {
            edition = now;
            if let Some(credentials) = context.identity.credentials() {
                cluster.mesh.replace_credentials(credentials);
            }
            rekeyed = Instant::now();
        } else if rekeyed.elapsed() >= rotation {
            rekeyed = Instant::now();
            cluster.mesh.rekey();
        }
    }
}

/// Logs what will stop this node, once half of its time has passed.
fn count_down(context: &MemberContext, countdowns: &mut [Countdown; 2]) {
    let cluster = &*context.cluster;
    let now = context.environment.now();
    let expiries = cluster.expiries(now);
    let expiry = |subject| expiries.iter().find(|expiry| expiry.subject == subject);
    let subjects = [Subject::RevocationList, Subject::Contact].map(expiry);
    for (countdown, expiry) in countdowns.iter_mut().zip(subjects) {
        if let Some(expiry) = expiry.filter(|_| countdown.is_wanted(expiry, now)) {
            let left_s = expiry.left(now).as_secs();
            tracing::warn!(ends = expiry.subject.word(), left_s, remedy = %expiry, "this node will refuse all requests");
        }
    }
}

/// Whether the node is connected to a member, or knows no other.
fn is_connected_or_alone(mesh: &Mesh) -> bool {
    let view = mesh.view().borrow().clone();
    let mut others = view.members.iter().filter(|member| !member.is_own);
    others.clone().next().is_none() || others.any(|member| member.is_connected)
}

/// The members and removals that were applied to the mesh.
#[derive(Debug, Default)]
struct Applied {
    members: BTreeSet<String>,
    removed: BTreeSet<String>,
}

impl Applied {
    /// Applies a state to the mesh. Returns the members that were removed and admitted.
    async fn apply(&mut self, mesh: &Mesh, held: &SignedState) -> Vec<(EventType, String)> {
        let mut changes = Vec::new();
        trust_by(held, mesh);
        for name in &held.state.removed {
            if self.removed.insert(name.clone()) {
                self.members.remove(name);
                if **name == **mesh.name() {
                    tracing::error!("this node was removed from its cluster");
                } else {
                    mesh.remove(name.as_str().into()).await;
                }
                changes.push((EventType::MemberRemoved, name.clone()));
            }
        }
        for name in &held.state.members {
            if **name != **mesh.name() && self.members.insert(name.clone()) {
                self.removed.remove(name);
                mesh.admit(name.as_str().into()).await;
                changes.push((EventType::MemberAdmitted, name.clone()));
            }
        }
        changes
    }
}

/// States that were fetched in vain, by member. A state may have megabytes, and all members may have the same.
#[derive(Debug, Default)]
struct UselessStates {
    states: HashMap<PeerName, (String, Instant)>,
    /// Whether this node was the CA.
    is_ca: bool,
}

impl UselessStates {
    /// A state that other nodes refuse can be merged by the CA.
    fn begin(&mut self, is_ca: bool) {
        if self.is_ca != is_ca {
            self.is_ca = is_ca;
            self.states.clear();
        }
    }

    fn note(&mut self, member: &PeerName, mark: &str, now: Instant) {
        self.states.retain(|_, (_, until)| *until > now);
        let row = (mark.to_owned(), now + FETCH_AGAIN);
        self.states.insert(Arc::clone(member), row);
    }

    fn includes(&self, member: &PeerName, mark: &str, now: Instant) -> bool {
        let row = self.states.get(member);
        row.is_some_and(|(noted, until)| noted == mark && *until > now)
    }
}

/// Fetches the cluster state from members that have a newer one.
async fn fetch_newer_state(context: &MemberContext, useless: &mut UselessStates) {
    let cluster = &*context.cluster;
    let view = cluster.mesh.view().borrow().clone();
    let own = Arc::clone(&cluster.state.borrow());
    let connected = view
        .members
        .iter()
        .filter(|member| !member.is_own && member.is_connected);
    let (now, is_ca) = (Instant::now(), cluster.ca().is_some());
    useless.begin(is_ca);
    let mut ahead: Vec<(Rank, &PeerName, &String)> = connected
        .filter_map(|member| {
            let mark = member.facts.get(STATE_FACT)?;
            let rank: Rank = mark.parse().ok()?;
            // Only a CA that was restored from a backup finds another state of the same rank.
            let is_other = is_ca && rank == own.rank && *mark != own.mark();
            let is_wanted = rank > own.rank || is_other;
            let is_wanted = is_wanted && !useless.includes(&member.name, mark, now);
            is_wanted.then_some((rank, &member.name, mark))
        })
        .collect();
    ahead.sort_unstable_by(|one, other| other.cmp(one));
    // Marks are not verified: a forged one must not hide the others.
    for (_, member, mark) in ahead {
        let peer = &**member;
        let state = match fetch(&cluster.mesh, member).await {
            Ok(state) => state,
            Err(error) => {
                tracing::debug!(peer, %error, "the cluster's state could not be fetched");
                useless.note(member, mark, Instant::now());
                continue;
            }
        };
        if adopt_state(context, peer, &state).await {
            return;
        }
        useless.note(member, mark, Instant::now());
    }
    if let Some(ca) = cluster.ca()
        && let Some(state) = ca.take_offered()
    {
        adopt_state(context, "a member", &state).await;
    }
}

/// Adopts a state from a member. Returns false if it is not newer than this node's.
async fn adopt_state(context: &MemberContext, peer: &str, state: &[u8]) -> bool {
    let cluster = &*context.cluster;
    let now = context.environment.now();
    let before = cluster.state.borrow().rank;
    if let Some(ca) = cluster.ca() {
        return match merge(context, &ca, state).await {
            Ok(is_merged) => is_merged,
            Err(error) => {
                tracing::error!(peer, %error, "the members' cluster state cannot be merged");
                false
            }
        };
    }
    match cluster.state_sync.receive(state, now) {
        Ok(()) => cluster.state.borrow().rank > before,
        Err(error) => {
            tracing::warn!(peer, %error, "the cluster's state was refused");
            if matches!(error, StateError::Forgets) {
                send_back(cluster).await;
            }
            false
        }
    }
}

/// Sends this node's state to the CA, which has lost it.
async fn send_back(cluster: &Cluster) {
    let held = Arc::clone(&cluster.state.borrow());
    for ca in cluster.authorities() {
        if let Err(error) = pass(&cluster.mesh, &ca, &held).await {
            tracing::debug!(peer = &*ca, %error, "the CA did not accept this node's state");
        }
    }
}

/// Merges the members' state into that of this node, whose control group was restored from a backup.
///
/// SECURITY: not while another member acts as the CA. Then this node is an old copy of one that once had the CA, and its
/// control group is not the cluster's.
async fn merge(
    context: &MemberContext,
    ca: &Ca,
    state: &[u8],
) -> Result<bool, Box<dyn std::error::Error + Send + Sync>> {
    let (published, now) = (ca.published(), context.environment.now());
    let offered = published.verified(state, now)?;
    if !published.is_behind(&offered, now) {
        return Ok(false);
    }
    let view = context.cluster.mesh.view().borrow().clone();
    let mut others = view.members.iter().filter(|member| !member.is_own);
    let is_other = |member: &Member| member.is_connected && member.facts.contains_key(CA_FACT);
    let is_replaced = offered.rank.has_control_group() && !published.rank.has_control_group();
    if is_replaced || others.any(is_other) {
        if offered.rank < published.rank {
            // The other one is the old copy, and notices it.
            return Ok(false);
        }
        context.cluster.authority.stand_back().await;
        return Err("other nodes have the cluster's certificate authority, and this node was restored from an old backup: restart it, so that it follows them".into());
    }
    ca.merge(&offered).await?;
    ca.push().await;
    Ok(true)
}

/// The facts that this node publishes.
fn facts(context: &MemberContext) -> Facts {
    let cluster = &*context.cluster;
    let routes = context.gateway.routes().all();
    let running = routes.iter().filter(|port| port.is_up()).count();
    let load = std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
    let load = load.split_whitespace().next().unwrap_or("0").to_owned();
    let version = caxton_environment::RELEASE.trim_start_matches("caxton/");
    let mut facts = Facts::from([
        ("version".to_owned(), version.to_owned()),
        (
            "api".to_owned(),
            cluster.reachable(context.api_address).to_string(),
        ),
        ("agents".to_owned(), running.to_string()),
        ("load".to_owned(), load),
        (
            "certificate".to_owned(),
            unix_ms(context.identity.not_after()).to_string(),
        ),
    ]);
    facts.insert(STATE_FACT.to_owned(), cluster.state.borrow().mark());
    let intermediate = context.identity.mesh_chain().into_iter().nth(1);
    if let Some(issuer) = intermediate.and_then(|own| caxton_pki::IssuerId::of(&own).ok()) {
        facts.insert(ISSUER_FACT.to_owned(), issuer.to_string());
    }
    if context.drain.is_on() {
        facts.insert(DRAIN_FACT.to_owned(), "1".to_owned());
    }
    if cluster.ca().is_some() {
        facts.insert(CA_FACT.to_owned(), "1".to_owned());
    }
    cluster.failing_checks.publish(&mut facts);
    facts
}

type SavedMembers = (Vec<SocketAddr>, Vec<PeerName>);

/// Saves the members' addresses for the next start, if they have changed.
fn save_members(cluster: &Cluster, saved: &mut SavedMembers) {
    let view = cluster.mesh.view().borrow().clone();
    let there = view
        .members
        .iter()
        .filter(|member| member.state != State::Left && !member.is_own);
    let is_any_missing = there.clone().any(|member| member.address.is_none());
    let (addresses, names): (Vec<_>, Vec<_>) = there
        .filter_map(|member| Some((member.address?, Arc::clone(&member.name))))
        .unzip();
    let now = (addresses, names);
    // An empty list does not mean that the cluster has no other members.
    if now == *saved || now.0.is_empty() {
        return;
    }
    let addresses = addresses::to_remember(&now.0, is_any_missing, &cluster.data);
    match files::keep_members(&cluster.data, &addresses, &now.1) {
        Ok(()) => *saved = now,
        Err(error) => {
            tracing::warn!(%error, "the addresses of members could not be saved for the next start")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn useless_state_is_not_fetched_again_at_once() {
        let (mut useless, now) = (UselessStates::default(), Instant::now());
        let [a, b]: [PeerName; 2] = ["a".into(), "b".into()];
        useless.note(&a, "1.2.aa", now);
        assert!(useless.includes(&a, "1.2.aa", now));
        assert!(!useless.includes(&a, "1.3.bb", now));
        assert!(!useless.includes(&b, "1.2.aa", now));
        assert!(!useless.includes(&a, "1.2.aa", now + FETCH_AGAIN));
        useless.note(&b, "1.2.aa", now + FETCH_AGAIN);
        assert_eq!(useless.states.len(), 1);
    }

    #[test]
    fn elected_node_fetches_refused_states_again() {
        let (mut useless, now) = (UselessStates::default(), Instant::now());
        let a: PeerName = "a".into();
        useless.note(&a, "1.2.aa", now);
        useless.begin(false);
        assert!(useless.includes(&a, "1.2.aa", now));
        useless.begin(true);
        assert!(!useless.includes(&a, "1.2.aa", now));
    }
}
