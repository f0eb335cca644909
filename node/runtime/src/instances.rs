//! Starts instances of programs, and delivers messages to them: implements the actors' `Programs` and `Instance`.

use std::{sync::Arc, time::Duration};

use caxton_actors::{
    agent::Run,
    envelope::{Delivery, Envelope, Performative},
    ports::{
        Delivered, Instance, InstanceSlot, ProgramFailure, Programs, Progress, StartOrder, Usage,
        Version,
    },
};
use caxton_sandbox::{Host, Limits, Reservation};
use futures_util::future::BoxFuture;

use crate::{
    failures::{fault_of, unloaded},
    host::ProgramHost,
    imports::{AgentHost, is_trial},
    messages::message_of,
    refusals::line_time,
    runnable::{Runnable, Started},
};

impl Programs for ProgramHost {
    fn memory_limit(&self, version: &Version) -> u64 {
        self.wasm.memory_bytes(&version.limits)
    }

    fn journal_limit(&self, version: &Version) -> usize {
        self.wasm.journal_bytes(version)
    }

    fn run_time_limit(&self, version: &Version) -> Duration {
        self.wasm.run_time(&version.limits)
    }

    fn start(
        &self,
        order: StartOrder,
    ) -> BoxFuture<'static, Result<Box<dyn Instance>, ProgramFailure>> {
        self.start_in(None, order)
    }
}

/// A reservation in the sandbox, with its program, which stays loaded.
struct Reserved {
    node: ProgramHost,
    program: Runnable,
    reservation: Reservation,
}

impl InstanceSlot for Reserved {
    fn start(
        self: Arc<Self>,
        order: StartOrder,
    ) -> BoxFuture<'static, Result<Box<dyn Instance>, ProgramFailure>> {
        self.node.start_in(Some(Arc::clone(&self)), order)
    }
}

impl ProgramHost {
    pub(crate) fn limits_of(&self, version: &Version) -> Result<Limits, ProgramFailure> {
        let limits = self.wasm.check_limits(&self.wasm.own_limits(version));
        limits.map_err(|error| ProgramFailure::lasting("limits", error.to_string()))
    }

    /// Fails if this node cannot use a secret that the agent needs, and writes the reason into the agent's log.
    pub(crate) async fn require_secrets(
        &self,
        order: &StartOrder,
        has_placeholders: bool,
    ) -> Result<(), ProgramFailure> {
        let (agent, version) = (&*order.address.without_entity(), &order.version);
        let lacked = match self.external.lacks_secret(agent, version, has_placeholders) {
            None => Box::pin(self.external.still_lacks_secret(agent)).await,
            lacked => lacked,
        };
        let Some(reason) = lacked else {
            return Ok(());
        };
        let at = line_time(&*self.environment);
        self.logs
            .write(&agent.tenant, order.agent, None, at, "node", &reason);
        Err(ProgramFailure::unavailable(reason))
    }

    /// Starts an instance in `slot`, or else in a new one.
    fn start_in(
        &self,
        slot: Option<Arc<Reserved>>,
        order: StartOrder,
    ) -> BoxFuture<'static, Result<Box<dyn Instance>, ProgramFailure>> {
        let (node, agent) = (self.clone(), order.address.without_entity().into_owned());
        Box::pin(async move {
            let program = match &slot {
                Some(slot) => slot.program.clone(),
                None => node
                    .wasm
                    .program(order.version.program)
                    .await
                    .map_err(unloaded)?,
            };
            // SECURITY: at each start the stored version is compared with the signed manifest.
            let signed = node
                .manifests
                .starts(&agent, &order.version, program.imports());
            signed.map_err(|error| ProgramFailure {
                kind: "not-signed",
                reason: error.to_string(),
                own: None,
                lasting: true,
                exception: None,
            })?;
            let limits = node.limits_of(&order.version)?;
            let has_placeholders =
                (program.imports().iter()).any(|name| name.starts_with("caxton:agent/secrets"));
            node.require_secrets(&order, has_placeholders).await?;
            let tenant = order.address.tenant.as_str();
            let slot = match slot {
                Some(slot) => slot,
                None => Arc::new(Reserved {
                    reservation: program.reserve(tenant).map_err(|fault| fault_of(&fault))?,
                    node: node.clone(),
                    program,
                }),
            };
            let limits = Arc::new(limits);
            let environment = Arc::new(order.version.environment.clone());
            let host = Arc::new(AgentHost::new(&order, node, Arc::clone(&limits)));
            let host_again: Arc<dyn Host> = Arc::clone(&host) as Arc<dyn Host>;
            let instance = slot
                .program
                .start(&slot.reservation, tenant, limits, environment, host_again)
                .await
                .map_err(|fault| fault_of(&fault))?;
            // What a start function has done has no effect.
            host.take_effects();
            Ok(Box::new(Running {
                instance,
                host,
                slot,
            }) as Box<dyn Instance>)
        })
    }
}

