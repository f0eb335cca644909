//! The faults that a seed draws from. Most last until the cluster is healed.

use std::time::Duration;

use caxton_partitions::ports::Space;
use tokio::time::sleep;

use crate::{
    chance::{millis, number, percent, pick},
    check::Violation,
    cluster::{self, Death},
    events::{self, announce},
    machine::{NodeId, disk::DiskFaults, host, network},
    scheduler,
    workload::agents::PINNED_NODE,
};

/// Nodes join up to this number.
const NODES_MAX: usize = 7;

/// Twenty minutes. The clocks of a cluster may differ by thirty.
pub(crate) const CLOCK_STEP_MS_MAX: i64 = 1_200_000;

#[derive(Clone, Copy, Debug)]
enum Fault {
    Death,
    /// Between a write and its flush.
    DeathInWrite,
    AllLosePower,
    Pause,
    Isolation,
    OneSidedSplit,
    BrokenLink,
    FlappingLink,
    BadNetwork,
    StaleDirectory,
    FullDisk,
    FailingDisk,
    ClockStep,
    Restart,
    Drain,
    Join,
    LostReplicas,
    LostMachine,
}

/// The faults of a run. Runs that lack some kinds go deeper into the others.
#[derive(Debug)]
pub(crate) struct Faults(Vec<Fault>);

impl Faults {
    pub(crate) fn draw() -> Self {
        use Fault::*;
        let all = [
            DeathInWrite,
            DeathInWrite,
            AllLosePower,
            Pause,
            Isolation,
            OneSidedSplit,
            BrokenLink,
            FlappingLink,
            BadNetwork,
            BadNetwork,
            StaleDirectory,
            FullDisk,
            FailingDisk,
            ClockStep,
            Restart,
            Drain,
            Join,
            Join,
            LostReplicas,
            LostMachine,
        ];
        Self(
            all.into_iter()
                .filter(|_| percent(60))
                .chain([Death])
                .collect(),
        )
    }

    /// Injects so many faults. A third of them overlap with the next one.
    pub(crate) async fn inject(&self, count: u64) -> Result<(), Violation> {
        for _ in 0..count {
            let fault = pick(&self.0);
            events::reach(&format!("fault: {fault:?}"));
            inject(fault, pick(&cluster::members())).await?;
            sleep(millis(0..=4_000)).await;
            if percent(67) {
                cluster::heal();
                sleep(millis(0..=3_000)).await;
            }
        }
        Ok(())
    }
}

/// Changes the faults of one disk of a node.
fn on_disk(node: NodeId, is_store: bool, change: impl FnOnce(&mut DiskFaults)) {
    let faults = host::with(node, |host| {
        let disk = if is_store {
            &host.store
        } else {
            &host.replicas
        };
        let faults = &mut disk.content().faults;
        change(faults);
        *faults
    });
    let disk = if is_store { "store" } else { "replicas" };
    announce(format!("the disk of the {disk} of {node} has {faults:?}"));
}

