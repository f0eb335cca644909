//! Real programs that call HTTP servers, models and tools with secrets, and webhooks. All servers run in the test, on loopback.

mod approvals;
mod aws_secrets;
mod canaries;
mod cancellation;
mod classes;
mod commands;
mod databases;
mod erasure;
mod hooks;
mod http;
mod keys;
mod libraries;
mod models;
mod names;
mod order;
mod permits;
mod receipts;
mod retries;
mod rights;
mod run_budgets;
mod runs;
mod secrets;
pub(super) mod server;
mod streams;
mod tasks;
mod tenant_keys;
mod tools;
mod workers;

use anyhow::{Context as _, Result, ensure};
use caxton_cluster_tests::{
    Home, NodeProcess,
    operator::{Operator, message},
};

use self::server::Server;
use crate::node::{
    binary,
    shell::{run, succeed},
};

/// A node, and a server that its setting allows.
struct Site {
    home: Home,
    node: NodeProcess,
    operator: Operator,
    server: Server,
}

impl Site {
    async fn start() -> Result<Self> {
        Self::with("").await
    }

    /// With more settings, in which `HOME` stands for the home's path.
    async fn with(settings: &str) -> Result<Self> {
        Self::in_home(Home::new(binary())?, settings).await
    }

    async fn in_home(mut home: Home, settings: &str) -> Result<Self> {
        let server = Server::start().await?;
        configure(&mut home, &server, settings)?;
        let node = home.start_node(&[])?;
        let operator = Operator {
            client: home.client()?,
        };
        Ok(Self {
            home,
            node,
            operator,
            server,
        })
    }

    /// Stops the node, and starts it with these settings.
    fn restart(self, settings: &str) -> Result<Self> {
        let Self {
            mut home,
            node,
            server,
            ..
        } = self;
        node.stop()?;
        configure(&mut home, &server, settings)?;
        let node = home.start_node(&[])?;
        let operator = Operator {
            client: home.client()?,
        };
        Ok(Self {
            home,
            node,
            operator,
            server,
        })
    }

    /// `URL` stands for the server, in this and the following functions.
    fn filled(&self, text: &str) -> String {
        text.replace("URL", &self.server.url())
    }

    /// Runs shell commands that must succeed.
    fn sh(&self, line: &str) -> Result<String> {
        succeed(&self.home, &format!("set -e; {}", self.filled(line)))
    }

    /// Runs a command that must fail with this text.
    fn refuses(&self, line: &str, text: &str) -> Result<()> {
        let ran = run(&self.home, &self.filled(line))?;
        ensure!(ran.code != 0, "`{line}` succeeded");
        contains(&ran.stderr, &self.filled(text))
    }

    /// Deploys `demo:script` with the right to call the server.
    fn deploy(&self, name: &str, flags: &str) -> Result<()> {
        self.sh(&format!(
            "caxton agent deploy demo:script --name {name} --right 'http URL/*' {flags}"
        ))
        .map(drop)
    }

    /// The output of a script.
    async fn ask(&self, agent: &str, script: &str) -> Result<String> {
        self.operator
            .ask(message(agent, "request", &self.filled(script)))
            .await
    }

    /// Runs a script whose output must contain this text.
    async fn expect(&self, agent: &str, script: &str, text: &str) -> Result<()> {
        contains(&self.ask(agent, script).await?, &self.filled(text))
            .with_context(|| script.to_owned())
    }
}

fn configure(home: &mut Home, server: &Server, settings: &str) -> Result<()> {
    let (file, path) = (
        home.path().join("node.yaml"),
        home.path().display().to_string(),
    );
    std::fs::write(&file, settings.replace("HOME", &path))?;
    home.set("CAXTON_CONFIG", file.display().to_string());
    home.set("CAXTON_EGRESS_ALLOW_PRIVATE", server.address.to_string());
    Ok(())
}

fn contains(whole: &str, part: &str) -> Result<()> {
    let words = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
    ensure!(
        words(whole).contains(&words(part)),
        "`{part}` is missing in: {whole}"
    );
    Ok(())
}
