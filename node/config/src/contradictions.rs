//! Settings of one section that contradict each other.

use super::{
    resolve::Resolver,
    sections::{Compile, Encryption, Messages, Security},
};

pub(super) fn check_messages(from: &mut Resolver<'_>, messages: &Messages) {
    if messages.backoff_first > messages.backoff_max {
        from.contradiction(
            &["messages.backoff_first", "messages.backoff_max"],
            "`messages.backoff_first` must not be above `messages.backoff_max`",
            "lower the first or raise the second",
        );
    }
    if messages.bytes_max > messages.tenant_in_flight_bytes_max {
        from.contradiction(
            &["messages.tenant_in_flight_bytes_max", "messages.bytes_max"],
            "`messages.tenant_in_flight_bytes_max` must not be below `messages.bytes_max`",
            "a tenant could not send the largest message: raise the first or lower the second",
        );
    }
}

pub(super) fn check_compile(from: &mut Resolver<'_>, compile: &Compile) {
    if compile.cpu_max > compile.wall_max {
        from.contradiction(
            &["compile.cpu_max", "compile.wall_max"],
            "`compile.cpu_max` must not be above `compile.wall_max`",
            "lower the first or raise the second",
        );
    }
}

pub(super) fn check_security(from: &mut Resolver<'_>, security: &Security) {
    if security.renew_before >= security.certificate_lifetime {
        from.contradiction(
            &["security.renew_before", "security.certificate_lifetime"],
            "`security.renew_before` must be below `security.certificate_lifetime`",
            "otherwise each certificate is renewed as soon as it is issued",
        );
    }
    if security.check_interval >= security.renew_before {
        from.contradiction(
            &["security.check_interval", "security.renew_before"],
            "`security.check_interval` must be below `security.renew_before`",
            "otherwise a certificate could expire between two checks",
        );
    }
}

pub(super) fn check_encryption(from: &mut Resolver<'_>, encryption: &Encryption) {
    let previous = match (&encryption.previous_key_file, &encryption.previous_key) {
        (None, None) => return,
        (Some(_), _) => "encryption.previous_key_file",
        (None, Some(_)) => "encryption.previous_key",
    };
    if encryption.key_file.is_none() && encryption.key.is_none() {
        from.contradiction(
            &[previous, "encryption.key_file"],
            format!("`{previous}` is set without `encryption.key_file`"),
            "set `encryption.key_file` or `encryption.key` to the new key: encryption cannot be turned off for a data folder",
        );
    }
}

impl super::Config {
    /// Whether the node has encryption at rest and process isolation.
    #[must_use]
    pub fn is_protected(&self) -> bool {
        let is_encrypted = self.encryption.key_file.is_some() || self.encryption.key.is_some();
        is_encrypted && self.isolation == super::Isolation::Process
    }
}

pub(super) fn check_protection(from: &mut Resolver<'_>, config: &super::Config) {
    if config.security.require_protection && !config.is_protected() {
        from.contradiction(
            &["security.require_protection", "isolation", "encryption.key_file"],
            "`security.require_protection` is true, and this node lacks encryption at rest or process isolation",
            "set `encryption.key_file` or `encryption.key`, and `isolation: process`; to run without one of them, set `security.require_protection: false`",
        );
    }
}
