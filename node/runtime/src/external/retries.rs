//! When the node repeats a call that has failed. Pure.

use std::time::{Duration, SystemTime};

use caxton_sandbox::{ExternalCall, Limits};

use super::libraries::library_request;

/// The first pause and the longest one. They double.
const FIRST_PAUSE: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// The retries of one call.
#[derive(Clone, Copy)]
pub(super) struct Retries {
    pub(super) made: u32,
    max: u64,
}

impl Retries {
    pub(super) fn of(call: &ExternalCall, limits: &Limits) -> Self {
        let max = match call {
            _ if library_request(call).is_some() => limits.model_retries,
            ExternalCall::Complete(..)
            | ExternalCall::CompleteStream(..)
            | ExternalCall::Embed(..) => limits.model_retries,
            ExternalCall::Fetch(_) | ExternalCall::FetchStream(_) | ExternalCall::Tool(..) => {
                limits.call_retries
            }
            ExternalCall::ListTools | ExternalCall::Secret(_) | ExternalCall::Part(..) => 0,
        };
        Self { made: 0, max }
    }

    pub(super) fn has_next(self) -> bool {
        u64::from(self.made) < self.max
    }

    /// The pause before the next one; `None` if it would not end within the time that is `left`. `chance` adds up to a quarter, so
    /// that calls which were refused together do not return together.
    pub(super) fn pause(
        self,
        requested: Option<Duration>,
        left: Duration,
        chance: u8,
    ) -> Option<Duration> {
        let own = FIRST_PAUSE
            .saturating_mul(2_u32.saturating_pow(self.made))
            .min(PAUSE_MAX);
        let pause = requested
            .unwrap_or(own)
            .saturating_add(own / 1_024 * u32::from(chance));
        (self.has_next() && pause < left).then_some(pause)
    }
}

/// The value of `Retry-After` (RFC 9110, section 10.2.3). Some providers send fractions of seconds.
pub(super) fn retry_after(header: &str, now: SystemTime) -> Option<Duration> {
    match header.trim().parse() {
        Ok(seconds) => Duration::try_from_secs_f64(seconds).ok(),
        Err(_) => httpdate::parse_http_date(header.trim())
            .ok()?
            .duration_since(now)
            .ok(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_and_end_with_the_retries_or_the_time() {
        let pause = |made, requested: Option<u64>, chance| {
            let pause = Retries { made, max: 9 }.pause(
                requested.map(Duration::from_secs),
                Duration::from_secs(100),
                chance,
            );
            pause.map(|pause| pause.as_millis())
        };
        assert_eq!(
            [0, 1, 8, 9].map(|made| pause(made, None, 0)),
            [Some(1_000), Some(2_000), Some(60_000), None]
        );
        assert_eq!(pause(0, Some(20), 255), Some(20_249));
        assert_eq!(
            [100, u64::MAX].map(|seconds| pause(0, Some(seconds), 1)),
            [None; 2]
        );
    }

    #[test]
    fn retry_after_is_seconds_or_a_date() {
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(10);
        let read = |header| retry_after(header, now).map(|pause| pause.as_millis());
        assert_eq!(
            ["120", " 0.5", "Thu, 01 Jan 1970 00:01:00 GMT"].map(read),
            [120_000, 500, 50_000].map(Some)
        );
        assert_eq!(
            [
                "",
                "-1",
                "NaN",
                "1e99",
                "soon",
                "Thu, 01 Jan 1970 00:00:00 GMT"
            ]
            .map(read),
            [None; 6]
        );
    }
}
