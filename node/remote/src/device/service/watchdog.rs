//! Notices that a gateway has fallen silent. Pure: times are those of a monotonic clock.
//!
//! A probe also tells the gateway the new address of a device that has roamed, and keeps the mapping of a NAT.

use std::time::Duration;

/// How often a link is looked at.
pub(super) const TICK: Duration = Duration::from_millis(250);
/// The silence before a probe. 10,000 idle devices cost their gateway 1,000 packets a second.
pub(in crate::device) const PROBE_AFTER: Duration = Duration::from_millis(5_500);
/// The same if data was sent since.
const UNANSWERED: Duration = Duration::from_millis(500);
/// From the first probe until another connection is tried.
const SUSPICION: Duration = Duration::from_millis(1_500);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Finding {
    Alive,
    Probe,
    /// Probe, and connect again meanwhile.
    Silent,
}

#[derive(Debug, Default)]
pub(super) struct Watchdog {
    /// The counts of received datagrams and of sent frames with data, when the first last grew.
    counts: (u64, u64),
    heard: Duration,
    probed: Option<Duration>,
}

impl Watchdog {
    pub(super) fn look(
        &mut self,
        now: Duration,
        received: u64,
        sent: u64,
        heartbeat: Duration,
    ) -> Finding {
        if received != self.counts.0 {
            *self = Self {
                counts: (received, sent),
                heard: now,
                probed: None,
            };
        }
        let limit = if sent == self.counts.1 {
            PROBE_AFTER.min(heartbeat * 3 / 5)
        } else {
            UNANSWERED
        };
        if now < self.heard + limit {
            return Finding::Alive;
        }
        if now >= *self.probed.get_or_insert(now) + SUSPICION.min(heartbeat / 2) {
            Finding::Silent
        } else {
            Finding::Probe
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silence_is_noticed_sooner_while_data_waits() {
        let mut watchdog = Watchdog::default();
        for (ms, received, sent, expected) in [
            (0, 1, 0, Finding::Alive),
            (5_499, 1, 0, Finding::Alive),
            (5_500, 1, 0, Finding::Probe),
            (6_500, 2, 1, Finding::Alive),
            (7_000, 2, 2, Finding::Probe),
            (8_500, 2, 3, Finding::Silent),
            (8_750, 3, 4, Finding::Alive),
        ] {
            assert_eq!(
                watchdog.look(
                    Duration::from_millis(ms),
                    received,
                    sent,
                    Duration::from_secs(10)
                ),
                expected,
                "{ms}"
            );
        }
    }
}
