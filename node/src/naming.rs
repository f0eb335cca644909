//! The name of a node that has none in its configuration, so that all nodes can share one file.

use std::{path::Path, time::SystemTime};

use caxton_capabilities::Name;
use caxton_cluster::{files::Membership, identity::Identity};
use caxton_config::{Config, Mode};
use caxton_store::Store;

/// Names that a development node tries: from node-2 on.
const NODES_TRIED: u16 = 100;

/// Chooses the node's name, unless one is configured.
pub(crate) fn named(mut config: Config, now: SystemTime) -> Config {
    if config.node.mode == Mode::Development {
        return numbered(config);
    }
    if !config.node.name_explicit
        && let Some(name) = of_production(&config, now)
    {
        config.node.name = name;
    }
    config
}

/// A member keeps the name in its certificate, and a new node that joins takes the name of its machine.
fn of_production(config: &Config, now: SystemTime) -> Option<Name> {
    // The start reads these files again, and reports if they are invalid.
    if let Ok(Some(membership)) = Membership::read(&config.node.data, now) {
        return membership.name()?.parse().ok();
    }
    if config.mesh.join.0.is_empty() {
        return None;
    }
    if let Some(files) = &config.node.certificate {
        return Identity::id_in(&files.certificate)
            .ok()??
            .name()
            .parse()
            .ok();
    }
    // The audit log of a node that ran on its own belongs to the default name.
    if config.node.data.join("audit").exists() {
        return None;
    }
    of_host(&std::fs::read_to_string("/proc/sys/kernel/hostname").ok()?)
}

fn of_host(host: &str) -> Option<Name> {
    let label = host
        .trim()
        .split('.')
        .next()?
        .to_lowercase()
        .replace('_', "-");
    // A name has at least three characters.
    let prefix = if label.len() < 3 { "node-" } else { "" };
    let name = format!("{prefix}{label}").parse();
    name.ok().filter(|_| label != "localhost")
}

/// Gives a development node that joins a cluster the first unused name, unless one is configured.
fn numbered(mut config: Config) -> Config {
    let chooses =
        !config.mesh.join.0.is_empty() && !config.node.name_explicit && !config.node.data_explicit;
    let Some(base) = config
        .node
        .data
        .parent()
        .filter(|_| chooses)
        .map(Path::to_owned)
    else {
        return config;
    };
    for number in 2..=NODES_TRIED {
        let Ok(name) = format!("node-{number}").parse::<Name>() else {
            continue;
        };
        let folder = if config.node.ephemeral {
            base.clone()
        } else {
            base.join(name.as_str())
        };
        if config.node.ephemeral || !Store::is_in_use(&folder) {
            (config.node.name, config.node.data) = (name, folder);
            return config;
        }
    }
    config
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_names_become_node_names() {
        for (host, expected) in [
            ("Rack7_B.acme.example\n", Some("rack7-b")),
            ("caxton-0", Some("caxton-0")),
            ("localhost.localdomain", None),
            ("vm", Some("node-vm")),
            ("", None),
        ] {
            assert_eq!(of_host(host).as_ref().map(Name::as_str), expected);
        }
    }
}
