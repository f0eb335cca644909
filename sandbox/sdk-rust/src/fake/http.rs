//! The HTTP servers of a test. No time passes during a request, and a redirect is returned like any other response.

use super::Node;
use super::external::Handler;
use crate::{CallError, Request, Response};

type Serve = Handler<Request, Result<Response, CallError>>;

#[derive(Debug, Default)]
pub(super) struct Servers {
    /// By pattern. The last match applies.
    handlers: Vec<(String, Serve)>,
    fetched: Vec<Request>,
}

impl Node {
    /// Serves the requests that match a pattern: methods separated by commas and a space, unless all match, and a URL.
    /// A URL that ends with `*` is a prefix, and any other also matches with a query. The last matching pattern applies.
    ///
    /// The handler receives the request as a server does, with the values of secrets in place of their placeholders.
    ///
    /// ```
    /// use caxton_sdk::{CallError, Response, fake::Node};
    ///
    /// let node = Node::default();
    /// node.on_fetch("POST,PUT https://api.example.com/v1/*", |request| Ok(Response::new(201, request.body.clone())));
    /// node.on_fetch("https://slow.example.com/*", |_| Err(CallError::new("no-reply", "timed out")));
    /// ```
    pub fn on_fetch(
        &self,
        pattern: &str,
        handler: impl FnMut(&Request) -> Result<Response, CallError> + 'static,
    ) {
        let handlers = &mut self.state.borrow_mut().outside.http.handlers;
        handlers.push((pattern.to_owned(), Handler::new(handler)));
    }

    /// [`Node::on_fetch`] with the same response to each request.
    pub fn set_response(&self, pattern: &str, response: Response) {
        self.on_fetch(pattern, move |_| Ok(response.clone()));
    }

    /// The requests of all reactions as the agent made them, with placeholders. Refused ones are included.
    #[must_use]
    pub fn fetched(&self) -> Vec<Request> {
        self.state.borrow().outside.http.fetched.clone()
    }

    pub(super) fn serve_request(&self, request: &Request) -> Result<Response, CallError> {
        let (handler, received) = {
            let outside = &mut self.state.borrow_mut().outside;
            outside.http.fetched.push(request.clone());
            check_url(&request.url)?;
            let received = outside.secrets.insert_values(request)?;
            outside.models.check_open()?;
            (outside.http.handler_for(request)?, received)
        };
        let mut response = handler.call(&received)?;
        for (name, _) in &mut response.headers {
            name.make_ascii_lowercase();
        }
        let secrets = &self.state.borrow().outside.secrets;
        secrets.mask(&request.url, &mut response);
        Ok(response)
    }
}

impl Servers {
    fn handler_for(&self, request: &Request) -> Result<Serve, CallError> {
        let mut handlers = self.handlers.iter().rev();
        let found = handlers.find(|(pattern, _)| matches(pattern, request));
        found.map(|(_, handler)| handler.clone()).ok_or_else(|| {
            let Request { method, url, .. } = request;
            let reason = format!("the test has no response for `{method} {url}`");
            CallError::new("denied", &reason)
        })
    }
}

fn matches(pattern: &str, request: &Request) -> bool {
    let (methods, url) = pattern.split_once(' ').unwrap_or(("*", pattern));
    let has_method = methods == "*" || methods.split(',').any(|method| method == request.method);
    let is_prefix = url.ends_with('*');
    let rest = request.url.strip_prefix(url.trim_end_matches('*'));
    has_method && rest.is_some_and(|rest| is_prefix || rest.is_empty() || rest.starts_with('?'))
}

fn check_url(url: &str) -> Result<(), CallError> {
    let rest = url.strip_prefix("https://").or(url.strip_prefix("http://"));
    let host = rest.and_then(|rest| rest.split(['/', '?', '#']).next());
    let host = host.filter(|host| !host.is_empty() && !host.contains('@'));
    host.map(drop).ok_or_else(|| {
        CallError::new(
            "invalid",
            "url: expected `http://` or `https://` and a host",
        )
    })
}
