//! Vectors with the rights `http` and `model`.

use caxton_capabilities::Token;
use serde_json::json;

use super::{Made, made};
use crate::tokens::{
    cast::{BEGIN, first, holder, issued, terms},
    forge::Pieces,
};

const HTTP: u8 = 10;
const MODEL: u8 = 11;
const TENANT_PATTERN: u8 = 4;
const URL_PATTERN: u8 = 8;

fn parent() -> Token {
    let texts = [
        "http GET,POST https://*.example.com/v1/*",
        "http https://files.example.org:8443/*",
        "http GET http://[2001:db8::1]/status",
        "http GET http://[::ffff:192.0.2.1]/",
        "http GET http://192.0.2.1/",
        "model acme#chat-*",
    ];
    issued(first(&texts, Some(&holder(11))))
}

fn sealed() -> Token {
    parent().seal(&holder(11), [2; 16]).unwrap()
}

fn narrowed() -> Token {
    let texts = [
        "http GET https://*.eu.example.com/v1/orders/*",
        "model acme#chat-small",
    ];
    let next = terms(&texts, None);
    parent().attenuate(&holder(11), next, [2; 16]).unwrap()
}

fn asked(name: &str, token: &Token, right: &str, expect: &str) -> Made {
    let request = json!({ "right": right, "now": BEGIN });
    let rest = json!({ "now": BEGIN, "request": request, "expect": expect });
    made(&format!("{name}: {right}"), token.to_bytes(), rest)
}

/// [`parent`] and a correctly signed block whose only right has these bytes.
fn forged(class: &str, (action, kind, text): (u8, u8, &str)) -> Made {
    let mut body = [[1].as_slice(), &[2; 16], &[0, 0], &[1, action, kind]].concat();
    body.push(u8::try_from(text.len()).unwrap());
    body.extend(text.bytes());
    let mut pieces = Pieces::of(&parent().to_bytes());
    pieces.0.push((body, Vec::new()));
    pieces.sign(1, 11);
    let name = format!("{class}: action {action}, kind {kind}, {text}");
    let rest = json!({ "now": BEGIN, "expect": format!("refused: {class}") });
    made(&name, pieces.bytes(), rest)
}

pub(super) fn valid() -> Vec<Made> {
    let whole = [
        "http POST https://api.example.com/v1/a%2Fb",
        "http PROPFIND https://files.example.org:8443/..%2Fa",
        "http GET http://[2001:db8::1]/status",
        "model acme#chat-large",
    ];
    let part = [
        "http GET https://api.eu.example.com/v1/orders/7",
        "model acme#chat-small",
    ];
    let whole = whole.map(|right| asked("as issued", &sealed(), right, "allowed"));
    let part = part.map(|right| asked("narrowed", &narrowed(), right, "allowed"));
    whole.into_iter().chain(part).collect()
}

pub(super) fn denied() -> Vec<Made> {
    let whole = [
        "http PUT https://api.example.com/v1/a",
        "http GET https://example.com/v1/a",
        "http GET https://api.example.com/v1/%252E%2e%2Fadmin",
        "http GET http://[2001:db8::1]/status/a",
    ];
    let part = [
        "http POST https://api.eu.example.com/v1/orders/7",
        "model acme#chat-large",
    ];
    let expect = "denied: right";
    let whole = whole.map(|right| asked("right: as issued", &sealed(), right, expect));
    let part = part.map(|right| asked("right: narrowed", &narrowed(), right, expect));
    whole.into_iter().chain(part).collect()
}

pub(super) fn refused() -> Vec<Made> {
    let urls = |text| (HTTP, URL_PATTERN, text);
    let widened = [
        urls("https://api.example.com/v1/*"),
        urls("GET,PUT https://api.example.com/v1/*"),
        urls("GET http://api.example.com:443/v1/*"),
        urls("GET https://api.example.com:8443/v1/*"),
        urls("GET https://example.com/v1/*"),
        urls("GET https://api.example.com/v1*"),
        urls("GET http://[2001:db8::1]/status*"),
        (MODEL, TENANT_PATTERN, "acme"),
    ];
    let malformed = [
        urls("POST,GET https://api.example.com/v1/*"),
        urls("GET https://API.example.com/v1/*"),
        urls("GET https://api.example.com:443/v1/*"),
        urls("GET https://api.example.com/v1/%2e%2e/*"),
        urls("GET http://[2001:db8:0:0:0:0:0:1]/status"),
        urls("GET http://[::ffff:c000:201]/"),
        urls("GET http://0xc0000201/"),
        urls("https://files.example.org:8443"),
        (HTTP, TENANT_PATTERN, "acme"),
        (MODEL, URL_PATTERN, "https://api.example.com/*"),
    ];
    let widened = widened.map(|right| forged("widened", right));
    let malformed = malformed.map(|right| forged("malformed", right));
    widened.into_iter().chain(malformed).collect()
}
