//! One attempt of a message: passes it to an instance, and makes the calls of the reaction.
//!
//! Decision: each attempt of a run with a journal gets a new instance. A repetition cannot have the memory that earlier messages
//! have left, such as a cached login or the state of a random generator, so the first attempt must not depend on it either. The
//! price is the start of an instance for each durable message.

use std::{
    future::pending,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use super::{
    actor::{AgentArguments, AgentState},
    call::Caller,
    core::Job,
    held::held,
    journal::Run,
    query::Queries,
    run::Role,
};
use crate::{
    envelope::Step,
    gateway::AgentPort,
    ports::{Delivered, Instance, ProgramFailure, Progress, StartOrder, Usage, Version},
};

/// How long a reaction with calls may delay the stop of its agent. The rest of the agent's five seconds is for the answers to senders.
const STOP_GRACE: Duration = Duration::from_secs(3);

/// How an attempt has ended.
pub(super) enum Attempt {
    /// With a result, after this number of calls that the journal has.
    Ended(Delivered, u32),
    /// The program must not run now. `true` if it has made a call.
    Interrupted(bool),
    /// Its run waits without an instance.
    Suspended(Arc<Run>, Usage),
}

pub(super) fn without_instance(fault: ProgramFailure, usage: Usage) -> Delivered {
    let (instance, result) = (None, Err(fault));
    Delivered {
        instance,
        result,
        usage,
    }
}

pub(super) fn start_order(port: &AgentPort, version: &Arc<Version>) -> StartOrder {
    StartOrder {
        agent: port.agent_id(),
        address: port.address.clone(),
        version: Arc::clone(version),
        home: Arc::clone(&port.home),
        copy: None,
        run: None,
    }
}

impl AgentState {
    pub(super) fn start_order(&self, role: Role) -> StartOrder {
        start_order(&self.arguments.port, self.version_of(role))
    }

    /// The limit of the journal, if the message is a run that has one.
    pub(super) fn journal_limit(&self, job: &Job, role: Role) -> Option<usize> {
        let version = job.sequence.map(|_| self.version_of(role))?;
        Some(self.arguments.programs.journal_limit(version)).filter(|bytes| *bytes > 0)
    }

    /// Starts an instance that can make the next attempt of `job`.
    pub(super) async fn start_instance(
        &mut self,
        role: Role,
        job: Option<&Job>,
    ) -> Result<Box<dyn Instance>, ProgramFailure> {
        let mut order = self.start_order(role);
        let AgentArguments { port, programs, .. } = &self.arguments;
        if let Some(job) = job.filter(|job| self.journal_limit(job, role).is_some()) {
            order.run = Some(Run::open(
                &self.arguments,
                &job.envelope,
                &order.version,
                self.has_journal,
            )?);
        }
        let instance = match self.slot.clone().filter(|_| role == Role::Current) {
            Some(slot) => {
                let instance = slot.start(order).await?;
                self.slot = None;
                instance
            }
            None => programs.start(order).await?,
        };
        port.status.instances.fetch_add(1, Ordering::Relaxed);
        Ok(instance)
    }

    /// The running instance, if it can make the next attempt of `job`. Otherwise it is ended.
    fn take_instance(&mut self, job: &Job, role: Role) -> Option<Box<dyn Instance>> {
        let instance = self.instance_of(role).take()?;
        let is_usable = match instance.run() {
            Some(run) => {
                run.is_open_for(job.envelope.id)
                    && run.version.number == self.version_of(role).number
            }
            None => self.journal_limit(job, role).is_none(),
        };
        if is_usable {
            return Some(instance);
        }
        if role == Role::Current {
            self.slot = instance.into_slot();
        }
        None
    }

    pub(super) async fn attempt(&mut self, job: &Job, role: Role) -> Attempt {
        let instance = match self.take_instance(job, role) {
            Some(instance) => instance,
            None => match Box::pin(self.start_instance(role, Some(job))).await {
                Ok(instance) => instance,
                Err(fault) => return Attempt::Ended(without_instance(fault, Usage::default()), 0),
            },
        };
        let run = instance.run().cloned();
        let _halts = run.as_deref().map(Run::halt_on_drop);
        let mut attempt = self.deliver(instance, job, role, run.as_deref()).await;
        if let Some(run) = run {
            Box::pin(close(&run, &mut attempt, role == Role::Canary)).await;
            self.has_journal |= run.has_rows();
            self.may_have_runs = true;
            if let Attempt::Ended(Delivered { usage, .. }, _) = attempt
                && run.is_suspended()
            {
                return Attempt::Suspended(run, usage);
            }
            self.attempted = Some(run);
        }
        attempt
    }

    async fn deliver(
        &mut self,
        instance: Box<dyn Instance>,
        job: &Job,
        role: Role,
        run: Option<&Run>,
    ) -> Attempt {
        let number = self.version_of(role).number;
        if self.version.is_remote()
            && let Some(lost) = Box::pin(until_stored(&self.arguments, job)).await
        {
            return lost;
        }
        let started = Step::Started {
            waited: job.since.elapsed(),
            version: number,
            attempt: job.attempts + 1,
        };
        let arguments = &self.arguments;
        arguments.gateway.record(&job.envelope, started);
        // SECURITY: a frozen or revoked program is ended in the middle of a message, not after it.
        let progress = tokio::select! {
            biased;
            progress = instance.deliver(Arc::clone(&job.envelope)) => match progress {
                Progress::Done(delivered) => return Attempt::Ended(delivered, 0),
                progress => progress,
            },
            () = held(arguments, number) => return Attempt::Interrupted(false),
        };
        self.has_journal |= job.sequence.is_some();
        Box::pin(continue_with(arguments, job, run, number, progress)).await
    }
}

/// Ends the attempt of a run, whose journal may refuse its result.
async fn close(run: &Run, attempt: &mut Attempt, is_canary: bool) {
    let Attempt::Ended(Delivered { result, .. }, _) = attempt else {
        run.close(None, is_canary).await;
        return;
    };
    if let Some(fault) = run.close(Some(result.as_ref().map(drop)), is_canary).await {
        *result = Err(fault);
    }
}

/// Waits until the reaction may act outside its ledger. Returns its end if what it has read was lost.
async fn until_stored(arguments: &AgentArguments, job: &Job) -> Option<Attempt> {
    let error = arguments.port.until_stored(job.envelope.id).await.err()?;
    let fault = ProgramFailure::unavailable(error.to_string());
    Some(Attempt::Ended(without_instance(fault, Usage::default()), 0))
}

/// Continues a reaction of version `number` from its first call to its end.
async fn continue_with(
    arguments: &AgentArguments,
    job: &Job,
    run: Option<&Run>,
    number: u64,
    mut progress: Progress,
) -> Attempt {
    if let Some(lost) = until_stored(arguments, job).await {
        return lost;
    }
    let mut caller = Caller::new(
        &arguments.gateway,
        &arguments.port,
        &job.envelope,
        job.sequence.is_some(),
    );
    let _answers_queries = run.map(|run| Queries::open(&arguments.port, &run.version));
    let reacting = async {
        loop {
            progress = match progress {
                Progress::Done(delivered) => return delivered,
                Progress::CallsOut(rest) => rest.0.await,
                Progress::Asks(call) => match caller.call(call.request, call.timeout).await {
                    Ok(result) => (call.resume)(result).await,
                    Err(fault) => return without_instance(fault, Usage::default()),
                },
            };
        }
    };
    let halted = async {
        match run {
            Some(run) => Box::pin(run.until_halted()).await,
            None => pending().await,
        }
    };
    let stop_is_due = async {
        arguments.port.stopped().await;
        Box::pin(tokio::time::sleep(STOP_GRACE)).await;
    };
    let delivered = tokio::select! {
        biased;
        delivered = reacting => delivered,
        fault = halted => without_instance(fault, Usage::default()),
        () = held(arguments, number) => return Attempt::Interrupted(true),
        () = stop_is_due => return Attempt::Interrupted(true),
        // The receiver leaves the request to the next start, too.
        () = arguments.gateway.drained(), if job.sequence.is_some() => return Attempt::Interrupted(true),
    };
    if let Some(receipt) = caller.receipt.take().filter(|_| job.sequence.is_none()) {
        // No commit of the reaction may follow it. After a failure the reply is still pending, and is read later.
        let _pending = receipt.await;
    }
    Attempt::Ended(delivered, caller.numbered())
}
