//! What a restore adds to the cluster, and what it skips.

use std::{collections::BTreeSet, path::Path};

use caxton_api::{
    codes,
    types::{DryRun, counted},
};
use caxton_capabilities::{Address, TenantId};

use super::{
    failed,
    restore::{not_in_backup, send_entity, step},
};
use crate::{
    args::Restore,
    client::Client,
    commands::{App, address, agent_or_entity},
    error::CliError,
    exit::Exit,
    explain,
    node::backup::{Archive, ArchiveError, Reach, RestoreKind, RestoreReport, Wanted},
};

pub(super) struct Selection {
    pub(super) wanted: Wanted,
    /// Those whose agents exist.
    pub(super) entities: Vec<Address>,
    /// Agents and entities that exist.
    pub(super) skipped: Vec<Address>,
    pub(super) report: RestoreReport,
}

/// A thing in a backup: its kind, its tenant if it has one, and its name.
type Item = (RestoreKind, Option<TenantId>, String);

fn unreadable(file: &Path) -> impl Fn(ArchiveError) -> CliError {
    move |error| failed("cannot be restored", file, &error)
}

fn usage(what: &str) -> CliError {
    CliError::new(&explain::USAGE, Exit::Usage, what)
}

/// Everything in a backup.
pub(super) fn contents(archive: &Archive, file: &Path) -> Result<Vec<Item>, CliError> {
    let mut all = archive.access().map_err(unreadable(file))?.contents();
    let agents = archive.agents().into_iter();
    all.extend(agents.map(|agent| {
        (
            RestoreKind::Agents,
            Some(agent.tenant.clone()),
            agent.to_string(),
        )
    }));
    Ok(all)
}

/// The tenant of `--tenant`. That of a context or a variable only completes names, as it does for lists.
pub(super) fn tenant(app: &App, contents: &[Item]) -> Result<Option<TenantId>, CliError> {
    let Some(typed) = &app.global.tenant else {
        return Ok(None);
    };
    let mut tenants = contents.iter().filter_map(|(_, tenant, _)| tenant.as_ref());
    let found = tenants.find(|tenant| tenant.as_str() == typed).cloned();
    found
        .map(Some)
        .ok_or_else(|| not_in_backup("tenant", typed))
}

pub(super) fn counts(agents: usize, entities: usize, skipped: &[Address]) -> String {
    match (agents, entities) {
        (0, 0) if skipped.iter().any(|one| one.entity.is_some()) => counted(entities, "entity"),
        (_, 0) => counted(agents, "agent"),
        (0, _) => counted(entities, "entity"),
        _ => [counted(agents, "agent"), counted(entities, "entity")].join(" and "),
    }
}

impl Selection {
    /// Asks the cluster, and changes nothing.
    pub(super) async fn new(
        app: &App,
        archive: &Archive,
        file: &Path,
        args: &Restore,
    ) -> Result<Self, CliError> {
        let client = app.client()?.with_dry_run(false);
        let (mut wanted, mut named_entities) = wanted(app, &client, archive, file, args)?;
        let question = match wanted.agents.first().zip(wanted.copy.as_ref()) {
            Some((source, copy)) => archive
                .copy_question(source, copy, args.anywhere)
                .map_err(unreadable(file))?,
            None => archive.question(&wanted.agents, args.anywhere),
        };
        let answer = client.succeed(step(question)).await?;
        let mut skipped =
            Archive::existing(&client.bytes(answer).await?).map_err(unreadable(file))?;
        if let Some(copy) = wanted.copy.as_ref().filter(|_| !skipped.is_empty()) {
            let what = format!("agent `{copy}` exists");
            return Err(CliError::new(&codes::CONFLICT, Exit::Conflict, what)
                .fix("give --as a name that is free"));
        }
        for agent in &skipped {
            wanted.agents.remove(agent);
        }
        named_entities.retain(|entity| !wanted.agents.contains(&*entity.without_entity()));
        let mut entities = Vec::new();
        for entity in named_entities {
            let checked = send_entity(&client, archive, file, &entity, true).await?;
            match checked {
                Some(_) => entities.push(entity),
                None => skipped.push(entity),
            }
        }
        wanted.agents_of_entities = entities
            .iter()
            .map(|one| one.without_entity().into_owned())
            .collect();
        let mut selection = Self {
            wanted,
            entities,
            skipped,
            report: RestoreReport::default(),
        };
        selection
            .restore_access(&client, archive, file, true)
            .await?;
        Ok(selection)
    }

    /// Restores the tenants, roles, secrets and other rows, or only checks that it can.
    pub(super) async fn restore_access(
        &mut self,
        client: &Client,
        archive: &Archive,
        file: &Path,
        is_dry_run: bool,
    ) -> Result<(), CliError> {
        let bytes = archive
            .access_step(&self.wanted, is_dry_run)
            .map_err(unreadable(file))?;
        let answer = client.succeed(step(bytes).endless()).await?;
        self.report = Archive::report(&client.bytes(answer).await?).map_err(unreadable(file))?;
        let (report, agents) = (&mut self.report, &mut self.wanted.agents);
        agents.retain(|agent| !report.replaced_tenants.contains(&agent.tenant));
        if report.is_own {
            let devices = archive.devices().filter(|agent| agents.contains(agent));
            report.left_out.extend(devices.map(|agent| {
                format!("the key of remote agent {agent}, whose device must enrol again")
            }));
        } else if report.added.contains_key(&RestoreKind::Operators) {
            report.left_out.push(
                "API keys and client certificates, which are not valid in another cluster"
                    .to_owned(),
            );
        }
        Ok(())
    }

