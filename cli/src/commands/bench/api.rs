//! The part `api`: a message to an agent and its answer through the API, beside `GET /whoami`, which needs no work.
//!
//! The HTTP client of the command line takes several times as long as the node. So the requests are prepared once, sent
//! over TLS as they are, and of a response only the status and the length are parsed.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use caxton_api::{paths, types::SendMessage};
use rustls::pki_types::ServerName;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    task::JoinSet,
    time::Instant,
};
use tokio_rustls::{TlsConnector, client::TlsStream};

use super::{TIMEOUT, cannot, quantile};
use crate::{
    client,
    context::Target,
    error::CliError,
    node::{self, Figure},
    values,
};

/// Connections for the rate, each with one request at a time.
const CONNECTIONS: usize = 64;
/// Times that both rates are measured in turn.
const ROUNDS: u32 = 3;
/// Requests of each kind before the latency is measured.
const WARM_UP: usize = 200;
/// Size of the content.
const CONTENT_BYTES: usize = 200;
/// The targets: messages a second, and the latency as a multiple of the request without work.
const RATE_MIN: f64 = 20_000.0;
const RATIO_MAX: f64 = 3.0;

const WHOAMI_LATENCY: &str = "GET /whoami, 1 connection";
const WHOAMI_RATE: &str = "GET /whoami, 64 connections";

/// Measures the node of `target`, where `agent` answers each message.
pub(super) async fn measure(
    target: Target,
    agent: String,
    time: Duration,
) -> Result<Vec<Figure>, CliError> {
    let server = Server::new(&target)?;
    let whoami = server.get(paths::WHOAMI);
    let message = server.message(&agent)?;

    let mut connection = server.connect().await?;
    for _ in 0..WARM_UP {
        connection.ask(&whoami).await?;
        connection.ask(&message).await?;
    }
    let (mut calls, mut answers) = (Vec::new(), Vec::new());
    let until = Instant::now() + time / 2;
    while Instant::now() < until {
        calls.push(connection.ask(&whoami).await?);
        answers.push(connection.ask(&message).await?);
    }

    let mut connections = Vec::with_capacity(CONNECTIONS);
    for _ in 0..CONNECTIONS {
        connections.push(server.connect().await?);
    }
    let slice = time / (2 * ROUNDS);
    let (mut call_rates, mut message_rates) = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        call_rates.push(rate(&mut connections, &whoami, slice).await?);
        message_rates.push(rate(&mut connections, &message, slice).await?);
    }

    let call = quantile(&mut calls, 0.5);
    let mut of_call = Figure::new(WHOAMI_LATENCY, "µs", call);
    of_call.p99 = Some(quantile(&mut calls, 0.99));
    let answer = quantile(&mut answers, 0.5);
    let mut of_answer = Figure::new(
        "message through the API, answered, 1 connection",
        "µs",
        answer,
    )
    .beside(WHOAMI_LATENCY, call)
    .held_to(node::Target::AtMost(RATIO_MAX * call));
    of_answer.p99 = Some(quantile(&mut answers, 0.99));
    let call_rate = quantile(&mut call_rates, 0.5);
    let message_rate = quantile(&mut message_rates, 0.5);
    Ok(vec![
        of_call,
        of_answer,
        Figure::new(WHOAMI_RATE, "requests/s", call_rate),
        Figure::new(
            "messages through the API, answered, 64 connections",
            "messages/s",
            message_rate,
        )
        .beside(WHOAMI_RATE, call_rate)
        .held_to(node::Target::AtLeast(RATE_MIN)),
    ])
}

/// Answers a second on all connections.
async fn rate(
    connections: &mut Vec<Connection>,
    request: &Arc<[u8]>,
    time: Duration,
) -> Result<f64, CliError> {
    let begun = Instant::now();
    let until = begun + time;
    let mut tasks = JoinSet::new();
    for mut connection in connections.drain(..) {
        let request = Arc::clone(request);
        tasks.spawn(async move {
            let mut answers = 0_u32;
            while Instant::now() < until {
                connection.ask(&request).await?;
                answers += 1;
            }
            Ok::<_, CliError>((connection, answers))
        });
    }
    let mut all = 0.0;
    while let Some(ended) = tasks.join_next().await {
        let ended = ended.map_err(|error| cannot("the measurement failed", &error))?;
        let (connection, answers) = ended?;
        connections.push(connection);
        all += f64::from(answers);
    }
    Ok(all / begun.elapsed().as_secs_f64())
}

/// The node under test, and how to authenticate there.
pub(super) struct Server {
    address: SocketAddr,
    connector: TlsConnector,
    /// The headers of each request. They contain the API key.
    headers: String,
}

impl Server {
    pub(super) fn new(target: &Target) -> Result<Self, CliError> {
        let address = target.server.trim_start_matches("https://");
        let address: Result<SocketAddr, _> = address.parse();
        let address = address.map_err(|error| cannot("the node has no IP address", &error))?;
        let mut tls = client::tls_config(target)?;
        tls.alpn_protocols = vec![b"http/1.1".to_vec()];
        let key = target.api_key.as_ref().map_or("", |key| key.expose());
        Ok(Self {
            address,
            connector: TlsConnector::from(Arc::new(tls)),
            headers: format!("host: {address}\r\nauthorization: Bearer {key}\r\n"),
        })
    }

