//! The commands, one file for each noun.

mod agent;
mod api;
mod apikey;
mod approval;
mod audit;
mod authority;
mod backup;
mod bench;
mod bundle;
mod certificate;
mod child;
mod cluster;
mod config;
mod confirm;
mod console;
mod context;
mod deadletter;
mod demo;
pub(crate) mod deploy;
mod dev;
mod develop;
mod device;
pub mod doctor;
mod enroll_token;
mod entity;
mod external;
pub(crate) mod files;
mod freeze;
mod group;
mod help;
mod ids;
mod kv;
mod letter_batch;
mod limits;
mod logs;
mod mcp;
mod message;
mod node;
mod operator;
mod password;
mod plain;
mod policy;
mod project;
mod proxy;
mod receipt;
mod revoke;
mod run;
mod security;
mod send;
mod session;
mod store;
mod subscriptions;
mod templates;
mod tenant;
mod timers;
mod token;
mod top;
mod topics;
mod trace;
mod waiting;

pub(crate) use bench::{BARE_SERVER, bare_server};

use std::time::Duration;

use caxton_api::{
    paths,
    types::{Agent, Whoami},
};
use caxton_capabilities::{
    ParseNameError,
    id::{Address, TenantId},
};
use futures_util::future::LocalBoxFuture;
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Value, json};

use crate::{
    args::{Command, ConsoleCommand, DebugCommand, Global, McpCommand, Paging, Watching},
    client::{Client, Request},
    context::{Contexts, DEFAULT_TENANT, Environment, Target},
    error::CliError,
    exit::Exit,
    explain,
    fixes::Invocation,
    render::{Format, Shape, Terminal, shapes},
    suggest,
    values::{sanitize, shell_word},
};

/// Refresh interval of `--watch`.
const WATCH_EVERY: Duration = Duration::from_secs(1);
/// Maximum number of names searched for a suggestion.
const SUGGEST_MAX: usize = 1_000;

/// The context of every command.
#[derive(Clone, Debug)]
pub struct App {
    /// Output and prompts.
    pub terminal: Terminal,
    /// The global flags.
    pub global: Global,
    /// The environment variables.
    pub environment: Environment,
    /// The command line, for the commands that errors and checks suggest.
    pub invocation: Invocation,
}

impl App {
    /// The context files.
    ///
    /// # Errors
    /// There is no home folder.
    pub fn contexts(&self) -> Result<Contexts, CliError> {
        Contexts::of(&self.environment)
    }

    /// The address and credentials of the node.
    ///
    /// # Errors
    /// No node is selected, or a file cannot be read.
    pub fn target(&self) -> Result<Target, CliError> {
        Target::resolve(&self.global.wanted(), &self.environment, &self.contexts()?)
    }

    /// A client of the node.
    ///
    /// # Errors
    /// As [`Self::target`], or the address or a certificate is not valid.
    pub fn client(&self) -> Result<Client, CliError> {
        let client = if let Some(data) = &self.global.local {
            let tenant = self.global.tenant.as_deref();
            let tenant = tenant.or_else(|| self.environment.get("CAXTON_TENANT"));
            Client::local(data, tenant.unwrap_or(DEFAULT_TENANT))?
        } else {
            Client::new(self.target()?)?.with_contexts(self.contexts()?)
        };
        Ok(client
            .with_terminal(self.terminal.clone())
            .with_dry_run(self.global.is_dry_run))
    }
}

/// Runs one command.
///
/// # Errors
/// The command failed.
pub fn run(app: &App, command: Option<Command>) -> LocalBoxFuture<'_, Result<Exit, CliError>> {
    // Boxed, or all commands are compiled again for each place that polls the future.
    Box::pin(dispatch(app, command))
}

