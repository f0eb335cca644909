//! `caxton agent …`; deployments, logs, the emergency stop and new projects have their own files.

use caxton_api::{
    paths,
    types::{Agent, AgentVersion, Classify, Rollback as RollbackTo, Unpin},
};
use caxton_capabilities::Reason;
use reqwest::Method;
use serde_json::Value;

use super::{
    App, address, confirm::Question, deploy, develop, freeze, kv, logs, project, report_done,
    suggest_agent, watched,
};
use crate::{
    args::{AgentCommand, AgentRef, ClassifyAgent, Delete, ListAgents, PlacementFlags, Rollback},
    client::{Client, Request},
    error::CliError,
    exit::Exit,
    render::shapes,
};

pub(super) async fn run(app: &App, command: AgentCommand) -> Result<Exit, CliError> {
    match command {
        AgentCommand::New(args) => project::new(app, &args),
        AgentCommand::Deploy(args) => deploy::run(app, *args).await,
        AgentCommand::Dev(args) => develop::run(app, *args).await,
        AgentCommand::List(args) => list(app, args).await,
        AgentCommand::Show { agent, watching } => {
            let client = app.client()?;
            watched(app, watching, async |app| {
                let mut seen: Agent = on_agent(&client, &agent, Method::GET, paths::AGENT).await?;
                if app.terminal.format.is_human() {
                    show_device(&mut seen);
                }
                app.terminal.item(&shapes::AGENT, &seen)?;
                freeze::hint(app, &client).await;
                Ok(())
            })
            .await
        }
        AgentCommand::Logs(args) => logs::run(app, args).await,
        AgentCommand::Kv(command) => kv::run(app, command).await,
        AgentCommand::Subscriptions(command) => super::subscriptions::run(app, command).await,
        AgentCommand::Timers(command) => super::timers::run(app, command).await,
        AgentCommand::Start(agent) => {
            act(app, &agent, Method::POST, paths::AGENT_START, "started").await
        }
        AgentCommand::Stop(agent) => {
            act(app, &agent, Method::POST, paths::AGENT_STOP, "stopped").await
        }
        AgentCommand::Delete(args) => delete(app, &args).await,
        AgentCommand::Rollback(args) => rollback(app, args).await,
        AgentCommand::Unpin { agent, placement } => unpin(app, &agent, placement).await,
        AgentCommand::Revoke { agent, options } => {
            super::revoke::agent(app, &agent.name, options.into()).await
        }
        AgentCommand::Classify(args) => classify(app, args).await,
        AgentCommand::Reinstate(agent) => reinstate(app, &agent).await,
        AgentCommand::Freeze(args) => freeze::run(app, args).await,
        AgentCommand::Device(command) => super::device::run(app, command).await,
        AgentCommand::Unfreeze => freeze::lift(app).await,
    }
}

async fn delete(app: &App, args: &Delete) -> Result<Exit, CliError> {
    let (client, name) = (app.client()?, &args.agent.name);
    let request = Request::new(Method::DELETE, path_of(&client, &args.agent, paths::AGENT)?);
    let effect = format!("deletes agent {name} with its versions, stored keys and entities");
    let question = Question {
        effect: &effect,
        answer: name,
        yes: args.yes,
    };
    match question.send(app, &client, request).await {
        Ok(answer) => outcome(app, &answer, &format!("{name} deleted"))?,
        Err(error) => return Err(suggest_agent(&client, name, error).await),
    }
    Ok(Exit::Ok)
}

async fn classify(app: &App, args: ClassifyAgent) -> Result<Exit, CliError> {
    let (client, name) = (app.client()?, &args.agent.name);
    let sends = args
        .declassify_to
        .as_ref()
        .map_or_else(String::new, |lower| {
            format!(", and what it sends is {lower}")
        });
    let done = format!("{name} is {}{sends}", args.class);
    let body = Classify {
        classification: args.class,
        declassifies_to: args.declassify_to,
    };
    let request = Request::new(
        Method::PUT,
        path_of(&client, &args.agent, paths::AGENT_CLASS)?,
    );
    outcome(
        app,
        &client.call_or_empty(request.json(&body)?).await?,
        &done,
    )?;
    let found = client
        .call::<Agent>(Request::get(path_of(&client, &args.agent, paths::AGENT)?))
        .await;
    if found.is_err_and(|error| error.exit == Exit::NotFound) {
        app.terminal.hint(&format!(
            "no agent is named {name} yet: the class applies when one is deployed"
        ));
    }
    Ok(Exit::Ok)
}

