//! HTTP requests through `wasi:http` 0.2, as a library that knows nothing of Caxton makes them.

use std::fmt::Debug;

use caxton_sdk::{CallError, Request, Response};
use wasip2::http::outgoing_handler;
use wasip2::http::types::{
    Fields, FutureIncomingResponse, IncomingResponse, Method, OutgoingBody, OutgoingRequest,
    RequestOptions, Scheme, http_error_code,
};
use wasip2::io::poll::poll;
use wasip2::io::streams::StreamError;

/// Few, so that a body is written in many pieces.
const WRITE_BYTES: usize = 7;
const READ_BYTES_MAX: u64 = 64 << 10;

/// Starts all requests, and returns their results in the order in which the heads of the responses arrived.
pub(crate) fn fetch_all(requests: &[Request]) -> Vec<Result<Response, CallError>> {
    if cfg!(not(target_arch = "wasm32")) {
        return vec![Err(CallError::new("wasi", "a native build has no WASI"))];
    }
    let (mut waiting, mut arrived) = (Vec::new(), Vec::new());
    for request in requests {
        match start(request) {
            Ok(future) => waiting.push(future),
            Err(error) => arrived.push(Err(error)),
        }
    }
    while !waiting.is_empty() {
        let first = first_ready(&waiting);
        arrived.push(head_of(&waiting.remove(first)));
    }
    // Only now, because the order of the responses that arrive during a read would be lost.
    arrived.into_iter().map(|head| read(head?)).collect()
}

fn failure(cause: impl Debug) -> CallError {
    CallError::new("wasi", &format!("{cause:?}"))
}

fn malformed(part: &str) -> CallError {
    CallError::new("wasi", &format!("malformed {part}"))
}

fn start(request: &Request) -> Result<FutureIncomingResponse, CallError> {
    let outgoing = outgoing_of(request)?;
    let body = outgoing.body().expect("the body is taken once");
    let options = request.timeout_ms.map(options_of).transpose()?;
    let future = outgoing_handler::handle(outgoing, options).map_err(failure)?;
    write(&body, &request.body)?;
    OutgoingBody::finish(body, None).map_err(failure)?;
    Ok(future)
}

fn outgoing_of(request: &Request) -> Result<OutgoingRequest, CallError> {
    let headers = Fields::new();
    for (name, value) in &request.headers {
        headers.append(name, value.as_bytes()).map_err(failure)?;
    }
    let url = request.url.split_once("://");
    let (scheme, rest) = url.ok_or_else(|| malformed("URL"))?;
    let (authority, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
    let path = format!("/{}", path.strip_prefix('/').unwrap_or(path));
    let scheme = match scheme {
        "http" => Scheme::Http,
        "https" => Scheme::Https,
        other => Scheme::Other(other.to_owned()),
    };
    let outgoing = OutgoingRequest::new(headers);
    let method = outgoing.set_method(&method_of(&request.method));
    method.map_err(|()| malformed("method"))?;
    (outgoing.set_scheme(Some(&scheme)))
        .and_then(|()| outgoing.set_authority(Some(authority)))
        .and_then(|()| outgoing.set_path_with_query(Some(&path)))
        .map_err(|()| malformed("URL"))?;
    Ok(outgoing)
}

fn method_of(name: &str) -> Method {
    match name {
        "GET" => Method::Get,
        "HEAD" => Method::Head,
        "POST" => Method::Post,
        "PUT" => Method::Put,
        "DELETE" => Method::Delete,
        "CONNECT" => Method::Connect,
        "OPTIONS" => Method::Options,
        "TRACE" => Method::Trace,
        "PATCH" => Method::Patch,
        other => Method::Other(other.to_owned()),
    }
}

/// WASI has no timeout for the whole exchange, so each of its three gets this one.
fn options_of(timeout_ms: u64) -> Result<RequestOptions, CallError> {
    let nanoseconds = Some(timeout_ms.saturating_mul(1_000_000));
    let options = RequestOptions::new();
    (options.set_connect_timeout(nanoseconds))
        .and_then(|()| options.set_first_byte_timeout(nanoseconds))
        .and_then(|()| options.set_between_bytes_timeout(nanoseconds))
        .map_err(|()| CallError::new("wasi", "timeouts are not supported"))?;
    Ok(options)
}

/// A closed stream is no error: the response, or its error, has the cause.
fn write(body: &OutgoingBody, bytes: &[u8]) -> Result<(), CallError> {
    let stream = body.write().expect("the stream is taken once");
    let mut pieces = bytes.chunks(WRITE_BYTES);
    let written = pieces.try_for_each(|piece| stream.blocking_write_and_flush(piece));
    written.or_else(unless_closed)
}

fn unless_closed(error: StreamError) -> Result<(), CallError> {
    let StreamError::LastOperationFailed(error) = error else {
        return Ok(());
    };
    Err(http_error_code(&error).map_or_else(|| failure(error.to_debug_string()), failure))
}

fn first_ready(futures: &[FutureIncomingResponse]) -> usize {
    let pollables: Vec<_> = futures.iter().map(|future| future.subscribe()).collect();
    let ready = poll(&pollables.iter().collect::<Vec<_>>());
    *ready.first().expect("`poll` waits until one is ready") as usize
}

fn head_of(ready: &FutureIncomingResponse) -> Result<IncomingResponse, CallError> {
    let taken = ready.get().expect("the future is ready");
    taken.expect("the response is taken once").map_err(failure)
}

fn read(head: IncomingResponse) -> Result<Response, CallError> {
    let body = head.consume().expect("the body is taken once");
    let stream = body.stream().expect("the stream is taken once");
    let mut response = Response::new(head.status(), "");
    loop {
        match stream.blocking_read(READ_BYTES_MAX) {
            Ok(bytes) => response.body.extend(bytes),
            Err(error) => return unless_closed(error).map(|()| response),
        }
    }
}
