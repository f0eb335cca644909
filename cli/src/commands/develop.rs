//! `caxton agent dev`: builds and deploys a project after each change of its source, and follows the agent's log.
//!
//! A build or deployment that fails leaves the last good version running. The command ends with Ctrl-C.

mod sources;

use std::time::Duration;

use caxton_api::{paths, types::Whoami};
use clap::Args;
use tokio::{sync::Notify, time::sleep};

use self::sources::Sources;
use super::{
    App,
    deploy::{self, project::Project},
    logs, send,
};
use crate::{
    args::{Deploy, Develop, Logs, SendArgs},
    client::Request,
    error::CliError,
    exit::Exit,
    explain,
};

/// Time between attempts to follow the log of a node that does not answer.
const RECONNECT_EVERY: Duration = Duration::from_secs(1);

pub(super) async fn run(app: &App, args: Develop) -> Result<Exit, CliError> {
    let project = Project::open(args.folder.as_deref())?;
    let client = app.client()?;
    let deployment = Deploy {
        targets: vec![project.folder().to_string_lossy().into_owned()],
        name: args.name,
        settings: args.settings,
        grant: args.grant,
        is_development: true,
        ..Deploy::default()
    };
    let tenant = &client.target().tenant;
    let mut agent = agent_of(&deployment, tenant)?;
    // Without a node the error names the command that starts one, before a long build.
    let _caller: Whoami = client.call(Request::get(paths::WHOAMI)).await?;
    let mut sources = Sources::open(project.folder(), &deployment.settings.variable_files)?;
    loop {
        let deployed = Notify::new();
        let work = Work {
            app,
            agent: &agent,
            tenant,
            deployment: &deployment,
            send: args.send.as_deref(),
            deployed: &deployed,
        };
        agent = tokio::select! {
            renamed = work.repeat(&mut sources) => renamed?,
            ended = follow_log(app, &agent, &deployed) => return ended,
        };
    }
}

/// The agent that the project has now.
fn agent_of(deployment: &Deploy, tenant: &str) -> Result<String, CliError> {
    let planned = deploy::plan(deployment, tenant)?;
    let agent = planned.first().map(|one| one.agent.to_string());
    Ok(agent.unwrap_or_default())
}

/// What happens after each change.
struct Work<'a> {
    app: &'a App,
    agent: &'a str,
    tenant: &'a str,
    deployment: &'a Deploy,
    /// The text to send after each deployment.
    send: Option<&'a str>,
    /// Notified after each deployment.
    deployed: &'a Notify,
}

impl Work<'_> {
    /// Deploys after each change, until the project names another agent. Returns that agent.
    async fn repeat(&self, sources: &mut Sources) -> Result<String, CliError> {
        loop {
            self.app.terminal.hint("  building and deploying …");
            if let Err(error) = self.once().await {
                if error.quiet {
                    return Err(error);
                }
                crate::show(&self.app.terminal, &error, &self.app.invocation);
            }
            self.app
                .terminal
                .hint("  waiting for changes; Ctrl-C ends, the agent remains deployed");
            let changed = sources.changed().await?;
            let names = changed.iter().take(3).map(|path| path.to_string_lossy());
            let names: Vec<_> = names.collect();
            let more = match changed.len().saturating_sub(names.len()) {
                0 => String::new(),
                more => format!(" and {more} more"),
            };
            let hint = format!("  changed: {}{more}", names.join(", "));
            self.app.terminal.hint(&hint);
            // An invalid project file is reported by the deployment.
            if let Ok(agent) = agent_of(self.deployment, self.tenant)
                && agent != self.agent
            {
                let hint = format!(
                    "  the agent is now {agent}; {} remains deployed",
                    self.agent
                );
                self.app.terminal.hint(&hint);
                return Ok(agent);
            }
        }
    }

    async fn once(&self) -> Result<(), CliError> {
        // A progress display would mix with the log.
        let mut quiet = self.app.clone();
        quiet.terminal.quiet = true;
        deploy::run(&quiet, self.deployment.clone()).await?;
        self.deployed.notify_one();
        if let Some(text) = self.send {
            self.app.terminal.hint(&format!("  sending `{text}`"));
            let content = format!("--content={text}");
            let message: SendArgs = arguments(&["--to", self.agent, &content, "--wait"])?;
            send::run(&quiet, message).await?;
        }
        Ok(())
    }
}

/// Shows new lines of the agent's log, also after a restart of the node.
async fn follow_log(app: &App, agent: &str, deployed: &Notify) -> Result<Exit, CliError> {
    let mut flags = vec!["--watch", "--tail=0"];
    loop {
        let words = [flags.as_slice(), &[agent]].concat();
        let log: Logs = arguments(&words)?;
        let error = match logs::run(app, log).await {
            Ok(exit) => return Ok(exit),
            Err(error) => error,
        };
        let is_away = [explain::STREAM_ENDED, explain::NO_NODE, explain::NO_ANSWER]
            .iter()
            .any(|code| code.code == error.code);
        if error.exit == Exit::NotFound {
            // The log of a new agent is shown from its first line.
            deployed.notified().await;
            flags = vec!["--watch"];
        } else if is_away {
            sleep(RECONNECT_EVERY).await;
            flags = vec!["--watch", "--tail=0"];
        } else {
            return Err(error);
        }
    }
}

/// The arguments of another command; flags that are not given have their defaults.
fn arguments<T: Args>(words: &[&str]) -> Result<T, CliError> {
    let command = T::augment_args(clap::Command::new("caxton").no_binary_name(true));
    let parsed = command.try_get_matches_from(words);
    let parsed = parsed.and_then(|matches| T::from_arg_matches(&matches));
    parsed.map_err(|error| {
        let what = "a part of this command cannot be started";
        CliError::new(&explain::INTERNAL, Exit::Failed, what).because(&error)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_and_message_commands_accept_the_arguments() {
        let log: Logs = arguments(&["--watch", "--tail=0", "acme/billing"]).unwrap();
        assert!(log.follow && log.tail == Some(0));
        let words = ["--to", "acme/billing", "--content=--x", "--wait"];
        let message: SendArgs = arguments(&words).unwrap();
        assert_eq!(message.content.as_deref(), Some("--x"));
        assert!(message.wait);
    }
}
