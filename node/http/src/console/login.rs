//! Exchanges a password with its code, or an ID token, for an API key that stands for one session of the console.
//!
//! Decision: the node that leads verifies both. So attempts and used codes are counted once for the whole cluster, every node
//! accepts the key, and no member is trusted to say who has signed in. The price: these two ways need a majority.

use std::{collections::BTreeSet, time::Duration};

use axum::{
    Json,
    extract::{Request, State},
    middleware::Next,
    response::{IntoResponse as _, Response},
};
use caxton_access::{
    password::{Attempt, PasswordRow},
    service::Author,
    state::{Access, ChangeError, ChangeRecord, CreationKind, KeyRow, Lineage},
};
use caxton_actors::ports::unix_ms;
use caxton_api::{codes, types::SecretText};
use caxton_audit::EventType;
use caxton_capabilities::{Name, Reason, hex::hex};
use caxton_config::Identities;
use caxton_console::{LoggedIn, Login};
use sha2::{Digest as _, Sha256};
use tokio::time::{Instant, sleep_until};

use super::ConsoleService;
use crate::{
    access::passwords::{next_row, require_strength},
    authenticate::origin,
    credentials::check_lineage,
    extract::{UnauthenticatedRequest, any_body, parse, shown},
    permit::Shared,
    problem::{Answer, Failure},
};

/// The longest request: an ID token of 16 KiB.
const BYTES_MAX: usize = 32 << 10;
/// Every refusal of a password takes at least this long, so that its time does not reveal whether the operator exists.
const REFUSAL: Duration = Duration::from_secs(1);
const NOT_VALID: &str = "the operator, the password or the code is not valid, or the password is locked after failed attempts";

/// Sends the request to the node that leads.
pub(crate) async fn at_leader(State(context): Shared, request: Request, next: Next) -> Response {
    let origin = origin(&context, &request);
    match &context.forwarding {
        Some(forwarding) if origin.forwarded_by.is_none() => forwarding
            .anonymous_to_leader(&origin, request, next)
            .await
            .into_response(),
        _ => next.run(request).await,
    }
}

pub(crate) async fn log_in(State(context): Shared, request: Request) -> Answer<Json<LoggedIn>> {
    let origin = UnauthenticatedRequest {
        operation: "sign in to the console".to_owned(),
        ..origin(&context, &request)
    };
    let (_, body) = any_body(request, &context, BYTES_MAX).await?;
    let logged_in = match parse(&body)? {
        Login::Password {
            operator,
            password,
            code,
            new_password,
        } => {
            let earliest = Instant::now() + REFUSAL;
            let result = context
                .console
                .by_password(
                    &origin,
                    &operator,
                    Factors {
                        password,
                        code,
                        new_password,
                    },
                )
                .await;
            if result.is_err() {
                sleep_until(earliest).await;
            }
            result
        }
        Login::Oidc { id_token, verifier } => {
            context
                .console
                .by_id_token(&origin, &id_token.0, &verifier.0)
                .await
        }
    };
    logged_in.map(Json)
}

struct Factors {
    password: SecretText,
    code: SecretText,
    new_password: Option<SecretText>,
}

/// The key of a new session.
struct SessionKey {
    name: Name,
    row: KeyRow,
    secret: SecretText,
}

impl SessionKey {
    fn add_to(&self, access: &mut Access, lineage: Lineage) -> Result<(), ChangeError> {
        access.add_login(&self.name, self.row.clone(), lineage)
    }

    fn issued(self) -> LoggedIn {
        LoggedIn {
            name: self.name.to_string(),
            key: self.secret,
        }
    }
}

impl ConsoleService {
    /// A key whose name is derived from `unique`.
    fn key(&self, operator: &Name, groups: BTreeSet<String>, unique: &[u8]) -> SessionKey {
        let (environment, digest) = (&self.app.environment, Sha256::digest(unique));
        let secret = environment.credential("cxk1_");
        let lifetime_ms =
            u64::try_from(self.app.config.console.session_max.as_millis()).unwrap_or(0);
        let row = KeyRow {
            hash: Sha256::digest(secret.as_bytes()).into(),
            operator: operator.clone(),
            scopes: Vec::new(),
            networks: Vec::new(),
            made: ChangeRecord {
                by: format!("operator:{operator}"),
                at_ms: unix_ms(environment.now()),
                reason: String::new(),
            },
            expires_ms: environment.expiry_ms().saturating_add(lifetime_ms),
            login: Some(groups),
            has_lineage: true,
            revoked: None,
        };
        let name = format!("console-{}", hex(digest.get(..8).unwrap_or_default()));
        SessionKey {
            name: name
                .parse()
                .expect("letters, digits and a hyphen are a name"),
            row,
            secret: SecretText(secret.to_string()),
        }
    }

