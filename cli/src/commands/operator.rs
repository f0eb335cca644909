//! `caxton operator …`: operators with their roles, groups and keys.

use std::path::PathBuf;

use caxton_api::{
    paths,
    resources::OPERATOR,
    types::{NewDeployerKey, Operator, OperatorSpec},
};
use reqwest::Method;

use super::{
    App, certificate,
    files::{self, LINES_BYTES_MAX},
    ids::{self, Candidate},
    plain, report_done,
};
use crate::{
    args::{OperatorCommand, SetOperator},
    client::{Client, Request},
    error::CliError,
    exit::Exit,
    explain,
    render::{document, shapes},
    values::sanitize,
};

/// The value of a repeatable flag that stands for an empty list.
const NONE: &str = "none";

pub(super) async fn run(app: &App, command: OperatorCommand) -> Result<Exit, CliError> {
    match command {
        OperatorCommand::Key { name, add, remove } => key(app, &name, add, remove).await?,
        OperatorCommand::Certificate(args) => certificate::make(app, &args).await?,
        OperatorCommand::Password(args) => super::password::run(app, &args).await?,
        OperatorCommand::Set(args) => set(app, &args).await?,
        OperatorCommand::Reinstate { name } => {
            let client = app.client()?;
            let path = paths::fill(paths::OPERATOR_REINSTATE, &[&name]);
            let request = Request::new(Method::POST, path);
            match client.call_or_empty(request).await {
                Ok(answer) => {
                    let said = format!("{name} reinstated");
                    report_done(app, &shapes::OPERATOR, &answer, &said)?;
                }
                Err(error) => {
                    return Err(plain::suggest(&client, &OPERATOR, &name, error).await);
                }
            }
        }
    }
    Ok(Exit::Ok)
}

/// The whole id of a deployer key. An unknown one is left to the node.
async fn key_id(client: &Client, operator: &str, typed: String) -> Result<String, CliError> {
    let ids = plain::get::<Operator>(client, &OPERATOR, operator)
        .await
        .map(|operator| operator.deployer_keys)
        .unwrap_or_default();
    let keys: Vec<Candidate> = ids
        .into_iter()
        .map(|id| Candidate {
            id,
            name: String::new(),
        })
        .collect();
    match ids::unique("key", &typed, &keys, &[]) {
        Err(error) if error.exit == Exit::NotFound => Ok(typed),
        found => found.map(|key| key.id.clone()),
    }
}

async fn key(
    app: &App,
    name: &str,
    add: Option<PathBuf>,
    remove: Option<String>,
) -> Result<(), CliError> {
    let client = app.client()?;
    let (request, said) = match (add, remove) {
        (Some(file), _) => {
            let new = NewDeployerKey {
                public_key: files::read_text(&file, LINES_BYTES_MAX)?.trim().to_owned(),
            };
            let path = paths::fill(paths::DEPLOYER_KEYS, &[name]);
            let said = format!("{name} can sign deployments with this key");
            (Request::new(Method::POST, path).json(&new)?, said)
        }
        (None, id) => {
            let id = key_id(&client, name, id.unwrap_or_default()).await?;
            let path = paths::fill(paths::DEPLOYER_KEY, &[name, &id]);
            let said = format!("{name} can no longer sign deployments with this key");
            (Request::new(Method::DELETE, path), said)
        }
    };
    let answer = client.call_or_empty(request).await?;
    report_done(app, &shapes::OPERATOR, &answer, &said)
}

/// The list that the values of a flag stand for; `None` without the flag.
fn replacement(flag: &str, values: &[String]) -> Result<Option<Vec<String>>, CliError> {
    match values {
        [] => Ok(None),
        [none] if none == NONE => Ok(Some(Vec::new())),
        _ if values.iter().any(|value| value == NONE) => Err(CliError::new(
            &explain::USAGE,
            Exit::Usage,
            format!("`{flag} {NONE}` cannot be combined with other values"),
        )),
        _ => Ok(Some(values.to_vec())),
    }
}

async fn set(app: &App, args: &SetOperator) -> Result<(), CliError> {
    let body = OperatorSpec {
        roles: replacement("--role", &args.roles)?,
        groups: replacement("--group", &args.groups)?,
        identities: replacement("--identity", &args.identities)?,
    };
    let path = paths::fill(paths::OPERATOR, &[&args.name]);
    let request = Request::new(Method::PUT, path).json(&body)?;
    let operator: Operator = app.client()?.call(request).await?;
    let said = summary(&operator.name, &operator.roles, &operator.groups);
    report_done(
        app,
        &shapes::OPERATOR,
        &document::value(&operator)?,
        &sanitize(&said, false),
    )?;
    if operator.roles.is_empty() {
        app.terminal
            .hint("  without roles, only policies give permissions; add roles with --role");
    }
    Ok(())
}

fn summary(name: &str, roles: &[String], groups: &[String]) -> String {
    let mut said = if roles.is_empty() {
        format!("{name} has no roles")
    } else {
        format!("{name} has roles {}", roles.join(", "))
    };
    if !groups.is_empty() {
        said.push_str(&format!("; groups {}", groups.join(", ")));
    }
    said
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summary_lists_roles_and_groups() {
        let say = |roles: &[&str], groups: &[&str]| {
            let owned = |all: &[&str]| Vec::from_iter(all.iter().map(|one| (*one).to_owned()));
            summary("ada", &owned(roles), &owned(groups))
        };
        assert_eq!(say(&[], &[]), "ada has no roles");
        assert_eq!(
            say(&["viewer", "operator@acme"], &["night"]),
            "ada has roles viewer, operator@acme; groups night"
        );
    }
}
