//! Programs on this node: stored by hash, compiled once, loaded when an agent needs them.

use std::{
    borrow::Cow,
    collections::{BTreeMap, HashMap, HashSet},
    fmt,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use arc_swap::ArcSwap;
use caxton_actors::ports::{Digest, Version};
use caxton_sandbox::{
    Capacity, CompileError, Compiler, Engine, LIMITS, LimitError, Limits, LoadError, UNLIMITED,
    Workers, WorkersConfig,
};
use caxton_store::{ProgramError, Store};
use futures_util::future::OptionFuture;
use tokio::sync::OnceCell;

use crate::{
    arrivals::Arrivals,
    compiled::CompiledPrograms,
    demos::{DEMOS, Demo},
    runnable::Runnable,
};

/// Loaded programs in the cache; loading one again takes less than 2 ms.
const LOADED_MAX: usize = 512;

/// The defaults of Caxton 0.1 and 0.2 that differ from the current ones. Their versions keep them, because a program may rely on its
/// memory between durable messages, and a waiting run on its budget.
const FORMER_DEFAULTS: [(&str, u64); 3] = [
    ("journal_bytes", 0),
    ("run_calls", UNLIMITED),
    ("run_tokens", UNLIMITED),
];

/// The same for their versions without a journal. Those with one had the current defaults.
const FORMER_DEFAULTS_WITHOUT_JOURNAL: [(&str, u64); 10] = [
    ("wall", 5_000),
    ("cpu", 1_000),
    ("host_calls", 10_000),
    ("copy_bytes", 1 << 20),
    ("kv_value_bytes", 64 << 10),
    ("kv_write_bytes", 1 << 20),
    ("wait", 60_000),
    ("external_calls", 100),
    ("external_bytes", 4 << 20),
    ("model_retries", 0),
];

/// A program was not accepted and not stored.
#[derive(Debug, thiserror::Error)]
pub enum UploadError {
    /// The program cannot run on this node, or does not compile.
    #[error(transparent)]
    Compile(#[from] CompileError),
    /// The program cannot be stored.
    #[error(transparent)]
    Store(#[from] ProgramError),
    /// A demo program inside the binary cannot be unpacked.
    #[error("the demo program inside this binary is damaged: install Caxton again")]
    Demo(#[source] std::io::Error),
    /// The node is stopping.
    #[error("the node is stopping")]
    Stopping,
}

/// A program is not available.
#[derive(Debug, thiserror::Error)]
pub enum ResolveError {
    /// Neither a digest nor a demo.
    #[error("invalid program: expected `sha256:` and 64 hexadecimal digits, or `demo:NAME`")]
    Malformed,
    /// No program with this digest is stored.
    #[error("program `{0}` is not stored on this node: upload it first")]
    UnknownDigest(Digest),
    /// There is no demo with this name.
    #[error("unknown demo; expected one of {}", known.join(", "))]
    UnknownDemo {
        /// The names of all demos.
        known: Vec<&'static str>,
    },
    /// The program could not be compiled or stored.
    #[error(transparent)]
    Upload(#[from] UploadError),
}

/// A program cannot be run.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// Its file is missing or damaged.
    #[error(transparent)]
    Store(#[from] ProgramError),
    /// It no longer compiles.
    #[error(transparent)]
    Compile(#[from] CompileError),
    /// Its compiled form cannot be loaded.
    #[error(transparent)]
    Load(#[from] LoadError),
    /// The node is stopping.
    #[error("the node is stopping")]
    Stopping,
}

/// A program that is stored on the node.
#[derive(Clone, Debug)]
pub struct Uploaded {
    pub digest: Digest,
    pub bytes: u64,
    pub imports: Vec<String>,
    pub cached: bool,
    pub took: Duration,
}

/// The program that a name refers to.
#[derive(Clone, Copy, Debug)]
pub struct Resolved {
    pub digest: Digest,
    pub demo: Option<&'static Demo>,
}

/// Programs of this node.
pub struct Wasm {
    pub arrivals: Arrivals,
    engine: Engine,
    compiler: Compiler,
    store: Arc<Store>,
    compiled: CompiledPrograms,
    /// `None` if programs run in this process.
    workers: Option<Arc<Workers>>,
    /// Limits of this node that differ from the sandbox's defaults.
    defaults: ArcSwap<BTreeMap<String, u64>>,
    /// The setting `agents.memory_bytes_max`.
    memory_bytes_max: usize,
    loaded: Mutex<HashMap<Digest, Arc<OnceCell<Runnable>>>>,
}

impl fmt::Debug for Wasm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Wasm")
            .field("capacity", &self.engine.capacity())
            .finish_non_exhaustive()
    }
}

impl Wasm {
    pub fn new(
        engine: Engine,
        compiler: Compiler,
        store: Arc<Store>,
        defaults: BTreeMap<String, u64>,
        memory_bytes_max: usize,
        workers: Option<WorkersConfig>,
    ) -> Self {
        let compiled = CompiledPrograms {
            compiler: compiler.clone(),
            store: Arc::clone(&store),
        };
        let workers =
            workers.map(|config| Workers::new(config, engine.clone(), Arc::new(compiled.clone())));
        Self {
            arrivals: Arrivals::default(),
            compiled,
            workers: workers.map(Arc::new),
            engine,
            compiler,
            store,
            defaults: ArcSwap::from_pointee(defaults),
            memory_bytes_max,
            loaded: Mutex::default(),
        }
    }

    /// Checks, compiles and stores a program. Uploading it again costs only its hash.
    ///
    /// # Errors
    /// See [`UploadError`].
    pub async fn upload(&self, bytes: Arc<[u8]>) -> Result<Uploaded, UploadError> {
        let compiled = self.compiler.compile(Arc::clone(&bytes)).await?;
        let store = Arc::clone(&self.store);
        let length = u64::try_from(bytes.len()).unwrap_or(u64::MAX);
        let digest = tokio::task::spawn_blocking(move || store.put_program(&bytes))
            .await
            .map_err(|_stopping| UploadError::Stopping)??;
        Ok(Uploaded {
            digest,
            bytes: length,
            imports: compiled.imports,
            cached: compiled.cached,
            took: compiled.took,
        })
    }

    /// Finds the program that `text` names. A demo is unpacked and compiled at its first use.
    ///
    /// # Errors
    /// See [`ResolveError`].
    pub async fn resolve(&self, text: &str) -> Result<Resolved, ResolveError> {
        if let Some(name) = text.strip_prefix("demo:") {
            let demo = Demo::find(name).ok_or_else(|| ResolveError::UnknownDemo {
                known: DEMOS.iter().map(|demo| demo.name).collect(),
            })?;
            let digest = match demo.digest().filter(|digest| self.is_stored(*digest)) {
                Some(digest) => digest,
                None => self.store_demo(demo).await?,
            };
            return Ok(Resolved {
                digest,
                demo: Some(demo),
            });
        }
        let digits = text
            .strip_prefix("sha256:")
            .ok_or(ResolveError::Malformed)?;
        let digest = Digest::from_hex(digits).ok_or(ResolveError::Malformed)?;
        if !self.is_stored(digest) {
            return Err(ResolveError::UnknownDigest(digest));
        }
        let demo = Demo::of(digest);
        Ok(Resolved { digest, demo })
    }

    async fn store_demo(&self, demo: &'static Demo) -> Result<Digest, UploadError> {
        let digest = demo.digest();
        let _arriving = OptionFuture::from(digest.map(|digest| self.arrivals.lock(digest))).await;
        if let Some(digest) = digest.filter(|digest| self.is_stored(*digest)) {
            return Ok(digest);
        }
        let program = tokio::task::spawn_blocking(move || demo.program())
            .await
            .map_err(|_stopping| UploadError::Stopping)?
            .map_err(UploadError::Demo)?;
        Ok(self.upload(program.into()).await?.digest)
    }

    /// The size of a stored program.
    ///
    /// # Errors
    /// Its file cannot be read.
    pub fn bytes(&self, digest: Digest) -> Result<u64, ProgramError> {
        self.store.program_bytes(digest)
    }

    /// Whether a program is stored. If so, it is kept for a while, also if no agent uses it.
    pub fn is_stored(&self, digest: Digest) -> bool {
        self.store.has_program(digest).unwrap_or(false)
    }

    /// Removes unused programs, and compiled programs without a stored source. After a crash the next run
    /// removes the rest.
    pub(crate) async fn collect(&self, in_partitions: HashSet<Digest>) {
        let store = Arc::clone(&self.store);
        let removed =
            tokio::task::spawn_blocking(move || store.collect_programs_except(in_partitions)).await;
        match removed {
            Ok(Ok(removed)) if removed.is_empty() => {}
            Ok(Ok(removed)) => {
                tracing::info!(programs = removed.len(), "removed unused programs");
            }
            Ok(Err(error)) => tracing::warn!(%error, "cannot remove unused programs"),
            Err(_stopping) => return,
        }
        let Ok(stored) = self.store.programs() else {
            return;
        };
        let is_stored = |digest: &Digest| stored.binary_search(digest).is_ok();
        self.loaded
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .retain(|digest, _| is_stored(digest));
        // A program that is being uploaded may not be stored yet; it would only have to be compiled again.
        for compiled in self.compiler.compiled().await.unwrap_or_default() {
            if !is_stored(&compiled)
                && let Err(error) = self.compiler.forget(compiled).await
            {
                tracing::warn!(%error, "cannot remove a compiled program");
            }
        }
    }

    /// The digests of all stored programs.
    ///
    /// # Errors
    /// The folder cannot be read.
    pub fn stored(&self) -> Result<Vec<Digest>, ProgramError> {
        self.store.programs()
    }

    /// The demos inside the binary.
    pub fn demos() -> &'static [Demo] {
        DEMOS
    }

    /// Replaces this node's default limits. Running instances keep theirs.
    pub fn replace_defaults(&self, defaults: BTreeMap<String, u64>) {
        self.defaults.store(Arc::new(defaults));
    }

    /// The limits of an agent: its own, then this node's, then the sandbox's.
    ///
    /// # Errors
    /// A limit is unknown, out of range, or contradicts another.
    pub fn check_limits(&self, own: &BTreeMap<String, u64>) -> Result<Limits, LimitError> {
        let mut all = BTreeMap::clone(&self.defaults.load());
        all.extend(own.iter().map(|(name, value)| (name.clone(), *value)));
        let limits = Limits::checked(all.iter().map(|(name, value)| (name.as_str(), *value)))?;
        let (value, max) = (limits.memory_bytes, self.memory_bytes_max);
        if value > max {
            return Err(LimitError::Memory { value, max });
        }
        Ok(limits)
    }

    /// Whether the deployment of a version, or else this node's configuration, sets a limit.
    pub(crate) fn is_set(&self, version: &Version, name: &str) -> bool {
        version.limits.contains_key(name) || self.defaults.load().contains_key(name)
    }

    /// The limits of a version that replace the defaults: those of its deployment, and the former defaults that it keeps.
    pub fn own_limits<'a>(&self, version: &'a Version) -> Cow<'a, BTreeMap<String, u64>> {
        let mut own = Cow::Borrowed(&version.limits);
        if version.has_current_defaults {
            return own;
        }
        let lower = (self.journal_bytes(version) == 0).then_some(FORMER_DEFAULTS_WITHOUT_JOURNAL);
        for (name, value) in FORMER_DEFAULTS
            .into_iter()
            .chain(lower.into_iter().flatten())
        {
            if !self.is_set(version, name) {
                own.to_mut().insert(name.to_owned(), value);
            }
        }
        own
    }

    /// All limits that apply to a version on this node, by name.
    pub fn limits_in_force(&self, version: &Version) -> BTreeMap<String, u64> {
        let mut limits = self.effective_limits(&self.own_limits(version));
        let journal = u64::try_from(self.journal_bytes(version)).unwrap_or(u64::MAX);
        limits.insert("journal_bytes".to_owned(), journal);
        limits
    }

    /// One limit of a program with these limits of its own.
    fn limit(&self, own: &BTreeMap<String, u64>, name: &str) -> u64 {
        (own.get(name).copied())
            .or_else(|| self.defaults.load().get(name).copied())
            .or_else(|| Limits::default().get(name))
            .unwrap_or_default()
    }

    /// The limit `message_bytes` of a program with these limits of its own.
    pub fn message_bytes(&self, own: &BTreeMap<String, u64>) -> usize {
        usize::try_from(self.limit(own, "message_bytes")).unwrap_or_default()
    }

    /// The limit `journal_bytes` of a version. The node's default does not apply to remote agents.
    pub fn journal_bytes(&self, version: &Version) -> usize {
        let has_journal = if version.is_remote() {
            version.limits.contains_key("journal_bytes")
        } else {
            version.has_current_defaults || self.is_set(version, "journal_bytes")
        };
        if !has_journal {
            return 0;
        }
        usize::try_from(self.limit(&version.limits, "journal_bytes")).unwrap_or_default()
    }

    /// The limit `run_time` of a program with these limits of its own.
    pub fn run_time(&self, own: &BTreeMap<String, u64>) -> Duration {
        Duration::from_millis(self.limit(own, "run_time"))
    }

    /// The same for `memory_bytes`.
    pub fn memory_bytes(&self, own: &BTreeMap<String, u64>) -> u64 {
        self.limit(own, "memory_bytes")
    }

    /// [`Self::check_limits`] as a map of names and values; the defaults if a limit is invalid.
    pub fn effective_limits(&self, own: &BTreeMap<String, u64>) -> BTreeMap<String, u64> {
        let limits = self.check_limits(own).unwrap_or_default();
        LIMITS
            .iter()
            .filter_map(|info| {
                limits
                    .get(info.name)
                    .map(|value| (info.name.to_owned(), value))
            })
            .collect()
    }

    /// How many instances fit on this node, and how many run.
    pub fn capacity(&self) -> Capacity {
        self.engine.capacity()
    }

    /// A program that is ready to start. The first of several callers loads it, and the others wait.
    ///
    /// # Errors
    /// See [`RunError`].
    pub async fn program(&self, digest: Digest) -> Result<Runnable, RunError> {
        let cell = {
            let mut loaded = self.loaded.lock().unwrap_or_else(PoisonError::into_inner);
            if loaded.len() >= LOADED_MAX && !loaded.contains_key(&digest) {
                loaded.clear(); // Running instances keep their programs.
            }
            Arc::clone(loaded.entry(digest).or_default())
        };
        cell.get_or_try_init(|| self.load(digest)).await.cloned()
    }

    async fn load(&self, digest: Digest) -> Result<Runnable, RunError> {
        let compiled = self.compiled.find(digest).await?;
        if let Some(workers) = &self.workers {
            return Ok(Runnable::Isolated(Arc::new(compiled), Arc::clone(workers)));
        }
        let engine = self.engine.clone();
        let load = move || engine.load(&compiled.artifact);
        match tokio::task::spawn_blocking(load)
            .await
            .map_err(|_stopping| RunError::Stopping)?
        {
            Ok(program) => Ok(Runnable::Loaded(program)),
            // The cache may be damaged or outdated: the program itself is stored separately.
            Err(error) => {
                tracing::warn!(program = %digest, %error, "cannot load a compiled program: compiling it again");
                let compiled = self.compiled.compile_again(digest).await?;
                let engine = self.engine.clone();
                let load = move || engine.load(&compiled.artifact);
                let loaded = tokio::task::spawn_blocking(load).await;
                Ok(Runnable::Loaded(
                    loaded.map_err(|_stopping| RunError::Stopping)??,
                ))
            }
        }
    }

    /// The process id of a tenant's worker, if it has one.
    pub fn worker(&self, tenant: &str) -> Option<u32> {
        self.workers.as_ref()?.process(tenant)
    }

    /// Stops the engine's threads and the workers, which ends running instances.
    pub fn stop(&self) {
        self.engine.clone().stop();
        self.workers.iter().for_each(|workers| workers.stop());
    }
}
