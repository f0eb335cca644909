//! `caxton audit …`: the audit log of a node over the API, and its offline verification.

use std::{fs, io::BufReader, path::Path};

use caxton_api::{
    paths,
    types::{AuditCosignature, AuditHead, AuditLine, AuditProof, AuditVerification, Page},
};
use caxton_audit::{
    Integrity, KeyKind, Report, SignedCheckpoint, Terms, VerifierKey, VerifyExportError,
    is_included, leaf_hash, verify, verify_export,
};
use serde_json::{Value, json};

use super::{
    App,
    files::{self, LINES_BYTES_MAX},
    watched,
};
use crate::{
    args::{AuditCommand, VerifyAudit},
    client::{Client, Request},
    error::CliError,
    exit::Exit,
    explain, output_file,
    render::shapes,
    values::sanitize,
};

/// Events in a list without a filter: a whole log can be larger than the memory.
const TAIL: u32 = 20;

pub(super) async fn run(app: &App, command: AuditCommand) -> Result<Exit, CliError> {
    match command {
        AuditCommand::List {
            tail,
            all,
            filter,
            watching,
        } => {
            let tail = tail.or((filter.is_empty() && !all).then_some(TAIL));
            let most = tail.and_then(|tail| usize::try_from(tail).ok());
            let request = Request::get(paths::AUDIT_EVENTS)
                .query("cluster", true)
                .query_if("tail", tail)
                .query_if("type", filter.kind)
                .query_if("actor", filter.actor)
                .query_if("resource", filter.resource)
                .query_if("result", filter.result)
                .query_if("text", filter.text)
                .query_if("since", filter.since)
                .query_if("until", filter.until)
                .query_if("routine", filter.no_routine.then_some(false));
            let client = app.client()?;
            watched(app, watching, async |app| {
                let lines: Vec<AuditLine> = client
                    .list(request.clone(), most.unwrap_or(usize::MAX))
                    .await?;
                app.terminal.list(&shapes::AUDIT_LINE, &lines)
            })
            .await
        }
        AuditCommand::Head => {
            let head: AuditHead = app.client()?.call(Request::get(paths::AUDIT_HEAD)).await?;
            app.terminal.item(&shapes::AUDIT_HEAD, &head)?;
            if app.terminal.format.is_human() {
                for AuditCosignature { witness, size, .. } in &head.cosigned {
                    let line = format!("cosigned by {witness} up to {size} lines");
                    app.terminal.line(&line)?;
                }
                if let Some(AuditVerification { at, size, finding }) = &head.verification {
                    app.terminal.line(&match finding {
                        Some(finding) => {
                            format!("the node has found its log damaged at {at}: {finding}")
                        }
                        None => format!("the node has verified {size} lines at {at}"),
                    })?;
                }
            }
            Ok(Exit::Ok)
        }
        AuditCommand::Proof {
            sequence,
            node,
            key_file,
        } => prove(app, sequence, node, key_file.as_deref()).await,
        AuditCommand::Export { head } => export(app, head.as_deref()).await,
        AuditCommand::Verify(args) => check(app, &args),
    }
}

async fn prove(
    app: &App,
    sequence: u64,
    node: Option<String>,
    key_file: Option<&Path>,
) -> Result<Exit, CliError> {
    let kept = key_file.map(|path| keys(path, KeyKind::Log)).transpose()?;
    let client = app.client()?;
    let node = super::node_or_answering(&client, node).await?;
    let proof: AuditProof = client
        .call(Request::get(paths::fill(
            paths::AUDIT_PROOF,
            &[&node, &sequence.to_string()],
        )))
        .await?;
    let trusted = kept.unwrap_or_else(|| proof.key.parse().into_iter().collect());
    let size = trusted
        .iter()
        .find_map(|key| included_in(&proof, sequence, key));
    let whose = if key_file.is_some() {
        "the kept key"
    } else {
        "the key that the node reports"
    };
    let verdict = match size {
        Some(size) => format!(
            "✓ {whose} has signed a log of {size} events that includes event {sequence} of {node}"
        ),
        None => format!("✗ the proof of event {sequence} of {node} is not valid with {whose}"),
    };
    let mut shown = json!(proof);
    shown
        .as_object_mut()
        .and_then(|fields| fields.insert("verified".to_owned(), size.is_some().into()));
    let line = proof
        .event
        .line
        .as_deref()
        .unwrap_or("the text of the event was erased");
    app.terminal.item_as(&shapes::AUDIT_PROOF, &shown, |_| {
        sanitize(&format!("{line}\n{verdict}\n"), true)
    })?;
    Ok(if size.is_some() {
        Exit::Ok
    } else {
        Exit::Findings
    })
}

