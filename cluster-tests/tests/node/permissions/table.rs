//! The operations of the API and who may call them, written from `docs/operating/policy.md` and the promises of the built-in
//! policies. The table does not use the policy engine, which is under test.
//!
//! Roles are letters: `a`dministrator, `p`roject-manager, agent-`d`esigner, `o`perator, `v`iewer.

use caxton_api::paths;

/// Well-formed ids that do not exist.
pub(super) const NO_MESSAGE: &str = "msg_00000000000000000000000001";
const NO_TRACE: &str = "00000000000000000000000000000001";
const NO_TOKEN: &str = "tok_00000000000000000000000001";
/// An invalid program: who may upload is told so.
pub(super) const NO_PROGRAM: &str = "\0asm";

/// Who may call an operation.
#[derive(Clone, Copy, Debug)]
pub(super) enum Allowed {
    /// Everybody, without authentication.
    Anyone,
    /// Every authenticated caller.
    Authenticated,
    /// Every caller whose credential is not restricted by scopes.
    Own,
    /// These roles, held everywhere or in the tenant that the operation concerns.
    Roles(&'static str),
}

/// What an operation concerns.
#[derive(Clone, Copy, Debug)]
pub(super) enum Target {
    /// The node or the cluster.
    Whole,
    /// An agent of a tenant.
    Agent,
    /// A tenant.
    Tenant,
    /// A resource outside tenants: one that exists and one that does not. `@` marks a name that the node assigned.
    Thing(&'static str, &'static str),
}

/// The scope that permits an operation to a restricted key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Scope {
    None,
    Observe,
    Send,
}

/// One row of the table.
#[derive(Clone, Copy, Debug)]
pub(super) struct Row {
    pub(super) method: &'static str,
    pub(super) path: &'static str,
    /// The parameters of the path, if they are not the names of the resource.
    pub(super) parts: &'static [&'static str],
    pub(super) query: &'static str,
    pub(super) body: &'static str,
    pub(super) target: Target,
    pub(super) allowed: Allowed,
    pub(super) scope: Scope,
    /// Roles that permit the operation on the existing resource, which belongs to the tenant of these callers.
    pub(super) in_tenant: &'static str,
    /// The operation would damage the node: callers who may use it only try it on resources that do not exist.
    pub(super) breaks: bool,
    /// The operation that undoes this one.
    pub(super) undo: Option<(&'static str, &'static str)>,
}

pub(super) const fn row(
    method: &'static str,
    path: &'static str,
    target: Target,
    allowed: Allowed,
) -> Row {
    Row {
        method,
        path,
        parts: &[],
        query: "",
        body: "",
        target,
        allowed,
        scope: Scope::None,
        in_tenant: "",
        breaks: false,
        undo: None,
    }
}

impl Row {
    pub(super) fn makes_keys(&self) -> bool {
        let makes = [paths::API_KEYS, paths::OPERATOR_CERTIFICATES];
        (self.method == "POST" && makes.contains(&self.path))
            || (self.method, self.path) == ("PUT", paths::OPERATOR_PASSWORD)
    }

    pub(super) const fn parts(self, parts: &'static [&'static str]) -> Self {
        Self { parts, ..self }
    }

    pub(super) const fn query(self, query: &'static str) -> Self {
        Self { query, ..self }
    }

    pub(super) const fn body(self, body: &'static str) -> Self {
        Self { body, ..self }
    }

    /// Permitted by the scope `observe acme/*`.
    pub(super) const fn observed(self) -> Self {
        let scope = Scope::Observe;
        Self { scope, ..self }
    }

    /// Permitted by the scope `send acme/one`.
    const fn sent(self) -> Self {
        let scope = Scope::Send;
        Self { scope, ..self }
    }

    /// Permitted by these roles on the existing resource.
    const fn or_in_tenant(self, in_tenant: &'static str) -> Self {
        Self { in_tenant, ..self }
    }

    const fn breaks(self) -> Self {
        Self {
            breaks: true,
            ..self
        }
    }

    const fn undone(self, method: &'static str, path: &'static str) -> Self {
        Self {
            undo: Some((method, path)),
            ..self
        }
    }
}

