//! `caxton cluster init`: the certificate authority and the first member of a production cluster, and the context of its first
//! operator.

use std::net::Ipv6Addr;

use super::super::{App, security};
use crate::{
    args::InitCluster,
    context::{Contexts, Secret, addresses},
    error::CliError,
    exit::Exit,
    login::Login,
    node,
    render::shapes,
};

/// The default port of the API.
const API_PORT: u16 = 8443;

pub(super) fn run(app: &App, args: &InitCluster) -> Result<Exit, CliError> {
    let phrase = security::required_passphrase(app, &args.passphrase)?;
    let _handover = node::Handover::of(&args.data);
    let _unlocked = node::encrypt_new_folder(&args.data, crate::values::system_time())?;
    let founder =
        node::security::Founder::new(args.data.as_path(), args.name.as_str(), args.node.as_str());
    let terms = node::security::Terms {
        list_lifetime: args.crl_lifetime,
    };
    let founded = node::security::found(
        founder,
        &args.hosts,
        phrase,
        terms,
        crate::values::system_time(),
    );
    let founded = founded.map_err(|error| security::refused(&error))?;
    if app.terminal.format.is_human() {
        security::show(app, &founded.authority)?;
        app.terminal.hint(&format!(
            "✓ {} is the first member of {}",
            founded.spiffe_id, founded.name
        ));
    }
    log_in(app, args)?;
    if app.terminal.format.is_human() {
        app.terminal.hint("  next  caxton node start with node.mode: production, this data folder and security.ca_passphrase_file");
    } else {
        app.terminal.item(&shapes::OUTCOME, &founded)?;
    }
    Ok(Exit::Ok)
}

/// Writes the context of the first operator, or shows the command for it.
fn log_in(app: &App, args: &InitCluster) -> Result<(), CliError> {
    let first = node::security::first_login(&args.data, crate::values::system_time())
        .map_err(|error| security::refused(&error))?;
    // The host names, and the loopback address, which the certificate also covers.
    let hosts = args.hosts.iter().map(String::as_str).chain(["127.0.0.1"]);
    let server = |host: &str| match host.parse::<Ipv6Addr>() {
        Ok(address) => format!("https://[{address}]:{API_PORT}"),
        Err(_name) => format!("https://{host}:{API_PORT}"),
    };
    let servers: Vec<String> = match &app.global.server {
        Some(servers) => addresses(servers).map(str::to_owned).collect(),
        None => hosts.map(server).collect(),
    };
    let login = Login {
        cluster: &args.name,
        servers: &servers,
        ca_pem: &first.trust_pem,
        api_key: &Secret::new(first.api_key.expose()),
        data: &args.data,
    };
    let contexts = app.contexts();
    let taken = contexts.as_ref().map(Contexts::names).unwrap_or_default();
    let written = contexts.and_then(|contexts| login.write(&contexts, true));
    let is_written = matches!(written, Ok(Some(_)));
    app.terminal.hint(&match written {
        Ok(Some(file)) => format!("✓ context `{}` written to {file} (0600)", args.name),
        Ok(None) => format!(
            "! context `{}` has another key and was not changed; to log in, add another:\n  {}",
            args.name,
            login.command(&taken)
        ),
        // The cluster exists, with or without a context.
        Err(error) => format!(
            "! no context was written: {}; to log in:\n  {}",
            error.what,
            login.command(&taken)
        ),
    });
    let current = app.contexts().ok().and_then(|contexts| contexts.current());
    if is_written && current.as_ref() != Some(&args.name) {
        app.terminal.hint(&format!(
            "  next  caxton context select {}    another context is current",
            args.name
        ));
    }
    Ok(())
}
