//! `caxton cluster …`: state and members of the cluster; `init` creates one.

mod init;
mod survivor;

use std::time::Duration;

use caxton_api::{
    paths,
    types::{ClusterStatus, Member, Partition, PartitionCopy, counted},
};
use caxton_capabilities::Reason;
use reqwest::Method;

use super::{App, agent::outcome, confirm::Question, logs, suggest_named, watched};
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
/// How often `recover` looks whether all partitions have a leader.
const RECOVERY_LOOKS: usize = 20;
/// Longer than the longest time for which a node drains.
const STOP_TIMEOUT: Duration = Duration::from_secs(660);
/// The command that lists the names.
const LIST: &str = "caxton cluster members";

pub(super) async fn run(app: &App, command: ClusterCommand) -> Result<Exit, CliError> {
    // These work offline, so they need no context.
    match &command {
        ClusterCommand::Init(args) => return init::run(app, args),
        ClusterCommand::Recover {
            data: Some(data),
            yes,
        } => return survivor::run(app, data, *yes),
        _ => {}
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
                show(app, &status)?;
                if status.state != "healthy" {
                    let (why, fix) = cause(&status);
                    let fix = app.invocation.on_same_node(&fix);
                    app.terminal.hint(&format!("  why  {why}\n  fix  {fix}"));
                }
                if status.agreed >= 3 && status.state == "healthy" && status.survives == Some(0) {
                    app.terminal.hint("  some agents are restricted to fewer than three nodes: caxton cluster partitions -o wide");
                }
                if status.agreed >= 3 && status.pinned_agents > 0 {
                    let pinned = counted(status.pinned_agents, "pinned agent");
                    let hint =
                        format!("  {pinned} without copies: caxton agent unpin NAME adds them");
                    app.terminal.hint(&hint);
                }
                Ok(())
            })
            .await
        }
        ClusterCommand::Members {
            paging,
            watching,
            changes: false,
        } => {
            watched(app, watching, async |app| {
                let members: Vec<Member> = client
                    .list_limited(Request::get(paths::MEMBERS), paging.limit)
                    .await?;
                app.terminal.list(&shapes::MEMBER, &members)?;
                for member in members.iter().filter(|member| member.is_draining) {
                    app.terminal.hint(&sanitize(
                        &format!("{} is drained: it accepts no new agents", member.name),
                        false,
                    ));
                }
                Ok(())
            })
            .await
        }
        ClusterCommand::Show { member, watching } => {
            let request = Request::get(paths::fill(paths::MEMBER, &[&member]));
            watched(app, watching, async |app| {
                match client.call::<Member>(request.clone()).await {
                    Ok(member) => app.terminal.item(&shapes::MEMBER, &member),
                    Err(error) => {
                        Err(suggest_named(&client, paths::MEMBERS, &member, error, LIST).await)
                    }
                }
            })
            .await
        }
        ClusterCommand::Delete { member, yes } => {
            let request = Request::new(Method::DELETE, paths::fill(paths::MEMBER, &[&member]));
            let question = Question {
                effect: &departure(&member),
                answer: &member,
                yes,
            };
            match question.send(app, &client, request).await {
                Ok(answer) => outcome(app, &answer, &format!("{member} removed from the cluster"))?,
                Err(error) => {
                    return Err(suggest_named(&client, paths::MEMBERS, &member, error, LIST).await);
                }
            }
            Ok(Exit::Ok)
        }
        ClusterCommand::Partitions { paging, watching } => {
            watched(app, watching, async |app| {
                let partitions: Vec<Partition> = client
                    .list_limited(Request::get(paths::PARTITIONS), paging.limit)
                    .await?;
                if !app.terminal.format.is_human() {
                    return app.terminal.list(&shapes::PARTITION, &partitions);
                }
                let rows = partitions
                    .iter()
                    .map(partition_row)
                    .collect::<Result<Vec<_>, _>>()?;
                app.terminal.list(&shapes::PARTITION, &rows)
            })
            .await
        }
        ClusterCommand::Recover { yes, .. } => recover(app, &client, yes).await,
        ClusterCommand::Drain { member, undo } => drain(app, &client, member, undo).await,
        ClusterCommand::Leave { member, yes } => leave(app, &client, member, yes).await,
        ClusterCommand::Members { changes: true, .. } => {
            let events = client.stream(Request::get(paths::MEMBERS_STREAM)).await?;
            app.terminal
                .hint("showing membership changes; stop with Ctrl-C");
            logs::follow::<Member>(&app.terminal, events, &shapes::MEMBER, line).await
        }
    }
}

