//! Tests with other servers than a node: one that supports only HTTP/1.1, and addresses that do not answer.

use std::{
    io::{BufRead as _, BufReader, Write as _},
    net::{SocketAddr, TcpListener},
    sync::Arc,
    thread,
};

use caxton_api::types::Health;
use rustls::{
    ServerConfig, ServerConnection, StreamOwned,
    pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer},
};

use super::super::{Client, Request};
use crate::context::{DEFAULT_TENANT, Target};

/// A server that answers each request with `body`, in chunks; it supports only `protocols`.
fn serve(protocols: &[&[u8]], content_type: &str, body: &[&str]) -> (SocketAddr, String) {
    serve_in_turn(protocols, vec![response(content_type, body)])
}

fn response(content_type: &str, body: &[&str]) -> String {
    let chunks: String = body
        .iter()
        .map(|part| format!("{:x}\r\n{part}\r\n", part.len()))
        .collect();
    format!(
        "HTTP/1.1 200 OK\r\ncontent-type: {content_type}\r\ntransfer-encoding: chunked\r\n\r\n{chunks}0\r\n\r\n"
    )
}

/// A server that answers each request with the next of `answers`, in a cycle.
fn serve_in_turn(protocols: &[&[u8]], answers: Vec<String>) -> (SocketAddr, String) {
    let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let key = PrivatePkcs8KeyDer::from(made.signing_key.serialize_der());
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![made.cert.der().clone()], PrivateKeyDer::Pkcs8(key))
        .unwrap();
    config.alpn_protocols = protocols.iter().map(|one| one.to_vec()).collect();
    let config = Arc::new(config);
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    thread::spawn(move || {
        let mut answers = answers.into_iter().cycle();
        for socket in listener.incoming() {
            let connection = ServerConnection::new(Arc::clone(&config)).unwrap();
            let mut stream = BufReader::new(StreamOwned::new(connection, socket.unwrap()));
            let mut line = String::new();
            while stream.read_line(&mut line).is_ok_and(|read| read > 0) {
                if line == "\r\n" {
                    let answer = answers.next().unwrap();
                    let _gone = stream.get_mut().write_all(answer.as_bytes());
                }
                line.clear();
            }
        }
    });
    (address, made.cert.pem())
}

fn client(server: String, ca_pem: String) -> Client {
    let target = Target {
        context: None,
        server,
        ca_pem,
        api_key: None,
        certificate: None,
        tenant: DEFAULT_TENANT.to_owned(),
        deployer_key: None,
    };
    Client::new(target).unwrap()
}

const HEALTH: &str = r#"{"status":"pass"}"#;

#[tokio::test]
async fn http_1_1_servers_are_supported() {
    let (address, ca_pem) = serve(&[b"http/1.1"], "application/json", &[HEALTH]);
    let health: Health = client(format!("https://{address}"), ca_pem)
        .call(Request::get("/health/live"))
        .await
        .unwrap();
    assert_eq!(health.status, "pass");

    let events = ["id: 1\ndata: one\n\nid: 2\nda", "ta: two\n\n"];
    let (address, ca_pem) = serve(&[b"http/1.1"], "text/event-stream", &events);
    let client = client(format!("https://{address}"), ca_pem);
    let mut stream = client.stream(Request::get("/events")).await.unwrap();
    let mut seen = Vec::new();
    while let Some(event) = stream.next().await.unwrap() {
        seen.push(event.data);
    }
    assert_eq!(seen, ["one", "two"]);
}

#[tokio::test]
async fn server_without_http_is_a_tls_error_not_a_trust_error() {
    let (address, ca_pem) = serve(&[b"imap"], "text/plain", &[]);
    let client = client(format!("https://{address}"), ca_pem);
    let error = client.send(Request::get("/")).await.unwrap_err();
    assert_eq!(error.code, "CX1020", "{error:?}");
    assert!(error.why[0].contains("HTTP/1.1"), "{error:?}");
}

#[tokio::test]
async fn first_address_that_answers_is_used() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let closed = TcpListener::bind("127.0.0.1:0").unwrap();
    let (silent_at, closed_at) = (silent.local_addr().unwrap(), closed.local_addr().unwrap());
    drop(closed);
    let (_, ca_pem) = serve(&[], "application/json", &[HEALTH]);
    let (live, own) = serve(&[], "application/json", &[HEALTH]);
    let (foreign, _) = serve(&[], "application/json", &[HEALTH]);
    let servers =
        format!("https://{closed_at}, https://{foreign}/,https://{silent_at},https://{live}");
    let client_of = |ca_pem: &str| client(servers.clone(), ca_pem.to_owned());
    let client = client_of(&own);
    let _health: Health = client.call(Request::get("/health/live")).await.unwrap();
    assert_eq!(client.server(), format!("https://{live}"));

    // With an authority that issued none of their certificates: the error lists all reasons, those of live servers first.
    drop(silent);
    let error = client_of(&ca_pem)
        .send(Request::get("/"))
        .await
        .unwrap_err();
    assert_eq!(error.code, "CX1007", "{error:?}");
    let why = error.why.join("\n");
    for address in [closed_at, foreign, silent_at, live] {
        assert!(why.contains(&address.to_string()), "{why}");
    }
}

#[tokio::test]
async fn list_whose_cursor_does_not_advance_is_an_error() {
    let pages = [r#"{"items":[1],"next":"a"}"#, r#"{"items":[],"next":"a"}"#];
    let answers = pages.map(|page| response("application/json", &[page]));
    let (address, ca_pem) = serve_in_turn(&[b"http/1.1"], Vec::from(answers));
    let client = client(format!("https://{address}"), ca_pem);
    let listed = client.list::<u64>(Request::get("/runs"), usize::MAX).await;
    assert!(listed.unwrap_err().what.contains("incomplete"));
}

#[tokio::test]
async fn list_continues_after_empty_pages() {
    let pages = [
        r#"{"items":[],"next":"a"}"#,
        r#"{"items":[1],"next":"b"}"#,
        r#"{"items":[],"next":"c"}"#,
        r#"{"items":[2]}"#,
    ];
    let answers = pages.map(|page| response("application/json", &[page]));
    let (address, ca_pem) = serve_in_turn(&[b"http/1.1"], Vec::from(answers));
    let client = client(format!("https://{address}"), ca_pem);
    let items: Vec<u64> = client
        .list_limited(Request::get("/runs"), 10)
        .await
        .unwrap();
    assert_eq!(items, [1, 2]);
}
