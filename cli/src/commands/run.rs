//! `caxton run …`: the runs of durable messages.

use std::time::Duration;

use caxton_api::{
    codes,
    paths::{self, fill},
    types::{CancelRun, Message, PromiseValue, Run},
};
use caxton_capabilities::{MessageId, Reason};
use jiff::Timestamp;
use reqwest::Method;
use serde_json::Value;
use tokio::time::{Instant, sleep, timeout};

use super::{
    App,
    agent::outcome,
    agent_or_entity, ids,
    send::{self, Content},
    watched,
};
use crate::{
    args::{ListByAgent, RunCommand, Until},
    client::{Client, Request},
    error::CliError,
    exit::Exit,
    explain,
    render::{Format, Shape, details, shapes, table},
    values::sanitize,
};

/// `run wait` pauses for a quarter of the time so far, within these bounds: 40 requests in the first minute, of 100 permitted ones.
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(3);
/// How long a known run may be missing: no node has it while its agent moves to another partition.
const MISSING_MAX: Duration = Duration::from_secs(10);

pub(super) async fn run(app: &App, command: RunCommand) -> Result<Exit, CliError> {
    match command {
        RunCommand::List { state, list: args } => {
            let client = app.client()?;
            let request = Request::get(paths::RUNS).query_if("state", state);
            list(app, &client, request, &shapes::RUN, args).await
        }
        RunCommand::Show { run, watching } => {
            let client = app.client()?;
            let request = Request::get(fill(paths::RUN, &[&whole_id(&client, &run).await?]));
            watched(app, watching, async |app| {
                show(app, &client.call::<Run>(request.clone()).await?)
            })
            .await
        }
        RunCommand::Wait {
            run,
            timeout,
            until,
        } => {
            let client = app.client()?;
            let id = whole_id(&client, &run).await?;
            let spinner = app.terminal.spinner(&format!("waiting for {id}"));
            let run = wait(&client.without_terminal(), &id, timeout, until).await;
            drop(spinner);
            report(app, &run?)
        }
        RunCommand::Cancel {
            run,
            reason,
            message,
            force,
        } => {
            let client = app.client()?;
            let id = whole_id(&client, &run).await?;
            let request =
                Request::new(Method::POST, fill(paths::RUN_CANCEL, &[&id])).json(&CancelRun {
                    reason,
                    message,
                    force,
                })?;
            outcome(
                app,
                &client.call_or_empty(request).await?,
                &format!("cancellation of {id} requested"),
            )?;
            app.terminal.hint(&format!("  next  caxton run wait {id}"));
            Ok(Exit::Ok)
        }
        RunCommand::Receipt { run, out } => {
            super::receipt::export(app, &whole_id(&app.client()?, &run).await?, out.as_deref())
                .await
        }
        RunCommand::Verify { file, key_file } => {
            super::receipt::verify(app, &file, key_file.as_deref())
        }
        RunCommand::Resolve {
            run,
            promise,
            content,
            content_file,
        } => {
            let client = app.client()?;
            let value = Content::of(
                content.as_deref(),
                send::read_content(app, content_file.as_deref())?,
                None,
            );
            let value = PromiseValue {
                content: value.text,
                content_base64: value.base64,
            };
            let id = whole_id(&client, &run).await?;
            let request = Request::new(Method::POST, fill(paths::RUN_PROMISE, &[&id, &promise]))
                .json(&value)?;
            outcome(
                app,
                &client.call_or_empty(request).await?,
                &format!("promise {promise} resolved"),
            )?;
            app.terminal.hint(&format!("  next  caxton run wait {id}"));
            Ok(Exit::Ok)
        }
    }
}

/// Completes the beginning of an id.
pub(super) async fn whole_id(client: &Client, typed: &str) -> Result<String, CliError> {
    if typed.parse::<MessageId>().is_ok() {
        return Ok(typed.to_owned());
    }
    let found = ids::in_list(client, "run", typed, paths::RUNS, ["id", "agent"]).await;
    Ok(found.map_err(|error| error.command("caxton run list"))?.id)
}

/// Shows runs or approvals. `--tenant` selects a tenant, but the tenant of the context does not.
pub(super) async fn list(
    app: &App,
    client: &Client,
    request: Request,
    shape: &Shape,
    args: ListByAgent,
) -> Result<Exit, CliError> {
    let request = match &args.agent {
        Some(name) => {
            let address = agent_or_entity(&client.target().tenant, name)?;
            request
                .query("tenant", address.tenant)
                .query("agent", address.agent)
                .query_if("entity", address.entity)
        }
        None => request.query_if("tenant", app.global.tenant.as_deref()),
    };
    watched(app, args.watching, async |app| {
        let items: Vec<Value> = client
            .list_limited(request.clone(), args.paging.limit)
            .await?;
        app.terminal.list(shape, &items)
    })
    .await
}

