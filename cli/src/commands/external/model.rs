//! `caxton model …`.

use std::fmt::Write as _;

use caxton_api::{
    paths,
    resources::MODEL,
    types::{Model, ModelBudget, ModelBudgetChange, NewModel, counted},
};
use reqwest::Method;

use super::{
    request_flags::{self, header_lines},
    rows::{request, secret_beside},
};
use crate::{
    args::{AddModel, ModelCommand, Most},
    commands::{App, plain, watched},
    error::CliError,
    exit::Exit,
    render::shapes,
    values::sanitize,
};

pub(in crate::commands) async fn run(app: &App, command: ModelCommand) -> Result<Exit, CliError> {
    match command {
        ModelCommand::Add(args) => add(app, *args).await,
        ModelCommand::Show { name, watching } => {
            let client = app.client()?;
            let name = plain::name_in_tenant(&client, &MODEL, &name)?;
            watched(app, watching, async |app| {
                let model: Model = plain::call(
                    &client,
                    &MODEL,
                    &name,
                    request(Method::GET, paths::MODEL, &name),
                )
                .await?;
                app.terminal
                    .item_as(&shapes::MODEL, &model, |_| described(&model))
            })
            .await
        }
    }
}

fn used(calls: u64, tokens: u64, budget: ModelBudget) -> String {
    let of = |used: u64, max: Option<u64>, noun| {
        max.map_or_else(
            || counted(used, noun),
            |max| format!("{used} of {}", counted(max, noun)),
        )
    };
    format!(
        "{}, {}",
        of(calls, budget.calls, "call"),
        of(tokens, budget.tokens, "token")
    )
}

fn described(model: &Model) -> String {
    let limit = |max: Option<u64>, noun| {
        max.map_or_else(
            || format!("any number of {noun}s"),
            |max| counted(max, noun),
        )
    };
    let ModelBudget { calls, tokens } = model.agent_budget;
    let mut lines = vec![
        ("model", model.name.clone()),
        ("server", format!("{} ({})", model.url, model.provider)),
        ("id", model.model.clone()),
        (
            "secret",
            model.secret.clone().unwrap_or_else(|| "-".to_owned()),
        ),
        (
            "completion",
            format!("at most {}", counted(model.max_tokens, "token")),
        ),
        (
            "each agent",
            format!(
                "{} and {} a day",
                limit(calls, "call"),
                limit(tokens, "token")
            ),
        ),
        (
            "today",
            used(model.calls_today, model.tokens_today, model.tenant_budget),
        ),
    ];
    let fields = model
        .fields
        .iter()
        .map(|(name, value)| ("field", format!("{name}={value}")));
    lines.splice(
        4..4,
        header_lines(&model.headers, model.secret_header.as_ref())
            .into_iter()
            .chain(fields),
    );
    let mut text: String = lines
        .iter()
        .map(|(label, value)| format!("{label:<12}{value}\n"))
        .collect();
    for agent in &model.agents {
        // Writing into a string cannot fail.
        let _ = writeln!(
            text,
            "  {}: {}",
            agent.agent,
            used(agent.calls, agent.tokens, model.agent_budget)
        );
    }
    sanitize(&text, true)
}

/// The changes that these flags name; `None` without any.
fn budget(calls: Option<Most>, tokens: Option<Most>) -> Option<ModelBudgetChange> {
    calls.or(tokens).map(|_| ModelBudgetChange {
        calls: calls.map(|most| most.0),
        tokens: tokens.map(|most| most.0),
    })
}

async fn add(app: &App, args: AddModel) -> Result<Exit, CliError> {
    let client = app.client()?;
    let name = plain::name_in_tenant(&client, &MODEL, &args.name)?;
    let secret = secret_beside(&name, args.secret)?;
    let before = match client
        .call::<Model>(request(Method::GET, paths::MODEL, &name))
        .await
    {
        Err(error) if error.exit == Exit::NotFound => None,
        other => Some(other?),
    };
    let new = NewModel {
        provider: args.provider.map(|provider| provider.to_ascii_lowercase()),
        url: args.url,
        model: args.model,
        secret,
        headers: request_flags::headers(&args.headers.headers)?,
        secret_header: args.headers.secret_header,
        fields: request_flags::fields(&args.fields)?,
        max_tokens: args.max_tokens,
        tenant_budget: budget(args.tenant_calls, args.tenant_tokens),
        agent_budget: budget(args.agent_calls, args.agent_tokens),
    };
    let model: Model = client
        .call(request(Method::PUT, paths::MODEL, &name).json(&new)?)
        .await?;
    let verb = if before.is_some() { "changed" } else { "added" };
    let done = sanitize(
        &format!("✓ model {name} {verb}: {} at {}", model.model, model.url),
        false,
    );
    app.terminal
        .item_as(&shapes::MODEL, &model, |_| format!("{done}\n"))?;
    if before.is_none() {
        app.terminal.hint(&format!(
            "  an agent needs the right: caxton agent deploy … --right 'model {}'",
            name.agent
        ));
    }
    Ok(Exit::Ok)
}
