//! Operations on secrets, models, tools, databases and webhooks.

#![expect(missing_docs, reason = "the rows describe the paths")]

use caxton_audit::EventType::{AdminCreated, AdminDeleted, AdminUpdated, ResourceRead};
use caxton_capabilities::{
    ExternalKind,
    PolicyAction::{Configure, Read, Register},
};

use super::{
    Access, Content, LimitClass, Operation, Responder, Target, Timeout,
    row::{CHANGED, delete, get, post, put, section},
};
use crate::{
    queries::RowsQuery,
    types::{
        Database, Hook, HookAccepted, Model, NewDatabase, NewHook, NewModel, NewSecret,
        NewToolServer, Secret, SecretRotation, ToolApproval, ToolServer,
    },
};

pub const SECRETS: &str = "/api/v1/secrets";
pub const SECRET: &str = "/api/v1/tenants/{tenant}/secrets/{secret}";
pub const SECRET_ROTATE: &str = "/api/v1/tenants/{tenant}/secrets/{secret}/rotate";
pub const SECRET_GRANT: &str = "/api/v1/tenants/{tenant}/secrets/{secret}/grants/{grantee}";
pub const MODELS: &str = "/api/v1/models";
pub const MODEL: &str = "/api/v1/tenants/{tenant}/models/{model}";
pub const TOOLS: &str = "/api/v1/tools";
pub const TOOL: &str = "/api/v1/tenants/{tenant}/tools/{tool}";
pub const TOOL_APPROVE: &str = "/api/v1/tenants/{tenant}/tools/{tool}/approve";
pub const DATABASES: &str = "/api/v1/databases";
pub const DATABASE: &str = "/api/v1/tenants/{tenant}/databases/{database}";
pub const HOOKS: &str = "/api/v1/hooks";
pub const HOOK: &str = "/api/v1/tenants/{tenant}/hooks/{hook}";
pub const HOOK_DELIVERY: &str = "/api/v1/hooks/{hook}";

pub(super) fn sections() -> Vec<Vec<Operation>> {
    vec![
        section("secrets", secrets()),
        section("models", models()),
        section("tools", tools()),
        section("databases", databases()),
        section("hooks", hooks()),
    ]
}

fn secrets() -> Vec<Operation> {
    vec![
        get("list_secrets", SECRETS)
            .doc("Lists the secrets that the caller may see, without their values.")
            .access(Access::Filtered(Read))
            .query::<RowsQuery>()
            .page::<Secret>("A page of secrets, by name"),
        get("get_secret", SECRET)
            .doc("Shows a secret without its value.")
            .needs(Read, Target::External(ExternalKind::Secret))
            .json::<Secret>(200, "The secret"),
        put("set_secret", SECRET)
            .doc(
                "Creates a secret, or replaces its value at once.\n\n\
                 The value is encrypted before it is stored. `from_directory` and `from_aws` also need the \
                 action `secret-read`, because the caller binds a value that they have not given.",
            )
            .access(Access::OneOf(&[Register, Configure]))
            .changes(&[AdminCreated, AdminUpdated])
            .at(Responder::Leader)
            .with_secret()
            .body::<NewSecret>()
            .json::<Secret>(200, "The secret")
            .status(409, CHANGED),
        delete("delete_secret", SECRET)
            .doc("Deletes a secret. Agents, models, tools, databases and webhooks cannot use it from now on.")
            .needs(Configure, Target::External(ExternalKind::Secret))
            .changes(&[AdminDeleted])
            .at(Responder::Leader)
            .limit(LimitClass::Emergency)
            .status(204, "The secret was deleted")
            .status(409, CHANGED),
        post("rotate_secret", SECRET_ROTATE)
            .doc(
                "Replaces the value of a secret, and keeps its terms. Without a value only its \
                 data key is replaced.\n\n\
                 Calls in progress keep the value that they began with, and placeholders stay \
                 valid.",
            )
            .needs(Configure, Target::External(ExternalKind::Secret))
            .changes(&[AdminUpdated])
            .at(Responder::Leader)
            .with_secret()
            .body::<SecretRotation>()
            .json::<Secret>(200, "The secret")
            .status(409, CHANGED),
        put("grant_secret", SECRET_GRANT)
            .doc("Lets an agent use the placeholder of a secret.")
            .needs(Configure, Target::External(ExternalKind::Secret))
            .changes(&[AdminUpdated])
            .at(Responder::Leader)
            .parameter("grantee", "Name of an agent of the tenant, or `*` for all")
            .json::<Secret>(200, "The secret")
            .status(409, CHANGED),
        delete("revoke_secret", SECRET_GRANT)
            .doc("Revokes the grant of a secret. The agent's next use is refused.")
            .needs(Configure, Target::External(ExternalKind::Secret))
            .changes(&[AdminUpdated])
            .at(Responder::Leader)
            .limit(LimitClass::Emergency)
            .parameter("grantee", "Name of an agent of the tenant, or `*` for all")
            .json::<Secret>(200, "The secret")
            .status(409, CHANGED),
    ]
}

