//! Compares this machine's clock with its own past and with the clocks of other members. Pure: all times are arguments.
//!
//! A clock is represented by its *offset*: wall clock minus monotonic clock, in milliseconds. The offset changes only
//! when somebody sets the clock. So a jump is visible at once, and the offset of a member's clock stays known after it
//! was asked.
//!
//! - Certificates and revocation lists are signed with [`Clocks::signing_time`]. A clock that most members contradict
//!   signs nothing; if it was right until it was set, signing continues with the previous offset.
//! - Credentials expire by [`Clocks::reached`], which does not go back with the clock: an expired API key stays
//!   expired. A time that was reached by mistake is discarded when other members confirm the clock, or when the file
//!   `clock` is removed.

pub mod release;

use std::{collections::BTreeMap, fmt, time::Duration};

/// A difference that no time server causes within a second.
const JUMP_MS: i64 = 5_000;
/// Clocks that differ by this much disagree. Certificates and lists are valid from an hour before they are signed: half
/// of it is left for members whose own clocks are wrong.
const APART_MS: i64 = 30 * 60_000;
/// How long the clock of a member stays known after it was asked.
const PEER_AGE_MS: i64 = 10 * 60_000;
/// A clock that no member confirms or contradicts is trusted after this time.
const SETTLED_MS: i64 = 10 * 60_000;

/// Wall clock and monotonic clock at one moment, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Moment {
    pub(crate) wall: i64,
    pub(crate) monotonic: i64,
}

impl Moment {
    fn offset(self) -> i64 {
        self.wall.saturating_sub(self.monotonic)
    }
}

/// Most clocks contradict this node's clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Disagreement {
    /// How far this node's clock is ahead; negative if it is behind.
    ahead_ms: i64,
    members: usize,
}

impl Disagreement {
    /// The number of members whose clocks contradict this node's.
    pub const fn members(&self) -> usize {
        self.members
    }
}

impl std::error::Error for Disagreement {}

impl fmt::Display for Disagreement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { ahead_ms, members } = self;
        let direction = if *ahead_ms > 0 { "ahead of" } else { "behind" };
        let minutes = ahead_ms.unsigned_abs() / 60_000;
        write!(
            f,
            "this node's clock is {} h {} min {direction} the clocks of {members} members: correct the clock that is wrong, and try again",
            minutes / 60,
            minutes % 60
        )
    }
}

/// The result of comparing this node's clock with the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ClockComparison {
    /// No other clock is known.
    Unknown,
    /// Most clocks do not contradict it. `Some` is the latest clock that agrees, if most members agree.
    Sound(Option<i64>),
    /// Most clocks contradict it, but agreed before it was set.
    Reset(Disagreement),
    /// Most clocks contradict it, and did so before.
    Wrong(Disagreement),
}

#[derive(Clone, Copy, Debug)]
struct Peer {
    offset: i64,
    asked: i64,
}

/// This node's clock, its past, and the clocks of other members.
#[derive(Debug)]
pub(crate) struct Clocks {
    /// The offset at the last check.
    last: i64,
    /// The last offset that was not contradicted.
    sound: i64,
    /// The latest time that this node has reached, as an offset, so that it advances like a clock.
    reached: i64,
    /// Since when the clock has been far ahead of `reached` without confirmation.
    ahead_since: Option<i64>,
    peers: BTreeMap<String, Peer>,
}

impl Clocks {
    pub(crate) fn new(now: Moment) -> Self {
        let offset = now.offset();
        Self {
            last: offset,
            sound: offset,
            reached: offset,
            ahead_since: None,
            peers: BTreeMap::new(),
        }
    }

    /// Restores the latest time that an earlier process reached. Returns how far the clock is behind it, if it is.
    pub(crate) fn restore(&mut self, reached_ms: i64, now: Moment) -> Option<Duration> {
        self.reached = reached_ms.saturating_sub(now.monotonic);
        let behind = u64::try_from(self.reached.saturating_sub(now.offset())).ok()?;
        let behind = Duration::from_millis(behind);
        (behind > Duration::from_millis(JUMP_MS.unsigned_abs())).then_some(behind)
    }

    /// Stores the clock of a member.
    pub(crate) fn note(&mut self, member: &str, wall_ms: i64, now: Moment) {
        let peer = Peer {
            offset: wall_ms.saturating_sub(now.monotonic),
            asked: now.monotonic,
        };
        self.peers.insert(member.to_owned(), peer);
    }

