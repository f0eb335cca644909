//! `config/node.yaml` contains every setting with its default and bounds.

use std::collections::BTreeMap;

use super::{Machine, of_file};
use crate::{EXAMPLE, Flags, load::known_keys, resolve::variable};

/// The example with every setting enabled: the `#` before each key removed.
fn uncommented() -> String {
    let line = |line: &str| {
        let text = line.trim_start();
        let indent = line.len() - text.len();
        match text.strip_prefix('#') {
            Some(setting) if setting.starts_with(|c: char| c.is_ascii_lowercase()) => {
                format!("{}{setting}\n", " ".repeat(indent))
            }
            _ => format!("{line}\n"),
        }
    };
    EXAMPLE.lines().map(line).collect()
}

#[test]
fn example_file_changes_no_setting() {
    let plain = Machine::new().load(&Flags::default()).unwrap();
    let loaded = of_file(EXAMPLE).unwrap();
    assert!(
        loaded
            .origins
            .iter()
            .all(|setting| setting.origin.to_string() == "default")
    );
    assert_eq!(loaded.config.messages, plain.config.messages);
}

#[test]
fn example_file_states_the_defaults() {
    let machine = Machine::new().write("node.yaml", uncommented());
    let plain = machine.load(&Flags::default()).unwrap();
    let named = Flags {
        config: Some(machine.path("node.yaml")),
        ..Flags::default()
    };
    let mut loaded = machine
        .load(&named)
        .unwrap_or_else(|error| panic!("{error}"));

    let of = |loaded: &crate::Loaded| -> BTreeMap<String, String> {
        loaded
            .origins
            .iter()
            .map(|setting| (setting.key.clone(), setting.value.clone()))
            .collect()
    };
    assert_eq!(of(&loaded), of(&plain));
    let optional = [
        "node.data",
        "node.labels",
        "encryption.key_file",
        "encryption.previous_key_file",
        "secrets.key_file",
        "secrets.previous_key_file",
        "secrets.directory",
        "backup.to",
        "backup.passphrase_file",
        "backup.s3.region",
        "backup.s3.credentials_file",
        "backup.s3.endpoint",
        "mirror.postgres_url",
        "mirror.postgres_password_file",
        "mirror.redis_url",
        "mirror.redis_password_file",
        "secrets.aws.region",
        "secrets.aws.credentials_file",
        "secrets.aws.endpoint",
        "secrets.key",
        "secrets.previous_key",
        "encryption.key",
        "encryption.previous_key",
        "security.ca_provider",
        "keys.pkcs11.module",
        "keys.pkcs11.token",
        "keys.pkcs11.pin_file",
        "keys.aws_kms.region",
        "keys.aws_kms.credentials_file",
        "keys.aws_kms.endpoint",
        "keys.google_kms.key_ring",
        "keys.google_kms.credentials_file",
        "keys.google_kms.endpoint",
        "egress.allow_private",
        "egress.name_servers",
        "egress.ca_file",
        "egress.proxy",
        "egress.proxy_credentials_file",
        "workers.cgroup",
        "node.certificate_path",
        "node.private_key_path",
        "node.ca_certificate_path",
        "api.tls.certificate",
        "api.tls.key",
        "api.tls.ca",
        "api.public_url",
        "api.trusted_proxies",
        "api.allow_from",
        "api.deny_from",
        "mesh.allow_from",
        "mesh.deny_from",
        "remote.allow_from",
        "remote.deny_from",
        "remote.proxies",
        "auth.jwt.issuer",
        "auth.jwt.audiences",
        "auth.jwt.keys_file",
        "auth.jwt.jwks_url",
        "auth.jwt.jwks_ca_file",
        "auth.jwt.operators",
        "auth.users.issuer",
        "auth.users.audiences",
        "auth.users.operator",
        "auth.users.keys_file",
        "auth.users.jwks_url",
        "auth.users.jwks_ca_file",
        "api.allowed_origins",
        "auth.oidc.issuer",
        "auth.oidc.client_id",
        "auth.oidc.client_secret_file",
        "auth.oidc.redirect_url",
        "alerts.webhook_url",
        "alerts.webhook_secret_file",
        "mesh.advertise",
        "mesh.join",
        "mesh.token_file",
        "remote.listen",
        "remote.advertise",
        "security.ca_passphrase_file",
        "audit.export.address",
        "audit.export.ca",
        "audit.export.file",
    ];
    for setting in &loaded.origins {
        let from_file = setting.origin.to_string().starts_with("file ");
        assert_eq!(
            from_file,
            !optional.contains(&setting.key.as_str()),
            "{} is in the example",
            setting.key
        );
    }
    assert!(loaded.config.api.listen_explicit);
    loaded.config.api.listen_explicit = false;
    loaded.config.mesh.listen_explicit = plain.config.mesh.listen_explicit;
    loaded.config.node.name_explicit = plain.config.node.name_explicit;
    assert_eq!(loaded.config.limits.len(), caxton_sandbox::LIMITS.len());
    loaded.config.limits.clear();
    assert_eq!(loaded.config, plain.config);
}

