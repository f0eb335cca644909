//! Starts the actors of a node, and connects them to the directory, the partitions and the other members.
//!
//! A node and the simulation both call [`assemble`], so the simulation runs the parts in the order and with the connections that they
//! have in a node. What differs between the two is an argument: clock, chance, network, disk, programs and access control.

use std::{collections::BTreeMap, fmt, sync::Arc};

use caxton_access::issuer::TokenIssuer;
use caxton_actors::{
    gateway::Gateway,
    ports::{
        Ledger as _, Programs,
        remote::{OtherNodes, RemoteGateways},
    },
    supervision::StartError,
    tree::{Tree, TreeParts},
};
use caxton_capabilities::Name;
use caxton_cluster::{
    directory::{Directory, DirectoryParts, OwnEntries, TokenTrust},
    drain::Drain,
    state::SignedState,
};
use caxton_environment::Environment;
use caxton_metadata::ControlState;
use caxton_store::{Options, Store};
use tokio::sync::watch;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::{
    calls::PartitionError,
    partitions::Partitions,
    ports::{Disk, Runtime},
};

/// What a member of a cluster has besides its actors.
pub struct MemberParts {
    /// The name of this node.
    pub own: Name,
    pub labels: BTreeMap<String, String>,
    pub options: Options,
    /// The largest program.
    pub program_bytes_max: usize,
    /// It MUST be connected to the other members.
    pub control: Arc<ControlState>,
    /// The cluster state, which lists the members.
    pub state: watch::Receiver<Arc<SignedState>>,
    pub gateways: Arc<dyn RemoteGateways>,
    pub drain: Arc<Drain>,
    pub environment: Arc<Environment>,
    pub issuer: Arc<TokenIssuer>,
    pub store: Arc<Store>,
    /// The disk of its copies of partitions.
    pub disk: Arc<dyn Disk>,
    pub runtime: Arc<dyn Runtime>,
}

/// The parts of [`assemble`].
pub struct AssemblyParts {
    pub tree: TreeParts,
    pub trust: Arc<dyn TokenTrust>,
    /// `None` on a node outside any cluster.
    pub member: Option<MemberParts>,
    /// The owner of the tasks that run until `stop` is cancelled.
    pub tasks: TaskTracker,
    pub stop: CancellationToken,
}

impl fmt::Debug for MemberParts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("MemberParts").field(&self.own).finish()
    }
}

impl fmt::Debug for AssemblyParts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("AssemblyParts").field(&self.member).finish()
    }
}

/// The running agents of a node.
#[derive(Debug)]
pub struct Assembly {
    pub tree: Tree,
    /// `None` on a node outside any cluster.
    pub partitions: Option<Arc<Partitions>>,
}

/// The agents of a node do not run.
#[derive(Debug, thiserror::Error)]
pub enum AssembleError {
    #[error(transparent)]
    Tree(#[from] StartError),
    /// The actors have given up while they loaded the pinned agents.
    #[error("{0}")]
    Load(String),
    #[error(transparent)]
    Partitions(#[from] PartitionError),
}

impl MemberParts {
    fn directory(&self) -> Arc<Directory> {
        Directory::new(DirectoryParts {
            own: self.own.clone(),
            control: Arc::clone(&self.control),
            state: self.state.clone(),
            keys: self.issuer.public_keys(),
            trust_domain: self.issuer.trust_domain().clone(),
        })
    }
}

/// Returns when the pinned agents are loaded. The caller then passes the calls and messages of other members to the result, and serves
/// clients: before that, the agents would not exist for them.
pub async fn assemble(
    parts: AssemblyParts,
    programs: impl FnOnce(&Gateway) -> Arc<dyn Programs>,
) -> Result<Assembly, AssembleError> {
    let (tasks, stop) = (parts.tasks, parts.stop);
    let member = parts.member.map(|member| (member.directory(), member));
    let connected = |gateway: &Gateway| {
        if let Some((directory, member)) = &member {
            gateway.connect(OtherNodes {
                agents: directory.clone(),
                directory: Arc::new(OwnEntries(Arc::clone(directory))),
                gateways: Arc::clone(&member.gateways),
            });
        }
        programs(gateway)
    };
    let tree = Tree::start(parts.tree, connected).await?;
    parts.trust.attach(&tree);
    tree.loaded().await.map_err(AssembleError::Load)?;

    let gateway = tree.gateway.clone();
    let partitions = if let Some((directory, member)) = member {
        let store = Arc::clone(&member.store);
        let partitions = Partitions::start(member, Arc::clone(&directory), &tree)?;
        // After that start, which marks the agents whose moves were interrupted: their entries must stay.
        let repair = directory.compare(&store.agents().map_err(PartitionError::from)?);
        tasks.spawn(Arc::clone(&directory).follow(parts.trust, stop.clone()));
        tasks.spawn(directory.publish_keys(stop.clone()));
        tasks.spawn(repair.run(gateway, store.ledger(), stop.clone()));
        Some(partitions)
    } else {
        // A node without a cluster has outboxes too, for messages to busy agents.
        let outboxes = async move { gateway.run_outboxes(gateway.node_home()).await };
        tasks.spawn(stop.clone().run_until_cancelled_owned(outboxes));
        None
    };
    let gateway = tree.gateway.clone();
    tasks.spawn(stop.run_until_cancelled_owned(async move { gateway.expire_runs().await }));
    Ok(Assembly { tree, partitions })
}
