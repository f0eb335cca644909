//! What handlers may know of the node without a permit.

use std::{
    path::Path,
    sync::Arc,
    time::{Duration, SystemTime},
};

use caxton_actors::ports::Ids as _;
use caxton_capabilities::{Name, TraceId};
use caxton_cluster::checks::{Check, Facts, judge};
use caxton_config::Config;
use caxton_files::full_disk::RESERVE_BYTES;

use super::HandlerContext;
use crate::{app::About, extract::Caller, limits::Limits, report::observe};

/// How long the free space of the disk is taken as unchanged, in nanoseconds. Meanwhile messages write a few megabytes.
const SPACE_NS: u64 = 100_000_000;

impl HandlerContext {
    /// Runs a task for a client that authenticates with a session token, until the node stops.
    pub(crate) fn serve_for_devices<F: Future<Output = ()> + Send + 'static>(
        &self,
        task: impl FnOnce(Arc<caxton_devices::Devices>) -> F,
    ) -> crate::problem::Answer<()> {
        let devices = self.app.devices.clone().ok_or_else(|| {
            crate::problem::Failure::not_found("a node outside any cluster has no sessions")
        })?;
        self.app.tasks.spawn(
            self.app
                .stop
                .clone()
                .run_until_cancelled_owned(task(devices)),
        );
        Ok(())
    }

    /// Facts about the node that every authenticated caller may read.
    pub(crate) fn about(&self) -> &About {
        &self.app.about
    }

    /// Root certificates that clients must trust, PEM.
    pub(crate) fn trusted_roots(&self) -> String {
        self.app.identity.roots().pem
    }

    /// An error for an authenticated caller, with what the node knows of its cause.
    pub(crate) fn explained(&self, failure: crate::problem::Failure) -> crate::problem::Failure {
        crate::obstacles::explained(failure, self.app.cluster.as_deref())
    }

    /// The configuration.
    pub(crate) fn config(&self) -> &Config {
        &self.app.config
    }

    /// The results of the readiness checks.
    pub(crate) fn checks(&self) -> Vec<Check> {
        judge(&self.facts())
    }

    /// The facts that the checks are based on.
    pub(crate) fn facts(&self) -> Facts {
        let access = self.access_summary.get(&self.app);
        let logins = self.credentials.logins();
        observe(&self.app, &access, logins.as_deref(), self.disk.usage())
    }

    /// The rate limits as configured now. After a change of the configuration all counters start at zero.
    pub(crate) fn limits(&self) -> Arc<Limits> {
        let config = &self.app.config.api.limits;
        let held = self.limits.load_full();
        if held.config() == config {
            return held;
        }
        let next = Arc::new(Limits::new(config));
        self.limits.store(Arc::clone(&next));
        next
    }

    /// The owner of the node, for whom it was founded.
    pub(crate) fn owner(&self) -> Name {
        self.app.access.owner().clone()
    }

    /// The roles of the caller.
    pub(crate) fn roles(&self, caller: &Caller) -> Vec<String> {
        let in_force = self.app.access.in_force();
        let operators = &in_force.access.operators;
        let row = operators.get(&caller.key_owner.operator);
        row.map_or_else(Vec::new, |row| {
            in_force
                .access
                .roles_of(row)
                .iter()
                .map(ToString::to_string)
                .collect()
        })
    }

    /// A new trace id.
    pub(crate) fn fresh_trace(&self) -> TraceId {
        self.app.environment.trace()
    }

    /// The wall-clock time.
    pub(crate) fn now(&self) -> SystemTime {
        self.app.environment.now()
    }

    /// Nanoseconds since the start. They never go back, even if the wall clock is set back.
    pub(crate) fn now_ns(&self) -> u64 {
        u64::try_from(self.begun.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }

    /// Whether more messages would use the disk space that operators need.
    pub(crate) fn is_disk_full(&self) -> bool {
        let (data, period) = (Path::new(&self.app.about.data), self.now_ns() / SPACE_NS);
        self.space.has_less(data, RESERVE_BYTES / 2, period)
    }

    /// Whether this node was removed from its cluster, or its certificate was revoked.
    pub(crate) fn is_excluded(&self) -> bool {
        let cluster = self.app.cluster.as_ref();
        cluster.is_some_and(|cluster| cluster.failing_checks.is_excluded())
    }

    /// How long a body may pause while it is received.
    pub(crate) fn body_pause(&self) -> Duration {
        self.app.config.api.header_timeout
    }
}
