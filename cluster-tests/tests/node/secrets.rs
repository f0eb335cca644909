//! Known secrets must not appear in anything that leaves the process or is on the disk: logs at level `trace`,
//! arguments and environment, every response of the API to a request without parameters, the output of commands, and
//! the audit log as it is listed, exported and forwarded.

use std::{
    fs,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, ensure};
use caxton_api::paths;
use caxton_cluster_tests::{Home, NodeProcess, operator::until};
use serde_json::{Value, json};

use crate::node::{
    access::operator_with,
    binary,
    permissions::callers::{call, text, with_key},
};

/// The content of a message, which only its sender and receiver may see.
const CONTENT: &str = "canary-content-6f1c9be0";
/// The name of an agent is not secret: its presence proves that the searched texts are not empty.
const AGENT: &str = "canary-echo";

/// The shortest part of a secret that is searched for.
const BARE_MIN: usize = 16;

/// The secrets with their names. None of them may appear.
struct Canaries(Vec<(String, String)>);

impl Canaries {
    fn add(&mut self, name: &str, secret: &str) {
        self.0.push((name.to_owned(), secret.trim().to_owned()));
    }

    /// The names of the secrets in `text`, with or without the prefix of their kind.
    fn found_in(&self, text: &str) -> Vec<&str> {
        let is_in = |secret: &str| text.contains(without_prefix(secret));
        let found = self.0.iter().filter(|(_, secret)| is_in(secret));
        found.map(|(name, _)| name.as_str()).collect()
    }

    fn ensure_absent(&self, place: &str, text: &str) -> Result<()> {
        let found = self.found_in(text);
        ensure!(found.is_empty(), "{place} shows {found:?}");
        Ok(())
    }
}

/// A secret without the prefix of its kind. If only a short piece follows the separator, the whole secret: the piece
/// could appear anywhere.
fn without_prefix(secret: &str) -> &str {
    let rest = secret.split_once(['_', '.']).map(|(_, rest)| rest);
    rest.filter(|rest| rest.len() >= BARE_MIN).unwrap_or(secret)
}

/// The arguments and environment of a process, which the system shows to others.
fn arguments_and_environment(node: &NodeProcess) -> Result<String> {
    let read = |what: &str| fs::read(format!("/proc/{}/{what}", node.id()));
    let bytes = [read("cmdline")?, read("environ")?].concat();
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Runs a command; returns its output, even if it fails.
fn output_of(home: &Home, command: &str) -> Result<String> {
    let outcome = home.run(command.split(' '))?;
    Ok(outcome.text() + &outcome.stderr)
}

/// The responses of all `GET` operations that need no parameter.
async fn answers(client: &caxton_cli::client::Client) -> Result<Vec<(String, String)>> {
    let document = call(client, "GET", paths::OPENAPI, Value::Null).await?;
    let all = document["paths"].as_object().context("no paths")?;
    let plain = all.iter().filter(|(path, item)| {
        let is_endless = path.ends_with("/stream");
        item.get("get").is_some() && !path.contains('{') && !is_endless
    });
    let mut answers = Vec::new();
    for (path, _) in plain {
        let answer = client
            .call_or_empty(caxton_cli::client::Request::get(path.clone()))
            .await;
        // Responses that are not JSON appear as an error.
        answers.push((path.clone(), format!("{answer:?}")));
    }
    Ok(answers)
}

/// All files below a folder.
fn files_in(folder: &Path) -> Result<Vec<PathBuf>> {
    let (mut open, mut files) = (vec![folder.to_owned()], Vec::new());
    while let Some(folder) = open.pop() {
        for entry in fs::read_dir(folder)? {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                open.push(entry.path());
            } else {
                files.push(entry.path());
            }
        }
    }
    Ok(files)
}

