//! Warnings about rules that are probably mistakes: redundant, too broad, or contradictory.
//!
//! Rules are compared by form, not by proof: conditions that are written differently are taken for different.
//! So warnings are correct but not complete.

use std::{collections::BTreeSet, fmt};

use caxton_capabilities::{Address, Name, PolicyAction, WebOrigin};
use cedar_policy::{
    ValidationResult, ValidationWarning,
    pst::{
        ActionConstraint, EntityOrSlot, EntityType, EntityUID, PrincipalConstraint,
        ResourceConstraint, Template,
    },
};

use crate::{
    document::PolicyDocument,
    load::{Read, Rule, builtin, check, read, schema, validate, zones},
    problem::{Position, Problem, shown},
    reads::{asks_more_of_agents, impossible_contexts},
    schema::groups_of,
};

/// The code of a lint.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Code {
    /// The document does not load.
    Invalid,
    /// Another rule already covers this one.
    Shadowed,
    /// The rule permits every principal on every resource.
    Unconditional,
    /// The rule reads the clock of an unknown time zone.
    UnknownZone,
    /// The rule permits only what another rule forbids.
    Contradiction,
    /// The rule can never apply.
    NeverApplies,
    /// The rule contains characters that look like others.
    Confusable,
    /// The rule forbids everything to everyone, the owner included.
    LockOut,
    /// The rule reads facts that requests by agents never have.
    UnknownFact,
    /// An unconditional deny that an import left out.
    DefaultDeny,
    /// The rule looks like an approval rule, but is not one. It loads, because a stored policy may have this form.
    NoApprovalRule,
}

impl Code {
    /// Every one of them.
    pub const ALL: &'static [Self] = &[
        Self::Invalid,
        Self::Shadowed,
        Self::Unconditional,
        Self::UnknownZone,
        Self::Contradiction,
        Self::NeverApplies,
        Self::Confusable,
        Self::LockOut,
        Self::UnknownFact,
        Self::DefaultDeny,
        Self::NoApprovalRule,
    ];

    /// The code as text.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Invalid => "CX-POL-000",
            Self::Shadowed => "CX-POL-001",
            Self::Unconditional => "CX-POL-002",
            Self::UnknownZone => "CX-POL-004",
            Self::Contradiction => "CX-POL-005",
            Self::NeverApplies => "CX-POL-006",
            Self::Confusable => "CX-POL-007",
            Self::LockOut => "CX-POL-008",
            Self::UnknownFact => "CX-POL-009",
            Self::DefaultDeny => "CX-POL-012",
            Self::NoApprovalRule => "CX-POL-013",
        }
    }

    /// Whether it is an error: the document must not be put in force.
    #[must_use]
    pub const fn is_error(self) -> bool {
        matches!(
            self,
            Self::Invalid | Self::UnknownZone | Self::LockOut | Self::NoApprovalRule
        )
    }
}

impl fmt::Display for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// One probable mistake.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Lint {
    /// The code.
    pub code: Code,
    /// The document.
    pub document: Name,
    /// The rule; empty if the text could not be parsed.
    pub rule: String,
    /// The position in the Cedar text.
    pub place: Option<Position>,
    /// What is wrong.
    pub message: String,
}

impl Lint {
    pub(crate) fn new(code: Code, document: &Name, rule: &str, message: &str) -> Self {
        Self {
            code,
            document: document.clone(),
            rule: rule.to_owned(),
            place: None,
            message: shown(message),
        }
    }

    fn of(code: Code, rule: &Rule, message: &str) -> Self {
        Self {
            place: rule.place,
            ..Self::new(code, &rule.document, rule.own_name(), message)
        }
    }

    fn of_problem(code: Code, document: &PolicyDocument, problem: Problem) -> Self {
        Self {
            place: problem.place,
            ..Self::new(
                code,
                &document.name,
                problem.rule.as_deref().unwrap_or_default(),
                &problem.message,
            )
        }
    }
}

