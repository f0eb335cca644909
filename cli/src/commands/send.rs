//! `caxton message send`: the content of the reply goes to standard output unchanged; sender, duration and trace go to
//! standard error.

#[path = "send_stream.rs"]
mod stream;

use std::{
    io::{self, Write as _},
    path::Path,
    time::Duration,
};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use caxton_api::{
    paths,
    types::{Agent, Message, SendMessage, Sent, Trace},
};
use caxton_capabilities::{Principal, Reason};
use reqwest::Method;

use super::{
    App, agent_or_entity,
    files::{self, MESSAGE_BYTES_MAX},
    suggest_agent, trace,
    waiting::{self, Input, WRITER_TIME},
};
use crate::{
    args::SendArgs,
    client::{Client, JSON, Request},
    error::CliError,
    exit::Exit,
    explain,
    render::{document, shapes, waterfall},
    signed_message,
    values::{micros, millis, sanitize, shell_word},
};

/// Time for the transfer, in addition to the time for the reply.
const TRANSFER: Duration = Duration::from_secs(15);
/// How long an error is delayed for the state of the agent.
const STATE_WITHIN: Duration = Duration::from_secs(3);
/// A text with more control characters is sent as base64.
const CONTROLS_MAX: usize = 1_024;

const WAIT_LONGER: &str = "wait longer with --timeout";

pub(super) async fn run(app: &App, mut args: SendArgs) -> Result<Exit, CliError> {
    args.wait |= args.stream;
    let has_content = args.content.is_some() || args.content_file.is_some();
    let input = if has_content {
        Input::Nothing
    } else {
        waiting::look(io::stdin(), WRITER_TIME).await
    };
    if input == Input::Data {
        return Err(unread_input(Exit::Usage, "nothing was sent"));
    }
    let content = read_content(app, args.content_file.as_deref())?;
    let client = app.client()?.with_dry_run(args.trace_only);
    let message = message(&args, content, &client.target().tenant)?;
    let progress = (args.wait && !args.stream).then(|| app.terminal.progress());
    if let Some(progress) = progress.as_ref().filter(|_| app.terminal.err_is_terminal()) {
        progress.step(&format!("waiting for {}", args.to));
    }
    let sent = if args.sign {
        let send = async |signed: &SendMessage| send(app, &client, &args, signed).await;
        signed_message::send(&client, &message, send).await
    } else {
        send(app, &client, &args, &message).await
    };
    drop(progress);
    let sent = match sent {
        Err(error) => return Err(advised(&client, &args.to, error).await),
        Ok(sent) => sent,
    };
    let trace = if args.trace {
        trace::settled(&client, &sent.trace).await.map(Some)
    } else {
        Ok(None)
    };
    // The reply is shown even if the trace is not available, for example because the caller may not read it.
    show(
        app,
        &args,
        &sent,
        trace.as_ref().ok().and_then(Option::as_ref),
    )?;
    if let Err(error) = trace {
        return Err(error.about("the message was sent, but its trace cannot be shown"));
    }
    if input == Input::Open && waiting::has_data(io::stdin()) {
        let what = "the message was sent without content, but standard input then received data";
        return Err(unread_input(Exit::Failed, what));
    }
    verdict(&args, &sent)
}

/// The error for unused data on standard input. It is not read, because it may belong to a `while read` loop.
fn unread_input(exit: Exit, what: &str) -> CliError {
    CliError::new(&explain::INPUT, exit, what)
        .why("no content is given, but standard input has data")
        .fix("send that data with --content-file -, or an empty message with --content ''")
}

/// The bytes of a file, or of standard input for `-`.
pub(super) fn read_content(app: &App, file: Option<&Path>) -> Result<Option<Vec<u8>>, CliError> {
    Ok(match file {
        Some(path) if path.as_os_str() == "-" => Some(app.terminal.read_input(MESSAGE_BYTES_MAX)?),
        Some(path) => Some(files::read(path, MESSAGE_BYTES_MAX)?),
        None => None,
    })
}

async fn send(
    app: &App,
    client: &Client,
    args: &SendArgs,
    message: &SendMessage,
) -> Result<Sent, CliError> {
    let path = if args.stream {
        paths::REPLY_STREAM
    } else {
        paths::MESSAGES
    };
    let request = Request::new(Method::POST, path)
        .json(message)?
        .header_if("idempotency-key", args.idempotency_key.clone())
        .timeout(if args.wait {
            args.timeout + TRANSFER
        } else {
            TRANSFER * 2
        });
    if !args.stream {
        return client.call(request).await;
    }
    Box::pin(stream::receive(app, client, args, request)).await
}

