//! The agent card, by which a client finds the address and the abilities of an agent.

use axum::response::Response;
use caxton_api::{
    codes,
    paths::{self, fill},
    types::Card,
};
use serde_json::json;

use crate::agents::{
    Request,
    response::{self, Refusal},
};

/// The card of the agent in the path.
pub(super) async fn described(request: &Request) -> Result<Card, Refusal> {
    let [tenant, agent] = &request.agent;
    let card = request.client().card(tenant, agent).await?;
    if card.description.is_none() {
        let reason =
            format!("agent `{tenant}/{agent}` has no description: deploy it with --description");
        return Err(Refusal::new(codes::NOT_FOUND, reason));
    }
    Ok(card)
}

pub(crate) async fn named(request: Request) -> Response {
    respond(&request, described(&request).await)
}

/// For clients that know only the address of a node.
pub(crate) async fn only(request: Request) -> Response {
    let cards = request
        .client()
        .all_cards(|card| card.description.is_some().then_some(card))
        .await;
    let only = cards.and_then(|cards| match <[Card; 1]>::try_from(cards) {
        Ok([card]) => Ok(card),
        Err(cards) => Err(Refusal::new(
            codes::NOT_FOUND,
            format!("the caller may send to {} agents with a description: use the address /a2a/TENANT/AGENT", cards.len()),
        )),
    });
    respond(&request, only)
}

fn respond(request: &Request, card: Result<Card, Refusal>) -> Response {
    let card = match card {
        Ok(card) => card,
        Err(refusal) => {
            return refusal.respond(&json!({ "code": refusal.code, "detail": refusal.message }));
        }
    };
    let url = request.base_url.clone() + &fill(paths::A2A, &[&card.tenant, &card.name]);
    let input = if card.input_schema.is_some() {
        "application/json"
    } else {
        "text/plain"
    };
    let document = json!({
        "name": card.name,
        "description": card.description,
        "version": card.version.to_string(),
        "supportedInterfaces": [{ "url": url, "protocolBinding": "JSONRPC", "protocolVersion": "1.0" }],
        "capabilities": { "streaming": true, "pushNotifications": false },
        "securitySchemes": { "bearer": { "httpAuthSecurityScheme": { "scheme": "Bearer" } } },
        "securityRequirements": [{ "schemes": { "bearer": { "list": [] } } }],
        "defaultInputModes": [input],
        "defaultOutputModes": ["text/plain", "application/json"],
        "skills": [{ "id": card.name, "name": card.name, "description": card.description, "tags": [card.tenant] }],
    });
    response::json(200, &document)
}
