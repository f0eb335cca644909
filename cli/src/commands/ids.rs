//! Accepts ids and their unique beginnings wherever a name is expected.
//!
//! Names are never completed: a script that deletes `bill` must not reach `billing`.

use caxton_api::{
    codes, paths,
    types::{Agent, Trace},
};
use caxton_capabilities::MessageId;
use serde_json::Value;

use super::App;
use crate::{
    args::{
        AgentCommand, ApprovalCommand, Command, DeadLetterCommand, EnrollTokenCommand,
        EntityCommand, GroupCommand, KvCommand, MessageCommand, RevokeCommand, RunCommand,
        SessionCommand, SubscriptionCommand, TimerCommand,
    },
    client::{Client, Request},
    error::CliError,
    exit::Exit,
    explain,
};

/// The beginning of the id of an agent. No name contains an underscore.
const AGENT: &str = "agt_";
/// Maximum number of items searched: as many agents as ten large nodes have.
const SEARCHED_MAX: usize = 100_000;
/// Candidates that an error lists.
const SHOWN_MAX: usize = 10;

/// An id, and what the user knows it by.
pub(super) struct Candidate {
    pub(super) id: String,
    pub(super) name: String,
}

/// Replaces the ids of agents in a command with their addresses.
pub(super) async fn name_agents(app: &App, command: &mut Command) -> Result<(), CliError> {
    let mut typed = agent_arguments(command);
    typed.retain(|text| text.starts_with(AGENT));
    if typed.is_empty() {
        return Ok(());
    }
    let client = app.client()?;
    let all = Request::get(paths::AGENTS);
    let (agents, missing) = match client
        .list_with_missing::<Agent>(all.clone(), SEARCHED_MAX)
        .await
    {
        Err(error) if error.code == codes::FORBIDDEN.code => {
            let of_tenant = all.query("tenant", &client.target().tenant);
            client.list_with_missing(of_tenant, SEARCHED_MAX).await?
        }
        listed => listed?,
    };
    let candidate = |agent: Agent| Candidate {
        name: format!("{}/{}", agent.tenant, agent.name),
        id: agent.id,
    };
    let candidates: Vec<Candidate> = agents.into_iter().map(candidate).collect();
    for text in typed {
        // A version or an entity may follow.
        let (id, rest) = text.split_at(text.find(['@', '/']).unwrap_or(text.len()));
        let found = unique(
            "agent",
            id,
            &candidates,
            &Vec::from_iter(missing.iter().cloned()),
        );
        *text = format!(
            "{}{rest}",
            found
                .map_err(|error| error.command("caxton agent list -o wide"))?
                .name
        );
    }
    Ok(())
}

/// The arguments of a command that refer to existing agents.
fn agent_arguments(command: &mut Command) -> Vec<&mut String> {
    match command {
        Command::Agent(command) => match &mut **command {
            AgentCommand::Show { agent, .. }
            | AgentCommand::Unpin { agent, .. }
            | AgentCommand::Revoke { agent, .. }
            | AgentCommand::Start(agent)
            | AgentCommand::Stop(agent)
            | AgentCommand::Reinstate(agent)
            | AgentCommand::Subscriptions(SubscriptionCommand::Cancel { agent, .. })
            | AgentCommand::Timers(
                TimerCommand::List { agent, .. } | TimerCommand::Cancel { agent, .. },
            )
            | AgentCommand::Kv(
                KvCommand::Get { agent, .. }
                | KvCommand::List { agent, .. }
                | KvCommand::Delete { agent, .. },
            ) => vec![&mut agent.name],
            AgentCommand::Kv(KvCommand::Set(args)) => vec![&mut args.agent.name],
            AgentCommand::Classify(args) => vec![&mut args.agent.name],
            AgentCommand::Delete(args) => vec![&mut args.agent.name],
            AgentCommand::Rollback(args) => vec![&mut args.agent.name],
            AgentCommand::Logs(args) => args.agents.iter_mut().collect(),
            AgentCommand::Deploy(args) => args.name.iter_mut().collect(),
            AgentCommand::Dev(args) => args.name.iter_mut().collect(),
            AgentCommand::New(_)
            | AgentCommand::List(_)
            | AgentCommand::Freeze(_)
            | AgentCommand::Subscriptions(SubscriptionCommand::List { .. })
            | AgentCommand::Unfreeze
            | AgentCommand::Device(_) => Vec::new(),
        },
        Command::Entity(EntityCommand::List { agent, .. }) => vec![&mut agent.name],
        Command::Entity(EntityCommand::Show { entity, .. }) => vec![entity],
        Command::Entity(EntityCommand::Delete(args)) => vec![&mut args.target],
        Command::Message(MessageCommand::Send(args)) => vec![&mut args.to],
        Command::Message(MessageCommand::List { stream, .. }) => stream.agents.iter_mut().collect(),
        Command::Message(MessageCommand::DeadLetters(command)) => match command {
            DeadLetterCommand::List { filter, .. } => filter.agent.iter_mut().collect(),
            DeadLetterCommand::Replay(args) => args.batch.filter.agent.iter_mut().collect(),
            DeadLetterCommand::Purge(args) => args.batch.filter.agent.iter_mut().collect(),
            DeadLetterCommand::Show { .. } => Vec::new(),
        },
        Command::EnrollToken(EnrollTokenCommand::Create(args)) => args.agent.iter_mut().collect(),
        Command::Run(RunCommand::List { list, .. })
        | Command::Approval(ApprovalCommand::List(list)) => list.agent.iter_mut().collect(),
        Command::Session(SessionCommand::List(args)) => args.agent.iter_mut().collect(),
        Command::Session(
            SessionCommand::Show { session, .. } | SessionCommand::Terminate { session, .. },
        ) => vec![&mut session.id],
        Command::Group(GroupCommand::Add(member) | GroupCommand::Delete(member)) => {
            vec![&mut member.agent.name]
        }
        Command::Revoke(
            RevokeCommand::Agent { name, .. } | RevokeCommand::Deployment { version: name, .. },
        ) => vec![name],
        _ => Vec::new(),
    }
}

