//! Searches for other members from an isolated node: dials all known addresses, and asks for a newer cluster state.

use std::time::Duration;

use futures_util::future::{join, join_all};
use tokio::time::Instant;

use super::{addresses, context::MemberContext, renew::recover};

/// Delay before the first search. It doubles after each attempt, up to [`PAUSE_MAX`].
const PAUSE_FIRST: Duration = Duration::from_secs(5);
/// Two searches a minute from each isolated node do not overload name servers and members.
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// How often the same warning is logged.
const WARN_EVERY: Duration = Duration::from_secs(60);

/// When an isolated node searches for members.
#[derive(Debug)]
pub(super) struct Search {
    since: Instant,
    pause: Duration,
    warned: Option<Instant>,
}

impl Search {
    pub(super) const fn new(now: Instant) -> Self {
        Self {
            since: now,
            pause: PAUSE_FIRST,
            warned: None,
        }
    }

    /// A member is connected, or no other member is known.
    pub(super) const fn ended(&mut self, now: Instant) {
        (self.since, self.pause) = (now, PAUSE_FIRST);
    }

    pub(super) fn is_due(&self, now: Instant) -> bool {
        now.duration_since(self.since) >= self.pause
    }

    /// Schedules the next attempt, with a longer delay.
    pub(super) fn failed(&mut self, now: Instant) {
        self.since = now;
        self.pause = (self.pause * 2).min(PAUSE_MAX);
    }

    fn may_warn(&mut self, now: Instant) -> bool {
        let is_recent = |warned: Instant| now.duration_since(warned) < WARN_EVERY;
        let may = !self.warned.is_some_and(is_recent);
        if may {
            self.warned = Some(now);
        }
        may
    }
}

/// Dials all known addresses of members. Names in `mesh.join` are resolved each time, because addresses change.
pub(super) async fn reconnect(context: &MemberContext, search: &mut Search) {
    let cluster = &*context.cluster;
    let mut places = addresses::known(&context.settings.join.0, &cluster.data).await;
    places.retain(|place| *place != cluster.mesh.advertised());
    let dials = places.iter().map(|place| cluster.mesh.dial(*place));
    let (_dialled, recovered) = join(join_all(dials), recover(context, &places)).await;
    if let Err(error) = recovered
        && search.may_warn(Instant::now())
    {
        tracing::warn!(%error, "no member accepts this node, and the CA does not renew its certificate");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn isolated_node_searches_for_members_with_backoff() {
        let start = Instant::now();
        let mut search = Search::new(start);
        let mut at = start;
        for expected in [5, 10, 20, 30, 30] {
            let second = Duration::from_secs(1);
            assert!(!search.is_due(at + (expected - 1) * second));
            at += expected * second;
            assert!(search.is_due(at));
            search.failed(at);
        }
        search.ended(at);
        assert!(search.is_due(at + PAUSE_FIRST));
        assert!(search.may_warn(at) && !search.may_warn(at + WARN_EVERY / 2));
        assert!(search.may_warn(at + WARN_EVERY));
    }
}
