//! The resources `outgoing-request`, `outgoing-body` and `request-options`, and the function that sends a request.

use wasmtime::Result;
use wasmtime::component::Resource;

use super::codes::{ErrorCode, Method, Scheme};
use super::exchange::{Exchange, Handle};
use super::fields::{Fields, is_token};
use super::response::FutureResponse;
use super::{Interface, stale};
use crate::bindings::CallError;
use crate::state::State;
use crate::wasi::output::Output;

/// Longest method, scheme, authority or path.
const TEXT_BYTES_MAX: usize = 16 << 10;

enum Request {}
enum Body {}

/// The timeouts for the connection, the first byte and further bytes, in nanoseconds.
#[derive(Clone, Copy, Default)]
pub(super) struct Options([Option<u64>; 3]);

impl Options {
    /// The node has one timeout for the head and for each further piece of a response, and its own for connections.
    fn timeout_ms(self) -> Option<u64> {
        let [_connect, first, between] = self.0;
        Some(first.max(between)?.div_ceil(1_000_000))
    }
}

pub(super) fn link(types: &mut Interface<'_>) -> Result<()> {
    link_request(types)?;
    link_body(types)?;
    types.resource_with::<Options>("request-options", |state, this| {
        state.http().options.remove(&this.rep());
        Ok(())
    })?;
    types.function("[constructor]request-options", |state, ()| {
        let id = state.http_id()?;
        state.http().options.insert(id, Options::default());
        Ok((Resource::<Options>::new_own(id),))
    })?;
    link_timeout::<0>(types, "connect-timeout")?;
    link_timeout::<1>(types, "first-byte-timeout")?;
    link_timeout::<2>(types, "between-bytes-timeout")
}

fn link_timeout<const AT: usize>(types: &mut Interface<'_>, name: &str) -> Result<()> {
    type This = Resource<Options>;
    fn timeout<'a>(state: &'a mut State, this: &This, at: usize) -> Result<&'a mut Option<u64>> {
        let options = state.http().options.get_mut(&this.rep());
        options
            .and_then(|options| options.0.get_mut(at))
            .ok_or_else(stale)
    }
    types.function(
        &format!("[method]request-options.{name}"),
        |state, (this,): (This,)| Ok((*timeout(state, &this, AT)?,)),
    )?;
    types.function(
        &format!("[method]request-options.set-{name}"),
        |state, (this, nanos): (This, Option<u64>)| {
            *timeout(state, &this, AT)? = nanos;
            Ok((Ok::<(), ()>(()),))
        },
    )
}

/// Sets a part of a request if its text is valid.
fn set<T>(place: &mut T, value: T, is_valid: bool) -> (Result<(), ()>,) {
    (is_valid.then(|| *place = value).ok_or(()),)
}

/// Whether a text can be a part of a URL without ending it at one of `delimiters`.
fn is_part(text: &str, delimiters: &[u8]) -> bool {
    let is_plain = |byte: u8| byte > b' ' && byte != 0x7f && !delimiters.contains(&byte);
    text.len() <= TEXT_BYTES_MAX && text.bytes().all(is_plain)
}

