//! What a node reports by itself: traces, metrics and logs to a collector, and security alerts to a webhook.
//!
//! ```text
//! otlp        the export; nothing of it runs without an `OTEL_*` endpoint
//!   settings    the variables of OpenTelemetry (pure)
//!   spans       hops of messages as spans (pure)
//!   metrics     OpenMetrics text as metrics (pure)
//!   logs        log records, and the copy of the node's own log
//!   wire        Protocol Buffers (pure)
//!   collector   requests and their retries
//! alerts      raises alerts from the audit log, and records them there
//!   rules       which events raise an alert (pure)
//!   webhook     delivers the recorded alerts
//!   position    how far both have read
//! ```
//!
//! The idea to know first: both only read what the node records anyway, behind the path of a message. A slow receiver
//! delays no message. The export drops and counts what it cannot deliver; an alert waits in the audit log.

#![forbid(unsafe_code)]

mod alerts;
mod otlp;

pub use alerts::{AlertParts, Alerts};
pub use otlp::{Export, ExportParts, NodeLog, TlsFiles};
