//! `caxton top`: the cluster live.
//!
//! - `overview`: requests the figures and the problems
//! - `view`: what the user has selected, and the effect of each key (pure)
//! - `draw`: the lines of the screen (pure)
//! - `screen`: the terminal, and the loop that joins the others

mod draw;
mod overview;
mod screen;
mod view;

use caxton_api::types::LoadOrder;
use jiff::Timestamp;

use self::overview::{Overview, Selection};
use super::App;
use crate::{
    args::{SortBy, Top},
    error::CliError,
    exit::Exit,
    render::{Format, shapes, table},
};

pub(super) async fn run(app: &App, args: &Top) -> Result<Exit, CliError> {
    let selection = Selection {
        tenant: app.global.tenant.clone(),
        filter: args.filter.clone(),
        has_entities: args.entities,
        order: order(args.sort),
        agents: args.limit.into(),
    };
    let (client, mut terminal) = (app.client()?, app.terminal.clone());
    let is_dumb = app.environment.get("TERM") == Some("dumb");
    if terminal.format == Format::Table
        && terminal.out_is_terminal()
        && terminal.can_ask()
        && !is_dumb
        && !args.once
    {
        // Before the screen is taken, so that an error stays readable.
        let first = Overview::fetch(&client, &selection).await?;
        screen::run(
            &client.without_terminal(),
            selection,
            first,
            args.interval,
            terminal.has_colours(),
        )
        .await?;
        return Ok(Exit::Ok);
    }
    if args.watch {
        terminal.pager = None;
        if terminal.format == Format::Json {
            terminal.format = Format::Ndjson;
        }
    }
    loop {
        let overview = Overview::fetch(&client, &selection).await?;
        terminal.item_as(&shapes::OVERVIEW, &overview, |_| {
            let width = terminal
                .width()
                .filter(|_| terminal.format == Format::Table);
            table::painted(&draw::report(&overview, width, Timestamp::now()))
        })?;
        if !args.watch {
            return Ok(Exit::Ok);
        }
        tokio::time::sleep(args.interval).await;
    }
}

const fn order(sort: SortBy) -> LoadOrder {
    match sort {
        SortBy::Mailbox => LoadOrder::Mailbox,
        SortBy::Rate => LoadOrder::Rate,
        SortBy::Latency => LoadOrder::Latency,
        SortBy::Cpu => LoadOrder::Cpu,
        SortBy::Memory => LoadOrder::Memory,
        SortBy::Failed => LoadOrder::Failed,
        SortBy::Name => LoadOrder::Name,
    }
}
