//! A server of the Model Context Protocol over Streamable HTTP, without its tools. Pure.
//!
//! There are no sessions, so any node serves any request. That takes a few methods, which are written out here: the server of
//! `rmcp` would add more than a megabyte to the binary.

use http::HeaderMap;
use serde_json::{Value, json};

use crate::{
    agents::jsonrpc::{Call, Error},
    json::{field, shown, text, with},
};

/// The revision in which each request names its version, and those that begin with `initialize`.
const STATELESS: &str = "2026-07-28";
const WITH_HANDSHAKE: [&str; 3] = ["2025-11-25", "2025-06-18", "2025-03-26"];
const HEADER_MISMATCH: i32 = -32020;
const UNSUPPORTED_VERSION: i32 = -32022;

pub(crate) enum Method {
    /// One that needs no tools, with its result.
    Answered(Value),
    ListTools,
    CallTool,
}

/// The revision of the protocol that a request has.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Revision {
    is_stateless: bool,
}

fn server() -> Value {
    json!({ "name": "caxton", "version": env!("CARGO_PKG_VERSION") })
}

impl Revision {
    pub(crate) fn of(headers: &HeaderMap, call: &Call) -> Result<(Self, Method), Error> {
        let is_stateless = is_stateless(headers, call).map_err(|error| error.with_status(400))?;
        let capabilities = json!({ "tools": {} });
        let method = match (&*call.method, is_stateless) {
            ("initialize", false) => {
                let wanted = text(&call.params, "/protocolVersion");
                let version = WITH_HANDSHAKE
                    .into_iter()
                    .find(|known| *known == wanted)
                    .unwrap_or(WITH_HANDSHAKE[0]);
                Method::Answered(
                    json!({ "protocolVersion": version, "capabilities": capabilities, "serverInfo": server() }),
                )
            }
            ("ping", false) => Method::Answered(json!({})),
            ("server/discover", true) => Method::Answered(
                json!({ "supportedVersions": [STATELESS], "capabilities": capabilities }),
            ),
            // Many clients read only the first page.
            ("tools/list", _) if field(&call.params, "/cursor").is_some_and(Value::is_string) => {
                return Err(Error::invalid("the list has only one page"));
            }
            ("tools/list", _) => Method::ListTools,
            ("tools/call", _) => Method::CallTool,
            (method, _) => {
                let status = if is_stateless { 404 } else { 200 };
                return Err(Error::unknown_method(method).with_status(status));
            }
        };
        Ok((Self { is_stateless }, method))
    }

    /// Adds the fields that a result needs in this revision.
    pub(crate) fn complete(self, call: &Call, result: Value) -> Value {
        if !self.is_stateless {
            return result;
        }
        let result = with(
            result,
            json!({ "resultType": "complete", "_meta": { "io.modelcontextprotocol/serverInfo": server() } }),
        );
        // The list depends on the credential, and changes with each deployment.
        let caching =
            (call.method != "tools/call").then(|| json!({ "cacheScope": "private", "ttlMs": 0 }));
        with(result, caching.unwrap_or_default())
    }
}

/// Whether the request is of the revision [`STATELESS`].
///
/// SECURITY: a proxy may have decided by the headers, so they must agree with the body.
fn is_stateless(headers: &HeaderMap, call: &Call) -> Result<bool, Error> {
    let header_of = |name: &str| Some(headers.get(name)?.to_str().unwrap_or_default());
    let meta = |name: &str| {
        field(
            &call.params,
            &format!("/_meta/io.modelcontextprotocol~1{name}"),
        )
    };
    let (named, header) = (meta("protocolVersion"), header_of("mcp-protocol-version"));
    if named.is_none() && header.is_none_or(|version| WITH_HANDSHAKE.contains(&version)) {
        return Ok(false);
    }
    let unsupported = |version: &str| {
        let mut error = Error::new(UNSUPPORTED_VERSION, "unsupported protocol version");
        error.data = Some(json!({ "supported": [STATELESS], "requested": shown(version) }));
        error
    };
    let Some(version) = named
        .and_then(Value::as_str)
        .filter(|_| meta("clientCapabilities").is_some())
    else {
        let other = header.filter(|version| *version != STATELESS);
        return Err(other.map_or_else(
            || {
                Error::invalid(
                    "`params._meta` needs the protocol version and the client's capabilities",
                )
            },
            unsupported,
        ));
    };
    let name = (call.method == "tools/call").then(|| ("mcp-name", text(&call.params, "/name")));
    let mut expected = [
        ("mcp-protocol-version", version),
        ("mcp-method", &call.method),
    ]
    .into_iter()
    .chain(name);
    if let Some((header, _)) = expected.find(|(header, value)| header_of(header) != Some(value)) {
        return Err(Error::new(
            HEADER_MISMATCH,
            format!("the header `{header}` does not match the body"),
        ));
    }
    if version == STATELESS {
        Ok(true)
    } else {
        Err(unsupported(version))
    }
}

/// The result of a tool that has failed. A model can correct what it is told in a result.
pub(crate) fn failed(reason: &str) -> Value {
    json!({ "content": [{ "type": "text", "text": reason }], "isError": true })
}
