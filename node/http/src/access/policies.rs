//! Policy documents: apply, remove, show and evaluate.

use std::sync::Arc;

use axum::Json;
use caxton_access::{
    lockout::Lockouts,
    service::{Author, ChangeAccessError, documents},
    state::{Access, CreationKind, PolicyRow},
};
use caxton_actors::ports::unix_ms;
use caxton_api::{
    queries::{PageQuery, RemoveQuery},
    types::{
        ConsideredRule, EvaluatePolicies, Evaluated, Page, Policy, PolicyApplied, PolicyDraft,
        PolicySpec, counted,
    },
};
use caxton_capabilities::{Name, Policies as _, PolicyRequest, PrincipalId, hex::hex};
use caxton_policy::{Engine, Said, decision_text, decode_request, lint};
use sha2::{Digest as _, Sha256};

use super::{missing, operator};
use crate::{
    access::saved,
    call::Call,
    convert::{count, rfc3339_ms},
    extract::name,
    page::{limit, page},
    permit::Permitted,
    plan::{Done, Edit, Plan},
    problem::{Answer, Failure},
};

pub(crate) async fn list_policies(call: &Call) -> Answer<Json<Page<Policy>>> {
    let query: PageQuery = call.query()?;
    let limit = limit(query.limit)?;
    let node = call.node()?;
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

pub(crate) async fn get_policy(call: &Call) -> Answer<Json<Policy>> {
    let wanted: Name = call.name("policy")?;
    let node = call.node()?;
    find_policy(node, &wanted).map(Json)
}

fn find_policy(node: &Permitted, wanted: &Name) -> Answer<Policy> {
    let in_force = node.access.in_force();
    let row = in_force.access.policies.get(wanted);
    let row = row.ok_or_else(|| missing("policy", wanted.as_str()))?;
    Ok(shape(wanted, row, &in_force.engine))
}

pub(crate) async fn apply_policy(call: &Call) -> Answer<Plan<'_>> {
    let (node, name, body): (_, Name, PolicySpec) =
        (call.node()?, call.name("policy")?, call.body()?);
    let (by, before, force) = (operator(node)?, node.access.in_force(), body.force);
    let row = before.access.policies.get(&name);
    let (existed, is_same) = (row.is_some(), row.is_some_and(|row| row.text == body.text));
    let outcome = match (existed, is_same) {
        (false, _) => "created",
        (true, true) => "unchanged",
        (true, false) => "updated",
    };
    let (wanted, put) = (name.clone(), (by.clone(), unix_ms(node.environment.now())));
    let change = move |access: &mut Access| {
        // The text in force needs no version: there is no unseen change that it could overwrite.
        if access
            .policies
            .get(&wanted)
            .is_none_or(|row| row.text != body.text)
        {
            access.put_policy(&wanted, body.text, put, body.if_version)?;
        }
        Ok(())
    };
    let mut planned = Access::clone(&before.access);
    change.clone()(&mut planned).map_err(ChangeAccessError::Change)?;
    // Without `force` the change itself is refused if it locks out operators, so it is not checked here as well.
    let (engine, lockouts) = if call.is_dry_run || force {
        let author = Author {
            operator: &by,
            force,
        };
        node.access.try_policies(author, change.clone()).await?
    } else {
        (before.engine.clone(), Lockouts::default())
    };
    let (effect, locked_out) = (format!("policy {name} {outcome}"), lockouts.lines());
    let creation = CreationKind::Policy.named(&name);
    let report = move |access: &Access, engine: &Engine| {
        let row = access.policies.get(&name);
        let row = row.ok_or_else(|| missing("policy", name.as_str()))?;
        let own = documents(&[(name.clone(), row.clone())].into());
        let warnings = lint(&own).into_iter();
        let warnings = warnings.map(|one| format!("{}: {}: {}", one.code, one.rule, one.message));
        Answer::Ok(Json(PolicyApplied {
            outcome: outcome.to_owned(),
            dry_run: call.is_dry_run,
            policy: shape(&name, row, engine),
            warnings: warnings.collect(),
            locked_out,
        }))
    };
    let preview = report.clone();
    let preview = async move { preview(&planned, &engine) };
    Ok(Plan::with_preview(preview, async move {
        call.edit(
            Edit::new(effect, change)
                .force(force)
                .grants(call, creation),
        )
        .await?;
        let now = node.access.in_force();
        let applied = report(&now.access, &now.engine)?;
        Ok(Done::without_event((saved(existed), applied)))
    }))
}

pub(crate) async fn delete_policy(call: &Call) -> Answer<Plan<'_>> {
    let (RemoveQuery { force }, name): (_, Name) = (call.query()?, call.name("policy")?);
    let was = find_policy(call.node()?, &name)?;
    let rules = counted(was.rules.len(), "rule");
    let effect = format!("deletes policy {name}: {rules}");
    let change = move |access: &mut Access| access.delete_policy(&name);
    Ok(Edit::new(effect, change)
        .force(force)
        .respond(|| Ok(Json(was))))
}

pub(crate) async fn evaluate_policies(call: &Call) -> Answer<Json<Evaluated>> {
    let context = &call.context;
    let body: EvaluatePolicies = call.body()?;
    let node = call.node()?;
    // JSON is a subset of YAML, the format of request files.
    let question = decode_request(body.request.to_string().as_bytes());
    let mut question = question.map_err(|problem| {
        Failure::invalid("`request` is not a valid policy request")
            .findings(vec![problem.to_string()])
    })?;
    let engine = match body.with {
        None => node.access.in_force().engine.clone(),
        Some(draft) => drafted(node, draft).await?,
    };
    // Operators and tenants that the request describes replace those that the node knows.
    let known = node.access.in_force().access.directory();
    let directory = known.with(&question.directory);
    let principal = &mut question.request.principal;
    if let PrincipalId::Agent(agent) = &principal.id
        && let Some(listed) = directory.agents.get(&*agent.without_entity())
        && principal.facts.groups.is_empty()
    {
        Arc::make_mut(&mut principal.facts).groups = listed.groups.clone();
    }
    let engine = engine.beside(directory);
    let (given, resource) = (&mut question.request.context, &question.request.resource);
    given.classification = given
        .classification
        .take()
        .or_else(|| context.class_of_request(&question.request.principal.id, &resource.id));
    Ok(Json(explain(
        &engine,
        &question.request,
        engine.holding_rules(&question),
    )))
}

/// The decision of the policies on a request, with the result of each rule. `held_by` has the approval rules that apply.
pub(super) fn explain(
    engine: &Engine,
    request: &PolicyRequest,
    mut held_by: Vec<String>,
) -> Evaluated {
    let explanation = engine.explain(request);
    held_by.retain(|_| explanation.ruling.is_permit());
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
        ruling: decision_text(&explanation.ruling, &held_by),
        held_by,
        epoch: engine.epoch(),
        considered: considered.collect(),
        passed_over: count(explanation.passed_over),
    }
}

/// The policy engine as it would be with the draft in force.
pub(super) async fn drafted(node: &Permitted, draft: PolicyDraft) -> Answer<Arc<Engine>> {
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
