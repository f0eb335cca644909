//! The shared state of handlers, and access to the node: [`HandlerContext::permit`] evaluates the policies, and only
//! the [`Permitted`] that it returns gives access to the node's parts. A handler that skips the check does not
//! compile.

mod facts;
mod promises;

use std::{
    ops::Deref,
    sync::{Arc, OnceLock},
};

use arc_swap::ArcSwap;
use axum::extract::State;
use caxton_access::{
    manifests::{DeployerManifest, NotSigned},
    service::InForce,
    state::{Access, SecretRow},
};
use caxton_actors::gateway::Routes;
use caxton_api::codes;
use caxton_capabilities::{
    Address, AgentClass, AgentId, Classification, ExternalKind, Name, PolicyAction, PolicyContext,
    PolicyRequest, PolicyResource, Principal, Reason, Refusal, ResourceId, RuleName,
};
use caxton_config::MessageAudit;
use caxton_egress::SecretValue;
use caxton_files::full_disk::SpaceCheck;
use caxton_runtime::external::ValueError;
use caxton_telemetry::{Alerts, Export};
use futures_util::future::BoxFuture;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, watch},
    time::Instant,
};

use super::{
    access::summary::LastSummary,
    console::ConsoleService,
    credentials::Credentials,
    disk_meter::DiskMeter,
    error_codes,
    extract::{Caller, Method, UnauthenticatedRequest},
    forward::Forwarding,
    history::History,
    limits::Limits,
    message_batch::Batched,
    metrics::Measures,
    problem::{Answer, Failure},
    request_events,
    shareable::Shareable,
    signatures::Signatures,
    unfinished::Finishing,
};
use crate::app::App;

/// Most streams at the same time: each uses a connection and a queue of at most 1,024 events.
const STREAMS_MAX: usize = 64;
/// Most open streams of replies. Each holds up to 4 MiB for a slow client.
const REPLIES_MAX: usize = 1_024;
/// The rule in the audit log for the local owner, to whom no policy applies.
const LOCAL_RULE: &str = "builtin/local";
/// Retry time when the limit of streams is reached, in seconds.
const STREAM_RETRY_S: u64 = 5;

/// The shared state of handlers.
pub(super) type HandlerContext = Shareable<HandlerState>;

#[derive(Debug)]
pub(super) struct HandlerState {
    /// INVARIANT: private; [`HandlerContext::permit`] is the only access to it.
    app: Arc<App>,
    streams: Arc<Semaphore>,
    replies: Arc<Semaphore>,
    pub(super) batched: Batched,
    /// Metrics of requests.
    pub(super) measures: Measures,
    /// Authentication.
    pub(super) credentials: Credentials,
    /// Rate limits.
    limits: ArcSwap<Limits>,
    /// Sends requests to other nodes; none on a node outside any cluster.
    pub(super) forwarding: Option<Forwarding>,
    /// Signatures of messages that were used.
    pub(super) signatures: Signatures,
    pub(super) console: ConsoleService,
    /// The figures of the last hours.
    pub(super) history: History,
    pub(super) access_summary: LastSummary,
    pub(super) alerts: Arc<Alerts>,
    /// The export by OTLP, once it has started.
    pub(super) export: OnceLock<Export>,
    space: SpaceCheck,
    pub(super) disk: DiskMeter,
    begun: Instant,
}

/// The state of the router.
pub(super) type Shared = State<Arc<HandlerContext>>;

/// An action on a resource.
#[derive(Clone, Debug)]
pub(super) struct RequestedAction {
    pub(super) action: PolicyAction,
    pub(super) resource: PolicyResource,
}

impl RequestedAction {
    /// `action` on the resource with this id.
    pub(super) const fn new(action: PolicyAction, id: ResourceId) -> Self {
        let resource = PolicyResource::new(id);
        Self { action, resource }
    }
}

