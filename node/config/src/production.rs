//! The defaults of a production node that differ from those of a development node, and where its keys are.
//!
//! Decision: only `node.mode` selects defaults. They are not in `/etc/caxton/node.yaml`, because an upgrade can replace that
//! file, and development nodes read it too.

use std::{
    fs,
    path::{self, Path, PathBuf},
};

use super::resolve::Resolver;

/// The key of the data folder for the system's config file. A first installation of the packages creates it.
pub const SERVICE_KEY_FILE: &str = "/etc/caxton/data.key";
/// The folder of the system's config file.
const SYSTEM_FOLDER: &str = "/etc/caxton";
/// The variable in which systemd names the folder of credentials.
pub(super) const CREDENTIALS: &str = "CREDENTIALS_DIRECTORY";
/// A credential's content if its file does not exist.
const ABSENT: &[u8] = b"none";

/// The settings that name a key file, each with the name of its default file.
const DATA_KEY: (&str, &str) = ("encryption.key_file", "data.key");
const SECRETS_KEY: (&str, &str) = ("secrets.key_file", "secrets.key");

const DEFAULTS: [(&str, &str); 5] = [
    ("isolation", "process"),
    ("security.require_protection", "true"),
    ("agents.create_tenants", "false"),
    ("trace.content_bytes", "0B"),
    // The CA of a development node has no passphrase, so no backup may contain it.
    ("backup.with_ca", "true"),
];

/// The key files of a production node that no setting names, and that `caxton cluster init` therefore creates.
///
/// SECURITY: a file that a setting names is never created. It may be missing because its volume is not mounted, and a new key in
/// its place would be lost with the next restart.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DefaultKeys {
    /// The key of the data folder. The node does not start without it.
    pub data: Option<PathBuf>,
    /// The key of tenants' secrets. A node that has not received it yet starts, and cannot open secrets.
    pub secrets: Option<PathBuf>,
}

/// Selects the defaults of production for the settings that are read from now on.
pub(super) fn select(from: &mut Resolver<'_>) -> DefaultKeys {
    let folder = from.last_file().and_then(|file| path::absolute(file).ok());
    let folder = folder.as_deref().and_then(Path::parent);
    let folder = folder.unwrap_or_else(|| Path::new(SYSTEM_FOLDER));
    // A key in a provider is the same setting in another form.
    let default = |(setting, name): (&str, &str), in_provider: &str| {
        let is_named = from.is_given(setting) || from.is_given(in_provider);
        let passed = credential(from.environment, name).map(PathBuf::from);
        (!is_named).then(|| passed.unwrap_or_else(|| folder.join(name)))
    };
    let keys = DefaultKeys {
        data: default(DATA_KEY, "encryption.key"),
        secrets: default(SECRETS_KEY, "secrets.key"),
    };
    for (setting, value) in DEFAULTS {
        from.set_default(setting, value.to_owned());
    }
    if let Some(file) = &keys.data {
        from.set_default(DATA_KEY.0, file.display().to_string());
    }
    if let Some(file) = keys.secrets.as_ref().filter(|file| file.exists()) {
        from.set_default(SECRETS_KEY.0, file.display().to_string());
    }
    keys
}

/// The credential in which the packaged service receives the file that a setting names: its user cannot read the file itself.
pub(super) fn credential_for(
    environment: &dyn Fn(&str) -> Option<String>,
    setting: &str,
    file: &str,
) -> Option<String> {
    let (_, name) = [DATA_KEY, SECRETS_KEY]
        .into_iter()
        .find(|(known, name)| *known == setting && file == format!("{SYSTEM_FOLDER}/{name}"))?;
    credential(environment, name)
}

/// The path of a credential, unless the service has none. One that cannot be read fails the start.
fn credential(environment: &dyn Fn(&str) -> Option<String>, name: &str) -> Option<String> {
    let path = format!("{}/{name}", environment(CREDENTIALS)?);
    let is_absent = !Path::new(&path).exists() || fs::read(&path).is_ok_and(|key| key == ABSENT);
    (!is_absent).then_some(path)
}
