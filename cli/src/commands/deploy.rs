//! `caxton agent deploy`: builds projects, uploads programs, deploys them as agents, and shows the changes.

pub(crate) mod env_file;
pub(super) mod project;
pub(crate) mod project_file;
mod settings;
mod submission;

use std::{path::Path, time::Duration};

use caxton_api::{
    codes, paths,
    types::{CanaryShare, Deployed, Deployment, Program},
};
use caxton_capabilities::{
    Reason,
    id::{Address, Name},
};
use reqwest::Method;

use self::{project::Project, settings::Overrides, submission::Submission};
use super::{
    App, address,
    files::{self, BODY_BYTES_MAX},
    ids, suggest_named, suggested,
};
use crate::{
    args::Deploy,
    client::{Client, Request, WASM},
    context::agent_name,
    deployer,
    error::CliError,
    exit::Exit,
    explain,
    node::demo_names,
    render::{Format, Terminal, details, document, progress::Progress, shapes, table},
    values,
};

/// The length of `sha256:` with a whole digest.
const DIGEST_CHARS: usize = 71;

/// The duration of a canary without `--for`.
const CANARY_FOR: Duration = Duration::from_secs(600);

/// A program to deploy, and its agent.
#[derive(Clone, Debug)]
pub(super) struct Planned {
    /// The program: a file, `demo:NAME`, `sha256:DIGEST`, or `-` for standard input.
    target: String,
    pub(super) agent: Address,
    /// The project of the program, if it has one.
    project: Option<Project>,
}

pub(super) async fn run(app: &App, args: Deploy) -> Result<Exit, CliError> {
    let client = app.client()?;
    let planned = plan(&args, &client.target().tenant)?;
    let overrides = Overrides::read(&args.settings)?;
    let overrides = overrides.with_limits(app, &client).await?;
    let mut prepared = Vec::with_capacity(planned.len());
    for one in &planned {
        prepared.push(prepare(app, &client, one, &args).await?);
    }
    let mut done = Vec::with_capacity(planned.len());
    let progress = app.terminal.progress();
    let mut failure = None;
    let sender = Sender {
        app,
        client: &client,
        args: &args,
        progress: &progress,
    };
    for (one, settings) in planned.iter().zip(prepared) {
        match sender.deploy(one, settings, &overrides).await {
            Ok(deployed) => done.push(deployed),
            Err(error) => {
                failure = Some(error);
                break;
            }
        }
    }
    drop(progress);
    show(&app.terminal, &done)?;
    for deployed in &done {
        warn_about_entities(&app.terminal, deployed);
    }
    if let Some(error) = failure {
        return Err(error);
    }
    if args.plan {
        let changes = done.iter().any(|deployed| deployed.outcome != "unchanged");
        return Ok(if changes { Exit::Findings } else { Exit::Ok });
    }
    if let Some(one) = planned.first() {
        let to = shown(&one.agent);
        if done
            .first()
            .is_some_and(|first| first.agent.state == "stopped")
        {
            app.terminal
                .hint(&format!("  next  caxton agent start {to}"));
            return Ok(Exit::Ok);
        }
        if args.canary.is_some() {
            app.terminal
                .hint(&format!("  next  caxton agent show {to} --watch"));
            return Ok(Exit::Ok);
        }
        let entities = done
            .first()
            .and_then(|first| first.agent.settings.as_ref()?.entities);
        let to = entities.map_or(to, |_| format!("{}/alice", one.agent));
        app.terminal.hint(&format!(
            "  next  caxton message send --to {to} --content '{{\"say\":\"hello\"}}' --wait --trace"
        ));
    }
    Ok(Exit::Ok)
}

/// Warns of changes that delete existing entities, or refuse their messages.
fn warn_about_entities(terminal: &Terminal, deployed: &Deployed) {
    if deployed.outcome == "created" {
        return;
    }
    let name = values::sanitize(
        &agent_name(&deployed.agent.tenant, &deployed.agent.name),
        false,
    );
    for change in &deployed.changes {
        let [from, to] = [&change.from, &change.to].map(|side| side.as_ref()?.parse::<u64>().ok());
        match (change.field.as_str(), to) {
            ("entities.max", None) => terminal.hint(&format!(
                "warning: this version of {name} refuses messages to its entities; their data is kept"
            )),
            ("entities.expire_after_ms", Some(to)) if from.is_none_or(|from| to < from) => {
                let time = readable(&change.field, change.to.as_deref());
                terminal.hint(&format!(
                    "warning: this version of {name} also deletes existing entities that have been unused for {time}"
                ));
            }
            _ => {}
        }
    }
}

