//! Requests in YAML: test cases of policies, and the request of an `explain`.
//!
//! A case has a request and the expected decision. Running cases changes nothing.

use std::{collections::BTreeMap, net::IpAddr, sync::Arc};

use caxton_capabilities::{
    Address, Destination, Device, ExternalKind, Name, PolicyAction, PolicyContext, PolicyPrincipal,
    PolicyRequest, PolicyResource, PrincipalFacts, PrincipalId, ResourceId, Role, Ruling, TenantId,
};
use jiff::Timestamp;
use serde::{Deserialize, Deserializer, de};

use crate::{
    approval::CallContent,
    directory::Directory,
    engine::Engine,
    problem::{Problem, shown},
    yaml,
};

/// Longest file of cases, in bytes.
pub const CASES_BYTES_MAX: usize = 1 << 20;

/// A file of cases.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Cases {
    cases: Vec<Case>,
}

/// A request and the expected decision.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Case {
    /// The name of the case.
    pub name: String,
    #[serde(rename = "request")]
    asked: Asked,
    #[serde(rename = "expect")]
    expected: Expected,
    /// The rule that must determine the decision.
    #[serde(default)]
    rule: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Expected {
    Permit,
    /// Permitted, but only after an approval.
    Hold,
    Deny,
}

impl Expected {
    const fn word(self) -> &'static str {
        match self {
            Self::Permit => "permit",
            Self::Hold => "hold",
            Self::Deny => "deny",
        }
    }
}

/// A decision for people, with the approval rules that hold its request.
#[must_use]
pub fn decision_text(ruling: &Ruling, held_by: &[String]) -> String {
    if held_by.is_empty() {
        return ruling.public_text();
    }
    format!(
        "{}, and held for approval by {}",
        ruling.public_text(),
        held_by.join(", ")
    )
}

/// The result of a case.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CaseResult {
    /// The case's name.
    pub name: String,
    /// The decision.
    pub ruling: Ruling,
    /// The approval rules that hold the request, if it is permitted.
    pub held_by: Vec<String>,
    /// How the decision differs from the expected one; `None` if it does not.
    pub failure: Option<String>,
}

impl Cases {
    /// Reads a file.
    ///
    /// # Errors
    /// The file is malformed: an unknown key or value, with its position, or the file is too large.
    pub fn decode(bytes: &[u8]) -> Result<Self, Problem> {
        yaml::read(bytes, CASES_BYTES_MAX)
    }

    /// The cases, in their order.
    #[must_use]
    pub fn all(&self) -> &[Case] {
        &self.cases
    }

    /// Runs each case on the engine, without its cache.
    #[must_use]
    pub fn run(&self, engine: &Arc<Engine>) -> Vec<CaseResult> {
        self.cases.iter().map(|case| case.run(engine)).collect()
    }
}

impl Case {
    /// The request of the case.
    #[must_use]
    pub fn request(&self) -> PolicyRequest {
        self.asked.request()
    }

    fn run(&self, engine: &Arc<Engine>) -> CaseResult {
        let question = self.asked.question();
        let engine = engine.beside(question.directory.clone());
        let ruling = engine.decide_anew(&question.request);
        let mut held_by = engine.holding_rules(&question);
        held_by.retain(|_| ruling.is_permit());
        let is = match (ruling.is_permit(), held_by.is_empty()) {
            (true, true) => Expected::Permit,
            (true, false) => Expected::Hold,
            (false, _) => Expected::Deny,
        };
        let has_decided = |rule: &str| match is {
            Expected::Hold => held_by.iter().any(|one| one == rule),
            Expected::Permit | Expected::Deny => ruling.rules().iter().any(|one| &**one == rule),
        };
        let unmet = if is == self.expected {
            let missing = self.rule.as_deref().filter(|rule| !has_decided(rule));
            missing.map(|rule| format!("rule `{}`", shown(rule)))
        } else {
            Some(format!("`{}`", self.expected.word()))
        };
        let decision = decision_text(&ruling, &held_by);
        let failure = unmet.map(|unmet| format!("{decision}, but the case expects {unmet}"));
        CaseResult {
            name: shown(&self.name),
            ruling,
            held_by,
            failure,
        }
    }
}

