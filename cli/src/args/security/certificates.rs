//! Arguments for node certificates: issuing, renewing, verifying and revoking them.

use std::{path::PathBuf, time::Duration};

use clap::{Args, ValueEnum, ValueHint};

use super::{CaLocation, PassphraseFrom, UnlockedFolder};
use crate::values::parse_duration;

/// `caxton security gen-cert`.
#[derive(Args, Clone, Debug)]
pub struct GenCert {
    /// The certificate authority.
    #[command(flatten)]
    pub ca: UnlockedFolder,
    /// Name of the node
    #[arg(long, value_name = "NAME")]
    pub node_id: String,
    /// Certificate request of the node; the private key stays on the node
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub csr: Option<PathBuf>,
    /// Folder for the certificate chain and, without --csr, the new private key
    #[arg(long, value_name = "DIR", value_hint = ValueHint::DirPath, required_unless_present = "csr")]
    pub out: Option<PathBuf>,
    /// File with the CA certificates; the new files are then named node.crt, node.key and ca.crt
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath, conflicts_with = "csr")]
    pub ca_cert: Option<PathBuf>,
    /// Host name or address of the HTTPS API; repeatable [default: localhost, 127.0.0.1, ::1]
    #[arg(long = "host", value_name = "HOST")]
    pub hosts: Vec<String>,
    /// Lifetime of the certificate, at most 100d
    #[arg(long = "ttl", value_name = "TIME", default_value = "90d", value_parser = parse_duration)]
    pub lifetime: Duration,
}

/// `caxton security renew-cert`.
#[derive(Args, Clone, Debug)]
pub struct RenewCert {
    /// Folder of the certificate authority, with its private keys
    #[arg(long, alias = "ca-key", value_name = "DIR", value_hint = ValueHint::DirPath, default_value = "ca.key")]
    pub dir: PathBuf,
    /// The passphrase of the private keys.
    #[command(flatten)]
    pub passphrase: PassphraseFrom,
    /// Certificate chain to renew
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath, default_value = "certs/node.crt")]
    pub cert: PathBuf,
    /// Renew only if less than this time is left
    #[arg(long, value_name = "TIME", default_value = "30d", value_parser = parse_duration)]
    pub before_expiry: Duration,
    /// Folder for the new key and chain; if absent, node.crt and node.key are replaced
    #[arg(long, value_name = "DIR", value_hint = ValueHint::DirPath)]
    pub out: Option<PathBuf>,
}

/// `caxton security verify`.
#[derive(Args, Clone, Debug)]
pub struct Verify {
    /// Trust the certificate authority in this folder
    #[arg(long, value_name = "DIR", value_hint = ValueHint::DirPath, required_unless_present = "bundle", conflicts_with = "bundle")]
    pub dir: Option<PathBuf>,
    /// Trust the certificates in this bundle
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub bundle: Option<PathBuf>,
    /// Certificate chain as PEM, leaf first
    #[arg(value_name = "CERT", value_hint = ValueHint::FilePath)]
    pub cert: PathBuf,
}

/// `caxton security revoke`.
#[derive(Args, Clone, Debug)]
pub struct Revoke {
    /// The certificate authority.
    #[command(flatten)]
    pub ca: CaLocation,
    /// Serial number of the certificate
    #[arg(long, value_name = "HEX", required_unless_present_any = ["cert", "node_id"], conflicts_with_all = ["cert", "node_id"])]
    pub serial: Option<String>,
    /// File with the certificate
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath, conflicts_with = "node_id")]
    pub cert: Option<PathBuf>,
    /// Name of a node, to revoke all its certificates
    #[arg(long, value_name = "NAME")]
    pub node_id: Option<String>,
    /// Reason
    #[arg(long, value_name = "WORD")]
    pub reason: Reason,
}

/// Reasons for a revocation (RFC 5280, section 5.3.1).
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Reason {
    /// No reason given
    Unspecified,
    /// The private key is or may be compromised
    KeyCompromise,
    /// The name or organization of the holder changed
    AffiliationChanged,
    /// Another certificate replaces it
    Superseded,
    /// The holder no longer exists
    CessationOfOperation,
    /// The holder has lost a privilege that the certificate states
    PrivilegeWithdrawn,
}

impl Reason {
    /// The word on the command line.
    #[must_use]
    pub fn word(self) -> String {
        self.to_possible_value()
            .map(|value| value.get_name().to_owned())
            .unwrap_or_default()
    }
}
