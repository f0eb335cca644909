//! A program and its instances, in the node's process or in the worker of their tenant.

use std::{collections::BTreeMap, sync::Arc};

use caxton_sandbox::{
    Compiled, Delivered, Fault, Host, Instance, IsolatedInstance, IsolatedStart, Limits, Message,
    Program, Reservation, Workers,
};

/// A program that is ready to start. Cheap to clone.
#[derive(Clone, Debug)]
pub enum Runnable {
    /// Loaded into this process.
    Loaded(Program),
    /// Only workers load its code.
    Isolated(Arc<Compiled>, Arc<Workers>),
}

impl Runnable {
    /// The interfaces that it imports.
    pub fn imports(&self) -> &[String] {
        match self {
            Self::Loaded(program) => program.imports(),
            Self::Isolated(compiled, _) => &compiled.imports,
        }
    }

    pub(crate) fn reserve(&self, tenant: &str) -> Result<Reservation, Fault> {
        match self {
            Self::Loaded(program) => program.reserve(),
            Self::Isolated(compiled, workers) => {
                workers.reserve(tenant, compiled.digest, &compiled.needs)
            }
        }
    }

    pub(crate) async fn start(
        &self,
        reservation: &Reservation,
        tenant: &str,
        limits: Arc<Limits>,
        environment: Arc<BTreeMap<String, String>>,
        host: Arc<dyn Host>,
    ) -> Result<Started, Fault> {
        Ok(match self {
            Self::Loaded(program) => Started::Loaded(
                program
                    .start_in(reservation, limits, environment, host)
                    .await?,
            ),
            Self::Isolated(compiled, workers) => {
                let start = IsolatedStart {
                    tenant,
                    program: compiled.digest,
                    needs: compiled.needs,
                    limits,
                    environment,
                    host,
                };
                Started::Isolated(Box::new(workers.start_in(reservation, start).await?))
            }
        })
    }
}

/// An instance.
pub(crate) enum Started {
    Loaded(Instance),
    Isolated(Box<IsolatedInstance>),
}

impl Started {
    pub(crate) async fn deliver(self, message: Message) -> Delivered<Self> {
        match self {
            Self::Loaded(instance) => instance.deliver(message).await.map(Self::Loaded),
            // Boxed, so that the future of the other case stays small.
            Self::Isolated(instance) => (Box::pin(instance.deliver(message)).await)
                .map(|instance| Self::Isolated(Box::new(instance))),
        }
    }
}
