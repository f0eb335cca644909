//! Serves the console, which is a client of this API inside the node. `caxton_console` has its pages and sessions.

pub(super) mod links;
pub(super) mod login;

use std::{net::IpAddr, sync::Arc};

use axum::{
    Router,
    body::Body,
    extract::{Request, State},
    http::{HeaderMap, HeaderName, header},
    response::Response,
};
use caxton_api::codes;
use caxton_audit::{Ending, EventType, Text};
use caxton_capabilities::Reason;
use caxton_console::{
    Console, Credential, Node, Provider, ProviderSettings, SessionChange, Settings,
};
use futures_util::future::BoxFuture;
use tokio::sync::{Mutex, OwnedMutexGuard, Semaphore};
use tower::ServiceExt as _;
use zeroize::Zeroizing;

use super::{
    app::App,
    authenticate::origin,
    credentials::Presented,
    extract::{Peer, UnauthenticatedRequest, any_body},
    forward::AnsweredElsewhere,
    permit::HandlerContext,
    problem::{Answer, Failure, RETRY_AFTER_S},
    request_events,
};

/// The route of all pages.
pub(super) const PAGES: &str = "/console/{*page}";
/// The largest form: the longest policy, percent-encoded.
const FORM_BYTES_MAX: usize = 800 << 10;
/// The same for all other forms.
const SHORT_FORM_BYTES_MAX: usize = 8 << 10;
/// Passwords that wait to be hashed. One is hashed at a time, with 64 MiB.
const HASHES_WAITING_MAX: usize = 16;
/// The headers that describe the browser; by the last two a proxy reports its address.
const OF_BROWSER: [HeaderName; 3] = [
    header::USER_AGENT,
    header::FORWARDED,
    HeaderName::from_static("x-forwarded-for"),
];

/// Marks a request that the console of this node has made.
#[derive(Clone, Copy, Debug)]
pub(super) struct FromConsole;

/// How often all sessions had been ended when a session began. Sessions with a key of their own end with that key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SignOuts(u64);

impl SignOuts {
    pub(super) fn now(context: &HandlerContext) -> Self {
        Self(context.access().sign_outs)
    }
}

/// The console and the parts of the node that signing in needs.
#[derive(Debug)]
pub(super) struct ConsoleService {
    app: Arc<App>,
    pages: Arc<Console>,
    turn: Arc<Mutex<()>>,
    waiting: Semaphore,
}

impl ConsoleService {
    pub(super) fn new(app: &Arc<App>) -> Self {
        let (console, oidc) = (&app.config.console, &app.config.oidc);
        let provider = oidc.issuer.clone().map(|issuer| {
            let settings = ProviderSettings {
                issuer,
                client_id: oidc.client_id.clone(),
                client_secret: app
                    .outbound
                    .client_secret
                    .as_ref()
                    .map(|secret| Zeroizing::new(secret.expose().to_owned())),
                scopes: oidc.scopes.0.iter().cloned().collect(),
                redirect_url: app.config.redirect_url(),
            };
            Provider::new(settings, app.outbound.client())
        });
        let settings = Settings {
            idle_timeout: console.idle_timeout,
            session_max: console.session_max,
            provider,
            stop: app.stop.clone(),
        };
        Self {
            app: Arc::clone(app),
            pages: Console::new(settings),
            turn: Arc::default(),
            waiting: Semaphore::new(HASHES_WAITING_MAX),
        }
    }

    /// Forgets the credentials of sessions that have ended.
    pub(super) fn expire(&self) {
        self.pages.expire(self.app.environment.expiry_ms());
    }

    /// Runs the hashing of a password. No other one starts until the guard is dropped, also if this call is dropped before.
    pub(super) async fn hash<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Answer<(T, OwnedMutexGuard<()>)> {
        let busy = |_full| {
            Failure::new(codes::BUSY, "too many passwords wait to be verified")
                .retry_after(RETRY_AFTER_S)
        };
        let _place = self.waiting.try_acquire().map_err(busy)?;
        let turn = Arc::clone(&self.turn).lock_owned().await;
        let hashed = tokio::task::spawn_blocking(move || (work(), turn)).await;
        hashed.map_err(|error| Failure::internal("hashing the password was interrupted", &error))
    }

