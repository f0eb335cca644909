//! `wasi:http` 0.2 for clients: `outgoing-handler` and the types that it needs.
//!
//! | file | responsibility |
//! |---|---|
//! | `fields` | headers |
//! | `request` | requests, their options and bodies |
//! | `response` | responses and their bodies |
//! | `exchange` | the state that all handles of one request share |
//! | `codes` | the types of errors, methods and schemes |
//!
//! A request leaves when its body is finished, because the node checks the whole body for placeholders of secrets. A response
//! is streamed. Handles of a request end with their reaction. Trailers are dropped, and the types for servers cannot be created.
//!
//! Decision: **not the crate `wasmtime-wasi-http`.** It needs the streams of `wasmtime-wasi`, which the parent module explains
//! why we do not link, and it would parse HTTP in workers, which only pass requests to their node.

mod codes;
mod exchange;
mod fields;
mod request;
mod response;

use std::collections::BTreeMap;

use wasmtime::component::Linker;
use wasmtime::{Error, Result};

use self::exchange::Exchange;
use self::fields::Fields;
use self::request::Options;
use super::imports::Interface;
use crate::fault::Fault;
use crate::state::State;

/// Headers, options and requests of one instance at a time; the headers of each have up to 32 KiB.
const OBJECTS_MAX: usize = 256;
/// The first id. Lower ones are those of the standard streams.
pub(super) const FIRST_ID: u32 = 2;

/// The objects behind the handles of an instance, by their ids.
#[derive(Default)]
pub(super) struct Http {
    issued: u32,
    fields: BTreeMap<u32, Fields>,
    options: BTreeMap<u32, Options>,
    exchanges: BTreeMap<u32, Exchange>,
}

impl Http {
    /// Ends a reaction, whose calls the host has ended.
    pub(super) fn end(&mut self) {
        self.exchanges.clear();
    }
}

/// A request or response of a server, which no program has.
enum Unavailable {}

pub(super) fn link(linker: &mut Linker<State>) -> Result<()> {
    let mut types = Interface::begin(linker, "http/types")?;
    fields::link(&mut types)?;
    request::link(&mut types)?;
    response::link(&mut types)?;
    link_server(&mut types)?;
    request::link_handler(&mut Interface::begin(linker, "http/outgoing-handler")?)
}

/// Language runtimes import the types for servers whether a program uses them or not.
fn link_server(types: &mut Interface<'_>) -> Result<()> {
    let resources: [(&str, &[&str]); 3] = [
        (
            "incoming-request",
            &[
                "method",
                "path-with-query",
                "scheme",
                "authority",
                "headers",
                "consume",
            ],
        ),
        (
            "outgoing-response",
            &["status-code", "set-status-code", "headers", "body"],
        ),
        ("response-outparam", &["send-informational"]),
    ];
    let refusal = "a program handles messages, not HTTP requests";
    for (resource, methods) in resources {
        types.resource::<Unavailable>(resource)?;
        for method in methods {
            types.trapping_function(&format!("[method]{resource}.{method}"), refusal)?;
        }
    }
    types.trapping_function("[constructor]outgoing-response", refusal)?;
    types.trapping_function("[static]response-outparam.set", refusal)
}

fn stale() -> Error {
    Error::msg("a handle of an HTTP request was used after the end of its reaction")
}

impl State {
    fn http(&mut self) -> &mut Http {
        &mut self.wasi().http
    }

    /// The id for another object.
    fn http_id(&mut self) -> Result<u32> {
        let http = self.http();
        let count = http.fields.len() + http.options.len() + http.exchanges.len();
        let id = http.issued.checked_add(FIRST_ID);
        if let Some(id) = id.filter(|_| count < OBJECTS_MAX) {
            http.issued += 1;
            return Ok(id);
        }
        let max = OBJECTS_MAX as u64;
        Err(self.stop(Fault::OverLimit {
            limit: "http_objects",
            value: max + 1,
            max,
        }))
    }
}
