//! Checks that the configured certificate of the API can be served.

use std::io;

use caxton_config::{Config, Problem};
use caxton_files::full_disk::is_caused_by;

use super::{Identity, with_cause};

/// Where systemd puts the credentials of a service. They exist only while it runs.
const CREDENTIALS: &str = "/run/credentials";

/// Why the node could not serve HTTPS with the files of `api.tls`. A file that the current user cannot read is no
/// problem, because the node's user may be able to.
#[must_use]
pub fn unusable_certificates(config: &Config) -> Vec<Problem> {
    let files = config.api.tls.as_ref();
    let Some(files) = files.filter(|files| !files.key.starts_with(CREDENTIALS)) else {
        return Vec::new();
    };
    let Err(error) = Identity::check_files(files) else {
        return Vec::new();
    };
    let is_denied = |error: &io::Error| error.kind() == io::ErrorKind::PermissionDenied;
    if is_caused_by(&error, is_denied) {
        return Vec::new();
    }
    let message = format!("`api.tls`: {}", with_cause(&error));
    vec![Problem::new(message, None)]
}