async fn dispatch(app: &App, command: Option<Command>) -> Result<Exit, CliError> {
    let Some(mut command) = command else {
        return help::welcome(app);
    };
    ids::name_agents(app, &mut command).await?;
    match command {
        Command::Plain(command) => plain::run(app, command).await,
        Command::Node(command) => node::run(app, command).await,
        Command::Cluster(command) => cluster::run(app, command).await,
        Command::Dev(command) => dev::run(app, command).await,
        Command::Token(command) => token::run(app, *command).await,
        Command::Security(command) => security::run(app, *command).await,
        Command::Agent(command) => agent::run(app, *command).await,
        Command::Entity(command) => entity::run(app, command).await,
        Command::EnrollToken(command) => enroll_token::run(app, command).await,
        Command::Session(command) => session::run(app, command).await,
        Command::Group(command) => group::run(app, command).await,
        Command::Message(command) => message::run(app, command).await,
        Command::Run(command) => run::run(app, command).await,
        Command::Approval(command) => approval::run(app, command).await,
        Command::Trace(command) => trace::run(app, command).await,
        Command::Operator(command) => operator::run(app, command).await,
        Command::Secret(command) => external::secret::run(app, command).await,
        Command::Model(command) => external::model::run(app, command).await,
        Command::Tool(command) => external::tool::run(app, command).await,
        Command::Database(command) => external::database::run(app, command).await,
        Command::Hook(command) => external::hook::run(app, command).await,
        Command::Apikey(command) => apikey::run(app, command).await,
        Command::Tenant(command) => tenant::run(app, command).await,
        Command::Revoke(command) => revoke::run(app, command).await,
        Command::Policy(command) => policy::run(app, command).await,
        Command::Audit(command) => audit::run(app, command).await,
        Command::Backup(args) => backup::backup(app, args).await,
        Command::Restore(args) => backup::restore(app, args).await,
        Command::Store(command) => store::run(app, &command),
        Command::Context(command) => context::run(app, command),
        Command::Config(command) => config::run(app, command).await,
        Command::Api(args) => api::run(app, args).await,
        Command::Demo(args) => demo::run(app, args).await,
        Command::Bench(args) => bench::run(app, args).await,
        Command::Doctor(args) => doctor::run(app, args).await,
        Command::Console(ConsoleCommand::Open(args)) => console::open(app, args).await,
        Command::Console(ConsoleCommand::Certificate) => console::certificate(app).await,
        Command::Top(args) => top::run(app, &args).await,
        Command::Debug(DebugCommand::Bundle(args)) => bundle::run(app, &args).await,
        Command::Mcp(McpCommand::Serve(args)) => mcp::serve(app, &args).await,
        Command::Whoami => whoami(app).await,
        Command::Explain { code } => help::explain(app, code.as_deref()),
        Command::Completion(args) => help::completion(app, args.shell),
        Command::Man { dir } => help::manual(app, dir.as_deref()),
        Command::Version => help::version(app),
        Command::Help { json, of } => help::help(app, json, &of),
    }
}

async fn whoami(app: &App) -> Result<Exit, CliError> {
    let who: Whoami = app.client()?.call(Request::get(paths::WHOAMI)).await?;
    app.terminal.item(&shapes::WHOAMI, &who)?;
    Ok(Exit::Ok)
}

/// Reads `agent` or `tenant/agent`.
fn address(tenant: &str, text: &str) -> Result<Address, CliError> {
    let address = agent_or_entity(tenant, text)?;
    // SECURITY: a command about one entity must not act on its whole agent.
    if address.entity.is_some() {
        let what = format!("`{text}` is an entity, but an agent is needed here");
        return Err(CliError::new(&explain::INPUT, Exit::Usage, what)
            .fix("use agent or tenant/agent")
            .command("caxton entity --help"));
    }
    Ok(address)
}

