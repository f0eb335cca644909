//! Access control: tenants, operators, credentials, policies, revocations and the freeze.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::whole;

/// An operator: a person or machine that manages the node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Operator {
    /// Name of the operator.
    pub name: String,
    /// Roles: `ROLE` for every tenant and the cluster, `ROLE@TENANT` for one tenant.
    pub roles: Vec<String>,
    /// Groups, for use in policies.
    pub groups: Vec<String>,
    /// Claims that identify the operator in a JSON Web Token, `CLAIM=VALUE,…`; empty: `sub` is the operator's name.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub identities: Vec<String>,
    /// Ids of the keys that the operator signs deployments with.
    #[serde(default)]
    pub deployer_keys: Vec<String>,
    /// The operator's password for the console: `set`, or `locked` after failed attempts; absent without one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password: Option<String>,
    /// `active`, or `revoked`: all credentials and sessions of the operator are refused.
    pub state: String,
    /// Whether this is the owner, for whom the node was founded and who may do everything.
    pub owner: bool,
    /// When the operator was created.
    pub created_at: String,
    /// Who created the operator.
    pub created_by: String,
}

/// The roles, groups and identities of an operator. An absent field changes nothing.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct OperatorSpec {
    /// Roles: `administrator`, `project-manager`, `agent-designer`, `operator` or `viewer`, for one tenant as
    /// `ROLE@TENANT`. At most 64; absent: unchanged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(max_items = 64))]
    pub roles: Option<Vec<String>>,
    /// Groups, for use in policies. The operator also stays in their teams. At most 64; absent: unchanged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(max_items = 64))]
    pub groups: Option<Vec<String>>,
    /// Claims that identify the operator in a JSON Web Token: `CLAIM=VALUE`, several claims separated by commas. Use
    /// exact values of claims that never change. At most 16; absent: unchanged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(max_items = 16))]
    pub identities: Option<Vec<String>>,
}

/// A key with which an operator signs deployments.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct NewDeployerKey {
    /// The public key, Ed25519 and ML-DSA-65, as `caxton token keygen issuer` and `caxton agent deploy` write it.
    pub public_key: String,
}

/// A request for a client certificate of an operator.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct NewOperatorCertificate {
    /// Certificate request (PKCS #10) in PEM form. Only its public key is used: ML-DSA-87 or P-384.
    pub request: String,
    /// Lifetime in seconds, from an hour to 100 days; absent: 30 days, or until the caller's credential expires.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        deserialize_with = "whole::option"
    )]
    #[cfg_attr(test, schema(minimum = 3_600, maximum = 8_640_000))]
    pub ttl_s: Option<u64>,
    /// Make it independent of the caller's credential, which it otherwise cannot outlive. Needs `operator-admin`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lasting: bool,
}

/// A client certificate of an operator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct OperatorCertificate {
    /// The operator that the certificate authenticates, with all of their rights.
    pub operator: String,
    /// Serial number, for revocation.
    pub serial: String,
    /// `ML-DSA-87`, post-quantum, or `P-384`, classical.
    pub algorithm: String,
    /// When the certificate expires.
    pub expires_at: String,
    /// Certificate chain in PEM form, leaf first. Not a secret.
    pub certificate: String,
}

/// An API key, without its secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct ApiKey {
    /// Name of the key.
    pub name: String,
    /// Identifier of the key in the node's log and in the audit log.
    pub credential: String,
    /// The operator that the key authenticates.
    pub operator: String,
    /// Scopes, `ACTION PATTERN`; empty: all rights of the operator.
    pub scopes: Vec<String>,
    /// Networks from which the key is accepted, in CIDR form; empty: every network.
    pub networks: Vec<String>,
    /// `active`, `expired`, or `revoked`, also with one of `ends_with`.
    pub state: String,
    /// When the key was created.
    pub created_at: String,
    /// Who created the key.
    pub created_by: String,
    /// When the key expires; absent: never.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<String>,
    /// The secret key, only in the response that creates it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// Whether the key stands for a session of the console, which a password or the identity provider has opened.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_session: bool,
    /// The operators, keys and certificates whose revocation ends the key, such as `key:laptop`. The last one created it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ends_with: Vec<String>,
    /// Those that created it or its sources, and whose revocation only lists it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub outlasts: Vec<String>,
}

/// An API key to create.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct NewApiKey {
    /// Name of the key, unique in the cluster.
    pub name: String,
    /// The operator that the key authenticates; absent: the caller.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub operator: Option<String>,
    /// Scopes that restrict the key: `ACTION PATTERN`. The action is one that policies use, a group of them
    /// (`observe`, `manage`, `run`) or `*`; the pattern is `*`, `cluster`, `node`, `TENANT/*` or `TENANT/AGENT`.
    /// Empty: all rights of the operator. At most 32.
    #[serde(default)]
    #[cfg_attr(test, schema(max_items = 32))]
    pub scopes: Vec<String>,
    /// Networks from which the key is accepted: `192.0.2.0/24`, `2001:db8::/32`. Empty: those of the caller's
    /// credential. At most 32.
    #[serde(default)]
    #[cfg_attr(test, schema(max_items = 32))]
    pub networks: Vec<String>,
    /// Lifetime in seconds, from a minute to ten years; absent: 90 days, or until the caller's credential expires.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        deserialize_with = "whole::option"
    )]
    #[cfg_attr(test, schema(minimum = 60, maximum = 315_360_000))]
    pub ttl_s: Option<u64>,
    /// Make it independent of the caller's credential, which it otherwise cannot outlive. Needs `operator-admin`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lasting: bool,
}

