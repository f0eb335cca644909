//! `caxton enroll-token …`.

use caxton_api::{
    paths,
    types::{EnrollmentToken, NewEnrollmentToken, counted},
};
use reqwest::Method;

use super::{App, address, agent::outcome, ids};
use crate::{
    args::{CreateEnrollToken, EnrollTokenCommand},
    client::Request,
    error::CliError,
    exit::Exit,
    render::shapes,
    values::sanitize,
};

pub(super) async fn run(app: &App, command: EnrollTokenCommand) -> Result<Exit, CliError> {
    match command {
        EnrollTokenCommand::Create(args) => create(app, args).await,
        EnrollTokenCommand::Revoke { id } => revoke(app, &id).await,
    }
}

/// Prints only the token; in formats for programs, all fields.
async fn create(app: &App, args: CreateEnrollToken) -> Result<Exit, CliError> {
    let client = app.client()?;
    let home = &client.target().tenant;
    let agent = args.agent.map(|name| address(home, &name)).transpose()?;
    let tenant = agent
        .as_ref()
        .map_or(home.as_str(), |at| at.tenant.as_str());
    let expanded = |right: &String| {
        let tenant = tenant.parse();
        tenant.map_or_else(
            |_| right.clone(),
            |tenant| caxton_capabilities::expand_right(right, &tenant),
        )
    };
    let rights: Vec<_> = args.rights.iter().map(expanded).collect();
    let new = NewEnrollmentToken {
        name: args.name.to_string(),
        tenant: Some(tenant.to_owned()),
        agent: agent.as_ref().map(|at| at.agent.to_string()),
        groups: args.groups.iter().map(ToString::to_string).collect(),
        rights: Some(rights).filter(|rights| !rights.is_empty()),
        services: args.services.iter().map(ToString::to_string).collect(),
        topics: args.topics.iter().map(ToString::to_string).collect(),
        protocols: args.protocols,
        entities: args.entities,
        max_uses: Some(args.max_uses.into()),
        expires_in_s: args.expires_in.map(|ttl| ttl.as_secs()),
        lasting: args.lasting,
    };
    let request = Request::new(Method::POST, paths::ENROLLMENT_TOKENS).json(&new)?;
    let created: EnrollmentToken = client.call(request).await?;
    if app.terminal.format.is_human() {
        app.terminal
            .line(created.token.as_deref().unwrap_or_default())?;
        app.terminal.hint(&sanitize(&next_step(&created), true));
    } else {
        app.terminal.item(&shapes::ENROLLMENT_TOKEN, &created)?;
    }
    Ok(Exit::Ok)
}

/// The terms of a new token, and the command for the device.
fn next_step(token: &EnrollmentToken) -> String {
    let (devices, until) = (counted(token.max_uses, "device"), &token.expires_at);
    let until = until.split_once('.').map_or_else(
        || until.clone(),
        |(seconds, _fraction)| format!("{seconds}Z"),
    );
    let mut text = format!("  valid for {devices}, until {until}; secret, and shown only once\n");
    let groups = Some(token.groups.join(", ")).filter(|groups| !groups.is_empty());
    text += &format!(
        "  id {}; rights: {}; groups: {}\n",
        token.id,
        token.rights.join(", "),
        groups.as_deref().unwrap_or("none")
    );
    let gateway = token.gateway.as_ref().or(token.gateways.first());
    if gateway.is_none() {
        text += "  no node is known to have a gateway: set `remote.listen` on one\n";
    }
    let gateway = gateway.map_or("HOST:PORT", String::as_str);
    let name = token.agent.as_deref().unwrap_or("NAME");
    text + &format!(
        "  next  caxton agent enroll --gateway {gateway} --token-file FILE --name {name}    on the device"
    )
}

async fn revoke(app: &App, typed: &str) -> Result<Exit, CliError> {
    let client = app.client()?;
    let request =
        |id: &str| Request::new(Method::DELETE, paths::fill(paths::ENROLLMENT_TOKEN, &[id]));
    let (id, answer) = match client.call_or_empty(request(typed)).await {
        Err(error) if error.exit == Exit::NotFound => {
            let (noun, list) = ("enrolment token", paths::ENROLLMENT_TOKENS);
            let found = ids::in_list(&client, noun, typed, list, ["id", "name"]).await?;
            let answer = client.call_or_empty(request(&found.id)).await?;
            (found.id, answer)
        }
        answer => (typed.to_owned(), answer?),
    };
    outcome(app, &answer, &format!("enrolment token {id} revoked"))?;
    Ok(Exit::Ok)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn next_step_names_a_gateway_and_the_permitted_agent() {
        let token = json!({
            "id": "1", "name": "laptops", "state": "active", "tenant": "acme", "groups": [], "rights": [],
            "services": [], "topics": [], "uses": 0, "max_uses": 2, "created_at": "", "created_by": "",
            "expires_at": "2027-01-02T03:04:05.678000Z", "token": "cxe1.secret",
        });
        let mut token: EnrollmentToken = serde_json::from_value(token).unwrap();
        let text = next_step(&token);
        assert!(text.contains("2 devices, until 2027-01-02T03:04:05Z;"));
        assert!(text.contains("remote.listen") && !text.contains("cxe1"));

        token.gateways = vec!["node-2:4600".to_owned()];
        token.agent = Some("laptop".to_owned());
        let text = next_step(&token);
        assert!(text.contains("--gateway node-2:4600 --token-file FILE --name laptop"));
        assert!(!text.contains("remote.listen"));
    }
}
