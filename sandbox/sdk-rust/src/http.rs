//! HTTP requests, and the placeholders that stand for secrets in their headers.
//!
//! A request leaves at once, and its effect stands if the reaction fails.

use std::borrow::Cow;
use std::time::Duration;

#[cfg(target_arch = "wasm32")]
use crate::External as _;
pub use crate::host::external::http::{Request, Response};
use crate::{CallError, Context, Error, whole_ms};

impl Context {
    /// Sends a request and waits for the whole response. A URL is a `GET`. It needs a right such as
    /// `http GET,POST https://api.example.com/v1/*`.
    ///
    /// # Errors
    /// See [`CallError`]. A response with any status is no error: see [`Response::is_success`].
    pub fn fetch(&self, request: impl Into<Request>) -> Result<Response, CallError> {
        self.external().fetch(&request.into())
    }

    /// A text that the node replaces with a secret's value in the headers of requests to the hosts of the secret, so that
    /// the value never enters the program. It is valid only for this agent, also after the secret is rotated.
    ///
    /// # Errors
    /// See [`External::placeholder`](crate::External::placeholder).
    pub fn secret_placeholder(&self, name: &str) -> Result<String, Error> {
        self.external().placeholder(name)
    }
}

impl Request {
    /// A request without headers and body that follows redirects.
    #[must_use]
    pub fn new(method: &str, url: impl Into<String>) -> Self {
        Self {
            method: method.to_owned(),
            url: url.into(),
            headers: Vec::new(),
            body: Vec::new(),
            timeout_ms: None,
            follow_redirects: true,
        }
    }

    /// A `GET` request.
    #[must_use]
    pub fn get(url: impl Into<String>) -> Self {
        Self::new("GET", url)
    }

    /// A `POST` request.
    #[must_use]
    pub fn post(url: impl Into<String>) -> Self {
        Self::new("POST", url)
    }

    /// Adds a header, also if one has the same name.
    #[must_use]
    pub fn header(mut self, name: &str, value: impl Into<String>) -> Self {
        self.headers.push((name.to_owned(), value.into()));
        self
    }

    /// Sets the body.
    #[must_use]
    pub fn body(mut self, body: impl Into<Vec<u8>>) -> Self {
        self.body = body.into();
        self
    }

    /// Sets a body that is JSON, and the content type `application/json` unless the request has one.
    #[must_use]
    pub fn json(self, json: impl Into<Vec<u8>>) -> Self {
        if self.header_value("content-type").is_some() {
            return self.body(json);
        }
        self.header("content-type", "application/json").body(json)
    }

    /// Sets the timeout of the whole exchange. The default is the limit `wait`, which is also the maximum.
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout_ms = Some(whole_ms(timeout));
        self
    }

    /// Sets whether the node follows up to five redirects, each of which a right must allow.
    #[must_use]
    pub fn follow_redirects(mut self, follows: bool) -> Self {
        self.follow_redirects = follows;
        self
    }

    /// The value of the first header with this name, in any case.
    #[must_use]
    pub fn header_value(&self, name: &str) -> Option<&str> {
        first_value(&self.headers, name)
    }
}

impl From<&str> for Request {
    fn from(url: &str) -> Self {
        Self::get(url)
    }
}

impl From<&String> for Request {
    fn from(url: &String) -> Self {
        Self::get(url)
    }
}

impl From<String> for Request {
    fn from(url: String) -> Self {
        Self::get(url)
    }
}

impl Response {
    /// A response without headers, for a test.
    #[must_use]
    pub fn new(status: u16, body: impl Into<Vec<u8>>) -> Self {
        Self {
            status,
            headers: Vec::new(),
            body: body.into(),
        }
    }

    /// Adds a header. Its name becomes lower case, as on a node.
    #[must_use]
    pub fn with_header(mut self, name: &str, value: impl Into<String>) -> Self {
        self.headers.push((name.to_ascii_lowercase(), value.into()));
        self
    }

    /// Whether the status is from 200 to 299.
    #[must_use]
    pub fn is_success(&self) -> bool {
        (200..300).contains(&self.status)
    }

    /// The value of the first header with this name, in any case.
    #[must_use]
    pub fn header(&self, name: &str) -> Option<&str> {
        first_value(&self.headers, name)
    }

    /// The body as text. Bytes that are not UTF-8 become replacement characters.
    #[must_use]
    pub fn text(&self) -> Cow<'_, str> {
        String::from_utf8_lossy(&self.body)
    }
}

fn first_value<'a>(headers: &'a [(String, String)], name: &str) -> Option<&'a str> {
    let mut headers = headers.iter();
    let header = headers.find(|(found, _)| found.eq_ignore_ascii_case(name));
    header.map(|(_, value)| value.as_str())
}
