//! `caxton backup` and `caxton restore`. The node sends and receives plain data; only this command has the passphrase.

mod selection;
mod source;

use std::{
    collections::BTreeSet,
    fs::File,
    io::{BufReader, BufWriter, Write as _},
    path::{Path, PathBuf},
    sync::Arc,
};

use caxton_api::{
    paths,
    types::{Secret, counted},
};
use caxton_capabilities::Address;
use caxton_pki::{SealCost, SealedReader, SealedWriter};
use reqwest::Method;
use serde_json::json;
use tokio::{
    sync::{mpsc, oneshot},
    task::spawn_blocking,
};

use self::{
    selection::{Selection, counts},
    source::Source,
};
use super::{App, security::passphrase};
use crate::{
    args::{Backup, PassphraseFrom, Restore},
    client::{Client, Request, WASM},
    error::CliError,
    exit::Exit,
    explain,
    node::{
        Handover,
        backup::{self, Archive, ArchiveError, ArchiveReader, Contents, Piece},
        security::Passphrase,
    },
    render::shapes,
    values::sanitize,
};

/// Gaps of a backup that are listed.
const GAPS_SHOWN: usize = 10;

fn failed(what: &str, file: &Path, error: &dyn std::error::Error) -> CliError {
    CliError::new(
        &explain::BACKUP,
        Exit::Failed,
        format!("{} {what}", file.display()),
    )
    .because(error)
}

fn passphrase(app: &App, from: &PassphraseFrom, is_new: bool) -> Result<Passphrase, CliError> {
    match passphrase::read(from)? {
        Some(given) => Ok(given),
        None if !app.terminal.can_ask() => {
            Err(
                CliError::new(&explain::INPUT, Exit::Usage, "a backup needs a passphrase")
                    .fix("use --passphrase-file FILE or --passphrase-stdin"),
            )
        }
        None if is_new => passphrase::ask_twice(app, "New passphrase for the backup:"),
        None => passphrase::ask(app, "Passphrase of the backup:"),
    }
}

fn folder_of(file: &Path) -> &Path {
    file.parent()
        .filter(|folder| !folder.as_os_str().is_empty())
        .unwrap_or(Path::new("."))
}

/// Decrypts backups into temporary files without a name, and restores all their agents into nothing.
fn trial_restore(
    sources: &[Source],
    passphrase: &Passphrase,
) -> Result<(Archive, Contents), CliError> {
    let first = first_of(sources);
    let unreadable =
        |file, error: &dyn std::error::Error| failed("cannot be restored", file, error);
    let scratch = || source::scratch(first).map_err(|error| unreadable(first, &error));
    let mut all =
        ArchiveReader::new(scratch()?, scratch()?).map_err(|error| unreadable(first, &error))?;
    for Source { name, file } in sources {
        let mut reader = SealedReader::open(BufReader::new(file), passphrase.expose())
            .map_err(|error| unreadable(name, &error))?;
        all.add(&mut reader)
            .map_err(|error| unreadable(name, &error))?;
    }
    let archive = all.finish().map_err(|error| unreadable(first, &error))?;
    let contents = archive.trial().map_err(|error| unreadable(first, &error))?;
    Ok((archive, contents))
}

/// The files of the certificate authority in a backup.
pub(super) fn authority_in(
    app: &App,
    file: &Path,
    passphrase_file: Option<PathBuf>,
) -> Result<crate::node::security::Files, CliError> {
    let from = PassphraseFrom {
        passphrase_file,
        passphrase_stdin: false,
    };
    let passphrase = passphrase(app, &from, false).map_err(|error| {
        error.fix("use --backup-passphrase-file FILE, readable only by its owner")
    })?;
    let (archive, _) = trial_restore(&[Source::open(file)?], &passphrase)?;
    if archive.authority.is_empty() {
        let what = format!("{} contains no certificate authority", file.display());
        return Err(CliError::new(&explain::BACKUP, Exit::Failed, what)
            .fix("use a backup that was taken without --no-ca, or omit --from-backup"));
    }
    Ok(archive.authority)
}

fn first_of(sources: &[Source]) -> &Path {
    sources.first().map_or(Path::new(""), |first| &first.name)
}

fn report(
    app: &App,
    file: &Path,
    archive: &Archive,
    contents: Contents,
    skipped: &[Address],
    done: &str,
) -> Result<Exit, CliError> {
    let taken = i64::try_from(archive.header.taken_ms)
        .ok()
        .and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok())
        .unwrap_or_default();
    let mut document = json!({
        "file": file.display().to_string(),
        "taken_at": taken.to_string(),
        "agents": contents.agents,
        "keys": contents.keys,
        "messages": contents.messages,
        "dead_letters": contents.dead_letters,
        "programs": contents.programs,
        "has_ca": !archive.authority.is_empty(),
        "gaps": archive.header.gaps.iter().map(|gap| &gap.text).collect::<Vec<_>>(),
        "skipped": skipped.iter().map(ToString::to_string).collect::<Vec<_>>(),
    });
    if contents.entities > 0
        && let Some(fields) = document.as_object_mut()
    {
        fields.insert("entities".to_owned(), json!(contents.entities));
    }
    let restored = counts(contents.agents, contents.entities, skipped);
    let parts = [
        (contents.keys, "key"),
        (contents.messages, "waiting message"),
        (contents.dead_letters, "dead letter"),
    ];
    let parts = parts.map(|(count, what)| counted(count, what)).join(", ");
    app.terminal.item_as(&shapes::BACKUP, &document, |_| {
        format!("✓ {done}: {restored}, {parts}\n")
    })?;
    for gap in gaps(archive) {
        app.terminal.hint(&format!("  ! {gap}"));
    }
    Ok(Exit::Ok)
}

