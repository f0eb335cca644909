//! Serves requests that other members forward, through the same routes and middleware as those of clients.

use std::{fmt, net::IpAddr, sync::Arc, time::Duration};

use axum::{
    Router,
    body::{Body, Bytes},
    extract::Request,
};
use caxton_actors::ports::Digest;
use caxton_control::cluster::api_calls::{API, ApiCalls, PROGRAM};
use caxton_mesh::{Caller as Member, PeerName};
use caxton_pki::CertificateDer;
use futures_util::future::BoxFuture;
use tokio::sync::oneshot;
use tower::ServiceExt as _;

use super::{
    exchanges::{Exchanges, Progress, body_in_parts},
    locations::Locations,
    parts::{Part, Parts},
    wire::{Call, ProgramCall, Proof, RESPONSE_PART_BYTES, Reply, RequestHead, decode, encode},
};
use crate::{app::App, permit::HandlerContext};

/// How often exchanges are looked for that their members have forgotten.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(30);

/// The member that forwarded a request, and what it reports about the client.
#[derive(Clone, Debug)]
pub(crate) struct ForwardedBy {
    /// The name in the member's certificate.
    pub(crate) node: PeerName,
    /// The client's address.
    pub(crate) address: Option<IpAddr>,
    /// Whether the member could issue a certificate for any operator. Then it is trusted with what cannot be verified here:
    /// the client's address, and that the client holds the key of its certificate.
    pub(crate) is_authority: bool,
    /// The client's credential, if only the member can verify it. Only from an authority.
    pub(crate) verified: Option<VerifiedKey>,
}

/// An API key that another node has verified.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum VerifiedKey {
    /// The SHA-256 of the key behind a service token.
    Digest([u8; 32]),
    /// The key that the data folder of that node contains for the owner.
    Owner,
}

/// Shows only the kind.
impl fmt::Debug for VerifiedKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Digest(_) => "Digest",
            Self::Owner => "Owner",
        })
    }
}

/// Serves the calls of other members for the API and for programs.
#[derive(Debug)]
pub(crate) struct ApiService {
    app: Arc<App>,
    plane: Arc<HandlerContext>,
    locations: Arc<Locations>,
    router: Router,
    exchanges: Exchanges,
}

impl ApiService {
    /// Serves calls until the result is dropped; none outside a cluster.
    pub(crate) fn start(
        app: &Arc<App>,
        plane: &Arc<HandlerContext>,
        router: Router,
    ) -> Option<Arc<Self>> {
        let (cluster, forwarding) = (app.cluster.as_deref()?, plane.forwarding.as_ref()?);
        let service = Arc::new(Self {
            app: Arc::clone(app),
            plane: Arc::clone(plane),
            locations: Arc::clone(forwarding.locations()),
            router,
            exchanges: Exchanges::default(),
        });
        cluster.api_calls.register(&service);
        let served = Arc::downgrade(&service);
        let expire = async move {
            loop {
                tokio::time::sleep(EXPIRY_INTERVAL).await;
                match served.upgrade() {
                    Some(service) => service.exchanges.expire(),
                    None => return,
                }
            }
        };
        let stop = app.stop.clone();
        app.tasks.spawn(stop.run_until_cancelled_owned(expire));
        Some(service)
    }

    async fn api(&self, from: &Member, body: Vec<u8>) -> Result<Vec<u8>, String> {
        let (call, part) = decode::<Call>(body).map_err(|_other| "the call is malformed")?;
        let member = Arc::clone(&from.name);
        let (exchange, is_last) = match call {
            Call::Begin(head) => return self.begin(from, *head, part).await,
            Call::Cancel { exchange } => {
                self.exchanges.cancel(&(member, exchange));
                return Ok(encode(&Reply::Cancelled, &[]));
            }
            Call::More { exchange } => (exchange, None),
            Call::Continue { exchange, is_last } => (exchange, Some(is_last)),
        };
        let Some((exchange, progress)) = self.exchanges.resume((member, exchange)) else {
            return Ok(encode(&Reply::Cancelled, &[]));
        };
        let progress = match (progress, is_last) {
            (Progress::Response(parts), None) => Progress::Response(parts),
            (Progress::Request { body, response }, Some(is_last)) => {
                let bytes = part.into();
                if let Some(body) = &body {
                    // A handler that reads no more has answered, or is about to.
                    let _unread = body.send(Part { bytes, is_last }).await;
                }
                let body = body.filter(|_| !is_last);
                Progress::Request { body, response }
            }
            (Progress::Response(_), Some(_)) | (Progress::Request { .. }, None) => {
                return Err("the call does not fit to the state of the exchange".to_owned());
            }
        };
        Ok(exchange.answer(progress).await)
    }