/// Checks documents, each by itself and against the others. Results are sorted by document and position.
#[must_use]
pub fn lint(documents: &[PolicyDocument]) -> Vec<Lint> {
    let mut lints = Vec::new();
    let mut sound = vec![];
    for document in documents {
        let mut problems = Vec::new();
        let read = read(document, &mut problems);
        let mut unknown = Vec::new();
        let zones = zones(std::slice::from_ref(&read), &mut unknown);
        let unknown = unknown
            .into_iter()
            .map(|problem| (Code::UnknownZone, problem));
        let mut all: Vec<_> = unknown.collect();
        if all.is_empty() {
            match schema(&zones) {
                Ok(schema) => {
                    check(&read, &schema, &mut problems);
                    warnings(&read, &schema, &mut lints);
                }
                Err(wrong) => problems.extend(wrong.lines().iter().cloned()),
            }
        }
        all.extend(problems.into_iter().map(|problem| (Code::Invalid, problem)));
        let told = all.into_iter();
        lints.extend(told.map(|(code, problem)| Lint::of_problem(code, document, problem)));
        sound.push(read);
    }
    let rules: Vec<&Rule> = sound.iter().flat_map(|read| &read.rules).collect();
    alone(&rules, &mut lints);
    beside_each_other(&rules, &mut lints);
    let order = |name: &Name| documents.iter().position(|document| document.name == *name);
    lints.sort_by_key(|lint| (order(&lint.document), lint.place, lint.code));
    lints
}

fn warnings(read: &Read, schema: &cedar_policy::Schema, lints: &mut Vec<Lint>) {
    let Ok(results) = validate(read, schema) else {
        return; // Two rules have the same name, which is reported elsewhere.
    };
    let mut seen = BTreeSet::new();
    for warning in results
        .iter()
        .flat_map(ValidationResult::validation_warnings)
    {
        let (code, message) = match warning {
            ValidationWarning::ImpossiblePolicy(_)
            | ValidationWarning::InvalidActionApplication(_) => {
                (Code::NeverApplies, "the rule can never apply".to_owned())
            }
            other => (Code::Confusable, other.to_string()),
        };
        let id = warning.policy_id().to_string();
        let rule = read.rules.iter().find(|rule| *rule.name == *id);
        if let Some(rule) = rule.filter(|_| seen.insert((code, id.clone()))) {
            lints.push(Lint::of(code, rule, &message));
        }
    }
}

fn alone(rules: &[&Rule], lints: &mut Vec<Lint>) {
    for rule in rules {
        let body = &rule.body;
        let anyone = matches!(body.principal, PrincipalConstraint::Any);
        let anything = matches!(body.resource, ResourceConstraint::Any);
        if anyone && anything && body.clauses().is_empty() {
            let any_action = matches!(body.action, ActionConstraint::Any);
            if rule.permits() {
                let message = "the rule permits its actions to every principal on every resource";
                lints.push(Lint::of(Code::Unconditional, rule, message));
            } else if any_action {
                let message = "the rule forbids everything to everyone, the owner included: no operator could remove it";
                lints.push(Lint::of(Code::LockOut, rule, message));
            }
        }
        if let Some(message) = rule.approval_mistake() {
            lints.push(Lint::of(Code::NoApprovalRule, rule, &message));
        }
        if asks_more_of_agents(body) {
            let message =
                "the rule reads owners, roles or tags, which requests by agents do not have";
            lints.push(Lint::of(Code::UnknownFact, rule, message));
        }
        let named = rule.policy.entity_literals();
        for message in named
            .iter()
            .filter_map(misnamed)
            .chain(impossible_contexts(body))
            .chain(api_key_as_principal(&body.principal))
        {
            lints.push(Lint::of(Code::NeverApplies, rule, &message));
        }
    }
}

/// The schema has this type of principal, because stored rules can name it. No node decides a request with it.
fn api_key_as_principal(principal: &PrincipalConstraint) -> Option<String> {
    use PrincipalConstraint::{Eq, In, Is, IsIn};
    let kind = match principal {
        Eq(EntityOrSlot::Entity(one)) | In(EntityOrSlot::Entity(one)) => &one.ty,
        Is(kind) | IsIn(kind, _) => kind,
        _ => return None,
    };
    let message = "the principal of a request is never an API key, but its operator: name the operator, or give the key scopes";
    (kind.to_string() == "ApiKey").then(|| message.to_owned())
}

