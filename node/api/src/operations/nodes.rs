//! Operations on health, metrics, nodes and their actors.

#![expect(missing_docs, reason = "the rows describe the paths")]

use caxton_audit::EventType::{ConfigurationChanged, ResourceUpdated};
use caxton_capabilities::PolicyAction::{ClusterAdmin, Metrics, Operate, Read};
use serde_json::Value;

use super::{
    Access, Content, List, Operation, Responder, Target,
    row::{get, post, section},
};
use crate::{
    queries::{HistoryQuery, LoadQuery, PageQuery, ProblemsQuery, TreeQuery},
    types::{
        Actor, Finding, Health, LimitInfo, Node, NodeChecks, NodeHistory, NodeLoad, Reloaded,
        Whoami,
    },
};

pub const LIVE: &str = "/health/live";
pub const READY: &str = "/health/ready";
pub const METRICS: &str = "/metrics";
pub const OPENAPI: &str = "/api/v1/openapi.json";
pub const WHOAMI: &str = "/api/v1/whoami";
pub const NODES: &str = "/api/v1/nodes";
pub const NODE: &str = "/api/v1/nodes/{node}";
pub const NODE_RELOAD: &str = "/api/v1/nodes/{node}/reload";
pub const PROBLEMS: &str = "/api/v1/problems";
pub const CHECKS: &str = "/api/v1/checks";
pub const LOAD: &str = "/api/v1/load";
pub const HISTORY: &str = "/api/v1/history";
pub const LIMITS: &str = "/api/v1/limits";
pub const NODE_ACTORS: &str = "/api/v1/nodes/{node}/actors";
pub const ACTOR_RESTART: &str = "/api/v1/actors/{actor}/restart";

pub(super) fn sections() -> Vec<Vec<Operation>> {
    vec![
        section("nodes", nodes()),
        section("health", health()),
        section("metrics", metrics()),
        section("actors", actors()),
    ]
}

fn nodes() -> Vec<Operation> {
    vec![
        get("get_openapi", OPENAPI)
            .doc("Shows this OpenAPI document.")
            .access(Access::Authenticated)
            .json::<Value>(200, "The OpenAPI 3.1 document"),
        get("whoami", WHOAMI)
            .doc("Shows the authenticated caller.")
            .access(Access::Authenticated)
            .local()
            .json::<Whoami>(200, "The authenticated caller"),
        get("list_nodes", NODES)
            .doc("Lists the nodes of the cluster, by name.")
            .needs(Read, Target::Node)
            .merged_list(List::Nodes)
            .local()
            .query::<PageQuery>()
            .page::<Node>("A page of nodes"),
        get("get_node", NODE)
            .doc("Shows a node.")
            .needs(Read, Target::Node)
            .at(Responder::Node)
            .local()
            .json::<Node>(200, "The node"),
        post("reload_node", NODE_RELOAD)
            .doc(
                "Makes a node read its configuration and the files of its API certificate again, \
                 as SIGHUP does.",
            )
            .needs(ClusterAdmin, Target::Cluster)
            .changes(&[ConfigurationChanged])
            .at(Responder::Node)
            .json::<Reloaded>(200, "The settings that changed")
            .status(
                409,
                "A file is invalid: the node keeps what it read from it before",
            ),
        get("list_load", LOAD)
            .doc(
                "Lists the work of all nodes in the last 5 to 10 seconds, each with its busiest \
                 agents.",
            )
            .needs(Read, Target::TenantOrNode)
            .merged_list(List::Nodes)
            .local()
            .query::<LoadQuery>()
            .page::<NodeLoad>("A page of nodes, by name"),
        get("list_history", HISTORY)
            .doc("Lists the messages, failures and memory of all nodes over time.")
            .needs(Read, Target::Node)
            .merged_list(List::Nodes)
            .query::<HistoryQuery>()
            .page::<NodeHistory>("A page of nodes, by name"),
        get("list_limits", LIMITS)
            .doc("Lists the limits of programs with defaults and bounds.")
            .needs(Read, Target::Node)
            .query::<PageQuery>()
            .page::<LimitInfo>("The limits"),
    ]
}

fn health() -> Vec<Operation> {
    vec![
        get("live", LIVE)
            .doc("Reports that the node is running.")
            .access(Access::Public)
            .local()
            .json::<Health>(200, "The node is running"),
        get("ready", READY)
            .doc(
                "Reports whether the node is ready for requests, with the result of every check.\n\n\
                 Findings that can contain a name, path or error, such as those of `backups`, are \
                 withheld. `/api/v1/checks` has them.",
            )
            .access(Access::Public)
            .local()
            .json::<Health>(
                200,
                "The node is ready; the status is `pass`, or `warn` with the reason in a check",
            )
            .json::<Health>(
                503,
                "The node is not ready; the reasons are in the failed checks",
            ),
        get("list_problems", PROBLEMS)
            .doc("Lists the current problems of the cluster, the critical ones first.\n\n\
                 `caxton doctor`, `caxton top` and the console show this list. It includes security \
                 alerts if the caller may read the audit log.")
            .needs(Read, Target::TenantOrNode)
            .local()
            .query::<ProblemsQuery>()
            .page::<Finding>("The problems"),
        get("list_checks", CHECKS)
            .doc(
                "Lists the checks of all nodes, by name.\n\n\
                 Each node runs the checks of `/health/ready`, and tests its connections to the \
                 other members: ports, clocks, MTU and seeds.",
            )
            .needs(Read, Target::Node)
            .merged_list(List::Nodes)
            .local()
            .query::<PageQuery>()
            .page::<NodeChecks>("A page of nodes with their checks"),
    ]
}

fn metrics() -> Vec<Operation> {
    vec![
        get("get_metrics", METRICS)
            .doc("Shows the metrics of this node.")
            .access(Access::OneOf(&[Metrics, Operate]))
            .local()
            .raw(
                Content::Text("application/openmetrics-text"),
                "OpenMetrics text",
            )
            .status(404, "`metrics.enabled` is false"),
    ]
}

fn actors() -> Vec<Operation> {
    vec![
        get("list_node_actors", NODE_ACTORS)
            .doc("Lists the actors of a node's supervision tree, each after its supervisor.")
            .needs(Operate, Target::Node)
            .at(Responder::Node)
            .local()
            .query::<TreeQuery>()
            .page::<Actor>("A page of actors"),
        post("restart_actor", ACTOR_RESTART)
            .doc("Restarts an actor, whatever its state, and resets its restart intensity.")
            .needs(Operate, Target::Node)
            .changes(&[ResourceUpdated])
            .parameter(
                "actor",
                "Full name of the actor, percent-encoded: `node%2Fgateway`",
            )
            .json::<Actor>(
                202,
                "The restart was requested; the actor before the restart",
            )
            .status(409, "The root cannot be restarted on its own"),
    ]
}
