//! The four ways to open a session, and its end. Each way yields a credential, and the API decides whether it is valid.

mod provider;

use std::time::Duration;

use axum::response::{AppendHeaders, IntoResponse as _, Redirect, Response};
use caxton_api::{
    codes, paths,
    types::{SecretText, Whoami},
};
use http::{Method, StatusCode, header::SET_COOKIE, request::Parts};
use serde_json::json;
use tokio::time::sleep;
use zeroize::Zeroizing;

pub use self::provider::{Provider, ProviderSettings};
use crate::{
    console::{Console, failed, render, status},
    node::{Credential, LOGIN_PATH, LoggedIn, Login, Node, SessionChange},
    request::{Cookie, Fields, host, next_page, url},
    screens,
    sessions::{Session, locked, token},
    view::{Block, Cell, Field, Form, Page, Section, Tone},
    visit::{Api, Fetched, Trouble, Visit, parse, trouble},
};

/// How long an operator may take at the identity provider, in seconds.
const PROVIDER_S: u32 = 600;
/// How often, and at which distance, a new key is tried on a node that has not received it from the leader yet.
const KEY_TRIES: usize = 4;
const KEY_PAUSE: Duration = Duration::from_millis(500);

/// A credential that is to open a session.
struct Candidate {
    credential: Credential,
    own_key: Option<String>,
    method: &'static str,
    next: String,
}

/// A request for a path below `/console/sign-in`.
pub(crate) struct SignIn<'a> {
    pub(crate) console: &'a Console,
    pub(crate) node: &'a dyn Node,
    pub(crate) head: &'a Parts,
    pub(crate) fields: &'a Fields,
}