/// One request, with the operators and tenants that it refers to.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Question {
    /// The request.
    pub request: PolicyRequest,
    /// The operators and tenants that it refers to.
    pub directory: Directory,
    pub(crate) call: DescribedCall,
}

/// The facts in a request's `context` that only approval rules read.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct DescribedCall {
    method: Option<String>,
    path: Option<String>,
    tool: Option<String>,
    json: String,
}

impl DescribedCall {
    pub(crate) fn content(&self) -> CallContent<'_> {
        CallContent {
            method: self.method.as_deref(),
            path: self.path.as_deref(),
            tool: self.tool.as_deref(),
            json: self.json.as_bytes(),
        }
    }
}

/// Reads one request.
///
/// # Errors
/// The request is malformed, with the position.
pub fn decode_request(bytes: &[u8]) -> Result<Question, Problem> {
    let asked: Asked = yaml::read(bytes, CASES_BYTES_MAX)?;
    Ok(asked.question())
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Asked {
    principal: Who,
    #[serde(default)]
    owner: Option<Name>,
    #[serde(default)]
    tenant: Option<TenantId>,
    #[serde(default)]
    groups: Vec<Arc<str>>,
    #[serde(default)]
    roles: Vec<HeldRole>,
    #[serde(default)]
    attributes: BTreeMap<Arc<str>, Arc<str>>,
    #[serde(deserialize_with = "action")]
    action: PolicyAction,
    resource: What,
    #[serde(default)]
    resource_tenant: Option<TenantId>,
    #[serde(default)]
    resource_owner: Option<Name>,
    #[serde(default)]
    context: Circumstances,
    #[serde(default)]
    operators: BTreeMap<Name, Listed>,
    #[serde(default)]
    agents: BTreeMap<Address, ListedAgent>,
    #[serde(default)]
    tenants: BTreeMap<TenantId, OwnedTenant>,
}

/// An operator whom the request refers to.
#[derive(Clone, Default, Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct Listed {
    groups: Vec<Arc<str>>,
    roles: Vec<HeldRole>,
    attributes: BTreeMap<Arc<str>, Arc<str>>,
}

/// An agent that the request refers to.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct ListedAgent {
    groups: Vec<Arc<str>>,
}

/// A tenant that the request refers to.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct OwnedTenant {
    owner: Name,
}

