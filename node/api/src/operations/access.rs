//! Operations on operators, credentials, tenants, policies, revocations and the freeze.

#![expect(missing_docs, reason = "the rows describe the paths")]

use caxton_audit::EventType::{
    AdminDeleted, AgentRestored, AgentRevoked, CertificateIssued, Frozen, GroupUpdated, KeyCreated,
    KeyRevoked, OperatorRestored, OperatorRevoked, OperatorUpdated, PasswordChanged, PolicyRemoved,
    PolicyUpdated, ResourceCreated, SessionOpened, SessionRenewed, TenantBlocked, TenantUnblocked,
    TenantUpdated, TokenRevoked, Unfrozen,
};
use caxton_capabilities::PolicyAction::{
    ClusterAdmin, Freeze, OperatorAdmin, PolicyWrite, Read, Revoke, TenantAdmin, TokenCreate,
};

use super::{
    Access, LimitClass, List, Operation, Responder, Target,
    row::{OUT_OF_BOUNDS, READ_ONLY, delete, get, post, put, section},
};
use crate::{
    queries::{PageQuery, ReinstateQuery, RemoveQuery},
    types::{
        AccessAnswers, AccessQuestions, AccessRevocation, ApiKey, CapabilityToken, Consequences,
        ConsoleLink, EvaluatePolicies, Evaluated, Freeze as FreezeState, Incident,
        NewAccessRevocation, NewApiKey, NewConsoleLink, NewDeployerKey, NewFreeze,
        NewOperatorCertificate, NewPassword, NewServiceToken, Operator, OperatorCertificate,
        OperatorSpec, Policy, PolicyApplied, PolicySpec, Reinstated, SecondFactor, ServiceToken,
        TeamSpec, Tenant, TenantSpec,
    },
};

pub const CONSOLE_LINKS: &str = "/api/v1/console/links";
pub const OPERATORS: &str = "/api/v1/operators";
pub const OPERATOR: &str = "/api/v1/operators/{operator}";
pub const DEPLOYER_KEYS: &str = "/api/v1/operators/{operator}/deployer-keys";
pub const DEPLOYER_KEY: &str = "/api/v1/operators/{operator}/deployer-keys/{key}";
pub const OPERATOR_REINSTATE: &str = "/api/v1/operators/{operator}/reinstate";
pub const OPERATOR_CERTIFICATES: &str = "/api/v1/operators/{operator}/certificates";
pub const SERVICE_TOKENS: &str = "/api/v1/service-tokens";
pub const OPERATOR_PASSWORD: &str = "/api/v1/operators/{operator}/password";
pub const OPERATOR_PASSWORD_LOCK: &str = "/api/v1/operators/{operator}/password/lock";
pub const ACCESS_CHECK: &str = "/api/v1/access/check";
pub const API_KEYS: &str = "/api/v1/api-keys";
pub const TENANTS: &str = "/api/v1/tenants";
pub const TENANT: &str = "/api/v1/tenants/{tenant}";
pub const TENANT_BLOCK: &str = "/api/v1/tenants/{tenant}/block";
pub const TENANT_TEAM: &str = "/api/v1/tenants/{tenant}/teams/{team}";
pub const TENANT_ROLE: &str = "/api/v1/tenants/{tenant}/roles/{role}/groups/{group}";
pub const POLICIES: &str = "/api/v1/policies";
pub const POLICIES_EVALUATE: &str = "/api/v1/policies/evaluate";
pub const POLICY: &str = "/api/v1/policies/{policy}";
pub const ACCESS_REVOCATIONS: &str = "/api/v1/revocations";
pub const AGENT_REINSTATE: &str = "/api/v1/tenants/{tenant}/agents/{agent}/reinstate";
pub const AGENT_REVOKE: &str = "/api/v1/agents/{id}/revoke";
pub const ADMIN_BLOCK_USER: &str = "/api/v1/admin/block-user/{user_id}";
pub const FREEZE: &str = "/api/v1/freeze";
pub const TOKENS: &str = "/api/v1/tokens";

pub(super) fn sections() -> Vec<Vec<Operation>> {
    vec![section("access", access())]
}