/// All rows in the order in which they are tested: those with lasting effects come last.
pub(super) fn table() -> Vec<Row> {
    let mut all = node();
    for more in [
        agents(),
        messages(),
        super::runs::rows(),
        super::external::rows(),
        super::remote::rows(),
        super::console::rows(),
        access(),
        revocations(),
        cluster(),
    ] {
        all.extend(more);
    }
    all.extend(lasting_changes());
    all
}

fn node() -> Vec<Row> {
    use Target::{Tenant, Thing, Whole};
    let looks = Allowed::Roles("aov");
    vec![
        row("GET", paths::LIVE, Whole, Allowed::Anyone),
        row("GET", paths::READY, Whole, Allowed::Anyone),
        row("GET", paths::OPENAPI, Whole, Allowed::Authenticated),
        row("GET", paths::WHOAMI, Whole, Allowed::Authenticated),
        row("GET", paths::TRUST, Whole, Allowed::Authenticated),
        row("GET", paths::METRICS, Whole, looks),
        row("GET", paths::NODES, Whole, looks),
        row("GET", paths::NODE, Thing("@node", "none"), looks),
        row("GET", paths::LIMITS, Whole, looks),
        row("GET", paths::CHECKS, Whole, looks),
        row("GET", paths::LOAD, Whole, looks),
        row("GET", paths::PROBLEMS, Whole, looks),
        row("GET", paths::PROBLEMS, Tenant, Allowed::Roles("apov"))
            .query("?tenant={tenant}")
            .observed(),
        row(
            "POST",
            paths::NODE_RELOAD,
            Thing("@node", "none"),
            Allowed::Roles("a"),
        ),
        row(
            "POST",
            paths::ACTOR_RESTART,
            Thing("node/gateway", "node/none"),
            Allowed::Roles("ao"),
        )
        .breaks(),
        row("GET", paths::PROGRAMS, Whole, looks),
        row("GET", paths::PROGRAM, Tenant, Allowed::Roles("apd")).query("?tenant={tenant}"),
        row("POST", paths::PROGRAMS, Tenant, Allowed::Roles("apd"))
            .query("?tenant={tenant}")
            .body(NO_PROGRAM),
        row("GET", paths::AGENTS, Whole, looks),
        row("GET", paths::AGENTS, Tenant, Allowed::Roles("apov"))
            .query("?tenant={tenant}")
            .observed(),
    ]
}

