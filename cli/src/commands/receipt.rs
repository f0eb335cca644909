//! `caxton run receipt` and `caxton run verify`: the receipt of a run, and its offline verification.

use std::path::Path;

use caxton_api::{
    paths,
    types::{Page, RunReceipt, StatementProof},
};
use caxton_audit::{
    Event, KeyKind, SignedCheckpoint, VerifierKey, is_included, leaf_hash,
    receipt::{FORMAT, Recorded},
};
use caxton_capabilities::Digest;
use serde_json::{Value, json};

use super::{App, audit::keys, files};
use crate::{
    client::{Client, Request},
    error::CliError,
    exit::Exit,
    explain, output_file,
    render::{document::escape_controls, shapes},
    values::sanitize,
};

const UNPINNED: &str = "! no key is pinned: anybody can sign a receipt with a key of their own; pass the node's key with --key-file\n";
const LATE: &str = "! recorded at the export, not at the end of the run: it proves only what the node had stored at that time\n";

/// The proof from the end of the run, in the log of any node. The run's node has searched only its own.
async fn earlier_proof(client: &Client, receipt: &RunReceipt) -> Option<StatementProof> {
    let statement: Value = serde_json::from_str(&receipt.statement).ok()?;
    let tenant = Event::from_line(receipt.proof.line.as_bytes())
        .ok()?
        .context
        .tenant?;
    let path = paths::fill(
        paths::STATEMENT_PROOFS,
        &[
            tenant.as_str(),
            &Digest::of(receipt.statement.as_bytes()).to_hex(),
        ],
    );
    let request = Request::get(format!(
        "{path}?ended_ms={}",
        statement.get("ended_ms")?.as_u64()?
    ));
    client
        .call::<Page<StatementProof>>(request)
        .await
        .ok()?
        .items
        .pop()
}

pub(super) async fn fetch(client: &Client, run: &str) -> Result<RunReceipt, CliError> {
    let request = Request::get(paths::fill(paths::RUN_RECEIPT, &[run]));
    let mut receipt: RunReceipt = client.call(request).await?;
    if receipt.recorded_at_export
        && let Some(proof) = earlier_proof(client, &receipt).await
    {
        (receipt.proof, receipt.recorded_at_export) = (proof, false);
    }
    Ok(receipt)
}

pub(super) async fn export(app: &App, run: &str, out: Option<&Path>) -> Result<Exit, CliError> {
    let receipt = fetch(&app.client()?, run).await?;
    let text = format!("{:#}\n", json!(receipt));
    let shown = match out {
        Some(path) => {
            output_file::write(path, text.as_bytes())?;
            let late = if receipt.recorded_at_export { LATE } else { "" };
            format!("✓ wrote the receipt to {}\n{late}", path.display())
        }
        None => escape_controls(&text).into_owned(),
    };
    app.terminal
        .item_as(&shapes::RUN_RECEIPT, &receipt, |_| shown)?;
    Ok(Exit::Ok)
}

pub(super) fn verify(app: &App, file: &Path, key_file: Option<&Path>) -> Result<Exit, CliError> {
    let pinned = key_file.map(|path| keys(path, KeyKind::Log)).transpose()?;
    let receipt: RunReceipt = serde_json::from_slice(&files::read(file, files::MESSAGE_BYTES_MAX)?)
        .map_err(|error| {
            let what = format!("`{}` is not the receipt of a run", file.display());
            CliError::new(&explain::INPUT, Exit::Usage, what)
                .because(&error)
                .command("caxton run receipt --help")
        })?;
    let (report, text, exit) = match check(&receipt, pinned.as_deref()) {
        Ok(verified) => {
            let late = if receipt.recorded_at_export { LATE } else { "" };
            let unpinned = if pinned.is_none() { UNPINNED } else { "" };
            let report = json!({
                "verdict": if pinned.is_some() { "ok" } else { "unpinned" },
                "log": verified.key.name(),
                "recorded": verified.event.timestamp,
                "recorded_at_export": receipt.recorded_at_export,
                "statement": verified.statement,
            });
            (report, verified.summary() + late + unpinned, Exit::Ok)
        }
        Err(finding) => (
            json!({ "verdict": "refused", "finding": finding }),
            format!("✗ verification failed: {finding}\n"),
            Exit::Findings,
        ),
    };
    app.terminal
        .item_as(&shapes::RECEIPT_REPORT, &report, |_| sanitize(&text, true))?;
    Ok(exit)
}

/// A statement whose hash is in a log that `key` has signed.
#[derive(Debug)]
pub(super) struct Verified {
    statement: Value,
    event: Event,
    key: VerifierKey,
}

impl Verified {
    pub(super) fn summary(&self) -> String {
        let text = |field: &str| {
            sanitize(
                self.statement
                    .get(field)
                    .and_then(Value::as_str)
                    .unwrap_or_default(),
                false,
            )
        };
        let count = |field: &str| {
            self.statement
                .get(field)
                .and_then(Value::as_array)
                .map_or(0, Vec::len)
        };
        format!(
            "run        {}\nagent      {}\nprogram    {}\nstate      {}\nsteps      {}\napprovals  {}\n✓ the audit log {} recorded this statement at {}\n",
            text("run"),
            text("agent"),
            text("program"),
            text("state"),
            count("steps"),
            count("approvals"),
            self.key.name(),
            self.event.timestamp,
        )
    }
}