#[test]
fn example_file_explains_each_setting_once() {
    let mut sections: Vec<(usize, String)> = Vec::new();
    let mut found = Vec::new();
    let mut before = "";
    for line in EXAMPLE.lines() {
        let text = line.trim_start();
        let indent = line.len() - text.len();
        let setting = text
            .strip_prefix('#')
            .filter(|rest| rest.starts_with(|c: char| c.is_ascii_lowercase()));
        if let Some((name, _)) = setting.unwrap_or(text).split_once(':')
            && (setting.is_some() || !text.starts_with('#'))
        {
            sections.retain(|(depth, _)| *depth < indent);
            let path: String = sections
                .iter()
                .map(|(_, name)| format!("{name}."))
                .collect();
            if setting.is_some() {
                assert!(
                    before.trim_start().starts_with("# "),
                    "`{name}` has no comment above it"
                );
                found.push(format!("{path}{name}"));
            } else {
                sections.push((indent, name.to_owned()));
            }
        }
        before = line;
    }
    let mut known = known_keys();
    known.sort();
    found.sort();
    assert_eq!(found, known);
}

#[test]
fn example_file_states_the_bounds() {
    for key in known_keys() {
        // The error for a value that is too large for any setting names the bounds.
        let bound = ["99999TiB", "99999d", "99999999999"]
            .iter()
            .find_map(|huge| {
                let text = Machine::new()
                    .set(&variable(&key), huge)
                    .load(&Flags::default())
                    .err()?
                    .to_string();
                let (_, rest) = text.split_once(", expected ")?;
                Some(rest.lines().next()?.replace('`', ""))
            });
        let Some(bound) = bound else { continue };
        let name = key.rsplit('.').next().unwrap();
        let section = match key.rsplit_once('.') {
            Some((section, _)) => {
                let parts = section.split('.').enumerate();
                parts.fold(EXAMPLE, |text, (depth, part)| {
                    let heading = format!("\n{}{part}:\n", "  ".repeat(depth));
                    let start = text.find(&heading);
                    &text[start.unwrap_or_else(|| panic!("no section `{section}`"))..]
                })
            }
            None => EXAMPLE,
        };
        let end = section
            .find(&format!("#{name}:"))
            .unwrap_or_else(|| panic!("no `{key}`"));
        let comment = section[..end].rsplit("\n\n").next().unwrap();
        assert!(
            comment.contains(&bound),
            "`{key}` accepts {bound}; its comment says: {comment}"
        );
    }
}

#[test]
fn example_file_fits_a_terminal() {
    for line in EXAMPLE.lines() {
        assert!(line.chars().count() <= 120, "{line}");
    }
}
