//! `caxton message …`; sending and dead letters have their own files.

use caxton_api::{
    paths,
    types::{MessageEvent, MessageStatus},
};

use super::{App, deadletter, entity, ids, logs, send, topics, trace, watched};
use crate::{
    args::{MessageCommand, Stream},
    client::Request,
    error::CliError,
    exit::Exit,
    explain,
    render::shapes,
    values::{bytes, sanitize, shell_word},
};

pub(super) async fn run(app: &App, command: MessageCommand) -> Result<Exit, CliError> {
    match command {
        MessageCommand::Send(args) => send::run(app, *args).await,
        MessageCommand::Publish(args) => topics::publish(app, args).await,
        MessageCommand::Subscribe { topic } => topics::subscribe(app, &topic).await,
        MessageCommand::List { watch: false, .. } => {
            let error = CliError::new(
                &explain::USAGE,
                Exit::Usage,
                "messages can only be listed while they are sent",
            );
            Err(error.repeat_with("--watch").command("caxton trace list"))
        }
        MessageCommand::List { stream: args, .. } => stream(app, args).await,
        MessageCommand::Trace(wanted) => trace::show(app, &wanted).await,
        MessageCommand::Show { message, watching } => {
            let client = app.client()?;
            let path = paths::fill(paths::MESSAGE, &[&ids::message(&client, &message).await?]);
            watched(app, watching, async |app| {
                let status: MessageStatus = client.call(Request::get(path.clone())).await?;
                app.terminal.item(&shapes::STATUS, &status)?;
                if status.state == "unknown" {
                    app.terminal
                        .require_all_nodes("the answer", &status.missing_nodes)?;
                }
                if status.state == "unknown" && status.missing_nodes.is_empty() {
                    let trace = app
                        .invocation
                        .on_same_node(&format!("caxton message trace {}", shell_word(&message)));
                    app.terminal.hint(&format!(
                        "  only durable messages have a state\n  next  {trace}"
                    ));
                }
                Ok(())
            })
            .await
        }
        MessageCommand::DeadLetters(command) => deadletter::run(app, command).await,
    }
}

async fn stream(app: &App, args: Stream) -> Result<Exit, CliError> {
    let client = app.client()?;
    let tenant = &client.target().tenant;
    // The flag is split at commas, which the id of an entity can contain.
    let is_entity = args
        .agents
        .first()
        .is_some_and(|name| name.matches('/').count() > 1);
    let names = if is_entity {
        vec![args.agents.join(",")]
    } else {
        args.agents
    };
    let (agents, entity) = entity::filter(tenant, &names)?;
    for (tenant, agent) in agents.iter().filter_map(|address| address.split_once('/')) {
        let all = Request::get(paths::AGENTS).query("tenant", tenant);
        super::hint_unknown(app, &client, all, "agent", agent).await;
    }
    let agents = (!agents.is_empty()).then(|| agents.join(","));
    let events = client
        .stream(
            Request::get(paths::MESSAGES_STREAM)
                .query_if("agents", agents)
                .query_if("entity", entity),
        )
        .await?;
    app.terminal.hint("showing messages live; stop with Ctrl-C");
    logs::follow::<MessageEvent>(&app.terminal, events, &shapes::MESSAGE_EVENT, passing).await
}

fn passing(message: &MessageEvent, wide: bool) -> String {
    let mut parts = vec![
        logs::time_of_day(&message.at, wide),
        format!("{:<15}", message.performative),
        format!("{} → {}", message.sender, message.receiver),
        bytes(message.bytes),
        message.message.clone(),
    ];
    if wide {
        parts.extend([message.trace.clone(), message.conversation.clone()]);
    }
    sanitize(&parts.join("  "), false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn streamed_messages_are_shown_in_one_line() {
        let message = MessageEvent {
            at: "2026-11-21T12:00:01.234567Z".into(),
            message: "msg_1".into(),
            trace: "4bf9".into(),
            conversation: "cnv_1".into(),
            performative: "request".into(),
            sender: "default/ping".into(),
            receiver: "default/pong".into(),
            bytes: 12,
        };
        assert_eq!(
            passing(&message, false),
            "12:00:01.234  request          default/ping → default/pong  12 B  msg_1"
        );
        assert!(passing(&message, true).ends_with("msg_1  4bf9  cnv_1"));
    }
}