async fn drain(
    app: &App,
    client: &Client,
    member: Option<String>,
    undo: bool,
) -> Result<Exit, CliError> {
    let (method, state) = if undo {
        (Method::DELETE, "accepts new agents")
    } else {
        (Method::POST, "accepts no new agents, and is safe to stop")
    };
    let node = match member {
        Some(member) => member,
        None => status(client).await?.node,
    };
    let path = paths::fill(paths::NODE_DRAIN, &[&node]);
    match client.call_or_empty(Request::new(method, path)).await {
        Ok(answer) => outcome(app, &answer, &format!("{node} {state}"))?,
        Err(error) => return Err(suggest_named(client, paths::MEMBERS, &node, error, LIST).await),
    }
    Ok(Exit::Ok)
}

/// A partition with its copies in words.
fn partition_row(partition: &Partition) -> Result<serde_json::Value, CliError> {
    let copy = |copy: &PartitionCopy| match copy.state.as_str() {
        "leader" | "current" => copy.node.clone(),
        state => format!("{} ({state})", copy.node),
    };
    let mut row = crate::render::document::value(partition)?;
    if let Some(fields) = row.as_object_mut() {
        fields.insert(
            "copies".to_owned(),
            partition
                .copies
                .iter()
                .map(copy)
                .collect::<Vec<_>>()
                .join(", ")
                .into(),
        );
    }
    Ok(row)
}

/// Waits a while until each partition has a leader: until then lists lack its agents.
async fn until_agents_run(client: &Client) {
    for _ in 0..RECOVERY_LOOKS {
        tokio::time::sleep(LOOK_EVERY).await;
        let partitions = client
            .list::<Partition>(Request::get(paths::PARTITIONS), usize::MAX)
            .await;
        if partitions.is_ok_and(|all| all.iter().all(|one| one.leader.is_some())) {
            return;
        }
    }
}

async fn recover(app: &App, client: &Client, yes: bool) -> Result<Exit, CliError> {
    let name = status(client).await?.name;
    let effect =
        "continues partitions from one copy, without the messages that only lost copies had";
    let answer = Question {
        effect,
        answer: &name,
        yes,
    }
    .send(app, client, Request::new(Method::POST, paths::RECOVERY))
    .await?;
    let count = |field: &str| {
        answer
            .get(field)
            .and_then(|ids| ids.as_array())
            .map_or(0, Vec::len)
    };
    if count("continued") > 0 {
        until_agents_run(client).await;
    }
    let done = match (count("continued"), count("emptied")) {
        (0, 0) => "no partition has lost its majority for good".to_owned(),
        (continued, 0) => format!("{} recovered", counted(continued, "partition")),
        (continued, emptied) => format!(
            "{} recovered; {emptied} had no copy: restore their agents with caxton restore",
            counted(continued, "partition")
        ),
    };
    outcome(app, &answer, &done)?;
    Ok(Exit::Ok)
}

fn departure(member: &str) -> String {
    format!("removes {member} from the cluster permanently, with its agents")
}

/// Lets another node leave.
async fn leave_elsewhere(
    app: &App,
    client: &Client,
    node: &str,
    question: Question<'_>,
) -> Result<Exit, CliError> {
    let request = Request::new(Method::POST, paths::fill(paths::NODE_LEAVE, &[node]));
    let answer = match question.send(app, client, request.endless()).await {
        Ok(answer) => answer,
        Err(error) if error.exit == Exit::NotFound => {
            return Err(suggest_named(client, paths::MEMBERS, node, error, LIST).await);
        }
        Err(error) => return Err(error),
    };
    outcome(
        app,
        &answer,
        &format!("{node} leaves the cluster and stops"),
    )?;
    Ok(Exit::Ok)
}

/// Lets a node leave. If it is that of the context, waits until it has drained.
async fn leave(
    app: &App,
    client: &Client,
    member: Option<String>,
    yes: bool,
) -> Result<Exit, CliError> {
    let own = status(client).await?.node;
    let node = member.unwrap_or_else(|| own.clone());
    let question = Question {
        effect: &departure(&node),
        answer: &node,
        yes,
    };
    if node != own {
        return leave_elsewhere(app, client, &node, question).await;
    }
    let request = Request::new(Method::POST, paths::fill(paths::NODE_LEAVE, &[&node]));
    let answer = question.send(app, client, request.endless()).await?;
    let progress = app.terminal.progress();
    progress.step(&format!("  {node} has left, and drains"));
    let stopped = async {
        while client.succeed(Request::get(paths::LIVE)).await.is_ok() {
            tokio::time::sleep(LOOK_EVERY / 5).await;
        }
    };
    // The node has left in any case.
    let _still_running = tokio::time::timeout(STOP_TIMEOUT, stopped).await;
    drop(progress);
    outcome(
        app,
        &answer,
        &format!("{node} leaves the cluster and stops"),
    )?;
    Ok(Exit::Ok)
}

