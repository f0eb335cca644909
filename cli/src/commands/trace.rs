//! `caxton trace …` and `caxton message trace`.

use std::time::Duration;

use caxton_api::{
    paths,
    types::{Trace, TraceSummary},
};

use super::{App, watched};
use crate::{
    args::{TraceCommand, TraceRef},
    client::{Client, Request},
    error::CliError,
    exit::Exit,
    render::{Format, shapes, waterfall},
};

/// Maximum number of reads of a trace that is still being written.
const LOOKS: usize = 5;
/// Time between two reads.
const LOOK_EVERY: Duration = Duration::from_millis(20);

pub(super) async fn run(app: &App, command: TraceCommand) -> Result<Exit, CliError> {
    match command {
        TraceCommand::List {
            filter,
            paging,
            watching,
        } => {
            let client = app.client()?;
            let agent = filter
                .agent
                .map(|name| super::agent_or_entity(&client.target().tenant, &name))
                .transpose()?;
            let tenant = app.global.tenant.as_ref().filter(|_| agent.is_none());
            let search = Request::get(paths::TRACES)
                .query_if("tenant", tenant)
                .query_if("agent", agent)
                .query_if("conversation", filter.conversation)
                .query_if("state", filter.state)
                .query_if("rule", filter.rule)
                .query_if(
                    "slower_than_us",
                    filter.slower_than.map(|time| time.as_micros()),
                )
                .query_if("since", filter.since)
                .query_if("until", filter.until);
            watched(app, watching, async |app| {
                let traces: Vec<TraceSummary> =
                    client.list_limited(search.clone(), paging.limit).await?;
                app.terminal.list(&shapes::TRACE_SUMMARY, &traces)
            })
            .await
        }
        TraceCommand::Show(wanted) => show(app, &wanted).await,
    }
}

pub(super) async fn show(app: &App, wanted: &TraceRef) -> Result<Exit, CliError> {
    let request = request(&wanted.id).query_if("content", wanted.content.then_some(true));
    let client = app.client()?;
    watched(app, wanted.watching, async |app| {
        let trace: Trace = client.call(request.clone()).await?;
        let wide = app.terminal.format == Format::Wide;
        app.terminal.item_as(&shapes::TRACE, &trace, |_| {
            waterfall::render(&trace, app.terminal.width(), wide)
        })?;
        app.terminal
            .require_all_nodes("the trace", &trace.missing_nodes)
    })
    .await
}

fn request(id: &str) -> Request {
    Request::get(paths::fill(paths::TRACE, &[id]))
}

async fn fetch(client: &Client, id: &str) -> Result<Trace, CliError> {
    client.call(request(id)).await
}

/// The trace of a message that was just answered. The last hop is recorded concurrently with the reply, so the trace is read
/// until all its messages have ended.
pub(super) async fn settled(client: &Client, id: &str) -> Result<Trace, CliError> {
    let mut last = fetch(client, id).await;
    for _ in 1..LOOKS {
        let whole = last.as_ref().is_ok_and(|trace| {
            !trace.messages.is_empty()
                && trace
                    .messages
                    .iter()
                    .all(|message| message.ended_us.is_some())
        });
        if whole {
            break;
        }
        tokio::time::sleep(LOOK_EVERY).await;
        last = fetch(client, id).await;
    }
    last
}
