//! The last hops of this node's messages, in a ring of bounded size in which each tenant has a share.
//!
//! Decision: in memory, and without an index. Each request records five hops, so recording is only a short lock and a
//! copy. A query searches the ring, which takes about 20 µs at the default size. The writer of the history copies hops
//! from the ring ([`TraceRing::since`]), and restores them at the next start; recording never waits for a disk.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, HashSet},
    sync::{Mutex, MutexGuard, PoisonError},
};

use caxton_actors::{
    envelope::{Hop, Step},
    ports::Hops,
};
use caxton_capabilities::{MessageId, TraceId};

use super::{
    Erased,
    shares::{ShareOf, Shares},
};

/// Parts of the ring with their own locks. All hops of a trace are in the same part.
const SHARDS: usize = 16;
/// Candidates that are returned for an ambiguous prefix.
const CANDIDATES_MAX: usize = 8;

/// The result of a search for an id or prefix.
#[derive(Debug, PartialEq, Eq)]
pub enum Find {
    /// One trace.
    One(TraceId),
    /// No remembered trace matches.
    None,
    /// Several traces match; the ids of some.
    Many(Vec<String>),
}

/// A part of the ring with its lock, on cache lines of its own: threads that record in neighbouring parts do not slow each
/// other down.
#[derive(Debug, Default)]
#[repr(align(128))]
struct Part(Mutex<Shard>);

/// The content of a part.
#[derive(Debug, Default)]
struct Shard {
    hops: Shares,
    counts: Counts,
}

/// Numbers since the start. Each part has its own, because all threads would contend for a common counter.
#[derive(Clone, Copy, Debug, Default)]
struct Counts {
    accepted: u64,
    failed: u64,
    refused: u64,
}

impl Counts {
    /// What a new hop adds.
    fn of(step: &Step) -> Self {
        let mut counts = Self::default();
        match step {
            Step::Accepted { .. } => counts.accepted = 1,
            Step::Failed { .. } => counts.failed = 1,
            Step::Refused { .. } | Step::Unsent { .. } => counts.refused = 1,
            Step::Started { .. }
            | Step::Handled { .. }
            | Step::Answered
            | Step::Unread
            | Step::DeadLettered { .. }
            | Step::Content { .. }
            | Step::NodeRole(_)
            | Step::External(_) => {}
        }
        counts
    }

    fn add(&mut self, more: Self) {
        self.accepted += more.accepted;
        self.failed += more.failed;
        self.refused += more.refused;
    }
}

/// The position of a reader.
#[derive(Debug, Default)]
pub struct Cursor([u64; SHARDS]);

/// A ring of hops.
#[derive(Debug)]
pub struct TraceRing {
    shards: Vec<Part>,
    per_shard_max: usize,
    content_bytes_max: usize,
}

impl TraceRing {
    /// A ring of about `hops_max` hops.
    pub fn new(hops_max: usize) -> Self {
        Self {
            shards: (0..SHARDS).map(|_| Part::default()).collect(),
            per_shard_max: hops_max.div_ceil(SHARDS),
            content_bytes_max: 0,
        }
    }

    /// The same ring, which also records this many bytes of each message's content.
    #[must_use]
    pub fn with_contents(self, content_bytes_max: usize) -> Self {
        Self {
            content_bytes_max,
            ..self
        }
    }

    /// Messages accepted since the start.
    pub fn accepted(&self) -> u64 {
        self.counts().accepted
    }

    /// Failed attempts to handle a message since the start.
    pub fn failed(&self) -> u64 {
        self.counts().failed
    }

    /// Messages of agents that were refused since the start, and accepted messages that were refused while they waited.
    pub fn refused(&self) -> u64 {
        self.counts().refused
    }