#[tokio::test]
async fn secrets_do_not_appear_in_logs_responses_arguments_or_data() -> Result<()> {
    let mut home = Home::new(binary())?;
    let (config, data) = (home.path().join("node.yaml"), home.path().join("data"));
    let exported = home.path().join("exported");
    let settings = "log:\n  level: trace\napi:\n  limits:\n    operator_per_minute: none\naudit:\n  export:\n    format: ocsf\n";
    fs::write(
        &config,
        format!("{settings}    file: {}\n", exported.display()),
    )?;
    home.set(
        "CAXTON_CONFIG",
        config.to_str().context("a path that is not UTF-8")?,
    );
    let node = home.start_node(&["--data", data.to_str().context("a path that is not UTF-8")?])?;
    let client = home.client()?;
    let mut canaries = Canaries(Vec::new());
    canaries.add("the content", CONTENT);

    let founding = client.target().api_key.clone().context("no key")?;
    canaries.add("the founding key", founding.expose());
    let file = operator_with(&home, "ann", &["administrator"])?;
    canaries.add("an operator's key", &fs::read_to_string(file)?);
    let token = call(&client, "POST", paths::SERVICE_TOKENS, Value::Null).await?;
    let token = text(&token, "token")?;
    canaries.add("a service token", &token);
    let join = call(&client, "POST", paths::JOIN_TOKENS, json!({})).await?;
    let join = text(&join, "token")?;
    // The first half is the token's id, which lists contain.
    let secret = join
        .rsplit_once('.')
        .map_or(join.as_str(), |(_, secret)| secret);
    canaries.add("a join token", secret);

    home.run(["agent", "deploy", "demo:echo", "--name", AGENT])?
        .expect(0)?;
    let sent = [
        "message",
        "send",
        "--to",
        AGENT,
        "--content",
        CONTENT,
        "--wait",
    ];
    let sent = home.run(sent)?.expect(0)?;
    ensure!(
        sent.text().contains(CONTENT),
        "the sender must receive the content"
    );
    // Invalid keys must not appear either.
    let wrong = "cxk1_0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcde7";
    canaries.add("a wrong key", wrong);
    let (start, rest) = token.split_at(token.len() / 2);
    let letter = if rest.starts_with('b') { 'c' } else { 'b' };
    let forged = format!("{start}{letter}{}", rest.get(1..).unwrap_or_default());
    for other in [wrong, &forged, &format!("{CONTENT}.x.y")] {
        let outsider = with_key(&client, Some(other.to_owned()))?;
        let refused = call(&outsider, "GET", paths::WHOAMI, Value::Null).await;
        let error = format!("{:?}", refused.err().context("the key was accepted")?);
        ensure!(!error.contains(other), "{error}");
    }

    let mut left = answers(&client).await?;
    ensure!(left.len() > 20, "{}", left.len());
    for command in [
        "audit list -o json",
        "audit export",
        "apikey list -o json",
        "token list -o json",
        "operator list -o yaml",
        "agent list -o json",
        "node show -o json",
        "node actors",
        "config show",
        "context list -o json",
        "doctor",
        "api get /metrics",
    ] {
        left.push((command.to_owned(), output_of(&home, command)?));
    }
    left.push((
        "the process list".to_owned(),
        arguments_and_environment(&node)?,
    ));
    until("the log is exported", async || {
        let text = fs::read_to_string(&exported).unwrap_or_default();
        Ok(text.contains(AGENT).then_some(()))
    })
    .await?;
    node.stop()?;
    left.push((
        "the exported log".to_owned(),
        fs::read_to_string(&exported)?,
    ));
    left.push(("the node's log".to_owned(), home.log()?));
    let with_agent = left.iter().filter(|(_, text)| text.contains(AGENT));
    ensure!(
        with_agent.count() > 5,
        "the texts do not even contain the agent's name"
    );
    for (place, text) in &left {
        canaries.ensure_absent(place, text)?;
    }
    // Message contents are stored on the disk; of keys and tokens only hashes are.
    canaries.0.retain(|(name, _)| name != "the content");
    let files = files_in(&data)?;
    for file in &files {
        let text = String::from_utf8_lossy(&fs::read(file)?).into_owned();
        // The owner's file with the founding key.
        if file.file_name() == Some("operator.key".as_ref()) {
            let mode = fs::metadata(file)?.permissions().mode() & 0o777;
            ensure!(
                text.trim() == founding.expose() && mode == 0o600,
                "{mode:o}"
            );
            continue;
        }
        canaries.ensure_absent(&file.display().to_string(), &text)?;
    }
    ensure!(files.len() > 5, "{files:?}");
    Ok(())
}
