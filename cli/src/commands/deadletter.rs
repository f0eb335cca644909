//! `caxton message dead-letters …`: messages that could not be delivered.

use caxton_api::{
    paths,
    types::{DeadLetter, DeadLetterSelection},
};
use caxton_capabilities::{Address, MessageId};
use reqwest::Method;

use super::{
    App, address,
    agent::{outcome, suggest_tenant},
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

/// Maximum number of dead letters searched for the beginning of an id.
const LOOK_MAX: usize = 10_000;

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
            let request = Request::get(paths::DEAD_LETTERS)
                .query_if("tenant", tenant.as_deref())
                .query_if("agent", selection.agent)
                .query_if("fault", selection.fault)
                .query_if("since", selection.since)
                .query_if("until", selection.until);
            watched(app, watching, async |app| {
                let letters: Result<Vec<DeadLetter>, CliError> =
                    client.list_limited(request.clone(), paging.limit).await;
                let letters = letters.map_err(|error| suggest_tenant(error, tenant.as_deref()))?;
                app.terminal.list(&shapes::DEAD_LETTER, &letters)?;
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
            let request = |id: &str| Request::get(paths::fill(paths::DEAD_LETTER, &[id]));
            let letter: DeadLetter = match client.call(request(&message)).await {
                Err(error) => {
                    let whole = whole_id(&client, &message, error).await?;
                    client.call(request(&whole)).await?
                }
                Ok(letter) => letter,
            };
            app.terminal.item(&shapes::DEAD_LETTER, &letter)?;
            Ok(Exit::Ok)
        }
        DeadLetterCommand::Replay(args) => match args.message {
            Some(message) => replay(app, &client, message).await,
            None => {
                let batch = Batch {
                    path: paths::DEAD_LETTERS_REPLAY,
                    selection: selected(app, &client, &args.batch)?,
                    done: "delivered again",
                    warning: "will be delivered again",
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
                warning: "will be deleted, which cannot be undone",
            };
            batch
                .run(app, &client, args.batch.dry_run, args.batch.yes)
                .await
        }
    }
}

async fn replay(app: &App, client: &Client, message: String) -> Result<Exit, CliError> {
    let request =
        |id: &str| Request::new(Method::POST, paths::fill(paths::DEAD_LETTER_REPLAY, &[id]));
    let (id, answer) = match client.call_or_empty(request(&message)).await {
        Err(error) => {
            let whole = whole_id(client, &message, error).await?;
            let answer = client.call_or_empty(request(&whole)).await?;
            (whole, answer)
        }
        Ok(answer) => (message, answer),
    };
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
            .fix("select them with --agent, --fault, --since or --until, or all with --all"));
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
        .map(|name| address(&client.target().tenant, name))
        .transpose()?;
    let (tenant, agent) = match agent {
        Some(Address { tenant, agent }) => (Some(tenant.to_string()), Some(agent.to_string())),
        None => (app.global.tenant.clone(), None),
    };
    Ok(DeadLetterSelection {
        tenant,
        agent,
        fault: filter.fault.clone(),
        since: filter.since.map(|time| time.to_string()),
        until: filter.until.map(|time| time.to_string()),
        cursor: None,
        dry_run: false,
    })
}

/// Completes the beginning of an id, if the node did not find the id itself.
async fn whole_id(client: &Client, typed: &str, error: CliError) -> Result<String, CliError> {
    if error.exit != Exit::NotFound && error.code != "CX0422" && error.code != "CX0400" {
        return Err(error);
    }
    // No other id begins with a complete one.
    if typed.parse::<MessageId>().is_ok() {
        return choose(&[], typed, error);
    }
    let letters: Vec<DeadLetter> = client
        .list(Request::get(paths::DEAD_LETTERS), LOOK_MAX)
        .await?;
    let ids: Vec<String> = letters.into_iter().map(|letter| letter.message).collect();
    choose(&ids, typed, error)
}

fn choose(ids: &[String], typed: &str, error: CliError) -> Result<String, CliError> {
    let fits: Vec<&String> = ids
        .iter()
        .filter(|id| id.starts_with(typed) && *id != typed)
        .collect();
    match fits.as_slice() {
        [one] => Ok((*one).clone()),
        // Ids of the same day are similar, so a suggestion would be another message.
        [] => Err(error.fix("caxton message dead-letters list")),
        several => {
            let shown: Vec<&str> = several.iter().take(10).map(|id| id.as_str()).collect();
            let what = format!("{} dead letters begin with `{typed}`", several.len());
            Err(CliError::new(&explain::AMBIGUOUS, Exit::Usage, what).why(shown.join(", ")))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unique_id_prefixes_are_accepted() {
        let ids = [
            "msg_01a".to_owned(),
            "msg_01b".to_owned(),
            "msg_02c".to_owned(),
        ];
        let missing = || CliError::new(&caxton_api::codes::NOT_FOUND, Exit::NotFound, "not found");
        assert_eq!(choose(&ids, "msg_02", missing()).unwrap(), "msg_02c");
        let several = choose(&ids, "msg_01", missing()).unwrap_err();
        assert_eq!(
            (several.code.as_str(), several.exit),
            ("CX1014", Exit::Usage)
        );
        assert!(several.why[0].contains("msg_01a, msg_01b"));
        for unknown in ["xyz", "msg_01c"] {
            let error = choose(&ids, unknown, missing()).unwrap_err();
            assert_eq!(error.exit, Exit::NotFound);
            assert_eq!(error.fix, ["caxton message dead-letters list"]);
        }
    }
}
