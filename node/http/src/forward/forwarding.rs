//! Decides for one request which node answers it, and sends it there.

use std::{sync::Arc, time::Duration};

use axum::{
    extract::Request,
    http::{HeaderMap, HeaderName, Method as HttpMethod, StatusCode, header},
    middleware::Next,
    response::{IntoResponse as _, Response},
};
use caxton_access::service::AccessService;
use caxton_api::{
    codes,
    operations::{List, Merge, Operation, Responder},
    paths,
};
use caxton_capabilities::{Address, Name, Reason};
use caxton_environment::Environment;
use caxton_mesh::{Mesh, PeerName, membership::State as MemberState};
use serde::Serialize;
use tokio::time::{Instant, sleep, timeout};

use super::{
    body::RequestBody,
    deployments::until_routed,
    locations::{Leader, Locations},
    peers::{Outgoing, Peers, SendError, no_leader},
    routes,
    wire::{Headers, Proof, VerifiedKey},
};
use crate::{
    app::App,
    cards,
    convert::words,
    extract::{Caller, Method, UnauthenticatedRequest},
    observe::traceparent,
    permit::HandlerContext,
    problem::{Answer, Failure},
};

/// How long a request waits for the end of an election, which takes one to two seconds.
const ELECTION: Duration = Duration::from_secs(5);
/// Pause before a node is asked again that does not lead yet, or no longer.
const RETRY: Duration = Duration::from_millis(50);
/// The detail for service tokens that were obtained with a client certificate or a JSON Web Token.
const NO_KEY: &str = "another node must answer this, and a service token is valid there only if it was obtained with an API key: use an API key";
const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");
const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");

/// Marks a forwarded request that the console has made. That of a client is not forwarded.
pub(crate) const CONSOLE: HeaderName = HeaderName::from_static("caxton-console");

/// The partition that the forwarding node has chosen for a new agent.
pub(crate) const PARTITION: HeaderName = HeaderName::from_static("caxton-partition");

/// Whether handlers use a header of a request.
fn matters(name: &HeaderName) -> bool {
    let used = [
        &header::CONTENT_TYPE,
        &header::CONTENT_LENGTH,
        &IDEMPOTENCY_KEY,
        &LAST_EVENT_ID,
        &PARTITION,
    ];
    used.contains(&name)
}

/// Forwards requests, on a node of a cluster.
#[derive(Debug)]
pub(crate) struct Forwarding {
    locations: Arc<Locations>,
    peers: Arc<Peers>,
    access: Arc<AccessService>,
}

/// A request that a handler has parsed, for another node.
#[derive(Debug)]
pub(crate) struct Resend<'a, T> {
    /// The node.
    pub(crate) to: PeerName,
    pub(crate) method: HttpMethod,
    /// Path and query.
    pub(crate) path: String,
    /// The headers of the request.
    pub(crate) headers: &'a HeaderMap,
    /// Its JSON body.
    pub(crate) body: &'a T,
}

impl Forwarding {
    /// Forwards requests for `app`; none on a node outside any cluster.
    pub(crate) fn new(app: &App) -> Option<Self> {
        let cluster = app.cluster.as_deref()?;
        let mesh = Arc::clone(&cluster.mesh);
        let environment = Arc::clone(&app.environment);
        let locations = Arc::new(Locations::new(app, cluster));
        Some(Self {
            peers: Arc::new(Peers::new(mesh, environment, Arc::clone(&locations))),
            locations,
            access: Arc::clone(&app.access),
        })
    }

    /// Where requests can be answered.
    pub(super) const fn locations(&self) -> &Arc<Locations> {
        &self.locations
    }

    /// The name of this node.
    pub(super) fn own(&self) -> &Name {
        self.locations.own()
    }

    /// The mesh to the other members.
    pub(super) fn mesh(&self) -> &Mesh {
        self.peers.mesh()
    }

    /// Time and random numbers.
    pub(super) fn environment(&self) -> &Environment {
        self.peers.environment()
    }

    /// The APIs of other members.
    pub(super) const fn peers(&self) -> &Arc<Peers> {
        &self.peers
    }

    /// The member with this name, if it is another one.
    pub(crate) fn member(&self, name: &Name) -> Option<PeerName> {
        let view = self.peers.mesh().view().borrow().clone();
        let member = view.member(name.as_str()).filter(|member| !member.is_own)?;
        Some(Arc::clone(&member.name))
    }

