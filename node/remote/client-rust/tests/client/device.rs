//! A device of the node that `.ci/remote/check` has started, with its `caxton agent connect`.

use std::{
    env, fs,
    path::PathBuf,
    process::{self, Child, Command, Stdio},
    sync::atomic::{AtomicU32, Ordering},
    thread,
    time::Duration,
};

use caxton_remote_client::Agent;
use serde_json::Value;

pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) struct Device {
    pub(crate) name: String,
    pub(crate) folder: PathBuf,
    daemon: Child,
}

fn variable(name: &str) -> PathBuf {
    env::var_os(name)
        .unwrap_or_else(|| panic!("{name} is not set: run .ci/remote/check"))
        .into()
}

fn command(arguments: &[&str]) -> Command {
    let mut command = Command::new(variable("CAXTON_TEST_BINARY"));
    command
        .args(arguments)
        .env_clear()
        .env("HOME", variable("CAXTON_TEST_HOME"));
    command
}

/// Runs a command as the node's operator.
pub(crate) fn caxton(arguments: &[&str]) -> Value {
    let output = command(arguments)
        .args(["-o", "json"])
        .output()
        .expect("the binary exists");
    assert!(
        output.status.success(),
        "{arguments:?}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    serde_json::from_slice(&output.stdout).expect("the output is JSON")
}

impl Device {
    pub(crate) fn start() -> Self {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let name = format!(
            "rust-{}-{}",
            process::id(),
            COUNT.fetch_add(1, Ordering::Relaxed)
        );
        let folder = variable("CAXTON_TEST_HOME").join(&name);
        let (dir, file) = (
            folder.display().to_string(),
            format!("{}.token", folder.display()),
        );
        let created = caxton(&["enroll-token", "create", "--name", &name]);
        let field = |name: &str| created[name].as_str().expect("the field is a text");
        fs::write(&file, field("token")).expect("the home folder is writable");
        caxton(&[
            "agent",
            "enroll",
            "--gateway",
            field("gateway"),
            "--token-file",
            &file,
            "--name",
            &name,
            "--dir",
            &dir,
        ]);
        let daemon = command(&["agent", "connect", "--dir", &dir])
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn();
        let mut device = Self {
            name,
            folder,
            daemon: daemon.expect("the binary exists"),
        };
        device.await_session();
        device
    }

    #[expect(clippy::disallowed_methods, reason = "another process is polled")]
    fn await_session(&mut self) {
        const PAUSE: Duration = Duration::from_millis(20);
        for _ in 0..TIMEOUT.as_millis() / PAUSE.as_millis() {
            let status =
                Agent::connect(self.folder.join("agent.sock")).and_then(|agent| agent.status());
            if status.is_ok_and(|status| status.state == "connected") {
                return;
            }
            assert_eq!(
                self.daemon.try_wait().expect("the daemon is a child"),
                None,
                "the daemon has ended"
            );
            thread::sleep(PAUSE);
        }
        panic!("the daemon has no session");
    }

    pub(crate) fn connect(&self) -> Agent {
        Agent::connect(self.folder.join("agent.sock")).expect("the daemon runs")
    }

    pub(crate) fn kill(&mut self) {
        self.daemon
            .kill()
            .and_then(|()| self.daemon.wait())
            .expect("the daemon is a child");
    }
}

impl Drop for Device {
    fn drop(&mut self) {
        self.kill();
    }
}
