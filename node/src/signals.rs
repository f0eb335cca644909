//! Signal handling of a running node; docs/operating/service.md has the table for operators.
//!
//! Only SIGKILL ends the node without draining. The default action of most other signals would too, and would leave the
//! keys of an ephemeral node on the disk.

use std::{
    fs,
    future::poll_fn,
    io::{self, IsTerminal as _, stderr, stdin, stdout},
    task::{Context, Poll},
};

use rustix::process::Signal as Number;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// The reaction to a signal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum SignalAction {
    /// Drain and stop; the second time stop at once.
    Stop,
    /// Reload settings and certificates.
    Reload,
    /// Log the state of the node.
    Report,
    /// Only log the signal.
    Ignore,
}

/// The signals whose default action would end the process. PIPE is ignored by Rust's runtime.
const TABLE: [(&str, Number, SignalAction); 14] = [
    ("SIGTERM", Number::TERM, SignalAction::Stop),
    ("SIGINT", Number::INT, SignalAction::Stop),
    // Its default action writes a core dump with keys.
    ("SIGQUIT", Number::QUIT, SignalAction::Stop),
    ("SIGPWR", Number::POWER, SignalAction::Stop),
    ("SIGXCPU", Number::XCPU, SignalAction::Stop),
    ("SIGHUP", Number::HUP, SignalAction::Reload),
    ("SIGUSR1", Number::USR1, SignalAction::Report),
    ("SIGUSR2", Number::USR2, SignalAction::Ignore),
    ("SIGALRM", Number::ALARM, SignalAction::Ignore),
    ("SIGVTALRM", Number::VTALARM, SignalAction::Ignore),
    ("SIGPROF", Number::PROF, SignalAction::Ignore),
    ("SIGIO", Number::IO, SignalAction::Ignore),
    ("SIGSTKFLT", Number::STKFLT, SignalAction::Ignore),
    // The write that would exceed the limit fails instead, as on a full disk.
    ("SIGXFSZ", Number::XFSZ, SignalAction::Ignore),
];

/// The signals of this process, from now on.
#[derive(Debug)]
pub(crate) struct Signals {
    streams: Vec<(&'static str, SignalAction, Signal)>,
    /// Whether the node was started in a terminal and stops with it.
    ends_with_terminal: bool,
}

impl Signals {
    /// Installs the signal handlers.
    pub(crate) fn new() -> io::Result<Self> {
        // `nohup` makes the node ignore SIGHUP, so that it outlives the terminal.
        let is_nohup = ignores(
            &fs::read_to_string("/proc/self/status").unwrap_or_default(),
            Number::HUP,
        );
        let streams = TABLE.into_iter().map(|(name, number, order)| {
            let stream = signal(SignalKind::from_raw(number.as_raw()))?;
            Ok((name, order, stream))
        });
        Ok(Self {
            streams: streams.collect::<io::Result<_>>()?,
            ends_with_terminal: has_terminal() && !is_nohup,
        })
    }

    /// Waits for the next signal.
    ///
    /// # Cancel safety
    /// No signal is lost.
    pub(crate) async fn next(&mut self) -> SignalAction {
        let (name, order) = poll_fn(|context| self.poll(context)).await;
        // The kernel sends SIGHUP after it closed a terminal.
        let is_closed = order == SignalAction::Reload && self.ends_with_terminal && !has_terminal();
        let order = if is_closed { SignalAction::Stop } else { order };
        tracing::info!(signal = name, ?order, "signal received");
        order
    }

    /// Waits for a signal that stops the node; others are logged and have no effect.
    ///
    /// # Cancel safety
    /// No signal is lost.
    pub(crate) async fn stop(&mut self) {
        while self.next().await != SignalAction::Stop {}
    }

    fn poll(&mut self, context: &mut Context<'_>) -> Poll<(&'static str, SignalAction)> {
        for (name, order, stream) in &mut self.streams {
            if let Poll::Ready(Some(())) = stream.poll_recv(context) {
                return Poll::Ready((name, *order));
            }
        }
        Poll::Pending
    }
}

fn has_terminal() -> bool {
    stdin().is_terminal() || stdout().is_terminal() || stderr().is_terminal()
}

/// Whether a process ignores a signal, by its `/proc/PID/status`.
fn ignores(status: &str, number: Number) -> bool {
    let line = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = line.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    let bit = u32::try_from(number.as_raw())
        .ok()
        .and_then(|raw| raw.checked_sub(1));
    bit.is_some_and(|bit| mask.unwrap_or_default().checked_shr(bit).unwrap_or(0) & 1 == 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn manual_lists_each_signal() {
        let manual = include_str!("../../docs/operating/service.md");
        for (name, ..) in TABLE {
            let short = name.trim_start_matches("SIG");
            assert!(manual.contains(&format!("`{short}`")), "{name}");
        }
    }

    #[test]
    fn a_process_under_nohup_is_recognised() {
        let status = "Name:\tcaxton\nSigBlk:\t0000000000000000\nSigIgn:\t0000000000001001\nSigCgt:\t0000000000000000\n";
        assert!(ignores(status, Number::HUP));
        assert!(ignores(status, Number::PIPE));
        assert!(!ignores(status, Number::INT));
        assert!(!ignores("", Number::HUP));
    }
}