    /// The other node that runs the agent or entity.
    pub(crate) fn node_of(&self, agent: &Address) -> Option<PeerName> {
        self.locations.elsewhere(agent)
    }

    /// Sends a request that a handler has parsed to another node. Returns its response.
    ///
    /// # Errors
    /// The node does not answer.
    pub(crate) async fn resend<T: Serialize + Sync>(
        &self,
        caller: &Caller,
        request: Resend<'_, T>,
    ) -> Answer<Response> {
        let body = serde_json::to_vec(request.body)
            .map_err(|error| Failure::internal("the request cannot be forwarded", &error))?;
        let mut outgoing = self.outgoing(caller, request.method.as_str(), request.path)?;
        let headers = &mut outgoing.headers.0;
        // The length of the body that the client sent, which may have been formatted otherwise.
        let is_kept = |name: &HeaderName| matters(name) && *name != header::CONTENT_LENGTH;
        headers.extend(Headers::of(request.headers, is_kept).0);
        add_authorization(&mut outgoing, request.headers);
        let mut body = RequestBody::Whole(body.into());
        Ok(self.peers.send(&request.to, &outgoing, &mut body).await?)
    }

    /// Runs a request on the node of the agent or entity that it names.
    async fn to_agent(&self, request: Request, next: Next) -> Answer<Response> {
        let Some(address) = routes::agent_or_entity(request.uri()) else {
            return Ok(next.run(request).await);
        };
        let address = self.locations.responder(address);
        let operation = request.extensions().get::<&Operation>();
        let is_deployment = operation.is_some_and(|operation| operation.id == "deploy_agent");
        let response = match self.locations.partition_of(&address) {
            Some((all, id)) => {
                self.to_partition(all, (&address, id), request, next)
                    .await?
            }
            None => self.to_node(self.node_of(&address), request, next).await?,
        };
        if is_deployment {
            return until_routed(&self.locations, &address, response).await;
        }
        Ok(response)
    }

    /// Sends a request to another node; without one, runs it here.
    async fn to_node(
        &self,
        node: Option<PeerName>,
        request: Request,
        next: Next,
    ) -> Answer<Response> {
        let Some(node) = node else {
            return Ok(next.run(request).await);
        };
        let outgoing = self.outgoing_of(&request)?;
        let operation = request.extensions().get::<&Operation>();
        let is_leave = operation.is_some_and(|operation| operation.path == paths::NODE_LEAVE);
        let mut body = RequestBody::read(request.into_body()).await?;
        match self.peers.send(&node, &outgoing, &mut body).await {
            // The revocation of its certificate ends the connection before the response.
            Err(SendError::Lost(_)) if is_leave && self.has_left(&node).await => {
                Ok(StatusCode::ACCEPTED.into_response())
            }
            sent => Ok(sent?),
        }
    }

    /// Whether this node learns soon that another one is no member any more.
    async fn has_left(&self, node: &str) -> bool {
        let mut view = self.mesh().view();
        let gone = view.wait_for(|view| {
            view.member(node)
                .is_none_or(|member| member.state == MemberState::Left)
        });
        timeout(ELECTION, gone).await.is_ok_and(|gone| gone.is_ok())
    }

    /// As [`Self::to_leader`], for a request whose proof is in its body.
    pub(crate) async fn anonymous_to_leader(
        &self,
        origin: &UnauthenticatedRequest,
        request: Request,
        next: Next,
    ) -> Answer<Response> {
        let outgoing = head(
            origin,
            request.method().as_str(),
            request.uri().path().to_owned(),
            Proof::Header,
        );
        self.to_leader(Ok(outgoing), request, next).await
    }

