//! Runs the command of a tool in a process of its own, within bounds of number, time and output.

use std::{ffi::OsStr, io, path::PathBuf, process::Stdio, time::Duration};

use serde_json::Value;
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _},
    process::Command,
    sync::Semaphore,
};

use super::tools::Call;
use crate::{
    args::{Global, scope::obeys},
    context::{Secret, Target},
    exit::Exit,
};

/// Commands at the same time; further calls wait.
const RUNNING_MAX: usize = 8;
/// Longer than a deployment that compiles an interpreter.
const TIMEOUT: Duration = Duration::from_secs(300);
/// More than a model can read.
const OUTPUT_BYTES_MAX: u64 = 1 << 20;

/// Runs commands with the node and the credential that the server was started with.
#[derive(Debug)]
pub(super) struct Runner {
    /// Those that select the node and the tenant.
    flags: Vec<(&'static str, PathBuf)>,
    /// Replaces the key in the file or context, which can change.
    key: Option<Secret>,
    running: Semaphore,
}

impl Runner {
    pub(super) fn new(global: &Global, target: &Target, is_listening: bool) -> Self {
        // SECURITY: clients authenticate with the key of the start. A revoked one must not get the rights of its successor.
        let key = target.api_key.clone().filter(|_| is_listening);
        let selected: [(&str, Option<PathBuf>); 6] = [
            // Also without the flag: the rights must not change when the user selects another context.
            ("--context", target.context.as_ref().map(Into::into)),
            ("--server", global.server.as_ref().map(Into::into)),
            ("--ca-file", global.ca_file.clone()),
            (
                "--api-key-file",
                global.api_key_file.clone().filter(|_| key.is_none()),
            ),
            ("--local", global.local.clone()),
            ("--tenant", global.tenant.as_ref().map(Into::into)),
        ];
        Self {
            flags: (selected.into_iter())
                .filter_map(|(flag, value)| Some((flag, value?)))
                .collect(),
            key,
            running: Semaphore::new(RUNNING_MAX),
        }
    }

    /// The document that the command prints, or the text of its problem.
    ///
    /// # Cancel safety
    /// The process is killed; what it has sent to the node may take effect.
    pub(super) async fn run(&self, call: Call) -> Result<Value, String> {
        let _running = self.running.acquire().await;
        let ran = tokio::time::timeout(TIMEOUT, self.output(call)).await;
        let ran = ran.map_err(|_elapsed| {
            format!("the command did not end within {TIMEOUT:?}; it may still take effect")
        })?;
        let (code, out, err) = ran.map_err(|error| format!("the command failed: {error}"))?;
        // Findings are what `diagnose` and the dry run of a deployment are called for.
        let is_success = [Exit::Ok, Exit::Findings]
            .iter()
            .any(|exit| code == Some(exit.code().into()));
        match serde_json::from_slice(&out) {
            Ok(document) if is_success => Ok(document),
            _ => Err(problem(&err) + &String::from_utf8_lossy(&out)),
        }
    }

    async fn output(&self, call: Call) -> io::Result<(Option<i32>, Vec<u8>, Vec<u8>)> {
        let words = Vec::from_iter(call.words.iter().map(String::as_str));
        let flags = self.flags.iter().filter(|(flag, _)| obeys(&words, flag));
        // This path stays valid when an upgrade replaces the file.
        let mut child = Command::new("/proc/self/exe")
            .args(["--output=json", "--no-input"])
            .args(flags.flat_map(|(flag, value)| [OsStr::new(flag), value.as_os_str()]))
            .args(call.words)
            .envs(self.key.iter().map(|key| ("CAXTON_API_KEY", key.expose())))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        let (stdin, stdout, stderr) =
            (child.stdin.take(), child.stdout.take(), child.stderr.take());
        let write = async move {
            if let Some(mut stdin) = stdin {
                let _not_read = stdin.write_all(call.input.as_bytes()).await;
            }
            Ok(())
        };
        let ((), out, err) = tokio::try_join!(write, bounded(stdout), bounded(stderr))?;
        Ok((child.wait().await?.code(), out, err))
    }
}

/// A problem document without its commands, which a client cannot run.
fn problem(document: &[u8]) -> String {
    let Ok(Value::Object(mut fields)) = serde_json::from_slice(document) else {
        return String::from_utf8_lossy(document).into_owned();
    };
    fields.retain(|name, _| {
        ["code", "title", "detail", "remedy", "trace_id"].contains(&name.as_str())
    });
    format!("{}\n", Value::Object(fields))
}

async fn bounded(stream: Option<impl AsyncRead + Unpin>) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let Some(stream) = stream else {
        return Ok(bytes);
    };
    let mut stream = stream.take(OUTPUT_BYTES_MAX);
    stream.read_to_end(&mut bytes).await?;
    if stream.limit() == 0 {
        return Err(io::Error::other(
            "its output has more than 1 MiB; ask for less with `limit` or `tail`",
        ));
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn endless_output_is_refused() {
        assert!(bounded(Some(tokio::io::repeat(b'x'))).await.is_err());
        assert_eq!(bounded(Some(&b"short"[..])).await.unwrap(), b"short");
    }
}
