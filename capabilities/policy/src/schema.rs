//! The vocabulary of policies, and the Cedar schema that is generated from it.
//!
//! The tables of this file are the single source of the schema, of the facts for Cedar and of the tables in
//! docs/operating/policy.md. Only the time zones depend on the policies: the schema lists exactly those that occur, so that a
//! misspelt zone is an error and not a rule without effect.

use std::fmt::Write as _;

use caxton_capabilities::{ExternalKind, PolicyAction, PrincipalId, ResourceId, Role};

/// The types of principals. All four can also be resources.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Debug)]
pub enum PrincipalKind {
    /// A tenant's agent.
    Agent,
    /// A human or machine that manages the cluster.
    Operator,
    /// A service.
    ApiKey,
    /// The runtime.
    Node,
}

impl PrincipalKind {
    /// Every one of them.
    pub const ALL: &'static [Self] = &[Self::Agent, Self::Operator, Self::ApiKey, Self::Node];

    /// Its kind.
    #[must_use]
    pub const fn of(id: &PrincipalId) -> Self {
        match id {
            PrincipalId::Agent(_) => Self::Agent,
            PrincipalId::Operator(_) => Self::Operator,
            PrincipalId::ApiKey(_) => Self::ApiKey,
            PrincipalId::Node => Self::Node,
        }
    }

    /// Its type of entity.
    #[must_use]
    pub const fn kind(self) -> Kind {
        match self {
            Self::Agent => Kind::Agent,
            Self::Operator => Kind::Operator,
            Self::ApiKey => Kind::ApiKey,
            Self::Node => Kind::Node,
        }
    }
}

/// A type of entity.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Debug)]
pub enum Kind {
    /// A tenant's agent.
    Agent,
    /// A human or machine that manages the cluster.
    Operator,
    /// A key of a service.
    ApiKey,
    /// A node.
    Node,
    /// A tenant.
    Tenant,
    /// The cluster as a whole.
    Cluster,
    /// A policy document.
    Policy,
    /// A token.
    Token,
    /// The audit log.
    AuditLog,
    /// A certificate.
    Certificate,
    /// The deployment of an agent.
    Deployment,
    /// A message.
    Message,
    /// A role over everything: `Role::"viewer"`.
    Role,
    /// A group of operators and agents.
    Group,
    /// A secret: `Secret::"TENANT/NAME"`.
    Secret,
    /// A language model.
    Model,
    /// A server of tools.
    Tool,
    /// A webhook.
    Hook,
    /// An HTTP server: `Origin::"https://api.example.com"`. Its tenant is the one that calls it.
    Origin,
    /// PostgreSQL or Redis.
    Database,
}

