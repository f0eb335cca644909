//! The node that a command connects to: flags take precedence over the environment, and that over the current context.

use std::path::PathBuf;

use super::{
    ClientCertificate, Contexts, DEFAULT_TENANT, Environment, Secret, read_api_key, read_text,
};
use crate::{
    deployer::{KEY_FILE, KEY_VARIABLE},
    error::CliError,
    exit::Exit,
    explain,
};

/// The flags that select a node and credentials.
#[derive(Clone, Debug, Default)]
pub struct Wanted {
    /// `--context`.
    pub context: Option<String>,
    /// `--server`.
    pub server: Option<String>,
    /// `--ca-file`.
    pub ca_file: Option<PathBuf>,
    /// `--api-key-file`.
    pub api_key_file: Option<PathBuf>,
    /// `--tenant`.
    pub tenant: Option<String>,
}

/// The node that a command connects to, and the credentials.
#[derive(Clone, Debug)]
pub struct Target {
    /// The context, if one is used.
    pub context: Option<String>,
    /// `https://host:port`; several addresses of one cluster with commas between them.
    pub server: String,
    /// The certificates to trust, PEM.
    pub ca_pem: String,
    /// The API key.
    pub api_key: Option<Secret>,
    /// The client certificate.
    pub certificate: Option<ClientCertificate>,
    /// The tenant of agent names that are given without one.
    pub tenant: String,
    /// `None` if deployments are not signed.
    pub deployer_key: Option<DeployerKey>,
}

/// Where the key is that signs deployments.
#[derive(Clone, Debug)]
pub struct DeployerKey {
    /// The value of `CAXTON_DEPLOYER_KEY`, which takes precedence.
    pub variable: Option<Secret>,
    /// The file in the folder of the contexts, which may not exist yet.
    pub file: PathBuf,
    /// Whether this machine has no context, as the runner of a pipeline. A file that it creates would be lost.
    pub is_transient: bool,
}

impl Target {
    /// Resolves flags, then the environment, then the selected context.
    ///
    /// SECURITY: `--server` with a context keeps the certificate authority of the context, so the key is only sent to nodes
    /// with a certificate from that authority.
    ///
    /// # Errors
    /// No node is selected, or a file cannot be read.
    pub fn resolve(
        wanted: &Wanted,
        environment: &Environment,
        contexts: &Contexts,
    ) -> Result<Self, CliError> {
        let pick = |flag: &Option<String>, variable: &str| {
            flag.clone()
                .or_else(|| environment.get(variable).map(str::to_owned))
        };
        let named = pick(&wanted.context, "CAXTON_CONTEXT");
        let name = named.clone().or_else(|| contexts.current());
        let server = pick(&wanted.server, "CAXTON_SERVER");
        let ca_file = wanted
            .ca_file
            .clone()
            .or(environment.get("CAXTON_CA_FILE").map(Into::into));
        let context = match &name {
            Some(name) => Some(contexts.load(name)?),
            None if server.is_some() && ca_file.is_some() => None,
            None => return Err(none_selected(contexts, server.is_some())),
        };
        let context = context.as_ref();
        let ca_pem = match &ca_file {
            Some(path) => read_text(path)?,
            None => context
                .map(|context| context.ca_pem.clone())
                .unwrap_or_default(),
        };
        let given = match (&wanted.api_key_file, environment.get("CAXTON_API_KEY")) {
            (Some(path), _) => Some(read_api_key(path)?),
            (None, Some(text)) => Some(Secret::api_key(text, "CAXTON_API_KEY")?),
            (None, None) => None,
        };
        // A key given for one command replaces all credentials of the context: a node rejects requests that name two operators.
        let of_context = context.filter(|_| given.is_none());
        let certificate = of_context.and_then(|context| context.certificate.clone());
        let api_key = given.or_else(|| of_context.and_then(|context| context.api_key.clone()));
        let tenant = pick(&wanted.tenant, "CAXTON_TENANT")
            .or_else(|| context.and_then(|context| context.tenant.clone()));
        let server = server.or_else(|| context.map(|context| context.server.clone()));
        let deployer_key = DeployerKey {
            variable: environment.get(KEY_VARIABLE).map(Secret::new),
            file: contexts.root.join(KEY_FILE),
            is_transient: name.is_none(),
        };
        Ok(Self {
            context: name,
            server: addresses(&server.unwrap_or_default())
                .collect::<Vec<_>>()
                .join(","),
            ca_pem,
            api_key,
            certificate,
            tenant: tenant.unwrap_or_else(|| DEFAULT_TENANT.to_owned()),
            deployer_key: Some(deployer_key),
        })
    }
}

/// Splits addresses separated by commas.
pub fn addresses(servers: &str) -> impl Iterator<Item = &str> {
    servers
        .split(',')
        .map(|server| server.trim().trim_end_matches('/'))
}

fn none_selected(contexts: &Contexts, has_server: bool) -> CliError {
    let error = CliError::new(&explain::NO_CONTEXT, Exit::Usage, "no node is selected");
    if has_server {
        return error
            .why("a server address is given without a certificate authority to trust")
            .fix("add --ca-file FILE, or use a context");
    }
    match contexts.names().as_slice() {
        [] => error
            .why("there are no contexts on this machine")
            .command("caxton node start")
            .command("caxton context add --help"),
        names => error
            .why(format!(
                "no context is current; known contexts: {}",
                names.join(", ")
            ))
            .command(format!(
                "caxton context select {}",
                names.first().map_or("", String::as_str)
            )),
    }
}
