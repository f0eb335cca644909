//! Runs lines as a user types them: in a shell that has `caxton` in its path, with or without a terminal.

use std::{
    io::{Read as _, Write as _},
    path::PathBuf,
    process::{Child, Command, Stdio},
};

use anyhow::{Context as _, Result, bail, ensure};
use caxton_cluster_tests::{CommandOutput, Home, NodeProcess, polls};

use crate::node::binary;

/// Seconds after which a line is ended, so that no test waits for ever. Beside other tests the demo compiles for two minutes.
const TIMEOUT_S: &str = "400";
/// The control sequence that clears the line of the cursor.
const ERASE_LINE: &str = "\u{1b}[2K";

/// Three nodes with the contexts `dev`, `node-2` and `node-3`, as a healthy cluster.
pub(crate) fn three_nodes(home: &Home) -> Result<[NodeProcess; 3]> {
    let first = home.start_node(&[])?;
    let join = ["--join", &first.mesh_address()?];
    let nodes = [first, home.start_node(&join)?, home.start_node(&join)?];
    for context in ["node-3", "node-2", "dev"] {
        succeed(home, &format!("caxton context select {context}"))?;
        succeed(home, "caxton cluster status --wait healthy --timeout 60s")?;
    }
    Ok(nodes)
}

/// The folder with `caxton`.
fn bin(home: &Home) -> Result<PathBuf> {
    let bin = home.path().join("bin");
    if !bin.exists() {
        std::fs::create_dir(&bin)?;
        std::os::unix::fs::symlink(binary(), bin.join("caxton"))?;
    }
    Ok(bin)
}

fn program(home: &Home, words: &[&str]) -> Result<Command> {
    let mut command = Command::new("/usr/bin/timeout");
    command
        .args(["--foreground", TIMEOUT_S])
        .args(words)
        .env_clear()
        .env("HOME", home.path())
        .env("PATH", format!("{}:/usr/bin:/bin", bin(home)?.display()))
        .current_dir(home.path())
        .stdin(Stdio::null());
    Ok(command)
}

/// A line for bash, in the home folder.
pub(crate) fn command(home: &Home, line: &str) -> Result<Command> {
    program(home, &["bash", "-o", "pipefail", "-c", line])
}

/// Runs a line to its end.
pub(crate) fn run(home: &Home, line: &str) -> Result<CommandOutput> {
    Ok(command(home, line)?.output()?.into())
}

/// The standard output of a line that must succeed, without its last line break.
pub(crate) fn succeed(home: &Home, line: &str) -> Result<String> {
    let ran = run(home, line)?.expect(0).context(line.to_owned())?;
    Ok(ran.text().trim_end().to_owned())
}

/// Runs a line that must fail with this text in its error.
pub(crate) fn refused(home: &Home, line: &str, text: &str) -> Result<()> {
    let ran = run(home, line)?;
    let error = Vec::from_iter(ran.stderr.split_whitespace()).join(" ");
    ensure!(
        ran.code != 0 && error.contains(text),
        "`{line}` exits with {}, without `{text}`: {error}",
        ran.code
    );
    Ok(())
}

/// Repeats a line until it succeeds.
pub(crate) fn until(home: &Home, line: &str) -> Result<String> {
    let mut last = String::new();
    for () in polls() {
        let ran = run(home, line)?;
        if ran.code == 0 {
            return Ok(ran.text());
        }
        last = ran.text() + &ran.stderr;
    }
    bail!("`{line}` does not succeed: {last}\n{}", home.log()?)
}

/// A line that runs on a terminal of 80 columns and 24 rows.
pub(crate) struct Terminal(Child);

impl Terminal {
    pub(crate) fn start(home: &Home, line: &str) -> Result<Self> {
        let line = format!("stty cols 80 rows 24; {line}");
        let words = [
            "script",
            "--quiet",
            "--return",
            "--command",
            &line,
            "/dev/null",
        ];
        let mut command = program(home, &words)?;
        command.env("SHELL", "/bin/sh").env("TERM", "xterm");
        Ok(Self(
            command
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .spawn()?,
        ))
    }

    /// Reads the output up to `text`, and returns it.
    pub(crate) fn until(&mut self, text: &str) -> Result<String> {
        let (mut seen, mut byte) = (Vec::new(), [0]);
        let output = self.0.stdout.as_mut().context("no output")?;
        while output.read_exact(&mut byte).is_ok() {
            seen.extend(byte);
            if seen.ends_with(text.as_bytes()) {
                return Ok(String::from_utf8_lossy(&seen).into_owned());
            }
        }
        bail!("no `{text}` in {:?}", String::from_utf8_lossy(&seen))
    }

    pub(crate) fn press(&mut self, keys: &str) -> Result<()> {
        let input = self.0.stdin.as_mut().context("no input")?;
        Ok(input.write_all(keys.as_bytes())?)
    }

    /// The exit code and the rest of the output, without text that was erased: a slow response shows a spinner.
    pub(crate) fn end(mut self) -> Result<(i32, String)> {
        let mut rest = String::new();
        let output = self.0.stdout.as_mut().context("no output")?;
        output.read_to_string(&mut rest)?;
        let lines = rest.split_inclusive('\n');
        let kept: String = lines
            .filter_map(|line| line.rsplit(ERASE_LINE).next())
            .collect();
        Ok((self.0.wait()?.code().unwrap_or(-1), kept.replace('\r', "")))
    }
}