/// The size of the log in the proof, if `key` has signed it and it includes the event at `sequence`.
fn included_in(proof: &AuditProof, sequence: u64, key: &VerifierKey) -> Option<u64> {
    let signed = SignedCheckpoint::open(proof.note.as_bytes(), key).ok()?;
    let leaf = match &proof.event.line {
        Some(line) => leaf_hash(line.as_bytes()),
        None => proof.event.leaf.parse().ok()?,
    };
    let hashes: Vec<_> = proof
        .hashes
        .iter()
        .map(|hash| hash.parse().ok())
        .collect::<Option<_>>()?;
    let head = signed.checkpoint();
    is_included(&leaf, sequence, head.size, &head.root, &hashes).then_some(head.size)
}

/// Lines that an export reads at once.
const EXPORT_PAGE: usize = 1_000;

/// Exports the log, always as NDJSON, because `audit verify` reads that. It has exactly the lines that the head covers.
async fn export(app: &App, file: Option<&Path>) -> Result<Exit, CliError> {
    let client = app.client()?;
    let head: AuditHead = client.call(Request::get(paths::AUDIT_HEAD)).await?;
    export_lines(app, &client, &head).await?;
    // Last, because the earlier head is still needed to verify the earlier export.
    if let Some(file) = file {
        output_file::write(file, head.note.as_bytes())?;
    }
    Ok(Exit::Ok)
}

async fn export_lines(app: &App, client: &Client, head: &AuditHead) -> Result<(), CliError> {
    if head.size == head.deleted {
        return Ok(());
    }
    // Page by page, because a log can be larger than the memory.
    let mut after = None;
    loop {
        let request = Request::get(paths::AUDIT_EVENTS)
            .query("limit", EXPORT_PAGE)
            .query_if("cursor", after);
        let page: Page<AuditLine> = client.call(request).await?;
        for line in page
            .items
            .into_iter()
            .take_while(|line| line.sequence < head.size)
        {
            let (sequence, leaf) = (line.sequence, line.leaf);
            let mut exported = match (line.line, line.erased_by) {
                (Some(line), _) => json!({ "sequence": sequence, "leaf": leaf, "line": line }),
                (None, by) => json!({ "sequence": sequence, "leaf": leaf, "erased_by": by }),
            };
            if let Some(fields) = exported
                .as_object_mut()
                .filter(|_| sequence == head.deleted && sequence > 0)
            {
                fields.insert("peaks".to_owned(), json!(head.peaks));
            }
            app.terminal.line(&exported.to_string())?;
            if sequence + 1 == head.size {
                return Ok(());
            }
        }
        after = page.next;
        if after.is_none() {
            let what = "the export is incomplete: the log ends before its head";
            return Err(CliError::new(&explain::STREAM_ENDED, Exit::Failed, what)
                .fix("repeat the export, with --server for one node"));
        }
    }
}

fn check(app: &App, args: &VerifyAudit) -> Result<Exit, CliError> {
    let key = match <[VerifierKey; 1]>::try_from(keys(&args.key_file, KeyKind::Log)?) {
        Ok([key]) => key,
        Err(_several) => return Err(no_key(&args.key_file)),
    };
    let witnesses = args.witness.iter();
    let witnesses: Vec<Vec<VerifierKey>> = witnesses
        .map(|path| keys(path, KeyKind::Witness))
        .collect::<Result<_, _>>()?;
    let witnesses = witnesses.concat();
    let needed = match args.quorum {
        Some(quorum) => quorum.get(),
        None => witnesses.len().min(1),
    };
    let head = match &args.head {
        Some(path) => Some(note(files::read_text(path, LINES_BYTES_MAX)?).into_bytes()),
        None => None,
    };
    let terms = Terms {
        witnesses: &witnesses,
        witnesses_needed: needed,
        growing: args.growing,
        ..Terms::new(&key)
    };
    let spinner = app.terminal.spinner("verifying");
    let report = match (&args.export, &args.folder) {
        (Some(export), _) => of_export(export, head.as_deref().unwrap_or_default(), &terms)?,
        (None, folder) => {
            let folder = folder.as_deref().unwrap_or(Path::new("."));
            let _unlocked = crate::node::unlock_folder(&folder.join(".."))?;
            let terms = Terms {
                older: head.as_deref(),
                ..terms
            };
            verify(folder, &terms).map_err(|error| files::unreadable(folder, &error))?
        }
    };
    drop(spinner);
    report_result(app, &report)
}