/// Builds a project and returns the settings of its file. A program without a project keeps its own settings.
async fn prepare(
    app: &App,
    client: &Client,
    one: &Planned,
    args: &Deploy,
) -> Result<Option<Deployment>, CliError> {
    let Some(project) = &one.project else {
        return Ok(None);
    };
    let settings = settings::of_project(app, client, &project.file).await?;
    if !args.no_build {
        project.build(app, &shown(&one.agent), args).await?;
    }
    Ok(Some(settings))
}

fn shown(agent: &Address) -> String {
    agent_name(agent.tenant.as_str(), agent.agent.as_str())
}

/// Determines the program and the agent of each target.
pub(super) fn plan(args: &Deploy, tenant: &str) -> Result<Vec<Planned>, CliError> {
    if args.name.is_some() && args.targets.len() > 1 {
        return Err(CliError::new(
            &explain::USAGE,
            Exit::Usage,
            "--name is given with several targets",
        )
        .fix("deploy the targets one by one, each with --name"));
    }
    let planned: Vec<Planned> = if args.targets.is_empty() {
        vec![plan_one(args, None, tenant)?]
    } else {
        let targets = args.targets.iter();
        let planned = targets.map(|target| plan_one(args, Some(target), tenant));
        planned.collect::<Result<_, CliError>>()?
    };
    for (at, one) in planned.iter().enumerate() {
        if planned
            .iter()
            .skip(at + 1)
            .any(|other| other.agent == one.agent)
        {
            let what = format!(
                "two targets have the same agent name `{}`",
                shown(&one.agent)
            );
            return Err(CliError::new(&explain::USAGE, Exit::Usage, what)
                .fix("deploy them one by one, each with --name"));
        }
    }
    Ok(planned)
}

/// A target; without one, the project around the current folder.
fn plan_one(args: &Deploy, target: Option<&String>, tenant: &str) -> Result<Planned, CliError> {
    let program = target.filter(|target| !Path::new(target).is_dir());
    let (target, project) = match program {
        Some(program) => (program.clone(), None),
        None => {
            let project = Project::open(target.map(Path::new))?;
            (project.program(), Some(project))
        }
    };
    let of_project = project
        .as_ref()
        .and_then(|project| project.file.name.clone());
    let name = match args.name.clone().or(of_project) {
        Some(name) => name,
        None => name_of(&target)?,
    };
    Ok(Planned {
        target,
        agent: address(tenant, &name)?,
        project,
    })
}

/// The default name of an agent: that of the demo or of the file, with hyphens, because compilers write `my_agent.wasm`
/// for a package `my-agent`.
fn name_of(target: &str) -> Result<String, CliError> {
    let name = match target.strip_prefix("demo:") {
        Some(demo) => demo.to_owned(),
        None => {
            let stem = Path::new(target)
                .file_stem()
                .unwrap_or_default()
                .to_string_lossy();
            stem.to_lowercase().replace(['_', '.', ' '], "-")
        }
    };
    match name.parse::<Name>() {
        Ok(name) if !target.starts_with("sha256:") && target != "-" => Ok(name.to_string()),
        _ => {
            let what = format!("no agent name can be derived from `{target}`");
            Err(CliError::new(&explain::INPUT, Exit::Usage, what).fix("add --name NAME"))
        }
    }
}

/// What deploying one program after the other has in common.
struct Sender<'a> {
    app: &'a App,
    client: &'a Client,
    args: &'a Deploy,
    progress: &'a Progress,
}

