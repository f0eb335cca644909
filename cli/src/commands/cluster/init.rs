//! `caxton cluster init`: the certificate authority and the first member of a production cluster, and the context of its first
//! operator.

use std::net::Ipv6Addr;

use super::super::{App, backup, security};
use crate::{
    args::InitCluster,
    context::{Contexts, Secret, addresses},
    error::CliError,
    exit::Exit,
    login::Login,
    node::{
        self,
        security::{Files, KeyAccess, Protection},
    },
    render::shapes,
};

/// The default port of the API.
const API_PORT: u16 = 8443;

/// Where the keys of the new cluster come from.
enum Keys {
    New(Protection),
    Saved(Files, KeyAccess),
}

fn keys(app: &App, args: &InitCluster) -> Result<Keys, CliError> {
    let Some(file) = &args.from_backup else {
        return Ok(Keys::New(
            match security::in_provider(app, &args.data, &args.passphrase)? {
                Some(provider) => provider,
                None => Protection::of(Some(security::required_passphrase(app, &args.passphrase)?)),
            },
        ));
    };
    let files = backup::authority_in(app, file, args.backup_passphrase_file.clone())?;
    let mut access = node::ca_provider(app, &args.data)?
        .map(KeyAccess::from)
        .unwrap_or_default();
    if access.for_files(&files).is_some() {
        return Ok(Keys::Saved(files, access));
    }
    access.passphrase = security::passphrase::read(&args.passphrase)?;
    if access.passphrase.is_none() && app.terminal.can_ask() {
        access.passphrase = Some(security::passphrase::ask(app, "Passphrase of the CA:")?);
    }
    Ok(Keys::Saved(files, access))
}

pub(super) fn run(app: &App, args: &InitCluster) -> Result<Exit, CliError> {
    let (keys, now) = (keys(app, args)?, crate::values::system_time());
    let setting = match keys {
        Keys::New(Protection::Provider(..))
        | Keys::Saved(
            _,
            KeyAccess {
                passphrase: None, ..
            },
        ) => "ca_provider",
        Keys::New(_) | Keys::Saved(..) => "ca_passphrase_file",
    };
    let _handover = node::Handover::of(&args.data);
    let _unlocked = node::encrypt_new_folder(app, &args.data, now)?;
    let founder =
        node::security::Founder::new(args.data.as_path(), args.name.as_str(), args.node.as_str());
    let terms = node::security::Terms {
        list_lifetime: args.crl_lifetime,
    };
    let founded = match keys {
        Keys::New(protection) => {
            node::security::found(founder, &args.hosts, protection, terms, now)
        }
        Keys::Saved(files, access) => {
            node::security::found_from(founder, &args.hosts, &files, &access, now)
        }
    };
    let founded = founded.map_err(|error| security::refused(&error))?;
    if app.terminal.format.is_human() {
        security::show(app, &founded.authority)?;
        app.terminal.hint(&format!(
            "✓ {} is the first member of {}",
            founded.spiffe_id, founded.name
        ));
    }
    // The secrets in a backup need the key of its cluster.
    if args.from_backup.is_none() {
        node::create_secrets_key(app, &args.data);
    }
    log_in(app, args)?;
    if app.terminal.format.is_human() {
        app.terminal.hint(&format!("  next  caxton node start with node.mode: production, this data folder and security.{setting}"));
        if let Some(file) = &args.from_backup {
            app.terminal.hint(&format!(
                "  then  caxton restore {}",
                crate::values::shell_word(&file.to_string_lossy())
            ));
        }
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
    let port = node::api_port(&args.data).unwrap_or(API_PORT);
    let server = |host: &str| match host.parse::<Ipv6Addr>() {
        Ok(address) => format!("https://[{address}]:{port}"),
        Err(_name) => format!("https://{host}:{port}"),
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