impl Kind {
    /// Every one of them.
    pub const ALL: &'static [Self] = &[
        Self::Agent,
        Self::Operator,
        Self::ApiKey,
        Self::Node,
        Self::Tenant,
        Self::Cluster,
        Self::Policy,
        Self::Token,
        Self::AuditLog,
        Self::Certificate,
        Self::Deployment,
        Self::Message,
        Self::Role,
        Self::Group,
        Self::Secret,
        Self::Model,
        Self::Tool,
        Self::Hook,
        Self::Origin,
        Self::Database,
    ];

    /// Its name in policies.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Agent => "Agent",
            Self::Operator => "Operator",
            Self::ApiKey => "ApiKey",
            Self::Node => "Node",
            Self::Tenant => "Tenant",
            Self::Cluster => "Cluster",
            Self::Policy => "Policy",
            Self::Token => "Token",
            Self::AuditLog => "AuditLog",
            Self::Certificate => "Certificate",
            Self::Deployment => "Deployment",
            Self::Message => "Message",
            Self::Role => "Role",
            Self::Group => "Group",
            Self::Secret => "Secret",
            Self::Model => "Model",
            Self::Tool => "Tool",
            Self::Hook => "Hook",
            Self::Origin => "Origin",
            Self::Database => "Database",
        }
    }

    /// The one with that name in policies.
    pub(crate) fn named(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|kind| kind.as_str() == name)
    }

    /// The kind of a resource.
    #[must_use]
    pub const fn of(id: &ResourceId) -> Self {
        match id {
            ResourceId::Agent(_) => Self::Agent,
            ResourceId::Tenant(_) => Self::Tenant,
            ResourceId::Node(_) => Self::Node,
            ResourceId::Cluster => Self::Cluster,
            ResourceId::Policy(_) => Self::Policy,
            ResourceId::Token(_) => Self::Token,
            ResourceId::AuditLog => Self::AuditLog,
            ResourceId::Certificate(_) => Self::Certificate,
            ResourceId::Operator(_) => Self::Operator,
            ResourceId::ApiKey(_) => Self::ApiKey,
            ResourceId::Deployment(_) => Self::Deployment,
            ResourceId::Message(..) => Self::Message,
            ResourceId::Group(_) => Self::Group,
            ResourceId::External(ExternalKind::Secret, ..) => Self::Secret,
            ResourceId::External(ExternalKind::Model, ..) => Self::Model,
            ResourceId::External(ExternalKind::Tool, ..) => Self::Tool,
            ResourceId::External(ExternalKind::Hook, ..) => Self::Hook,
            ResourceId::External(ExternalKind::Origin, ..) => Self::Origin,
            ResourceId::External(ExternalKind::Database, ..) => Self::Database,
        }
    }

    const fn is_principal(self) -> bool {
        matches!(
            self,
            Self::Agent | Self::Operator | Self::ApiKey | Self::Node
        )
    }

    /// The types that it may be a member of.
    #[must_use]
    pub const fn parents(self) -> &'static [Self] {
        if self.is_principal() {
            &[Self::Role, Self::Group]
        } else {
            &[]
        }
    }

    /// Whether entities of this type always have a tenant; others may have one.
    const fn has_tenant_always(self) -> bool {
        matches!(
            self,
            Self::Agent
                | Self::Tenant
                | Self::Deployment
                | Self::Message
                | Self::Secret
                | Self::Model
                | Self::Tool
                | Self::Hook
                | Self::Origin
                | Self::Database
        )
    }

    /// Whether the schema gives it the attribute.
    pub(crate) fn has(self, attribute: &str) -> bool {
        match self {
            Self::Role | Self::Group => false,
            _ if attribute == "tenant" || attribute == "owner" => true,
            Self::Operator if attribute == "name" => true,
            Self::Operator | Self::ApiKey => {
                Role::ALL.iter().any(|role| role_of(*role) == attribute)
            }
            _ => false,
        }
    }
}

