//! `caxton restore`. Everything is checked before the first change, so a restore that is refused has changed nothing.

use std::{path::Path, sync::Arc};

use caxton_api::{
    paths,
    types::{Secret, counted},
};
use caxton_capabilities::Address;
use reqwest::Method;
use serde_json::json;
use tokio::{
    sync::{mpsc, oneshot},
    task::spawn_blocking,
};

use super::{
    failed, first_of, passphrase, report,
    selection::{self, Selection},
    source::Source,
    trial_restore,
};
use crate::{
    args::Restore,
    client::{Client, Request},
    commands::App,
    error::CliError,
    exit::Exit,
    explain,
    node::backup::{Archive, ArchiveError, Contents, RestoreKind, SendStep},
    render::shapes,
    values::sanitize,
};

pub(in crate::commands) async fn restore(app: &App, args: Restore) -> Result<Exit, CliError> {
    let passphrase = passphrase(app, &args.passphrase, false)?;
    let progress = app.terminal.progress();
    progress.step("  reading the backup …");
    let sources = args.files.iter().map(|file| Source::open(file));
    let sources = sources.collect::<Result<Vec<_>, _>>()?;
    let file = first_of(&sources);
    progress.step("  verifying the backup …");
    let (archive, contents) = trial_restore(&sources, &passphrase)?;
    if args.list {
        drop(progress);
        return list(app, &archive, file, &args.only);
    }
    if args.verify {
        drop(progress);
        let done = match args.files.len() {
            1 => format!("{} is sound", file.display()),
            files => format!("{files} backups are sound"),
        };
        return report(app, file, &archive, contents, None, &done);
    }
    let client = app.client()?;
    let mut selection = Selection::new(app, &archive, file, &args).await?;
    if let Some(key) = selection.restricted_key(&archive) {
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
    let contents = carry_out(
        &client,
        Arc::new(archive),
        file,
        &mut selection,
        args.anywhere,
    )
    .await;
    drop(progress);
    let (archive, contents) = contents?;
    let done = match args.files.first() {
        Some(named) if named != file => format!("{} restored", file.display()),
        _ => "restored".to_owned(),
    };
    report(app, file, &archive, contents, Some(&selection), &done)?;
    for note in selection.notes() {
        app.terminal.hint(&sanitize(&format!("  {note}"), false));
    }
    hint_locked_secrets(app, &client).await;
    Ok(Exit::Ok)
}

/// Sends the programs, which may not compile here; then the rows that restrict the agents; then the agents and entities.
async fn carry_out(
    client: &Client,
    archive: Arc<Archive>,
    file: &Path,
    selection: &mut Selection,
    anywhere: bool,
) -> Result<(Arc<Archive>, Contents), CliError> {
    let (read, agents) = (Arc::clone(&archive), selection.wanted.agents.clone());
    let programs = send(client, file, move |send| read.send_programs(&agents, send)).await?;
    selection
        .restore_access(client, &archive, file, false)
        .await?;
    let mut contents = Contents::default();
    let (read, wanted) = (Arc::clone(&archive), selection.wanted.clone());
    if !wanted.agents.is_empty() {
        let steps = move |send: SendStep<'_>| match wanted.agents.first().zip(wanted.copy.as_ref())
        {
            Some((source, copy)) => read.send_copy(source, copy, anywhere, send),
            None => read.send_agents(&wanted.agents, anywhere, send),
        };
        contents = send(client, file, steps).await?;
    }
    contents.programs = programs;
    for entity in &selection.entities {
        match send_entity(client, &archive, file, entity, false).await? {
            Some(sent) => {
                contents.entities += 1;
                contents.keys += sent.keys;
                contents.messages += sent.messages;
            }
            None => selection.skipped.push(entity.clone()),
        }
    }
    Ok((archive, contents))
}

fn list(app: &App, archive: &Archive, file: &Path, only: &[RestoreKind]) -> Result<Exit, CliError> {
    let mut all = selection::contents(archive, file)?;
    let tenant = selection::tenant(app, &all)?;
    all.retain(|(kind, own, _)| {
        (tenant.is_none() || *own == tenant) && (only.is_empty() || only.contains(kind))
    });
    all.sort_unstable();
    let rows = all
        .iter()
        .map(|(kind, tenant, name)| json!({ "what": kind, "tenant": tenant, "name": name }));
    app.terminal
        .list(&shapes::BACKUP_ITEM, &Vec::from_iter(rows))?;
    for gap in super::gaps(archive) {
        app.terminal.hint(&format!("  ! {gap}"));
    }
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

pub(super) fn step(bytes: Vec<u8>) -> Request {
    Request::new(Method::POST, paths::RESTORE).body("application/octet-stream", bytes)
}

pub(super) fn not_in_backup(kind: &str, address: &impl std::fmt::Display) -> CliError {
    let what = format!("the backup contains no {kind} `{address}`");
    CliError::new(&explain::INPUT, Exit::NotFound, what)
}

/// Restores an entity, or only checks that it can. Returns `None` if it exists.
pub(super) async fn send_entity(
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

/// Sends the steps that `read` makes on another thread.
async fn send<T: Send + 'static>(
    client: &Client,
    file: &Path,
    read: impl FnOnce(SendStep<'_>) -> Result<T, ArchiveError> + Send + 'static,
) -> Result<T, CliError> {
    let (steps, mut made) = mpsc::channel(1);
    let reading = spawn_blocking(move || {
        read(&mut |bytes| {
            let (reply, answer) = oneshot::channel();
            steps
                .blocking_send((bytes, reply))
                .map_err(|_failed| ArchiveError::Ended)?;
            answer
                .blocking_recv()
                .map_err(|_failed| ArchiveError::Ended)
        })
    });
    while let Some((bytes, reply)) = made.recv().await {
        let answer = client.succeed(step(bytes).endless()).await?;
        let _ended = reply.send(client.bytes(answer).await?);
    }
    let read = reading.await.unwrap_or(Err(ArchiveError::Ended));
    read.map_err(|error| failed("cannot be restored", file, &error))
}
