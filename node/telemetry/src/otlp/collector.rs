//! Sends the items of one signal to its collector (OTLP/HTTP), and counts those that are lost.

use std::{
    io::Write as _,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use caxton_egress::Client;
use flate2::{Compression, write::GzEncoder};
use http::{HeaderValue, Method, header};
use tokio::time::{sleep, timeout};

use super::{
    settings::Target,
    wire::{Message, request},
};

/// Bytes of the items of one request, besides its last item. Collectors accept 4 MiB or more.
const BATCH_BYTES: usize = 1 << 20;
const RESPONSE_BYTES_MAX: usize = 64 << 10;
/// The pauses before a request is repeated. Meanwhile new items wait where they are recorded.
const PAUSES: [Duration; 3] = [
    Duration::from_secs(1),
    Duration::from_secs(2),
    Duration::from_secs(4),
];

#[derive(Debug)]
struct Failure {
    reason: String,
    may_retry: bool,
}

/// The receiver of one signal.
#[derive(Debug)]
pub(super) struct Collector {
    pub(super) target: Target,
    pub(super) client: Client,
    pub(super) resource: Message,
    pub(super) dropped: Arc<AtomicU64>,
    /// Whether the last request has failed, which was logged.
    pub(super) is_failing: bool,
}

impl Collector {
    pub(super) fn count_dropped(&self, items: u64) {
        self.dropped.fetch_add(items, Ordering::Relaxed);
    }

    /// Sends the items in batches. After a failure the rest is dropped.
    pub(super) async fn export(&mut self, mut items: &[Message]) {
        let signal = self.target.signal.word();
        while !items.is_empty() {
            let mut bytes = 0;
            let is_full = |item: &Message| {
                bytes += item.0.len();
                bytes >= BATCH_BYTES
            };
            let (batch, rest) = items.split_at(
                items
                    .iter()
                    .position(is_full)
                    .map_or(items.len(), |last| last + 1),
            );
            let sent = self.send(request(&self.resource, batch)).await;
            let was_failing = std::mem::replace(&mut self.is_failing, sent.is_err());
            if let Err(Failure { reason: error, .. }) = sent {
                if !was_failing {
                    tracing::warn!(signal, error, "the OTLP export fails, and data is dropped");
                }
                return self.count_dropped(items.len() as u64);
            }
            if was_failing {
                tracing::info!(signal, "the OTLP export has resumed");
            }
            items = rest;
        }
    }

    async fn send(&self, body: Vec<u8>) -> Result<(), Failure> {
        let mut pauses = PAUSES.iter();
        loop {
            match (self.post(&body).await, pauses.next()) {
                (Err(failure), Some(pause)) if failure.may_retry => sleep(*pause).await,
                (result, _) => return result,
            }
        }
    }

    async fn post(&self, body: &[u8]) -> Result<(), Failure> {
        let failed = |reason: String| Failure {
            reason,
            may_retry: true,
        };
        let mut headers = self.target.headers.clone();
        headers.insert(
            header::CONTENT_TYPE,
            HeaderValue::from_static("application/x-protobuf"),
        );
        let body = if self.target.is_compressed {
            headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
            let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
            let written = encoder.write_all(body).and_then(|()| encoder.finish());
            written.map_err(|error| failed(error.to_string()))?
        } else {
            body.to_vec()
        };
        let sending = self.client.exchange(
            Method::POST,
            &self.target.to,
            headers,
            body,
            RESPONSE_BYTES_MAX,
        );
        let sent = timeout(self.target.timeout, sending).await;
        let sent =
            sent.map_err(|_elapsed| failed("the collector did not respond in time".to_owned()))?;
        let is_grpc_port = self.target.to.url().port() == Some(4_317);
        let hint = if is_grpc_port {
            "; port 4317 serves gRPC: use 4318"
        } else {
            ""
        };
        let (status, _) = sent.map_err(|error| failed(format!("{error}{hint}")))?;
        if status.is_success() {
            return Ok(());
        }
        Err(Failure {
            reason: format!("the collector responded with {status}{hint}"),
            may_retry: matches!(status.as_u16(), 429 | 502..=504),
        })
    }
}
