//! Links that sign in to the console.

use std::sync::Arc;

use axum::{
    Extension, Json,
    extract::State,
    http::{HeaderMap, StatusCode},
};
use caxton_api::{
    paths,
    types::{ConsoleLink, NewConsoleLink, Problem, SecretText},
};
use caxton_console::Credential;
use zeroize::Zeroizing;

use super::SignOuts;
use crate::{
    authenticate::key,
    convert::rfc3339_ms,
    credentials::Presented,
    extract::{Caller, JsonBody, NoQuery},
    permit::Shared,
    problem::{Answer, Failure},
};

const ID_CHARS_MAX: usize = 200;

/// Creates a link that signs in to this node's console, once and within 60 seconds.
///
/// The session has the rights of the caller's credential, and ends with it.
#[utoipa::path(post, path = paths::CONSOLE_LINKS, tag = "access", request_body = NewConsoleLink,
    responses((status = 201, description = "The link", body = ConsoleLink),
        (status = 404, description = "`console.enabled` is false", body = Problem, content_type = "application/problem+json"),
        (status = 422, description = "The id is too long", body = Problem, content_type = "application/problem+json")))]
pub(crate) async fn create_console_link(
    State(plane): Shared,
    caller: Caller,
    headers: HeaderMap,
    presented: Option<Extension<Arc<Presented>>>,
    _none: NoQuery,
    JsonBody(new): JsonBody<NewConsoleLink, true>,
) -> Answer<(StatusCode, Json<ConsoleLink>)> {
    if !plane.config().console.enabled {
        return Err(Failure::not_found(
            "the console is disabled on this node: set `console.enabled` to true",
        ));
    }
    let id = new.id.unwrap_or_default();
    if id.chars().count() > ID_CHARS_MAX {
        return Err(Failure::invalid(format!(
            "`id` must have at most {ID_CHARS_MAX} characters"
        )));
    }
    plane.refuse_when_stale(&caller).await?;
    let bearer = key(&headers)
        .ok()
        .flatten()
        .map(|key| Zeroizing::new(String::from_utf8_lossy(key).into_owned()));
    let mut credential = Credential {
        bearer,
        ..Credential::default()
    };
    presented.and_then(|Extension(presented)| credential.extensions.insert(presented));
    credential.extensions.insert(SignOuts::now(&plane));
    let now_ms = plane.console.app.environment.expiry_ms();
    let (path, expires_ms) =
        plane
            .console
            .pages
            .link(caller.principal.to_string(), credential, &id, now_ms);
    Ok((
        StatusCode::CREATED,
        Json(ConsoleLink {
            path: SecretText(path),
            expires_at: rfc3339_ms(expires_ms),
        }),
    ))
}
