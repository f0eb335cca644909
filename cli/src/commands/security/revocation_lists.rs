//! `caxton security crl`: renews the revocation lists of a certificate authority in a folder, and writes them to files.

use std::{fs, path::Path, time::SystemTime};

use super::{App, passphrase, passphrase_file, refused};
use crate::{
    args::{Crl, ListFormat},
    error::CliError,
    exit::Exit,
    explain,
    node::security::{CaError, CaFolder, CaView, KeyAccess, Lists},
    output_file,
    render::shapes,
};

pub(super) fn write(app: &App, args: &Crl, now: SystemTime) -> Result<Exit, CliError> {
    let dir = &args.ca.folder.dir;
    let view = CaView::read(dir).map_err(|error| refused(&error))?;
    if let Some(out) = args.out.as_ref().filter(|out| view.owns(out)) {
        let what = format!("{} belongs to the certificate authority", out.display());
        return Err(CliError::new(&explain::INPUT, Exit::Usage, what)
            .fix("name another file with --out; trust.pem contains the lists already"));
    }
    let phrase = match passphrase::read(&args.ca.passphrase)? {
        None if view.is_sealed() => passphrase_file::read(dir)?,
        given => given,
    };
    let mut lists = view.lists(now);
    if phrase.is_some() || !view.is_sealed() {
        let providers = super::offline::providers_of(dir)?;
        match CaFolder::open(
            dir,
            KeyAccess {
                passphrase: phrase,
                providers,
            },
        ) {
            // A running node renews the lists itself.
            Err(CaError::Busy(_)) => {}
            opened => {
                let mut ca = opened.map_err(|error| refused(&error))?;
                if ca.renew_lists(now).map_err(|error| refused(&error))? {
                    let view = CaView::read(dir).map_err(|error| refused(&error))?;
                    lists = view.lists(now);
                }
            }
        }
    }
    for issuer in &lists.due {
        app.terminal.hint(&format!("  due for renewal: the revocation list of {issuer}; this needs the key of the issuer and the passphrase"));
    }
    match (&args.out, args.format) {
        (Some(out), ListFormat::Pem) => output_file::write(out, lists.pem.as_bytes())?,
        (Some(out), ListFormat::Der) => save_each(out, &lists)?,
        (None, _) if app.terminal.format.is_human() => {
            app.terminal.write(&lists.pem)?;
            return Ok(Exit::Ok);
        }
        (None, _) => {}
    }
    app.terminal.list(&shapes::REVOCATION_LIST, &lists.rows)?;
    Ok(Exit::Ok)
}

fn save_each(folder: &Path, lists: &Lists) -> Result<(), CliError> {
    fs::create_dir_all(folder).map_err(|error| output_file::unwritten(folder, &error))?;
    for (name, der) in &lists.der {
        output_file::write(&folder.join(name), der)?;
    }
    Ok(())
}
