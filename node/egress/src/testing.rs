//! What the tests of this crate share: a client, and servers on loopback that answer with prepared bytes.

use std::{
    net::SocketAddr,
    sync::{Arc, Mutex},
};

use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    net::TcpListener,
};
use tokio_util::{
    sync::CancellationToken,
    task::{AbortOnDropHandle, TaskTracker},
};

use crate::{Client, Masker, Network, NetworkSettings, PrivateNetwork, SecretValue};

pub(crate) fn secret(value: &str) -> Arc<SecretValue> {
    SecretValue::new(value.as_bytes().to_vec().into(), true)
}

pub(crate) fn masker(value: &str) -> Masker {
    let mut masker = Masker::default();
    masker.add(&secret(value));
    masker
}

/// Settings that allow 127.0.0.1, and no other private address.
pub(crate) fn settings() -> NetworkSettings {
    NetworkSettings {
        allowed: vec![PrivateNetwork {
            address: [127, 0, 0, 1].into(),
            prefix: 32,
            port: None,
        }],
        connections_max: 16,
        tenant_connections_max: 8,
        ..NetworkSettings::default()
    }
}

pub(crate) fn network(settings: NetworkSettings) -> Arc<Network> {
    Network::new(settings, TaskTracker::new(), CancellationToken::new())
}

pub(crate) fn client() -> Client {
    Client::new(network(settings()))
}

/// A whole response.
pub(crate) fn response(status: &str, headers: &str, body: &str) -> String {
    format!(
        "HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: {}\r\n{headers}\r\n{body}",
        body.len()
    )
}

/// Answers one request on each connection, and keeps the requests.
pub(crate) struct Server {
    pub(crate) address: SocketAddr,
    requests: Arc<Mutex<Vec<String>>>,
    _task: AbortOnDropHandle<()>,
}

impl Server {
    pub(crate) async fn start(answer: impl Fn(&str) -> String + Send + 'static) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, requests) = (
            listener.local_addr().unwrap(),
            Arc::<Mutex<Vec<String>>>::default(),
        );
        let kept = Arc::clone(&requests);
        let task = TaskTracker::new().spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let request = read_request(&mut stream).await;
                let response = answer(&request);
                kept.lock().unwrap().push(request);
                write_response(&mut stream, &response).await;
            }
        });
        Self {
            address,
            requests,
            _task: AbortOnDropHandle::new(task),
        }
    }

    pub(crate) fn url(&self, path: &str) -> String {
        format!("http://{}{path}", self.address)
    }

    pub(crate) fn requests(&self) -> Vec<String> {
        self.requests.lock().unwrap().clone()
    }
}

pub(crate) async fn read_request(stream: &mut (impl AsyncRead + Unpin)) -> String {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        let Ok(byte) = stream.read_u8().await else {
            break;
        };
        head.push(byte);
    }
    let head = String::from_utf8_lossy(&head).into_owned();
    let length = head
        .lines()
        .find_map(|line| line.strip_prefix("content-length: "));
    let mut body = vec![0; length.map_or(0, |length| length.parse().unwrap())];
    stream.read_exact(&mut body).await.unwrap();
    head + str::from_utf8(&body).unwrap()
}

pub(crate) async fn write_response(stream: &mut (impl AsyncWrite + Unpin), response: &str) {
    let _client_may_leave = stream.write_all(response.as_bytes()).await;
    let _client_may_leave = stream.shutdown().await;
}
