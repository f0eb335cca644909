//! Finds the rules that hold a call. Nothing is cached, because the result depends on the call's content.

use std::{cell::OnceCell, sync::Arc};

use caxton_capabilities::{ApprovalTerms, CallFacts, PolicyRequest};
use cedar_policy::{Authorizer, EntityUid, RestrictedExpression};

use super::{arguments::Argument, fractions::DOUBLED, rule::ApprovalRule};
use crate::{
    clock::Zones,
    directory::Directory,
    facts::{Attributes, principal_uid, resource_uid, to_cedar_with},
    schema::Kind,
    stack::with_room,
};

/// The strictest terms of the rules that hold `facts` for any of `requests`.
pub(crate) fn terms(
    rules: &[Arc<ApprovalRule>],
    requests: &[PolicyRequest],
    facts: CallFacts<'_>,
    zones: &Zones,
    directory: &Directory,
) -> Option<ApprovalTerms> {
    let call = Call {
        facts,
        zones,
        directory,
        arguments: OnceCell::new(),
    };
    let mut holding = Vec::new();
    for request in requests {
        let mut candidates = candidates(rules, request);
        if !candidates.is_empty() {
            with_room(|| candidates.retain(|rule| call.is_held_by(rule, request)));
        }
        holding.extend(candidates);
    }
    let mut names: Vec<_> = holding.iter().map(|rule| rule.name.clone()).collect();
    names.sort();
    names.dedup();
    Some(ApprovalTerms {
        rules: names,
        approvers: holding.iter().map(|rule| rule.approvers).max()?,
        expires_after_ms: holding.iter().map(|rule| rule.expires_after_ms).min()?,
    })
}

/// The rules whose scope may cover the request, so that a rule about one agent costs the others no evaluation.
fn candidates<'rules>(
    rules: &'rules [Arc<ApprovalRule>],
    request: &PolicyRequest,
) -> Vec<&'rules ApprovalRule> {
    let kind = Kind::of(&request.resource.id);
    let of_kind = rules.iter().filter(|rule| rule.kinds.contains(&kind));
    let mut found: Vec<&ApprovalRule> = of_kind.map(|rule| &**rule).collect();
    if !found.is_empty()
        && let Ok(principal) = principal_uid(&request.principal.id)
        && let Ok(resource) = resource_uid(&request.resource.id)
    {
        let covers =
            |id: Option<&str>, uid: &EntityUid| id.is_none_or(|id| id == uid.id().unescaped());
        found.retain(|rule| {
            covers(rule.principal.as_deref(), &principal)
                && covers(rule.resource.as_deref(), &resource)
        });
    }
    found
}

struct Call<'a> {
    facts: CallFacts<'a>,
    zones: &'a Zones,
    directory: &'a Directory,
    arguments: OnceCell<Argument>,
}

impl Call<'_> {
    fn is_held_by(&self, rule: &ApprovalRule, request: &PolicyRequest) -> bool {
        // The first attempt has no arguments, so the JSON is parsed only if a condition reaches one.
        let applies = self.evaluate(rule, request, self.attributes()).or_else(|| {
            let arguments = self.arguments.get_or_init(|| Argument::parse(self.json()));
            let mut attributes = self.attributes();
            let types = &rule.conditions.arguments;
            attributes.push(("arguments", types.select(arguments, Argument::integer)?));
            attributes.push((DOUBLED, types.select(arguments, Argument::doubled)?));
            self.evaluate(rule, request, attributes)
        });
        // SECURITY: a rule that cannot be evaluated holds the call.
        applies.unwrap_or(true)
    }

    /// Whether the rule applies; `None` after an error.
    fn evaluate(
        &self,
        rule: &ApprovalRule,
        request: &PolicyRequest,
        attributes: Attributes,
    ) -> Option<bool> {
        let (request, entities) =
            to_cedar_with(request, attributes, &rule.sight, self.zones, self.directory).ok()?;
        let response = Authorizer::new().is_authorized(&request, &rule.set, &entities);
        let applies = response.diagnostics().reason().next().is_some();
        let is_evaluated = response.diagnostics().errors().next().is_none();
        is_evaluated.then_some(applies)
    }

    /// The facts besides the arguments.
    fn attributes(&self) -> Attributes {
        let text = RestrictedExpression::new_string;
        let mut attributes = Vec::new();
        match self.facts {
            CallFacts::Http { target, .. } => {
                attributes.push(("method", text(target.method.to_ascii_uppercase())));
                if is_plain_path(&target.path) {
                    // Many servers ignore the case of a path.
                    attributes.push(("path", text(target.path.to_ascii_lowercase())));
                }
            }
            CallFacts::Tool { name, .. } | CallFacts::Database { name, .. } => {
                if let Some((_server, tool)) = name.split_once('/') {
                    attributes.push(("tool", text(tool.to_owned())));
                }
            }
            CallFacts::Model { .. } | CallFacts::Message { .. } => {}
        }
        attributes
    }

    fn json(&self) -> &[u8] {
        match self.facts {
            CallFacts::Http { body, .. } => body,
            CallFacts::Tool { arguments, .. } | CallFacts::Database { arguments, .. } => {
                arguments.as_bytes()
            }
            CallFacts::Message { content, .. } => content,
            CallFacts::Model { .. } => &[],
        }
    }
}

/// Whether the path has nothing that servers decode or drop before they route it.
fn is_plain_path(path: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_graphic() && !b"%;\\?#".contains(&byte);
    let is_segment =
        |one: &str| !one.is_empty() && !one.ends_with('.') && one.bytes().all(is_plain);
    let rest = path.strip_prefix('/');
    rest.is_some_and(|rest| rest.is_empty() || rest.split('/').all(is_segment))
}