fn models() -> Vec<Operation> {
    vec![
        get("list_models", MODELS)
            .doc("Lists the models that the caller may see.")
            .access(Access::Filtered(Read))
            .query::<RowsQuery>()
            .page::<Model>("A page of models, by name"),
        get("get_model", MODEL)
            .doc("Shows a model, and what each agent has used of it today.")
            .needs(Read, Target::External(ExternalKind::Model))
            .json::<Model>(200, "The model"),
        put("set_model", MODEL)
            .doc(
                "Adds a model, or changes its settings.\n\n\
                 The caller must also be permitted to `fetch` from its server, and to `execute` \
                 its secret. The server is not called.",
            )
            .access(Access::OneOf(&[Register, Configure]))
            .changes(&[AdminCreated, AdminUpdated])
            .at(Responder::Leader)
            .body::<NewModel>()
            .json::<Model>(200, "The model")
            .status(409, CHANGED),
        delete("delete_model", MODEL)
            .doc("Deletes a model.")
            .needs(Configure, Target::External(ExternalKind::Model))
            .changes(&[AdminDeleted])
            .at(Responder::Leader)
            .status(204, "The model was deleted")
            .status(409, CHANGED),
    ]
}

fn tools() -> Vec<Operation> {
    vec![
        get("list_tools", TOOLS)
            .doc(
                "Lists the servers of tools that the caller may see, with their approved tools. No \
                 server is asked.",
            )
            .access(Access::Filtered(Read))
            .query::<RowsQuery>()
            .page::<ToolServer>("A page of servers, by name"),
        get("get_tool", TOOL)
            .doc(
                "Shows a server with the tools that it lists now. Only a caller who may `execute` \
                 it makes the node ask it.",
            )
            .needs(Read, Target::External(ExternalKind::Tool))
            .records(&[ResourceRead])
            .timeout(Timeout::Work)
            .json::<ToolServer>(200, "The server"),
        put("set_tool", TOOL)
            .doc(
                "Adds a server of tools, and approves the descriptions that it has now.\n\n\
                 Adding the same server again approves nothing. A command is an entry of the \
                 node's configuration file; the API cannot define one.",
            )
            .access(Access::OneOf(&[Register, Configure]))
            .changes(&[AdminCreated, AdminUpdated])
            .at(Responder::Leader)
            .timeout(Timeout::Work)
            .body::<NewToolServer>()
            .json::<ToolServer>(200, "The server")
            .status(409, CHANGED),
        delete("delete_tool", TOOL)
            .doc("Deletes a server of tools.")
            .needs(Configure, Target::External(ExternalKind::Tool))
            .changes(&[AdminDeleted])
            .at(Responder::Leader)
            .timeout(Timeout::Work)
            .status(204, "The server of tools was deleted")
            .status(409, CHANGED),
        post("approve_tool", TOOL_APPROVE)
            .doc(
                "Approves the descriptions that a server has now, if they are still those that \
                 were shown.",
            )
            .needs(Configure, Target::External(ExternalKind::Tool))
            .changes(&[AdminUpdated])
            .at(Responder::Leader)
            .timeout(Timeout::Work)
            .body::<ToolApproval>()
            .json::<ToolServer>(200, "The server")
            .status(409, CHANGED),
    ]
}

