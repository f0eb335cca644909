//! The environment of a deployment: variables that its program reads at run time.
//!
//! An environment is configuration, not a place for secrets: the node stores it in plain text and shows it to everyone who
//! may read the agent. So [`Environment::try_new`] refuses values that look like keys.

mod secrets;

use std::{collections::BTreeMap, fmt};

use sha2::{Digest as _, Sha256};

pub use secrets::{SecretKind, mask};

/// Variables of one deployment: their digests fit into a manifest.
pub const VARIABLES_MAX: usize = 64;
/// Longest name of a variable.
pub const VARIABLE_BYTES_MAX: usize = 64;
/// All values of one deployment together: 16 KiB. Every node stores them with each version of the agent.
pub const VALUES_BYTES_MAX: usize = 16 << 10;

/// An invalid environment. No text contains a value, because it may be a secret.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum EnvironmentError {
    /// Too many variables.
    #[error("an environment has at most {VARIABLES_MAX} variables, this one has {0}")]
    Many(usize),
    /// The name of a variable outside its grammar.
    #[error(
        "`{}` is not the name of a variable: 1 to {VARIABLE_BYTES_MAX} characters of `A-Z a-z 0-9 _`, the first no digit",
        shortened(.0)
    )]
    Name(String),
    /// A value with a NUL character, which ends a text for many programs.
    #[error("the value of the variable `{0}` contains a NUL character")]
    Nul(String),
    /// The values are too long.
    #[error(
        "the values of an environment have at most {VALUES_BYTES_MAX} bytes together, these have {0}"
    )]
    Long(usize),
    /// A value that looks like a key.
    #[error(
        "the value of the variable `{name}` looks like {kind}: an environment must not contain secrets"
    )]
    Secret {
        /// The variable.
        name: String,
        /// What its value looks like.
        kind: SecretKind,
    },
}

/// The variables of a deployment, all checked.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct Environment(BTreeMap<String, String>);

impl Environment {
    /// Checks the names, the number and the sizes of `variables`, and that no value looks like a key.
    ///
    /// # Errors
    /// [`EnvironmentError`]: the first violation. It never contains a value.
    pub fn try_new(variables: BTreeMap<String, String>) -> Result<Self, EnvironmentError> {
        if variables.len() > VARIABLES_MAX {
            return Err(EnvironmentError::Many(variables.len()));
        }
        if let Some(name) = variables.keys().find(|name| !is_variable(name)) {
            return Err(EnvironmentError::Name(name.clone()));
        }
        let bytes: usize = variables.values().map(String::len).sum();
        if bytes > VALUES_BYTES_MAX {
            return Err(EnvironmentError::Long(bytes));
        }
        for (name, value) in &variables {
            if value.contains('\0') {
                return Err(EnvironmentError::Nul(name.clone()));
            }
            if let Some(kind) = SecretKind::find(name, value) {
                let name = name.clone();
                return Err(EnvironmentError::Secret { name, kind });
            }
        }
        Ok(Self(variables))
    }

    /// The variables by name.
    #[must_use]
    pub const fn variables(&self) -> &BTreeMap<String, String> {
        &self.0
    }

    /// The variables by name, without a copy.
    #[must_use]
    pub fn into_variables(self) -> BTreeMap<String, String> {
        self.0
    }
}

/// Shows only the names.
impl fmt::Debug for Environment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

/// SHA-256 of each value: what a [manifest](crate::manifest) contains of an environment.
#[must_use]
pub fn digests(variables: &BTreeMap<String, String>) -> BTreeMap<String, [u8; 32]> {
    let digest = |value: &String| Sha256::digest(value.as_bytes()).into();
    let all = variables.iter();
    all.map(|(name, value)| (name.clone(), digest(value)))
        .collect()
}

/// Whether `name` can be that of a variable.
#[must_use]
pub fn is_variable(name: &str) -> bool {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
    (1..=VARIABLE_BYTES_MAX).contains(&name.len())
        && name.bytes().all(plain)
        && !name.starts_with(|first: char| first.is_ascii_digit())
}

/// The beginning of an invalid name, which may have any length and any characters. After a `=` may follow a value.
fn shortened(name: &str) -> String {
    let shown = name.split_inclusive('=').next().unwrap_or_default();
    let shown: String = shown.chars().take(VARIABLE_BYTES_MAX).collect();
    let more = if shown == name { "" } else { "…" };
    format!("{}{more}", shown.escape_debug())
}

#[cfg(test)]
mod tests;
