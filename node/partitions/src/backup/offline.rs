//! Reads the copies in the data folder of a stopped node: for a backup after the loss of the majority, and to verify them.

use std::{collections::BTreeSet, io::Write, path::Path, sync::Arc};

use caxton_actors::ports::{Ledger as _, PartitionId, unix_ms};
use caxton_capabilities::Address;
use caxton_consensus::partition::unapplied;
use caxton_environment::Environment;
use caxton_metadata::{
    AGENTS, AgentRow, PartitionRow, Survivor, SurvivorError, control_folder, copied_rows,
};
use caxton_store::{Options, RowParts, Store, StoredLedger, copies::Copies, log::GroupId};

use super::{
    archive::ArchiveError,
    format::{Gap, Header, Item, Origin, WithCa, access_item, devices_item, group_id, history},
};
use crate::{
    folder::{Folder, describe},
    ports::{CopyLog, Disk as _, DiskError},
};

#[derive(Default)]
struct Views {
    /// Each with the term and the index of its last entry.
    views: Vec<(PartitionId, (u64, u64), StoredLedger)>,
    /// Why the other copies cannot be read.
    damages: Vec<String>,
    /// Views can be read only while it is open.
    _database: Option<Copies>,
}

/// The views of all copies, with the entries that are only in their log. Those may not be committed, but they include all that
/// this node has acknowledged.
fn views(data: &Path) -> Result<Views, DiskError> {
    let folder = Folder::new(data, Options::default(), Arc::default());
    if !folder.is_used() {
        return Ok(Views::default());
    }
    folder.id()?;
    let (copies, log) = folder.open(false)?;
    let (mut logs, mut views) = (CopyLog::groups(&*log)?, Vec::new());
    let mut damages = Vec::new();
    for rows in copies.all() {
        let (partition, head) = (rows.partition(), rows.head());
        let log = logs
            .remove(&GroupId(partition.0.into()))
            .unwrap_or_default();
        if head.position.is_empty() && log.entries.is_empty() {
            continue;
        }
        let apply = || -> Result<(u64, u64), String> {
            let rest = unapplied(&head, log).map_err(|error| error.to_string())?;
            for entry in rest.entries {
                rows.apply(&entry, head.clone())
                    .map_err(|error| error.to_string())?;
            }
            Ok(rest.last)
        };
        match apply() {
            Ok(last) => views.push((partition, last, rows.view().0)),
            Err(error) => damages.push(format!("partition {partition}: {error}")),
        }
    }
    Ok(Views {
        views,
        damages,
        _database: Some(copies),
    })
}

/// What the copies of a node contain.
#[derive(Clone, Copy, Debug, Default)]
pub struct CopiesReport {
    pub copies: usize,
    pub agents: usize,
}

/// Verifies the copies in a data folder, and reads all their rows.
pub fn check_copies(data: &Path) -> Result<CopiesReport, String> {
    let mut report = CopiesReport::default();
    let advice = |reason: &str| {
        // What follows is the advice for a log without other copies.
        let reason = reason.split(" restore the whole ").next().unwrap_or(reason);
        let reason = reason.trim_end_matches([';', ':']);
        format!("{reason}; start the node: it receives new copies from the others")
    };
    let Views {
        views,
        damages,
        _database,
    } = views(data).map_err(|error| match error {
        DiskError::Damaged(reason) => advice(&reason),
        DiskError::Failed(reason) => reason,
    })?;
    if let Some(reason) = damages.first() {
        return Err(advice(reason));
    }
    for (partition, _, view) in views {
        let unreadable = |error| format!("partition {partition}: {error}");
        report.copies += 1;
        report.agents += view
            .agents()
            .map_err(unreadable)?
            .iter()
            .filter(|one| one.address.shard.is_none())
            .count();
        let mut parts = RowParts::new(view);
        while parts.next_part().map_err(unreadable)?.is_some() {}
    }
    Ok(report)
}

/// Writes a backup of everything that a stopped node has.
pub fn of_folder(data: &Path, with_ca: WithCa, out: &mut dyn Write) -> Result<(), ArchiveError> {
    let source = |error: &dyn std::error::Error| ArchiveError::Source(describe(error));
    let Some((group, rows)) = copied_rows(&control_folder(data)) else {
        let reason = "the folder has no copy of what its cluster agrees on: start its node, and take the backup then";
        return Err(ArchiveError::Source(reason.to_owned()));
    };
    let environment = Arc::new(Environment::new());
    let store = Store::open(data, Options::default(), environment.clone())
        .map_err(|error| source(&error))?;
    let (
        Views {
            views, _database, ..
        },
        own,
    ) = (views(data).map_err(|error| source(&error))?, store.view()?);
    let row = |name: &str| {
        rows.iter()
            .find(|(own, _)| own == name)
            .map(|(_, row)| &*row.bytes)
    };

    let mut ids = BTreeSet::new();
    for view in views.iter().map(|(_, _, view)| view).chain([&own]) {
        ids.extend(view.agents()?.into_iter().map(|agent| agent.id));
    }
    let is_missing =
        |bytes: &[u8]| AgentRow::decode(bytes).is_ok_and(|entry| !ids.contains(&entry.id));
    let missing = rows
        .iter()
        .filter_map(|(name, row)| name.strip_prefix(AGENTS).filter(|_| is_missing(&row.bytes)));
    let gaps = missing
        .filter_map(|agent| Address::parse_unit(agent).ok())
        .map(|agent| Gap::of_agent(agent, "of which this node has no intact copy"))
        .collect();
    let (access_revision, access) = access_item(&rows).map_err(ArchiveError::Source)?;
    out.write_all(
        &Header {
            group: group_id(group),
            history: history(group),
            taken_ms: unix_ms(environment.now()),
            access_revision,
            gaps,
        }
        .item(),
    )?;
    out.write_all(&access)?;
    out.write_all(&devices_item(&rows))?;
    if with_ca != WithCa::Never {
        let files = match Survivor::read(&control_folder(data), &store.log()) {
            Ok(all) => all.list(caxton_cluster::ca::FILES),
            Err(SurvivorError::NotAControlNode) => Vec::new(),
            Err(error) => {
                let reason = format!("{}; --no-ca leaves the CA out", describe(&error));
                return Err(ArchiveError::Source(reason));
            }
        };
        if let Some(item) = with_ca.item(&files).map_err(ArchiveError::Source)? {
            out.write_all(&item)?;
        }
    }

    let origin = |partition, last| {
        let row = row(&PartitionRow::name(partition)).and_then(PartitionRow::decode);
        Some(Origin {
            partition,
            constraint: row.map(|row| row.constraint).unwrap_or_default(),
            last,
        })
    };
    let mut programs = BTreeSet::new();
    for (origin, view) in views
        .into_iter()
        .map(|(partition, last, view)| (origin(partition, last), view))
        .chain([(None, own)])
    {
        programs.extend(view.used_programs()?);
        out.write_all(&Item::Ledger(origin).with(&[]))?;
        let mut parts = RowParts::new(view);
        while let Some(rows) = parts.next_part()? {
            out.write_all(&Item::Rows.with(&rows))?;
        }
    }
    for (digest, program) in programs
        .into_iter()
        .filter_map(|digest| Some((digest, store.program(digest).ok()?)))
    {
        out.write_all(&Item::Program(digest).with(&program))?;
    }
    store.close();
    Ok(out.write_all(&Item::End.with(&[]))?)
}
