//! The passphrase of the private keys in a folder: from the flags, or from the terminal.

use super::App;
use crate::{
    args::PassphraseFrom,
    error::CliError,
    exit::Exit,
    explain,
    node::security::{Passphrase, PassphraseError},
    render::{hidden, input},
};

/// The passphrase that the flags select.
pub(in crate::commands) fn read(from: &PassphraseFrom) -> Result<Option<Passphrase>, CliError> {
    let read = match (&from.passphrase_file, from.passphrase_stdin) {
        (Some(path), _) => Passphrase::from_file(path),
        (None, true) => Passphrase::read(input::Stdin, "standard input"),
        (None, false) => return Ok(None),
    };
    read.map(Some).map_err(|error| invalid(&error))
}

/// The passphrase for a new certificate authority whose keys must be encrypted: from the flags or the terminal.
pub(in crate::commands) fn required(
    app: &App,
    from: &PassphraseFrom,
) -> Result<Passphrase, CliError> {
    match read(from)? {
        None if app.terminal.can_ask() => ask_new(app),
        given => given.ok_or_else(missing),
    }
}

pub(in crate::commands) fn ask(app: &App, question: &str) -> Result<Passphrase, CliError> {
    let line = hidden::ask(&mut app.terminal.err(), question)?;
    Passphrase::read(line.as_slice(), "the terminal").map_err(|error| invalid(&error))
}

/// Asks for a new passphrase twice, because the terminal does not show it.
pub(super) fn ask_new(app: &App) -> Result<Passphrase, CliError> {
    ask_twice(app, "New passphrase for the private keys:")
}

pub(in crate::commands) fn ask_twice(app: &App, question: &str) -> Result<Passphrase, CliError> {
    let first = ask(app, question)?;
    if first.is_same(&ask(app, "Repeat the passphrase:")?) {
        Ok(first)
    } else {
        let what = "the two passphrases differ";
        Err(CliError::new(&explain::INPUT, Exit::Usage, what).fix("run the command again"))
    }
}

pub(super) fn invalid(error: &PassphraseError) -> CliError {
    CliError::new(&explain::INPUT, Exit::Usage, "the passphrase is not valid")
        .because(error)
        .fix("use --passphrase-file FILE, readable only by its owner, or --passphrase-stdin")
}

fn missing() -> CliError {
    let what = "a passphrase is required for the private keys";
    CliError::new(&explain::INPUT, Exit::Usage, what)
        .why("anyone who can read unencrypted keys controls the certificate authority")
        .fix("use --passphrase-file FILE or --passphrase-stdin")
}
