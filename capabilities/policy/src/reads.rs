//! Static analysis of policies: which attributes of the context and which time zones a policy reads, and to which kinds
//! of requests it can apply.
//!
//! The results are upper bounds: a policy may read less and apply to less, never more. The cache of decisions and the
//! slices rely on that.

use std::collections::BTreeSet;

use caxton_capabilities::{Classification, PolicyAction, Role};
use cedar_policy::pst::{
    ActionConstraint, BinaryOp, Clause, EntityOrSlot, EntityType, EntityUID, Expr, Literal,
    PrincipalConstraint, ResourceConstraint, Template, Var,
};

use crate::schema::{CONTEXT, Kind, groups_of, role_of};

/// Attributes of the context, one bit for each of [`CONTEXT`].
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct Reads(u16);

impl Reads {
    /// All of them.
    pub(crate) const ALL: Self = Self(u16::MAX);

    /// The attribute with that name; names that the schema lacks are rejected elsewhere.
    #[must_use]
    pub(crate) fn named(name: &str) -> Self {
        let at = CONTEXT.iter().position(|one| one.name == name);
        Self(at.map_or(0, |at| 1 << at))
    }

    /// The union of both.
    #[must_use]
    pub(crate) const fn and(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// Whether `name` is among them.
    #[must_use]
    pub(crate) fn has(self, name: &str) -> bool {
        self.0 & Self::named(name).0 != 0
    }

    /// Whether the set is empty.
    #[must_use]
    pub(crate) const fn is_empty(self) -> bool {
        self.0 == 0
    }
}

/// What one policy reads.
#[derive(Clone, Default, Debug)]
pub(crate) struct Sight {
    pub(crate) reads: Reads,
    pub(crate) zones: BTreeSet<String>,
    /// `context.clock` as a whole.
    pub(crate) all_zones: bool,
    /// Whether it reads entities that a request does not describe: an owner, a tenant, or one that the text names.
    pub(crate) others: bool,
    /// The entities that the text names, if `others` is set.
    pub(crate) named: BTreeSet<(Kind, String)>,
}

/// Analyses all clauses of a policy, without recursion, because texts may nest deeply.
pub(crate) fn sight(policy: &Template) -> Sight {
    let mut sight = Sight {
        others: is_about_members(&policy.resource),
        ..Sight::default()
    };
    let mut open: Vec<&Expr> = policy.clauses().iter().map(body).collect();
    while let Some(expression) = open.pop() {
        sight.others |= reads_others(expression);
        match expression {
            Expr::Var(Var::Context) => {
                sight.reads = Reads::ALL;
                sight.all_zones = true;
            }
            Expr::GetAttr { expr, attr } if is_context(expr) => {
                sight.reads = sight.reads.and(Reads::named(attr));
                sight.all_zones |= attr == "clock";
            }
            Expr::GetAttr { expr, attr } if is_clock(expr) => sight.zone(attr),
            Expr::HasAttr { expr, attrs } if is_context(expr) => {
                sight.reads = sight.reads.and(Reads::named(attrs.first()));
                if let (true, Some(zone)) = (attrs.first() == "clock", attrs.iter().nth(1)) {
                    sight.zone(zone);
                }
            }
            Expr::HasAttr { expr, attrs } if is_clock(expr) => sight.zone(attrs.first()),
            _ => children(expression, &mut open),
        }
    }
    sight
}

impl Sight {
    fn zone(&mut self, zone: &str) {
        self.reads = self.reads.and(Reads::named("clock"));
        self.zones.insert(zone.to_owned());
    }
}

pub(crate) fn body(clause: &Clause) -> &Expr {
    match clause {
        Clause::When(expression) | Clause::Unless(expression) => expression,
    }
}

/// Whether a policy about agents as principals reads an owner, a role or a tag. Requests by agents have none of these
/// facts.
pub(crate) fn asks_more_of_agents(policy: &Template) -> bool {
    let kind = match &policy.principal {
        PrincipalConstraint::Eq(EntityOrSlot::Entity(entity)) => &entity.ty,
        PrincipalConstraint::Is(kind) => kind,
        PrincipalConstraint::IsIn(kind, within) if of_kind(within, Kind::Role) => {
            return is_kind(kind, Kind::Agent);
        }
        PrincipalConstraint::IsIn(kind, _) => kind,
        _ => return false,
    };
    if !is_kind(kind, Kind::Agent) {
        return false;
    }
    let mut open: Vec<&Expr> = policy.clauses().iter().map(body).collect();
    while let Some(expression) = open.pop() {
        let asks = match expression {
            Expr::GetAttr { expr, attr } => is_party(expr) && attr == "owner",
            Expr::HasAttr { expr, attrs } => is_party(expr) && attrs.first() == "owner",
            Expr::BinaryOp {
                op: BinaryOp::GetTag | BinaryOp::HasTag,
                left,
                ..
            } => matches!(&**left, Expr::Var(Var::Principal)),
            Expr::BinaryOp {
                op: BinaryOp::In,
                left,
                right,
            } => matches!(&**left, Expr::Var(Var::Principal)) && names_role(right),
            _ => false,
        };
        if asks {
            return true;
        }
        children(expression, &mut open);
    }
    false
}

/// Why conditions on the context can never hold: nodes set no risk, and only the known classes.
pub(crate) fn impossible_contexts(policy: &Template) -> BTreeSet<String> {
    let is_class = |one: &Expr| matches!(one, Expr::GetAttr { expr, attr } if is_context(expr) && attr == "classification");
    let (mut found, mut open): (_, Vec<&Expr>) =
        (BTreeSet::new(), policy.clauses().iter().map(body).collect());
    while let Some(expression) = open.pop() {
        let mut compared = Vec::new();
        match expression {
            Expr::GetAttr { expr, attr } if is_context(expr) && attr == "risk" => {
                found.insert("no request has `context.risk`".to_owned());
            }
            Expr::BinaryOp { left, right, .. } if is_class(left) => compared.push(&**right),
            Expr::BinaryOp { left, right, .. } if is_class(right) => compared.push(&**left),
            _ => {}
        }
        while let Some(other) = compared.pop() {
            match other {
                Expr::Literal(Literal::String(word)) if word.parse::<Classification>().is_err() => {
                    found.insert(format!(
                        "no request has the class \"{word}\": write one of {}",
                        Classification::WORDS.join(", ")
                    ));
                }
                Expr::Set(_) => children(other, &mut compared),
                _ => {}
            }
        }
        children(expression, &mut open);
    }
    found
}

/// Whether an expression is a role, or a set with one.
fn names_role(expression: &Expr) -> bool {
    let is_role = |one: &Expr| matches!(one, Expr::Literal(Literal::EntityUID(entity)) if is_kind(&entity.ty, Kind::Role));
    match expression {
        Expr::Set(parts) => parts.iter().any(|part| is_role(part)),
        other => is_role(other),
    }
}

fn is_party(expression: &Expr) -> bool {
    matches!(expression, Expr::Var(Var::Principal | Var::Resource))
}

/// Whether the scope reads the groups or roles of the resource, which is then an operator or an agent.
fn is_about_members(resource: &ResourceConstraint) -> bool {
    let (ResourceConstraint::In(within) | ResourceConstraint::IsIn(_, within)) = resource else {
        return false;
    };
    of_kind(within, Kind::Group) || of_kind(within, Kind::Role)
}

/// Whether an expression reads an attribute, a tag or the groups of an entity that the request does not describe.
fn reads_others(expression: &Expr) -> bool {
    match expression {
        Expr::GetAttr { expr, attr } => !is_described(expr, attr),
        Expr::HasAttr { expr, attrs } => {
            !is_described(expr, attrs.first()) || (attrs.len() > 1 && !is_of_context(expr))
        }
        Expr::BinaryOp {
            op: BinaryOp::In | BinaryOp::GetTag | BinaryOp::HasTag,
            left,
            ..
        } => !matches!(&**left, Expr::Var(Var::Principal | Var::Action)),
        Expr::Is {
            expr,
            in_expr: Some(_),
            ..
        } => !matches!(&**expr, Expr::Var(Var::Principal)),
        _ => false,
    }
}

/// Whether the request itself describes the attribute.
fn is_described(of: &Expr, attribute: &str) -> bool {
    match of {
        Expr::Var(Var::Principal) => true,
        Expr::Var(Var::Resource) => Role::ALL.iter().all(|role| role_of(*role) != attribute),
        other => is_of_context(other),
    }
}

fn is_of_context(mut expression: &Expr) -> bool {
    while let Expr::GetAttr { expr, .. } = expression {
        expression = expr;
    }
    is_context(expression)
}

pub(crate) fn is_context(expression: &Expr) -> bool {
    matches!(expression, Expr::Var(Var::Context))
}

fn is_clock(expression: &Expr) -> bool {
    matches!(expression, Expr::GetAttr { expr, attr } if is_context(expr) && attr == "clock")
}

pub(crate) fn children<'expr>(expression: &'expr Expr, open: &mut Vec<&'expr Expr>) {
    match expression {
        Expr::UnaryOp { expr, .. }
        | Expr::GetAttr { expr, .. }
        | Expr::HasAttr { expr, .. }
        | Expr::Like { expr, .. } => open.push(expr),
        Expr::BinaryOp { left, right, .. } => open.extend([&**left, &**right]),
        Expr::Is { expr, in_expr, .. } => {
            open.push(expr);
            open.extend(in_expr.as_deref());
        }
        Expr::IfThenElse {
            cond,
            then_expr,
            else_expr,
        } => open.extend([&**cond, &**then_expr, &**else_expr]),
        Expr::Set(parts) => open.extend(parts.iter().map(|part| &**part)),
        Expr::Record(parts) => open.extend(parts.values().map(|part| &**part)),
        _ => {} // Literals, variables and what static policies do not have.
    }
}

