//! Answers what principals of this cluster may do, with their real roles, groups and revocations.

use std::sync::Arc;

use axum::Json;
use caxton_api::types::{
    AccessAnswer, AccessAnswers, AccessQuestion, AccessQuestions, Evaluated, Recording,
};
use caxton_capabilities::{
    Address, ExternalKind, PolicyAction, PolicyContext, PolicyPrincipal, PolicyRequest, Principal,
    Refusal, ResourceId,
};
use caxton_policy::Engine;

use super::policies::{drafted, explain};
use crate::{
    app::App,
    call::Call,
    extract::shown,
    permit::HandlerContext,
    problem::{Answer, Failure},
};

pub(crate) async fn check_access(call: &Call) -> Answer<Json<AccessAnswers>> {
    let context = &call.context;
    let AccessQuestions { questions, with } = call.body()?;
    let node = call.node()?;
    if questions.len() > Recording::QUESTIONS_MAX {
        return Err(Failure::invalid(format!(
            "at most {} questions are permitted",
            Recording::QUESTIONS_MAX
        )));
    }
    let draft = match with {
        Some(draft) => Some(
            drafted(node, draft)
                .await?
                .beside(node.access.in_force().access.directory()),
        ),
        None => None,
    };
    let (app, context) = (Arc::clone(node), Arc::clone(context));
    let answer_all = move || {
        let is_only = questions.len() == 1;
        let answer = |question| match request(&context, &app, question) {
            Ok(request) => answer(&app, draft.as_deref(), &request, is_only),
            Err(error) => AccessAnswer {
                error: Some(error),
                ..AccessAnswer::default()
            },
        };
        questions.iter().map(answer).collect()
    };
    let answers = tokio::task::spawn_blocking(answer_all).await;
    let answers =
        answers.map_err(|error| Failure::internal("the evaluation was interrupted", &error))?;
    Ok(Json(AccessAnswers { answers }))
}

fn answer(
    app: &App,
    draft: Option<&Engine>,
    request: &PolicyRequest,
    has_rules: bool,
) -> AccessAnswer {
    // A revocation, a block or a freeze overrides all policies.
    let snapshot = match app.tree.trust.now().decide(request, app.environment.now()) {
        Err(Refusal::Restricted(reason)) => Some(reason),
        Ok(_) | Err(_) => None,
    };
    let decide = |engine: &Engine| {
        let mut decision = explain(engine, request, engine.rules_that_may_hold(request));
        decision
            .considered
            .retain(|_| has_rules && snapshot.is_none());
        match snapshot {
            Some(reason) => Evaluated {
                permitted: false,
                ruling: reason.to_string(),
                held_by: Vec::new(),
                ..decision
            },
            None => decision,
        }
    };
    AccessAnswer {
        in_force: Some(decide(&app.access.in_force().engine)),
        drafted: draft.map(decide),
        error: None,
    }
}

fn request(
    context: &HandlerContext,
    app: &App,
    question: &AccessQuestion,
) -> Result<PolicyRequest, String> {
    let invalid = |text: &str, expected: &str| format!("`{}` is not {expected}", shown(text));
    let AccessQuestion {
        principal: who,
        action,
        resource: what,
        ..
    } = question;
    let principal = principal(who)
        .ok_or_else(|| invalid(who, "a principal: write operator:NAME or TENANT/AGENT"))?;
    if let Principal::Operator(name) = &principal
        && name != app.access.owner()
        && !context.access().operators.contains_key(name)
    {
        return Err(invalid(who, "an operator of this cluster"));
    }
    let id = resource(what).ok_or_else(|| {
        invalid(
            what,
            "a resource: write TENANT/AGENT, TENANT/*, cluster, node, audit-log or KIND:NAME",
        )
    })?;
    let mut circumstances = PolicyContext {
        classification: context.class_of_request(&PolicyPrincipal::of(&principal).id, &id),
        ..PolicyContext::at(context.now())
    };
    if let Some(address) = &question.address {
        circumstances.address = Some(
            address
                .parse()
                .map_err(|_other| invalid(address, "an IP address"))?,
        );
    }
    if let Some(time) = &question.time {
        circumstances.now_ms = time
            .parse::<jiff::Timestamp>()
            .map_err(|_other| invalid(time, "a time"))?
            .as_millisecond();
    }
    let mut resource = context.resource(id);
    if let (None, Some(owner)) = (&resource.owner, &question.resource_owner) {
        resource.owner = Some(
            owner
                .parse()
                .map_err(|_other| invalid(owner, "the name of an operator"))?,
        );
    }
    Ok(PolicyRequest {
        principal: app.tree.trust.now().snapshot().principal(&principal),
        action: PolicyAction::from_word(action)
            .ok_or_else(|| invalid(action, "an action of policies, such as `deploy`"))?,
        resource,
        context: circumstances,
    })
}

