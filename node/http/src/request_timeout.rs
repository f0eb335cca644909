//! The request timeout: how long a request may take until its response starts. It is `api.request_timeout`, and longer
//! for the routes that wait for a reply or do long work.
//!
//! Other timeouts: `activity` for idle connections and slow clients, `extract` for request bodies.

use std::time::Duration;

use axum::http::Method;
use caxton_api::{codes, paths};

use super::problem::Failure;

/// Additional time for requests that wait for a reply: the longest `wait_ms`.
const WAIT_MAX: Duration = Duration::from_secs(600);
/// Additional time for uploads, trials and stops of agents: a slow connection, a long compilation.
const WORK_MAX: Duration = Duration::from_secs(900);

/// Timeout until the response starts. Streams start at once, and then have no timeout.
pub(super) fn request_timeout(
    (configured, compile): (Duration, Duration),
    method: &Method,
    route: &str,
) -> Duration {
    let more = match route {
        paths::MESSAGES | paths::REPLY_STREAM | paths::TOPIC_MESSAGES | paths::HOOK_DELIVERY => {
            WAIT_MAX
        }
        // A page waits for requests of the API, which have their own timeouts.
        paths::TOOL | paths::TOOL_APPROVE | crate::console::PAGES => WORK_MAX,
        paths::PROGRAMS | paths::AGENT | paths::AGENT_ROLLBACK | paths::RESTORE
            if method != Method::GET =>
        {
            WORK_MAX + compile
        }
        paths::AGENT_UNPIN
        | paths::CLUSTER_LEAVE
        | paths::NODE_LEAVE
        | paths::AGENT_START
        | paths::AGENT_STOP
        | paths::AGENT_SUBSCRIPTIONS
        | paths::AGENT_TIMERS
            if method != Method::GET =>
        {
            WORK_MAX
        }
        _ => Duration::ZERO,
    };
    configured.saturating_add(more)
}

/// The error for a request that exceeded its timeout.
pub(super) fn timed_out(limit: Duration) -> Failure {
    let detail = format!(
        "the request took longer than {} s; it may still take effect",
        limit.as_secs_f32()
    );
    Failure::new(codes::NO_ANSWER, detail)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_waiting_and_long_operations_get_more_time() {
        let second = Duration::from_secs(1);
        assert_eq!(
            request_timeout((second, 2 * second), &Method::GET, paths::AGENT),
            second
        );
        assert_eq!(
            request_timeout((second, 2 * second), &Method::POST, paths::MESSAGES),
            second + WAIT_MAX
        );
        assert_eq!(
            request_timeout((second, 2 * second), &Method::POST, paths::PROGRAMS),
            3 * second + WORK_MAX
        );
        assert_eq!(
            request_timeout((second, 2 * second), &Method::GET, "unmatched"),
            second
        );
    }
}