    /// The id of the key-encryption key that the restricted content of these agents needs, if they may have any.
    pub(super) fn restricted_key(&self, archive: &Archive) -> Option<String> {
        let (access, wanted) = (archive.access().ok()?, &self.wanted);
        let mut agents = wanted.agents.iter().chain(&wanted.agents_of_entities);
        agents.find_map(|agent| {
            Some(
                access
                    .tenant_key(&agent.tenant)?
                    .1
                    .sealed
                    .as_ref()?
                    .kek
                    .clone(),
            )
        })
    }

    pub(super) fn counts(&self) -> String {
        counts(self.wanted.agents.len(), self.entities.len(), &self.skipped)
    }

    /// What it adds besides agents and entities, as the end of a list.
    pub(super) fn added(&self) -> String {
        let added = self.report.added.iter();
        added
            .map(|(kind, count)| format!(", {}", counted(count, kind.noun())))
            .collect()
    }

    /// What it skips and leaves out.
    pub(super) fn notes(&self) -> Vec<String> {
        let left_out = self
            .report
            .left_out
            .iter()
            .map(|what| format!("left out: {what}"));
        let copy = self.wanted.copy.iter().map(|copy| {
            format!("{copy} is stopped, and has only the keys and entities; to run it, deploy a program under that name")
        });
        self.kept()
            .into_iter()
            .chain(self.report.notes.iter().cloned())
            .chain(left_out)
            .chain(copy)
            .collect()
    }

    /// The note about what is skipped, if anything.
    fn kept(&self) -> Option<String> {
        let all = self.skipped.len();
        let agents = self
            .skipped
            .iter()
            .filter(|one| one.entity.is_none())
            .count();
        let one = if agents == all { "an agent" } else { "one" };
        let skipped = counts(agents, all - agents, &[]);
        (all > 0).then(|| {
            format!("skipped {skipped} with a name that is in use; delete {one} to restore it")
        })
    }

    pub(super) fn plan(&self) -> DryRun {
        let notes = self.notes().join("; ");
        if self.wanted.agents.is_empty() && self.entities.is_empty() && self.report.added.is_empty()
        {
            return DryRun::unchanged(if notes.is_empty() {
                "the backup has nothing that the cluster lacks"
            } else {
                &notes
            });
        }
        let separator = if notes.is_empty() { "" } else { "; " };
        DryRun::new(format!(
            "restores {}{}{separator}{notes}",
            self.counts(),
            self.added()
        ))
    }
}

/// What the flags select from a backup, and the entities that they name.
fn wanted(
    app: &App,
    client: &Client,
    archive: &Archive,
    file: &Path,
    args: &Restore,
) -> Result<(Wanted, BTreeSet<Address>), CliError> {
    let (tenant, mut all) = (tenant(app, &contents(archive, file)?)?, archive.agents());
    let mut wanted = Wanted {
        only: args.only.iter().copied().collect(),
        ..Wanted::default()
    };
    if args.agents.is_empty() {
        wanted.reach = tenant.map_or(Reach::Everything, Reach::Tenant);
        all.retain(|agent| {
            wanted.includes(RestoreKind::Agents) && wanted.reach.includes(&agent.tenant)
        });
        wanted.agents = all;
        return Ok((wanted, BTreeSet::new()));
    }
    let named = args
        .agents
        .iter()
        .map(|name| agent_or_entity(&client.target().tenant, name));
    let named = named.collect::<Result<Vec<_>, _>>()?;
    if let Some(other) = named
        .iter()
        .find(|one| tenant.as_ref().is_some_and(|tenant| one.tenant != *tenant))
    {
        return Err(usage(&format!(
            "`{other}` does not belong to the tenant of --tenant"
        )));
    }
    wanted.copy = match (&args.copy, named.as_slice()) {
        (None, _) => None,
        (Some(name), [source]) if source.entity.is_none() => {
            // SECURITY: its data must not leave its tenant.
            let copy = Some(address(source.tenant.as_str(), name)?)
                .filter(|copy| copy.tenant == source.tenant);
            Some(copy.ok_or_else(|| usage("--as must name an agent of the same tenant"))?)
        }
        (Some(_), _) => {
            return Err(usage(
                "--as needs exactly one --agent, which is not an entity",
            ));
        }
    };
    wanted.reach = Reach::AgentsOf(named.iter().map(|one| one.tenant.clone()).collect());
    let entities;
    (entities, wanted.agents) = named.into_iter().partition(|one| one.entity.is_some());
    match wanted.agents.difference(&all).next() {
        Some(unknown) => Err(not_in_backup("agent", unknown)),
        None => Ok((wanted, entities)),
    }
}
