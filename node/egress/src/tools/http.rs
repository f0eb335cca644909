//! The transport Streamable HTTP through the client of a tenant, so that its addresses are checked and its responses bounded and
//! masked. It follows redirects only on the same host.

use std::{collections::HashMap, sync::Arc};

use bytes::Bytes;
use futures_util::{StreamExt as _, stream::BoxStream};
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header};
use rmcp::{
    ErrorData,
    model::{ClientJsonRpcMessage, ClientRequest, ServerJsonRpcMessage, ServerResult},
    transport::streamable_http_client::{
        StreamableHttpClient, StreamableHttpError, StreamableHttpPostResponse,
    },
};
use sse_stream::{Sse, SseStream};

use super::{
    oauth::Tokens,
    session::{Allowance, IDEMPOTENCY_META, MESSAGE_BYTES_MAX, reported},
};
use crate::{
    client::{Client, Destination, Request, Response},
    failure::{CallFailure, FailureKind},
    fetch::IDEMPOTENCY_KEY,
    inject::credential_header,
    mask::Masker,
};

const SESSION: &str = "mcp-session-id";
const EVENTS: &str = "text/event-stream";
/// What a resumed stream counts for, so that a server cannot make the node reconnect for ever.
const RESUMPTION_BYTES: usize = MESSAGE_BYTES_MAX / 32;
const REDIRECTS_MAX: usize = 3;

type Failure = StreamableHttpError<CallFailure>;
type Headers = HashMap<HeaderName, HeaderValue>;
type Events = BoxStream<'static, Result<Sse, sse_stream::Error>>;

#[derive(Clone)]
pub(super) struct Transport {
    pub(super) client: Client,
    pub(super) to: Destination,
    /// The operator's, with the secret.
    pub(super) headers: HeaderMap,
    /// Set if the secret is that of an OAuth client.
    pub(super) tokens: Option<Arc<Tokens>>,
    pub(super) masker: Masker,
    pub(super) allowance: Arc<Allowance>,
}

impl Transport {
    /// A request whose access token is refused has had no effect, and is sent once more with a new one.
    async fn send_once(
        &self,
        method: &Method,
        to: &Destination,
        headers: &HeaderMap,
        body: &Bytes,
    ) -> Result<Response, CallFailure> {
        let mut refused = None;
        loop {
            let mut request = Request {
                method: method.clone(),
                to,
                headers: headers.clone(),
                body: body.clone(),
                masker: self.masker.clone(),
                bytes_max: MESSAGE_BYTES_MAX,
                traffic: Arc::default(),
            };
            let Some(tokens) = &self.tokens else {
                return self.client.send(request).await;
            };
            let token = tokens.get(&self.client, refused.as_ref()).await?;
            request
                .headers
                .insert(header::AUTHORIZATION, credential_header("Bearer ", &token)?);
            request.masker.add(&token);
            let response = self.client.send(request).await?;
            if response.status != StatusCode::UNAUTHORIZED || refused.replace(token).is_some() {
                return Ok(response);
            }
        }
    }

    async fn send(
        &self,
        method: Method,
        session: Option<&str>,
        more: Headers,
        body: Vec<u8>,
    ) -> Result<Response, Failure> {
        let mut headers: HeaderMap = more.into_iter().collect();
        headers.insert(
            header::ACCEPT,
            HeaderValue::from_static("application/json, text/event-stream"),
        );
        if !body.is_empty() {
            headers.insert(
                header::CONTENT_TYPE,
                HeaderValue::from_static("application/json"),
            );
        }
        headers.extend(self.headers.clone());
        headers.extend(
            session.and_then(|id| Some((HeaderName::from_static(SESSION), id.parse().ok()?))),
        );
        let (mut to, body) = (self.to.clone(), Bytes::from(body));
        for _ in 0..=REDIRECTS_MAX {
            let response = self
                .send_once(&method, &to, &headers, &body)
                .await
                .map_err(Failure::Client)?;
            let is_redirect = [301, 302, 307, 308].contains(&response.status.as_u16());
            match response.header("location").filter(|_| is_redirect) {
                Some(location) => to = redirected(&to, location).map_err(Failure::Client)?,
                None => return Ok(response),
            }
        }
        let reason = format!("the tool's server redirects more than {REDIRECTS_MAX} times");
        Err(Failure::Client(FailureKind::Failed.because(reason)))
    }
}

/// SECURITY: the origin stays, because policies have permitted it and the secret is bound to it.
fn redirected(from: &Destination, location: &str) -> Result<Destination, CallFailure> {
    let named = Destination::of(from.url.join(location))?;
    // A server behind a proxy that ends TLS names itself with `http`.
    let is_behind_proxy = from.url.scheme() == "https"
        && named.url.host() == from.url.host()
        && named.url.port() == from.url.port();
    if named.origin != from.origin && !is_behind_proxy {
        return Err(FailureKind::Failed.because(format!(
            "the tool's server redirects to another server: add `{}{}` if you trust it",
            named.origin,
            named.url.path()
        )));
    }
    let mut to = from.clone();
    to.url.set_path(named.url.path());
    to.url.set_query(named.url.query());
    Ok(to)
}

fn events(response: Response) -> Events {
    SseStream::from_bytes_stream(response.body.into_stream()).boxed()
}

