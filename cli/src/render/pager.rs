//! Shows text that does not fit on the terminal in a pager.

use std::{
    io::{self, IsTerminal as _, Write as _},
    process::{Command, Stdio},
};

use unicode_width::UnicodeWidthStr as _;

use crate::{context::Environment, render::input};

/// Ends if the text fits, ignores case in searches, keeps colours, and leaves the text on the screen.
const LESS: &str = "less -FIRX";
/// The exit codes of a shell for a command that cannot be run.
const NOT_RUN: [i32; 2] = [126, 127];

/// A shell command that shows its standard input.
#[derive(Clone, Debug)]
pub struct Pager(String);

impl Pager {
    /// The pager of `CAXTON_PAGER` or `PAGER`, or else `less`; none unless a person can read and type.
    #[must_use]
    pub fn of(environment: &Environment) -> Option<Self> {
        let is_dumb = environment.get("TERM").is_none_or(|term| term == "dumb");
        let chosen = environment
            .get("CAXTON_PAGER")
            .or_else(|| environment.get("PAGER"));
        let command = chosen.filter(|command| *command != "less").unwrap_or(LESS);
        let is_interactive = io::stdin().is_terminal() && io::stdout().is_terminal();
        (is_interactive && !is_dumb).then(|| Self(command.to_owned()))
    }

    /// Shows a text that is longer than the screen, or a table that is wider, and waits until the pager has ended. Returns
    /// `false` if the text is still to be written.
    pub(super) fn show(&self, text: &str, has_colours: bool, is_table: bool) -> bool {
        let Ok(size) = rustix::termios::tcgetwinsize(io::stdout()) else {
            return false;
        };
        let plain = anstream::adapter::strip_str(text).to_string();
        let is_wider = is_table && plain.lines().any(|line| line.width() > size.ws_col.into());
        if size.ws_row == 0 || !(is_wider || plain.lines().count() >= size.ws_row.into()) {
            return false;
        }
        // Rows of a table scroll sideways instead of wrapping.
        let sideways = if is_wider && self.0 == LESS { "S" } else { "" };
        let mut shell = Command::new("/bin/sh");
        shell
            .arg("-c")
            .arg(format!("exec 2>/dev/null; {}{sideways}", self.0));
        let Ok(mut pager) = shell.stdin(Stdio::piped()).spawn() else {
            return false;
        };
        // Ctrl-C belongs to the pager now.
        input::set_full_screen(true);
        if let Some(mut input) = pager.stdin.take() {
            let _quit_early = input.write_all(if has_colours { text } else { &plain }.as_bytes());
        }
        let code = pager.wait().ok().and_then(|status| status.code());
        input::set_full_screen(false);
        code.is_none_or(|code| !NOT_RUN.contains(&code))
    }
}
