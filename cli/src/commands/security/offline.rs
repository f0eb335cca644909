//! A certificate authority in a folder, without a node: creates it, opens it and changes it.

use std::{io, path::Path, time::SystemTime};

use caxton_api::types::{DryRun, NewRotation};

use super::{super::confirm::Question, App, effect, passphrase, passphrase_file, refused, show};
use crate::{
    args::{InitCa, PassphraseFrom, SetCrlLifetime},
    error::CliError,
    exit::Exit,
    explain,
    node::security::{
        self, CaError, CaFolder, CaView, KeyAccess, Protection, Providers, Rotation, Terms,
    },
};

const UNENCRYPTED: &str = "the private keys in this folder are NOT encrypted: anyone who can read them controls the certificate authority. Use it only for development";

pub(super) fn init(app: &App, args: &InitCa, now: SystemTime) -> Result<Exit, CliError> {
    if let Some(taken) = args.ca_cert.as_ref().filter(|path| path.exists()) {
        let what = format!("{} already exists", taken.display());
        return Err(CliError::new(&explain::INPUT, Exit::Conflict, what)
            .fix("remove it, or name another file with --ca-cert"));
    }
    // Before a passphrase file is created: it would hide the real passphrase of an existing authority.
    security::refuse_full(&args.dir)
        .and_then(|()| security::refuse_early(now))
        .map_err(|error| refused(&error))?;
    let provider = if args.no_passphrase {
        None
    } else {
        super::in_provider(app, &args.dir, &args.passphrase)?
    };
    let has_files = provider.is_none();
    let (phrase, note) = match passphrase::read(&args.passphrase)? {
        None if args.no_passphrase || !has_files => (None, None),
        None if app.terminal.can_ask() => (Some(passphrase::ask_new(app)?), None),
        None => {
            let (phrase, note) = passphrase_file::make(&args.dir)?;
            (Some(phrase), Some(note))
        }
        given => (given, None),
    };
    let terms = Terms {
        list_lifetime: args.crl_lifetime,
    };
    let protection = provider.unwrap_or_else(|| Protection::of(phrase));
    let spinner = app.terminal.spinner("creating the keys");
    let made = CaFolder::create(&args.dir, &args.trust_domain, protection, terms, now);
    drop(spinner);
    let made = made.and_then(|made| {
        if let Some(path) = &args.ca_cert {
            made.write_certificates(path)?;
        }
        made.report()
    });
    let mut report = made.map_err(|error| refused(&error))?;
    report.notes.extend(note);
    if args.no_passphrase {
        report.notes.push(UNENCRYPTED.to_owned());
        // Printed even with --quiet and in formats for programs.
        let _shown = io::Write::write_all(
            &mut app.terminal.err(),
            format!("warning: {UNENCRYPTED}.\n").as_bytes(),
        );
    }
    report.notes.extend(has_files.then(|| "store the key of the mesh root elsewhere: it is needed only for a rotation, and every 45 days for its revocation list".to_owned()));
    show(app, &report)
}

/// Opens the certificate authority in a folder. The passphrase comes from the flags, or from the file next to the folder, or
/// from the terminal.
pub(super) fn open(app: &App, dir: &Path, from: &PassphraseFrom) -> Result<CaFolder, CliError> {
    open_with(app, dir, from, providers_of(dir)?)
}

/// Refuses a revocation, rotation or setting that would be reported as done and never reach the cluster.
pub(super) fn refuse_copy(dir: &Path) -> Result<(), CliError> {
    if !security::discards_changes(dir) {
        return Ok(());
    }
    let what = "the folder is a copy of the cluster's certificate authority";
    Err(CliError::new(&explain::AUTHORITY, Exit::Conflict, what)
        .why("other nodes vote in its control group, so this node would discard the change")
        .fix("repeat the command without --dir and the passphrase, while the cluster runs"))
}

/// The configuration is read only for an authority with keys in a provider.
pub(super) fn providers_of(dir: &Path) -> Result<Providers, CliError> {
    let is_needed = CaView::read(dir).is_ok_and(|view| view.has_provider());
    let providers = is_needed
        .then(crate::node::configured_providers)
        .transpose()?;
    Ok(providers.unwrap_or_default())
}

fn open_with(
    app: &App,
    dir: &Path,
    from: &PassphraseFrom,
    providers: Providers,
) -> Result<CaFolder, CliError> {
    let is_sealed = || CaView::read(dir).is_ok_and(|view| view.is_sealed());
    let phrase = match passphrase::read(from)? {
        None if is_sealed() => match passphrase_file::read(dir)? {
            None if app.terminal.can_ask() => {
                let question = format!("Passphrase of {}:", dir.display());
                Some(passphrase::ask(app, &question)?)
            }
            found => found,
        },
        given => given,
    };
    let spinner = app.terminal.spinner("opening the keys");
    let opened = CaFolder::open(
        dir,
        KeyAccess {
            passphrase: phrase,
            providers,
        },
    )
    .map_err(|error| refused(&error))?;
    drop(spinner);
    if let Some(note) = opened.passphrase_note() {
        app.terminal.hint(&format!("  {note}"));
    }
    Ok(opened)
}

/// Shows what a step would do.
pub(super) fn show_plan(app: &App, plan: Result<DryRun, CaError>) -> Result<Exit, CliError> {
    app.terminal
        .dry_run(&plan.map_err(|error| refused(&error))?)?;
    Ok(Exit::Ok)
}

pub(super) fn set_list_lifetime(
    app: &App,
    args: &SetCrlLifetime,
    dir: &Path,
    now: SystemTime,
) -> Result<Exit, CliError> {
    refuse_copy(dir)?;
    let mut ca = open(app, dir, &args.ca.passphrase)?;
    if app.global.is_dry_run {
        return show_plan(app, ca.plan_list_lifetime(args.lifetime));
    }
    let report = ca
        .set_list_lifetime(args.lifetime, now)
        .and_then(|()| ca.report());
    show(app, &report.map_err(|error| refused(&error))?)
}

/// Rotates the certificate authority in a folder.
pub(super) fn rotate(
    app: &App,
    new: NewRotation,
    yes: bool,
    (dir, from): (&Path, &PassphraseFrom),
    now: SystemTime,
) -> Result<Exit, CliError> {
    refuse_copy(dir)?;
    let view = CaView::read(dir).map_err(|error| refused(&error))?;
    let domain = view.report().trust_domain;
    Question {
        effect: &effect(new.kind, &domain),
        answer: &domain,
        yes,
    }
    .ask(app)?;
    let rotation = Rotation::try_from(new).map_err(|error| refused(&error))?;
    let mut ca = match rotation {
        Rotation::Move(Some(_)) => open_with(app, dir, from, crate::node::configured_providers()?)?,
        _ => open(app, dir, from)?,
    };
    if app.global.is_dry_run {
        return show_plan(
            app,
            ca.plan_rotation(&rotation, &security::Members::default(), now),
        );
    }
    show(
        app,
        &ca.rotate(&rotation, now).map_err(|error| refused(&error))?,
    )
}
