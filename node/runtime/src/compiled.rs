//! The compiled form of stored programs, which is made again if the cache has lost it.

use std::sync::Arc;

use caxton_actors::ports::Digest;
use caxton_sandbox::{Artifacts, Compiled, Compiler};
use caxton_store::Store;
use futures_util::future::BoxFuture;
use tokio::task::spawn_blocking;

use crate::programs::RunError;

#[derive(Clone)]
pub(crate) struct CompiledPrograms {
    pub(crate) compiler: Compiler,
    pub(crate) store: Arc<Store>,
}

impl CompiledPrograms {
    pub(crate) async fn find(&self, digest: Digest) -> Result<Compiled, RunError> {
        match self.compiler.find_compiled(digest).await? {
            Some(compiled) => Ok(compiled),
            None => self.compile_again(digest).await,
        }
    }

    pub(crate) async fn compile_again(&self, digest: Digest) -> Result<Compiled, RunError> {
        let store = Arc::clone(&self.store);
        let bytes = spawn_blocking(move || store.program(digest))
            .await
            .map_err(|_stopping| RunError::Stopping)??;
        Ok(self.compiler.compile(bytes.into()).await?)
    }
}

impl Artifacts for CompiledPrograms {
    fn read(&self, program: Digest) -> BoxFuture<'_, Result<Vec<u8>, String>> {
        Box::pin(async move {
            let cached = self.compiler.find_compiled(program).await;
            let compiled = if let Some(compiled) = cached.map_err(|error| error.to_string())? {
                compiled
            } else {
                tracing::warn!(%program, "a new worker waits while a program is compiled again: compile.cache_bytes_max may be too low");
                self.compile_again(program)
                    .await
                    .map_err(|error| error.to_string())?
            };
            let read = spawn_blocking(move || compiled.read()).await;
            let read = read.map_err(|_stopping| RunError::Stopping.to_string())?;
            read.map_err(|error| format!("cannot read compiled program `{program}`: {error}"))
        })
    }
}