/// A service token to create.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct NewServiceToken {
    /// Scopes as those of an API key, which the caller's credential must cover. Empty: those of that credential. At most 32.
    #[serde(default)]
    #[cfg_attr(test, schema(max_items = 32))]
    pub scopes: Vec<String>,
}

/// A service token, valid for 15 minutes.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct ServiceToken {
    /// The secret token, only in this response.
    pub token: String,
    /// When the token expires. A restart of the node invalidates it earlier.
    pub expires_at: String,
    /// When the token should be renewed.
    pub renew_at: String,
    /// Scopes, `ACTION PATTERN`; empty: all rights of the operator.
    pub scopes: Vec<String>,
}

/// A tenant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Tenant {
    /// Name of the tenant.
    pub name: String,
    /// `active`, `blocked` or `deleting`.
    pub state: String,
    /// What its deletion waits for, in words.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waiting_for: Option<String>,
    /// Quotas, for what is limited: `agents`, `memory_bytes`, `in_flight_bytes`, `storage_bytes`, `messages_per_s`,
    /// `cpu_ms_per_s`, `secret_bytes`.
    pub quota: BTreeMap<String, u64>,
    /// What each quota counts now. `agents`, `memory_bytes` (the sum of their memory limits) and `secret_bytes` are those of the
    /// whole cluster, and the others those of this node.
    pub usage: BTreeMap<String, u64>,
    /// The roles that groups have in it, each as `GROUP ROLE`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub roles: Vec<String>,
    /// The classes of its agents, also of names without an agent. Not in lists.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub classes: BTreeMap<String, String>,
    /// Its teams, with their operators. Not in lists.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub teams: BTreeMap<String, Vec<String>>,
    /// When the tenant was created.
    pub created_at: String,
    /// Who created the tenant.
    pub created_by: String,
}

/// The desired quotas of a tenant.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct TenantSpec {
    /// All quotas by name, as `Tenant` lists them; without a quota only the limits of the node apply. Absent: unchanged.
    #[serde(
        default,
        deserialize_with = "whole::optional_map",
        skip_serializing_if = "Option::is_none"
    )]
    #[cfg_attr(test, schema(nullable = false))]
    pub quota: Option<BTreeMap<String, u64>>,
    /// Quotas to set, while the others stay. Without `quota`, the tenant's owner stays too.
    #[serde(
        default,
        deserialize_with = "whole::map",
        skip_serializing_if = "BTreeMap::is_empty"
    )]
    pub change: BTreeMap<String, u64>,
}

/// The members of a team.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct TeamSpec {
    /// Names of operators. Without any the team is deleted, with its roles.
    pub operators: Vec<String>,
}

/// A policy document in force.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Policy {
    /// Name of the document.
    pub name: String,
    /// Version; each change increases it.
    pub version: u64,
    /// The operator who applied this version.
    pub author: String,
    /// When this version was applied.
    pub applied_at: String,
    /// SHA-256 of the signed content: name, version, author and text.
    pub digest: String,
    /// Names of the rules.
    pub rules: Vec<String>,
    /// The policies, in Cedar; absent in lists.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub text: Option<String>,
}

/// A policy document to apply.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct PolicySpec {
    /// The policies, in Cedar, each with `@id("its-name")`.
    pub text: String,
    /// Apply only if this is the current version; 0: the document does not exist yet. It is not compared if the text is the
    /// one in force.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        deserialize_with = "whole::option"
    )]
    pub if_version: Option<u64>,
    /// Only check the document, do not apply it.
    #[serde(default)]
    pub dry_run: bool,
    /// Apply the document even if it locks out operators. Without `force` such a document is refused, and the
    /// response names the operators.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub force: bool,
}

/// The result of applying a policy document, or of a dry run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct PolicyApplied {
    /// `created`, `updated` or `unchanged`.
    pub outcome: String,
    /// Whether this was a dry run, which changes nothing.
    pub dry_run: bool,
    /// The document after the change.
    pub policy: Policy,
    /// Likely mistakes in the policies.
    pub warnings: Vec<String>,
    /// Operators that the document locks out, and their lost rights; only with `force`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub locked_out: Vec<String>,
}

/// A request to evaluate against the policies in force. It is neither carried out nor stored.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct EvaluatePolicies {
    /// The request, as `docs/operating/policy.md` describes it: `principal`, `action`, `resource`, `context`.
    #[cfg_attr(test, schema(value_type = Object))]
    pub request: serde_json::Value,
    /// A draft to evaluate as if it were in force, in place of the document with the same name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub with: Option<PolicyDraft>,
}

