//! `caxton group …`.

use caxton_api::{paths, types::TeamSpec};
use reqwest::Method;

use super::{App, address, agent::outcome};
use crate::{
    args::{GroupCommand, GroupMember},
    client::Request,
    error::CliError,
    exit::Exit,
    explain,
    values::sanitize,
};

pub(super) async fn run(app: &App, command: GroupCommand) -> Result<Exit, CliError> {
    match command {
        GroupCommand::Set {
            group, operators, ..
        } => set(app, &group, operators).await,
        GroupCommand::Add(member) => change(app, &member, Method::PUT, "is in").await,
        GroupCommand::Delete(member) => change(app, &member, Method::DELETE, "removed from").await,
    }
}

async fn set(app: &App, group: &str, operators: Vec<String>) -> Result<Exit, CliError> {
    let Some((team, tenant)) = group.split_once('@') else {
        let error = CliError::new(
            &explain::USAGE,
            Exit::Usage,
            "the name of a team is NAME@TENANT",
        );
        return Err(error.fix("other groups are set with caxton operator set --group"));
    };
    let done = if operators.is_empty() {
        format!("group {group} deleted")
    } else {
        format!("group {group} has {}", operators.join(", "))
    };
    let request = Request::new(
        Method::PUT,
        paths::fill(paths::TENANT_TEAM, &[tenant, team]),
    );
    let answer = app
        .client()?
        .call_or_empty(request.json(&TeamSpec { operators })?)
        .await?;
    outcome(app, &answer, &sanitize(&done, false))?;
    Ok(Exit::Ok)
}

async fn change(
    app: &App,
    member: &GroupMember,
    method: Method,
    done: &str,
) -> Result<Exit, CliError> {
    let client = app.client()?;
    let (group, name) = (member.group.as_str(), &member.agent.name);
    let agent = address(&client.target().tenant, name)?;
    let parts = [group, agent.tenant.as_str(), agent.agent.as_str()];
    let request = Request::new(method, paths::fill(paths::GROUP_AGENT, &parts));
    let answer = client.call_or_empty(request).await?;
    outcome(app, &answer, &format!("{name} {done} group {group}"))?;
    Ok(Exit::Ok)
}