    /// The hops of a trace in the order of their times, and whether earlier ones were deleted: a hop refers to a message
    /// whose first hop is not in the ring.
    pub fn hops(&self, trace: TraceId) -> (Vec<Hop>, bool) {
        let Some(shard) = self.shard(trace) else {
            return (Vec::new(), false);
        };
        let mut hops: Vec<Hop> = locked(shard)
            .hops
            .iter()
            .filter(|hop| hop.trace == trace)
            .cloned()
            .collect();
        hops.sort_by_key(|hop| hop.at_us);
        // Actors record concurrently, so a message may be started before its acceptance is recorded.
        let begun: HashSet<MessageId> = hops
            .iter()
            .filter(|hop| matches!(hop.step, Step::Accepted { .. } | Step::Unsent { .. }))
            .map(|hop| hop.message)
            .collect();
        let is_cut = hops.iter().any(|hop| {
            let needed = match &hop.step {
                Step::Accepted { cause, .. } => *cause,
                Step::Unsent { cause, .. } => Some(*cause),
                _ => Some(hop.message),
            };
            needed.is_some_and(|message| !begun.contains(&message))
        });
        (hops, is_cut)
    }

    /// The latest traces, newest first by the time of their first remembered hop.
    pub fn recent(&self, limit: usize) -> Vec<TraceId> {
        let mut started: HashMap<TraceId, u64> = HashMap::new();
        for shard in &self.shards {
            for hop in locked(shard).hops.iter() {
                let first = started.entry(hop.trace).or_insert(hop.at_us);
                *first = hop.at_us.min(*first);
            }
        }
        let mut all: Vec<(u64, TraceId)> =
            started.into_iter().map(|(trace, at)| (at, trace)).collect();
        all.sort_unstable_by(|a, b| b.cmp(a));
        all.into_iter()
            .take(limit)
            .map(|(_, trace)| trace)
            .collect()
    }

    /// Copies of all hops, one part of the ring after the other. All hops of a trace are in one part, in order.
    pub fn parts(&self) -> impl Iterator<Item = Vec<Hop>> {
        self.shards.iter().map(|shard| {
            let mut hops: Vec<Hop> = locked(shard).hops.iter().cloned().collect();
            hops.sort_by_key(|hop| hop.at_us);
            hops
        })
    }

    /// Finds a trace by its id, by the id of a message or conversation in it, or by a unique prefix of these.
    pub fn find(&self, text: &str) -> Find {
        let mut found: BTreeMap<String, TraceId> = BTreeMap::new();
        for shard in &self.shards {
            for hop in locked(shard).hops.iter() {
                if let Some(name) = named(hop, text) {
                    found.insert(name, hop.trace);
                }
            }
        }
        let traces: BTreeSet<TraceId> = found.values().copied().collect();
        let mut traces = traces.into_iter();
        match (traces.next(), traces.next()) {
            (Some(one), None) => Find::One(one),
            (None, _) => Find::None,
            _ => Find::Many(found.into_keys().take(CANDIDATES_MAX).collect()),
        }
    }

    /// Copies hops recorded since `cursor`, with those of a message in order: at most the newest `part_max` of each tenant in each
    /// part of the ring. Also returns how many were skipped.
    pub fn since(&self, cursor: &mut Cursor, part_max: usize) -> (Vec<Hop>, u64) {
        let (shares, skipped) = self.shares_since(cursor, part_max);
        (shares.into_values().flatten().collect(), skipped)
    }

    /// The same by tenant.
    pub(super) fn shares_since(
        &self,
        cursor: &mut Cursor,
        part_max: usize,
    ) -> (BTreeMap<ShareOf, Vec<Hop>>, u64) {
        let (mut copied, mut skipped) = (BTreeMap::<_, Vec<Hop>>::new(), 0);
        for (shard, read) in self.shards.iter().zip(&mut cursor.0) {
            let (shares, more) = locked(shard).hops.since(read, part_max);
            for (tenant, hops) in shares {
                copied.entry(tenant).or_default().extend(hops);
            }
            skipped += more;
        }
        (copied, skipped)
    }

    /// Erases hops and their contents in memory. Recording waits meanwhile, in one part at a time.
    pub fn apply(&self, erased: &Erased) {
        for shard in &self.shards {
            locked(shard).hops.erase(erased);
        }
    }