/// Extracts the signed note from a saved head: the note itself, or the output of `caxton audit head` as a table or JSON.
fn note(saved: String) -> String {
    let json: Option<Value> = serde_json::from_str(&saved).ok();
    if let Some(note) = json.as_ref().and_then(|head| head.get("note")?.as_str()) {
        return note.to_owned();
    }
    // A table has the note in one line.
    let row = saved.lines().find_map(|line| line.strip_prefix("note "));
    match row {
        Some(row) => row.trim().replace("\\n", "\n"),
        // `jq -r` adds a line break, a shell variable drops it, and Windows has another one.
        None => saved.replace("\r\n", "\n").trim().to_owned() + "\n",
    }
}

/// Reads the public keys in a file: at least one, one per line, all of the same kind.
pub(super) fn keys(path: &Path, kind: KeyKind) -> Result<Vec<VerifierKey>, CliError> {
    let text = files::read_text(path, LINES_BYTES_MAX)?;
    let lines = text.lines().filter(|line| !line.trim().is_empty());
    let keys: Result<Vec<VerifierKey>, _> = lines.map(|line| line.trim().parse()).collect();
    let keys = keys.map_err(|error| no_key(path).because(&error))?;
    if !keys.is_empty() && keys.iter().all(|key| key.kind() == kind) {
        Ok(keys)
    } else {
        Err(no_key(path))
    }
}

fn no_key(path: &Path) -> CliError {
    let what = format!(
        "`{}` does not contain a suitable public key",
        path.display()
    );
    CliError::new(&explain::INPUT, Exit::Usage, what)
        .fix("the head has the key of the log and the witness key of the node")
        .command("caxton audit head")
}

/// Verifies an export up to its head. The export may be longer, because the node continues to write between two commands.
fn of_export(path: &Path, head: &[u8], terms: &Terms<'_>) -> Result<Report, CliError> {
    let file = fs::File::open(path).map_err(|error| files::unreadable(path, &error))?;
    let terms = Terms {
        growing: true,
        ..terms.clone()
    };
    let report = verify_export(BufReader::new(file), head, &terms);
    report.map_err(|error| match error {
        VerifyExportError::Read(error) => files::unreadable(path, &error),
        VerifyExportError::Malformed { .. } => {
            let what = format!("`{}` is not an export of an audit log", path.display());
            CliError::new(&explain::INPUT, Exit::Usage, what)
                .because(&error)
                .command("caxton audit export --help")
        }
    })
}

fn report_result(app: &App, report: &Report) -> Result<Exit, CliError> {
    if app.terminal.format.is_human() {
        for finding in &report.findings {
            app.terminal.line(&format!("✗ {finding}"))?;
        }
        let root = report.root.map(|root| root.to_string()).unwrap_or_default();
        let lines = report.lines;
        let summary = match report.verdict {
            Integrity::Ok => format!("✓ {lines} lines verified, root {root}"),
            Integrity::Damaged | Integrity::Refused => {
                format!("✗ verification failed; {lines} lines verified")
            }
        };
        app.terminal.line(&summary)?;
        if report.deleted > 0 {
            let count = report.deleted;
            app.terminal.line(&format!(
                "! retention has deleted the first {count} of them"
            ))?;
        }
        if report.uncovered > 0 {
            let count = report.uncovered;
            app.terminal.line(&format!(
                "! {count} later lines are not covered by this head and were not verified"
            ))?;
        }
        if let Some(size) = report.cosigned_size {
            let names = report.cosigned_by.join(", ");
            app.terminal
                .line(&format!("✓ cosigned up to {size} lines: {names}"))?;
        }
        if !report.not_cosigned_by.is_empty() {
            let names = report.not_cosigned_by.join(", ");
            app.terminal.line(&format!("not cosigned by {names}"))?;
        }
    } else {
        app.terminal.item(&shapes::AUDIT_REPORT, report)?;
    }
    Ok(match report.verdict {
        Integrity::Ok => Exit::Ok,
        Integrity::Damaged | Integrity::Refused => Exit::Findings,
    })
}

