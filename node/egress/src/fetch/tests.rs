use std::{
    net::Ipv4Addr,
    sync::atomic::{AtomicUsize, Ordering},
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use caxton_capabilities::UrlPattern;
use tokio::net::{TcpListener, UdpSocket};
use tokio_util::task::{AbortOnDropHandle, TaskTracker};

use super::*;
use crate::{
    NetworkSettings,
    testing::{Server, client, network, read_request, response, secret, settings, write_response},
};

const VALUE: &str = "top\"secret/value 1";

/// Permits these patterns, and has one secret that is bound to the server of the first.
struct Rights(Vec<UrlPattern>);

fn placeholder() -> String {
    Placeholder::new(&"key".parse().unwrap(), b"salt", b"agent").to_string()
}

#[derive(Clone, Copy)]
struct Caller<'a>(&'a Rights, &'a Client);

impl Permissions for Caller<'_> {
    type Permit = Self;

    async fn permit(&self, target: &HttpTarget) -> Result<Self, CallFailure> {
        let is_covered = self.0.0.iter().any(|pattern| pattern.covers(target));
        is_covered
            .then_some(*self)
            .ok_or(FailureKind::Denied.because("no right"))
    }
}

impl Permit for Caller<'_> {
    fn client(&self) -> Client {
        self.1.clone()
    }

    fn bytes_max(&self) -> usize {
        10_000
    }

    fn is_issued(&self, placeholder: &Placeholder) -> bool {
        placeholder.is_valid(b"salt", b"agent")
    }

    async fn secret(
        &self,
        _: &Placeholder,
        place: Place<'_>,
        target: &HttpTarget,
    ) -> Result<Arc<SecretValue>, CallFailure> {
        let is_bound = place != Place::Url && *self.0.0[0].origin() == target.origin;
        is_bound
            .then(|| secret(VALUE))
            .ok_or(FailureKind::Denied.because("not bound"))
    }

    async fn masker(&self, _: &WebOrigin) -> Result<Masker, CallFailure> {
        Ok(Masker::default())
    }
}

fn rights(patterns: &[&str]) -> Rights {
    Rights(
        patterns
            .iter()
            .map(|pattern| pattern.parse().unwrap())
            .collect(),
    )
}

fn request(
    method: &str,
    url: &str,
    headers: &[(&str, &str)],
    body: &str,
) -> Result<FetchRequest, CallFailure> {
    let headers: Vec<_> = headers
        .iter()
        .map(|&(name, value)| (name.to_owned(), value.to_owned()))
        .collect();
    let request = FetchRequest::parse(method, url, &headers, body.into(), "key-1")?;
    Ok(FetchRequest {
        follows_redirects: true,
        ..request
    })
}

/// The headers and the body of the response, as one text.
async fn run(
    client: &Client,
    rights: &Rights,
    request: Result<FetchRequest, CallFailure>,
) -> Result<String, CallFailure> {
    let response = fetch(&Caller(rights, client), request?, &Arc::default()).await?;
    let body = String::from_utf8(response.body.collect().await?).unwrap();
    Ok(format!("{:?} {body}", response.headers))
}

async fn get(client: &Client, url: &str) -> Result<String, CallFailure> {
    let rights = Rights(vec![
        Destination::parse(url)?.origin.to_string().parse().unwrap(),
    ]);
    run(client, &rights, request("GET", url, &[], "")).await
}

async fn echo() -> Server {
    Server::start(|request| response("200 OK", &format!("x-echo: {VALUE}\r\n"), request)).await
}

#[tokio::test]
async fn value_is_inserted_in_the_syntax_of_its_place_and_masked_in_the_response() {
    let (server, key) = (echo().await, placeholder());
    let basic = |password: &str| format!("Basic {}", STANDARD.encode(format!("ann:{password}")));
    for (header, body, expected) in [
        (
            ("authorization", format!("Bearer {key}")),
            "",
            format!("authorization: Bearer {VALUE}\r\n"),
        ),
        (("authorization", basic(&key)), "", basic(VALUE)),
        (
            ("content-type", "application/json".into()),
            &*format!("[\"{key}\"]"),
            r#"["top\"secret/value 1"]"#.into(),
        ),
        (
            ("content-type", "application/x-www-form-urlencoded".into()),
            &format!("k={key}"),
            "k=top%22secret%2Fvalue%201".into(),
        ),
    ] {
        let sent = request("post", &server.url("/"), &[(header.0, &header.1)], body);
        let received = run(&client(), &rights(&[&server.url("")]), sent)
            .await
            .unwrap();
        let arrived = server.requests().pop().unwrap();
        assert!(
            arrived.contains(&expected) && arrived.contains("idempotency-key: key-1"),
            "{arrived}"
        );
        assert_eq!(received.matches("[masked]").count(), 2, "{received}");
        assert!(
            !received.contains("secret") && !received.contains("\"content-length\""),
            "{received}"
        );
    }
}

