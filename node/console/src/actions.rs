//! Changes from the console. A button leads to a page with the API's dry run and the equivalent command; only the form on that
//! page changes anything, and only once.

mod plan;

use std::sync::Arc;

use axum::{
    body::Bytes,
    response::{IntoResponse as _, Redirect, Response},
};
use caxton_api::{
    codes,
    paths::{self, fill},
    types::{Agent, Approval, DryRun, Reason},
};
use futures_util::{
    FutureExt as _,
    future::{BoxFuture, Shared},
};
use serde_json::Value;

use self::plan::{Given, Plan, plan};
use crate::{
    format,
    request::url,
    screens,
    sessions::{hash, locked, token},
    view::{Block, Cell, Field, Form, Page, Section, Tone},
    visit::{Api, Fetched, Visit, parse, trouble},
};

/// How long a form that is submitted again gets the response to its first submission.
const REPEAT_MS: u64 = 60_000;
/// Such forms of one session.
const SUBMITTED_MAX: usize = 16;

/// A form that was submitted, and the API's response to it.
#[derive(Debug)]
pub(crate) struct Submitted {
    /// A hash of its id and its request.
    key: String,
    at_ms: u64,
    response: Shared<BoxFuture<'static, Fetched<Bytes>>>,
}

/// The dry run of an action, with the confirmations that a rollback needs and the notes that explain them.
async fn try_out(
    visit: &Visit,
    name: &str,
    target: &str,
) -> Fetched<(Plan, Given<'static>, Vec<Block>, Fetched<DryRun>)> {
    let (mut given, mut notes) = (Given::default(), Vec::new());
    loop {
        let plan = plan(name, target, given)?;
        let path = url(&plan.path, &[("dry_run", "true")]);
        let tried = visit
            .api()
            .send(plan.method.clone(), &path, &plan.body)
            .await;
        let refusal = tried
            .as_ref()
            .err()
            .filter(|_| plan.body.get("grant").is_some());
        let note = match refusal.map(|refusal| (refusal.reason, refusal)) {
            Some((Some(Reason::NeedsGrant), refusal)) if !given.grant => {
                given.grant = true;
                let added = refusal.findings.join("\n");
                format!(
                    "This version may do more than the current one. By confirming, you grant it:\n{added}"
                )
            }
            Some((Some(Reason::NeedsForce), refusal)) if !given.force => {
                given.force = true;
                format!(
                    "By confirming, you override this refusal: {}",
                    refusal.detail
                )
            }
            _ => return Ok((plan, given, notes, tried.and_then(|bytes| parse(&bytes)))),
        };
        notes.push(Block::Note(Tone::Bad, note));
    }
}

/// The page that asks for a confirmation.
pub(crate) async fn confirmation(visit: &Visit, name: &str) -> Fetched<Page> {
    let (mut target, mut sections) = (visit.fields.get("target").to_owned(), Vec::new());
    // SECURITY: the form has the digest of the content on its own page, whichever link has led there.
    if matches!(name, "approve" | "refuse") {
        let approval = visit
            .get::<Approval>(&fill(paths::APPROVAL, &[&target]))
            .await?;
        sections.push(screens::runs::held_call(&approval));
        target = format!("{}@{}", approval.id, approval.digest);
    }
    let (plan, given, notes, tried) = try_out(visit, name, &target).await?;
    let is_refused = tried
        .as_ref()
        .is_err_and(|trouble| trouble.status < 500 && trouble.status != 429);
    let mut section = Section::new("effect", "Effect", format::command(&plan.command, &[])).show(
        tried,
        |section, tried| {
            section.with(Block::Note(
                if tried.changes {
                    Tone::Warning
                } else {
                    Tone::Plain
                },
                format!("This {}.", tried.effect),
            ))
        },
    );
    if !is_refused {
        section.blocks.extend(notes);
        let mut fields = vec![
            Field::hidden("target", &target),
            Field::hidden("form", &token()),
        ];
        for (name, _) in [("grant", given.grant), ("force", given.force)]
            .iter()
            .filter(|(_, is_set)| *is_set)
        {
            fields.push(Field::hidden(name, "true"));
        }
        for (name, label) in [
            ("reason", "Reason, an internal note for the audit log"),
            (
                "message",
                "Message, which the program and the sender receive",
            ),
        ] {
            fields.extend(
                plan.body
                    .get(name)
                    .map(|_| Field::text(name, label, "", "")),
            );
        }
        section = section.with(Form::post(
            &fill("/console/actions/{}", &[name]),
            &plan.title,
            fields,
        ));
    }
    let back = if name == "cancel-run" {
        "Back"
    } else {
        "Cancel"
    };
    sections.push(section.with(Block::Links(vec![Cell::link(back, plan.back)])));
    Ok(Page::new("", format!("{}?", plan.title), sections))
}

