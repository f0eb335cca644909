//! A remote agent lists and calls the tools of its node by MCP. Pure.
//!
//! Models accept no slash in the name of a tool, and the name of a server has no underscore. So `shop/price` is `shop_price`.

use std::collections::BTreeMap;

use http::HeaderMap;
use serde_json::{Value, json};

use crate::{
    agents::jsonrpc::{self, Call, Error},
    json::{field, shown, text},
    mcp::{Method, Revision, failed},
};

/// The status and the JSON of a response.
pub type Response = (u16, String);

/// What a request needs of the node.
#[derive(PartialEq, Eq, Debug)]
pub enum ToolsWork {
    List,
    /// `SERVER/TOOL`, and its arguments in JSON.
    Call(String, String),
}

/// A request that waits for the result of its [`ToolsWork`].
#[derive(Debug)]
pub struct ToolsRequest {
    call: Call,
    revision: Revision,
}

fn refused(error: &Error, id: &Value) -> Response {
    (error.status, error.document(id).to_string())
}

impl ToolsRequest {
    /// # Errors
    /// The response, if the request is invalid or needs no tools.
    pub fn parse(
        headers: &BTreeMap<String, String>,
        body: &[u8],
    ) -> Result<(Self, ToolsWork), Response> {
        let call = Call::parse(body).map_err(|error| refused(&error, &Value::Null))?;
        if call.id.is_null() {
            return Err((202, String::new()));
        }
        let headers: HeaderMap = ["mcp-protocol-version", "mcp-method", "mcp-name"]
            .into_iter()
            .filter_map(|name| Some((name.parse().ok()?, headers.get(name)?.parse().ok()?)))
            .collect();
        let (revision, method) =
            Revision::of(&headers, &call).map_err(|error| refused(&error, &call.id))?;
        let request = Self { call, revision };
        let Call { id, params, .. } = &request.call;
        let work = match method {
            Method::Answered(result) => return Err(request.respond(result)),
            Method::ListTools => ToolsWork::List,
            Method::CallTool => {
                let name = text(params, "/name");
                let unknown = || Error::invalid(format!("unknown tool `{}`", shown(name)));
                let (server, tool) = name
                    .split_once('_')
                    .ok_or_else(|| refused(&unknown(), id))?;
                let arguments = field(params, "/arguments");
                ToolsWork::Call(
                    format!("{server}/{tool}"),
                    arguments.map_or_else(|| "{}".to_owned(), Value::to_string),
                )
            }
        };
        Ok((request, work))
    }

    fn respond(&self, result: Value) -> Response {
        let result = self.revision.complete(&self.call, result);
        (200, jsonrpc::result(&self.call.id, &result).to_string())
    }

    /// Each tool has its name, its description and its schema.
    pub fn listed<'a>(&self, tools: impl Iterator<Item = [&'a str; 3]>) -> Response {
        let tools = tools.map(|[name, description, schema]| {
            let schema: Value = serde_json::from_str(schema).unwrap_or_default();
            json!({ "name": name.replacen('/', "_", 1), "description": description, "inputSchema": schema })
        });
        self.respond(json!({ "tools": tools.collect::<Value>() }))
    }

    /// `result` is that of the tool's server.
    #[must_use]
    pub fn called(&self, result: &[u8]) -> Response {
        match serde_json::from_slice(result) {
            Ok(result) => self.respond(result),
            Err(error) => self.failed("failed", &format!("the result is not JSON: {error}")),
        }
    }

    #[must_use]
    pub fn failed(&self, kind: &str, reason: &str) -> Response {
        let text = format!("{reason} ({kind})");
        if self.call.method == "tools/call" {
            self.respond(failed(&text))
        } else {
            refused(&Error::internal(text), &self.call.id)
        }
    }
}
