//! Policy documents: apply, remove, show and evaluate.

use std::sync::Arc;

use axum::{Json, extract::State, http::StatusCode};
use caxton_actors::ports::unix_ms;
use caxton_api::{
    paths,
    types::{
        ConsideredRule, EvaluatePolicies, Evaluated, Page, Policy, PolicyApplied, PolicyDraft,
        PolicyWish, Problem, counted,
    },
};
use caxton_audit::EventType;
use caxton_capabilities::{
    Name, Policies as _, PolicyAction, PolicyRequest, PrincipalId, ResourceId, hex::hex,
};
use caxton_control::access::{
    document::{Access, PolicyRow},
    lockout::Lockouts,
    service::{Author, documents},
};
use caxton_policy::{Engine, Said, decode_request, lint};
use serde::Deserialize;
use sha2::{Digest as _, Sha256};

use super::{missing, operator};
use crate::dry_run::Outcome;
use crate::{
    action_events::ActionEvent,
    convert::{count, rfc3339_ms},
    extract::{Caller, JsonBody, NoQuery, PathParam, QueryParams, name},
    nodes::PageQuery,
    page::{limit, page},
    permit::{Permitted, Shared},
    problem::{Answer, Failure},
};

/// Lists the policy documents in force, without their text.
#[utoipa::path(get, path = paths::POLICIES, tag = "access", params(PageQuery),
    responses((status = 200, description = "A page of documents, by name", body = Page<Policy>)))]
pub(crate) async fn list_policies(
    State(plane): Shared,
    caller: Caller,
    QueryParams(query): QueryParams<PageQuery>,
) -> Answer<Json<Page<Policy>>> {
    let limit = limit(query.limit)?;
    let node = plane.read_cluster(&caller).await?;
    let in_force = node.access.in_force();
    let after = query.cursor.unwrap_or_default();
    let rows = in_force.access.policies.iter();
    let policies: Vec<Policy> = rows
        .filter(|(name, _)| name.as_str() > after.as_str())
        .take(limit + 1)
        .map(|(name, row)| Policy {
            text: None,
            ..shape(name, row, &in_force.engine)
        })
        .collect();
    Ok(Json(page(policies, limit, |one| one.name.clone())))
}

/// Shows a policy document with its text.
#[utoipa::path(get, path = paths::POLICY, tag = "access",
    params(("policy" = String, Path, description = "Name of the policy document")),
    responses((status = 200, description = "The document", body = Policy)))]
pub(crate) async fn get_policy(
    State(plane): Shared,
    caller: Caller,
    PathParam(text): PathParam,
    _none: NoQuery,
) -> Answer<Json<Policy>> {
    let wanted: Name = name("policy", &text)?;
    let id = ResourceId::Policy(wanted.clone());
    let node = plane.permit(&caller, PolicyAction::Read, id).await?;
    find_policy(&node, &wanted).map(Json)
}

fn find_policy(node: &Permitted<'_>, wanted: &Name) -> Answer<Policy> {
    let in_force = node.access.in_force();
    let row = in_force.access.policies.get(wanted);
    let row = row.ok_or_else(|| missing("policy", wanted.as_str()))?;
    Ok(shape(wanted, row, &in_force.engine))
}

/// Applies a policy document, which replaces the one with the same name.
///
/// Invalid documents are refused. So are documents that would lock out operators, unless `force` is set.
#[utoipa::path(put, path = paths::POLICY, tag = "access", request_body = PolicyWish,
    params(("policy" = String, Path, description = "Name of the policy document")),
    responses((status = 200, description = "The document was updated or is unchanged, or this is a dry run", body = PolicyApplied),
        (status = 201, description = "The document was created", body = PolicyApplied),
        (status = 409, description = "The change would lock out the operators in `findings`, or the access document is read-only on this node", body = Problem, content_type = "application/problem+json"),
        (status = 412, description = "`if_version` is not the current version", body = Problem, content_type = "application/problem+json"),
        (status = 422, description = "The policies are invalid", body = Problem, content_type = "application/problem+json")))]
