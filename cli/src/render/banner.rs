//! The banner of a node that is ready: identity, certificate authority, data folder and next steps.

use jiff::Timestamp;
use owo_colors::OwoColorize;
use serde::Serialize;
use unicode_width::UnicodeWidthStr;

use crate::{
    render::{table::short_digest, wrapped},
    values::{relative, sanitize, tilde},
};

/// The column in which the values begin.
const INDENT: usize = 12;
/// A value that leaves less room than this for remarks does not move those of the other values.
const REMARK_MIN: usize = 38;

/// The facts in the banner; they do not contain the API key.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Facts {
    /// The node's name.
    pub name: String,
    /// `https://…`
    pub api_url: String,
    /// The address of the console, unless it is disabled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub console_url: Option<String>,
    /// Its SPIFFE id.
    pub spiffe_id: String,
    /// SHA-256 of the root certificate.
    pub ca_fingerprint: String,
    /// Expiry of the root certificate.
    pub ca_expires_at: String,
    /// A PEM file with the certificates to trust.
    pub ca_file: String,
    /// The data folder.
    pub data: String,
    /// Whether the data is kept when the node stops.
    pub persistent: bool,
    /// Whether it is a development node.
    pub development: bool,
    /// Time until the node was ready.
    pub took_us: u64,
    /// The operator whose key is in the context.
    pub operator: String,
    /// The context that was written.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub context: Option<String>,
    /// Its file.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub context_file: Option<String>,
    /// Maximum number of running agents.
    pub agents_max: u64,
    /// The reason for this maximum.
    pub agents_max_reason: String,
    /// The cluster of the node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster: Option<String>,
    /// The address for other nodes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mesh_address: Option<String>,
    /// The address at which remote agents reach it.
    pub gateway: Option<String>,
    /// Notes for the operator.
    pub notes: Vec<String>,
}

/// Draws the banner; paths in `home` are shortened.
#[must_use]
pub fn render(facts: &Facts, home: Option<&str>, width: Option<usize>, now: Timestamp) -> String {
    let kind = if facts.development {
        "development node"
    } else {
        "node"
    };
    let seconds = format!(
        "{}.{:02} s",
        facts.took_us / 1_000_000,
        facts.took_us / 10_000 % 100
    );
    let version = env!("CARGO_PKG_VERSION");
    let mut text = format!(
        "{} caxton {version} {kind} ready in {seconds}\n",
        "✓".green()
    );
    let rows = rows(facts, home, now);
    let room = width.unwrap_or(usize::MAX);
    let values = rows.iter().map(|(_, value, _)| value.width());
    let widest = values
        .filter(|width| INDENT + width + REMARK_MIN <= room)
        .max()
        .unwrap_or_default();
    for (label, value, remark) in &rows {
        let pad = " ".repeat(widest.saturating_sub(value.width()));
        let line = sanitize(&format!("  {label:<9} {value}{pad}  {remark}"), false);
        if line.width() <= room {
            text.push_str(&format!("{}\n", line.trim_end()));
        } else {
            text.push_str(&format!("  {label:<9} {}\n", sanitize(value, false)));
            text.push_str(&wrapped(&" ".repeat(INDENT), remark, room));
        }
    }
    for note in &facts.notes {
        // A command stays on one line, to be copied.
        let room = if note.contains("caxton ") {
            usize::MAX
        } else {
            room
        };
        text.push_str(&wrapped("  ! ", note, room));
    }
    if facts.development {
        text.push_str("  ! development node: loopback only, keys on this disk\n");
    }
    if facts.context.is_some() {
        text.push_str("  next  caxton agent deploy demo:ping · caxton doctor\n");
    } else {
        text.push_str("  next  caxton help production\n");
    }
    text.push_str("  stop  Ctrl-C drains; twice forces\n");
    text
}

fn rows(facts: &Facts, home: Option<&str>, now: Timestamp) -> Vec<(&'static str, String, String)> {
    let expires = format!("expires {}", relative(now, &facts.ca_expires_at));
    let authority = if facts.development {
        "development CA "
    } else {
        "CA "
    };
    let lasts = match (facts.persistent, facts.development) {
        (true, true) => "kept (--ephemeral to discard)",
        (true, false) => "kept",
        (false, _) => "discarded when the node ends",
    };
    let api = format!("{}/api/v1", facts.api_url);
    let openapi = "openapi 3.1: /api/v1/openapi.json";
    let mut rows = vec![
        ("api", api, openapi.to_owned()),
        ("node", facts.name.clone(), facts.spiffe_id.clone()),
        (
            "trust",
            format!("{authority}{}", short_digest(&facts.ca_fingerprint)),
            expires,
        ),
        (
            "ca file",
            tilde(home, &facts.ca_file),
            "for curl --cacert".to_owned(),
        ),
        ("data", tilde(home, &facts.data), lasts.to_owned()),
        (
            "agents",
            format!("{} at once", facts.agents_max),
            facts.agents_max_reason.clone(),
        ),
    ];
    if let Some(url) = &facts.console_url {
        rows.insert(
            1,
            (
                "console",
                url.clone(),
                "sign in: caxton console open".to_owned(),
            ),
        );
    }
    if facts.ca_file.is_empty() {
        rows.retain(|(name, ..)| *name != "ca file");
    }
    if let (Some(cluster), Some(address)) = (&facts.cluster, &facts.mesh_address) {
        rows.push((
            "mesh",
            address.clone(),
            format!("cluster {cluster}, QUIC, post-quantum mutual TLS"),
        ));
    }
    if let Some(address) = &facts.gateway {
        rows.push((
            "gateway",
            address.clone(),
            "UDP, for remote agents".to_owned(),
        ));
    }
    if let (Some(name), Some(file)) = (&facts.context, &facts.context_file) {
        rows.push((
            "context",
            name.clone(),
            format!("{} (0600)", tilde(home, file)),
        ));
    }
    rows
}