    /// Records an event about an operator who signs in or out. Returns whether it is on disk.
    async fn record(
        &self,
        origin: &UnauthenticatedRequest,
        kind: EventType,
        actor: &str,
        credential: &str,
        (reason, code): (&str, Option<Reason>),
    ) -> bool {
        let mut event = request_events::unknown(
            origin,
            reason,
            &self.app.about.name,
            self.app.environment.now(),
        );
        (event.event_type, event.actor, event.resource) =
            (kind, Text::escape(actor), Text::escape("console"));
        event.context.credential_id = (!credential.is_empty()).then(|| Text::escape(credential));
        if kind != EventType::AuthenticationFailure {
            (event.outcome.result, event.severity) =
                (Ending::Success, caxton_audit::Severity::Info);
        }
        self.app.audit.record(event.because(code)).await.is_ok()
    }
}

/// The node, for one request of a browser.
#[derive(Clone)]
struct Browser {
    context: Arc<HandlerContext>,
    api: Router,
    origin: UnauthenticatedRequest,
    peer: Option<Peer>,
    presented: Option<Arc<Presented>>,
    of_browser: HeaderMap,
}

impl Node for Browser {
    fn call(&self, mut request: Request<Body>) -> BoxFuture<'static, Response> {
        request.headers_mut().extend(self.of_browser.clone());
        request.extensions_mut().insert(FromConsole);
        self.peer
            .and_then(|peer| request.extensions_mut().insert(peer));
        let api = self.api.clone();
        Box::pin(async move {
            let Ok(response) = api.oneshot(request).await;
            response
        })
    }

    fn certificate(&self) -> Option<Credential> {
        let mut credential = Credential::default();
        credential.extensions.insert(self.presented.clone()?);
        credential.extensions.insert(SignOuts::now(&self.context));
        Some(credential)
    }

    fn address(&self) -> Option<IpAddr> {
        self.origin.address
    }

    fn admit(&self) -> bool {
        self.context
            .limits()
            .unauthenticated(self.origin.address, self.context.now_ns())
            .is_ok()
    }

    fn record(&self, change: SessionChange<'_>) -> BoxFuture<'static, bool> {
        let (kind, texts) = match change {
            SessionChange::Opened {
                principal,
                credential,
                method,
            } => (
                EventType::AuthenticationSuccess,
                [principal, credential, method],
            ),
            SessionChange::Closed {
                principal,
                credential,
            } => (
                EventType::AuthenticationLogout,
                [principal, credential, "signed out"],
            ),
            SessionChange::Refused(reason) => {
                (EventType::AuthenticationFailure, ["unknown", "", reason])
            }
        };
        let (this, [actor, credential, reason]) = (self.clone(), texts.map(str::to_owned));
        Box::pin(async move {
            this.context
                .console
                .record(&this.origin, kind, &actor, &credential, (&reason, None))
                .await
        })
    }

    fn now_ms(&self) -> u64 {
        self.context.console.app.environment.expiry_ms()
    }
}

/// Answers the request of a browser. `api` has the routes that the console may call.
pub(super) async fn serve(
    State((context, api)): State<(Arc<HandlerContext>, Router)>,
    request: Request,
) -> Answer<Response> {
    let headers = request
        .headers()
        .iter()
        .filter(|(name, _)| OF_BROWSER.contains(name));
    let browser = Browser {
        origin: origin(&context, &request),
        peer: request.extensions().get().copied(),
        presented: request.extensions().get().cloned(),
        of_browser: headers
            .map(|(name, value)| (name.clone(), value.clone()))
            .collect(),
        context: Arc::clone(&context),
        api,
    };
    let bytes_max = if request.uri().path() == "/console/policies" {
        FORM_BYTES_MAX
    } else {
        SHORT_FORM_BYTES_MAX
    };
    let (head, body) = request.into_parts();
    let (_, body) = any_body(Request::from_parts(head.clone(), body), &context, bytes_max).await?;
    let mut response = Arc::clone(&context.console.pages)
        .respond(Arc::new(browser), head, body)
        .await;
    // Its errors are pages, and not problem details.
    response.extensions_mut().insert(AnsweredElsewhere);
    Ok(response)
}
