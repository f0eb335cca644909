//! Compiles programs to machine code, each in a short-lived child process.
//!
//! A megabyte of hostile wasm can keep a compiler busy for twenty seconds or make it use gigabytes, and a
//! bug in the compiler would be a bug in the node. So the node never parses such bytes: it starts a child process,
//! sends it the program, waits within limits, and receives a report and the code.
//!
//! The machine code itself cannot be verified. The child's confinement limits what a hostile program can do while it is
//! compiled; the result is as trustworthy as Cranelift.

mod argument;
mod cache;
mod check;
mod child;
pub(crate) mod confine;
#[cfg(any(test, fuzzing))]
#[path = "../../fuzz/answer.rs"]
pub(crate) mod fuzz_answer;
#[cfg(any(test, fuzzing))]
#[path = "../../fuzz/program.rs"]
pub(crate) mod fuzz_program;
mod process;
mod protocol;
mod refusal;

use std::ffi::OsString;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::sync::Semaphore;

pub use child::compile_child;
pub use confine::Confined;
pub use refusal::Refusal;

use crate::artifact::About;
use crate::capacity::Needs;
use crate::clock;
use crate::engine;
use cache::Cache;
use caxton_capabilities::Digest;
use process::Answer;

/// Limits of one compilation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CompileLimits {
    /// Processor time of the child, all its threads together.
    pub cpu: Duration,
    /// Time from start to end of the child.
    pub wall: Duration,
    /// Address space of the child, in bytes.
    pub address_space: u64,
    /// The largest program, in bytes.
    pub wasm_bytes_max: u64,
    /// The largest result, in bytes: machine code is two to four times its wasm.
    pub artifact_bytes_max: u64,
}

impl Default for CompileLimits {
    /// For the largest programs of common toolchains: 18 MB of Python take 10 s of processor time, and
    /// more wall time on a busy machine.
    fn default() -> Self {
        Self {
            cpu: Duration::from_secs(30),
            wall: Duration::from_secs(90),
            address_space: 3 << 30,
            wasm_bytes_max: 32 << 20,
            artifact_bytes_max: 128 << 20,
        }
    }
}

/// Configuration of the compiler.
#[derive(Clone, Debug)]
pub struct CompilerConfig {
    /// The executable to start as a child; it must call [`compile_child`].
    pub exe: PathBuf,
    /// Its arguments.
    pub args: Vec<OsString>,
    /// Folder of compiled programs; created if needed, with access only for this user.
    pub cache: PathBuf,
    /// Size limit of that folder; the least recently used programs are evicted first.
    pub cache_bytes_max: u64,
    /// Children that may run at the same time. Each may use all cores for a short time.
    pub at_once: usize,
    /// Programs that may wait for a child, each with its bytes in memory.
    pub queue: usize,
    /// Limits of one compilation.
    pub limits: CompileLimits,
}

/// A compiled program.
#[derive(Clone, Debug)]
pub struct Compiled {
    /// SHA-256 of the program's bytes.
    pub digest: Digest,
    /// The file of the compiled program, for [`crate::Engine::load`].
    pub artifact: PathBuf,
    /// Whether it was already in the cache.
    pub cached: bool,
    /// The resources that one instance needs.
    pub needs: Needs,
    /// The interfaces it imports.
    pub imports: Vec<String>,
    /// The active layers of confinement; `None` if the program was cached.
    pub confined: Option<Confined>,
    /// Time from the call to the result.
    pub took: Duration,
}

impl Compiled {
    fn of_cache((artifact, about): (PathBuf, About), begun: std::time::Instant) -> Self {
        Self {
            digest: about.digest,
            artifact,
            cached: true,
            needs: about.needs,
            imports: about.imports,
            confined: None,
            took: clock::now().saturating_duration_since(begun),
        }
    }

    /// The content of the artifact, for a worker. Blocks.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn read(&self) -> std::io::Result<Vec<u8>> {
        caxton_files::data_file::read(&self.artifact)
    }
}

/// The compiler cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum OpenCompilerError {
    /// The folder cannot be created or accessed.
    #[error("opening the program cache `{path}`")]
    Cache {
        /// The folder.
        path: PathBuf,
        /// The system's error.
        source: std::io::Error,
    },
    /// wasmtime does not support this machine.
    #[error("creating a compiler for this machine")]
    Engine {
        /// wasmtime's error.
        source: wasmtime::Error,
    },
}

