//! The packaged service passes [`SERVICE_KEY_FILE`] to the node as a credential. With it the node is protected by default.
//!
//! These defaults are not in `/etc/caxton/node.yaml`, because an upgrade can replace that file, and development nodes read it too.

use std::{fs, path::Path};

/// A first installation of the packages creates it.
pub const SERVICE_KEY_FILE: &str = "/etc/caxton/data.key";
/// The variable in which systemd names the folder of credentials.
pub(super) const CREDENTIALS: &str = "CREDENTIALS_DIRECTORY";
/// The credential's content if the file does not exist.
const ABSENT: &[u8] = b"none";

/// The path of the credential, unless the service has none. One that cannot be read fails the start.
pub(super) fn credential(environment: &dyn Fn(&str) -> Option<String>) -> Option<String> {
    let path = format!("{}/data.key", environment(CREDENTIALS)?);
    let is_absent = !Path::new(&path).exists() || fs::read(&path).is_ok_and(|key| key == ABSENT);
    (!is_absent).then_some(path)
}
