//! The periodic work on an opened disk: ticks the copies, saves their rows, purges their log, prepares their programs and
//! checks their secrets.

use std::{collections::BTreeMap, sync::atomic::Ordering, time::Duration};

use caxton_actors::ports::PartitionId;
use caxton_consensus::TICK;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};

use super::{disk::Ending, handle::CopyService, session::Session};
use crate::{
    ports::{Host, Space},
    report::Fitness,
};

/// Rows are saved this often, and when [`SAVE_BYTES`] have changed. A start applies the rest from the log.
const SAVE_EVERY: Duration = Duration::from_secs(2);
const SAVE_BYTES: u64 = 8 << 20;

/// With this many bytes in memory the copies accept no entries: their database is slower than the leaders.
const UNSAVED_BYTES_MAX: u64 = 256 << 20;

/// The log keeps between one and two generations of entries, also in memory. A member that lacks older ones receives all rows.
const GENERATION_BYTES: u64 = 16 << 20;

/// With more files the log is purged although it is small, since each start adds one. With twice as many, it does not wait for
/// a member that is receiving rows.
const FILES_MAX: usize = 8;

/// A nearly full disk is compacted at most this often.
const COMPACT_EVERY: Duration = Duration::from_secs(10);

/// The pause after programs could not be prepared.
const PREPARE_AGAIN: Duration = Duration::from_secs(2);

/// The pause for each agent whose record was read for its programs, and the longest one.
const PREPARE_PER_AGENT: Duration = Duration::from_millis(1);
const PREPARE_AT_LEAST_EVERY: Duration = Duration::from_secs(10);

/// The time between two checks of the agents' secrets. A node that lacks a key reads all its agents each time.
const CHECK_SECRETS_EVERY: Duration = Duration::from_secs(2);

/// The entries that can be purged, and those of the generation after them.
#[derive(Default)]
struct Generations {
    purged: BTreeMap<PartitionId, u64>,
    next: BTreeMap<PartitionId, u64>,
    begun_at_bytes: u64,
}

impl Session {
    /// Returns when the session has ended.
    pub(super) async fn keep_up(&self, service: &CopyService, host: &dyn Host) {
        let cancellable = async {
            tokio::join!(
                self.tick(service),
                self.prepare(service, host),
                self.check_secrets(service, host)
            )
        };
        tokio::join!(
            self.ended.run_until_cancelled(cancellable),
            self.save_and_purge(service)
        );
    }

    async fn tick(&self, service: &CopyService) {
        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            if let Some(error) = self.failure() {
                return self.end(Ending::Error(error));
            }
            let layout = service.layout();
            let is_fit = service.fitness() == Fitness::Fit;
            for copy in self.copies() {
                let reluctance = if is_fit && !copy.lacks_secret() { 0 } else { 4 };
                let row = layout.partitions.get(&copy.partition);
                let leader = service.leader_of(copy.partition);
                // The leader is not a candidate if it has failed.
                let rank = row.and_then(|row| {
                    let mut candidates = row.all().filter(|one| Some(&one.node) != leader.as_ref());
                    candidates.position(|one| one.voter == copy.replica.id())
                });
                let ticks = u32::try_from(rank.unwrap_or(2).min(3)).unwrap_or(0) + reluctance;
                copy.replica.tick(TICK * ticks).await;
            }
        }
    }

    /// Fetches and compiles the programs of new agents, so that a failover does not wait for that.
    async fn prepare(&self, service: &CopyService, host: &dyn Host) {
        loop {
            let (mut pause, mut read) = (TICK, 0_u32);
            for copy in self.copies().iter().filter(|copy| !copy.has_programs()) {
                let rows = &copy.rows;
                let (changes, was_prepared) = (rows.agent_changes(), copy.is_prepared());
                read = read.saturating_add(u32::try_from(rows.agent_count()).unwrap_or(u32::MAX));
                let programs = rows.view().0.used_programs();
                let is_complete = match programs {
                    Ok(programs) => host.prepare(copy.partition, programs).await,
                    Err(_) => false,
                };
                copy.note_prepared(changes, is_complete);
                if !is_complete {
                    pause = PREPARE_AGAIN;
                }
                if !was_prepared {
                    service.changed.send_replace(());
                }
            }
            sleep(
                pause.max(
                    PREPARE_PER_AGENT
                        .saturating_mul(read)
                        .min(PREPARE_AT_LEAST_EVERY),
                ),
            )
            .await;
        }
    }

    /// Notes the copies whose agents this node cannot run, so that other nodes lead them.
    async fn check_secrets(&self, service: &CopyService, host: &dyn Host) {
        loop {
            let has_locked = host.has_locked_secrets();
            for copy in self.copies() {
                let lacks = has_locked && host.lacks_secret(&copy.rows.view().0);
                if copy.set_lacks_secret(lacks) {
                    service.changed.send_replace(());
                }
            }
            sleep(CHECK_SECRETS_EVERY).await;
        }
    }

    async fn save_and_purge(&self, service: &CopyService) {
        let (mut generations, mut saved) = (Generations::default(), Instant::now());
        let (opened, mut agents_max) = (Instant::now(), 0);
        while self.ended.run_until_cancelled(sleep(TICK)).await.is_some() {
            let space = service
                .on_disk(|disk| Ok(disk.space()))
                .await
                .unwrap_or(Space::Enough);
            let (is_short, unsaved) = (space != Space::Enough, self.rows.unsaved_bytes());
            self.has_room.store(
                space != Space::Full && unsaved < UNSAVED_BYTES_MAX,
                Ordering::Release,
            );
            if service.is_disk_short.swap(is_short, Ordering::AcqRel) != is_short {
                service.changed.send_replace(());
            }
            if (saved.elapsed() < SAVE_EVERY && unsaved < SAVE_BYTES) || space == Space::Full {
                continue;
            }
            saved = Instant::now();
            if let Err(error) = self.save().await {
                return self.end(Ending::Error(error));
            }
            self.purge(&mut generations, is_short).await;
            let agents: u64 = self.rows.all().iter().map(|rows| rows.agent_count()).sum();
            agents_max = agents.max(agents_max);
            if is_short && agents < agents_max && opened.elapsed() > COMPACT_EVERY {
                return self.end(Ending::Compact);
            }
        }
    }

    async fn purge(&self, generations: &mut Generations, is_disk_short: bool) {
        let (written, files) = (
            self.log.written.load(Ordering::Relaxed),
            self.log.log.files(),
        );
        let copies = self.copies();
        if written - generations.begun_at_bytes >= GENERATION_BYTES
            || files > FILES_MAX
            || is_disk_short
        {
            let saved = copies
                .iter()
                .map(|copy| (copy.partition, copy.rows.saved_index()));
            generations.purged = std::mem::replace(&mut generations.next, saved.collect());
            generations.begun_at_bytes = written;
        }
        for copy in copies {
            let index = generations
                .purged
                .get(&copy.partition)
                .copied()
                .unwrap_or(0);
            copy.replica.purge(index, files > 2 * FILES_MAX).await;
        }
    }
}
