//! Sends the items of one signal to its collector (OTLP/HTTP), and counts those that are lost.

use std::{
    io::Write as _,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use caxton_egress::{CallFailure, Client};
use caxton_environment::jobs::Job;
use flate2::{Compression, write::GzEncoder};
use http::{HeaderValue, Method, header};
use httpdate::parse_http_date;
use tokio::time::{sleep, timeout};

use super::{
    settings::Target,
    wire::{Message, partial_success, request, status_message},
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
/// The longest pause that a collector can ask for.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(300);

#[derive(Debug)]
struct Failure {
    reason: String,
    may_retry: bool,
    /// The pause that the collector asks for.
    retry_after: Duration,
}

/// The receiver of one signal.
#[derive(Debug)]
pub(super) struct Collector {
    pub(super) target: Target,
    pub(super) client: Client,
    pub(super) resource: Message,
    pub(super) dropped: Arc<AtomicU64>,
    pub(super) job: Job,
    /// Whether the last response has rejected items, which was logged.
    pub(super) is_rejecting: bool,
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
            let response = match sent {
                Ok(response) => response,
                Err(Failure {
                    reason: error,
                    retry_after,
                    ..
                }) => {
                    if self
                        .job
                        .fail("the collector does not accept it", items.len() as u64)
                    {
                        tracing::warn!(signal, error, "the OTLP export fails, and data is dropped");
                    }
                    self.count_dropped(items.len() as u64);
                    return sleep(retry_after).await;
                }
            };
            let partial = partial_success(&response);
            let was_rejecting = std::mem::replace(&mut self.is_rejecting, partial.is_some());
            if let Some((rejected, error)) = partial {
                if !was_rejecting && rejected == 0 {
                    tracing::warn!(signal, error, "the collector warns about the OTLP export");
                } else if !was_rejecting {
                    tracing::warn!(
                        signal,
                        rejected,
                        error,
                        "the collector has rejected a part of the OTLP export"
                    );
                }
                self.count_dropped(rejected.min(u32::MAX.into()));
            }
            if self.job.succeed(rest.len() as u64) {
                tracing::info!(signal, "the OTLP export has resumed");
            }
            items = rest;
        }
    }

    async fn send(&self, body: Vec<u8>) -> Result<Vec<u8>, Failure> {
        let mut pauses = PAUSES.iter();
        loop {
            match (self.post(&body).await, pauses.next()) {
                (Err(failure), Some(pause)) if failure.may_retry => {
                    sleep(failure.retry_after.max(*pause)).await
                }
                (result, _) => return result,
            }
        }
    }

    async fn post(&self, body: &[u8]) -> Result<Vec<u8>, Failure> {
        let failed = |reason: String| Failure {
            reason,
            may_retry: true,
            retry_after: Duration::ZERO,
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
        let sending = async {
            let response = self
                .client
                .request(
                    Method::POST,
                    &self.target.to,
                    headers,
                    body,
                    RESPONSE_BYTES_MAX,
                )
                .await?;
            let pause = response
                .header("retry-after")
                .and_then(|text| retry_after(text, response.header("date").unwrap_or_default()));
            Ok::<_, CallFailure>((response.status, pause, response.body.collect().await?))
        };
        let sent = timeout(self.target.timeout, sending).await;
        let sent =
            sent.map_err(|_elapsed| failed("the collector did not respond in time".to_owned()))?;
        let is_grpc_port = self.target.to.url().port() == Some(4_317);
        let hint = if is_grpc_port {
            "; port 4317 serves gRPC: use 4318"
        } else {
            ""
        };
        let (status, pause, body) = sent.map_err(|error| failed(format!("{error}{hint}")))?;
        if status.is_success() {
            return Ok(body);
        }
        Err(Failure {
            reason: match status_message(&body) {
                Some(text) => format!("the collector responded with {status}: {text}{hint}"),
                None => format!("the collector responded with {status}{hint}"),
            },
            may_retry: matches!(status.as_u16(), 429 | 502..=504),
            retry_after: pause.unwrap_or_default(),
        })
    }
}

/// Seconds or a date (RFC 9110, section 10.2.3). `now` is the collector's date.
fn retry_after(text: &str, now: &str) -> Option<Duration> {
    let until = || {
        parse_http_date(text)
            .ok()?
            .duration_since(parse_http_date(now).ok()?)
            .ok()
    };
    let pause = text
        .trim()
        .parse()
        .ok()
        .map(Duration::from_secs)
        .or_else(until)?;
    Some(pause.min(RETRY_AFTER_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_is_seconds_or_a_date_and_is_bounded() {
        let seconds =
            |text| retry_after(text, "Thu, 01 Jan 1970 00:00:00 GMT").map(|pause| pause.as_secs());
        let pauses = ["30", "Thu, 01 Jan 1970 00:01:00 GMT", "86400", "soon"].map(seconds);
        assert_eq!(pauses, [Some(30), Some(60), Some(300), None]);
    }

    #[test]
    fn partial_success_is_read_from_a_response() {
        let response = b"\x0a\x0f\x08\x82\x01\x12\x0aover quota";
        assert_eq!(
            partial_success(response),
            Some((130, "over quota".to_owned()))
        );
        for whole_or_malformed in [&b""[..], b"\x0a\x00", b"{}", &response[..9], &[0xff; 20]] {
            assert_eq!(partial_success(whole_or_malformed), None);
        }
        assert_eq!(
            status_message(b"\x08\x03\x12\x03odd").as_deref(),
            Some("odd")
        );
    }
}
