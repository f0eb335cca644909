//! Changes of records that no operator requests: the end of a canary, and the subscriptions of a program.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use caxton_capabilities::Address;
use tokio::sync::oneshot;

use super::{
    RegistryError,
    actor::RegistryState,
    handle::Reply,
    operation::{After, Runner},
};
use crate::{
    canary::Verdict,
    gateway::{AgentPort, Handover},
    ports::AgentRecord,
};

/// How often the registry compares its records with the running agents.
pub(super) const UPKEEP_EVERY: Duration = Duration::from_secs(1);

fn has_subscriptions_of(record: &AgentRecord, port: &AgentPort) -> bool {
    *port.subscribed() == record.subscribed
        && port.entities.subscriptions().committed == record.entity_topics
}

impl RegistryState {
    pub(super) fn list_subscriptions(&mut self, address: &Address, reply: Reply<AgentRecord>) {
        let port = self.arguments.runner.gateway.routes().get(address);
        if port.is_some_and(|port| port.entities.subscriptions().is_listing_deferred()) {
            let _gone = reply.send(Err(RegistryError::UnderWay(address.clone())));
        } else {
            self.change(address, reply, Runner::list_subscriptions);
        }
    }

    /// Starts the changes that are due. That of a busy agent starts at the next call.
    pub(super) fn upkeep(&mut self) {
        self.maintain_shards();
        let gateway = self.arguments.runner.gateway.clone();
        let trust = gateway.parts().trust.latest();
        let verdict = |port: &AgentPort| {
            let canary = port.canary().filter(|_| port.address.shard.is_none())?;
            let stops = |number| trust.snapshot().stops(&port.address, number);
            match (stops(port.version().number), stops(canary.version.number)) {
                (None, Some(reason)) => Some(Verdict::RollBack(reason.to_string())),
                (Some(_), Some(_)) => None,
                (_, None) => canary.verdict(),
            }
        };
        let due: Vec<(Address, Option<Verdict>)> = (self.records.values())
            .filter_map(|record| {
                let port = gateway.routes().get(&record.address)?;
                let verdict = record.canary.and_then(|_| verdict(&port));
                (verdict.is_some() || !has_subscriptions_of(record, &port))
                    .then(|| (record.address.clone(), verdict))
            })
            .collect();
        for (address, verdict) in due {
            let (reply, _unread) = oneshot::channel();
            match verdict {
                Some(verdict) => self.change(&address, reply, |runner, record| {
                    runner.end_canary(record, verdict)
                }),
                None => self.list_subscriptions(&address, reply),
            }
        }
    }
}

impl Runner {
    /// Copies the program's subscriptions into the record and the cluster's directory.
    pub(super) async fn list_subscriptions(
        self,
        mut record: AgentRecord,
    ) -> (After, Result<AgentRecord, RegistryError>) {
        if let Some(port) = self.gateway.routes().get(&record.address)
            && !has_subscriptions_of(&record, &port)
        {
            record.subscribed.clone_from(&port.subscribed());
            record
                .entity_topics
                .clone_from(&port.entities.subscriptions().committed);
            record.sequence = match self.home.ledger().save_agent(record.clone()).await {
                Ok(sequence) => sequence,
                Err(error) => return (After::Unchanged, Err(error.into())),
            };
        }
        self.update_entry(&record).await;
        (After::Is(Box::new(record.clone())), Ok(record))
    }

    async fn end_canary(
        self,
        mut record: AgentRecord,
        verdict: Verdict,
    ) -> (After, Result<AgentRecord, RegistryError>) {
        record.end_canary(match verdict {
            Verdict::Promote => None,
            Verdict::RollBack(reason) => Some(reason),
        });
        match self.save_and_use(&mut record).await {
            Ok(()) => (After::Is(Box::new(record.clone())), Ok(record)),
            Err(error) => {
                tracing::warn!(agent = %record.address, %error, "canary not ended");
                (After::Unchanged, Err(error))
            }
        }
    }

    async fn save_and_use(&self, record: &mut AgentRecord) -> Result<(), RegistryError> {
        let (Some(version), Some(result)) = (record.current_version(), record.last_canary.clone())
        else {
            return Ok(());
        };
        let mut version = Arc::new(version.clone());
        if result.reason.is_none() {
            // Another node may have issued its token.
            version = self.with_token(record, version)?;
        }
        record.sequence = self.home.ledger().save_agent(record.clone()).await?;
        let port = self.hand_over(
            record,
            Handover {
                version,
                instance: None,
            },
        );
        self.update_entry(record).await;
        let (agent, version) = (&record.address, result.version);
        if let Some(reason) = &result.reason {
            tracing::warn!(%agent, version, reason, "canary rolled back");
            self.gateway
                .totals()
                .canaries_rolled_back
                .fetch_add(1, Ordering::Relaxed);
            (port.status).set_error(&format!("version {version} was rolled back: {reason}"));
        } else {
            tracing::info!(%agent, version, "canary promoted");
        }
        self.gateway.report_canary(agent.clone(), result);
        Ok(())
    }
}
