//! `caxton dev …`: a cluster of development nodes on this machine. Each node is a background process.
//!
//! Each node has four files in `caxton/dev/up` of the user's data folder: the process id, its start time, the output,
//! and the log. The start time tells whether another process has got the process id since.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use caxton_api::{
    paths,
    types::{ClusterStatus, DryRun, Member, counted},
};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tokio::{process::Command, time::Instant};

use super::{App, demo};
use crate::{
    args::DevCommand,
    client::{Client, Request},
    context::{DEVELOPMENT, Target, Wanted},
    error::CliError,
    exit::Exit,
    explain,
    node::store::Store,
    render::shapes,
};

/// Reading the binary from disk takes longest.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
/// Longer than the grace period in which a node drains.
const STOP_TIMEOUT: Duration = Duration::from_secs(60);
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// Maximum wait for the details of members; gossip takes about a second.
const DETAILS_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) async fn run(app: &App, command: DevCommand) -> Result<Exit, CliError> {
    let home = Home::of(app)?;
    match command {
        DevCommand::Up { nodes, demo } => up(app, &home, nodes, demo).await,
        DevCommand::Down { purge } => down(app, &home, purge).await,
    }
}

fn failed(what: &str, error: &dyn std::error::Error) -> CliError {
    CliError::new(&explain::NODE_START, Exit::Failed, what).because(error)
}

/// The folders of the nodes.
struct Home {
    data: PathBuf,
    up: PathBuf,
}

impl Home {
    fn of(app: &App) -> Result<Self, CliError> {
        let below = |name: &str, rest: &str| {
            app.environment
                .get(name)
                .map(|at| PathBuf::from(at).join(rest))
        };
        let data = below("XDG_DATA_HOME", "caxton/dev")
            .or_else(|| below("HOME", ".local/share/caxton/dev"))
            .ok_or_else(|| {
                let what =
                    "no folder for the data of the nodes: neither HOME nor XDG_DATA_HOME is set";
                CliError::new(&explain::INPUT, Exit::Usage, what)
            })?;
        Ok(Self {
            up: data.join("up"),
            data,
        })
    }

    fn file(&self, node: &str, kind: &str) -> PathBuf {
        self.up.join(format!("{node}.{kind}"))
    }

    /// The started nodes, with their process if it is still running.
    fn nodes(&self) -> Vec<(String, Option<Pid>)> {
        let mut nodes: Vec<_> = fs::read_dir(&self.up)
            .into_iter()
            .flatten()
            .flatten()
            .filter_map(|entry| {
                let file = entry.file_name();
                let name = file.to_str()?.strip_suffix(".pid")?.to_owned();
                let read = |kind| fs::read_to_string(self.file(&name, kind)).unwrap_or_default();
                let process = running(&(read("pid") + &read("began")));
                Some((name, process))
            })
            .collect();
        nodes.sort_by_key(|(name, _)| (name.len(), name.clone()));
        nodes
    }

    /// The nodes that were ever started: their logs stay when they stop.
    fn started(&self) -> Vec<String> {
        let files = fs::read_dir(&self.up).into_iter().flatten().flatten();
        let names = files
            .filter_map(|file| Some(file.file_name().to_str()?.strip_suffix(".log")?.to_owned()));
        let mut names: Vec<String> = names.filter(|name| name.starts_with("node-")).collect();
        names.sort_by_key(|name| (name.len(), name.clone()));
        names
    }

    /// A field of what a node has reported when it was ready. It stays if the node is killed.
    fn reported(&self, node: &str, field: &str) -> Option<String> {
        let ready: Value =
            serde_json::from_slice(&fs::read(self.file(node, "ready")).ok()?).ok()?;
        Some(ready.get(field)?.as_str()?.to_owned())
    }

    /// The address at which a node is joined, once it is ready.
    fn mesh_address(&self, node: &str) -> Option<String> {
        self.reported(node, "mesh_address")
    }