    /// Adds a hop of an earlier process.
    pub(super) fn restore(&self, tenant: ShareOf, hop: Hop) {
        self.add(tenant, hop, Counts::default());
    }

    fn add(&self, tenant: ShareOf, hop: Hop, counts: Counts) {
        let Some(shard) = self.shard(hop.trace) else {
            return;
        };
        let mut shard = locked(shard);
        shard.counts.add(counts);
        if self.per_shard_max == 0 {
            return;
        }
        let replaced = shard.hops.push(tenant, hop, self.per_shard_max);
        drop(shard);
        drop(replaced); // Frees its strings without the lock.
    }

    fn counts(&self) -> Counts {
        let mut sum = Counts::default();
        for shard in &self.shards {
            sum.add(locked(shard).counts);
        }
        sum
    }

    fn shard(&self, trace: TraceId) -> Option<&Part> {
        let number = usize::try_from(trace.as_u128() % 16).unwrap_or(0);
        self.shards.get(number)
    }
}

impl Hops for TraceRing {
    fn record(&self, mut hop: Hop) {
        let counts = Counts::of(&hop.step);
        self.add(hop.tenant.take(), hop, counts);
    }

    fn content_bytes_max(&self) -> usize {
        self.content_bytes_max
    }
}

fn locked(part: &Part) -> MutexGuard<'_, Shard> {
    part.0.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The id of a hop that starts with `text`. For a trace id `text` needs at least four digits.
