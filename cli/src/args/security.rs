//! `caxton security …`: a certificate authority in a folder, without a node, or that of a running cluster.

mod authority;
mod certificates;
mod folder_output;

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueHint};

use super::Watching;

pub use authority::{
    Crl, EmergencyRotate, InitCa, ListFormat, MoveKeys, Retire, RotateIntermediate, RotateRoot,
    SetCrlLifetime,
};
pub use certificates::{GenCert, Reason, RenewCert, Revoke, Verify};
pub use folder_output::folder_for_output;

/// `caxton security …`.
#[derive(Subcommand, Debug)]
pub enum SecurityCommand {
    /// Create a certificate authority in a folder
    #[command(
        name = "init-ca",
        after_help = "The root and the intermediate use ML-DSA-87, for the mesh; the web root uses P-384, for browsers, and is not post-quantum.
The private keys are stored in DIR/keys, encrypted with the passphrase. Root keys can be kept elsewhere until they are needed."
    )]
    InitCa(InitCa),
    /// Issue a node certificate, for a new key or a certificate request
    #[command(name = "gen-cert")]
    GenCert(GenCert),
    /// Renew a certificate that is about to expire, with a new key
    #[command(name = "renew-cert")]
    RenewCert(RenewCert),
    /// Verify a certificate chain; exit 1 if it is not trusted
    Verify(Verify),
    /// Revoke certificates
    #[command(
        after_help = "Once members have the new revocation list, they refuse the certificate and close connections that use it."
    )]
    Revoke(Revoke),
    /// Write the revocation lists, after renewing those that are due
    #[command(
        after_help = "A member without a valid revocation list trusts no certificate. Lists are renewed after half of their lifetime, for which
the passphrase is needed; without it, the existing lists are written."
    )]
    Crl(Crl),
    /// Set the lifetime of revocation lists, and sign new ones
    #[command(
        name = "set-crl-lifetime",
        after_help = "Lists are renewed after half of their lifetime, so the cluster works for at least half of it while the node with the
certificate authority is down. A longer lifetime also gives an attacker more time to withhold a revocation from a member."
    )]
    SetCrlLifetime(SetCrlLifetime),
    /// Show a certificate authority, or the certificates, revocation lists, requests and trust bundles in files
    #[command(
        after_help = "Private keys are never shown. The contents of files are not verified: use caxton security verify for that."
    )]
    Show(ShowSecurity),
    /// Create a new intermediate; certificates of the old one stay valid until it is retired
    #[command(
        name = "rotate-intermediate",
        after_help = "On a running cluster, members renew their certificates automatically; one minute after the last, the old CA is retired.
With --dir, copy trust.pem to every member, renew the certificates, and run caxton security retire."
    )]
    RotateIntermediate(RotateIntermediate),
    /// Create a new root and a new intermediate, which the old root cross-signs
    #[command(
        name = "rotate-root",
        after_help = "On a running cluster, members renew their certificates automatically; one minute after the last, the old CA is retired.
With --dir, copy trust.pem to every member, renew the certificates, and run caxton security retire."
    )]
    RotateRoot(RotateRoot),
    /// Create a new web root for browsers and ordinary HTTPS clients
    #[command(
        name = "rotate-web-root",
        after_help = "Nodes present certificates of the old web root until you run caxton security retire.
Before that, give every client the file pki/trust.pem of any node, which has both."
    )]
    RotateWebRoot(RotateRoot),
    /// Replace all keys of the CA by new ones in a token, a key management service or files
    #[command(
        name = "move-keys",
        after_help = "A rotation of both roots: no key is copied. First configure the provider on the control nodes.
The old web root and its key stay until you run caxton security retire."
    )]
    MoveKeys(MoveKeys),
    /// Trust only the newest intermediate and the newest roots
    #[command(
        after_help = "The private keys of the older ones are deleted. A member without a certificate from the newest one is locked out."
    )]
    Retire(Retire),
    /// Revoke every intermediate with all its certificates, and create a new one
    #[command(
        name = "emergency-rotate",
        after_help = "For the case that an intermediate's private key may be compromised. On a running cluster, members get new certificates
first; the old ones are revoked as soon as all live members have theirs, after 30 seconds at the latest. With --dir, they
are revoked at once, and every node needs a new certificate.
If a root key may be compromised: caxton security rotate-root, then immediately caxton security retire."
    )]
    EmergencyRotate(EmergencyRotate),
}

