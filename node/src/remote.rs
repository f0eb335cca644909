//! Connects the agents of this node to those of other nodes.

use std::sync::Arc;

use caxton_access::issuer::TokenIssuer;
use caxton_actors::{
    gateway::Gateway,
    ports::{Ledger as _, LedgerError, remote::OtherNodes},
};
use caxton_capabilities::Name;
use caxton_cluster::{
    directory::{Directory, DirectoryParts, OwnEntries},
    lanes::Lanes,
    start::Cluster,
};
use caxton_http::app::App;
use caxton_metadata::ControlState;

/// The directory and the lanes of a node in a cluster.
#[derive(Clone, Debug)]
pub(crate) struct Remote {
    pub(crate) directory: Arc<Directory>,
    lanes: Arc<Lanes>,
}

impl Remote {
    pub(crate) fn new(
        own: &Name,
        cluster: &Cluster,
        control: &Arc<ControlState>,
        issuer: &TokenIssuer,
    ) -> Self {
        let directory = Directory::new(DirectoryParts {
            own: own.clone(),
            control: Arc::clone(control),
            state: cluster.state(),
            keys: issuer.public_keys(),
            trust_domain: issuer.trust_domain().clone(),
        });
        Self {
            directory,
            lanes: Lanes::new(&cluster.mesh),
        }
    }

    /// Lets the agents of this node send messages to others. Call it before agents are loaded.
    pub(crate) fn connect(&self, gateway: &Gateway) {
        gateway.connect(OtherNodes {
            agents: self.directory.clone(),
            directory: Arc::new(OwnEntries(Arc::clone(&self.directory))),
            gateways: self.lanes.clone(),
        });
    }

    /// Receives messages for the agents of this node. Call it when agents are
    /// loaded, and before they can be deployed.
    pub(crate) fn start(&self, app: &App, cluster: &Cluster) -> Result<(), LedgerError> {
        let (gateway, stop) = (&app.tree.gateway, &app.stop);
        let directory = &self.directory;
        let repair = directory.compare(&app.store.agents()?);
        let access = Arc::clone(&app.access);
        app.tasks
            .spawn(Arc::clone(directory).follow(access, stop.clone()));
        app.tasks
            .spawn(Arc::clone(directory).publish_keys(stop.clone()));
        let repairing = repair.run(gateway.clone(), app.store.ledger(), stop.clone());
        app.tasks.spawn(repairing);
        app.tasks
            .spawn(Arc::clone(&self.lanes).follow(stop.clone()));
        let lanes = &cluster.lanes;
        lanes.register(gateway.clone(), Arc::clone(directory));
        Ok(())
    }
}
