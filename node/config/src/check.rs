//! The checked configuration, and what must hold between settings.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};

use caxton_capabilities::Name;

use super::{
    api_access::{ApiLimits, Jwt, jwt_of, limits_of},
    aws::{self, AwsSettings},
    backup,
    console::{self, OtelVariables},
    contradictions::{
        check_compile, check_encryption, check_messages, check_protection, check_security,
    },
    documented,
    external::{self, ToolCommand},
    keys::{self, KeyProviders},
    limits,
    lists::{Labels, Seeds},
    network::{AddressFilter, Networks},
    production::{self, DefaultKeys},
    remote::RemoteListen,
    resolve::{Origin, Resolver, Summary},
    sections::{
        Agents, Alerts, ApiSettings, AuditExport, AuditRetention, AuditSettings, Backup, Cluster,
        Compile, Console, Egress, Encryption, ExportForm, Isolation, JwtSettings, LimitSettings,
        Log, MeshSettings, MessageAudit, Messages, Metrics, Mirror, Mode, NodeSettings, Oidc,
        Remote, SecretSettings, Security, Store, TlsSettings, Top, Trace, UserSettings, Workers,
    },
    users::{Origins, Users, users_of},
};

/// Where a production node keeps its data: systemd's `StateDirectory=caxton`.
const PRODUCTION_DATA: &str = "/var/lib/caxton";

/// The checked configuration of a node. Each part of the node receives its own struct.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// Identity and data folder.
    pub node: Node,
    /// The management API.
    pub api: Api,
    /// The trusted issuer of JSON Web Tokens; without it no token is valid.
    pub jwt: Option<Jwt>,
    /// The end users of an application; without them only operators are authenticated.
    pub users: Option<Users>,
    /// The console's identity provider.
    pub oidc: Oidc,
    /// The web console.
    pub console: Console,
    /// Security alerts.
    pub alerts: Alerts,
    /// The export by OTLP.
    pub otel: OtelVariables,
    /// Connections to the other nodes.
    pub mesh: Mesh,
    /// The gateway for remote agents.
    pub remote: Remote,
    /// The replicated state of the cluster.
    pub cluster: Cluster,
    /// Certificates of the cluster's own CA.
    pub security: Security,
    /// How long stopping may take before remaining agents are killed.
    pub shutdown_grace: Duration,
    /// Logging.
    pub log: Log,
    /// Messages between agents.
    pub messages: Messages,
    /// The agents and their supervision.
    pub agents: Agents,
    /// Program limits that differ from the sandbox's defaults, each in its own unit.
    pub limits: BTreeMap<String, u64>,
    /// Compilation of programs.
    pub compile: Compile,
    /// The store on disk.
    pub store: Store,
    /// Scheduled backups.
    pub backup: Backup,
    /// S3, if backups can be stored in it or read from it.
    pub s3: Option<AwsSettings>,
    /// The copies of the cluster's state in PostgreSQL and Redis.
    pub mirror: Mirror,
    /// Encryption of the data folder.
    pub encryption: Encryption,
    /// The key files that no setting names.
    pub default_keys: DefaultKeys,
    /// The keys and files of tenants' secrets.
    pub secrets: SecretSettings,
    /// AWS Secrets Manager, if secrets can be read from it.
    pub secrets_manager: Option<AwsSettings>,
    /// Who keeps keys outside the node.
    pub keys: KeyProviders,
    /// Connections of agents to servers outside the cluster.
    pub egress: Egress,
    /// The commands that can be added as tools.
    pub tool_commands: BTreeMap<Name, ToolCommand>,
    /// Where programs run.
    pub isolation: Isolation,
    /// The worker processes in which they can run.
    pub workers: Workers,
    /// Message traces and agent logs.
    pub trace: Trace,
    /// When the audit event of a permitted message is written.
    pub audit_messages: MessageAudit,
    /// Days for which the audit log keeps the text of its events. `None`: depends on the type of event.
    pub audit_retention_days: Option<u32>,
    /// The same for single categories.
    pub audit_retention: AuditRetention,
    /// The size of the audit log at which messages are refused. `None`: half of its disk.
    pub audit_bytes_max: Option<u64>,
    /// Receivers of the audit log.
    pub audit_export: Vec<Export>,
    /// Metrics for monitoring.
    pub metrics: Metrics,
    /// What is accepted, but works only if the operator does something more.
    pub warnings: Vec<String>,
    /// A summary that is logged and audited instead of the values.
    pub summary: Summary,
}