/// The types of resources of an action.
#[must_use]
pub const fn resources(action: PolicyAction) -> &'static [Kind] {
    use Kind::{
        Agent, ApiKey, AuditLog, Certificate, Cluster, Database, Deployment, Group, Hook, Message,
        Model, Node, Operator, Origin, Policy, Secret, Tenant, Token, Tool,
    };
    match action {
        PolicyAction::Send => &[Agent, Tenant, Operator, ApiKey, Node],
        PolicyAction::Deploy => &[Agent, Tenant, Operator, Node, Deployment],
        PolicyAction::Start | PolicyAction::Stop | PolicyAction::Remove => &[Agent, Deployment],
        PolicyAction::Freeze => &[Agent, Tenant, Cluster],
        PolicyAction::Replay => &[Agent, Tenant, Message],
        PolicyAction::Read => &[
            Agent,
            Operator,
            ApiKey,
            Node,
            Tenant,
            Cluster,
            Policy,
            Token,
            AuditLog,
            Certificate,
            Deployment,
            Message,
            Secret,
            Model,
            Tool,
            Hook,
            Database,
        ],
        PolicyAction::Logs => &[Agent, Tenant, Node],
        PolicyAction::Trace => &[Agent, Tenant, Message],
        PolicyAction::Metrics => &[Node],
        PolicyAction::Operate => &[Agent, Tenant, Operator, Node, Cluster],
        PolicyAction::PolicyWrite => &[Policy],
        PolicyAction::TokenCreate => &[Token, ApiKey, Agent],
        PolicyAction::Revoke => &[Token, ApiKey, Certificate, Operator],
        PolicyAction::AuditRead => &[AuditLog],
        PolicyAction::CertificateRotate => &[Certificate, Node, Cluster],
        PolicyAction::TenantAdmin | PolicyAction::Route => &[Tenant],
        PolicyAction::OperatorAdmin => &[Operator, ApiKey],
        PolicyAction::ClusterAdmin => &[Cluster, Node],
        PolicyAction::Connect => &[Agent, Tenant, Node],
        PolicyAction::KvRead
        | PolicyAction::KvWrite
        | PolicyAction::ContentRead
        | PolicyAction::Approve => &[Agent],
        PolicyAction::Register | PolicyAction::Configure => &[Secret, Model, Tool, Hook, Database],
        PolicyAction::Execute => &[Secret, Model, Tool, Database],
        PolicyAction::SecretRead => &[Secret],
        PolicyAction::Fetch => &[Origin],
        PolicyAction::GroupAdmin => &[Group],
    }
}

/// The groups that contain an action.
pub(crate) fn groups_of(action: PolicyAction) -> impl Iterator<Item = &'static str> {
    PolicyAction::GROUPS
        .iter()
        .filter(move |(_, members)| members.contains(&action))
        .map(|(group, _)| *group)
}

/// The attribute of an operator or key that lists the tenants in which it has the role.
#[must_use]
pub const fn role_of(role: Role) -> &'static str {
    match role {
        Role::Administrator => "administrator_of",
        Role::ProjectManager => "project_manager_of",
        Role::AgentDesigner => "agent_designer_of",
        Role::Operator => "operator_of",
        Role::Viewer => "viewer_of",
    }
}

/// An attribute of the context.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Circumstance {
    /// Its name.
    pub name: &'static str,
    /// Its type in Cedar; `None` for the clock, whose type depends on the time zones of the policies.
    pub cedar_type: Option<&'static str>,
    /// Whether every request has it.
    pub always: bool,
}

const fn circumstance(
    name: &'static str,
    cedar_type: Option<&'static str>,
    always: bool,
) -> Circumstance {
    Circumstance {
        name,
        cedar_type,
        always,
    }
}

/// The type of `context.device`.
const DEVICE: &str = "{os: String, posture: String, version: String, client: String, disk_encrypted: Bool, screen_lock: Bool}";

/// The attributes of the context. At most 16, because `Reads` has one bit for each.
pub const CONTEXT: &[Circumstance] = &[
    circumstance("time", Some("Long"), true),
    circumstance("clock", None, true),
    circumstance("device", Some(DEVICE), false),
    circumstance("address", Some("ipaddr"), false),
    circumstance("risk", Some("Long"), false),
    circumstance("classification", Some("String"), false),
    circumstance("performative", Some("String"), false),
    circumstance("size", Some("Long"), false),
    circumstance("dst_ip", Some("ipaddr"), false),
    circumstance("dst_port", Some("Long"), false),
    circumstance("protocol", Some("String"), false),
    circumstance("network", Some("ipaddr"), false),
    circumstance("entity", Some("String"), false),
    circumstance("sender_entity", Some("String"), false),
];

/// The Cedar schema, for policies that read the clocks of `zones`.
#[must_use]
pub fn text<'zones>(zones: impl IntoIterator<Item = &'zones str>) -> String {
    text_with(zones, &[])
}

