//! `caxton config …`: shows and validates the configuration of a node, with the code of the node ([`crate::node`]), and has a
//! running node reload it.

use std::path::Path;

use caxton_api::{paths, types::Reloaded};
use reqwest::Method;
use serde_json::{Value, json};

use super::{App, suggest_named};
use crate::{
    args::{ConfigCommand, NodeFlags},
    client::Request,
    error::CliError,
    exit::Exit,
    node::{
        self,
        config::{self, ConfigError},
    },
    render::shapes,
    values::sanitize,
};

pub(super) async fn run(app: &App, command: ConfigCommand) -> Result<Exit, CliError> {
    match command {
        ConfigCommand::Show { flags, origin } => show(app, &flags, origin),
        ConfigCommand::Validate { file } => validate(app, &file),
        ConfigCommand::Reload { node } => reload(app, node).await,
        ConfigCommand::Example => {
            app.terminal.write(config::EXAMPLE)?;
            Ok(Exit::Ok)
        }
    }
}

/// Shows the configuration that a node started here would use.
///
/// # Errors
/// A file or value is not valid.
fn show(app: &App, flags: &NodeFlags, origin: bool) -> Result<Exit, CliError> {
    let rows = rows(&node::load(flags)?);
    app.terminal.list(
        if origin {
            &shapes::SETTINGS_AND_ORIGIN
        } else {
            &shapes::SETTINGS
        },
        &rows,
    )?;
    Ok(Exit::Ok)
}

/// Each setting with its value and origin.
pub(super) fn rows(loaded: &config::Loaded) -> Vec<Value> {
    let settings = loaded.origins.iter();
    settings
        .map(|one| json!({ "key": one.key, "value": one.value, "origin": one.origin.to_string() }))
        .collect()
}

async fn reload(app: &App, node: Option<String>) -> Result<Exit, CliError> {
    let client = app.client()?;
    let node = super::node_or_answering(&client, node).await?;
    let request = Request::new(Method::POST, paths::fill(paths::NODE_RELOAD, &[&node]));
    let reloaded: Reloaded = match client.call(request).await {
        Ok(reloaded) => reloaded,
        Err(mut error) if error.exit == Exit::Conflict => {
            for why in &mut error.why {
                *why = why.trim_start_matches("error: ").to_owned();
            }
            return Err(error.command("caxton config example"));
        }
        Err(error) => {
            return Err(
                suggest_named(&client, paths::NODES, &node, error, "caxton node list").await,
            );
        }
    };
    app.terminal
        .item_as(&shapes::RELOADED, &reloaded, |_| summary(&reloaded))?;
    Ok(Exit::Ok)
}

fn summary(reloaded: &Reloaded) -> String {
    let mut applied = reloaded.applied.clone();
    applied.extend(
        reloaded
            .has_new_certificate
            .then(|| "the API certificate".to_owned()),
    );
    let changed = [
        ("in effect", &applied),
        ("after a restart", &reloaded.after_restart),
    ];
    let changed = changed.iter().filter(|(_, settings)| !settings.is_empty());
    let lines: String = changed
        .map(|(when, settings)| format!("\n  {when:15}  {}", settings.join(", ")))
        .collect();
    let outcome = if lines.is_empty() {
        "unchanged"
    } else {
        "reloaded"
    };
    sanitize(&format!("✓ {} {outcome}{lines}\n", reloaded.node), true)
}

/// Checks a configuration file.
///
/// # Errors
/// The file cannot be read, or it has errors.
fn validate(app: &App, file: &Path) -> Result<Exit, CliError> {
    let shown = file.display().to_string();
    let validated = config::validate(file).and_then(|loaded| {
        let mut problems =
            config::expired_certificates(&loaded.config, crate::values::system_time());
        problems.extend(config::unusable_certificates(&loaded.config));
        problems.extend(config::unusable_keys(&loaded.config));
        if problems.is_empty() {
            Ok(loaded)
        } else {
            Err(ConfigError::Refused(problems))
        }
    });
    match validated {
        Ok(sound) => {
            let warnings = sound.config.warnings;
            let mut verdict = json!({ "verdict": "ok", "file": shown });
            if let Some(fields) = verdict.as_object_mut().filter(|_| !warnings.is_empty()) {
                fields.insert("warnings".to_owned(), json!(warnings));
            }
            app.terminal.item_as(&shapes::VERDICT, &verdict, |_| {
                let mut text = format!("✓ {shown} is valid\n");
                text.extend(warnings.iter().flat_map(|line| ["warning: ", line, "\n"]));
                text
            })?;
            Ok(Exit::Ok)
        }
        Err(ConfigError::Refused(problems)) if !app.terminal.format.is_human() => {
            let found: Vec<String> = problems.iter().map(node::snippet).collect();
            let verdict = json!({ "verdict": "refused", "file": shown, "problems": found });
            app.terminal.item(&shapes::VERDICT, &verdict)?;
            Ok(Exit::Findings)
        }
        Err(error) => {
            let (exit, verdict) = match error {
                ConfigError::Refused(_) => (Exit::Findings, "is not valid"),
                ConfigError::Read { .. } => (Exit::Usage, "cannot be read"),
            };
            let what = format!("{shown} {verdict}");
            Err(CliError {
                exit,
                ..node::refused(&error)
            }
            .about(what)
            .command("caxton config example"))
        }
    }
}