fn show(app: &App, run: &Run) -> Result<(), CliError> {
    let terminal = &app.terminal;
    terminal.item_as(&shapes::RUN, run, |value| {
        let (is_wide, now) = (terminal.format == Format::Wide, Timestamp::now());
        let (mut facts, mut tables) = (value.clone(), String::new());
        for (field, shape) in [("steps", shapes::RUN_STEP), ("approvals", shapes::APPROVAL)] {
            if let Some(Value::Array(rows)) = facts.get_mut(field).map(Value::take) {
                tables.push('\n');
                tables.push_str(&table::render(
                    shape.columns,
                    &rows,
                    is_wide,
                    terminal.width(),
                    now,
                ));
            }
        }
        let facts = details::render(shapes::RUN.columns, &facts, is_wide, now);
        details::fitted(&facts, terminal.width().unwrap_or(usize::MAX)) + &tables
    })?;
    if run.result.as_ref().is_some_and(is_withheld) {
        terminal.hint(&format!("  {WITHHELD}"));
    }
    Ok(())
}

const WITHHELD: &str =
    "the content of the result is shown only to the sender, or with the action `content-read`";

const fn is_withheld(result: &Message) -> bool {
    result.content.is_none() && result.content_base64.is_none()
}

/// Asks for a run until it has the state, also during a failover or a restart.
pub(super) async fn wait(
    client: &Client,
    id: &str,
    limit: Option<Duration>,
    until: Until,
) -> Result<Run, CliError> {
    let (begun, mut last) = (Instant::now(), "the node has not answered".to_owned());
    let asking = async {
        let mut known_at = None::<Instant>;
        loop {
            let request = Request::get(fill(paths::RUN, &[id]));
            let mut found = client
                .call::<Run>(request.clone().query("brief", true))
                .await;
            if found
                .as_ref()
                .is_ok_and(|run| is_reached(run, until) && !run.has_ended())
            {
                // The brief form lacks the steps and approvals.
                found = client.call::<Run>(request).await;
            }
            match found {
                Ok(run) if is_reached(&run, until) => return Ok(run),
                Ok(run) => (last, known_at) = (status(&run), Some(Instant::now())),
                Err(error) if is_transient(&error, known_at.is_some()) => {
                    (last, known_at) = (error.what, known_at.map(|_| Instant::now()));
                }
                Err(error)
                    if error.exit == Exit::NotFound
                        && known_at.is_some_and(|at| at.elapsed() < MISSING_MAX) =>
                {
                    "the run is no longer found: its agent or entity is moving, or was deleted"
                        .clone_into(&mut last);
                }
                Err(error) => return Err(error),
            }
            sleep((begun.elapsed() / 4).clamp(PAUSE_MIN, PAUSE_MAX)).await;
        }
    };
    let waited = timeout(limit.unwrap_or(Duration::MAX), asking).await;
    waited.unwrap_or_else(|_late| {
        Err(CliError::new(
            &explain::NO_ANSWER,
            Exit::TimedOut,
            format!("timeout while waiting for run {id}"),
        )
        .why(last)
        .fix("wait longer with --timeout")
        .command(format!("caxton run show {id}")))
    })
}

fn is_reached(run: &Run, until: Until) -> bool {
    run.has_ended() || (until == Until::Waiting && run.state == "waiting")
}

/// A node that has never answered probably has another address.
fn is_transient(error: &CliError, has_answered: bool) -> bool {
    matches!(error.status, Some(429 | 502..=504))
        || error.reason.is_some_and(Reason::is_stale_node)
        || (has_answered && matches!(error.exit, Exit::Unreachable | Exit::TimedOut))
}

fn status(run: &Run) -> String {
    let state = match &*run.state {
        "waiting" => format!("waits for {}", run.waits_for.join(", ")),
        "cancelled" => "was cancelled".to_owned(),
        ended if run.has_ended() => format!("has {ended}"),
        other => format!("is {other}"),
    };
    sanitize(&format!("the run of {} {state}", run.agent), false)
}

/// Prints the result as `message send --wait` prints a reply.
fn report(app: &App, run: &Run) -> Result<Exit, CliError> {
    let terminal = &app.terminal;
    match &run.result {
        _ if !terminal.format.is_human() => terminal.item(&shapes::RUN, run)?,
        Some(result) if is_withheld(result) => {
            // A script must not take the empty output for the result.
            return Err(CliError::new(&codes::FORBIDDEN, Exit::Denied, WITHHELD)
                .why(status(run))
                .fix("wait for its state only with --jq .state"));
        }
        Some(result) => terminal.raw(&send::content(result)?)?,
        None => {}
    }
    let what = match &run.result {
        _ if matches!(&*run.state, "failed" | "cancelled") => status(run),
        Some(result) if send::is_negative(&result.performative) => {
            format!("{} replied with {}", run.agent, result.performative)
        }
        _ => {
            terminal.hint(&format!("✓ {}", status(run)));
            return Ok(Exit::Ok);
        }
    };
    let mut error = CliError::new(&explain::AGENT_SAID_NO, Exit::Failed, what);
    error.why.extend(run.reason.clone());
    error.trace = Some(run.trace.clone().into());
    Err(error.command(format!("caxton run show {}", run.id)))
}
