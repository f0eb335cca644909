//! An approval rule: its terms, and the calls that it can hold.

use caxton_capabilities::PolicyAction;
use cedar_policy::{
    Policy, PolicySet,
    pst::{
        ActionConstraint, Effect, EntityOrSlot, EntityUID, PrincipalConstraint, ResourceConstraint,
        Template,
    },
};

use super::{
    conditions::{Conditions, FACTS},
    fractions::with_doubled_comparisons,
};
use crate::{
    reads::{Sight, may_apply},
    schema::{Kind, text_with},
    stack::with_room,
};

/// The requests of agents that can be held.
const CALLS: [(PolicyAction, Kind); 5] = [
    (PolicyAction::Execute, Kind::Tool),
    (PolicyAction::Execute, Kind::Model),
    (PolicyAction::Execute, Kind::Database),
    (PolicyAction::Fetch, Kind::Origin),
    (PolicyAction::Send, Kind::Agent),
];
/// Each decision is stored with the held call.
const APPROVERS_MAX: u8 = 16;
const DAY_MS: u64 = 86_400_000;
const EXPIRY_MS_DEFAULT: u64 = 7 * DAY_MS;
const EXPIRY_DAYS_MAX: u64 = 365;

/// A `forbid` with `@approval`.
#[derive(Debug)]
pub(crate) struct ApprovalRule {
    pub(crate) approvers: u8,
    pub(crate) expires_after_ms: u64,
    pub(super) name: String,
    /// Only this rule, because another may expect other types of the same arguments.
    pub(super) set: PolicySet,
    pub(super) sight: Sight,
    pub(super) conditions: Conditions,
    /// The types of resources whose calls it can hold.
    pub(super) kinds: Vec<Kind>,
    /// The id after `principal ==` in its scope.
    pub(super) principal: Option<String>,
    /// The id after `resource ==` in its scope.
    pub(super) resource: Option<String>,
}

impl ApprovalRule {
    /// `None` for an ordinary rule. Its annotations are free text, also `@approval("ticket 7")` and `@expires`, so that
    /// stored policies keep their meaning.
    pub(crate) fn parse(
        policy: &Policy,
        body: &Template,
        sight: &Sight,
    ) -> Result<Option<Self>, String> {
        if policy.annotation("approval") != Some("") {
            return Ok(None);
        }
        if body.effect == Effect::Permit {
            return Err(
                "`@approval` needs a `forbid`: the call is forbidden until it is approved"
                    .to_owned(),
            );
        }
        let (mut approvers, mut expires_after_ms) = (1, EXPIRY_MS_DEFAULT);
        for (name, value) in policy.annotations() {
            match name {
                "id" | "approval" => {}
                "approvers" => approvers = parse_approvers(value)?,
                "expires" => expires_after_ms = parse_expiry_ms(value)?,
                _ => {
                    return Err(format!(
                        "unknown annotation `@{name}`; expected `@approvers` or `@expires`"
                    ));
                }
            }
        }
        let (kinds, conditions) = (held_kinds(body)?, Conditions::parse(body)?);
        for (fact, having) in FACTS {
            if conditions.facts.contains(fact)
                && let Some(kind) = kinds.iter().find(|kind| !having.contains(kind))
            {
                return Err(format!(
                    "the rule covers resources of type `{}`, whose calls have no `context.{fact}`: narrow it with `resource is` or `resource ==`",
                    kind.as_str()
                ));
            }
        }
        let evaluated = with_room(|| with_doubled_comparisons(body))?;
        Ok(Some(Self {
            approvers,
            expires_after_ms,
            name: policy.id().to_string(),
            set: PolicySet::from_policies([evaluated]).map_err(|error| error.to_string())?,
            sight: sight.clone(),
            conditions,
            kinds,
            principal: match &body.principal {
                PrincipalConstraint::Eq(EntityOrSlot::Entity(one)) => Some(one.eid.to_string()),
                _ => None,
            },
            resource: match &body.resource {
                ResourceConstraint::Eq(EntityOrSlot::Entity(one)) => Some(one.eid.to_string()),
                _ => None,
            },
        }))
    }

    /// The schema that the rule is validated against.
    pub(crate) fn schema_text(&self) -> String {
        let mut call = vec![("arguments", self.conditions.arguments.text())];
        call.extend(["tool", "method", "path"].map(|name| (name, "String".to_owned())));
        if self.kinds == [Kind::Agent] {
            call.push(("performative", "String".to_owned()));
            call.push(("size", "Long".to_owned()));
        }
        text_with(self.sight.zones.iter().map(String::as_str), &call)
    }
}

/// The types of resources whose calls the scope covers. Each of its actions must have one.
fn held_kinds(policy: &Template) -> Result<Vec<Kind>, String> {
    let named: &[EntityUID] = match &policy.action {
        ActionConstraint::Any => &[],
        ActionConstraint::Eq(one) => std::slice::from_ref(one),
        ActionConstraint::In(named) => named,
    };
    let mut calls = CALLS.to_vec();
    calls.retain(|(action, kind)| may_apply(policy, Kind::Agent, *action, *kind));
    let is_held = |one: &EntityUID| calls.iter().any(|(action, _)| one.eid == action.as_str());
    if named.is_empty() || !named.iter().all(is_held) {
        let message = "only calls of agents can be held: name `execute` on a Tool, Model or Database, `fetch` on an Origin, or `send` on an Agent";
        return Err(message.to_owned());
    }
    Ok(calls.into_iter().map(|(_, kind)| kind).collect())
}

fn parse_approvers(text: &str) -> Result<u8, String> {
    let count = text.parse::<u8>().ok();
    count
        .filter(|count| (1..=APPROVERS_MAX).contains(count))
        .ok_or_else(|| {
            format!("invalid `@approvers({text:?})`; expected a number from 1 to {APPROVERS_MAX}")
        })
}

fn parse_expiry_ms(text: &str) -> Result<u64, String> {
    let units = [('s', 1_000), ('m', 60_000), ('h', 3_600_000), ('d', DAY_MS)];
    let expiry = units.into_iter().find_map(|(unit, ms)| {
        let count: u64 = text.strip_suffix(unit)?.parse().ok()?;
        count.checked_mul(ms)
    });
    expiry.filter(|ms| (1..=EXPIRY_DAYS_MAX * DAY_MS).contains(ms)).ok_or_else(|| {
        format!("invalid `@expires({text:?})`; expected a whole number with `s`, `m`, `h` or `d`, from 1s to {EXPIRY_DAYS_MAX}d")
    })
}
