use std::time::Duration;

use super::*;
use crate::{CallError, Request, Response};

fn fetch(node: &Node, request: impl Into<Request>) -> Result<Response, CallError> {
    Context::with(node.clone()).fetch(request)
}

/// A node whose servers answer with the headers and the body that they receive.
fn mirror() -> Node {
    let node = Node::default();
    node.on_fetch("https://*", |request| {
        let mut response = Response::new(200, request.body.clone());
        response.headers.clone_from(&request.headers);
        Ok(response)
    });
    node
}

#[test]
fn url_is_a_get_that_follows_redirects() {
    let node = Node::default();
    let missing = Response::new(404, b"no \xff".as_slice()).with_header("Retry-After", "7");
    node.set_response("GET https://a.example/x", missing);
    let response = fetch(&node, "https://a.example/x").unwrap();
    assert_eq!((response.status, &*response.text()), (404, "no \u{fffd}"));
    assert_eq!(response.header("RETRY-after"), Some("7"));
    assert!(!response.is_success() && response.header("etag").is_none());
    let made = &node.fetched()[0];
    assert_eq!((&*made.method, made.timeout_ms), ("GET", None));
    assert!(made.follow_redirects);
}

#[test]
fn request_carries_its_settings() {
    let node = mirror();
    let request = Request::post("https://a.example/").json("{}");
    let request = request.timeout(Duration::from_micros(1_500));
    let response = fetch(&node, request.follow_redirects(false)).unwrap();
    assert_eq!(response.header("content-type"), Some("application/json"));
    assert!(response.is_success() && response.body == b"{}");
    let made = &node.fetched()[0];
    assert_eq!((made.timeout_ms, made.follow_redirects), (Some(2), false));
    let typed = Request::post("https://a.example/").header("Content-Type", "a/b+json");
    let headers = fetch(&node, typed.json("1")).unwrap().headers;
    assert_eq!(headers, [("content-type".into(), "a/b+json".into())]);
}

#[test]
fn last_matching_pattern_applies_and_all_else_is_denied() {
    let node = Node::default();
    node.set_response("GET,PUT https://a.example/v1/*", Response::new(200, ""));
    node.set_response("https://a.example/v1/x", Response::new(201, ""));
    for (method, url, expected) in [
        ("PUT", "https://a.example/v1/y/z", Ok(200)),
        ("GET", "https://a.example/v1/xy", Ok(200)),
        ("GET", "https://a.example/v1/x", Ok(201)),
        ("POST", "https://a.example/v1/x?q=1", Ok(201)),
        ("POST", "https://a.example/v1/y", Err("denied")),
        ("GET", "https://a.example/v2/x", Err("denied")),
        ("GET", "a.example/v1/x", Err("invalid")),
    ] {
        let result = fetch(&node, Request::new(method, url));
        let found = result.as_ref().map(|response| response.status);
        assert_eq!(found.map_err(|error| &*error.kind), expected, "{url}");
    }
    assert_eq!(node.fetched().len(), 7);
}

#[test]
fn error_fails_the_reaction_but_the_request_stands() {
    let node = Node::default();
    node.on_fetch("https://*", |_| Err(CallError::new("no-reply", "late")));
    let failed = react_to(&node, request(), |_, ctx| {
        ctx.fetch("https://a.example/")?;
        Ok(vec![])
    });
    assert_eq!(failed, Err(Error::Failed("no-reply: late".to_owned())));
    assert_eq!(node.fetched().len(), 1);
}

#[test]
fn placeholder_is_replaced_only_in_the_headers_and_for_the_hosts_of_its_secret() {
    let node = mirror();
    node.set_secret("key", "s3cret", &["a.example", "b.example:8443"]);
    let ctx = Context::with(node.clone());
    let placeholder = ctx.secret_placeholder("key").unwrap();
    let is_replaced = |host: &str, header: &str| {
        let request = Request::post(format!("https://{host}/")).body(placeholder.clone());
        let response = fetch(&node, request.header(header, format!("B {placeholder}"))).unwrap();
        assert_eq!(response.text(), placeholder);
        response.header(header) == Some("B s3cret")
    };
    assert!(is_replaced("a.example", "Authorization") && is_replaced("A.example:1", "x-api-key"));
    assert!(is_replaced("b.example:8443", "api-key") && !is_replaced("b.example", "api-key"));
    assert!(!is_replaced("a.example.org", "authorization") && !is_replaced("a.example", "x-token"));
    node.set_secret_headers("key", &["x-token"]);
    assert!(is_replaced("a.example", "x-token") && !is_replaced("a.example", "authorization"));
    assert!(!format!("{:?}", node.fetched()).contains("s3cret"));
    let in_url = fetch(&node, format!("https://a.example/?key={placeholder}"));
    assert_eq!(in_url.unwrap_err().kind, "denied");
}

#[test]
fn placeholder_survives_a_rotation_and_the_raw_value_needs_a_right() {
    let node = Node::default();
    let ctx = Context::with(node.clone());
    let unknown = ctx.secret_placeholder("key");
    assert!(matches!(unknown, Err(Error::Denied(_))));
    node.set_secret("key", "old", &[]);
    assert!(matches!(ctx.secret("key"), Err(Error::Denied(_))));
    node.allow_raw_secret("key");
    let placeholder = ctx.secret_placeholder("key").unwrap();
    let digits = placeholder.strip_prefix("cxph_key_").unwrap();
    assert!(digits.len() == 32 && digits.bytes().all(|digit| digit.is_ascii_hexdigit()));
    node.set_secret("key", "new", &[]);
    assert_eq!(ctx.secret_placeholder("key"), Ok(placeholder));
    assert_eq!(ctx.secret("key"), Ok(b"new".to_vec()));
}
