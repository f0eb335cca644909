//! The workers of a node: one for each tenant, which is replaced when the tenant needs a program that it has not loaded.

use std::collections::{BTreeMap, HashMap};
use std::ffi::OsString;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::{fmt, io};

use caxton_capabilities::Digest;
use tokio::task::JoinSet;

use super::cgroup::Cgroup;
use super::channel::lock;
use super::instance::IsolatedInstance;
use super::process::{Process, Worker};
use crate::{Engine, Fault, Host, Limits, Needs, Reservation};

/// How workers are started.
#[derive(Clone, Debug)]
pub struct WorkersConfig {
    /// The executable; it must call [`crate::run_worker`].
    pub exe: PathBuf,
    /// Its arguments, which the name of the tenant follows.
    pub args: Vec<OsString>,
    /// Limits the memory of each worker.
    pub cgroup: Option<Cgroup>,
}

/// Provides compiled programs for workers, which cannot read files.
pub trait Artifacts: Send + Sync + 'static {
    /// The content of [`crate::Compiled::artifact`], or the reason why it is not available.
    fn read(
        &self,
        program: Digest,
    ) -> Pin<Box<dyn Future<Output = Result<Vec<u8>, String>> + Send + '_>>;
}

/// What an instance in a worker is started with. See [`crate::Program::start`].
pub struct IsolatedStart<'a> {
    /// The tenant, whose instances share a worker.
    pub tenant: &'a str,
    /// The program.
    pub program: Digest,
    /// What one instance of it needs.
    pub needs: Needs,
    /// Its limits.
    pub limits: Arc<Limits>,
    /// Its environment variables.
    pub environment: Arc<BTreeMap<String, String>>,
    /// Its host, which is called on the node's threads.
    pub host: Arc<dyn Host>,
}

impl fmt::Debug for IsolatedStart<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("IsolatedStart")
            .field("tenant", &self.tenant)
            .field("program", &self.program)
            .finish_non_exhaustive()
    }
}

/// Runs programs in worker processes. Dropping it kills them.
pub struct Workers {
    shared: Arc<Shared>,
    /// Counts instances against the capacity of the node.
    engine: Engine,
    tenants: Mutex<HashMap<Arc<str>, Arc<Tenant>>>,
    next_instance: AtomicU64,
}

struct Shared {
    config: WorkersConfig,
    is_idle_priority: bool,
    artifacts: Arc<dyn Artifacts>,
    /// Serve the workers. `None` after the stop.
    tasks: Mutex<Option<JoinSet<()>>>,
}

impl fmt::Debug for Workers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Workers").finish_non_exhaustive()
    }
}

impl Workers {
    /// No process is started yet.
    #[must_use]
    pub fn new(config: WorkersConfig, engine: Engine, artifacts: Arc<dyn Artifacts>) -> Self {
        let tasks = Mutex::new(Some(JoinSet::new()));
        Self {
            shared: Arc::new(Shared {
                is_idle_priority: engine.is_idle_priority(),
                config,
                artifacts,
                tasks,
            }),
            engine,
            tenants: Mutex::default(),
            next_instance: AtomicU64::new(0),
        }
    }

    /// Starts an instance in the worker of its tenant, and that worker if necessary.
    ///
    /// # Errors
    /// The node has no capacity, no worker can be started, or the program did not start.
    ///
    /// # Cancel safety
    /// Dropping the future removes the instance.
    pub async fn start(&self, start: IsolatedStart<'_>) -> Result<IsolatedInstance, Fault> {
        let reservation = self.reserve(start.tenant, start.program, &start.needs)?;
        self.start_in(&reservation, start).await
    }

    /// Reserves the resources of one instance of a tenant's program.
    ///
    /// # Errors
    /// The node has no capacity.
    pub fn reserve(
        &self,
        tenant: &str,
        program: Digest,
        needs: &Needs,
    ) -> Result<Reservation, Fault> {
        let permit = Arc::new(self.engine.inner.rooms.enter(needs)?);
        let tenant = self.tenant(tenant);
        let program = tenant.use_program(program);
        Ok(Reservation {
            permit,
            _in_workers: Some(Box::new((tenant, program))),
        })
    }

