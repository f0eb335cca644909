//! `caxton agent kv …`: the keys that an agent stores.

use std::path::Path;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use caxton_api::{
    paths,
    types::{NewValue, StoredKey, StoredValue},
};
use caxton_capabilities::Reason;
use reqwest::Method;
use serde_json::Value;

use super::{App, confirm::Question, entity, files, report_done, suggest_agent, watched};
use crate::{
    args::{AgentRef, KvCommand, SetKey},
    client::{Client, Request},
    error::CliError,
    exit::Exit,
    explain,
    render::{document, shapes},
    values::shell_word,
};

/// Maximum size of a value from a file; no agent can store larger ones.
const VALUE_BYTES_MAX: usize = 8 << 20;

pub(super) async fn run(app: &App, command: KvCommand) -> Result<Exit, CliError> {
    match command {
        KvCommand::Get { agent, key } => get(app, &agent, &key).await,
        KvCommand::Set(args) => set(app, args).await,
        KvCommand::List {
            agent,
            prefix,
            paging,
            watching,
        } => {
            let client = app.client()?;
            let request = entity::request(&client, Method::GET, &agent.name, paths::AGENT_KEYS)?
                .query_if("prefix", prefix);
            watched(app, watching, async |app| {
                match client
                    .list_limited::<StoredKey>(request.clone(), paging.limit)
                    .await
                {
                    Ok(keys) => app.terminal.list(&shapes::STORED_KEY, &keys),
                    Err(error) => Err(suggest_agent(&client, &agent.name, error).await),
                }
            })
            .await
        }
        KvCommand::Delete {
            agent,
            key,
            if_digest,
            yes,
        } => {
            let effect = format!("deletes key `{key}` of agent {}", agent.name);
            let question = Question {
                effect: &effect,
                answer: &key,
                yes,
            };
            let client = app.client()?;
            let request = request(&client, Method::DELETE, &agent, &key)?;
            let request = request.query_if("if_digest", if_digest);
            if let Err(error) = question.send(app, &client, request).await {
                return Err(missing(&client, &agent, error).await);
            }
            report_done(
                app,
                &shapes::OUTCOME,
                &Value::Null,
                &format!("{key} deleted"),
            )?;
            Ok(Exit::Ok)
        }
    }
}

fn request(
    client: &Client,
    method: Method,
    agent: &AgentRef,
    key: &str,
) -> Result<Request, CliError> {
    Ok(entity::request(client, method, &agent.name, paths::AGENT_KEY)?.query("key", key))
}

/// Suggests the list of keys if the key does not exist, or a similar name if the agent does not.
async fn missing(client: &Client, agent: &AgentRef, error: CliError) -> CliError {
    if error.reason == Some(Reason::UnknownKey) {
        return error.command(format!("caxton agent kv list {}", shell_word(&agent.name)));
    }
    suggest_agent(client, &agent.name, error).await
}

async fn get(app: &App, agent: &AgentRef, key: &str) -> Result<Exit, CliError> {
    let client = app.client()?;
    let stored: StoredValue = match client
        .call(request(&client, Method::GET, agent, key)?)
        .await
    {
        Err(error) => return Err(missing(&client, agent, error).await),
        Ok(stored) => stored,
    };
    if app.terminal.format.is_human() {
        app.terminal.raw(&value_of(stored)?)?;
    } else {
        app.terminal.item(&shapes::STORED_KEY, &stored)?;
    }
    Ok(Exit::Ok)
}

/// The bytes of a value.
fn value_of(stored: StoredValue) -> Result<Vec<u8>, CliError> {
    let Some(encoded) = stored.content_base64 else {
        return Ok(stored.content.unwrap_or_default().into_bytes());
    };
    BASE64_STANDARD.decode(encoded).map_err(|error| {
        let what = "the value in the response is not base 64";
        CliError::new(&explain::BAD_ANSWER, Exit::Failed, what).because(&error)
    })
}

async fn set(app: &App, args: SetKey) -> Result<Exit, CliError> {
    let value = match (args.value, args.file) {
        (Some(value), _) if value != "-" => value.into_bytes(),
        (None, Some(path)) if path != Path::new("-") => files::read(&path, VALUE_BYTES_MAX)?,
        _ => app.terminal.read_input(files::MESSAGE_BYTES_MAX)?,
    };
    let client = app.client()?;
    let request = request(&client, Method::PUT, &args.agent, &args.key)?
        .query_if("if_digest", args.if_digest)
        .json(&new_value(value))?;
    let stored: StoredValue = match client.call(request).await {
        Err(error) => return Err(suggest_agent(&client, &args.agent.name, error).await),
        Ok(stored) => stored,
    };
    report_done(
        app,
        &shapes::STORED_KEY,
        &document::value(&stored)?,
        &format!("{} set", args.key),
    )?;
    Ok(Exit::Ok)
}

fn new_value(value: Vec<u8>) -> NewValue {
    match String::from_utf8(value) {
        Ok(text) => NewValue {
            content: Some(text),
            content_base64: None,
        },
        Err(binary) => NewValue {
            content: None,
            content_base64: Some(BASE64_STANDARD.encode(binary.as_bytes())),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_transferred_byte_by_byte() {
        for value in [
            &b""[..],
            b"text\r\n",
            b"\xff\x00",
            "gr\u{f6}\u{df}e".as_bytes(),
        ] {
            let sent = new_value(value.to_vec());
            assert!(sent.content.is_some() != sent.content_base64.is_some());
            let stored = StoredValue {
                key: "one".into(),
                bytes: 0,
                digest: String::new(),
                content: sent.content,
                content_base64: sent.content_base64,
            };
            assert_eq!(value_of(stored).unwrap(), value);
        }
    }
}
