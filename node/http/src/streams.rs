//! Server-sent events.
//!
//! Each event has an `id` that grows, so that gaps are visible. A client that falls behind gets a last event `lagged`
//! and is disconnected, so that events do not pile up in memory. A stream ends when the caller loses the right to it.

use std::{convert::Infallible, sync::Arc};

use axum::{
    http::{HeaderName, HeaderValue},
    response::{
        IntoResponse as _, Response,
        sse::{Event, KeepAlive, Sse},
    },
};
use caxton_access::service::InForce;
use caxton_api::waits::KEEP_ALIVE;
use caxton_cluster::state::SignedState;
use futures_util::stream;
use serde::Serialize;
use tokio::sync::{OwnedSemaphorePermit, watch};
use tokio_util::sync::CancellationToken;

use super::{
    extract::Caller,
    permit::{HandlerContext, RequestedAction},
};

/// Disables buffering of the stream in nginx.
pub(super) const X_ACCEL_BUFFERING: HeaderName = HeaderName::from_static("x-accel-buffering");

/// The next event of a stream.
#[derive(Debug)]
pub(super) enum Next<T> {
    /// An event with its id.
    Item(u64, T),
    /// An event with a name and an id of its own.
    Named {
        name: &'static str,
        id: String,
        item: T,
    },
    /// This many events were lost, because the client is too slow.
    Lagged(u64),
    /// The stream has ended.
    End,
}

/// A source of events.
pub(super) trait Source: Send + 'static {
    /// The data of an event.
    type Item: Serialize;
    /// The name of the events.
    const EVENT: &'static str;
    /// The id of an event. A client sends it back to continue after that event.
    fn id(number: u64, _item: &Self::Item) -> String {
        number.to_string()
    }
    /// Waits for the next event. Cancel safe.
    fn next(&mut self) -> impl Future<Output = Next<Self::Item>> + Send;
}

/// The caller of a stream, and the actions that must stay permitted.
#[derive(Debug)]
pub(super) struct StreamRights {
    /// Decides whether the actions are still permitted.
    pub(super) context: Arc<HandlerContext>,
    /// The caller.
    pub(super) caller: Caller,
    /// The actions.
    pub(super) rights: Vec<RequestedAction>,
}

impl StreamRights {
    fn holds(&self) -> bool {
        let mut rights = self.rights.iter();
        rights.all(|right| self.context.still_permits(&self.caller, right))
    }
}

struct Open<S> {
    source: S,
    access: StreamRights,
    changes: watch::Receiver<Arc<InForce>>,
    trust: Option<watch::Receiver<Arc<SignedState>>>,
    stop: CancellationToken,
    _slot: OwnedSemaphorePermit,
}

impl<S: Source> Open<S> {
    /// The next event, and whether more may follow.
    async fn event(&mut self) -> Option<(Event, bool)> {
        let next = loop {
            tokio::select! {
                next = self.source.next() => break next,
                () = self.stop.cancelled() => return None,
                // SECURITY: rights are also checked without events, whenever the access state changes.
                changed = self.changes.changed() => {
                    if changed.is_err() || !self.access.holds() {
                        return None;
                    }
                }
                // Revoked certificates are not in the access state, but in the cluster state.
                () = changed(&mut self.trust) => {
                    if !self.access.holds() {
                        return None;
                    }
                }
            }
        };
        if !self.access.holds() {
            return None;
        }
        let (name, id, item) = match next {
            Next::Item(number, item) => (S::EVENT, S::id(number, &item), item),
            Next::Named { name, id, item } => (name, id, item),
            Next::Lagged(lost) => {
                let data = format!("{{\"lost\":{lost}}}");
                return Some((Event::default().event("lagged").data(data), false));
            }
            Next::End => return None,
        };
        let data = serde_json::to_string(&item).ok()?;
        Some((Event::default().event(name).id(id).data(data), true))
    }
}

/// Waits for a change; forever on a standalone node.
async fn changed(trust: &mut Option<watch::Receiver<Arc<SignedState>>>) {
    let changed = match trust {
        Some(trust) => trust.changed().await.is_ok(),
        None => false,
    };
    if !changed {
        std::future::pending().await
    }
}

/// The response that streams `source` until it ends, the client falls behind or loses its rights, or the node stops.
pub(super) fn answer<S: Source>(
    source: S,
    access: StreamRights,
    stop: CancellationToken,
    slot: OwnedSemaphorePermit,
) -> Response {
    let open = Open {
        changes: access.context.changes(),
        trust: access.context.credentials.trust_changes(),
        source,
        access,
        stop,
        _slot: slot,
    };
    let events = stream::unfold(Some(open), async |open| {
        let mut open = open?;
        let (event, more) = open.event().await?;
        Some((Ok::<_, Infallible>(event), more.then_some(open)))
    });
    let sse = Sse::new(events).keep_alive(KeepAlive::new().interval(KEEP_ALIVE));
    ([(X_ACCEL_BUFFERING, HeaderValue::from_static("no"))], sse).into_response()
}