    /// Sends a request to the node that leads; runs it here if that is this node. Waits for the end of an election.
    async fn to_leader(
        &self,
        outgoing: Answer<Outgoing>,
        request: Request,
        next: Next,
    ) -> Answer<Response> {
        // Before this node has its first rows, the handler names the node with the CA.
        if self.locations.leads() || !self.locations.has_rows() {
            return Ok(next.run(request).await);
        }
        let outgoing = Outgoing {
            is_for_leader: true,
            ..outgoing?
        };
        let deadline = Instant::now() + ELECTION;
        let (head, body) = request.into_parts();
        let mut body = RequestBody::read(body).await?;
        loop {
            let node = match self.locations.leader(deadline).await {
                None => return Err(no_leader()),
                Some(Leader::Here) => {
                    let request = Request::from_parts(head, body.take()?);
                    return Ok(next.run(request).await);
                }
                Some(Leader::There(node)) => node,
            };
            // The connection to a killed node looks open for seconds. The outcome of a request on it would be unknown, so
            // that it could not be repeated. Price: one more round trip for each change.
            let sent = if self.locations.is_answering(&node, deadline).await {
                self.ask_leader(&node, &outgoing, &mut body).await
            } else {
                Err(SendError::Unreachable(node))
            };
            let error = match sent {
                Ok(response) => return Ok(response),
                Err(error) => error,
            };
            // Only if nothing was done, or the request only reads: others may have taken effect.
            let may_repeat = matches!(error, SendError::NotLeader | SendError::Unreachable(_))
                || (head.method.is_safe() && matches!(error, SendError::Lost(_)));
            if !may_repeat || Instant::now() + RETRY >= deadline {
                return Err(error.into());
            }
            sleep(RETRY).await;
        }
    }

    /// Sends a request to the node that leads. If another one is elected meanwhile, the request is given up.
    async fn ask_leader(
        &self,
        node: &PeerName,
        outgoing: &Outgoing,
        body: &mut RequestBody,
    ) -> Result<Response, SendError> {
        tokio::select! {
            biased;
            sent = self.peers.send(node, outgoing, body) => sent,
            () = self.locations.replaced(node) => Err(SendError::Lost(Arc::clone(node))),
        }
    }
}

impl Forwarding {
    /// The head of an authenticated request for another node.
    pub(super) fn outgoing_of(&self, request: &Request) -> Answer<Outgoing> {
        let caller = request.extensions().get::<Caller>();
        let caller = caller.ok_or_else(|| {
            let detail = "the request carries no API key";
            Failure::new(codes::UNAUTHENTICATED, detail)
        })?;
        let path = request.uri().path_and_query();
        let path = path.map_or_else(|| request.uri().path().to_owned(), ToString::to_string);
        let mut outgoing = self.outgoing(caller, request.method().as_str(), path)?;
        let headers = Headers::of(request.headers(), matters);
        outgoing.headers.0.extend(headers.0);
        add_authorization(&mut outgoing, request.headers());
        Ok(outgoing)
    }

    /// The head of a request with the trace, address and credential of its client.
    pub(super) fn outgoing(&self, caller: &Caller, method: &str, path: String) -> Answer<Outgoing> {
        Ok(head(&caller.origin, method, path, self.proof(caller)?))
    }

    /// What identifies the caller on another node.
    fn proof(&self, caller: &Caller) -> Answer<Proof> {
        let forwarded_by = caller.origin.forwarded_by.as_deref();
        if let Some(verified) = forwarded_by.and_then(|by| by.verified.clone()) {
            return Ok(Proof::Verified(verified));
        }
        let token_scopes = match caller.method {
            Method::Jwt | Method::Local | Method::Webhook => return Ok(Proof::Header),
            Method::Certificate => return Ok(Proof::Certificate(caller.chain.to_vec())),
            Method::ApiKey => None,
            Method::ServiceToken => Some(words(caller.key_owner.scopes.iter())),
        };
        // Only this node knows its service tokens. The other one can verify the API key behind one.
        let key = caller
            .basis
            .key
            .filter(|_| caller.basis.certificate.is_none());
        let key = key.ok_or_else(|| Failure::new(codes::CONFLICT, NO_KEY))?;
        let in_force = self.access.in_force();
        let is_listed = in_force.keys.name_of(&key).is_some();
        // SECURITY: besides the listed keys only the owner's is valid. Another one was deleted since the request began.
        let is_valid = |key: &[u8; 32]| {
            let now_ms = self.environment().expiry_ms();
            let from = caller.origin.trusted_address();
            in_force.keys.authenticate(key, now_ms, from).map(drop)
        };
        proof_of_key(key, token_scopes, is_listed, is_valid)
    }
}

