//! `caxton demo`: selects a demo, and has the word count on one temporary node. A dispatcher sends a text to counters in four
//! languages; the counts go to standard output and the trace to standard error.

mod cluster;
mod failover;
mod refund;
mod stand_ins;

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use caxton_api::{
    paths,
    types::{Deployed, Deployment, SendMessage, Sent, Trace},
};
use reqwest::Method;

use super::files::{self, MESSAGE_BYTES_MAX};
use super::{App, address, child, trace};
use crate::{
    args::Demo,
    client::{Client, Request},
    context::{Contexts, DEFAULT_TENANT},
    deployer,
    error::CliError,
    exit::Exit,
    explain,
    node::text,
    render::{document, progress::Progress, shapes, waterfall},
    values::{micros, millis, sanitize},
};

/// The default text.
const TEXT: &str = include_str!("../../../LICENSE");
/// The agents; those that others depend on come first.
const AGENTS: [&str; 5] = [
    "counter-rust",
    "counter-c",
    "counter-js",
    "counter-python",
    "dispatcher",
];
/// Timeout of the counting.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);
/// The context that the demo's node writes.
const CONTEXT: &str = "demo";

pub(super) async fn run(app: &App, args: Demo) -> Result<Exit, CliError> {
    if args.file.is_none() && args.nodes.is_none() && !args.keep {
        return refund::run(app).await;
    }
    let text = read(app, args.file.as_deref())?;
    if args.nodes.as_deref() == Some("3") {
        return failover::run(app, &text).await;
    }
    let progress = app.terminal.progress();
    progress.step("  starting a temporary node …");
    let node = child::Node::start(CONTEXT, args.keep).await?;
    let contexts = node.contexts()?;
    let client = node.client()?;
    progress.done(&format!(
        "✓ node at {} in {}",
        client.target().server,
        micros(node.took_us())
    ));
    let ended = path(app, &client, &progress, text).await;
    drop(progress);
    // Also if the message failed.
    let stopped = if args.keep {
        keep(app, node, &contexts)
    } else {
        node.stop().await
    };
    ended?;
    stopped?;
    if !args.keep {
        app.terminal.hint("✓ node stopped, its data deleted");
        app.terminal
            .hint("  next  caxton node start · caxton agent new my-agent");
    }
    Ok(Exit::Ok)
}

/// Runs the demo on an existing node.
pub(super) async fn on(app: &App, client: &Client) -> Result<(), CliError> {
    let progress = app.terminal.progress();
    let (sent, _trace) = count(client, &progress, TEXT.to_owned()).await?;
    let answer = sent.answer.filter(|answer| answer.performative == "inform");
    let answer = answer.ok_or_else(|| {
        CliError::new(
            &explain::AGENT_SAID_NO,
            Exit::Failed,
            "the dispatcher did not count the words",
        )
    })?;
    let words = answer.content.unwrap_or_default().lines().count();
    progress.done(&format!(
        "✓ {words} different words counted: caxton message trace {}",
        sent.message
    ));
    Ok(())
}

fn read(app: &App, file: Option<&Path>) -> Result<String, CliError> {
    let Some(path) = file else {
        return Ok(TEXT.to_owned());
    };
    let is_input = path.as_os_str() == "-";
    let wrong = |why: &dyn std::error::Error| {
        let what = if is_input {
            "standard input cannot be read as text".to_owned()
        } else {
            format!("{} cannot be read as text", path.display())
        };
        CliError::new(&explain::INPUT, Exit::Usage, what).because(why)
    };
    let bytes = if is_input {
        app.terminal.read_input(MESSAGE_BYTES_MAX)?
    } else {
        files::read(path, MESSAGE_BYTES_MAX)?
    };
    let text = text::decode(&bytes).map_err(|error| wrong(&error))?;
    Ok(text.to_string())
}