/// Whether the policy can apply to such a request, or fail to be evaluated for it.
pub(crate) fn may_apply(
    policy: &Template,
    principal: Kind,
    action: PolicyAction,
    resource: Kind,
) -> bool {
    let scope = match &policy.principal {
        PrincipalConstraint::Any => true,
        PrincipalConstraint::Eq(entity) => of_kind(entity, principal),
        PrincipalConstraint::In(entity) => may_be_in(entity, principal),
        PrincipalConstraint::Is(kind) => is_kind(kind, principal),
        PrincipalConstraint::IsIn(kind, entity) => {
            is_kind(kind, principal) && may_be_in(entity, principal)
        }
    } && match &policy.resource {
        ResourceConstraint::Any => true,
        ResourceConstraint::Eq(entity) => of_kind(entity, resource),
        ResourceConstraint::In(entity) => may_be_in(entity, resource),
        ResourceConstraint::Is(kind) => is_kind(kind, resource),
        ResourceConstraint::IsIn(kind, entity) => {
            is_kind(kind, resource) && may_be_in(entity, resource)
        }
    } && match &policy.action {
        ActionConstraint::Any => true,
        ActionConstraint::Eq(named) => names_action(named, action),
        ActionConstraint::In(named) => named.iter().any(|one| names_action(one, action)),
    };
    scope && !begins_false(policy, principal, resource)
}

