//! `caxton security …`: a certificate authority in a folder, or that of a running cluster (`authority`). The crate of the node
//! implements the operations; the files here convert arguments and results.

mod certificates;
mod offline;
pub(super) mod passphrase;
mod passphrase_file;
mod revocation_lists;

use std::path::{Path, PathBuf};

use caxton_api::{
    codes::Code,
    types::{NewRotation, RotationKind},
};
use jiff::Timestamp;

use super::{App, authority};
use crate::{
    args::{CaLocation, PassphraseFrom, SecurityCommand},
    error::CliError,
    exit::Exit,
    explain,
    node::{
        Handover,
        security::{self, CaError, CaReport, CaView, Responsible},
    },
    render::{shapes, table},
};

pub(super) use passphrase::required as required_passphrase;

/// The folder of the certificate authority that a command changes.
fn folder(command: &SecurityCommand) -> Option<&Path> {
    match command {
        SecurityCommand::InitCa(args) => Some(&args.dir),
        SecurityCommand::GenCert(args) => Some(&args.ca.folder.dir),
        SecurityCommand::RenewCert(args) => Some(&args.dir),
        SecurityCommand::Crl(args) => Some(&args.ca.folder.dir),
        SecurityCommand::Revoke(args) => args.ca.dir.as_deref(),
        SecurityCommand::RotateIntermediate(args) => args.ca.dir.as_deref(),
        SecurityCommand::RotateRoot(args) | SecurityCommand::RotateWebRoot(args) => {
            args.ca.dir.as_deref()
        }
        SecurityCommand::MoveKeys(args) => args.rotation.ca.dir.as_deref(),
        SecurityCommand::Retire(args) => args.ca.dir.as_deref(),
        SecurityCommand::EmergencyRotate(args) => args.ca.dir.as_deref(),
        SecurityCommand::SetCrlLifetime(args) => args.ca.dir.as_deref(),
        SecurityCommand::Verify(_) | SecurityCommand::Show(_) => None,
    }
}

pub(super) async fn run(app: &App, command: SecurityCommand) -> Result<Exit, CliError> {
    let now = crate::values::system_time();
    let _handover = folder(&command).map(Handover::of);
    let of = |kind| NewRotation {
        kind,
        ..NewRotation::default()
    };
    let rotate = async |new: NewRotation, ca: &CaLocation, yes: bool, wait: bool| match &ca.dir {
        Some(dir) => offline::rotate(app, new, yes, (dir, &ca.passphrase), now),
        None => {
            authority::refuse_passphrase(&ca.passphrase)?;
            authority::rotate(app, &new, yes, wait).await
        }
    };
    match command {
        SecurityCommand::InitCa(args) => offline::init(app, &args, now),
        SecurityCommand::GenCert(args) => certificates::generate(app, &args, now),
        SecurityCommand::RenewCert(args) => certificates::renew(app, &args, now),
        SecurityCommand::Verify(args) => certificates::verify(app, &args, now),
        SecurityCommand::Revoke(args) => match &args.ca.dir {
            Some(dir) => certificates::revoke(app, &args, dir, now),
            None => authority::revoke(app, &args).await,
        },
        SecurityCommand::Crl(args) => revocation_lists::write(app, &args, now),
        SecurityCommand::Show(args) if !args.files.is_empty() => show_files(app, &args.files),
        SecurityCommand::Show(args) => match &args.ca.dir {
            Some(dir) => {
                let from = &args.ca.passphrase;
                if from.passphrase_file.is_some() || from.passphrase_stdin {
                    offline::open(app, dir, from)?;
                }
                let view = CaView::read(dir).map_err(|error| refused(&error))?;
                show(app, &view.report())
            }
            None => authority::show(app, &args.ca, args.watching).await,
        },
        SecurityCommand::SetCrlLifetime(args) => match &args.ca.dir {
            Some(dir) => offline::set_list_lifetime(app, &args, dir, now),
            None => authority::set_list_lifetime(app, &args).await,
        },
        SecurityCommand::RotateIntermediate(args) => {
            rotate(of(RotationKind::Intermediate), &args.ca, true, args.wait).await
        }
        SecurityCommand::RotateRoot(args) => {
            rotate(of(RotationKind::Root), &args.ca, args.yes, args.wait).await
        }
        SecurityCommand::RotateWebRoot(args) => {
            rotate(of(RotationKind::WebRoot), &args.ca, args.yes, args.wait).await
        }
        SecurityCommand::MoveKeys(args) => {
            let new = NewRotation {
                to: Some(args.to),
                ..of(RotationKind::Move)
            };
            rotate(
                new,
                &args.rotation.ca,
                args.rotation.yes,
                args.rotation.wait,
            )
            .await
        }
        SecurityCommand::Retire(args) => {
            rotate(of(RotationKind::Retire), &args.ca, args.yes, false).await
        }
        SecurityCommand::EmergencyRotate(args) => {
            let new = NewRotation {
                reason: Some(args.reason),
                ..of(RotationKind::Emergency)
            };
            rotate(new, &args.ca, args.yes, true).await
        }
    }
}

