//! Sizes and times in the texts of checks.

use std::time::{Duration, SystemTime};

/// A size in a readable unit: `1.5 GiB`.
pub(super) fn bytes(count: u64) -> String {
    const UNITS: [&str; 4] = ["TiB", "GiB", "MiB", "KiB"];
    for (place, unit) in UNITS.iter().enumerate() {
        let one = 1_u64 << (10 * (UNITS.len() - place));
        if count >= one {
            let tenths = u128::from(count) * 10 / u128::from(one);
            return format!("{}.{} {unit}", tenths / 10, tenths % 10);
        }
    }
    format!("{count} B")
}

/// A duration in its largest unit: `17 days`.
pub(super) fn span(time: Duration) -> String {
    const UNITS: [(u64, &str); 3] = [(86_400, "day"), (3_600, "hour"), (60, "minute")];
    let seconds = time.as_secs();
    let unit = UNITS.iter().find(|(unit, _)| seconds >= 2 * unit);
    let (unit, word) = unit.copied().unwrap_or((1, "second"));
    let count = seconds / unit;
    let plural = if count == 1 { "" } else { "s" };
    format!("{count} {word}{plural}")
}

/// RFC 3339 in UTC, to the second.
pub(super) fn date(time: SystemTime) -> String {
    let time = jiff::Timestamp::try_from(time).unwrap_or_default();
    format!("{time:.0}")
}

/// When something was seen: `3 seconds ago`.
pub(super) fn ago(at: SystemTime, now: SystemTime) -> String {
    format!("{} ago", span(now.duration_since(at).unwrap_or_default()))
}