    fn get(&self, path: &str) -> Arc<[u8]> {
        let request = format!("GET {path} HTTP/1.1\r\n{}\r\n", self.headers);
        request.into_bytes().into()
    }

    fn message(&self, agent: &str) -> Result<Arc<[u8]>, CliError> {
        let message = SendMessage {
            to: agent.to_owned(),
            content: Some("x".repeat(CONTENT_BYTES)),
            wait_ms: Some(values::millis(TIMEOUT)),
            ..SendMessage::default()
        };
        self.post(paths::MESSAGES, &message)
    }

    pub(super) fn address(&self) -> String {
        self.address.to_string()
    }

    pub(super) fn post(
        &self,
        path: &str,
        body: &impl serde::Serialize,
    ) -> Result<Arc<[u8]>, CliError> {
        self.with_body("POST", path, body)
    }

    pub(super) fn with_body(
        &self,
        method: &str,
        path: &str,
        body: &impl serde::Serialize,
    ) -> Result<Arc<[u8]>, CliError> {
        let body = serde_json::to_string(body);
        let body = body.map_err(|error| cannot("the message cannot be encoded", &error))?;
        let request = format!(
            "{method} {path} HTTP/1.1\r\n{}content-type: application/json\r\ncontent-length: {}\r\n\r\n{body}",
            self.headers,
            body.len()
        );
        Ok(request.into_bytes().into())
    }

    pub(super) async fn connect(&self) -> Result<Connection, CliError> {
        let connected = async {
            let stream = TcpStream::connect(self.address).await?;
            stream.set_nodelay(true)?;
            let name = ServerName::from(self.address.ip());
            self.connector.connect(name, stream).await
        };
        let stream = connected.await;
        let stream = stream.map_err(|error| cannot("the node cannot be reached", &error))?;
        Ok(Connection {
            stream,
            response: Vec::new(),
        })
    }
}

/// An open connection, which keeps the last response.
pub(super) struct Connection {
    stream: TlsStream<TcpStream>,
    response: Vec<u8>,
}

impl Connection {
    /// Sends a request and returns how long the whole response took, in microseconds.
    pub(super) async fn ask(&mut self, request: &[u8]) -> Result<f64, CliError> {
        let begun = Instant::now();
        let answered = tokio::time::timeout(TIMEOUT, self.exchange(request)).await;
        let took = begun.elapsed().as_secs_f64() * 1e6;
        let answered = answered.map_err(|error| cannot("the node did not answer", &error))?;
        answered.map_err(|error| cannot("the connection to the node failed", &error))?;
        if matches!(
            self.response.get(..13),
            Some(b"HTTP/1.1 200 " | b"HTTP/1.1 201 ")
        ) {
            return Ok(took);
        }
        let response = String::from_utf8_lossy(&self.response);
        let refused = std::io::Error::other(response.lines().last().unwrap_or_default().to_owned());
        Err(cannot("the node refused a request", &refused))
    }

    /// How often the last response contains a text.
    pub(super) fn count(&self, text: &str) -> usize {
        str::from_utf8(&self.response).map_or(0, |response| response.matches(text).count())
    }

    async fn exchange(&mut self, request: &[u8]) -> std::io::Result<()> {
        self.stream.write_all(request).await?;
        self.stream.flush().await?;
        self.response.clear();
        while !is_whole(&self.response) {
            if self.stream.read_buf(&mut self.response).await? == 0 {
                return Err(std::io::ErrorKind::UnexpectedEof.into());
            }
        }
        Ok(())
    }
}

/// Whether a response has arrived completely. The node writes the names of headers in lower case.
fn is_whole(response: &[u8]) -> bool {
    const END: &[u8] = b"\r\n\r\n";
    let end = response.windows(END.len()).position(|four| four == END);
    let Some((head, body)) = end.and_then(|end| response.split_at_checked(end + END.len())) else {
        return false;
    };
    let head = str::from_utf8(head).unwrap_or_default();
    let length = head
        .lines()
        .find_map(|line| line.strip_prefix("content-length: "));
    match length.map(str::parse::<usize>) {
        Some(length) => length.is_ok_and(|length| body.len() >= length),
        // Otherwise the response has chunks, of which the last is empty (RFC 9112, section 7.1).
        None => body.ends_with(b"0\r\n\r\n"),
    }
}

#[cfg(test)]
mod tests {
    use super::is_whole;

    #[test]
    fn response_ends_with_its_length_or_an_empty_chunk() {
        let sized = b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n{}";
        let chunked = b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n2\r\n{}\r\n0\r\n\r\n";
        for response in [&sized[..], chunked] {
            for end in 0..response.len() {
                assert!(!is_whole(&response[..end]), "{end}");
            }
            assert!(is_whole(response));
        }
    }
}
