//! `caxton hook …`.

use caxton_api::{
    paths,
    resources::HOOK,
    types::{Hook, NewHook},
};
use reqwest::Method;

use super::rows::{beside, request};
use crate::{
    args::HookCommand,
    client::Request,
    commands::{App, agent_or_entity, entity::hint_without_entities, plain},
    error::CliError,
    exit::Exit,
    render::shapes,
    values::{millis, sanitize},
};

pub(in crate::commands) async fn run(app: &App, command: HookCommand) -> Result<Exit, CliError> {
    match command {
        HookCommand::Add {
            name,
            to,
            secret,
            signature,
            wait,
        } => {
            let client = app.client()?;
            let name = plain::name_in_tenant(&client, &HOOK, &name)?;
            let to = agent_or_entity(name.tenant.as_str(), &to)?;
            let new = NewHook {
                to: beside(&name, "--to", &to.without_entity().to_string())?,
                entity: to.entity.map(|id| id.to_string()),
                secret: beside(&name, "--secret", &secret)?,
                signature: signature.map(|scheme| scheme.to_ascii_lowercase()),
                wait_ms: wait.map(millis),
            };
            let hook: Hook = client
                .call(request(Method::PUT, paths::HOOK, &name).json(&new)?)
                .await?;
            let url = format!("{}{}", client.server().trim_end_matches('/'), hook.path);
            let act = if hook.wait_ms.is_some() {
                "a request"
            } else {
                "an inform"
            };
            let done = sanitize(
                &format!(
                    "✓ webhook {name} set: POST {url} with a {} signature reaches {} as {act}",
                    hook.signature, hook.to
                ),
                false,
            );
            app.terminal
                .item_as(&shapes::HOOK, &hook, |_| format!("{done}\n"))?;
            let agent = paths::fill(paths::AGENT, &[name.tenant.as_str(), &new.to]);
            match client.call(Request::get(agent)).await {
                Ok(agent) if new.entity.is_some() => hint_without_entities(app, &agent),
                Err(error) if error.exit == Exit::NotFound => app
                    .terminal
                    .hint("  this agent does not exist: deliveries get 404 until it is deployed"),
                Ok(_) | Err(_) => {}
            }
            Ok(Exit::Ok)
        }
    }
}