/// A program was not compiled. The cache is unchanged.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CompileError {
    /// The program was refused; its author can fix it.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// Compiling the program exceeds a limit.
    #[error("compiling the program exceeds the limit `{limit}`: {max}")]
    TooExpensive {
        /// `cpu`, `wall`, `memory`, `stack` or `result`.
        limit: &'static str,
        /// The limit's value, with its unit.
        max: String,
    },
    /// Too many programs are waiting: try again later.
    #[error("too many programs are waiting to be compiled ({waiting}): try again later")]
    Busy {
        /// How many there are.
        waiting: usize,
    },
    /// The child failed for a reason unrelated to the program.
    #[error("the compiler process failed: {detail}")]
    ChildFailed {
        /// Exit status and error output, on one line.
        detail: String,
    },
    /// The child could not be started, or a pipe to it failed.
    #[error("running the compiler process")]
    Child {
        /// The system's error.
        source: std::io::Error,
    },
    /// The program could not be written to the cache, or removed from it.
    #[error("updating program `{digest}` in the cache")]
    Cache {
        /// The program.
        digest: Digest,
        /// The system's error.
        source: std::io::Error,
    },
}

impl CompileError {
    /// A stable word for the API, metrics and audit records.
    #[must_use]
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Refused(refusal) => refusal.kind(),
            Self::TooExpensive { .. } => "too-expensive",
            Self::Busy { .. } => "busy",
            Self::ChildFailed { .. } | Self::Child { .. } => "child-failed",
            Self::Cache { .. } => "cache",
        }
    }
}

/// Compiles programs. Cheap to clone; all clones share one queue and one cache.
#[derive(Clone, Debug)]
pub struct Compiler {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    config: CompilerConfig,
    cache: Cache,
    children: Semaphore,
    waiting: AtomicUsize,
}

/// A program, divided at its argument.
struct Parts {
    digest: Digest,
    /// What is compiled.
    wasm: Arc<[u8]>,
    /// Its digest, if the program has an argument.
    base: Option<Digest>,
    argument: Option<Arc<str>>,
}

impl Parts {
    fn of(wasm: Arc<[u8]>) -> Result<Self, Refusal> {
        let split = argument::split(&wasm)?;
        Ok(Self {
            digest: Digest::of(&wasm),
            base: split.map(|(base, _)| Digest::of(base)),
            argument: split.map(|(_, text)| text.into()),
            wasm: split.map_or_else(|| Arc::clone(&wasm), |(base, _)| base.into()),
        })
    }
}

/// A slot in the queue, released when dropped.
struct QueueSlot<'a>(&'a AtomicUsize);

impl Drop for QueueSlot<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::AcqRel);
    }
}

impl Compiler {
    /// Opens the cache. No process is started yet.
    ///
    /// # Errors
    /// The cache cannot be opened, or wasmtime does not support this machine.
    pub fn new(config: CompilerConfig) -> Result<Self, OpenCompilerError> {
        let engine = engine::compiling_engine();
        let engine = engine.map_err(|source| OpenCompilerError::Engine { source })?;
        let opened = Cache::open(config.cache.clone(), config.cache_bytes_max, &engine);
        let cache = opened.map_err(|source| {
            let path = config.cache.clone();
            OpenCompilerError::Cache { path, source }
        })?;
        Ok(Self {
            shared: Arc::new(Shared {
                children: Semaphore::new(config.at_once.max(1)),
                waiting: AtomicUsize::new(0),
                cache,
                config,
            }),
        })
    }