/// The same for an approval rule, whose context always has the attributes of `call`: names with their Cedar types.
pub(crate) fn text_with<'zones>(
    zones: impl IntoIterator<Item = &'zones str>,
    call: &[(&str, String)],
) -> String {
    let mut text = String::from("// Written from Caxton's own types; do not edit.\n");
    for kind in Kind::ALL {
        entity(&mut text, *kind);
    }
    for (group, _) in PolicyAction::GROUPS {
        // INVARIANT: writing into a `String` cannot fail. That applies to each `let _` of this file.
        let _ = writeln!(text, "action \"{group}\";");
    }
    context(&mut text, zones, call);
    for action in PolicyAction::ALL {
        let groups: Vec<_> = groups_of(*action)
            .map(|group| format!("\"{group}\""))
            .collect();
        let within = match groups.as_slice() {
            [] => String::new(),
            groups => format!(" in [{}]", groups.join(", ")),
        };
        let _ = writeln!(
            text,
            "action \"{action}\"{within} appliesTo {{ principal: [{}], resource: [{}], context: Circumstances }};",
            names(PrincipalKind::ALL.iter().map(|principal| principal.kind())),
            names(resources(*action).iter().copied()),
        );
    }
    text
}

fn names(kinds: impl Iterator<Item = Kind>) -> String {
    kinds.map(Kind::as_str).collect::<Vec<_>>().join(", ")
}

fn entity(text: &mut String, kind: Kind) {
    let _ = write!(text, "entity {}", kind.as_str());
    if kind.is_principal() {
        let _ = write!(text, " in [{}]", names(kind.parents().iter().copied()));
    }
    if !matches!(kind, Kind::Role | Kind::Group) {
        let may = if kind.has_tenant_always() { "" } else { "?" };
        let _ = write!(text, " {{ tenant{may}: Tenant, owner?: Operator");
        if kind.has("name") {
            text.push_str(", name: String");
        }
        if matches!(kind, Kind::Operator | Kind::ApiKey) {
            for role in Role::ALL {
                let _ = write!(text, ", {}: Set<Tenant>", role_of(*role));
            }
        }
        text.push_str(" }");
    }
    if kind.is_principal() {
        text.push_str(" tags String");
    }
    text.push_str(";\n");
}

fn context<'zones>(
    text: &mut String,
    zones: impl IntoIterator<Item = &'zones str>,
    call: &[(&str, String)],
) {
    text.push_str("type Circumstances = {\n");
    let mut zones = Some(zones);
    for (name, cedar_type) in call {
        let _ = writeln!(text, "  {name}: {cedar_type},");
    }
    for one in CONTEXT {
        if call.iter().any(|(name, _)| *name == one.name) {
            continue;
        }
        let may = if one.always { "" } else { "?" };
        let _ = write!(text, "  {}{may}: ", one.name);
        match (one.cedar_type, zones.take()) {
            (Some(of), untouched) => {
                zones = untouched;
                text.push_str(of);
            }
            (None, clocks) => {
                text.push_str("{ ");
                for zone in clocks.into_iter().flatten() {
                    let _ = write!(text, "{zone:?}: {{ weekday: String, minute: Long }}, ");
                }
                text.push('}');
            }
        }
        text.push_str(",\n");
    }
    text.push_str("};\n");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn schema_is_valid_with_any_time_zones() {
        for zones in [&[][..], &["Europe/Berlin", "Etc/GMT+5"][..]] {
            let text = text(zones.iter().copied());
            let read = cedar_policy::Schema::from_cedarschema_str(&text);
            let (_, warnings) = read.unwrap_or_else(|error| panic!("{text}\n{error:?}"));
            assert_eq!(warnings.count(), 0);
        }
    }

    #[test]
    fn every_action_applies_to_something_and_every_group_has_members() {
        for action in PolicyAction::ALL {
            assert!(!resources(*action).is_empty(), "{action}");
        }
        for (group, members) in PolicyAction::GROUPS {
            assert!(!members.is_empty(), "{group}");
            assert_eq!(
                PolicyAction::from_word(group),
                None,
                "{group} is an action too"
            );
        }
    }
}