/// The provider for the keys of a new authority, if the configuration names one.
pub(super) fn in_provider(
    app: &App,
    data: &Path,
    from: &PassphraseFrom,
) -> Result<Option<security::Protection>, CliError> {
    let provider = crate::node::ca_provider(app, data)?;
    if provider.is_some() && (from.passphrase_file.is_some() || from.passphrase_stdin) {
        let what = "a passphrase is given, but security.ca_provider names a provider for the keys";
        return Err(CliError::new(&explain::INPUT, Exit::Usage, what)
            .fix("omit the passphrase, or the setting"));
    }
    Ok(provider)
}

/// Shows the contents of files, without verifying them.
fn show_files(app: &App, files: &[PathBuf]) -> Result<Exit, CliError> {
    let mut seen = Vec::new();
    for file in files {
        seen.extend(security::look(file).map_err(|error| input_fault(&error))?);
    }
    app.terminal.list(&shapes::ARTEFACT, &seen)?;
    Ok(Exit::Ok)
}

/// Shows a certificate authority: tables of certificates and lists, or in formats for programs all fields.
pub(super) fn show(app: &App, report: &CaReport) -> Result<Exit, CliError> {
    app.terminal
        .item_as(&shapes::CERTIFICATE_AUTHORITY, report, |value| {
            let rows = |field: &str| {
                let rows = value.get(field).and_then(serde_json::Value::as_array);
                rows.cloned().unwrap_or_default()
            };
            let wide = app.terminal.format == crate::render::Format::Wide;
            let draw = |shape: &crate::render::Shape, field| {
                let (width, now) = (app.terminal.width(), Timestamp::now());
                table::render(shape.columns, &with_ages(rows(field)), wide, width, now)
            };
            let mut text = draw(&shapes::AUTHORITY, "authorities");
            text.push('\n');
            text.push_str(&draw(&shapes::REVOCATION_LIST, "lists"));
            text
        })?;
    app.terminal.hint(&format!(
        "  {} in {}\n  members trust  {}  fingerprint {}",
        report.trust_domain, report.folder, report.trust_file, report.bundle
    ));
    if !report.waiting_for.is_empty() {
        app.terminal.hint(&format!(
            "  the older authorities stay trusted until these have renewed their certificates: {}",
            report.waiting_for.join(", ")
        ));
    }
    for note in &report.notes {
        app.terminal.hint(&format!("  {note}"));
    }
    Ok(Exit::Ok)
}

/// Marks the authorities that a rotation has replaced, and their successors. The newer one expires later.
fn with_ages(mut rows: Vec<serde_json::Value>) -> Vec<serde_json::Value> {
    let all = rows.clone();
    let text = |row: &serde_json::Value, field: &str| {
        row.get(field)
            .and_then(|value| value.as_str().map(str::to_owned))
    };
    let same_name = |row: &serde_json::Value| {
        let name = text(row, "name");
        all.iter().filter(move |other| text(other, "name") == name)
    };
    let is_old =
        |row| same_name(row).any(|other| text(other, "expires_at") > text(row, "expires_at"));
    for (row, original) in rows.iter_mut().zip(&all) {
        let is_issuer = |other| text(other, "subject") == text(original, "issuer");
        let age = if same_name(original).count() == 1 {
            continue;
        } else if is_old(original) {
            "old"
        } else if all.iter().any(|other| is_issuer(other) && is_old(other)) {
            "cross-signed"
        } else {
            "new"
        };
        if let Some((shown, name)) = row.get_mut("name").zip(text(original, "name")) {
            *shown = format!("{name} ({age})").into();
        }
    }
    rows
}