async fn list(app: &App, args: ListAgents) -> Result<Exit, CliError> {
    let client = app.client()?;
    let tenant = app.global.tenant.clone();
    watched(app, args.watching, async |app| {
        let request = Request::get(paths::AGENTS).query_if("tenant", tenant.as_deref());
        let agents: Result<Vec<Agent>, CliError> =
            client.list_limited(request, args.paging.limit).await;
        let mut agents = agents.map_err(|error| suggest_tenant(error, tenant.as_deref()))?;
        if app.terminal.format.is_human() {
            agents.iter_mut().for_each(show_device);
        }
        app.terminal.list(&shapes::AGENT, &agents)?;
        if let Some(tenant) = tenant.as_deref().filter(|_| agents.is_empty()) {
            super::hint_unknown(app, &client, Request::get(paths::TENANTS), "tenant", tenant).await;
        }
        let suspended = agents.iter().filter(|agent| agent.state == "suspended");
        let suspended = Vec::from_iter(suspended.map(|agent| agent.name.as_str())).join(", ");
        if !suspended.is_empty() {
            app.terminal.hint(&format!(
                "suspended: {suspended}; `caxton agent show` says why"
            ));
        }
        freeze::hint(app, &client).await;
        Ok(())
    })
    .await
}

/// For people, a remote agent has the state of its device, and none of the limits of programs.
fn show_device(agent: &mut Agent) {
    let Some(device) = &agent.remote else { return };
    if device.revoked {
        "revoked".clone_into(&mut agent.state);
    } else if device.enrolled_at.is_none() {
        "unenrolled".clone_into(&mut agent.state);
    } else if agent.state == "running" && !device.online {
        "offline".clone_into(&mut agent.state);
    }
    agent.limits.clear();
}

async fn reinstate(app: &App, agent: &AgentRef) -> Result<Exit, CliError> {
    let (client, name) = (app.client()?, &agent.name);
    let request = super::entity::request(&client, Method::POST, name, paths::AGENT_REINSTATE)?;
    let answer = match client.call_or_empty(request).await {
        Err(error) => return Err(suggest_agent(&client, name, error).await),
        Ok(answer) => answer,
    };
    if answer.get("key_forgotten") != Some(&Value::Bool(true)) {
        outcome(app, &answer, &format!("{name} reinstated"))?;
        return Ok(Exit::Ok);
    }
    let done = format!("{name} reinstated; its key is forgotten, so the device must enrol again");
    report_done(app, &shapes::REINSTATED, &answer, &done)?;
    let address = address(&client.target().tenant, name)?;
    let label = &address.agent;
    app.terminal.hint(&format!(
        "  next  caxton enroll-token create --name {label} --agent {address}"
    ));
    Ok(Exit::Ok)
}

/// Suggests the list of one tenant to operators who may not list all.
pub(super) fn suggest_tenant(error: CliError, tenant: Option<&str>) -> CliError {
    if tenant.is_none() && matches!(error.reason, Some(Reason::Policy | Reason::Scope)) {
        error
            .fix_first("name your tenant with --tenant")
            .command("caxton tenant list")
    } else {
        error
    }
}

/// Fills the agent into an API path.
pub(super) fn path_of(client: &Client, agent: &AgentRef, path: &str) -> Result<String, CliError> {
    let address = address(&client.target().tenant, &agent.name)?;
    Ok(paths::fill(
        path,
        &[address.tenant.as_str(), address.agent.as_str()],
    ))
}

async fn on_agent<T: serde::de::DeserializeOwned>(
    client: &Client,
    agent: &AgentRef,
    method: Method,
    path: &str,
) -> Result<T, CliError> {
    let request = Request::new(method, path_of(client, agent, path)?);
    match client.call(request).await {
        Err(error) => Err(suggest_agent(client, &agent.name, error).await),
        done => done,
    }
}

async fn act(
    app: &App,
    agent: &AgentRef,
    method: Method,
    path: &str,
    done: &str,
) -> Result<Exit, CliError> {
    let client = app.client()?;
    let request = Request::new(method, path_of(&client, agent, path)?);
    let answer = match client.call_or_empty(request).await {
        Err(error) => return Err(suggest_agent(&client, &agent.name, error).await),
        Ok(answer) => answer,
    };
    let is_unchanged = answer
        .get("outcome")
        .is_some_and(|outcome| outcome == "unchanged");
    let before = if is_unchanged {
        "unchanged: it was already "
    } else {
        ""
    };
    outcome(app, &answer, &format!("{} {before}{done}", agent.name))?;
    Ok(Exit::Ok)
}

/// Reports success; in formats for programs, the response of the node.
pub(super) fn outcome(app: &App, answer: &Value, text: &str) -> Result<(), CliError> {
    let shape = match answer.get("tenant") {
        Some(_) => &shapes::AGENT,
        None => &shapes::OUTCOME,
    };
    report_done(app, shape, answer, text)
}

