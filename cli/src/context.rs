//! Contexts: the address of a node, the certificate authority to trust and the API key or client certificate. Each is a
//! file with mode 0600 in a folder with mode 0700. Flags take precedence over the environment, and that over the current
//! context.
//!
//! The only file that reads the environment.

mod credentials;
mod files;
mod target;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub use credentials::{ClientCertificate, Secret, read_api_key, read_secret_text, read_text};
pub use files::Contexts;
pub use target::{DeployerKey, Target, Wanted, addresses};

use crate::node::text;

/// The default tenant.
pub const DEFAULT_TENANT: &str = "default";

/// The name of an agent as commands accept it: without the tenant if that is the default.
pub(crate) fn agent_name(tenant: &str, name: &str) -> String {
    match tenant {
        "" | DEFAULT_TENANT => name.to_owned(),
        tenant => format!("{tenant}/{name}"),
    }
}

/// The context that a development node writes.
pub const DEVELOPMENT: &str = "dev";

/// The contents of a context file.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Context {
    /// `https://host:port`; several addresses of one cluster with commas between them.
    pub server: String,
    /// The certificates to trust, PEM.
    pub ca_pem: String,
    /// The API key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub api_key: Option<Secret>,
    /// The client certificate, used instead of an API key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate: Option<ClientCertificate>,
    /// The tenant of agent names that are given without one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
}

/// The environment variables, read once.
#[derive(Clone, Debug, Default)]
pub struct Environment {
    variables: BTreeMap<String, String>,
}

impl Environment {
    /// Reads the relevant variables of the process.
    #[must_use]
    pub fn of_process() -> Self {
        let ours = |name: &str| {
            name.starts_with("CAXTON_")
                || matches!(
                    name,
                    "HOME"
                        | "XDG_CONFIG_HOME"
                        | "XDG_DATA_HOME"
                        | "XDG_STATE_HOME"
                        | "SHELL"
                        | "PAGER"
                        | "TERM"
                        | "BROWSER"
                        | "DISPLAY"
                        | "WAYLAND_DISPLAY"
                )
        };
        let variables = std::env::vars_os()
            .filter_map(|(name, value)| Some((name.into_string().ok()?, value)))
            .filter(|(name, _)| ours(name))
            .filter_map(|(name, value)| {
                // A `CAXTON_` variable that is not UTF-8 is rejected where it is used, not ignored.
                let value = if name.starts_with("CAXTON_") {
                    value.to_string_lossy().into_owned()
                } else {
                    value.into_string().ok()?
                };
                Some((name, value))
            });
        Self::of(variables)
    }

    /// SECURITY: an empty variable counts as unset, even if a secret store has appended a line end.
    fn of(variables: impl Iterator<Item = (String, String)>) -> Self {
        let variables = variables
            .map(|(name, value)| (name, text::variable(&value).to_owned()))
            .filter(|(_, value)| !value.is_empty());
        Self {
            variables: variables.collect(),
        }
    }

    /// Creates an environment from given variables, for tests.
    pub fn from_pairs<'a>(pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> Self {
        let pairs = pairs.into_iter();
        Self::of(pairs.map(|(name, value)| (name.into(), value.into())))
    }

    /// One variable.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&str> {
        self.variables.get(name).map(String::as_str)
    }
}

#[cfg(test)]
mod tests;
