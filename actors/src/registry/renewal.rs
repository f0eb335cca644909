//! Replaces the tokens of agents, and repeats a renewal that has failed.

use std::time::Duration;

use caxton_capabilities::Address;
use tokio::sync::oneshot::{self, error::TryRecvError};

use super::{actor::RegistryState, token::needs_renewal};
use crate::ports::{AgentRecord, Desired};

/// How often the registry looks for tokens that expire soon.
pub(super) const RENEW_EVERY: Duration = Duration::from_secs(3_600);

/// How soon a renewal is repeated. Until then other nodes may refuse the agent's messages.
pub(super) const RENEW_AGAIN_EVERY: Duration = Duration::from_secs(10);

impl RegistryState {
    /// Starts to renew the tokens of running agents that expire soon, or are not valid yet.
    pub(super) fn renew_tokens(&mut self) {
        self.renew(self.due(self.records.values()));
    }

    /// The same for agents that a move has left to this registry: a renewal during the move has not seen them.
    pub(super) fn renew_loaded(&mut self, records: &[AgentRecord]) {
        self.renew(self.due(records.iter()));
    }

    fn due<'a>(&self, records: impl Iterator<Item = &'a AgentRecord>) -> Vec<Address> {
        let gateway = &self.arguments.runner.gateway;
        let (now, trust) = (gateway.now(), gateway.parts().trust.latest());
        let snapshot = trust.snapshot();
        let is_due = |record: &AgentRecord| {
            let version = record.current_version();
            let home = record
                .partition
                .and_then(|partition| gateway.home_of(partition));
            let is_foreign =
                |token| home.is_some_and(|home| gateway.is_foreign(&home, &record.address, token));
            let expires =
                |token| record.desired == Desired::Running && needs_renewal(token, snapshot, now);
            snapshot.stops(&record.address, record.current).is_none()
                && version
                    .is_some_and(|version| expires(&version.token) || is_foreign(&version.token))
        };
        // A shard gets the token of its agent.
        let due = records.filter(|record| record.address.shard.is_none() && is_due(record));
        due.map(|record| record.address.clone()).collect()
    }

    fn renew(&mut self, due: Vec<Address>) {
        for address in due {
            let (reply, result) = oneshot::channel();
            self.renewing.push(result);
            self.change(&address, reply, async |runner, record| {
                runner.renew_token(record).await
            });
        }
    }

    /// Renews again if a token could not be written, or its agent was busy with another operation.
    pub(super) fn renew_again(&mut self) {
        let mut has_failed = false;
        self.renewing.retain_mut(|result| match result.try_recv() {
            Err(TryRecvError::Empty) => true,
            ended => {
                has_failed |= !matches!(ended, Ok(Ok(_)));
                false
            }
        });
        if has_failed {
            self.renew_tokens();
        }
    }
}