#[tokio::test]
async fn placeholder_in_pieces_encoded_or_forged_is_sent_as_it_is() {
    let (server, key) = (echo().await, placeholder());
    let (first, second) = key.split_at(20);
    let forged = Placeholder::new(&"key".parse().unwrap(), b"salt", b"other");
    let body = format!(
        "{} {} {forged}",
        STANDARD.encode(&key),
        key.replace('_', "%5F")
    );
    let sent = request(
        "POST",
        &server.url("/"),
        &[("authorization", first), ("x-api-key", second)],
        &body,
    );
    run(&client(), &rights(&[&server.url("")]), sent)
        .await
        .unwrap();
    assert!(server.requests()[0].ends_with(&body) && !server.requests()[0].contains("secret"));
}

#[tokio::test]
async fn placeholder_in_a_url_or_too_often_sends_nothing() {
    let (server, key) = (echo().await, placeholder());
    let rights = rights(&[&server.url("")]);
    let in_url = run(
        &client(),
        &rights,
        request("GET", &server.url(&format!("/?k={key}")), &[], ""),
    )
    .await;
    assert_eq!(in_url.unwrap_err().kind, FailureKind::Denied);
    let often = run(
        &client(),
        &rights,
        request("POST", &server.url("/"), &[], &key.repeat(17)),
    )
    .await;
    assert_eq!(often.unwrap_err().kind, FailureKind::Quota);
    assert!(server.requests().is_empty());
}

#[tokio::test]
async fn redirect_is_permitted_again_and_carries_no_secret_to_another_server() {
    let other = echo().await;
    let location = format!(
        "location: {}\r\n",
        other.url(&format!(
            "/next?stolen={}",
            VALUE.replace(' ', "%20").replace('"', "%22")
        ))
    );
    let first = Server::start(move |_| response("307 Moved", &location, "")).await;
    let bearer = format!("Bearer {}", placeholder());
    let sent = |body: &str| {
        request(
            "POST",
            &first.url("/"),
            &[("x-token", &bearer), ("cookie", "a")],
            body,
        )
    };
    let denied = run(&client(), &rights(&[&first.url("")]), sent(""))
        .await
        .unwrap_err();
    assert_eq!(denied.reason, "after a redirect: no right");
    let both = rights(&[&first.url(""), &other.url("")]);
    let in_body = run(&client(), &both, sent(&placeholder()))
        .await
        .unwrap_err();
    assert_eq!(in_body.reason, "after a redirect: not bound");
    assert!(other.requests().is_empty());
    run(&client(), &both, sent("data")).await.unwrap();
    let arrived = &other.requests()[0];
    assert!(
        arrived.starts_with("POST /next?stolen=[masked] ") && arrived.ends_with("data"),
        "{arrived}"
    );
    assert!(
        !arrived.contains("x-token") && !arrived.contains("cookie"),
        "{arrived}"
    );
}

#[tokio::test]
async fn redirect_to_a_private_address_or_in_a_circle_fails() {
    let server = Server::start(|request| {
        let location = if request.contains("/inside") {
            "http://127.0.0.2:1/"
        } else {
            "/circle"
        };
        response("302 Found", &format!("location: {location}\r\n"), "")
    })
    .await;
    let rights = rights(&[&server.url(""), "http://127.0.0.2:1"]);
    let inside = run(
        &client(),
        &rights,
        request("GET", &server.url("/inside"), &[], ""),
    )
    .await
    .unwrap_err();
    assert!(
        inside.kind == FailureKind::Denied && inside.reason.contains("loopback address"),
        "{inside}"
    );
    let circle = run(
        &client(),
        &rights,
        request("POST", &server.url("/circle"), &[], "a"),
    )
    .await
    .unwrap_err();
    assert_eq!(circle.reason, "the server redirects more than 5 times");
    assert!(server.requests().last().unwrap().starts_with("GET /circle"));
}

