//! The table of all operations. The router, authorization, forwarding, limits, dry runs, audit events, the OpenAPI
//! document and the reference follow from it. `docs/internals/resources.md` shows how to add to it.

pub(crate) mod access;
pub(crate) mod agents;
pub(crate) mod cluster;
pub(crate) mod external;
pub(crate) mod messages;
pub(crate) mod nodes;
pub(crate) mod observation;
pub(crate) mod protocols;
pub(crate) mod remote;
mod row;
pub(crate) mod runs;
mod shape;

use std::{collections::HashMap, sync::LazyLock};

use caxton_audit::EventType;
use caxton_capabilities::{ExternalKind, PolicyAction};

pub use shape::{Body, Content, Parameter, Query, Reply, Shape};

/// One method on one path.
#[derive(Clone, Debug)]
pub struct Operation {
    /// Its `operationId`, and the name of its handler.
    pub id: &'static str,
    /// The HTTP method.
    pub method: Method,
    /// The path, with its parameters in braces.
    pub path: &'static str,
    /// The section of the reference.
    pub tag: &'static str,
    /// What it does, in one sentence.
    pub summary: &'static str,
    /// Further paragraphs.
    pub description: &'static str,
    /// Who may use it.
    pub access: Access,
    /// Whether it changes something.
    pub effect: Effect,
    /// The audit events that the handler of a read records.
    pub read_events: &'static [EventType],
    /// The node that answers.
    pub responder: Responder,
    /// The rate limit that it counts for.
    pub limit: LimitClass,
    /// How long it may take.
    pub timeout: Timeout,
    /// Whether the local socket serves it.
    pub is_local: bool,
    /// Whether end users and the pages of `api.allowed_origins` may use it.
    pub is_for_users: bool,
    /// Whether the request has the value of a secret, which must not reach a core dump.
    pub has_secret: bool,
    /// Whether the body has a field `dry_run` too. A dry run is then answered with the usual response.
    pub has_dry_run_field: bool,
    /// Whether it has an effect, and yet no dry run.
    pub lacks_dry_run: bool,
    /// Headers, and the parameters of the path that need a description of their own.
    pub parameters: Vec<Parameter>,
    /// The query, without `dry_run`.
    pub query: Option<Query>,
    /// The body of the request.
    pub body: Option<Body>,
    /// The responses, without the errors that every operation can have.
    pub replies: Vec<Reply>,
}

/// An HTTP method.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[expect(missing_docs, reason = "the names are those of HTTP")]
pub enum Method {
    Get,
    Put,
    Post,
    Delete,
}

impl Method {
    /// The method as a request names it.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Get => "GET",
            Self::Put => "PUT",
            Self::Post => "POST",
            Self::Delete => "DELETE",
        }
    }
}

/// Who may use an operation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Access {
    /// Anybody. The request can carry a proof of its own, such as a signature.
    Public,
    /// Every caller with a valid credential.
    Authenticated,
    /// Callers who may do the action to the target. The handler runs only for them.
    Action(PolicyAction, Target),
    /// Every caller, who gets the items to which they may do the action.
    Filtered(PolicyAction),
    /// Callers who may do one of these actions to a resource that the handler finds in the request or on the node.
    OneOf(&'static [PolicyAction]),
}

/// The resource of an action.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Target {
    /// The node that answers.
    Node,
    /// The cluster.
    Cluster,
    /// The audit log.
    AuditLog,
    /// The agent in the path.
    Agent,
    /// The same, or its `entity` in the query.
    AgentOrEntity,
    /// The same; audit events also name the `key` or `prefix` in the query.
    AgentKeys,
    /// The tenant in the path.
    Tenant,
    /// The tenant in the query; without one, the node.
    TenantOrNode,
    /// The operator in the path.
    Operator,
    /// The policy document in the path.
    Policy,
    /// The group in the path.
    Group,
    /// The secret, model, server of tools or webhook in the path.
    External(ExternalKind),
}

/// What an operation does to the cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Effect {
    /// Nothing.
    Read,
    /// It sends a message, whose audit event is the decision that permits it.
    Message,
    /// It changes something, and records one of these events: the first, unless its plan names another.
    Change(&'static [EventType]),
}

/// The node that answers a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Responder {
    /// The node that was asked. The handler may forward the request when it has read the body.
    Here,
    /// The node that leads the cluster: the request changes what the cluster agrees on, or reads what only that node has.
    Leader,
    /// The node that runs the agent in the path.
    Agent,
    /// The node in the path.
    Node,
    /// All nodes, whose responses are merged.
    Everywhere(Merge),
    /// One node after the other, each with its own request.
    NodeByNode,
}

