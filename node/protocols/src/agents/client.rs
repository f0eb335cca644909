//! The operations of the REST API that the protocols need. Each is safe to repeat, and is repeated during a failover.

use std::{sync::Arc, time::Duration};

use axum::body::{Body, Bytes, to_bytes};
use caxton_api::{
    codes,
    paths::{self, fill},
    types::{Card, Message, Page, Problem, Run, SendMessage, Sent},
};
use http::{Method, header, request::Builder};
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::time::{Instant, sleep};

use super::{Api, events::Events, response::Refusal};
use crate::json::text;

/// How long a request waits for a reply: a little less than the ten minutes after which OpenAI's clients send it again.
const WAIT_MS: u64 = 590_000;
/// How long a request is repeated while a node or partition does not answer: several elections.
const FAILOVER: Duration = Duration::from_secs(20);
/// Shorter, because every list waits so long while a node with pinned agents is down.
const LIST_FAILOVER: Duration = Duration::from_secs(8);
const PAUSE: Duration = Duration::from_millis(250);
const CARDS_PER_PAGE: usize = 500;
/// Pages of cards that one request reads: 100,000 agents.
const PAGES_MAX: usize = 200;

#[derive(Clone)]
pub(super) struct Client {
    api: Arc<dyn Api>,
}

impl Client {
    pub(super) const fn new(api: Arc<dyn Api>) -> Self {
        Self { api }
    }

    async fn attempt(&self, mut request: Builder, body: Bytes) -> Result<Body, Refusal> {
        if !body.is_empty() {
            request = request.header(header::CONTENT_TYPE, "application/json");
        }
        let request = request.body(body.into());
        let request = request
            .map_err(|_long| Refusal::new(codes::INVALID_VALUE, "a name or an id is too long"))?;
        let (mut head, body) = self.api.call(request).await.into_parts();
        if head.status.is_success() {
            return Ok(body);
        }
        let retry_after = head.headers.remove(header::RETRY_AFTER);
        Err(Refusal {
            retry_after,
            ..read::<Problem>(body).await?.into()
        })
    }

    async fn request(&self, method: Method, path: &str, body: Bytes) -> Result<Body, Refusal> {
        let head = || Builder::new().method(method.clone()).uri(path);
        self.repeat(head, body).await
    }

    async fn repeat(&self, head: impl Fn() -> Builder, body: Bytes) -> Result<Body, Refusal> {
        let deadline = Instant::now() + FAILOVER;
        let may_pass = |refusal: &Refusal| {
            [codes::NOT_READY.code, codes::NO_ANSWER.code].contains(&&*refusal.code)
        };
        loop {
            match self.attempt(head(), body.clone()).await {
                Err(refusal) if may_pass(&refusal) && Instant::now() < deadline => {
                    sleep(PAUSE).await
                }
                result => return result,
            }
        }
    }

    async fn get(&self, path: &str) -> Result<Body, Refusal> {
        self.request(Method::GET, path, Bytes::new()).await
    }

    /// INVARIANT: the message has an idempotency key.
    async fn post(
        &self,
        path: &str,
        message: SendMessage,
        wait_ms: Option<u64>,
    ) -> Result<Body, Refusal> {
        let body = serde_json::to_vec(&SendMessage { wait_ms, ..message }).unwrap_or_default();
        self.request(Method::POST, path, body.into()).await
    }

    /// Returns when the message is stored.
    pub(super) async fn send(&self, message: SendMessage) -> Result<Sent, Refusal> {
        read(self.post(paths::MESSAGES, message, None).await?).await
    }

    /// Returns with the reply.
    pub(super) async fn ask(&self, message: SendMessage) -> Result<Sent, Refusal> {
        read(self.post(paths::MESSAGES, message, Some(WAIT_MS)).await?).await
    }

    /// Returns with the head of the stream.
    pub(super) async fn stream(&self, message: SendMessage) -> Result<Events, Refusal> {
        self.post(paths::REPLY_STREAM, message, Some(WAIT_MS))
            .await
            .map(Events::new)
    }

    pub(super) async fn card(&self, tenant: &str, agent: &str) -> Result<Card, Refusal> {
        read(self.get(&fill(paths::CARD, &[tenant, agent])).await?).await
    }