#[tokio::test]
async fn malformed_oversized_and_compressed_responses_fail() {
    let large = "a".repeat(10_001);
    for (answer, kind) in [
        (response("200 OK", "", &large), FailureKind::TooLarge),
        (
            format!("HTTP/1.1 200 OK\r\n\r\n{large}"),
            FailureKind::TooLarge,
        ),
        (
            format!("HTTP/1.1 200 OK\r\nx: {}", "a".repeat(200_000)),
            FailureKind::Failed,
        ),
        (
            "HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nshort".to_owned(),
            FailureKind::Failed,
        ),
        ("SSH-2.0-server\r\n".to_owned(), FailureKind::Failed),
        (String::new(), FailureKind::Failed),
        (
            response("200 OK", "content-encoding: gzip\r\n", "a"),
            FailureKind::Failed,
        ),
    ] {
        let server = Server::start(move |_| answer.clone()).await;
        let sent = request(
            "GET",
            &server.url("/"),
            &[
                ("authorization", &placeholder()),
                ("accept-encoding", "gzip"),
            ],
            "",
        );
        let failure = run(&client(), &rights(&[&server.url("")]), sent)
            .await
            .unwrap_err();
        assert_eq!(failure.kind, kind, "{failure}");
        assert!(server.requests()[0].contains("accept-encoding: identity"));
    }
}

#[tokio::test]
async fn compression_that_was_not_asked_for_is_undone_or_an_error() {
    for (coding, accepted, is_ok) in [
        ("gzip", false, false),
        ("br", false, false),
        ("br", true, true),
        ("identity", false, true),
    ] {
        let answer = response(
            "200 OK",
            &format!("content-encoding: {coding}\r\n"),
            "plain text, as it is",
        );
        let server = Server::start(move |_| answer.clone()).await;
        let (url, host) = (server.url("/"), server.url("").replace("http://", ""));
        let headers = [("Host", &*host), ("accept-encoding", coding)];
        let sent = request("GET", &url, &headers[..=usize::from(accepted)], "");
        let result = run(&client(), &rights(&[&server.url("")]), sent).await;
        assert_eq!(result.is_ok(), is_ok, "{coding}");
    }
}

#[tokio::test]
async fn response_without_a_body_may_name_a_compression() {
    let server =
        Server::start(|_| "HTTP/1.1 304 Not Modified\r\ncontent-encoding: gzip\r\n\r\n".to_owned())
            .await;
    let sent = request(
        "GET",
        &server.url("/"),
        &[("authorization", &placeholder())],
        "",
    );
    assert!(
        run(&client(), &rights(&[&server.url("")]), sent)
            .await
            .is_ok()
    );
}

#[test]
fn request_that_could_mislead_a_server_is_invalid() {
    let url = "https://example.test/";
    for invalid in [
        request("TRACE", url, &[], ""),
        request("CONNECT", url, &[], ""),
        request("GET /", url, &[], ""),
        request("GET", "file:///etc/passwd", &[], ""),
        request("GET", "https://example.test@other.test/", &[], ""),
        request("GET", url, &[("Host", "other.test")], ""),
        request("GET", url, &[("X-HTTP-Method-Override", "DELETE")], ""),
        request("GET", url, &[("accept", "a\r\nhost: other.test")], ""),
    ] {
        assert_eq!(invalid.unwrap_err().kind, FailureKind::Invalid);
    }
    let target = request("get", "HTTP://0x7f.1:80/v1/%2e%2e/admin?a#b", &[], "")
        .unwrap()
        .target();
    assert_eq!(target.to_string(), "GET http://127.0.0.1/admin");
}

/// A name server that answers its n-th question for an IPv4 address with `addresses(n)`, never a name with `silent`, and no
/// other question about `only_four`.
async fn name_server(addresses: fn(usize) -> Ipv4Addr) -> (NetworkSettings, AbortOnDropHandle<()>) {
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let name_servers = vec![socket.local_addr().unwrap()];
    let task = TaskTracker::new().spawn(async move {
        let (mut query, asked) = ([0; 512], AtomicUsize::new(0));
        while let Ok((_, from)) = socket.recv_from(&mut query).await {
            let end = 12 + query[12..].iter().position(|byte| *byte == 0).unwrap() + 5;
            let is_v4 = query[end - 3] == 1;
            let mut answer = [
                &query[..2],
                &[0x81, 0x80, 0, 1, 0, u8::from(is_v4), 0, 0, 0, 0],
                &query[12..end],
            ]
            .concat();
            if is_v4 {
                answer.extend([0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4]);
                answer.extend(addresses(asked.fetch_add(1, Ordering::Relaxed)).octets());
            }
            let name = query[13..].to_ascii_lowercase();
            if !name.starts_with(b"silent") && (is_v4 || !name.starts_with(b"only_four")) {
                socket.send_to(&answer, from).await.unwrap();
            }
        }
    });
    (
        NetworkSettings {
            name_servers,
            ..settings()
        },
        AbortOnDropHandle::new(task),
    )
}

