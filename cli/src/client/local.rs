//! Connects to a node on this machine over the Unix socket in its data folder. This needs no address, certificate or key,
//! because the kernel reports the user to the node.

use std::{
    fs::File,
    io,
    os::fd::AsRawFd as _,
    path::{Path, PathBuf},
    sync::Arc,
};

use caxton_api::LOCAL_SOCKET;

use super::{
    Client,
    connection::{CONNECT_TIMEOUT, Connection},
    fault::root_cause,
};
use crate::{context::Target, error::CliError, exit::Exit, explain};

/// The host in requests. The socket ignores it.
const SERVER: &str = "http://localhost";

/// The socket of a node.
#[derive(Debug)]
pub(super) struct Socket {
    data: PathBuf,
    /// The open folder of the socket; the address of the socket refers to this descriptor.
    _folder: File,
}

impl Client {
    /// Prepares a connection to the node whose data folder is `data`; nothing is sent yet.
    ///
    /// # Errors
    /// No node uses this folder, or the user may not open it.
    pub fn local(data: &Path, tenant: &str) -> Result<Self, CliError> {
        let socket = data.join(LOCAL_SOCKET);
        let (folder, name) = socket
            .parent()
            .zip(socket.file_name())
            .ok_or_else(|| no_node(data, &io::ErrorKind::InvalidInput.into()))?;
        let folder = File::open(folder).map_err(|error| no_node(data, &error))?;
        // A Unix socket address has at most 108 bytes, a path up to 4,096: so the address uses the descriptor of the folder.
        let short = Path::new("/proc/self/fd").join(folder.as_raw_fd().to_string());
        let http = reqwest::Client::builder()
            .unix_socket(short.join(name))
            .tls_backend_preconfigured(super::tls::none()?)
            .no_proxy()
            .connect_timeout(CONNECT_TIMEOUT)
            .redirect(reqwest::redirect::Policy::none())
            .user_agent(concat!("caxton/", env!("CARGO_PKG_VERSION")))
            .build()
            .map_err(|error| {
                let what = "the HTTP client cannot be created";
                CliError::new(&explain::INTERNAL, Exit::Failed, what).because(&error)
            })?;
        let target = Target {
            context: None,
            server: SERVER.to_owned(),
            ca_pem: String::new(),
            api_key: None,
            certificate: None,
            tenant: tenant.to_owned(),
            deployer_key: None,
        };
        Ok(Self {
            connections: [Connection::plain(SERVER, http)].into(),
            chosen: Arc::default(),
            target,
            contexts: None,
            terminal: None,
            is_dry_run: false,
            local: Some(Arc::new(Socket {
                data: data.to_owned(),
                _folder: folder,
            })),
        })
    }
}

fn no_node(data: &Path, error: &io::Error) -> CliError {
    let what = format!("no node is reachable in {}", data.display());
    let unreachable = CliError::new(&explain::NO_NODE, Exit::Unreachable, what).because(error);
    unreachable.fix(match error.kind() {
        io::ErrorKind::PermissionDenied => {
            "run the command as the user that runs the node, or as root (sudo)"
        }
        _ => "name the data folder of a running node; caxton config show lists it as node.data",
    })
}

impl Socket {
    /// The data folder of the node.
    pub(super) fn data(&self) -> &Path {
        &self.data
    }

    /// Converts the error of a request.
    pub(super) fn fault(&self, error: &reqwest::Error) -> CliError {
        let data = self.data.display();
        if error.is_timeout() && !error.is_connect() {
            let what = format!("the node in {data} did not answer in time");
            return CliError::new(&explain::NO_ANSWER, Exit::TimedOut, what);
        }
        let what = format!("no node answers in {data}");
        let unreachable = CliError::new(&explain::NO_NODE, Exit::Unreachable, what)
            .command("systemctl status caxton");
        match root_cause(error) {
            Some(cause) => unreachable.why(cause),
            None => unreachable,
        }
    }
}
