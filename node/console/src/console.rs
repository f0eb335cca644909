//! Routes the request of a browser, and adds the headers that protect the response.

use std::{sync::Arc, time::Duration};

use axum::{
    body::Bytes,
    response::{Html, IntoResponse as _, Redirect, Response},
};
use caxton_api::codes;
use futures_util::future::BoxFuture;
use http::{HeaderValue, Method, StatusCode, header, request::Parts};
use percent_encoding::percent_decode_str;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use crate::{
    actions, assets, live,
    node::{Credential, Node},
    request::{Cookie, Fields, is_cross_origin, next_page, url},
    screens,
    sessions::{LINK_MS, Link, Sessions, locked},
    sign_in::{self, Provider, SignIn},
    view::{Block, Document, Page, Section},
    visit::{Api, Trouble, Visit, trouble},
};

/// All paths of the console start with this.
pub const PREFIX: &str = "/console/";
/// Pages that are watched at a time. Each costs a rendering every three seconds.
const STREAMS_MAX: usize = 64;

/// SECURITY: nothing is loaded from, sent to or framed by another origin, and no script or style in a page runs.
const HEADERS: [(&str, &str); 6] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'",
    ),
    ("referrer-policy", "same-origin"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("x-frame-options", "DENY"),
    (
        "permissions-policy",
        "camera=(), microphone=(), geolocation=()",
    ),
];

/// The settings of a console.
#[derive(Debug)]
pub struct Settings {
    /// A session ends after this time without a request of its operator.
    pub idle_timeout: Duration,
    /// A session ends this long after its start.
    pub session_max: Duration,
    /// The identity provider.
    pub provider: Option<Provider>,
    /// Ends all streams.
    pub stop: CancellationToken,
}

/// The console of one node.
#[derive(Debug)]
pub struct Console {
    pub(crate) sessions: Sessions,
    pub(crate) provider: Option<Provider>,
    pub(crate) streams: Arc<Semaphore>,
    /// Requests of actions, which continue without their browser.
    pub(crate) submissions: tokio_util::task::TaskTracker,
    pub(crate) stop: CancellationToken,
}

impl Console {
    /// A console without sessions.
    #[must_use]
    pub fn new(settings: Settings) -> Arc<Self> {
        let ms = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(0);
        Arc::new(Self {
            sessions: Sessions::new(ms(settings.idle_timeout), ms(settings.session_max)),
            provider: settings.provider,
            submissions: tokio_util::task::TaskTracker::new(),
            streams: Arc::new(Semaphore::new(STREAMS_MAX)),
            stop: settings.stop,
        })
    }

    /// The identity provider.
    #[must_use]
    pub const fn provider(&self) -> Option<&Provider> {
        self.provider.as_ref()
    }

    /// A link that opens a session with this credential and shows `id`, and the time at which it expires. The secret is in
    /// its fragment, which reaches no log, and which a program that previews links does not send.
    #[must_use]
    pub fn link(
        &self,
        principal: String,
        credential: Credential,
        id: &str,
        now_ms: u64,
    ) -> (String, u64) {
        let next = url("/console/find", &[("id", id)]);
        let token = self.sessions.add_link(Link {
            principal,
            credential,
            next,
            created_ms: now_ms,
        });
        (format!("/console/sign-in#{token}"), now_ms + LINK_MS)
    }

    /// Forgets the credentials of links and sessions that have ended.
    pub fn expire(&self, now_ms: u64) {
        self.sessions.expire(now_ms);
    }

    /// The response to a request for `/` or a path below [`PREFIX`].
    pub fn respond(
        self: Arc<Self>,
        node: Arc<dyn Node>,
        head: Parts,
        body: Bytes,
    ) -> BoxFuture<'static, Response> {
        Box::pin(async move {
            let mut response = self.route(node, &head, &body).await;
            let headers = response.headers_mut();
            for (name, value) in HEADERS {
                headers.insert(name, HeaderValue::from_static(value));
            }
            response
        })
    }

    async fn route(self: Arc<Self>, node: Arc<dyn Node>, head: &Parts, body: &[u8]) -> Response {
        let Some(path) = head.uri.path().strip_prefix(PREFIX) else {
            return Redirect::to(PREFIX).into_response();
        };
        let is_post = head.method == Method::POST;
        // SECURITY: cookies and certificates are sent with the requests of other pages too.
        if is_cross_origin(&head.uri, &head.headers) && (is_post || !is_navigation(head)) {
            return failed(
                None,
                trouble(
                    codes::BAD_REQUEST,
                    "the request comes from a page of another origin",
                ),
            );
        }
        if let Some(name) = path.strip_prefix("assets/") {
            return assets::respond(name, head.uri.query())
                .unwrap_or_else(|| failed(None, screens::unknown()));
        }
        let query = head.uri.query().unwrap_or_default().as_bytes();
        let fields = Fields::parse(&[if is_post { body } else { query }]);
        if let Some(method) = path.strip_prefix("sign-in") {
            return SignIn {
                console: &self,
                node: &*node,
                head,
                fields: &fields,
            }
            .respond(method)
            .await;
        }
        let token = Cookie::of(head, "session")
            .read(&head.headers)
            .unwrap_or_default()
            .to_owned();
        let Some(session) = self.sessions.find(&token, node.now_ms()) else {
            return to_sign_in(head, !token.is_empty());
        };
        if (is_post, path) == (true, "sign-out") {
            return sign_in::sign_out(&self, &*node, head, &session, fields.get("all") == "true")
                .await;
        }
        let who = match (Api {
            node: &*node,
            credential: &session.credential,
        })
        .whoami()
        .await
        {
            Ok(who) => who,
            Err(refusal) if refusal.status == 401 => {
                locked(&session.state).is_closed = true;
                return to_sign_in(head, true);
            }
            Err(trouble) => return failed(None, trouble),
        };
        let decoded = |segment| percent_decode_str(segment).decode_utf8_lossy().into_owned();
        let segments = path.trim_end_matches('/').split('/').map(decoded).collect();
        let visit = Visit {
            console: self,
            node,
            token,
            session,
            who,
            segments,
            fields,
            is_post,
            is_update: is_stream(head),
            shown: Arc::default(),
        };
        if visit.is_update {
            return live::respond(visit).await;
        }
        locked(&visit.session.state).used_ms = visit.node.now_ms();
        respond(&visit, head)
            .await
            .unwrap_or_else(|trouble| failed(Some(&visit), trouble))
    }
}