/// Access to the node's parts, for a caller whose action is permitted.
#[derive(Debug)]
pub(super) struct Permitted {
    app: Arc<App>,
    principal: Principal,
    requested: RequestedAction,
}

impl Deref for Permitted {
    type Target = Arc<App>;

    fn deref(&self) -> &Arc<App> {
        &self.app
    }
}

impl Permitted {
    /// The permitted principal.
    pub(super) const fn principal(&self) -> &Principal {
        &self.principal
    }

    /// The permitted action.
    pub(super) const fn requested(&self) -> &RequestedAction {
        &self.requested
    }
}

impl HandlerContext {
    /// The context for `app`.
    pub(super) fn new(app: Arc<App>) -> Self {
        Self::from(HandlerState {
            credentials: Credentials::new(Arc::clone(&app)),
            limits: ArcSwap::from_pointee(Limits::new(&app.config.api.limits)),
            forwarding: Forwarding::new(&app),
            signatures: Signatures::default(),
            console: ConsoleService::new(&app),
            history: History::default(),
            access_summary: LastSummary::default(),
            alerts: crate::telemetry::start_alerts(&app),
            export: OnceLock::new(),
            space: SpaceCheck::default(),
            disk: DiskMeter::default(),
            begun: Instant::now(),
            app,
            streams: Arc::new(Semaphore::new(STREAMS_MAX)),
            replies: Arc::new(Semaphore::new(REPLIES_MAX)),
            batched: Batched::default(),
            measures: Measures::default(),
        })
    }

    /// Access to the node's parts, if `caller` may do `action` to `resource` now. The decision is in the audit log
    /// when this returns, except for merely viewing the node, and for messages unless `audit.messages` is `before`.
    ///
    /// # Errors
    /// The policies do not permit the action, or the decision cannot be audited.
    pub(super) async fn permit(
        &self,
        caller: &Caller,
        action: PolicyAction,
        resource: ResourceId,
    ) -> Answer<Permitted> {
        let resource = self.resource(resource);
        self.permit_action(caller, RequestedAction { action, resource })
            .await
    }

    /// As [`Self::permit`], for an action with more attributes than the node knows.
    pub(super) async fn permit_action(
        &self,
        caller: &Caller,
        requested: RequestedAction,
    ) -> Answer<Permitted> {
        let decided = self.decide(caller, &requested);
        // Operators must still be able to act, so only messages are refused: they are nearly all of the log.
        if requested.action == PolicyAction::Send && decided.is_ok() && self.disk.is_audit_full() {
            return Err(request_events::share_is_used());
        }
        // Lists, metrics and probes of the node are requested all the time, and reveal nothing of a tenant.
        let is_audited = decided.is_err()
            || !matches!(requested.action, PolicyAction::Read | PolicyAction::Metrics)
            || requested.resource.tenant().is_some();
        if is_audited {
            let event = request_events::decision(
                caller,
                &requested,
                &decided,
                &self.app.about.name,
                self.now(),
            );
            // The reply of a restricted agent is a read of its data.
            let is_restricted = |agent| {
                self.class_of(agent)
                    .is_some_and(|class| class.holds == Classification::Restricted)
            };
            let is_message = matches!(requested.action, PolicyAction::Send)
                && decided.is_ok()
                && !matches!(&requested.resource.id, ResourceId::Agent(agent) if is_restricted(agent));
            let recorded =
                if is_message && self.app.config.audit_messages == MessageAudit::Background {
                    self.app.audit.record_message(event).await
                } else if is_message && self.app.config.audit_messages == MessageAudit::Summary {
                    self.app.audit.summarize_message(event).await
                } else if caller.origin.is_emergency && decided.is_ok() {
                    self.app.audit.record_or_queue(event).await;
                    Ok(())
                } else {
                    self.app.audit.record(event).await
                };
            // SECURITY: only an emergency action goes ahead of its event. Denied requests are refused in any case.
            if decided.is_ok() {
                recorded?;
            }
        }
        match decided {
            Ok(_rule) => Ok(Permitted {
                app: Arc::clone(&self.app),
                principal: caller.principal.clone(),
                requested,
            }),
            Err(refusal) => Err(self.refused(caller, &requested, &refusal)),
        }
    }

