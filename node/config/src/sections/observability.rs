//! The settings of logs, traces, metrics, alerts and the audit log.

use std::{path::PathBuf, time::Duration};

use super::{GIB, KIB, hours, mins};
use crate::{
    console,
    lists::Seeds,
    units::{InvalidValue, parse_count, shown},
    values::{Given, bytes, count, duration, parsed, path, word},
};

words! {
    /// The minimum level of logged lines.
    enum LogLevel {
        /// A person must act.
        Error = "error",
        /// Unexpected, went on.
        Warn = "warn",
        /// The node changed state.
        Info = "info",
        /// Each message.
        Debug = "debug",
        /// Each step of each message.
        Trace = "trace",
    }
}

words! {
    /// The format of log lines.
    enum LogFormat {
        /// Pretty on a terminal, JSON otherwise.
        Auto = "auto",
        /// Readable text.
        Pretty = "pretty",
        /// One JSON object per line.
        Json = "json",
    }
}

section! {
    /// Security alerts.
    pub struct Alerts in "alerts." {
        /// Whether rules raise alerts from audit events.
        enabled: bool = "true", word;
        /// Denials of one actor within `window` that raise an alert.
        denials: u64 = "10", count(2, 1_000_000);
        /// The time in which denials are counted, and an alert is not repeated.
        window: Duration = "5m", duration(mins(2), hours(24));
        /// The receiver of alerts.
        webhook_url: Option<String> = "", console::webhook_url;
        /// The file with the secret that signs them.
        webhook_secret_file: Option<PathBuf> = "", path;
    }
}

section! {
    /// Logging.
    pub struct Log in "log." {
        /// The minimum level of logged lines.
        level: LogLevel = "info", word;
        /// Readable text or JSON.
        format: LogFormat = "auto", word;
    }
}

section! {
    /// Message traces and agent logs.
    pub struct Trace in "trace." {
        /// Hops that are kept; the oldest is deleted first.
        hops_max: usize = "65536", count(0, 16_777_216);
        /// Disk space for hops, which are loaded at start; with 0B they are kept only in memory.
        disk_bytes_max: u64 = "16MiB", bytes(0, 64 * GIB);
        /// Bytes of each message's content that are kept with its trace; with 0B none.
        content_bytes: usize = "1KiB", bytes(0, 16 * KIB);
        /// Disk space for the log lines of agents; with 0B they are kept only in memory.
        log_disk_bytes_max: u64 = "16MiB", bytes(0, 64 * GIB);
    }
}

words! {
    /// The format of exported audit entries.
    enum ExportForm {
        /// The stored line.
        Syslog = "syslog",
        /// An object with the stored line, its sequence number and its hash.
        Ndjson = "ndjson",
        /// An OCSF document.
        Ocsf = "ocsf",
        /// An object with `actor`, `resource` and `context` as objects.
        Nested = "nested",
    }
}

words! {
    /// When the audit event of a permitted message is written. Other permitted actions always wait for theirs.
    enum MessageAudit {
        /// Before the message is accepted.
        Before = "before",
        /// Within 100 ms after the message is accepted.
        Background = "background",
        /// As a count and a hash for each sender, receiver and second.
        Summary = "summary",
    }
}

section! {
    /// The section `audit` without `audit.export`, before it is checked.
    pub(crate) struct AuditSettings in "audit." {
        messages: MessageAudit = "before", word;
        retention_days: Option<u32> = "auto", days;
        bytes_max: Option<u64> = "auto", share;
    }
}

section! {
    /// Days for which the text of audit events is kept, by the first word of their type. `None`: as `audit.retention_days` says.
    pub struct AuditRetention in "audit.retention." {
        /// Of `authentication.*`.
        authentication: Option<u32> = "auto", days;
        /// Of `authorization.*`.
        authorization: Option<u32> = "auto", days;
        /// Of `resource.*`.
        resource: Option<u32> = "auto", days;
        /// Of `agent.*`.
        agent: Option<u32> = "auto", days;
        /// Of `session.*`.
        session: Option<u32> = "auto", days;
        /// Of `certificate.*`.
        certificate: Option<u32> = "auto", days;
        /// Of `policy.*`.
        policy: Option<u32> = "auto", days;
        /// Of `configuration.*`.
        configuration: Option<u32> = "auto", days;
        /// Of `administration.*`.
        administration: Option<u32> = "auto", days;
    }
}

/// `auto` or a size.
fn share(given: Given<'_>) -> Result<Option<u64>, InvalidValue> {
    if given.text == "auto" {
        return Ok(None);
    }
    bytes(64 * KIB, 1_048_576 * GIB)(given).map(Some)
}

/// `auto` or a number of days.
fn days(given: Given<'_>) -> Result<Option<u32>, InvalidValue> {
    if given.text == "auto" {
        return Ok(None);
    }
    if parse_count(given.text).is_err() {
        let what = format!("is not `auto` or a number: `{}`", shown(given.text));
        return Err(InvalidValue::new(
            what,
            "write `auto` or a number of days, as in `90`",
        ));
    }
    count(1, 3_650)(given).map(Some)
}

section! {
    /// The section `audit.export`, before it is checked.
    pub(crate) struct AuditExport in "audit.export." {
        address: Seeds = "", parsed;
        ca: Option<PathBuf> = "", path;
        file: Option<PathBuf> = "", path;
        format: ExportForm = "syslog", word;
    }
}

section! {
    /// Metrics for monitoring.
    pub struct Metrics in "metrics." {
        /// Whether `/metrics` is served.
        enabled: bool = "true", word;
    }
}
