//! Queries, bodies and their limits.

use super::*;
use caxton_api::types::{Deployment, SendMessage};

async fn is_accepted(uri: &str) -> bool {
    let (mut parts, _) = Request::builder()
        .uri(uri)
        .body(Body::empty())
        .unwrap()
        .into_parts();
    NoQuery::from_request_parts(&mut parts, &()).await.is_ok()
}

#[tokio::test]
async fn paths_without_parameters_refuse_a_query() {
    assert!(is_accepted("/api/v1/whoami").await);
    assert!(is_accepted("/api/v1/whoami?").await);
    assert!(!is_accepted("/api/v1/whoami?verbose=1").await);
}

fn check(body: &str, expected: &str) {
    let failure = parse::<Deployment>(body.as_bytes()).unwrap_err();
    let text = format!("{failure:?}");
    assert!(
        text.contains("CX0400") && text.contains(expected),
        "{body}: {text}"
    );
}

#[test]
fn an_invalid_body_is_refused_with_field_and_position() {
    check(
        "{\"program\":\"demo:echo\",\"limit\":{}}",
        "unknown field `limit`",
    );
    check(
        "{\"program\":\"demo:echo\",\n  \"dry_run\":3}",
        "line 2 column",
    );
    check(
        "{\"program\":\"a\",\"program\":\"b\"}",
        "duplicate field `program`",
    );
    check("{\"program\":\"a\"} x", "trailing characters");
    check("{", "EOF");
    for other in ["", "[]", "[null, null]", "\"{}\"", "null"] {
        check(other, "a JSON object");
    }
    let deep = format!("{{\"program\":{}", "[".repeat(100_000));
    assert!(parse::<Deployment>(deep.as_bytes()).is_err());
    assert!(parse::<SendMessage>(b"{\"to\":\"\xff\"}").is_err());
}

#[test]
fn content_types_are_compared_without_parameters() {
    let with = |value: &'static str| {
        let mut headers = HeaderMap::new();
        headers.insert(
            header::CONTENT_TYPE,
            header::HeaderValue::from_static(value),
        );
        is_type(&headers, "application/json")
    };
    assert_eq!(with("Application/JSON; charset=utf-8"), Some(true));
    assert_eq!(with("application/json-patch+json"), Some(false));
    assert_eq!(is_type(&HeaderMap::new(), "application/json"), None);
}

async fn reads(bytes: &'static [u8], declared_bytes: &'static str) -> Answer<Bytes> {
    let mut headers = HeaderMap::new();
    headers.insert(
        header::CONTENT_LENGTH,
        header::HeaderValue::from_static(declared_bytes),
    );
    let second = Duration::from_secs(1);
    let bounds = Bounds {
        bytes_max: 4,
        time: second,
        pause: second,
    };
    read(&headers, Body::from(bytes), &bounds).await
}

#[tokio::test]
async fn the_body_limit_applies_to_declared_and_received_size() {
    assert_eq!(reads(b"abcd", "4").await.unwrap(), &b"abcd"[..]);
    assert_eq!(reads(b"", "5").await.unwrap_err().code(), codes::TOO_LARGE);
    assert_eq!(
        reads(b"abcde", "4").await.unwrap_err().code(),
        codes::TOO_LARGE
    );
}

#[tokio::test]
async fn a_stalled_body_times_out() {
    let body = Body::from_stream(futures_util::stream::pending::<Result<Bytes, std::io::Error>>());
    let (long, short) = (Duration::from_secs(3_600), Duration::from_millis(1));
    let bounds = Bounds {
        bytes_max: 4,
        time: long,
        pause: short,
    };
    let failure = read(&HeaderMap::new(), body, &bounds).await.unwrap_err();
    assert_eq!(failure.code(), codes::BAD_REQUEST);
    let drops = futures_util::stream::iter(std::iter::repeat_with(|| {
        Ok::<_, std::io::Error>(Bytes::new())
    }));
    let drops = futures_util::StreamExt::then(drops, async |drop| {
        tokio::task::yield_now().await;
        drop
    });
    let bounds = Bounds {
        bytes_max: 4,
        time: short,
        pause: long,
    };
    let failure = read(&HeaderMap::new(), Body::from_stream(drops), &bounds)
        .await
        .unwrap_err();
    assert_eq!(failure.code(), codes::BAD_REQUEST);
}

#[test]
fn key_of_a_session_creates_no_credentials() {
    let caller = |login| {
        let mut owner = KeyOwner::unrestricted("ann".parse().unwrap());
        owner.login = login;
        Caller {
            principal: Principal::Operator(owner.operator.clone()),
            key_owner: Arc::new(owner),
            credential: "key_1".into(),
            basis: CredentialBasis::default(),
            method: Method::ApiKey,
            chain: Arc::default(),
            user: None,
            groups: Arc::default(),
            origin: UnauthenticatedRequest {
                operation: "POST /api/v1/keys".into(),
                address: None,
                trace: None,
                user_agent: None,
                fingerprint: None,
                forwarded_by: None,
                is_console: true,
                is_emergency: false,
                is_dry_run: false,
            },
        }
    };
    assert!(caller(None).may_create_credentials());
    assert!(!caller(Some(Arc::default())).may_create_credentials());
}
