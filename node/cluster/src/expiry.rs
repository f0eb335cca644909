//! What expires and then stops this node. Pure. The log, readiness and metrics use it.
//!
//! - revocation lists: without valid lists no certificate is trusted. The CA renews them at half-time, so an
//!   older list shows that no node leads, or that it cannot sign.
//! - contact: a node that depends on other members refuses requests `security.isolation_max` after its last contact
//!   to a majority of the control group.

use std::{
    fmt,
    time::{Duration, SystemTime},
};

use caxton_pki::{RevocationList, Revocations};

/// Time for distributing renewed lists, which are signed at half-time.
const DISTRIBUTION: Duration = Duration::from_secs(5 * 60);
/// The countdown is logged again after an eighth of the remaining time, but not more often than this.
const COUNTDOWN_EVERY_MIN: Duration = Duration::from_secs(60);
/// How often it is logged after the end.
const ENDED_EVERY: Duration = Duration::from_secs(60 * 60);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Subject {
    RevocationList,
    Contact,
}

impl Subject {
    /// The label in metrics.
    pub(crate) const fn word(self) -> &'static str {
        match self {
            Self::RevocationList => "revocation-list",
            Self::Contact => "contact",
        }
    }
}

/// The end of one of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Expiry {
    pub(crate) subject: Subject,
    /// The start of the validity of a revocation list.
    pub(crate) from: Option<SystemTime>,
    /// When it should have been renewed: half of its time has passed.
    pub(crate) due: SystemTime,
    pub(crate) until: SystemTime,
}

impl Expiry {
    /// The revocation list that ends first; those that are not valid yet or overdue before others.
    pub(crate) fn of_lists(revocations: &Revocations, now: SystemTime) -> Option<Self> {
        let of = |newest: &RevocationList| {
            // An earlier list stays in use beside one that was signed with a wrong clock.
            let kept = revocations
                .fallbacks()
                .find(|kept| kept.issuer() == newest.issuer());
            let kept = kept.filter(|kept| kept.is_valid_at(now) && !newest.is_valid_at(now));
            let list = kept.unwrap_or(newest);
            Self {
                subject: Subject::RevocationList,
                from: Some(list.this_update()),
                due: list.half_time() + DISTRIBUTION,
                until: list.next_update(),
            }
        };
        let all = revocations.lists().map(of);
        all.min_by_key(|one| (one.from <= Some(now), !one.is_due(now), one.until))
    }

    /// The end of a node's isolation period after its last contact.
    pub(crate) fn of_contact(last: SystemTime, isolation_max: Duration) -> Self {
        Self {
            subject: Subject::Contact,
            from: None,
            due: last + isolation_max / 2,
            until: last + isolation_max,
        }
    }

    /// Whether half of the time has passed, so that the countdown is logged.
    pub(crate) fn is_due(&self, now: SystemTime) -> bool {
        now > self.due
    }

    /// The remaining time; zero after the end.
    pub(crate) fn left(&self, now: SystemTime) -> Duration {
        self.until.duration_since(now).unwrap_or_default()
    }
}

/// The end, its consequence and the remedy. SECURITY: shown without authentication, so it contains no secrets.
impl fmt::Display for Expiry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let until = jiff::Timestamp::try_from(self.until).unwrap_or_default();
        match self.subject {
            Subject::RevocationList => write!(
                f,
                "the cluster's revocation lists are valid until {until:.0}, and no request is permitted afterwards: start most of the control nodes, one of which renews them"
            ),
            Subject::Contact => write!(
                f,
                "this node has no contact to a majority of the control nodes, and refuses all requests from {until:.0} on: check its network and the other nodes"
            ),
        }
    }
}

/// Decides when a countdown is logged, so that it does not fill the log.
#[derive(Debug, Default)]
pub(crate) struct Countdown {
    logged: Option<SystemTime>,
}

impl Countdown {
    /// Whether to log it now.
    pub(crate) fn is_wanted(&mut self, expiry: Option<&Expiry>, now: SystemTime) -> bool {
        let Some(expiry) = expiry.filter(|expiry| expiry.is_due(now)) else {
            self.logged = None;
            return false;
        };
        let left = expiry.left(now);
        let pace = if left.is_zero() {
            ENDED_EVERY
        } else {
            (left / 8).max(COUNTDOWN_EVERY_MIN)
        };
        // A clock that was set back does not suppress it.
        let is_early = |at: SystemTime| now.duration_since(at).is_ok_and(|since| since < pace);
        if self.logged.is_some_and(is_early) {
            return false;
        }
        self.logged = Some(now);
        true
    }
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use super::*;

    const HOUR: Duration = Duration::from_secs(3_600);

    fn at(hours: u32) -> SystemTime {
        UNIX_EPOCH + hours * HOUR
    }

    #[test]
    fn countdown_starts_at_half_time() {
        let expiry = Expiry::of_contact(at(100), 24 * HOUR);
        for (hours, is_due, left) in [
            (100, false, 24),
            (112, false, 12),
            (113, true, 11),
            (124, true, 0),
            (200, true, 0),
        ] {
            let now = at(hours);
            assert_eq!(
                (expiry.is_due(now), expiry.left(now)),
                (is_due, left * HOUR),
                "{hours}"
            );
        }
        let text = expiry.to_string();
        assert!(text.contains("1970-01-06T04:00:00Z"), "{text}");
    }

    #[test]
    fn countdown_is_logged_more_often_towards_the_end() {
        let expiry = Expiry::of_contact(at(0), 24 * HOUR);
        let mut countdown = Countdown::default();
        let minutes = |from: u32, to: u32| (from * 60..to * 60).map(|minute| minute * 60);
        let mut logged = |from, to| {
            let times = minutes(from, to).map(|s| UNIX_EPOCH + Duration::from_secs(s.into()));
            times
                .filter(|now| countdown.is_wanted(Some(&expiry), *now))
                .count()
        };
        assert_eq!(logged(0, 12), 0);
        let (first, last) = (logged(12, 18), logged(18, 24));
        assert!(first >= 4 && last > first && last < 60, "{first} {last}");
        let fresh = Expiry::of_contact(at(24), 24 * HOUR);
        assert!(!countdown.is_wanted(Some(&fresh), at(24)));
        assert!(countdown.is_wanted(Some(&expiry), at(24)));
    }
}