/// Adds the existing versions to an error if the version was not found, or a similar name if the agent was not.
async fn suggest_version(client: &Client, agent: &AgentRef, error: CliError) -> CliError {
    if error.exit != Exit::NotFound {
        return error;
    }
    let found: Result<Agent, CliError> = match path_of(client, agent, paths::AGENT) {
        Ok(path) => client.call(Request::get(path)).await,
        Err(error) => Err(error),
    };
    match found {
        Ok(found) if !found.versions.is_empty() => existing_versions(error, &agent.name, &found),
        _ => suggest_agent(client, &agent.name, error).await,
    }
}

fn existing_versions(error: CliError, name: &str, agent: &Agent) -> CliError {
    let shown = |version: &AgentVersion| {
        let mark = if version.current { " (current)" } else { "" };
        format!("{}{mark}", version.version)
    };
    let versions: Vec<String> = agent.versions.iter().map(shown).collect();
    let error = error.why(format!("versions of {name}: {}", versions.join(", ")));
    match agent.versions.iter().find(|version| !version.current) {
        Some(other) => {
            let version = other.version;
            error.command(format!("caxton agent rollback {name} --to {version}"))
        }
        None => error
            .fix(format!(
                "deploy another program: caxton agent deploy FILE.wasm --name {name}"
            ))
            .command(format!("caxton agent show {name}")),
    }
}

async fn rollback(app: &App, args: Rollback) -> Result<Exit, CliError> {
    let client = app.client()?;
    let path = path_of(&client, &args.agent, paths::AGENT_ROLLBACK)?;
    let request = Request::new(Method::POST, path).json(&RollbackTo {
        version: args.to,
        force: args.force,
        grant: args.grant,
    })?;
    let answer = match client.call_or_empty(request).await {
        Err(error) if matches!(error.reason, Some(Reason::NeedsGrant | Reason::NeedsForce)) => {
            return Err(error.with_needed_flag());
        }
        Err(error) => return Err(suggest_version(&client, &args.agent, error).await),
        Ok(answer) => answer,
    };
    let agent = answer.get("agent").unwrap_or(&answer);
    let version = agent.get("version").and_then(Value::as_u64);
    let done = match version {
        Some(version) => format!("{} rolled back to version {version}", args.agent.name),
        None => format!("{} rolled back", args.agent.name),
    };
    outcome(app, &answer, &done)?;
    Ok(Exit::Ok)
}

async fn unpin(app: &App, agent: &AgentRef, placement: PlacementFlags) -> Result<Exit, CliError> {
    let client = app.client()?;
    let body = Unpin {
        nodes: placement.nodes,
        labels: placement.labels.into_iter().collect(),
        spread: placement.spread,
    };
    let request =
        Request::new(Method::POST, path_of(&client, agent, paths::AGENT_UNPIN)?).json(&body)?;
    let answer = match client.call_or_empty(request.endless()).await {
        Err(error) => return Err(suggest_agent(&client, &agent.name, error).await),
        Ok(answer) => answer,
    };
    let partition = answer
        .get("partition")
        .and_then(Value::as_u64)
        .unwrap_or_default();
    outcome(
        app,
        &answer,
        &format!("{} is in partition {partition}", agent.name),
    )?;
    Ok(Exit::Ok)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rollback_to_an_unknown_version_names_the_existing_ones() {
        let version = |version: u64, current: bool| {
            serde_json::json!({
                "version": version, "current": current, "program": "sha256:a", "source": "a.wasm",
                "deployed_at": "", "deployed_by": "operator:dev",
            })
        };
        let agent = |versions: Vec<Value>| -> Agent {
            let agent = serde_json::json!({
                "id": "agt_1", "tenant": "default", "name": "billing", "state": "running", "version": 3,
                "sequence": 1, "program": "sha256:a", "source": "a.wasm", "owner": "operator:dev",
                "created_at": "", "deployed_at": "", "node": "node-1", "mailbox": 0, "mailbox_max": 1,
                "handled": 0, "failed": 0, "instances": 0, "memory_bytes": 0, "cpu_us": 0,
                "services": [], "protocols": [], "versions": versions,
            });
            serde_json::from_value(agent).unwrap()
        };
        let missing = || CliError::new(&caxton_api::codes::NOT_FOUND, Exit::NotFound, "not found");
        let several = agent(vec![version(4, false), version(3, true), version(2, false)]);
        let error = existing_versions(missing(), "billing", &several);
        assert_eq!(error.why, ["versions of billing: 4, 3 (current), 2"]);
        assert_eq!(error.fix, ["caxton agent rollback billing --to 4"]);
        let error = existing_versions(missing(), "billing", &agent(vec![version(3, true)]));
        assert!(
            error.fix[0].to_string().contains("agent deploy"),
            "{error:?}"
        );
    }
}