#[tokio::test]
async fn name_that_changes_to_a_private_address_is_refused_when_connecting() {
    let (settings, _names) =
        name_server(|asked| Ipv4Addr::new(127, 0, 0, if asked == 0 { 1 } else { 2 })).await;
    let (server, client) = (echo().await, Client::new(network(settings)));
    let url = format!("http://changing.example.com:{}/", server.address.port());
    client
        .check(&Destination::parse(&url).unwrap())
        .await
        .unwrap();
    let refused = get(&client, &url).await.unwrap_err();
    assert!(
        refused.kind == FailureKind::Denied && !refused.reason.contains("127."),
        "{refused}"
    );
    assert!(server.requests().is_empty());
}

#[tokio::test]
async fn silent_name_server_holds_only_the_connections_of_its_tenant() {
    let (settings, _names) = name_server(|_| Ipv4Addr::LOCALHOST).await;
    let (server, network) = (echo().await, network(settings));
    let (noisy, other) = (Client::new(Arc::clone(&network)), Client::new(network));
    let urls: Vec<_> = (0..9)
        .map(|number| format!("http://silent{number}.example.com:1/"))
        .collect();
    let calls = urls.iter().map(|url| Box::pin(get(&noisy, url)));
    let (first, _, waiting) = futures_util::future::select_all(calls).await;
    assert_eq!(
        (first.unwrap_err().kind, waiting.len()),
        (FailureKind::Busy, 8)
    );
    get(
        &other,
        &format!("http://known.example.com:{}/", server.address.port()),
    )
    .await
    .unwrap();
}

#[tokio::test]
async fn server_needs_a_certificate_of_a_trusted_ca_for_its_name() {
    let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let key = rustls::pki_types::PrivateKeyDer::try_from(made.signing_key.serialize_der()).unwrap();
    let config = rustls::ServerConfig::builder_with_provider(
        rustls::crypto::aws_lc_rs::default_provider().into(),
    );
    let config = config
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth();
    let config = config
        .with_single_cert(vec![made.cert.der().clone()], key)
        .unwrap();
    let (acceptor, listener) = (
        tokio_rustls::TlsAcceptor::from(Arc::new(config)),
        TcpListener::bind("127.0.0.1:0").await.unwrap(),
    );
    let port = listener.local_addr().unwrap().port();
    let _server = AbortOnDropHandle::new(TaskTracker::new().spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            if let Ok(mut stream) = acceptor.accept(stream).await {
                read_request(&mut stream).await;
                write_response(&mut stream, &response("200 OK", "", "hello")).await;
            }
        }
    }));
    let url = format!("https://127.0.0.1:{port}/");
    assert!(
        get(&client(), &url)
            .await
            .unwrap_err()
            .reason
            .contains("egress.ca_file")
    );
    let trusting = Client::new(network(NetworkSettings {
        trust: crate::Trust::with_roots(vec![made.cert.der().clone()]),
        ..settings()
    }));
    assert!(get(&trusting, &url).await.unwrap().ends_with("hello"));
    let misnamed = get(&trusting, &format!("https://localhost:{port}/"))
        .await
        .unwrap_err();
    assert!(misnamed.reason.contains("not valid for name"), "{misnamed}");
}

#[tokio::test]
async fn name_with_an_underscore_resolves_without_an_answer_for_ipv6() {
    let (settings, _names) = name_server(|_| Ipv4Addr::LOCALHOST).await;
    let (server, client) = (echo().await, Client::new(network(settings)));
    get(
        &client,
        &format!("http://only_four.example.com:{}/", server.address.port()),
    )
    .await
    .unwrap();
}

#[tokio::test]
async fn proxy_takes_https_to_names_without_a_private_address() {
    let (settings, _names) = name_server(|_| Ipv4Addr::new(127, 0, 0, 2)).await;
    let proxy = Server::start(|request| {
        response(
            if request.contains("silent-open") {
                "200 OK"
            } else {
                "407 No"
            },
            "",
            "",
        )
    })
    .await;
    let client = Client::new(network(NetworkSettings {
        proxy: Some(crate::Proxy::new(&proxy.url(""), Some("me:word")).unwrap()),
        ..settings
    }));
    let private = get(&client, "https://inside.example.com/")
        .await
        .unwrap_err();
    assert_eq!(
        (private.kind, proxy.requests().len()),
        (FailureKind::Denied, 0)
    );
    let refused = get(&client, "https://silent.example.com/")
        .await
        .unwrap_err();
    assert!(
        refused.reason.contains("407") && refused.reason.contains("`egress.proxy`"),
        "{refused}"
    );
    let request = proxy.requests().remove(0);
    assert!(
        request.starts_with("CONNECT silent.example.com:443 ")
            && request.contains("proxy-authorization: Basic bWU6d29yZA==")
    );
    // The tunnel is open, and ends before TLS does.
    let ended = get(&client, "https://silent-open.example.com/")
        .await
        .unwrap_err();
    assert!(!ended.reason.contains("the proxy"), "{ended}");
}