pub(crate) async fn apply_policy(
    State(plane): Shared,
    caller: Caller,
    PathParam(text): PathParam,
    _none: NoQuery,
    JsonBody(body): JsonBody<PolicyWish>,
) -> Answer<(StatusCode, Json<PolicyApplied>)> {
    let wanted: Name = name("policy", &text)?;
    let id = ResourceId::Policy(wanted.clone());
    let node = plane.permit(&caller, PolicyAction::PolicyWrite, id).await?;
    let by = operator(&node)?;
    let before = node.access.in_force();
    let row = before.access.policies.get(&wanted);
    let outcome = match row {
        None => "created",
        Some(row) if row.text == body.text => "unchanged",
        Some(_) => "updated",
    };
    let put = (by.clone(), unix_ms(node.environment.now()));
    let change = |access: &mut Access| {
        let is_same = row.is_some_and(|row| row.text == body.text);
        if !is_same || body.if_version.is_some() {
            access.put_policy(&wanted, body.text.clone(), put.clone(), body.if_version)?;
        }
        Ok(())
    };
    let mut planned = Access::clone(&before.access);
    change(&mut planned).map_err(caxton_control::access::service::ChangeAccessError::Change)?;
    let author = Author {
        operator: &by,
        force: body.force,
    };
    // Without `force` the change itself is refused if it locks out operators, so it is not checked here as well.
    let (mut engine, lockouts) = if body.dry_run || body.force {
        node.access.try_policies(author, change).await?
    } else {
        (before.engine.clone(), Lockouts::default())
    };
    if !body.dry_run {
        let event = policy_event(EventType::PolicyUpdated, body.force);
        node.change(&caller, event, change).await?;
        engine = node.access.in_force().engine.clone();
    }
    let now = if body.dry_run {
        Arc::new(planned)
    } else {
        Arc::clone(&node.access.in_force().access)
    };
    let row = now.policies.get(&wanted);
    let row = row.ok_or_else(|| missing("policy", wanted.as_str()))?;
    let own = documents(&[(wanted.clone(), row.clone())].into());
    let applied = PolicyApplied {
        outcome: outcome.to_owned(),
        dry_run: body.dry_run,
        policy: shape(&wanted, row, &engine),
        warnings: lint(&own, None)
            .iter()
            .map(|found| format!("{}: {}: {}", found.code, found.rule, found.message))
            .collect(),
        locked_out: lockouts.lines(),
    };
    let status = if outcome == "created" && !body.dry_run {
        StatusCode::CREATED
    } else {
        StatusCode::OK
    };
    Ok((status, Json(applied)))
}

const fn policy_event(kind: EventType, force: bool) -> ActionEvent<'static> {
    ActionEvent {
        kind,
        words: "",
        force,
    }
}

/// Options for removing a document.
#[derive(Debug, Deserialize, utoipa::IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct RemoveQuery {
    /// Remove the document even if that locks out operators; absent: `false`.
    #[serde(default)]
    force: bool,
    /// Only report what the request would do; absent: `false`.
    #[serde(default)]
    dry_run: bool,
}

/// Removes a policy document.
#[utoipa::path(delete, path = paths::POLICY, tag = "access",
    params(("policy" = String, Path, description = "Name of the policy document"), RemoveQuery),
    responses((status = 200, description = "The removed document", body = Policy),
        (status = 409, description = "The change would lock out the operators in `findings`, or the access document is read-only on this node", body = Problem, content_type = "application/problem+json")))]
pub(crate) async fn delete_policy(
    State(plane): Shared,
    caller: Caller,
    PathParam(text): PathParam,
    QueryParams(RemoveQuery { force, dry_run }): QueryParams<RemoveQuery>,
) -> Answer<Outcome<Json<Policy>>> {
    let wanted: Name = name("policy", &text)?;
    let id = ResourceId::Policy(wanted.clone());
    let node = plane.permit(&caller, PolicyAction::PolicyWrite, id).await?;
    let was = find_policy(&node, &wanted)?;
    let change = |access: &mut Access| access.delete_policy(&wanted);
    if dry_run {
        let effect = format!(
            "deletes policy {wanted}: {}",
            counted(was.rules.len(), "rule")
        );
        return node.plan_change(effect, force, change).await;
    }
    let event = policy_event(EventType::PolicyRemoved, force);
    node.change(&caller, event, change).await?;
    Ok(Outcome::Done(Json(was)))
}