/// A policy document that is not in force.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct PolicyDraft {
    /// Name of the document.
    pub name: String,
    /// The policies, in Cedar.
    pub text: String,
}

/// A policy decision and its explanation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Evaluated {
    /// Whether the request is permitted.
    pub permitted: bool,
    /// The rules that decided, or that no rule applies.
    pub ruling: String,
    /// The approval rules for which the permitted request waits. A rule that needs a fact which the request lacks is listed too.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub held_by: Vec<String>,
    /// Epoch of the evaluated policies.
    pub epoch: u64,
    /// The policies that can apply to such a request.
    pub considered: Vec<ConsideredRule>,
    /// Number of policies that cannot apply to such a request.
    pub passed_over: u64,
}

impl Evaluated {
    /// `permitted`, `held` for an approval, or `denied`.
    #[must_use]
    pub const fn verdict(&self) -> &'static str {
        match (self.permitted, self.held_by.is_empty()) {
            (true, true) => "permitted",
            (true, false) => "held",
            (false, _) => "denied",
        }
    }
}

/// The result of one policy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct ConsideredRule {
    /// Name of the rule.
    pub rule: String,
    /// `permit` or `forbid`.
    pub effect: String,
    /// `applies`, `does not apply`, or the error of the evaluation.
    pub said: String,
    /// Whether the rule determined the decision.
    pub decided: bool,
}

/// A revocation: give one of `token`, `key`, `operator`, `agent` and `deployment`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct NewAccessRevocation {
    /// A capability token, by the id of any of its blocks; tokens derived from that block are revoked as well.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
    /// An API key, by name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// An operator, with all of their credentials and sessions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub operator: Option<String>,
    /// An agent, `TENANT/AGENT`; it can no longer send or receive.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub agent: Option<String>,
    /// A version of an agent, `TENANT/AGENT@NUMBER`; it can no longer run, and no rollback to it is possible.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deployment: Option<String>,
    /// Reason, one line of at most 200 characters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(max_length = 200))]
    pub reason: Option<String>,
}

/// A revocation in force.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct AccessRevocation {
    /// `token`, `key`, `operator`, `agent` or `deployment`.
    pub kind: String,
    /// Id or name of what was revoked.
    pub id: String,
    /// When it was revoked.
    pub revoked_at: String,
    /// Who revoked it.
    pub revoked_by: String,
    /// Reason for the revocation.
    pub reason: String,
    /// Members that have confirmed the revocation, this node included; empty in lists.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub effective_on: Vec<String>,
    /// Members that are down or have not confirmed in time; they receive the revocation from other members. Empty in
    /// lists.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub awaited: Vec<String>,
    /// What that means for the things that it has created. Only in the response to the revocation.
    #[serde(default, skip_serializing_if = "Consequences::is_empty")]
    pub consequences: Consequences,
}

/// What the revocation or deletion of an operator, key or certificate means for the things that it has created.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Consequences {
    /// The credentials that end with it, such as `API key spare`.
    pub ended: Vec<String>,
    /// The lasting credentials, agents, nodes and grants that stay, and need a review.
    pub remaining: Vec<String>,
}

impl Consequences {
    /// Whether it has created nothing.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.ended.is_empty() && self.remaining.is_empty()
    }

    /// The end of the effect of a dry run.
    #[must_use]
    pub fn clauses(&self) -> String {
        let lists = [
            ("these stay in force:", &self.remaining),
            ("this also ends", &self.ended),
        ];
        let lists = lists.into_iter().filter(|(_, list)| !list.is_empty());
        lists
            .map(|(start, list)| format!("; {start} {}", list.join(", ")))
            .collect()
    }
}

impl AccessRevocation {
    /// The word for what is revoked. An entity has the kind `agent`.
    #[must_use]
    pub fn noun(&self) -> &str {
        if self.kind == "agent" && self.id.matches('/').count() > 1 {
            "entity"
        } else {
            &self.kind
        }
    }
}

/// Whether the programs of all tenants are frozen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Freeze {
    /// Whether the programs are frozen.
    pub frozen: bool,
    /// When they were frozen.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<String>,
    /// Who froze them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub by: Option<String>,
    /// Reason for the freeze.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Members that have confirmed the change, this node included; only in the response to a change.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub effective_on: Vec<String>,
    /// Members that are down or have not confirmed the change in time; they receive it from other members.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub awaited: Vec<String>,
}

/// A freeze of the programs of all tenants.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct NewFreeze {
    /// Reason, one line of at most 200 characters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(max_length = 200))]
    pub reason: Option<String>,
}

/// A capability token that this node issued to an agent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct CapabilityToken {
    /// Ids of the blocks, first to last; each can be revoked.
    pub ids: Vec<String>,
    /// Subject of each block: the first is the principal on whose behalf the last one acts.
    pub subjects: Vec<String>,
    /// Rights, `ACTION PATTERN`.
    pub rights: Vec<String>,
    /// The agent that holds the token.
    pub agent: String,
    /// Version of the agent.
    pub version: u64,
    /// `active` or `revoked`.
    pub state: String,
    /// When the token expires; absent: with the version of the agent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<String>,
}
