//! One request with its response. All its handles, from the request to the trailers, have its id; it ends with the last of them.

use std::collections::VecDeque;
use std::time::Duration;

use wasmtime::Result;
use wasmtime::component::Resource;

use super::codes::{Method, Scheme};
use super::stale;
use crate::bindings::{CallError, HttpRequest, HttpResponse};
use crate::draft::Over;
use crate::external::{ExternalCall, ExternalEvent};
use crate::state::State;
use crate::wasi::poll::Awaited;

/// The handles that can be taken from an exchange, each once.
#[derive(Clone, Copy)]
pub(super) enum Handle {
    RequestBody,
    RequestStream,
    Future,
    Response,
    ResponseBody,
    ResponseStream,
    FutureTrailers,
    /// No handle, but the result of the last one.
    Trailers,
}

pub(super) struct Exchange {
    handles: u32,
    /// A bit for each [`Handle`] that was taken.
    taken: u8,
    pub(super) method: Method,
    pub(super) scheme: Option<Scheme>,
    pub(super) authority: Option<String>,
    pub(super) path: Option<String>,
    pub(super) headers: Vec<(String, String)>,
    pub(super) timeout_ms: Option<u64>,
    pub(super) body: Vec<u8>,
    pub(super) is_body_finished: bool,
    /// The number of the call, from when the request has left until its last event.
    call: Option<u32>,
    pub(super) head: Option<HttpResponse>,
    /// Bytes of the response that the program has not read.
    unread: VecDeque<u8>,
    pub(super) end: Option<Result<(), CallError>>,
}

impl Exchange {
    pub(super) const fn new(headers: Vec<(String, String)>) -> Self {
        Self {
            handles: 1,
            taken: 0,
            method: Method::Get,
            scheme: None,
            authority: None,
            path: None,
            headers,
            timeout_ms: None,
            body: Vec::new(),
            is_body_finished: false,
            call: None,
            head: None,
            unread: VecDeque::new(),
            end: None,
        }
    }

    pub(super) const fn has_given(&self, handle: Handle) -> bool {
        self.taken & (1 << handle as u8) != 0
    }

    /// Notes that `handle` is taken; `false` if it was before.
    pub(super) const fn give(&mut self, handle: Handle) -> bool {
        let is_first = !self.has_given(handle);
        self.taken |= 1 << handle as u8;
        is_first
    }

    /// Ends the exchange with an error, unless it has ended.
    pub(super) fn fail(&mut self, error: CallError) {
        self.body = Vec::new();
        self.end.get_or_insert(Err(error));
    }

    fn is_ready(&self, awaited: Awaited) -> bool {
        self.end.is_some()
            || match awaited {
                Awaited::Head => self.head.is_some(),
                Awaited::Data => !self.unread.is_empty(),
            }
    }

    fn request(&mut self) -> HttpRequest {
        let scheme = match &self.scheme {
            Some(Scheme::Http) => "http",
            None | Some(Scheme::Https) => "https",
            Some(Scheme::Other(scheme)) => scheme,
        };
        let authority = self.authority.as_deref().unwrap_or_default();
        HttpRequest {
            method: self.method.as_str().to_owned(),
            url: format!(
                "{scheme}://{authority}{}",
                self.path.as_deref().unwrap_or("/")
            ),
            headers: std::mem::take(&mut self.headers),
            body: std::mem::take(&mut self.body),
            timeout_ms: self.timeout_ms,
            follow_redirects: false,
        }
    }

    fn apply(&mut self, event: ExternalEvent) {
        if event.is_last() {
            self.call = None;
        }
        match event {
            ExternalEvent::Head(head) => self.head = Some(head),
            ExternalEvent::Data(bytes) => self.unread.extend(bytes),
            ExternalEvent::End => self.end = Some(Ok(())),
            other => self.fail(other.into_error()),
        }
    }
}

impl State {
    pub(super) fn exchange(&mut self, id: u32) -> Result<&mut Exchange> {
        self.http().exchanges.get_mut(&id).ok_or_else(stale)
    }

