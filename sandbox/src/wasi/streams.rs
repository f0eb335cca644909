//! Streams: standard input and output, and the bodies of HTTP requests and responses.
//!
//! Standard input is always at its end, and output is always ready. A handle of a body has the id of its exchange.

use std::time::Duration;

use wasmtime::component::{ComponentType, Linker, Lower, Resource};
use wasmtime::{Error, Result};

use super::http::FIRST_ID;
use super::imports::Interface;
use super::output::Output;
use super::poll::{Awaited, Pollable};
use crate::state::State;

/// Bytes that a program may print with one call: what WASI fixes for calls that block.
const PRINT_BYTES_MAX: u64 = 4096;
/// The same for the body of a request.
const BODY_BYTES_MAX: u64 = 64 << 10;

/// Standard input, or the body of a response.
pub(super) enum Input {}

/// The error of an exchange.
pub(super) enum StreamFailure {}

/// Why a call on a stream failed.
#[derive(ComponentType, Lower)]
#[component(variant)]
enum StreamError {
    #[component(name = "last-operation-failed")]
    LastOperationFailed(Resource<StreamFailure>),
    #[component(name = "closed")]
    Closed,
}

type Streamed<T> = Result<(Result<T, StreamError>,)>;

pub(super) fn link(linker: &mut Linker<State>) -> Result<()> {
    let mut error = Interface::begin(linker, "io/error")?;
    error.resource::<StreamFailure>("error")?;
    error.function(
        "[method]error.to-debug-string",
        |state, (error,): (Resource<StreamFailure>,)| {
            let error = state.exchange_error(error.rep());
            Ok((error.map(|error| error.reason.clone()).unwrap_or_default(),))
        },
    )?;
    let mut streams = Interface::begin(linker, "io/streams")?;
    link_input(&mut streams)?;
    link_output(&mut streams)?;
    link_transfers::<false>(&mut streams, "")?;
    link_transfers::<true>(&mut streams, "blocking-")?;
    Interface::begin(linker, "cli/stdin")?
        .function("get-stdin", |_, ()| Ok((Resource::<Input>::new_own(0),)))?;
    Interface::begin(linker, "cli/stdout")?
        .function("get-stdout", |_, ()| Ok((Output::Standard.resource(),)))?;
    Interface::begin(linker, "cli/stderr")?
        .function("get-stderr", |_, ()| Ok((Output::Error.resource(),)))
}

fn release<T: 'static>(state: &mut State, stream: Resource<T>) -> Result<()> {
    if stream.rep() >= FIRST_ID {
        state.release_exchange(stream.rep());
    }
    Ok(())
}

fn link_input(streams: &mut Interface<'_>) -> Result<()> {
    streams.resource_with::<Input>("input-stream", release)?;
    streams.function(
        "[method]input-stream.subscribe",
        |state, (stream,): (Resource<Input>,)| {
            Ok((state.add_pollable(Pollable::Exchange(stream.rep(), Awaited::Data))?,))
        },
    )
}

/// The functions that read, in the form that waits for bytes or in the other.
fn link_transfers<const WAITS: bool>(streams: &mut Interface<'_>, prefix: &str) -> Result<()> {
    type Read = (Resource<Input>, u64);
    type Splice = (Resource<Output>, Resource<Input>, u64);
    streams.async_function(
        &format!("[method]input-stream.{prefix}read"),
        |state, (stream, length): Read| Box::pin(state.read(stream.rep(), length, WAITS)),
    )?;
    streams.async_function(
        &format!("[method]input-stream.{prefix}skip"),
        |state, (stream, length): Read| {
            Box::pin(async move {
                let (read,) = state.read(stream.rep(), length, WAITS).await?;
                Ok((read.map(|bytes| bytes.len() as u64),))
            })
        },
    )?;
    streams.async_function(
        &format!("[method]output-stream.{prefix}splice"),
        |state, (to, from, length): Splice| {
            Box::pin(async move {
                let bytes = match state
                    .read(from.rep(), length.min(permitted(&to)), WAITS)
                    .await?
                {
                    (Ok(bytes),) => bytes,
                    (Err(error),) => return Ok((Err(error),)),
                };
                let (written,) = state.write_stream(&to, &bytes)?;
                Ok((written.map(|()| bytes.len() as u64),))
            })
        },
    )
}

fn link_output(streams: &mut Interface<'_>) -> Result<()> {
    type Stream = (Resource<Output>,);
    streams.resource_with::<Output>("output-stream", release)?;
    streams.function(
        "[method]output-stream.check-write",
        |_, (stream,): Stream| -> Streamed<u64> { Ok((Ok(permitted(&stream)),)) },
    )?;
    for name in ["write", "blocking-write-and-flush"] {
        streams.function(
            &format!("[method]output-stream.{name}"),
            |state, (stream, bytes): (Resource<Output>, Vec<u8>)| {
                check_write(&stream, bytes.len() as u64)?;
                state.write_stream(&stream, &bytes)
            },
        )?;
    }
    for name in ["write-zeroes", "blocking-write-zeroes-and-flush"] {
        streams.function(
            &format!("[method]output-stream.{name}"),
            |state, (stream, length): (Resource<Output>, u64)| {
                check_write(&stream, length)?;
                state.write_stream(&stream, &vec![0; usize::try_from(length)?])
            },
        )?;
    }
    for name in ["flush", "blocking-flush"] {
        streams.function(
            &format!("[method]output-stream.{name}"),
            |_, _: Stream| -> Streamed<()> { Ok((Ok(()),)) },
        )?;
    }
    streams.function("[method]output-stream.subscribe", |state, _: Stream| {
        Ok((state.pollable(0)?,))
    })
}

/// The bytes that one call may write.
fn permitted(stream: &Resource<Output>) -> u64 {
    if stream.rep() < FIRST_ID {
        PRINT_BYTES_MAX
    } else {
        BODY_BYTES_MAX
    }
}

fn check_write(stream: &Resource<Output>, bytes: u64) -> Result<()> {
    let max = permitted(stream);
    if bytes <= max {
        return Ok(());
    }
    Err(Error::msg(format!(
        "a call wrote {bytes} bytes; WASI permits {max}"
    )))
}

impl State {
    async fn read(&mut self, id: u32, length: u64, waits: bool) -> Streamed<Vec<u8>> {
        if id < FIRST_ID {
            return Ok((Err(StreamError::Closed),));
        }
        if waits {
            self.poll(&[Pollable::Exchange(id, Awaited::Data)]).await?;
        } else {
            self.await_exchanges(&[(id, Awaited::Data)], Some(Duration::ZERO))
                .await?;
        }
        let read = self.read_body(id, length)?;
        Ok((read.ok_or_else(|| self.stream_error(id)),))
    }

    fn write_stream(&mut self, stream: &Resource<Output>, bytes: &[u8]) -> Streamed<()> {
        let id = stream.rep();
        if id < FIRST_ID {
            self.print(Output::of(stream), bytes);
        } else if !self.write_body(id, bytes)? {
            return Ok((Err(self.stream_error(id)),));
        }
        Ok((Ok(()),))
    }

    fn stream_error(&mut self, id: u32) -> StreamError {
        match self.exchange_error(id) {
            Some(_) => StreamError::LastOperationFailed(Resource::new_own(id)),
            None => StreamError::Closed,
        }
    }
}
