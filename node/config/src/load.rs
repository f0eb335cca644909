//! Finds and reads the config files, then resolves and checks all settings.

use std::{
    fmt, fs,
    io::{self, Read as _},
    path::{Path, PathBuf},
};

use caxton_files::text;

use super::{
    check::{Config, base_folder, check},
    limits,
    problem::{Position, Problem},
    raw::File,
    resolve::{GivenFlag, Resolver, Setting, variable},
    sections::{self, Mode},
    units::show_bytes,
    yaml::{self, Entry, Node},
};

/// The system-wide config file.
const SYSTEM_FILE: &str = "/etc/caxton/node.yaml";

/// Largest config file: a hundred times the example file, and parsed in a few milliseconds.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// The start of `ca_provider`, and of its likely misspellings.
const CA_PROVIDER_STEM: &str = "ca_prov";

/// Settings from the command line. They are checked like those of files.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Flags {
    /// `--config`: this file and no other.
    pub config: Option<PathBuf>,
    /// `--name`: `node.name`.
    pub name: Option<String>,
    /// `--data`: `node.data`.
    pub data: Option<PathBuf>,
    /// `--ephemeral`: `node.ephemeral`.
    pub ephemeral: bool,
    /// `--listen`: `api.listen`.
    pub listen: Option<String>,
    /// `--mesh-listen`: `mesh.listen`.
    pub mesh_listen: Option<String>,
    /// `--remote-listen`: `remote.listen`.
    pub remote_listen: Option<String>,
    /// `--advertise`: `mesh.advertise`.
    pub advertise: Option<String>,
    /// `--join`: `mesh.join`.
    pub join: Option<String>,
    /// `--token-file`: `mesh.token_file`.
    pub token_file: Option<PathBuf>,
    /// `--log-level`: `log.level`.
    pub log_level: Option<String>,
    /// `--log-format`: `log.format`.
    pub log_format: Option<String>,
    /// `--agents-max`: `agents.max`.
    pub agents_max: Option<u64>,
}

/// A configuration with the origin of each value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Loaded {
    /// The checked configuration.
    pub config: Config,
    /// Every setting in the order of the example file, with its origin.
    pub origins: Vec<Setting>,
}

/// The configuration is invalid. Nothing was started or written.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The config file cannot be read.
    #[error("error: cannot read config file `{}`", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// Settings are invalid or contradict each other.
    #[error("{}", Report(.0))]
    Refused(Vec<Problem>),
}

impl ConfigError {
    /// All problems that were found; empty when a file cannot be read.
    #[must_use]
    pub fn problems(&self) -> &[Problem] {
        match self {
            Self::Refused(problems) => problems,
            Self::Read { .. } => &[],
        }
    }
}

/// Formats problems, separated by empty lines.
struct Report<'a>(&'a [Problem]);

impl fmt::Display for Report<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, problem) in self.0.iter().enumerate() {
            let gap = if index == 0 { "" } else { "\n\n" };
            write!(f, "{gap}{problem}")?;
        }
        Ok(())
    }
}

/// The effective configuration: flags override `environment`, which overrides the user's file, the
/// system's file and the defaults, in this order.
///
/// `--config` or `CAXTON_CONFIG` names the only file. Without it, `$XDG_CONFIG_HOME/caxton/node.yaml`
/// and `/etc/caxton/node.yaml` are read if they exist.
///
/// # Errors
/// A file cannot be read, or a setting is invalid.
pub fn load(
    flags: &Flags,
    environment: &dyn Fn(&str) -> Option<String>,
) -> Result<Loaded, ConfigError> {
    load_with(flags, environment, Path::new(SYSTEM_FILE))
}

/// [`load`] with the process's environment.
///
/// # Errors
/// As [`load`].
pub fn load_from_system(flags: &Flags) -> Result<Loaded, ConfigError> {
    load(flags, &system_environment)
}

