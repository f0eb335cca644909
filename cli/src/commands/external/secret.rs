//! `caxton secret …`. A value is read from a file or from standard input, never from an argument, and is never printed.

use std::io::{self, IsTerminal as _, Read as _};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use caxton_api::{
    paths,
    resources::SECRET,
    types::{NewSecret, Secret, SecretRotation, SecretText},
};
use reqwest::Method;
use zeroize::Zeroizing;

use super::rows::{beside, request};
use crate::{
    args::{RotateSecret, SecretCommand, SetSecret, ValueSource},
    client::Request,
    commands::{App, files, plain},
    error::CliError,
    exit::Exit,
    node,
    render::{hidden, input, shapes},
    values::sanitize,
};

/// Bytes that are read: the longest value in UTF-16, with room for the node to name its limit.
const READ_BYTES_MAX: usize = 40 << 10;

pub(in crate::commands) async fn run(app: &App, command: SecretCommand) -> Result<Exit, CliError> {
    match command {
        SecretCommand::Set(args) => set(app, args).await,
        SecretCommand::Rotate(args) => rotate(app, &args).await,
        SecretCommand::Grant { name, to } => grant(app, &name, &to, Method::PUT).await,
        SecretCommand::Revoke { name, from } => grant(app, &name, &from, Method::DELETE).await,
    }
}

/// The value in base 64; `None` without `--file` and `--stdin`.
fn value(app: &App, source: &ValueSource) -> Result<Option<SecretText>, CliError> {
    node::forbid_core_dumps();
    let bytes = Zeroizing::new(match &source.file {
        Some(path) if path.as_os_str() != "-" => files::read(path, READ_BYTES_MAX)?,
        None if !source.stdin => return Ok(None),
        _ if io::stdin().is_terminal() && app.terminal.can_ask() => {
            hidden::ask_one_line(&mut app.terminal.err(), "value:")?.to_vec()
        }
        _ => {
            let mut bytes = Vec::with_capacity(READ_BYTES_MAX);
            input::reading(|| {
                io::stdin()
                    .lock()
                    .take(READ_BYTES_MAX as u64)
                    .read_to_end(&mut bytes)
            })?;
            bytes
        }
    });
    // What was cut off must stay too long.
    let value = if source.binary || bytes.len() == READ_BYTES_MAX {
        bytes
    } else {
        node::text::secret_value(&bytes)
    };
    Ok(Some(SecretText(STANDARD.encode(&*value))))
}

fn report(app: &App, secret: &Secret, done: &str) -> Result<Exit, CliError> {
    app.terminal
        .item_as(&shapes::SECRET, secret, |_| format!("✓ {done}\n"))?;
    Ok(Exit::Ok)
}

async fn set(app: &App, args: SetSecret) -> Result<Exit, CliError> {
    let client = app.client()?;
    let name = plain::name_in_tenant(&client, &SECRET, &args.name)?;
    let is_rebound =
        !(args.hosts.is_empty() && args.commands.is_empty() && args.databases.is_empty());
    let given = |texts: Vec<String>| {
        (!texts.is_empty()).then(|| texts.into_iter().filter(|text| !text.is_empty()).collect())
    };
    let new = NewSecret {
        value: None,
        value_base64: value(app, &args.source)?,
        from_directory: args.from_directory,
        from_aws: args.from_aws,
        aws_field: args.aws_field,
        classification: args.classification.map(|level| level.to_ascii_lowercase()),
        hosts: given(args.hosts),
        headers: given(args.headers),
        body: args.body,
        commands: given(args.commands),
        databases: given(args.databases),
    };
    let secret: Secret = client
        .call(request(Method::PUT, paths::SECRET, &name).json(&new)?)
        .await?;
    let places: Vec<String> = secret
        .hosts
        .iter()
        .chain(&secret.databases)
        .cloned()
        .chain(
            secret
                .commands
                .iter()
                .map(|entry| format!("command {entry}")),
        )
        .collect();
    let places = if places.is_empty() {
        "bound to no host".to_owned()
    } else {
        format!("for {}", places.join(", "))
    };
    report(
        app,
        &secret,
        &format!(
            "secret {name} set: version {}, {}, {places}",
            secret.version, secret.classification
        ),
    )?;
    if is_rebound && !secret.used_by.is_empty() {
        app.terminal.hint(&format!(
            "  the former hosts, databases or commands are replaced; check that these have theirs: {}",
            secret.used_by.join(", ")
        ));
    }
    if secret.agents.is_empty() && secret.used_by.is_empty() && !secret.hosts.is_empty() {
        app.terminal.hint(&format!(
            "  to let an agent use it: caxton secret grant {} --to AGENT",
            args.name
        ));
    }
    Ok(Exit::Ok)
}

async fn rotate(app: &App, args: &RotateSecret) -> Result<Exit, CliError> {
    let client = app.client()?;
    let name = plain::name_in_tenant(&client, &SECRET, &args.name)?;
    let rotation = SecretRotation {
        value: None,
        value_base64: value(app, &args.source)?,
        grace_s: args.grace.map(|grace| grace.as_secs()),
    };
    let secret: Secret = plain::call(
        &client,
        &SECRET,
        &name,
        request(Method::POST, paths::SECRET_ROTATE, &name).json(&rotation)?,
    )
    .await?;
    let done = if args.data_key {
        "has a new data key".to_owned()
    } else {
        format!("rotated: version {}", secret.version)
    };
    report(app, &secret, &format!("secret {name} {done}"))
}

async fn grant(app: &App, name: &str, agent: &str, method: Method) -> Result<Exit, CliError> {
    let client = app.client()?;
    let name = plain::name_in_tenant(&client, &SECRET, name)?;
    let is_revoked = method == Method::DELETE;
    let (flag, done) = if is_revoked {
        ("--from", "revoked from")
    } else {
        ("--to", "granted to")
    };
    let agent = if agent == "*" {
        agent.to_owned()
    } else {
        beside(&name, flag, agent)?
    };
    let path = paths::fill(
        paths::SECRET_GRANT,
        &[name.tenant.as_str(), name.agent.as_str(), &agent],
    );
    let secret: Secret = plain::call(&client, &SECRET, &name, Request::new(method, path)).await?;
    report(app, &secret, &format!("secret {name} {done} {agent}"))?;
    let users = [&*secret.agents, &*secret.used_by].concat();
    if is_revoked && !users.is_empty() {
        app.terminal.hint(&sanitize(
            &format!("  still used by {}", users.join(", ")),
            false,
        ));
    }
    Ok(Exit::Ok)
}
