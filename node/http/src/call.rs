//! One authenticated request, as its handler gets it.

use std::{
    any::TypeId,
    fmt::Display,
    str::FromStr,
    sync::{Arc, Mutex, OnceLock, PoisonError},
};

use axum::{
    body::{Body, Bytes},
    extract::{FromRequestParts as _, RawPathParams, Request},
    http::{HeaderMap, Uri, request::Parts},
    response::Response,
};
use caxton_api::{
    codes,
    operations::{Content, LimitClass, Operation},
};
use caxton_capabilities::{Address, PolicyAction, Refusal, ResourceId, TraceId};
use serde::{Deserialize, de::DeserializeOwned};

use crate::{
    dry_run,
    entities::entity_in,
    extract::{self, Caller, RequestTrace, name},
    permit::{HandlerContext, Permitted, RequestedAction},
    problem::{Answer, Failure},
    streams::{self, Source, StreamRights},
};

/// A request, with its row of the table of operations.
#[derive(Debug)]
pub(crate) struct Call {
    pub(crate) context: Arc<HandlerContext>,
    pub(crate) operation: &'static Operation,
    pub(crate) caller: Caller,
    pub(crate) trace: TraceId,
    /// Whether the caller only asks what the request would do.
    pub(crate) is_dry_run: bool,
    /// The URI has no `dry_run`.
    head: Parts,
    parameters: RawPathParams,
    /// A JSON body. It is read before the request is authorized, so that a slow client cannot delay a permitted action.
    json: Bytes,
    /// Another body, until the handler reads it.
    unread: Mutex<Body>,
    /// The permit that the audit event of a change names.
    permitted: OnceLock<Permitted>,
}

impl Call {
    /// Reads what every operation needs of a request.
    pub(crate) async fn read(context: Arc<HandlerContext>, request: Request) -> Answer<Self> {
        let (mut head, mut body) = request.into_parts();
        // SECURITY: without this, an operation that is mounted without authentication would run for anyone.
        let unknown = || Failure::new(codes::UNAUTHENTICATED, "the request carries no API key");
        let mut caller: Caller = head.extensions.remove().ok_or_else(unknown)?;
        let found = (head.extensions.get::<&Operation>()).zip(head.extensions.get());
        let unobserved = || Failure::new(codes::INTERNAL, "the request has no operation");
        let (&operation, &RequestTrace(trace)) = found.ok_or_else(unobserved)?;
        let parameters = RawPathParams::from_request_parts(&mut head, &()).await;
        let parameters = parameters.map_err(|error| Failure::bad_request(error.body_text()))?;
        let mut is_dry_run = operation.has_dry_run() && dry_run::take(&mut head.uri)?;
        if operation.query.is_none() {
            extract::refuse_query(&head.uri)?;
        }
        let mut json = Bytes::new();
        if let Some(Content::Json(_)) = operation.body.map(|body| body.content) {
            let body = std::mem::take(&mut body);
            json = extract::json_body(&context, operation, &head.headers, body).await?;
        } else if operation.body.is_none() {
            extract::refuse_body(&context, &head.headers, std::mem::take(&mut body)).await?;
        }
        if operation.has_dry_run_field && !is_dry_run {
            #[derive(Deserialize)]
            struct Field {
                #[serde(default)]
                dry_run: bool,
            }
            is_dry_run = extract::parse::<Field>(&json)?.dry_run;
            if is_dry_run {
                caller.origin.operation.push_str(dry_run::MARK);
            }
        }
        caller.origin.is_dry_run = is_dry_run;
        Ok(Self {
            context,
            operation,
            caller,
            trace,
            is_dry_run,
            head,
            parameters,
            json,
            unread: Mutex::new(body),
            permitted: OnceLock::new(),
        })
    }

    pub(crate) const fn headers(&self) -> &HeaderMap {
        &self.head.headers
    }

    pub(crate) const fn uri(&self) -> &Uri {
        &self.head.uri
    }

