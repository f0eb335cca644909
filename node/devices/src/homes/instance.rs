//! The instance of a remote agent, as its actor uses it.

use std::{sync::Arc, time::Duration};

use caxton_actors::{
    agent::{HEALTH_CONTENT_TYPE, Run},
    envelope::{Envelope, Spending},
    ports::{
        Delivered, Instance, ProgramFailure, Programs, Progress, Reaction, Rest, StartOrder, Usage,
        Version,
    },
};
use caxton_capabilities::Principal;
use caxton_runtime::{host::ProgramHost, remote::RemoteHost};
use futures_util::future::BoxFuture;
use tokio::time::Instant;

use super::{calls::Calls, delivery::offline};
use crate::Devices;

struct RemoteInstance {
    devices: Option<Arc<Devices>>,
    node: Arc<ProgramHost>,
    order: StartOrder,
}

impl RemoteInstance {
    async fn react(&self, envelope: Arc<Envelope>) -> (Result<Reaction, ProgramFailure>, Spending) {
        let without_calls = |result| (result, Spending::default());
        // The trial of a new version does not need the device.
        if envelope.sender == Principal::Node && &*envelope.content_type == HEALTH_CONTENT_TYPE {
            return without_calls(Ok(Reaction::default()));
        }
        let Some(devices) = &self.devices else {
            return without_calls(Err(offline()));
        };
        let (calls, _ends) =
            match RemoteHost::new(&self.node, &self.order, Arc::clone(&envelope)).await {
                Ok(host) => Calls::new(host),
                Err(fault) => return without_calls(Err(fault)),
            };
        let agent = self.order.address.without_entity();
        let delivered = devices.deliver(&agent, &envelope, &calls);
        let result = calls.unless_fault(delivered).await;
        calls.abandon();
        // SECURITY: the next attempt must find the results of the open calls. Otherwise a device could repeat an approved call by
        // dropping its connection.
        if self.order.run.is_some() && result.as_ref().is_err_and(|fault| !fault.lasting) {
            let ended = calls.unless_fault(calls.until_ended()).await;
            return calls.host.end(ended.and(result)).await;
        }
        calls.host.end(result).await
    }
}

impl Instance for RemoteInstance {
    fn deliver(self: Box<Self>, envelope: Arc<Envelope>) -> BoxFuture<'static, Progress> {
        let rest = async move {
            let begun = Instant::now();
            let (result, spent) = self.react(envelope).await;
            Progress::Done(Delivered {
                instance: Some(self),
                result,
                usage: Usage {
                    wall: begun.elapsed(),
                    spent,
                    ..Usage::default()
                },
            })
        };
        // As an external call: a stop does not wait long for it, and a message that is not durable is not repeated.
        Box::pin(std::future::ready(Progress::CallsOut(Rest(Box::pin(rest)))))
    }

    fn run(&self) -> Option<&Arc<Run>> {
        self.order.run.as_ref()
    }
}

/// Runs remote agents on their devices, and all others as `programs` does.
#[derive(Debug)]
pub struct WithDevices {
    pub programs: Arc<ProgramHost>,
    /// `None` on a node outside any cluster.
    pub devices: Option<Arc<Devices>>,
}

impl Programs for WithDevices {
    fn start(
        &self,
        order: StartOrder,
    ) -> BoxFuture<'static, Result<Box<dyn Instance>, ProgramFailure>> {
        if !order.version.is_remote() {
            return self.programs.start(order);
        }
        if let Some(devices) = &self.devices {
            // A stored session must expire, also if its device never returns.
            devices
                .parts
                .messages
                .routes()
                .get(&order.address.without_entity())
                .and_then(|port| devices.presence(&port));
        }
        let instance: Box<dyn Instance> = Box::new(RemoteInstance {
            devices: self.devices.clone(),
            node: Arc::clone(&self.programs),
            order,
        });
        Box::pin(std::future::ready(Ok(instance)))
    }

    fn memory_limit(&self, version: &Version) -> u64 {
        if version.is_remote() {
            0
        } else {
            self.programs.memory_limit(version)
        }
    }

    fn run_time_limit(&self, version: &Version) -> Duration {
        self.programs.run_time_limit(version)
    }

    fn journal_limit(&self, version: &Version) -> usize {
        self.programs.journal_limit(version)
    }
}
