//! Receives the requests of webhooks. Their signature is their authentication; each becomes a durable message of the operator
//! `hook-NAME`, whose idempotency key is the delivery's id.

use std::sync::Arc;

use axum::{
    Json,
    extract::{Request, State},
    http::{HeaderMap, HeaderValue, StatusCode, header},
    response::{IntoResponse as _, Response},
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use caxton_access::{
    api_keys::KeyOwner,
    service_tokens::CredentialBasis,
    state::{Access, ChangeError, HookRow, Signature, hook_sender},
};
use caxton_actors::{envelope::is_content_type, labels};
use caxton_api::{
    codes,
    operations::LimitClass,
    types::{HookAccepted, Message, SendMessage},
};
use caxton_capabilities::{Address, Digest, ExternalKind, Name, Principal, Reason, hex::hex};
use caxton_egress::webhook::{Scheme, Verified};

use crate::{
    access::names::agent_id,
    authenticate::{origin, refuse_stranger, require_access_state},
    extract::{Caller, Method, OCTETS, PathParam, RequestTrace, any_body, name},
    limits::Budget,
    messages::send_here,
    new_message::IDEMPOTENCY_KEY,
    permit::{HandlerContext, Shared},
    problem::{Answer, Failure},
};

/// The delivery, and the secret's name and version as the credential in the audit log.
async fn verify(
    context: &HandlerContext,
    access: &Access,
    (hook, row): (&Address, &HookRow),
    headers: &HeaderMap,
    body: &[u8],
) -> Answer<(Verified, String)> {
    let name = Address::new(hook.tenant.clone(), row.secret.clone());
    // A sender repeats its delivery after this status. The cause is not for strangers.
    let unavailable = || {
        Failure::new(
            codes::NOT_READY,
            "this node cannot use the secret of the webhook",
        )
    };
    let deleted = || ChangeError::Invalid(format!("secret `{name}` was deleted"));
    let secret = access
        .secret_of(ExternalKind::Hook, hook, &row.secret)
        .ok_or_else(|| unavailable().because(&deleted()))?;
    let (current, previous) = context
        .secret_values(&name, secret)
        .await
        .map_err(|error| unavailable().because(&error))?;
    let values: Vec<&[u8]> = [&current]
        .into_iter()
        .chain(&previous)
        .map(|value| value.expose())
        .collect();
    let scheme = match row.signature {
        Signature::Standard => Scheme::Standard,
        Signature::Github => Scheme::Hub,
    };
    let verified = scheme
        .verify(headers, body, &values, context.now())
        .map_err(|error| {
            Failure::new(codes::UNAUTHENTICATED, error.to_string())
                .remedy("sign the request with the secret of the webhook, as its `signature` says")
        })?;
    Ok((verified, format!("hook:{} secret:{name}", hook.agent)))
}

pub(crate) async fn deliver_hook(
    State(context): Shared,
    PathParam(hook): PathParam,
    RequestTrace(trace): RequestTrace,
    request: Request,
) -> Answer<Response> {
    // A sender does not repeat a delivery to an unknown webhook.
    require_access_state(&context)?;
    let (origin, access, hook) = (
        origin(&context, &request),
        context.access(),
        name::<Name>("hook", &hook)?,
    );
    let Some(((address, row), sender)) = access.hook(&hook).zip(hook_sender(&hook)) else {
        return Err(refuse_stranger(
            &context,
            &origin,
            Failure::not_found(format!("unknown webhook `{hook}`")),
        )
        .await);
    };
    let (headers, body) = any_body(request, &context, context.config().messages.bytes_max).await?;
    let (verified, credential) =
        match verify(&context, &access, (address, row), &headers, &body).await {
            Ok(verified) => verified,
            Err(failure) => return Err(refuse_stranger(&context, &origin, failure).await),
        };
    let caller = Caller {
        principal: Principal::Operator(sender.clone()),
        key_owner: Arc::new(KeyOwner::unrestricted(sender)),
        credential,
        basis: CredentialBasis::default(),
        method: Method::Webhook,
        chain: Arc::default(),
        user: None,
        groups: Arc::default(),
        origin,
    };
    context
        .limits()
        .request(&Budget::of(&caller), LimitClass::Message, context.now_ns())?;
    let content_type = headers
        .get(header::CONTENT_TYPE)
        .and_then(|value| value.to_str().ok());
    let event = verified
        .event
        .map(|event| format!(":{event}"))
        .unwrap_or_default();
    let message = SendMessage {
        performative: Some(
            if row.wait_ms.is_some() {
                "request"
            } else {
                "inform"
            }
            .to_owned(),
        ),
        content_base64: Some(STANDARD.encode(&body)),
        content_type: Some(
            content_type
                .filter(|text| is_content_type(text))
                .unwrap_or(OCTETS)
                .to_owned(),
        ),
        reply_with: Some(format!("{}{hook}{event}", labels::HOOK)),
        wait_ms: row.wait_ms,
        ..SendMessage::default()
    };
    // With the tenant, because another one can take the name of a deleted webhook.
    let key = hex(&Digest::of(format!("{address} {}", verified.id).as_bytes()).0);
    let key: HeaderMap = key
        .parse()
        .into_iter()
        .map(|key| (IDEMPOTENCY_KEY, key))
        .collect();
    let receiver = row.receiver(address);
    let agent = receiver.without_entity().into_owned();
    let id = agent_id(&context.seen(&caller), &agent);
    if id.is_some_and(|id| !access.is_hook_for(address, &agent, id)) {
        let detail = format!("the agent of webhook `{hook}` was deleted");
        return Err(Failure::not_found(detail)
            .remedy("to deliver to the new agent of that name, set the webhook again: caxton hook add --help"));
    }
    let accepted = match Box::pin(send_here(
        &context, &caller, trace, &key, receiver, message, None,
    ))
    .await
    {
        Ok((_, sent)) => match sent.answer {
            Some(answer) => return reply(answer),
            None => HookAccepted {
                duplicate: sent.duplicate,
                message: sent.message,
            },
        },
        Err(failure) if failure.code() == codes::NO_ANSWER => {
            return Err(failure.remedy("repeat the delivery with the same id: it is handled once"));
        }
        Err(failure) if failure.is_for(Reason::IdempotencyKeyReused) => {
            let detail = "the id of the delivery was used for another body";
            return Err(Failure::invalid(detail).remedy("give each event its own id"));
        }
        Err(failure) => return Err(failure),
    };
    Ok((StatusCode::ACCEPTED, Json(accepted)).into_response())
}

/// The response with an agent's reply. Its errors stay in the cluster.
fn reply(answer: Message) -> Answer<Response> {
    let remedy =
        "ask the operator of the cluster, who finds the reason in the agent's log and dead letters";
    match answer.performative.as_str() {
        "failure" => {
            return Err(
                Failure::new(codes::INTERNAL, "the agent has failed on the delivery")
                    .remedy(remedy),
            );
        }
        "refuse" | "not-understood" => {
            return Err(Failure::invalid("the agent has refused the delivery").remedy(remedy));
        }
        _ => {}
    }
    let binary = || {
        STANDARD
            .decode(answer.content_base64.unwrap_or_default())
            .unwrap_or_default()
    };
    let lacks_charset = answer.content.is_some()
        && answer.content_type.starts_with("text/")
        && !answer.content_type.contains(';');
    let charset = if lacks_charset { "; charset=utf-8" } else { "" };
    let content = answer.content.map_or_else(binary, String::into_bytes);
    let content_type = (answer.content_type + charset)
        .parse()
        .unwrap_or(HeaderValue::from_static(OCTETS));
    // SECURITY: a page that a program writes must not run in the origin of the API.
    let headers = [
        (header::CONTENT_TYPE, content_type),
        (
            header::CONTENT_SECURITY_POLICY,
            HeaderValue::from_static("sandbox"),
        ),
    ];
    Ok((headers, content).into_response())
}
