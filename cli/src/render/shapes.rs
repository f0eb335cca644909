//! Describes how each kind of object is shown: kind, name and table columns. A test checks that each column is a field of
//! the API.

use caxton_api::resources::{Resource, own_name, text};
use serde_json::Value;

use crate::{render::table::Column, values::sanitize};

mod access;
mod agent;
mod audit;
mod authority;
mod cluster;
mod external;
mod machine;
mod message;
mod node;
mod operations;
mod policy;
mod remote;
mod run;
mod token;

pub use access::{
    ACCESS_REVOCATION, API_KEY, CONSOLE_LINK, FREEZE, OPERATOR, OPERATOR_CERTIFICATE,
    SECOND_FACTOR, TENANT, TENANT_QUOTA, WHOAMI,
};
pub use agent::{AGENT, DEPLOYED, ENTITY, LOG_LINE, STORED_KEY, SUBSCRIPTION, TIMER};
pub use audit::{AUDIT_HEAD, AUDIT_LINE, AUDIT_PROOF, AUDIT_REPORT, RECEIPT_REPORT, RUN_RECEIPT};
pub use authority::{
    ARTEFACT, AUTHORITY, CERTIFICATE, CERTIFICATE_AUTHORITY, REVOCATION_LIST, REVOKED, VERDICT,
};
pub use cluster::{BACKUP, BACKUP_ITEM, CLUSTER, JOIN_TOKEN, MEMBER, PARTITION};
pub use external::{DATABASE, HOOK, MODEL, SECRET, TOOL_SERVER};
pub use machine::{CHECK, CODE, CONTEXT, FIGURE, OUTCOME, SETTINGS, SETTINGS_AND_ORIGIN};
pub use message::{
    DEAD_LETTER, MESSAGE_EVENT, PART, PUBLICATION, PUBLISHED, RESET, SENT, STATUS, TRACE,
    TRACE_SUMMARY,
};
pub use node::{ACTOR, LIMIT, NODE, NODE_READY};
pub use operations::{AGENT_LOAD, BUNDLE_FILE, DRY_RUN, ENTITY_LOAD, OVERVIEW, RELOADED};
pub use policy::{APPLIED, CASE, CHANGED_DECISION, CONSIDERED, LINT, POLICY, RULING};
pub use remote::{ENROLLMENT_TOKEN, REINSTATED, SESSION, TERMINATED};
pub use run::{APPROVAL, RUN, RUN_STEP};
pub use token::{CAPABILITY_TOKEN, SERVICE_TOKEN, TOKEN_BLOCK, TOKEN_VERDICT};

/// How a kind of object is shown.
#[derive(Clone, Copy, Debug)]
pub struct Shape {
    /// The `kind` of its documents.
    pub kind: &'static str,
    /// The plural, for the message about an empty list.
    pub plural: &'static str,
    /// The name, as other commands accept it; [`Self::line`] prints it.
    pub name: fn(&Value) -> String,
    /// The table columns.
    pub columns: &'static [Column],
}

impl Shape {
    /// How a resource of the API is shown.
    #[must_use]
    pub const fn of(resource: &Resource) -> Self {
        Self {
            kind: resource.kind,
            plural: resource.plural,
            name: resource.name,
            columns: resource.columns,
        }
    }

    /// The line that `-o name` prints.
    #[must_use]
    pub fn line(&self, value: &Value) -> String {
        sanitize(&(self.name)(value), false)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// A column with a misspelt field would always show `-`, so each field is searched in the source of the types.
    #[test]
    fn columns_are_fields_of_the_api() {
        let types = [
            include_str!("../../../node/api/src/types.rs"),
            include_str!("../../../node/api/src/types/access.rs"),
            include_str!("../../../node/api/src/types/agents.rs"),
            include_str!("../../../node/api/src/types/audit.rs"),
            include_str!("../../../node/api/src/types/cluster.rs"),
            include_str!("../../../node/api/src/types/entities.rs"),
            include_str!("../../../node/api/src/types/external.rs"),
            include_str!("../../../node/api/src/types/keys.rs"),
            include_str!("../../../node/api/src/types/messages.rs"),
            include_str!("../../../node/api/src/types/operations.rs"),
            include_str!("../../../node/api/src/types/remote.rs"),
            include_str!("../../../node/api/src/types/runs.rs"),
        ]
        .concat();
        for shape in [
            NODE,
            ACTOR,
            LIMIT,
            AGENT,
            ENTITY,
            LOG_LINE,
            STORED_KEY,
            SENT,
            STATUS,
            MESSAGE_EVENT,
            TRACE_SUMMARY,
            DEAD_LETTER,
            RUN,
            RUN_STEP,
            APPROVAL,
            CLUSTER,
            MEMBER,
            JOIN_TOKEN,
            AUDIT_LINE,
            AUDIT_HEAD,
            WHOAMI,
            OPERATOR_CERTIFICATE,
            TENANT_QUOTA,
            FREEZE,
            POLICY,
            CONSIDERED,
            CAPABILITY_TOKEN,
            DRY_RUN,
            OVERVIEW,
            AGENT_LOAD,
            ENTITY_LOAD,
        ] {
            for column in shape.columns {
                let field = format!("pub {}:", column.field);
                assert!(types.contains(&field), "{}: {}", shape.kind, column.field);
                // These fields would overwrite those of the document.
                assert!(!["apiVersion", "kind"].contains(&column.field));
            }
        }
    }

    /// The types of the offline certificate authority are in the crates of the node.
    #[test]
    fn columns_are_fields_of_the_authority() {
        let rows = [
            include_str!("../../../node/ca/src/report.rs"),
            include_str!("../../../node/ca/src/inspect.rs"),
            include_str!("../../../node/api/src/types/authority.rs"),
        ]
        .concat();
        for shape in [AUTHORITY, REVOCATION_LIST, CERTIFICATE, ARTEFACT, REVOKED] {
            for column in shape.columns {
                let field = format!("pub {}:", column.field);
                assert!(rows.contains(&field), "{}: {}", shape.kind, column.field);
                assert!(!["apiVersion", "kind"].contains(&column.field));
            }
        }
    }

    #[test]
    fn names_are_accepted_by_other_commands() {
        assert_eq!(
            (AGENT.name)(&json!({ "name": "billing", "tenant": "default" })),
            "billing"
        );
        assert_eq!(
            (AGENT.name)(&json!({ "name": "billing", "tenant": "acme" })),
            "acme/billing"
        );
        assert_eq!((DEAD_LETTER.name)(&json!({ "message": "msg_1" })), "msg_1");
    }
}