    /// Makes `work` continue if its caller stops waiting.
    pub(super) fn finishing<T>(&self, work: BoxFuture<'static, T>) -> Finishing<T> {
        Finishing::new(work, self.app.tasks.clone(), self.app.stop.clone())
    }

    /// The rule that permits the action, or the reason for the refusal.
    fn decide(&self, caller: &Caller, requested: &RequestedAction) -> Result<RuleName, Refusal> {
        // SECURITY: `local_socket` serves only routes that this user may use.
        if caller.method == Method::Local {
            return Ok(LOCAL_RULE.into());
        }
        if !caller
            .key_owner
            .scopes
            .cover(requested.action, &requested.resource)
            || !caller.is_within_own_entity(requested)
        {
            return Err(Refusal::Scope);
        }
        let trust = self.app.tree.trust.now();
        let now = self.now();
        let context = PolicyContext {
            address: caller.origin.trusted_address(),
            classification: self.classification(&requested.resource.id),
            ..PolicyContext::at(now)
        };
        let request = PolicyRequest {
            principal: caller.principal_in(trust.snapshot()),
            action: requested.action,
            resource: requested.resource.clone(),
            context,
        };
        let rule = trust.decide(&request, now)?;
        // SECURITY: the program of such an agent decides what leaves its class.
        if let (PolicyAction::Deploy, ResourceId::Agent(agent)) =
            (request.action, &request.resource.id)
            && self.class_of(agent).is_some_and(AgentClass::declassifies)
            && !self.may_on(
                caller,
                PolicyAction::TenantAdmin,
                ResourceId::Tenant(agent.tenant.clone()),
            )
        {
            return Err(Refusal::Restricted(Reason::Declassifies));
        }
        Ok(rule)
    }

    pub(super) fn class_of(&self, agent: &Address) -> Option<AgentClass> {
        self.app.tree.trust.now().snapshot().class(agent)
    }

    /// That of a classified agent, or of a secret that exists.
    pub(super) fn classification(&self, id: &ResourceId) -> Option<Arc<str>> {
        if let ResourceId::Agent(agent) = id {
            return Some(self.class_of(agent)?.holds.as_str().into());
        }
        let ResourceId::External(ExternalKind::Secret, tenant, name) = id else {
            return None;
        };
        let (access, name) = (
            self.access(),
            Address::new(tenant.clone(), name.parse().ok()?),
        );
        Some(access.secrets.get(&name)?.classification.as_str().into())
    }

    /// Records a refusal that did not come from policies in the audit log, and returns the error for the caller.
    pub(super) async fn refuse(
        &self,
        caller: &Caller,
        requested: &RequestedAction,
        refusal: Refusal,
    ) -> Failure {
        let failure = self.refused(caller, requested, &refusal);
        let decided = Err(refusal);
        let event = request_events::decision(
            caller,
            requested,
            &decided,
            &self.app.about.name,
            self.now(),
        );
        // The request is refused in any case.
        let _unaudited = self.app.audit.record(event).await;
        failure
    }

