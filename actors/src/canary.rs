//! A canary: a new version that handles a share of the conversations, and is compared with the current one on the others.
//!
//! The comparison is in memory. After a restart or a failover it begins again, for the whole duration.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError},
    time::Duration,
};

use caxton_capabilities::Name;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::{
    envelope::{Envelope, Performative},
    gateway::recent::{BUCKETS, bucket, upper_bound},
    ports::{Canary, Reaction, Version},
};

/// Failures before the end that can roll a canary back.
const FAILURES_MIN: u64 = 3;
/// Standard deviations by which the rates of failures must differ before the end. The test is repeated after each failure.
const SIGNIFICANCE: f64 = 3.5;
/// For each percentile of the latency: the messages that each version needs, and the microseconds that it may rise in any case.
const PERCENTILES: [(u64, u64, u64); 2] = [(50, 20, 1_000), (95, 200, 10_000)];

/// What the sender of a message gets from its first attempt.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Served {
    /// A reply, or it needs none.
    Well,
    /// A fault, an error, or a reply that reports one.
    Failed,
    /// Nothing for a request. Counted apart, because some agents always reply later.
    Unanswered,
}

impl Served {
    fn by(reaction: Option<&Reaction>, message: &Envelope) -> Self {
        use Performative::{Failure, NotUnderstood, Query, Request};
        let Some(reaction) = reaction else {
            return Self::Failed;
        };
        let replies = || (reaction.sent.iter()).filter(|sent| sent.receiver == message.sender);
        if replies().any(|reply| matches!(reply.performative, Failure | NotUnderstood)) {
            Self::Failed
        } else if matches!(message.performative, Request | Query) && replies().next().is_none() {
            Self::Unanswered
        } else {
            Self::Well
        }
    }
}

/// The first attempts of one version.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Sample {
    /// Messages.
    pub messages: u64,
    /// Those that failed.
    pub failures: u64,
    unanswered: u64,
    latencies: Vec<u64>,
}

impl Default for Sample {
    fn default() -> Self {
        Self {
            messages: 0,
            failures: 0,
            unanswered: 0,
            latencies: vec![0; BUCKETS],
        }
    }
}

impl Sample {
    fn add(&mut self, served: Served, latency: Option<Duration>) {
        self.messages += 1;
        self.failures += u64::from(served == Served::Failed);
        self.unanswered += u64::from(served == Served::Unanswered);
        let Some(latency) = latency else { return };
        let us = u64::try_from(latency.as_micros()).unwrap_or(u64::MAX);
        if let Some(count) = self.latencies.get_mut(bucket(us).min(BUCKETS - 1)) {
            *count += 1;
        }
    }

    fn merge(&mut self, other: &Self) {
        let counts = [
            (&mut self.messages, &other.messages),
            (&mut self.failures, &other.failures),
            (&mut self.unanswered, &other.unanswered),
        ];
        for (own, more) in counts
            .into_iter()
            .chain(self.latencies.iter_mut().zip(&other.latencies))
        {
            // No figure of another node can make a later sum overflow.
            *own += (*more).min(1 << 40);
        }
    }

    /// The messages whose latency counts.
    fn timed(&self) -> u64 {
        self.latencies.iter().sum()
    }

    /// The microseconds within which `percent` of the messages were handled; 0 without any.
    #[must_use]
    pub fn latency_us(&self, percent: u64) -> u64 {
        let (rank, mut sum) = ((self.timed() * percent).div_ceil(100), 0);
        let reached = (0..).zip(&self.latencies).find(|(_, count)| {
            sum += **count;
            sum >= rank.max(1)
        });
        reached.map_or(0, |(bucket, _)| upper_bound(bucket))
    }

    fn rate(&self, count: u64) -> f64 {
        count as f64 / self.messages.max(1) as f64
    }
}

/// Both samples.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Comparison {
    /// Of the new version.
    pub canary: Sample,
    /// Of the current one.
    pub current: Sample,
}

