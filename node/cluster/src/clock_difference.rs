//! Estimates how far the clock of a member is ahead of this node's.

use std::time::{Duration, SystemTime};

use caxton_environment::Environment;
use caxton_mesh::{Mesh, PeerName};
use tokio::time::Instant;

use super::member_service::TIME;

const TIMEOUT: Duration = Duration::from_secs(2);
/// Members return whole milliseconds.
const PRECISION_US: i64 = 1_000;

/// The difference in microseconds, negative if the member's clock is behind; none if the member does not answer.
pub async fn ahead_us(mesh: &Mesh, environment: &Environment, member: &PeerName) -> Option<i64> {
    let begun = Instant::now();
    let answer = mesh.call(member, TIME, (), TIMEOUT).await.ok()?;
    let round_trip_us = i64::try_from(begun.elapsed().as_micros()).ok()?;
    let now = environment.now().duration_since(SystemTime::UNIX_EPOCH);
    let now_us = i64::try_from(now.ok()?.as_micros()).ok()?;
    let theirs_ms: i64 = answer.try_into().ok()?;
    Some(difference(now_us, round_trip_us, theirs_ms))
}

/// The difference, or zero if it is smaller than the error of this measurement.
fn difference(now_us: i64, round_trip_us: i64, theirs_ms: i64) -> i64 {
    let since = round_trip_us / 2;
    let theirs_us = theirs_ms
        .saturating_mul(PRECISION_US)
        .saturating_add(PRECISION_US / 2 + since);
    let ahead = theirs_us.saturating_sub(now_us);
    if ahead.saturating_abs() <= since + PRECISION_US / 2 {
        0
    } else {
        ahead
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn differences_below_the_error_of_the_measurement_are_ignored() {
        // Asked at 10.000 s, answered at 10.000 2 s and 10.002 2 s.
        assert_eq!(difference(10_000_400, 400, 10_000), 0);
        assert_eq!(difference(10_000_400, 400, 10_002), 2_300);
        assert_eq!(difference(10_000_400, 400, 9_000), -999_700);
        assert_eq!(difference(10_000_400, 8_000, 10_000), 0);
    }
}
