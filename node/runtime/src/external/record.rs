//! What an external call leaves behind: its hop in the trace, its metrics, its bytes in the day's volume, and a line in the agent's
//! log if it has failed. Also when it is cancelled.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use caxton_actors::envelope::{ExternalHop, Step};
use caxton_capabilities::Name;
use caxton_egress::{CallFailure, Traffic};
use caxton_sandbox::ExternalCall;
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{
        counter::Counter,
        family::Family,
        histogram::{Histogram, exponential_buckets},
    },
    registry::{Registry, Unit},
};
use tokio::time::Instant;

use super::{call::Caller, libraries::library_request};

/// Characters of a target in a trace.
const TARGET_CHARS_MAX: usize = 200;
const HTTP: &str = "http";
const DATABASE: &str = "database";

#[derive(Clone, PartialEq, Eq, Hash, Debug, EncodeLabelSet)]
struct KindLabels {
    kind: &'static str,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, EncodeLabelSet)]
struct CallLabels {
    tenant: String,
    kind: &'static str,
    outcome: &'static str,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, EncodeLabelSet)]
struct FlowLabels {
    tenant: String,
    kind: &'static str,
    direction: &'static str,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, EncodeLabelSet)]
struct TokenLabels {
    model: String,
    direction: &'static str,
}

/// The metrics of external calls.
#[derive(Clone, Debug)]
pub struct Measures {
    calls: Family<CallLabels, Counter>,
    durations: Family<KindLabels, Histogram>,
    bytes: Family<FlowLabels, Counter>,
    tokens: Family<TokenLabels, Counter>,
}

impl Default for Measures {
    fn default() -> Self {
        Self {
            calls: Family::default(),
            durations: Family::new_with_constructor(|| {
                Histogram::new(exponential_buckets(0.001, 4.0, 10))
            }),
            bytes: Family::default(),
            tokens: Family::default(),
        }
    }
}

impl Measures {
    pub fn register(&self, registry: &mut Registry) {
        let Self {
            calls,
            durations,
            bytes,
            tokens,
        } = self.clone();
        registry.register(
            "caxton_external_calls",
            "Calls of HTTP servers, models, tools and databases, and readings of secrets",
            calls,
        );
        registry.register_with_unit(
            "caxton_external_call_duration",
            "Time of these calls",
            Unit::Seconds,
            durations,
        );
        registry.register_with_unit(
            "caxton_external",
            "Size of their requests and responses",
            Unit::Bytes,
            bytes,
        );
        registry.register(
            "caxton_model_tokens",
            "Tokens of prompts and completions",
            tokens,
        );
    }
}

#[derive(Default)]
struct Details {
    target: String,
    status: Option<u16>,
    /// `None` while the call runs.
    outcome: Option<&'static str>,
    tokens: Option<u64>,
    secrets: Vec<String>,
}

/// The record of one call, which is written when it is dropped.
pub(super) struct Record<'a> {
    caller: &'a Caller,
    kind: &'static str,
    begun: Instant,
    pub(super) traffic: Arc<Traffic>,
    details: Mutex<Details>,
}

impl<'a> Record<'a> {
    pub(super) fn begin(caller: &'a Caller, call: &ExternalCall) -> Self {
        let (kind, target) = match call {
            _ if library_request(call).is_some() => ("model", "(invalid request)"),
            ExternalCall::Fetch(_) | ExternalCall::FetchStream(_) => (HTTP, "(invalid request)"),
            ExternalCall::Complete(prompt, _) | ExternalCall::CompleteStream(prompt, _) => {
                ("model", prompt.model.as_str())
            }
            ExternalCall::Embed(model, ..) => ("model", model.as_str()),
            ExternalCall::Tool(name, _) if caller.calls_database(call) => (DATABASE, name.as_str()),
            ExternalCall::Tool(name, _) => ("tool", name.as_str()),
            ExternalCall::ListTools => ("tool", "(list)"),
            ExternalCall::Secret(name) => ("secret", name.as_str()),
            ExternalCall::Part(..) => ("part", ""),
        };
        let record = Self {
            caller,
            kind,
            begun: Instant::now(),
            traffic: Arc::default(),
            details: Mutex::default(),
        };
        record.set_target(target);
        record
    }

