//! The checks of the data disk and of the audit log on it. Both warn while there is still time to act: nothing is ever deleted
//! early to make room, so a full disk or share refuses new work.

use caxton_audit_service::Verification;
use caxton_environment::disk::{DISK_FULL_BYTES, Space};

use super::{Check, Facts, Fill, ago, bytes};

/// Below this free space, or a tenth of a small disk, there is a warning. Growth by less than this causes none.
const DISK_LOW_BYTES: u64 = 1 << 30;
/// A disk that lasts for fewer days causes a warning: enough to order a larger one.
const DAYS_MIN: u64 = 14;
const MONTH_DAYS: u64 = 30;

/// What the node stores, and how fast that grows.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DiskUsage {
    pub audit_bytes: u64,
    /// The audit log's share of the disk; 0 if it is not known.
    pub audit_bytes_max: u64,
    /// What the audit log takes in addition after a month at its current rate, less what retention frees.
    pub audit_month_bytes: u64,
    /// The daily growth of the rest of the data folder.
    pub other_daily_bytes: u64,
}

impl DiskUsage {
    /// Whether the audit log has used its share, so that messages are refused.
    pub fn is_audit_full(&self) -> bool {
        self.audit().is_at(100)
    }

    const fn audit(&self) -> Fill {
        Fill {
            used: self.audit_bytes,
            max: self.audit_bytes_max,
        }
    }
}

pub(super) fn check(Space { free, size }: Space, usage: &DiskUsage) -> Check {
    let text = format!("{} of {} free for data", bytes(free), bytes(size));
    let remedy =
        "free space on that disk, or stop the node and move its data folder to a larger one";
    if free < DISK_FULL_BYTES {
        return Check::fail("disk", text, remedy);
    }
    if free < DISK_LOW_BYTES.min(size / 10) {
        return Check::warn("disk", text, remedy);
    }
    let daily = (usage.audit_month_bytes / MONTH_DAYS).saturating_add(usage.other_daily_bytes);
    let lasts = match free.checked_div(daily) {
        Some(0) => "less than a day".to_owned(),
        Some(1) => "1 day".to_owned(),
        Some(days @ ..=365) => format!("{days} days"),
        Some(_) | None => "more than 365 days".to_owned(),
    };
    let text = format!("{text}, which lasts for {lasts} at the current rate");
    if daily.saturating_mul(DAYS_MIN) > free.max(DISK_LOW_BYTES) {
        Check::warn("disk", text, remedy)
    } else {
        Check::pass("disk", text)
    }
}

pub(super) fn check_audit_log(facts: &Facts) -> Check {
    let (name, usage) = ("audit-log", &facts.disk_usage);
    let verified = match &facts.audit_verification {
        None => "its events are not verified yet".to_owned(),
        Some(Verification {
            at,
            lines,
            finding: None,
        }) => {
            format!("{lines} events were verified {}", ago(*at, facts.now))
        }
        Some(Verification {
            at,
            finding: Some(finding),
            ..
        }) => {
            let text = format!(
                "the audit log is not what this node has signed, as seen {}: {finding}",
                ago(*at, facts.now)
            );
            let remedy = "keep a copy of DATA/audit as evidence, and find out who has changed it; then put the original files back, or stop the node and move the folder away";
            return Check::fail(name, text, remedy);
        }
    };
    if !facts.is_audit_writable {
        let text = "the audit log could not write the last event: actions that must be audited are refused";
        let remedy = "see the node's log for the cause; if the disk is full, free space: the next event is then written again";
        return Check::warn(name, text, remedy);
    }
    let Fill { used, max } = facts.audit_queue;
    let queued = format!("{used} of {max} events are queued");
    let share = format!(
        "the log has {} of its share of {}",
        bytes(usage.audit_bytes),
        bytes(usage.audit_bytes_max)
    );
    let more_room = "use a larger disk, raise audit.bytes_max, lower audit.retention_days, or set audit.messages to summary";
    let left = usage.audit_bytes_max.saturating_sub(usage.audit_bytes);
    let room = facts.disk.map(|disk| disk.free.min(left));
    if usage.is_audit_full() {
        Check::warn(name, format!("{share}: messages are refused"), more_room)
    } else if facts.audit_queue.is_at(50) {
        let remedy = "the disk is too slow for the number of audit events: send fewer requests, or use a faster disk";
        Check::warn(name, queued, remedy)
    } else if let Some(room) =
        room.filter(|room| usage.audit_month_bytes > DISK_LOW_BYTES.max(*room))
    {
        let (needed, room) = (bytes(usage.audit_month_bytes), bytes(room));
        let text = format!(
            "at its current rate the audit log runs out of room within a month: it needs {needed}, and {room} are left for it"
        );
        Check::warn(name, text, more_room)
    } else if usage.audit().is_at(75) {
        Check::warn(name, share, more_room)
    } else {
        Check::pass(name, format!("{queued}, {share}, and {verified}"))
    }
}