    /// The error for a refused caller. It names the rule if the caller may read policies; others cannot tell a
    /// denying rule from a missing one.
    fn refused(&self, caller: &Caller, requested: &RequestedAction, refusal: &Refusal) -> Failure {
        let reads = RequestedAction::new(PolicyAction::Read, ResourceId::Cluster);
        let why = match self.decide(caller, &reads) {
            Ok(_rule) => refusal.public_text(),
            Err(_) => refusal.to_string(),
        };
        let (action, resource) = (
            requested.action,
            request_events::resource(&requested.resource),
        );
        let mut detail = format!("`{action} {resource}` is not permitted: {why}");
        let (now, cluster) = (self.now(), self.app.cluster.as_ref());
        let until = self.app.tree.trust.now().fresh_until();
        let is_isolated = cluster.is_some_and(|cluster| cluster.contact_deadline().is_over(now));
        if is_isolated || until.is_some_and(|until| now > until) {
            detail.push_str(
                "; on the node's machine, its user and root can still diagnose and freeze the node: caxton --local DATA doctor",
            );
        }
        if refusal.reason() == Reason::TenantBlocked
            && let Some(tenant) = requested.resource.tenant()
            && self
                .app
                .access
                .in_force()
                .access
                .refuse_deleting(tenant)
                .is_err()
        {
            return error_codes::tenant_deleting(detail, tenant);
        }
        let failure = error_codes::forbidden(detail, refusal);
        let command = error_codes::command_for(refusal, &requested.resource);
        command.into_iter().fold(failure, Failure::command)
    }

    /// Verifies the signatures of a deployment's manifest. This has no effect, so it need not wait until the deployment is
    /// permitted.
    pub(super) fn verify_signatures(
        &self,
        manifest: Option<&str>,
    ) -> Result<Option<DeployerManifest>, NotSigned> {
        self.app.manifests.verify_signatures(manifest)
    }

    /// The agents of this node.
    pub(super) fn routes(&self) -> &Routes {
        self.app.tree.gateway.routes()
    }

    /// The agents in partitions. This node has log lines of those that it has run.
    pub(super) fn partition_agents(&self) -> Vec<(AgentId, Address)> {
        let partitions = self.app.partitions.as_ref();
        partitions.map(|all| all.agents()).unwrap_or_default()
    }

    pub(super) fn in_force(&self) -> Arc<InForce> {
        self.app.access.in_force()
    }

    /// Whether this node has received the access state, and decides by it.
    pub(super) fn knows_access(&self) -> bool {
        self.app.access.is_known()
    }

    /// The access state in force.
    pub(super) fn access(&self) -> Arc<Access> {
        Arc::clone(&self.app.access.in_force().access)
    }

    /// The valid values of a secret, to verify a signature with.
    pub(super) async fn secret_values(
        &self,
        name: &Address,
        row: &SecretRow,
    ) -> Result<(Arc<SecretValue>, Option<Arc<SecretValue>>), ValueError> {
        self.app.external.values(name, row).await
    }

    /// Whether `caller` may do it, without an audit event: for items of lists.
    pub(super) fn may(&self, caller: &Caller, requested: &RequestedAction) -> bool {
        self.decide(caller, requested).is_ok()
    }

    /// As [`Self::may`], for the resource with this id and the attributes that the node knows.
    pub(super) fn may_on(&self, caller: &Caller, action: PolicyAction, id: ResourceId) -> bool {
        let resource = self.resource(id);
        self.may(caller, &RequestedAction { action, resource })
    }

    /// Whether an operator may do it, whatever credential they use.
    pub(super) fn operator_may(&self, operator: &Name, requested: &RequestedAction) -> bool {
        let trust = self.app.tree.trust.now();
        let now = self.now();
        let principal = Principal::Operator(operator.clone());
        let request = PolicyRequest {
            principal: trust.snapshot().principal(&principal),
            action: requested.action,
            resource: requested.resource.clone(),
            context: PolicyContext::at(now),
        };
        trust.decide(&request, now).is_ok()
    }

    /// Whether an action that was permitted and audited before is still permitted, with a credential that is still
    /// valid. Used by open streams.
    pub(super) fn still_permits(&self, caller: &Caller, requested: &RequestedAction) -> bool {
        self.credentials.is_still_valid(caller) && self.decide(caller, requested).is_ok()
    }

    /// Notifies of changes to the access state.
    pub(super) fn changes(&self) -> watch::Receiver<Arc<InForce>> {
        self.app.access.changes()
    }

