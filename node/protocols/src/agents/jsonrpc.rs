//! JSON-RPC 2.0 without batches.

use axum::response::Response;
use serde_json::{Value, json};

use super::response::{self, Refusal};
use crate::json::{shown, text, with};

const INVALID_PARAMS: i32 = -32602;
const METHOD_NOT_FOUND: i32 = -32601;
const PARSE_ERROR: i32 = -32700;
const INVALID_REQUEST: i32 = -32600;
const INTERNAL_ERROR: i32 = -32603;

#[derive(Debug)]
pub(crate) struct Call {
    /// `null` for a notification.
    pub(crate) id: Value,
    pub(crate) method: String,
    pub(crate) params: Value,
}

#[derive(Debug)]
pub(crate) struct Error {
    code: i32,
    message: String,
    pub(crate) data: Option<Value>,
    /// That of HTTP.
    pub(crate) status: u16,
    refusal: Option<Box<Refusal>>,
}

impl Error {
    pub(crate) fn new(code: i32, message: impl Into<String>) -> Self {
        Self {
            code,
            message: message.into(),
            data: None,
            status: 200,
            refusal: None,
        }
    }

    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        Self::new(INVALID_PARAMS, message)
    }

    pub(crate) fn internal(message: String) -> Self {
        Self::new(INTERNAL_ERROR, message)
    }

    pub(crate) fn unknown_method(method: &str) -> Self {
        Self::new(
            METHOD_NOT_FOUND,
            format!("unknown method `{}`", shown(method)),
        )
    }

    pub(crate) fn with_status(self, status: u16) -> Self {
        Self { status, ..self }
    }

    pub(crate) fn document(&self, id: &Value) -> Value {
        let data = self.data.as_ref().map(|data| json!({ "data": data }));
        let error = with(
            json!({ "code": self.code, "message": self.message }),
            data.unwrap_or_default(),
        );
        json!({ "jsonrpc": "2.0", "id": id, "error": error })
    }

    pub(crate) fn respond(&self, id: &Value) -> Response {
        match &self.refusal {
            Some(refusal) => refusal.respond(&self.document(id)),
            None => response::json(self.status, &self.document(id)),
        }
    }
}

/// Refusals of the credential and of limits keep their status, on which clients and proxies act.
impl From<Refusal> for Error {
    fn from(refusal: Refusal) -> Self {
        let is_of_transport = matches!(refusal.status, 401 | 403 | 429 | 503);
        let code = if is_of_transport || refusal.status >= 500 {
            INTERNAL_ERROR
        } else {
            INVALID_PARAMS
        };
        let error = Self::new(code, format!("{} ({})", refusal.message, refusal.code));
        Self {
            refusal: is_of_transport.then(|| Box::new(refusal)),
            ..error
        }
    }
}

impl Call {
    pub(crate) fn parse(body: &[u8]) -> Result<Self, Error> {
        let document = serde_json::from_slice(body);
        let mut document: Value = document.map_err(|error| {
            Error::new(PARSE_ERROR, format!("invalid JSON: {error}")).with_status(400)
        })?;
        let is_current = text(&document, "/jsonrpc") == "2.0";
        let mut take = |name: &str| document.get_mut(name).map(Value::take).unwrap_or_default();
        match (take("id"), take("method"), take("params")) {
            (
                id @ (Value::Null | Value::Number(_) | Value::String(_)),
                Value::String(method),
                params @ (Value::Null | Value::Object(_)),
            ) if is_current => Ok(Self { id, method, params }),
            _ => Err(Error::new(
                INVALID_REQUEST,
                "expected one request of JSON-RPC 2.0, with named parameters",
            )
            .with_status(400)),
        }
    }
}

pub(crate) fn result(id: &Value, result: &Value) -> Value {
    json!({ "jsonrpc": "2.0", "id": id, "result": result })
}