/// One receiver of the audit log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Export {
    /// Its address or file.
    pub to: ExportTo,
    /// The format of each entry.
    pub format: ExportForm,
}

/// Where the audit log is exported to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExportTo {
    /// A syslog receiver, over TLS.
    Syslog {
        /// `HOST:PORT`.
        address: String,
        /// PEM file with the CA of its certificate.
        ca: PathBuf,
    },
    /// Entries are appended to this file.
    File(PathBuf),
}

/// Identity and data folder of the node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    /// Its name, unique in the cluster.
    pub name: Name,
    /// Whether the name was configured; otherwise a development node that joins takes the next free one.
    pub name_explicit: bool,
    /// Whether the data folder was configured.
    pub data_explicit: bool,
    /// Where development nodes of one user leave join tokens for each other. `None` without a home folder.
    pub doors: Option<PathBuf>,
    /// Development or production.
    pub mode: Mode,
    /// The folder of store and keys. An ephemeral node creates a new folder inside it.
    pub data: PathBuf,
    /// Whether the data is deleted when the node stops.
    pub ephemeral: bool,
    /// The labels by which agents are placed.
    pub labels: Labels,
    /// The node's own certificate, if an operator issued it.
    pub certificate: Option<Tls>,
}

/// The management API: HTTPS on one port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Api {
    /// Listen address.
    pub listen: SocketAddr,
    /// Whether the address was configured; otherwise a development node may take the next free port.
    pub listen_explicit: bool,
    /// The addresses that it answers.
    pub filter: AddressFilter,
    /// Concurrent connections.
    pub connections_max: usize,
    /// The largest request body, except for programs.
    pub body_bytes_max: usize,
    /// The largest program that can be deployed.
    pub program_bytes_max: usize,
    /// Timeout for the TLS handshake and the headers of a request.
    pub header_timeout: Duration,
    /// Timeout of a request, except for streams.
    pub request_timeout: Duration,
    /// How long an idle connection is kept.
    pub keep_alive: Duration,
    /// Where clients reach the API through a proxy: `https://HOST[:PORT]`, without a final slash.
    pub public_url: Option<String>,
    /// Proxies that are trusted to report a client's address.
    pub trusted_proxies: Networks,
    /// The origins of pages that may send messages.
    pub allowed_origins: Origins,
    /// Whether client certificates under the web root are accepted.
    pub classical_certificates: bool,
    /// Rate limits.
    pub limits: ApiLimits,
    /// The operator's certificate. Without it a development node creates its own.
    pub tls: Option<Tls>,
}

/// Connections to the other nodes: QUIC on one UDP port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mesh {
    /// Listen address.
    pub listen: SocketAddr,
    /// Whether the address was configured; otherwise a development node may take the next free port.
    pub listen_explicit: bool,
    /// The addresses that it answers.
    pub filter: AddressFilter,
    /// The address that other nodes connect to, if it differs from `listen`.
    pub advertise: Option<SocketAddr>,
    /// Members through which the node joins the cluster.
    pub join: Seeds,
    /// A file with the join token.
    pub token_file: Option<PathBuf>,
    /// How often connections rotate their keys.
    pub key_rotation_interval: Duration,
}

/// Paths to a certificate of the operator's own CA. The node reads the files and checks their permissions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tls {
    /// PEM file with the certificate, followed by those between it and the CA.
    pub certificate: PathBuf,
    /// PEM file with the private key.
    pub key: PathBuf,
    /// PEM file with the CA that clients are to trust. Without it they use the system's trust store.
    pub ca: Option<PathBuf>,
}

