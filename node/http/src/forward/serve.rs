//! Serves requests that other members forward, through the same routes and middleware as those of clients.

use std::{net::IpAddr, sync::Arc};

use axum::{Router, body::Body, extract::Request};
use caxton_mesh::{
    CallHandler, Caller as Member, PeerName,
    call::{CallKind, CallStream},
};
use caxton_pki::CertificateDer;
use futures_util::future::BoxFuture;
use tokio_util::sync::CancellationToken;
use tower::ServiceExt as _;

use super::{
    body,
    locations::Locations,
    wire::{FORWARD, Headers, Proof, Reply, RequestHead, VerifiedKey, is_of_connection},
};
use crate::{app::App, permit::HandlerContext};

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

/// Serves the requests that other members forward.
#[derive(Debug)]
pub(crate) struct ApiService {
    stop: CancellationToken,
    context: Arc<HandlerContext>,
    locations: Arc<Locations>,
    router: Router,
}

impl ApiService {
    /// Serves calls until the result is dropped; none outside a cluster.
    pub(crate) fn start(
        app: &Arc<App>,
        context: &Arc<HandlerContext>,
        router: Router,
    ) -> Option<Arc<Self>> {
        let (cluster, forwarding) = (app.cluster.as_deref()?, context.forwarding.as_ref()?);
        let service = Arc::new(Self {
            stop: app.stop.clone(),
            context: Arc::clone(context),
            locations: Arc::clone(forwarding.locations()),
            router,
        });
        cluster.api_calls.register(&service);
        Some(service)
    }

    /// Whether the request is for a leader that this node is not.
    fn is_misdirected(&self, head: &RequestHead) -> bool {
        let uri = head.path.parse().ok();
        let agent = uri.as_ref().and_then(super::routes::agent_or_entity);
        let is_of_other_leader = agent.is_some_and(|agent| {
            let agent = self.locations.responder(agent);
            let place = self.locations.partition_of(&agent);
            place.is_some_and(|(all, partition)| !all.leads(partition) || all.is_moving(&agent))
        });
        if head.is_for_leader {
            !self.locations.leads()
        } else {
            is_of_other_leader
        }
    }

    /// Serves one request, until its response was sent or its client has left.
    async fn serve(&self, from: &Member, head: RequestHead, stream: CallStream) {
        let CallStream { mut writer, reader } = stream;
        let is_authority = self.locations.is_authority(&from.name);
        let refusal = if self.is_misdirected(&head) {
            Some(Reply::NotLeader)
        } else {
            // SECURITY: what the client has proved to another node is accepted only from one that could issue a certificate for
            // any operator. Others would get new power by a lie.
            (head.proof != Proof::Header && !is_authority).then_some(Reply::NotTrusted)
        };
        if let Some(refusal) = refusal {
            let _gone = writer.answer(FORWARD, refusal).await;
            return writer.finish();
        }
        let awaits_continue = head.awaits_continue;
        let request = match self.request(from, head, body::receive(reader, ()), is_authority) {
            Ok(request) => request,
            Err(refusal) => return writer.refuse(refusal).await,
        };
        if awaits_continue && writer.answer(FORWARD, Reply::Continue).await.is_err() {
            return;
        }
        let response = tokio::select! {
            Ok(response) = self.router.clone().oneshot(request) => response,
            () = writer.abandoned() => return,
        };
        let (head, body) = response.into_parts();
        let reply = Reply::Response {
            status: head.status.as_u16(),
            headers: Headers::of(&head.headers, |name| !is_of_connection(name)),
        };
        if writer.answer(FORWARD, reply).await.is_ok() {
            let _stream_was_reset = body::send(body, writer).await;
        }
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
            Proof::Verified(key) => Some(key),
            Proof::Certificate(chain) => {
                let chain: Vec<_> = chain.into_iter().map(CertificateDer::from).collect();
                let presented = self.context.credentials.present(&chain);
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
}

impl CallHandler for ApiService {
    fn stream<'a>(
        &'a self,
        from: &'a Member,
        _kind: CallKind,
        head: Vec<u8>,
        stream: CallStream,
    ) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            match FORWARD.request(head) {
                Ok(head) => drop(
                    self.stop
                        .run_until_cancelled(self.serve(from, head, stream))
                        .await,
                ),
                Err(refusal) => stream.writer.refuse(refusal).await,
            }
        })
    }
}