async fn respond(visit: &Visit, head: &Parts) -> Result<Response, Trouble> {
    let segments = Vec::from_iter(visit.segments.iter().map(String::as_str));
    match (visit.is_post, segments.as_slice()) {
        (false, [""] | ["find"]) => Ok(Redirect::to(&screens::find(visit).await).into_response()),
        (true, ["actions", name]) => actions::perform(visit, name).await,
        (true, ["account"]) => {
            Ok(sign_in::change_password(visit, head)
                .await
                .unwrap_or_else(|trouble| {
                    render(
                        Some(visit),
                        status(&trouble),
                        &screens::account::page(visit, Some(trouble)),
                    )
                }))
        }
        (true, ["retry"]) => {
            locked(&visit.session.state).denied.clear();
            let referrer = head
                .headers
                .get(header::REFERER)
                .and_then(|value| value.to_str().ok())
                .unwrap_or_default();
            let page = referrer
                .find(PREFIX)
                .and_then(|at| referrer.get(at..))
                .unwrap_or_default();
            Ok(Redirect::to(next_page(page)).into_response())
        }
        _ => {
            let mut page = screens::page(visit).await?;
            if page.is_live() {
                page.other_nodes = screens::other_nodes(visit).await;
            }
            Ok(render(Some(visit), StatusCode::OK, &page))
        }
    }
}

fn is_stream(head: &Parts) -> bool {
    head.method == Method::GET
        && head
            .headers
            .get(header::ACCEPT)
            .is_some_and(|accept| accept == "text/event-stream")
}

/// Whether the browser opens a page, as after a click on a link in a mail.
fn is_navigation(head: &Parts) -> bool {
    head.headers
        .get("sec-fetch-dest")
        .is_some_and(|target| target == "document")
}

fn to_sign_in(head: &Parts, has_ended: bool) -> Response {
    if is_stream(head) {
        return live::ended();
    }
    let wanted = head
        .uri
        .path_and_query()
        .filter(|_| head.method != Method::POST)
        .map_or("", |one| one.as_str());
    let target = url(
        "/console/sign-in",
        &[
            ("next", wanted),
            ("ended", if has_ended { "true" } else { "" }),
        ],
    );
    if head.headers.contains_key("hx-request") {
        return [("hx-redirect", target)].into_response();
    }
    Redirect::to(&target).into_response()
}

pub(crate) fn render(visit: Option<&Visit>, status: StatusCode, page: &Page) -> Response {
    let document = Document {
        page,
        node: visit.map_or("", |visit| &visit.who.node),
        operator: visit.map_or("", |visit| {
            visit.who.principal.trim_start_matches("operator:")
        }),
        sees_cluster: visit.is_some_and(|visit| visit.home_tenant().is_empty()),
        notice: visit.and_then(|visit| locked(&visit.session.state).notice.take()),
        assets: &assets::VERSION,
    };
    (
        status,
        Html(crate::format::undisguised(&document.to_string())),
    )
        .into_response()
}

pub(crate) fn status(trouble: &Trouble) -> StatusCode {
    StatusCode::from_u16(trouble.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
}

pub(crate) fn failed(visit: Option<&Visit>, trouble: Trouble) -> Response {
    let status = status(&trouble);
    let mut section = Section::new("error", "Cause", "").with(Block::Trouble(trouble));
    if let Some(visit) = visit.filter(|_| status == StatusCode::FORBIDDEN) {
        section = section.note(match visit.who.roles.as_slice() {
            [] => "You have no role. An administrator assigns one with caxton operator set."
                .to_owned(),
            roles => format!("Your roles: {}.", roles.join(", ")),
        });
    }
    render(
        visit,
        status,
        &Page::new("", "The request failed", vec![section]),
    )
}