/// Prints the status. The narrow table omits what only a developer needs, and what has its usual value.
fn show(app: &App, status: &ClusterStatus) -> Result<(), CliError> {
    let mut shown = crate::render::document::value(status)?;
    if let Some(fields) = shown
        .as_object_mut()
        .filter(|_| app.terminal.format == crate::render::Format::Table)
    {
        let usually_none = [
            "suspect",
            "down",
            "refused",
            "is_draining",
            "partitions_degraded",
            "pinned_agents",
        ];
        fields.retain(|name, value| {
            let is_none = *value == 0 || *value == false;
            let is_internal = ["is_ca", "local_health", "gossip_restarts"].contains(&name.as_str());
            !(is_internal || (is_none && usually_none.contains(&name.as_str())))
        });
    }
    app.terminal.item(&shapes::CLUSTER, &shown)
}

async fn status(client: &Client) -> Result<ClusterStatus, CliError> {
    client.call(Request::get(paths::CLUSTER)).await
}

/// Waits until the cluster is healthy, also if the node is not reachable yet.
async fn wait(app: &App, client: &Client, timeout: Duration) -> Result<Exit, CliError> {
    let deadline = tokio::time::Instant::now() + timeout;
    let progress = app.terminal.progress();
    loop {
        let last = status(client).await;
        match &last {
            Ok(status) if status.state == "healthy" => {
                drop(progress);
                show(app, status)?;
                return Ok(Exit::Ok);
            }
            Ok(status) => progress.step(&format!("  {}", cause(status).0)),
            Err(error)
                if error.exit == Exit::Unreachable && error.code != explain::NOT_TRUSTED.code =>
            {
                progress.step("  the node does not answer")
            }
            Err(error) if error.reason.is_some_and(Reason::is_stale_node) => {}
            Err(_) => return last.map(|_status| Exit::Ok),
        }
        if tokio::time::Instant::now() >= deadline {
            let status = last?;
            let what = format!("the cluster is not healthy after {timeout:?}");
            let (why, fix) = cause(&status);
            return Err(CliError::new(&explain::NO_ANSWER, Exit::TimedOut, what)
                .why(why)
                .command(fix));
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// Why a cluster is not healthy, and where to look.
pub(super) fn cause(status: &ClusterStatus) -> (String, String) {
    let state = match status.state.as_str() {
        "minority" if status.leader.is_some() => "led, but half or more of its members are away",
        "minority" => "without a majority",
        state => state,
    };
    if let Some(problem) = status.problems.first() {
        let why = format!("the cluster is {state}: {}", sanitize(problem, false));
        return (why, "caxton doctor".to_owned());
    }
    if !status.partitions_without_leader.is_empty() {
        let stopped = status.partitions_without_leader.len();
        let why = format!(
            "the cluster is {state}: {stopped} of {} partitions have no leader, and their agents do not run",
            status.partitions
        );
        // A recovery needs the control group.
        let fix = if status.leader.is_none() && status.state != "degraded" {
            "caxton doctor"
        } else if status.needs_recovery {
            "caxton cluster recover --dry-run"
        } else {
            "caxton cluster partitions"
        };
        return (why, fix.to_owned());
    }
    if status.suspect + status.down > 0 || status.alive < status.agreed {
        let why = format!(
            "the cluster is {state}: {} of {} members are alive, {} suspected, {} down",
            status.alive, status.agreed, status.suspect, status.down
        );
        return (why, LIST.to_owned());
    }
    if !status.not_ready.is_empty() {
        let members = sanitize(&status.not_ready.join(", "), false);
        let why = format!("the cluster is {state}: a health check fails on {members}");
        return (why, "caxton doctor".to_owned());
    }
    if status.partitions_degraded > 0 {
        let why = format!(
            "the cluster is {state}: copies of {} are behind or moving",
            counted(status.partitions_degraded, "partition")
        );
        return (why, "caxton cluster partitions".to_owned());
    }
    let group = if status.leader.is_some() {
        "the control group lacks a member, or one has not caught up"
    } else {
        "no node leads the control group"
    };
    (
        format!("the cluster is {state}: all members are alive, but {group}"),
        format!("{LIST} -o wide"),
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
