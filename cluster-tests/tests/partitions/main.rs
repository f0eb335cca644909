//! Agents survive the loss of a machine: production clusters of real processes, in network namespaces.

mod backups;
mod faults;
mod operations;

use anyhow::{Context as _, Result};
use caxton_cluster_tests::chaos::{Site, deploy_recorders};

const BINARY: &str = env!("CARGO_BIN_EXE_caxton-under-test");

/// Runs a test on a new cluster with the recorders, from the machine of the clients.
fn on_site<T: Default + Send>(test: impl AsyncFnOnce(&mut Site) -> Result<T> + Send) -> Result<T> {
    let run = async {
        let Some(mut site) = Site::create(BINARY).await? else {
            return Ok(T::default());
        };
        deploy_recorders(&site.operator(0)?)
            .await
            .with_context(|| site.logs())?;
        site.until_healthy().await.with_context(|| site.logs())?;
        test(&mut site).await.with_context(|| site.logs())
    };
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?
        .block_on(run)
}
