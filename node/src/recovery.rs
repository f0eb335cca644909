//! Continues a cluster on one stopped control node.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::SystemTime,
};

use caxton_cluster::files::Membership;
use caxton_environment::{Environment, key_files::IdentityError};
use caxton_files::FileError;
use caxton_metadata::{Survivor, SurvivorError, control_folder};
use caxton_store::{OpenStoreError, Options, Store};

/// The cluster cannot continue on this node. Its data is unchanged.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    /// The folder has no certificate of a cluster.
    #[error("`{0}` is not the data folder of a cluster's member")]
    NotAMember(PathBuf),
    /// Its certificate cannot be read.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The node runs, or its store is damaged.
    #[error(transparent)]
    Store(#[from] OpenStoreError),
    /// It lacks rows.
    #[error(transparent)]
    Rows(#[from] SurvivorError),
}

/// A recovery that can begin. The node cannot start while this exists.
#[derive(Debug)]
pub struct Recovery {
    /// The name of the cluster.
    pub cluster: String,
    /// The name of the node.
    pub node: String,
    /// The other members.
    pub members: Vec<String>,
    /// Those of them that were control nodes.
    pub control_nodes: Vec<String>,
    /// When the node last saved a change of the cluster.
    pub saved: Option<SystemTime>,
    survivor: Survivor,
    folder: PathBuf,
    _store: Store,
}

impl Recovery {
    /// Reads the data folder of a stopped node.
    ///
    /// # Errors
    /// See [`RecoveryError`].
    pub fn plan(data: &Path) -> Result<Self, RecoveryError> {
        let environment = Arc::new(Environment::new());
        let membership = Membership::read(data, environment.now())?;
        let names = membership.and_then(|own| Some((own.name()?, own.state.state.cluster)));
        let (node, cluster) = names.ok_or_else(|| RecoveryError::NotAMember(data.to_owned()))?;
        let (store, folder) = (
            Store::open(data, Options::default(), environment)?,
            control_folder(data),
        );
        let survivor = Survivor::read(&folder, &store.log())?;
        let others = |names: Vec<String>| names.into_iter().filter(|name| *name != node).collect();
        Ok(Self {
            members: others(survivor.members()),
            control_nodes: others(survivor.control_nodes()),
            saved: survivor.saved,
            cluster,
            node,
            survivor,
            folder,
            _store: store,
        })
    }

    /// Makes the node the only control node from its next start on.
    ///
    /// # Errors
    /// The folder cannot be written.
    pub fn carry_out(self) -> Result<(), FileError> {
        self.survivor.continue_alone(&self.folder)
    }
}
