//! Calls into the crate `caxton-node`, which no other file of the command line names: starting and measuring a node, reading
//! its configuration, and the hidden compile and worker processes. `caxton config`, `caxton store` and `caxton security` use what is
//! re-exported here; all other commands use the REST API.

mod ready;

use std::{
    error::Error,
    io::Write,
    net::SocketAddr,
    path::Path,
    process::ExitCode,
    sync::Arc,
    time::{Duration, SystemTime},
};

use caxton_node::{
    Ready, RunError, Vault,
    config::{ConfigError, Loaded},
    default_keys::{self, MissingKeyError},
    encryption,
};
use zeroize::Zeroizing;

use crate::{
    args::{NodeFlags, Start},
    commands::App,
    error::CliError,
    exit::Exit,
    explain,
    render::error,
    temporary::TemporaryContext,
};

pub use caxton_node::{
    Handover, backup,
    bench::{Figure, Part, Target},
    secret_file, security, text,
};
pub(crate) use caxton_node::{
    config, damaged_files, data_file, demo_digest, demo_imports, demo_names, durable, is_encrypted,
    recovery, scheduled_backups, store,
};

/// The argument with which a node starts this program as its compile process.
pub const COMPILE: &str = "__compile";

/// Compiles one program for the node that started this process.
pub fn compile() -> ExitCode {
    caxton_node::compile_child()
}

/// The argument with which a node starts this program as the worker of a tenant.
pub const WORKER: &str = "__worker";

/// Runs the programs of a tenant for the node that started this process.
pub fn worker() -> ExitCode {
    caxton_node::run_worker(None)
}

/// The argument with which a node starts this program to confine the command of a tool.
pub const TOOL: &str = "__tool";

/// Becomes the command that the next argument describes.
pub fn tool() -> ExitCode {
    use std::io::Write as _;
    let encoded = std::env::args_os().nth(2).unwrap_or_default();
    let error = caxton_node::run_confined(&encoded.to_string_lossy());
    let _node_has_left = writeln!(std::io::stderr(), "{error}");
    ExitCode::FAILURE
}

pub use caxton_node::{forbid_core_dumps, notify_ready};

/// Unlocks an encrypted data folder with the configured key, for as long as the result is kept.
pub(crate) fn unlock(config: &config::Config) -> Result<Option<Arc<Vault>>, CliError> {
    encryption::unlock(&config.encryption, &providers(config)?, &config.node.data)
        .map_err(|error| locked(&error))
}

/// The key providers of this process: a token must not be opened twice.
fn providers(config: &config::Config) -> Result<security::Providers, CliError> {
    static OPENED: std::sync::OnceLock<security::Providers> = std::sync::OnceLock::new();
    if let Some(opened) = OPENED.get() {
        return Ok(opened.clone());
    }
    let opened = security::Providers::open(config).map_err(|error| {
        CliError::new(
            &explain::INPUT,
            Exit::Usage,
            "the settings `keys` cannot be used",
        )
        .because(&error)
    })?;
    Ok(OPENED.get_or_init(|| opened).clone())
}

/// The providers in this machine's configuration.
pub(crate) fn configured_providers() -> Result<security::Providers, CliError> {
    let loaded = config::load_from_system(&config::Flags::default());
    providers(&loaded.map_err(|error| refused(&error))?.config)
}

/// The provider for the keys of a new certificate authority, if `security.ca_provider` names one.
pub(crate) fn ca_provider(
    app: &App,
    data: &Path,
) -> Result<Option<security::Protection>, CliError> {
    // Without a provider the command needs no configuration, and the start of the node reports an invalid one.
    let config = match config::load_from_system(&flags_of(data)) {
        Ok(loaded) => loaded.config,
        // SECURITY: a mistake in another setting must not put the keys into files.
        Err(error) if config::names_ca_provider(&flags_of(data)) => return Err(refused(&error)),
        Err(_other) => {
            app.terminal
                .hint("! the configuration is not valid, and is not used: caxton config validate");
            return Ok(None);
        }
    };
    let protection = |provider| {
        Ok(security::Protection::Provider(
            providers(&config)?,
            provider,
        ))
    };
    config.security.ca_provider.map(protection).transpose()
}

/// The port of the API in the configuration, if that is valid and names one.
pub(crate) fn api_port(data: &Path) -> Option<u16> {
    let loaded = config::load_from_system(&flags_of(data)).ok()?;
    Some(loaded.config.api.listen.port()).filter(|port| *port != 0)
}

