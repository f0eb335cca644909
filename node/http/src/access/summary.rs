//! What the health checks need of all API keys and secrets.
//!
//! SECURITY: `/health/ready` needs no credential, so a request must not cost more as the access state grows.

use std::{sync::Arc, time::SystemTime};

use arc_swap::ArcSwap;
use caxton_cluster::checks::{SecretCounts, Validity, facts::of_keys};

use crate::app::App;

/// Rows that a request reads. With more of them it gets the summary of the last periodic check.
const ROWS_READ_MAX: usize = 1_000;
/// API keys in a summary. Each is a series in `/metrics`.
const KEYS_MAX: usize = 4_096;

#[derive(Debug, Default)]
pub(crate) struct AccessSummary {
    pub(crate) keys: Vec<Validity>,
    pub(crate) secrets: Option<SecretCounts>,
}

impl AccessSummary {
    /// Reads all rows.
    pub(crate) fn read(app: &App) -> Self {
        let keys = of_keys(&app.access.in_force().access).collect();
        Self {
            keys: next_to_expire(keys, app.environment.now()),
            secrets: app.external.secret_counts(),
        }
    }
}

/// Expired keys are the first to be left out: they are no fault.
fn next_to_expire(mut keys: Vec<Validity>, now: SystemTime) -> Vec<Validity> {
    if keys.len() > KEYS_MAX {
        keys.select_nth_unstable_by_key(KEYS_MAX, |key| (key.not_after < now, key.not_after));
        keys.truncate(KEYS_MAX);
        keys.shrink_to_fit();
    }
    keys
}

/// The summary of the last periodic check.
#[derive(Debug, Default)]
pub(crate) struct LastSummary(ArcSwap<AccessSummary>);

impl LastSummary {
    pub(crate) fn replace(&self, summary: AccessSummary) {
        self.0.store(Arc::new(summary));
    }

    /// The summary for a request.
    pub(crate) fn get(&self, app: &App) -> Arc<AccessSummary> {
        let access = &app.access.in_force().access;
        let rows = access.keys.len() + access.secrets.len();
        self.or_read(rows, || AccessSummary::read(app))
    }

    fn or_read(&self, rows: usize, read: impl FnOnce() -> AccessSummary) -> Arc<AccessSummary> {
        if rows > ROWS_READ_MAX {
            self.0.load_full()
        } else {
            Arc::new(read())
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use caxton_cluster::checks::Kind;

    use super::*;

    #[test]
    fn summary_keeps_the_keys_that_expire_next() {
        let at = |second| UNIX_EPOCH + Duration::from_secs(second);
        let keys = (0..20_000)
            .rev()
            .map(|end| Validity::new(Kind::ApiKey, at(end)));
        let kept = next_to_expire(keys.collect(), at(10_000));
        let ends = || kept.iter().map(|key| key.not_after);
        assert_eq!(
            (ends().min(), ends().max()),
            (Some(at(10_000)), Some(at(14_095)))
        );
    }

    #[test]
    fn request_reads_few_rows_and_never_many() {
        let of = |all| AccessSummary {
            keys: Vec::new(),
            secrets: Some(SecretCounts {
                all,
                ..SecretCounts::default()
            }),
        };
        let last = LastSummary::default();
        last.replace(of(1));
        let seen = |rows| last.or_read(rows, || of(2)).secrets.unwrap().all;
        assert_eq!((seen(1_000), seen(1_001)), (2, 1));
    }
}