pub(super) fn head(
    origin: &UnauthenticatedRequest,
    method: &str,
    path: String,
    proof: Proof,
) -> Outgoing {
    let mut headers = Headers::default();
    if let Some(trace) = origin.trace {
        let (name, value) = traceparent(trace);
        headers.add(&name, &value);
    }
    if let Some(user_agent) = &origin.user_agent {
        headers.add(&header::USER_AGENT, user_agent);
    }
    if origin.is_console {
        headers.add(&CONSOLE, "1");
    }
    let route = path.split('?').next().unwrap_or_default();
    Outgoing {
        is_for_leader: false,
        is_for_all: false,
        is_stream: route.ends_with("/stream"),
        method: method.to_owned(),
        headers,
        address: origin.address,
        proof,
        path,
    }
}

/// What identifies the holder of an API key, or of a service token that was obtained with it.
fn proof_of_key(
    key: [u8; 32],
    token_scopes: Option<Vec<String>>,
    is_listed: bool,
    is_valid: impl Fn(&[u8; 32]) -> Result<(), Reason>,
) -> Answer<Proof> {
    if !is_listed {
        is_valid(&key)
            .map_err(|reason| Failure::new(codes::UNAUTHENTICATED, reason.text()).reason(reason))?;
    } else if token_scopes.is_none() {
        return Ok(Proof::Header);
    }
    let digest = is_listed.then_some(key);
    Ok(Proof::Verified(VerifiedKey {
        digest,
        token_scopes,
    }))
}

/// Runs an authenticated request on the node that can answer it, which is another one only if this is a node of a cluster
/// and no other node has forwarded the request.
pub(crate) async fn pass(
    context: &HandlerContext,
    place: Responder,
    request: Request,
    next: Next,
) -> Response {
    let caller = request.extensions().get::<Caller>();
    let is_forwarded = caller.is_none_or(|caller| caller.origin.forwarded_by.is_some());
    let Some(forwarding) = &context.forwarding else {
        return next.run(request).await;
    };
    let answered = match place {
        Responder::Everywhere(Merge::Run) if is_forwarded => {
            Ok(forwarding.search_here(request, next).await)
        }
        _ if is_forwarded => Ok(next.run(request).await),
        Responder::Everywhere(Merge::Run) => Box::pin(forwarding.to_run(request, next)).await,
        Responder::Here => Ok(next.run(request).await),
        Responder::Agent => Box::pin(forwarding.to_agent(request, next)).await,
        Responder::Leader => {
            forwarding
                .to_leader(forwarding.outgoing_of(&request), request, next)
                .await
        }
        Responder::Node => {
            let node = routes::node(request.uri().path());
            let node = node.and_then(|node| forwarding.member(&node));
            forwarding.to_node(node, request, next).await
        }
        Responder::Everywhere(Merge::List(List::Cards)) => {
            let caller = caller.cloned();
            let may_send = |agent: &Address| {
                caller
                    .as_ref()
                    .is_some_and(|caller| cards::may_send(context, caller, agent))
            };
            Box::pin(forwarding.list_agents(List::Cards, may_send, request, next)).await
        }
        Responder::Everywhere(merge) => forwarding.everywhere(merge, request, next).await,
        Responder::NodeByNode => forwarding.node_by_node(request, next).await,
    };
    answered.unwrap_or_else(|failure| failure.into_response())
}

/// Adds the API key or token of the client, if the other node can verify it.
pub(super) fn add_authorization(outgoing: &mut Outgoing, headers: &HeaderMap) {
    if outgoing.proof == Proof::Header {
        let is_key = |name: &HeaderName| *name == header::AUTHORIZATION;
        outgoing.headers.0.extend(Headers::of(headers, is_key).0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_that_was_deleted_during_its_request_is_not_the_key_of_the_owner() {
        let proof = |is_listed, valid: Result<(), Reason>| {
            proof_of_key([7; 32], Some(Vec::new()), is_listed, |_key| valid).ok()
        };
        let token = |digest| {
            Some(Proof::Verified(VerifiedKey {
                digest,
                token_scopes: Some(Vec::new()),
            }))
        };
        assert_eq!(proof(true, Ok(())), token(Some([7; 32])));
        assert_eq!(proof(false, Ok(())), token(None));
        assert_eq!(proof(false, Err(Reason::UnknownApiKey)), None);
    }
}
