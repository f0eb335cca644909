//! Operations on logs, traces and the audit log.

#![expect(missing_docs, reason = "the rows describe the paths")]

use caxton_capabilities::PolicyAction::{AuditRead, Logs, Read, Trace};

use super::{
    Access, List, Merge, Operation, Responder, Target,
    row::{LAST_EVENT_ID, get, section},
};
use crate::{
    queries::{
        AuditQuery, EventsQuery, LogFollowQuery, LogQuery, LogSearchQuery, LogStreamQuery,
        PageQuery, TraceQuery, TracesQuery, TrafficQuery,
    },
    types::{
        AuditHead, AuditLine, AuditProof, LogLine, NodeAlerts, NodeTraffic, Trace as TraceTree,
        TraceSummary,
    },
};

pub const TRAFFIC: &str = "/api/v1/traffic";
pub const ALERTS: &str = "/api/v1/alerts";
pub const AGENT_LOGS: &str = "/api/v1/tenants/{tenant}/agents/{agent}/logs";
pub const AGENT_LOGS_STREAM: &str = "/api/v1/tenants/{tenant}/agents/{agent}/logs/stream";
pub const LOGS: &str = "/api/v1/logs";
pub const LOGS_STREAM: &str = "/api/v1/logs/stream";
pub const TRACES: &str = "/api/v1/traces";
pub const TRACE: &str = "/api/v1/traces/{id}";
pub const AUDIT_EVENTS: &str = "/api/v1/audit/events";
pub const AUDIT_STREAM: &str = "/api/v1/audit/stream";
pub const AUDIT_HEAD: &str = "/api/v1/audit/head";
pub const NODE_AUDIT_HEAD: &str = "/api/v1/nodes/{node}/audit/head";
pub const AUDIT_PROOF: &str = "/api/v1/nodes/{node}/audit/proofs/{sequence}";

pub(super) fn sections() -> Vec<Vec<Operation>> {
    vec![
        section("logs", logs()),
        section("traces", traces()),
        section("audit", audit()),
    ]
}

fn logs() -> Vec<Operation> {
    vec![
        get("list_log", AGENT_LOGS)
            .doc(
                "Lists the stored lines of an agent's log, oldest first.\n\n\
                 These are the lines on the node that runs the agent, or the named entity. \
                 `/api/v1/logs` has those of all nodes, and so of all entities.",
            )
            .needs(Logs, Target::AgentOrEntity)
            .at(Responder::Agent)
            .query::<LogQuery>()
            .page::<LogLine>("A page of lines"),
        get("stream_log", AGENT_LOGS_STREAM)
            .doc(
                "Streams an agent's log: stored lines first, then new ones.\n\n\
                 Events are named `log`, and their ids start with the sequence number of the line. \
                 With `Last-Event-ID` the stream continues after that line; if the agent was \
                 created again in the meantime, it starts with the first line of the new agent. A \
                 client that falls behind by 256 lines gets a last event `lagged`.\n\n\
                 `/api/v1/logs/stream` also has the lines of entities on other nodes.",
            )
            .needs(Logs, Target::AgentOrEntity)
            .at(Responder::Agent)
            .query::<LogStreamQuery>()
            .parameter("Last-Event-ID", LAST_EVENT_ID)
            .stream::<LogLine>("Server-sent events with a log line as data"),
        get("search_logs", LOGS)
            .doc(
                "Lists log lines of several agents, oldest first. Each line names its agent.\n\n\
                 Without `agent`, the lines of agents whose logs a policy denies to the caller are \
                 left out.",
            )
            .access(Access::OneOf(&[Logs]))
            .merged_list(List::LogLines)
            .query::<LogSearchQuery>()
            .page::<LogLine>("A page of lines")
            .status(404, "A named agent does not exist"),
        get("follow_logs", LOGS_STREAM)
            .doc(
                "Streams log lines of several agents: stored lines first, then new ones. Each line \
                 names its agent.\n\n\
                 Events are named `log`. With `Last-Event-ID` the stream continues after that \
                 line. If more than 1,000 lines are stored after it, the stream ends after 1,000, \
                 and the next request continues there. A client that falls behind by 1,024 lines \
                 of the node gets a last event `lagged`.\n\n\
                 Without `agent`, the lines of agents whose logs a policy denies to the caller are \
                 left out.",
            )
            .access(Access::OneOf(&[Logs]))
            .merged(Merge::LogStream)
            .query::<LogFollowQuery>()
            .parameter("Last-Event-ID", LAST_EVENT_ID)
            .stream::<LogLine>("Server-sent events with a log line as data")
            .status(404, "A named agent does not exist")
            .status(422, "A filter is invalid"),
    ]
}