/// [`load_from_system`] for a cluster that is being founded. The system's file counts as that of a production node, because
/// the packaged service sets the mode only in its own environment.
///
/// # Errors
/// As [`load`].
pub fn load_for_founding(flags: &Flags) -> Result<Loaded, ConfigError> {
    let files = read_files(flags, &system_environment, Path::new(SYSTEM_FILE))?;
    let is_of_service = files.iter().any(|(path, _)| path == Path::new(SYSTEM_FILE));
    let mode = variable("node.mode");
    load(flags, &|name| {
        let of_service = || (is_of_service && name == mode).then(|| Mode::Production.to_string());
        system_environment(name).or_else(of_service)
    })
}

/// Whether a configuration, which may be invalid, has `security.ca_provider` or a misspelling of its end.
#[must_use]
pub fn names_ca_provider(flags: &Flags) -> bool {
    let files = read_files(flags, &system_environment, Path::new(SYSTEM_FILE));
    files
        .iter()
        .flatten()
        .any(|(_, text)| file_names_ca_provider(text))
        || system_environment("CAXTON_SECURITY_CA_PROVIDER").is_some_and(|name| !name.is_empty())
}

fn file_names_ca_provider(text: &str) -> bool {
    let tree = yaml::read(text);
    if tree.faults.is_empty() {
        return has_ca_provider(&tree.entries);
    }
    // SECURITY: the tree is incomplete, and a `#` within a line may be quoted. So only whole lines are comments here.
    text.split(['\n', '\r'])
        .any(|line| !line.trim_start().starts_with('#') && line.contains(CA_PROVIDER_STEM))
}

/// Searches all sections, because the setting may be misplaced. Depth is bounded by the YAML module.
fn has_ca_provider(entries: &[Entry]) -> bool {
    // YAML reads `ca_provider:pkcs11` and `ca_provider = pkcs11` as values.
    let is_mistyped = |text: &str| {
        text.split_whitespace()
            .any(|word| word.starts_with(CA_PROVIDER_STEM))
    };
    entries.iter().any(|entry| {
        entry.key.contains(CA_PROVIDER_STEM)
            || match &entry.node {
                Node::Map(inner) => has_ca_provider(inner),
                Node::Scalar { text, .. } => is_mistyped(text),
                Node::List { items, .. } => items.iter().map(String::as_str).any(is_mistyped),
                Node::Null | Node::Refused => false,
            }
    })
}

/// The configuration that a node would have with only this file.
///
/// # Errors
/// The file cannot be read, or a setting in it is invalid.
pub fn validate(path: &Path) -> Result<Loaded, ConfigError> {
    let flags = Flags {
        config: Some(path.to_owned()),
        ..Flags::default()
    };
    load(&flags, &|name| {
        system_environment(name).filter(|_| !name.starts_with("CAXTON_"))
    })
}

/// In settings, invalid UTF-8 becomes replacement characters, which no setting accepts. Other variables with invalid
/// UTF-8 are ignored.
fn system_environment(name: &str) -> Option<String> {
    let value = std::env::var_os(name)?;
    if name.starts_with("CAXTON_") {
        return Some(text::variable(&value.to_string_lossy()).to_owned());
    }
    value.into_string().ok()
}

/// [`load`] with another file of the system.
pub(super) fn load_with(
    flags: &Flags,
    environment: &dyn Fn(&str) -> Option<String>,
    system_file: &Path,
) -> Result<Loaded, ConfigError> {
    let known = known_keys();
    let mut problems = Vec::new();
    let mut files = Vec::new();
    for (path, text) in read_files(flags, environment, system_file)? {
        files.push(File::read(&path, text, &known, &mut problems));
    }
    let mut resolver = Resolver::new(flags.given(), environment, files, problems);
    let config = check(&mut resolver);
    match config {
        Some(config) if resolver.problems.is_empty() => Ok(Loaded {
            config,
            origins: resolver.settings,
        }),
        _ => Err(ConfigError::Refused(resolver.problems)),
    }
}

