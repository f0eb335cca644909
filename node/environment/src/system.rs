//! The system's clock and random generator. Only this file reads the wall clock.

use std::{
    cell::RefCell,
    fmt,
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant, SystemTime},
};

use aws_lc_rs::rand::{SecureRandom as _, SystemRandom};
use caxton_actors::ports::{Clock, Ids};
use caxton_capabilities::{AgentId, ConversationId, MessageId, TraceId, hex::hex};
use rustix::time::{ClockId, clock_gettime};
use uuid::{Builder, Uuid};
use zeroize::Zeroizing;

use crate::{
    clocks::{Clocks, Disagreement, Moment},
    jobs::Jobs,
};

/// Clocks and a random generator in place of those of the system.
pub trait SimulatedMachine: fmt::Debug + Send + Sync + 'static {
    fn wall(&self) -> SystemTime;
    /// It MUST NOT go back.
    fn since_boot(&self) -> Duration;
    fn fill(&self, bytes: &mut [u8]);
}

/// The system's clock and random generator.
#[derive(Debug)]
pub struct Environment {
    /// SECURITY: `None` in a node. The keys of a simulation follow from its seed.
    simulated: Option<Box<dyn SimulatedMachine>>,
    random: SystemRandom,
    clocks: Mutex<Clocks>,
    /// Time and counter of the last id, so that the ids of one node increase.
    last_id: AtomicU64,
    pub(crate) jobs: Jobs,
}

/// Bits of the counter in [`Environment::last_id`], below the milliseconds.
const COUNTER_BITS: u32 = 12;

/// Random bytes for ids, drawn many at a time, because each draw costs a microsecond. Keys are drawn separately, so
/// that no copy of one stays here.
struct Drawn {
    bytes: [u8; 1_024],
    used: usize,
}

thread_local! {
    /// One for each thread, so that threads do not wait for each other.
    static DRAWN: RefCell<Drawn> = const {
        RefCell::new(Drawn {
            bytes: [0; 1_024],
            used: usize::MAX,
        })
    };
}

impl Default for Environment {
    fn default() -> Self {
        Self::new()
    }
}

impl Environment {
    pub fn new() -> Self {
        Self::on(None)
    }

    /// The environment of a node in the simulation.
    pub fn simulated(machine: impl SimulatedMachine) -> Self {
        Self::on(Some(Box::new(machine)))
    }

    fn on(simulated: Option<Box<dyn SimulatedMachine>>) -> Self {
        Self {
            random: SystemRandom::new(),
            jobs: Jobs::default(),
            clocks: Mutex::new(Clocks::new(moment(simulated.as_deref()))),
            simulated,
            last_id: AtomicU64::new(0),
        }
    }

    /// Wall time.
    pub fn now(&self) -> SystemTime {
        wall(self.simulated.as_deref())
    }

    fn clocks<T>(&self, ask: impl FnOnce(&mut Clocks, Moment) -> T) -> T {
        ask(
            &mut self.clocks.lock().unwrap_or_else(PoisonError::into_inner),
            moment(self.simulated.as_deref()),
        )
    }

    /// The time for signing certificates and revocation lists.
    ///
    /// # Errors
    /// The clocks of most members contradict this node's.
    pub fn signing_time(&self) -> Result<SystemTime, Disagreement> {
        self.clocks(|clocks, now| clocks.signing_time(now))
            .map(from_ms)
    }

    /// The time by which credentials expire, in Unix milliseconds. It does not go back when the clock is set back.
    pub fn expiry_ms(&self) -> u64 {
        let reached = self.clocks(|clocks, now| clocks.reached(now));
        u64::try_from(reached).unwrap_or_default()
    }

    /// The latest time, to be restored by the next process.
    pub fn lasting_ms(&self) -> i64 {
        self.clocks(|clocks, now| clocks.lasting(now))
    }

    /// Restores the value of [`Self::lasting_ms`]. Returns how far the clock is behind it, if it is.
    pub fn restore_reached(&self, reached_ms: i64) -> Option<Duration> {
        self.clocks(|clocks, now| clocks.restore(reached_ms, now))
    }

    /// Checks the clock. Returns by how many milliseconds it was set since the last check.
    pub fn look_at_clock(&self) -> Option<i64> {
        self.clocks(|clocks, now| clocks.look(now))
    }

    /// Stores the clock of a member.
    pub fn note_clock(&self, member: &str, wall_ms: i64) {
        self.clocks(|clocks, now| clocks.note(member, wall_ms, now));
    }

    /// Forgets the clocks of all members until they are asked again.
    pub fn forget_clocks(&self) {
        self.clocks(|clocks, _now| clocks.forget_members());
    }

    /// The disagreement of this node's clock with most members, if there is one.
    pub fn clock_disagreement(&self) -> Option<Disagreement> {
        self.clocks(|clocks, now| clocks.disagreement(now))
    }