/// `caxton security show`.
#[derive(Args, Clone, Debug)]
pub struct ShowSecurity {
    /// PEM or DER files; without any, a certificate authority is shown
    #[arg(value_name = "FILE", value_hint = ValueHint::FilePath,
        conflicts_with_all = ["dir", "passphrase_file", "passphrase_stdin"])]
    pub files: Vec<PathBuf>,
    /// The certificate authority.
    #[command(flatten)]
    pub ca: CaLocation,
    /// The flag `--watch`.
    #[command(flatten)]
    pub watching: Watching,
}

/// A certificate authority: in a folder, or that of the cluster.
#[derive(Args, Clone, Debug)]
pub struct CaLocation {
    /// Folder of an offline certificate authority; if absent, that of the cluster is used
    #[arg(long, value_name = "DIR", value_hint = ValueHint::DirPath)]
    pub dir: Option<PathBuf>,
    /// The passphrase of the private keys in the folder.
    #[command(flatten)]
    pub passphrase: PassphraseFrom,
}

/// The folder of a certificate authority.
#[derive(Args, Clone, Debug)]
pub struct Folder {
    /// Folder of the certificate authority, with its private keys
    #[arg(long, alias = "ca-key", value_name = "DIR", value_hint = ValueHint::DirPath)]
    pub dir: PathBuf,
}

/// Where a passphrase comes from.
#[derive(Args, Clone, Debug, Default)]
pub struct PassphraseFrom {
    /// Read the passphrase from this file, which only its owner may read
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub passphrase_file: Option<PathBuf>,
    /// Read the passphrase from standard input
    #[arg(long, conflicts_with = "passphrase_file")]
    pub passphrase_stdin: bool,
}

/// A certificate authority in a folder, with the passphrase of its keys.
#[derive(Args, Clone, Debug)]
pub struct UnlockedFolder {
    /// The folder.
    #[command(flatten)]
    pub folder: Folder,
    /// The passphrase of the private keys.
    #[command(flatten)]
    pub passphrase: PassphraseFrom,
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser, Debug)]
    struct TestCli {
        #[command(subcommand)]
        command: SecurityCommand,
    }

    fn parses(line: &str) -> bool {
        let words = std::iter::once("security").chain(line.split(' '));
        TestCli::try_parse_from(words).is_ok()
    }

    #[test]
    fn security_commands_reject_missing_and_conflicting_flags() {
        for line in [
            "init-ca --dir ca --trust-domain a.example --no-passphrase",
            "init-ca --dir ca --trust-domain a.example --passphrase-stdin --crl-lifetime 7d",
            "gen-cert --dir ca --node-id n1 --out n1 --ttl 90d --host a --host b",
            "gen-cert --dir ca --node-id n1 --csr n1.csr",
            "init-ca --ca-cert ./ca.crt --ca-key ./ca.key",
            "gen-cert --node-id n1 --ca-cert ./ca.crt --ca-key ./ca.key --out ./certs/",
            "renew-cert --before-expiry 30d",
            "renew-cert --dir ca --cert c --out o --before-expiry 45d",
            "verify --dir ca c",
            "verify --bundle b c",
            "revoke --dir ca --serial 01 --reason superseded",
            "revoke --dir ca --cert c --reason key-compromise --passphrase-file f",
            "revoke --dir ca --node-id n1 --reason unspecified",
            "crl --dir ca --format der --out lists",
            "show",
            "show --dir ca",
            "show a b",
            "set-crl-lifetime 14d",
            "set-crl-lifetime 14d --dir ca --passphrase-stdin",
            "rotate-root",
            "rotate-root --dir ca",
            "rotate-root --yes",
            "revoke --node-id n1 --reason superseded",
            "emergency-rotate --reason gone --yes",
            "retire --dir ca --yes",
            "emergency-rotate --dir ca --reason gone",
        ] {
            assert!(parses(line), "{line}");
        }
        for line in [
            "init-ca --dir ca --trust-domain a.example --no-passphrase --passphrase-stdin",
            "init-ca --dir ca --trust-domain a.example --passphrase-file f --passphrase-stdin",
            "gen-cert --dir ca --node-id n1",
            "verify c",
            "verify --dir ca --bundle b c",
            "revoke --dir ca --reason superseded",
            "revoke --dir ca --serial 01 --node-id n1 --reason superseded",
            "revoke --dir ca --cert c --node-id n1 --reason superseded",
            "revoke --dir ca --serial 01 --reason ca-compromise",
            "crl --dir ca --format der",
            "emergency-rotate",
            "show a --dir ca",
        ] {
            assert!(!parses(line), "{line}");
        }
    }
}
