//! The faults of a site. After each, `cluster status` must not claim more than is true.

use std::{fs, io, os::unix::fs::FileExt as _, time::Duration};

use anyhow::{Result, ensure};
use rustix::process::Signal;
use tokio::time::sleep;

use super::site::{MACHINES, Site, name};
use crate::{
    latency::Latency,
    network::{NetworkFault, Seed},
};

/// What happens to one machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// `kill -9`.
    Kill,
    /// All nodes are killed.
    KillAll,
    /// SIGSTOP.
    Pause,
    /// No packet passes between it and the other nodes.
    Split,
    /// It sends, but receives nothing from them.
    Deaf,
    /// It receives, but they receive nothing from it.
    Mute,
    /// It is split from one node, and the others reach both.
    Bridged,
    /// It is split several times for a second.
    Flapping,
    /// Its packets are lost, duplicated and delayed.
    BadLink,
    /// Its disk is full.
    FullDisk,
    /// Its flushes fail.
    FailedFlush,
    /// Its wall clock jumps by these seconds.
    ClockStep(i64),
    /// Each node is stopped and started in turn.
    RollingRestart,
    /// It is killed, and bits in its copies are flipped.
    Damage,
    /// It is killed and removed, and joins again with an empty disk.
    Replace,
    /// A fourth node joins; if there are four, this one leaves.
    Resize,
}

impl Fault {
    /// Each kind once.
    pub const ALL: [Self; 17] = [
        Self::Kill,
        Self::KillAll,
        Self::Pause,
        Self::Split,
        Self::Deaf,
        Self::Mute,
        Self::Bridged,
        Self::Flapping,
        Self::BadLink,
        Self::FullDisk,
        Self::FailedFlush,
        Self::ClockStep(90),
        Self::ClockStep(-90),
        Self::RollingRestart,
        Self::Damage,
        Self::Replace,
        Self::Resize,
    ];

    /// Whether it is an operation of its own, which needs a healthy cluster: a second lost disk would be a lost majority.
    const fn needs_health(self) -> bool {
        matches!(
            self,
            Self::KillAll | Self::RollingRestart | Self::Damage | Self::Replace | Self::Resize
        )
    }
}

impl Site {
    fn split(
        &mut self,
        victim: usize,
        others: &[usize],
        inward: bool,
        outward: bool,
    ) -> Result<()> {
        let drops: Vec<_> = others
            .iter()
            .filter(|_| inward)
            .map(|other| NetworkFault::DropFrom(*other))
            .collect();
        self.network.faults(victim, &drops)?;
        let drop = [NetworkFault::DropFrom(victim)];
        others.iter().try_for_each(|other| {
            self.network
                .faults(*other, if outward { &drop } else { &[] })
        })
    }

    /// Begins a fault. Those that are no operation last until [`Self::heal`].
    ///
    /// # Errors
    /// An operation fails, or a node reports that the cluster is healthy although it is not.
    pub async fn inject(&mut self, fault: Fault, victim: usize) -> Result<()> {
        let members = self.members();
        let others: Vec<_> = members
            .iter()
            .copied()
            .filter(|other| *other != victim)
            .collect();
        match fault {
            Fault::Kill => self.end(victim, Signal::KILL)?,
            Fault::KillAll => members
                .iter()
                .try_for_each(|machine| self.end(*machine, Signal::KILL))?,
            Fault::Pause => self.signal(victim, Signal::STOP)?,
            Fault::Split => self.split(victim, &others, true, true)?,
            Fault::Deaf => self.split(victim, &others, true, false)?,
            Fault::Mute => self.split(victim, &others, false, true)?,
            Fault::Bridged => self.split(victim, others.split_at(1).0, true, true)?,
            Fault::Flapping => {
                for millis in [900, 1_600, 1_300] {
                    self.split(victim, &others, true, true)?;
                    sleep(Duration::from_millis(millis)).await;
                    self.split(victim, &others, false, false)?;
                    sleep(Duration::from_millis(400)).await;
                }
            }
            Fault::BadLink => {
                let delay = NetworkFault::Delay(Latency {
                    ms: 50,
                    jitter_ms: 100,
                });
                let faults = [NetworkFault::Loss(20), NetworkFault::Duplicate(10), delay];
                self.network.faults(victim, &faults)?;
            }
            Fault::FullDisk => {
                let filled = io::copy(
                    &mut io::repeat(0),
                    &mut fs::File::create(self.path(victim, "disk/filler")?)?,
                );
                ensure!(filled.is_err_and(|error| error.kind() == io::ErrorKind::StorageFull));
            }
            Fault::FailedFlush => fs::write(self.path(victim, "failing-flush")?, "")?,
            Fault::ClockStep(seconds) => self.set_clock(victim, seconds)?,
            Fault::RollingRestart => {
                for machine in members {
                    self.end(machine, Signal::TERM)?;
                    self.start(machine)?;
                    self.until_healthy().await?;
                }
            }
            Fault::Damage => self.damage(victim)?,
            Fault::Replace => {
                self.end(victim, Signal::KILL)?;
                self.remove(victim).await?;
                self.join(victim)?;
            }
            Fault::Resize => match (0..MACHINES).find(|machine| !members.contains(machine)) {
                Some(free) => self.join(free)?,
                None => {
                    self.run(victim, &["cluster", "leave", "--yes"])?;
                    self.forget(victim)?;
                }
            },
        }
        Ok(())
    }