#[cfg(test)]
mod tests {
    use caxton_audit::{
        AuditKey, Checkpoint, Event, EventType, KeyKind, Line, Log, Reader, Timestamp, empty_root,
    };

    use super::*;

    const LOG: &str = "acme.example/node/node-1/audit";

    /// An export without lines, and a head that says so.
    #[test]
    fn export_is_verified_against_its_head() {
        let key = AuditKey::from_seed(LOG, KeyKind::Log, &[7; 32]).unwrap();
        let head = Checkpoint {
            origin: LOG.parse().unwrap(),
            size: 0,
            root: empty_root(),
        };
        let note = head.sign(&key).note();
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("audit.ndjson");
        fs::write(&file, "").unwrap();
        let report = of_export(&file, note.as_bytes(), &Terms::new(&key.verifier())).unwrap();
        assert_eq!((report.verdict, report.lines), (Integrity::Ok, 0));
        let report = of_export(&file, b"no head", &Terms::new(&key.verifier())).unwrap();
        assert_ne!(report.verdict, Integrity::Ok, "it has no signature");
    }

    #[test]
    fn saved_heads_are_read_in_every_output_format() {
        let signed = "acme.example/node/node-1/audit\n0\nAA==\n\n— key BB==\n";
        let table = format!("size  0\nnote  {}\n", signed.replace('\n', "\\n"));
        let json = json!({ "size": 0, "note": signed }).to_string();
        let (more, less) = (format!("{signed}\n"), signed.trim_end().to_owned());
        for kept in [
            signed.to_owned(),
            table,
            json,
            more,
            less,
            signed.replace('\n', "\r\n"),
        ] {
            assert_eq!(note(kept), signed);
        }
        assert_eq!(note("no head".to_owned()), "no head\n");
    }

    /// The procedure in docs/operating/audit.md: fetch the head, the node writes more lines, export the log.
    #[test]
    fn newer_export_is_verified_up_to_its_head() {
        let key = || AuditKey::from_seed(LOG, KeyKind::Log, &[7; 32]).unwrap();
        let folder = tempfile::tempdir().unwrap();
        let (mut log, _) = Log::open(folder.path(), &LOG.parse().unwrap(), key()).unwrap();
        let event = |action| {
            let now = Timestamp::from_millis(1_800_000_000_000);
            Event::new(now, EventType::NodeStarted, "node-1", action, "node")
        };
        log.append(&[event("start"), event("start")]).unwrap();
        let head = log.checkpoint().note();
        log.append(&[event("read")]).unwrap();
        let export = |last: &str| {
            let mut reader = Reader::open(folder.path(), 0).unwrap();
            let mut text = String::new();
            while let Some(record) = reader.next(3).unwrap() {
                let (leaf, Line::Text(line)) = (record.line.leaf(), &record.line) else {
                    panic!("no text was erased");
                };
                let line = String::from_utf8_lossy(line).replace("start", last);
                let leaf = leaf.to_string();
                let line = json!({ "sequence": record.sequence, "leaf": leaf, "line": line });
                text += &format!("{line}\n");
            }
            let file = folder.path().join("audit.ndjson");
            fs::write(&file, text).unwrap();
            let verifier = key().verifier();
            of_export(&file, head.as_bytes(), &Terms::new(&verifier)).unwrap()
        };
        let report = export("start");
        assert_eq!(
            (report.verdict, report.lines, report.uncovered),
            (Integrity::Ok, 2, 1)
        );
        assert_ne!(
            export("stop").verdict,
            Integrity::Ok,
            "what the head covers was altered"
        );
    }

    #[test]
    fn malformed_export_is_invalid_input_not_a_finding() {
        let key = AuditKey::from_seed(LOG, KeyKind::Log, &[7; 32]).unwrap();
        let head = Checkpoint {
            origin: LOG.parse().unwrap(),
            size: 1,
            root: empty_root(),
        };
        let note = head.sign(&key).note();
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("audit.ndjson");
        fs::write(&file, "hello\n").unwrap();
        let error = of_export(&file, note.as_bytes(), &Terms::new(&key.verifier())).unwrap_err();
        assert_eq!(error.exit, Exit::Usage);
        assert!(error.what.contains("is not an export"), "{error}");
        let absent = folder.path().join("absent");
        assert!(of_export(&absent, note.as_bytes(), &Terms::new(&key.verifier())).is_err());
    }
}