    async fn refuse(
        &self,
        origin: &UnauthenticatedRequest,
        actor: &str,
        reason: &str,
        public: &str,
    ) -> Failure {
        let reason = (reason, Some(Reason::InvalidCredential));
        self.record(origin, EventType::AuthenticationFailure, actor, "", reason)
            .await;
        Failure::new(codes::UNAUTHENTICATED, public)
    }

    /// The same for a revoked operator who has proved who they are.
    async fn refuse_revoked(
        &self,
        origin: &UnauthenticatedRequest,
        actor: &str,
        public: &str,
    ) -> Failure {
        let reason = (
            Reason::OperatorRevoked.text(),
            Some(Reason::OperatorRevoked),
        );
        self.record(origin, EventType::AuthenticationFailure, actor, "", reason)
            .await;
        Failure::new(codes::UNAUTHENTICATED, public)
    }

    async fn by_password(
        &self,
        origin: &UnauthenticatedRequest,
        typed: &str,
        factors: Factors,
    ) -> Answer<LoggedIn> {
        let (
            app,
            Factors {
                password,
                code,
                new_password,
            },
        ) = (&self.app, factors);
        if let Some(new) = &new_password {
            require_strength(&new.0, typed, &app.config.console)?;
        }
        let known = typed.parse::<Name>().ok().and_then(|name| {
            let row = app.access.in_force().access.operators.get(&name).cloned()?;
            Some((name, row.password?, row.revoked.is_some()))
        });
        let row = known
            .as_ref()
            .map_or(PasswordRow::decoy(), |(_, row, _)| row.clone());
        let (now_ms, salt) = (unix_ms(app.environment.now()), app.environment.bytes());
        let rules = app.config.console.clone();
        let verify = move || {
            let verified = row.verify(&password.0, &code.0, now_ms)?;
            let successor = match new_password {
                Some(new) => {
                    next_row(&new.0, Some(&row), (&verified.secret, salt), &rules, now_ms).map(Some)
                }
                None if row.has_expired(rules.password_age_max, now_ms) => Err(Failure::new(
                    codes::CONFLICT,
                    "the password has expired: enter it again, with a new one",
                )),
                None => Ok(None),
            };
            Some((verified, successor))
        };
        // SECURITY: the turn lasts until the attempt is counted.
        let (verified, _turn) = self.hash(verify).await?;
        let Some((operator, _, is_revoked)) = known else {
            // The typed name is not recorded: it may be a password in the wrong field.
            return Err(self
                .refuse(
                    origin,
                    "unknown",
                    "no such operator has a password",
                    NOT_VALID,
                )
                .await);
        };
        let (actor, (verified, successor)) = (format!("operator:{operator}"), verified.unzip());
        if is_revoked && verified.is_some() {
            return Err(self.refuse_revoked(origin, &actor, NOT_VALID).await);
        }
        if is_revoked {
            let reason = "the password or the code is not valid";
            return Err(self.refuse(origin, &actor, reason, NOT_VALID).await);
        }
        let creation = CreationKind::Password.named(&operator);
        if let (Some(_), Err(reason)) = (
            &verified,
            check_lineage(app, &creation, origin.trusted_address()),
        ) {
            let public = format!("the password is no longer valid: {reason}");
            return Err(self.refuse(origin, &actor, reason.text(), &public).await);
        }
        let successor = successor.unwrap_or(Ok(None));
        let (key, settings) = (
            self.key(&operator, BTreeSet::new(), &app.environment.bytes::<16>()),
            &app.config.console,
        );
        let change = |access: &mut Access| {
            let row = access.password_mut(&operator)?;
            let before = row.clone();
            let attempt = row.attempt(
                verified.as_ref(),
                app.environment.expiry_ms(),
                settings.lockout_attempts,
                settings.lockout_duration,
            );
            if let (Attempt::Accepted, Some(verified)) = (attempt, &verified) {
                // SECURITY: only a caller who could sign in learns that the password is old or was used. The code stays valid.
                let Ok(successor) = &successor else {
                    *row = before;
                    return Ok(attempt);
                };
                if let Some(successor) = successor.clone() {
                    let record = ChangeRecord {
                        reason: "the password was changed".to_owned(),
                        ..key.row.made.clone()
                    };
                    access.set_password(&operator, Some(successor.after(verified)), &record)?;
                }
                key.add_to(
                    access,
                    access.lineage(&creation).cloned().unwrap_or_default(),
                )?;
            }
            Ok(attempt)
        };
        let reason = match app
            .access
            .change(
                Author {
                    operator: &operator,
                    force: false,
                },
                change,
            )
            .await?
            .answer
        {
            Attempt::Accepted => {
                if successor?.is_some() {
                    self.record(
                        origin,
                        EventType::PasswordChanged,
                        &actor,
                        "",
                        ("changed with the former one", None),
                    )
                    .await;
                }
                return Ok(key.issued());
            }
            Attempt::Locking => {
                let reason = format!(
                    "the password is locked after {} failed attempts",
                    settings.lockout_attempts
                );
                self.record(
                    origin,
                    EventType::AuthenticationLocked,
                    &actor,
                    "",
                    (&reason, None),
                )
                .await;
                "the password or the code is not valid"
            }
            Attempt::Failed => "the password or the code is not valid",
            Attempt::Locked => "the password is locked",
        };
        Err(self.refuse(origin, &actor, reason, NOT_VALID).await)
    }