    /// The protocols cannot say that a list is incomplete, so it waits for a failover. Agents that are pinned to a node that stays down are omitted.
    pub(super) async fn cards(&self, cursor: Option<&str>) -> Result<Page<Card>, Refusal> {
        let cursor = cursor
            .map(|cursor| fill("&cursor={}", &[cursor]))
            .unwrap_or_default();
        let path = format!("{}?limit={CARDS_PER_PAGE}{cursor}", paths::CARDS);
        let mut deadline = None;
        loop {
            let page: Page<Card> = read(self.get(&path).await?).await?;
            // The first page may have waited for an election already.
            let deadline = *deadline.get_or_insert_with(|| Instant::now() + LIST_FAILOVER);
            if page.missing_nodes.is_empty() || Instant::now() >= deadline {
                return Ok(page);
            }
            sleep(PAUSE).await;
        }
    }

    /// The items for the cards of all pages.
    pub(super) async fn all_cards<T>(
        &self,
        item_of: impl Fn(Card) -> Option<T>,
    ) -> Result<Vec<T>, Refusal> {
        let (mut items, mut cursor) = (Vec::new(), None);
        for _ in 0..PAGES_MAX {
            let page = self.cards(cursor.as_deref()).await?;
            items.extend(page.items.into_iter().filter_map(&item_of));
            cursor = page.next;
            if cursor.is_none() {
                return Ok(items);
            }
        }
        Err(Refusal::new(
            codes::TOO_LARGE,
            "too many agents for one list: use a key with a scope",
        ))
    }

    /// Succeeds if the caller may read the agent.
    pub(super) async fn check_read(&self, tenant: &str, agent: &str) -> Result<(), Refusal> {
        self.get(&fill(paths::AGENT, &[tenant, agent]))
            .await
            .map(drop)
    }

    /// A page that lacks the runs of no node.
    pub(super) async fn runs(&self, query: &str) -> Result<Page<Run>, Refusal> {
        let page: Page<Run> = read(self.get(&format!("{}?{query}", paths::RUNS)).await?).await?;
        if let Some(missing) = page.missing_nodes.first() {
            return Err(Refusal::new(
                codes::NOT_READY,
                format!("the runs of {missing} cannot be listed now"),
            ));
        }
        Ok(page)
    }

    pub(super) async fn run(&self, id: &str) -> Result<Run, Refusal> {
        read(self.get(&(fill(paths::RUN, &[id]) + "?brief=true")).await?).await
    }

    /// The stream of a run ends when its node can no longer read the run, so it is opened again after its last event.
    pub(super) async fn stream_run(&self, id: &str) -> Result<Events, Refusal> {
        let (client, path) = (self.clone(), fill(paths::RUN_STREAM, &[id]));
        let body = self.get(&path).await?;
        Ok(Events::new(body).with_reopening(move |last_id| {
            let (client, path) = (client.clone(), path.clone());
            Box::pin(async move {
                let head = || Builder::new().uri(&path).header("last-event-id", &last_id);
                client.repeat(head, Bytes::new()).await
            })
        }))
    }

    pub(super) async fn cancel_run(&self, id: &str) -> Result<(), Refusal> {
        self.request(Method::POST, &fill(paths::RUN_CANCEL, &[id]), Bytes::new())
            .await
            .map(drop)
    }
}

async fn read<T: DeserializeOwned>(body: Body) -> Result<T, Refusal> {
    // The node bounds its own responses.
    let bytes = to_bytes(body, usize::MAX).await.unwrap_or_default();
    serde_json::from_slice(&bytes).map_err(|_cut| {
        Refusal::new(
            codes::NO_ANSWER,
            "the response of another node is incomplete",
        )
    })
}

/// The reply to a request, if the agent has done it.
pub(super) fn success(reply: Option<Message>) -> Result<Message, Refusal> {
    let expired = "the request was handled earlier, and its reply is no longer stored";
    let reply = reply.ok_or_else(|| Refusal::new(codes::CONFLICT, expired))?;
    let status = match &*reply.performative {
        "failure" => 502,
        "refuse" | "not-understood" => 400,
        _ => return Ok(reply),
    };
    let mut message = reply.content.unwrap_or_default();
    if reply.sender == "node" {
        let answer: Value = serde_json::from_str(&message).unwrap_or_default();
        message = format!("{}: {}", text(&answer, "/error"), text(&answer, "/reason"));
    } else if message.is_empty() {
        message = format!("the agent replies with `{}`", reply.performative);
    }
    Err(Refusal {
        status,
        code: reply.performative,
        message,
        retry_after: None,
    })
}

/// The content of a message, if its type is JSON.
pub(super) fn json_in(message: &Message) -> Option<Value> {
    let essence = message
        .content_type
        .split(';')
        .next()
        .unwrap_or_default()
        .trim();
    let is_json = essence == "application/json" || essence.ends_with("+json");
    serde_json::from_str(message.content.as_deref().filter(|_| is_json)?).ok()
}