fn named(hop: &Hop, text: &str) -> Option<String> {
    let name = if text.starts_with("msg_") {
        hop.message.to_string()
    } else if text.starts_with("cnv_") {
        match &hop.step {
            Step::Accepted { conversation, .. } | Step::Unsent { conversation, .. } => {
                conversation.to_string()
            }
            _ => return None,
        }
    } else if text.len() >= 4 && text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        hop.trace.to_string()
    } else {
        return None;
    };
    name.starts_with(text).then_some(name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use caxton_actors::envelope::{Delivery, Performative};
    use caxton_capabilities::ConversationId;
    use uuid::Uuid;

    fn hop(trace: u128, message: u128, at_us: u64) -> Hop {
        Hop {
            tenant: None,
            trace: TraceId::from_u128(trace).unwrap(),
            message: MessageId::from_uuid(Uuid::from_u128(message)),
            at_us,
            step: Step::Accepted {
                sender: "operator:admin".parse().unwrap(),
                receiver: "acme/one".parse().unwrap(),
                performative: Performative::Request,
                conversation: ConversationId::from_uuid(Uuid::from_u128(message)),
                cause: None,
                rule: "builtin/owner".into(),
                chain: Vec::new(),
                bytes: 0,
                delivery: Delivery::AtMostOnce,
            },
        }
    }

    #[test]
    fn full_ring_drops_the_oldest_hops_and_reports_the_gap() {
        let ring = TraceRing::new(SHARDS * 4);
        for number in 0..5 {
            let mut hop = hop(16, number, u64::try_from(number).unwrap());
            if let Step::Accepted { cause, .. } = &mut hop.step {
                *cause = number
                    .checked_sub(1)
                    .map(|before| MessageId::from_uuid(Uuid::from_u128(before)));
            }
            ring.record(hop);
            let (hops, forgotten) = ring.hops(TraceId::from_u128(16).unwrap());
            let count = usize::try_from(number).unwrap() + 1;
            assert_eq!((hops.len(), forgotten), (count.min(4), count > 4));
        }
        let gone = MessageId::from_uuid(Uuid::from_u128(0)).to_string();
        assert_eq!(ring.find(&gone), Find::None);
        assert_eq!(ring.accepted(), 5);
    }

    #[test]
    fn failed_and_refused_messages_are_counted_also_without_a_ring() {
        let ring = TraceRing::new(0);
        let steps = [
            Step::Failed {
                kind: "trap",
                reason: String::new(),
                retry: true,
            },
            Step::Refused {
                kind: "denied",
                reason: String::new(),
            },
            Step::Answered,
        ];
        for step in steps {
            ring.record(Hop {
                step,
                ..hop(16, 1, 0)
            });
        }
        assert_eq!((ring.accepted(), ring.failed(), ring.refused()), (0, 1, 1));
    }

    #[test]
    fn reader_gets_each_hop_once_and_the_number_of_skipped_ones() {
        let (ring, mut cursor) = (TraceRing::new(SHARDS * 4), Cursor::default());
        let numbers = |(hops, passed): (Vec<Hop>, u64)| {
            let times: Vec<u64> = hops.iter().map(|hop| hop.at_us).collect();
            (times, passed)
        };
        for number in 0..3 {
            ring.record(hop(16, 1, number));
        }
        ring.record(hop(17, 1, 9));
        assert_eq!(numbers(ring.since(&mut cursor, 8)), (vec![0, 1, 2, 9], 0));
        assert_eq!(numbers(ring.since(&mut cursor, 8)), (vec![], 0));
        for number in 3..9 {
            ring.record(hop(16, 1, number));
        }
        let newest = (vec![7, 8], 4);
        assert_eq!(numbers(ring.since(&mut cursor, 2)), newest);
        for number in 9..19 {
            ring.record(hop(16, 1, number));
        }
        let kept_by_ring = (vec![15, 16, 17, 18], 6);
        assert_eq!(numbers(ring.since(&mut cursor, 8)), kept_by_ring);
    }

    #[test]
    fn trace_without_its_first_hop_is_reported_as_incomplete() {
        let ring = TraceRing::new(SHARDS);
        ring.record(hop(16, 1, 1));
        let mut handled = hop(16, 1, 2);
        handled.step = Step::Answered;
        ring.record(handled);
        let (hops, forgotten) = ring.hops(TraceId::from_u128(16).unwrap());
        assert_eq!((hops.len(), forgotten), (1, true));
    }

    #[test]
    fn trace_with_a_refused_message_and_its_answer_is_complete() {
        let ring = TraceRing::new(1_000);
        let id = |number| MessageId::from_uuid(Uuid::from_u128(number));
        ring.record(hop(16, 1, 1));
        let mut unsent = hop(16, 2, 2);
        unsent.step = Step::Unsent {
            sender: "acme/one".parse().unwrap(),
            receiver: "acme/two".parse().unwrap(),
            performative: Performative::Inform,
            conversation: ConversationId::from_uuid(Uuid::from_u128(1)),
            cause: id(1),
            bytes: 0,
            kind: "illegal-act",
            reason: "a reason".into(),
        };
        ring.record(unsent);
        let mut answer = hop(16, 3, 3);
        if let Step::Accepted { cause, .. } = &mut answer.step {
            *cause = Some(id(2));
        }
        ring.record(answer);
        let (hops, is_cut) = ring.hops(TraceId::from_u128(16).unwrap());
        assert_eq!((hops.len(), is_cut), (3, false));
    }

    #[test]
    fn trace_is_found_by_any_of_its_ids_and_by_a_unique_prefix() {
        let ring = TraceRing::new(1_000);
        ring.record(hop(0xabcd << 112, 1 << 100, 1));
        ring.record(hop(0xabce << 112, 2 << 100, 2));
        let first = TraceId::from_u128(0xabcd << 112).unwrap();
        assert_eq!(ring.find("abcd"), Find::One(first));
        assert_eq!(
            ring.find(&MessageId::from_uuid(Uuid::from_u128(1 << 100)).to_string()),
            Find::One(first)
        );
        assert!(
            matches!(ring.find("abc"), Find::None),
            "a prefix needs four digits"
        );
        assert!(matches!(ring.find("msg_"), Find::Many(names) if names.len() == 2));
        assert_eq!(
            ring.recent(1),
            vec![TraceId::from_u128(0xabce << 112).unwrap()]
        );
    }
}
