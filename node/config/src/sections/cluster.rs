//! The settings of a node, its cluster and its gateway for devices.

use std::{
    net::{Ipv4Addr, SocketAddr},
    path::PathBuf,
    time::Duration,
};

use caxton_capabilities::Name;

use super::{Isolation, KeyProvider, hours, mins, secs};
use crate::{
    backup::{self, BackupLocation},
    cipher_suites::CipherSuites,
    keys,
    lists::{Labels, Seeds},
    mirror,
    network::{AddressFilter, Networks},
    remote::{self, RemoteListen},
    units::{InvalidValue, parse_count, shown},
    values::{Given, count, duration, optional_address, parsed, path, socket_address, word},
};

words! {
    /// Development or production.
    enum Mode {
        /// For one person on one machine: loopback only, its own CA, keys on this disk.
        Development = "development",
        /// Member of a cluster whose CA has a passphrase, or a single node with certificates of the operator's CA.
        Production = "production",
    }
}

section! {
    /// The section `mesh`, before it is checked.
    pub(crate) struct MeshSettings in "mesh." {
        listen: SocketAddr = "127.0.0.1:7946", socket_address;
        allow_from: Networks = "", parsed;
        deny_from: Networks = "", parsed;
        advertise: Option<SocketAddr> = "", optional_address;
        join: Seeds = "", parsed;
        token_file: Option<PathBuf> = "", path;
        key_rotation_interval: Duration = "24h", duration(secs(1), hours(24 * 30));
    }
}

section! {
    /// The gateway for remote agents: QUIC on one UDP port.
    pub struct Remote in "remote." {
        /// Listen address.
        listen: RemoteListen = "", remote::listen;
        /// See [`Self::filter`].
        allow_from: Networks = "", parsed;
        /// See [`Self::filter`].
        deny_from: Networks = "", parsed;
        /// The addresses of `caxton node proxy`, whose packets name their devices.
        proxies: Networks = "", parsed;
        /// `HOST:PORT` to which devices connect. `None`: the mesh's advertised IP address with the gateway's port.
        advertise: Option<String> = "", remote::advertise;
        /// How often a device proves its key and reports its posture.
        heartbeat_interval: Duration = "10s", duration(secs(1), mins(5));
        /// The age after which the next heartbeat rotates a session token.
        token_rotation: Duration = "30s", duration(secs(1), hours(1));
        /// Validity period of a device's certificate; never above the CA's maximum for leaves.
        certificate_lifetime: Duration = "90d", duration(secs(10), hours(24 * 100));
        /// How long after its certificate has expired a device can still renew it with its key.
        absence_max: Duration = "365d", duration(secs(1), hours(24 * 3_650));
        /// How long a remote agent may take for one message.
        handling_timeout: Duration = "60s", duration(secs(1), hours(1));
        /// Sessions on this node.
        sessions_max: usize = "20000", count(1, 1_000_000);
        /// New connections from one IP address in a second.
        connections_per_s: u32 = "20", count(1, 1_000_000);
        /// The network of tunnel addresses: its first address and the length of its prefix.
        tunnel_network: (Ipv4Addr, u8) = "100.96.0.0/12", remote::tunnel_network;
    }
}

impl Remote {
    /// The addresses that the gateway answers.
    #[must_use]
    pub fn filter(&self) -> AddressFilter {
        AddressFilter {
            allowed: self.allow_from.clone(),
            denied: self.deny_from.clone(),
        }
    }
}

section! {
    /// The replicated state of the cluster.
    pub struct Cluster in "cluster." {
        /// Nodes that vote on changes: 1, 3 or 5.
        voters: usize = "3", voters;
    }
}

section! {
    /// Scheduled backups.
    pub struct Backup in "backup." {
        /// Where they are stored. `None`: there are none.
        to: Option<BackupLocation> = "", backup::location;
        /// The time between two.
        every: Duration = "24h", duration(secs(1), hours(24 * 30));
        /// How many complete ones are kept.
        keep: usize = "14", count(1, 10_000);
        /// The file with the passphrase that encrypts them.
        passphrase_file: Option<PathBuf> = "", path;
        /// Whether they contain the CA.
        with_ca: bool = "false", word;
    }
}

section! {
    /// The copies of the cluster's state in other servers.
    pub struct Mirror in "mirror." {
        /// The database with the tables. `None`: there are none.
        postgres_url: Option<String> = "", mirror::postgres_url;
        /// The file with its password.
        postgres_password_file: Option<PathBuf> = "", path;
        /// The server with the sessions. `None`: they are not copied.
        redis_url: Option<String> = "", mirror::redis_url;
        /// The file with its password.
        redis_password_file: Option<PathBuf> = "", path;
        /// The schema of the tables, and the start of the keys.
        name: String = "caxton", mirror::identifier;
    }
}

/// An odd number of voters: a fourth one survives no more failures than three.
fn voters(given: Given<'_>) -> Result<usize, InvalidValue> {
    match parse_count(given.text)? {
        1 => Ok(1),
        3 => Ok(3),
        5 => Ok(5),
        _ => {
            let what = format!("is not 1, 3 or 5: `{}`", shown(given.text));
            Err(InvalidValue::new(what, "write `3`"))
        }
    }
}

section! {
    /// Certificates of the cluster's own CA.
    pub struct Security in "security." {
        /// Validity period of a node's certificate.
        certificate_lifetime: Duration = "90d", duration(mins(1), hours(24 * 100));
        /// How long before its expiry a certificate is renewed.
        renew_before: Duration = "30d", duration(secs(10), hours(24 * 99));
        /// How often the node checks its certificate.
        check_interval: Duration = "1m", duration(secs(1), hours(24));
        /// The file with the passphrase of the CA in this node's data folder.
        ca_passphrase_file: Option<PathBuf> = "", path;
        /// The provider that has the keys of the CA.
        ca_provider: Option<KeyProvider> = "", keys::provider;
        /// Whether only signed deployments run.
        require_signed_deployment: bool = "true", word;
        /// Whether this node, and each that joins, must have encryption at rest and process isolation.
        require_protection: bool = "false", word;
        /// How long the node works without contact to a majority of the control nodes.
        isolation_max: Duration = "24h", duration(secs(5), hours(24 * 30));
        /// The cipher suites of the API.
        api_cipher_suites: CipherSuites = "all", parsed;
    }
}

section! {
    /// The settings outside any section.
    pub(crate) struct Top in "" {
        isolation: Isolation = "none", word;
        shutdown_grace: Duration = "10s", duration(secs(1), mins(10));
    }
}

section! {
    /// The section `node`, before it is checked.
    pub(crate) struct NodeSettings in "node." {
        mode: Mode = "development", word;
        name: Name = "node-1", parsed;
        data: Option<PathBuf> = "", path;
        ephemeral: bool = "false", word;
        labels: Labels = "", parsed;
        certificate_path: Option<PathBuf> = "", path;
        private_key_path: Option<PathBuf> = "", path;
        ca_certificate_path: Option<PathBuf> = "", path;
    }
}