#[cfg(test)]
mod tests {
    use super::*;

    fn facts() -> Facts {
        Facts {
            name: "node-1".into(),
            console_url: Some("https://127.0.0.1:8443".into()),
            api_url: "https://127.0.0.1:8443".into(),
            spiffe_id: "spiffe://dev.caxton/node/node-1".into(),
            ca_fingerprint: "9f2c71aa".repeat(8),
            ca_expires_at: "2026-12-21T12:00:00Z".into(),
            ca_file: "/home/me/ca.pem".into(),
            data: "/home/me/data".into(),
            persistent: true,
            development: true,
            took_us: 420_000,
            operator: "dev".into(),
            context: Some("dev".into()),
            context_file: Some("/home/me/dev.yaml".into()),
            agents_max: 10_000,
            agents_max_reason: "vm.max_map_count".into(),
            cluster: Some("dev.caxton".into()),
            mesh_address: Some("127.0.0.1:7946".into()),
            gateway: None,
            notes: vec!["port 8443 is taken: using 8444".into()],
        }
    }

    #[test]
    fn banner_is_aligned_and_complete() {
        let now = "2026-11-21T12:00:00Z".parse().unwrap();
        let plain = anstream::adapter::strip_str(&render(&facts(), Some("/home/me"), None, now))
            .to_string();
        let version = env!("CARGO_PKG_VERSION");
        assert_eq!(
            plain,
            format!(
                "✓ caxton {version} development node ready in 0.42 s\n\
                 \x20 api       https://127.0.0.1:8443/api/v1    openapi 3.1: /api/v1/openapi.json\n\
                 \x20 console   https://127.0.0.1:8443           sign in: caxton console open\n\
                 \x20 node      node-1                           spiffe://dev.caxton/node/node-1\n\
                 \x20 trust     development CA sha256:9f2c71aa…  expires in 30d\n\
                 \x20 ca file   ~/ca.pem                         for curl --cacert\n\
                 \x20 data      ~/data                           kept (--ephemeral to discard)\n\
                 \x20 agents    10000 at once                    vm.max_map_count\n\
                 \x20 mesh      127.0.0.1:7946                   cluster dev.caxton, QUIC, post-quantum mutual TLS\n\
                 \x20 context   dev                              ~/dev.yaml (0600)\n\
                 \x20 ! port 8443 is taken: using 8444\n\
                 \x20 ! development node: loopback only, keys on this disk\n\
                 \x20 next  caxton agent deploy demo:ping · caxton doctor\n\
                 \x20 stop  Ctrl-C drains; twice forces\n"
            )
        );
    }

    #[test]
    fn banner_omits_missing_facts() {
        let production = Facts {
            development: false,
            context: None,
            notes: vec![],
            ..facts()
        };
        let drawn = render(
            &production,
            None,
            None,
            "2026-11-21T12:00:00Z".parse().unwrap(),
        );
        assert!(
            !drawn.contains("development") && !drawn.contains("context"),
            "{drawn}"
        );
        let without_ca_file = Facts {
            ca_file: String::new(),
            ..facts()
        };
        let drawn = render(&without_ca_file, None, None, Timestamp::UNIX_EPOCH);
        assert!(!drawn.contains("ca file"), "{drawn}");
        let ephemeral = Facts {
            persistent: false,
            ..facts()
        };
        assert!(
            render(&ephemeral, None, None, Timestamp::UNIX_EPOCH)
                .contains("discarded when the node ends")
        );
    }

    #[test]
    fn banner_fits_a_terminal_of_80_columns() {
        let drawn = render(&facts(), None, Some(80), Timestamp::UNIX_EPOCH);
        let plain = anstream::adapter::strip_str(&drawn).to_string();
        assert!(plain.lines().all(|line| line.width() <= 80), "{plain}");
        assert!(plain.contains("post-quantum mutual TLS"), "{plain}");
    }
}
