//! `caxton approval …`: the calls that policies hold for a decision.

use std::io::Write as _;

use caxton_api::{
    paths::{self, fill},
    types::{Approval, NewDecision, NewRefusal},
};
use jiff::Timestamp;
use reqwest::Method;

use super::{App, confirm::Question, ids, run::list, watched};
use crate::{
    args::ApprovalCommand,
    client::{Client, Request},
    error::CliError,
    exit::Exit,
    render::{details, document, shapes},
    values::sanitize,
};

pub(super) async fn run(app: &App, command: ApprovalCommand) -> Result<Exit, CliError> {
    let client = app.client()?;
    match command {
        ApprovalCommand::List(args) => {
            list(
                app,
                &client,
                Request::get(paths::APPROVALS),
                &shapes::APPROVAL,
                args,
            )
            .await
        }
        ApprovalCommand::Show { approval, watching } => {
            let id = whole_id(&client, &approval).await?;
            watched(app, watching, async |app| {
                let approval = fetch(&client, &id).await?;
                let text = describe(&approval)?;
                app.terminal.item_as(&shapes::APPROVAL, &approval, |_| text)
            })
            .await
        }
        ApprovalCommand::Approve { decision, yes } => {
            let shown = fetch(&client, &whole_id(&client, &decision.approval).await?).await?;
            // Beside the prompt. --quiet and -o json do not hide what the operator is asked about.
            if app.terminal.format.is_human() || (!yes && app.terminal.can_ask()) {
                writeln!(app.terminal.err(), "{}", describe(&shown)?)?;
            }
            let path = fill(paths::APPROVAL_APPROVE, &[&shown.id]);
            let request = Request::new(Method::POST, path).json(&NewDecision {
                reason: decision.reason,
                // SECURITY: the node accepts the decision only for the call that was shown.
                digest: decision.digest.or(Some(shown.digest)),
            })?;
            let effect = &format!("approves the call `{}` of {}", shown.target, shown.agent);
            Question {
                effect,
                answer: "approve",
                yes,
            }
            .about(app, &client, &request)
            .await?;
            decide(app, &client, request).await
        }
        ApprovalCommand::Refuse { decision, message } => {
            let id = whole_id(&client, &decision.approval).await?;
            let path = fill(paths::APPROVAL_REFUSE, &[&id]);
            let request = Request::new(Method::POST, path).json(&NewRefusal {
                reason: decision.reason,
                message,
                digest: decision.digest,
            })?;
            decide(app, &client, request).await
        }
    }
}

/// Completes the beginning of the id of a pending approval. A step is never completed: `RUN.1` must not select `RUN.12`.
async fn whole_id(client: &Client, typed: &str) -> Result<String, CliError> {
    if typed.contains('.') {
        return Ok(typed.to_owned());
    }
    let found = ids::in_list(
        client,
        "pending approval",
        typed,
        paths::APPROVALS,
        ["id", "target"],
    )
    .await;
    Ok(found
        .map_err(|error| error.command("caxton approval list"))?
        .id)
}

async fn fetch(client: &Client, id: &str) -> Result<Approval, CliError> {
    client
        .call(Request::get(fill(paths::APPROVAL, &[id])))
        .await
}

fn describe(approval: &Approval) -> Result<String, CliError> {
    let facts = document::value(&Approval {
        earlier_refusals: Vec::new(),
        content: None,
        content_base64: None,
        ..approval.clone()
    })?;
    let mut text = details::render(shapes::APPROVAL.columns, &facts, false, Timestamp::now());
    for refusal in &approval.earlier_refusals {
        text.push_str(&format!(
            "\nWarning: {}\n",
            sanitize(&refusal.to_string(), false)
        ));
    }
    if let Some((heading, content)) = approval.visible_content() {
        // SECURITY: the margin keeps the content from imitating the facts or the prompt.
        text.push_str(&format!(
            "\n{heading}:\n│ {}\n",
            content.replace('\n', "\n│ ")
        ));
    }
    Ok(text)
}

async fn decide(app: &App, client: &Client, request: Request) -> Result<Exit, CliError> {
    let approval: Approval = client.call(request).await?;
    let state = match &*approval.state {
        "pending" => format!(
            "has {} of {} approvals",
            approval.decisions.len(),
            approval.approvers
        ),
        decided => decided.to_owned(),
    };
    app.terminal.item_as(&shapes::APPROVAL, &approval, |_| {
        format!("✓ {} {state}\n", approval.id)
    })?;
    app.terminal
        .hint(&format!("  next  caxton run wait {}", approval.run));
    Ok(Exit::Ok)
}
