//! Several nodes in one process, with real files and a simulated mesh.

mod lagging;
mod restored;
mod survivor;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{Ipv4Addr, SocketAddr},
    path::PathBuf,
    sync::{Arc, Mutex},
    time::Duration,
};

use caxton_environment::Environment;
use caxton_mesh::{
    CallError, Caller, Life, PeerName,
    call::{Call, CallKind, Payload as _, Raw},
    membership::{Member, SharedView, Side, State, View},
};
use caxton_store::log::Log;
use futures_util::future::BoxFuture;
use tempfile::TempDir;
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};

use super::{
    AgentRow, Change, CommitError, ControlParts, ControlState, Role,
    network::Network,
    permission::tests::{agent, state},
    voter_file::VoterFile,
};

/// Longer than any election and any pause between two attempts.
const WITHIN: Duration = Duration::from_secs(60);

/// Connects the nodes of a test.
struct Switch {
    nodes: Mutex<BTreeMap<PeerName, Arc<ControlState>>>,
    /// Nodes without a connection to any other.
    cut: Mutex<BTreeSet<PeerName>>,
    view: watch::Sender<SharedView>,
}

struct Link {
    own: PeerName,
    switch: Arc<Switch>,
}

impl Network for Link {
    fn call(
        &self,
        to: PeerName,
        call: Call<Raw, Raw>,
        body: Vec<u8>,
        limit: Duration,
    ) -> BoxFuture<'static, Result<Vec<u8>, CallError>> {
        let (own, switch) = (Arc::clone(&self.own), Arc::clone(&self.switch));
        Box::pin(async move {
            let is_cut = |name: &PeerName| switch.cut.lock().unwrap().contains(name);
            let node = switch.nodes.lock().unwrap().get(&to).cloned();
            let Some(node) = node.filter(|_| !is_cut(&own) && !is_cut(&to)) else {
                return Err(CallError::Unreachable(to));
            };
            let caller = Caller {
                name: Arc::clone(&own),
                address: SocketAddr::from((Ipv4Addr::LOCALHOST, 1)),
            };
            let answer = timeout(limit, node.serve(&caller, call.kind(), body)).await;
            if is_cut(&own) || is_cut(&to) {
                return Err(CallError::Timeout(limit));
            }
            match answer {
                Ok(answer) => answer.map_err(|reason| CallError::Refused(reason.into())),
                Err(_elapsed) => Err(CallError::Timeout(limit)),
            }
        })
    }

    fn view(&self) -> Option<watch::Receiver<SharedView>> {
        Some(self.switch.view.subscribe())
    }

    /// What the leader would sign, or the last one has.
    fn control_nodes(&self) -> Vec<String> {
        let nodes = self.switch.nodes.lock().unwrap();
        let voters = nodes.values().map(|node| {
            let voters = node.control_nodes();
            (
                (
                    node.leadership().is_some(),
                    voters.len().min(2),
                    *node.revision().borrow(),
                ),
                voters,
            )
        });
        voters
            .max()
            .map(|(_, voters)| voters.into_keys().collect())
            .unwrap_or_default()
    }
}

/// The nodes `a`, `b` and so on, each with a folder.
struct Cluster {
    switch: Arc<Switch>,
    folders: TempDir,
    voters: usize,
}

impl Cluster {
    fn new(voters: usize) -> Self {
        let view = View {
            members: Vec::new(),
            side: Side::Majority,
            agreed: 0,
            local_health: 0,
            gossip_restarts: 0,
        };
        let switch = Switch {
            nodes: Mutex::default(),
            cut: Mutex::default(),
            view: watch::Sender::new(Arc::new(view)),
        };
        Self {
            switch: Arc::new(switch),
            folders: tempfile::tempdir().unwrap(),
            voters,
        }
    }

    fn folder(&self, name: &str) -> PathBuf {
        self.folders.path().join(name)
    }

    /// Starts a node on its folder. `a` is the founder.
    async fn start(&self, name: &str) -> Arc<ControlState> {
        self.start_with(name, true).await
    }

