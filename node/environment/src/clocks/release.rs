//! Detects a clock that cannot be right. A board without a battery, or a machine before its first contact with a time
//! server, starts in 1970, and certificates issued then are not valid later.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// 2026-12-01 since the Unix epoch, before this version was released: an earlier time is wrong.
const RELEASED: Duration = Duration::from_secs(1_796_083_200);

/// Why `now` cannot be right; none if it can.
pub fn wrong(now: SystemTime) -> Option<String> {
    let date = |time| {
        let time = jiff::Timestamp::try_from(time).unwrap_or_default();
        format!("{time:.0}")
    };
    (now < UNIX_EPOCH + RELEASED).then(|| {
        format!(
            "this machine's clock says {}, which is before this release: set the clock (timedatectl set-ntp true), since \
             certificates issued now would not be valid later",
            date(now)
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Environment;

    #[test]
    fn clock_before_the_release_date_is_wrong() {
        let text = wrong(UNIX_EPOCH + Duration::from_secs(100)).unwrap();
        assert!(text.contains("1970-01-01T00:01:40Z"), "{text}");
        assert_eq!(wrong(UNIX_EPOCH + RELEASED), None);
        assert!(wrong(UNIX_EPOCH + RELEASED - Duration::from_secs(1)).is_some());
        assert!(Environment::new().now() >= UNIX_EPOCH + RELEASED);
    }
}
