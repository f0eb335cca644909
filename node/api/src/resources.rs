//! The resources that have plain commands, completion and a table in the console, all made from these rows.

mod columns;

use serde_json::Value;

pub use self::columns::{Column, Show, column, plain, wide};
use self::{
    Show::{Count, Digest, Id, Micros, State, Text, Time, Tools},
    Verb::{Delete, List, Show as ShowOne},
};
use crate::{
    operations::{self, Operation},
    paths,
};

/// A kind of thing that can be listed.
#[derive(Debug)]
pub struct Resource {
    /// Its command, as in `caxton secret`.
    pub noun: &'static str,
    /// The `kind` of its documents.
    pub kind: &'static str,
    /// What people call one.
    pub singular: &'static str,
    /// What they call several.
    pub plural: &'static str,
    /// The path of the list.
    pub list: &'static str,
    /// The path of one item; empty if the resource has only a list.
    pub item: &'static str,
    /// Whether the list takes `tenant`.
    pub by_tenant: bool,
    /// The commands that need no code of their own.
    pub verbs: &'static [Verb],
    /// The name of an item, as commands accept it.
    pub name: fn(&Value) -> String,
    /// The fields that completion shows beside a name.
    pub summary: &'static [&'static str],
    /// The columns of its table.
    pub columns: &'static [Column],
}

/// A plain command.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[expect(missing_docs, reason = "the names are those of the commands")]
pub enum Verb {
    List,
    Show,
    Delete,
}

impl Verb {
    /// The name of the command.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::List => "list",
            Self::Show => "show",
            Self::Delete => "delete",
        }
    }
}

impl Resource {
    /// The operation that a command calls.
    #[must_use]
    pub fn operation(&self, verb: Verb) -> Option<&'static Operation> {
        match verb {
            List => operations::find("GET", self.list),
            Verb::Show => operations::find("GET", self.item),
            Delete => operations::find("DELETE", self.item),
        }
    }

    /// Whether an item is named by `tenant/name`.
    #[must_use]
    pub fn is_in_tenant(&self) -> bool {
        self.item.contains("{tenant}/")
    }

    /// The command that lists it.
    #[must_use]
    pub fn list_command(&self) -> String {
        format!("caxton {} list", self.noun)
    }
}

/// The resource with this command.
#[must_use]
pub fn find(noun: &str) -> Option<&'static Resource> {
    ALL.iter().copied().find(|resource| resource.noun == noun)
}

/// The text in a field; empty if the field is missing or has another type.
#[must_use]
pub fn text(value: &Value, field: &str) -> String {
    value
        .get(field)
        .and_then(Value::as_str)
        .unwrap_or_default()
        .to_owned()
}

/// The field `name`.
#[must_use]
pub fn own_name(value: &Value) -> String {
    text(value, "name")
}

/// All resources.
pub const ALL: &[&Resource] = &[
    &SECRET,
    &MODEL,
    &TOOL_SERVER,
    &DATABASE,
    &HOOK,
    &ENROLLMENT_TOKEN,
    &SESSION,
    &GROUP,
    &TENANT,
    &OPERATOR,
    &API_KEY,
];

/// Secrets.
pub const SECRET: Resource = Resource {
    noun: "secret",
    singular: "secret",
    list: paths::SECRETS,
    item: paths::SECRET,
    by_tenant: true,
    verbs: &[List, ShowOne, Delete],
    summary: &["hosts"],
    kind: "Secret",
    plural: "secrets",
    name: own_name,
    columns: &[
        column("SECRET", "name", Id),
        column("CLASS", "classification", Text).dropped(3),
        column("STATE", "state", State),
        column("VERSION", "version", Count).dropped(1),
        column("HOSTS", "hosts", Text),
        column("AGENTS", "agents", Text),
        column("USED BY", "used_by", Text),
        column("SET", "set_at", Time).dropped(2),
        wide("BY", "set_by", Id),
        wide("HEADERS", "headers", Text),
        wide("BODY", "body", Text),
        wide("COMMANDS", "commands", Text),
        wide("DATABASES", "databases", Text),
        wide("SOURCE", "source", Text),
        wide("KEY", "key", Id),
        wide("SEALED", "sealed_at", Time),
    ],
};