/// Reads and checks all settings. `None` when one is invalid; the problems are in the resolver.
pub(super) fn check(from: &mut Resolver<'_>) -> Option<Config> {
    let node = NodeSettings::read(from);
    let default_keys = match &node {
        Some(node) if node.mode == Mode::Production => production::select(from),
        _ => DefaultKeys::default(),
    };
    let api = ApiSettings::read(from);
    let tls = TlsSettings::read(from);
    let rates = LimitSettings::read(from);
    let jwt = JwtSettings::read(from);
    let users = UserSettings::read(from);
    let oidc = Oidc::read(from);
    let console = Console::read(from);
    let mesh = MeshSettings::read(from);
    let remote = Remote::read(from);
    let cluster = Cluster::read(from);
    let security = Security::read(from);
    let top = Top::read(from);
    let log = Log::read(from);
    let messages = Messages::read(from);
    let agents = Agents::read(from);
    let limits = limits::read(from);
    let compile = Compile::read(from);
    let store = Store::read(from);
    let backup = Backup::read(from);
    let s3 = AwsSettings::read_optional(from, aws::S3);
    let mirror = Mirror::read(from);
    let encryption = Encryption::read(from);
    let secrets = SecretSettings::read(from);
    let secrets_manager = AwsSettings::read_optional(from, aws::SECRETS_MANAGER);
    let keys = keys::read(
        from,
        secrets.as_ref(),
        encryption.as_ref(),
        security.as_ref(),
    );
    let egress = Egress::read(from);
    let tool_commands = external::commands(from);
    let workers = Workers::read(from);
    let trace = Trace::read(from);
    let audit = AuditSettings::read(from);
    let audit_retention = AuditRetention::read(from);
    let audit_export = AuditExport::read(from);
    let metrics = Metrics::read(from);
    let alerts = Alerts::read(from);

    // Everything was read before the first `?`, so that one run reports all problems.
    if let Some(messages) = &messages {
        check_messages(from, messages);
    }
    if let Some(oidc) = &oidc {
        console::check_oidc(from, oidc);
    }
    if let Some(alerts) = &alerts {
        console::check_alerts(from, alerts);
    }
    if let (Some(backup), Some(s3)) = (&backup, &s3) {
        backup::check(from, backup, s3.as_ref());
    }
    if let Some(compile) = &compile {
        check_compile(from, compile);
    }
    if let Some(encryption) = &encryption {
        check_encryption(from, encryption);
    }
    let names = ["api.tls.certificate", "api.tls.key", "api.tls.ca"];
    let tls = tls.map(|tls| check_tls(from, tls, names));
    let jwt = jwt.and_then(|jwt| jwt_of(from, "auth.jwt", jwt));
    let users =
        users.and_then(|users| users_of(from, users, jwt.as_ref().and_then(Option::as_ref)));
    if let (Some(node), Some(api), Some(mesh)) = (&node, &api, &mesh) {
        check_exposure(from, node.mode, api.listen, mesh);
    }
    check_address_lists(from, api.as_ref());
    if let (Some(node), Some(remote)) = (&node, &remote) {
        check_remote_exposure(from, node.mode, remote.listen);
    }
    if let Some(security) = &security {
        check_security(from, security);
    }
    let audit_export = audit_export.map(|export| check_export(from, export));
    let warnings = Vec::from_iter(documented::check_forwarding(from));
    documented::check_methods(from, jwt.as_ref().and_then(Option::as_ref));
    let node = node.and_then(|node| check_node(from, node));
    let rates = (node.as_ref().zip(rates)).map(|(node, rates)| limits_of(from, node.mode, rates));
    let config = Config {
        node: node?,
        api: api_of(from, api?, tls?, rates?),
        jwt: jwt?,
        users: users?,
        oidc: oidc?,
        console: console?,
        alerts: alerts?,
        otel: OtelVariables::read(from.environment),
        mesh: mesh_of(from, mesh?),
        remote: remote?,
        cluster: cluster?,
        security: security?,
        encryption: encryption?,
        default_keys,
        secrets: secrets?,
        secrets_manager: secrets_manager?,
        keys: keys?,
        egress: egress?,
        tool_commands: tool_commands?,
        isolation: top.as_ref()?.isolation,
        workers: workers?,
        shutdown_grace: top?.shutdown_grace,
        log: log?,
        messages: messages?,
        agents: agents?,
        limits,
        compile: compile?,
        store: store?,
        backup: backup?,
        s3: s3?,
        mirror: mirror?,
        trace: trace?,
        audit_messages: audit.as_ref()?.messages,
        audit_bytes_max: audit.as_ref()?.bytes_max,
        audit_retention_days: audit?.retention_days,
        audit_retention: audit_retention?,
        audit_export: audit_export?,
        warnings,
        metrics: metrics?,
        summary: from.summary(),
    };
    check_protection(from, &config);
    Some(config)
}

