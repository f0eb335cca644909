//! Starts the real parts of a node on a simulated machine, in the order of `caxton node start`.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use anyhow::{Context as _, anyhow};
use caxton_access::{issuer::TokenIssuer, replica::FIRST_ROW, state::Access};
use caxton_actors::{
    agent::RetryPolicy,
    ports::unix_ms,
    supervision::Intensity,
    tree::{Tree, TreeParts},
};
use caxton_cluster::drain::Drain;
use caxton_environment::Environment;
use caxton_metadata::{ControlParts, ControlState, control_folder};
use caxton_partitions::{
    Partitions,
    assembly::{Assembly, AssemblyParts, MemberParts, assemble},
};
use caxton_store::{Options, Store};
use tokio::{sync::watch, time::sleep};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{
    access::{AccessControl, Recorder},
    authority,
};
use crate::{
    cluster,
    machine::{
        NodeId,
        calls::Calls,
        gossip,
        host::{self, Hardware},
        lanes::Lanes,
        replica_disk::ReplicaDisk,
    },
    workload::Sandbox,
};

/// The node that founds the cluster.
const FOUNDER: NodeId = NodeId(1);

/// A node that has started.
pub(crate) struct Node {
    pub(crate) id: NodeId,
    pub(crate) tree: Tree,
    pub(crate) partitions: Arc<Partitions>,
    pub(crate) control: Arc<ControlState>,
    pub(crate) store: Arc<Store>,
    pub(crate) drain: Arc<Drain>,
}

/// How far the start of a node has come.
#[derive(Clone, Default)]
pub(crate) struct Progress {
    pub(crate) control: Option<Arc<ControlState>>,
    pub(crate) node: Option<Arc<Node>>,
}

/// Call it in a new process.
pub(crate) async fn start(id: NodeId, progress: &watch::Sender<Progress>) -> anyhow::Result<()> {
    let (folder, disk, replicas) = host::with(id, |host| {
        (
            host.folder.clone(),
            host.store.clone(),
            host.replicas.clone(),
        )
    });
    let limits = cluster::limits();
    let environment = Arc::new(Environment::simulated(Hardware::of(id)));
    let options = Options {
        tombstones_max: limits.tombstones_max,
        ..Options::default()
    };
    let (store, writer) = disk.open().store(&folder, options, environment.clone())?;
    let (log, store) = (store.log(), Arc::new(store));
    tokio::spawn(writer);
    tokio::spawn(async move {
        loop {
            sleep(Duration::from_secs(1)).await;
            log.step();
        }
    });
    let _disk_is_full = store.finish_removals(unix_ms(environment.now())).await;

    let spiffe_id = format!("spiffe://{}/node/{id}", authority::TRUST_DOMAIN);
    let issuer = Arc::new(TokenIssuer::open(&folder, &spiffe_id, &environment)?);
    let parts = ControlParts {
        name: id.to_string().into(),
        folder: control_folder(&folder),
        log: store.log(),
        voters: 3,
        can_sign: true,
        environment: Arc::clone(&environment),
    };
    let first_rows = || vec![(FIRST_ROW.to_owned(), Access::default().encode())];
    let control = ControlState::open(parts, (id == FOUNDER).then(first_rows)).await?;
    let view = gossip::start(id);
    let lanes = Arc::new(Lanes::new(id, view.clone()));
    control.connect(Arc::new(Calls { own: id, view }));
    progress.send_modify(|progress| progress.control = Some(Arc::clone(&control)));

    let issuers = issuer.issuers().map_err(|reason| anyhow!(reason))?;
    let (drain, recorder) = (Arc::new(Drain::open(&folder)), Arc::new(Recorder));
    let sandbox = Sandbox::new(Arc::clone(&store), Arc::clone(&environment));
    let parts = AssemblyParts {
        tree: TreeParts {
            trust: AccessControl::trust_in(issuers),
            authority: issuer.clone(),
            ledger: store.ledger(),
            certificates: recorder.clone(),
            ids: environment.clone(),
            clock: environment.clone(),
            hops: recorder.clone(),
            denials: recorder.clone(),
            refusals: recorder,
            admission: limits.admission,
            retry: RetryPolicy {
                attempts_max: cluster::ATTEMPTS_MAX,
                first: Duration::from_millis(100),
                longest: Duration::from_secs(1),
            },
            conversations_max: 1_024,
            versions_kept: limits.versions_kept,
            agent_intensity: Intensity {
                restarts: 5,
                period: Duration::from_secs(10),
            },
            seed: u64::from_le_bytes(environment.bytes()),
            grace: Duration::from_secs(5),
        },
        trust: Arc::new(AccessControl::default()),
        member: Some(MemberParts {
            own: id.name(),
            labels: BTreeMap::new(),
            options,
            program_bytes_max: 1 << 20,
            control: Arc::clone(&control),
            state: authority::follow(Arc::clone(&control)),
            gateways: lanes,
            drain: Arc::clone(&drain),
            environment,
            issuer,
            store: Arc::clone(&store),
            disk: Arc::new(ReplicaDisk {
                disk: replicas,
                meter: store.meter(),
                volume: None.into(),
            }),
            runtime: Arc::new(sandbox.clone()),
        }),
        tasks: TaskTracker::new(),
        stop: CancellationToken::new(),
    };
    let Assembly { tree, partitions } =
        assemble(parts, |gateway| sandbox.programs(gateway)).await?;
    let node = Node {
        id,
        tree,
        partitions: partitions.context("a member has partitions")?,
        control,
        store,
        drain,
    };
    progress.send_modify(|progress| progress.node = Some(Arc::new(node)));
    Ok(())
}