fn principal(text: &str) -> Option<Principal> {
    Some(match text.split_once(':') {
        Some(("operator", name)) => Principal::Operator(name.parse().ok()?),
        None if text == "node" => Principal::Node,
        _ => Principal::Agent(Address::parse_actor(text.trim_start_matches("agent:")).ok()?),
    })
}

/// The reverse of `request_events::resource`. It also reads the names in files of policy requests.
fn resource(text: &str) -> Option<ResourceId> {
    // A colon after a slash is part of an entity's id.
    let parts = text.split_once(':').filter(|(kind, _)| !kind.contains('/'));
    let (kind, name) = parts.unwrap_or(("", text));
    Some(match (kind, name.split_once('/')) {
        ("", None) => match name {
            "node" => ResourceId::Node(None),
            "cluster" => ResourceId::Cluster,
            "audit" | "audit-log" => ResourceId::AuditLog,
            _ => return None,
        },
        ("", Some((tenant, "*"))) => ResourceId::Tenant(tenant.parse().ok()?),
        ("" | "message", Some((tenant, id))) if id.starts_with("msg_") => {
            ResourceId::Message(tenant.parse().ok()?, id.into())
        }
        ("" | "agent", _) => ResourceId::Agent(Address::parse_actor(name).ok()?),
        ("deployment", _) => ResourceId::Deployment(name.parse().ok()?),
        ("tenant", _) => ResourceId::Tenant(name.parse().ok()?),
        ("node", _) => ResourceId::Node(Some(name.parse().ok()?)),
        ("policy", _) => ResourceId::Policy(name.parse().ok()?),
        ("group", _) => ResourceId::Group(name.parse().ok()?),
        ("operator", _) => ResourceId::Operator(name.parse().ok()?),
        ("key", _) => ResourceId::ApiKey(name.parse().ok()?),
        ("token", _) => ResourceId::Token(name.into()),
        ("certificate", _) => ResourceId::Certificate(name.into()),
        (kind, Some((tenant, name))) => ResourceId::External(
            ExternalKind::from_word(kind)?,
            tenant.parse().ok()?,
            name.into(),
        ),
        (_, None) => return None,
    })
}

#[cfg(test)]
mod tests {
    use caxton_capabilities::PolicyResource;

    use super::*;

    #[test]
    fn every_resource_of_the_audit_log_can_be_asked_about() {
        let recorded = "acme/one deployment:acme/one acme/* node node:node-1 cluster policy:mine group:staff token:tok_1 audit-log \
            certificate:0a operator:ada key:laptop acme/msg_1 secret:acme/github acme/one/urn:a/*";
        for text in recorded.split_whitespace() {
            assert_eq!(
                crate::request_events::resource(&PolicyResource::new(resource(text).unwrap())),
                text
            );
        }
        assert_eq!(resource("agent:acme/one"), resource("acme/one"));
        assert_eq!(
            [resource("billing"), resource("thing:acme/one")],
            [None, None]
        );
    }
}
