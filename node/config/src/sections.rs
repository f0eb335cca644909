//! Every setting: its name, type, default and bounds, one line each.
//!
//! `config/node.yaml` explains them to operators; a test compares the two.

use std::{
    net::{Ipv4Addr, SocketAddr},
    path::PathBuf,
    time::Duration,
};

use caxton_capabilities::Name;

use super::{
    api_access::{Algorithms, Names, Networks, RateMax, rate},
    console,
    external::{AllowedAddresses, label, list},
    keys::{self, KeyReference},
    lists::{Labels, Seeds},
    remote::{self, RemoteListen},
    resolve::Resolver,
    units::{InvalidValue, parse_count},
    values::{
        Given, Words, bytes, count, duration, optional_address, parsed, path, socket_address,
        visible, word,
    },
};
use crate::identities::Identities;

/// Defines a section's struct, its keys and its `read` function from lines of the form
/// `name: type = default, parser;`.
macro_rules! section {
    ($(#[$doc:meta])* $vis:vis struct $section:ident in $prefix:literal {
        $( $(#[$field_doc:meta])* $name:ident: $type:ty = $default:literal, $reader:expr; )*
    }) => {
        $(#[$doc])*
        #[derive(Clone, Debug, PartialEq, Eq)]
        $vis struct $section { $( $(#[$field_doc])* pub $name: $type, )* }

        impl $section {
            pub(super) const KEYS: &'static [&'static str] =
                &[ $( concat!($prefix, stringify!($name)), )* ];

            /// `None` when a value is invalid; the problems are in the resolver.
            pub(super) fn read(from: &mut Resolver<'_>) -> Option<Self> {
                $( let $name = from.read(concat!($prefix, stringify!($name)), $default, $reader); )*
                Some(Self { $( $name: $name?, )* })
            }
        }
    };
}

/// Defines an enum whose values are words in the file.
macro_rules! words {
    ($(#[$doc:meta])* enum $type:ident { $( $(#[$variant_doc:meta])* $variant:ident = $word:literal, )* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum $type { $( $(#[$variant_doc])* $variant, )* }

        impl Words for $type {
            const WORDS: &'static [(&'static str, Self)] = &[ $( ($word, Self::$variant), )* ];
        }

        impl std::fmt::Display for $type {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(match self { $( Self::$variant => $word, )* })
            }
        }
    };
}

words! {
    /// Development or production.
    enum Mode {
        /// For one person on one machine: loopback only, its own CA, keys on this disk.
        Development = "development",
        /// Member of a cluster whose CA has a passphrase, or a single node with certificates of the operator's CA.
        Production = "production",
    }
}

words! {
    /// The minimum level of logged lines.
    enum LogLevel {
        /// A person must act.
        Error = "error",
        /// Unexpected, went on.
        Warn = "warn",
        /// The node changed state.
        Info = "info",
        /// Each message.
        Debug = "debug",
        /// Each step of each message.
        Trace = "trace",
    }
}

words! {
    /// The format of log lines.
    enum LogFormat {
        /// Pretty on a terminal, JSON otherwise.
        Auto = "auto",
        /// Readable text.
        Pretty = "pretty",
        /// One JSON object per line.
        Json = "json",
    }
}

/// The maximum number of agents on a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AgentsMax {
    /// As many as memory and address space allow, calculated at start.
    Auto,
    /// This many.
    Count(usize),
}

fn agents_max(given: Given<'_>) -> Result<AgentsMax, InvalidValue> {
    if given.text == "auto" {
        return Ok(AgentsMax::Auto);
    }
    if parse_count(given.text).is_err() {
        let what = format!(
            "is not `auto` or a number: `{}`",
            super::units::shown(given.text)
        );
        return Err(InvalidValue::new(
            what,
            "write `auto` or a number, as in `1000`",
        ));
    }
    count(1, 1_000_000)(given).map(AgentsMax::Count)
}

const KIB: u64 = 1 << 10;
const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;

const fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

const fn secs(count: u64) -> Duration {
    Duration::from_secs(count)
}

const fn mins(count: u64) -> Duration {
    secs(count * 60)
}

const fn hours(count: u64) -> Duration {
    mins(count * 60)
}

section! {
    /// The section `mesh`, before it is checked.
    pub(super) struct MeshSettings in "mesh." {
        listen: SocketAddr = "127.0.0.1:7946", socket_address;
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

section! {
    /// The replicated state of the cluster.
    pub struct Cluster in "cluster." {
        /// Nodes that vote on changes: 1, 3 or 5.
        voters: usize = "3", voters;
    }
}

/// An odd number of voters: a fourth one survives no more failures than three.
fn voters(given: Given<'_>) -> Result<usize, InvalidValue> {
    match parse_count(given.text)? {
        1 => Ok(1),
        3 => Ok(3),
        5 => Ok(5),
        _ => {
            let what = format!("is not 1, 3 or 5: `{}`", super::units::shown(given.text));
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
        /// How long the node works without contact to a majority of the control nodes.
        isolation_max: Duration = "24h", duration(secs(5), hours(24 * 30));
    }
}

section! {
    /// The settings outside any section.
    pub(super) struct Top in "" {
        isolation: Isolation = "none", word;
        shutdown_grace: Duration = "10s", duration(secs(1), mins(10));
    }
}

section! {
    /// The section `node`, before it is checked.
    pub(super) struct NodeSettings in "node." {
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

section! {
    /// The section `api` without `api.tls`, before it is checked.
    pub(super) struct ApiSettings in "api." {
        listen: SocketAddr = "127.0.0.1:8443", socket_address;
        connections_max: usize = "1024", count(1, 65_536);
        body_bytes_max: usize = "16MiB", bytes(KIB, 256 * MIB);
        program_bytes_max: usize = "64MiB", bytes(64 * KIB, 256 * MIB);
        header_timeout: Duration = "10s", duration(ms(100), mins(5));
        request_timeout: Duration = "30s", duration(ms(100), mins(10));
        keep_alive: Duration = "60s", duration(secs(1), hours(1));
        trusted_proxies: Networks = "", parsed;
        classical_certificates: bool = "true", word;
    }
}

section! {
    /// The section `api.limits`, before it is checked.
    pub(super) struct LimitSettings in "api.limits." {
        operator_per_minute: RateMax = "auto", rate;
        emergency_per_minute: RateMax = "auto", rate;
        unknown_per_minute: RateMax = "auto", rate;
        unknown_in_all_per_minute: RateMax = "auto", rate;
        new_agents_per_hour: RateMax = "auto", rate;
        messages_per_second: RateMax = "auto", rate;
    }
}

section! {
    /// The section `auth.jwt`, before it is checked.
    pub(super) struct JwtSettings in "auth.jwt." {
        issuer: String = "", visible;
        audiences: Names = "", parsed;
        algorithms: Algorithms = "ES256, EdDSA, Ed25519, RS256, PS256", parsed;
        keys_file: Option<PathBuf> = "", path;
        jwks_url: String = "", visible;
        jwks_ca_file: Option<PathBuf> = "", path;
        jwks_refresh: Duration = "10m", duration(mins(1), hours(24));
        operators: Identities = "", parsed;
    }
}

section! {
    /// The provider of OpenID Connect with which operators sign in to the console.
    pub struct Oidc in "auth.oidc." {
        /// The provider's URL, exactly as in `iss`. `None`: no provider.
        issuer: Option<String> = "", console::https_url;
        /// The id of the console at the provider.
        client_id: String = "", visible;
        /// The file with the client's secret. `None`: a public client.
        client_secret_file: Option<PathBuf> = "", path;
        /// The requested scopes.
        scopes: Names = "openid", parsed;
        /// Where the provider sends the browser. `None`: the address by which the browser has reached the node.
        redirect_url: Option<String> = "", console::https_url;
    }
}

section! {
    /// The web console.
    pub struct Console in "console." {
        /// Whether the node serves it.
        enabled: bool = "true", word;
        /// A session ends after this time without a request of its operator.
        idle_timeout: Duration = "30m", duration(secs(1), hours(24));
        /// A session ends this long after its start.
        session_max: Duration = "12h", duration(mins(1), hours(24));
        /// Failed attempts in a row that lock a password.
        lockout_attempts: u32 = "5", count(1, 100);
        /// How long it is locked.
        lockout_duration: Duration = "30m", duration(secs(1), hours(24));
    }
}

section! {
    /// Security alerts.
    pub struct Alerts in "alerts." {
        /// Whether rules raise alerts from audit events.
        enabled: bool = "true", word;
        /// Denials of one actor within `window` that raise an alert.
        denials: u64 = "10", count(2, 1_000_000);
        /// The time in which denials are counted, and an alert is not repeated.
        window: Duration = "5m", duration(mins(2), hours(24));
        /// The receiver of alerts.
        webhook_url: Option<String> = "", console::webhook_url;
        /// The file with the secret that signs them.
        webhook_secret_file: Option<PathBuf> = "", path;
    }
}

section! {
    /// The section `api.tls`, before it is checked.
    pub(super) struct TlsSettings in "api.tls." {
        certificate: Option<PathBuf> = "", path;
        key: Option<PathBuf> = "", path;
        ca: Option<PathBuf> = "", path;
    }
}

section! {
    /// Logging.
    pub struct Log in "log." {
        /// The minimum level of logged lines.
        level: LogLevel = "info", word;
        /// Readable text or JSON.
        format: LogFormat = "auto", word;
    }
}

section! {
    /// Messages between agents.
    pub struct Messages in "messages." {
        /// The largest message, content and texts together.
        bytes_max: usize = "8MiB", bytes(KIB, 64 * MIB);
        /// Messages that wait for one agent; further ones are answered `refuse` with `busy`.
        mailbox_max: usize = "1024", count(1, 65_536);
        /// Bytes of all messages of one tenant in flight on this node; never below `bytes_max`.
        tenant_in_flight_bytes_max: usize = "64MiB", bytes(MIB, 16 * GIB);
        /// Delivery attempts before a message becomes a dead letter.
        attempts_max: u32 = "4", count(1, 100);
        /// The pause before the second attempt; each further one is twice as long.
        backoff_first: Duration = "100ms", duration(ms(1), mins(1));
        /// The longest pause between two attempts; never below `backoff_first`.
        backoff_max: Duration = "10s", duration(ms(1), hours(1));
        /// Open conversations of one agent under its protocols; a further one closes the oldest.
        conversation_max: usize = "1024", count(1, 1_000_000);
    }
}

section! {
    /// The agents of a node and their supervision.
    pub struct Agents in "agents." {
        /// The maximum number of agents.
        max: AgentsMax = "auto", agents_max;
        /// Whether the first agent of an unknown tenant creates it.
        create_tenants: bool = "true", word;
        /// Versions of an agent's program that are kept for a rollback.
        versions_kept: usize = "20", count(1, 1_000);
        /// Crashes within `restart_period` after which an agent is restarted; one more stops it.
        restart_intensity: u32 = "5", count(0, 1_000);
        /// The time in which crashes are counted.
        restart_period: Duration = "10s", duration(secs(1), hours(1));
        /// The priority of a reaction after its first 2 ms.
        long_reaction_priority: LongReactionPriority = "auto", word;
    }
}

words! {
    /// The priority of long reactions among the threads of the machine.
    enum LongReactionPriority {
        /// `idle` on a production node, and `normal` on a development node, which shares its machine with other work.
        Auto = "auto",
        /// They get only processor time that nothing else wants, and never delay a short reaction.
        Idle = "idle",
        /// They share the cores with other threads.
        Normal = "normal",
    }
}

impl LongReactionPriority {
    /// Whether it is idle priority on a node in this mode.
    #[must_use]
    pub fn is_idle(self, mode: Mode) -> bool {
        self == Self::Idle || (self == Self::Auto && mode == Mode::Production)
    }
}

section! {
    /// Compilation of programs, in a separate process.
    pub struct Compile in "compile." {
        /// CPU time of one compilation; never above `wall_max`.
        cpu_max: Duration = "45s", duration(secs(1), mins(10));
        /// Wall-clock time of one compilation.
        wall_max: Duration = "60s", duration(secs(1), hours(1));
        /// Address space of the compiling process, in bytes.
        address_space_max: u64 = "4GiB", bytes(256 * MIB, 64 * GIB);
        /// Concurrent compilations.
        at_once: usize = "1", count(1, 64);
        /// Queued compilations; further ones are rejected.
        queue_max: usize = "16", count(0, 1_024);
        /// Disk space for compiled programs; the least recently loaded are deleted first.
        cache_bytes_max: u64 = "2GiB", bytes(64 * MIB, 1024 * GIB);
    }
}

section! {
    /// The store on disk.
    pub struct Store in "store." {
        /// Page cache of the store.
        cache_bytes: usize = "32MiB", bytes(MIB, 16 * GIB);
        /// Size of one agent's keys and values.
        kv_bytes_max_per_agent: u64 = "256MiB", bytes(64 * KIB, 64 * GIB);
        /// Undeliverable messages that are kept; the oldest is deleted first.
        dead_letters_max: u64 = "10000", count(0, 10_000_000);
        /// How long message ids are remembered, so that duplicates are not delivered.
        dedupe_window: Duration = "24h", duration(mins(1), hours(24 * 30));
        /// Disk space for the idempotency keys of one ledger; `None` for `auto`.
        idempotency_bytes_max: Option<u64> = "auto", bytes_or_auto;
    }
}

fn bytes_or_auto(given: Given<'_>) -> Result<Option<u64>, InvalidValue> {
    if given.text.eq_ignore_ascii_case("auto") {
        return Ok(None);
    }
    bytes(64 * KIB, 16_384 * GIB)(given).map(Some)
}

impl Store {
    /// The disk space that one idempotency key counts as.
    pub const KEY_DISK_BYTES: u64 = 320;

    /// The disk space for the idempotency keys of one ledger. `auto` holds 1,000 a second for the window.
    #[must_use]
    pub fn idempotency_bytes(&self) -> u64 {
        let auto = self.dedupe_window.as_secs() * 1_000 * Self::KEY_DISK_BYTES;
        self.idempotency_bytes_max.unwrap_or(auto)
    }
}

section! {
    /// Encryption of the data folder.
    pub struct Encryption in "encryption." {
        /// The file with the key-encryption key; without it nothing is encrypted.
        key_file: Option<PathBuf> = "", path;
        /// The file with the key that `key_file` replaces.
        previous_key_file: Option<PathBuf> = "", path;
        /// Instead of `key_file`: a key in a provider.
        key: Option<KeyReference> = "", keys::reference;
        /// Instead of `previous_key_file`.
        previous_key: Option<KeyReference> = "", keys::reference;
        /// The age at which the data key is rotated.
        rotate_after: Duration = "90d", duration(secs(1), hours(24 * 365));
    }
}

section! {
    /// The keys and files of tenants' secrets.
    pub struct SecretSettings in "secrets." {
        /// The file with the key-encryption key.
        key_file: Option<PathBuf> = "", path;
        /// The file with a key that only opens.
        previous_key_file: Option<PathBuf> = "", path;
        /// Instead of `key_file`: a key in a provider.
        key: Option<KeyReference> = "", keys::reference;
        /// A key in a provider that only opens.
        previous_key: Option<KeyReference> = "", keys::reference;
        /// The age at which data keys are rotated, and values are due.
        rotate_after: Duration = "90d", duration(secs(1), hours(24 * 365));
        /// The files of secrets that the cluster does not store.
        directory: Option<PathBuf> = "", path;
    }
}

section! {
    /// The earlier names of `keys.pkcs11`, `secrets.key` and `secrets.previous_key`.
    pub(super) struct FormerToken in "secrets.pkcs11." {
        module: Option<PathBuf> = "", path;
        token: String = "", label;
        pin_file: Option<PathBuf> = "", path;
        key: String = "", label;
        previous_key: String = "", label;
    }
}

words! {
    /// Who keeps a key outside the node.
    enum KeyProvider {
        /// A token, such as a hardware security module.
        Pkcs11 = "pkcs11",
        /// AWS Key Management Service.
        AwsKms = "aws-kms",
        /// Google Cloud Key Management Service.
        GoogleKms = "google-kms",
    }
}

section! {
    /// A PKCS#11 token.
    pub struct Pkcs11Settings in "keys.pkcs11." {
        /// Its library.
        module: Option<PathBuf> = "", path;
        /// Its label.
        token: String = "", label;
        /// The file with the user's PIN.
        pin_file: Option<PathBuf> = "", path;
    }
}

section! {
    /// AWS KMS.
    pub struct AwsKmsSettings in "keys.aws_kms." {
        /// The region of the keys.
        region: String = "", keys::region;
        /// The file with the credentials.
        credentials_file: Option<PathBuf> = "", path;
        /// Instead of the region's public endpoint.
        endpoint: Option<String> = "", keys::endpoint;
    }
}

words! {
    /// Where Google Cloud KMS creates keys.
    enum ProtectionLevel {
        /// In hardware security modules.
        Hsm = "hsm",
        /// In software.
        Software = "software",
    }
}

section! {
    /// Google Cloud KMS.
    pub struct GoogleKmsSettings in "keys.google_kms." {
        /// The resource name of the key ring.
        key_ring: String = "", keys::key_ring;
        /// The file with the credentials.
        credentials_file: Option<PathBuf> = "", path;
        /// Of new keys.
        protection_level: ProtectionLevel = "hsm", word;
        /// Instead of the public endpoint.
        endpoint: Option<String> = "", keys::endpoint;
    }
}

section! {
    /// Connections of agents to servers outside the cluster.
    pub struct Egress in "egress." {
        /// Addresses that are not public, and that they may still connect to.
        allow_private: Vec<AllowedAddresses> = "", list;
        /// Empty: those of the system.
        name_servers: Vec<SocketAddr> = "", list;
        /// CA certificates besides those of the system.
        ca_file: Option<PathBuf> = "", path;
        /// The proxy for HTTPS to public servers.
        proxy: Option<String> = "", console::proxy_url;
        /// File with `USER:PASSWORD` for it.
        proxy_credentials_file: Option<PathBuf> = "", console::credentials_file;
        /// Calls at a time.
        calls_max: usize = "4096", count(1, 65_536);
        /// Calls of one tenant at a time.
        tenant_calls_max: usize = "1024", count(1, 65_536);
    }
}

words! {
    /// Where programs run.
    enum Isolation {
        /// In the node's process.
        None = "none",
        /// In a worker process for each tenant.
        Process = "process",
    }
}

section! {
    /// The worker processes of `isolation: process`.
    pub struct Workers in "workers." {
        /// The control group in which each worker gets its own.
        cgroup: Option<PathBuf> = "", path;
        /// The memory limit of that group.
        memory_bytes_max: u64 = "4GiB", bytes(32 * MIB, 1024 * GIB);
    }
}

section! {
    /// Message traces and agent logs.
    pub struct Trace in "trace." {
        /// Hops that are kept; the oldest is deleted first.
        hops_max: usize = "65536", count(0, 16_777_216);
        /// Disk space for hops, which are loaded at start; with 0B they are kept only in memory.
        disk_bytes_max: u64 = "16MiB", bytes(0, 64 * GIB);
        /// Bytes of each message's content that are kept with its trace; with 0B none.
        content_bytes: usize = "1KiB", bytes(0, 16 * KIB);
        /// Disk space for the log lines of agents; with 0B they are kept only in memory.
        log_disk_bytes_max: u64 = "16MiB", bytes(0, 64 * GIB);
    }
}

words! {
    /// The format of exported audit entries.
    enum ExportForm {
        /// The stored line.
        Syslog = "syslog",
        /// An object with the stored line, its sequence number and its hash.
        Ndjson = "ndjson",
        /// An OCSF document.
        Ocsf = "ocsf",
    }
}

words! {
    /// When the audit event of a permitted message is written. Other permitted actions always wait for theirs.
    enum MessageAudit {
        /// Before the message is accepted.
        Before = "before",
        /// Within 100 ms after the message is accepted.
        Background = "background",
        /// As a count and a hash for each sender, receiver and second.
        Summary = "summary",
    }
}

section! {
    /// The section `audit` without `audit.export`, before it is checked.
    pub(super) struct AuditSettings in "audit." {
        messages: MessageAudit = "background", word;
        retention_days: Option<u32> = "auto", days;
    }
}

/// `auto` or a number of days.
fn days(given: Given<'_>) -> Result<Option<u32>, InvalidValue> {
    if given.text == "auto" {
        return Ok(None);
    }
    if parse_count(given.text).is_err() {
        let what = format!(
            "is not `auto` or a number: `{}`",
            super::units::shown(given.text)
        );
        return Err(InvalidValue::new(
            what,
            "write `auto` or a number of days, as in `90`",
        ));
    }
    count(1, 3_650)(given).map(Some)
}

section! {
    /// The section `audit.export`, before it is checked.
    pub(super) struct AuditExport in "audit.export." {
        address: Seeds = "", parsed;
        ca: Option<PathBuf> = "", path;
        file: Option<PathBuf> = "", path;
        format: ExportForm = "syslog", word;
    }
}

section! {
    /// Metrics for monitoring.
    pub struct Metrics in "metrics." {
        /// Whether `/metrics` is served.
        enabled: bool = "true", word;
    }
}

/// Settings with several values: a YAML list, or one line separated by commas.
pub(super) const LISTS: &[&str] = &[
    "api.trusted_proxies",
    "auth.jwt.audiences",
    "auth.jwt.algorithms",
    "auth.oidc.scopes",
    "egress.allow_private",
    "egress.name_servers",
    "mesh.join",
    "security.api.authentication.methods",
    "security.api.authentication.jwt.audience",
];

/// The same, separated by semicolons because the values contain commas.
pub(super) const LISTS_OF_LISTS: &[&str] = &["auth.jwt.operators"];

/// The keys of all settings except the sandbox's limits.
pub(super) fn keys() -> impl Iterator<Item = &'static str> {
    let all = [
        NodeSettings::KEYS,
        ApiSettings::KEYS,
        TlsSettings::KEYS,
        LimitSettings::KEYS,
        JwtSettings::KEYS,
        Oidc::KEYS,
        Console::KEYS,
        MeshSettings::KEYS,
        Remote::KEYS,
        Cluster::KEYS,
        Security::KEYS,
        Top::KEYS,
        Log::KEYS,
        Messages::KEYS,
        Agents::KEYS,
        Compile::KEYS,
        Store::KEYS,
        Encryption::KEYS,
        SecretSettings::KEYS,
        FormerToken::KEYS,
        Pkcs11Settings::KEYS,
        AwsKmsSettings::KEYS,
        GoogleKmsSettings::KEYS,
        Egress::KEYS,
        Workers::KEYS,
        Trace::KEYS,
        AuditSettings::KEYS,
        AuditExport::KEYS,
        Metrics::KEYS,
        Alerts::KEYS,
    ];
    all.into_iter().flatten().copied()
}
