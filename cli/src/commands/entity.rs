//! `caxton entity …`, and the requests of other commands that take an entity.

use caxton_api::{
    paths,
    types::{Agent, DeletedEntities, Entity, counted},
};
use caxton_capabilities::{Address, EntityId};
use reqwest::Method;
use serde_json::{Value, json};

use super::{
    App, agent::path_of, agent_or_entity, confirm::Question, report_done, suggest_agent, watched,
};
use crate::{
    args::{AgentRef, DeleteEntities, EntityCommand},
    client::{Client, Request},
    deployer::DEPLOY_TIMEOUT,
    error::CliError,
    exit::Exit,
    explain,
    render::shapes,
};

pub(super) async fn run(app: &App, command: EntityCommand) -> Result<Exit, CliError> {
    let client = app.client()?;
    let (result, name) = match command {
        EntityCommand::List {
            agent,
            prefix,
            paging,
            watching,
        } => {
            let request = Request::get(path_of(&client, &agent, paths::AGENT_ENTITIES)?)
                .query_if("prefix", prefix);
            let draw = async |app: &App| {
                let entities: Vec<Entity> =
                    client.list_limited(request.clone(), paging.limit).await?;
                app.terminal.list(&shapes::ENTITY, &entities)?;
                if entities.is_empty() {
                    let agent = Request::get(path_of(&client, &agent, paths::AGENT)?);
                    if let Ok(agent) = client.call(agent).await {
                        hint_without_entities(app, &agent);
                    }
                }
                Ok(())
            };
            (watched(app, watching, draw).await, agent.name)
        }
        EntityCommand::Show { entity, watching } => {
            id_in(&client, &entity)?;
            let request = request(&client, Method::GET, &entity, paths::AGENT_ENTITY)?;
            let draw = async |app: &App| {
                let entity: Entity = client.call(request.clone()).await?;
                app.terminal.item(&shapes::ENTITY, &entity)
            };
            (watched(app, watching, draw).await, entity)
        }
        EntityCommand::Delete(args) if args.all || args.prefix.is_some() => {
            (delete_many(app, &client, &args).await, args.target)
        }
        EntityCommand::Delete(args) => (delete_one(app, &client, &args).await, args.target),
    };
    match result {
        Err(error) => Err(suggest_agent(&client, &name, error).await),
        done => done,
    }
}

/// Prints a hint if the agent refuses messages to entities.
pub(super) fn hint_without_entities(app: &App, agent: &Agent) {
    if (agent.settings.as_ref()).is_some_and(|settings| settings.entities.is_none()) {
        app.terminal
            .hint("  this agent refuses messages to entities until it is deployed with --entities");
    }
}

/// The request for a path of an agent, about the agent or the entity that `name` addresses.
pub(super) fn request(
    client: &Client,
    method: Method,
    name: &str,
    path: &str,
) -> Result<Request, CliError> {
    let Address {
        tenant,
        agent,
        entity,
        ..
    } = agent_or_entity(&client.target().tenant, name)?;
    let path = paths::fill(path, &[tenant.as_str(), agent.as_str()]);
    Ok(Request::new(method, path).query_if("entity", entity))
}

/// Several agents, or one agent and the id of its entity, as filters of the API take them.
pub(super) fn filter(
    tenant: &str,
    names: &[String],
) -> Result<(Vec<String>, Option<EntityId>), CliError> {
    let (mut agents, mut entity) = (Vec::new(), None);
    for name in names {
        let address = agent_or_entity(tenant, name)?;
        agents.push(address.without_entity().to_string());
        entity = entity.or(address.entity);
    }
    if entity.is_some() && agents.len() > 1 {
        let what = "an entity cannot be combined with other agents or entities";
        return Err(CliError::new(&explain::USAGE, Exit::Usage, what)
            .fix("name only the entity, or its agent"));
    }
    Ok((agents, entity))
}

/// The form of an entity's address, with the one that `text` may mean.
pub(super) fn address_hint(tenant: &str, text: &str) -> String {
    let form = "an entity is TENANT/AGENT/ID";
    match Address::parse_actor(&format!("{tenant}/{text}")) {
        Ok(meant) if meant.entity.is_some() && meant.agent.as_str() != tenant => {
            format!("{form}, such as `{meant}`")
        }
        _ => form.to_owned(),
    }
}

/// The id in an address that must be that of an entity.
fn id_in(client: &Client, name: &str) -> Result<EntityId, CliError> {
    agent_or_entity(&client.target().tenant, name)?
        .entity
        .ok_or_else(|| {
            let what = format!("`{name}` is not the address of an entity");
            CliError::new(&explain::INPUT, Exit::Usage, what)
                .fix(address_hint(&client.target().tenant, name))
        })
}

async fn delete_one(app: &App, client: &Client, args: &DeleteEntities) -> Result<Exit, CliError> {
    let name = &args.target;
    let id = id_in(client, name)
        .map_err(|error| error.fix("select several entities of an agent with --prefix or --all"))?;
    let question = Question {
        effect: &format!("deletes entity {name} with its keys and timers"),
        answer: id.as_str(),
        yes: args.yes,
    };
    let request = request(client, Method::DELETE, name, paths::AGENT_ENTITY)?;
    question
        .send(app, client, request.timeout(DEPLOY_TIMEOUT))
        .await?;
    report_done(
        app,
        &shapes::OUTCOME,
        &Value::Null,
        &format!("{name} deleted"),
    )?;
    Ok(Exit::Ok)
}

async fn delete_many(app: &App, client: &Client, args: &DeleteEntities) -> Result<Exit, CliError> {
    let name = &args.target;
    let path = path_of(
        client,
        &AgentRef { name: name.clone() },
        paths::AGENT_ENTITIES,
    )?;
    let request = Request::delete(path)
        .query_if("prefix", args.prefix.as_deref())
        .query_if("all", args.all.then_some(true))
        .timeout(DEPLOY_TIMEOUT);
    let effect = match &args.prefix {
        Some(prefix) => format!("deletes the entities of {name} with the prefix `{prefix}`"),
        None => format!("deletes all entities of {name}"),
    };
    let question = Question {
        effect: &effect,
        answer: name,
        yes: args.yes,
    };
    question.about(app, client, &request).await?;
    let mut total: DeletedEntities = client.call(request.clone()).await?;
    let done = |total: &DeletedEntities| format!("{} deleted", counted(total.deleted, "entity"));
    let progress = app.terminal.progress();
    while let Some(cursor) = total.next.take() {
        progress.step(&done(&total));
        let part = client.call(request.clone().query("cursor", cursor)).await;
        let part: DeletedEntities = part.map_err(|error| error.why(done(&total) + " before"))?;
        total.deleted += part.deleted;
        total.denied += part.denied;
        total.next = part.next;
    }
    drop(progress);
    let text = done(&total);
    let outcome = json!({ "outcome": text, "deleted": total.deleted, "denied": total.denied });
    report_done(app, &shapes::OUTCOME, &outcome, &text)?;
    if total.denied > 0 {
        let what = format!(
            "policies deny the deletion of {}",
            counted(total.denied, "entity")
        );
        return Err(CliError::new(
            &caxton_api::codes::FORBIDDEN,
            Exit::Denied,
            what,
        ));
    }
    Ok(Exit::Ok)
}