/// A running instance.
struct Running {
    instance: Started,
    host: Arc<AgentHost>,
    slot: Arc<Reserved>,
}

impl Instance for Running {
    fn deliver(self: Box<Self>, envelope: Arc<Envelope>) -> BoxFuture<'static, Progress> {
        Arc::clone(&self.host.requests).drive(Box::pin(self.react(envelope)))
    }

    fn run(&self) -> Option<&Arc<Run>> {
        self.host.run.as_ref()
    }

    fn into_slot(self: Box<Self>) -> Option<Arc<dyn InstanceSlot>> {
        Some(self.slot)
    }
}

impl Running {
    async fn react(self: Box<Self>, envelope: Arc<Envelope>) -> Delivered {
        if !is_trial(&envelope)
            && let Err(reason) = self.slot.node.external.audit_read(&envelope).await
        {
            return Delivered {
                instance: Some(self),
                result: Err(ProgramFailure::unavailable(reason)),
                usage: Usage::default(),
            };
        }
        let Self {
            instance,
            host,
            slot,
        } = *self;
        let message = message_of(&envelope);
        let is_acknowledged_hook =
            envelope.performative == Performative::Inform && envelope.is_hook();
        let is_durable = envelope.delivery == Delivery::AtLeastOnce;
        host.authority.begin(Some(envelope));
        let delivered = instance.deliver(message).await;
        if host.run.is_some() && delivered.result.is_ok() {
            Box::pin(host.close_calls()).await;
        }
        let (triggers, spent) = host.take_effects();
        let mut result = match delivered.result {
            Ok(reaction) => host.reaction_of(reaction, triggers),
            Err(fault) => {
                host.note(&fault);
                Err(host.masked(fault_of(&fault)))
            }
        };
        if let Ok(reaction) = &result
            && host.may_need_approval(reaction)
            && let Err(fault) = Box::pin(host.approve_sent(reaction)).await
        {
            result = Err(fault);
        }
        if is_acknowledged_hook && let Ok(reaction) = &result {
            host.note_refused_hook(reaction);
        }
        host.authority.begin(None);
        if host.take_met_stopped()
            && is_durable
            && let Err(fault) = &mut result
            && fault.own.is_some()
        {
            // The error is that of the node, and passes: it must not end the message without a dead letter.
            (fault.own, fault.lasting) = (None, false);
        }
        // The program was refused data or a message that it is entitled to, so its result has no effect.
        let result = match host.take_outage() {
            Some(reason) => Err(ProgramFailure::unavailable(reason)),
            None => result,
        };
        let instance = delivered
            .instance
            .filter(|_| !delivered.recycle)
            .map(|instance| {
                Box::new(Self {
                    instance,
                    host,
                    slot,
                }) as Box<dyn Instance>
            });
        let usage = Usage {
            cpu: delivered.usage.cpu,
            wall: delivered.usage.wall,
            host_calls: delivered.usage.host_calls,
            spent,
            memory_peak: u64::try_from(delivered.usage.memory_peak).unwrap_or(u64::MAX),
        };
        Delivered {
            instance,
            result,
            usage,
        }
    }
}
