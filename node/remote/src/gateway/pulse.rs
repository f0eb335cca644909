//! When a connection's heartbeats are due, and when its token rotates. Pure: times are those of a monotonic clock.
//!
//! Each step is due one interval after the gateway took the previous one. So a gateway that was paused ends no session for it.

use std::time::Duration;

pub(crate) type Nonce = [u8; 32];

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum Phase {
    Waiting,
    Challenged(Nonce),
    Suspended(Nonce),
    Ended,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Step {
    Challenge { nonce: Nonce, has_rotated: bool },
    Suspend,
    End,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Pulse {
    interval: Duration,
    rotation: Duration,
    phase: Phase,
    due: Duration,
    generation: u64,
    rotated: Duration,
}

impl Pulse {
    pub(crate) fn new(now: Duration, interval: Duration, rotation: Duration) -> Self {
        Self {
            interval,
            rotation,
            phase: Phase::Waiting,
            due: now + interval,
            generation: 1,
            rotated: now,
        }
    }

    /// When [`Self::tick`] has its next step.
    pub(crate) const fn due(&self) -> Duration {
        self.due
    }

    /// The generation of the current token.
    pub(crate) const fn generation(&self) -> u64 {
        self.generation
    }

    /// Whether a token of this generation is valid.
    pub(crate) fn accepts(&self, generation: u64) -> bool {
        self.phase != Phase::Ended
            && generation > 0
            && (self.generation - 1..=self.generation).contains(&generation)
    }

    pub(crate) fn tick(&mut self, now: Duration, nonce: impl FnOnce() -> Nonce) -> Option<Step> {
        if now < self.due {
            return None;
        }
        self.due = now + self.interval;
        let step;
        (self.phase, step) = match self.phase {
            Phase::Waiting => {
                let (nonce, has_rotated) = (nonce(), now >= self.rotated + self.rotation);
                if has_rotated {
                    (self.generation, self.rotated) = (self.generation + 1, now);
                }
                (
                    Phase::Challenged(nonce),
                    Step::Challenge { nonce, has_rotated },
                )
            }
            Phase::Challenged(nonce) => (Phase::Suspended(nonce), Step::Suspend),
            Phase::Suspended(_) | Phase::Ended => (Phase::Ended, Step::End),
        };
        Some(step)
    }

    /// Takes a heartbeat with a token of `generation`, if `is_signed` holds for the open nonce. Returns why it is invalid.
    pub(crate) fn heartbeat(
        &mut self,
        now: Duration,
        generation: Option<u64>,
        is_signed: impl FnOnce(&Nonce) -> bool,
    ) -> Result<(), &'static str> {
        let (Phase::Challenged(nonce) | Phase::Suspended(nonce)) = self.phase else {
            return Err("heartbeat-unasked");
        };
        if !generation.is_some_and(|generation| self.accepts(generation)) {
            return Err("heartbeat-token");
        }
        if !is_signed(&nonce) {
            return Err("heartbeat-signature");
        }
        (self.phase, self.due) = (Phase::Waiting, now + self.interval);
        Ok(())
    }
}
