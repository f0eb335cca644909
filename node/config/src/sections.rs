//! Every setting: its name, type, default and bounds, one line each.
//!
//! `config/node.yaml` explains them to operators; a test compares the two.

use std::time::Duration;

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
            pub(crate) const KEYS: &'static [&'static str] =
                &[ $( concat!($prefix, stringify!($name)), )* ];

            /// `None` when a value is invalid; the problems are in the resolver.
            pub(crate) fn read(from: &mut $crate::resolve::Resolver<'_>) -> Option<Self> {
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

        impl $crate::values::Words for $type {
            const WORDS: &'static [(&'static str, Self)] = &[ $( ($word, Self::$variant), )* ];
        }

        impl std::fmt::Display for $type {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(match self { $( Self::$variant => $word, )* })
            }
        }
    };
}

mod agents;
mod api;
mod cluster;
mod encryption;
mod observability;

pub use agents::*;
pub use api::*;
pub use cluster::*;
pub use encryption::*;
pub use observability::*;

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

/// Settings with several values: a YAML list, or one line separated by commas.
pub(super) const LISTS: &[&str] = &[
    "api.allow_from",
    "api.deny_from",
    "api.allowed_origins",
    "api.trusted_proxies",
    "auth.jwt.audiences",
    "auth.jwt.algorithms",
    "auth.oidc.scopes",
    "auth.users.audiences",
    "auth.users.algorithms",
    "egress.allow_private",
    "egress.name_servers",
    "mesh.join",
    "mesh.allow_from",
    "mesh.deny_from",
    "remote.allow_from",
    "remote.deny_from",
    "remote.proxies",
    "security.api_cipher_suites",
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
        UserSettings::KEYS,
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
        Backup::KEYS,
        &crate::aws::S3,
        Mirror::KEYS,
        Encryption::KEYS,
        SecretSettings::KEYS,
        &crate::aws::SECRETS_MANAGER,
        Pkcs11Settings::KEYS,
        &crate::aws::KMS,
        GoogleKmsSettings::KEYS,
        Egress::KEYS,
        Workers::KEYS,
        Trace::KEYS,
        AuditSettings::KEYS,
        AuditRetention::KEYS,
        AuditExport::KEYS,
        Metrics::KEYS,
        Alerts::KEYS,
    ];
    all.into_iter().flatten().copied()
}
