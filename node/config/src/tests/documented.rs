//! Config sections from Caxton's published security architecture.

use std::{path::Path, time::Duration};

use super::of_file;
use crate::{Config, ConfigError, ExportTo};

const SECURITY: &str = r#"security:
  cluster:
    mtls: {enabled: true, ca_cert: /etc/caxton/ca.crt, node_cert: /etc/caxton/certs/node.crt, node_key: /etc/caxton/certs/node.key, verify_peer: true}
    gossip: {encryption: true, key_rotation_interval: 12h}
  api:
    tls: {enabled: true, cert: /etc/caxton/api.crt, key: /etc/caxton/api.key, min_version: "1.3"}
    authentication:
      methods: [api_key, jwt]
      jwt: {issuer: "https://login.example.org", audience: caxton-api}
    rate_limiting: {enabled: true, default_limit: 1000/min}
  agents: {require_signed_deployment: true, capability_enforcement: strict, sandbox_enforcement: strict}
  audit: {enabled: true, log_path: /var/log/caxton/audit.log, retention_days: 90, forward_to_siem: true}
"#;

/// Settings beside that section: the issuer's keys in a file, and the receiver of the audit log.
const REST: &str = "auth: {jwt: {keys_file: jwks.json}}\n\
                    audit: {export: {address: \"siem.example.org:6514\", ca: siem.pem}}\n";

fn loaded(text: &str) -> Config {
    of_file(text)
        .unwrap_or_else(|error| panic!("{error}"))
        .config
}

fn messages(error: &ConfigError) -> Vec<&str> {
    let problems = error.problems().iter();
    problems.map(|problem| problem.message.as_str()).collect()
}

#[test]
fn documented_security_section_takes_effect() {
    let config = loaded(&format!("{SECURITY}{REST}"));
    let own = config.node.certificate.unwrap();
    assert_eq!(own.certificate, Path::new("/etc/caxton/certs/node.crt"));
    assert_eq!(own.key, Path::new("/etc/caxton/certs/node.key"));
    assert_eq!(own.ca.unwrap(), Path::new("/etc/caxton/ca.crt"));
    let tls = config.api.tls.unwrap();
    assert_eq!(tls.certificate, Path::new("/etc/caxton/api.crt"));
    assert_eq!(tls.key, Path::new("/etc/caxton/api.key"));
    assert_eq!(
        config.mesh.key_rotation_interval,
        Duration::from_secs(12 * 3_600)
    );
    assert_eq!(config.api.limits.operator_per_minute, Some(1_000));
    assert!(config.security.require_signed_deployment);
    assert!(config.jwt.is_some());
    assert_eq!(config.audit_retention_days, Some(90));
    let [receiver, file] = config.audit_export.as_slice() else {
        panic!("{:?}", config.audit_export)
    };
    assert!(
        matches!(&receiver.to, ExportTo::Syslog { address, .. } if address == "siem.example.org:6514")
    );
    assert!(
        matches!(&file.to, ExportTo::File(path) if path == Path::new("/var/log/caxton/audit.log"))
    );
}

#[test]
fn forwarding_needs_a_receiver_or_a_file() {
    let [warning] = loaded(SECURITY).warnings.try_into().unwrap();
    assert!(warning.contains("collector read that file"), "{warning}");
    assert!(loaded(&format!("{SECURITY}{REST}")).warnings.is_empty());
    let error =
        of_file(&SECURITY.replace("log_path: /var/log/caxton/audit.log, ", "")).unwrap_err();
    assert_eq!(
        messages(&error),
        ["`security.audit.forward_to_siem` has no receiver"]
    );
}

#[test]
fn values_that_weaken_the_node_are_rejected() {
    for (documented, weaker, reason) in [
        (
            "verify_peer: true",
            "verify_peer: false",
            "could join the cluster",
        ),
        (
            "mtls: {enabled: true",
            "mtls: {enabled: false",
            "mutual TLS",
        ),
        ("encryption: true", "encryption: false", "always encrypted"),
        (
            "tls: {enabled: true, cert",
            "tls: {enabled: false, cert",
            "in the clear",
        ),
        ("\"1.3\"", "\"1.2\"", "post-quantum"),
        (
            "rate_limiting: {enabled: true",
            "rate_limiting: {enabled: false",
            "operator_per_minute",
        ),
        (
            "capability_enforcement: strict",
            "capability_enforcement: permissive",
            "a right",
        ),
        (
            "sandbox_enforcement: strict",
            "sandbox_enforcement: off",
            "outside its sandbox",
        ),
        ("audit: {enabled: true", "audit: {enabled: false", "audited"),
        ("[api_key, jwt]", "[jwt]", "API keys cannot be disabled"),
        ("[api_key, jwt]", "[api_key]", "not among the methods"),
        (
            "[api_key, jwt]",
            "[api_key, jwt, password]",
            "unknown authentication method",
        ),
        ("1000/min", "1000", "not a rate"),
        (
            "forward_to_siem: true",
            "forward_to_siem: false",
            "names a receiver",
        ),
    ] {
        let text = format!("{SECURITY}{REST}").replace(documented, weaker);
        let error = of_file(&text).expect_err(weaker);
        let found = messages(&error);
        assert!(
            found.len() == 1 && found[0].contains(reason),
            "{weaker}: {found:?}"
        );
    }
}

#[test]
fn documented_certificate_section_takes_effect() {
    let config = loaded(
        "node:
  certificate_path: /etc/caxton/certs/node.crt
  private_key_path: /etc/caxton/certs/node.key
  ca_certificate_path: /etc/caxton/certs/ca.crt
  rotation: {enabled: true, check_interval: 12h, renewal_threshold: 20d}
",
    );
    assert!(config.node.certificate.is_some());
    assert_eq!(
        config.security.check_interval,
        Duration::from_secs(12 * 3_600)
    );
    assert_eq!(
        config.security.renew_before,
        Duration::from_secs(20 * 86_400)
    );
}

#[test]
fn setting_and_its_alias_must_have_the_same_value() {
    let twice =
        |limit: u32| format!("{SECURITY}{REST}api: {{limits: {{operator_per_minute: {limit}}}}}\n");
    loaded(&twice(1_000));
    let error = of_file(&twice(500)).unwrap_err();
    assert!(
        messages(&error)[0].contains("the same setting, with different values"),
        "{error}"
    );
}
