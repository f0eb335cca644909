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
fn placeholder_is_denied_wherever_its_secret_is_not_bound() {
    let node = mirror();
    node.set_response("http://*", Response::new(200, ""));
    node.set_secret("key", "s3cret", &["a.example", "*.b.example:8443"]);
    let ctx = Context::with(node.clone());
    let placeholder = ctx.secret_placeholder("key").unwrap();
    let is_denied = |request| fetch(&node, request).is_err_and(|error| error.kind == "denied");
    let with = |url: &str, header| Request::get(url).header(header, format!("B {placeholder}"));
    for (url, header) in [
        ("https://A.example:443/", "Authorization"),
        ("https://a.example/", "x-api-key"),
        ("https://x.b.example:8443/", "api-key"),
    ] {
        let response = fetch(&node, with(url, header)).unwrap();
        assert_eq!(response.header(header), Some("B s3cret"));
    }
    for url in [
        "https://a.example.org/",
        "https://a.example:1/",
        "http://a.example/",
        "https://b.example:8443/",
    ] {
        assert!(is_denied(with(url, "authorization")), "{url}");
    }
    let url = "https://a.example/";
    assert!(is_denied(with(url, "x-token")));
    node.set_secret_headers("key", &["x-token"]);
    assert!(!is_denied(with(url, "x-token")) && is_denied(with(url, "authorization")));
    let in_body = |url: &str| Request::post(url).body(format!("{placeholder}&{placeholder}"));
    assert!(is_denied(in_body(url)));
    node.allow_secret_in_body("key");
    assert_eq!(fetch(&node, in_body(url)).unwrap().text(), "s3cret&s3cret");
    assert!(is_denied(in_body("https://c.example/")));
    assert!(is_denied(Request::get(format!("{url}?key={placeholder}"))));
    assert!(!format!("{:?}", node.fetched()).contains("s3cret"));
}

#[test]
fn value_is_masked_in_the_responses_of_its_hosts() {
    let node = Node::default();
    node.set_secret("key", "8 bytes!", &["a.example"]);
    let leak = Response::new(200, "<8 bytes!>").with_header("etag", "8 bytes!");
    node.set_response("https://*", leak);
    let response = fetch(&node, "https://a.example/").unwrap();
    assert_eq!(response.text(), "<[masked]>");
    assert_eq!(response.header("etag"), Some("[masked]"));
    assert_eq!(
        fetch(&node, "https://b.example/").unwrap().text(),
        "<8 bytes!>"
    );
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
