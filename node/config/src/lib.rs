//! The configuration of a node: turns flags, environment and files into one checked [`Config`].
//!
//! Only this crate reads config files and their environment variables. It starts nothing, opens no store
//! and reads no keys: whether a certificate matches its key is checked by the part that uses it.
//!
//! The one idea to know: each setting is one line of a `section!` table ([`sections`]), which defines
//! the field, the key, the default, the bounds and the environment variable.
//!
//! | file | responsibility |
//! |---|---|
//! | [`yaml`] | YAML text to a tree with positions; the only file that uses the YAML library |
//! | [`raw`] | that tree to `key -> text`; reports unknown keys and wrong structure |
//! | [`values`], [`units`] | parsers for numbers, sizes, durations and paths |
//! | [`sections`] | the settings |
//! | [`api_access`] | access to the management API: rate limits, JSON Web Tokens |
//! | [`cipher_suites`] | the cipher suites of the management API |
//! | [`external`] | private addresses, and commands of tools |
//! | [`keys`] | providers of keys, and references to keys in them |
//! | [`aws`] | region, credentials and endpoint of a service of AWS |
//! | [`backup`] | where scheduled backups are stored |
//! | [`mirror`] | URLs and names of the mirrors |
//! | [`remote`] | addresses and networks of the gateway for remote agents |
//! | [`console`] | the console's identity provider, alerts, and the variables of OpenTelemetry |
//! | [`limits`] | default limits of programs |
//! | [`documented`] | names of settings in the published security architecture |
//! | [`resolve`] | precedence of the sources, and the origin of each value |
//! | [`production`] | the defaults of a production node, and where its keys are |
//! | [`check`] | sections to [`Config`], and checks between settings |
//! | [`contradictions`] | checks between the settings of one section |
//! | [`certificates`] | whether the configured certificates are valid now |
//! | [`identities`], [`network`], [`secret`] | operators by token claims, IP networks, secrets in memory |
//! | [`live`] | the settings of a running node, some of which a reload replaces |
//! | [`load`] | finds and reads the files, and runs the steps above |
//! | [`problem`], [`suggest`], [`typing_mistakes`] | error reports and suggestions |
//!
//! Decision: a config file is a strict subset of YAML: mappings, single values, and lists of these where a
//! setting has several. Anchors, tags and several documents are errors, because no setting needs them, and they
//! can mislead readers or make a small file expand to a huge one. The price: a repeated value must be written
//! twice. The file is read from parser events and not through `serde`, which would stop at the first problem
//! and could not point at keys.

#![forbid(unsafe_code)]

mod api_access;
mod aws;
mod backup;
mod certificates;
mod check;
mod cipher_suites;
mod console;
mod contradictions;
mod documented;
mod external;
#[cfg(any(test, fuzzing))]
#[path = "../fuzz/mod.rs"]
pub mod fuzz;
pub mod identities;
mod keys;
mod limits;
mod lists;
pub mod live;
mod load;
mod mirror;
mod network;
mod problem;
mod production;
mod raw;
mod remote;
mod resolve;
mod secret;
mod sections;
mod suggest;
mod typing_mistakes;
mod units;
mod users;
mod values;
mod yaml;

#[cfg(test)]
mod tests;

pub use api_access::{Algorithms, ApiLimits, JwksUrl, Jwt, JwtKeys, Names, RateMax};
pub use aws::{AwsRole, AwsSettings};
pub use backup::BackupLocation;
pub use certificates::{NamedCertificate, expired_certificates, named_certificates};
pub use check::{Api, Config, Export, ExportTo, Mesh, Node, Tls};
pub use cipher_suites::CipherSuites;
pub use console::OtelVariables;
pub use external::{AllowedAddresses, ToolCommand};
pub use identities::{Identities, ParseIdentitiesError};
pub use keys::{KeyProviders, KeyReference, ParseKeyError};
pub use lists::{Labels, ParseLabelsError, ParseSeedsError, Seeds};
pub use live::{Changes, Settings};
pub use load::{
    ConfigError, Flags, Loaded, load, load_for_founding, load_from_system, names_ca_provider,
    validate,
};
pub use network::{AddressFilter, Network, Networks};
pub use problem::{Position, Problem};
pub use production::{DefaultKeys, SERVICE_KEY_FILE};
pub use remote::RemoteListen;
pub use resolve::{Origin, Setting, Summary};
pub use secret::Secret;
pub use sections::{
    Agents, AgentsMax, Alerts, AuditRetention, Backup, Cluster, Compile, Console, Egress,
    Encryption, ExportForm, GoogleKmsSettings, Isolation, KeyProvider, Log, LogFormat, LogLevel,
    LongReactionPriority, MessageAudit, Messages, Metrics, Mirror, Mode, Oidc, Pkcs11Settings,
    ProtectionLevel, Remote, SecretSettings, Security, Store, Trace, Workers,
};
pub use users::{Origins, Users};

pub use units::show_bytes;

/// The example file: every setting, explained, with its default. `caxton config example` prints it.
pub const EXAMPLE: &str = include_str!("../../../config/node.yaml");
