//! The clock of the fake node. It stands still unless a test moves it.

/// The start of 2026, so that a test gives the same result on each day.
const START_MS: u64 = 1_767_225_600_000;

#[derive(Debug)]
pub(super) struct Clock {
    /// Milliseconds since the Unix epoch.
    pub(super) now_ms: u64,
}

impl Default for Clock {
    fn default() -> Self {
        Self { now_ms: START_MS }
    }
}

impl Clock {
    /// The time in UTC, in whole seconds.
    pub(super) fn rfc_3339(&self) -> String {
        /// The calendar repeats after 400 years.
        const CYCLE_DAYS: u64 = 146_097;
        let seconds = self.now_ms / 1_000;
        let days = seconds / 86_400;
        let (mut year, mut month, mut day) = (1970 + days / CYCLE_DAYS * 400, 1, days % CYCLE_DAYS);
        while day >= days_in(year, month) {
            day -= days_in(year, month);
            year += month / 12;
            month = month % 12 + 1;
        }
        let (hour, minute, second) = (seconds / 3_600 % 24, seconds / 60 % 60, seconds % 60);
        let day = day + 1;
        format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}Z")
    }
}

fn days_in(year: u64, month: u64) -> u64 {
    let is_leap = year.is_multiple_of(4) && (!year.is_multiple_of(100) || year.is_multiple_of(400));
    match month {
        2 => 28 + u64::from(is_leap),
        4 | 6 | 9 | 11 => 30,
        _ => 31,
    }
}