impl Sender<'_> {
    /// Deploys a program with these settings; without any, with those of the current version.
    async fn deploy(
        &self,
        one: &Planned,
        settings: Option<Deployment>,
        overrides: &Overrides,
    ) -> Result<Deployed, CliError> {
        let (program, imports) = self.program(one).await?;
        let name = shown(&one.agent);
        let doing = if self.args.plan {
            "comparing"
        } else {
            "deploying"
        };
        self.progress.step(&format!("  {name}  {doing} …"));
        let placement = &self.args.placement;
        let pinned_to = placement
            .nodes
            .first()
            .cloned()
            .filter(|_| placement.nodes.len() == 1);
        let request = Deployment {
            program,
            source: Some(source(&one.target)),
            grant: self.args.grant,
            force: self.args.force,
            canary: self.args.canary.map(|percent| CanaryShare {
                percent,
                duration_ms: values::millis(self.args.canary_for.unwrap_or(CANARY_FOR)),
            }),
            if_version: self.args.if_version,
            dry_run: self.args.plan,
            pinned: self.args.pinned,
            nodes: if pinned_to.is_some() {
                Vec::new()
            } else {
                placement.nodes.clone()
            },
            node: pinned_to,
            labels: placement.labels()?,
            spread: placement.spread,
            ..overrides.patch()?
        };
        let submission = Submission {
            client: self.client,
            agent: &one.agent,
            imports,
            overrides,
        };
        let sent = match settings.or_else(|| self.args.reset.then(Deployment::default)) {
            Some(base) => submission.replace(base, request).await,
            None => submission.update(request).await,
        };
        let deployed = match sent {
            Ok(deployed) => deployed,
            Err(error) => return Err(self.advised(one, about(error, &one.target)).await),
        };
        if !deployed.dry_run {
            self.progress.done(&format!(
                "  {name}  ✓ {} {}",
                deployed.outcome,
                values::micros(deployed.took_us)
            ));
        }
        Ok(deployed)
    }

    /// Adds the command that helps after a refused deployment.
    async fn advised(&self, one: &Planned, error: CliError) -> CliError {
        let demos: Vec<String> = demo_names().map(|name| format!("demo:{name}")).collect();
        if one.target.starts_with("demo:") && !demos.contains(&one.target) {
            return suggested(error, &one.target, &demos, "caxton agent deploy --help");
        }
        if let (Some(Reason::UnknownNode), [node]) = (error.reason, &*self.args.placement.nodes) {
            return suggest_named(self.client, paths::NODES, node, error, "caxton node list").await;
        }
        if error.code == codes::VERSION_MISMATCH.code {
            return error.command(format!("caxton agent show {}", shown(&one.agent)));
        }
        error
    }

    /// Uploads a program unless the node has it. Returns its digest or name, and its imports if they are known.
    async fn program(&self, one: &Planned) -> Result<(String, Option<Vec<String>>), CliError> {
        if one.target.starts_with("sha256:") && one.target.len() < DIGEST_CHARS {
            let typed = one.target.trim_end_matches('…');
            let found = ids::in_list(
                self.client,
                "program",
                typed,
                paths::PROGRAMS,
                ["digest", "demo"],
            );
            return Ok((found.await?.id, None));
        }
        if one.target.starts_with("demo:") || one.target.starts_with("sha256:") {
            return Ok((one.target.clone(), None));
        }
        let bytes = read(self.app, one)?;
        let name = shown(&one.agent);
        let size = u64::try_from(bytes.len()).unwrap_or(u64::MAX);
        let size = values::bytes(size);
        self.progress.step(&format!("  {name}  uploading {size} …"));
        let program = upload(self.client, one, bytes).await?;
        let how = if program.cached {
            "already uploaded"
        } else {
            "checked and compiled"
        };
        let took = values::micros(program.took_us);
        self.progress.done(&format!("  {name}  ✓ {how} {took}"));
        Ok((program.digest, Some(program.imports)))
    }
}

fn read(app: &App, one: &Planned) -> Result<Vec<u8>, CliError> {
    let target = &one.target;
    if target == "-" {
        return app.terminal.read_input(BODY_BYTES_MAX);
    }
    files::read(Path::new(target), BODY_BYTES_MAX).map_err(|cannot| {
        match Path::new(target).extension() {
            _ if one.project.is_some() => cannot
                .fix("correct `program` in caxton.toml: it is the file that the build creates"),
            None => cannot.fix("give a FILE.wasm, or demo:NAME for a built-in program"),
            Some(_) => cannot,
        }
    })
}