/// Why no request can have this principal or resource.
fn misnamed(entity: &cedar_policy::EntityUid) -> Option<String> {
    let id: &str = entity.id().as_ref();
    let form = match entity.type_name().basename() {
        "Secret" | "Model" | "Tool" | "Hook" if id.parse::<Address>().is_err() => {
            "TENANT/NAME".to_owned()
        }
        "Agent" | "Deployment" if id.split('/').count() > 2 => {
            return Some(format!(
                "{entity} matches no request: write \"TENANT/AGENT\", and compare `context.entity` or `context.sender_entity` with the id"
            ));
        }
        "Origin" => match id
            .trim_end_matches('/')
            .parse::<WebOrigin>()
            .map(|origin| origin.to_string())
        {
            Ok(origin) if !origin.contains('*') => Some(origin).filter(|origin| origin != id)?,
            Ok(_) | Err(_) => "https://HOST[:PORT]".to_owned(),
        },
        _ => return None,
    };
    Some(format!("{entity} matches no request: write \"{form}\""))
}

fn beside_each_other(rules: &[&Rule], lints: &mut Vec<Lint>) {
    let builtin = read(&builtin(None), &mut Vec::new());
    for (at, rule) in rules.iter().enumerate() {
        let others = rules.iter().enumerate().filter(|(other, _)| *other != at);
        let others = others.map(|(other, wider)| (other, *wider));
        let ours = builtin.rules.iter().map(|rule| (0, rule));
        for (other, wider) in others.chain(ours) {
            if !replaces(wider, rule) {
                continue;
            }
            let same = replaces(rule, wider);
            if wider.permits() == rule.permits() {
                // Of two equal rules, the later is reported.
                if !same || other < at {
                    let message = format!("`{}` already covers this rule", wider.name);
                    lints.push(Lint::of(Code::Shadowed, rule, &message));
                    break;
                }
            } else if rule.permits() {
                let message = format!("`{}` forbids everything that this rule permits", wider.name);
                lints.push(Lint::of(Code::Contradiction, rule, &message));
                break;
            }
        }
    }
}

/// Whether `wider` covers `rule`, and is not an approval rule that demands less than it.
fn replaces(wider: &Rule, rule: &Rule) -> bool {
    let is_as_strict = match (&wider.approval, &rule.approval) {
        (None, _) => true,
        (Some(_), None) => false,
        (Some(wider), Some(rule)) => {
            wider.approvers >= rule.approvers && wider.expires_after_ms <= rule.expires_after_ms
        }
    };
    is_as_strict && covers(&wider.body, &rule.body)
}

/// Whether `wider` applies wherever `rule` does, judged by their form.
fn covers(wider: &Template, rule: &Template) -> bool {
    let conditions = wider
        .clauses()
        .iter()
        .all(|clause| rule.clauses().contains(clause));
    conditions
        && covers_principal(&wider.principal, &rule.principal)
        && covers_resource(&wider.resource, &rule.resource)
        && covers_action(&wider.action, &rule.action)
}

fn covers_principal(wider: &PrincipalConstraint, rule: &PrincipalConstraint) -> bool {
    use PrincipalConstraint::{Any, Eq, In, Is, IsIn};
    match (wider, rule) {
        (Any, _) => true,
        (Is(kind), Eq(EntityOrSlot::Entity(one))) => one.ty == *kind,
        (Is(kind), Is(one) | IsIn(one, _)) => one == kind,
        (In(group), Eq(one) | In(one) | IsIn(_, one)) => group == one,
        (wider, rule) => wider == rule,
    }
}

fn covers_resource(wider: &ResourceConstraint, rule: &ResourceConstraint) -> bool {
    use ResourceConstraint::{Any, Eq, In, Is, IsIn};
    let of = |kind: &EntityType, one: &EntityUID| one.ty == *kind;
    match (wider, rule) {
        (Any, _) => true,
        (Is(kind), Eq(EntityOrSlot::Entity(one))) => of(kind, one),
        (Is(kind), Is(one) | IsIn(one, _)) => one == kind,
        (In(group), Eq(one) | In(one) | IsIn(_, one)) => group == one,
        (wider, rule) => wider == rule,
    }
}