/// Evaluates a request against the policies in force, and explains the decision.
///
/// An agent has its groups in the cluster, unless the request gives others. A draft can be evaluated as if it were in force.
/// The request is neither carried out nor stored.
#[utoipa::path(post, path = paths::POLICIES_EVALUATE, tag = "access", request_body = EvaluatePolicies,
    responses((status = 200, description = "The decision and its explanation", body = Evaluated),
        (status = 422, description = "The request or the draft is invalid", body = Problem, content_type = "application/problem+json")))]
pub(crate) async fn evaluate_policies(
    State(plane): Shared,
    caller: Caller,
    _none: NoQuery,
    JsonBody(body): JsonBody<EvaluatePolicies>,
) -> Answer<Json<Evaluated>> {
    let node = plane.read_cluster(&caller).await?;
    // JSON is a subset of YAML, the format of request files.
    let question = decode_request(body.request.to_string().as_bytes());
    let mut question = question.map_err(|problem| {
        Failure::invalid("`request` is not a valid policy request")
            .findings(vec![problem.to_string()])
    })?;
    let engine = match body.with {
        None => node.access.in_force().engine.clone(),
        Some(draft) => drafted(&node, draft).await?,
    };
    // Operators and tenants that the request describes replace those that the node knows.
    let known = node.access.in_force().access.directory();
    let directory = known.with(question.directory);
    let principal = &mut question.request.principal;
    if let PrincipalId::Agent(agent) = &principal.id
        && let Some(listed) = directory.agents.get(agent)
        && principal.facts.groups.is_empty()
    {
        Arc::make_mut(&mut principal.facts).groups = listed.groups.clone();
    }
    let engine = engine.beside(directory);
    let (context, resource) = (&mut question.request.context, &question.request.resource);
    context.classification = context
        .classification
        .take()
        .or_else(|| plane.classification(&resource.id));
    Ok(Json(explain(&engine, &question.request)))
}

/// The decision of the policies on a request, with the result of each rule.
pub(super) fn explain(engine: &Engine, request: &PolicyRequest) -> Evaluated {
    let explanation = engine.explain(request);
    let considered = explanation.considered.iter().map(|one| ConsideredRule {
        rule: one.rule.to_string(),
        effect: if one.permits { "permit" } else { "forbid" }.to_owned(),
        said: match &one.said {
            Said::Applies => "applies".to_owned(),
            Said::DoesNotApply => "does not apply".to_owned(),
            Said::Failed(why) => format!("failed: {why}"),
        },
        decided: one.is_determining,
    });
    Evaluated {
        permitted: explanation.ruling.is_permit(),
        ruling: explanation.ruling.public_text(),
        epoch: engine.epoch(),
        considered: considered.collect(),
        passed_over: count(explanation.passed_over),
    }
}

/// The policy engine as it would be with the draft in force.
pub(super) async fn drafted(node: &Permitted<'_>, draft: PolicyDraft) -> Answer<Arc<Engine>> {
    let wanted: Name = name("policy", &draft.name)?;
    let put = (operator(node)?, 0);
    let change = move |access: &mut Access| {
        let put = access.put_policy(&wanted, draft.text, put, None);
        put.map(drop)
    };
    Ok(node.access.draft(change).await?)
}

fn shape(name: &Name, row: &PolicyRow, engine: &Engine) -> Policy {
    let own = documents(&[(name.clone(), row.clone())].into());
    let digest = own.first().map(|one| Sha256::digest(one.bytes_to_sign()));
    let start = format!("{name}/");
    Policy {
        name: name.to_string(),
        version: row.version,
        author: row.author.to_string(),
        applied_at: rfc3339_ms(row.applied_ms),
        digest: digest.map(|digest| hex(&digest)).unwrap_or_default(),
        rules: engine
            .rules()
            .filter(|rule| rule.starts_with(&start))
            .map(|rule| rule.to_string())
            .collect(),
        text: Some(row.text.clone()),
    }
}