fn link_request(types: &mut Interface<'_>) -> Result<()> {
    type This = Resource<Request>;
    let method = |name: &str| format!("[method]outgoing-request.{name}");
    types.resource_with::<Request>("outgoing-request", |state, this| {
        state.release_exchange(this.rep());
        Ok(())
    })?;
    types.function(
        "[constructor]outgoing-request",
        |state, (headers,): (Resource<Fields>,)| {
            let headers = state.take_fields(&headers)?.entries.into_iter();
            let headers =
                headers.map(|(name, value)| (name, String::from_utf8_lossy(&value).into_owned()));
            let id = state.http_id()?;
            state
                .http()
                .exchanges
                .insert(id, Exchange::new(headers.collect()));
            Ok((This::new_own(id),))
        },
    )?;
    types.function(&method("body"), |state, (this,): (This,)| {
        Ok((state.take_handle::<Body>(this.rep(), Handle::RequestBody)?,))
    })?;
    types.function(&method("headers"), |state, (this,): (This,)| {
        let headers = Fields::immutable(&state.exchange(this.rep())?.headers);
        Ok((state.add_fields(headers)?,))
    })?;
    types.function(&method("method"), |state, (this,): (This,)| {
        Ok((state.exchange(this.rep())?.method.clone(),))
    })?;
    types.function(
        &method("set-method"),
        |state, (this, method): (This, Method)| {
            let is_valid = is_token(method.as_str()) && is_part(method.as_str(), b"");
            Ok(set(
                &mut state.exchange(this.rep())?.method,
                method,
                is_valid,
            ))
        },
    )?;
    types.function(&method("scheme"), |state, (this,): (This,)| {
        Ok((state.exchange(this.rep())?.scheme.clone(),))
    })?;
    types.function(
        &method("set-scheme"),
        |state, (this, scheme): (This, Option<Scheme>)| {
            let is_valid =
                !matches!(&scheme, Some(Scheme::Other(text)) if !is_part(text, b":/\\?#"));
            Ok(set(
                &mut state.exchange(this.rep())?.scheme,
                scheme,
                is_valid,
            ))
        },
    )?;
    types.function(&method("authority"), |state, (this,): (This,)| {
        Ok((state.exchange(this.rep())?.authority.clone(),))
    })?;
    types.function(
        &method("set-authority"),
        |state, (this, text): (This, Option<String>)| {
            let is_valid = text.as_ref().is_none_or(|text| is_part(text, b"/\\?#"));
            Ok(set(
                &mut state.exchange(this.rep())?.authority,
                text,
                is_valid,
            ))
        },
    )?;
    types.function(&method("path-with-query"), |state, (this,): (This,)| {
        Ok((state.exchange(this.rep())?.path.clone(),))
    })?;
    types.function(
        &method("set-path-with-query"),
        |state, (this, text): (This, Option<String>)| {
            // Anything else would continue the authority.
            let begins_path = |text: &str| text.is_empty() || text.starts_with(['/', '?']);
            let is_valid = text
                .as_ref()
                .is_none_or(|text| is_part(text, b"") && begins_path(text));
            Ok(set(&mut state.exchange(this.rep())?.path, text, is_valid))
        },
    )
}

fn link_body(types: &mut Interface<'_>) -> Result<()> {
    type This = Resource<Body>;
    types.resource_with::<Body>("outgoing-body", |state, this| {
        if let Ok(exchange) = state.exchange(this.rep()) {
            let reason = "the body of the request was dropped without `finish`";
            exchange.fail(CallError::new("invalid", reason));
        }
        state.release_exchange(this.rep());
        Ok(())
    })?;
    types.function("[method]outgoing-body.write", |state, (this,): (This,)| {
        Ok((state.take_handle::<Output>(this.rep(), Handle::RequestStream)?,))
    })?;
    types.function(
        "[static]outgoing-body.finish",
        |state, (this, trailers): (This, Option<Resource<Fields>>)| {
            trailers
                .map(|trailers| state.take_fields(&trailers))
                .transpose()?;
            let finished = finish(state.exchange(this.rep())?);
            state.send_if_complete(this.rep())?;
            state.release_exchange(this.rep());
            Ok((finished,))
        },
    )
}

fn finish(exchange: &mut Exchange) -> Result<(), ErrorCode> {
    exchange.is_body_finished = true;
    if let Some(Err(error)) = &exchange.end {
        return Err(error.into());
    }
    let written = exchange.body.len() as u64;
    let mut headers = exchange.headers.iter();
    let declared = headers.find(|(name, _)| name.eq_ignore_ascii_case("content-length"));
    if declared.is_some_and(|(_, length)| length.parse() != Ok(written)) {
        let reason = "the body of the request does not have its `content-length`";
        exchange.fail(CallError::new("invalid", reason));
        return Err(ErrorCode::RequestBodySize(Some(written)));
    }
    Ok(())
}

pub(super) fn link_handler(handler: &mut Interface<'_>) -> Result<()> {
    type Parameters = (Resource<Request>, Option<Resource<Options>>);
    handler.function("handle", |state, (request, options): Parameters| {
        let id = request.rep();
        let options = options.and_then(|options| state.http().options.remove(&options.rep()));
        let exchange = state.exchange(id)?;
        exchange.timeout_ms = options.and_then(Options::timeout_ms);
        let future = if exchange
            .authority
            .as_ref()
            .is_some_and(|text| !text.is_empty())
        {
            state.take_handle::<FutureResponse>(id, Handle::Future)?
        } else {
            Err(())
        };
        state.send_if_complete(id)?;
        state.release_exchange(id);
        Ok((future.map_err(|()| ErrorCode::RequestUriInvalid),))
    })
}