    /// Removes a node that was killed, once the others have a leader.
    async fn remove(&mut self, victim: usize) -> Result<()> {
        let (other, name) = (self.other(victim)?, name(victim));
        let removed = async || {
            let is_member = self
                .try_run(other, &["cluster", "delete", &name, "--yes"])?
                .code
                != 0;
            Ok(
                (!is_member || self.status(other).await?.agreed < self.members().len() as u64)
                    .then_some(()),
            )
        };
        crate::operator::until("the removal of a node", removed).await?;
        self.forget(victim)
    }

    fn set_clock(&self, machine: usize, seconds: i64) -> Result<()> {
        fs::write(self.path(machine, "next-clock")?, format!("{seconds:+}\n"))?;
        Ok(fs::rename(
            self.path(machine, "next-clock")?,
            self.path(machine, "clock")?,
        )?)
    }

    /// Flips a bit in each page of the copies but the first.
    fn damage(&mut self, victim: usize) -> Result<()> {
        self.end(victim, Signal::KILL)?;
        let Ok(file) = fs::File::options()
            .read(true)
            .write(true)
            .open(self.data(victim)?.join("partitions/rows.redb"))
        else {
            return Ok(());
        };
        for offset in (4_096 + 20..file.metadata()?.len()).step_by(4_096) {
            let mut byte = [0];
            file.read_exact_at(&mut byte, offset)?;
            file.write_all_at(&byte.map(|byte| byte ^ 4), offset)?;
        }
        Ok(())
    }

    /// Ends all faults, and starts all members.
    ///
    /// # Errors
    /// A node does not start.
    pub fn heal(&mut self) -> Result<()> {
        for machine in self.members() {
            self.network.faults(machine, &[])?;
            self.signal(machine, Signal::CONT)?;
            self.set_clock(machine, 0)?;
            for trigger in ["disk/filler", "failing-flush"] {
                let _absent = fs::remove_file(self.path(machine, trigger)?);
            }
        }
        self.members()
            .into_iter()
            .try_for_each(|machine| self.start(machine))
    }

    /// Fails if a node claims that one more of three nodes can fail, although `victim` is gone.
    async fn expect_truth(&self, fault: Fault, victim: usize) -> Result<()> {
        let is_gone = matches!(
            fault,
            Fault::Kill | Fault::Pause | Fault::Split | Fault::Deaf | Fault::Mute
        );
        if is_gone && self.members().len() == 3 {
            let status = self.status(self.other(victim)?).await?;
            ensure!(
                status.state != "healthy" && status.survives.unwrap_or(0) == 0,
                "{status:?}"
            );
        }
        Ok(())
    }

    /// Injects `first` and then random faults, `count` in all. A third of them overlap with the next. Returns them.
    ///
    /// # Errors
    /// As [`Self::inject`], or the cluster does not become healthy again.
    pub async fn shake(
        &mut self,
        seed: &mut Seed,
        first: Fault,
        count: usize,
        clients: &super::Clients,
    ) -> Result<Vec<String>> {
        let (mut steps, mut hurt) = (Vec::new(), None);
        for step in 0..count {
            let random = Fault::ALL.get(seed.below(Fault::ALL.len())).copied();
            let fault = random.filter(|_| step > 0).unwrap_or(first);
            if fault.needs_health() || hurt.is_none() || seed.below(3) > 0 {
                self.heal()?;
                self.until_healthy()
                    .await
                    .map_err(|error| error.context(format!("after {steps:?}")))?;
                hurt = None;
            }
            let members: Vec<_> = self
                .members()
                .into_iter()
                .filter(|machine| Some(*machine) != hurt)
                .collect();
            let victim = members
                .get(seed.below(members.len()))
                .copied()
                .unwrap_or_default();
            steps.push(format!(
                "{fault:?} {}{}",
                name(victim),
                if hurt.is_some() { " as well" } else { "" }
            ));
            let injected = async {
                self.inject(fault, victim).await?;
                clients.follow(self)?;
                if hurt.is_none() {
                    self.expect_truth(fault, victim).await
                } else {
                    Ok(())
                }
            };
            injected
                .await
                .map_err(|error| error.context(format!("in {steps:?}")))?;
            hurt = (hurt.is_none() && !fault.needs_health()).then_some(victim);
            sleep(Duration::from_millis(1_000 + 1_000 * seed.below(4) as u64)).await;
        }
        self.heal()?;
        self.until_healthy()
            .await
            .map_err(|error| error.context(format!("after {steps:?}")))?;
        Ok(steps)
    }
}