fn locked(error: &dyn Error) -> CliError {
    let what = "the data folder cannot be unlocked";
    let error = CliError::new(&explain::STORE, Exit::Failed, what).because(error);
    error.fix("check encryption.key_file in the configuration, or CAXTON_ENCRYPTION_KEY_FILE")
}

/// Makes the folder of a new node an encrypted one, if a key is configured or is the default. Unlocks one that is encrypted already.
pub(crate) fn encrypt_new_folder(
    app: &App,
    data: &Path,
    now: SystemTime,
) -> Result<Option<Arc<Vault>>, CliError> {
    // The command needs no configuration, and the start of the node reports an invalid one.
    let Ok(Loaded { config, .. }) = config::load_for_founding(&flags_of(data)) else {
        return Ok(None);
    };
    let created = default_keys::for_first_member(&config);
    if let Some(file) = created.map_err(|error| without_key(locked(&error), &error))? {
        let file = file.display();
        app.terminal.hint(&format!(
            "✓ {file} created, the key of the data folder: keep a copy elsewhere"
        ));
    }
    encryption::begin_new(&config.encryption, &providers(&config)?, data, now)
        .map_err(|error| locked(&error))
}

/// Creates the key of a new cluster's secrets. The cluster exists also without it, so a failure is only reported.
pub(crate) fn create_secrets_key(app: &App, data: &Path) {
    let Ok(Loaded { config, .. }) = config::load_for_founding(&flags_of(data)) else {
        return;
    };
    match default_keys::for_secrets(&config) {
        Ok(None) => {}
        Ok(Some(file)) => app.terminal.hint(&format!(
            "✓ {} created, the key of secrets: copy it to the other nodes, and keep a copy elsewhere",
            file.display()
        )),
        Err(error) => app.terminal.hint(&format!(
            "! the key of secrets cannot be written; to create it:\n  {}",
            key_command(error.file())
        )),
    }
}

/// A command that creates a key file with the tools of any Linux system, and keeps an existing one.
fn key_command(file: &Path) -> String {
    let word = |path: &Path| crate::values::shell_word(&path.display().to_string()).to_string();
    let (folder, file) = (word(&durable::parent(file)), word(file));
    format!(
        "mkdir -p {folder} && (umask 077; set -C; od -An -N32 -v -tx1 /dev/urandom | tr -d ' \\n' >{file})"
    )
}

fn without_key(mut error: CliError, missing: &MissingKeyError) -> CliError {
    // The systemd unit does not restart the node after this exit code.
    error.exit = Exit::Usage;
    error.command(key_command(missing.file()))
}

fn flags_of(data: &Path) -> config::Flags {
    config::Flags {
        data: Some(data.to_owned()),
        ..config::Flags::default()
    }
}

/// [`unlock`] for a command that is given only a folder. The configuration is read only if that is encrypted.
pub(crate) fn unlock_folder(data: &Path) -> Result<Option<Arc<Vault>>, CliError> {
    if !is_encrypted(data) {
        return Ok(None);
    }
    let flags = flags_of(data);
    unlock(
        &config::load_from_system(&flags)
            .map_err(|error| refused(&error))?
            .config,
    )
}

/// The number of agents that a node can run with this `vm.max_map_count`.
#[must_use]
pub fn agents_at_once(max_map_count: u64) -> usize {
    caxton_node::agents_by_map_count(max_map_count)
}

/// Starts a node and returns when it has stopped.
///
/// # Errors
/// The configuration is not valid, the node cannot start, or it lost something when it stopped.
pub async fn start(app: &App, mut start: Start) -> Result<Exit, CliError> {
    if start.random_ports {
        let config = load(&start.flags)?.config;
        let any_port = |address: SocketAddr| Some(SocketAddr::new(address.ip(), 0).to_string());
        start.flags.listen = any_port(config.api.listen);
        start.flags.mesh_listen = any_port(config.mesh.listen);
    }
    let loaded = load(&start.flags)?;
    if start.token_stdin && loaded.config.mesh.join.0.is_empty() {
        let what = "a join token is given without the address of a member";
        return Err(CliError::new(&explain::USAGE, Exit::Usage, what)
            .fix("add --join HOST:PORT, or set mesh.join in the configuration"));
    }
    let mut temporary = None;
    let ready = |ready: &Ready| {
        // An idle node would keep the memory that only its start has needed.
        mimalloc::collect(true);
        let name = ready::context_name(&start, ready).filter(|_| !ready.persistent);
        temporary = name.and_then(|name| TemporaryContext::begin(app, name));
        if let Err(error) = ready::announce(app, &start, ready) {
            // The node runs without the context, so the error is only shown.
            let _shown = app
                .terminal
                .err()
                .write_all(error::human(&error, &app.invocation).as_bytes());
        }
        if let Some(temporary) = &mut temporary {
            temporary.written();
        }
    };
    let token = if start.token_stdin {
        Some(token_from_stdin()?)
    } else {
        None
    };
    let flags = flags(&start.flags);
    let reload = move || config::load_from_system(&flags);
    let mut tasks = tokio::task::JoinSet::new();
    tasks.spawn(return_free_memory());
    let ended = caxton_node::run(loaded, token, Box::new(reload), Box::new(ready)).await;
    drop(tasks);
    if let Some(temporary) = temporary {
        temporary.end()?;
    }
    let ended = ended.map_err(|error| not_run(&error, &start.flags))?;
    if ended.lost.is_empty() {
        return Ok(Exit::Ok);
    }
    let what = if ended.forced {
        "the node was forced to stop"
    } else {
        "the node stopped late"
    };
    let mut lost = CliError::new(&explain::NODE_START, Exit::Failed, what)
        .fix("allow more time with shutdown_grace in the configuration");
    lost.why = ended.lost;
    Err(lost)
}

