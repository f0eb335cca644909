//! `caxton backup` and `caxton restore`. The node sends and receives plain data; only this command has the passphrase.

use std::{
    collections::BTreeSet,
    fs::File,
    io::{BufReader, BufWriter, Write as _},
    path::Path,
    sync::Arc,
};

use caxton_api::{
    paths,
    types::{Agent, DryRun, counted},
};
use caxton_capabilities::Address;
use caxton_pki::{SealCost, SealedReader, SealedWriter};
use reqwest::Method;
use serde_json::json;
use tokio::{
    sync::{mpsc, oneshot},
    task::spawn_blocking,
};

use super::{App, address, security::passphrase};
use crate::{
    args::{Backup, PassphraseFrom, Restore},
    client::{Client, Request, WASM},
    error::CliError,
    exit::Exit,
    explain,
    node::{
        Handover,
        backup::{self, Archive, ArchiveError, Contents, Piece},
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

/// Decrypts a backup into temporary files without a name, and restores all its agents into nothing. `shown` is its name.
fn trial_restore(
    file: &Path,
    shown: &Path,
    passphrase: &Passphrase,
) -> Result<(Archive, Contents), CliError> {
    let unreadable = |error: &dyn std::error::Error| failed("cannot be restored", shown, error);
    let opened = File::open(file).map_err(|error| unreadable(&error))?;
    let mut reader = SealedReader::open(BufReader::new(opened), passphrase.expose())
        .map_err(|error| unreadable(&error))?;
    // Beside the backup there is probably room for it; the folder for temporary files may be in memory.
    let scratch = || {
        tempfile::tempfile_in(folder_of(file))
            .or_else(|_| tempfile::tempfile())
            .map_err(|error| unreadable(&error))
    };
    let archive =
        Archive::read(&mut reader, scratch()?, scratch()?).map_err(|error| unreadable(&error))?;
    let contents = archive
        .restore(&archive.agents(), false, &mut |_piece| Ok(Vec::new()))
        .map_err(|error| unreadable(&error))?;
    Ok((archive, contents))
}

fn report(
    app: &App,
    file: &Path,
    archive: &Archive,
    contents: Contents,
    done: &str,
) -> Result<Exit, CliError> {
    let taken = i64::try_from(archive.header.taken_ms)
        .ok()
        .and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok())
        .unwrap_or_default();
    let document = json!({
        "file": file.display().to_string(),
        "taken_at": taken.to_string(),
        "agents": contents.agents,
        "keys": contents.keys,
        "messages": contents.messages,
        "dead_letters": contents.dead_letters,
        "programs": contents.programs,
        "gaps": archive.header.gaps,
    });
    let parts = [
        (contents.agents, "agent"),
        (contents.keys, "key"),
        (contents.messages, "waiting message"),
        (contents.dead_letters, "dead letter"),
    ];
    let parts = parts.map(|(count, what)| counted(count, what)).join(", ");
    app.terminal.item_as(&shapes::BACKUP, &document, |_| {
        format!("✓ {done}: {parts}\n")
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
        .map(|gap| sanitize(&format!("the backup lacks {gap}"), false));
    shown
        .chain((gaps.len() > GAPS_SHOWN).then(|| format!("and {} more", gaps.len() - GAPS_SHOWN)))
        .collect()
}

pub(super) async fn backup(app: &App, args: Backup) -> Result<Exit, CliError> {
    let file = args.file.as_path();
    let unwritable = |error: &dyn std::error::Error| failed("cannot be written", file, error);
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
    if let Some(data) = &args.data {
        let _handover = Handover::of(data);
        backup::of_folder(data, &mut writer).map_err(|error| match error {
            ArchiveError::Io(error) => unwritable(&error),
            other => failed("cannot be read", data, &other),
        })?;
    } else {
        let client = app.client()?;
        let mut answer = client
            .succeed(Request::get(paths::BACKUP).endless())
            .await?;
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
    let (archive, contents) = trial_restore(draft.path(), file, &passphrase)?;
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
    report(
        app,
        file,
        &archive,
        contents,
        &format!("{} written and verified", file.display()),
    )
}

pub(super) async fn restore(app: &App, args: Restore) -> Result<Exit, CliError> {
    let (file, passphrase) = (
        args.file.as_path(),
        passphrase(app, &args.passphrase, false)?,
    );
    let progress = app.terminal.progress();
    progress.step("  verifying the backup …");
    let (archive, contents) = trial_restore(file, file, &passphrase)?;
    if args.verify {
        drop(progress);
        return report(
            app,
            file,
            &archive,
            contents,
            &format!("{} is sound", file.display()),
        );
    }
    let (client, all) = (app.client()?, archive.agents());
    let mut wanted = args
        .agents
        .iter()
        .map(|name| address(&client.target().tenant, name))
        .collect::<Result<BTreeSet<_>, _>>()?;
    if let Some(unknown) = wanted.difference(&all).next() {
        return Err(CliError::new(
            &explain::INPUT,
            Exit::NotFound,
            format!("the backup contains no agent `{unknown}`"),
        ));
    }
    if wanted.is_empty() {
        wanted = all;
    }
    let existing: Vec<Agent> = client.list(Request::get(paths::AGENTS), 1_000).await?;
    let existing = existing.iter().filter_map(|agent| {
        format!("{}/{}", agent.tenant, agent.name)
            .parse::<Address>()
            .ok()
    });
    let kept = existing.filter(|agent| wanted.remove(agent)).count();
    let kept = (kept > 0).then(|| {
        format!(
            "skipped {} with a name that is in use; delete an agent to restore it",
            counted(kept, "agent")
        )
    });
    if app.global.is_dry_run {
        drop(progress);
        let plan = match (wanted.len(), kept) {
            (0, kept) => DryRun::unchanged(
                &kept.unwrap_or_else(|| "the backup contains no agent".to_owned()),
            ),
            (count, kept) => DryRun::new(format!(
                "restores {}{}",
                counted(count, "agent"),
                kept.map(|kept| format!("; {kept}")).unwrap_or_default()
            )),
        };
        app.terminal.dry_run(&plan)?;
        return Ok(Exit::Ok);
    }
    progress.step(&format!("  restoring {} …", counted(wanted.len(), "agent")));
    let archive = Arc::new(archive);
    let contents = send(&client, Arc::clone(&archive), wanted, args.anywhere).await?;
    let contents = contents.map_err(|error| failed("cannot be restored", file, &error))?;
    drop(progress);
    report(app, file, &archive, contents, "restored")?;
    kept.inspect(|kept| app.terminal.hint(&format!("  {kept}")));
    Ok(Exit::Ok)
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
            Piece::Step(bytes) => {
                Request::new(Method::POST, paths::RESTORE).body("application/octet-stream", bytes)
            }
        };
        let answer = client.succeed(request.endless()).await?;
        let _ended = reply.send(client.bytes(answer).await?);
    }
    Ok(reading.await.unwrap_or(Err(ArchiveError::Ended)))
}
