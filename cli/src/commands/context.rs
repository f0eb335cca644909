//! `caxton context …`.

use caxton_api::types::DryRun;
use serde_json::{Value, json};

use super::{App, confirm::Question};
use crate::{
    args::{ContextAdd, ContextCommand},
    client::{Client, fault},
    context::{
        ClientCertificate, Context, Contexts, DEFAULT_TENANT, Secret, Target, addresses,
        read_api_key, read_text,
    },
    error::CliError,
    exit::Exit,
    explain,
    node::text,
    render::shapes,
};

pub(super) fn run(app: &App, command: ContextCommand) -> Result<Exit, CliError> {
    let contexts = app.contexts()?;
    match command {
        ContextCommand::Add(args) => add(app, &contexts, &args)?,
        ContextCommand::List => {
            let rows: Vec<Value> = contexts
                .names()
                .iter()
                .map(|name| row(app, &contexts, name))
                .collect();
            app.terminal.list(&shapes::CONTEXT, &rows)?;
        }
        ContextCommand::Select { name } => {
            contexts.select(&name)?;
            app.terminal.hint(&format!("✓ context `{name}` is current"));
        }
        ContextCommand::Show { name } => show(app, &contexts, name)?,
        ContextCommand::Delete { name, yes } => {
            contexts.load(&name).or_else(|error| {
                if error.code == explain::BAD_CONTEXT.code {
                    // A damaged context can still be removed.
                    Ok(Context {
                        server: String::new(),
                        ca_pem: String::new(),
                        api_key: None,
                        certificate: None,
                        tenant: None,
                    })
                } else {
                    Err(error)
                }
            })?;
            let effect = format!("deletes context {name} with its credentials, on this machine");
            if app.global.is_dry_run {
                app.terminal.dry_run(&DryRun::new(effect))?;
                return Ok(Exit::Ok);
            }
            Question {
                effect: &effect,
                answer: &name,
                yes,
            }
            .ask(app)?;
            contexts.remove(&name)?;
            app.terminal.hint(&format!("✓ context `{name}` deleted"));
        }
    }
    Ok(Exit::Ok)
}

/// The name of the context in use: from the flag, the environment or the selection.
fn in_use(app: &App, contexts: &Contexts) -> Option<String> {
    let flag = app.global.context.clone();
    let variable = || app.environment.get("CAXTON_CONTEXT").map(str::to_owned);
    flag.or_else(variable).or_else(|| contexts.current())
}

fn row(app: &App, contexts: &Contexts, name: &str) -> Value {
    let current = in_use(app, contexts).as_deref() == Some(name);
    let file = contexts
        .file(name)
        .map(|file| file.display().to_string())
        .unwrap_or_default();
    match contexts.load(name) {
        Ok(context) => json!({
            "name": name,
            "current": current,
            "mark": if current { "*" } else { " " },
            "server": context.server,
            "tenant": context.tenant.as_deref().unwrap_or(DEFAULT_TENANT),
            "has_key": context.api_key.is_some(),
            "has_certificate": context.certificate.is_some(),
            "file": file,
        }),
        Err(error) => json!({
            "name": name, "current": current, "mark": "!", "server": error.what, "file": file,
        }),
    }
}

fn show(app: &App, contexts: &Contexts, name: Option<String>) -> Result<(), CliError> {
    let name = name.or_else(|| in_use(app, contexts)).ok_or_else(|| {
        CliError::new(
            &explain::NO_CONTEXT,
            Exit::NotFound,
            "no context is selected",
        )
    })?;
    let context = contexts.load(&name)?;
    let mut shown = row(app, contexts, &name);
    if let Some(fields) = shown.as_object_mut() {
        fields.remove("mark");
        fields.insert("ca_pem".into(), context.ca_pem.clone().into());
    }
    if app.terminal.format.is_human()
        && let Some(fields) = shown.as_object_mut()
    {
        let certificates = context
            .ca_pem
            .matches("-----BEGIN CERTIFICATE-----")
            .count();
        fields.insert(
            "ca_pem".into(),
            format!("{certificates} certificates").into(),
        );
    }
    app.terminal.item(&shapes::CONTEXT, &shown)
}

fn add(app: &App, contexts: &Contexts, args: &ContextAdd) -> Result<(), CliError> {
    let missing = |flag: &str| {
        CliError::new(&explain::USAGE, Exit::Usage, format!("{flag} is missing"))
            .command("caxton context add --help")
    };
    let server = app
        .global
        .server
        .clone()
        .ok_or_else(|| missing("--server URL"))?;
    let servers: Vec<&str> = addresses(&server).collect();
    for server in &servers {
        fault::host(server)?;
    }
    let ca_file = app
        .global
        .ca_file
        .as_ref()
        .ok_or_else(|| missing("--ca-file FILE"))?;
    let certificate = match (&args.certificate, &args.certificate_key_file) {
        (Some(chain), Some(key)) => Some(ClientCertificate::read(chain, key)?),
        _ => None,
    };
    let api_key = match &app.global.api_key_file {
        Some(_) if certificate.is_some() => {
            let what = "an API key and a certificate are given, but a context has only one of them";
            return Err(CliError::new(&explain::USAGE, Exit::Usage, what)
                .fix("omit --api-key-file or --certificate"));
        }
        None if certificate.is_some() => None,
        Some(path) if path.as_os_str() == "-" => {
            let bytes = app.terminal.read_input(super::files::LINES_BYTES_MAX)?;
            let place = "standard input";
            let text = text::decode(&bytes).map_err(|error| {
                let what = format!("the API key in {place} is not valid");
                CliError::new(&explain::INPUT, Exit::Usage, what).because(&error)
            })?;
            Some(Secret::api_key(&text, place)?)
        }
        Some(path) => Some(read_api_key(path)?),
        None => (app.environment.get("CAXTON_API_KEY"))
            .map(|text| Secret::api_key(text, "CAXTON_API_KEY"))
            .transpose()?,
    };
    let context = Context {
        server: servers.join(","),
        ca_pem: read_text(ca_file)?,
        api_key,
        certificate,
        tenant: app.global.tenant.clone(),
    };
    // Rejects a context that could never be used.
    Client::new(Target {
        context: None,
        server: context.server.clone(),
        ca_pem: context.ca_pem.clone(),
        api_key: None,
        certificate: context.certificate.clone(),
        tenant: DEFAULT_TENANT.to_owned(),
        deployer_key: None,
    })?;
    let file = contexts.save(&args.name, &context)?;
    if args.select || contexts.selects_next() {
        contexts.select(&args.name)?;
    }
    app.terminal.hint(&format!(
        "✓ context `{}` written to {} (0600)",
        args.name,
        file.display()
    ));
    let next = if contexts.current().as_ref() == Some(&args.name) {
        "  next  caxton doctor".to_owned()
    } else {
        let name = &args.name;
        format!("  next  caxton context select {name}    another context is current")
    };
    app.terminal.hint(&next);
    Ok(())
}