/// The consequence of a rotation, as far as it is known without the authority.
pub(super) fn effect(kind: RotationKind, domain: &str) -> String {
    match kind {
        RotationKind::Intermediate => format!("replaces the intermediate of {domain}"),
        RotationKind::Root => {
            format!("replaces the root of {domain}: every member and client needs the new one")
        }
        RotationKind::WebRoot => format!(
            "adds a web root to {domain}: every client needs it before the old one is retired"
        ),
        RotationKind::Move => {
            format!("replaces both roots of {domain}: every member and client needs the new ones")
        }
        RotationKind::Retire => format!(
            "ends the trust in the older authorities of {domain}: it locks out members that have not renewed"
        ),
        RotationKind::Emergency => {
            format!("revokes every intermediate of {domain}, with all certificates of members")
        }
    }
}

pub(super) fn refused(error: &CaError) -> CliError {
    let (code, exit): (&Code, Exit) = match error.fault() {
        Responsible::Input => (&explain::INPUT, Exit::Usage),
        Responsible::Conflict => (&explain::AUTHORITY, Exit::Conflict),
        Responsible::NotFound => (&explain::AUTHORITY, Exit::NotFound),
        Responsible::Refused | Responsible::Provider => (&explain::AUTHORITY, Exit::Failed),
    };
    let what = "the operation of the certificate authority failed";
    let shown = CliError::new(code, exit, what).because(error);
    match error {
        CaError::PassphraseNeeded | CaError::OpenKey { .. } => {
            shown.fix("use --passphrase-file FILE or --passphrase-stdin")
        }
        CaError::PassphraseUnneeded => shown.fix("omit the passphrase"),
        CaError::NoCa(_) => shown
            .fix("create an authority, or select another folder with --dir")
            .command("caxton security init-ca --help"),
        _ => shown,
    }
}

/// Errors of read-only commands are invalid input. Exit code 1 is reserved for a certificate that is not trusted.
fn input_fault(error: &CaError) -> CliError {
    CliError::new(&explain::INPUT, Exit::Usage, "the file cannot be inspected").because(error)
}

#[cfg(test)]
mod tests {
    use clap::ValueEnum as _;

    use super::*;
    use crate::args::{Cli, Command, Reason};

    /// Files created by root must be handed over to the owner of the folder, or the node could not read them.
    #[test]
    fn changing_commands_hand_over_their_folder() {
        for command in [
            "init-ca",
            "gen-cert --node-id n --out o",
            "renew-cert",
            "revoke --node-id n --reason superseded",
            "crl",
            "set-crl-lifetime 14d",
            "rotate-intermediate",
            "rotate-root",
            "retire",
            "emergency-rotate --reason r",
        ] {
            let line = format!("caxton security {command} --dir ca");
            let parsed = <Cli as clap::Parser>::try_parse_from(line.split(' ')).unwrap();
            let Some(Command::Security(command)) = parsed.command else {
                panic!("{line}")
            };
            assert_eq!(folder(&command), Some(Path::new("ca")), "{line}");
        }
    }

    #[test]
    fn both_certificates_of_a_new_intermediate_are_told_apart() {
        let row = |name, subject, issuer, expires| serde_json::json!({"name": name, "subject": subject, "issuer": issuer, "expires_at": expires});
        let rows = with_ages(vec![
            row("root", "r2", "r2", "2038"),
            row("root", "r1", "r1", "2037"),
            row("intermediate", "i2", "r2", "2029"),
            row("intermediate", "i2", "r1", "2029"),
            row("intermediate", "i1", "r1", "2028"),
            row("web", "w", "w", "2037"),
        ]);
        let names: Vec<_> = rows.iter().map(|row| &row["name"]).collect();
        assert_eq!(
            names,
            [
                "root (new)",
                "root (old)",
                "intermediate (new)",
                "intermediate (cross-signed)",
                "intermediate (old)",
                "web"
            ]
        );
    }

    #[test]
    fn revocation_reasons_match_those_of_the_authority() {
        let typed: Vec<String> = Reason::value_variants()
            .iter()
            .map(|reason| reason.word())
            .collect();
        assert_eq!(typed, security::REASONS);
    }

    #[test]
    fn authority_errors_map_to_exit_codes() {
        let of = |error: CaError| refused(&error).exit;
        assert_eq!(of(CaError::PassphraseNeeded), Exit::Usage);
        assert_eq!(of(CaError::Exists("x".into())), Exit::Conflict);
        assert_eq!(of(CaError::NoCa("x".into())), Exit::NotFound);
        assert_eq!(of(CaError::Full), Exit::Failed);
        assert_eq!(input_fault(&CaError::NoCa("x".into())).exit, Exit::Usage);
    }
}