#[derive(Clone, Default, Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct Circumstances {
    time: Option<Timestamp>,
    device: Option<SeenDevice>,
    address: Option<IpAddr>,
    risk: Option<u8>,
    classification: Option<Arc<str>>,
    performative: Option<Arc<str>>,
    size: Option<u32>,
    destination: Option<Far>,
    #[serde(deserialize_with = "network")]
    network: Option<(IpAddr, u8)>,
    method: Option<String>,
    path: Option<String>,
    tool: Option<String>,
    arguments: serde_json::Value,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct SeenDevice {
    os: Arc<str>,
    posture: Arc<str>,
    #[serde(default)]
    version: Arc<str>,
    #[serde(default)]
    client: Arc<str>,
    #[serde(default)]
    disk_encrypted: bool,
    #[serde(default)]
    screen_lock: bool,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Far {
    address: IpAddr,
    port: u16,
    protocol: Arc<str>,
}

impl Listed {
    fn facts(&self) -> PrincipalFacts {
        let held = |held: &HeldRole| held.1.clone().map(|tenant| (held.0, tenant));
        PrincipalFacts {
            tenant: None,
            groups: self.groups.iter().cloned().collect(),
            roles: (self.roles.iter())
                .filter(|held| held.1.is_none())
                .map(|held| held.0)
                .collect(),
            tenant_roles: self.roles.iter().filter_map(held).collect(),
            attributes: self.attributes.clone(),
        }
    }
}

impl Asked {
    fn question(&self) -> Question {
        Question {
            request: self.request(),
            directory: self.directory(),
            call: DescribedCall {
                method: self.context.method.clone(),
                path: self.context.path.clone(),
                tool: self.context.tool.clone(),
                json: self.context.arguments.to_string(),
            },
        }
    }

    fn directory(&self) -> Directory {
        let operators = self.operators.iter();
        let operators = operators.map(|(name, listed)| (name.clone(), Arc::new(listed.facts())));
        let owners = self.tenants.iter();
        let owners = owners.map(|(tenant, owned)| (tenant.clone(), owned.owner.clone()));
        let agents = self.agents.iter().map(|(address, listed)| {
            let facts = PrincipalFacts {
                groups: listed.groups.iter().cloned().collect(),
                ..PrincipalFacts::default()
            };
            (address.without_entity().into_owned(), Arc::new(facts))
        });
        Directory {
            operators: operators.collect(),
            agents: agents.collect(),
            tenant_owners: owners.collect(),
        }
    }

    fn request(&self) -> PolicyRequest {
        let own = Listed {
            groups: self.groups.clone(),
            roles: self.roles.clone(),
            attributes: self.attributes.clone(),
        };
        let facts = PrincipalFacts {
            tenant: self.tenant.clone(),
            ..own.facts()
        };
        let owner = match &self.resource.0 {
            ResourceId::Tenant(tenant) => self.tenants.get(tenant).map(|owned| &owned.owner),
            _ => None,
        };
        PolicyRequest {
            principal: PolicyPrincipal {
                id: self.principal.0.clone(),
                owner: self.owner.clone(),
                facts: Arc::new(facts),
            },
            action: self.action,
            resource: PolicyResource {
                id: self.resource.0.clone(),
                of_tenant: self.resource_tenant.clone(),
                owner: self.resource_owner.as_ref().or(owner).cloned(),
            },
            context: self.context.context(),
        }
    }
}

impl Circumstances {
    fn context(&self) -> PolicyContext {
        PolicyContext {
            now_ms: self.time.map_or(0, Timestamp::as_millisecond),
            device: self.device.as_ref().map(|device| Device {
                os: Arc::clone(&device.os),
                posture: Arc::clone(&device.posture),
                version: Arc::clone(&device.version),
                client: Arc::clone(&device.client),
                disk_encrypted: device.disk_encrypted,
                screen_lock: device.screen_lock,
            }),
            address: self.address,
            network: self.network,
            risk: self.risk,
            classification: self.classification.clone(),
            performative: self.performative.clone(),
            size_bytes: self.size,
            destination: self.destination.as_ref().map(|to| Destination {
                address: to.address,
                port: to.port,
                protocol: Arc::clone(&to.protocol),
            }),
        }
    }
}

/// `acme/one`, `operator:ada`, `key:exporter` or `node`.
#[derive(Clone, Debug)]
struct Who(PrincipalId);

/// `viewer`, or `viewer of acme`.
#[derive(Clone, Debug)]
struct HeldRole(Role, Option<TenantId>);

/// `agent:acme/one`, `tenant:acme`, `node`, `cluster`, …
#[derive(Clone, Debug)]
struct What(ResourceId);

fn who(text: &str) -> Option<Who> {
    let id = match text.split_once(':') {
        Some(("operator", name)) => PrincipalId::Operator(name.parse().ok()?),
        Some(("key", name)) => PrincipalId::ApiKey(name.parse().ok()?),
        None if text == "node" => PrincipalId::Node,
        _ => PrincipalId::Agent(Address::parse_actor(text).ok()?),
    };
    Some(Who(id))
}

fn held(text: &str) -> Option<HeldRole> {
    let (role, tenant) = match text.split_once(" of ") {
        Some((role, tenant)) => (role, Some(tenant.parse().ok()?)),
        None => (text, None),
    };
    Some(HeldRole(Role::from_word(role)?, tenant))
}

fn what(text: &str) -> Option<What> {
    let id = match text.split_once(':') {
        None => match text {
            "node" => ResourceId::Node(None),
            "cluster" => ResourceId::Cluster,
            "audit" => ResourceId::AuditLog,
            _ => return None,
        },
        Some((kind, name)) => match kind {
            "agent" => ResourceId::Agent(Address::parse_actor(name).ok()?),
            "tenant" => ResourceId::Tenant(name.parse().ok()?),
            "node" => ResourceId::Node(Some(name.parse().ok()?)),
            "policy" => ResourceId::Policy(name.parse().ok()?),
            "token" => ResourceId::Token(name.into()),
            "certificate" => ResourceId::Certificate(name.into()),
            "operator" => ResourceId::Operator(name.parse().ok()?),
            "key" => ResourceId::ApiKey(name.parse().ok()?),
            "group" => ResourceId::Group(name.parse().ok()?),
            "deployment" => ResourceId::Deployment(name.parse().ok()?),
            "message" => {
                let (tenant, id) = name.split_once('/')?;
                ResourceId::Message(tenant.parse().ok()?, id.into())
            }
            kind => {
                let (tenant, name) = name.split_once('/')?;
                ResourceId::External(
                    ExternalKind::from_word(kind)?,
                    tenant.parse().ok()?,
                    name.into(),
                )
            }
        },
    };
    Some(What(id))
}

fn word<'de, D: Deserializer<'de>, T>(
    deserializer: D,
    read: fn(&str) -> Option<T>,
    what: &str,
) -> Result<T, D::Error> {
    let text = String::deserialize(deserializer)?;
    read(&text).ok_or_else(|| de::Error::custom(format!("`{}` is not {what}", shown(&text))))
}

impl<'de> Deserialize<'de> for Who {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let what = "a principal: `tenant/agent`, `operator:name`, `key:name` or `node`";
        word(deserializer, who, what)
    }
}