/// A certificate and its key must be set together. `names` are the settings of certificate, key and CA.
fn check_tls(from: &mut Resolver<'_>, tls: TlsSettings, names: [&str; 3]) -> Option<Tls> {
    let TlsSettings {
        certificate,
        key,
        ca,
    } = tls;
    let missing = match (certificate, key, &ca) {
        (Some(certificate), Some(key), _) => {
            return Some(Tls {
                certificate,
                key,
                ca,
            });
        }
        (None, None, None) => return None,
        (None, ..) => names[0],
        (_, None, _) => names[1],
    };
    let help = format!(
        "set both `{}` and `{}`, the PEM files of a certificate and its private key",
        names[0], names[1]
    );
    from.contradiction(&names, format!("`{missing}` is missing"), &help);
    None
}

/// A receiver needs the CA of its certificate. A file may be set as well.
fn check_export(from: &mut Resolver<'_>, export: AuditExport) -> Vec<Export> {
    let AuditExport {
        address,
        ca,
        file,
        format,
    } = export;
    let receiver = match (address.0.as_slice(), ca) {
        ([], None) => None,
        ([address], Some(ca)) => Some(ExportTo::Syslog {
            address: address.clone(),
            ca,
        }),
        ([], Some(_)) | ([_, ..], _) => {
            from.contradiction(
                &["audit.export.address", "audit.export.ca"],
                "an audit log receiver needs one `address` and the `ca` of its certificate",
                "set both `audit.export.address` and `audit.export.ca`, or neither",
            );
            None
        }
    };
    let all = receiver.into_iter().chain(file.map(ExportTo::File));
    all.map(|to| Export { to, format }).collect()
}

/// SECURITY: a development node keeps its CA key beside its certificates and creates its first operator
/// without confirmation, so it must be reachable only from this machine.
fn check_exposure(from: &mut Resolver<'_>, mode: Mode, listen: SocketAddr, mesh: &MeshSettings) {
    match mode {
        Mode::Development if !listen.ip().is_loopback() => from.contradiction(
            &["api.listen"],
            format!("a development node listens only on loopback addresses, and `{listen}` is not one"),
            "set `node.mode: production` with `api.tls.certificate` and `api.tls.key` of your own CA, or keep \
             127.0.0.1 and connect through a tunnel: `ssh -L 8443:127.0.0.1:8443 HOST`",
        ),
        Mode::Development if !mesh.listen.ip().is_loopback() => from.contradiction(
            &["mesh.listen"],
            format!("a development node listens only on loopback addresses, and `{}` is not one", mesh.listen),
            "use 127.0.0.1 or ::1: a development node keeps its CA key on this disk and must not be reachable from a network",
        ),
        Mode::Development | Mode::Production => {}
    }
    let nowhere = mesh.listen.ip().is_unspecified() && mesh.advertise.is_none();
    if nowhere && mesh.join.0.is_empty() {
        from.contradiction(
            &["mesh.advertise", "mesh.listen"],
            format!("other nodes cannot connect to `{}`", mesh.listen),
            "set `mesh.advertise` to the address at which other nodes reach this one",
        );
    }
}

fn check_address_lists(from: &mut Resolver<'_>, api: Option<&ApiSettings>) {
    // SECURITY: an empty list, such as from a template, appears to deny all addresses, but would permit them.
    for key in ["api.allow_from", "mesh.allow_from", "remote.allow_from"] {
        if from.text(key).is_some_and(|text| text.is_empty()) {
            let help = "list the permitted addresses, or remove the setting to permit all";
            from.contradiction(&[key], format!("`{key}` is empty"), help);
        }
    }
    let Some(api) = api else { return };
    let filter = AddressFilter {
        allowed: api.allow_from.clone(),
        denied: api.deny_from.clone(),
    };
    let own = api.listen.ip();
    if own.is_loopback() && !filter.admits(own) {
        from.contradiction(
            &["api.allow_from", "api.deny_from"],
            format!("the API listens only on `{own}`, and does not permit that address"),
            "add it to `api.allow_from`, or remove it from `api.deny_from`",
        );
    }
}

/// SECURITY: the same for the gateway. Its default is the IP address of the mesh, which was checked.
fn check_remote_exposure(from: &mut Resolver<'_>, mode: Mode, listen: RemoteListen) {
    if let (Mode::Development, RemoteListen::At(listen)) = (mode, listen)
        && !listen.ip().is_loopback()
    {
        from.contradiction(
            &["remote.listen"],
            format!(
                "a development node listens only on loopback addresses, and `{listen}` is not one"
            ),
            "use 127.0.0.1 or ::1, or set `node.mode: production` for devices on other machines",
        );
    }
}

