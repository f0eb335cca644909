//! Reports that a started node is ready: writes the context of its operator, and shows the banner.

use std::path::Path;

use jiff::Timestamp;

use super::Ready;
use crate::{
    args::Start,
    commands::App,
    context::{Context, Contexts, DEVELOPMENT, Secret},
    error::CliError,
    login::Login,
    render::{
        banner::{self, Facts},
        shapes,
    },
};

/// Writes the context, then reports that the node is ready. So the context can be used as soon as the report appears.
pub(super) fn announce(app: &App, start: &Start, ready: &Ready) -> Result<(), CliError> {
    let mut notes = Vec::new();
    let written = match context_name(start, ready) {
        Some(name) => Some(write_context(app, &name, ready).map(|file| (name, file))),
        None => log_in(app, ready, &mut notes).transpose(),
    };
    let (context, trouble) = match written.transpose() {
        Ok(context) => (context, None),
        Err(error) => (None, Some(error)),
    };
    let mut facts = facts(ready, context);
    facts.notes.extend(notes);
    app.terminal.item_as(&shapes::NODE_READY, &facts, |_| {
        banner::render(
            &facts,
            app.environment.get("HOME"),
            app.terminal.width(),
            Timestamp::now(),
        )
    })?;
    trouble.map_or(Ok(()), Err)
}

/// The name of the context to write; `None` for a production node without `--write-context`.
pub(super) fn context_name(start: &Start, ready: &Ready) -> Option<String> {
    // `dev` is the context of the first node; nodes that join it use their own names.
    let own = || {
        if ready.joined {
            ready.name.clone()
        } else {
            DEVELOPMENT.to_owned()
        }
    };
    let name = start.write_context.clone();
    name.or_else(|| ready.development.then(own))
}

/// Writes the context of the first operator, on the node that created the cluster. For a service, which has no home folder
/// of a person, a note shows the command to add the context.
fn log_in(
    app: &App,
    ready: &Ready,
    notes: &mut Vec<String>,
) -> Result<Option<(String, String)>, CliError> {
    let Some(cluster) = ready.cluster.as_deref() else {
        let key = Path::new(&ready.data).join("operator.key");
        notes.push(format!(
            "to log in as the first operator: caxton context add --help, with the API key in {}",
            key.display()
        ));
        return Ok(None);
    };
    if ready.joined {
        return Ok(None);
    }
    let servers = [ready.local_url()];
    let login = Login {
        cluster,
        servers: &servers,
        ca_pem: &ready.trust_pem,
        api_key: &Secret::new(ready.api_key.expose()),
        data: Path::new(&ready.data),
    };
    let may_create = app.terminal.out_is_terminal();
    let contexts = app.contexts();
    let taken = contexts.as_ref().map(Contexts::names).unwrap_or_default();
    let written = contexts.and_then(|contexts| login.write(&contexts, may_create));
    if let Ok(Some(file)) = written {
        let current = app.contexts().ok().and_then(|contexts| contexts.current());
        notes.extend(selection(current.as_deref(), cluster));
        return Ok(Some((cluster.to_owned(), file)));
    }
    notes.push(format!(
        "to log in as the first operator: {}",
        login.command(&taken)
    ));
    Ok(None)
}

/// The note on how to select the context of this cluster if another one is current.
fn selection(current: Option<&str>, cluster: &str) -> Option<String> {
    let is_other = current != Some(cluster);
    is_other.then(|| format!("another context is current: caxton context select {cluster}"))
}

fn write_context(app: &App, name: &str, ready: &Ready) -> Result<String, CliError> {
    let contexts = app.contexts()?;
    let context = Context {
        server: ready.local_url(),
        ca_pem: ready.trust_pem.clone(),
        api_key: Some(Secret::new(ready.api_key.expose())),
        certificate: None,
        tenant: None,
    };
    let file = contexts.save(name, &context)?;
    if name == DEVELOPMENT || contexts.selects_next() {
        contexts.select(name)?;
    }
    Ok(file.display().to_string())
}

fn facts(ready: &Ready, context: Option<(String, String)>) -> Facts {
    let (context, context_file) = context.unzip();
    Facts {
        name: ready.name.clone(),
        console_url: ready.has_console.then(|| ready.local_url()),
        api_url: ready.api_url.trim_end_matches('/').to_owned(),
        spiffe_id: ready.spiffe_id.clone(),
        ca_fingerprint: ready.ca_fingerprint.clone(),
        ca_expires_at: ready.ca_expires_at.clone(),
        ca_file: ready.web_ca_path.clone(),
        data: ready.data.clone(),
        persistent: ready.persistent,
        development: ready.development,
        took_us: u64::try_from(ready.took.as_micros()).unwrap_or(u64::MAX),
        operator: ready.operator.clone(),
        context,
        context_file,
        agents_max: ready.agents_max,
        agents_max_reason: ready.agents_max_reason.clone(),
        cluster: ready.cluster.clone(),
        mesh_address: ready.mesh_address.clone(),
        gateway: ready.gateway.clone(),
        notes: ready.notes.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn note_suggests_selecting_the_context_if_another_is_current() {
        let cluster = "acme.example";
        assert_eq!(selection(Some(cluster), cluster), None);
        for current in [None, Some("dev")] {
            let note = selection(current, cluster).unwrap();
            assert!(note.ends_with("select acme.example"), "{note}");
        }
    }
}