    /// Starts a request.
    async fn begin(
        &self,
        from: &Member,
        head: RequestHead,
        part: Bytes,
    ) -> Result<Vec<u8>, String> {
        let agent = super::routes::agent(head.path.split('?').next().unwrap_or_default());
        let partition = agent.and_then(|agent| self.locations.partition_of(&agent));
        let is_of_other_leader =
            partition.is_some_and(|(partitions, partition)| !partitions.leads(partition));
        let is_misdirected = if head.is_for_leader {
            !self.locations.leads()
        } else {
            is_of_other_leader
        };
        if is_misdirected {
            return Ok(encode(&Reply::NotLeader, &[]));
        }
        let is_authority = self.locations.is_authority(&from.name);
        // SECURITY: what the client has proved to another node is accepted only from one that could issue a certificate for
        // any operator. Others would get new power by a lie.
        if head.proof != Proof::Header && !is_authority {
            return Ok(encode(&Reply::NotTrusted, &[]));
        }
        let key = (Arc::clone(&from.name), head.exchange);
        let exchange = self.exchanges.open(key, &self.app.stop)?;
        let (body, rest) = if head.is_last {
            (Body::from(part), None)
        } else {
            let (body, parts) = body_in_parts(part);
            (body, Some(parts))
        };
        let request = self.request(from, head, body, is_authority)?;
        let (handled, response) = oneshot::channel();
        let (router, ended) = (self.router.clone(), exchange.ended());
        self.app.tasks.spawn(async move {
            let handling = ended.run_until_cancelled(router.oneshot(request));
            if let Some(Ok(response)) = handling.await {
                let _cancelled = handled.send(response);
            }
        });
        let body = rest;
        Ok(exchange.answer(Progress::Request { body, response }).await)
    }

    /// The request as if the client had sent it to this node.
    fn request(
        &self,
        from: &Member,
        head: RequestHead,
        body: Body,
        is_authority: bool,
    ) -> Result<Request, String> {
        let mut request = Request::builder()
            .method(head.method.as_str())
            .uri(head.path.as_str());
        for (name, value) in head.headers.0 {
            request = request.header(name, value);
        }
        let request = request.body(body);
        let mut request = request.map_err(|_other| "the request is malformed")?;
        let verified = match head.proof {
            Proof::Header => None,
            Proof::ApiKey(key) => Some(VerifiedKey::Digest(key)),
            Proof::OwnerKey => Some(VerifiedKey::Owner),
            Proof::Certificate(chain) => {
                let chain: Vec<_> = chain.into_iter().map(CertificateDer::from).collect();
                let presented = self.plane.credentials.present(&chain);
                request.extensions_mut().insert(Arc::new(presented));
                None
            }
        };
        let forwarded_by = ForwardedBy {
            node: Arc::clone(&from.name),
            address: head.address,
            is_authority,
            verified,
        };
        request.extensions_mut().insert(Arc::new(forwarded_by));
        Ok(request)
    }

    /// Returns the first part of a program.
    async fn program(&self, from: &Member, body: Vec<u8>) -> Result<Vec<u8>, String> {
        let decoded = decode::<ProgramCall>(body);
        let (call, _later) = decoded.map_err(|_other| "the call is malformed")?;
        let key = (Arc::clone(&from.name), call.exchange);
        let exchange = self.exchanges.open(key, &self.app.stop)?;
        let (store, digest) = (Arc::clone(&self.app.store), Digest(call.digest));
        let read = tokio::task::spawn_blocking(move || store.program(digest)).await;
        let program = read.map_err(|_stopping| "the node is stopping")?;
        let program = program.map_err(|_unknown| "this node does not have the program")?;
        let parts = Parts::new(Body::from(program), RESPONSE_PART_BYTES);
        Ok(exchange.answer(Progress::Response(parts)).await)
    }
}

impl ApiCalls for ApiService {
    fn serve<'a>(
        &'a self,
        from: &'a Member,
        kind: u16,
        body: Vec<u8>,
    ) -> BoxFuture<'a, Result<Vec<u8>, String>> {
        Box::pin(async move {
            match kind {
                API => self.api(from, body).await,
                PROGRAM => self.program(from, body).await,
                _ => Err("no such call".to_owned()),
            }
        })
    }
}