    /// The address at which clients have reached a killed node, unless another process has taken it.
    fn former_api_address(&self, node: &str) -> Option<String> {
        let url = self.reported(node, "api_url")?;
        let address = url.strip_prefix("https://")?;
        std::net::TcpListener::bind(address).ok()?;
        Some(address.to_owned())
    }

    fn forget(&self, node: &str) {
        // A node that was killed has left its join token, unless another one has taken its port.
        if let Some(Ok(socket)) = self.mesh_address(node).map(std::net::UdpSocket::bind)
            && let Ok(address) = socket.local_addr()
        {
            let _gone_already =
                fs::remove_file(self.data.join(format!("doors/{}.token", address.port())));
        }
        for kind in ["pid", "began", "ready"] {
            let _gone_already = fs::remove_file(self.file(node, kind));
        }
    }
}

/// Parses `PID START-TIME`; `None` if that process is no longer running.
fn running(noted: &str) -> Option<Pid> {
    let (pid, began) = noted.trim().split_once(char::is_whitespace)?;
    let pid: i32 = pid.parse().ok()?;
    (began_at(pid)? == began).then(|| Pid::from_raw(pid))?
}

/// The start time of a process in ticks since boot (`proc_pid_stat(5)`, field 22).
fn began_at(pid: i32) -> Option<String> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let (_, fields) = stat.rsplit_once(')')?;
    let mut fields = fields.split_whitespace();
    let (state, threads) = (fields.next()?, fields.nth(16)?);
    // A zombie holds its ports and locks until its last thread has exited.
    if state == "Z" && threads == "1" {
        return None;
    }
    fields.nth(1).map(str::to_owned)
}

/// Whether a process was sent `SIGKILL`. `kill` returns before the process has ended.
fn is_killed(pid: Pid) -> bool {
    let status = format!("/proc/{}/status", pid.as_raw_nonzero());
    let status = fs::read_to_string(status).unwrap_or_default();
    let pending = status.lines().find_map(|line| line.strip_prefix("ShdPnd:"));
    let pending = pending.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    pending.is_some_and(|mask| mask & (1 << (Signal::KILL.as_raw() - 1)) != 0)
}

async fn up(app: &App, home: &Home, count: u16, with_demo: bool) -> Result<Exit, CliError> {
    until_exited(home, is_killed).await?;
    let running = home.nodes().into_iter().filter(|(_, pid)| pid.is_some());
    let running: Vec<String> = running.map(|(name, _)| name).collect();
    let mut names: Vec<String> = (1..=count).map(|number| format!("node-{number}")).collect();
    names.retain(|name| !running.contains(name));
    if names.is_empty() {
        let what = "a development cluster is already running";
        return Err(CliError::new(&explain::INPUT, Exit::Conflict, what)
            .command("caxton cluster members")
            .command("caxton dev down"));
    }
    fs::create_dir_all(&home.up)
        .map_err(|error| failed("the folder for the nodes cannot be created", &error))?;
    let progress = app.terminal.progress();
    let mut seed = running.iter().find_map(|name| home.mesh_address(name));
    for name in names {
        progress.step(&format!("starting {name}"));
        // The first node has founded the cluster, and remembers its members.
        let join = seed.as_deref().filter(|_| name != "node-1");
        // The clients of a running cluster know the URLs of its nodes.
        let listen = (home.former_api_address(&name)).filter(|_| !running.is_empty());
        let started = start(home, &name, join, listen.as_deref()).await;
        if started.is_err() && running.is_empty() {
            // A partial cluster is of no use.
            stop_all(home).await?;
        }
        started?;
        seed = seed.or_else(|| home.mesh_address(&name));
    }
    progress.step("waiting until all nodes are connected");
    let client = client(app)?;
    wait_whole(&client, count).await?;
    let members = members_with_details(&client).await?;
    drop(progress);
    app.terminal.list(&shapes::MEMBER, &members)?;
    if with_demo {
        demo::on(app, &client).await?;
    }
    app.terminal.hint(&format!(
        "  logs  {}/*.log\n  next  caxton cluster status · caxton agent deploy demo:ping · caxton dev down",
        home.up.display()
    ));
    Ok(Exit::Ok)
}