fn refusal(status: StatusCode, body: &[u8]) -> CallFailure {
    let (kind, advice) = match status {
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => (
            FailureKind::Denied,
            "; it needs a valid secret, as its bearer token, in the header of `--secret-header`, or for `--oauth-client-id`",
        ),
        StatusCode::METHOD_NOT_ALLOWED => (
            FailureKind::Failed,
            "; the node needs Streamable HTTP, usually at `/mcp`, not the earlier transport at `/sse`",
        ),
        StatusCode::TOO_MANY_REQUESTS => (FailureKind::Busy, ""),
        _ if status.is_redirection() || status.is_success() => (
            FailureKind::Failed,
            ", which is no response of MCP; check its URL",
        ),
        _ => (FailureKind::Failed, ""),
    };
    let body: String = String::from_utf8_lossy(body).chars().take(200).collect();
    kind.because(format!(
        "the tool's server answers {status}{advice}: {}",
        body.trim()
    ))
}

impl StreamableHttpClient for Transport {
    type Error = CallFailure;

    async fn post_message(
        &self,
        _uri: Arc<str>,
        message: ClientJsonRpcMessage,
        session: Option<Arc<str>>,
        _token: Option<String>,
        mut headers: Headers,
    ) -> Result<StreamableHttpPostResponse, Failure> {
        let document = serde_json::to_value(&message)?;
        let key = document
            .pointer("/params/_meta")
            .and_then(|meta| meta.get(IDEMPOTENCY_META)?.as_str()?.parse().ok());
        headers.extend(key.map(|key| (IDEMPOTENCY_KEY, key)));
        let response = self
            .send(
                Method::POST,
                session.as_deref(),
                headers,
                document.to_string().into(),
            )
            .await?;
        let (status, new_session) = (response.status, response.header(SESSION).map(str::to_owned));
        if status == StatusCode::NOT_FOUND && session.is_some() {
            return Err(Failure::SessionExpired);
        }
        let ClientJsonRpcMessage::Request(request) = message else {
            let accepted = status
                .is_success()
                .then_some(StreamableHttpPostResponse::Accepted);
            return accepted.ok_or_else(|| Failure::Client(refusal(status, b"")));
        };
        if status.is_success() && response.is_of_type(EVENTS) {
            return Ok(StreamableHttpPostResponse::Sse(
                events(response),
                new_session,
            ));
        }
        let retry_after = response.header("retry-after").map(str::to_owned);
        let body = response.body.collect().await.map_err(Failure::Client)?;
        let is_unauthorized = [StatusCode::UNAUTHORIZED, StatusCode::FORBIDDEN].contains(&status);
        let is_discovery = matches!(request.request, ClientRequest::DiscoverRequest(_));
        let error = match serde_json::from_slice(&body) {
            // Some servers of earlier revisions answer every unknown method with an empty result.
            Ok(ServerJsonRpcMessage::Response(answer))
                if is_discovery
                    && status.is_success()
                    && !matches!(answer.result, ServerResult::DiscoverResult(_)) =>
            {
                ErrorData::invalid_request("no result of `server/discover`", None)
            }
            Ok(answer) if status.is_success() => {
                return Ok(StreamableHttpPostResponse::Json(answer, new_session));
            }
            Ok(ServerJsonRpcMessage::Error(answer)) if !is_unauthorized => {
                let failure = reported(&answer.error, &self.masker)
                    .of_response(status, retry_after.as_deref());
                // As a JSON-RPC error it would lose its status, and not be retried. Discovery needs that error to continue
                // with `initialize`.
                if failure.is_transient && !is_discovery {
                    return Err(Failure::Client(failure));
                }
                answer.error
            }
            // A server of an earlier revision; the client continues with `initialize`.
            _ if status.is_client_error() && !is_unauthorized && is_discovery => {
                ErrorData::invalid_request(status.to_string(), None)
            }
            _ => {
                return Err(Failure::Client(
                    refusal(status, &body).of_response(status, retry_after.as_deref()),
                ));
            }
        };
        // Servers refuse some requests without repeating their id.
        Ok(StreamableHttpPostResponse::Json(
            ServerJsonRpcMessage::error(error, Some(request.id)),
            None,
        ))
    }

    async fn delete_session(
        &self,
        _uri: Arc<str>,
        session: Arc<str>,
        _token: Option<String>,
        headers: Headers,
    ) -> Result<(), Failure> {
        self.send(Method::DELETE, Some(&session), headers, Vec::new())
            .await
            .map(drop)
    }

    /// Only resumes a response: the node listens to nothing that a server sends by itself.
    async fn get_stream(
        &self,
        _uri: Arc<str>,
        session: Option<Arc<str>>,
        last_event: Option<String>,
        _token: Option<String>,
        mut headers: Headers,
    ) -> Result<Events, Failure> {
        let last_event = last_event.and_then(|id| id.parse().ok());
        let last_event = last_event.filter(|_| self.allowance.take(RESUMPTION_BYTES));
        headers.insert(
            HeaderName::from_static("last-event-id"),
            last_event.ok_or(Failure::ServerDoesNotSupportSse)?,
        );
        let response = self
            .send(Method::GET, session.as_deref(), headers, Vec::new())
            .await?;
        if !response.status.is_success() || !response.is_of_type(EVENTS) {
            return Err(Failure::ServerDoesNotSupportSse);
        }
        Ok(events(response))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redirects_keep_the_origin() {
        let from = Destination::parse("https://mcp.example.com/mcp").unwrap();
        for location in [
            "/mcp/",
            "https://mcp.example.com/mcp/",
            "http://mcp.example.com/mcp/",
        ] {
            assert_eq!(
                redirected(&from, location).unwrap().url.as_str(),
                "https://mcp.example.com/mcp/"
            );
        }
        for location in [
            "//other.example.com/mcp",
            "https://mcp.example.com:8443/mcp",
        ] {
            assert!(
                redirected(&from, location)
                    .unwrap_err()
                    .reason
                    .contains("another server")
            );
        }
    }
}
