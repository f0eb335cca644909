//! `caxton backup`, and what `restore` shares with it. The node sends and receives plain data; only these commands have the passphrase.

mod restore;
mod selection;
mod source;

use std::{
    fs::File,
    io::{BufReader, BufWriter, Write as _},
    path::{Path, PathBuf},
};

use caxton_api::{paths, types::counted};
use caxton_pki::{SealCost, SealedReader, SealedWriter};
use serde_json::json;

pub(super) use self::restore::restore;
use self::{
    selection::{Selection, counts},
    source::Source,
};
use super::{App, security::passphrase};
use crate::{
    args::{Backup, PassphraseFrom},
    client::Request,
    error::CliError,
    exit::Exit,
    explain,
    node::{
        Handover,
        backup::{self, Archive, ArchiveError, ArchiveReader, Contents},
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
    restore: Option<&Selection>,
    done: &str,
) -> Result<Exit, CliError> {
    let skipped = restore.map_or(&[][..], |selection| &selection.skipped);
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
    if let Some((selection, fields)) = restore.zip(document.as_object_mut()) {
        fields.insert("added".to_owned(), json!(selection.report.added));
        fields.insert("left_out".to_owned(), json!(selection.report.left_out));
        fields.insert("notes".to_owned(), json!(selection.report.notes));
    }
    let added = restore.map(Selection::added).unwrap_or_default();
    let restored = counts(contents.agents, contents.entities, skipped);
    let parts = [
        (contents.keys, "key"),
        (contents.messages, "waiting message"),
        (contents.dead_letters, "dead letter"),
    ];
    let parts = parts.map(|(count, what)| counted(count, what)).join(", ");
    app.terminal.item_as(&shapes::BACKUP, &document, |_| {
        format!("✓ {done}: {restored}, {parts}{added}\n")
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
        None,
        &format!("{} written and verified", file.display()),
    )
}