fn covers_action(wider: &ActionConstraint, rule: &ActionConstraint) -> bool {
    let meant = |constraint: &ActionConstraint| -> BTreeSet<PolicyAction> {
        let named: &[EntityUID] = match constraint {
            ActionConstraint::Any => return PolicyAction::ALL.iter().copied().collect(),
            ActionConstraint::Eq(one) => std::slice::from_ref(one),
            ActionConstraint::In(named) => named,
        };
        let is_named = |action: &PolicyAction| {
            named.iter().any(|one| {
                one.eid == action.as_str() || groups_of(*action).any(|group| one.eid == group)
            })
        };
        PolicyAction::ALL.iter().copied().filter(is_named).collect()
    };
    meant(wider).is_superset(&meant(rule))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn document(name: &str, text: &str) -> PolicyDocument {
        PolicyDocument {
            name: name.parse().unwrap(),
            version: 1,
            author: "ada".parse().unwrap(),
            text: text.to_owned(),
        }
    }

    #[track_caller]
    fn check(text: &str, expected: &[(&str, &str)]) {
        let lints = lint(&[document("first", text)]);
        let told: Vec<_> = lints
            .iter()
            .map(|lint| (lint.rule.as_str(), lint.code.as_str()))
            .collect();
        assert_eq!(told, expected, "{lints:#?}");
    }

    #[test]
    fn correct_policies_have_no_lints() {
        check(
            "@id(\"one\") permit (principal is Operator, action == Action::\"read\", resource is Agent) when { resource has owner };
             @id(\"two\") permit (principal is Operator, action == Action::\"read\", resource is Agent) when { context has risk };
             @id(\"three\") forbid (principal, action == Action::\"read\", resource) when { context has size && context.size > 90 };",
            &[],
        );
    }

    #[test]
    fn rule_covered_by_another_is_shadowed() {
        check(
            "@id(\"wide\") permit (principal in Group::\"a\", action in Action::\"manage\", resource);
             @id(\"narrow\") permit (principal in Group::\"a\", action == Action::\"stop\", resource is Agent) when { context has risk };",
            &[("narrow", "CX-POL-001")],
        );
        check(
            "@id(\"one\") permit (principal is Operator in Group::\"a\", action == Action::\"stop\", resource is Agent);
             @id(\"two\") permit (principal is Operator in Group::\"a\", action == Action::\"stop\", resource is Agent);",
            &[("two", "CX-POL-001")],
        );
        check(
            "@id(\"one\") permit (principal is Node, action == Action::\"send\", resource is Agent);",
            &[("one", "CX-POL-001")],
        );
    }

    #[test]
    fn unconditional_permit_and_lock_out_are_reported() {
        check(
            "@id(\"open\") permit (principal, action == Action::\"connect\", resource);",
            &[("open", "CX-POL-002")],
        );
        check(
            "@id(\"shut\") forbid (principal, action, resource);",
            &[("shut", "CX-POL-008")],
        );
    }

    #[test]
    fn rule_for_an_api_key_as_principal_can_never_apply() {
        let rule = |scope| format!(r#"@id("one") forbid ({scope});"#);
        for principal in [
            r#"== ApiKey::"ci""#,
            r#"in ApiKey::"ci""#,
            "is ApiKey",
            r#"is ApiKey in Group::"a""#,
        ] {
            let text = rule(format!("principal {principal}, action, resource"));
            check(&text, &[("one", "CX-POL-006")]);
        }
        let of_resource = r#"principal, action, resource == ApiKey::"ci""#;
        check(&rule(of_resource.to_owned()), &[]);
    }

    #[test]
    fn unknown_zone_and_invalid_text_are_reported() {
        check(
            "@id(\"one\") permit (principal is Operator in Group::\"a\", action, resource) when { context.clock[\"Mars/Olympus\"].minute > 1 };",
            &[("one", "CX-POL-004")],
        );
        check(
            "@id(\"one\") permit (principal is Operator in Group::\"a\", action, resource) when { context.postur == 1 };",
            &[("one", "CX-POL-000")],
        );
        check("permit (", &[("", "CX-POL-000")]);
    }

    #[test]
    fn permit_that_another_rule_forbids_is_a_contradiction() {
        check(
            "@id(\"one\") permit (principal is Operator in Group::\"a\", action == Action::\"stop\", resource is Agent) when { context has risk };
             @id(\"two\") forbid (principal is Operator in Group::\"a\", action in Action::\"run\", resource);",
            &[("one", "CX-POL-005")],
        );
    }

    #[test]
    fn condition_on_an_unknown_class_or_a_risk_can_never_apply() {
        let never = [("one", "CX-POL-006")].as_slice();
        for (condition, expected) in [
            (
                r#"context has classification && context.classification == "restricted""#,
                [].as_slice(),
            ),
            (
                r#"context has classification && context.classification == "Restricted""#,
                never,
            ),
            (
                r#"context has classification && "secret" != context.classification"#,
                never,
            ),
            (
                r#"context has classification && ["public", "secret"].contains(context.classification)"#,
                never,
            ),
            ("context has risk && context.risk > 90", never),
        ] {
            check(
                &format!(
                    r#"@id("one") forbid (principal is Agent, action, resource) when {{ {condition} }};"#
                ),
                expected,
            );
        }
    }

    #[test]
    fn rule_that_can_never_apply_is_reported() {
        check(
            "@id(\"one\") permit (principal is Operator in Group::\"a\", action, resource) when { resource is Agent && resource is Node };",
            &[("one", "CX-POL-006")],
        );
        check(
            "@id(\"one\") permit (principal is Operator in Group::\"a\", action == Action::\"audit-read\", resource is Agent);",
            &[("one", "CX-POL-006")],
        );
    }

    #[test]
    fn resource_in_a_form_that_no_request_has_is_reported() {
        let rule =
            |resource| format!("@id(\"one\") forbid (principal, action, resource == {resource});");
        for resource in [
            r#"Agent::"acme/chat/ann""#,
            r#"Secret::"key""#,
            r#"Model::"acme#chat""#,
            r#"Tool::"acme/files/write""#,
            r#"Origin::"https://example.com/""#,
            r#"Origin::"https://Example.com:443""#,
            r#"Origin::"https://*.example.com""#,
            r#"Origin::"example.com""#,
        ] {
            check(&rule(resource), &[("one", "CX-POL-006")]);
        }
        for resource in [
            r#"Secret::"acme/key""#,
            r#"Origin::"http://127.0.0.1:8080""#,
        ] {
            check(&rule(resource), &[]);
        }
    }

    #[test]
    fn rule_that_reads_facts_no_agent_has_is_reported() {
        check(
            "@id(\"one\") forbid (principal is Agent, action == Action::\"send\", resource is Agent)
               when { resource has owner && resource.owner == Operator::\"eve\" };
             @id(\"two\") forbid (principal is Agent in Role::\"viewer\", action == Action::\"send\", resource is Agent);
             @id(\"role\") forbid (principal is Agent, action == Action::\"connect\", resource is Node)
               when { principal in [Role::\"viewer\"] };
             @id(\"group\") forbid (principal is Agent in Group::\"a\", action == Action::\"send\", resource is Agent)
               when { principal in Group::\"b\" };
             @id(\"three\") forbid (principal is Agent, action == Action::\"send\", resource is Agent)
               when { resource.tenant has owner && resource.tenant.owner == Operator::\"eve\" };",
            &[("one", "CX-POL-009"), ("two", "CX-POL-009"), ("role", "CX-POL-009")],
        );
    }

    #[test]
    fn the_guide_lists_every_code() {
        let guide = include_str!("../../../docs/operating/policy.md");
        for code in Code::ALL {
            assert!(guide.contains(&format!("| `{code}` |")), "{code}");
        }
    }

    #[test]
    fn confusable_letters_are_reported() {
        check(
            "@id(\"one\") permit (principal in Group::\"\u{430}dmin\", action == Action::\"stop\", resource is Agent);",
            &[("one", "CX-POL-007")],
        );
    }
}
