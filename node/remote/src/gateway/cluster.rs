//! What a gateway needs of its node.

use std::{
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
    time::SystemTime,
};

use bytes::Bytes;
use caxton_capabilities::SessionId;
use caxton_mesh::Credentials;
use caxton_pki::{CertificateDer, TrustBundle};
use futures_util::future::BoxFuture;
use ipnet::Ipv4Net;

use super::{ClientId, Session};
use crate::protocol::{Closed, EnrollAnswer, EnrollIntent, Update};

/// What devices learn of the cluster.
#[derive(Debug)]
pub struct Published {
    pub bundle: Arc<TrustBundle>,
    pub gateways: Vec<String>,
    trust_id: String,
    trust: String,
}

impl Published {
    #[must_use]
    pub fn new(bundle: Arc<TrustBundle>, gateways: Vec<String>) -> Self {
        Self {
            trust_id: bundle.fingerprint().to_string(),
            trust: bundle.to_pem(),
            bundle,
            gateways,
        }
    }

    /// The news for a device that has the trust with the id `known`.
    #[must_use]
    pub fn update(&self, known: Option<&str>) -> Update {
        Update {
            gateways: self.gateways.clone(),
            trust_id: self.trust_id.clone(),
            trust: (known != Some(&self.trust_id)).then(|| self.trust.clone()),
        }
    }

    pub(super) fn trust_id(&self) -> &str {
        &self.trust_id
    }
}

/// A request of a device that has proven its ML-DSA-87 key on this connection.
#[derive(Clone, Debug)]
pub struct EnrollRequest {
    pub intent: EnrollIntent,
    /// The certificate request, in DER.
    pub request: Vec<u8>,
    /// The fingerprint of the key.
    pub key: [u8; 32],
    pub address: SocketAddr,
}

#[derive(Clone, Debug)]
pub struct TunnelTerms {
    pub address: Ipv4Addr,
    pub network: Ipv4Net,
    pub routes: Vec<Ipv4Net>,
}

/// A session that the cluster has accepted.
#[derive(Clone, Debug)]
pub struct Opened {
    pub session: SessionId,
    pub resumed: bool,
    pub websocket: String,
    pub tunnel: Option<TunnelTerms>,
}

/// The cluster, as a gateway sees it. Functions that are not async MUST NOT wait.
pub trait Cluster: Send + Sync + 'static {
    fn now(&self) -> SystemTime;

    fn credentials(&self) -> Arc<Credentials>;

    /// Certificates of an intermediate, also by roots that are retired.
    fn cross_signed(&self) -> Vec<CertificateDer<'static>>;

    /// The same value for as long as nothing changes.
    fn published(&self) -> Arc<Published>;

    fn enroll(&self, request: EnrollRequest) -> BoxFuture<'_, EnrollAnswer>;

    /// Authorizes a session, and opens or continues it. `routes` is set if the device wants a tunnel. From the first poll on, an
    /// implementer MUST close the session when its authority ends; [`Self::closed`] follows in any case.
    fn open<'a>(
        &'a self,
        session: &'a Arc<Session>,
        resume: Option<SessionId>,
        routes: Option<Vec<Ipv4Net>>,
    ) -> BoxFuture<'a, Result<Opened, Closed>>;

    /// Authorizes a session again, after a valid heartbeat.
    fn heartbeat(&self, session: &Session) -> Result<(), Closed>;

    fn suspended(&self, session: &Session);

    /// Passes on a line of a client. It waits while the cluster cannot take it.
    fn forward<'a>(
        &'a self,
        session: &'a Session,
        client: ClientId,
        line: Bytes,
    ) -> BoxFuture<'a, ()>;

    /// Passes on an IP packet, or drops it.
    fn packet(&self, session: &Session, packet: Bytes);

    fn closed(&self, session: &Session, closed: &Closed);
}
