//! `caxton cluster …`: state and members of the cluster; `init` creates one.

mod init;

use std::time::Duration;

use caxton_api::{
    paths,
    types::{ClusterStatus, Member},
};

use reqwest::Method;

use super::{App, agent::outcome, confirm, logs, suggested, watched};
use crate::{
    args::{ClusterCommand, Wait},
    client::{Client, Request},
    error::CliError,
    exit::Exit,
    explain,
    render::shapes,
    values::sanitize,
};

/// Polling interval of `--wait`: 60 requests per minute, of the 100 that a production node permits an operator's key.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// Maximum number of members searched for a suggestion.
const ALL: usize = 10_000;

pub(super) async fn run(app: &App, command: ClusterCommand) -> Result<Exit, CliError> {
    // Works offline, so it needs no context.
    if let ClusterCommand::Init(args) = &command {
        return init::run(app, args);
    }
    let client = app.client()?;
    match command {
        ClusterCommand::Init(args) => init::run(app, &args),
        ClusterCommand::Status {
            wait: Some(Wait::Healthy),
            timeout,
            ..
        } => wait(app, &client, timeout).await,
        ClusterCommand::Status { watching, .. } => {
            watched(app, watching, async |app| {
                let status = status(&client).await?;
                app.terminal.item(&shapes::CLUSTER, &status)?;
                if status.state != "healthy" {
                    let (why, fix) = cause(&status);
                    app.terminal.hint(&format!("  why  {why}\n  fix  {fix}"));
                }
                Ok(())
            })
            .await
        }
        ClusterCommand::Members { paging, watching } => {
            watched(app, watching, async |app| {
                let members: Vec<Member> = client
                    .list_limited(Request::get(paths::MEMBERS), paging.limit)
                    .await?;
                app.terminal.list(&shapes::MEMBER, &members)
            })
            .await
        }
        ClusterCommand::Show { member } => {
            let path = paths::fill(paths::MEMBER, &[&member]);
            match client.call::<Member>(Request::get(path)).await {
                Ok(member) => {
                    app.terminal.item(&shapes::MEMBER, &member)?;
                    Ok(Exit::Ok)
                }
                Err(error) if error.exit == Exit::NotFound => {
                    let members: Vec<Member> = client
                        .list(Request::get(paths::MEMBERS), ALL)
                        .await
                        .unwrap_or_default();
                    let names: Vec<String> = members.into_iter().map(|one| one.name).collect();
                    Err(suggested(error, &member, &names, "caxton cluster members"))
                }
                Err(error) => Err(error),
            }
        }
        ClusterCommand::Remove { member, yes } => {
            confirm(app, "Removing member", &member, yes)?;
            let path = paths::fill(paths::MEMBER, &[&member]);
            let answer = client
                .call_or_empty(Request::new(Method::DELETE, path))
                .await?;
            outcome(app, &answer, &format!("{member} removed from the cluster"))?;
            Ok(Exit::Ok)
        }
        ClusterCommand::Drain { undo } => {
            let (method, state) = if undo {
                (Method::DELETE, "accepts new agents")
            } else {
                (Method::POST, "accepts no new agents")
            };
            let request = Request::new(method, paths::CLUSTER_DRAIN);
            let answer = client.call_or_empty(request).await?;
            let node = status(&client).await?.node;
            outcome(app, &answer, &format!("{node} {state}"))?;
            Ok(Exit::Ok)
        }
        ClusterCommand::Leave { yes } => {
            let status = status(&client).await?;
            confirm(app, "Leaving the cluster with node", &status.node, yes)?;
            let answer = client
                .call_or_empty(Request::new(Method::POST, paths::CLUSTER_LEAVE))
                .await?;
            outcome(
                app,
                &answer,
                &format!("{} leaves the cluster and stops", status.node),
            )?;
            Ok(Exit::Ok)
        }
        ClusterCommand::Watch => {
            let events = client.stream(Request::get(paths::MEMBERS_STREAM)).await?;
            app.terminal
                .hint("showing membership changes; stop with Ctrl-C");
            logs::follow::<Member>(&app.terminal, events, &shapes::MEMBER, line).await
        }
    }
}

async fn status(client: &Client) -> Result<ClusterStatus, CliError> {
    client.call(Request::get(paths::CLUSTER)).await
}

/// Waits until the cluster is healthy, also if the node is not reachable yet.
async fn wait(app: &App, client: &Client, timeout: Duration) -> Result<Exit, CliError> {
    let deadline = tokio::time::Instant::now() + timeout;
    loop {
        let last = status(client).await;
        match &last {
            Ok(status) if status.state == "healthy" => {
                app.terminal.item(&shapes::CLUSTER, status)?;
                return Ok(Exit::Ok);
            }
            Ok(_) => {}
            Err(error) if error.exit == Exit::Unreachable => {}
            Err(error) if error.fix == [caxton_api::codes::OUT_OF_DATE_REMEDY] => {}
            Err(_) => return last.map(|_status| Exit::Ok),
        }
        if tokio::time::Instant::now() >= deadline {
            let status = last?;
            let what = format!("the cluster is not healthy after {timeout:?}");
            let (why, fix) = cause(&status);
            return Err(CliError::new(&explain::NO_ANSWER, Exit::TimedOut, what)
                .why(why)
                .fix(fix));
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// Why a cluster is not healthy, and where to look.
fn cause(status: &ClusterStatus) -> (String, &'static str) {
    let state = &status.state;
    if status.suspect + status.down > 0 || status.alive < status.agreed {
        let why = format!(
            "the cluster is {state}: {} of {} members are alive, {} suspected, {} down",
            status.alive, status.agreed, status.suspect, status.down
        );
        return (why, "caxton cluster members shows the missing members");
    }
    if !status.not_ready.is_empty() {
        let members = sanitize(&status.not_ready.join(", "), false);
        let why = format!("the cluster is {state}: a health check fails on {members}");
        return (why, "caxton cluster show MEMBER names the check");
    }
    let group = if status.leader.is_some() {
        "the control group lacks a member, or one has not caught up"
    } else {
        "no node leads the control group"
    };
    (
        format!("the cluster is {state}: all members are alive, but {group}"),
        "caxton cluster members -o wide shows the control group",
    )
}

fn line(member: &Member, wide: bool) -> String {
    let mut parts = vec![
        format!("{:<8}", member.state),
        member.name.clone(),
        member.address.clone().unwrap_or_default(),
    ];
    if wide {
        parts.push(format!(
            "start {}.{}",
            member.generation, member.incarnation
        ));
        parts.push(
            if member.is_connected {
                "connected"
            } else {
                "not connected"
            }
            .to_owned(),
        );
    }
    sanitize(&parts.join("  "), false)
}