fn gaps(archive: &Archive) -> Vec<String> {
    let gaps = &archive.header.gaps;
    let shown = gaps
        .iter()
        .take(GAPS_SHOWN)
        .map(|gap| sanitize(&format!("the backup lacks {}", gap.text), false));
    shown
        .chain((gaps.len() > GAPS_SHOWN).then(|| format!("and {} more", gaps.len() - GAPS_SHOWN)))
        .collect()
}

pub(super) async fn backup(app: &App, args: Backup) -> Result<Exit, CliError> {
    let file = args.file.as_path();
    let unwritable = |error: &dyn std::error::Error| failed("cannot be written", file, error);
    if source::url(file).is_some() {
        return Err(CliError::new(
            &explain::BACKUP,
            Exit::Usage,
            "this command writes only to a file",
        )
        .fix("to let the cluster write to S3, set backup.to in the configuration of its nodes"));
    }
    if file.symlink_metadata().is_ok() {
        let what = format!("{} exists", file.display());
        return Err(CliError::new(&explain::BACKUP, Exit::Conflict, what)
            .fix("choose another name: a backup never replaces a file"));
    }
    let passphrase = passphrase(app, &args.passphrase, true)?;
    let draft = tempfile::Builder::new()
        .prefix(".caxton-backup-")
        .tempfile_in(folder_of(file))
        .map_err(|error| unwritable(&error))?;
    let writer = SealedWriter::new(
        BufWriter::new(draft.as_file()),
        passphrase.expose(),
        SealCost::default(),
    );
    let mut writer = writer.map_err(|error| unwritable(&error))?;
    let progress = app.terminal.progress();
    progress.step("  taking the backup …");
    let ca = (args.with_ca || args.no_ca).then_some(args.with_ca);
    if let Some(data) = &args.data {
        let _unlocked = crate::node::unlock_folder(data)?;
        let _handover = Handover::of(data);
        backup::of_folder(data, ca.into(), &mut writer).map_err(|error| match error {
            ArchiveError::Io(error) => unwritable(&error),
            other => failed("cannot be read", data, &other),
        })?;
    } else {
        let client = app.client()?;
        let request = Request::get(paths::BACKUP).query_if("ca", ca);
        let mut answer = client.succeed(request.endless()).await?;
        while let Some(bytes) = answer.chunk().await.map_err(|error| {
            client
                .fault(&error)
                .about("the backup ended early: the leader's log has the reason")
        })? {
            writer
                .write_all(&bytes)
                .map_err(|error| unwritable(&error))?;
        }
    }
    let written = writer
        .finish()
        .and_then(|mut rest| rest.flush())
        .and_then(|()| draft.as_file().sync_all());
    written.map_err(|error| unwritable(&error))?;

    progress.step("  verifying it by a trial restore …");
    let written = Source {
        name: file.to_owned(),
        file: draft.reopen().map_err(|error| unwritable(&error))?,
    };
    let (archive, contents) = trial_restore(&[written], &passphrase)?;
    drop(progress);
    if !archive.header.gaps.is_empty() && !args.partial {
        let mut error = CliError::new(
            &explain::BACKUP,
            Exit::Failed,
            "the backup is incomplete, and was not kept",
        );
        error.why.extend(gaps(&archive));
        return Err(error.repeat_with("--partial"));
    }
    draft
        .persist_noclobber(file)
        .map_err(|error| unwritable(&error))?;
    File::open(folder_of(file))
        .and_then(|folder| folder.sync_all())
        .map_err(|error| unwritable(&error))?;
    if ca.is_none() && archive.authority.is_empty() {
        app.terminal.hint(
            "the backup has no CA: its keys are not encrypted, or the data folder is not that of a control node",
        );
    }
    report(
        app,
        file,
        &archive,
        contents,
        &[],
        &format!("{} written and verified", file.display()),
    )
}