/// Follows the receipt from its key to its statement. The error names the first broken link.
pub(super) fn check(
    receipt: &RunReceipt,
    pinned: Option<&[VerifierKey]>,
) -> Result<Verified, String> {
    let proof = &receipt.proof;
    let key = proof
        .key
        .parse::<VerifierKey>()
        .map_err(|error| error.to_string())?;
    if pinned.is_some_and(|keys| !keys.contains(&key)) {
        return Err(format!(
            "the receipt's key for `{}` is not in the key file",
            key.name()
        ));
    }
    let signed =
        SignedCheckpoint::open(proof.note.as_bytes(), &key).map_err(|error| error.to_string())?;
    let (head, leaf) = (signed.checkpoint(), leaf_hash(proof.line.as_bytes()));
    let hashes: Option<Vec<_>> = proof.hashes.iter().map(|hash| hash.parse().ok()).collect();
    if !hashes
        .is_some_and(|hashes| is_included(&leaf, proof.sequence, head.size, &head.root, &hashes))
    {
        return Err("the signed head does not include the event".to_owned());
    }
    let event = Event::from_line(proof.line.as_bytes()).map_err(|error| error.to_string())?;
    let recorded = Recorded::by(&event, Digest::of(receipt.statement.as_bytes()))
        .ok_or("the event does not record this statement")?;
    if receipt.recorded_at_export != (recorded == Recorded::AtExport) {
        return Err("`recorded_at_export` contradicts the event".to_owned());
    }
    let statement: Value = serde_json::from_str(&receipt.statement).unwrap_or_default();
    if statement.get("format").and_then(Value::as_str) != Some(FORMAT) {
        return Err(format!(
            "the statement does not have the format `{FORMAT}`; a later version of caxton may verify it"
        ));
    }
    Ok(Verified {
        statement,
        event,
        key,
    })
}

#[cfg(test)]
mod tests {
    use caxton_api::types::StatementProof;
    use caxton_audit::{AuditKey, Ending, EventType, Log, Timestamp};

    use super::*;

    const LOG: &str = "acme.example/node/node-1/audit";
    const STATEMENT: &str = r#"{"approvals":[{"decisions":[{"by":"operator:ada"}]}],"format":"caxton-run/1","version":1}"#;

    fn key(seed: u8) -> AuditKey {
        AuditKey::from_seed(LOG, KeyKind::Log, &[seed; 32]).unwrap()
    }

    fn receipt(statement: &str, kind: EventType, recorded: Recorded) -> RunReceipt {
        let folder = tempfile::tempdir().unwrap();
        let (mut log, _) = Log::open(folder.path(), &LOG.parse().unwrap(), key(7)).unwrap();
        let events = ["before", statement, "after"].map(|text| {
            let event = Event::new(
                Timestamp::from_millis(0),
                kind,
                "acme/job",
                recorded.as_str(),
                "run:1",
            );
            event.ended(Ending::Success, &Digest::of(text.as_bytes()).to_string())
        });
        log.append(&events).unwrap();
        RunReceipt {
            statement: statement.to_owned(),
            recorded_at_export: recorded == Recorded::AtExport,
            proof: StatementProof {
                line: events[1].to_line(),
                sequence: 1,
                hashes: log
                    .inclusion(1, 3)
                    .unwrap()
                    .iter()
                    .map(ToString::to_string)
                    .collect(),
                note: log.checkpoint().note(),
                key: log.verifier().to_string(),
            },
        }
    }

    #[test]
    fn each_tampered_field_is_refused() {
        let changes: [fn(&mut RunReceipt); 11] = [
            |one| one.statement = one.statement.replace("ada", "eve"),
            |one| one.statement.push(' '),
            |one| one.recorded_at_export ^= true,
            |one| one.proof.line = one.proof.line.replace("1970", "1971"),
            |one| one.proof.sequence = 0,
            |one| one.proof.hashes.reverse(),
            |one| one.proof.hashes.clear(),
            |one| one.proof.hashes.push("no hash".to_owned()),
            |one| one.proof.note = one.proof.note.replace("\n3\n", "\n4\n"),
            |one| one.proof.key = key(8).verifier().to_string(),
            |one| one.proof.key.clear(),
        ];
        for recorded in Recorded::ALL {
            let valid = receipt(STATEMENT, EventType::RunEnded, *recorded);
            check(&valid, None).unwrap();
            for (number, change) in changes.iter().enumerate() {
                let mut tampered = valid.clone();
                change(&mut tampered);
                assert!(check(&tampered, None).is_err(), "change {number}");
            }
        }
    }

    #[test]
    fn key_must_be_one_of_the_pinned_ones() {
        let valid = receipt(STATEMENT, EventType::RunEnded, Recorded::AtEnd);
        check(&valid, Some(&[key(8).verifier(), key(7).verifier()])).unwrap();
        check(&valid, Some(&[key(8).verifier()])).unwrap_err();
    }

    #[test]
    fn other_types_of_events_and_other_formats_are_refused() {
        let finding = |statement: &str, kind| {
            check(&receipt(statement, kind, Recorded::AtEnd), None).unwrap_err()
        };
        assert!(finding(STATEMENT, EventType::RunCancelled).contains("does not record"));
        assert!(finding(&STATEMENT.replace("/1", "/2"), EventType::RunEnded).contains("format"));
    }
}
