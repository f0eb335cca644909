//! `caxton message dead-letters …`: messages that could not be delivered.

use caxton_api::{
    paths,
    types::{DeadLetter, DeadLetterSelection},
};
use caxton_capabilities::{Address, MessageId};
use reqwest::Method;

use super::{
    App,
    agent::{outcome, suggest_tenant},
    agent_or_entity, ids,
    letter_batch::Batch,
    watched,
};
use crate::{
    args::{DeadLetterCommand, LetterBatch, LetterFilter},
    client::{Client, Request},
    error::CliError,
    exit::Exit,
    explain,
    render::shapes,
};

pub(super) async fn run(app: &App, command: DeadLetterCommand) -> Result<Exit, CliError> {
    let client = app.client()?;
    match command {
        DeadLetterCommand::List {
            filter,
            paging,
            watching,
        } => {
            let selection = selection(app, &client, &filter)?;
            let (tenant, has_fault) = (selection.tenant, selection.fault.is_some());
            let agent = selection.agent;
            let request = Request::get(paths::DEAD_LETTERS)
                .query_if("tenant", tenant.as_deref())
                .query_if("agent", agent.as_deref())
                .query_if("entity", selection.entity)
                .query_if("fault", selection.fault)
                .query_if("since", selection.since)
                .query_if("until", selection.until);
            watched(app, watching, async |app| {
                let letters: Result<Vec<DeadLetter>, CliError> =
                    client.list_limited(request.clone(), paging.limit).await;
                let letters = letters.map_err(|error| suggest_tenant(error, tenant.as_deref()))?;
                app.terminal.list(&shapes::DEAD_LETTER, &letters)?;
                if let Some(agent) = agent.as_deref().filter(|_| letters.is_empty()) {
                    let agents = Request::get(paths::AGENTS).query_if("tenant", tenant.as_deref());
                    super::hint_unknown(app, &client, agents, "agent", agent).await;
                }
                if letters.is_empty() && has_fault {
                    (app.terminal).hint(
                        "  none has this fault; the list without --fault shows those that exist",
                    );
                }
                Ok(())
            })
            .await
        }
        DeadLetterCommand::Show { message } => {
            let id = whole_id(&client, &message).await?;
            let letter: DeadLetter = client
                .call(Request::get(paths::fill(paths::DEAD_LETTER, &[&id])))
                .await?;
            app.terminal.item(&shapes::DEAD_LETTER, &letter)?;
            if letter.content.is_none() {
                (app.terminal).hint("  its content is shown only with the action `content-read`");
            }
            Ok(Exit::Ok)
        }
        DeadLetterCommand::Replay(args) => match args.message {
            Some(message) => replay(app, &client.with_dry_run(args.batch.dry_run), &message).await,
            None => {
                let batch = Batch {
                    path: paths::DEAD_LETTERS_REPLAY,
                    selection: selected(app, &client, &args.batch)?,
                    done: "delivered again",
                    verb: "replays",
                };
                batch
                    .run(app, &client, args.batch.dry_run, args.batch.yes)
                    .await
            }
        },
        DeadLetterCommand::Purge(args) => {
            let batch = Batch {
                path: paths::DEAD_LETTERS_PURGE,
                selection: selected(app, &client, &args.batch)?,
                done: "deleted",
                verb: "deletes",
            };
            batch
                .run(app, &client, args.batch.dry_run, args.batch.yes)
                .await
        }
    }
}

async fn replay(app: &App, client: &Client, message: &str) -> Result<Exit, CliError> {
    let id = whole_id(client, message).await?;
    let request = Request::new(Method::POST, paths::fill(paths::DEAD_LETTER_REPLAY, &[&id]));
    let answer = client.call_or_empty(request).await?;
    outcome(app, &answer, &format!("{id} delivered again"))?;
    app.terminal
        .hint(&format!("  next  caxton message trace {id}"));
    Ok(Exit::Ok)
}

/// The selection of an action on all dead letters that match. Without filters it needs `--all`.
fn selected(
    app: &App,
    client: &Client,
    LetterBatch { filter, all, .. }: &LetterBatch,
) -> Result<DeadLetterSelection, CliError> {
    let has_filter = filter.agent.is_some()
        || filter.fault.is_some()
        || filter.since.is_some()
        || filter.until.is_some();
    if !*all && !has_filter {
        let what = "no dead letters are selected";
        return Err(CliError::new(&explain::USAGE, Exit::Usage, what)
            .fix("select them with --agent, --fault, --since or --until, or all with --all")
            .repeat_with("--all"));
    }
    selection(app, client, filter)
}

/// The filters as the API has them. `--tenant` selects a tenant, but the tenant of the context does not.
fn selection(
    app: &App,
    client: &Client,
    filter: &LetterFilter,
) -> Result<DeadLetterSelection, CliError> {
    let agent = filter.agent.as_deref();
    let agent = agent
        .map(|name| agent_or_entity(&client.target().tenant, name))
        .transpose()?;
    let entity = agent
        .as_ref()
        .and_then(|agent| Some(agent.entity.as_ref()?.to_string()));
    let (tenant, agent) = match agent {
        Some(Address { tenant, agent, .. }) => (Some(tenant.to_string()), Some(agent.to_string())),
        None => (app.global.tenant.clone(), None),
    };
    Ok(DeadLetterSelection {
        tenant,
        agent,
        entity,
        fault: filter.fault.clone(),
        since: filter.since.map(|time| time.to_string()),
        until: filter.until.map(|time| time.to_string()),
        cursor: None,
        dry_run: false,
    })
}

/// Completes the beginning of an id.
async fn whole_id(client: &Client, typed: &str) -> Result<String, CliError> {
    if typed.parse::<MessageId>().is_ok() {
        return Ok(typed.to_owned());
    }
    let found = ids::in_list(
        client,
        "dead letter",
        typed,
        paths::DEAD_LETTERS,
        ["message", "receiver"],
    );
    Ok(found.await?.id)
}