async fn inject(fault: Fault, node: NodeId) -> Result<(), Violation> {
    let (others, death) = (
        cluster::others(node),
        pick(&[Death::Kill, Death::PowerLoss]),
    );
    match fault {
        Fault::Death => {
            cluster::kill(node, death);
            if percent(30) {
                cluster::start(node);
            }
        }
        Fault::DeathInWrite => on_disk(node, percent(25), |disk| {
            disk.trap = Some((number(1..=40), death))
        }),
        Fault::AllLosePower => {
            (cluster::members().into_iter()).for_each(|node| cluster::kill(node, Death::PowerLoss));
        }
        Fault::Pause => {
            announce(format!("{node} is paused"));
            host::process_id(node).inspect(|process| scheduler::set_paused(*process, true));
        }
        Fault::Isolation => {
            announce(format!("{node} is cut off"));
            network::cut(node, &others);
        }
        Fault::OneSidedSplit => {
            let is_deaf = percent(50);
            let links = others.iter().map(|&other| {
                if is_deaf {
                    (other, node)
                } else {
                    (node, other)
                }
            });
            announce(format!(
                "{node} cannot {}",
                if is_deaf { "receive" } else { "send" }
            ));
            network::change(|faults| faults.cuts.extend(links));
        }
        Fault::BrokenLink => {
            let other = pick(&others);
            announce(format!("{node} and {other} are cut off from each other"));
            network::cut(node, &[other]);
        }
        Fault::FlappingLink => {
            announce(format!("the network of {node} comes and goes"));
            for _ in 0..4 {
                network::cut(node, &others);
                sleep(millis(100..=1_800)).await;
                network::change(|faults| faults.cuts.clear());
                sleep(millis(0..=700)).await;
            }
        }
        Fault::BadNetwork => {
            let drawn = (pick(&[0, 1, 10]), pick(&[0, 30]), pick(&[0, 20, 300]));
            announce(format!("packets are lost, repeated and delayed: {drawn:?}"));
            network::change(|all| {
                (all.loss_percent, all.duplicate_percent, all.delay_ms_max) = drawn
            });
        }
        Fault::StaleDirectory => {
            announce(format!("{node} cannot follow the control group"));
            network::change(|faults| faults.lagging = Some(node));
        }
        Fault::FullDisk => {
            let space = Some(pick(&[Space::Short, Space::Full]));
            for is_store in [false, true] {
                on_disk(node, is_store, |disk| disk.space = space);
            }
        }
        Fault::FailingDisk => {
            let errors = pick(&[5, 30, 100]);
            match number(0..=2) {
                0 => on_disk(node, false, |disk| disk.database_errors = errors),
                kind => on_disk(node, kind == 1, |disk| disk.log_errors = errors),
            }
        }
        Fault::ClockStep => {
            let step_ms = pick(&[1, -1]) * pick(&[300, 5_000, CLOCK_STEP_MS_MAX]);
            announce(format!("the clock of {node} is wrong by {step_ms} ms"));
            host::with(node, |host| host.clock_step_ms = step_ms);
        }
        Fault::Restart => restart(node).await,
        Fault::Drain => {
            let is_on = percent(70);
            announce(format!("the drain of {node} is set to {is_on}"));
            set_drain(node, is_on);
        }
        Fault::Join if cluster::members().len() < NODES_MAX => drop(cluster::add()),
        Fault::Join => {}
        Fault::LostReplicas | Fault::LostMachine => lose(node, fault).await?,
    }
    Ok(())
}

pub(crate) fn set_drain(node: NodeId, is_on: bool) {
    if let Some(node) = cluster::running(node) {
        node.drain
            .set(is_on)
            .expect("the temporary folder can be written");
    }
}

/// Lets other nodes take over first, as a node does on `SIGTERM`.
async fn restart(node: NodeId) {
    announce(format!("{node} is restarted"));
    let stopped = cluster::on(node, async |node| {
        node.partitions.service.retire().await;
        node.partitions.service.stop().await;
        node.control.stop().await;
    });
    let _late = tokio::time::timeout(Duration::from_secs(10), stopped).await;
    cluster::kill(node, Death::Kill);
    cluster::start(node);
}

/// Loses the data of one node, and only while all replicas are current: more would be the loss of a majority.
async fn lose(node: NodeId, fault: Fault) -> Result<(), Violation> {
    cluster::heal();
    cluster::until_healthy().await?;
    if matches!(fault, Fault::LostMachine) && node != PINNED_NODE {
        cluster::remove(node);
        cluster::add();
    } else {
        cluster::kill(node, Death::PowerLoss);
        announce(format!("{node} loses its replicas"));
        host::with(node, |host| host.replicas.wipe());
        cluster::start(node);
    }
    // The others must notice the loss before their reports count.
    sleep(Duration::from_secs(4)).await;
    cluster::until_healthy().await
}
