//! Network latency for a machine: the kernel passes its packets to user space (NFQUEUE), where each is delayed. `tc
//! netem` would do it in the kernel, but not every kernel has it.

use std::{
    cmp::Reverse,
    collections::BinaryHeap,
    fs::File,
    os::fd::AsFd as _,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
        mpsc,
    },
    thread::{self, JoinHandle},
    time::Duration,
};

use anyhow::{Context as _, Result, bail};
use nfq::{Message, Queue, Verdict};
use rustix::{
    process::{Pid, setpriority_process},
    thread::{LinkNameSpaceType, gettid, move_into_link_name_space},
};
use tokio::time::Instant;

use crate::network::Seed;

/// The queue in the firewall rule; each machine has queues of its own.
pub const QUEUE: u16 = 0;
/// Packets delayed at the same time: 100 ms of 40,000 a second. The kernel drops packets above this limit.
const PACKETS_MAX: u32 = 4_096;
/// Precision of the delay.
const STEP: Duration = Duration::from_millis(1);

/// The delay of packets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Latency {
    /// The shortest delay.
    pub ms: u64,
    /// A random delay of up to this is added to each packet, so that packets overtake each other.
    pub jitter_ms: u64,
}

/// A delayed packet, ordered by the time at which it is due.
struct DelayedPacket {
    until: Reverse<(Instant, u64)>,
    packet: Message,
}

impl PartialEq for DelayedPacket {
    fn eq(&self, other: &Self) -> bool {
        self.until == other.until
    }
}

impl Eq for DelayedPacket {}

impl PartialOrd for DelayedPacket {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for DelayedPacket {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        self.until.cmp(&other.until)
    }
}

/// A thread that delays the packets of one machine. When dropped it releases all packets at once.
#[derive(Debug)]
pub struct DelayQueue {
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl DelayQueue {
    /// Delays the packets in a machine's queue from now on.
    ///
    /// # Errors
    /// The kernel has no such queue.
    pub fn start(machine: &str, latency: Latency, seed: u64) -> Result<Self> {
        let stop = Arc::new(AtomicBool::new(false));
        let (ready, is_ready) = mpsc::channel();
        let (stopped, machine) = (Arc::clone(&stop), machine.to_owned());
        let thread = thread::spawn(move || match open(&machine) {
            Ok(queue) => {
                // Otherwise the load of other tests would add to each delay.
                raise_priority(gettid());
                let _started = ready.send(Ok(()));
                delay_packets(queue, latency, &mut Seed::new(seed), &stopped);
            }
            Err(error) => {
                let _started = ready.send(Err(error));
            }
        });
        let queue = Self {
            stop,
            thread: Some(thread),
        };
        is_ready.recv().context("the thread has ended")??;
        Ok(queue)
    }
}

impl Drop for DelayQueue {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            let _panicked = thread.join();
        }
    }
}

/// Lets a thread, and those that it starts, run before those of other tests.
pub(crate) fn raise_priority(thread: Pid) {
    /// Nine times the usual share of a busy core.
    const NICENESS: i32 = -10;
    let _ended_or_denied = setpriority_process(Some(thread), NICENESS);
}

/// Moves the current thread into a network namespace: sockets that it opens belong there.
///
/// # Errors
/// The namespace does not exist, or the system denies it.
pub fn enter(machine: &str) -> Result<()> {
    let link = File::open(Path::new("/run/netns").join(machine))?;
    Ok(move_into_link_name_space(
        link.as_fd(),
        Some(LinkNameSpaceType::Network),
    )?)
}

fn open(machine: &str) -> Result<Queue> {
    enter(machine)?;
    let mut queue = Queue::open().context("no NFQUEUE")?;
    queue.bind(QUEUE)?;
    queue.set_queue_max_len(QUEUE, PACKETS_MAX)?;
    queue.set_nonblocking(true);
    Ok(queue)
}

fn delay_packets(mut queue: Queue, latency: Latency, seed: &mut Seed, stop: &AtomicBool) {
    let (mut delayed, mut number) = (BinaryHeap::new(), 0_u64);
    while !stop.load(Ordering::Relaxed) {
        if let Err(error) = delay_and_release(&mut queue, &mut delayed, &mut number, latency, seed)
        {
            eprintln!("packets are no longer delayed: {error:#}");
            break;
        }
        thread::park_timeout(STEP);
    }
    while let Some(DelayedPacket { packet, .. }) = delayed.pop() {
        let _gone_on = accept(&mut queue, packet);
    }
}

fn delay_and_release(
    queue: &mut Queue,
    delayed: &mut BinaryHeap<DelayedPacket>,
    number: &mut u64,
    latency: Latency,
    seed: &mut Seed,
) -> Result<()> {
    loop {
        match queue.recv() {
            Ok(packet) => {
                let jitter = usize::try_from(latency.jitter_ms)?;
                let more = u64::try_from(seed.below(jitter + 1))?;
                let until = Instant::now() + Duration::from_millis(latency.ms + more);
                *number += 1;
                delayed.push(DelayedPacket {
                    until: Reverse((until, *number)),
                    packet,
                });
            }
            Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => break,
            // The answer to a verdict about a packet that the kernel has dropped, because the rules have changed.
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
            Err(error) => bail!(error),
        }
    }
    let now = Instant::now();
    while delayed.peek().is_some_and(|first| first.until.0.0 <= now) {
        if let Some(DelayedPacket { packet, .. }) = delayed.pop() {
            accept(queue, packet)?;
        }
    }
    Ok(())
}

fn accept(queue: &mut Queue, mut packet: Message) -> Result<()> {
    packet.set_verdict(Verdict::Accept);
    Ok(queue.verdict(packet)?)
}