    fn details(&self) -> MutexGuard<'_, Details> {
        self.details.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn set_target(&self, target: &str) {
        let masked = self.caller.effects.masked(target);
        self.details().target = masked
            .chars()
            .filter(|letter| !letter.is_control())
            .take(TARGET_CHARS_MAX)
            .collect();
    }

    pub(super) fn is_of_database(&self) -> bool {
        self.kind == DATABASE
    }

    /// The database has refused the call. Its message is not logged, because it can quote values.
    pub(super) fn set_refused(&self, code: &str) {
        let mut details = self.details();
        details.outcome = Some("refused");
        self.caller.log(&format!(
            "{} {}: refused with the code {code}",
            self.kind, details.target
        ));
    }

    pub(super) fn set_status(&self, status: u16) {
        self.details().status = Some(status);
    }

    pub(super) fn add_secret(&self, name: &Name) {
        let secrets = &mut self.details().secrets;
        if !secrets.iter().any(|known| known == name.as_str()) {
            secrets.push(name.to_string());
        }
    }

    pub(super) fn set_tokens(&self, model: String, input: u64, output: u64) {
        self.details().tokens = Some(input.saturating_add(output));
        let tokens = &self.caller.node.external.measures.tokens;
        for (direction, count) in [("input", input), ("output", output)] {
            tokens
                .get_or_create(&TokenLabels {
                    model: model.clone(),
                    direction,
                })
                .inc_by(count.min(1 << 40));
        }
    }

    pub(super) fn end_as_held(self) {
        self.details().outcome = Some("held");
    }

    pub(super) fn end(self, failure: Option<&CallFailure>) {
        let mut details = self.details();
        details
            .outcome
            .get_or_insert(failure.map_or("ok", |failure| failure.kind.as_str()));
        if let Some(failure) = failure {
            self.caller.log(&format!(
                "{} {}: {}: {failure}",
                self.kind,
                details.target,
                failure.kind.as_str()
            ));
        }
    }
}

impl Drop for Record<'_> {
    fn drop(&mut self) {
        let Details {
            target,
            status,
            outcome,
            tokens,
            secrets,
        } = std::mem::take(&mut *self.details());
        let (
            Caller {
                node,
                address,
                handled,
                limits,
                ..
            },
            kind,
        ) = (self.caller, self.kind);
        let (took, sent, received) = (
            self.begun.elapsed(),
            self.traffic.sent(),
            self.traffic.received(),
        );
        // A program that has the status need not read the body.
        let outcome = outcome.or(status.map(|_| "ok")).unwrap_or("cancelled");
        let (measures, tenant) = (&node.external.measures, || address.tenant.to_string());
        measures
            .calls
            .get_or_create(&CallLabels {
                tenant: tenant(),
                kind,
                outcome,
            })
            .inc();
        measures
            .durations
            .get_or_create(&KindLabels { kind })
            .observe(took.as_secs_f64());
        for (direction, bytes) in [("sent", sent), ("received", received)] {
            measures
                .bytes
                .get_or_create(&FlowLabels {
                    tenant: tenant(),
                    kind,
                    direction,
                })
                .inc_by(bytes);
        }
        if kind == HTTP && sent > 0 {
            node.external
                .count_bytes(address, sent + received, limits.external_bytes_per_day);
        }
        let outcome = status
            .filter(|_| outcome == "ok")
            .map_or_else(|| outcome.to_owned(), |status| status.to_string());
        let hop = ExternalHop {
            kind: kind.to_owned(),
            target,
            outcome,
            took,
            sent,
            received,
            tokens,
            secrets,
        };
        node.gateway.record(handled, Step::External(Box::new(hop)));
    }
}