impl Comparison {
    /// Why the canary is worse than the current version, if it is. At the end a doubt is enough.
    fn regression(&self, is_over: bool) -> Option<String> {
        let Self { canary, current } = self;
        for (what, new, old) in [
            ("failed", canary.failures, current.failures),
            ("got no reply", canary.unanswered, current.unanswered),
        ] {
            let is_higher = canary.rate(new) > 1.5 * current.rate(old) + 0.01;
            if is_higher && (is_over || (new >= FAILURES_MIN && self.is_significant(new, old))) {
                return Some(format!(
                    "{new} of its {} messages {what}, and {old} of {} of the current version",
                    canary.messages, current.messages
                ));
            }
        }
        PERCENTILES.into_iter().find_map(|(percent, needed, margin_us)| {
            let (new, old) = (canary.latency_us(percent), current.latency_us(percent));
            (canary.timed().min(current.timed()) >= needed && new > 2 * old + margin_us).then(|| {
                format!("its latency (p{percent}) is {new} µs, and that of the current version {old} µs")
            })
        })
    }

    /// The z-test for two proportions. Without a second sample, most messages must have failed.
    fn is_significant(&self, new: u64, old: u64) -> bool {
        let Self { canary, current } = self;
        if current.messages == 0 {
            return canary.rate(new) > 0.5;
        }
        let (first, second) = (canary.messages as f64, current.messages as f64);
        let pooled = (new + old) as f64 / (first + second);
        let deviation = (pooled * (1.0 - pooled) * (1.0 / first + 1.0 / second)).sqrt();
        canary.rate(new) - current.rate(old) > SIGNIFICANCE * deviation
    }
}

/// The decision about a canary.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Verdict {
    Promote,
    RollBack(String),
}

/// What a node with shards has seen of a canary.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct CanaryReport {
    terms: Canary,
    comparison: Comparison,
    regression: Option<String>,
}

/// A canary on one node. That of its agent decides about it.
#[derive(Debug)]
pub struct RunningCanary {
    pub(crate) terms: Canary,
    pub(crate) version: Arc<Version>,
    begun: Instant,
    comparison: Mutex<Comparison>,
    /// The samples of other nodes.
    reported: Mutex<BTreeMap<Name, Comparison>>,
    /// Once set, it receives no more messages.
    regression: OnceLock<String>,
}

impl RunningCanary {
    pub(crate) fn new(terms: Canary, version: Arc<Version>) -> Self {
        Self {
            terms,
            version,
            begun: Instant::now(),
            comparison: Mutex::default(),
            reported: Mutex::default(),
            regression: OnceLock::new(),
        }
    }

    /// The samples so far.
    #[must_use]
    pub fn comparison(&self) -> Comparison {
        let mut all = self.locked().clone();
        for other in self
            .reported
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .values()
        {
            all.canary.merge(&other.canary);
            all.current.merge(&other.current);
        }
        all
    }

    pub(crate) fn report(&self) -> CanaryReport {
        CanaryReport {
            terms: self.terms,
            comparison: self.locked().clone(),
            regression: self.regression.get().cloned(),
        }
    }

    /// Replaces the samples of another node.
    pub(crate) fn add_report(&self, node: &Name, report: &CanaryReport) {
        if report.terms != self.terms {
            return;
        }
        self.reported
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .insert(node.clone(), report.comparison.clone());
        if let Some(reason) = &report.regression {
            self.regression
                .get_or_init(|| format!("on node `{node}`, {reason}"));
        }
    }

    /// The rest of its duration.
    #[must_use]
    pub fn left(&self) -> Duration {
        Duration::from_millis(self.terms.share.duration_ms).saturating_sub(self.begun.elapsed())
    }

    /// Whether it handles this message. Each version has another share of the conversations, the same on every node.
    pub(crate) fn takes(&self, message: &Envelope) -> bool {
        // All publications of a topic are in one conversation.
        let id = message
            .topic()
            .map_or(message.conversation.uuid(), |_| message.id.uuid());
        // An entity has one version for all its conversations.
        let id = message.entity().map_or(id, |entity| {
            uuid::Uuid::from_u128(crate::labels::hash(&[entity.as_str()]))
        });
        let (high, low) = id.as_u64_pair();
        // The finalizer of SplitMix64: ids that clients choose need not be random.
        let mut mixed = high.rotate_left(32) ^ low ^ self.version.number.rotate_left(48);
        for (shift, factor) in [
            (30, 0xbf58_476d_1ce4_e5b9),
            (27, 0x94d0_49bb_1331_11eb),
            (31, 1),
        ] {
            mixed = (mixed ^ (mixed >> shift)).wrapping_mul(factor);
        }
        self.regression.get().is_none() && mixed % 100 < u64::from(self.terms.share.percent)
    }