/// Sends the request of a form, or joins the one that an earlier submission of it has sent.
async fn submit(visit: &Visit, name: &str, plan: &Plan) -> Fetched<Bytes> {
    let (form, now_ms) = (visit.fields.get("form"), visit.node.now_ms());
    let key = hash(&format!(
        "{form} {} {} {}",
        plan.method, plan.path, plan.body
    ));
    let response = {
        let submitted = &mut locked(&visit.session.state).submitted;
        let has_failed = |one: &Submitted| one.response.peek().is_some_and(Result::is_err);
        submitted.retain(|one| now_ms.abs_diff(one.at_ms) < REPEAT_MS && !has_failed(one));
        if let Some(earlier) = submitted
            .iter()
            .find(|one| one.key == key && !form.is_empty())
        {
            earlier.response.clone()
        } else {
            let (node, credential) = (Arc::clone(&visit.node), visit.session.credential.clone());
            let (method, path, body) = (plan.method.clone(), plan.path.clone(), plan.body.clone());
            let canary = (name == "abort-canary").then(|| visit.fields.get("target").to_owned());
            let send = async move {
                let api = Api {
                    node: &*node,
                    credential: &credential,
                };
                if let Some(target) = canary {
                    require_canary(api, &target).await?;
                }
                api.send(method, &path, &body).await
            };
            let response = send.boxed().shared();
            // A second click makes the browser abandon its first request.
            visit.console.submissions.spawn(response.clone());
            submitted.drain(..submitted.len().saturating_sub(SUBMITTED_MAX - 1));
            submitted.push(Submitted {
                key,
                at_ms: now_ms,
                response: response.clone(),
            });
            response
        }
    };
    response.await
}

pub(crate) async fn perform(visit: &Visit, name: &str) -> Fetched<Response> {
    let field = |name| visit.fields.get(name);
    let given = Given {
        reason: field("reason"),
        message: field("message"),
        grant: field("grant") == "true",
        force: field("force") == "true",
    };
    let plan = plan(name, field("target"), given)?;
    let result: Value = parse(&submit(visit, name, &plan).await?).unwrap_or_default();
    let awaited = result
        .get("awaited")
        .and_then(Value::as_array)
        .into_iter()
        .flatten();
    let awaited = Vec::from_iter(awaited.filter_map(Value::as_str)).join(", ");
    let pending = if awaited.is_empty() {
        String::new()
    } else {
        format!(" Not confirmed yet by {awaited}.")
    };
    let outcome = if name == "replay" {
        " The message is queued; if it fails again, it returns to this list."
    } else {
        ""
    };
    locked(&visit.session.state).notice = Some(format!("Done: {}.{pending}{outcome}", plan.title));
    Ok(Redirect::to(&plan.back).into_response())
}

/// Refuses if the canary has ended since the page was shown: the request would roll back a version that was promoted.
async fn require_canary(api: Api<'_>, target: &str) -> Fetched<()> {
    let parts = Vec::from_iter(target.split(['/', '@']).take(2));
    let path = fill(paths::AGENT, &parts);
    let agent: Agent = parse(&api.send(http::Method::GET, &path, &Value::Null).await?)?;
    match agent.canary {
        Some(canary) if canary.state == "running" => Ok(()),
        _ => Err(trouble(
            codes::CONFLICT,
            format!(
                "the canary has ended, and the agent has version {}",
                agent.version
            ),
        )),
    }
}
