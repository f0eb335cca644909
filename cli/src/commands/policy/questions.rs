//! `caxton policy check` and `try`: what principals of the cluster may do, now and with a draft.

use std::path::Path;

use caxton_api::{
    paths,
    types::{
        AccessAnswers, AccessQuestion, AccessQuestions, Agent, AuditLine, NodeTraffic, PolicyDraft,
        Recording, counted,
    },
};
use reqwest::Method;
use serde_json::json;

use super::{super::App, document, show_decision};
use crate::{
    args::CheckAccess,
    client::{Client, Request},
    error::CliError,
    exit::Exit,
    explain,
    render::shapes,
    values::sanitize,
};

/// Decisions that are read from the audit log.
const DECISIONS_MAX: usize = 1_000;

async fn ask(
    client: &Client,
    questions: &[AccessQuestion],
    with: Option<PolicyDraft>,
) -> Result<AccessAnswers, CliError> {
    let body = AccessQuestions {
        questions: questions.to_vec(),
        with,
    };
    client
        .call(Request::new(Method::POST, paths::ACCESS_CHECK).json(&body)?)
        .await
}

pub(super) async fn check(app: &App, args: CheckAccess) -> Result<Exit, CliError> {
    let client = app.client()?;
    let mut question = AccessQuestion {
        principal: args.principal,
        action: args.action,
        resource: args.resource,
        address: args.address.map(|address| address.to_string()),
        ..AccessQuestion::default()
    };
    let (mut conditions, mut owner) = (Vec::new(), None);
    for name in question.agents() {
        let path = paths::fill(paths::AGENT, &Vec::from_iter(name.split('/')));
        match client.call::<Agent>(Request::get(path)).await {
            Ok(agent) => {
                conditions
                    .extend(question.conditions(name, Some(&agent.settings.unwrap_or_default())));
                owner = agent.owner.strip_prefix("operator:").map(str::to_owned);
            }
            Err(error) if error.exit == Exit::NotFound => {
                conditions.extend(question.conditions(name, None));
            }
            Err(_unknown) => {}
        }
    }
    question.resource_owner = owner.filter(|_| question.owned_agent().is_some());
    let answer = ask(&client, &[question], None)
        .await?
        .answers
        .into_iter()
        .next()
        .unwrap_or_default();
    let invalid = || {
        CliError::new(
            &explain::INPUT,
            Exit::Usage,
            sanitize(&answer.error.unwrap_or_default(), false),
        )
    };
    let decision = answer.in_force.ok_or_else(invalid)?;
    show_decision(app, &decision)?;
    for condition in conditions.iter().filter(|_| decision.permitted) {
        app.terminal
            .hint(&format!("but {}", sanitize(condition, false)));
    }
    Ok(if decision.permitted {
        Exit::Ok
    } else {
        Exit::Findings
    })
}

pub(super) async fn try_draft(app: &App, file: &Path) -> Result<Exit, CliError> {
    let (document, client) = (document(file)?, app.client()?);
    let draft = PolicyDraft {
        name: document.name.to_string(),
        text: document.text,
    };
    let decisions = Request::get(paths::AUDIT_EVENTS)
        .query("cluster", true)
        .query("type", "authorization");
    let mut events: Vec<AuditLine> = Vec::new();
    // Thousands of messages would displace all other decisions.
    for routine in [true, false] {
        let request = decisions
            .clone()
            .query("routine", routine)
            .query("tail", DECISIONS_MAX);
        events.extend(client.list(request, DECISIONS_MAX).await?);
    }
    let traffic = client
        .list(Request::get(paths::TRAFFIC), usize::MAX)
        .await?;
    let mut recording = Recording::of(&events, &NodeTraffic::merge(traffic));
    if recording.needs_owners() {
        recording.add_owners(&client.list(Request::get(paths::AGENTS), usize::MAX).await?);
    }
    let mut answers = Vec::new();
    // Reading the audit log is a decision itself, so there is always a question.
    for questions in recording.questions.chunks(Recording::QUESTIONS_MAX) {
        answers.extend(ask(&client, questions, Some(draft.clone())).await?.answers);
    }
    let all = recording
        .questions
        .iter()
        .zip(&recording.counts)
        .zip(&answers);
    let changes = Vec::from_iter(all.filter_map(|((question, count), answer)| {
        let (now, drafted) = answer.change()?;
        let AccessQuestion {
            principal,
            action,
            resource,
            ..
        } = question;
        Some(json!({
            "principal": principal, "action": action, "resource": resource, "recorded": count,
            "in_force": now.verdict(), "drafted": drafted.verdict(), "ruling": drafted.ruling,
        }))
    }));
    app.terminal.list(&shapes::CHANGED_DECISION, &changes)?;
    let tried = answers
        .iter()
        .filter(|answer| answer.error.is_none())
        .count();
    app.terminal.hint(&format!(
        "the draft changes {} of {}",
        changes.len(),
        counted(tried, "distinct request")
    ));
    Ok(Exit::Ok)
}