    /// What the server or a middleware has attached to the request.
    pub(crate) fn extension<T: Send + Sync + 'static>(&self) -> Option<&T> {
        self.head.extensions.get()
    }

    /// A parameter of the path.
    pub(crate) fn text(&self, parameter: &str) -> &str {
        let found = self.parameters.iter().find(|(key, _)| *key == parameter);
        found.map_or("", |(_, text)| text)
    }

    /// The same, parsed.
    pub(crate) fn name<T: FromStr<Err: Display>>(&self, parameter: &str) -> Answer<T> {
        name(parameter, self.text(parameter))
    }

    /// The tenant in the path, with the name in another of its parameters.
    pub(crate) fn address(&self, parameter: &str) -> Answer<Address> {
        Ok(Address::new(self.name("tenant")?, self.name(parameter)?))
    }

    /// The agent in the path, or its `entity` in the query.
    pub(crate) fn agent_or_entity(&self) -> Answer<Address> {
        Ok(Address {
            entity: entity_in(self.uri())?,
            ..self.address("agent")?
        })
    }

    /// The query, of the type that the table declares.
    pub(crate) fn query<T: DeserializeOwned + 'static>(&self) -> Answer<T> {
        declared::<T>(self.operation.query.map(|query| query.id))?;
        extract::query(self.uri())
    }

    /// The JSON body, of the type that the table declares. A missing optional one has the default value.
    pub(crate) fn body<T: DeserializeOwned + Default + 'static>(&self) -> Answer<T> {
        let body = self.operation.body;
        declared::<T>(body.and_then(|body| match body.content {
            Content::Json(shape) => Some(shape.id),
            _ => None,
        }))?;
        if self.json.is_empty() && body.is_some_and(|body| body.is_optional) {
            return Ok(T::default());
        }
        extract::parse(&self.json)
    }

    /// Reads JSON in the schema of another product; empty if the operation has no body.
    pub(crate) async fn foreign_json(&self) -> Answer<Bytes> {
        if self.operation.body.is_none() {
            return Ok(Bytes::new());
        }
        let body = std::mem::take(&mut *self.unread.lock().unwrap_or_else(PoisonError::into_inner));
        extract::json_body(&self.context, self.operation, self.headers(), body).await
    }

    /// Reads a body that is not JSON. That can take minutes, so the permit is checked again afterwards.
    pub(crate) async fn upload(&self, bytes_max: usize) -> Answer<Bytes> {
        let Some(Content::Bytes(media_type)) = self.operation.body.map(|body| body.content) else {
            return Err(undeclared());
        };
        let body = std::mem::take(&mut *self.unread.lock().unwrap_or_else(PoisonError::into_inner));
        let (context, requested) = (&self.context, self.node()?.requested());
        let bytes = extract::upload(context, self.headers(), body, media_type, bytes_max).await?;
        if !context.still_permits(&self.caller, requested) {
            return Err(context
                .refuse(&self.caller, requested, Refusal::Scope)
                .await);
        }
        Ok(bytes)
    }

    /// The node's parts, once the request is authorized: by its row, or by [`Self::permit`].
    pub(crate) fn node(&self) -> Answer<&Permitted> {
        let unauthorized = || Failure::new(codes::INTERNAL, "the request was not authorized");
        self.permitted.get().ok_or_else(unauthorized)
    }

    /// Asks for a permit, and records the decision. The first one is that of the request.
    pub(crate) async fn permit(&self, action: PolicyAction, id: ResourceId) -> Answer<&Permitted> {
        let resource = self.context.resource(id);
        self.permit_action(RequestedAction { action, resource })
            .await
    }

    /// The same, for a resource with more attributes than the node knows.
    pub(crate) async fn permit_action(&self, requested: RequestedAction) -> Answer<&Permitted> {
        let permitted = self.context.permit_action(&self.caller, requested).await?;
        Ok(self.keep(permitted))
    }

    /// The same, to create a credential.
    ///
    /// SECURITY: a restricted key could otherwise create one with all rights of its operator, and a service token, which
    /// is valid for 15 minutes, one that is valid for years.
    pub(crate) async fn permit_credential(&self, requested: RequestedAction) -> Answer<&Permitted> {
        if !self.caller.may_create_credentials() {
            let refused = self
                .context
                .refuse(&self.caller, &requested, Refusal::Scope);
            return Err(refused.await);
        }
        self.permit_action(requested).await
    }

    /// Makes a permit that of the request, unless it has one.
    pub(crate) fn keep(&self, permitted: Permitted) -> &Permitted {
        self.permitted.get_or_init(|| permitted)
    }

    /// Answers with server-sent events, for as long as the request stays permitted.
    pub(crate) fn stream(&self, source: impl Source) -> Answer<Response> {
        let node = self.node()?;
        let rights = StreamRights {
            context: Arc::clone(&self.context),
            caller: self.caller.clone(),
            rights: vec![node.requested().clone()],
        };
        let slot = match self.operation.limit {
            LimitClass::Message => self.context.reply_slot()?,
            _ => self.context.stream_slot()?,
        };
        Ok(streams::answer(source, rights, node.stop.clone(), slot))
    }
}

fn declared<T: 'static>(id: Option<TypeId>) -> Answer<()> {
    let is_declared = id == Some(TypeId::of::<T>());
    is_declared.then_some(()).ok_or_else(undeclared)
}

fn undeclared() -> Failure {
    let detail = "the handler reads another type than its operation declares";
    Failure::new(codes::INTERNAL, detail)
}
