//! Which request is answered where. A test compares this table with the mounted routes, so every new route needs a
//! decision.

use axum::http::Method;
use caxton_api::paths;
use caxton_capabilities::{Address, Name};

use super::merge::{List, Merge};

/// The node that answers a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Responder {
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

const GET: Method = Method::GET;
const PUT: Method = Method::PUT;
const POST: Method = Method::POST;
const DELETE: Method = Method::DELETE;

const NODES: Responder = Responder::Everywhere(Merge::List(List::Nodes));
const AGENTS: Responder = Responder::Everywhere(Merge::List(List::Agents));
const TOKENS: Responder = Responder::Everywhere(Merge::List(List::Tokens));
const LOG_LINES: Responder = Responder::Everywhere(Merge::List(List::LogLines));
const TRACES: Responder = Responder::Everywhere(Merge::List(List::Traces));
const DEAD_LETTERS: Responder = Responder::Everywhere(Merge::List(List::DeadLetters));

/// The place of each method of each route. The most frequent ones come first.
const PLACES: &[(&str, Method, Responder)] = &[
    // The gateway sends the message to the node that runs its receiver.
    (paths::MESSAGES, POST, Responder::Here),
    (paths::LIVE, GET, Responder::Here),
    (paths::READY, GET, Responder::Here),
    (paths::METRICS, GET, Responder::Here),
    (paths::OPENAPI, GET, Responder::Here),
    (paths::WHOAMI, GET, Responder::Here),
    (paths::NODES, GET, NODES),
    (paths::NODE, GET, Responder::Node),
    (paths::NODE_RELOAD, POST, Responder::Node),
    (paths::NODE_LEAVE, POST, Responder::Node),
    (paths::NODE_DRAIN, POST, Responder::Node),
    (paths::NODE_DRAIN, DELETE, Responder::Node),
    (paths::CHECKS, GET, NODES),
    (paths::LOAD, GET, NODES),
    (paths::HISTORY, GET, NODES),
    (paths::TRAFFIC, GET, NODES),
    (paths::ALERTS, GET, NODES),
    (paths::NODE_ACTORS, GET, Responder::Node),
    (paths::NODE_AUDIT_HEAD, GET, Responder::Node),
    (paths::AUDIT_PROOF, GET, Responder::Node),
    (
        paths::AUDIT_STREAM,
        GET,
        Responder::Everywhere(Merge::LogStream),
    ),
    (
        paths::AGENTS_STREAM,
        GET,
        Responder::Everywhere(Merge::LogStream),
    ),
    (paths::ACCESS_CHECK, POST, Responder::Here),
    (paths::CONSOLE_LINKS, POST, Responder::Here),
    (paths::OPERATOR_PASSWORD, PUT, Responder::Leader),
    (paths::OPERATOR_PASSWORD, DELETE, Responder::Leader),
    (paths::OPERATOR_PASSWORD_LOCK, DELETE, Responder::Leader),
    (paths::LIMITS, GET, Responder::Here),
    (paths::ACTORS, GET, Responder::Here),
    (paths::ACTOR_RESTART, POST, Responder::Here),
    // The node of an agent fetches its program from the node that has it.
    (paths::PROGRAMS, GET, Responder::Here),
    (paths::PROGRAMS, POST, Responder::Here),
    (paths::PROGRAM, GET, Responder::Here),
    (paths::AGENTS, GET, AGENTS),
    (paths::AGENT, GET, Responder::Agent),
    // `deploy` forwards a new agent to the node that the body chooses.
    (paths::AGENT, PUT, Responder::Agent),
    (paths::AGENT, DELETE, Responder::Agent),
    (paths::AGENT_START, POST, Responder::Agent),
    (paths::AGENT_STOP, POST, Responder::Agent),
    (paths::AGENT_ROLLBACK, POST, Responder::Agent),
    (paths::AGENT_UNPIN, POST, Responder::Agent),
    (paths::AGENT_KEYS, GET, Responder::Agent),
    (paths::AGENT_KEY, GET, Responder::Agent),
    (paths::AGENT_KEY, PUT, Responder::Agent),
    (paths::AGENT_KEY, DELETE, Responder::Agent),
    (paths::AGENT_SUBSCRIPTIONS, DELETE, Responder::Agent),
    (paths::AGENT_TIMERS, GET, Responder::Agent),
    (paths::AGENT_TIMERS, DELETE, Responder::Agent),
    (paths::REPLY_STREAM, POST, Responder::Here),
    (paths::TOPIC_MESSAGES, POST, Responder::Here),
    (
        paths::TOPIC_STREAM,
        GET,
        Responder::Everywhere(Merge::MessageStream),
    ),
    (paths::AGENT_LOGS, GET, Responder::Agent),
    (paths::AGENT_LOGS_STREAM, GET, Responder::Agent),
    (paths::LOGS, GET, LOG_LINES),
    (
        paths::LOGS_STREAM,
        GET,
        Responder::Everywhere(Merge::LogStream),
    ),
    (
        paths::MESSAGES_STREAM,
        GET,
        Responder::Everywhere(Merge::MessageStream),
    ),
    (paths::MESSAGE, GET, Responder::Everywhere(Merge::Status)),
    (paths::TRACES, GET, TRACES),
    (paths::TRACE, GET, Responder::Everywhere(Merge::Trace)),
    (paths::DEAD_LETTERS, GET, DEAD_LETTERS),
    (paths::DEAD_LETTERS_PURGE, POST, Responder::NodeByNode),
    (paths::DEAD_LETTERS_REPLAY, POST, Responder::NodeByNode),
    (paths::DEAD_LETTER, GET, Responder::Everywhere(Merge::Only)),
    (
        paths::DEAD_LETTER_REPLAY,
        POST,
        Responder::Everywhere(Merge::Only),
    ),
    (paths::OPERATORS, GET, Responder::Here),
    (paths::OPERATOR, GET, Responder::Here),
    (paths::OPERATOR, PUT, Responder::Leader),
    (paths::DEPLOYER_KEYS, POST, Responder::Leader),
    (paths::DEPLOYER_KEY, DELETE, Responder::Leader),
    (paths::OPERATOR_REINSTATE, POST, Responder::Leader),
    (paths::OPERATOR_CERTIFICATES, POST, Responder::Leader),
    // A service token is valid on the node that issued it, which vouches for it elsewhere.
    (paths::SERVICE_TOKENS, POST, Responder::Here),
    (paths::API_KEYS, GET, Responder::Here),
    (paths::API_KEYS, POST, Responder::Leader),
    (paths::TENANTS, GET, Responder::Here),
    (paths::TENANT, GET, Responder::Here),
    (paths::TENANT, PUT, Responder::Leader),
    (paths::TENANT_BLOCK, POST, Responder::Leader),
    (paths::TENANT_BLOCK, DELETE, Responder::Leader),
    (paths::POLICIES, GET, Responder::Here),
    (paths::POLICIES_EVALUATE, POST, Responder::Here),
    (paths::POLICY, GET, Responder::Here),
    (paths::POLICY, PUT, Responder::Leader),
    (paths::POLICY, DELETE, Responder::Leader),
    (paths::ACCESS_REVOCATIONS, GET, Responder::Here),
    (paths::ACCESS_REVOCATIONS, POST, Responder::Leader),
    (paths::AGENT_REINSTATE, POST, Responder::Leader),
    (paths::AGENT_REVOKE, POST, Responder::Leader),
    (paths::ADMIN_BLOCK_USER, POST, Responder::Leader),
    (paths::ENROLLMENT_TOKENS, GET, Responder::Here),
    (paths::ENROLLMENT_TOKENS, POST, Responder::Leader),
    (paths::ENROLLMENT_TOKEN, DELETE, Responder::Leader),
    // The handlers ask all nodes for their sessions.
    (paths::SESSIONS, GET, Responder::Here),
    (paths::SESSION, GET, Responder::Here),
    (paths::SESSION, DELETE, Responder::Leader),
    (paths::SESSION_TERMINATE, POST, Responder::Leader),
    (paths::SESSION_SOCKET, GET, Responder::Here),
    (paths::SESSIONS_TERMINATE_ALL, POST, Responder::Leader),
    (paths::ADMIN_REVOKE_ALL_SESSIONS, POST, Responder::Leader),
    (paths::GROUPS, GET, Responder::Here),
    (paths::GROUP, GET, Responder::Here),
    (paths::GROUP_AGENT, PUT, Responder::Leader),
    (paths::GROUP_AGENT, DELETE, Responder::Leader),
    (paths::FREEZE, GET, Responder::Here),
    (paths::FREEZE, POST, Responder::Leader),
    (paths::FREEZE, DELETE, Responder::Leader),
    (paths::TOKENS, GET, TOKENS),
    (paths::SECRETS, GET, Responder::Here),
    (paths::SECRET, GET, Responder::Here),
    (paths::SECRET, PUT, Responder::Leader),
    (paths::SECRET, DELETE, Responder::Leader),
    (paths::SECRET_ROTATE, POST, Responder::Leader),
    (paths::SECRET_GRANT, PUT, Responder::Leader),
    (paths::SECRET_GRANT, DELETE, Responder::Leader),
    (paths::MODELS, GET, Responder::Here),
    (paths::MODEL, GET, Responder::Here),
    (paths::MODEL, PUT, Responder::Leader),
    (paths::MODEL, DELETE, Responder::Leader),
    (paths::TOOLS, GET, Responder::Here),
    (paths::TOOL, GET, Responder::Here),
    (paths::TOOL, PUT, Responder::Leader),
    (paths::TOOL, DELETE, Responder::Leader),
    (paths::TOOL_APPROVE, POST, Responder::Leader),
    (paths::HOOKS, GET, Responder::Here),
    (paths::HOOK, PUT, Responder::Leader),
    (paths::HOOK, DELETE, Responder::Leader),
    (paths::HOOK_DELIVERY, POST, Responder::Here),
    (paths::CLUSTER, GET, Responder::Here),
    (paths::MEMBERS, GET, Responder::Here),
    (paths::MEMBERS_STREAM, GET, Responder::Here),
    (paths::MEMBER, GET, Responder::Here),
    (paths::MEMBER, DELETE, Responder::Leader),
    (paths::PARTITIONS, GET, Responder::Here),
    (paths::RECOVERY, POST, Responder::Leader),
    (paths::BACKUP, GET, Responder::Leader),
    (paths::RESTORE, POST, Responder::Leader),
    // The node that is asked leaves, or is drained.
    (paths::CLUSTER_LEAVE, POST, Responder::Here),
    (paths::CLUSTER_DRAIN, POST, Responder::Here),
    (paths::CLUSTER_DRAIN, DELETE, Responder::Here),
    (
        paths::AUDIT_EVENTS,
        GET,
        Responder::Everywhere(Merge::Audit),
    ),
    (paths::AUDIT_HEAD, GET, Responder::Here),
    (paths::AUTHORITY, GET, Responder::Leader),
    (paths::TRUST, GET, Responder::Here),
    (paths::ROTATIONS, POST, Responder::Leader),
    (paths::REVOCATIONS, POST, Responder::Leader),
    (paths::REVOCATION_LISTS, PUT, Responder::Leader),
    (paths::JOIN_TOKENS, GET, Responder::Leader),
    (paths::JOIN_TOKENS, POST, Responder::Leader),
    (paths::JOIN_TOKEN, DELETE, Responder::Leader),
];