async fn path(
    app: &App,
    client: &Client,
    progress: &Progress,
    text: String,
) -> Result<(), CliError> {
    let (sent, trace) = count(client, progress, text).await?;
    // The spinner is still shown, and the node still runs.
    let mut app = app.clone();
    app.terminal.pager = None;
    show(&app, &sent, &trace)
}

/// Deploys the agents and has them count the words of a text.
async fn count(
    client: &Client,
    progress: &Progress,
    text: String,
) -> Result<(Sent, Trace), CliError> {
    for agent in AGENTS {
        progress.step(&format!("  deploying {agent} …"));
        let deployed = deploy(client, agent, agent, false).await.map_err(|error| {
            let what = format!("demo:{agent}: {}", error.what);
            error.about(what)
        })?;
        let took = micros(deployed.took_us);
        progress.done(&format!("✓ {agent} {}  {took}", deployed.agent.state));
    }
    progress.step("  counting …");
    let message = SendMessage {
        to: format!("{DEFAULT_TENANT}/dispatcher"),
        performative: Some("request".into()),
        content: Some(text),
        content_type: Some("text/plain".into()),
        wait_ms: Some(millis(ANSWER_TIMEOUT)),
        ..SendMessage::default()
    };
    let request = Request::new(Method::POST, paths::MESSAGES)
        .json(&message)?
        .timeout(ANSWER_TIMEOUT + Duration::from_secs(5));
    let sent: Sent = client.call(request).await?;
    let trace = trace::settled(client, &sent.trace).await?;
    Ok((sent, trace))
}

async fn deploy(
    client: &Client,
    demo: &str,
    agent: &str,
    spread: bool,
) -> Result<Deployed, CliError> {
    let program = format!("demo:{demo}");
    let deployment = Deployment {
        source: Some(program.clone()),
        program,
        spread,
        ..Deployment::default()
    };
    let address = address(DEFAULT_TENANT, agent)?;
    deployer::deploy(client, &address, &deployment, None, None).await
}

fn show(app: &App, sent: &Sent, trace: &Trace) -> Result<(), CliError> {
    let Some(answer) = &sent.answer else {
        return Err(CliError::new(
            &explain::NO_ANSWER,
            Exit::TimedOut,
            "the dispatcher did not answer",
        ));
    };
    let content = answer.content.as_deref().unwrap_or_default();
    if answer.performative != "inform" {
        let what = format!("the dispatcher replied with {}", answer.performative);
        return Err(CliError::new(&explain::AGENT_SAID_NO, Exit::Failed, what).why(content));
    }
    if app.terminal.format.is_human() {
        app.terminal.raw(content.as_bytes())?;
        let took = sent.took_us.map(micros).unwrap_or_default();
        app.terminal.hint(&sanitize(
            &format!("✓ inform from {}  {took}", answer.sender),
            false,
        ));
        let drawn = waterfall::render(trace, app.terminal.err_width(), false);
        app.terminal.hint(drawn.trim_end());
        return Ok(());
    }
    let mut whole = document::value(sent)?;
    if let Some(fields) = whole.as_object_mut() {
        fields.insert("path".into(), document::value(trace)?);
    }
    app.terminal.item(&shapes::SENT, &whole)
}

/// Leaves the node running, and copies its context to the contexts of the user.
fn keep(app: &App, node: child::Node, of_node: &Contexts) -> Result<(), CliError> {
    let contexts = app.contexts()?;
    contexts.save(CONTEXT, &of_node.load(CONTEXT)?)?;
    let (pid, home): (u32, PathBuf) = node.keep();
    app.terminal.hint(&format!(
        "✓ the node keeps running (pid {pid}, {})",
        home.display()
    ));
    app.terminal.hint(&format!(
        "  next  caxton --context {CONTEXT} agent list        stop  kill {pid} && tail --pid={pid} -f /dev/null && caxton context delete {CONTEXT} --yes && rm -r {}",
        home.display()
    ));
    Ok(())
}