impl SignIn<'_> {
    pub(crate) async fn respond(&self, path: &str) -> Response {
        let is_post = self.head.method == Method::POST;
        let result = match (is_post, path) {
            (false, "") => return self.page(None),
            (true, "/link") => self.by_link().await,
            (true, "/certificate") => self.by_certificate().await,
            (true, "/password") => {
                let is_changed = !self.fields.verbatim("new_password").is_empty();
                match is_changed.then(|| new_password(self.fields)).transpose() {
                    Ok(new) => {
                        self.by_password(self.fields.get("operator"), new, self.next())
                            .await
                    }
                    Err(trouble) => Err(trouble),
                }
            }
            (false, "/provider") => self.to_provider().await,
            (false, "/callback") => self.by_provider().await,
            // A browser shows one of these paths after a failure, and may load it again.
            (false, _) => return Redirect::to("/console/sign-in").into_response(),
            (true, _) => return failed(None, screens::unknown()),
        };
        result.unwrap_or_else(|trouble| self.page(Some(trouble)))
    }

    fn next(&self) -> &str {
        next_page(self.fields.get("next"))
    }

    fn page(&self, trouble: Option<Trouble>) -> Response {
        // A 401 would need a challenge of HTTP.
        let status = trouble.as_ref().map(status).map(|one| {
            if one == 401 {
                StatusCode::FORBIDDEN
            } else {
                one
            }
        });
        let next = || Field::hidden("next", self.next());
        let mut sections = Vec::from_iter(
            trouble
                .map(|one| Section::new("error", "Sign-in failed", "").with(Block::Trouble(one))),
        );
        if !self.fields.get("ended").is_empty() {
            let text = "It has expired, its credential was revoked, or the node was restarted.";
            sections.push(
                Section::new("ended", "The session has ended", "")
                    .with(Block::Note(Tone::Warning, text.to_owned())),
            );
        }
        if self.node.certificate().is_some() {
            let form = Form::post(
                "/console/sign-in/certificate",
                "Continue with the certificate",
                vec![next()],
            );
            sections
                .push(Section::new("certificate", "With your client certificate", "").with(form));
        }
        if let Some(provider) = &self.console.provider {
            let href = url("/console/sign-in/provider", &[("next", self.next())]);
            let link = Cell::link(format!("Continue with {}", provider.host()), href)
                .styled("button primary");
            sections.push(
                Section::new("provider", "With your identity provider", "")
                    .with(Block::Links(vec![link])),
            );
        }
        let link = Form {
            class: "unused",
            ..Form::post(
                "/console/sign-in/link",
                "Use the link",
                vec![Field::hidden("token", "")],
            )
        };
        let text = "The command opens a link that is valid once, for 60 seconds.";
        sections.push(
            Section::new("link", "From the command line", "caxton console open")
                .note(text)
                .with(link),
        );
        let mut fields = vec![
            next(),
            Field {
                value: self.fields.get("operator").to_owned(),
                ..Field::credential("operator", "Operator", "username")
            },
            Field::credential("password", "Password", "current-password"),
            Field::credential("code", "One-time code", "one-time-code"),
        ];
        let has_expired =
            status == Some(StatusCode::CONFLICT) && !self.fields.get("operator").is_empty();
        if has_expired || !self.fields.verbatim("new_password").is_empty() {
            fields.extend(new_password_fields());
        }
        sections.push(
            Section::new("password", "With a password", "").with(Form::post(
                "/console/sign-in/password",
                "Sign in",
                fields,
            )),
        );
        render(
            None,
            status.unwrap_or(StatusCode::OK),
            &Page::new("", "Sign in", sections),
        )
    }

    fn admit(&self) -> Fetched<()> {
        let busy = || {
            trouble(
                codes::BUSY,
                "too many attempts from this address: wait a minute (api.limits.unknown_per_minute)",
            )
        };
        self.node.admit().then_some(()).ok_or_else(busy)
    }

    /// Records an attempt that the API has not seen.
    async fn refuse(&self, reason: String) -> Trouble {
        self.node.record(SessionChange::Refused(&reason)).await;
        trouble(codes::UNAUTHENTICATED, reason)
    }

    async fn by_link(&self) -> Fetched<Response> {
        // Only failures are counted: a flood of others must not keep an operator with a valid link out.
        let Some(link) = self
            .console
            .sessions
            .take_link(self.fields.get("token"), self.node.now_ms())
        else {
            self.admit()?;
            return Err(self
                .refuse("the link was already used, has expired, or is for another node".to_owned())
                .await);
        };
        self.open(Candidate {
            credential: link.credential,
            own_key: None,
            method: "link",
            next: link.next,
        })
        .await
    }

    async fn by_certificate(&self) -> Fetched<Response> {
        let credential = self.node.certificate();
        let credential = credential.ok_or_else(|| {
            trouble(
                codes::UNAUTHENTICATED,
                "the browser has presented no certificate",
            )
        })?;
        self.open(Candidate {
            credential,
            own_key: None,
            method: "certificate",
            next: self.next().to_owned(),
        })
        .await
    }

    async fn by_password(
        &self,
        operator: &str,
        new_password: Option<SecretText>,
        next: &str,
    ) -> Fetched<Response> {
        self.admit()?;
        let login = Login::Password {
            operator: operator.to_lowercase(),
            password: SecretText(self.fields.verbatim("password").to_owned()),
            code: SecretText(self.fields.get("code").to_owned()),
            new_password,
        };
        self.by_login(&login, "password", next).await
    }

    fn provider(&self) -> Fetched<(&Provider, String)> {
        let provider = self
            .console
            .provider
            .as_ref()
            .ok_or_else(screens::unknown)?;
        Ok((
            provider,
            provider.redirect_url(host(&self.head.uri, &self.head.headers).unwrap_or_default()),
        ))
    }

    /// The secret of the flow is in a cookie, so the node keeps nothing for a browser that has not signed in.
    async fn to_provider(&self) -> Fetched<Response> {
        let (provider, redirect_url) = self.provider()?;
        self.admit()?;
        let verifier = token();
        let target = provider.authorization_url(&redirect_url, &verifier).await;
        let target = target.map_err(|why| trouble(codes::NOT_READY, why))?;
        let flow = url("", &[("verifier", &verifier), ("next", self.next())]);
        let cookie =
            Cookie::of(self.head, "flow").set(flow.trim_start_matches('?'), Some(PROVIDER_S));
        Ok(([(SET_COOKIE, cookie)], Redirect::to(&target)).into_response())
    }

    async fn by_provider(&self) -> Fetched<Response> {
        let (provider, redirect_url) = self.provider()?;
        self.admit()?;
        let flow = Fields::parse(&[Cookie::of(self.head, "flow")
            .read(&self.head.headers)
            .unwrap_or_default()
            .as_bytes()]);
        let verifier = flow.get("verifier");
        let id_token = match provider
            .id_token(self.fields, &redirect_url, verifier)
            .await
        {
            Ok(id_token) => SecretText(id_token),
            Err(why) => return Err(self.refuse(why).await),
        };
        let login = Login::Oidc {
            id_token,
            verifier: SecretText(verifier.to_owned()),
        };
        self.by_login(&login, "oidc", next_page(flow.get("next")))
            .await
    }

    async fn by_login(&self, login: &Login, method: &'static str, next: &str) -> Fetched<Response> {
        let anonymous = Api {
            node: self.node,
            credential: &Credential::default(),
        };
        let answer = anonymous
            .send(Method::POST, LOGIN_PATH, &json!(login))
            .await;
        let LoggedIn { name, key } = parse(&answer.map_err(|mut refusal| {
            if refusal.status == 503 {
                "A link and a client certificate also work without a majority of the nodes."
                    .clone_into(&mut refusal.remedy);
            }
            refusal
        })?)?;
        let credential = Credential {
            bearer: Some(Zeroizing::new(key.0)),
            ..Credential::default()
        };
        self.open(Candidate {
            credential,
            own_key: Some(name),
            method,
            next: next.to_owned(),
        })
        .await
    }

    async fn identify(&self, candidate: &Candidate) -> Fetched<Whoami> {
        let api = Api {
            node: self.node,
            credential: &candidate.credential,
        };
        for _ in 1..KEY_TRIES {
            match api.whoami().await {
                Err(refusal) if refusal.status == 401 && candidate.own_key.is_some() => {
                    sleep(KEY_PAUSE).await
                }
                result => return result,
            }
        }
        api.whoami().await
    }

    async fn open(&self, candidate: Candidate) -> Fetched<Response> {
        let who = self.identify(&candidate).await?;
        let Candidate {
            credential,
            own_key,
            method,
            next,
        } = candidate;
        let opened = SessionChange::Opened {
            principal: &who.principal,
            credential: &who.credential,
            method,
        };
        // A session has no authority of its own, and actions are refused while they cannot be audited. Its screens are what
        // shows a full disk, so it is opened without the event.
        if !self.node.record(opened).await {
            tracing::error!(
                operator = who.principal,
                method,
                "a sign-in to the console could not be written to the audit log"
            );
        }
        let (cookie, now_ms) = (Cookie::of(self.head, "session"), self.node.now_ms());
        if let Some(former) = cookie
            .read(&self.head.headers)
            .and_then(|token| self.console.sessions.find(token, now_ms))
        {
            locked(&former.state).is_closed = true;
        }
        let token = self.console.sessions.open(Session {
            principal: who.principal,
            credential,
            credential_id: who.credential,
            own_key,
            method,
            address: self.node.address(),
            opened_ms: now_ms,
            ..Session::default()
        });
        let cookies = [
            cookie.set(&token, None),
            Cookie::of(self.head, "flow").set("", Some(0)),
        ];
        Ok((
            AppendHeaders(cookies.map(|cookie| (SET_COOKIE, cookie))),
            Redirect::to(&next),
        )
            .into_response())
    }
}