/// Starts one node and waits until it reports that it is ready.
async fn start(
    home: &Home,
    name: &str,
    seed: Option<&str>,
    listen: Option<&str>,
) -> Result<(), CliError> {
    let wrong = |error: std::io::Error| failed(&format!("{name} cannot be started"), &error);
    let (out, log) = (home.file(name, "ready"), home.file(name, "log"));
    let file = |path: &Path| fs::File::create(path).map_err(wrong);
    let mut command = Command::new(std::env::current_exe().map_err(wrong)?);
    command
        .args(["node", "start", "--name", name, "--output", "ndjson"])
        .args(["--log-format", "pretty"])
        .stdin(Stdio::null())
        .stdout(file(&out)?)
        .stderr(file(&log)?)
        // Not stopped by Ctrl-C in this terminal.
        .process_group(0);
    if let Some(seed) = seed {
        command.args(["--join", seed]);
    }
    if let Some(address) = listen {
        command.args(["--listen", address]);
    }
    let mut child = command.spawn().map_err(wrong)?;
    let pid = child.id().and_then(|id| i32::try_from(id).ok());
    if let Some((pid, began)) = pid.and_then(|pid| Some((pid, began_at(pid)?))) {
        // Users give this file to `kill`, so it holds no other number.
        fs::write(home.file(name, "pid"), format!("{pid}\n")).map_err(wrong)?;
        fs::write(home.file(name, "began"), format!("{began}\n")).map_err(wrong)?;
    }
    let deadline = Instant::now() + READY_TIMEOUT;
    loop {
        if home.mesh_address(name).is_some() {
            return Ok(());
        }
        let ended = child.try_wait().map_err(wrong)?;
        if ended.is_some() || Instant::now() >= deadline {
            let why = match ended {
                Some(status) => format!("the node exited with {status}"),
                None => format!("the node was not ready within {READY_TIMEOUT:?}"),
            };
            home.forget(name);
            let what = format!("{name} did not start");
            let log = fs::read_to_string(&log).unwrap_or_default();
            let mut error = CliError::new(&explain::NODE_START, Exit::Failed, what).why(why);
            let last: Vec<&str> = log.lines().rev().take(8).collect();
            error.why.extend(last.into_iter().rev().map(str::to_owned));
            return Err(error);
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// A client of the first node.
fn client(app: &App) -> Result<Client, CliError> {
    let wanted = Wanted {
        context: Some(DEVELOPMENT.to_owned()),
        ..Wanted::default()
    };
    let target = Target::resolve(&wanted, &app.environment, &app.contexts()?)?;
    Client::new(target)
}

/// Lists the members, after waiting until gossip has brought their details.
async fn members_with_details(client: &Client) -> Result<Vec<Member>, CliError> {
    let deadline = Instant::now() + DETAILS_TIMEOUT;
    loop {
        let members: Vec<Member> = client.list(Request::get(paths::MEMBERS), 100).await?;
        let is_complete = members.iter().all(|member| member.agents.is_some());
        if is_complete || Instant::now() >= deadline {
            return Ok(members);
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

async fn wait_whole(client: &Client, count: u16) -> Result<(), CliError> {
    let deadline = Instant::now() + READY_TIMEOUT;
    loop {
        let status: ClusterStatus = client.call(Request::get(paths::CLUSTER)).await?;
        if status.state == "healthy" && status.alive >= u64::from(count) {
            return Ok(());
        }
        if Instant::now() >= deadline {
            let what = format!("only {} of {count} nodes are connected", status.alive);
            return Err(CliError::new(&explain::NO_ANSWER, Exit::TimedOut, what)
                .fix("the logs of the missing nodes have the reason")
                .command("caxton cluster members"));
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

async fn down(app: &App, home: &Home, purge: bool) -> Result<Exit, CliError> {
    let names = home.started();
    if app.global.is_dry_run {
        let running = counted(
            home.nodes().iter().filter(|(_, pid)| pid.is_some()).count(),
            "node",
        );
        let effect = if purge && !names.is_empty() {
            format!(
                "stops {running}, and deletes the data, logs and contexts of {}",
                names.join(", ")
            )
        } else {
            format!("stops {running}")
        };
        app.terminal.dry_run(&DryRun::new(effect))?;
        return Ok(Exit::Ok);
    }
    let spinner = app.terminal.spinner("stopping the nodes");
    let stopped = counted(stop_all(home).await?, "node");
    drop(spinner);
    let mut rest = "their data kept";
    if purge {
        names.iter().try_for_each(|name| delete(app, home, name))?;
        let _has_other_files = fs::remove_dir(&home.up);
        rest = "their data deleted";
    }
    app.terminal.hint(&format!("✓ {stopped} stopped, {rest}"));
    Ok(Exit::Ok)
}

/// Deletes the data folder, the log and the context of a stopped node.
fn delete(app: &App, home: &Home, name: &str) -> Result<(), CliError> {
    let (data, contexts) = (home.data.join(name), app.contexts()?);
    if Store::is_in_use(&data) {
        app.terminal.hint(&format!(
            "  {name} runs outside of this cluster: its data is kept"
        ));
        return Ok(());
    }
    let context = if name == "node-1" { DEVELOPMENT } else { name };
    // A context of that name may belong to another cluster by now.
    let roots = fs::read_to_string(data.join("pki/trust.pem")).unwrap_or_default();
    let is_own = |ca_pem: &str| {
        ca_pem
            .split("-----")
            .any(|part| part.len() > 100 && roots.contains(part))
    };
    if contexts
        .load(context)
        .is_ok_and(|context| is_own(&context.ca_pem))
    {
        contexts.remove(context)?;
    }
    match fs::remove_dir_all(&data) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(failed(
            &format!("the data of {name} cannot be deleted"),
            &error,
        )),
        _ => Ok(fs::remove_file(home.file(name, "log"))?),
    }
}

/// Stops the nodes, the last one first, and waits until they have exited. Returns their number.
async fn stop_all(home: &Home) -> Result<usize, CliError> {
    let nodes = home.nodes();
    for (_, pid) in nodes.iter().rev() {
        if let Some(pid) = pid {
            // An error means that the node has already exited.
            let _exited = kill_process(*pid, Signal::TERM);
        }
    }
    until_exited(home, |_| true).await?;
    for (name, _) in &nodes {
        home.forget(name);
    }
    Ok(nodes.iter().filter(|(_, pid)| pid.is_some()).count())
}

/// Waits until the awaited processes of the nodes have exited.
async fn until_exited(home: &Home, is_awaited: fn(Pid) -> bool) -> Result<(), CliError> {
    let deadline = Instant::now() + STOP_TIMEOUT;
    while (home.nodes().iter()).any(|(_, pid)| pid.is_some_and(is_awaited)) {
        if Instant::now() >= deadline {
            let what = "a node did not stop in time";
            return Err(CliError::new(&explain::NODE_START, Exit::TimedOut, what)
                .fix("its log in caxton/dev/up has the reason"));
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn process_ids_are_checked_against_the_start_time() {
        let own = i32::try_from(std::process::id()).unwrap();
        let began = began_at(own).unwrap();
        assert!(running(&format!("{own} {began}")).is_some());
        assert!(running(&format!("{own} 1{began}")).is_none());
        assert!(running("").is_none() && running("x y").is_none());
    }

    #[test]
    fn process_counts_as_killed_as_soon_as_the_signal_is_sent() {
        let mut child = std::process::Command::new("sleep")
            .arg("60")
            .spawn()
            .unwrap();
        let pid = Pid::from_child(&child);
        let before = is_killed(pid);
        child.kill().unwrap();
        assert_eq!((before, is_killed(pid)), (false, true));
        child.wait().unwrap();
    }
}