impl<'de> Deserialize<'de> for HeldRole {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        word(deserializer, held, "a role: `viewer`, or `viewer of acme`")
    }
}

impl<'de> Deserialize<'de> for What {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let what = "a resource: `agent:tenant/name`, `tenant:name`, `node`, `cluster`, `audit`, …";
        word(deserializer, self::what, what)
    }
}

fn network<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<(IpAddr, u8)>, D::Error> {
    let read = |text: &str| {
        let (address, bits) = text.split_once('/')?;
        let (address, bits): (IpAddr, u8) = (address.parse().ok()?, bits.parse().ok()?);
        (bits <= if address.is_ipv4() { 32 } else { 128 }).then_some((address, bits))
    };
    word(deserializer, read, "a network, such as `10.20.0.0/16`").map(Some)
}

fn action<'de, D: Deserializer<'de>>(deserializer: D) -> Result<PolicyAction, D::Error> {
    word(
        deserializer,
        PolicyAction::from_word,
        "an action, such as `send`",
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Position, Source, load};

    const FILE: &str = "\
cases:
  - name: a viewer of acme sees acme
    request: {principal: \"operator:eve\", roles: [viewer of acme], action: read, resource: \"agent:acme/one\"}
    expect: permit
    rule: builtin/tenant-viewer
  - name: and nothing else
    request:
      principal: operator:eve
      roles: [viewer of acme]
      action: read
      resource: agent:beta/one
      context: {time: 2026-11-22T10:00:00Z, device: {os: Linux, posture: compliant}, risk: 3}
    expect: deny
";

    fn outcomes(text: &str) -> Vec<CaseResult> {
        let engine = load(&Source {
            epoch: 1,
            owner: None,
            documents: &[],
        });
        Cases::decode(text.as_bytes())
            .unwrap()
            .run(&Arc::new(engine.unwrap()))
    }

    #[test]
    fn failed_cases_report_the_difference() {
        assert!(outcomes(FILE).iter().all(|one| one.failure.is_none()));
        let failed = outcomes(&FILE.replace("expect: deny", "expect: permit"));
        assert_eq!(failed[0].failure, None);
        let why = failed[1].failure.as_deref().unwrap();
        assert!(why.contains("no rule permits this request"), "{why}");
        let failed = outcomes(&FILE.replace("builtin/tenant-viewer", "builtin/viewer"));
        let why = failed[0].failure.as_deref().unwrap();
        assert!(why.contains("permitted by builtin/tenant-viewer"), "{why}");
    }

    #[test]
    fn case_shows_whether_an_approval_rule_holds_its_call() {
        let document = crate::PolicyDocument {
            name: "shop".parse().unwrap(),
            version: 1,
            author: "ada".parse().unwrap(),
            text: r#"@id("tools") permit (principal, action == Action::"execute", resource == Tool::"acme/shop");
                @id("refunds") @approval forbid (principal, action == Action::"execute", resource == Tool::"acme/shop")
                when { context.tool == "refund" && context.arguments.amount > 100 };"#.to_owned(),
        };
        let source = Source {
            epoch: 1,
            owner: None,
            documents: &[document],
        };
        let engine = Arc::new(load(&source).unwrap());
        let failure = |context: &str, expect: &str| {
            let request = format!(
                "{{principal: acme/desk, action: execute, resource: 'tool:acme/shop', context: {{{context}}}}}"
            );
            let file = format!("cases: [{{name: a, request: {request}, expect: {expect}}}]");
            Cases::decode(file.as_bytes())
                .unwrap()
                .run(&engine)
                .remove(0)
                .failure
        };
        for (context, expect) in [
            ("tool: refund, arguments: {amount: 100}", "permit"),
            (
                "tool: refund, arguments: {amount: 100.01}",
                "hold, rule: shop/refunds",
            ),
            ("tool: price", "permit"),
            ("tool: refund", "hold"),
        ] {
            assert_eq!(failure(context, expect), None, "{context}");
        }
        let why = failure("tool: refund, arguments: {amount: 500}", "permit").unwrap();
        assert!(why.contains("held for approval by shop/refunds"), "{why}");
    }

    #[track_caller]
    fn refused(find: &str, replace: &str, line: usize) {
        assert!(FILE.contains(find));
        let problem = Cases::decode(FILE.replace(find, replace).as_bytes()).unwrap_err();
        assert_eq!(
            problem.place.map(|Position { line, .. }| line),
            Some(line),
            "{problem}"
        );
    }

    #[test]
    fn unknown_key_or_value_is_an_error_with_its_position() {
        refused("expect: permit", "expected: permit", 4);
        refused("action: read\n", "action: raed\n", 10);
        refused("resource: agent:beta", "resource: agnet:beta", 11);
        refused("principal: operator:eve\n", "principal: human:eve\n", 8);
        refused("posture:", "postur:", 12);
        refused(
            "      roles: [viewer of acme]",
            "      roles: [viewer in acme]",
            9,
        );
    }

    #[test]
    fn request_is_read_with_all_its_facts() {
        let asked = decode_request(
            b"principal: acme/one
owner: ada
groups: [makers]
attributes: {level: senior}
action: connect
resource: message:acme/msg_1
resource_owner: eve
context:
  time: 1970-01-01T00:00:01Z
  address: 10.0.0.1
  classification: secret
  performative: request
  size: 7
  destination: {address: 10.1.1.1, port: 22, protocol: tcp}
operators: {ada: {roles: [viewer of acme], groups: [staff]}}
tenants: {acme: {owner: eve}}
",
        )
        .unwrap();
        let Question {
            request: asked,
            directory,
            ..
        } = asked;
        assert_eq!(directory.operators.len(), 1);
        assert_eq!(directory.tenant_owners.len(), 1);
        assert_eq!(asked.context.now_ms, 1_000);
        assert_eq!(asked.context.destination.as_ref().unwrap().port, 22);
        assert_eq!(asked.principal.facts.groups.len(), 1);
        assert_eq!(asked.resource.tenant().unwrap().as_str(), "acme");
        let request = Cases::decode(FILE.as_bytes()).unwrap().all()[1].request();
        assert_eq!(request.context.risk, Some(3));
    }
}