/// Language models.
pub const MODEL: Resource = Resource {
    noun: "model",
    singular: "model",
    list: paths::MODELS,
    item: paths::MODEL,
    by_tenant: true,
    verbs: &[List, Delete],
    summary: &["model"],
    kind: "Model",
    plural: "models",
    name: own_name,
    columns: &[
        column("MODEL", "name", Id),
        column("PROVIDER", "provider", Text).dropped(2),
        column("ID", "model", Text),
        column("CALLS TODAY", "calls_today", Count),
        column("TOKENS TODAY", "tokens_today", Count),
        column("URL", "url", Text).dropped(1),
        wide("SECRET", "secret", Id),
        wide("MAX TOKENS", "max_tokens", Count),
        wide("CHANGED", "changed_at", Time),
        wide("BY", "changed_by", Id),
    ],
};

/// Servers of tools.
pub const TOOL_SERVER: Resource = Resource {
    noun: "tool",
    singular: "server of tools",
    list: paths::TOOLS,
    item: paths::TOOL,
    by_tenant: true,
    verbs: &[List, Delete],
    summary: &["url", "command"],
    kind: "ToolServer",
    plural: "servers of tools",
    name: own_name,
    columns: &[
        column("SERVER", "name", Id),
        column("TOOLS", "tools", Tools),
        column("URL", "url", Text),
        column("COMMAND", "command", Id),
        column("SECRET", "secret", Id).dropped(2),
        column("CHANGED", "changed_at", Time).dropped(1),
        wide("BY", "changed_by", Id),
    ],
};

/// Databases.
pub const DATABASE: Resource = Resource {
    noun: "database",
    singular: "database",
    list: paths::DATABASES,
    item: paths::DATABASE,
    by_tenant: true,
    verbs: &[List, Delete],
    summary: &["url"],
    kind: "Database",
    plural: "databases",
    name: own_name,
    columns: &[
        column("DATABASE", "name", Id),
        column("URL", "url", Text),
        column("READ-ONLY", "read_only", Text),
        column("STATEMENTS", "statement_names", Text).dropped(3),
        column("SECRET", "secret", Id).dropped(2),
        column("CHANGED", "changed_at", Time).dropped(1),
        wide("COMMANDS", "commands", Text),
        wide("BY", "changed_by", Id),
    ],
};

/// Webhooks.
pub const HOOK: Resource = Resource {
    noun: "hook",
    singular: "webhook",
    list: paths::HOOKS,
    item: paths::HOOK,
    by_tenant: true,
    verbs: &[List, Delete],
    summary: &["to"],
    kind: "Hook",
    plural: "webhooks",
    name: own_name,
    columns: &[
        column("HOOK", "name", Id),
        column("PATH", "path", Text),
        column("TO", "to", Id),
        column("SIGNATURE", "signature", Text).dropped(2),
        column("SECRET", "secret", Id).dropped(1),
        column("WAIT MS", "wait_ms", Count).dropped(3),
        wide("SENDER", "sender", Id),
        wide("CHANGED", "changed_at", Time),
        wide("BY", "changed_by", Id),
    ],
};

/// Enrolment tokens.
pub const ENROLLMENT_TOKEN: Resource = Resource {
    noun: "enroll-token",
    singular: "enrolment token",
    list: paths::ENROLLMENT_TOKENS,
    item: paths::ENROLLMENT_TOKEN,
    by_tenant: true,
    verbs: &[List],
    summary: &["name", "state"],
    kind: "EnrollmentToken",
    plural: "enrolment tokens",
    name: |value| text(value, "id"),
    columns: &[
        column("TOKEN", "id", Id),
        column("NAME", "name", Id),
        column("STATE", "state", State),
        column("TENANT", "tenant", Id).dropped(3),
        column("AGENT", "agent", Id).dropped(2),
        column("USES", "uses", Count),
        column("MAX", "max_uses", Count),
        column("EXPIRES", "expires_at", Time),
        column("GROUPS", "groups", Text).dropped(1),
        wide("RIGHTS", "rights", Text),
        wide("SERVICES", "services", Text),
        wide("TOPICS", "topics", Text),
        wide("CREATED", "created_at", Time),
        wide("BY", "created_by", Id),
    ],
};

