//! Joins what a program writes to standard output and standard error into lines of its log, under the limits of
//! `log.write`, and keeps the text of an exception.

use std::time::Instant;

use wasmtime::component::{Resource, ResourceTable};

use super::http::Http;
use super::poll::POLLABLES_MAX;
use crate::bindings::Level;
use crate::clock;
use crate::log_budget::one_line;
use crate::state::State;

/// The longest text of an exception: a traceback with some ten callers.
const EXCEPTION_BYTES_MAX: usize = 2048;
/// Lines of an exception that are logged above the rate limit of the log, for each trap.
const UNLIMITED_LINES_MAX: usize = 32;

/// A stream for output, and the type of its handles.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Output {
    Standard,
    Error,
}

impl Output {
    /// The stream behind a handle.
    pub(super) fn of(resource: &Resource<Self>) -> Self {
        if resource.rep() == 0 {
            Self::Standard
        } else {
            Self::Error
        }
    }

    /// A new handle.
    pub(super) fn resource(self) -> Resource<Self> {
        Resource::new_own(u32::from(self == Self::Error))
    }

    fn level(self) -> Level {
        match self {
            Self::Standard => Level::Info,
            Self::Error => Level::Error,
        }
    }
}

/// What an instance needs for WASI. Created by the first call.
pub(crate) struct Context {
    pub(super) started: Instant,
    pub(super) pollables: ResourceTable,
    pub(super) http: Http,
    /// The unfinished line of each stream.
    standard: Vec<u8>,
    error: Vec<u8>,
    /// What the running reaction wrote to standard error.
    exception: Tail,
    /// The lines of it that exceeded the rate limit of the log.
    unlogged: Tail,
}

impl Default for Context {
    fn default() -> Self {
        let mut pollables = ResourceTable::new();
        pollables.set_max_capacity(POLLABLES_MAX.into());
        Self {
            started: clock::now(),
            pollables,
            http: Http::default(),
            standard: Vec::new(),
            error: Vec::new(),
            exception: Tail::default(),
            unlogged: Tail::default(),
        }
    }
}

impl Context {
    fn line(&mut self, output: Output) -> &mut Vec<u8> {
        match output {
            Output::Standard => &mut self.standard,
            Output::Error => &mut self.error,
        }
    }

    /// Ends a reaction: its text belongs to no later one, and an idle instance keeps no memory for it.
    pub(crate) fn end(&mut self) {
        self.http.end();
        self.exception = Tail::default();
        self.unlogged = Tail::default();
    }
}

/// The end of a text.
#[derive(Debug, Default)]
struct Tail {
    bytes: Vec<u8>,
    is_cut: bool,
}

impl Tail {
    fn add(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
        let excess = self.bytes.len().saturating_sub(EXCEPTION_BYTES_MAX);
        self.bytes.drain(..excess);
        self.is_cut |= excess > 0;
    }

    /// The lines that are complete, or the end of a single long one, without control characters. Never longer than
    /// [`EXCEPTION_BYTES_MAX`].
    fn text(&self) -> String {
        // Invalid bytes become question marks: the usual replacement has three bytes.
        let text = String::from_utf8_lossy(&self.bytes).replace(char::REPLACEMENT_CHARACTER, "?");
        let lines = text.lines().filter(|line| !is_noise(line));
        let lines: Vec<_> = lines
            .map(|line| one_line(line, EXCEPTION_BYTES_MAX))
            .collect();
        let first = usize::from(self.is_cut && lines.len() > 1);
        lines.get(first..).unwrap_or_default().join("\n")
    }
}

/// Whether a line is empty, or Rust's advice to set a variable that has no effect in a program.
fn is_noise(line: &str) -> bool {
    line.is_empty() || line.starts_with("note: run with `RUST_BACKTRACE=")
}

impl State {
    pub(crate) fn wasi(&mut self) -> &mut Context {
        self.wasi.get_or_insert_default()
    }