/// How the responses of several nodes become one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Merge {
    /// The pages of a list.
    List(List),
    /// The events of all audit logs, by time.
    Audit,
    /// The parts of a trace.
    Trace,
    /// What each node knows of some traces.
    TraceParts,
    /// The status of a message, which its node knows.
    Status,
    /// The response of the only node that has the resource.
    Only,
    /// The response of the node that has the run, also a stream. A run is unknown only if every partition was searched.
    Run,
    /// Events that only one node has, such as the lines of its logs.
    LogStream,
    /// Events with the messages of all gateways.
    MessageStream,
}

/// A list that has items on several nodes, by its order.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum List {
    /// By name.
    Nodes,
    /// By tenant and name.
    Agents,
    /// The same.
    Cards,
    /// Capability tokens, by their agent.
    Tokens,
    /// The newest first.
    DeadLetters,
    /// The newest first.
    Runs,
    /// The newest first.
    Approvals,
    /// The newest first.
    Traces,
    /// The oldest first.
    LogLines,
    /// By topic and address.
    EntitySubscriptions,
}

/// The rate limit that a request counts for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LimitClass {
    /// That of the caller's credential.
    Ordinary,
    /// The request may create an agent.
    Deployment,
    /// The request stops something, revokes authority, or shows how far that got. It has a reserve that no other uses.
    Emergency,
    /// Messages have a limit of their own, because applications send many.
    Message,
    /// Reads for a page of the console, which needs many and must not exhaust the limit of the command line.
    Page,
    /// Any request of an end user.
    User,
}

/// How long a request may take, in addition to `api.request_timeout`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Timeout {
    /// No longer.
    Usual,
    /// As long as a reply can be awaited.
    Reply,
    /// As long as a slow upload, a trial or a move of partitions.
    Work,
    /// The same, and a compilation.
    Compilation,
}

impl Operation {
    /// Whether the operation takes `dry_run=true`: every change, and every message of an authenticated caller.
    #[must_use]
    pub fn has_dry_run(&self) -> bool {
        self.effect != Effect::Read && self.access != Access::Public && !self.lacks_dry_run
    }

    /// The actions of which a caller needs one.
    #[must_use]
    pub fn actions(&self) -> &[PolicyAction] {
        match &self.access {
            Access::Public | Access::Authenticated => &[],
            Access::Action(action, _) | Access::Filtered(action) => std::slice::from_ref(action),
            Access::OneOf(actions) => actions,
        }
    }

    /// The types of the audit events that the operation records, in addition to that of the decision.
    #[must_use]
    pub const fn events(&self) -> &'static [EventType] {
        match self.effect {
            Effect::Read => self.read_events,
            Effect::Message => &[],
            Effect::Change(events) => events,
        }
    }

    /// The names of the parameters in the path.
    pub fn path_parameters(&self) -> impl Iterator<Item = &'static str> {
        let parts = self.path.split('/');
        parts.filter_map(|part| part.strip_prefix('{')?.strip_suffix('}'))
    }
}

/// All operations, in the order of the reference.
#[must_use]
pub fn all() -> &'static [Operation] {
    static ALL: LazyLock<Vec<Operation>> = LazyLock::new(|| {
        let groups = [
            agents::sections,
            messages::sections,
            runs::sections,
            protocols::sections,
            observation::sections,
            external::sections,
            remote::sections,
            access::sections,
            cluster::sections,
            nodes::sections,
        ];
        let sections = groups.into_iter().flat_map(|sections| sections());
        sections.flatten().collect()
    });
    &ALL
}

/// The operation with this method and path, whose parameters are not filled. `HEAD` is answered as `GET`.
#[must_use]
pub fn find(method: &str, path: &str) -> Option<&'static Operation> {
    static BY_PATH: LazyLock<HashMap<&str, Vec<&Operation>>> = LazyLock::new(|| {
        let mut by_path = HashMap::<_, Vec<_>>::new();
        for operation in all() {
            by_path.entry(operation.path).or_default().push(operation);
        }
        by_path
    });
    let method = if method == "HEAD" { "GET" } else { method };
    let mut candidates = BY_PATH.get(path)?.iter().copied();
    candidates.find(|operation| operation.method.as_str() == method)
}

#[cfg(test)]
mod tests;
