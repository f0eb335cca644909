//! The commands of `caxton agent …` that run on the device of a remote agent. They need no context and no API key.

use std::path::PathBuf;

use caxton_capabilities::Name;
use caxton_remote::device::with_port;
use clap::{Args, Subcommand, ValueEnum};
use ipnet::Ipv4Net;

/// A command on a device.
#[derive(Subcommand, Debug)]
pub enum DeviceCommand {
    /// Enrol this device as a remote agent: create its key, and get a certificate
    Enroll(Box<Enroll>),
    /// Connect this device to its cluster, and serve its programs until it is stopped
    Connect(Box<Connect>),
    /// Show whether this device is connected
    Status(DeviceFlags),
    /// Check the key, the certificate, the gateways and the connection of this device
    Diagnostics(DeviceFlags),
    /// Show the certificate of this device
    #[command(subcommand)]
    Cert(CertCommand),
    /// Let an MCP client on standard input and output send and receive as this device's agent
    Mcp(DeviceFlags),
    /// Delete this device's agent from its cluster, and its key from the device
    Unenroll(Unenroll),
}

/// `caxton agent cert …`.
#[derive(Subcommand, Debug)]
pub enum CertCommand {
    /// Show identity, key and validity of this device's certificate
    #[command(alias = "show")]
    Info(DeviceFlags),
}

/// Where a device keeps its state.
#[derive(Args, Clone, Debug, Default)]
pub struct DeviceFlags {
    /// YAML file with settings of the device; flags take precedence
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Folder of the device's identity; if absent, $CAXTON_DEVICE_DIR or ~/.local/state/caxton/device
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,
    /// Gateway to try first: any node of the cluster, with UDP port 4600 unless it is given; can be repeated
    #[arg(long = "gateway", value_name = "HOST[:PORT]", value_parser = with_port, value_delimiter = ',')]
    pub gateways: Vec<String>,
    /// Socket for local programs; if absent, $CAXTON_AGENT_SOCKET or agent.sock in the folder
    #[arg(long, value_name = "FILE")]
    pub socket: Option<PathBuf>,
    /// File with the passphrase of the key's file, or with the PIN of its PKCS#11 token
    #[arg(long, value_name = "FILE", alias = "pin-file")]
    pub passphrase_file: Option<PathBuf>,
}

/// Where a device's key is kept.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum KeyStoreFlag {
    /// A file, encrypted with --passphrase-file or else with this machine's id
    File,
    /// The kernel's keyring, which loses the key when the machine restarts
    Keyring,
    /// A PKCS#11 token that supports ML-DSA-87
    Pkcs11,
}

/// `caxton agent enroll`.
#[derive(Args, Debug)]
#[command(group(clap::ArgGroup::new("enrollment").required(true)))]
pub struct Enroll {
    /// Name of the agent: 3 to 64 characters of a-z, 0-9 and hyphen
    #[arg(long, value_name = "NAME")]
    pub name: Name,
    /// File with the enrolment token
    #[arg(long, value_name = "FILE", group = "enrollment")]
    pub token_file: Option<PathBuf>,
    /// Read the enrolment token from standard input
    #[arg(long, group = "enrollment")]
    pub token_stdin: bool,
    /// Where the key is kept
    #[arg(long, value_name = "STORE", default_value = "file")]
    pub key_store: KeyStoreFlag,
    /// PKCS#11 module, a shared library
    #[arg(long, value_name = "FILE", required_if_eq("key_store", "pkcs11"))]
    pub pkcs11_module: Option<PathBuf>,
    /// Label of the PKCS#11 token
    #[arg(long, value_name = "LABEL", required_if_eq("key_store", "pkcs11"))]
    pub pkcs11_label: Option<String>,
    /// The device.
    #[command(flatten)]
    pub device: DeviceFlags,
}

/// `caxton agent connect`.
#[derive(Args, Debug)]
pub struct Connect {
    /// Also exchange JSON lines on standard input and output, and stop when the input ends
    #[arg(long)]
    pub stdio: bool,
    /// JSON file whose fields replace those of the posture; it is read at each heartbeat
    #[arg(long, value_name = "FILE")]
    pub posture_file: Option<PathBuf>,
    /// Create this TUN interface, which carries IP packets to other remote agents; needs CAP_NET_ADMIN
    #[arg(long, value_name = "NAME")]
    pub tun: Option<String>,
    /// Announce a network behind this device; can be repeated
    #[arg(long = "route", value_name = "NETWORK", value_parser = network)]
    pub routes: Vec<Ipv4Net>,
    /// Send packets for a network behind another device through the tunnel; can be repeated
    #[arg(long = "accept-route", value_name = "NETWORK", value_parser = network)]
    pub accept_routes: Vec<Ipv4Net>,
    /// The device.
    #[command(flatten)]
    pub device: DeviceFlags,
}

/// `caxton agent unenroll`.
#[derive(Args, Debug)]
pub struct Unenroll {
    /// Only delete the key, without a request to the cluster
    #[arg(long)]
    pub offline: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    pub yes: bool,
    /// The device.
    #[command(flatten)]
    pub device: DeviceFlags,
}

/// Reads an IPv4 network.
///
/// # Errors
/// The text is no such network, or has bits of a host.
pub fn network(text: &str) -> Result<Ipv4Net, String> {
    let network: Ipv4Net = text
        .trim()
        .parse()
        .map_err(|_invalid| "expected an IPv4 network, such as 10.20.0.0/16")?;
    if network.trunc() == network {
        Ok(network)
    } else {
        Err(format!(
            "this is an address in the network {}",
            network.trunc()
        ))
    }
}
