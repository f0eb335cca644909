//! What a node needs to reach the servers of its own configuration: the identity provider, the receiver of alerts, and
//! collectors.

use std::{
    io,
    path::{Path, PathBuf},
};

use caxton_config::{Config, Secret};
use caxton_control::tls_client::certificates;
use caxton_egress::{Client, Destination, Network, NetworkSettings};
use caxton_files::{durable, secret_file};
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_util::{
    sync::{CancellationToken, DropGuard},
    task::TaskTracker,
};

const SECRET_BYTES_MAX: usize = 4_096;

/// The settings, with the contents of their files.
#[derive(Debug)]
pub struct Outbound {
    settings: NetworkSettings,
    pub(crate) client_secret: Option<Secret>,
    pub(crate) webhook: Option<Destination>,
    pub(crate) webhook_secret: Option<Secret>,
    /// Ends the connections when the node is dropped. They outlive its stop, for a last export.
    end: DropGuard,
}

impl Outbound {
    /// Reads the files. No server is contacted.
    ///
    /// # Errors
    /// A setting cannot be used; the text names it.
    pub fn open(config: &Config) -> io::Result<Self> {
        let named = |setting: &str, why: String| io::Error::other(format!("`{setting}`: {why}"));
        let secret = |setting, path: &Option<PathBuf>| {
            path.as_deref()
                .map(read_secret)
                .transpose()
                .map_err(|why| named(setting, why))
        };
        let roots = config
            .egress
            .ca_file
            .as_deref()
            .map(certificates)
            .transpose();
        let roots = roots.map_err(|error| named("egress.ca_file", error.to_string()))?;
        let webhook = config
            .alerts
            .webhook_url
            .as_deref()
            .map(Destination::parse)
            .transpose();
        Ok(Self {
            settings: NetworkSettings::of_operator(
                config.egress.name_servers.clone(),
                roots.unwrap_or_default(),
            ),
            client_secret: secret(
                "auth.oidc.client_secret_file",
                &config.oidc.client_secret_file,
            )?,
            webhook: webhook.map_err(|error| named("alerts.webhook_url", error.to_string()))?,
            webhook_secret: secret(
                "alerts.webhook_secret_file",
                &config.alerts.webhook_secret_file,
            )?,
            end: CancellationToken::new().drop_guard(),
        })
    }

    /// A client with its own connections, which also trusts `roots`. It does nothing until its first request.
    pub(crate) fn client(&self, roots: Vec<CertificateDer<'static>>) -> Client {
        let mut settings = self.settings.clone();
        settings.roots.extend(roots);
        Client::new(Network::new(
            settings,
            TaskTracker::new(),
            self.end.token().clone(),
        ))
    }
}

fn read_secret(path: &Path) -> Result<Secret, String> {
    let unreadable =
        |why: &dyn std::fmt::Display| format!("`{}` cannot be read: {why}", path.display());
    secret_file::check(path)
        .map_err(|error| unreadable(&error))?
        .map_err(|exposed| exposed.to_string())?;
    let text = durable::read_text(path, SECRET_BYTES_MAX)
        .map_err(|error| unreadable(std::error::Error::source(&error).unwrap_or(&error)))?;
    match text.trim() {
        "" => Err(format!("`{}` is empty", path.display())),
        secret => Ok(Secret::of(secret.to_owned())),
    }
}