/// The agent of a receiver, if it is stopped and the caller may know that.
async fn stopped_agent(client: &Client, receiver: &str) -> Option<String> {
    let to = agent_or_entity(&client.target().tenant, receiver).ok()?;
    let path = paths::fill(paths::AGENT, &[to.tenant.as_str(), to.agent.as_str()]);
    let request = Request::get(path).timeout(STATE_WITHIN);
    let agent: Agent = client.call(request).await.ok()?;
    (agent.state == "stopped").then(|| to.without_entity().to_string())
}

/// Advises to wait longer if no answer arrived in time. The node names the command that shows the trace.
fn advise_to_wait(error: CliError) -> CliError {
    if error.reason == Some(Reason::NoReply) {
        error.fix_first(WAIT_LONGER)
    } else {
        error
    }
}

/// Adds to an error what the user can do about it.
async fn advised(client: &Client, receiver: &str, error: CliError) -> CliError {
    if error.reason == Some(Reason::NoReply)
        && let Some(agent) = stopped_agent(client, receiver).await
    {
        let why = format!("{agent} is stopped, and the message waits for it: do not send it again");
        let start = format!("caxton agent start {}", shell_word(&agent));
        return error.why(why).command(start);
    }
    suggest_agent(client, receiver, advise_to_wait(error)).await
}

/// A content as the API takes it.
pub(super) struct Content {
    pub(super) text: Option<String>,
    pub(super) base64: Option<String>,
    pub(super) media_type: String,
}

impl Content {
    /// The content of a flag or a file. Without a media type, that is detected.
    pub(super) fn of(
        typed: Option<&str>,
        file: Option<Vec<u8>>,
        media_type: Option<String>,
    ) -> Self {
        let (bytes, of_flag) = match (typed, file) {
            (Some(text), _) => (text.as_bytes().to_vec(), true),
            (None, Some(bytes)) => (bytes, false),
            (None, None) => (Vec::new(), false),
        };
        let media_type = media_type.unwrap_or_else(|| guess(&bytes, of_flag).into());
        let (text, base64) = match String::from_utf8(bytes) {
            // JSON needs six bytes for a control character.
            Ok(text)
                if text
                    .matches(|c: char| c < ' ' && !c.is_whitespace())
                    .count()
                    > CONTROLS_MAX =>
            {
                (None, Some(BASE64_STANDARD.encode(text)))
            }
            Ok(text) => (Some(text), None),
            Err(error) => (None, Some(BASE64_STANDARD.encode(error.as_bytes()))),
        };
        Self {
            text,
            base64,
            media_type,
        }
    }
}

/// The message that the flags describe.
fn message(args: &SendArgs, file: Option<Vec<u8>>, tenant: &str) -> Result<SendMessage, CliError> {
    let content = Content::of(args.content.as_deref(), file, args.content_type.clone());
    Ok(SendMessage {
        to: agent_or_entity(tenant, &args.to)?.to_string(),
        performative: Some(args.performative.clone()),
        content: content.text,
        content_base64: content.base64,
        content_type: Some(content.media_type),
        delivery: args.delivery.clone(),
        queue: args.queue,
        classification: args.classification.clone(),
        idempotency_key: None,
        conversation: args.conversation.clone(),
        protocol: args.protocol.clone(),
        wait_ms: args.wait.then(|| millis(args.timeout)),
        ..SendMessage::default()
    })
}

/// Detects the media type: valid JSON on the command line is JSON, everything else is text if it is UTF-8.
fn guess(bytes: &[u8], typed: bool) -> &'static str {
    if typed && serde_json::from_slice::<serde_json::Value>(bytes).is_ok() {
        JSON
    } else if std::str::from_utf8(bytes).is_ok() {
        "text/plain"
    } else {
        "application/octet-stream"
    }
}

/// The decoded content of a message.
pub(super) fn content(message: &Message) -> Result<Vec<u8>, CliError> {
    let Some(encoded) = &message.content_base64 else {
        return Ok(message.content.clone().unwrap_or_default().into_bytes());
    };
    BASE64_STANDARD.decode(encoded).map_err(|error| {
        CliError::new(
            &explain::BAD_ANSWER,
            Exit::Failed,
            "the content of the reply is not valid base64",
        )
        .because(&error)
    })
}