    /// Writes complete lines to the log and keeps the rest until its line is complete.
    pub(super) fn print(&mut self, output: Output, bytes: &[u8]) {
        if output == Output::Error {
            self.wasi().exception.add(bytes);
        }
        let mut parts = bytes.split(|byte| *byte == b'\n');
        let last = parts.next_back().unwrap_or_default();
        for part in parts {
            self.add_to_line(output, part);
            self.end_line(output);
        }
        self.add_to_line(output, last);
    }

    /// Writes lines without a newline at their end to the log, because the reaction ends.
    pub(crate) fn end_lines(&mut self) {
        self.end_line(Output::Standard);
        self.end_line(Output::Error);
    }

    /// The text of the exception that ended the reaction: what it wrote to standard error. Writes its last lines to the
    /// log even if they were above the rate limit, because they name the cause.
    pub(crate) fn exception(&mut self) -> String {
        if self.wasi.is_none() {
            return String::new();
        }
        self.end_lines();
        let unlogged = self.wasi().unlogged.text();
        let more = unlogged.lines().count().saturating_sub(UNLIMITED_LINES_MAX);
        for line in unlogged.lines().skip(more) {
            let line = one_line(line, self.limits.log_line_bytes);
            self.log_above_limit(line);
        }
        self.wasi().exception.text()
    }

    fn add_to_line(&mut self, output: Output, part: &[u8]) {
        // The log cuts the line at a character, which has up to 4 bytes.
        let bytes_max = self.limits.log_line_bytes.saturating_add(3);
        let line = self.wasi().line(output);
        let free = bytes_max.saturating_sub(line.len());
        line.extend_from_slice(part.get(..free).unwrap_or(part));
    }

    /// Writes the line to the log.
    fn end_line(&mut self, output: Output) {
        let line = std::mem::take(self.wasi().line(output));
        let text = String::from_utf8_lossy(&line);
        let text = text.trim_end();
        if is_noise(text) || self.log_line(output.level(), text) || output == Output::Standard {
            return;
        }
        let unlogged = &mut self.wasi().unlogged;
        unlogged.add(text.as_bytes());
        unlogged.add(b"\n");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn end_of_a_long_exception_is_kept_in_complete_lines() {
        let mut tail = Tail::default();
        assert_eq!(tail.text(), "");
        tail.add(b"Traceback:\n\n  File \x1b[1m");
        tail.add(b"app.py\nKeyError: 'price'\n");
        assert_eq!(
            tail.text(),
            "Traceback:\n  File  [1mapp.py\nKeyError: 'price'"
        );
        for nth in 0..1000 {
            tail.add(format!("line {nth:03}\n").as_bytes());
        }
        let text = tail.text();
        assert!(text.starts_with("line ") && text.ends_with("\nline 999"));
        assert!((1900..=EXCEPTION_BYTES_MAX).contains(&text.len()));
    }

    #[test]
    fn exception_of_one_long_line_has_its_end() {
        let mut tail = Tail::default();
        tail.add(format!("panicked at app.rs:\n{}: no price\n", "x".repeat(5_000)).as_bytes());
        tail.add(b"note: run with `RUST_BACKTRACE=1`");
        assert!(tail.text().ends_with("x: no price"));
        let mut invalid = Tail::default();
        invalid.add(&[0xff; 5_000]);
        assert_eq!(invalid.text(), "?".repeat(EXCEPTION_BYTES_MAX));
    }

    #[test]
    fn idle_instance_keeps_no_output() {
        let mut context = Context::default();
        context.exception.add(b"KeyError");
        context.unlogged.add(b"KeyError");
        context.end();
        for tail in [context.exception, context.unlogged] {
            assert_eq!((tail.bytes.capacity(), tail.is_cut), (0, false));
        }
    }

    #[test]
    fn handles_name_their_stream() {
        for output in [Output::Standard, Output::Error] {
            assert_eq!(Output::of(&output.resource()), output);
        }
    }
}
