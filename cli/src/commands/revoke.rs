//! `caxton revoke …`: revokes tokens, API keys, operators, agents and deployments on all members.

use std::time::Duration;

use caxton_api::{
    codes, paths,
    types::{AccessRevocation, Agent, Consequences, NewAccessRevocation},
};
use caxton_capabilities::TokenId;
use reqwest::Method;
use serde_json::{Value, json};

use super::{
    App, address, agent::outcome, agent_or_entity, confirm::Question, ids, suggest_agent,
    suggest_named, watched,
};
use crate::{
    args::{RevokeCommand, RevokeOptions},
    client::{Client, Request},
    error::CliError,
    exit::Exit,
    explain,
    render::shapes,
    values::{sanitize, shell_word},
};

/// A revocation does not wait longer for a node that may be down.
const LOOK_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) async fn run(app: &App, command: RevokeCommand) -> Result<Exit, CliError> {
    match command {
        RevokeCommand::Token { id, options } => token(app, &id, options).await,
        RevokeCommand::JoinToken { id } => join_token(app, &id).await,
        RevokeCommand::Key { name, options } => key(app, &name, options).await,
        RevokeCommand::Operator { name, options } => operator(app, &name, options).await,
        RevokeCommand::Agent { name, options } => agent(app, &name, options).await,
        RevokeCommand::Deployment { version, options } => deployment(app, &version, options).await,
        RevokeCommand::List { paging, watching } => {
            let client = app.client()?;
            watched(app, watching, async |app| {
                let request = Request::get(paths::ACCESS_REVOCATIONS);
                let all: Vec<AccessRevocation> = client.list_limited(request, paging.limit).await?;
                app.terminal.list(
                    &shapes::ACCESS_REVOCATION,
                    &Vec::from_iter(all.iter().map(row)),
                )
            })
            .await
        }
    }
}

/// Revokes a capability token.
pub(super) async fn token(app: &App, id: &str, options: RevokeOptions) -> Result<Exit, CliError> {
    let client = app.client()?;
    // A whole id need not be in the list: tokens are also issued and attenuated offline.
    let id = &if id.parse::<TokenId>().is_ok() {
        id.to_owned()
    } else {
        ids::in_list(&client, "token", id, paths::TOKENS, ["ids", "agent"])
            .await?
            .id
    };
    let effect = format!("revokes token {id} and all tokens derived from it, permanently");
    let question = Question {
        effect: &effect,
        answer: id,
        yes: options.yes,
    };
    let revocation = NewAccessRevocation {
        token: Some(id.to_owned()),
        reason: options.reason,
        ..NewAccessRevocation::default()
    };
    revoke(app, &client, &revocation, question).await
}

/// Revokes a join token.
pub(super) async fn join_token(app: &App, id: &str) -> Result<Exit, CliError> {
    let client = app.client()?;
    let request = |id: &str| Request::new(Method::DELETE, paths::fill(paths::JOIN_TOKEN, &[id]));
    let (id, answer) = match client.call_or_empty(request(id)).await {
        Err(error) if error.exit == Exit::NotFound => {
            let id = ids::in_list(
                &client,
                "join token",
                id,
                paths::JOIN_TOKENS,
                ["id", "created_by"],
            )
            .await?
            .id;
            let answer = client.call_or_empty(request(&id)).await?;
            (id, answer)
        }
        answer => (id.to_owned(), answer?),
    };
    outcome(app, &answer, &format!("join token {id} revoked"))?;
    Ok(Exit::Ok)
}

/// Revokes an API key.
pub(super) async fn key(app: &App, name: &str, options: RevokeOptions) -> Result<Exit, CliError> {
    let client = app.client()?;
    let name = &if name.contains('_') {
        ids::in_list(
            &client,
            "API key",
            name,
            paths::API_KEYS,
            ["credential", "name"],
        )
        .await?
        .name
    } else {
        name.to_owned()
    };
    let effect = format!("revokes API key {name} permanently");
    let question = Question {
        effect: &effect,
        answer: name,
        yes: options.yes,
    };
    let revocation = NewAccessRevocation {
        key: Some(name.to_owned()),
        reason: options.reason,
        ..NewAccessRevocation::default()
    };

    match revoke(app, &client, &revocation, question).await {
        Err(error) => {
            let list = "caxton apikey list";
            Err(suggest_named(&client, paths::API_KEYS, name, error, list).await)
        }
        done => done,
    }
}