    /// A new handle of an exchange; `Err` if the program has taken it before.
    pub(super) fn take_handle<T: 'static>(
        &mut self,
        id: u32,
        handle: Handle,
    ) -> Result<Result<Resource<T>, ()>> {
        let exchange = self.exchange(id)?;
        if !exchange.give(handle) {
            return Ok(Err(()));
        }
        exchange.handles += 1;
        Ok(Ok(Resource::new_own(id)))
    }

    /// Drops a handle. The last one cancels the call.
    pub(in crate::wasi) fn release_exchange(&mut self, id: u32) {
        let Ok(exchange) = self.exchange(id) else {
            return;
        };
        exchange.handles -= 1;
        if exchange.handles == 0 {
            self.end_exchange(id);
            self.http().exchanges.remove(&id);
        }
    }

    /// Cancels the rest of the response.
    pub(super) fn end_exchange(&mut self, id: u32) {
        let Ok(exchange) = self.exchange(id) else {
            return;
        };
        exchange.end.get_or_insert(Ok(()));
        if let Some(call) = exchange.call.take() {
            self.host.end_external(call);
        }
    }

    /// Sends the request if it was handed over and its body is complete.
    pub(super) fn send_if_complete(&mut self, id: u32) -> Result<()> {
        let exchange = self.exchange(id)?;
        let is_whole = exchange.is_body_finished || !exchange.has_given(Handle::RequestBody);
        if !is_whole || !exchange.has_given(Handle::Future) || exchange.end.is_some() {
            return Ok(());
        }
        let call = ExternalCall::FetchStream(exchange.request());
        match self.begin_external(call) {
            Ok(call) => self.exchange(id)?.call = Some(call),
            Err(error) => self.exchange(id)?.fail(error),
        }
        Ok(())
    }

    /// Appends to the body of a request; `false` if the exchange has failed.
    pub(in crate::wasi) fn write_body(&mut self, id: u32, bytes: &[u8]) -> Result<bool> {
        // All unsent bodies count together.
        let unsent = self.http().exchanges.values();
        let unsent: usize = unsent.map(|exchange| exchange.body.len()).sum();
        let fits = Over::check(
            "external_bytes",
            unsent + bytes.len(),
            self.limits.external_bytes,
        );
        let exchange = self.exchange(id)?;
        match fits {
            _ if exchange.end.is_some() || exchange.is_body_finished => return Ok(false),
            Ok(()) => exchange.body.extend_from_slice(bytes),
            Err(over) => exchange.fail(crate::AgentError::from(over).into()),
        }
        Ok(exchange.end.is_none())
    }

    /// Up to `length` bytes of a response that have arrived; `None` at its end or after a failure.
    pub(in crate::wasi) fn read_body(&mut self, id: u32, length: u64) -> Result<Option<Vec<u8>>> {
        let exchange = self.exchange(id)?;
        if exchange.unread.is_empty() && exchange.end.is_some() {
            return Ok(None);
        }
        let length = usize::try_from(length).unwrap_or(usize::MAX);
        let length = length.min(exchange.unread.len());
        Ok(Some(exchange.unread.drain(..length).collect()))
    }

    /// Why an exchange has failed, if it has.
    pub(in crate::wasi) fn exchange_error(&mut self, id: u32) -> Option<&CallError> {
        self.http().exchanges.get(&id)?.end.as_ref()?.as_ref().err()
    }

    /// An exchange that has ended is ready.
    pub(in crate::wasi) fn is_exchange_ready(&mut self, id: u32, awaited: Awaited) -> bool {
        let exchange = self.http().exchanges.get(&id);
        exchange.is_none_or(|exchange| exchange.is_ready(awaited))
    }

    /// Waits until one of the exchanges is ready, at most for `timeout`. Returns `false` without waiting if none has been sent.
    pub(in crate::wasi) async fn await_exchanges(
        &mut self,
        awaited: &[(u32, Awaited)],
        timeout: Option<Duration>,
    ) -> Result<bool> {
        let exchanges = &self.http().exchanges;
        // A response is read only as fast as the program takes it.
        let call_of = |(id, awaited): &(u32, Awaited)| {
            let exchange = exchanges.get(id).filter(|one| !one.is_ready(*awaited))?;
            Some((exchange.call?, *id))
        };
        let calls: std::collections::BTreeMap<u32, u32> =
            awaited.iter().filter_map(call_of).collect();
        if calls.is_empty() {
            return Ok(false);
        }
        let numbers = calls.keys().copied().collect();
        if let Some((call, event)) = self.external_event(numbers, timeout).await?
            && let Some(id) = calls.get(&call)
        {
            self.exchange(*id)?.apply(event);
        }
        Ok(true)
    }

    /// Fails exchanges that the program waits for although they can never become ready.
    pub(in crate::wasi) fn fail_unsent(&mut self, awaited: &[(u32, Awaited)]) {
        for (id, _) in awaited {
            if let Ok(exchange) = self.exchange(*id) {
                let reason = "the program waits for the response before it has finished the body of the request";
                exchange.fail(CallError::new("invalid", reason));
            }
        }
    }
}
