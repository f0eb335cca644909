//! Reads a line from the terminal without showing it.

use std::io::{self, Read as _};

use rustix::termios::{
    LocalModes, OptionalActions, SpecialCodeIndex, Termios, tcgetattr, tcsetattr,
};
use zeroize::Zeroizing;

use super::input::reading;
use crate::{error::CliError, exit::Exit};

/// Longer than any passphrase.
const LINE_BYTES_MAX: usize = 4_096;
/// Further lines of a pasted text that are read, so that they do not reach the shell.
const PASTED_BYTES_MAX: u64 = 1 << 20;
const CTRL_C: u8 = 3;
const CTRL_D: u8 = 4;
const CTRL_U: u8 = 21;
const BACKSPACE: [u8; 2] = [8, 127];

/// The previous terminal modes, restored on drop.
struct Echo(Termios);

impl Echo {
    fn off() -> io::Result<Self> {
        let before = tcgetattr(io::stdin())?;
        let mut quiet = before.clone();
        // Keys arrive one by one, including Ctrl-C, which ends the prompt here without a signal.
        quiet.local_modes &= !(LocalModes::ECHO | LocalModes::ICANON | LocalModes::ISIG);
        quiet.special_codes[SpecialCodeIndex::VMIN] = 1;
        quiet.special_codes[SpecialCodeIndex::VTIME] = 0;
        tcsetattr(io::stdin(), OptionalActions::Flush, &quiet)?;
        Ok(Self(before))
    }
}

impl Drop for Echo {
    fn drop(&mut self) {
        // An error means that the terminal is closed.
        let _gone = tcsetattr(io::stdin(), OptionalActions::Now, &self.0);
    }
}

/// Shows a question on `err` and reads the answer.
///
/// # Errors
/// Ctrl-C or Ctrl-D was pressed, or the terminal cannot be used.
pub fn ask(err: &mut impl io::Write, question: &str) -> Result<Zeroizing<Vec<u8>>, CliError> {
    prompt(err, question, |keys| line(keys))
}

/// Like [`ask`], for a text that may be pasted and have more lines.
///
/// # Errors
/// As [`ask`], or more lines follow at once.
pub fn ask_one_line(
    err: &mut impl io::Write,
    question: &str,
) -> Result<Zeroizing<Vec<u8>>, CliError> {
    prompt(err, question, |keys| {
        let line = line(&mut *keys)?;
        // A read now returns nothing after a tenth of a second without a key.
        let mut modes = tcgetattr(io::stdin())?;
        modes.special_codes[SpecialCodeIndex::VMIN] = 0;
        modes.special_codes[SpecialCodeIndex::VTIME] = 1;
        tcsetattr(io::stdin(), OptionalActions::Now, &modes)?;
        let mut rest = Zeroizing::new(Vec::new());
        keys.take(PASTED_BYTES_MAX).read_to_end(&mut rest)?;
        if line.is_some() && !rest.trim_ascii().is_empty() {
            return Err(io::Error::other(
                "the text has several lines: give it in a file",
            ));
        }
        Ok(line)
    })
}

fn prompt(
    err: &mut impl io::Write,
    question: &str,
    read: impl FnOnce(&mut io::StdinLock<'_>) -> io::Result<Option<Zeroizing<Vec<u8>>>>,
) -> Result<Zeroizing<Vec<u8>>, CliError> {
    // First, because it discards the keys that were typed so far.
    let echo = Echo::off()?;
    write!(err, "{question} ")?;
    err.flush()?;
    let line = reading(|| read(&mut io::stdin().lock()));
    drop(echo);
    writeln!(err)?;
    line?.ok_or_else(|| CliError::quiet(Exit::Interrupted))
}

/// Converts keys to a line; `None` if the user cancelled.
fn line(keys: impl io::BufRead) -> io::Result<Option<Zeroizing<Vec<u8>>>> {
    // Allocated once: a growing buffer would leave copies in memory.
    let mut line = Zeroizing::new(Vec::with_capacity(LINE_BYTES_MAX));
    let mut is_cut = false;
    for key in keys.bytes() {
        match key? {
            b'\r' | b'\n' if is_cut => {
                return Err(io::Error::other(format!(
                    "the line has more than {LINE_BYTES_MAX} bytes: give it in a file"
                )));
            }
            b'\r' | b'\n' => return Ok(Some(line)),
            CTRL_C => return Ok(None),
            CTRL_D if line.is_empty() => return Ok(None),
            CTRL_D => {}
            CTRL_U => {
                line.clear();
                is_cut = false;
            }
            key if BACKSPACE.contains(&key) => {
                // Removes a whole UTF-8 character: its continuation bytes begin with the bits 10.
                while line.pop().is_some_and(|byte| byte & 0xc0 == 0x80) {}
            }
            key if line.len() < LINE_BYTES_MAX => line.push(key),
            _ => is_cut = true,
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn editing_keys_are_applied() {
        let typed = |keys: &[u8]| line(keys).unwrap().map(|line| line.to_vec());
        assert_eq!(
            typed(b"wrong\x15grxx\x7f\x7f\xc3\xbcn\r"),
            Some("gr\u{fc}n".into())
        );
        assert_eq!(typed("aü\x7f\n".as_bytes()), Some(b"a".to_vec()));
        assert!(line(format!("{}\n", "x".repeat(5_000)).as_bytes()).is_err());
        for given_up in [&b"secret\x03\n"[..], b"\x04", b"no end"] {
            assert_eq!(typed(given_up), None);
        }
    }
}