async fn operator(app: &App, name: &str, options: RevokeOptions) -> Result<Exit, CliError> {
    let effect = format!("revokes operator {name} with all their keys, certificates and tokens");
    let question = Question {
        effect: &effect,
        answer: name,
        yes: options.yes,
    };
    let revocation = NewAccessRevocation {
        operator: Some(name.to_owned()),
        reason: options.reason,
        ..NewAccessRevocation::default()
    };
    let client = app.client()?;
    match revoke(app, &client, &revocation, question).await {
        Err(error) => {
            let list = "caxton operator list";
            Err(suggest_named(&client, paths::OPERATORS, name, error, list).await)
        }
        done => done,
    }
}

/// Revokes an agent or an entity.
pub(super) async fn agent(app: &App, name: &str, options: RevokeOptions) -> Result<Exit, CliError> {
    let client = app.client()?;
    let address = agent_or_entity(&client.target().tenant, name)?;
    let (agent, noun) = (
        address.to_string(),
        address.entity.map_or("agent", |_| "entity"),
    );
    let effect = format!("revokes {noun} {agent}: it neither sends nor receives");
    let question = Question {
        effect: &effect,
        answer: &agent,
        yes: options.yes,
    };
    let revocation = NewAccessRevocation {
        agent: Some(agent.clone()),
        reason: options.reason,
        ..NewAccessRevocation::default()
    };
    match revoke(app, &client, &revocation, question).await {
        Err(error) => Err(suggest_agent(&client, name, error).await),
        done => done,
    }
}

async fn deployment(app: &App, text: &str, options: RevokeOptions) -> Result<Exit, CliError> {
    let client = app.client()?;
    let version = version(&client.target().tenant, text)?;
    refuse_future_version(&client, &version).await?;
    let effect = format!("revokes deployment {version}: it never runs again");
    let question = Question {
        effect: &effect,
        answer: &version,
        yes: options.yes,
    };
    let revocation = NewAccessRevocation {
        deployment: Some(version.clone()),
        reason: options.reason,
        ..NewAccessRevocation::default()
    };
    match revoke(app, &client, &revocation, question).await {
        Err(error) => {
            let name = text.split('@').next().unwrap_or_default();
            Err(suggest_agent(&client, name, error).await)
        }
        done => done,
    }
}

/// Refuses a mistyped number, whose revocation would leave the meant version running. The node cannot check that, because it
/// also revokes while the agent's node is down.
async fn refuse_future_version(client: &Client, version: &str) -> Result<(), CliError> {
    let (name, number) = version.rsplit_once('@').unwrap_or_default();
    let (tenant, agent) = name.split_once('/').unwrap_or_default();
    let request = Request::get(paths::fill(paths::AGENT, &[tenant, agent])).timeout(LOOK_TIMEOUT);
    let versions = client
        .call::<Agent>(request)
        .await
        .map(|agent| agent.versions);
    let newest = versions
        .ok()
        .and_then(|all| all.iter().map(|one| one.version).max());
    match newest.filter(|newest| number.parse::<u64>().is_ok_and(|number| number > *newest)) {
        Some(newest) => Err(CliError::new(
            &codes::NOT_FOUND,
            Exit::NotFound,
            format!("{name} has no version {number}"),
        )
        .why(format!("its newest version is {newest}"))
        .command(format!("caxton agent show {name}"))),
        None => Ok(()),
    }
}

/// Reads `agent@3` or `tenant/agent@3`, and writes it as the API takes it.
fn version(tenant: &str, text: &str) -> Result<String, CliError> {
    let parts = text.rsplit_once('@');
    let number = parts.and_then(|(_, number)| number.parse::<u64>().ok());
    let (Some((agent, _)), Some(number)) = (parts, number.filter(|number| *number > 0)) else {
        let what = format!("invalid agent version `{text}`");
        return Err(CliError::new(&explain::INPUT, Exit::Usage, what)
            .fix("use agent@NUMBER or tenant/agent@NUMBER")
            .command("caxton agent list"));
    };
    Ok(format!("{}@{number}", address(tenant, agent)?))
}

async fn revoke(
    app: &App,
    client: &Client,
    revocation: &NewAccessRevocation,
    question: Question<'_>,
) -> Result<Exit, CliError> {
    let request = Request::new(Method::POST, paths::ACCESS_REVOCATIONS).json(revocation)?;
    question.about(app, client, &request).await?;
    let revoked: AccessRevocation = client.call(request).await?;
    app.terminal
        .item_as(&shapes::ACCESS_REVOCATION, &row(&revoked), |_| {
            summary(&revoked)
        })?;
    let undo = match revoked.kind.as_str() {
        "operator" => Some(format!("caxton operator reinstate {}", revoked.id)),
        "agent" => Some(format!(
            "caxton agent reinstate {}",
            shell_word(&revoked.id)
        )),
        _ => None,
    };
    if let Some(undo) = undo {
        app.terminal
            .hint(&format!("  undo  {}", sanitize(&undo, false)));
    }
    require_confirmed("the revocation", &revoked.awaited)
        .map_err(|error| error.command("caxton cluster members"))
}

