//! Audit events for requests: decisions, completed actions, sessions and failed authentication.

use std::time::SystemTime;

use caxton_actors::ports::unix_ms;
use caxton_api::codes;
use caxton_audit::{Context, Ending, Event, EventType, Severity, Text, Timestamp};
use caxton_audit_service::Unaudited;
use caxton_capabilities::{
    Address, Name, PolicyAction, PolicyResource, Reason, Refusal, ResourceId, RuleName,
};
use caxton_files::full_disk::NO_SPACE;

use super::{
    extract::{Caller, Method, UnauthenticatedRequest},
    permit::RequestedAction,
    problem::Failure,
};

/// The detail when the audit log is not writable.
const NOT_AUDITED: &str =
    "the audit log is not writable, and the node refuses actions that it cannot audit";
/// Retry time when the audit log is not writable, in seconds.
const RETRY_S: u64 = 5;

fn moment(now: SystemTime) -> Timestamp {
    Timestamp::from_millis(i64::try_from(unix_ms(now)).unwrap_or(i64::MAX))
}

fn context(origin: &UnauthenticatedRequest, node: &Name) -> Context {
    Context {
        node: Some(Text::escape(node.as_str())),
        address: origin
            .address
            .map(|address| Text::escape(&address.to_string())),
        trace_id: origin.trace.map(|trace| Text::escape(&trace.to_string())),
        user_agent: origin.user_agent.as_deref().map(Text::escape),
        certificate_fingerprint: origin.fingerprint.map(|one| Text::escape(&one.to_string())),
        request: Some(Text::escape(&origin.operation)),
        ..Context::default()
    }
}

/// The event for a policy decision.
pub(super) fn decision(
    caller: &Caller,
    requested: &RequestedAction,
    decided: &Result<RuleName, Refusal>,
    node: &Name,
    now: SystemTime,
) -> Event {
    let kind = match decided {
        Ok(_) => EventType::AuthorizationAllow,
        Err(_) => EventType::AuthorizationDeny,
    };
    let mut event = completed(caller, requested, kind, node, now);
    event.context.rule = decided.as_ref().ok().map(|rule| Text::escape(rule));
    match decided {
        Ok(_) => event.because(caller.origin.is_dry_run.then_some(Reason::DryRun)),
        Err(refusal) => {
            event.severity = Severity::Low;
            event
                .ended(Ending::Denied, &refusal.public_text())
                .because(refusal.reason())
        }
    }
}

/// The event for a completed action.
pub(super) fn completed(
    caller: &Caller,
    requested: &RequestedAction,
    kind: EventType,
    node: &Name,
    now: SystemTime,
) -> Event {
    let action = requested.action.to_string();
    let actor = match caller.method {
        // The user who runs the node is not an operator.
        Method::Local => caller.credential.clone(),
        Method::ApiKey
        | Method::ServiceToken
        | Method::Jwt
        | Method::Certificate
        | Method::Webhook => caller.principal.to_string(),
    };
    let resource = resource(&requested.resource);
    let mut event = Event::new(moment(now), kind, &actor, &action, &resource);
    event.context = Context {
        credential_id: Some(Text::escape(&caller.credential)),
        tenant: (requested.resource)
            .tenant()
            .map(|tenant| Text::escape(tenant.as_str())),
        ..context(&caller.origin, node)
    };
    event
}

/// The event for issuing or renewing a service token, or for failing to because the limit is reached.
pub(super) fn session(caller: &Caller, is_made: bool, node: &Name, now: SystemTime) -> Event {
    let kind = match caller.method {
        Method::ServiceToken => EventType::SessionRenewed,
        Method::ApiKey | Method::Jwt | Method::Certificate | Method::Local | Method::Webhook => {
            EventType::SessionOpened
        }
    };
    let requested = RequestedAction::new(PolicyAction::Operate, ResourceId::Node(None));
    let event = completed(caller, &requested, kind, node, now);
    if is_made {
        event
    } else {
        event.ended(Ending::Failure, "limit of active service tokens reached")
    }
}

/// The name of a resource in the audit log.
pub(super) fn resource(resource: &PolicyResource) -> String {
    match &resource.id {
        ResourceId::Agent(address) => address.to_string(),
        ResourceId::Deployment(address) => format!("deployment:{address}"),
        ResourceId::Tenant(tenant) => format!("{tenant}/*"),
        ResourceId::Node(None) => "node".to_owned(),
        ResourceId::Node(Some(name)) => format!("node:{name}"),
        ResourceId::Cluster => "cluster".to_owned(),
        ResourceId::Policy(name) => format!("policy:{name}"),
        ResourceId::Group(name) => format!("group:{name}"),
        ResourceId::Token(id) => format!("token:{id}"),
        ResourceId::AuditLog => "audit-log".to_owned(),
        ResourceId::Certificate(serial) => format!("certificate:{serial}"),
        ResourceId::Operator(name) => format!("operator:{name}"),
        ResourceId::ApiKey(name) => format!("key:{name}"),
        ResourceId::Message(tenant, id) => format!("{tenant}/{id}"),
        ResourceId::External(kind, tenant, name) => format!("{kind}:{tenant}/{name}"),
    }
}

/// The event for a promise that was resolved through its URL.
pub(super) fn promise_resolved(
    origin: &UnauthenticatedRequest,
    agent: &Address,
    details: &str,
    node: &Name,
    now: SystemTime,
) -> Event {
    let (kind, resource) = (EventType::PromiseResolved, agent.to_string());
    let mut event = Event::new(moment(now), kind, "promise-url", "resolve", &resource);
    event.context = Context {
        tenant: Some(Text::escape(agent.tenant.as_str())),
        ..context(origin, node)
    };
    event.ended(Ending::Success, details)
}

/// The event for a failed authentication.
pub(super) fn unknown(
    origin: &UnauthenticatedRequest,
    why: &str,
    node: &Name,
    now: SystemTime,
) -> Event {
    let kind = EventType::AuthenticationFailure;
    let mut event = Event::new(moment(now), kind, "unknown", "authenticate", "node");
    event.severity = Severity::Low;
    event.context = context(origin, node);
    event.ended(Ending::Denied, why)
}

/// The refusal of a message while the audit log has no room for its event.
pub(super) fn share_is_used() -> Failure {
    let detail = "the audit log of this node has used its share of the disk, and the node accepts no messages";
    let remedy = "use another node; an operator can raise `audit.bytes_max`, or give this node a larger disk";
    Failure::new(codes::NOT_DURABLE, detail)
        .remedy(remedy)
        .retry_after(RETRY_S)
}

impl From<Unaudited> for Failure {
    fn from(error: Unaudited) -> Self {
        let (code, detail) = match error {
            Unaudited::DiskFull => (codes::NOT_DURABLE, NO_SPACE),
            Unaudited::Unwritable => (codes::NOT_DURABLE, NOT_AUDITED),
            Unaudited::Busy => (codes::BUSY, NOT_AUDITED),
            Unaudited::Closed => (codes::NOT_READY, NOT_AUDITED),
        };
        Self::new(code, detail).because(&error).retry_after(RETRY_S)
    }
}
