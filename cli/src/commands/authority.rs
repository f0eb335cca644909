//! `caxton security …` on a running cluster: the node with the certificate authority does the work.

use std::time::Duration;

use caxton_api::{
    codes, paths,
    types::{
        Authority, NewRevocation, NewRotation, RevocationListTerms, RevocationReason,
        RevokedCertificate, RotationKind,
    },
};
use reqwest::Method;

use super::{App, confirm::Question, security, watched};
use crate::{
    args::{CaLocation, PassphraseFrom, Reason, Revoke, SetCrlLifetime, Watching},
    client::{Client, Request},
    error::CliError,
    exit::Exit,
    explain,
    render::shapes,
    values::shell_word,
};

/// Polling interval during a rotation: within the limit of requests of a production node.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// Timeout of `--wait`. Members that are up renew within seconds.
const RENEWAL_MAX: Duration = Duration::from_secs(300);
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

pub(super) async fn show(
    app: &App,
    from: &CaLocation,
    watching: Watching,
) -> Result<Exit, CliError> {
    refuse_passphrase(&from.passphrase)?;
    let client = app.client()?;
    client.refresh_roots().await;
    watched(app, watching, async |app| {
        security::show(app, &look(&client).await?).map(drop)
    })
    .await
}

async fn look(client: &Client) -> Result<Authority, CliError> {
    client.call(Request::get(paths::AUTHORITY)).await
}

/// A rotation replaces the connections between nodes, so the leader can be without its lease, and without the CA, for a moment.
fn is_transient(error: &CliError) -> bool {
    error.exit == Exit::Unreachable || error.code == codes::NOT_READY.code
}

/// Counts the renewals of a rotation until `is_done`.
async fn await_renewals(
    app: &App,
    client: &Client,
    mut now: Authority,
    timeout: Duration,
    is_done: impl Fn(&Authority) -> bool,
) -> Result<Authority, CliError> {
    let deadline = tokio::time::Instant::now() + timeout;
    let (progress, all) = (app.terminal.progress(), now.waiting_for.len());
    while !is_done(&now) {
        let renewed = all.saturating_sub(now.waiting_for.len());
        let next = now
            .waiting_for
            .iter()
            .take(3)
            .filter_map(|id| id.rsplit('/').next());
        let next = crate::values::sanitize(&Vec::from_iter(next).join(", "), false);
        let waiting = if next.is_empty() {
            next
        } else {
            format!("; waiting for {next}")
        };
        progress.step(&format!(
            "  [{renewed}/{all}] certificates renewed{waiting}"
        ));
        if tokio::time::Instant::now() >= deadline {
            let what = format!("the rotation did not finish within {timeout:?}, and continues");
            return Err(CliError::new(&explain::NO_ANSWER, Exit::TimedOut, what)
                .why(format!("it waits for {}", now.waiting_for.join(", ")))
                .command("caxton security show"));
        }
        tokio::time::sleep(LOOK_EVERY).await;
        match look(client).await {
            Ok(seen) => now = seen,
            Err(error) if is_transient(&error) => {}
            Err(error) => return Err(error),
        }
    }
    let renewed = all.saturating_sub(now.waiting_for.len());
    progress.done(&format!("✓ [{renewed}/{all}] certificates renewed"));
    Ok(now)
}

pub(super) async fn rotate(
    app: &App,
    new: &NewRotation,
    yes: bool,
    wait: bool,
) -> Result<Exit, CliError> {
    let (client, kind) = (app.client()?, new.kind);
    let request = Request::new(Method::POST, paths::ROTATIONS).json(new)?;
    if kind != RotationKind::Intermediate {
        let domain = look(&client).await?.trust_domain;
        let question = Question {
            effect: &security::effect(kind, &domain),
            answer: &domain,
            yes,
        };
        question.about(app, &client, &request).await?;
    }
    if kind == RotationKind::Retire {
        // While this context can still reach the cluster by its old web root.
        client.refresh_roots().await;
    }
    let mut begun: Authority = client.call(request).await?;
    match kind {
        RotationKind::Retire => return security::show(app, &begun),
        RotationKind::Emergency => return end_emergency(app, &client, begun).await,
        _ => {}
    }
    if wait {
        // Operators renew their client certificates by hand.
        let is_done = |now: &Authority| !now.waiting_for.iter().any(|id| id.contains("/node/"));
        begun = await_renewals(app, &client, begun, RENEWAL_MAX, is_done).await?;
    }
    let note = "members renew their certificates automatically; one minute after the last, the old authority is retired: caxton security show";
    begun.notes.push(note.to_owned());
    let note = match kind {
        RotationKind::Root => Some(
            "contexts of operators get the new root automatically; give other clients the file pki/trust.pem of any node before the old root is retired",
        ),
        RotationKind::WebRoot | RotationKind::Move => Some(
            "the old web root and its key stay until you run caxton security retire. Before that, give browsers and other clients the file pki/trust.pem of any node; caxton security show updates the context of an operator",
        ),
        _ => None,
    };
    begun.notes.extend(note.map(str::to_owned));
    security::show(app, &begun)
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

/// Waits until the older authorities are revoked.
async fn end_emergency(app: &App, client: &Client, begun: Authority) -> Result<Exit, CliError> {
    let now = await_renewals(app, client, begun, EMERGENCY_MAX, |now| {
        now.rotation != "emergency"
    })
    .await?;
    security::show(app, &now)?;
    app.terminal
        .hint("✓ all older intermediates are revoked; members that were offline get a new certificate with their key");
    app.terminal.hint("the roots are unchanged: if their keys may have leaked too, follow \"Emergency\" in docs/operating/pki.md");
    Ok(Exit::Ok)
}

pub(super) async fn revoke(app: &App, args: &Revoke) -> Result<Exit, CliError> {
    refuse_passphrase(&args.ca.passphrase)?;
    if let Some(file) = &args.cert {
        let what = "--cert needs --dir: on a running cluster, select certificates by serial number or node";
        let file = shell_word(&file.to_string_lossy());
        return Err(CliError::new(&explain::INPUT, Exit::Usage, what)
            .command(format!("caxton security show {file}")));
    }
    let wanted = NewRevocation {
        serial: args.serial.clone(),
        node: args.node_id.clone(),
        reason: reason(args.reason),
    };
    let request = Request::new(Method::POST, paths::REVOCATIONS).json(&wanted)?;
    let revoked: Vec<RevokedCertificate> = app.client()?.call(request).await?;
    app.terminal.list(&shapes::REVOKED, &revoked)?;
    for one in revoked.iter().filter(|_| app.terminal.format.is_human()) {
        app.terminal
            .write(&super::revoke::consequences(&one.consequences))?;
    }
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
    fn wait_for_a_rotation_outlasts_a_node_that_is_not_ready() {
        let error = |code| CliError::new(code, Exit::Failed, "refused");
        assert!(is_transient(&error(&codes::NOT_READY)));
        assert!(!is_transient(&error(&codes::NOT_DURABLE)));
    }

    #[test]
    fn revocation_reasons_have_the_same_words_in_cli_and_api() {
        for typed in Reason::value_variants() {
            assert_eq!(reason(*typed).word(), typed.word());
        }
    }
}
