//! Arguments for the certificate authority itself: creation, rotation and revocation lists.

use std::{path::PathBuf, time::Duration};

use clap::{Args, ValueEnum, ValueHint};

use super::{CaLocation, PassphraseFrom, UnlockedFolder};
use crate::values::parse_duration;

/// `caxton security init-ca`.
#[derive(Args, Clone, Debug)]
pub struct InitCa {
    /// Folder for the certificate authority and its private keys, empty or new
    #[arg(long, alias = "ca-key", value_name = "DIR", value_hint = ValueHint::DirPath)]
    pub dir: PathBuf,
    /// Also write the CA certificates to this file
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub ca_cert: Option<PathBuf>,
    /// Trust domain of the identities that it certifies: spiffe://NAME/…
    #[arg(long, value_name = "NAME", default_value = "caxton.internal")]
    pub trust_domain: String,
    /// The passphrase for the private keys.
    #[command(flatten)]
    pub passphrase: PassphraseFrom,
    /// Store the private keys unencrypted; for development only
    #[arg(long, conflicts_with_all = ["passphrase_file", "passphrase_stdin"])]
    pub no_passphrase: bool,
    /// Lifetime of revocation lists, 1h to 30d; a member whose list has expired trusts no certificate [default: 7d]
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    pub crl_lifetime: Option<Duration>,
}

/// `caxton security crl`.
#[derive(Args, Clone, Debug)]
pub struct Crl {
    /// The certificate authority.
    #[command(flatten)]
    pub ca: UnlockedFolder,
    /// File to write; with --format der, the folder
    #[arg(long, value_name = "FILE", required_if_eq("format", "der"))]
    pub out: Option<PathBuf>,
    /// Format of the lists
    #[arg(long, value_name = "FORM", default_value = "pem")]
    pub format: ListFormat,
}

/// The format of revocation lists.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum ListFormat {
    /// One file with all lists
    Pem,
    /// One file for each list
    Der,
}

/// `caxton security set-crl-lifetime`.
#[derive(Args, Clone, Debug)]
pub struct SetCrlLifetime {
    /// Lifetime of each list, 1h to 30d
    #[arg(value_name = "TIME", value_parser = parse_duration)]
    pub lifetime: Duration,
    /// The certificate authority.
    #[command(flatten)]
    pub ca: CaLocation,
}

/// `caxton security rotate-intermediate`.
#[derive(Args, Clone, Debug)]
pub struct RotateIntermediate {
    /// The certificate authority.
    #[command(flatten)]
    pub ca: CaLocation,
    /// Wait until every member of the cluster has renewed its certificate, and count them
    #[arg(long, conflicts_with = "dir")]
    pub wait: bool,
}

/// `caxton security rotate-root`.
#[derive(Args, Clone, Debug)]
pub struct RotateRoot {
    /// The certificate authority.
    #[command(flatten)]
    pub ca: CaLocation,
    /// Wait until every member of the cluster has renewed its certificate, and count them
    #[arg(long, conflicts_with = "dir")]
    pub wait: bool,
    /// Skip the confirmation
    #[arg(short, long)]
    pub yes: bool,
}

/// `caxton security move-keys`.
#[derive(Args, Clone, Debug)]
pub struct MoveKeys {
    /// Where the new keys are created
    #[arg(long, value_name = "PROVIDER", value_parser = ["pkcs11", "aws-kms", "google-kms", "file"])]
    pub to: String,
    /// The certificate authority.
    #[command(flatten)]
    pub rotation: RotateRoot,
}

/// `caxton security retire`.
#[derive(Args, Clone, Debug)]
pub struct Retire {
    /// The certificate authority.
    #[command(flatten)]
    pub ca: CaLocation,
    /// Skip the confirmation
    #[arg(short, long)]
    pub yes: bool,
}

/// `caxton security emergency-rotate`.
#[derive(Args, Clone, Debug)]
pub struct EmergencyRotate {
    /// The certificate authority.
    #[command(flatten)]
    pub ca: CaLocation,
    /// What happened; recorded with the certificate authority
    #[arg(long, value_name = "TEXT")]
    pub reason: String,
    /// Skip the confirmation
    #[arg(short, long)]
    pub yes: bool,
}
