//! The parts of a node that programs use.

use std::{fmt, sync::Arc};

use caxton_access::manifests::Manifests;
use caxton_actors::gateway::Gateway;
use caxton_environment::Environment;
use caxton_store::history::logs::Logs;

use crate::{external::External, programs::Wasm};

/// The parts of a node that programs use.
#[derive(Clone)]
pub struct ProgramHost {
    pub wasm: Arc<Wasm>,
    pub gateway: Gateway,
    pub logs: Arc<Logs>,
    pub environment: Arc<Environment>,
    pub manifests: Arc<Manifests>,
    pub external: Arc<External>,
}

impl fmt::Debug for ProgramHost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ProgramHost")
    }
}
