//! Creates and removes the agent of an enrolment: the leader asks the agent's home.

use std::collections::BTreeMap;

use caxton_access::service::Author;
use caxton_actors::{
    ports::{Accepts, AgentRecord, Card, PartitionId, REMOTE_PROGRAM, Version},
    registry::{Deployment, RegistryError},
};
use caxton_capabilities::{
    Action, Address, AgentId, EntityTerms, Grant, JOURNAL_BYTES, Name, Principal, Triggers,
};
use caxton_partitions::Placement;
use caxton_remote::protocol::RefusalKind;

use super::{Answer, LEADER_TIMEOUT, patiently, unavailable};
use crate::{AgentSettings, Devices, TokenTerms, calls::Call};

/// The entities of a remote agent have no keys, so nothing is lost when one expires.
fn entity_terms() -> EntityTerms {
    EntityTerms {
        expire_after_ms: Some(3_600_000),
        ..EntityTerms::default()
    }
}

/// An agent that may call a model, a tool or a database has a journal.
fn limits_for(rights: &[String]) -> BTreeMap<String, u64> {
    let mut grants = rights.iter().filter_map(|text| text.parse::<Grant>().ok());
    let makes_calls = grants.any(|grant| {
        matches!(
            grant.action,
            Action::Model | Action::Tool | Action::Database
        )
    });
    BTreeMap::from_iter(makes_calls.then(|| ("journal_bytes".to_owned(), JOURNAL_BYTES)))
}

impl Devices {
    pub(crate) async fn at_home<T: serde::de::DeserializeOwned>(
        &self,
        home: Option<Name>,
        call: Call,
    ) -> Answer<T> {
        let home = home.ok_or_else(|| unavailable("no node runs the agent's partition now"))?;
        self.call(&home, &call, LEADER_TIMEOUT)
            .await
            .map_err(unavailable)?
    }

    /// Gives the agent the token's groups, and creates or updates it.
    pub(super) async fn create(&self, agent: &Address, terms: &TokenTerms) -> Answer<AgentId> {
        let (_, partitions) = self
            .placement
            .get()
            .ok_or_else(|| unavailable("the node is starting"))?;
        let exists = self.agent_id(agent).is_some();
        let partition = if !exists && partitions.is_default().await {
            Some(
                Box::pin(partitions.place(agent, &Placement::default()))
                    .await
                    .map_err(unavailable)?,
            )
        } else {
            None
        };
        let home = || match partition {
            Some(partition) => self.parts.messages.running_leader_of(partition),
            None if exists => self.home_of(agent),
            None => Some(self.parts.own.clone()),
        };
        let created = patiently(|| {
            self.at_home(
                home(),
                Call::Create {
                    agent: agent.clone(),
                    terms: Box::new(terms.clone()),
                    partition,
                },
            )
        })
        .await;
        let (id, author) = (
            created?,
            Author {
                operator: &terms.created_by,
                force: false,
            },
        );
        if self
            .parts
            .access
            .in_force()
            .access
            .groups
            .get(agent)
            .cloned()
            .unwrap_or_default()
            != terms.groups
        {
            let changed = self
                .parts
                .access
                .change(author, |access| {
                    access.set_groups(agent, terms.groups.clone())
                })
                .await;
            changed.map_err(unavailable)?;
        }
        Ok(id)
    }

    /// The record of an agent on this node; an error unless it is remote.
    async fn remote_record(&self, agent: &Address) -> Answer<Option<AgentRecord>> {
        let (registry, _) = self
            .placement
            .get()
            .ok_or_else(|| unavailable("the node is starting"))?;
        match registry.get(agent.clone()).await {
            Ok(record) if record.current_version().is_some_and(Version::is_remote) => {
                Ok(Some(record))
            }
            Ok(_) => Err(RefusalKind::NameTaken.because(format!(
                "agent `{agent}` exists, and runs a program in the cluster: choose another name"
            ))),
            Err(RegistryError::Unknown(_)) => Ok(None),
            Err(error) => Err(unavailable(error)),
        }
    }

    pub(crate) async fn settings_here(&self, agent: &Address) -> Answer<Option<AgentSettings>> {
        let record = self.remote_record(agent).await?;
        Ok(record
            .as_ref()
            .and_then(AgentRecord::current_version)
            .map(|version| AgentSettings {
                rights: version.rights.clone(),
                services: version.services.clone(),
                topics: version.triggers.topics.clone(),
                protocols: version.protocols.clone(),
                has_entities: version.entities.is_some(),
            }))
    }

    /// Creates or updates a remote agent, on its home.
    pub(crate) async fn create_here(
        &self,
        agent: Address,
        terms: TokenTerms,
        partition: Option<PartitionId>,
    ) -> Answer<AgentId> {
        let record = self.remote_record(&agent).await?;
        let partition = record.as_ref().map_or_else(
            || partition.or_else(|| self.parts.messages.partition_of(&agent)),
            |record| record.partition,
        );
        let deployment = Deployment {
            address: agent,
            by: Principal::Operator(terms.created_by),
            program: REMOTE_PROGRAM,
            source: "remote".to_owned(),
            limits: limits_for(&terms.settings.rights),
            protocols: terms.settings.protocols,
            services: terms.settings.services,
            rights: terms.settings.rights,
            accepts: Accepts::default(),
            environment: BTreeMap::new(),
            manifest: Vec::new(),
            // SECURITY: a program that was deployed since the check is not replaced.
            if_version: Some(record.map_or(0, |record| record.current)),
            triggers: Triggers {
                topics: terms.settings.topics,
                ..Triggers::default()
            },
            entities: terms.settings.has_entities.then(entity_terms),
            // Remote agents are never evicted.
            idle_after_ms: Some(0),
            card: Card::default(),
            canary: None,
            force: false,
        };
        let (registry, _) = self
            .placement
            .get()
            .ok_or_else(|| unavailable("the node is starting"))?;
        match registry.deploy_in(partition, deployment, false).await {
            Ok(plan) => Ok(plan.record.id),
            Err(
                error @ (RegistryError::OverQuota(_)
                | RegistryError::Stopped(_)
                | RegistryError::NotIssued(_)),
            ) => Err(RefusalKind::Invalid.because(error)),
            Err(error) => Err(unavailable(error)),
        }
    }

    pub(crate) async fn remove_here(&self, agent: Address) -> Answer<()> {
        self.remote_record(&agent).await?;
        let (registry, _) = self
            .placement
            .get()
            .ok_or_else(|| unavailable("the node is starting"))?;
        registry.remove(agent).await.map(drop).map_err(unavailable)
    }
}
