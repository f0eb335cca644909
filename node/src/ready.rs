//! The facts that a started node reports.

use std::{
    path::Path,
    time::{Duration, Instant},
};

use caxton_capabilities::Name;
use caxton_cluster::files::has_joined;
use caxton_config::Secret;
use caxton_http::app::App;

/// Facts about a started node, for whoever started it.
pub struct Ready {
    /// The node's name.
    pub name: String,
    /// `https://…`
    pub api_url: String,
    /// Its SPIFFE id.
    pub spiffe_id: String,
    /// SHA-256 of the root certificate.
    pub ca_fingerprint: String,
    /// When the root certificate ends, RFC 3339.
    pub ca_expires_at: String,
    /// Its data folder.
    pub data: String,
    /// Whether the data outlives the node.
    pub persistent: bool,
    /// Whether it is a development node.
    pub development: bool,
    /// How long the start took.
    pub took: Duration,
    /// Notes for the operator.
    pub notes: Vec<String>,
    /// The cluster that the node belongs to.
    pub cluster: Option<String>,
    /// The address at which other nodes reach it.
    pub mesh_address: Option<String>,
    /// The address at which remote agents reach it.
    pub gateway: Option<String>,
    /// Whether it serves the console.
    pub has_console: bool,
    /// Whether it joined a cluster of another node.
    pub joined: bool,
    /// The first operator.
    pub operator: String,
    /// The API key of that operator.
    pub api_key: Secret,
    /// The root certificates that clients are to trust, as PEM.
    pub trust_pem: String,
    /// The path of a file with them, for `curl --cacert`.
    pub web_ca_path: String,
    /// The maximum number of agents.
    pub agents_max: u64,
    /// What limits that number.
    pub agents_max_reason: String,
}

impl Ready {
    /// The API's URL for clients on this machine: a node that listens on all addresses has no certificate for
    /// `0.0.0.0`.
    #[must_use]
    pub fn local_url(&self) -> String {
        let url = self.api_url.trim_end_matches('/');
        url.replace("//0.0.0.0:", "//127.0.0.1:")
            .replace("//[::]:", "//[::1]:")
    }
}

impl std::fmt::Debug for Ready {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Ready")
            .field("name", &self.name)
            .field("api", &self.api_url)
            .finish_non_exhaustive()
    }
}

pub(crate) fn ready(
    app: &App,
    notes: Vec<String>,
    operator: Name,
    api_key: Secret,
    begun: Instant,
) -> Ready {
    let roots = app.identity.roots();
    let expires = jiff::Timestamp::try_from(roots.not_after).unwrap_or_default();
    let path = app.identity.trust_path.as_ref();
    Ready {
        name: app.about.name.to_string(),
        api_url: format!("https://{}", app.about.address),
        spiffe_id: app.about.spiffe_id.clone(),
        ca_fingerprint: roots.fingerprint,
        ca_expires_at: format!("{expires:.0}"),
        data: app.about.data.clone(),
        persistent: app.about.persistent,
        development: app.about.development,
        took: begun.elapsed(),
        notes,
        cluster: app.cluster.as_ref().map(|cluster| cluster.name.clone()),
        mesh_address: app
            .cluster
            .as_ref()
            .map(|cluster| cluster.mesh.advertised().to_string()),
        gateway: app
            .devices
            .as_ref()
            .and_then(|devices| devices.address().map(str::to_owned)),
        has_console: app.config.console.enabled,
        joined: app.cluster.is_some() && has_joined(Path::new(&app.about.data)),
        operator: operator.to_string(),
        api_key,
        trust_pem: roots.pem,
        web_ca_path: path
            .map(|path| path.display().to_string())
            .unwrap_or_default(),
        agents_max: app.about.agents_max,
        agents_max_reason: app.about.agents_max_reason.clone(),
    }
}
