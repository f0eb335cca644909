//! Names of settings in Caxton's published security architecture. Each is an alias of a setting in
//! [`super::sections`], or a guarantee that cannot be switched off.
//!
//! SECURITY: a value that would weaken a node, or that cannot be honoured, is an error. No value is silently ignored.

use std::collections::BTreeMap;

use super::{
    api_access::Jwt,
    problem::{Mark, Problem},
    resolve::Resolver,
    units::{parse_count, shown},
};

const FORWARD: &str = "security.audit.forward_to_siem";
const METHODS: &str = "security.api.authentication.methods";

/// The meaning of a documented name.
enum Meaning {
    /// An alias of this setting.
    Is(&'static str),
    /// The only accepted value, and why others are rejected.
    Always(&'static str, &'static str),
    /// A rate such as `1000/min`: `api.limits.operator_per_minute`.
    Rate,
    /// Checked by [`check`], together with the settings that it depends on.
    Checked,
}

use Meaning::{Always, Checked, Is, Rate};

const DOCUMENTED: &[(&str, Meaning)] = &[
    (
        "node.rotation.enabled",
        Always(
            "true",
            "a node with an expired certificate is cut off from its cluster",
        ),
    ),
    (
        "node.rotation.check_interval",
        Is("security.check_interval"),
    ),
    (
        "node.rotation.renewal_threshold",
        Is("security.renew_before"),
    ),
    (
        "security.cluster.mtls.enabled",
        Always("true", "nodes always authenticate each other by mutual TLS"),
    ),
    (
        "security.cluster.mtls.ca_cert",
        Is("node.ca_certificate_path"),
    ),
    (
        "security.cluster.mtls.node_cert",
        Is("node.certificate_path"),
    ),
    (
        "security.cluster.mtls.node_key",
        Is("node.private_key_path"),
    ),
    (
        "security.cluster.mtls.verify_peer",
        Always(
            "true",
            "otherwise anyone who reaches the port could join the cluster",
        ),
    ),
    (
        "security.cluster.gossip.encryption",
        Always(
            "true",
            "gossip names every node and agent, so it is always encrypted",
        ),
    ),
    (
        "security.cluster.gossip.key_rotation_interval",
        Is("mesh.key_rotation_interval"),
    ),
    (
        "security.api.tls.enabled",
        Always("true", "API keys would cross the network in the clear"),
    ),
    ("security.api.tls.cert", Is("api.tls.certificate")),
    ("security.api.tls.key", Is("api.tls.key")),
    (
        "security.api.tls.min_version",
        Always("1.3", "earlier versions have no post-quantum key exchange"),
    ),
    (METHODS, Checked),
    (
        "security.api.authentication.jwt.issuer",
        Is("auth.jwt.issuer"),
    ),
    (
        "security.api.authentication.jwt.audience",
        Is("auth.jwt.audiences"),
    ),
    (
        "security.api.rate_limiting.enabled",
        Always(
            "true",
            "to lift only one limit, set `api.limits.operator_per_minute: none`",
        ),
    ),
    ("security.api.rate_limiting.default_limit", Rate),
    (
        "security.agents.require_signed_deployment",
        Is("security.require_signed_deployment"),
    ),
    (
        "security.agents.capability_enforcement",
        Always("strict", "an agent never has a right that was not granted"),
    ),
    (
        "security.agents.sandbox_enforcement",
        Always("strict", "an agent never runs outside its sandbox"),
    ),
    (
        "security.audit.enabled",
        Always("true", "actions that cannot be audited are not performed"),
    ),
    ("security.audit.log_path", Is("audit.export.file")),
    ("security.audit.retention_days", Is("audit.retention_days")),
    (FORWARD, Checked),
];

/// All documented names.
pub(super) fn keys() -> impl Iterator<Item = &'static str> {
    DOCUMENTED.iter().map(|(key, _)| *key)
}

