//! Progress on standard error: a spinner on a terminal, plain lines elsewhere, nothing with `--quiet`.

use std::{
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use indicatif::{ProgressBar, ProgressStyle};
use std::io::Write;

/// The number of displays in this process.
static DISPLAYS: AtomicUsize = AtomicUsize::new(0);

/// A progress display.
#[derive(Debug)]
pub struct Progress {
    bar: Option<ProgressBar>,
    silent: bool,
    /// The last step, which is not written twice.
    last: Mutex<String>,
}

impl Progress {
    pub(crate) fn new(animated: bool, silent: bool) -> Self {
        let bar = (animated && !silent).then(|| {
            let bar = ProgressBar::new_spinner();
            if let Ok(style) = ProgressStyle::with_template("{spinner} {msg} {elapsed}") {
                bar.set_style(style);
            }
            bar.enable_steady_tick(Duration::from_millis(120));
            bar
        });
        DISPLAYS.fetch_add(1, Ordering::Relaxed);
        Self {
            bar,
            silent,
            last: Mutex::default(),
        }
    }

    /// Whether a display exists, which a second one would overwrite.
    pub(crate) fn is_shown() -> bool {
        DISPLAYS.load(Ordering::Relaxed) > 0
    }

    /// Shows the current step.
    pub fn step(&self, text: &str) {
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        if std::mem::replace(&mut *last, text.to_owned()) == text {
            return;
        }
        match &self.bar {
            Some(bar) => bar.set_message(text.to_owned()),
            None => self.write(text),
        }
    }

    /// Prints a line for a completed step.
    pub fn done(&self, text: &str) {
        match &self.bar {
            Some(bar) => bar.println(text),
            None => self.write(text),
        }
    }

    fn write(&self, text: &str) {
        if !self.silent {
            // Ignored: an error in the display must not fail the command.
            let _shown = writeln!(anstream::stderr(), "{text}");
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        DISPLAYS.fetch_sub(1, Ordering::Relaxed);
        if let Some(bar) = &self.bar {
            bar.finish_and_clear();
        }
    }
}
