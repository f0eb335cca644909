//! Agents survive the loss of a machine: production clusters of real processes, in network namespaces.

mod advice;
mod backups;
mod entities;
mod entity_api;
mod faults;
mod lost_shards;
mod operations;
mod reports;
mod ring;
mod shards;
mod splits;

use anyhow::{Result, anyhow};
use caxton_cli::error::CliError;
use caxton_cluster_tests::chaos::{Site, deploy_recorders};

use crate::{binary, core_for_a_site};

/// Runs a test on a new cluster with the recorders, from the machine of the clients.
fn on_site<T: Default + Send>(test: impl AsyncFnOnce(&mut Site) -> Result<T> + Send) -> Result<T> {
    let run = async {
        let _core = core_for_a_site().await;
        let Some(mut site) = Site::create(binary()).await? else {
            return Ok(T::default());
        };
        let tested = async {
            deploy_recorders(&site.operator(0)?).await?;
            site.until_healthy().await?;
            test(&mut site).await
        };
        // The cause comes first, because the logs are long.
        let result = tested.await;
        result.map_err(|error| {
            let why = error.downcast_ref::<CliError>().map(|error| &error.why);
            anyhow!("{error:#} {why:?}\n{}", site.logs())
        })
    };
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?
        .block_on(run)
}
