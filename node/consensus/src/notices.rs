//! Saves the requests that only tell a member of a commit. The engine sends one after each entry, and the next entry would wait
//! for its answer, although it carries the same news.

use std::time::Duration;

use futures_util::{Stream, StreamExt as _, stream};
use tokio::time::{Instant, timeout_at};

/// The requests without the notices that a later request replaces within `delay`. The first one is never held: it can be a heartbeat.
///
/// The lease stays safe: the engine counts it from the time at which it made a request, and only with an answer to that
/// request or a later one.
pub(crate) fn without_replaced<T>(
    requests: impl Stream<Item = T> + Unpin,
    delay: Duration,
    is_notice: fn(&T) -> bool,
) -> impl Stream<Item = T> {
    let start = (requests.fuse(), true);
    stream::unfold(start, move |(mut requests, is_first)| async move {
        let mut request = requests.next().await?;
        let deadline = Instant::now() + delay;
        while !is_first && !delay.is_zero() && is_notice(&request) {
            match timeout_at(deadline, requests.next()).await {
                Ok(Some(later)) => request = later,
                Ok(None) | Err(_) => break,
            }
        }
        Some((request, (requests, false)))
    })
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep_until;

    use super::*;

    /// Requests as (milliseconds, text), where `n` begins a notice. Returns those that are sent, with their times.
    async fn sent(made: &[(u64, &'static str)]) -> Vec<(u128, &'static str)> {
        let begun = Instant::now();
        let requests = stream::iter(made).then(|(at, text)| async move {
            sleep_until(begun + Duration::from_millis(*at)).await;
            *text
        });
        let delay = Duration::from_millis(200);
        let sent = without_replaced(Box::pin(requests), delay, |text| text.starts_with('n'));
        let timed = sent.map(|text| (begun.elapsed().as_millis(), text));
        timed.collect().await
    }

    #[tokio::test(start_paused = true)]
    async fn entry_replaces_the_notice_before_it() {
        let made = [(0, "e1"), (1, "n1"), (2, "e2"), (3, "e3")];
        assert_eq!(sent(&made).await, [(0, "e1"), (2, "e2"), (3, "e3")]);
    }

    #[tokio::test(start_paused = true)]
    async fn last_notice_is_sent_when_the_first_has_waited() {
        let made = [(0, "e1"), (1, "n1"), (20, "n2"), (300, "e2"), (301, "n3")];
        let expected = [(0, "e1"), (201, "n2"), (300, "e2"), (301, "n3")];
        assert_eq!(sent(&made).await, expected);
    }

    #[tokio::test(start_paused = true)]
    async fn heartbeat_is_not_held() {
        assert_eq!(sent(&[(0, "n"), (5, "e")]).await, [(0, "n"), (5, "e")]);
    }
}