/// The config files, the one with the highest precedence first.
fn read_files(
    flags: &Flags,
    environment: &dyn Fn(&str) -> Option<String>,
    system_file: &Path,
) -> Result<Vec<(PathBuf, String)>, ConfigError> {
    let variable = || environment("CAXTON_CONFIG").filter(|path| !path.is_empty());
    if let Some(path) = flags
        .config
        .clone()
        .or_else(|| variable().map(PathBuf::from))
    {
        let text = read_file(&path)?;
        return Ok(vec![(path, text)]);
    }
    let user = base_folder(environment, "XDG_CONFIG_HOME", ".config");
    let implicit = user.map(|folder| folder.join("caxton/node.yaml"));
    let mut files = Vec::new();
    for path in implicit.into_iter().chain([system_file.to_owned()]) {
        match read_file(&path) {
            Ok(text) => files.push((path, text)),
            Err(ConfigError::Read { source, .. }) if is_absent(&source) => {}
            // A file that exists but cannot be read is not skipped: it may contain the safe values.
            Err(error) => return Err(error),
        }
    }
    Ok(files)
}

fn is_absent(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::NotFound | io::ErrorKind::NotADirectory
    )
}

fn read_file(path: &Path) -> Result<String, ConfigError> {
    let mut bytes = Vec::new();
    fs::File::open(path)
        .and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes))
        .map_err(|source| ConfigError::Read {
            path: path.to_owned(),
            source,
        })?;
    let refused = |what: String| {
        let place = Position::Named(format!("file {}", path.display()));
        ConfigError::Refused(vec![Problem::new(what, Some(place))])
    };
    if u64::try_from(bytes.len()).is_ok_and(|length| length > FILE_BYTES_MAX) {
        return Err(refused(format!(
            "config file is larger than `{}`",
            show_bytes(FILE_BYTES_MAX)
        )));
    }
    let text = text::decode(&bytes).map_err(|error| refused(error.to_string()))?;
    Ok(text.to_string())
}

/// The keys of all settings.
pub(super) fn known_keys() -> Vec<String> {
    sections::keys()
        .map(str::to_owned)
        .chain(limits::keys())
        .collect()
}

impl Flags {
    fn given(&self) -> Vec<GivenFlag> {
        let data = self.data.as_ref().map(|path| path.display().to_string());
        let token_file = self.token_file.as_ref();
        let token_file = token_file.map(|path| path.display().to_string());
        let ephemeral = self.ephemeral.then(|| "true".to_owned());
        let agents_max = self.agents_max.map(|max| max.to_string());
        [
            ("name", "node.name", self.name.clone()),
            ("data", "node.data", data),
            ("ephemeral", "node.ephemeral", ephemeral),
            ("listen", "api.listen", self.listen.clone()),
            ("mesh-listen", "mesh.listen", self.mesh_listen.clone()),
            ("remote-listen", "remote.listen", self.remote_listen.clone()),
            ("advertise", "mesh.advertise", self.advertise.clone()),
            ("join", "mesh.join", self.join.clone()),
            ("token-file", "mesh.token_file", token_file),
            ("log-level", "log.level", self.log_level.clone()),
            ("log-format", "log.format", self.log_format.clone()),
            ("agents-max", "agents.max", agents_max),
        ]
        .into_iter()
        .filter_map(|(flag, key, text)| {
            Some(GivenFlag {
                flag,
                key,
                text: text?,
            })
        })
        .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::file_names_ca_provider;

    #[test]
    fn ca_provider_is_found_in_settings_and_not_in_comments() {
        for (text, expected) in [
            ("security: {ca_provder: pkcs11}\n", true),
            ("security: {other: 'a #b', ca_provider: pkcs11}\n", true),
            ("security:\n  ca_provider:pkcs11\n", true),
            ("security:\n  # ca_provider: pkcs11\n", false),
            ("node:\n  data: /srv/ca_provider # ca_provider\n", false),
            ("log: ]\nsecurity:\n  ca_provider: pkcs11\n", true),
            ("security:\n  #ca_provider: pkcs11\nlog: [\n", false),
        ] {
            assert_eq!(file_names_ca_provider(text), expected, "{text}");
        }
    }
}
