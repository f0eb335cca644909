//! Suspends an agent: its program does not run while its tenant is blocked, its version revoked or all programs frozen.
//! Messages wait in its mailbox and in the ledger meanwhile.

use std::{sync::Arc, time::Duration};

use caxton_capabilities::{Quota, Reason, Trust};
use tokio::time::{Instant, sleep, timeout};

use super::{
    actor::{AgentArguments, AgentState},
    core::Job,
};
use crate::{envelope::Step, ports::Desired};

/// How long a reaction may delay the handover of its partition. Then it is discarded, and the next leader repeats it.
const HANDOVER_GRACE: Duration = Duration::from_millis(10);

impl AgentState {
    /// Why the program must not run now; `None` if it may.
    pub(super) fn is_held(&self) -> Option<Reason> {
        let parts = self.arguments.gateway.parts();
        let trust = parts.trust.now();
        let address = &self.arguments.port.address;
        trust.snapshot().stops(address, self.version.number)
    }

    /// Whether the program may run now, with the version in use.
    pub(super) fn may_run(&mut self) -> bool {
        self.adopt();
        self.is_held().is_none() && self.owes().is_none() && !self.is_handed_over()
    }

    /// Waits until the program may run. Returns `false` if the agent is to stop before that.
    ///
    /// # Cancel safety
    /// Safe: the function only waits.
    pub(super) async fn released(&mut self, job: &Job) -> bool {
        let (mut trust, mut recorded) = (None, false);
        let port = Arc::clone(&self.arguments.port);
        while !self.is_handed_over() {
            self.adopt();
            let Some(reason) = self.is_held() else {
                match self.owes() {
                    Some(wait) => drop(timeout(wait, port.home.closed()).await),
                    None => return true,
                }
                continue;
            };
            // Whatever the instance was doing is discarded, without effect.
            self.end_instances();
            if !recorded {
                recorded = true;
                let step = Step::Failed {
                    kind: "held",
                    reason: reason.to_string(),
                    retry: true,
                };
                self.arguments.gateway.record(&job.envelope, step);
            }
            // A stop does not wait for a suspended agent. Durable messages stay in the ledger for the next incarnation.
            if port.desired() == Desired::Stopped || self.arguments.gateway.is_draining() {
                return false;
            }
            let published = &self.arguments.gateway.parts().trust;
            // Cloned after the check above, so the first wait may end at once, but no change is missed.
            let trust = trust.get_or_insert_with(|| published.clone());
            tokio::select! {
                _ = trust.changed() => {}
                () = port.changed.notified() => {}
                () = self.arguments.gateway.drained() => {}
                () = port.home.closed() => {}
            }
        }
        false
    }

    pub(super) fn quota(&self) -> Quota {
        let parts = self.arguments.gateway.parts();
        let tenant = &self.arguments.port.address.tenant;
        parts.trust.now().snapshot().quota(tenant)
    }

    /// How long the tenant's programs must pause, because they exceeded their quota of processor time.
    fn owes(&self) -> Option<Duration> {
        self.quota().cpu_ms_per_s?;
        self.arguments.port.budget.cpu.wait(Instant::now())
    }

    /// Counts processor time towards the tenant's quota.
    pub(super) fn used(&self, cpu: Duration) {
        if let Some(ms_per_s) = self.quota().cpu_ms_per_s {
            let meter = &self.arguments.port.budget.cpu;
            meter.used(cpu, ms_per_s, Instant::now());
        }
    }

    /// Checks that a queued message is still permitted: the sender may have been revoked meanwhile.
    pub(super) fn is_still_permitted(&self, job: &Job) -> Result<(), String> {
        let gateway = &self.arguments.gateway;
        if job.epoch == gateway.epoch() {
            return Ok(());
        }
        let permitted = gateway.still_permits(&job.envelope);
        permitted.map_err(|denied| denied.to_string())
    }
}

/// Waits until version `number` of the program must no longer run on this node.
///
/// # Cancel safety
/// Safe: the function only waits.
pub(super) async fn held(arguments: &AgentArguments, number: u64) {
    let mut trust = arguments.gateway.parts().trust.clone();
    let address = &arguments.port.address;
    let stops = |trust: &Trust| trust.snapshot().stops(address, number).is_some();
    // The publisher ends only with the node; then nothing changes any more.
    let stopped = async {
        if trust.wait_for(stops).await.is_err() {
            std::future::pending::<()>().await;
        }
    };
    let handed_over = async {
        arguments.port.home.closed().await;
        sleep(HANDOVER_GRACE).await;
    };
    tokio::select! {
        () = stopped => {}
        () = handed_over => {}
    }
}
