//! What the tests of databases share. `demo:script` calls them as tools.

mod postgres;
mod redis;
mod servers;
mod values;

use anyhow::{Context as _, Result, ensure};
use caxton_cluster_tests::{Home, operator::durable};
use serde_json::{Value, json};

use super::{Site, configure, runs::result};
use crate::{
    database_servers::{DatabaseServer, PASSWORD},
    node::binary,
};

/// A node that may reach the server, and trusts its CA if `is_trusted`.
pub(super) async fn site_for(server: &DatabaseServer, is_trusted: bool) -> Result<Site> {
    let (mut home, other) = (Home::new(binary())?, super::Server::start().await?);
    configure(&mut home, &other, "")?;
    home.set(
        "CAXTON_EGRESS_ALLOW_PRIVATE",
        format!("{},{}", server.address.ip(), other.address),
    );
    if is_trusted {
        home.set("CAXTON_EGRESS_CA_FILE", server.ca().display().to_string());
    }
    let node = home.start_node(&[])?;
    let operator = super::Operator {
        client: home.client()?,
    };
    Ok(Site {
        home,
        node,
        operator,
        server: other,
    })
}

/// With the database `shop`, and the agents `one` and `two`, which may use it.
async fn with_shop(server: &DatabaseServer, flags: &str) -> Result<Site> {
    let site = site_for(server, true).await?;
    site.add_database("shop", &server.url(), flags)?;
    for name in ["one", "two"] {
        site.deploy(name, "--right 'database *' --limit external_bytes=4MiB")?;
    }
    Ok(site)
}

impl Site {
    pub(super) fn add_database(&self, name: &str, url: &str, flags: &str) -> Result<String> {
        self.sh(&format!(
            "echo '{PASSWORD}' | caxton secret set {name} --stdin --database '{url}'
             caxton database add {name} --url '{url}' --secret {name} {flags} 2>&1"
        ))
    }

    /// The results of a call; or the code of its refusal, or its error, as a text.
    async fn results(&self, agent: &str, line: &str) -> Result<Value> {
        let output = self.ask(agent, line).await?;
        let Ok(result) = serde_json::from_str::<Value>(&output) else {
            return Ok(output.into());
        };
        let content = &result["structuredContent"];
        Ok(content
            .get("code")
            .or(content.get("results"))
            .unwrap_or(content)
            .clone())
    }

    /// The output of a durable message for `one`, whose first attempts fail after the script.
    async fn repeated(&self, script: &str) -> Result<String> {
        let request = durable("one", "request", &format!("{script}\ntrap-unless go"));
        assert_eq!(self.fault_of(&request, "once").await?, "trap");
        self.ask("one", "set go 1").await?;
        self.replay()?;
        result(&self.operator, &request, "once").await
    }

    async fn fails(&self, line: &str, text: &str) -> Result<()> {
        let outcome = self.results("one", line).await?;
        let reason = outcome
            .as_str()
            .with_context(|| format!("{line}: {outcome}"))?;
        ensure!(reason.contains(text), "{line}: {reason}");
        Ok(())
    }
}

/// The line of a script with a transaction.
fn transaction(statements: &Value) -> String {
    // The script would take `$1` for one of its keys.
    format!("tool shop/sql {}", json!({ "statements": statements })).replace('$', r"\u0024")
}

fn sql(sql: &str) -> String {
    transaction(&json!([{ "sql": sql }]))
}

fn commands(commands: &Value) -> String {
    format!("tool shop/redis {}", json!({ "commands": commands }))
}

/// Text that must stay text.
const HOSTILE: &str = "'); DROP TABLE notes; --\r\n*1\r\n$8\r\nFLUSHALL\r\n\"\\ ($1) é😀";
