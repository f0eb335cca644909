//! What a restore adds to the cluster, and what it skips.

use std::{collections::BTreeSet, path::Path};

use caxton_api::types::{DryRun, counted};
use caxton_capabilities::Address;

use super::{failed, not_in_backup, send_entity, step};
use crate::{
    args::Restore,
    commands::{App, agent_or_entity},
    error::CliError,
    node::backup::Archive,
};

pub(super) struct Selection {
    pub(super) agents: BTreeSet<Address>,
    /// Those whose agents exist.
    pub(super) entities: Vec<Address>,
    /// Agents and entities that exist.
    pub(super) skipped: Vec<Address>,
    /// Whether the command names entities, but no agent.
    pub(super) has_only_entities: bool,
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
        let named = args
            .agents
            .iter()
            .map(|name| agent_or_entity(&client.target().tenant, name))
            .collect::<Result<Vec<_>, _>>()?;
        let (mut named_entities, mut agents): (BTreeSet<Address>, BTreeSet<Address>) =
            named.into_iter().partition(|one| one.entity.is_some());
        let has_only_entities = agents.is_empty() && !named_entities.is_empty();
        let all = archive.agents();
        if let Some(unknown) = agents.difference(&all).next() {
            return Err(not_in_backup("agent", unknown));
        }
        if args.agents.is_empty() {
            agents = all;
        }
        let answer = client
            .succeed(step(archive.question(&agents, args.anywhere)))
            .await?;
        let skipped = Archive::existing(&client.bytes(answer).await?);
        let mut skipped = skipped.map_err(|error| failed("cannot be restored", file, &error))?;
        for agent in &skipped {
            agents.remove(agent);
        }
        named_entities.retain(|entity| !agents.contains(&*entity.without_entity()));
        let mut entities = Vec::new();
        for entity in named_entities {
            let checked = send_entity(&client, archive, file, &entity, true).await?;
            match checked {
                Some(_) => entities.push(entity),
                None => skipped.push(entity),
            }
        }
        Ok(Self {
            agents,
            entities,
            skipped,
            has_only_entities,
        })
    }

    pub(super) fn counts(&self) -> String {
        counts(self.agents.len(), self.entities.len(), &self.skipped)
    }

    /// The note about what is skipped, if anything.
    pub(super) fn kept(&self) -> Option<String> {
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
        let kept = self.kept();
        if self.agents.is_empty() && self.entities.is_empty() {
            return DryRun::unchanged(kept.as_deref().unwrap_or("the backup contains no agent"));
        }
        let kept = kept.map(|kept| format!("; {kept}")).unwrap_or_default();
        DryRun::new(format!("restores {}{kept}", self.counts()))
    }
}
