//! The resources of a response: `future-incoming-response`, `incoming-response`, `incoming-body` and `future-trailers`.

use std::time::Duration;

use wasmtime::Result;
use wasmtime::component::Resource;

use super::codes::ErrorCode;
use super::exchange::Handle;
use super::fields::Fields;
use super::{Interface, stale};
use crate::bindings::HttpResponse;
use crate::state::State;
use crate::wasi::poll::{Awaited, Pollable};
use crate::wasi::streams::{Input, StreamFailure};

pub(super) enum FutureResponse {}
enum Response {}
enum Body {}
enum FutureTrailers {}

/// The result of a future: `None` until it is ready, and `Err` when it was taken before.
type Polled<T> = (Option<Result<Result<T, ErrorCode>, ()>>,);

fn release<T: 'static>(state: &mut State, handle: Resource<T>) -> Result<()> {
    state.release_exchange(handle.rep());
    Ok(())
}

pub(super) fn link(types: &mut Interface<'_>) -> Result<()> {
    types.resource_with::<FutureResponse>("future-incoming-response", release)?;
    types.function(
        "[method]future-incoming-response.subscribe",
        |state, (this,): (Resource<FutureResponse>,)| {
            Ok((state.add_pollable(Pollable::Exchange(this.rep(), Awaited::Head))?,))
        },
    )?;
    types.async_function(
        "[method]future-incoming-response.get",
        |state, (this,): (Resource<FutureResponse>,)| Box::pin(response(state, this.rep())),
    )?;
    link_response(types)?;
    link_body(types)?;
    types.function(
        "http-error-code",
        |state, (error,): (Resource<StreamFailure>,)| {
            Ok((state.exchange_error(error.rep()).map(ErrorCode::from),))
        },
    )
}

async fn response(state: &mut State, id: u32) -> Result<Polled<Resource<Response>>> {
    let awaited = [(id, Awaited::Head)];
    state
        .await_exchanges(&awaited, Some(Duration::ZERO))
        .await?;
    let exchange = state.exchange(id)?;
    let result = match (&exchange.head, &exchange.end) {
        (Some(_), _) => state.take_handle(id, Handle::Response)?.map(Ok),
        (None, Some(Err(error))) => {
            let code = ErrorCode::from(error);
            exchange
                .give(Handle::Response)
                .then_some(Err(code))
                .ok_or(())
        }
        (None, _) => return Ok((None,)),
    };
    Ok((Some(result),))
}

fn link_response(types: &mut Interface<'_>) -> Result<()> {
    type This = (Resource<Response>,);
    fn head(state: &mut State, id: u32) -> Result<&HttpResponse> {
        state.exchange(id)?.head.as_ref().ok_or_else(stale)
    }
    types.resource_with::<Response>("incoming-response", release)?;
    types.function(
        "[method]incoming-response.status",
        |state, (this,): This| Ok((head(state, this.rep())?.status,)),
    )?;
    types.function(
        "[method]incoming-response.headers",
        |state, (this,): This| {
            let headers = Fields::immutable(&head(state, this.rep())?.headers);
            Ok((state.add_fields(headers)?,))
        },
    )?;
    types.function(
        "[method]incoming-response.consume",
        |state, (this,): This| Ok((state.take_handle::<Body>(this.rep(), Handle::ResponseBody)?,)),
    )
}

fn link_body(types: &mut Interface<'_>) -> Result<()> {
    types.resource_with::<Body>("incoming-body", release)?;
    types.function(
        "[method]incoming-body.stream",
        |state, (this,): (Resource<Body>,)| {
            Ok((state.take_handle::<Input>(this.rep(), Handle::ResponseStream)?,))
        },
    )?;
    types.function(
        "[static]incoming-body.finish",
        |state, (this,): (Resource<Body>,)| {
            // Trailers are dropped, so nothing is left to wait for.
            state.end_exchange(this.rep());
            let trailers =
                state.take_handle::<FutureTrailers>(this.rep(), Handle::FutureTrailers)?;
            state.release_exchange(this.rep());
            Ok((trailers.map_err(|()| stale())?,))
        },
    )?;
    type This = (Resource<FutureTrailers>,);
    types.resource_with::<FutureTrailers>("future-trailers", release)?;
    types.function("[method]future-trailers.subscribe", |state, _: This| {
        Ok((state.pollable(0)?,))
    })?;
    types.function(
        "[method]future-trailers.get",
        |state, (this,): This| -> Result<Polled<Option<Resource<Fields>>>> {
            let failure = state.exchange_error(this.rep()).map(ErrorCode::from);
            let is_first = state.exchange(this.rep())?.give(Handle::Trailers);
            let result = failure.map_or(Ok(None), Err);
            Ok((Some(is_first.then_some(result).ok_or(())),))
        },
    )
}