fn access() -> Vec<Operation> {
    vec![
        post("create_console_link", CONSOLE_LINKS)
            .doc("Creates a link that signs in to this node's console, once and within 60 seconds.\n\n\
                 The session has the rights of the caller's credential, and ends with it.")
            .access(Access::Authenticated)
            .changes(&[ResourceCreated])
            .optional_body::<NewConsoleLink>()
            .json::<ConsoleLink>(201, "The link")
            .status(404, "`console.enabled` is false")
            .status(422, "The id is too long"),
        get("list_operators", OPERATORS)
            .doc("Lists operators.")
            .needs(Read, Target::Cluster)
            .local()
            .query::<PageQuery>()
            .page::<Operator>("A page of operators, by name"),
        get("get_operator", OPERATOR)
            .doc("Shows one operator.")
            .needs(Read, Target::Operator)
            .json::<Operator>(200, "The operator"),
        put("set_operator", OPERATOR)
            .doc("Creates or updates an operator.\n\n\
                 Each list in the body replaces the current one, and an absent list stays as it is. \
                 The name of a deleted operator is never used again.")
            .needs(OperatorAdmin, Target::Operator)
            .changes(&[OperatorUpdated])
            .at(Responder::Leader)
            .body::<OperatorSpec>()
            .json::<Operator>(200, "The operator was updated or is unchanged")
            .json::<Operator>(201, "The operator was created")
            .status(409, READ_ONLY)
            .status(422, OUT_OF_BOUNDS),
        delete("delete_operator", OPERATOR)
            .doc("Deletes an operator with their API keys; their certificates are revoked.\n\n\
                 Their tenants stay, without an owner. Their agents keep running, without the authority of their deployer. \
                 The name is never used again.")
            .needs(OperatorAdmin, Target::Operator)
            .changes(&[AdminDeleted])
            .at(Responder::Leader)
            .status(204, "The operator was deleted")
            .json::<Consequences>(200, "The operator was deleted, and had created credentials, agents or grants")
            .status(409, "The owner cannot be deleted, or this node does not lead the cluster"),
        post("add_deployer_key", DEPLOYER_KEYS)
            .doc("Adds a key with which the operator signs deployments.")
            .needs(OperatorAdmin, Target::Operator)
            .changes(&[KeyCreated])
            .at(Responder::Leader)
            .body::<NewDeployerKey>()
            .json::<Operator>(200, "The operator with the key")
            .status(409, "The key belongs to another operator, or this node does not lead the cluster")
            .status(422, "The public key is invalid, or the operator has too many keys"),
        delete("remove_deployer_key", DEPLOYER_KEY)
            .doc("Removes a key with which the operator signs deployments.\n\n\
                 Agents that were deployed with the key keep running.")
            .needs(OperatorAdmin, Target::Operator)
            .changes(&[KeyRevoked])
            .at(Responder::Leader)
            .limit(LimitClass::Emergency)
            .parameter("key", "Id of the key")
            .json::<Operator>(200, "The operator without the key")
            .status(409, READ_ONLY),
        post("reinstate_operator", OPERATOR_REINSTATE)
            .doc("Reinstates a revoked operator.")
            .needs(OperatorAdmin, Target::Operator)
            .changes(&[OperatorRestored])
            .at(Responder::Leader)
            .json::<Operator>(200, "The operator is active again")
            .status(409, READ_ONLY),
        post("make_operator_certificate", OPERATOR_CERTIFICATES)
            .doc("Issues a client certificate for an operator, which replaces an API key.\n\n\
                 The certificate has all rights of the operator. It requires the private key, \
                 which never leaves the machine that made the request.")
            .access(Access::OneOf(&[TokenCreate, OperatorAdmin]))
            .changes(&[CertificateIssued])
            .at(Responder::Leader)
            .body::<NewOperatorCertificate>()
            .json::<OperatorCertificate>(201, "The certificate")
            .status(409, "This node is not the CA, the operator was revoked or has too many certificates, \
                 or the private key of the web root is not on this node")
            .status(422, "The certificate request is invalid, or a value is out of bounds"),
        post("make_service_token", SERVICE_TOKENS)
            .doc("Issues a service token to the caller, valid for 15 minutes.\n\n\
                 The token has the rights of the credential that requested it, or only those in `scopes`, and ends with that credential. To renew the token, \
                 call this operation with it. A restart of the node invalidates it.")
            .access(Access::Authenticated)
            .changes(&[SessionOpened, SessionRenewed])
            .optional_body::<NewServiceToken>()
            .json::<ServiceToken>(201, "The token")
            .status(403, "The caller's credential does not cover the scopes")
            .status(422, "A scope is invalid"),
        put("set_password", OPERATOR_PASSWORD)
            .doc("Sets the password of an operator, with a new secret for one-time codes.\n\n\
                 The sessions of the console that a password or the identity provider has opened \
                 for the operator end.")
            .access(Access::OneOf(&[TokenCreate, OperatorAdmin]))
            .changes(&[PasswordChanged])
            .at(Responder::Leader)
            .body::<NewPassword>()
            .json::<SecondFactor>(200, "The secret for the operator's authenticator app")
            .status(409, "The operator was revoked")
            .status(422, "The password is too short, too long or easy to guess"),
        delete("delete_password", OPERATOR_PASSWORD)
            .doc("Deletes the password of an operator.")
            .access(Access::OneOf(&[TokenCreate, OperatorAdmin]))
            .changes(&[PasswordChanged])
            .at(Responder::Leader)
            .json::<Operator>(200, "The operator without a password"),
        delete("unlock_password", OPERATOR_PASSWORD_LOCK)
            .doc("Unlocks a password after failed attempts.")
            .needs(OperatorAdmin, Target::Operator)
            .changes(&[PasswordChanged])
            .at(Responder::Leader)
            .json::<Operator>(200, "The operator"),
        post("check_access", ACCESS_CHECK)
            .doc("Answers whether principals may do actions to resources, and why.\n\n\
                 Unlike `/policies/evaluate`, this takes roles, groups, owners and revocations \
                 from the cluster. With a draft, each answer also has the decision as it would be. \
                 Capability tokens and the scopes of keys are not considered.")
            .needs(Read, Target::Cluster)
            .body::<AccessQuestions>()
            .json::<AccessAnswers>(200, "The answers")
            .status(422, "There are too many questions, or the draft is invalid"),
        get("list_api_keys", API_KEYS)
            .doc("Lists the API keys that the caller may see, the caller's own included. Secrets \
                 are not shown.")
            .access(Access::Filtered(Read))
            .local()
            .query::<PageQuery>()
            .page::<ApiKey>("A page of keys, by name"),
        post("make_api_key", API_KEYS)
            .doc("Creates an API key.\n\n\
                 Only this response contains the secret key. Unless it is `lasting`, the key ends with the caller's credential, \
                 and is valid neither longer nor from other networks.")
            .access(Access::OneOf(&[TokenCreate, OperatorAdmin]))
            .changes(&[KeyCreated])
            .at(Responder::Leader)
            .body::<NewApiKey>()
            .json::<ApiKey>(201, "The key with its secret")
            .status(409, "The name is taken, or this node does not lead the cluster")
            .status(422, OUT_OF_BOUNDS),
        get("list_tenants", TENANTS)
            .doc("Lists the tenants that the caller may see.")
            .access(Access::Filtered(Read))
            .local()
            .query::<PageQuery>()
            .page::<Tenant>("A page of tenants, by name"),
        get("get_tenant", TENANT)
            .doc("Shows one tenant.")
            .needs(Read, Target::Tenant)
            .json::<Tenant>(200, "The tenant"),
        put("set_tenant", TENANT)
            .doc("Creates or updates a tenant.\n\n\
                 `quota` replaces all quotas, and `change` only those that it names. A quota that was set at a higher level than the \
                 caller's can only be lowered.")
            .needs(TenantAdmin, Target::Tenant)
            .changes(&[TenantUpdated])
            .at(Responder::Leader)
            .body::<TenantSpec>()
            .json::<Tenant>(200, "The tenant was updated or is unchanged")
            .json::<Tenant>(201, "The tenant was created")
            .status(409, READ_ONLY)
            .status(422, OUT_OF_BOUNDS),
        delete("delete_tenant", TENANT)
            .doc("Deletes a tenant with its agents, messages, dead letters, secrets, models, tools, databases and webhooks.\n\n\
                 It is blocked at once, and has the state `deleting` until every member has erased its data. \
                 Its owner needs `tenant-admin` on it, and any other caller `cluster-admin`.")
            .access(Access::OneOf(&[TenantAdmin, ClusterAdmin]))
            .changes(&[AdminDeleted])
            .at(Responder::Leader)
            .json::<Tenant>(202, "The tenant is being deleted")
            .status(409, READ_ONLY),
        put("set_team", TENANT_TEAM)
            .doc("Sets the operators of the group `TEAM@TENANT`.\n\n\
                 The tenant's owner needs `tenant-admin` on it. Any other caller needs `cluster-admin`, and so \
                 does the owner if a policy names the group.")
            .access(Access::OneOf(&[TenantAdmin, ClusterAdmin]))
            .changes(&[GroupUpdated])
            .at(Responder::Leader)
            .body::<TeamSpec>()
            .status(204, "The team has these members")
            .status(409, READ_ONLY),
        put("grant_role", TENANT_ROLE)
            .doc("Gives a group of operators a role in a tenant.\n\n\
                 The tenant's owner needs `tenant-admin` on it. Any other caller needs `cluster-admin`, and so \
                 does the owner for the role `administrator`.")
            .access(Access::OneOf(&[TenantAdmin, ClusterAdmin]))
            .changes(&[TenantUpdated])
            .at(Responder::Leader)
            .status(204, "The group has the role")
            .status(409, READ_ONLY),
        delete("revoke_role", TENANT_ROLE)
            .doc("Takes a role in a tenant from a group.")
            .access(Access::OneOf(&[TenantAdmin, ClusterAdmin]))
            .changes(&[TenantUpdated])
            .at(Responder::Leader)
            .limit(LimitClass::Emergency)
            .status(204, "The group no longer has the role")
            .status(409, READ_ONLY),
        post("block_tenant", TENANT_BLOCK)
            .doc("Blocks a tenant.\n\n\
                 Its agents stop, and can neither send nor receive. Waiting messages are kept.")
            .needs(Freeze, Target::Tenant)
            .changes(&[TenantBlocked])
            .at(Responder::Leader)
            .limit(LimitClass::Emergency)
            .json::<Tenant>(200, "The tenant is blocked")
            .status(409, READ_ONLY),
        delete("unblock_tenant", TENANT_BLOCK)
            .doc("Unblocks a tenant, unless the block was set at a higher level than the caller's.")
            .needs(Freeze, Target::Tenant)
            .changes(&[TenantUnblocked])
            .at(Responder::Leader)
            .json::<Tenant>(200, "The tenant is active")
            .status(409, READ_ONLY),
        get("list_policies", POLICIES)
            .doc("Lists the policy documents in force, without their text.")
            .needs(Read, Target::Cluster)
            .local()
            .query::<PageQuery>()
            .page::<Policy>("A page of documents, by name"),
        post("evaluate_policies", POLICIES_EVALUATE)
            .doc("Evaluates a request against the policies in force, and explains the decision.\n\n\
                 An agent has its groups in the cluster, unless the request gives others. A draft \
                 can be evaluated as if it were in force. The request is neither carried out nor \
                 stored.")
            .needs(Read, Target::Cluster)
            .body::<EvaluatePolicies>()
            .json::<Evaluated>(200, "The decision and its explanation")
            .status(422, "The request or the draft is invalid"),
        get("get_policy", POLICY)
            .doc("Shows a policy document with its text.")
            .needs(Read, Target::Policy)
            .json::<Policy>(200, "The document"),
        put("apply_policy", POLICY)
            .doc("Applies a policy document, which replaces the one with the same name.\n\n\
                 Invalid documents are refused. So are documents that would lock out operators, \
                 unless `force` is set.")
            .needs(PolicyWrite, Target::Policy)
            .changes(&[PolicyUpdated])
            .at(Responder::Leader)
            .with_dry_run_field()
            .body::<PolicySpec>()
            .json::<PolicyApplied>(200, "The document was updated or is unchanged, or this is a dry run")
            .json::<PolicyApplied>(201, "The document was created")
            .status(409, "The change would lock out the operators in `findings`, or this node does not lead the cluster")
            .status(412, "`if_version` is not the current version")
            .status(422, "The policies are invalid"),
        delete("delete_policy", POLICY)
            .doc("Removes a policy document.")
            .needs(PolicyWrite, Target::Policy)
            .changes(&[PolicyRemoved])
            .at(Responder::Leader)
            .query::<RemoveQuery>()
            .json::<Policy>(200, "The removed document")
            .status(409, "The change would lock out the operators in `findings`, or this node does not lead the cluster"),
        get("list_revocations", ACCESS_REVOCATIONS)
            .doc("Lists revocations.")
            .needs(Read, Target::Cluster)
            .local()
            .query::<PageQuery>()
            .page::<AccessRevocation>("A page of revocations, by kind and id"),
        post("revoke", ACCESS_REVOCATIONS)
            .doc("Revokes a token, key, operator, agent or deployment.\n\n\
                 When this returns, the revocation is in force on this node, for open connections \
                 and queued messages too, and on the members in `effective_on`.")
            .access(Access::OneOf(&[Revoke, Freeze]))
            .changes(&[TokenRevoked, KeyRevoked, OperatorRevoked, AgentRevoked])
            .at(Responder::Leader)
            .limit(LimitClass::Emergency)
            .body::<NewAccessRevocation>()
            .json::<AccessRevocation>(200, "The revocation")
            .status(409, "The owner cannot be revoked, or this node does not lead the cluster")
            .status(422, "Not exactly one thing is given, or its id is invalid"),
        post("reinstate_agent", AGENT_REINSTATE)
            .doc("Reinstates a revoked agent or entity, which can then send and receive again.\n\n\
                 The key of a remote agent is forgotten, so that a stolen device does not return. \
                 The device enrols again, with a token for this agent.")
            .needs(Freeze, Target::AgentOrEntity)
            .changes(&[AgentRestored])
            .at(Responder::Leader)
            .query::<ReinstateQuery>()
            .status(204, "The agent is reinstated")
            .json::<Reinstated>(200, "The remote agent is reinstated, and must enrol again")
            .status(409, READ_ONLY),
        post("revoke_agent", AGENT_REVOKE)
            .doc("Revokes an agent.\n\n\
                 When this returns, the members in `effective_on` refuse its messages, and have \
                 closed its session if it is a remote agent.")
            .access(Access::OneOf(&[Freeze]))
            .changes(&[AgentRevoked])
            .at(Responder::Leader)
            .limit(LimitClass::Emergency)
            .parameter("id", "Id of the agent, `TENANT/AGENT` with the slash as `%2F`, or a name that only one \
                 tenant uses")
            .optional_body::<Incident>()
            .json::<AccessRevocation>(200, "The revocation")
            .status(409, "Several agents have that name, or this node does not lead the cluster"),
        post("block_user", ADMIN_BLOCK_USER)
            .doc("Revokes an operator with all keys, certificates and sessions, or else an agent.\n\n\
                 If no operator has the name, this is `/agents/{id}/revoke`. The path also works \
                 without its prefix.")
            .access(Access::OneOf(&[Revoke, Freeze]))
            .changes(&[OperatorRevoked, AgentRevoked])
            .at(Responder::Leader)
            .limit(LimitClass::Emergency)
            .parameter("user_id", "Name of the operator; or the id of the agent, `TENANT/AGENT` with the slash as \
                 `%2F`, or a name that only one tenant uses")
            .optional_body::<Incident>()
            .json::<AccessRevocation>(200, "The revocation")
            .status(409, "Several agents have that name, or this node does not lead the cluster"),
        get("get_freeze", FREEZE)
            .doc("Shows whether the programs of all tenants are frozen.")
            .needs(Read, Target::Cluster)
            .limit(LimitClass::Emergency)
            .local()
            .json::<FreezeState>(200, "The state of the freeze"),
        post("freeze", FREEZE)
            .doc("Freezes the programs of all tenants.\n\n\
                 Running programs are interrupted, and what they did while handling the current \
                 message is discarded. Messages are kept.")
            .access(Access::OneOf(&[Freeze]))
            .changes(&[Frozen])
            .at(Responder::Leader)
            .limit(LimitClass::Emergency)
            .local()
            .optional_body::<NewFreeze>()
            .json::<FreezeState>(200, "The programs are frozen")
            .status(409, READ_ONLY)
            .status(422, "The reason is too long"),
        delete("unfreeze", FREEZE)
            .doc("Unfreezes the programs of all tenants.")
            .access(Access::OneOf(&[Freeze]))
            .changes(&[Unfrozen])
            .at(Responder::Leader)
            .local()
            .json::<FreezeState>(200, "The programs run again")
            .status(409, READ_ONLY),
        get("list_tokens", TOKENS)
            .doc("Lists the capability tokens of the agents that the caller may see.\n\n\
                 The tokens themselves are not shown.")
            .access(Access::Filtered(Read))
            .merged_list(List::Tokens)
            .query::<PageQuery>()
            .page::<CapabilityToken>("A page of tokens, by agent"),
    ]
}
