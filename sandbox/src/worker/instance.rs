//! An instance in a worker, as the node holds it. If its worker was replaced or lost since the last message, it starts again in the
//! current one.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex};

use caxton_capabilities::Digest;

use super::channel::lock;
use super::process::Worker;
use super::protocol::{Answer, Order, Report};
use super::session::Session;
use super::tenants::{IsolatedStart, Tenant};
use crate::capacity::AgentPermit;
use crate::draft::Over;
use crate::{Delivered, Fault, Limits, Message, Usage};

/// Workers that one message may find retired. Each was replaced because of another new program.
const MOVES_MAX: usize = 64;

/// The instance in one worker. Dropping it removes it there.
struct Placed {
    worker: Arc<Worker>,
    id: u64,
}

impl Drop for Placed {
    fn drop(&mut self) {
        self.worker.remove(self.id);
    }
}

/// One running copy of a program in a worker process.
pub struct IsolatedInstance {
    id: u64,
    tenant: Arc<Tenant>,
    program: Arc<Digest>,
    limits: Arc<Limits>,
    environment: Arc<BTreeMap<String, String>>,
    session: Arc<Mutex<Session>>,
    placed: Option<Placed>,
    _permit: Arc<AgentPermit>,
}

impl fmt::Debug for IsolatedInstance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("IsolatedInstance")
            .field("program", &self.program)
            .finish_non_exhaustive()
    }
}

impl IsolatedInstance {
    pub(super) async fn start(
        id: u64,
        tenant: Arc<Tenant>,
        start: IsolatedStart<'_>,
        permit: Arc<AgentPermit>,
    ) -> Result<Self, Fault> {
        let session = Session::new(start.host, Arc::clone(&start.limits));
        let mut instance = Self {
            id,
            program: tenant.use_program(start.program),
            tenant,
            limits: start.limits,
            environment: start.environment,
            session: Arc::new(Mutex::new(session)),
            placed: None,
            _permit: permit,
        };
        for _ in 0..MOVES_MAX {
            if instance.place().await? {
                return Ok(instance);
            }
        }
        Err(replaced_too_often())
    }

    /// Starts the instance in the current worker. `false` if that was retired first.
    async fn place(&mut self) -> Result<bool, Fault> {
        self.placed = None;
        let worker = self.tenant.worker(*self.program).await?;
        worker.add(&self.limits);
        self.placed = Some(Placed {
            worker,
            id: self.id,
        });
        let order = Order::Start {
            program: *self.program,
            limits: Limits::clone(&self.limits),
            environment: BTreeMap::clone(&self.environment).into_iter().collect(),
        };
        let Ok(answer) = self.order(order).await else {
            return Ok(false);
        };
        // What a start function sends or writes has no effect.
        let started = answer.result.map(|_| Default::default());
        lock(&self.session).conclude(started).map(|_| true)
    }

    /// `Err` returns the order if the worker is retired.
    async fn order(&self, order: Order) -> Result<Answer, Box<Order>> {
        let Some(Placed { worker, id }) = &self.placed else {
            return Err(Box::new(order));
        };
        let mut reported = worker.order(*id, &self.session, order)?;
        loop {
            let reply = match worker.report(reported, self.limits.wall).await {
                Report::Done(answer) => return Ok(answer),
                Report::Asks(request) => {
                    Session::ask(&self.session, request).await.map(Order::Reply)
                }
                Report::Awaits(calls, timeout) => Session::event(&self.session, calls, timeout)
                    .await
                    .map(Order::Event),
            };
            let continued = reply.and_then(|reply| {
                worker.reply(*id, reply).ok_or_else(|| Fault::WorkerLost {
                    detail: "it ended while the program waited for a reply".to_owned(),
                })
            });
            match continued {
                Ok(next) => reported = next,
                Err(fault) => return Ok(Answer::failed(fault)),
            }
        }
    }

    async fn react(&mut self, message: Message) -> Result<Answer, Fault> {
        let mut order = Order::Deliver(message);
        for _ in 0..MOVES_MAX {
            match self.order(order).await {
                Ok(answer) => return Ok(answer),
                Err(refused) => order = *refused,
            }
            Box::pin(self.place()).await?;
        }
        Err(replaced_too_often())
    }

    /// As [`crate::Instance::deliver`].
    ///
    /// # Cancel safety
    /// Dropping the future removes the instance; the reaction has no effect.
    pub async fn deliver(mut self, message: Message) -> Delivered<Self> {
        let answer = match Over::check("message_bytes", message.bytes(), self.limits.message_bytes)
        {
            Ok(()) => self.react(message).await.unwrap_or_else(Answer::failed),
            Err(over) => Answer {
                is_alive: true,
                ..Answer::failed(over.into())
            },
        };
        let result = lock(&self.session).conclude(answer.result);
        // SECURITY: these figures are charged to the tenant's quota, and summed.
        let longest = 2 * self.limits.wall;
        let usage = Usage {
            cpu: answer.usage.cpu.min(longest),
            wall: answer.usage.wall.min(longest),
            memory_peak: answer.usage.memory_peak.min(self.limits.memory_bytes),
            ..answer.usage
        };
        let is_alive = answer.is_alive && !matches!(result, Err(Fault::Suspended));
        Delivered {
            instance: is_alive.then_some(self),
            recycle: answer.recycle,
            result,
            usage,
        }
    }
}

fn replaced_too_often() -> Fault {
    Fault::NoWorker {
        detail: "the tenant's worker was replaced too often".to_owned(),
    }
}