    async fn start_with(&self, name: &str, can_sign: bool) -> Arc<ControlState> {
        let folder = self.folder(name);
        let parts = ControlParts {
            name: name.into(),
            log: Log::open(&folder.join("log")).unwrap(),
            folder: folder.join("control"),
            voters: self.voters,
            can_sign,
            environment: Arc::new(Environment::new()),
        };
        let import = vec![
            ("access".to_owned(), b"first".to_vec()),
            ("roster".to_owned(), b"secret".to_vec()),
        ];
        let import = (name == "a").then_some(import);
        let node = ControlState::open(parts, import).await.unwrap();
        self.switch
            .nodes
            .lock()
            .unwrap()
            .insert(name.into(), Arc::clone(&node));
        node
    }

    /// Connects nodes that were started, and shows all of them to each other.
    fn connect(&self, nodes: &[&Arc<ControlState>]) {
        for node in nodes {
            node.connect(Arc::new(Link {
                own: Arc::clone(&node.parts.name),
                switch: Arc::clone(&self.switch),
            }));
        }
        self.refresh();
    }

    /// Publishes which nodes are alive.
    fn refresh(&self) {
        let (nodes, cut) = (
            self.switch.nodes.lock().unwrap(),
            self.switch.cut.lock().unwrap(),
        );
        let member = |name: &PeerName| Member {
            name: Arc::clone(name),
            is_own: false,
            state: if cut.contains(name) {
                State::Down
            } else {
                State::Alive
            },
            life: Life::default(),
            address: None,
            is_connected: true,
            is_gossip_stale: false,
            is_relayed: false,
            facts: [("version".to_owned(), "0.3.0".to_owned())].into(),
        };
        let members = nodes.keys().map(member).collect();
        drop((nodes, cut));
        self.switch.view.send_modify(|view| {
            let view = Arc::make_mut(view);
            view.members = members;
        });
    }

    fn cut(&self, name: &str, is_cut: bool) {
        let mut cut = self.switch.cut.lock().unwrap();
        if is_cut {
            cut.insert(name.into());
        } else {
            cut.remove(name);
        }
        drop(cut);
        self.refresh();
    }

    /// Stops a node, and releases its files.
    async fn stop(&self, node: Arc<ControlState>) {
        self.switch.nodes.lock().unwrap().remove(&node.parts.name);
        node.stop().await;
        self.refresh();
        // Calls of other nodes can still hold it for a moment.
        let mut node = node;
        eventually("the node is released", || {
            let is_last = Arc::get_mut(&mut node).is_some();
            std::future::ready(is_last)
        })
        .await;
    }
}

async fn eventually<F: Future<Output = bool>>(what: &str, mut is_met: impl FnMut() -> F) {
    let deadline = Instant::now() + WITHIN;
    while !is_met().await {
        assert!(Instant::now() < deadline, "not in time: {what}");
        sleep(Duration::from_millis(20)).await;
    }
}

fn write(name: &str, bytes: &[u8]) -> Change {
    Change {
        conditions: Vec::new(),
        writes: vec![(name.to_owned(), Some(bytes.to_vec()))],
    }
}

fn text(node: &ControlState, name: &str) -> Option<String> {
    let row = node.get(name)?;
    Some(String::from_utf8_lossy(&row.bytes).into_owned())
}

async fn until_text(node: &ControlState, name: &str, expected: &str) {
    let what = format!("`{}` reads `{expected}` in `{name}`", node.parts.name);
    eventually(&what, || {
        std::future::ready(text(node, name).as_deref() == Some(expected))
    })
    .await;
}

async fn until_leader<'a>(nodes: &[&'a Arc<ControlState>]) -> &'a Arc<ControlState> {
    let leader = || {
        let mut nodes = nodes.iter().copied();
        nodes.find(|node| matches!(*node.role().borrow(), Role::Leader { .. }))
    };
    eventually("a node leads", || std::future::ready(leader().is_some())).await;
    leader().unwrap()
}

/// Waits until the node is a member of a group with this many voters, and no change of them is under way.
async fn until_voters(node: &ControlState, count: usize) {
    let voters = || {
        let part = node.part.borrow().clone()?;
        let status = part.group.status().borrow().clone();
        (!status.is_changing).then_some(status.voters.len())
    };
    let what = format!("`{}` knows {count} voters", node.parts.name);
    eventually(&what, || std::future::ready(voters() == Some(count))).await;
}

/// The members of the group that can open the certificate authority.
fn signers(node: &ControlState) -> Vec<String> {
    let signers = node.control_nodes().into_iter();
    let signers = signers.filter(|(_, can_sign)| *can_sign);
    signers.map(|(name, _)| name).collect()
}