fn of_kind(entity: &EntityOrSlot, kind: Kind) -> bool {
    match entity {
        EntityOrSlot::Entity(entity) => is_kind(&entity.ty, kind),
        EntityOrSlot::Slot(_) => true,
    }
}

fn may_be_in(entity: &EntityOrSlot, kind: Kind) -> bool {
    of_kind(entity, kind) || kind.parents().iter().any(|parent| of_kind(entity, *parent))
}

fn is_kind(entity: &EntityType, kind: Kind) -> bool {
    entity.0.namespace.is_empty() && entity.0.id.as_ref() == kind.as_str()
}

/// Whether `named` is the action or one of its groups.
fn names_action(named: &EntityUID, action: PolicyAction) -> bool {
    named.eid == action.as_str() || groups_of(action).any(|group| named.eid == group)
}

/// Whether the first clause starts with a test of the entity's type that such a request fails. Only tests that cannot
/// cause an evaluation error are skipped, so no policy is left out that would have failed.
fn begins_false(policy: &Template, principal: Kind, resource: Kind) -> bool {
    let Some(Clause::When(first)) = policy.clauses().first() else {
        return false;
    };
    let mut open: Vec<&Expr> = vec![first];
    while let Some(expression) = open.pop() {
        match expression {
            Expr::BinaryOp {
                op: BinaryOp::And,
                left,
                right,
            } => open.extend([&**right, &**left]),
            Expr::Is {
                expr,
                entity_type,
                in_expr: None,
            } => match kind_of(expr, principal, resource) {
                Some(kind) if !is_kind(entity_type, kind) => return true,
                Some(_) => {}
                None => return false,
            },
            Expr::HasAttr { expr, attrs } => match kind_of(expr, principal, resource) {
                Some(kind) if !kind.has(attrs.first()) => return true,
                Some(_) if attrs.len() == 1 => {}
                _ => return false,
            },
            _ => return false,
        }
    }
    false
}