pub(super) async fn restore(app: &App, args: Restore) -> Result<Exit, CliError> {
    let passphrase = passphrase(app, &args.passphrase, false)?;
    let progress = app.terminal.progress();
    progress.step("  reading the backup …");
    let sources = args.files.iter().map(|file| Source::open(file));
    let sources = sources.collect::<Result<Vec<_>, _>>()?;
    let file = first_of(&sources);
    progress.step("  verifying the backup …");
    let (mut archive, contents) = trial_restore(&sources, &passphrase)?;
    if args.verify {
        drop(progress);
        return report(
            app,
            file,
            &archive,
            contents,
            &[],
            &match args.files.len() {
                1 => format!("{} is sound", file.display()),
                files => format!("{files} backups are sound"),
            },
        );
    }
    let client = app.client()?;
    if !args.agents.is_empty() {
        // SECURITY: an operator who restores one agent does not expect a deleted secret or webhook to be valid again.
        archive.omit_external();
    }
    let mut selection = Selection::new(app, &archive, file, &args).await?;
    let classes = archive.classes_step(selection.agents.iter().chain(&selection.entities));
    if let Some((_, Some(key))) = &classes {
        app.terminal.hint(&format!(
            "  restricted agents run only on nodes with the key {key} as `secrets.key_file` or `previous_key_file`; `caxton doctor` checks that"
        ));
    }
    if app.global.is_dry_run {
        drop(progress);
        app.terminal.dry_run(&selection.plan())?;
        return Ok(Exit::Ok);
    }
    progress.step(&format!("  restoring {} …", selection.counts()));
    let (archive, mut contents) = (Arc::new(archive), Contents::default());
    if let Some((classes, _)) = classes {
        client.succeed(step(classes).endless()).await?;
    }
    if !selection.has_only_entities {
        let agents = selection.agents.clone();
        let sent = send(&client, Arc::clone(&archive), agents, args.anywhere).await?;
        contents = sent.map_err(|error| failed("cannot be restored", file, &error))?;
    }
    for entity in &selection.entities {
        match send_entity(&client, &archive, file, entity, false).await? {
            Some(sent) => {
                contents.entities += 1;
                contents.keys += sent.keys;
                contents.messages += sent.messages;
            }
            None => selection.skipped.push(entity.clone()),
        }
    }
    drop(progress);
    report(
        app,
        file,
        &archive,
        contents,
        &selection.skipped,
        &match args.files.first() {
            Some(named) if named != file => format!("{} restored", file.display()),
            _ => "restored".to_owned(),
        },
    )?;
    if let Some(kept) = selection.kept() {
        app.terminal.hint(&format!("  {kept}"));
    }
    hint_locked_secrets(app, &client).await;
    Ok(Exit::Ok)
}

/// A backup does not contain the key of its secrets.
async fn hint_locked_secrets(app: &App, client: &Client) {
    let secrets = client
        .list::<Secret>(Request::get(paths::SECRETS), usize::MAX)
        .await;
    let secrets = secrets.unwrap_or_default();
    let locked: Vec<&Secret> = secrets
        .iter()
        .filter(|secret| secret.state == "locked")
        .collect();
    if let Some(key) = locked.iter().find_map(|secret| secret.key.as_ref()) {
        app.terminal.hint(&format!(
            "  {} cannot be used: give all nodes the key {key} as `secrets.previous_key_file`",
            counted(locked.len(), "secret")
        ));
    }
}

fn step(bytes: Vec<u8>) -> Request {
    Request::new(Method::POST, paths::RESTORE).body("application/octet-stream", bytes)
}

fn not_in_backup(kind: &str, address: &Address) -> CliError {
    let what = format!("the backup contains no {kind} `{address}`");
    CliError::new(&explain::INPUT, Exit::NotFound, what)
}

/// Restores an entity, or only checks that it can. Returns `None` if it exists.
async fn send_entity(
    client: &Client,
    archive: &Archive,
    file: &Path,
    entity: &Address,
    is_dry_run: bool,
) -> Result<Option<Contents>, CliError> {
    let (bytes, contents) = archive
        .entity_step(entity, is_dry_run)
        .map_err(|error| match error {
            ArchiveError::Source(too_large) => {
                CliError::new(&explain::INPUT, Exit::Failed, too_large)
            }
            other => failed("cannot be restored", file, &other),
        })?
        .ok_or_else(|| not_in_backup("entity", entity))?;
    let answer = client.succeed(step(bytes).endless()).await?;
    Ok(client.bytes(answer).await?.is_empty().then_some(contents))
}

/// Sends the pieces of a restore, which another thread reads.
async fn send(
    client: &Client,
    archive: Arc<Archive>,
    wanted: BTreeSet<Address>,
    anywhere: bool,
) -> Result<Result<Contents, ArchiveError>, CliError> {
    let (pieces, mut read) = mpsc::channel(1);
    let reading = spawn_blocking(move || {
        archive.restore(&wanted, anywhere, &mut |piece| {
            let (reply, answer) = oneshot::channel();
            pieces
                .blocking_send((piece, reply))
                .map_err(|_failed| ArchiveError::Ended)?;
            answer
                .blocking_recv()
                .map_err(|_failed| ArchiveError::Ended)
        })
    });
    while let Some((piece, reply)) = read.recv().await {
        let request = match piece {
            Piece::Program(bytes) => Request::new(Method::POST, paths::PROGRAMS).body(WASM, bytes),
            Piece::Step(bytes) => step(bytes),
        };
        let answer = client.succeed(request.endless()).await?;
        let _ended = reply.send(client.bytes(answer).await?);
    }
    Ok(reading.await.unwrap_or(Err(ArchiveError::Ended)))
}