/// Three voters, the first of which founded the group.
async fn three(cluster: &Cluster) -> [Arc<ControlState>; 3] {
    let a = cluster.start("a").await;
    let (b, c) = (cluster.start("b").await, cluster.start("c").await);
    a.commit(write("state", &state(&["a", "b", "c"])))
        .await
        .unwrap();
    cluster.connect(&[&a, &b, &c]);
    for node in [&a, &b, &c] {
        until_voters(node, 3).await;
    }
    [a, b, c]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn single_node_keeps_its_rows_over_a_restart() {
    let cluster = Cluster::new(3);
    let a = cluster.start("a").await;
    assert!(matches!(*a.role().borrow(), Role::Leader { .. }));
    let revision = a.commit(write("access", b"second")).await.unwrap();
    assert_eq!(
        (a.get("access").unwrap().revision, *a.revision().borrow()),
        (revision, revision)
    );
    cluster.stop(a).await;
    let a = cluster.start("a").await;
    // The import belongs to a new group.
    assert_eq!(text(&a, "access").as_deref(), Some("second"));
    assert_eq!(text(&a, "roster").as_deref(), Some("secret"));
    a.stop().await;
    assert_eq!(
        a.commit(write("access", b"third")).await,
        Err(CommitError::Stopping)
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_voter_starts_without_the_node_that_it_was_adding() {
    let cluster = Cluster::new(3);
    let a = cluster.start("a").await;
    let file = a.voter_file().unwrap();
    // It stops after this note, before the group has another voter.
    a.keep_voter(VoterFile {
        has_others: true,
        ..file
    })
    .unwrap();
    cluster.stop(a).await;
    let a = cluster.start("a").await;
    assert!(matches!(*a.role().borrow(), Role::Leader { .. }));
    a.commit(write("access", b"second")).await.unwrap();
    a.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn of_two_transactions_on_one_condition_one_is_committed() {
    let cluster = Cluster::new(3);
    let a = cluster.start("a").await;
    let since = a.get("access").unwrap().revision;
    let change = |text: &str| Change {
        conditions: vec![("access".to_owned(), since)],
        writes: vec![("access".to_owned(), Some(text.into()))],
    };
    let (one, two) = tokio::join!(a.commit(change("one")), a.commit(change("two")));
    let conflict = Err(CommitError::Conflict("access".to_owned()));
    let committed = text(&a, "access").unwrap();
    assert_eq!(
        (one == conflict, two == conflict),
        (committed == "two", committed == "one")
    );
    a.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_outside_the_group_follows_and_writes_its_own_rows() {
    let cluster = Cluster::new(1);
    let (a, b) = (cluster.start("a").await, cluster.start("b").await);
    a.commit(write("state", &state(&["a", "b"]))).await.unwrap();
    assert_eq!(b.get("access"), None);
    cluster.connect(&[&a, &b]);
    until_text(&b, "access", "first").await;
    assert_eq!(b.get("roster"), None);
    let name = AgentRow::name("acme", "quotes");
    let revision = b.commit(write(&name, &agent("b"))).await.unwrap();
    assert_eq!(b.get(&name).unwrap().revision, revision);
    assert_eq!(a.get(&name), b.get(&name));
    for (name, bytes) in [
        (name.as_str(), agent("a")),
        ("access", b"mine".to_vec()),
        ("issuers/a", vec![1]),
    ] {
        let refused = b.commit(write(name, &bytes)).await;
        assert!(
            matches!(refused, Err(CommitError::Refused(_))),
            "{name}: {refused:?}"
        );
    }
    // A node that has not seen the last change of a row is not accused of writing that of another.
    let other = AgentRow::name("acme", "moved");
    let since = a.commit(write(&other, &agent("b"))).await.unwrap();
    a.commit(write(&other, &agent("a"))).await.unwrap();
    let outdated = Change {
        conditions: vec![(other.clone(), since)],
        ..write(&other, &agent("b"))
    };
    assert_eq!(b.commit(outdated).await, Err(CommitError::Conflict(other)));
    // Without any other node, the rows of the last run are there.
    cluster.stop(a).await;
    cluster.stop(b).await;
    let b = cluster.start("b").await;
    assert_eq!(text(&b, "access").as_deref(), Some("first"));
    assert_eq!(b.get(&name).unwrap().revision, revision);
    let begun = Instant::now();
    assert_eq!(
        b.commit(write("issuers/b", b"key")).await,
        Err(CommitError::Unavailable)
    );
    assert!(begun.elapsed() >= Duration::from_secs(5));
    b.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarted_follower_with_all_rows_knows_the_leader() {
    let cluster = Cluster::new(1);
    let (a, b) = (cluster.start("a").await, cluster.start("b").await);
    a.commit(write("state", &state(&["a", "b"]))).await.unwrap();
    cluster.connect(&[&a, &b]);
    until_text(&b, "access", "first").await;
    let revision = b.commit(write("issuers/b", b"1")).await.unwrap();
    cluster.stop(b).await;
    let b = cluster.start("b").await;
    assert!(*b.revision().borrow() >= revision);
    cluster.connect(&[&b]);
    // Nothing has changed since, so no row names the leader.
    b.commit(write("issuers/b", b"2")).await.unwrap();
    for node in [a, b] {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_nodes_go_on_without_their_leader() {
    let cluster = Cluster::new(3);
    let [a, b, c] = three(&cluster).await;
    b.commit(write("issuers/b", b"before")).await.unwrap();
    until_text(&c, "issuers/b", "before").await;
    // Until the group's entries have reached it, a new voter reads a copy, which has public rows only.
    until_text(&c, "roster", "secret").await;
    cluster.cut("a", true);
    let leader = until_leader(&[&b, &c]).await;
    leader.commit(write("access", b"after")).await.unwrap();
    b.commit(write("issuers/b", b"after")).await.unwrap();
    // The old leader cannot commit alone.
    let alone = a.commit(write("access", b"alone")).await;
    assert!(
        matches!(alone, Err(CommitError::Unavailable | CommitError::Unknown)),
        "{alone:?}"
    );
    cluster.cut("a", false);
    until_text(&a, "access", "after").await;
    until_text(&a, "issuers/b", "after").await;
    for node in [a, b, c] {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn voter_accepts_invitations_of_its_leader_only() {
    let cluster = Cluster::new(3);
    let nodes = three(&cluster).await;
    let leader = until_leader(&[&nodes[0], &nodes[1], &nodes[2]]).await;
    let mut others = nodes.iter().filter(|node| !Arc::ptr_eq(node, leader));
    let (voter, other) = (others.next().unwrap(), others.next().unwrap());
    let request = None::<u64>.into_bytes();
    for (from, is_accepted) in [(leader, true), (other, false)] {
        let caller = Caller {
            name: Arc::clone(&from.parts.name),
            address: SocketAddr::from((Ipv4Addr::LOCALHOST, 1)),
        };
        let answer = voter
            .serve(&caller, CallKind::Invite, request.clone())
            .await;
        assert_eq!(answer.is_ok(), is_accepted, "{answer:?}");
    }
    for node in &nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stopping_leader_hands_over() {
    let cluster = Cluster::new(3);
    let nodes = three(&cluster).await;
    let leader = until_leader(&[&nodes[0], &nodes[1], &nodes[2]]).await;
    let part = leader.part.borrow().clone().unwrap();
    leader.stop().await;
    // The last status that it received.
    let next = part.group.status().borrow().leader;
    assert!(next.is_some_and(|next| next != part.id), "{next:?}");
    for node in &nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn voter_that_lost_its_passphrase_is_known_as_such() {
    let cluster = Cluster::new(3);
    let [a, b, c] = three(&cluster).await;
    assert_eq!(signers(&a), ["a", "b", "c"]);
    cluster.stop(b).await;
    let b = cluster.start_with("b", false).await;
    cluster.connect(&[&b]);
    for node in [&a, &b, &c] {
        eventually("every node knows that `b` cannot sign", || {
            std::future::ready(signers(node) == ["a", "c"])
        })
        .await;
    }
    eventually("`c` knows the leader", || {
        std::future::ready(c.time_without_leader().is_none())
    })
    .await;
    for name in ["a", "b"] {
        cluster.cut(name, true);
    }
    eventually("`c` knows that no node leads", || {
        std::future::ready(c.time_without_leader().is_some())
    })
    .await;
    for node in [a, b, c] {
        node.stop().await;
    }
}
