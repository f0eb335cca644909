//! Removes unused programs: at the start, after changes that may have freed some, and periodically for those
//! that had to be kept a while longer.

use std::{collections::HashSet, sync::Arc, time::Duration};

use caxton_actors::ports::Digest;
use tokio::{
    sync::Notify,
    time::{Instant, sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use crate::programs::Wasm;

/// The longest time between two runs.
const COLLECT_EVERY: Duration = Duration::from_secs(10 * 60);

/// Removes unused programs until `stop`, periodically and whenever `freed` is notified. `in_partitions` returns those
/// that the copies of partitions use, or `None` if it cannot tell.
pub async fn collect(
    wasm: Arc<Wasm>,
    in_partitions: impl Fn() -> Option<HashSet<Digest>>,
    freed: Arc<Notify>,
    stop: CancellationToken,
) {
    let collecting = async {
        loop {
            let begun = Instant::now();
            if let Some(used) = in_partitions() {
                wasm.collect(used).await;
            }
            // A run reads all agents. While many are updated or removed, that takes at most a twentieth of a core.
            sleep((20 * begun.elapsed()).min(COLLECT_EVERY)).await;
            let _either = timeout(COLLECT_EVERY, freed.notified()).await;
        }
    };
    stop.run_until_cancelled(collecting).await;
}
