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

/// The facts of a call that only approval rules read. A rule that reaches a missing one holds the call.
#[derive(Clone, Copy, Default)]
pub(crate) struct CallContent<'a> {
    pub(crate) method: Option<&'a str>,
    pub(crate) path: Option<&'a str>,
    /// Without its server or database.
    pub(crate) tool: Option<&'a str>,
    /// The arguments, body or content.
    pub(crate) json: &'a [u8],
}

impl<'a> From<CallFacts<'a>> for CallContent<'a> {
    fn from(facts: CallFacts<'a>) -> Self {
        let none = Self::default();
        match facts {
            CallFacts::Http { target, body } => Self {
                method: Some(&target.method),
                path: Some(&target.path),
                json: body,
                ..none
            },
            CallFacts::Tool { name, arguments } | CallFacts::Database { name, arguments } => Self {
                tool: name.split_once('/').map(|(_server, tool)| tool),
                json: arguments.as_bytes(),
                ..none
            },
            CallFacts::Message { content, .. } => Self {
                json: content,
                ..none
            },
            CallFacts::Model { .. } => none,
        }
    }
}

/// The strictest terms of the rules that hold `facts` for any of `requests`.
pub(crate) fn terms(
    rules: &[Arc<ApprovalRule>],
    requests: &[PolicyRequest],
    facts: CallContent<'_>,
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
    facts: CallContent<'a>,
    zones: &'a Zones,
    directory: &'a Directory,
    arguments: OnceCell<Argument>,
}

impl Call<'_> {
    fn is_held_by(&self, rule: &ApprovalRule, request: &PolicyRequest) -> bool {
        // The first attempt has no arguments, so the JSON is parsed only if a condition reaches one.
        let applies = self.evaluate(rule, request, self.attributes()).or_else(|| {
            let arguments = self
                .arguments
                .get_or_init(|| Argument::parse(self.facts.json));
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
        if let Some(method) = self.facts.method {
            attributes.push(("method", text(method.to_ascii_uppercase())));
        }
        if let Some(path) = self.facts.path.filter(|path| is_plain_path(path)) {
            // Many servers ignore the case of a path.
            attributes.push(("path", text(path.to_ascii_lowercase())));
        }
        if let Some(tool) = self.facts.tool {
            attributes.push(("tool", text(tool.to_owned())));
        }
        attributes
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
