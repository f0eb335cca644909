//! Links that sign in to the console.

use std::sync::Arc;

use axum::{Json, http::StatusCode};
use caxton_api::types::{ConsoleLink, NewConsoleLink, SecretText};
use caxton_capabilities::id::{ENTITY_BYTES_MAX, NAME_BYTES_MAX};
use caxton_console::Credential;
use zeroize::Zeroizing;

use super::SignOuts;
use crate::{
    authenticate::key,
    call::Call,
    convert::rfc3339_ms,
    credentials::Presented,
    plan::{Done, Plan},
    problem::{Answer, Failure},
};

/// The longest address of an entity.
const ID_CHARS_MAX: usize = 2 * (NAME_BYTES_MAX + 1) + ENTITY_BYTES_MAX;

pub(crate) async fn create_console_link(call: &Call) -> Answer<Plan<'_>> {
    let (context, caller) = (&call.context, &call.caller);
    let new: NewConsoleLink = call.body()?;
    if !context.config().console.enabled {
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
    context.refuse_when_stale(caller).await?;
    let bearer = key(call.headers())
        .ok()
        .flatten()
        .map(|key| Zeroizing::new(String::from_utf8_lossy(key).into_owned()));
    let mut credential = Credential {
        bearer,
        ..Credential::default()
    };
    if let Some(presented) = call.extension::<Arc<Presented>>() {
        credential.extensions.insert(Arc::clone(presented));
    }
    credential.extensions.insert(SignOuts::now(context));
    let operator = caller.principal.to_string();
    let effect = format!("creates a link that signs {operator} in to the console");
    Ok(Plan::new(effect, async move {
        let now_ms = context.console.app.environment.expiry_ms();
        let (path, expires_ms) = (context.console.pages).link(operator, credential, &id, now_ms);
        let link = ConsoleLink {
            path: SecretText(path),
            expires_at: rfc3339_ms(expires_ms),
        };
        Ok(Done::new(
            "link to the console",
            (StatusCode::CREATED, Json(link)),
        ))
    }))
}