    /// Monotonic time, also before there is a runtime.
    #[expect(
        clippy::disallowed_methods,
        reason = "this is the Environment that others are sent to"
    )]
    pub fn instant() -> Instant {
        Instant::now()
    }

    /// Random bytes from the system's generator.
    pub fn bytes<const N: usize>(&self) -> [u8; N] {
        let mut bytes = [0; N];
        match &self.simulated {
            Some(machine) => machine.fill(&mut bytes),
            None => (self.random.fill(&mut bytes))
                .expect("the system's generator does not fail once it is seeded"),
        }
        bytes
    }

    /// A new credential: 256 random bits behind a prefix for its kind.
    pub fn credential(&self, prefix: &str) -> Zeroizing<String> {
        let random: Zeroizing<[u8; 32]> = Zeroizing::new(self.bytes());
        let digits = Zeroizing::new(hex(&*random));
        Zeroizing::new([prefix, &**digits].concat())
    }

    /// Random bytes that are not secret.
    fn id_bytes<const N: usize>(&self) -> [u8; N] {
        DRAWN.with_borrow_mut(|drawn| {
            let end = drawn.used.saturating_add(N);
            if let Some(bytes) = drawn.bytes.get(drawn.used..end) {
                let bytes = bytes.try_into().unwrap_or([0; N]);
                drawn.used = end;
                return bytes;
            }
            drawn.bytes = self.bytes();
            drawn.used = N;
            drawn.bytes.first_chunk().copied().unwrap_or([0; N])
        })
    }

    /// UUID v7 (RFC 9562, section 5.7; method 1 of section 6.2: a 12-bit counter within the millisecond).
    fn uuid(&self, now: SystemTime) -> Uuid {
        let first = caxton_actors::ports::unix_ms(now) << COUNTER_BITS;
        let mut last = self.last_id.load(Ordering::Relaxed);
        let id = loop {
            // After more than 4,096 ids in a millisecond, or if the clock was set back, the counter runs into the next
            // millisecond.
            let next = first.max(last + 1);
            let stored = self.last_id.compare_exchange_weak(
                last,
                next,
                Ordering::Relaxed,
                Ordering::Relaxed,
            );
            match stored {
                Ok(_) => break next,
                Err(newer) => last = newer,
            }
        };
        let ms = id >> COUNTER_BITS;
        let counter = u16::try_from(id - (ms << COUNTER_BITS)).unwrap_or_default();
        let mut random: [u8; 10] = self.id_bytes();
        let [high, low] = counter.to_be_bytes();
        let [first, second, ..] = &mut random;
        (*first, *second) = (high, low);
        Builder::from_unix_timestamp_millis(ms, &random).into_uuid()
    }
}

#[expect(
    clippy::disallowed_methods,
    reason = "this is the Environment that others are sent to"
)]
fn wall(simulated: Option<&dyn SimulatedMachine>) -> SystemTime {
    simulated.map_or_else(SystemTime::now, SimulatedMachine::wall)
}

fn from_ms(unix_ms: i64) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_millis(u64::try_from(unix_ms).unwrap_or_default())
}

/// Both clocks. The monotonic one advances while the machine sleeps, so waking up is no jump.
fn moment(simulated: Option<&dyn SimulatedMachine>) -> Moment {
    let of_system = || Duration::try_from(clock_gettime(ClockId::Boottime)).unwrap_or_default();
    let since_boot = simulated.map_or_else(of_system, SimulatedMachine::since_boot);
    Moment {
        wall: i64::try_from(caxton_actors::ports::unix_ms(wall(simulated))).unwrap_or(i64::MAX),
        monotonic: i64::try_from(since_boot.as_millis()).unwrap_or(i64::MAX),
    }
}

impl Clock for Environment {
    fn now(&self) -> SystemTime {
        self.now()
    }

    fn confirmed_ms(&self) -> Option<u64> {
        Some(u64::try_from(self.lasting_ms()).unwrap_or(0))
    }
}

impl Ids for Environment {
    fn message(&self) -> MessageId {
        self.message_at(self.now())
    }

    fn message_at(&self, now: SystemTime) -> MessageId {
        MessageId::from_uuid(self.uuid(now))
    }

    fn conversation(&self) -> ConversationId {
        self.conversation_at(self.now())
    }

    fn conversation_at(&self, now: SystemTime) -> ConversationId {
        ConversationId::from_uuid(self.uuid(now))
    }

    fn agent(&self) -> AgentId {
        AgentId::from_uuid(self.uuid(self.now()))
    }

    fn trace(&self) -> TraceId {
        loop {
            if let Some(id) = TraceId::from_u128(u128::from_be_bytes(self.id_bytes())) {
                return id;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn message_ids_increase_strictly() {
        let environment = Environment::new();
        let ids: Vec<_> = (0..20_000).map(|_| environment.message()).collect();
        assert!(ids.windows(2).all(|pair| pair[0] < pair[1]));
    }

    #[test]
    fn confirmed_time_does_not_follow_a_clock_that_was_set_back() {
        let environment = Environment::new();
        let tomorrow = environment.lasting_ms() + 86_400_000;
        assert!(environment.restore_reached(tomorrow).is_some());
        assert!(environment.confirmed_ms() >= Some(tomorrow.unsigned_abs()));
    }

    #[test]
    fn random_id_bytes_are_never_reused() {
        let environment = Environment::new();
        let traces: std::collections::BTreeSet<_> = (0..10_000)
            .map(|_| u128::from_be_bytes(environment.id_bytes()))
            .collect();
        assert_eq!(traces.len(), 10_000);
        assert!(!traces.contains(&0));
    }
}