fn mesh_of(from: &Resolver<'_>, mesh: MeshSettings) -> Mesh {
    Mesh {
        listen: mesh.listen,
        listen_explicit: from.origin("mesh.listen") != Origin::Default,
        filter: AddressFilter {
            allowed: mesh.allow_from,
            denied: mesh.deny_from,
        },
        advertise: mesh.advertise,
        join: mesh.join,
        token_file: mesh.token_file,
        key_rotation_interval: mesh.key_rotation_interval,
    }
}

fn check_node(from: &mut Resolver<'_>, node: NodeSettings) -> Option<Node> {
    let NodeSettings {
        mode,
        name,
        data,
        ephemeral,
        labels,
        certificate_path: certificate,
        private_key_path: key,
        ca_certificate_path: ca,
    } = node;
    let names = [
        "node.certificate_path",
        "node.private_key_path",
        "node.ca_certificate_path",
    ];
    let tls = TlsSettings {
        certificate,
        key,
        ca,
    };
    let certificate = check_tls(from, tls, names);
    if ephemeral && mode == Mode::Production {
        from.contradiction(
            &["node.ephemeral", "node.mode"],
            "a production node keeps its data, but `node.ephemeral` deletes it at stop",
            "remove one of the two",
        );
    }
    if ephemeral && data.is_some() {
        from.contradiction(
            &["node.ephemeral", "node.data"],
            "`node.ephemeral` deletes the data at stop, but `node.data` names a folder to keep it in",
            "remove one of the two",
        );
    }
    let data_explicit = data.is_some();
    let data = data.or_else(|| data_by_default(from.environment, mode, ephemeral, &name));
    let Some(data) = data else {
        from.contradiction(
            &[],
            "no folder for the node's data: neither HOME nor XDG_DATA_HOME is set",
            "set `node.data`, or `node.ephemeral: true`",
        );
        return None;
    };
    from.show("node.data", data.display().to_string());
    if mode == Mode::Production && !from.is_given("node.name") {
        from.show(
            "node.name",
            "that of the certificate or the host".to_owned(),
        );
    }
    let base = base_folder(from.environment, "XDG_DATA_HOME", ".local/share");
    Some(Node {
        name,
        name_explicit: from.is_given("node.name"),
        data_explicit,
        doors: base.map(|base| base.join("caxton/dev/doors")),
        mode,
        data,
        ephemeral,
        labels,
        certificate,
    })
}

fn data_by_default(
    environment: &dyn Fn(&str) -> Option<String>,
    mode: Mode,
    ephemeral: bool,
    name: &Name,
) -> Option<PathBuf> {
    match mode {
        _ if ephemeral => Some(folder(environment, "TMPDIR").unwrap_or_else(|| "/tmp".into())),
        Mode::Production => Some(PRODUCTION_DATA.into()),
        Mode::Development => {
            let data = base_folder(environment, "XDG_DATA_HOME", ".local/share")?;
            Some(data.join("caxton/dev").join(name.as_str()))
        }
    }
}

/// A folder of the XDG Base Directory Specification 0.8: the variable, or a folder below HOME.
pub(super) fn base_folder(
    environment: &dyn Fn(&str) -> Option<String>,
    variable: &str,
    below_home: &str,
) -> Option<PathBuf> {
    folder(environment, variable).or_else(|| Some(folder(environment, "HOME")?.join(below_home)))
}

/// A folder from the environment. Relative paths are ignored, as the specification demands.
fn folder(environment: &dyn Fn(&str) -> Option<String>, variable: &str) -> Option<PathBuf> {
    environment(variable)
        .map(PathBuf::from)
        .filter(|path: &PathBuf| Path::is_absolute(path))
}

fn api_of(from: &Resolver<'_>, api: ApiSettings, tls: Option<Tls>, limits: ApiLimits) -> Api {
    Api {
        listen: api.listen,
        listen_explicit: from.origin("api.listen") != Origin::Default,
        filter: AddressFilter {
            allowed: api.allow_from,
            denied: api.deny_from,
        },
        connections_max: api.connections_max,
        body_bytes_max: api.body_bytes_max,
        program_bytes_max: api.program_bytes_max,
        header_timeout: api.header_timeout,
        request_timeout: api.request_timeout,
        keep_alive: api.keep_alive,
        public_url: api.public_url,
        trusted_proxies: api.trusted_proxies,
        allowed_origins: api.allowed_origins,
        classical_certificates: api.classical_certificates,
        limits,
        tls,
    }
}