fn traces() -> Vec<Operation> {
    vec![
        get("list_traffic", TRAFFIC)
            .doc(
                "Lists the numbers of messages between senders and receivers, for each node.\n\n\
                 A message is counted on the node on which it ended, while that node has its \
                 trace.",
            )
            .access(Access::OneOf(&[Read, Trace]))
            .merged_list(List::Nodes)
            .query::<TrafficQuery>()
            .page::<NodeTraffic>("A page of nodes, by name"),
        get("list_traces", TRACES)
            .doc(
                "Lists recent traces, newest first.\n\n\
                 Traces are kept in a buffer of limited size, which drops the oldest. A caller who \
                 may not read the node names a tenant or an agent, and gets only the messages from \
                 or to agents that they may trace.",
            )
            .access(Access::OneOf(&[Read, Trace]))
            .merged_list(List::Traces)
            .query::<TracesQuery>()
            .page::<TraceSummary>("A page of traces"),
        get("get_trace", TRACE)
            .doc(
                "Shows a trace, by the id of the trace, of a message or of a conversation, or by a \
                 unique prefix.",
            )
            .access(Access::OneOf(&[Read, Trace]))
            .merged(Merge::Trace)
            .parameter(
                "id",
                "32 hexadecimal digits, `msg_…` or `cnv_…`, or a unique prefix",
            )
            .query::<TraceQuery>()
            .json::<TraceTree>(200, "The trace")
            .status(422, "Several traces have this prefix"),
    ]
}

fn audit() -> Vec<Operation> {
    vec![
        get("list_alerts", ALERTS)
            .doc(
                "Lists the last security alerts of all nodes.\n\n\
                 The audit log has all alerts, as events of the type \
                 `administration.alert_raised`.",
            )
            .access(Access::OneOf(&[AuditRead]))
            .merged_list(List::Nodes)
            .query::<PageQuery>()
            .page::<NodeAlerts>("A page of nodes, by name"),
        get("list_audit", AUDIT_EVENTS)
            .doc(
                "Lists the events of this node's audit log, or of all nodes', oldest first.\n\n\
                 Reading the audit log is an audit event itself.",
            )
            .needs(AuditRead, Target::AuditLog)
            .merged(Merge::Audit)
            .local()
            .query::<AuditQuery>()
            .page::<AuditLine>("A page of events"),
        get("stream_audit", AUDIT_STREAM)
            .doc(
                "Streams new events of the audit logs of all nodes.\n\n\
                 The id of an event is `NODE:SEQUENCE`. With it as `Last-Event-ID`, the log of \
                 that node continues after the event.",
            )
            .needs(AuditRead, Target::AuditLog)
            .merged(Merge::LogStream)
            .query::<EventsQuery>()
            .stream::<AuditLine>("Server-sent events `audit`"),
        get("get_audit_head", AUDIT_HEAD)
            .doc("Shows the signed head of this node's audit log, with the key that verifies it.")
            .needs(AuditRead, Target::AuditLog)
            .local()
            .json::<AuditHead>(200, "The head"),
        get("get_node_audit_head", NODE_AUDIT_HEAD)
            .doc("Shows the signed head of a node's audit log.")
            .needs(AuditRead, Target::AuditLog)
            .at(Responder::Node)
            .json::<AuditHead>(200, "The head"),
        get("get_audit_proof", AUDIT_PROOF)
            .doc(
                "Shows an event of a node's audit log, with the proof that the current head \
                 includes it.",
            )
            .needs(AuditRead, Target::AuditLog)
            .at(Responder::Node)
            .parameter("sequence", "Position of the event in the log")
            .json::<AuditProof>(200, "The proof"),
    ]
}
