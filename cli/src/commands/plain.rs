//! `list`, `show` and `delete` of any resource, and how other commands name one.

use caxton_api::{
    paths,
    resources::Resource,
    types::{Consequences, Member},
};
use caxton_capabilities::Address;
use reqwest::Method;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::{
    App, SUGGEST_MAX, address, confirm::Question, report_done, revoke::consequences, suggested,
    watched,
};
use crate::{
    args::Plain,
    client::{Client, Request},
    error::CliError,
    exit::Exit,
    explain,
    render::{Shape, shapes},
    values::sanitize,
};

pub(super) async fn run(app: &App, command: Plain) -> Result<Exit, CliError> {
    let client = app.client()?;
    match command {
        Plain::List(resource, paging, watching) => {
            let tenant = app.global.tenant.as_ref().filter(|_| resource.by_tenant);
            let request = Request::get(resource.list).query_if("tenant", tenant);
            watched(app, watching, async |app| {
                let items: Vec<Value> = client.list_limited(request.clone(), paging.limit).await?;
                app.terminal.list(&Shape::of(resource), &items)
            })
            .await
        }
        Plain::Show(resource, typed, watching) => {
            watched(app, watching, async |app| {
                let item: Value = get(&client, resource, &typed).await?;
                app.terminal.item(&Shape::of(resource), &item)
            })
            .await
        }
        Plain::Delete(resource, typed, yes) => delete(app, &client, resource, &typed, yes).await,
    }
}

/// Reads `name` or `tenant/name`.
pub(super) fn name_in_tenant(
    client: &Client,
    resource: &Resource,
    text: &str,
) -> Result<Address, CliError> {
    address(&client.target().tenant, text).map_err(|_invalid| {
        let (text, noun) = (sanitize(text, false), resource.noun);
        let what = format!("`{text}` is not the name of a {noun}");
        CliError::new(&explain::USAGE, Exit::Usage, what)
            .fix("use NAME or TENANT/NAME, each with 3 to 64 of a-z, 0-9 and -")
    })
}

/// The name as lists have it, and the path.
fn locate(client: &Client, resource: &Resource, typed: &str) -> Result<(String, String), CliError> {
    if !resource.is_in_tenant() {
        return Ok((typed.to_owned(), paths::fill(resource.item, &[typed])));
    }
    let name = name_in_tenant(client, resource, typed)?;
    let parts = [name.tenant.as_str(), name.agent.as_str()];
    Ok((name.to_string(), paths::fill(resource.item, &parts)))
}

/// Reads one item.
pub(super) async fn get<T: DeserializeOwned>(
    client: &Client,
    resource: &Resource,
    typed: &str,
) -> Result<T, CliError> {
    let (name, path) = locate(client, resource, typed)?;
    call(client, resource, &name, Request::get(path)).await
}

/// Sends a request about the item with this name.
pub(super) async fn call<T: DeserializeOwned>(
    client: &Client,
    resource: &Resource,
    name: &impl ToString,
    request: Request,
) -> Result<T, CliError> {
    match client.call(request).await {
        Ok(answer) => Ok(answer),
        Err(error) => Err(suggest(client, resource, &name.to_string(), error).await),
    }
}

/// Adds the nearest name to an error if the item does not exist.
pub(super) async fn suggest(
    client: &Client,
    resource: &Resource,
    name: &str,
    error: CliError,
) -> CliError {
    if error.exit != Exit::NotFound {
        return error;
    }
    let all = client.list::<Value>(Request::get(resource.list), SUGGEST_MAX);
    let all = all.await.unwrap_or_default();
    let names = Vec::from_iter(all.iter().map(resource.name));
    if names.iter().any(|known| known == name) {
        return error; // Something else is missing.
    }
    suggested(error, name, &names, &resource.list_command())
}

async fn delete(
    app: &App,
    client: &Client,
    resource: &Resource,
    typed: &str,
    yes: bool,
) -> Result<Exit, CliError> {
    let ((name, path), noun) = (locate(client, resource, typed)?, resource.noun);
    let question = Question {
        effect: &format!("deletes {noun} {name}"),
        answer: typed,
        yes,
    };
    let request = Request::new(Method::DELETE, path);
    let answer = match question.send(app, client, request).await {
        Ok(answer) => answer,
        Err(error) => return Err(suggest(client, resource, &name, error).await),
    };
    let done = format!("{noun} {name} deleted");
    // The deletion of an operator lists what they have created.
    match serde_json::from_value::<Consequences>(answer) {
        Ok(all) => {
            let document = json!({ "outcome": done, "consequences": all });
            app.terminal.item_as(&shapes::OUTCOME, &document, |_| {
                format!("✓ {done}\n{}", consequences(&all))
            })?;
        }
        Err(_empty) => report_done(app, &shapes::OUTCOME, &Value::Null, &done)?,
    }
    let members = client.list::<Member>(Request::get(paths::MEMBERS), usize::MAX);
    let mut absent = members.await.unwrap_or_default();
    absent.retain(|member| !member.is_own && !member.is_connected && member.state != "left");
    if !absent.is_empty() {
        let names = Vec::from_iter(absent.iter().map(|member| member.name.as_str())).join(", ");
        let text = format!("  pending on  {names}: they can use it until they are connected again");
        app.terminal.hint(&sanitize(&text, false));
    }
    Ok(Exit::Ok)
}