/// The place of a request, by its method and the route that it matched. Unknown routes are refused here.
pub(super) fn place(method: &Method, route: &str) -> Responder {
    // The router answers `HEAD` as `GET`.
    let is_head = *method == Method::HEAD;
    let is_same = |one: &Method| one == method || (is_head && *one == GET);
    let mut places = PLACES.iter();
    let found = places.find(|(path, one, _)| *path == route && is_same(one));
    found.map_or(Responder::Here, |(_, _, place)| *place)
}

/// The node in the path of a request.
pub(super) fn node(path: &str) -> Option<Name> {
    let rest = path.strip_prefix(paths::NODES)?.strip_prefix('/')?;
    rest.split('/').next()?.parse().ok()
}

/// The agent in the path of a request.
pub(super) fn agent(path: &str) -> Option<Address> {
    let mut parts = path.strip_prefix(paths::PREFIX)?.split('/').skip(1);
    let (tenants, tenant) = (parts.next()?, parts.next()?);
    let (agents, agent) = (parts.next()?, parts.next()?);
    let is_agent = (tenants, agents) == ("tenants", "agents");
    is_agent.then_some(())?;
    Some(Address::new(tenant.parse().ok()?, agent.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn every_route_has_one_place() {
        let document: serde_json::Value =
            serde_json::from_str(crate::routes::OPENAPI_JSON).unwrap();
        let mut mounted = BTreeSet::new();
        for (path, item) in document["paths"].as_object().unwrap() {
            for method in item.as_object().unwrap().keys() {
                mounted.insert((path.clone(), method.to_uppercase()));
            }
        }
        let decided: BTreeSet<_> = PLACES
            .iter()
            .map(|(path, method, _)| ((*path).to_owned(), method.to_string()))
            .collect();
        assert_eq!(decided, mounted);
        assert_eq!(decided.len(), PLACES.len(), "a route is listed twice");
    }

    #[test]
    fn only_paths_of_an_agent_are_answered_by_its_node() {
        for (path, _, place) in PLACES {
            let filled = paths::fill(path, &["acme", "one"]);
            let address = agent(&filled).map(|address| address.to_string());
            if *place == Responder::Agent {
                assert_eq!(address.as_deref(), Some("acme/one"), "{path}");
            }
        }
        for path in [
            "/api/v1/tenants/acme",
            "/api/v1/tenants/acme/agents/..",
            "/x",
        ] {
            assert!(agent(path).is_none(), "{path}");
        }
    }

    #[test]
    fn head_requests_go_where_get_requests_go() {
        let node = node(&paths::fill(paths::NODE, &["node-2"]));
        assert_eq!(node.unwrap().as_str(), "node-2");
        assert_eq!(place(&Method::HEAD, paths::AGENT_LOGS), Responder::Agent);
        assert_eq!(place(&Method::GET, "unmatched"), Responder::Here);
        assert_eq!(place(&Method::DELETE, paths::POLICY), Responder::Leader);
    }
}