pub(crate) fn new_password_fields() -> [Field; 2] {
    [
        Field::credential("new_password", "New password", "new-password"),
        Field::credential("repeated", "New password again", "new-password"),
    ]
}

fn new_password(fields: &Fields) -> Fetched<SecretText> {
    let new = fields.verbatim("new_password");
    if new != fields.verbatim("repeated") {
        return Err(trouble(
            codes::INVALID_VALUE,
            "the two new passwords differ",
        ));
    }
    Ok(SecretText(new.to_owned()))
}

/// Replaces the operator's password, which ends the sessions that a password or the provider has opened, and signs in again.
pub(crate) async fn change_password(visit: &Visit, head: &Parts) -> Fetched<Response> {
    let new_password = new_password(&visit.fields)?;
    let sign_in = SignIn {
        console: &visit.console,
        node: &*visit.node,
        head,
        fields: &visit.fields,
    };
    let operator = visit.who.principal.trim_start_matches("operator:");
    let response = sign_in
        .by_password(operator, Some(new_password), "/console/account")
        .await?;
    if let Some(newest) = visit.console.sessions.of(&visit.who.principal).last() {
        locked(&newest.state).notice = Some("The password was changed.".to_owned());
    }
    Ok(response)
}

/// Ends a session, or all of its operator on this node.
pub(crate) async fn sign_out(
    console: &Console,
    node: &dyn Node,
    head: &Parts,
    own: &Session,
    is_for_all: bool,
) -> Response {
    let mut sessions = console.sessions.of(&own.principal);
    sessions.retain(|session| is_for_all || std::ptr::eq(&**session, own));
    for session in &sessions {
        locked(&session.state).is_closed = true;
    }
    for session in &sessions {
        node.record(SessionChange::Closed {
            principal: &session.principal,
            credential: &session.credential_id,
        })
        .await;
        if let Some(key) = &session.own_key {
            let (api, body) = (
                Api {
                    node,
                    credential: &session.credential,
                },
                json!({ "key": key, "reason": "signed out" }),
            );
            // Only this session knew the key, so it is of no use if it stays valid.
            let _without_leader = api
                .send(Method::POST, paths::ACCESS_REVOCATIONS, &body)
                .await;
        }
    }
    console.sessions.expire(node.now_ms());
    (
        [(SET_COOKIE, Cookie::of(head, "session").set("", Some(0)))],
        Redirect::to("/console/sign-in"),
    )
        .into_response()
}