fn databases() -> Vec<Operation> {
    vec![
        get("list_databases", DATABASES)
            .doc("Lists the databases that the caller may see. No server is asked.")
            .access(Access::Filtered(Read))
            .query::<RowsQuery>()
            .page::<Database>("A page of databases, by name"),
        get("get_database", DATABASE)
            .doc("Shows a database. For a caller who may `execute` it, the node also logs in to its server.")
            .needs(Read, Target::External(ExternalKind::Database))
            .records(&[ResourceRead])
            .timeout(Timeout::Work)
            .json::<Database>(200, "The database"),
        put("set_database", DATABASE)
            .doc(
                "Adds a database for agents, or changes its settings.\n\n\
                 The node logs in, has the server check the named statements, and creates the table \
                 `caxton_calls` in a database of PostgreSQL that is not read-only.",
            )
            .access(Access::OneOf(&[Register, Configure]))
            .changes(&[AdminCreated, AdminUpdated])
            .at(Responder::Leader)
            .timeout(Timeout::Work)
            .body::<NewDatabase>()
            .json::<Database>(200, "The database")
            .status(409, CHANGED),
        delete("delete_database", DATABASE)
            .doc("Removes a database from the cluster. Its server and its data stay as they are.")
            .needs(Configure, Target::External(ExternalKind::Database))
            .changes(&[AdminDeleted])
            .at(Responder::Leader)
            .limit(LimitClass::Emergency)
            .status(204, "The database was removed")
            .status(409, CHANGED),
    ]
}

fn hooks() -> Vec<Operation> {
    vec![
        get("list_hooks", HOOKS)
            .doc("Lists the webhooks that the caller may see.")
            .access(Access::Filtered(Read))
            .query::<RowsQuery>()
            .page::<Hook>("A page of webhooks, by name"),
        put("set_hook", HOOK)
            .doc(
                "Adds a webhook, or replaces it.\n\n\
                 Its name is unique in the cluster. The caller must also be permitted to `send` to \
                 its agent, and to `execute` its secret.",
            )
            .access(Access::OneOf(&[Register, Configure]))
            .changes(&[AdminCreated, AdminUpdated])
            .at(Responder::Leader)
            .body::<NewHook>()
            .json::<Hook>(200, "The webhook")
            .status(409, CHANGED),
        delete("delete_hook", HOOK)
            .doc("Deletes a webhook.")
            .needs(Configure, Target::External(ExternalKind::Hook))
            .changes(&[AdminDeleted])
            .at(Responder::Leader)
            .limit(LimitClass::Emergency)
            .status(204, "The webhook was deleted")
            .status(409, CHANGED),
        post("deliver_hook", HOOK_DELIVERY)
            .doc(
                "Delivers a signed request to the agent of a webhook.\n\n\
                 The message is durable when this returns. A repeated id is accepted without \
                 another message.",
            )
            .access(Access::Public)
            .sends()
            .limit(LimitClass::Message)
            .raw_body(
                Content::Text("*/*"),
                "The event, with the headers of Standard Webhooks or `X-Hub-Signature-256`",
            )
            .raw(
                Content::Text("*/*"),
                "The content of the agent's reply, if the webhook waits for it",
            )
            .json::<HookAccepted>(202, "The delivery was accepted")
            .status(
                409,
                "The agent is stopped, has no entities, or has reached their limit",
            )
            .status(413, "The body is too large"),
    ]
}
