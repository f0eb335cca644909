//! The REST client. It is the only way from a command to a running node, so any other client can do the same.

mod connection;
pub mod fault;
mod lists;
mod local;
mod request;
pub mod sse;
mod tls;

use std::{
    path::Path,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use caxton_api::types::{DryRun, Problem};
use reqwest::{
    Method, Response, StatusCode,
    header::{CONTENT_TYPE, HeaderMap},
};
use serde::de::DeserializeOwned;

pub(crate) use self::connection::succeed;
pub use self::request::{Body, Request};
use self::{connection::Connection, local::Socket};
use crate::{
    context::{Contexts, Target},
    error::CliError,
    exit::Exit,
    explain,
    render::{progress::Progress, terminal::Terminal},
};

/// A person notices a longer wait, so a spinner appears.
const NOTICED: Duration = Duration::from_millis(200);
/// Without a terminal, a line reports a wait of this length.
const REPORTED: Duration = Duration::from_secs(10);
/// Maximum time that a command waits because of request limits.
const RATE_LIMIT_WAIT_MAX: Duration = Duration::from_secs(60);
/// Maximum size of a response: a message of 64 MiB in base 64. No node sends more.
const BODY_BYTES_MAX: usize = 96 << 20;
/// `application/json`.
pub const JSON: &str = "application/json";
/// `application/wasm`.
pub const WASM: &str = "application/wasm";

/// The TLS configuration of connections to a target, for requests without [`Client`].
///
/// # Errors
/// The certificates of the target are not valid.
pub(crate) fn tls_config(target: &Target) -> Result<rustls::ClientConfig, CliError> {
    tls::config(&target.ca_pem, target.certificate.as_ref(), tls::Offer::All)
}

/// A connection to a node, or to the first of several that answers.
#[derive(Clone, Debug)]
pub struct Client {
    connections: Arc<[Connection]>,
    /// The connection in use, once a server has answered.
    chosen: Arc<Mutex<Option<Connection>>>,
    target: Target,
    /// The contexts, to store new roots of the cluster in the one of the target.
    contexts: Option<Contexts>,
    /// The local socket, if the client uses one.
    local: Option<Arc<Socket>>,
    /// Where notes about incomplete responses are shown.
    terminal: Option<Terminal>,
    /// Whether requests that would change something are only evaluated.
    is_dry_run: bool,
}

impl Client {
    /// Prepares a connection; nothing is sent yet.
    ///
    /// # Errors
    /// The address or the certificates of the context are not valid.
    pub fn new(target: Target) -> Result<Self, CliError> {
        Ok(Self {
            connections: Connection::all(&target)?.into(),
            chosen: Arc::default(),
            target,
            contexts: None,
            local: None,
            terminal: None,
            is_dry_run: false,
        })
    }

    /// Stores new roots of the cluster in the context of the target.
    #[must_use]
    pub fn with_contexts(mut self, contexts: Contexts) -> Self {
        self.contexts = Some(contexts);
        self
    }

    /// Shows notes about incomplete responses on this terminal.
    #[must_use]
    pub fn with_terminal(mut self, terminal: Terminal) -> Self {
        self.terminal = Some(terminal);
        self
    }

    /// Has the node only evaluate the first request that would change something. The command then shows the effect and
    /// ends: the request returns a quiet error with the exit code 0.
    #[must_use]
    pub fn with_dry_run(mut self, is_dry_run: bool) -> Self {
        self.is_dry_run = is_dry_run;
        self
    }

    /// Shows nothing on the terminal, for commands that draw all of it.
    #[must_use]
    pub fn without_terminal(mut self) -> Self {
        self.terminal = None;
        self
    }

    /// The data folder of the node, if the client uses the local socket.
    #[must_use]
    pub fn local_data(&self) -> Option<&Path> {
        self.local.as_ref().map(|socket| socket.data())
    }

    /// The address and credentials.
    #[must_use]
    pub fn target(&self) -> &Target {
        &self.target
    }

    /// The server that answered; before that, all addresses of the target.
    #[must_use]
    pub fn server(&self) -> String {
        self.chosen()
            .map_or_else(|| self.target.server.clone(), |chosen| chosen.server)
    }

    fn chosen(&self) -> Option<Connection> {
        let chosen = self.chosen.lock().unwrap_or_else(PoisonError::into_inner);
        chosen.clone()
    }

    /// Uses this server from now on, and stores new roots of the cluster in the context.
    fn choose(&self, connection: &Connection, ca_pem: Option<&str>) {
        let mut chosen = self.chosen.lock().unwrap_or_else(PoisonError::into_inner);
        *chosen = Some(connection.clone());
        let context = self.contexts.as_ref().zip(self.target.context.as_ref());
        if let (Some(ca_pem), Some((contexts, name))) = (ca_pem, context) {
            // If the context cannot be written, the next command requests the roots again.
            let _kept = contexts.replace_trust(name, &self.target.ca_pem, ca_pem);
        }
    }

    /// Stores the present roots of the cluster in the context, if that has one of them. A failure leaves the context as it is.
    pub(crate) async fn refresh_roots(&self) {
        let Some((contexts, name)) = self
            .contexts
            .as_ref()
            .zip(self.target.context.as_ref())
            .filter(|_| !self.is_dry_run)
        else {
            return;
        };
        let roots: Result<caxton_api::types::TrustedRoots, _> =
            self.call(Request::get(caxton_api::paths::TRUST)).await;
        let before = &self.target.ca_pem;
        if let Some(after) = roots
            .ok()
            .and_then(|roots| connection::refreshed(before, &roots.pem))
        {
            let _kept = contexts.replace_trust(name, before, &after);
        }
    }

    async fn connection(&self) -> Result<Connection, CliError> {
        if let Some(chosen) = self.chosen() {
            return Ok(chosen);
        }
        if let [only] = &*self.connections {
            return Ok(only.clone());
        }
        let (found, ca_pem) = connection::first(&self.connections, &self.target).await?;
        self.choose(&found, ca_pem.as_deref());
        Ok(found)
    }

    /// Sends a request and returns the response, whatever its status.
    ///
    /// # Errors
    /// The server is unreachable or untrusted, or did not answer in time.
    pub async fn send(&self, request: Request) -> Result<Response, CliError> {
        self.with_progress(self.send_quietly(request)).await
    }

    /// Shows that the command is waiting, once that takes long.
    async fn with_progress<T>(&self, waiting: impl Future<Output = T>) -> T {
        let Some(terminal) = &self.terminal else {
            return waiting.await;
        };
        let delay = if terminal.err_is_terminal() {
            NOTICED
        } else {
            REPORTED
        };
        let mut waiting = Box::pin(waiting);
        if let Ok(done) = tokio::time::timeout(delay, &mut waiting).await {
            return done;
        }
        let progress = (!Progress::is_shown()).then(|| terminal.progress());
        if let Some(progress) = &progress {
            progress.step(&format!("waiting for {}", self.server()));
        }
        waiting.await
    }

    async fn send_quietly(&self, mut request: Request) -> Result<Response, CliError> {
        // SECURITY: here, so that no command can change anything in a dry run. A route without dry runs refuses it.
        if self.is_dry_run && request.method != Method::GET {
            request = request.query("dry_run", true);
        }
        let connection = self.connection().await?;
        let mut url = connection.url(&request.path)?;
        if !request.query.is_empty() {
            url.query_pairs_mut().extend_pairs(&request.query);
        }
        let mut sent = connection.request(request.method, url);
        if let Some(timeout) = request.timeout {
            sent = sent.timeout(timeout);
        }
        if let Some(key) = &self.target.api_key {
            sent = sent.bearer_auth(key.expose());
        }
        for (name, value) in request.headers {
            sent = sent.header(name, value);
        }
        if let Some(body) = request.body {
            sent = sent
                .header(CONTENT_TYPE, body.content_type)
                .body(body.bytes);
        }
        let sent = sent.build().map_err(|error| self.fault(&error))?;
        if let Some(socket) = &self.local {
            let answer = connection.execute_plain(sent).await;
            return answer.map_err(|error| socket.fault(&error));
        }
        let (answer, successor) = connection.execute(sent, &self.target).await?;
        if let Some(successor) = successor {
            self.choose(&successor.connection, Some(&successor.ca_pem));
        }
        Ok(answer)
    }

    pub(crate) fn fault(&self, error: &reqwest::Error) -> CliError {
        fault::of_transport(error, &self.server(), &self.target)
    }

    /// Sends a request and requires a success. If a request limit rejects it, it is repeated as soon as the limit permits,
    /// within a minute.
    ///
    /// # Errors
    /// As [`Self::send`], or the node reported a problem.
    pub async fn succeed(&self, request: Request) -> Result<Response, CliError> {
        let is_evaluated = self.is_dry_run && request.method != Method::GET;
        let answer = self.until_admitted(request).await?;
        if !is_evaluated {
            return Ok(answer);
        }
        let plan: DryRun = parse(&self.bytes(answer).await?)?;
        if let Some(terminal) = &self.terminal {
            terminal.dry_run(&plan)?;
        }
        Err(CliError::quiet(Exit::Ok))
    }

    /// What a request would do.
    ///
    /// # Errors
    /// As [`Self::succeed`]: the request would be refused.
    pub async fn plan(&self, request: Request) -> Result<DryRun, CliError> {
        self.call(request.query("dry_run", true)).await
    }

    async fn until_admitted(&self, request: Request) -> Result<Response, CliError> {
        let mut waited = Duration::ZERO;
        loop {
            let answer = self.send(request.clone()).await?;
            if answer.status().is_success() {
                return Ok(answer);
            }
            let pause = limited_for(answer.status(), answer.headers());
            let pause = pause.filter(|pause| waited + *pause <= RATE_LIMIT_WAIT_MAX);
            let Some(pause) = pause else {
                return Err(self.problem(answer).await);
            };
            self.with_progress(tokio::time::sleep(pause)).await;
            waited += pause;
        }
    }

    /// Sends a request and parses the response.
    ///
    /// # Errors
    /// As [`Self::succeed`], or the response does not have the expected type.
    pub async fn call<T: DeserializeOwned>(&self, request: Request) -> Result<T, CliError> {
        let bytes = self.bytes(self.succeed_named(request).await?).await?;
        parse(&bytes)
    }

    /// [`Self::succeed`] for a request whose path has names from the user.
    async fn succeed_named(&self, request: Request) -> Result<Response, CliError> {
        // An empty name would select another route.
        if request.path.ends_with('/') || request.path.contains("//") {
            return Err(CliError::new(
                &explain::INPUT,
                Exit::Usage,
                "a name or id is empty",
            ));
        }
        self.succeed(request).await
    }

    /// Sends a request whose response may be empty.
    ///
    /// # Errors
    /// As [`Self::call`].
    pub async fn call_or_empty(&self, request: Request) -> Result<serde_json::Value, CliError> {
        let answer = self.succeed_named(request).await?;
        if answer.status() == StatusCode::NO_CONTENT {
            return Ok(serde_json::Value::Null);
        }
        let bytes = self.bytes(answer).await?;
        if bytes.is_empty() {
            Ok(serde_json::Value::Null)
        } else {
            parse(&bytes)
        }
    }

    /// Opens a stream of server-sent events.
    ///
    /// # Errors
    /// As [`Self::succeed`].
    pub async fn stream(&self, request: Request) -> Result<sse::Events, CliError> {
        let request = request
            .endless()
            .header_if("accept", Some("text/event-stream".into()));
        Ok(sse::Events::new(self.succeed_named(request).await?))
    }

    /// Reads the whole body of a response.
    ///
    /// # Errors
    /// The connection was lost, the timeout expired, or the body is larger than 64 MiB.
    pub async fn bytes(&self, mut answer: Response) -> Result<Vec<u8>, CliError> {
        let mut body = Vec::new();
        loop {
            let chunk = answer.chunk().await;
            let chunk = chunk.map_err(|error| self.fault(&error))?;
            let Some(chunk) = chunk else { return Ok(body) };
            append(&mut body, &chunk)?;
        }
    }

    async fn problem(&self, answer: Response) -> CliError {
        let status = answer.status();
        let body = match self.bytes(answer).await {
            Ok(body) => body,
            Err(error) => return error,
        };
        match serde_json::from_slice::<Problem>(&body) {
            Ok(problem) => CliError::from(problem),
            Err(_not_a_problem) => fault::not_ours(status, &body),
        }
    }
}

/// The time to wait if a request limit rejected the request. Other rejections with this status, such as a full mailbox, are
/// not repeated.
fn limited_for(status: StatusCode, headers: &HeaderMap) -> Option<Duration> {
    let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
    let is_limited = status == StatusCode::TOO_MANY_REQUESTS
        && text("ratelimit").is_some_and(|limits| limits.contains(";r=0"));
    let seconds = text("retry-after").filter(|_| is_limited)?.parse().ok()?;
    Some(Duration::from_secs(seconds))
}

fn append(body: &mut Vec<u8>, chunk: &[u8]) -> Result<(), CliError> {
    if body.len() + chunk.len() > BODY_BYTES_MAX {
        let what = "the response is larger than 64 MiB";
        return Err(CliError::new(&explain::BAD_ANSWER, Exit::Failed, what));
    }
    body.extend_from_slice(chunk);
    Ok(())
}

fn parse<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CliError> {
    serde_json::from_slice(bytes).map_err(|error| {
        CliError::new(
            &explain::BAD_ANSWER,
            Exit::Failed,
            "the response cannot be parsed",
        )
        .because(&error)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_rate_limited_requests_are_repeated() {
        let pause = |status, limit: &str| {
            let mut headers = HeaderMap::new();
            headers.insert("ratelimit", limit.parse().unwrap());
            headers.insert("retry-after", "4".parse().unwrap());
            limited_for(status, &headers)
        };
        let exhausted = "\"operator\";r=3;t=1, \"new-agents\";r=0;t=4";
        let seconds = Some(Duration::from_secs(4));
        assert_eq!(pause(StatusCode::TOO_MANY_REQUESTS, exhausted), seconds);
        assert_eq!(
            pause(StatusCode::TOO_MANY_REQUESTS, "\"operator\";r=3"),
            None
        );
        assert_eq!(pause(StatusCode::FORBIDDEN, exhausted), None);
    }

    #[test]
    fn endless_responses_are_rejected() {
        let mut body = vec![0; BODY_BYTES_MAX - 1];
        append(&mut body, b"x").unwrap();
        let error = append(&mut body, b"x").unwrap_err();
        assert!(error.what.contains("64 MiB"), "{error}");
        assert_eq!(body.len(), BODY_BYTES_MAX);
    }
}
