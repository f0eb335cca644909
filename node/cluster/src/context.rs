//! The services that the background tasks of a member use.

use std::{net::SocketAddr, sync::Arc};

use caxton_actors::gateway::Gateway;
use caxton_audit_service::Audit;
use caxton_capabilities::Name;
use caxton_config::Mesh;
use caxton_environment::Environment;
use tokio_util::sync::CancellationToken;

use super::{drain::Drain, start::Cluster};
use crate::identity::Identity;

/// A running member and its services.
#[derive(Clone, Debug)]
pub struct MemberContext {
    pub cluster: Arc<Cluster>,
    pub identity: Arc<Identity>,
    pub audit: Arc<Audit>,
    pub environment: Arc<Environment>,
    pub gateway: Gateway,
    pub drain: Arc<Drain>,
    pub settings: Mesh,
    pub name: Name,
    /// The listen address of the management API.
    pub api_address: SocketAddr,
    /// The operator provides the API's certificate, so the CA does not renew it.
    pub has_own_api_certificate: bool,
    pub stop: CancellationToken,
}
