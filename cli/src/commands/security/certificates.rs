//! Node certificates of a certificate authority in a folder: issued, renewed, verified and revoked.

use std::{path::Path, time::SystemTime};

use super::{
    App, input_fault,
    offline::{open, show_plan},
    refused,
};
use crate::{
    args::{GenCert, RenewCert, Revoke, Verify},
    error::CliError,
    exit::Exit,
    explain,
    node::security::{self, Issue, IssuedCertificate, Renew, Which},
    render::shapes,
};

pub(super) fn generate(app: &App, args: &GenCert, now: SystemTime) -> Result<Exit, CliError> {
    let mut ca = open(app, &args.ca.folder.dir, &args.ca.passphrase)?;
    let wanted = Issue {
        node: &args.node_id,
        hosts: &args.hosts,
        lifetime: args.lifetime,
        request: args.csr.as_deref(),
        out: args.out.as_deref(),
    };
    let issued = match &args.ca_cert {
        Some(path) => ca
            .check_certificates(path)
            .and_then(|()| ca.issue_files(&wanted, now)),
        None => ca.issue(&wanted, now),
    };
    let issued = issued.map_err(|error| refused(&error))?;
    match (&issued.chain, app.terminal.format.is_human()) {
        // Only the chain, so that the output can be redirected to a file.
        (Some(chain), true) => app.terminal.write(chain)?,
        _ => show_issued(app, &issued)?,
    }
    Ok(Exit::Ok)
}

fn show_issued(app: &App, issued: &IssuedCertificate) -> Result<(), CliError> {
    app.terminal.item(&shapes::CERTIFICATE, issued)
}

pub(super) fn renew(app: &App, args: &RenewCert, now: SystemTime) -> Result<Exit, CliError> {
    let mut ca = open(app, &args.dir, &args.passphrase)?;
    let wanted = Renew {
        certificate: &args.cert,
        before_expiry: args.before_expiry,
        out: args.out.as_deref(),
    };
    let renewal = ca.renew(&wanted, now).map_err(|error| refused(&error))?;
    if !app.terminal.format.is_human() {
        app.terminal.item(&shapes::OUTCOME, &renewal)?;
        return Ok(Exit::Ok);
    }
    match &renewal.certificate {
        Some(issued) => show_issued(app, issued)?,
        None => app.terminal.line(&format!(
            "not due: {} is valid until {}, and can be renewed from {}",
            renewal.id, renewal.expires_at, renewal.due_at
        ))?,
    }
    Ok(Exit::Ok)
}

pub(super) fn verify(app: &App, args: &Verify, now: SystemTime) -> Result<Exit, CliError> {
    let verdict = security::verify(args.dir.as_deref(), args.bundle.as_deref(), &args.cert, now);
    let verdict = verdict.map_err(|error| input_fault(&error))?;
    if verdict.is_trusted() || !app.terminal.format.is_human() {
        app.terminal.item_as(&shapes::VERDICT, &verdict, |_| {
            let id = verdict.id.as_deref().unwrap_or_default();
            let until = verdict.expires_at.as_deref().unwrap_or_default();
            format!("✓ {} is valid for {id} until {until}\n", verdict.file)
        })?;
    }
    if verdict.is_trusted() {
        return Ok(Exit::Ok);
    }
    if !app.terminal.format.is_human() {
        return Ok(Exit::Failed);
    }
    let what = format!("{} is not trusted", verdict.file);
    let mut error = CliError::new(&explain::UNTRUSTED_CHAIN, Exit::Failed, what);
    error.why = verdict.reasons;
    Err(error)
}

pub(super) fn revoke(
    app: &App,
    args: &Revoke,
    dir: &Path,
    now: SystemTime,
) -> Result<Exit, CliError> {
    let which = match (&args.serial, &args.cert, &args.node_id) {
        (Some(serial), ..) => Which::Serial(serial),
        (None, Some(file), _) => Which::Certificate(file),
        (None, None, name) => Which::Node(name.as_deref().unwrap_or_default()),
    };
    super::offline::refuse_copy(dir)?;
    let mut ca = open(app, dir, &args.ca.passphrase)?;
    if app.global.is_dry_run {
        return show_plan(app, ca.plan_revocation(which, now));
    }
    let revoked = ca.revoke(which, &args.reason.word(), now);
    let revoked = revoked.map_err(|error| refused(&error))?;
    app.terminal.list(&shapes::REVOKED, &revoked)?;
    app.terminal.hint("  members refuse the certificate once they have the new list: copy trust.pem, or the output of caxton security crl, to them");
    Ok(Exit::Ok)
}
