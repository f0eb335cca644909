//! The settings of a device: flags, then variables, then its configuration file.

use std::path::{self, Path, PathBuf};

use caxton_remote::device::{Folder, with_port};
use ipnet::Ipv4Net;
use serde::Deserialize;

use crate::{
    args::{DeviceFlags, network},
    commands::App,
    error::CliError,
    exit::Exit,
    explain,
    node::text,
};

const FILE_BYTES_MAX: u64 = 64 << 10;

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct File {
    dir: Option<PathBuf>,
    gateways: Vec<String>,
    socket: Option<PathBuf>,
    passphrase_file: Option<PathBuf>,
    posture_file: Option<PathBuf>,
    tun: Option<String>,
    routes: Vec<String>,
    accept_routes: Vec<String>,
}

#[derive(Debug)]
pub(super) struct Settings {
    pub(super) folder: Folder,
    pub(super) gateways: Vec<String>,
    pub(super) socket: PathBuf,
    pub(super) passphrase_file: Option<PathBuf>,
    pub(super) posture_file: Option<PathBuf>,
    pub(super) tun: Option<String>,
    pub(super) routes: Vec<Ipv4Net>,
    pub(super) accept_routes: Vec<Ipv4Net>,
    /// The flag that selects this device in another command.
    pub(super) flag: String,
}

/// The start of a text file, as people save it.
pub(super) fn read_text(path: &Path) -> Result<zeroize::Zeroizing<String>, CliError> {
    let invalid = |error: &dyn std::error::Error| {
        CliError::new(
            &explain::INPUT,
            Exit::Usage,
            format!("cannot read `{}`", path.display()),
        )
        .because(error)
    };
    let mut bytes = zeroize::Zeroizing::new(Vec::new());
    let read = std::fs::File::open(path).and_then(|file| {
        std::io::Read::read_to_end(&mut std::io::Read::take(file, FILE_BYTES_MAX), &mut bytes)
    });
    read.map_err(|error| invalid(&error))?;
    text::decode(&bytes).map_err(|error| invalid(&error))
}

fn invalid(why: String) -> CliError {
    CliError::new(
        &explain::INPUT,
        Exit::Usage,
        "invalid configuration of the device",
    )
    .why(why)
}

fn each<T>(
    key: &str,
    texts: &[String],
    parse: fn(&str) -> Result<T, String>,
) -> Result<Vec<T>, CliError> {
    texts
        .iter()
        .map(|text| parse(text).map_err(|reason| invalid(format!("{key}: `{text}`: {reason}"))))
        .collect()
}

impl Settings {
    pub(super) fn of(app: &App, flags: &DeviceFlags) -> Result<Self, CliError> {
        let file = match &flags.config {
            Some(path) => serde_saphyr::from_str::<Option<File>>(&read_text(path)?)
                .map_err(|error| invalid(format!("{}: {error}", path.display())))?,
            None => None,
        };
        let file = file.unwrap_or_default();
        let beside = |path: Option<PathBuf>| Some(flags.config.as_ref()?.parent()?.join(path?));
        let variable = |name| {
            app.environment
                .get(name)
                .filter(|value| !value.is_empty())
                .map(PathBuf::from)
        };
        let at_home = variable("HOME").map(|home| home.join(".local/state"));
        let state = variable("XDG_STATE_HOME").or(at_home);
        let folder = flags
            .dir
            .clone()
            .or_else(|| variable("CAXTON_DEVICE_DIR"))
            .or_else(|| beside(file.dir))
            .or_else(|| Some(state?.join("caxton/device")));
        let folder = Folder(folder.ok_or_else(|| {
            invalid("HOME is not set: name the device's folder with --dir".to_owned())
        })?);
        let named = |flag: &str, path: &Option<PathBuf>| {
            path.as_ref().map(|path| {
                format!(
                    " {flag} {}",
                    crate::values::shell_word(&path.to_string_lossy())
                )
            })
        };
        Ok(Self {
            gateways: if flags.gateways.is_empty() {
                each("gateways", &file.gateways, with_port)?
            } else {
                flags.gateways.clone()
            },
            socket: flags
                .socket
                .clone()
                .or_else(|| variable("CAXTON_AGENT_SOCKET"))
                .or_else(|| beside(file.socket))
                .unwrap_or_else(|| folder.socket()),
            // It is stored at the enrolment.
            passphrase_file: flags
                .passphrase_file
                .clone()
                .or_else(|| beside(file.passphrase_file))
                .and_then(|file| path::absolute(file).ok()),
            posture_file: beside(file.posture_file),
            tun: file.tun,
            routes: each("routes", &file.routes, network)?,
            accept_routes: each("accept_routes", &file.accept_routes, network)?,
            flag: [named("--config", &flags.config), named("--dir", &flags.dir)]
                .into_iter()
                .flatten()
                .collect(),
            folder,
        })
    }
}