async fn upload(client: &Client, one: &Planned, bytes: Vec<u8>) -> Result<Program, CliError> {
    let uploaded = client.call(upload_request(one, bytes)).await;
    uploaded.map_err(|error| about(error, &one.target))
}

/// The node compiles the program before it responds.
fn upload_request(one: &Planned, bytes: Vec<u8>) -> Request {
    Request::new(Method::POST, paths::PROGRAMS)
        .body(WASM, bytes)
        .query("tenant", one.agent.tenant.as_str())
        .timeout(deployer::DEPLOY_TIMEOUT)
}

/// Adds the file name, which the node does not know, to the error.
fn about(error: CliError, target: &str) -> CliError {
    match error.code.as_str() {
        "CX0413" => error.about(format!("{target} cannot run here")),
        "CX0414" => error.about(format!("{target} failed its trial")),
        _ => error.with_needed_flag(),
    }
}

/// The source of the program: the file name without its folders, which are private.
fn source(target: &str) -> String {
    let name = match target {
        "-" => "standard input".to_owned(),
        other if other.contains(':') => other.to_owned(),
        file => Path::new(file)
            .file_name()
            .unwrap_or_default()
            .to_string_lossy()
            .into_owned(),
    };
    name.chars().take(200).collect()
}

fn show(terminal: &Terminal, done: &[Deployed]) -> Result<(), CliError> {
    for deployed in done.iter().filter(|deployed| deployed.created_tenant) {
        let tenant = values::sanitize(&deployed.agent.tenant, false);
        terminal.hint(&if deployed.dry_run {
            format!("! this would create the tenant {tenant}")
        } else {
            format!("! created the tenant {tenant}; if the name is mistyped: caxton tenant delete {tenant}")
        });
    }
    match (terminal.format, done) {
        (_, []) => Ok(()),
        (Format::Table | Format::Wide, done) => terminal.write(&human(done)),
        (_, [one]) => terminal.item(&shapes::DEPLOYED, one),
        (Format::Yaml, several) => {
            let items = several
                .iter()
                .map(document::value)
                .collect::<Result<Vec<_>, _>>()?;
            terminal.write(&document::yaml(&document::list(&shapes::DEPLOYED, items))?)
        }
        (_, several) => terminal.list(&shapes::DEPLOYED, several),
    }
}

fn human(done: &[Deployed]) -> String {
    let mut text = String::new();
    for deployed in done {
        let agent = &deployed.agent;
        let name = values::sanitize(&agent_name(&agent.tenant, &agent.name), false);
        let outcome = match (deployed.dry_run, deployed.outcome.as_str()) {
            (true, "created") => "would be created".to_owned(),
            (true, "updated") => "would be updated".to_owned(),
            (_, outcome) => table::state(outcome),
        };
        text.push_str(&format!("{name}  {outcome}  version {}", agent.version));
        // An agent that does not exist has neither state nor id.
        if !(deployed.dry_run && deployed.outcome == "created") {
            text.push_str(&format!("  {}  {}", table::state(&agent.state), agent.id));
        }
        text.push('\n');
        // A new agent has no earlier version, so every setting would be a change.
        let has_changes = deployed.dry_run || deployed.outcome != "created";
        for change in deployed.changes.iter().filter(|_| has_changes) {
            let side = |value: &Option<String>| readable(&change.field, value.as_deref());
            let line = format!(
                "{}: {} → {}",
                change.field,
                side(&change.from),
                side(&change.to)
            );
            text.push_str(&format!("  {}\n", values::sanitize(&line, false)));
        }
    }
    text
}

/// One side of a change, with the unit from the field name.
fn readable(field: &str, value: Option<&str>) -> String {
    let value = value.unwrap_or("-");
    match value.parse::<u64>() {
        Ok(count) if field.ends_with("_bytes") => values::bytes(count),
        Ok(amount) if details::is_unlimited(field.trim_start_matches("limits."), amount) => {
            details::NO_LIMIT.to_owned()
        }
        Ok(ms) if details::is_in_milliseconds(field.trim_start_matches("limits.")) => {
            values::micros(ms.saturating_mul(1_000))
        }
        _ => value.to_owned(),
    }
}

#[cfg(test)]
#[path = "deploy_tests.rs"]
mod tests;