/// The same, or `tenant/agent/ID`.
fn agent_or_entity(tenant: &str, text: &str) -> Result<Address, CliError> {
    let wrong = |error: &dyn std::error::Error| {
        let what = format!("invalid agent name `{text}`");
        CliError::new(&explain::INPUT, Exit::Usage, what)
            .because(error)
            .fix(format!(
                "use agent or tenant/agent; {}",
                entity::address_hint(tenant, text)
            ))
            .command("caxton agent list")
    };
    let home: TenantId = tenant.parse().map_err(|error| wrong(&error))?;
    Address::parse_actor_in(&home, text).map_err(|error| match error {
        ParseNameError::EntityLength(_)
        | ParseNameError::EntityCharacter
        | ParseNameError::EntityWildcard => {
            CliError::new(&explain::INPUT, Exit::Usage, "invalid entity id")
                .because(&error)
                .fix("correct the ID in TENANT/AGENT/ID")
                .command("caxton entity --help")
        }
        _ => wrong(&error),
    })
}

/// Adds the most similar agent name to an error if the agent was not found.
async fn suggest_agent(client: &Client, name: &str, error: CliError) -> CliError {
    let home = &client.target().tenant;
    let entity = Address::parse_actor(name)
        .ok()
        .filter(|typed| typed.entity.is_some());
    let agent = entity.map(|entity| entity.without_entity().to_string());
    let name = agent.as_deref().unwrap_or(name);
    if error.exit == Exit::Conflict && !error.has_command() {
        return error.command(format!("caxton agent show {}", shell_word(name)));
    }
    if error.exit != Exit::NotFound {
        return error;
    }
    let agents: Vec<Agent> = client
        .list(Request::get(paths::AGENTS), SUGGEST_MAX)
        .await
        .unwrap_or_default();
    if let Ok(typed) = address(home, name)
        && agents.iter().any(|agent| {
            typed.tenant.as_str() == agent.tenant && typed.agent.as_str() == agent.name
        })
    {
        // The agent exists: a part of it was not found, such as an earlier version.
        return error.command(format!("caxton agent show {name}"));
    }
    if let Some((first, _id)) = name.split_once('/')
        && agents
            .iter()
            .any(|agent| agent.tenant == *home && agent.name == first)
    {
        return error
            .fix_first(format!(
                "`{first}` is read as a tenant; an entity of that agent is `{home}/{name}`"
            ))
            .command(format!("caxton entity list {first}"));
    }
    let names: Vec<String> = agents
        .iter()
        .map(|agent| {
            if agent.tenant == client.target().tenant {
                agent.name.clone()
            } else {
                format!("{}/{}", agent.tenant, agent.name)
            }
        })
        .collect();
    suggested(error, name, &names, "caxton agent list")
}

fn suggested(error: CliError, name: &str, names: &[String], list: &str) -> CliError {
    match suggest::nearest(name, names.iter().map(String::as_str)) {
        Some(near) => error.command(list).corrected(name, near),
        None => error.command(list),
    }
}

/// Draws once, or repeatedly with `--watch`.
async fn watched(
    app: &App,
    watching: Watching,
    draw: impl AsyncFn(&App) -> Result<(), CliError>,
) -> Result<Exit, CliError> {
    if !watching.watch {
        draw(app).await?;
        return Ok(Exit::Ok);
    }
    let mut app = app.clone();
    // An expression gets the same document as without `--watch`.
    if app.terminal.format == Format::Json && app.terminal.filter.is_none() {
        app.terminal.format = Format::Ndjson;
    }
    (app.terminal.pager, app.terminal.is_watching) = (None, true);
    let redraw = app.terminal.format.is_human() && app.terminal.out_is_terminal();
    loop {
        if redraw {
            // Moves the cursor home and clears the screen.
            app.terminal.write("\u{1b}[H\u{1b}[2J")?;
        }
        draw(&app).await?;
        tokio::time::sleep(WATCH_EVERY).await;
    }
}