fn kind_of(expression: &Expr, principal: Kind, resource: Kind) -> Option<Kind> {
    match expression {
        Expr::Var(Var::Principal) => Some(principal),
        Expr::Var(Var::Resource) => Some(resource),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cedar_policy::Policy;

    fn body_of(text: &str) -> Template {
        let policy = Policy::parse(None, text).unwrap();
        policy.to_pst().unwrap().body().clone()
    }

    fn sees(text: &str) -> Sight {
        sight(&body_of(text))
    }

    #[test]
    fn context_attributes_are_found_anywhere_in_a_policy() {
        let one = sees(
            "permit (principal, action, resource) when { true } unless { [1].contains(if context has size then context.size else 1) };",
        );
        assert_eq!(one.reads, Reads::named("size"));
        let clock = sees(
            "permit (principal, action, resource) when { context.clock[\"Europe/Berlin\"].minute > 3 };",
        );
        assert!(clock.reads.has("clock") && !clock.reads.has("time") && !clock.all_zones);
        assert_eq!(clock.zones, ["Europe/Berlin".to_owned()].into());
        let whole = sees("permit (principal, action, resource) when { context == {} };");
        assert_eq!(whole.reads, Reads::ALL);
        assert!(whole.all_zones);
        assert!(
            sees("permit (principal, action, resource);")
                .reads
                .is_empty()
        );
    }

    #[test]
    fn policy_that_reads_other_entities_is_detected() {
        let reads = |condition: &str| {
            sees(&format!(
                "permit (principal, action, resource) when {{ {condition} }};"
            ))
            .others
        };
        for condition in [
            "principal.owner.viewer_of.contains(resource.tenant)",
            "resource.tenant has owner",
            "resource has tenant.owner",
            "resource.owner in Group::\"staff\"",
            "resource.owner.hasTag(\"level\")",
            "Operator::\"ada\" in Group::\"staff\"",
            "resource.viewer_of.contains(Tenant::\"acme\")",
            "(if true then resource.owner else principal).viewer_of == []",
        ] {
            assert!(reads(condition), "{condition}");
        }
        for condition in [
            "resource has owner && resource.owner == principal",
            "principal.viewer_of.contains(resource.tenant)",
            "principal in Group::\"staff\" && principal.getTag(\"level\") == \"senior\"",
            "context has device.posture && context.device.posture == \"compliant\"",
            "context.clock[\"Etc/UTC\"].minute > 3",
        ] {
            assert!(!reads(condition), "{condition}");
        }
        assert!(sees("permit (principal, action, resource in Group::\"staff\");").others);
    }

    #[track_caller]
    fn applies(text: &str, principal: Kind, action: PolicyAction, resource: Kind, expected: bool) {
        let policy = body_of(text);
        let told = may_apply(&policy, principal, action, resource);
        assert_eq!(told, expected, "{text}");
    }

    #[test]
    fn slice_omits_a_policy_only_if_its_scope_or_first_type_test_excludes_it() {
        use Kind::{Agent, Node, Operator, Tenant};
        use PolicyAction::{Deploy, Send};
        let any = "permit (principal, action, resource);";
        applies(any, Agent, Send, Node, true);
        let group =
            "permit (principal in Group::\"a\", action in Action::\"manage\", resource is Agent);";
        applies(group, Operator, Deploy, Agent, true);
        applies(group, Operator, Send, Agent, false);
        applies(group, Operator, Deploy, Tenant, false);
        let tenant = "permit (principal, action, resource in Tenant::\"a\");";
        applies(tenant, Agent, Send, Tenant, true);
        applies(tenant, Agent, Send, Agent, false);
        let first = "permit (principal, action, resource) when { principal has viewer_of && resource has owner };";
        applies(first, Agent, Send, Node, false);
        applies(first, Operator, Send, Node, true);
        let late = "permit (principal, action, resource) when { context.risk > 1 && principal is Operator };";
        applies(late, Agent, Send, Node, true);
        let unless = "permit (principal, action, resource) unless { principal is Operator };";
        applies(unless, Agent, Send, Node, true);
    }
}