/// Sessions of remote agents.
pub const SESSION: Resource = Resource {
    noun: "session",
    singular: "session",
    list: paths::SESSIONS,
    item: paths::SESSION,
    by_tenant: true,
    verbs: &[],
    summary: &["state", "agent"],
    kind: "Session",
    plural: "sessions",
    name: |value| text(value, "id"),
    columns: &[
        column("SESSION", "id", Id),
        column("AGENT", "agent", Id),
        column("STATE", "state", State),
        column("NODE", "node", Id).dropped(5),
        column("ADDRESS", "address", Id).dropped(4),
        column("OPENED", "opened_at", Time).dropped(2),
        column("HEARTBEAT", "heartbeat_age_us", Micros).dropped(3),
        column("RTT", "rtt_us", Micros).dropped(1),
        wide("GROUPS", "groups", Text),
        wide("RULE", "rule", Text),
        wide("TUNNEL", "tunnel_address", Id),
        wide("ROUTES", "routes", Text),
        wide("FLOWS", "flows", Count),
        wide("CERTIFICATE", "certificate_fingerprint", Digest),
    ],
};

/// Groups.
pub const GROUP: Resource = Resource {
    noun: "group",
    singular: "group",
    list: paths::GROUPS,
    item: paths::GROUP,
    by_tenant: false,
    verbs: &[List, ShowOne],
    summary: &["agents", "operators"],
    kind: "Group",
    plural: "groups",
    name: own_name,
    columns: &[
        column("GROUP", "name", Id),
        column("AGENTS", "agents", Text),
        column("OPERATORS", "operators", Text),
    ],
};

/// Tenants.
pub const TENANT: Resource = Resource {
    noun: "tenant",
    singular: "tenant",
    list: paths::TENANTS,
    item: paths::TENANT,
    by_tenant: false,
    verbs: &[List, ShowOne],
    summary: &["state"],
    kind: "Tenant",
    plural: "tenants",
    name: own_name,
    columns: &[
        column("TENANT", "name", Id),
        column("STATE", "state", State),
        column("CREATED", "created_at", Time),
        column("BY", "created_by", Id).dropped(1),
        wide("QUOTA", "quota", Text),
        wide("USAGE", "usage", Text),
        wide("ROLES", "roles", Text),
    ],
};

/// Operators.
pub const OPERATOR: Resource = Resource {
    noun: "operator",
    singular: "operator",
    list: paths::OPERATORS,
    item: paths::OPERATOR,
    by_tenant: false,
    verbs: &[List, ShowOne, Delete],
    summary: &["state", "roles"],
    kind: "Operator",
    plural: "operators",
    name: own_name,
    columns: &[
        column("OPERATOR", "name", Id),
        column("STATE", "state", State),
        column("OWNER", "owner", Text).dropped(2),
        column("ROLES", "roles", Text),
        column("GROUPS", "groups", Text).dropped(1),
        wide("IDENTITIES", "identities", Text),
        column("CREATED", "created_at", Time).dropped(3),
        wide("BY", "created_by", Id),
    ],
};

/// API keys.
pub const API_KEY: Resource = Resource {
    noun: "apikey",
    singular: "API key",
    list: paths::API_KEYS,
    item: "",
    by_tenant: false,
    verbs: &[List],
    summary: &["state", "operator"],
    kind: "ApiKey",
    plural: "API keys",
    name: own_name,
    columns: &[
        column("KEY", "name", Id),
        column("OPERATOR", "operator", Id),
        column("STATE", "state", State),
        column("EXPIRES", "expires_at", Time),
        column("SCOPES", "scopes", Text).dropped(2),
        column("FROM", "networks", Text).dropped(1),
        wide("CREDENTIAL", "credential", Id),
        wide("CREATED", "created_at", Time),
        wide("BY", "created_by", Id),
        wide("ENDS WITH", "ends_with", Text),
    ],
};

#[cfg(test)]
mod tests {
    use super::*;
    use crate::operations::Content;

    #[test]
    fn commands_have_operations_and_columns_are_fields() {
        for resource in ALL {
            let has_operation = |verb: &Verb| resource.operation(*verb).is_some();
            assert!(
                resource.verbs.iter().all(has_operation),
                "{}",
                resource.noun
            );
            let list = resource.operation(List).unwrap();
            let parameters = (list.query.unwrap().parameters)();
            let takes_tenant = parameters.iter().any(|one| one.name == "tenant");
            assert_eq!(resource.by_tenant, takes_tenant, "{}", resource.noun);
            let Some(Content::Page(item)) = list.replies[0].content else {
                panic!("{} is no list", list.id)
            };
            let schema = serde_json::to_value((item.schemas)().own).unwrap();
            let columns = resource.columns.iter().map(|column| &column.field);
            for field in columns.chain(resource.summary) {
                assert!(
                    schema["properties"][field].is_object(),
                    "{} {field}",
                    resource.noun
                );
            }
        }
    }
}