/// The allocator returns free pages only while it is busy, so an idle node would keep the memory of its last load.
async fn return_free_memory() {
    /// Longer than the allocator's own delay.
    const EVERY: Duration = Duration::from_secs(5);
    loop {
        tokio::time::sleep(EVERY).await;
        mimalloc::collect(true);
    }
}

/// A token has about 110 characters.
const LINE_BYTES_MAX: usize = 1_024;

/// The first line of standard input, which is the secret `what`.
pub(crate) fn line_from_stdin(what: &str) -> Result<Zeroizing<String>, CliError> {
    let mut bytes = Zeroizing::new(Vec::with_capacity(LINE_BYTES_MAX));
    let read = first_line(std::io::stdin().lock(), &mut bytes);
    let wrong = |what: &str| CliError::new(&explain::INPUT, Exit::Usage, what);
    read.map_err(|error| wrong("standard input cannot be read").because(&error))?;
    text::decode(&bytes).map_err(|error| {
        wrong(&format!("the {what} on standard input is not valid")).because(&error)
    })
}

fn token_from_stdin() -> Result<caxton_node::Secret, CliError> {
    let token = line_from_stdin("join token")?;
    if token.trim().is_empty() {
        Err(CliError::new(&explain::INPUT, Exit::Usage, "standard input holds no join token").fix(
            "pipe a token in: caxton token create --join -q | caxton node start --join HOST:PORT --token-stdin",
        ))
    } else {
        Ok(caxton_node::Secret::of(token.to_string()))
    }
}

/// Reads up to the end of the first line and no further, because the writer may never close the pipe.
fn first_line(input: impl std::io::BufRead, bytes: &mut Vec<u8>) -> std::io::Result<()> {
    for byte in input.bytes().take(LINE_BYTES_MAX) {
        bytes.push(byte?);
        // In UTF-16 the line feed has two bytes, in one order or the other.
        let is_utf16 = bytes.starts_with(&[0xff, 0xfe]) || bytes.starts_with(&[0xfe, 0xff]);
        let is_whole = !is_utf16 || bytes.len().is_multiple_of(2);
        let end = bytes
            .get(bytes.len().saturating_sub(2)..)
            .unwrap_or_default();
        if is_whole && end.contains(&b'\n') {
            return Ok(());
        }
    }
    Ok(())
}

fn flags(flags: &NodeFlags) -> config::Flags {
    config::Flags {
        config: flags.config.clone(),
        name: flags.name.clone(),
        data: flags.data.clone(),
        ephemeral: flags.ephemeral,
        listen: flags.listen.clone(),
        mesh_listen: flags.mesh_listen.clone(),
        remote_listen: flags.remote_listen.clone(),
        advertise: flags.advertise.clone(),
        join: flags.join.clone(),
        token_file: flags.token_file.clone(),
        log_level: flags.log_level.clone(),
        log_format: flags.log_format.clone(),
        agents_max: flags.agents_max,
    }
}

/// Reads the configuration that a node started here would use.
pub(crate) fn load(node: &NodeFlags) -> Result<Loaded, CliError> {
    config::load_from_system(&flags(node)).map_err(|error| refused(&error))
}