/// The only candidate whose id is `typed` or begins with it. `missing` are nodes that may have other candidates.
pub(super) fn unique<'a>(
    noun: &str,
    typed: &str,
    candidates: &'a [Candidate],
    missing: &[String],
) -> Result<&'a Candidate, CliError> {
    if let Some(whole) = candidates.iter().find(|candidate| candidate.id == typed) {
        return Ok(whole);
    }
    let fitting = candidates
        .iter()
        .filter(|candidate| !typed.is_empty() && candidate.id.starts_with(typed));
    let fitting: Vec<&Candidate> = fitting.collect();
    let mut error = match fitting.as_slice() {
        [only] if missing.is_empty() => return Ok(only),
        [] => CliError::new(
            &codes::NOT_FOUND,
            Exit::NotFound,
            format!("no {noun} has an id that begins with `{typed}`"),
        ),
        _ => CliError::new(
            &explain::AMBIGUOUS,
            Exit::Usage,
            format!("`{typed}` is not enough to select one {noun}"),
        ),
    };
    let shown = fitting.iter().take(SHOWN_MAX);
    error
        .why
        .extend(shown.map(|one| format!("{}  {}", one.id, one.name).trim_end().to_owned()));
    error.why.extend(
        missing
            .iter()
            .map(|node| format!("node `{node}` did not answer")),
    );
    Err(error)
}

/// The item of a list of the API that has such an id in `id_field`, as one text or among several.
pub(super) async fn in_list(
    client: &Client,
    noun: &str,
    typed: &str,
    path: &str,
    [id_field, name_field]: [&str; 2],
) -> Result<Candidate, CliError> {
    let (items, missing) = client
        .list_with_missing::<Value>(Request::get(path), SEARCHED_MAX)
        .await?;
    let mut candidates = Vec::new();
    for item in &items {
        let name = item
            .get(name_field)
            .and_then(Value::as_str)
            .unwrap_or_default();
        let ids = match item.get(id_field) {
            Some(Value::Array(ids)) => ids.iter().collect(),
            id => Vec::from_iter(id),
        };
        let ids = ids.into_iter().filter_map(Value::as_str);
        candidates.extend(ids.map(|id| Candidate {
            id: id.to_owned(),
            name: name.to_owned(),
        }));
    }
    candidates.sort_by(|one, other| one.id.cmp(&other.id));
    candidates.dedup_by(|one, other| one.id == other.id);
    let Candidate { id, name } = unique(noun, typed, &candidates, &Vec::from_iter(missing))?;
    Ok(Candidate {
        id: id.clone(),
        name: name.clone(),
    })
}

/// The whole id of a message that is still traced, or is a dead letter.
pub(super) async fn message(client: &Client, typed: &str) -> Result<String, CliError> {
    if typed.parse::<MessageId>().is_ok() || !typed.starts_with("msg_") {
        return Ok(typed.to_owned());
    }
    match client
        .call::<Trace>(Request::get(paths::fill(paths::TRACE, &[typed])))
        .await
    {
        Ok(trace) => {
            let traced = trace.messages.into_iter();
            let candidates: Vec<Candidate> = traced
                .map(|one| Candidate {
                    name: format!("{} → {}", one.sender, one.receiver),
                    id: one.message,
                })
                .collect();
            Ok(unique("message", typed, &candidates, &trace.missing_nodes)?
                .id
                .clone())
        }
        Err(error) if error.exit == Exit::NotFound => Ok(in_list(
            client,
            "message",
            typed,
            paths::DEAD_LETTERS,
            ["message", "receiver"],
        )
        .await?
        .id),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(typed: &str, missing: &[String]) -> Result<String, CliError> {
        let all = [
            ("agt_01a", "one"),
            ("agt_01ab", "two"),
            ("agt_02c", "three"),
        ];
        let all = all.map(|(id, name)| Candidate {
            id: id.to_owned(),
            name: name.to_owned(),
        });
        unique("agent", typed, &all, missing).map(|one| one.name.clone())
    }

    #[test]
    fn unique_id_prefixes_are_accepted() {
        assert_eq!(found("agt_02", &[]).unwrap(), "three");
        assert_eq!(found("agt_01a", &[]).unwrap(), "one");
        let several = found("agt_01", &[]).unwrap_err();
        assert_eq!(
            (several.code.as_str(), several.exit),
            ("CX1014", Exit::Usage)
        );
        assert_eq!(several.why, ["agt_01a  one", "agt_01ab  two"]);
        for unknown in ["agt_03", ""] {
            assert_eq!(found(unknown, &[]).unwrap_err().exit, Exit::NotFound);
        }
    }

    #[test]
    fn prefixes_are_not_unique_while_a_node_is_missing() {
        let missing = ["node-3".to_owned()];
        assert_eq!(found("agt_02", &missing).unwrap_err().code, "CX1014");
        assert_eq!(found("agt_02c", &missing).unwrap(), "three");
    }
}