    /// As [`Self::start`], in a reservation of this program whose last instance MUST have ended.
    ///
    /// # Errors
    /// No worker can be started, or the program did not start.
    pub async fn start_in(
        &self,
        reservation: &Reservation,
        start: IsolatedStart<'_>,
    ) -> Result<IsolatedInstance, Fault> {
        let permit = Arc::clone(&reservation.permit);
        let tenant = self.tenant(start.tenant);
        let id = self.next_instance.fetch_add(1, Ordering::Relaxed);
        IsolatedInstance::start(id, tenant, start, permit).await
    }

    fn tenant(&self, name: &str) -> Arc<Tenant> {
        let mut tenants = lock(&self.tenants);
        if let Some(tenant) = tenants.get(name) {
            return Arc::clone(tenant);
        }
        tenants.retain(|_, tenant| Arc::strong_count(tenant) > 1 || tenant.current().is_some());
        let tenant = Arc::new(Tenant {
            name: name.into(),
            shared: Arc::clone(&self.shared),
            current: Mutex::default(),
            replacing: tokio::sync::Mutex::default(),
            programs: Mutex::default(),
        });
        tenants.insert(name.into(), Arc::clone(&tenant));
        tenant
    }

    /// The process id of the worker in which a tenant's next instance would start.
    #[must_use]
    pub fn process(&self, tenant: &str) -> Option<u32> {
        Some(lock(&self.tenants).get(tenant)?.current()?.process)
    }

    /// Kills all workers. Their reactions end with [`Fault::Stopped`], as does every later one.
    pub fn stop(&self) {
        drop(lock(&self.shared.tasks).take());
    }
}

impl Drop for Workers {
    fn drop(&mut self) {
        self.stop();
    }
}

pub(super) struct Tenant {
    name: Arc<str>,
    shared: Arc<Shared>,
    current: Mutex<Option<Arc<Worker>>>,
    /// Held while a worker is started, so that those who need one meanwhile share the next.
    replacing: tokio::sync::Mutex<()>,
    /// The programs of its instances, each of which holds its own.
    programs: Mutex<HashMap<Digest, Weak<Digest>>>,
}

impl Tenant {
    /// Makes new workers load a program, for as long as the result is kept.
    pub(super) fn use_program(&self, program: Digest) -> Arc<Digest> {
        let mut programs = lock(&self.programs);
        let known = programs.get(&program).and_then(Weak::upgrade);
        known.unwrap_or_else(|| {
            let used = Arc::new(program);
            programs.retain(|_, used| used.strong_count() > 0);
            programs.insert(program, Arc::downgrade(&used));
            used
        })
    }

    fn current(&self) -> Option<Arc<Worker>> {
        lock(&self.current)
            .clone()
            .filter(|worker| !worker.is_retired())
    }

    /// A worker that has loaded `program`. Its predecessor ends after the messages that it is handling.
    pub(super) async fn worker(&self, program: Digest) -> Result<Arc<Worker>, Fault> {
        let suitable = || {
            self.current()
                .filter(|worker| worker.programs.contains(&program))
        };
        if let Some(worker) = suitable() {
            return Ok(worker);
        }
        let _replacing = self.replacing.lock().await;
        if let Some(worker) = suitable() {
            return Ok(worker);
        }
        if lock(&self.shared.tasks).is_none() {
            return Err(Fault::Stopped);
        }
        let started = async {
            self.load(program)
                .await?
                .confine(Arc::clone(&self.name))
                .await
        };
        let (worker, serving) = started.await.map_err(|error| Fault::NoWorker {
            detail: error.to_string(),
        })?;
        let mut tasks = lock(&self.shared.tasks);
        let tasks = tasks.as_mut().ok_or(Fault::Stopped)?;
        while tasks.try_join_next().is_some() {}
        tasks.spawn(serving);
        if let Some(previous) = lock(&self.current).replace(Arc::clone(&worker)) {
            previous.retire();
        }
        Ok(worker)
    }

    async fn load(&self, wanted: Digest) -> io::Result<Process> {
        let is_idle_priority = self.shared.is_idle_priority;
        let mut process = Process::start(&self.shared.config, &self.name, is_idle_priority).await?;
        let programs: Vec<_> = (lock(&self.programs).values())
            .filter_map(Weak::upgrade)
            .collect();
        for program in programs {
            match self.shared.artifacts.read(*program).await {
                Ok(artifact) => process.load(*program, artifact).await?,
                Err(reason) if *program == wanted => return Err(io::Error::other(reason)),
                // Its own agents report it, and must not keep the others from running.
                Err(_) => {}
            }
        }
        Ok(process)
    }
}
