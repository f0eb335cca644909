//! `caxton security …` on a running cluster: the node with the certificate authority does the work.

use std::time::Duration;

use caxton_api::{
    paths,
    types::{
        Authority, NewRevocation, NewRotation, RevocationListTerms, RevocationReason,
        RevokedCertificate, RotationKind,
    },
};
use reqwest::Method;

use super::{App, confirm, security};
use crate::{
    args::{CaLocation, EmergencyRotate, PassphraseFrom, Reason, Retire, Revoke, SetCrlLifetime},
    client::{Client, Request},
    error::CliError,
    exit::Exit,
    explain,
    render::shapes,
};

/// Polling interval during an emergency rotation.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// Timeout of an emergency rotation: it takes at most 30 s, and the rest is for nodes that do not answer.
const EMERGENCY_MAX: Duration = Duration::from_secs(90);

/// Rejects a passphrase without a folder, because it would have no effect.
pub(super) fn refuse_passphrase(from: &PassphraseFrom) -> Result<(), CliError> {
    if from.passphrase_file.is_none() && !from.passphrase_stdin {
        return Ok(());
    }
    let what = "a passphrase is given without --dir";
    Err(CliError::new(&explain::INPUT, Exit::Usage, what)
        .why(
            "the certificate authority of the cluster is unlocked by its node, not by this command",
        )
        .fix("add --dir DIR, or omit the passphrase"))
}

pub(super) async fn show(app: &App, from: &CaLocation) -> Result<Exit, CliError> {
    refuse_passphrase(&from.passphrase)?;
    security::show(app, &look(&app.client()?).await?)
}

async fn look(client: &Client) -> Result<Authority, CliError> {
    client.call(Request::get(paths::AUTHORITY)).await
}

async fn begin(
    client: &Client,
    kind: RotationKind,
    reason: Option<String>,
) -> Result<Authority, CliError> {
    let wanted = NewRotation { kind, reason };
    client
        .call(Request::new(Method::POST, paths::ROTATIONS).json(&wanted)?)
        .await
}

pub(super) async fn rotate(
    app: &App,
    from: &CaLocation,
    kind: RotationKind,
) -> Result<Exit, CliError> {
    refuse_passphrase(&from.passphrase)?;
    let mut begun = begin(&app.client()?, kind, None).await?;
    let note = "members renew their certificates automatically; one minute after the last, the old authority is retired: caxton security show";
    begun.notes.push(note.to_owned());
    if kind == RotationKind::Root {
        let note = "contexts of operators get the new root automatically; give other clients the file pki/trust.pem of any node before the old root is retired";
        begun.notes.push(note.to_owned());
    }
    security::show(app, &begun)
}

pub(super) async fn rotate_root(app: &App, from: &CaLocation, yes: bool) -> Result<Exit, CliError> {
    refuse_passphrase(&from.passphrase)?;
    let name = look(&app.client()?).await?.trust_domain;
    security::confirm_root(app, &name, yes)?;
    rotate(app, from, RotationKind::Root).await
}

pub(super) async fn retire(app: &App, args: &Retire) -> Result<Exit, CliError> {
    refuse_passphrase(&args.ca.passphrase)?;
    let client = app.client()?;
    let there = look(&client).await?;
    if !there.waiting_for.is_empty() && !args.yes {
        let waiting = there.waiting_for.join(", ");
        app.terminal.hint(&format!(
            "  members that will be locked out until they join again: {waiting}"
        ));
    }
    confirm(
        app,
        "Retiring older authorities of",
        &there.trust_domain,
        args.yes,
    )?;
    security::show(app, &begin(&client, RotationKind::Retire, None).await?)
}

pub(super) async fn set_list_lifetime(app: &App, args: &SetCrlLifetime) -> Result<Exit, CliError> {
    refuse_passphrase(&args.ca.passphrase)?;
    let wanted = RevocationListTerms {
        lifetime_s: args.lifetime.as_secs(),
    };
    let request = Request::new(Method::PUT, paths::REVOCATION_LISTS).json(&wanted)?;
    let now: Authority = app.client()?.call(request).await?;
    security::show(app, &now)
}

/// Starts an emergency rotation and waits until the older authorities are revoked.
pub(super) async fn emergency(app: &App, args: &EmergencyRotate) -> Result<Exit, CliError> {
    refuse_passphrase(&args.ca.passphrase)?;
    let client = app.client()?;
    let name = look(&client).await?.trust_domain;
    confirm(app, "Revoking every certificate of", &name, args.yes)?;
    let mut now = begin(&client, RotationKind::Emergency, Some(args.reason.clone())).await?;
    let deadline = tokio::time::Instant::now() + EMERGENCY_MAX;
    let mut remaining = usize::MAX;
    while now.rotation == "emergency" {
        if now.waiting_for.len() < remaining {
            remaining = now.waiting_for.len();
            app.terminal.hint(&format!(
                "  {remaining} certificates still have to be renewed"
            ));
        }
        if tokio::time::Instant::now() >= deadline {
            let what = format!("the emergency rotation did not finish within {EMERGENCY_MAX:?}");
            return Err(CliError::new(&explain::NO_ANSWER, Exit::TimedOut, what)
                .fix("caxton security show lists the members that it is waiting for"));
        }
        tokio::time::sleep(LOOK_EVERY).await;
        match look(&client).await {
            Ok(seen) => now = seen,
            Err(error) if error.exit == Exit::Unreachable => {}
            Err(error) => return Err(error),
        }
    }
    security::show(app, &now)?;
    app.terminal
        .hint("✓ all older intermediates are revoked; members that were offline get a new certificate with their key");
    app.terminal.hint("the roots are unchanged: if their keys may have leaked too, follow \"Emergency\" in docs/pki.md");
    Ok(Exit::Ok)
}

pub(super) async fn revoke(app: &App, args: &Revoke) -> Result<Exit, CliError> {
    refuse_passphrase(&args.ca.passphrase)?;
    if args.cert.is_some() {
        let what = "--cert needs --dir: on a running cluster, select certificates by serial number or node";
        return Err(CliError::new(&explain::INPUT, Exit::Usage, what)
            .fix("caxton security show FILE shows the serial number"));
    }
    let wanted = NewRevocation {
        serial: args.serial.clone(),
        node: args.node_id.clone(),
        reason: reason(args.reason),
    };
    let request = Request::new(Method::POST, paths::REVOCATIONS).json(&wanted)?;
    let revoked: Vec<RevokedCertificate> = app.client()?.call(request).await?;
    app.terminal.list(&shapes::REVOKED, &revoked)?;
    Ok(Exit::Ok)
}

fn reason(typed: Reason) -> RevocationReason {
    match typed {
        Reason::Unspecified => RevocationReason::Unspecified,
        Reason::KeyCompromise => RevocationReason::KeyCompromise,
        Reason::AffiliationChanged => RevocationReason::AffiliationChanged,
        Reason::Superseded => RevocationReason::Superseded,
        Reason::CessationOfOperation => RevocationReason::CessationOfOperation,
        Reason::PrivilegeWithdrawn => RevocationReason::PrivilegeWithdrawn,
    }
}

#[cfg(test)]
mod tests {
    use clap::ValueEnum as _;

    use super::*;

    #[test]
    fn revocation_reasons_have_the_same_words_in_cli_and_api() {
        for typed in Reason::value_variants() {
            assert_eq!(reason(*typed).word(), typed.word());
        }
    }
}