    /// Counts the first attempt of a message, with its reaction unless that has failed.
    pub(crate) fn count(
        &self,
        is_of_canary: bool,
        message: &Envelope,
        reaction: Option<&Reaction>,
        latency: Duration,
    ) {
        let served = Served::by(reaction, message);
        // A timer that sets itself again stays with one version, whose sample would have other work than the second.
        let latency = message.timer().is_none().then_some(latency);
        let mut comparison = self.locked();
        if !is_of_canary {
            return comparison.current.add(served, latency);
        }
        comparison.canary.add(served, latency);
        if served != Served::Well
            && let Some(reason) = comparison.regression(false)
        {
            self.regression.get_or_init(|| reason);
        }
    }

    /// The decision; `None` while it continues. A version that has handled nothing is not promoted.
    pub(crate) fn verdict(&self) -> Option<Verdict> {
        let comparison = self.comparison();
        let is_over = self.left().is_zero() && comparison.canary.messages > 0;
        if let Some(reason) = comparison.regression(is_over) {
            self.regression.get_or_init(|| reason);
        }
        let rolled_back = self.regression.get().cloned().map(Verdict::RollBack);
        rolled_back.or(is_over.then_some(Verdict::Promote))
    }

    fn locked(&self) -> MutexGuard<'_, Comparison> {
        self.comparison
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{new_message::NewMessage, testing::envelope};

    #[test]
    fn request_is_served_only_by_a_reply_that_reports_no_failure() {
        let request = envelope(uuid::Uuid::from_u128(1), "acme/ann", "acme/bob");
        for (performative, receiver, expected) in [
            (Performative::Inform, "acme/ann", Served::Well),
            (Performative::Refuse, "acme/ann", Served::Well),
            (Performative::Failure, "acme/ann", Served::Failed),
            (Performative::NotUnderstood, "acme/ann", Served::Failed),
            (Performative::Failure, "acme/eve", Served::Unanswered),
        ] {
            let (from, to) = (request.receiver.clone(), receiver.parse().unwrap());
            let reaction = Reaction {
                sent: vec![NewMessage::new(from, to, performative, Arc::from([]))],
                ..Reaction::default()
            };
            assert_eq!(
                Served::by(Some(&reaction), &request),
                expected,
                "{performative}"
            );
        }
        assert_eq!(Served::by(None, &request), Served::Failed);
    }

    /// Messages, failures and latency in microseconds.
    fn sample((messages, failures, us): (u64, u64, u64)) -> Sample {
        let mut sample = Sample::default();
        for number in 0..messages {
            let served = if number < failures {
                Served::Failed
            } else {
                Served::Well
            };
            sample.add(served, Some(Duration::from_micros(us)));
        }
        sample
    }

    #[test]
    fn agent_that_always_replies_later_is_compared_by_its_failures() {
        let later = |failures| Sample {
            unanswered: 100 - failures,
            ..sample((100, failures, 50))
        };
        let regression = |canary| {
            Comparison {
                canary,
                current: later(0),
            }
            .regression(true)
        };
        assert_eq!(regression(later(0)), None);
        assert!(
            regression(later(9))
                .unwrap()
                .starts_with("9 of its 100 messages failed")
        );
    }

    #[test]
    fn canary_is_rolled_back_only_if_it_is_worse() {
        // The canary, the current version, and whether it is worse before the end and at the end.
        for (canary, current, expected) in [
            ((100, 0, 50), (900, 0, 50), (false, false)),
            ((3, 3, 50), (27, 0, 50), (true, true)),
            ((1, 1, 50), (9, 0, 50), (false, true)),
            ((3, 3, 50), (0, 0, 0), (true, true)),
            ((100, 12, 50), (900, 90, 50), (false, false)),
            ((100, 40, 50), (900, 90, 50), (true, true)),
            ((10, 3, 50), (90, 9, 50), (false, true)),
            ((1_000, 4, 50), (9_000, 0, 50), (false, false)),
            ((100, 0, 500), (900, 0, 50), (false, false)),
            ((100, 0, 5_000), (900, 0, 50), (true, true)),
            ((5, 0, 5_000), (900, 0, 50), (false, false)),
            ((100, 0, 15_000), (900, 0, 10_000), (false, false)),
        ] {
            let both = Comparison {
                canary: sample(canary),
                current: sample(current),
            };
            let found = (
                both.regression(false).is_some(),
                both.regression(true).is_some(),
            );
            assert_eq!(found, expected, "{canary:?} {current:?}");
        }
    }
}