fn agents() -> Vec<Row> {
    use Target::{Agent, Tenant, Whole};
    let looks = Allowed::Roles("apdov");
    let runs = Allowed::Roles("apdo");
    vec![
        row("GET", paths::AGENT, Agent, looks).observed(),
        row("GET", paths::AGENT_ENTITIES, Agent, looks).observed(),
        row("GET", paths::AGENT_ENTITY, Agent, looks)
            .query("?entity=ada")
            .observed(),
        row("DELETE", paths::AGENT_ENTITIES, Agent, Allowed::Roles("ap")).query("?prefix=a"),
        row("DELETE", paths::AGENT_ENTITY, Agent, Allowed::Roles("ap")).query("?entity=ada"),
        row("PUT", paths::AGENT, Agent, Allowed::Roles("apd"))
            .body(r#"{"program":"demo:echo","dry_run":true}"#),
        row("DELETE", paths::AGENT, Agent, Allowed::Roles("ap")).breaks(),
        row("POST", paths::AGENT_ROLLBACK, Agent, Allowed::Roles("apd")).body(r#"{"version":1}"#),
        row("POST", paths::AGENT_UNPIN, Agent, Allowed::Roles("apd")).breaks(),
        row("GET", paths::AGENT_LOGS, Agent, looks).observed(),
        row("GET", paths::AGENT_LOGS_STREAM, Agent, looks).observed(),
        row("GET", paths::LOGS, Agent, looks)
            .query("?agent={tenant}/{agent}")
            .observed(),
        row("GET", paths::LOGS, Tenant, looks)
            .query("?tenant={tenant}")
            .observed(),
        row("GET", paths::LOGS, Whole, Allowed::Roles("aov")),
        row("GET", paths::LOGS_STREAM, Agent, looks)
            .query("?agent={tenant}/{agent}")
            .observed(),
        row("GET", paths::LOGS_STREAM, Tenant, looks)
            .query("?tenant={tenant}")
            .observed(),
        row("GET", paths::LOGS_STREAM, Whole, Allowed::Roles("aov")),
        row("GET", paths::AGENT_KEYS, Agent, Allowed::Roles("a")),
        row("PUT", paths::AGENT_KEY, Agent, Allowed::Roles("a"))
            .query("?key=a%2Fb")
            .body(r#"{"content":"x"}"#),
        row("GET", paths::AGENT_KEY, Agent, Allowed::Roles("a")).query("?key=a%2Fb"),
        row("DELETE", paths::AGENT_KEY, Agent, Allowed::Roles("a")).query("?key=a%2Fb"),
        row("GET", paths::AGENT_TIMERS, Agent, Allowed::Roles("a")),
        row("DELETE", paths::AGENT_TIMERS, Agent, Allowed::Roles("a")).query("?name=tea"),
        row(
            "DELETE",
            paths::AGENT_SUBSCRIPTIONS,
            Agent,
            Allowed::Roles("a"),
        )
        .query("?topic=news"),
        row("POST", paths::AGENT_REINSTATE, Agent, Allowed::Roles("apo")),
        row("POST", paths::AGENT_STOP, Agent, runs).undone("POST", paths::AGENT_START),
        row("POST", paths::AGENT_START, Agent, runs),
    ]
}

fn messages() -> Vec<Row> {
    use Target::{Agent, Tenant, Thing, Whole};
    let looks = Allowed::Roles("aov");
    let follows = Allowed::Roles("apdov");
    let letters = Allowed::Roles("ao");
    let replays = Allowed::Roles("apdo");
    let message = Thing("@message", NO_MESSAGE);
    vec![
        row("POST", paths::MESSAGES, Agent, Allowed::Roles("apd"))
            .body(r#"{"to":"{tenant}/{agent}","content":"x"}"#)
            .sent(),
        row("POST", paths::MESSAGE_BATCHES, Agent, Allowed::Roles("apd"))
            .body(r#"{"messages":[{"to":"{tenant}/{agent}","content":"x"}]}"#)
            .sent(),
        row("POST", paths::REPLY_STREAM, Agent, Allowed::Roles("apd"))
            .body(r#"{"to":"{tenant}/{agent}","content":"x","wait_ms":1}"#)
            .sent(),
        row("GET", paths::CARDS, Whole, Allowed::Authenticated),
        row("GET", paths::CARD, Agent, Allowed::Roles("apd")).sent(),
        row("GET", paths::OPENAI_MODELS, Whole, Allowed::Authenticated),
        row("POST", paths::OPENAI_CHAT, Agent, Allowed::Roles("apd"))
            .body(r#"{"model":"{tenant}/{agent}","messages":[{"role":"user","content":"x"}]}"#)
            .sent(),
        row("POST", paths::MCP, Whole, Allowed::Authenticated)
            .body(r#"{"jsonrpc":"2.0","id":1,"method":"tools/list"}"#),
        row("GET", paths::A2A_ONLY_CARD, Whole, Allowed::Authenticated),
        row("GET", paths::A2A_CARD, Agent, Allowed::Roles("apd")).sent(),
        row("POST", paths::A2A, Agent, Allowed::Roles("apd"))
            .body(r#"{"jsonrpc":"2.0","id":1,"method":"GetTask","params":{"id":"x"}}"#)
            .sent(),
        row("POST", paths::TOPIC_MESSAGES, Tenant, Allowed::Roles("apd"))
            .body(r#"{"content":"x"}"#),
        row("GET", paths::TOPIC_STREAM, Tenant, Allowed::Roles("a")),
        row("GET", paths::MESSAGES_STREAM, Whole, looks),
        row("GET", paths::MESSAGES_STREAM, Agent, follows)
            .query("?agents={tenant}/{agent}")
            .observed(),
        row("GET", paths::MESSAGE, message, looks),
        row("GET", paths::TRACES, Whole, looks),
        row("GET", paths::TRACES, Tenant, Allowed::Roles("apov"))
            .query("?tenant={tenant}")
            .observed(),
        row("GET", paths::TRACES, Agent, follows)
            .query("?agent={tenant}/{agent}")
            .observed(),
        row("GET", paths::TRACE, Thing("@trace", NO_TRACE), looks)
            .or_in_tenant("apdov")
            .observed(),
        row("GET", paths::DEAD_LETTERS, Whole, letters),
        row("GET", paths::DEAD_LETTERS, Tenant, replays).query("?tenant={tenant}"),
        row("GET", paths::DEAD_LETTERS, Agent, replays).query("?tenant={tenant}&agent={agent}"),
        row("POST", paths::DEAD_LETTERS_PURGE, Whole, letters).body("{}"),
        row("POST", paths::DEAD_LETTERS_PURGE, Tenant, letters).body(r#"{"tenant":"{tenant}"}"#),
        row("POST", paths::DEAD_LETTERS_REPLAY, Whole, letters).body("{}"),
        row("POST", paths::DEAD_LETTERS_REPLAY, Tenant, replays).body(r#"{"tenant":"{tenant}"}"#),
        row("GET", paths::DEAD_LETTER, message, letters),
        row("POST", paths::DEAD_LETTER_REPLAY, message, letters),
    ]
}

fn access() -> Vec<Row> {
    use Target::{Tenant, Thing, Whole};
    let (looks, all) = (Allowed::Roles("aov"), Allowed::Roles("a"));
    let operator = Thing("witness", "nobody-there");
    let policy = Thing("witness", "none-such");
    vec![
        row("GET", paths::OPERATORS, Whole, looks),
        row("GET", paths::OPERATOR, operator, all),
        row("DELETE", paths::OPERATOR, operator, all).query("?dry_run=true"),
        row("POST", paths::OPERATOR_REINSTATE, operator, all),
        row("POST", paths::DEPLOYER_KEYS, operator, all)
            .body(r#"{"public_key":"{public_key}"}"#),
        row("DELETE", paths::DEPLOYER_KEY, operator, all),
        row("POST", paths::OPERATOR_CERTIFICATES, operator, all).body(r#"{"request":"none"}"#),
        row("POST", paths::SERVICE_TOKENS, Whole, Allowed::Authenticated),
        // Everybody may request these lists; `lists_contain_only_what_the_caller_may_read` checks their content.
        row("GET", paths::API_KEYS, Whole, Allowed::Authenticated),
        row("GET", paths::TENANTS, Whole, Allowed::Authenticated),
        row("GET", paths::TOKENS, Whole, Allowed::Authenticated),
        row("GET", paths::ENTITY_SUBSCRIPTIONS, Tenant, Allowed::Roles("apov")).observed(),
        row("GET", paths::TENANT, Tenant, Allowed::Roles("apov")).observed(),
        row("GET", paths::POLICIES, Whole, looks),
        row("GET", paths::POLICY, policy, all),
        row("PUT", paths::POLICY, policy, all).body(
            r#"{"text":"@id(\"none\") forbid (principal is Agent, action == Action::\"connect\", resource);","dry_run":true}"#,
        ),
        row("POST", paths::POLICIES_EVALUATE, Whole, looks)
            .body(r#"{"request":{"principal":"operator:admin","action":"read","resource":"cluster"}}"#),
        row("GET", paths::FREEZE, Whole, looks),
        row("GET", paths::ACCESS_REVOCATIONS, Whole, looks),
        row("GET", paths::AUDIT_EVENTS, Whole, all).query("?tail=1"),
        row("GET", paths::AUDIT_HEAD, Whole, all),
    ]
}

fn revocations() -> Vec<Row> {
    use Target::{Agent, Tenant, Thing, Whole};
    let (all, stops) = (Allowed::Roles("a"), Allowed::Roles("apo"));
    let revoke =
        |target, allowed, body| row("POST", paths::ACCESS_REVOCATIONS, target, allowed).body(body);
    vec![
        revoke(Thing(NO_TOKEN, NO_TOKEN), all, r#"{"token":"{thing}"}"#),
        revoke(
            Thing("witness-key", "none-such"),
            all,
            r#"{"key":"{thing}"}"#,
        ),
        revoke(
            Thing("witness", "nobody-there"),
            all,
            r#"{"operator":"{thing}"}"#,
        ),
        revoke(Agent, stops, r#"{"agent":"{tenant}/{agent}"}"#)
            .undone("POST", paths::AGENT_REINSTATE),
        // There is no version with this number.
        revoke(Agent, stops, r#"{"deployment":"{tenant}/{agent}@999"}"#),
        row("DELETE", paths::TENANT, Thing("default", "none"), all).query("?dry_run=true"),
        row("PUT", paths::TENANT_TEAM, Whole, all)
            .parts(&["none", "web"])
            .body(r#"{"operators":[]}"#),
        row("PUT", paths::TENANT_ROLE, Whole, all).parts(&["none", "viewer", "staff"]),
        row("DELETE", paths::TENANT_ROLE, Whole, all).parts(&["none", "viewer", "staff"]),
        row("POST", paths::TENANT_BLOCK, Tenant, stops).undone("DELETE", paths::TENANT_BLOCK),
        row("DELETE", paths::TENANT_BLOCK, Tenant, stops),
        row("POST", paths::FREEZE, Whole, Allowed::Roles("ao")).undone("DELETE", paths::FREEZE),
        row("DELETE", paths::FREEZE, Whole, Allowed::Roles("ao")),
    ]
}

/// A development node is a cluster of its own, with its own CA.
fn cluster() -> Vec<Row> {
    use Target::{Thing, Whole};
    let (looks, all, operates) = (
        Allowed::Roles("aov"),
        Allowed::Roles("a"),
        Allowed::Roles("ao"),
    );
    let member = Thing("@node", "none");
    vec![
        row("GET", paths::CLUSTER, Whole, looks),
        row("GET", paths::MEMBERS, Whole, looks),
        row("GET", paths::MEMBERS_STREAM, Whole, looks),
        row("GET", paths::MEMBER, member, looks),
        row("DELETE", paths::MEMBER, member, all).breaks(),
        row("GET", paths::PARTITIONS, Whole, looks),
        row("POST", paths::RECOVERY, Whole, all),
        row("GET", paths::BACKUP, Whole, all),
        row("POST", paths::RESTORE, Whole, all),
        row("POST", paths::NODE_LEAVE, member, all).breaks(),
        row("POST", paths::NODE_DRAIN, member, operates).breaks(),
        row("DELETE", paths::NODE_DRAIN, member, operates),
        row("GET", paths::AUTHORITY, Whole, looks),
        row("POST", paths::ROTATIONS, Whole, operates)
            .body(r#"{"kind":"intermediate"}"#)
            .breaks(),
        row("PUT", paths::REVOCATION_LISTS, Whole, operates).body(r#"{"lifetime_s":604800}"#),
        row("POST", paths::REVOCATIONS, Thing("@node", "none"), all)
            .body(r#"{"node":"{thing}","reason":"unspecified"}"#)
            .breaks(),
        row("GET", paths::JOIN_TOKENS, Whole, all),
        row("POST", paths::JOIN_TOKENS, Whole, all).body("{}"),
        row("DELETE", paths::JOIN_TOKEN, Thing("first", "none"), all),
    ]
}

/// Operations that create or delete resources.
fn lasting_changes() -> Vec<Row> {
    use Target::{Tenant, Thing, Whole};
    let all = Allowed::Roles("a");
    vec![
        row("PUT", paths::OPERATOR, Thing("witness", "newcomer"), all).body(r#"{"roles":[]}"#),
        row("POST", paths::API_KEYS, Whole, Allowed::Own).body(r#"{"name":"own-key"}"#),
        row("POST", paths::API_KEYS, Whole, all)
            .body(r#"{"name":"key-of-witness","operator":"witness"}"#),
        row("DELETE", paths::POLICY, Thing("witness", "none-such"), all),
        row("PUT", paths::TENANT, Tenant, Allowed::Roles("ap")).body(r#"{"quota":{}}"#),
        row("PUT", paths::AGENT_CLASS, Tenant, Allowed::Roles("ap"))
            .parts(&["{tenant}", "one"])
            .body(r#"{"classification":"internal"}"#),
    ]
}