/// Shows a list of the API once, or repeatedly with `--watch`.
async fn listed<T: DeserializeOwned + Serialize>(
    app: &App,
    path: &str,
    shape: &Shape,
    paging: Paging,
    watching: Watching,
) -> Result<Exit, CliError> {
    let client = app.client()?;
    watched(app, watching, async |app| {
        let items: Vec<T> = client
            .list_limited(Request::get(path), paging.limit)
            .await?;
        app.terminal.list(shape, &items)
    })
    .await
}

/// Adds the most similar name in a list of the API to an error if the name was not found.
async fn suggest_named(
    client: &Client,
    path: &str,
    name: &str,
    error: CliError,
    list: &str,
) -> CliError {
    if error.exit != Exit::NotFound {
        return error;
    }
    let all: Vec<Value> = client
        .list(Request::get(path), SUGGEST_MAX)
        .await
        .unwrap_or_default();
    suggested(error, name, &names(&all), list)
}

/// Explains an empty result whose filter names something that is not in a list of the API.
async fn hint_unknown(app: &App, client: &Client, request: Request, noun: &str, name: &str) {
    if app.terminal.quiet || app.terminal.format.is_json() {
        return;
    }
    let Ok((all, missing)) = client.list_with_missing(request, SUGGEST_MAX).await else {
        return;
    };
    let names = names(&all);
    if all.len() < SUGGEST_MAX && missing.is_empty() && !names.iter().any(|known| known == name) {
        let near = suggest::nearest(name, names.iter().map(String::as_str));
        let near = near
            .map(|near| format!("; did you mean `{near}`?"))
            .unwrap_or_default();
        app.terminal.hint(&sanitize(
            &format!("there is no {noun} `{name}`{near}"),
            false,
        ));
    }
}

fn names(all: &[Value]) -> Vec<String> {
    let name = |one: &Value| one.get("name").and_then(Value::as_str).map(str::to_owned);
    all.iter().filter_map(name).collect()
}

/// Reports success; in formats for programs, the response of the node if there is one.
fn report_done(app: &App, shape: &Shape, answer: &Value, done: &str) -> Result<(), CliError> {
    let (shape, answer) = match answer {
        Value::Object(_) => (shape, answer.clone()),
        _ => (&shapes::OUTCOME, json!({ "outcome": done })),
    };
    app.terminal
        .item_as(shape, &answer, |_| format!("✓ {done}\n"))
}

/// The named node, or else the one that answers the client.
async fn node_or_answering(client: &Client, node: Option<String>) -> Result<String, CliError> {
    match node {
        Some(node) => Ok(node),
        None => Ok(client
            .call::<Whoami>(Request::get(paths::WHOAMI))
            .await?
            .node),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_collected_from_a_list() {
        let all = [json!({ "name": "ada" }), json!({ "id": 1 }), json!(null)];
        assert_eq!(names(&all), ["ada"]);
    }

    #[test]
    fn agent_names_may_include_the_tenant() {
        let show = |text| address("default", text).map(|address| address.to_string());
        assert_eq!(show("billing").unwrap(), "default/billing");
        assert_eq!(show("acme/billing").unwrap(), "acme/billing");
        assert_eq!(show("Acme").unwrap_err().exit, Exit::Usage);
        assert_eq!(show("a/b/c").unwrap_err().exit, Exit::Usage);
        assert_eq!(show("acme/chat/alice").unwrap_err().exit, Exit::Usage);
    }

    #[test]
    fn unknown_agent_gets_a_suggestion() {
        let missing = || CliError::new(&caxton_api::codes::NOT_FOUND, Exit::NotFound, "not found");
        let names = ["billing".to_owned(), "ping".to_owned()];
        let near = suggested(missing(), "biling", &names, "caxton agent list");
        assert_eq!(near.fix[0].to_string(), "did you mean `billing`?");
        let far = suggested(missing(), "zebra", &names, "caxton agent list");
        assert_eq!(far.fix, ["caxton agent list"]);
    }
}