/// The error for a configuration that the node rejects, with an excerpt of the file for each problem.
pub(crate) fn refused(error: &ConfigError) -> CliError {
    let mut refused = CliError::new(
        &explain::CONFIG,
        Exit::Usage,
        "the configuration is not valid",
    );
    refused.why = match error {
        ConfigError::Refused(problems) => problems.iter().map(snippet).collect(),
        other @ ConfigError::Read { .. } => {
            let mut unreadable = refused.because(other);
            for why in &mut unreadable.why {
                *why = why.trim_start_matches("error: ").to_owned();
            }
            return unreadable;
        }
    };
    refused
}

/// A problem without the word `error`, which the command line adds.
pub(crate) fn snippet(problem: &config::Problem) -> String {
    let text = problem.to_string();
    text.strip_prefix("error: ").unwrap_or(&text).to_owned()
}

/// The error of a node that has failed, with the remedy for its cause.
fn not_run(error: &RunError, flags: &NodeFlags) -> CliError {
    let mut failed = failed(error);
    if error.is_refused_by_token() {
        // The systemd unit does not restart the node after this exit code.
        failed.exit = Exit::Denied;
    }
    if error.is_disk_full() {
        return failed
            .fix("free space on the disk with the data folder, then start the node again");
    }
    if let Some(data) = error.damaged_folder() {
        let data = crate::values::shell_word(&data.display().to_string());
        return failed.command(format!("caxton store check --data {data}"));
    }
    let has_no_port =
        flags.listen.is_none() && flags.remote_listen.is_none() && flags.mesh_listen.is_none();
    for cause in std::iter::successors(error.source(), |cause| (*cause).source()) {
        if let Some(chmod @ secret_file::Remedy::Chmod(_)) = cause.downcast_ref() {
            return failed.command(chmod.to_string());
        }
        if let Some(missing) = cause.downcast_ref() {
            return without_key(failed, missing);
        }
        let kind = cause.downcast_ref().map(std::io::Error::kind);
        if kind == Some(std::io::ErrorKind::AddrInUse) && has_no_port {
            return failed.repeat_with("--random-ports");
        }
    }
    failed
}

fn failed(error: &dyn Error) -> CliError {
    CliError::new(&explain::NODE_START, Exit::Failed, "the node cannot run").because(error)
}

/// Measures a part of a node in this process, with its data in `folder`.
///
/// # Errors
/// The node does not start, or a message fails.
pub async fn bench(
    folder: &Path,
    part: Part,
    time: Duration,
    progress: tokio::sync::mpsc::Sender<Figure>,
) -> Result<Vec<Figure>, CliError> {
    let flags = config::Flags {
        data: Some(folder.to_owned()),
        listen: Some("127.0.0.1:0".to_owned()),
        ..config::Flags::default()
    };
    // Ignores configuration files of this machine, so that the defaults are measured.
    let only_home = |name: &str| (name == "HOME").then(|| folder.display().to_string());
    let loaded = config::load(&flags, &only_home).map_err(|error| refused(&error))?;
    caxton_node::bench::bench(loaded.config, part, time, progress)
        .await
        .map_err(|error| failed(&error))
}

#[cfg(test)]
mod tests {
    use std::io::ErrorKind;

    use caxton_node::StartNodeError;

    use super::*;

    #[test]
    fn start_on_a_full_disk_suggests_freeing_space() {
        let fix = |kind: ErrorKind| {
            let path = "/data".into();
            let source = kind.into();
            not_run(
                &RunError::Start(StartNodeError::Data { path, source }),
                &NodeFlags::default(),
            )
            .fix[0]
                .to_string()
        };
        assert!(fix(ErrorKind::StorageFull).starts_with("free space"));
        assert!(fix(ErrorKind::NotFound).contains("setting"));
    }

    #[test]
    fn failed_start_suggests_the_command_for_its_cause() {
        let fix = |error| {
            not_run(&RunError::Start(error), &NodeFlags::default())
                .fix
                .remove(0)
        };
        let exposed = secret_file::ExposedError {
            path: "a b".into(),
            mode: 0o644,
            remedy: secret_file::Remedy::Chmod("a b".into()),
        };
        let exposed = fix(StartNodeError::Identity(exposed.into()));
        assert_eq!(
            exposed,
            crate::error::Remedy::Command("chmod 600 'a b'".to_owned())
        );
        let damaged = fix(StartNodeError::Store(store::OpenStoreError::Damaged {
            path: "a b/node.redb".into(),
            reason: String::new(),
        }));
        assert_eq!(damaged.to_string(), "caxton store check --data 'a b'");
        let taken = fix(StartNodeError::Listen {
            address: ([127, 0, 0, 1], 1).into(),
            source: ErrorKind::AddrInUse.into(),
        });
        assert_eq!(taken, crate::error::Remedy::WithFlag("--random-ports"));
    }
}