    /// Forgets the clocks of all members, which may have been set since they were asked.
    pub(crate) fn forget_members(&mut self) {
        self.peers.clear();
    }

    /// Checks the clock; called once a second. Returns by how many milliseconds the clock was set since the last check.
    pub(crate) fn look(&mut self, now: Moment) -> Option<i64> {
        let offset = now.offset();
        let jump = offset.saturating_sub(self.last);
        self.last = offset;
        self.peers
            .retain(|_, peer| now.monotonic.saturating_sub(peer.asked) <= PEER_AGE_MS);
        let verdict = self.compare(offset);
        if matches!(
            verdict,
            ClockComparison::Unknown | ClockComparison::Sound(_)
        ) {
            self.sound = offset;
        }
        self.reach(offset, verdict, now.monotonic);
        (jump.abs() >= JUMP_MS).then_some(jump)
    }

    /// SECURITY: a clock that is far ahead for a moment must not expire all credentials, and a clock that is set back
    /// must not make any valid again. So without other members `reached` goes forward only after ten minutes, and never
    /// back.
    fn reach(&mut self, offset: i64, verdict: ClockComparison, monotonic: i64) {
        let ahead = offset.saturating_sub(self.reached);
        if let ClockComparison::Sound(Some(latest)) = verdict {
            self.reached = offset.max(latest);
            self.ahead_since = None;
        } else if ahead < APART_MS {
            self.reached = self.reached.max(offset);
            self.ahead_since = None;
        } else if matches!(
            verdict,
            ClockComparison::Unknown | ClockComparison::Sound(None)
        ) {
            let since = *self.ahead_since.get_or_insert(monotonic);
            if monotonic.saturating_sub(since) >= SETTLED_MS {
                self.reached = offset;
            }
        }
    }

    fn compare(&self, offset: i64) -> ClockComparison {
        let is_near = |one: i64, other: i64| one.saturating_sub(other).abs() < APART_MS;
        let all = || self.peers.values().map(|peer| peer.offset);
        if self.peers.is_empty() {
            return ClockComparison::Unknown;
        }
        let agreeing = || all().filter(|peer| is_near(*peer, offset));
        let contradicting = all().filter(|peer| !is_near(*peer, offset));
        let of = |time: i64| {
            let members = all().filter(|peer| is_near(*peer, time)).count();
            let is_past = !is_near(self.sound, offset) && is_near(self.sound, time);
            (members + usize::from(is_past), members, is_past, time)
        };
        let most = contradicting.map(of).max();
        let own = 1 + agreeing().count();
        match most {
            Some((clocks, members, is_past, time)) if clocks > own => {
                let disagreement = Disagreement {
                    ahead_ms: offset.saturating_sub(time),
                    members,
                };
                if is_past {
                    ClockComparison::Reset(disagreement)
                } else {
                    ClockComparison::Wrong(disagreement)
                }
            }
            _ => {
                let is_confirmed = agreeing().count() * 2 > self.peers.len();
                ClockComparison::Sound(agreeing().max().filter(|_| is_confirmed))
            }
        }
    }

    /// The disagreement with most members, if there is one.
    pub(crate) fn disagreement(&self, now: Moment) -> Option<Disagreement> {
        match self.compare(now.offset()) {
            ClockComparison::Unknown | ClockComparison::Sound(_) => None,
            ClockComparison::Reset(disagreement) | ClockComparison::Wrong(disagreement) => {
                Some(disagreement)
            }
        }
    }

    /// The time for signing certificates and lists, in Unix milliseconds.
    pub(crate) fn signing_time(&self, now: Moment) -> Result<i64, Disagreement> {
        match self.compare(now.offset()) {
            ClockComparison::Unknown | ClockComparison::Sound(_) => Ok(now.wall),
            ClockComparison::Reset(_) => Ok(now.monotonic.saturating_add(self.sound)),
            ClockComparison::Wrong(disagreement) => Err(disagreement),
        }
    }

    /// The time by which credentials expire, in Unix milliseconds. It is never earlier than the clock.
    pub(crate) fn reached(&self, now: Moment) -> i64 {
        now.wall.max(now.monotonic.saturating_add(self.reached))
    }

    /// The latest confirmed time, which the next process restores.
    pub(crate) fn lasting(&self, now: Moment) -> i64 {
        now.monotonic.saturating_add(self.reached)
    }
}

#[cfg(test)]
mod tests;
