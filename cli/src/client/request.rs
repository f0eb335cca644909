//! A request to the REST API, before it is sent.

use std::time::Duration;

use reqwest::Method;
use serde::Serialize;

use super::JSON;
use crate::error::CliError;

/// The default timeout of a request that compiles no program.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);

/// A body with its media type.
#[derive(Clone, Debug)]
pub struct Body {
    /// The media type.
    pub content_type: String,
    /// The bytes.
    pub bytes: Vec<u8>,
}

/// One request.
#[derive(Clone, Debug)]
pub struct Request {
    pub(super) method: Method,
    pub(super) path: String,
    pub(super) query: Vec<(String, String)>,
    pub(super) headers: Vec<(&'static str, String)>,
    pub(super) body: Option<Body>,
    pub(super) timeout: Option<Duration>,
}

impl Request {
    /// Creates a GET request.
    #[must_use]
    pub fn get(path: impl Into<String>) -> Self {
        Self::new(Method::GET, path)
    }

    /// Creates a DELETE request.
    #[must_use]
    pub fn delete(path: impl Into<String>) -> Self {
        Self::new(Method::DELETE, path)
    }

    /// Creates a request.
    #[must_use]
    pub fn new(method: Method, path: impl Into<String>) -> Self {
        Self {
            method,
            path: path.into(),
            query: Vec::new(),
            headers: Vec::new(),
            body: None,
            timeout: Some(ANSWER_TIMEOUT),
        }
    }

    /// Adds a query parameter.
    #[must_use]
    pub fn query(mut self, name: &str, value: impl ToString) -> Self {
        self.query.push((name.to_owned(), value.to_string()));
        self
    }

    /// Adds a query parameter if there is a value.
    #[must_use]
    pub fn query_if(self, name: &str, value: Option<impl ToString>) -> Self {
        match value {
            Some(value) => self.query(name, value),
            None => self,
        }
    }

    /// Adds a header if there is a value.
    #[must_use]
    pub fn header_if(mut self, name: &'static str, value: Option<String>) -> Self {
        self.headers.extend(value.map(|value| (name, value)));
        self
    }

    /// Adds a JSON body.
    ///
    /// # Errors
    /// The value cannot be serialized; all types of the API can.
    pub fn json<T: Serialize>(self, value: &T) -> Result<Self, CliError> {
        let value = crate::render::document::value(value)?;
        Ok(self.body(JSON, value.to_string().into_bytes()))
    }

    /// Adds a body.
    #[must_use]
    pub fn body(mut self, content_type: impl Into<String>, bytes: Vec<u8>) -> Self {
        self.body = Some(Body {
            content_type: content_type.into(),
            bytes,
        });
        self
    }

    /// Sets the timeout for the whole response.
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = Some(timeout);
        self
    }

    /// Removes the timeout, for streams.
    #[must_use]
    pub fn endless(mut self) -> Self {
        self.timeout = None;
        self
    }
}
