//! Paths of the API. Clients fill them, the server mounts them.

/// Prefix of all paths, except health and metrics.
pub const PREFIX: &str = "/api/v1";

/// `GET`: liveness.
pub const LIVE: &str = "/health/live";
/// `GET`: readiness; 503 with reasons while it is not.
pub const READY: &str = "/health/ready";
/// `GET`: OpenMetrics text.
pub const METRICS: &str = "/metrics";
/// `GET`: the OpenAPI 3.1 document.
pub const OPENAPI: &str = "/api/v1/openapi.json";
/// `GET`: the authenticated caller.
pub const WHOAMI: &str = "/api/v1/whoami";
/// `GET`: nodes.
pub const NODES: &str = "/api/v1/nodes";
/// `GET`: one node.
pub const NODE: &str = "/api/v1/nodes/{node}";
/// `POST`: a node reads its configuration again.
pub const NODE_RELOAD: &str = "/api/v1/nodes/{node}/reload";
/// `POST` drains a node, `DELETE` ends that.
pub const NODE_DRAIN: &str = "/api/v1/nodes/{node}/drain";
/// A node leaves its cluster.
pub const NODE_LEAVE: &str = "/api/v1/nodes/{node}/leave";
/// `GET`: the checks of all nodes.
pub const CHECKS: &str = "/api/v1/checks";
/// `GET`: the recent work of all nodes and their busiest agents.
pub const LOAD: &str = "/api/v1/load";
/// `GET`: the supervised tree.
pub const ACTORS: &str = "/api/v1/actors";
/// `POST`: restarts one actor.
pub const ACTOR_RESTART: &str = "/api/v1/actors/{actor}/restart";
/// `GET`: limits of programs with defaults and maxima.
pub const LIMITS: &str = "/api/v1/limits";
/// `GET`, `POST`: programs.
pub const PROGRAMS: &str = "/api/v1/programs";
/// `GET`: one program.
pub const PROGRAM: &str = "/api/v1/programs/{program}";
/// `GET`: agents of all tenants.
pub const AGENTS: &str = "/api/v1/agents";
/// `GET`, `PUT`, `DELETE`: one agent.
pub const AGENT: &str = "/api/v1/tenants/{tenant}/agents/{agent}";
/// `POST`: starts an agent.
pub const AGENT_START: &str = "/api/v1/tenants/{tenant}/agents/{agent}/start";
/// `POST`: stops an agent.
pub const AGENT_STOP: &str = "/api/v1/tenants/{tenant}/agents/{agent}/stop";
/// `POST`: restores an earlier version.
pub const AGENT_ROLLBACK: &str = "/api/v1/tenants/{tenant}/agents/{agent}/rollback";
/// `GET`: an agent's log.
pub const AGENT_LOGS: &str = "/api/v1/tenants/{tenant}/agents/{agent}/logs";
/// `GET`: an agent's log as server-sent events.
pub const AGENT_LOGS_STREAM: &str = "/api/v1/tenants/{tenant}/agents/{agent}/logs/stream";
/// `GET`: log lines of several agents.
pub const LOGS: &str = "/api/v1/logs";
/// `GET`: log lines of several agents as server-sent events.
pub const LOGS_STREAM: &str = "/api/v1/logs/stream";
/// `GET`: the keys that an agent stores.
pub const AGENT_KEYS: &str = "/api/v1/tenants/{tenant}/agents/{agent}/kv";
/// `GET`, `PUT`, `DELETE`: the value of one key. The key is the query parameter `key`: in a path, clients and proxies
/// would change keys such as `..` and `a//b`.
pub const AGENT_KEY: &str = "/api/v1/tenants/{tenant}/agents/{agent}/kv/value";
/// `GET`: an agent's schedules and timers. `DELETE`: cancels the timer in the query parameter `name`.
pub const AGENT_TIMERS: &str = "/api/v1/tenants/{tenant}/agents/{agent}/timers";
/// The subscriptions of an agent's program.
pub const AGENT_SUBSCRIPTIONS: &str = "/api/v1/tenants/{tenant}/agents/{agent}/subscriptions";
/// `POST`: publishes on a topic.
pub const TOPIC_MESSAGES: &str = "/api/v1/tenants/{tenant}/topics/{topic}/messages";
/// `GET`: publications on a topic as server-sent events.
pub const TOPIC_STREAM: &str = "/api/v1/tenants/{tenant}/topics/{topic}/stream";
/// `POST`: sends a message, and streams the parts of its reply as server-sent events.
pub const REPLY_STREAM: &str = "/api/v1/replies/stream";
/// `POST`: sends a message.
pub const MESSAGES: &str = "/api/v1/messages";
/// `GET`: accepted messages as server-sent events.
pub const MESSAGES_STREAM: &str = "/api/v1/messages/stream";
/// `GET`: the status of one message.
pub const MESSAGE: &str = "/api/v1/messages/{message}";
/// `GET`: recent traces.
pub const TRACES: &str = "/api/v1/traces";
/// `GET`: one trace by trace, message or conversation id.
pub const TRACE: &str = "/api/v1/traces/{id}";
/// `GET`: dead letters.
pub const DEAD_LETTERS: &str = "/api/v1/dead-letters";
/// `POST`: deletes dead letters that match.
pub const DEAD_LETTERS_PURGE: &str = "/api/v1/dead-letters/purge";
/// `POST`: delivers dead letters that match again.
pub const DEAD_LETTERS_REPLAY: &str = "/api/v1/dead-letters/replay";
/// `GET`: one dead letter.
pub const DEAD_LETTER: &str = "/api/v1/dead-letters/{message}";
/// `POST`: delivers a dead letter again.
pub const DEAD_LETTER_REPLAY: &str = "/api/v1/dead-letters/{message}/replay";
/// `GET`: the cluster, as the node sees it.
pub const CLUSTER: &str = "/api/v1/cluster";
/// `GET`: the members of the cluster.
pub const MEMBERS: &str = "/api/v1/cluster/members";
/// `GET`: changes of members as server-sent events.
pub const MEMBERS_STREAM: &str = "/api/v1/cluster/members/stream";
/// `GET`: one member. `DELETE`: removes it from the cluster.
pub const MEMBER: &str = "/api/v1/cluster/members/{member}";
/// `POST`: moves a pinned agent into a partition.
pub const AGENT_UNPIN: &str = "/api/v1/tenants/{tenant}/agents/{agent}/unpin";
/// `GET`: the partitions with their copies.
pub const PARTITIONS: &str = "/api/v1/cluster/partitions";
/// `POST`: lets partitions begin again that have lost their majority.
pub const RECOVERY: &str = "/api/v1/cluster/recovery";
/// `GET`: a new backup, not encrypted.
pub const BACKUP: &str = "/api/v1/cluster/backup";
/// `POST`: one step of a restore.
pub const RESTORE: &str = "/api/v1/cluster/restore";
/// `POST`: drains the node, which hands over its partitions. `DELETE`: ends the drain.
pub const CLUSTER_DRAIN: &str = "/api/v1/cluster/drain";
/// `POST`: the node leaves its cluster permanently, and stops.
pub const CLUSTER_LEAVE: &str = "/api/v1/cluster/leave";
/// `GET`: the cluster's certificate authority.
pub const AUTHORITY: &str = "/api/v1/cluster/authority";
/// `GET`: the root certificates that clients of this API must trust.
pub const TRUST: &str = "/api/v1/cluster/trust";
/// `POST`: starts a rotation of the authority.
pub const ROTATIONS: &str = "/api/v1/cluster/authority/rotations";
/// `POST`: revokes certificates.
pub const REVOCATIONS: &str = "/api/v1/cluster/authority/revocations";
/// `PUT`: settings of the authority's revocation lists.
pub const REVOCATION_LISTS: &str = "/api/v1/cluster/authority/revocation-lists";
/// `GET`: events of the node's audit log.
pub const AUDIT_EVENTS: &str = "/api/v1/audit/events";
/// `GET`: the signed head of the audit log.
pub const AUDIT_HEAD: &str = "/api/v1/audit/head";
/// `GET`: operators.
pub const OPERATORS: &str = "/api/v1/operators";
/// `GET`, `PUT`: one operator.
pub const OPERATOR: &str = "/api/v1/operators/{operator}";
/// `POST`: adds a key with which the operator signs deployments.
pub const DEPLOYER_KEYS: &str = "/api/v1/operators/{operator}/deployer-keys";
/// `DELETE`: removes a deployer key.
pub const DEPLOYER_KEY: &str = "/api/v1/operators/{operator}/deployer-keys/{key}";
/// `POST`: issues a client certificate for the operator.
pub const OPERATOR_CERTIFICATES: &str = "/api/v1/operators/{operator}/certificates";
/// `POST`: reinstates a revoked operator.
pub const OPERATOR_REINSTATE: &str = "/api/v1/operators/{operator}/reinstate";
/// `GET`, `POST`: API keys.
pub const API_KEYS: &str = "/api/v1/api-keys";
/// `POST`: issues a service token, valid for 15 minutes.
pub const SERVICE_TOKENS: &str = "/api/v1/service-tokens";
/// `GET`: tenants.
pub const TENANTS: &str = "/api/v1/tenants";
/// `GET`, `PUT`: one tenant.
pub const TENANT: &str = "/api/v1/tenants/{tenant}";
/// `POST`: blocks the tenant, whose agents then neither run, send nor receive. `DELETE`: unblocks it.
pub const TENANT_BLOCK: &str = "/api/v1/tenants/{tenant}/block";
/// `GET`: policy documents.
pub const POLICIES: &str = "/api/v1/policies";
/// `GET`, `PUT`, `DELETE`: one policy document.
pub const POLICY: &str = "/api/v1/policies/{policy}";
/// `POST`: evaluates a request against the policies.
pub const POLICIES_EVALUATE: &str = "/api/v1/policies/evaluate";
/// `GET`, `POST`: revocations of tokens, keys, operators, agents and deployments.
pub const ACCESS_REVOCATIONS: &str = "/api/v1/revocations";
/// `POST`: reinstates a revoked agent.
pub const AGENT_REINSTATE: &str = "/api/v1/tenants/{tenant}/agents/{agent}/reinstate";
/// `GET`: whether all programs are frozen. `POST`: freezes them. `DELETE`: unfreezes them.
pub const FREEZE: &str = "/api/v1/freeze";
/// `GET`: capability tokens of this node's agents.
pub const TOKENS: &str = "/api/v1/tokens";
/// `GET`, `POST`: join tokens.
pub const JOIN_TOKENS: &str = "/api/v1/join-tokens";
/// `DELETE`: revokes a join token.
pub const JOIN_TOKEN: &str = "/api/v1/join-tokens/{id}";
/// `GET`: secrets, without their values.
pub const SECRETS: &str = "/api/v1/secrets";
/// `GET`, `PUT`, `DELETE`: one secret.
pub const SECRET: &str = "/api/v1/tenants/{tenant}/secrets/{secret}";
/// `POST`: replaces the value or the data key of a secret.
pub const SECRET_ROTATE: &str = "/api/v1/tenants/{tenant}/secrets/{secret}/rotate";
/// `PUT`: grants a secret to an agent. `DELETE`: revokes the grant.
pub const SECRET_GRANT: &str = "/api/v1/tenants/{tenant}/secrets/{secret}/grants/{grantee}";
/// `GET`: language models.
pub const MODELS: &str = "/api/v1/models";
/// `GET`, `PUT`, `DELETE`: one model.
pub const MODEL: &str = "/api/v1/tenants/{tenant}/models/{model}";
/// `GET`: servers of tools.
pub const TOOLS: &str = "/api/v1/tools";
/// `GET`, `PUT`, `DELETE`: one server of tools.
pub const TOOL: &str = "/api/v1/tenants/{tenant}/tools/{tool}";
/// `POST`: approves the descriptions that the server has now.
pub const TOOL_APPROVE: &str = "/api/v1/tenants/{tenant}/tools/{tool}/approve";
/// `GET`: webhooks.
pub const HOOKS: &str = "/api/v1/hooks";
/// `PUT`, `DELETE`: one webhook.
pub const HOOK: &str = "/api/v1/tenants/{tenant}/hooks/{hook}";
/// `POST`: a delivery of a webhook, which its signature authenticates.
pub const HOOK_DELIVERY: &str = "/api/v1/hooks/{hook}";
/// `GET`, `POST`: enrolment tokens.
pub const ENROLLMENT_TOKENS: &str = "/api/v1/enrollment-tokens";
/// `DELETE`: revokes an enrolment token.
pub const ENROLLMENT_TOKEN: &str = "/api/v1/enrollment-tokens/{id}";
/// `GET`: sessions of remote agents.
pub const SESSIONS: &str = "/api/v1/sessions";
/// `GET`: one session. `DELETE`: terminates it.
pub const SESSION: &str = "/api/v1/sessions/{id}";
/// `POST`: terminates a session.
pub const SESSION_TERMINATE: &str = "/api/v1/sessions/{id}/terminate";
/// `GET`: a WebSocket for the messages of a session, which the session token authenticates.
pub const SESSION_SOCKET: &str = "/api/v1/sessions/{id}/ws";
/// `POST`: terminates all sessions.
pub const SESSIONS_TERMINATE_ALL: &str = "/api/v1/sessions/terminate-all";
/// `POST`: the same as [`SESSIONS_TERMINATE_ALL`].
pub const ADMIN_REVOKE_ALL_SESSIONS: &str = "/api/v1/admin/revoke-all-sessions";
/// `POST`: revokes an agent, by its id, address or name.
pub const AGENT_REVOKE: &str = "/api/v1/agents/{id}/revoke";
/// `POST`: the same as [`AGENT_REVOKE`].
pub const ADMIN_BLOCK_USER: &str = "/api/v1/admin/block-user/{user_id}";
/// `GET`: groups of agents and operators.
pub const GROUPS: &str = "/api/v1/groups";
/// `GET`: one group.
pub const GROUP: &str = "/api/v1/groups/{group}";
/// `PUT`: adds a remote agent to a group. `DELETE`: removes it.
pub const GROUP_AGENT: &str = "/api/v1/groups/{group}/agents/{tenant}/{agent}";
/// New events of the audit logs of all nodes.
pub const AUDIT_STREAM: &str = "/api/v1/audit/stream";
/// The signed head of a node's audit log.
pub const NODE_AUDIT_HEAD: &str = "/api/v1/nodes/{node}/audit/head";
/// An event of a node's audit log, with the proof of its inclusion.
pub const AUDIT_PROOF: &str = "/api/v1/nodes/{node}/audit/proofs/{sequence}";
/// The supervision tree of a node.
pub const NODE_ACTORS: &str = "/api/v1/nodes/{node}/actors";
/// Changes of agents.
pub const AGENTS_STREAM: &str = "/api/v1/agents/stream";
/// The figures of all nodes over time.
pub const HISTORY: &str = "/api/v1/history";
/// Numbers of messages between senders and receivers.
pub const TRAFFIC: &str = "/api/v1/traffic";
/// Recent security alerts.
pub const ALERTS: &str = "/api/v1/alerts";
/// Decisions for principals of the cluster.
pub const ACCESS_CHECK: &str = "/api/v1/access/check";
/// Links that sign in to the console.
pub const CONSOLE_LINKS: &str = "/api/v1/console/links";
/// The password of an operator.
pub const OPERATOR_PASSWORD: &str = "/api/v1/operators/{operator}/password";
/// The lock of that password after failed attempts.
pub const OPERATOR_PASSWORD_LOCK: &str = "/api/v1/operators/{operator}/password/lock";

/// Fills the `{…}` parts of a path in order. All but unreserved characters (RFC 3986, section 2.3) are percent-encoded.
#[must_use]
pub fn fill(path: &str, parts: &[&str]) -> String {
    let mut parts = parts.iter();
    let mut filled = String::with_capacity(path.len() + 32);
    let mut rest = path;
    while let Some((before, after)) = rest.split_once('{') {
        filled.push_str(before);
        encode(parts.next().copied().unwrap_or_default(), &mut filled);
        rest = after.split_once('}').map_or("", |(_, after)| after);
    }
    filled.push_str(rest);
    filled
}

fn encode(text: &str, out: &mut String) {
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
            out.push(char::from(byte));
        } else {
            out.push_str(&format!("%{byte:02X}"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn path_parameters_are_filled_in_order_and_encoded() {
        assert_eq!(
            fill(AGENT_STOP, &["acme", "one"]),
            "/api/v1/tenants/acme/agents/one/stop"
        );
        assert_eq!(fill(NODE, &["../x y"]), "/api/v1/nodes/..%2Fx%20y");
        assert_eq!(fill(NODES, &[]), NODES);
    }
}
