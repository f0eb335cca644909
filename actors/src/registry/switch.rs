//! Switches an agent to a version: tests it, migrates the keys if it has another format, stores it, and puts it to use.

use std::sync::Arc;

use tokio::{sync::OwnedMutexGuard, time::timeout};

use super::{
    core::Plan,
    handle::RegistryError,
    operation::{After, Runner},
    settings::Change,
};
use crate::{
    agent::{AgentMessage, Trial, may_keep},
    gateway::{AgentPort, Handover, Pause, REACTION_ENDS_WITHIN},
    own_keys::Writes,
    ports::{AgentRecord, Desired, Instance, LedgerError, StartOrder, StateFormat, Version},
    runs::suspension::Suspension,
};

impl Runner {
    /// Tests the planned version, stores it and switches to it.
    pub(super) async fn switch(
        self,
        mut plan: Plan,
        version: Arc<Version>,
    ) -> (After, Result<Plan, RegistryError>) {
        let is_new = plan.record.sequence == 0;
        let instance = match self.try_and_save(&mut plan, version).await {
            Ok(instance) => instance,
            Err(error) => {
                if is_new {
                    self.leave(&plan.record).await;
                }
                return (After::Unchanged, Err(error));
            }
        };
        let record = plan.record.clone();
        let Some(version) = record.current_version().cloned().map(Arc::new) else {
            return (After::Is(Box::new(record)), Ok(plan));
        };
        let instance = record.canary.is_none().then_some(instance);
        let port = self.hand_over(&record, Handover { version, instance });
        if !is_new {
            self.update_entry(&record).await;
        }
        let is_due = port.desired() == Desired::Stopped && record.desired == Desired::Running;
        let running = if is_due {
            self.start(&port).await
        } else {
            Ok(())
        };
        (After::Is(Box::new(record)), running.map(|()| plan))
    }

    async fn try_and_save(
        &self,
        plan: &mut Plan,
        version: Arc<Version>,
    ) -> Result<Box<dyn Instance>, RegistryError> {
        let record = &mut plan.record;
        self.refuse_revived(record)?;
        let version = self.with_token(record, version)?;
        let trial = Trial {
            programs: &*self.programs,
            ids: &*self.gateway.parts().ids,
            order: StartOrder {
                agent: record.id,
                address: record.address.clone(),
                version: Arc::clone(&version),
                home: Arc::clone(&self.home),
                copy: None,
                run: None,
            },
        };
        let tried = if record.sequence == 0 {
            // The cluster agrees on the name while the program is tested.
            let (tried, entered) = tokio::join!(trial.run(), self.enter(record));
            entered?;
            tried
        } else {
            trial.run().await
        };
        let (instance, declared) = tried.map_err(RegistryError::Trial)?;
        let migration = plan.format.migration(declared, record.canary.is_some())?;
        for kept in record
            .versions
            .iter_mut()
            .filter(|kept| kept.number == version.number)
        {
            kept.state_format = declared;
        }
        // Agents of the tenant may have been entered elsewhere meanwhile.
        self.check_cluster_quota(record)?;
        let ledger = self.home.ledger();
        record.sequence = if let Some(from) = migration {
            let paused = self.pause(record).await?;
            let port = self.gateway.routes().get(&record.address);
            let shown = port.as_ref().map(|port| port.show_paused(Pause::Migration));
            let writes = trial
                .migrate(from, declared)
                .await
                .map_err(RegistryError::Trial)?;
            drop(shown);
            may_keep(&self.gateway, &record.address.tenant, &writes)
                .map_err(RegistryError::Trial)?;
            let keys = writes.len();
            let sequence = self.save_migrated(record, writes, paused).await?;
            tracing::info!(agent = %record.address, %from, to = %declared, keys, "keys migrated");
            sequence
        } else {
            ledger.save_agent(record.clone()).await?
        };
        plan.note_format(declared);
        Ok(instance)
    }

    /// Stores the keys with their version, which the agent has before it continues. That happens in a task of the gateway: a restart of
    /// the registry must not let the version before run on the new keys.
    async fn save_migrated(
        &self,
        record: &AgentRecord,
        writes: Writes,
        paused: Option<OwnedMutexGuard<()>>,
    ) -> Result<u64, LedgerError> {
        let saved = self.home.ledger().save_migrated(record.clone(), writes);
        let port = self.gateway.routes().get(&record.address);
        let version = record.current_version().cloned().map(Arc::new);
        let switched = self.gateway.spawn(async move {
            let sequence = saved.await?;
            if let Some((port, version)) = port.zip(version) {
                port.hand_over(Handover {
                    version,
                    instance: None,
                });
            }
            drop(paused);
            Ok(sequence)
        });
        switched.await.unwrap_or(Err(LedgerError::Closed))
    }

    /// Keeps the agent from handling messages, so that its keys do not change.
    async fn pause(
        &self,
        record: &AgentRecord,
    ) -> Result<Option<OwnedMutexGuard<()>>, RegistryError> {
        let Some(port) = self.gateway.routes().get(&record.address) else {
            return Ok(None);
        };
        let paused = timeout(REACTION_ENDS_WITHIN, port.between_reactions()).await;
        let paused = paused.map_err(|_elapsed| RegistryError::Reacting(record.address.clone()))?;
        if Suspension::load(port.own_keys())?.is_some() {
            return Err(RegistryError::WaitingRun(record.address.clone()));
        }
        Ok(Some(paused))
    }

    /// Makes the agent use the versions of a stored record from its next message on.
    pub(super) fn hand_over(&self, record: &AgentRecord, handover: Handover) -> Arc<AgentPort> {
        let routes = self.gateway.routes();
        let port = routes
            .get(&record.address)
            .unwrap_or_else(|| self.open(record));
        port.set_canary(record);
        port.hand_over(handover);
        routes.put(&port);
        // Makes an idle agent drop its old instance; with a full mailbox it does so at the next message.
        let _full = port.mailbox.try_send_control(AgentMessage::Adopt);
        port
    }
}

impl Plan {
    /// Lists a change of the format, which is known only after the trial.
    fn note_format(&mut self, declared: StateFormat) {
        if let Some(stored) = self.format.stored.filter(|stored| *stored != declared) {
            self.changes.push(Change {
                field: "state_format".to_owned(),
                from: Some(stored.to_string()),
                to: Some(declared.to_string()),
            });
        }
    }
}