    /// Compiles `wasm`, or finds it in the cache.
    ///
    /// # Errors
    /// The program is refused or too expensive, the queue is full, or the child failed.
    ///
    /// # Cancel safety
    /// Dropping the future kills the child.
    pub async fn compile(&self, wasm: Arc<[u8]>) -> Result<Compiled, CompileError> {
        let begun = clock::now();
        self.precheck(&wasm)?;
        let Parts {
            digest,
            wasm,
            base,
            argument,
        } = self.blocking(move |_| Parts::of(wasm)).await??;
        if let Some(found) = self.find(digest, begun).await? {
            return Ok(found);
        }
        if let Some(base) = base {
            let argument = argument.clone();
            let derived = self.blocking(move |shared| shared.cache.derive(base, digest, argument));
            if let Some(kept) = derived.await? {
                let kept = kept.map_err(|source| CompileError::Cache { digest, source })?;
                return Ok(Compiled::of_cache(kept, begun));
            }
        }
        let place = self.queue()?;
        let child = self.shared.children.acquire().await;
        drop(place);
        // The semaphore is never closed; an error would only mean one more child.
        let _child = child.ok();
        // An earlier request in the queue may have compiled the same program.
        if let Some(found) = self.find(digest, begun).await? {
            return Ok(found);
        }
        let Answer {
            report,
            bytes,
            code,
        } = process::run(&self.shared.config, wasm).await?;
        let accepted = report.verdict?;
        let about = About {
            digest,
            needs: accepted.needs,
            imports: accepted.imports.clone(),
            argument,
        };
        let kept = self
            .blocking(move |shared| {
                let code = bytes.get(code).unwrap_or_default();
                shared.cache.keep(about, base, code)
            })
            .await?;
        let artifact = kept.map_err(|source| CompileError::Cache { digest, source })?;
        Ok(Compiled {
            digest,
            artifact,
            cached: false,
            needs: accepted.needs,
            imports: accepted.imports,
            confined: Some(report.confined),
            took: clock::now().saturating_duration_since(begun),
        })
    }

    /// The cached program with this digest, compiled by this version for this machine.
    ///
    /// # Errors
    /// The runtime is shutting down.
    pub async fn find_compiled(&self, digest: Digest) -> Result<Option<Compiled>, CompileError> {
        self.find(digest, clock::now()).await
    }

    /// The cached programs, in no particular order.
    ///
    /// # Errors
    /// The runtime is shutting down.
    pub async fn compiled(&self) -> Result<Vec<Digest>, CompileError> {
        let listed = self.blocking(|shared| shared.cache.list()).await?;
        listed.map_err(|source| CompileError::Child { source })
    }

    /// Removes a program from the cache; `false` if it was not cached. Running instances are not affected.
    ///
    /// # Errors
    /// The file cannot be removed.
    pub async fn forget(&self, digest: Digest) -> Result<bool, CompileError> {
        let forgotten = self
            .blocking(move |shared| shared.cache.forget(digest))
            .await?;
        forgotten.map_err(|source| CompileError::Cache { digest, source })
    }

    /// The checks that need no parsing and therefore no child.
    fn precheck(&self, wasm: &[u8]) -> Result<(), Refusal> {
        let bytes = u64::try_from(wasm.len()).unwrap_or(u64::MAX);
        let max = self.shared.config.limits.wasm_bytes_max;
        if bytes > max {
            return Err(Refusal::TooLarge { bytes, max });
        }
        // SECURITY: foreign machine code is refused before anything else reads it.
        if wasm.starts_with(b"\x7fELF") || wasmtime::Engine::detect_precompiled(wasm).is_some() {
            return Err(Refusal::Precompiled);
        }
        if !wasm.starts_with(b"\0asm") {
            return Err(Refusal::NotWasm);
        }
        Ok(())
    }

    fn queue(&self) -> Result<QueueSlot<'_>, CompileError> {
        let waiting = &self.shared.waiting;
        let before = waiting.fetch_add(1, Ordering::AcqRel);
        let place = QueueSlot(waiting);
        let most = self.shared.config.queue;
        // Only programs that wait for a child count towards the queue's limit.
        if before >= most && self.shared.children.available_permits() == 0 {
            return Err(CompileError::Busy { waiting: before });
        }
        Ok(place)
    }

    async fn find(
        &self,
        digest: Digest,
        begun: std::time::Instant,
    ) -> Result<Option<Compiled>, CompileError> {
        let found = self
            .blocking(move |shared| shared.cache.find(digest))
            .await?;
        Ok(found.map(|found| Compiled::of_cache(found, begun)))
    }

    /// Runs slow work on a thread for blocking tasks.
    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Shared) -> T + Send + 'static,
    ) -> Result<T, CompileError> {
        let shared = Arc::clone(&self.shared);
        let task = tokio::task::spawn_blocking(move || work(&shared));
        task.await.map_err(|error| CompileError::Child {
            source: std::io::Error::other(error),
        })
    }
}
