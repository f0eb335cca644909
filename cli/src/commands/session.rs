//! `caxton session …`.

use caxton_api::{
    codes, paths,
    types::{Incident, Session, TerminateAll, Terminated, counted},
};
use caxton_capabilities::SessionId;
use reqwest::Method;

use super::{App, address, confirm::Question, ids, revoke::members, watched};
use crate::{
    args::{ListSessions, RevokeOptions, SessionCommand},
    client::{Client, Request},
    error::CliError,
    exit::Exit,
    render::shapes,
    values::sanitize,
};

pub(super) async fn run(app: &App, command: SessionCommand) -> Result<Exit, CliError> {
    let client = app.client()?;
    match command {
        SessionCommand::List(args) => list(app, &client, args).await,
        SessionCommand::Show { session, watching } => {
            watched(app, watching, async |app| {
                let id = id_of(&client, &session.id).await?;
                let request = Request::get(paths::fill(paths::SESSION, &[&id]));
                let seen: Session = client.call(request).await?;
                app.terminal.item(&shapes::SESSION, &seen)
            })
            .await
        }
        SessionCommand::Terminate { session, reason } => {
            let id = id_of(&client, &session.id).await?;
            let body = Incident {
                reason,
                ..Incident::default()
            };
            let path = paths::fill(paths::SESSION_TERMINATE, &[&id]);
            let request = Request::new(Method::POST, path).json(&body)?;
            report(app, &format!("session {id}"), &client.call(request).await?)
        }
        SessionCommand::TerminateAll(options) => terminate_all(app, &client, options.into()).await,
    }
}

async fn list(app: &App, client: &Client, args: ListSessions) -> Result<Exit, CliError> {
    let home = &client.target().tenant;
    let agent = args.agent.map(|name| address(home, &name)).transpose()?;
    let request = Request::get(paths::SESSIONS)
        .query_if("tenant", app.global.tenant.as_deref())
        .query_if("agent", agent)
        .query_if("group", args.group)
        .query_if("state", args.state);
    watched(app, args.watching, async |app| {
        let all: Vec<Session> = client
            .list_limited(request.clone(), args.paging.limit)
            .await?;
        app.terminal.list(&shapes::SESSION, &all)
    })
    .await
}

/// The id of a session, from its beginning or from the name of its agent. No name contains an underscore.
async fn id_of(client: &Client, typed: &str) -> Result<String, CliError> {
    if typed.parse::<SessionId>().is_ok() {
        return Ok(typed.to_owned());
    }
    if typed.contains('_') {
        let found = ids::in_list(client, "session", typed, paths::SESSIONS, ["id", "agent"]);
        return Ok(found.await?.id);
    }
    let agent = address(&client.target().tenant, typed)?;
    let request = Request::get(paths::SESSIONS).query("agent", &agent);
    let (mut found, missing) = client.list_with_missing::<Session>(request, 1).await?;
    found.pop().map(|session| session.id).ok_or_else(|| {
        let what = format!("no session of agent `{agent}` was found");
        let silent = missing
            .iter()
            .map(|node| format!("node `{node}` did not answer"));
        let error = CliError::new(&codes::NOT_FOUND, Exit::NotFound, what)
            .fix("`caxton audit list` shows why a session was denied or has ended")
            .command(format!("caxton agent show {agent}"));
        silent.fold(error, CliError::why)
    })
}

async fn terminate_all(
    app: &App,
    client: &Client,
    options: RevokeOptions,
) -> Result<Exit, CliError> {
    let tenant = app.global.tenant.as_deref();
    let whose = tenant.map_or("all tenants".to_owned(), |name| format!("tenant {name}"));
    let question = Question {
        effect: &format!("terminates the sessions of {whose}"),
        answer: tenant.unwrap_or("all"),
        yes: options.yes,
    };
    let body = TerminateAll {
        tenant: tenant.map(str::to_owned),
        reason: options.reason,
        ..TerminateAll::default()
    };
    let request = Request::new(Method::POST, paths::SESSIONS_TERMINATE_ALL).json(&body)?;
    question.about(app, client, &request).await?;
    let terminated: Terminated = client.call(request).await?;
    if let Some(tenant) = tenant.filter(|_| terminated.sessions == 0) {
        super::hint_unknown(app, client, Request::get(paths::TENANTS), "tenant", tenant).await;
    }
    report(app, &counted(terminated.sessions, "session"), &terminated)
}

fn report(app: &App, what: &str, terminated: &Terminated) -> Result<Exit, CliError> {
    app.terminal.item_as(&shapes::TERMINATED, terminated, |_| {
        let nodes = members(&terminated.effective_on, &terminated.awaited);
        format!("✓ {} terminated\n{nodes}", sanitize(what, false))
    })?;
    app.terminal
        .hint("  devices can open new sessions; caxton agent revoke prevents that");
    super::revoke::require_confirmed("the termination", &terminated.awaited)
        .map_err(|error| error.command("caxton cluster members"))
}
