//! What a node needs to reach the servers of its own configuration: the identity provider, the receiver of alerts, and
//! collectors.

use std::{io, path::PathBuf};

use caxton_config::{Config, Secret};
use caxton_egress::{Client, Destination, Network, NetworkSettings};
use caxton_environment::outbound::{certificates, network_settings, read_secret};
use caxton_telemetry::TlsFiles;
use tokio_rustls::rustls::pki_types::{PrivateKeyDer, pem::PemObject as _};
use tokio_util::{
    sync::{CancellationToken, DropGuard},
    task::TaskTracker,
};

/// The settings, with the contents of their files.
#[derive(Debug)]
pub struct Outbound {
    pub(crate) settings: NetworkSettings,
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
        let webhook = config
            .alerts
            .webhook_url
            .as_deref()
            .map(Destination::parse)
            .transpose();
        Ok(Self {
            settings: network_settings(config)
                .map_err(io::Error::other)?
                .for_operator(),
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

    /// A client with its own connections. It does nothing until its first request.
    pub(crate) fn client(&self) -> Client {
        self.client_with(self.settings.clone())
    }

    /// The same for a collector, with its CA and the node's certificate for it.
    pub(crate) fn collector_client(&self, files: &TlsFiles) -> Result<Client, String> {
        let mut settings = self.settings.clone();
        let named = |variable: &str, why: &dyn std::fmt::Display| {
            format!("OTEL_EXPORTER_OTLP_{variable}: {why}")
        };
        if let Some(ca) = &files.ca {
            settings
                .trust
                .roots
                .extend(certificates(ca).map_err(|why| named("CERTIFICATE", &why))?);
        }
        if let Some((certificate, key)) = &files.identity {
            let chain =
                certificates(certificate).map_err(|why| named("CLIENT_CERTIFICATE", &why))?;
            let key = read_secret(key).map_err(|why| named("CLIENT_KEY", &why))?;
            let key = PrivateKeyDer::from_pem_slice(key.expose().as_bytes());
            let key = key
                .map_err(|_malformed| named("CLIENT_KEY", &"expected an unencrypted key in PEM"))?;
            settings
                .trust
                .set_identity(chain, key)
                .map_err(|why| named("CLIENT_KEY", &why))?;
        }
        Ok(self.client_with(settings))
    }

    fn client_with(&self, settings: NetworkSettings) -> Client {
        Client::new(Network::new(
            settings,
            TaskTracker::new(),
            self.end.token().clone(),
        ))
    }
}
