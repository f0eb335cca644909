//! When a member sends heartbeats, and when it asks for an election. Pure.

use std::time::Duration;

use tokio::time::Instant;

/// The time between two ticks, and so between two heartbeats.
pub const TICK: Duration = Duration::from_millis(250);

/// A member votes for no other one for this long after it has heard from its leader.
pub(crate) const ELECTION_TIMEOUT: Duration = Duration::from_millis(1_250);

/// A leader acts alone for this long after it has sent a request that a majority answered. Shorter than the election timeout, because
/// clocks run at different rates.
pub const LEASE: Duration = Duration::from_secs(1);

/// Members hear the last heartbeat at slightly different times, and each refuses its vote until its own silence has passed.
const MARGIN: Duration = Duration::from_millis(50);

/// The time between two requests for an election.
const ELECT_EVERY: Duration = Duration::from_millis(700);

/// How long a leader that receives nothing is silent, and then tries again. The others can elect a leader meanwhile.
const LEADER_BACKOFF: Duration = Duration::from_millis(2_500);

/// What a tick requires.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Due {
    Nothing,
    Heartbeat,
    /// This leader may be able to send, but not to receive. Its requests would prevent an election for ever.
    Mute,
    Election,
}

#[derive(Debug)]
pub(crate) struct Clock {
    last_tick: Instant,
    /// The last request of a leader, or vote for a candidate. The start counts as one: a vote before it is forgotten.
    heard: Instant,
    /// Whether a leader was heard since the start.
    has_heard: bool,
    /// The last request or answer of any member.
    received: Instant,
    asked: Option<Instant>,
}

impl Clock {
    pub(crate) const fn new(now: Instant) -> Self {
        Self {
            last_tick: now,
            heard: now,
            has_heard: false,
            received: now,
            asked: None,
        }
    }

    pub(crate) const fn hear_leader(&mut self, now: Instant) {
        (self.heard, self.has_heard) = (now, true);
    }

    pub(crate) const fn vote(&mut self, now: Instant) {
        self.heard = now;
    }

    pub(crate) const fn receive(&mut self, now: Instant) {
        self.received = now;
    }

    /// Whether a leader was heard recently.
    pub(crate) fn has_leader(&self, now: Instant) -> bool {
        self.has_heard && now - self.heard <= ELECTION_TIMEOUT
    }

    /// `delay`: how much later than the first candidate this member asks for an election.
    pub(crate) fn tick(&mut self, now: Instant, leads: bool, delay: Duration) -> Due {
        // This process stood still, and perhaps the whole machine: requests may wait in its sockets.
        let stalled = (now - self.last_tick).saturating_sub(2 * TICK);
        self.last_tick = now;
        self.heard = now.min(self.heard + stalled.min(ELECTION_TIMEOUT));
        self.received = now.min(self.received + stalled);
        if leads {
            self.hear_leader(now);
            let deaf = (now - self.received).checked_sub(ELECTION_TIMEOUT);
            let is_mute = deaf.is_some_and(|deaf| {
                (deaf.as_millis() / LEADER_BACKOFF.as_millis()).is_multiple_of(2)
            });
            return if is_mute { Due::Mute } else { Due::Heartbeat };
        }
        let may_ask = self.asked.is_none_or(|asked| now - asked >= ELECT_EVERY);
        if now - self.heard < ELECTION_TIMEOUT + MARGIN + delay || !may_ask {
            return Due::Nothing;
        }
        self.asked = Some(now);
        Due::Election
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The ticks, from 1, at which `due` is required within 7.5 s without any request.
    fn ticks(leads: bool, delay: Duration, due: Due) -> Vec<u32> {
        let start = Instant::now();
        let mut clock = Clock::new(start);
        (1..=30)
            .filter(|tick| clock.tick(start + TICK * *tick, leads, delay) == due)
            .collect()
    }

    #[test]
    fn candidates_ask_in_turn_after_the_silence() {
        assert_eq!(ticks(false, Duration::ZERO, Due::Election)[..3], [6, 9, 12]);
        assert_eq!(ticks(false, TICK, Due::Election)[..3], [7, 10, 13]);
    }

    #[test]
    fn deaf_leader_is_silent_for_longer_than_an_election_takes() {
        let mute: Vec<u32> = (5..15).chain(25..=30).collect();
        assert_eq!(ticks(true, Duration::ZERO, Due::Mute), mute);
    }

    #[test]
    fn short_stall_of_the_process_starts_no_election() {
        let start = Instant::now();
        let mut clock = Clock::new(start);
        let awake = start + Duration::from_secs(2);
        assert_eq!(clock.tick(awake, false, Duration::ZERO), Due::Nothing);
    }
}
