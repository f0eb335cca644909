//! A compiled program that is loaded and can be started many times.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use wasmtime::Store;
use wasmtime::component::Component;

use crate::artifact::{Artifact, ReadError};
use crate::bindings::AgentPre;
use crate::capacity::{Needs, ProgramPermit, Reservation};
use crate::engine::Engine;
use crate::fault::Fault;
use crate::host::Host;
use crate::instance::{Instance, Live};
use crate::lane::LaneStopped;
use crate::limits::Limits;
use crate::link;
use crate::state::State;
use caxton_capabilities::Digest;

/// Resource handles of the component model in one program: those of WASI, and those that a component creates itself.
const HANDLES_MAX: usize = 1_000;

/// The program cannot be loaded.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// The file cannot be read.
    #[error("reading artifact `{path}`")]
    Read {
        /// The artifact.
        path: PathBuf,
        /// The system's error.
        source: std::io::Error,
    },
    /// The file is damaged: compile the program again.
    #[error("artifact `{path}` is damaged")]
    Damaged {
        /// The artifact.
        path: PathBuf,
    },
    /// The artifact is intact, but this engine cannot use it.
    #[error("artifact `{path}` is not compatible with this engine")]
    Unfit {
        /// The artifact.
        path: PathBuf,
        /// wasmtime's error.
        source: wasmtime::Error,
    },
    /// Too many distinct programs are loaded.
    #[error("this node has reached its limit of {max} loaded programs")]
    AtCapacity {
        /// The limit.
        max: usize,
    },
}

/// A loaded program. Cheap to clone.
#[derive(Clone)]
pub struct Program {
    shared: Arc<Shared>,
}

struct Shared {
    engine: Engine,
    pre: AgentPre<State>,
    digest: Digest,
    needs: Needs,
    imports: Vec<String>,
    argument: Option<Arc<str>>,
    // Last: released after the code is dropped.
    _permit: ProgramPermit,
}

impl std::fmt::Debug for Program {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Program")
            .field("digest", &self.shared.digest)
            .field("needs", &self.shared.needs)
            .finish_non_exhaustive()
    }
}

impl Program {
    pub(crate) fn load(engine: &Engine, path: &Path) -> Result<Self, LoadError> {
        let bytes = caxton_files::data_file::read(path).map_err(|source| LoadError::Read {
            path: path.to_owned(),
            source,
        })?;
        Self::of_bytes(engine, &bytes, path)
    }

    /// Loads the content of an artifact. Errors name it by `path`.
    pub(crate) fn of_bytes(engine: &Engine, bytes: &[u8], path: &Path) -> Result<Self, LoadError> {
        let permit = engine.inner.rooms.enter_program();
        let permit = permit.map_err(|max| LoadError::AtCapacity { max })?;
        let artifact = Artifact::read(bytes).map_err(|ReadError| LoadError::Damaged {
            path: path.to_owned(),
        })?;
        let unfit = |source| LoadError::Unfit {
            path: path.to_owned(),
            source,
        };
        let component = deserialize(&engine.inner.wasm, &artifact).map_err(unfit)?;
        let linked = link::resolve(&engine.inner.linker, &component);
        let pre = linked.and_then(AgentPre::new).map_err(unfit)?;
        Ok(Self {
            shared: Arc::new(Shared {
                engine: engine.clone(),
                pre,
                digest: artifact.about.digest,
                needs: artifact.about.needs,
                imports: artifact.about.imports,
                argument: artifact.about.argument,
                _permit: permit,
            }),
        })
    }

    /// Creates the images of its memories now, which the first instance would do otherwise.
    pub(crate) fn prepare_memory(&self) -> Result<(), String> {
        let component = self.shared.pre.instance_pre().component();
        component
            .initialize_copy_on_write_image()
            .map_err(|error| format!("{error:#}"))
    }

    /// SHA-256 of the program's bytes as deployed.
    #[must_use]
    pub fn digest(&self) -> Digest {
        self.shared.digest
    }

    /// The resources that one instance needs.
    #[must_use]
    pub fn needs(&self) -> Needs {
        self.shared.needs
    }

    /// The interfaces that it imports.
    #[must_use]
    pub fn imports(&self) -> &[String] {
        &self.shared.imports
    }