fn show(app: &App, args: &SendArgs, sent: &Sent, trace: Option<&Trace>) -> Result<(), CliError> {
    let terminal = &app.terminal;
    if !terminal.format.is_human() {
        let mut document = document::value(sent)?;
        if let (Some(trace), Some(fields)) = (trace, document.as_object_mut()) {
            fields.insert("path".into(), document::value(trace)?);
        }
        return terminal.item(&shapes::SENT, &document);
    }
    match &sent.answer {
        Some(answer) => {
            terminal.raw(&content(answer)?)?;
            let took = if sent.duplicate {
                "repeated request: nothing was sent again".to_owned()
            } else {
                sent.took_us.map(micros).unwrap_or_default()
            };
            let good = !is_negative(&answer.performative);
            let mark = if good { "✓" } else { "✗" };
            let line = format!(
                "{mark} {} from {}  {took}",
                answer.performative, answer.sender
            );
            terminal.hint(&sanitize(&line, false));
        }
        None if args.wait => {}
        None => terminal.item(&shapes::SENT, sent)?,
    }
    if let Some(trace) = trace {
        let wide = terminal.format == crate::render::Format::Wide;
        let drawn = waterfall::render(trace, terminal.err_width(), wide);
        // The user requested the trace, so --quiet does not hide it. JSON documents contain it.
        if !terminal.format.is_json() {
            writeln!(terminal.err(), "{}", drawn.trim_end())?;
        }
        if !args.wait
            && trace
                .messages
                .iter()
                .any(|message| message.state == "unread")
        {
            terminal.hint("  the reply was dropped: add --wait to receive it");
        }
    } else if sent.state.is_some() {
        terminal.hint(&format!(
            "  queued on this node only  caxton message show {}",
            sent.message
        ));
    } else if sent.answer.is_none() {
        terminal.hint(&format!("  next  caxton message trace {}", sent.message));
    }
    Ok(())
}

pub(super) fn is_negative(performative: &str) -> bool {
    matches!(performative, "failure" | "refuse" | "not-understood")
}

/// Whether the node has refused a message because no program listens on the device of its receiver.
fn is_offline(answer: &Message) -> bool {
    let content = answer.content.as_deref().unwrap_or_default();
    let content = serde_json::from_str::<serde_json::Value>(content).unwrap_or_default();
    answer.sender == Principal::Node.to_string()
        && content.get("error").is_some_and(|kind| kind == "offline")
}

fn verdict(args: &SendArgs, sent: &Sent) -> Result<Exit, CliError> {
    match &sent.answer {
        Some(answer) if is_offline(answer) => {
            let what = format!("remote agent {} is offline", args.to);
            let mut error = CliError::new(&explain::AGENT_SAID_NO, Exit::Failed, what)
                .why("no program on its device listens for messages, and only durable ones wait")
                .fix("send it with --delivery at-least-once, or start the program on the device")
                .command(format!(
                    "caxton session list --agent {}",
                    shell_word(&args.to)
                ));
            error.trace = Some(sent.trace.clone().into());
            Err(error)
        }
        Some(answer) if is_negative(&answer.performative) => {
            let what = format!("{} replied with {}", answer.sender, answer.performative);
            let said = content(answer).map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
            let said: String = said.unwrap_or_default().chars().take(300).collect();
            let mut error = CliError::new(&explain::AGENT_SAID_NO, Exit::Failed, what);
            if !said.trim().is_empty() {
                error = error.why(said);
            }
            error.trace = Some(sent.trace.clone().into());
            Err(error
                .command(format!("caxton message trace {}", sent.message))
                .command(format!("caxton agent logs {}", shell_word(&args.to))))
        }
        None if args.wait && sent.duplicate => {
            let what = "the reply to this request is no longer stored";
            let error = CliError::new(&explain::NO_ANSWER, Exit::TimedOut, what)
                .why("a message with the same idempotency key was handled before; nothing was sent again")
                .fix("send it with a new --idempotency-key if it must be handled again");
            Err(error)
        }
        None if args.wait => {
            let what = format!(
                "no reply from {} within {}",
                args.to,
                micros(millis(args.timeout) * 1_000)
            );
            let mut error = CliError::new(&explain::NO_ANSWER, Exit::TimedOut, what)
                .why("the message was accepted and may still be processed")
                .fix(WAIT_LONGER)
                .command(format!("caxton message trace {}", sent.message));
            error.trace = Some(sent.trace.clone().into());
            Err(error)
        }
        _ => Ok(Exit::Ok),
    }
}

#[cfg(test)]
#[path = "send_tests.rs"]
mod tests;
