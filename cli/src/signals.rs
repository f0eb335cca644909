//! Ends a command on SIGINT or SIGTERM, whatever it is doing.
//!
//! The command runs on its own thread, because a prompt cannot be interrupted, only abandoned. Anything else stops at its
//! next `await` and cleans up; a second signal ends the process without waiting for that.

use std::{io, panic::resume_unwind, thread};

use rustix::{
    process::getpgrp,
    termios::{OptionalActions, Termios, tcgetattr, tcgetpgrp, tcsetattr},
};
use tokio::{
    runtime::Builder,
    signal::unix::{Signal, SignalKind, signal},
    sync::oneshot,
};

use crate::{error::CliError, exit::Exit, render::input};

/// The stack size of a main thread.
const STACK_BYTES: usize = 8 << 20;

/// Runs `command` on its own thread until it ends or a signal ends it.
///
/// # Errors
/// Those of the command; after a signal, a quiet error with the exit code.
pub(crate) fn run<C>(command: C) -> Result<Exit, CliError>
where
    C: FnOnce(oneshot::Receiver<()>) -> Result<Exit, CliError> + Send + 'static,
{
    let modes = tcgetattr(io::stdin()).ok();
    let waiting = Builder::new_current_thread().enable_all().build()?;
    waiting.block_on(async {
        // Before the command begins: otherwise an early signal would skip its clean-up.
        let mut signals = Signals::new()?;
        let (stop, stopped) = oneshot::channel();
        let (end, mut ended) = oneshot::channel();
        let thread = thread::Builder::new().stack_size(STACK_BYTES);
        let thread = thread.spawn(move || {
            // After a second signal, the result is not received.
            let _abandoned = end.send(command(stopped));
        })?;
        let exit = tokio::select! {
            done = &mut ended => return match (done, thread.join()) {
                (Ok(done), _) => done,
                (Err(_), Err(panic)) => resume_unwind(panic),
                (Err(_), Ok(())) => Ok(Exit::Failed),
            },
            exit = signals.next() => exit,
        };
        let is_full_screen = input::is_full_screen();
        drop(stop);
        if !is_full_screen && (input::close() || modes.as_ref().is_some_and(is_hiding)) {
            leave_prompt(modes.as_ref());
        } else {
            tokio::select! {
                _cleaned_up = ended => {}
                _again = signals.next() => {}
            }
        }
        Err(CliError::quiet(exit))
    })
}

/// Whether a prompt for a secret is open: the terminal modes differ from those before the command. If the command runs in
/// the background, the shell has changed them.
fn is_hiding(before: &Termios) -> bool {
    let is_ours = tcgetpgrp(io::stdin()).is_ok_and(|group| group == getpgrp());
    is_ours && tcgetattr(io::stdin()).is_ok_and(|now| now.local_modes != before.local_modes)
}

/// Restores the terminal modes: a prompt for a secret has turned the echo off.
fn leave_prompt(modes: Option<&Termios>) {
    if let Some(modes) = modes {
        // Both are unnecessary if the terminal is closed. The prompt may hold the lock of the stream, so this writes without it.
        let _gone = tcsetattr(io::stdin(), OptionalActions::Now, modes);
        let _gone = rustix::io::write(io::stderr(), b"\n");
    }
}

struct Signals {
    interrupt: Signal,
    terminate: Signal,
}

impl Signals {
    fn new() -> io::Result<Self> {
        Ok(Self {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
        })
    }

    async fn next(&mut self) -> Exit {
        tokio::select! {
            _ = self.interrupt.recv() => Exit::Interrupted,
            _ = self.terminate.recv() => Exit::Terminated,
        }
    }
}