    /// Records a failed authentication in the audit log. A flood of them is only counted.
    pub(super) async fn unknown(&self, origin: &UnauthenticatedRequest, why: &str) {
        self.unknown_credential(origin, (Reason::InvalidCredential, why), None)
            .await;
    }

    /// The same for a revoked credential. SECURITY: it is the actor, so that the event is not merely counted with other
    /// failures from its network.
    pub(super) async fn unknown_credential(
        &self,
        origin: &UnauthenticatedRequest,
        (reason, why): (Reason, &str),
        credential: Option<&str>,
    ) {
        let mut event =
            request_events::unknown(origin, why, &self.app.about.name, self.now()).because(reason);
        if let Some(credential) = credential {
            event.actor = caxton_audit::Text::escape(credential);
            event.context.credential_id = Some(caxton_audit::Text::escape(credential));
        }
        // The request is refused in any case.
        let _unaudited = self.app.audit.record(event).await;
    }

    /// Access to the node's parts for a list that checks each item by [`Self::may`].
    pub(super) fn seen(&self, caller: &Caller) -> Permitted {
        Permitted {
            app: Arc::clone(&self.app),
            principal: caller.principal.clone(),
            requested: RequestedAction::new(PolicyAction::Read, ResourceId::Node(None)),
        }
    }

    /// Refuses a request that needs no permission, if the caller's credential may have been revoked without this node knowing.
    pub(super) async fn refuse_when_stale(&self, caller: &Caller) -> Answer<()> {
        if self.app.tree.trust.now().is_stale(self.now()).is_some() {
            self.read_node(caller).await?;
        }
        Ok(())
    }

    /// As [`Self::permit`], to view the node.
    pub(super) async fn read_node(&self, caller: &Caller) -> Answer<Permitted> {
        let node = ResourceId::Node(None);
        self.permit(caller, PolicyAction::Read, node).await
    }

    /// As [`Self::permit`], to read the node's metrics. Whoever may operate the node may also read them: keys for
    /// both that are older than the action `metrics` stay valid.
    pub(super) async fn read_metrics(&self, caller: &Caller) -> Answer<Permitted> {
        let operate = RequestedAction::new(PolicyAction::Operate, ResourceId::Node(None));
        if self.may(caller, &operate) {
            return Ok(self.seen(caller));
        }
        let node = ResourceId::Node(None);
        self.permit(caller, PolicyAction::Metrics, node).await
    }

    /// As [`Self::permit`], to operate the node.
    pub(super) async fn operate(&self, caller: &Caller) -> Answer<Permitted> {
        let node = ResourceId::Node(None);
        self.permit(caller, PolicyAction::Operate, node).await
    }

    /// As [`Self::permit`], for an action on an agent.
    pub(super) async fn agent(
        &self,
        caller: &Caller,
        action: PolicyAction,
        agent: &Address,
    ) -> Answer<Permitted> {
        self.permit(caller, action, ResourceId::Agent(agent.clone()))
            .await
    }

    /// A slot for a stream; freed when dropped.
    ///
    /// # Errors
    /// The limit of open streams is reached.
    pub(super) fn stream_slot(&self) -> Answer<OwnedSemaphorePermit> {
        slot(&self.streams, STREAMS_MAX, "streams")
    }

    /// The same for the stream of a reply. Applications need many, and must leave operators theirs.
    pub(super) fn reply_slot(&self) -> Answer<OwnedSemaphorePermit> {
        slot(&self.replies, REPLIES_MAX, "streams of replies")
    }
}

fn slot(slots: &Arc<Semaphore>, max: usize, what: &str) -> Answer<OwnedSemaphorePermit> {
    Arc::clone(slots).try_acquire_owned().map_err(|_full| {
        Failure::new(codes::BUSY, format!("limit of {max} open {what} reached"))
            .retry_after(STREAM_RETRY_S)
    })
}