    pub(crate) fn engine(&self) -> &Engine {
        &self.shared.engine
    }

    /// Starts an instance: reserves resources, creates its memories and runs its start functions under `limits`. The
    /// program can read the variables of `environment`, and no others.
    ///
    /// # Errors
    /// The node has no capacity, or the program did not start. Nothing is left running.
    ///
    /// # Cancel safety
    /// Dropping the future drops the instance.
    pub async fn start(
        &self,
        limits: Arc<Limits>,
        environment: Arc<BTreeMap<String, String>>,
        host: Arc<dyn Host>,
    ) -> Result<Instance, Fault> {
        let reservation = self.reserve()?;
        self.start_in(&reservation, limits, environment, host).await
    }

    /// Reserves the resources of one instance.
    ///
    /// # Errors
    /// The node has no capacity.
    pub fn reserve(&self) -> Result<Reservation, Fault> {
        let permit = self.shared.engine.inner.rooms.enter(&self.shared.needs)?;
        Ok(Reservation {
            permit: Arc::new(permit),
            _in_workers: None,
        })
    }

    /// As [`Self::start`], in a reservation of this program whose last instance MUST have ended.
    ///
    /// # Errors
    /// The program did not start.
    pub async fn start_in(
        &self,
        reservation: &Reservation,
        limits: Arc<Limits>,
        environment: Arc<BTreeMap<String, String>>,
        host: Arc<dyn Host>,
    ) -> Result<Instance, Fault> {
        let engine = &self.shared.engine.inner;
        let permit = Arc::clone(&reservation.permit);
        let running = engine.ticker.enter().ok_or(Fault::Stopped)?;
        let mut store = Store::new(&engine.wasm, State::new(host, limits, environment));
        store.data_mut().argument.clone_from(&self.shared.argument);
        guard(&mut store);
        store.data_mut().begin(crate::clock::now());
        let clock = Arc::clone(&store.data().clock);
        let program = self.clone();
        let work = Box::pin(async move {
            let started = program.shared.pre.instantiate_async(&mut store).await;
            drop(running);
            let state = store.data_mut();
            let started = started.map_err(|error| start_fault(state, &error));
            state.end();
            started.map(|agent| Live::new(store, agent, permit))
        });
        let ran = engine.lane.run(&clock, false, work).await;
        let live = ran.map_err(|LaneStopped| Fault::Stopped)?.output?;
        Ok(Instance::new(self.clone(), live))
    }
}

/// Installs all limits of the store, before any code of the program runs.
fn guard(store: &mut Store<State>) {
    store.limiter(|state| state);
    store.set_hostcall_fuel(store.data().limits.copy_bytes);
    store.set_max_component_handles(HANDLES_MAX);
    store.set_epoch_deadline(1);
    store.epoch_deadline_callback(|mut context| {
        if context.data_mut().must_end() {
            return Ok(wasmtime::UpdateDeadline::Interrupt);
        }
        let pause = Box::pin(tokio::task::yield_now());
        Ok(wasmtime::UpdateDeadline::YieldCustom(1, pause))
    });
}

/// Converts the error of a failed start: errors other than traps concern the program's structure.
fn start_fault(state: &mut State, error: &wasmtime::Error) -> Fault {
    let is_trap = error.is::<wasmtime::Trap>();
    match state.fault(error) {
        Fault::Trap { code, .. } if !is_trap => Fault::Start { detail: code },
        fault => fault,
    }
}

#[expect(
    unsafe_code,
    reason = "wasmtime cannot verify machine code; soundness depends on its origin"
)]
fn deserialize(engine: &wasmtime::Engine, artifact: &Artifact<'_>) -> wasmtime::Result<Component> {
    // SECURITY: an attacker who can make us load an artifact runs machine code in this process. Three things prevent
    // it: artifacts come only from our own compile child (precompiled input is refused), they are stored in
    // a folder that only this user can write to, and `Artifact::read` has verified the SHA-256 of exactly these
    // bytes. The hash detects damage; it does not protect against an attacker who can write as this user.
    // SAFETY: the bytes are what `Component::serialize` wrote in our child, and wasmtime itself compares
    // its version and the engine's settings.
    unsafe { Component::deserialize(engine, artifact.code) }
}