    async fn by_id_token(
        &self,
        origin: &UnauthenticatedRequest,
        id_token: &str,
        verifier: &str,
    ) -> Answer<LoggedIn> {
        let app = &self.app;
        let missing = || {
            Failure::new(
                codes::CONFLICT,
                "the node that leads has no identity provider: set `auth.oidc` on all nodes",
            )
        };
        let provider = self.pages.provider().ok_or_else(missing)?;
        let claims = match provider
            .verify(id_token, verifier, unix_ms(app.environment.now()) / 1_000)
            .await
        {
            Ok(claims) => claims,
            Err(why) => return Err(self.refuse(origin, "unknown", &why, &why).await),
        };
        // SECURITY: a subject is unique only at its issuer. With two issuers, an identity must name this one.
        let has_other_issuer = app
            .config
            .jwt
            .as_ref()
            .is_some_and(|jwt| jwt.issuer.name() != claims.issuer);
        let issuer = format!("iss={}", claims.issuer);
        let access = std::sync::Arc::clone(&app.access.in_force().access);
        let all = access
            .operators
            .iter()
            .flat_map(|(name, row)| row.identities.iter().map(move |identity| (name, identity)));
        let identities = Identities::of(all.filter(|(_, identity)| {
            !has_other_issuer || identity.split(',').any(|claim| claim == issuer)
        }));
        let Some(operator) = identities.operator(&claims) else {
            let prefix = if has_other_issuer {
                format!("{issuer},")
            } else {
                String::new()
            };
            let identity = format!("{prefix}sub={}", shown(&claims.subject));
            let public = format!(
                "no operator has the identity `{identity}`: an administrator sets it with `caxton operator set NAME --role ROLE --identity IDENTITY`, which replaces the roles, groups and identities"
            );
            return Err(self
                .refuse(
                    origin,
                    "unknown",
                    &format!("no operator has the identity `{identity}`"),
                    &public,
                )
                .await);
        };
        if access
            .operators
            .get(operator)
            .is_none_or(|row| row.revoked.is_some())
        {
            let (actor, public) = (
                format!("operator:{operator}"),
                Reason::OperatorRevoked.text(),
            );
            return Err(self.refuse_revoked(origin, &actor, public).await);
        }
        // A flow yields one key: a second one would have the same name.
        let key = self.key(
            operator,
            claims.groups.iter().cloned().collect(),
            verifier.as_bytes(),
        );
        app.access
            .change(
                Author {
                    operator,
                    force: false,
                },
                |access| key.add_to(access, Lineage::default()),
            )
            .await?;
        // An operator can have several identities, and the event of the session names none.
        let groups = Vec::from_iter(claims.groups.iter().map(String::as_str)).join(", ");
        let reason = format!(
            "ID token of sub={}; groups [{groups}]",
            shown(&claims.subject)
        );
        let actor = format!("operator:{operator}");
        self.record(
            origin,
            EventType::AuthenticationSuccess,
            &actor,
            "",
            (&reason, None),
        )
        .await;
        Ok(key.issued())
    }
}
