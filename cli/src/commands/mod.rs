//! The commands, one file for each noun.

mod agent;
mod api;
mod apikey;
mod audit;
mod authority;
mod bench;
mod certificate;
mod child;
mod cluster;
mod config;
mod context;
mod deadletter;
mod demo;
pub(crate) mod deploy;
mod dev;
mod develop;
pub mod doctor;
mod files;
mod freeze;
mod help;
mod kv;
mod letter_batch;
mod limits;
mod logs;
mod message;
mod node;
mod operator;
mod policy;
mod project;
mod revoke;
mod security;
mod send;
mod store;
mod templates;
mod tenant;
mod token;
mod trace;
mod waiting;

use std::time::Duration;

use caxton_api::{
    paths,
    types::{Agent, Whoami},
};
use caxton_capabilities::id::{Address, TenantId};
use serde_json::{Value, json};

use crate::{
    args::{Command, Global, Watching},
    client::{Client, Request},
    context::{Contexts, DEFAULT_TENANT, Environment, Target},
    error::CliError,
    exit::Exit,
    explain,
    node::secret_file,
    render::{Format, Shape, Terminal, shapes},
    suggest,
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
        if let Some(data) = &self.global.local {
            let tenant = self.global.tenant.as_deref();
            let tenant = tenant.or_else(|| self.environment.get("CAXTON_TENANT"));
            return Client::local(data, tenant.unwrap_or(DEFAULT_TENANT));
        }
        let client = Client::new(self.target()?)?.with_contexts(self.contexts()?);
        Ok(client.with_terminal(self.terminal.clone()))
    }

    /// Warns if other users can read the file of `--api-key-file`. Other secrets are refused then; this file was accepted
    /// before, and scripts create it with the usual permissions.
    fn warn_of_exposed_key(&self) {
        let file = self.global.api_key_file.as_deref();
        if let Some(Ok(Err(exposed))) = file.map(secret_file::check) {
            self.terminal.hint(&format!("warning: {exposed}"));
        }
    }
}

/// Runs one command.
///
/// # Errors
/// The command failed.
pub async fn run(app: &App, command: Option<Command>) -> Result<Exit, CliError> {
    let Some(command) = command else {
        return help::welcome(app);
    };
    app.warn_of_exposed_key();
    match command {
        Command::Node(command) => node::run(app, command).await,
        Command::Cluster(command) => cluster::run(app, command).await,
        Command::Dev(command) => dev::run(app, command).await,
        Command::Token(command) => token::run(app, *command).await,
        Command::Security(command) => security::run(app, *command).await,
        Command::Agent(command) => agent::run(app, *command).await,
        Command::Message(command) => message::run(app, command).await,
        Command::Trace(command) => trace::run(app, command).await,
        Command::Operator(command) => operator::run(app, command).await,
        Command::Apikey(command) => apikey::run(app, command).await,
        Command::Tenant(command) => tenant::run(app, command).await,
        Command::Revoke(command) => revoke::run(app, command).await,
        Command::Policy(command) => policy::run(app, command).await,
        Command::Audit(command) => audit::run(app, command).await,
        Command::Store(command) => store::run(app, &command),
        Command::Context(command) => context::run(app, command),
        Command::Config(command) => config::run(app, command),
        Command::Api(args) => api::run(app, args).await,
        Command::Demo(args) => demo::run(app, args).await,
        Command::Bench(args) => bench::run(app, args).await,
        Command::Doctor(args) => doctor::run(app, args).await,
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
    let wrong = |error: &dyn std::error::Error| {
        let what = format!("invalid agent name `{text}`");
        CliError::new(&explain::INPUT, Exit::Usage, what)
            .because(error)
            .fix("use agent or tenant/agent; caxton agent list shows the agents")
    };
    let home: TenantId = tenant.parse().map_err(|error| wrong(&error))?;
    Address::parse_in(&home, text).map_err(|error| wrong(&error))
}

/// Adds the most similar agent name to an error if the agent was not found.
async fn suggest_agent(client: &Client, name: &str, error: CliError) -> CliError {
    if error.exit != Exit::NotFound {
        return error;
    }
    let agents: Vec<Agent> = client
        .list(Request::get(paths::AGENTS), SUGGEST_MAX)
        .await
        .unwrap_or_default();
    if let Ok(typed) = address(&client.target().tenant, name)
        && agents.iter().any(|agent| {
            typed.tenant.as_str() == agent.tenant && typed.agent.as_str() == agent.name
        })
    {
        // The agent exists: a part of it was not found, such as an earlier version.
        return error.fix(format!("caxton agent show {name}"));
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
        Some(near) => error.fix(list).fix_first(format!("did you mean `{near}`?")),
        None => error.fix(list),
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
    if app.terminal.format == Format::Json {
        app.terminal.format = Format::Ndjson;
    }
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

/// Asks for confirmation of something that cannot be undone.
fn confirm(app: &App, what: &str, name: &str, yes: bool) -> Result<(), CliError> {
    confirm_effect(app, &format!("{what} `{name}` cannot be undone"), name, yes)
}

/// Shows the effect of a command and asks for the name of the affected thing.
fn confirm_effect(app: &App, effect: &str, name: &str, yes: bool) -> Result<(), CliError> {
    confirm_typed(app, effect, "its name", name, yes)
}

/// Shows the effect of a command and asks for a text, given with its description.
fn confirm_typed(
    app: &App,
    effect: &str,
    what: &str,
    expected: &str,
    yes: bool,
) -> Result<(), CliError> {
    if yes {
        return Ok(());
    }
    if !app.terminal.can_ask() {
        let what = "the command was not confirmed";
        return Err(CliError::new(&explain::CONFIRM, Exit::Usage, what)
            .why(effect)
            .why("there is no terminal to prompt on, or --no-input is set"));
    }
    let typed = app
        .terminal
        .ask(&format!("{effect}. Type {what} to continue:"))?;
    if typed == expected {
        return Ok(());
    }
    let what = format!("`{typed}` does not match `{expected}`; nothing was done");
    Err(CliError::new(&explain::CONFIRM, Exit::Usage, what))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::render::terminal::Color;

    #[test]
    fn irreversible_commands_need_yes_in_scripts() {
        let terminal = Terminal::new(Format::Table, Color::Never, true, true);
        let app = App {
            terminal,
            global: Global::default(),
            environment: Environment::default(),
        };
        let error = confirm(&app, "Removing agent", "billing", false).unwrap_err();
        assert_eq!((error.exit, error.code.as_str()), (Exit::Usage, "CX1003"));
        assert!(confirm(&app, "Removing agent", "billing", true).is_ok());
    }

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
    }

    #[test]
    fn unknown_agent_gets_a_suggestion() {
        let missing = || CliError::new(&caxton_api::codes::NOT_FOUND, Exit::NotFound, "not found");
        let names = ["billing".to_owned(), "ping".to_owned()];
        let near = suggested(missing(), "biling", &names, "caxton agent list");
        assert_eq!(
            near.fix.first().map(String::as_str),
            Some("did you mean `billing`?")
        );
        let far = suggested(missing(), "zebra", &names, "caxton agent list");
        assert_eq!(far.fix, ["caxton agent list"]);
    }
}
