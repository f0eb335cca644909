//! Tracks reads of standard input, which may block and cannot be interrupted. After a signal, the signal handler checks here
//! whether the command can still stop by itself.

use std::{
    io,
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum State {
    Idle,
    Reading,
    Closed,
}

static STATE: Mutex<State> = Mutex::new(State::Idle);

fn replace(next: impl FnOnce(State) -> State) -> State {
    let mut state = STATE.lock().unwrap_or_else(PoisonError::into_inner);
    let before = *state;
    *state = next(before);
    before
}

/// Resets the state, even if a read panics.
struct Reading;

impl Drop for Reading {
    fn drop(&mut self) {
        replace(|state| match state {
            State::Reading => State::Idle,
            other => other,
        });
    }
}

/// Runs a function that reads standard input.
///
/// # Errors
/// Standard input cannot be read, or the command was interrupted.
pub fn reading<T>(read: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    let before = replace(|state| match state {
        State::Closed => State::Closed,
        _ => State::Reading,
    });
    if before == State::Closed {
        return Err(io::Error::other("interrupted"));
    }
    let _reading = Reading;
    read()
}

/// Standard input as a reader.
#[derive(Clone, Copy, Debug)]
pub struct Stdin;

impl io::Read for Stdin {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        reading(|| io::stdin().lock().read(buffer))
    }
}

/// Prevents further reads. Returns whether one is in progress, which then blocks until Enter is pressed.
pub(crate) fn close() -> bool {
    replace(|_| State::Closed) == State::Reading
}

static IS_FULL_SCREEN: AtomicBool = AtomicBool::new(false);

/// Notes that a command has taken the whole screen, or has given it back. After a signal, it restores the terminal itself.
pub(crate) fn set_full_screen(is_taken: bool) {
    IS_FULL_SCREEN.store(is_taken, Ordering::Release);
}

/// Whether a command has taken the whole screen.
pub(crate) fn is_full_screen() -> bool {
    IS_FULL_SCREEN.load(Ordering::Acquire)
}
