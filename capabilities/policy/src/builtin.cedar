// The built-in policies of every cluster. docs/operating/policy.md describes the roles.

// The owner of the node. Omitted if the node has none.
@id("owner")
permit (principal == Operator::"OWNER", action, resource);

// Agents of one tenant may send to each other.
@id("same-tenant")
permit (principal is Agent, action == Action::"send", resource is Agent)
when { resource.tenant == principal.tenant };

// An agent may answer any requester. The gateway delivers to an operator or a service only while a request waits.
@id("answer")
permit (principal is Agent, action == Action::"send", resource)
when { resource is Operator || resource is ApiKey || resource is Node };

// The runtime may send its own answers.
@id("runtime")
permit (principal is Node, action == Action::"send", resource);

// An agent may use what its tenant has outside the cluster, as far as its token and the grants of secrets allow.
@id("external")
permit (principal is Agent, action in [Action::"execute", Action::"secret-read", Action::"fetch"], resource)
when { resource.tenant == principal.tenant };

// An enrolled remote agent may open a session. Flows through the tunnel and routes need a policy.
@id("session")
permit (principal is Agent, action == Action::"connect", resource is Node);

// A webhook may send. The node sends only to the agent that the webhook names.
@id("webhook")
permit (principal is Operator, action == Action::"send", resource is Agent)
when { principal.hasTag("webhook") && principal has tenant && principal.tenant == resource.tenant };

// An operator's own API key never has more rights than the operator.
@id("own-keys")
permit (
  principal is Operator,
  action in [Action::"token-create", Action::"read", Action::"revoke"],
  resource is ApiKey
)
when { resource has owner && resource.owner == principal };

// Roles in the whole cluster.

@id("administrator")
permit (principal in Role::"administrator", action, resource);

@id("project-manager")
permit (
  principal in Role::"project-manager",
  action in [Action::"manage", Action::"observe", Action::"send", Action::"replay", Action::"freeze",
    Action::"token-create", Action::"revoke", Action::"audit-read", Action::"tenant-admin", Action::"approve"],
  resource
)
when { resource has tenant && (action != Action::"revoke" || resource is Token || resource is ApiKey) };

@id("agent-designer")
permit (
  principal in Role::"agent-designer",
  action in [Action::"deploy", Action::"start", Action::"stop", Action::"replay", Action::"observe", Action::"send"],
  resource
)
when {
  resource is Agent || resource is Deployment || resource is Message ||
  (resource is Tenant &&
    (action == Action::"send" || action == Action::"deploy" || action == Action::"logs" || action == Action::"replay"))
};

// Designers see the data of the agents that they deployed themselves.
@id("agent-designer-own-data")
permit (
  principal is Operator in Role::"agent-designer",
  action in [Action::"kv-read", Action::"content-read"],
  resource is Agent
)
when { resource has owner && resource.owner == principal };

@id("operator")
permit (
  principal in Role::"operator",
  action in [Action::"run", Action::"observe", Action::"freeze", Action::"certificate-rotate"],
  resource
)
when {
  resource is Agent || resource is Deployment || resource is Message || resource is Tenant ||
  resource is Node || resource is Cluster || resource is Certificate
};

@id("viewer")
permit (principal in Role::"viewer", action in Action::"observe", resource)
when {
  resource is Agent || resource is Deployment || resource is Message || resource is Tenant ||
  resource is Node || resource is Cluster || resource is Certificate
};

// The same roles in one tenant. A role in one tenant does not permit changes of policies or operators: both affect
// other tenants.

@id("tenant-administrator")
permit (principal, action, resource)
when {
  principal has administrator_of && resource has tenant && principal.administrator_of.contains(resource.tenant) &&
  action != Action::"policy-write" && action != Action::"operator-admin" && !(resource is Operator && action == Action::"revoke")
};

@id("tenant-project-manager")
permit (
  principal,
  action in [Action::"manage", Action::"observe", Action::"send", Action::"replay", Action::"freeze",
    Action::"token-create", Action::"revoke", Action::"audit-read", Action::"tenant-admin", Action::"approve"],
  resource
)
when {
  principal has project_manager_of && resource has tenant && principal.project_manager_of.contains(resource.tenant) &&
  (action != Action::"revoke" || resource is Token || resource is ApiKey)
};

@id("tenant-agent-designer")
permit (
  principal,
  action in [Action::"deploy", Action::"start", Action::"stop", Action::"replay", Action::"observe", Action::"send"],
  resource
)
when {
  principal has agent_designer_of && resource has tenant && principal.agent_designer_of.contains(resource.tenant) &&
  (resource is Agent || resource is Deployment || resource is Message ||
   (resource is Tenant &&
    (action == Action::"send" || action == Action::"deploy" || action == Action::"logs" || action == Action::"replay")))
};

@id("tenant-agent-designer-own-data")
permit (principal is Operator, action in [Action::"kv-read", Action::"content-read"], resource is Agent)
when {
  resource has owner && resource.owner == principal && principal.agent_designer_of.contains(resource.tenant)
};

@id("tenant-operator")
permit (principal, action in [Action::"run", Action::"observe", Action::"freeze"], resource)
when {
  principal has operator_of && resource has tenant && principal.operator_of.contains(resource.tenant) &&
  (resource is Agent || resource is Deployment || resource is Message || resource is Tenant)
};

@id("tenant-viewer")
permit (principal, action in Action::"observe", resource)
when {
  principal has viewer_of && resource has tenant && principal.viewer_of.contains(resource.tenant) &&
  (resource is Agent || resource is Deployment || resource is Message || resource is Tenant)
};

// Secrets, models, tools, webhooks and HTTP servers, by a role in the cluster or in their tenant. Only administrators
// have `secret-read`.

@id("external-manager")
permit (
  principal,
  action in [Action::"register", Action::"configure", Action::"execute", Action::"fetch"],
  resource
)
when {
  principal in Role::"project-manager" ||
  (principal has project_manager_of && principal.project_manager_of.contains(resource.tenant))
};

@id("external-designer")
permit (principal, action in [Action::"execute", Action::"fetch"], resource)
when {
  !(resource is Secret) &&
  (principal in Role::"agent-designer" ||
   (principal has agent_designer_of && principal.agent_designer_of.contains(resource.tenant)))
};

@id("external-viewer")
permit (principal, action == Action::"read", resource)
when {
  (resource is Secret || resource is Model || resource is Tool || resource is Hook || resource is Database) &&
  (principal in Role::"agent-designer" || principal in Role::"operator" || principal in Role::"viewer" ||
   (principal has agent_designer_of && principal.agent_designer_of.contains(resource.tenant)) ||
   (principal has operator_of && principal.operator_of.contains(resource.tenant)) ||
   (principal has viewer_of && principal.viewer_of.contains(resource.tenant)))
};