/// The exit of a stored change, which is done only if no member is `awaited`.
///
/// # Errors
/// Members have not confirmed it, and may still decide by the previous state.
pub(super) fn require_confirmed(change: &str, awaited: &[String]) -> Result<Exit, CliError> {
    if awaited.is_empty() {
        return Ok(Exit::Ok);
    }
    let what = format!("{change} is stored, but not in force on every member");
    let members = sanitize(&awaited.join(", "), false);
    Err(CliError::new(&explain::NO_NODE, Exit::Unreachable, what).why(format!(
        "no confirmation from {members}: a member uses the previous state until the others reach it"
    )))
}

/// The fields of the output. `kind` is renamed to `what`, because documents have their own `kind`.
fn row(revoked: &AccessRevocation) -> Value {
    json!({
        "what": revoked.noun(),
        "id": revoked.id,
        "revoked_at": revoked.revoked_at,
        "revoked_by": revoked.revoked_by,
        "reason": revoked.reason,
        "effective_on": revoked.effective_on,
        "awaited": revoked.awaited,
        "consequences": revoked.consequences,
    })
}

fn summary(revoked: &AccessRevocation) -> String {
    let text = line(&format!("✓ {} {} revoked", revoked.noun(), revoked.id));
    text + &members(&revoked.effective_on, &revoked.awaited) + &consequences(&revoked.consequences)
}

/// A line for each thing that a revoked operator, key or certificate has created.
pub(super) fn consequences(all: &Consequences) -> String {
    let lines = |label: &str, things: &[String]| -> String {
        things
            .iter()
            .map(|thing| line(&format!("  {label:12}  {thing}")))
            .collect()
    };
    lines("also ended", &all.ended) + &lines("still valid", &all.remaining)
}

fn line(text: &str) -> String {
    sanitize(text, false) + "\n"
}

/// The lines that name the members that have confirmed a change, and those that have not.
pub(super) fn members(effective_on: &[String], awaited: &[String]) -> String {
    let mut text = String::new();
    for (label, members) in [("effective on", effective_on), ("pending on", awaited)] {
        if !members.is_empty() {
            text += &line(&format!("  {label:12}  {}", members.join(", ")));
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn revoked() -> AccessRevocation {
        AccessRevocation {
            kind: "key".to_owned(),
            id: "laptop".to_owned(),
            revoked_at: "2026-11-22T00:00:00Z".to_owned(),
            revoked_by: "admin".to_owned(),
            reason: "lost".to_owned(),
            effective_on: vec!["node-1".to_owned(), "node-2".to_owned()],
            awaited: vec!["node-3".to_owned()],
            consequences: Consequences::default(),
        }
    }

    #[test]
    fn revocation_lists_effective_and_pending_members() {
        assert_eq!(
            summary(&revoked()),
            "✓ key laptop revoked\n  effective on  node-1, node-2\n  pending on    node-3\n"
        );
        let everywhere = AccessRevocation {
            awaited: Vec::new(),
            ..revoked()
        };
        assert!(!summary(&everywhere).contains("pending"));
    }

    #[test]
    fn revocation_document_has_every_column_and_no_kind_field() {
        let row = row(&revoked());
        assert_eq!((row.get("kind"), &row["what"]), (None, &json!("key")));
        for column in shapes::ACCESS_REVOCATION.columns {
            assert!(row.get(column.field).is_some(), "{}", column.field);
        }
    }

    #[test]
    fn deployments_are_given_as_agent_and_version() {
        assert_eq!(
            version("default", "billing@3").unwrap(),
            "default/billing@3"
        );
        assert_eq!(
            version("default", "acme/billing@12").unwrap(),
            "acme/billing@12"
        );
        for wrong in [
            "billing",
            "billing@",
            "billing@x",
            "billing@0",
            "@3",
            "a/b/c@3",
            "billing@-1",
        ] {
            assert_eq!(
                version("default", wrong).unwrap_err().exit,
                Exit::Usage,
                "{wrong}"
            );
        }
    }
}