/// Moves the values of one file to the current names. Invalid ones are reported to `refuse`.
pub(super) fn translate(
    values: &mut BTreeMap<String, (String, Mark)>,
    refuse: &mut dyn FnMut(Mark, Problem),
) {
    for (key, meaning) in DOCUMENTED {
        let Some((text, mark)) = values.get(*key).cloned() else {
            continue;
        };
        let (name, text) = match meaning {
            Checked => continue,
            Always(only, why) => {
                if text != *only {
                    let message = format!("`{key}: {}` is not allowed: {why}", shown(&text));
                    refuse(
                        mark,
                        Problem::new(message, None).label(format!("write `{only}`")),
                    );
                }
                values.remove(*key);
                continue;
            }
            Is(name) => (*name, text),
            Rate => match per_minute(&text) {
                Some(count) => ("api.limits.operator_per_minute", count.to_string()),
                None => {
                    let message = format!("`{key}` is not a rate: `{}`", shown(&text));
                    refuse(
                        mark,
                        Problem::new(message, None).label("write for example `1000/min`"),
                    );
                    values.remove(*key);
                    continue;
                }
            },
        };
        values.remove(*key);
        let earlier = values.insert(name.to_owned(), (text.clone(), mark));
        if earlier.is_some_and(|(earlier, _)| earlier != text) {
            let message =
                format!("`{key}` and `{name}` are the same setting, with different values");
            refuse(
                mark,
                Problem::new(message, None).label("remove one of the two"),
            );
        }
    }
}

/// Requests per minute from `1000/min`, `10/s` or `60000/hour`.
fn per_minute(text: &str) -> Option<u64> {
    let (count, unit) = text.split_once('/')?;
    let count = parse_count(count.trim()).ok()?;
    match unit.trim() {
        "s" | "sec" | "second" => count.checked_mul(60),
        "m" | "min" | "minute" => Some(count),
        "h" | "hour" => count.is_multiple_of(60).then_some(count / 60),
        _ => None,
    }
}

/// Checks that `forward_to_siem` fits the export. Returns the warning for an export that needs a collector.
pub(super) fn check_forwarding(from: &mut Resolver<'_>) -> Option<String> {
    let has_receiver = from.is_given("audit.export.address");
    match (from.text(FORWARD).as_deref(), has_receiver) {
        (Some("true"), false) if from.is_given("audit.export.file") => {
            return Some(format!(
                "`{FORWARD}` has no receiver, so the node only appends its events to `log_path`: let the SIEM's collector read that file, or set `audit.export.address`"
            ));
        }
        (Some("true"), false) => from.contradiction(
            &[FORWARD],
            format!("`{FORWARD}` has no receiver"),
            "set a syslog receiver with TLS: `audit.export.address: HOST:PORT` and `audit.export.ca`; or a file for a collector: `log_path`",
        ),
        (Some("false"), true) => from.contradiction(
            &[FORWARD],
            format!("`{FORWARD}` is `false`, but `audit.export.address` names a receiver"),
            "remove one of the two",
        ),
        (None | Some("true" | "false"), _) => {}
        (Some(other), _) => {
            let message = format!("`{FORWARD}` is not `true` or `false`: `{}`", shown(other));
            from.contradiction(&[FORWARD], message, "write `true` or `false`");
        }
    }
    None
}

/// Checks that the documented methods of authentication fit the issuer of JSON Web Tokens.
pub(super) fn check_methods(from: &mut Resolver<'_>, jwt: Option<&Jwt>) {
    let Some(methods) = from.text(METHODS) else {
        return;
    };
    let methods: Vec<&str> = methods.split(',').map(str::trim).collect();
    let wrong = |message: String, help: &str| Some((message, help.to_owned()));
    let is_known = |method: &&str| matches!(*method, "api_key" | "jwt");
    let found = if let Some(other) = methods.iter().find(|method| !is_known(method)) {
        let message = format!("unknown authentication method `{}`", shown(other));
        wrong(
            message,
            "write `[api_key]` or `[api_key, jwt]`; client certificates of the cluster's CA are always accepted",
        )
    } else if !methods.contains(&"api_key") {
        let message = "API keys cannot be disabled: the node's first operator needs one".to_owned();
        wrong(
            message,
            "add `api_key`; to revoke a key use `caxton revoke key`",
        )
    } else if methods.contains(&"jwt") && jwt.is_none() && !from.is_given("auth.jwt.issuer") {
        let message = "`jwt` needs an issuer and its audiences".to_owned();
        wrong(message, "set `auth.jwt.issuer` and `auth.jwt.audiences`")
    } else if !methods.contains(&"jwt") && jwt.is_some() {
        let message =
            "an issuer of JSON Web Tokens is set, but `jwt` is not among the methods".to_owned();
        wrong(message, "add `jwt`, or remove the issuer")
    } else {
        None
    };
    if let Some((message, help)) = found {
        from.contradiction(&[METHODS], message, &help);
    }
}
