//! Holds back the response to a deployment until this node knows where the agent's entities run. Other nodes have created
//! their shards, and the client may send to an entity next.

use axum::{body::to_bytes, response::Response};
use caxton_api::{codes, types::Deployed};
use caxton_capabilities::Address;

use super::{everywhere::RESPONSE_BYTES_MAX, locations::Locations};
use crate::problem::{Answer, Failure};

/// Returns the response unchanged.
pub(super) async fn until_routed(
    locations: &Locations,
    agent: &Address,
    response: Response,
) -> Answer<Response> {
    if !response.status().is_success() {
        return Ok(response);
    }
    let (head, body) = response.into_parts();
    let body = to_bytes(body, RESPONSE_BYTES_MAX).await.map_err(|error| {
        let detail = "the deployment has succeeded, but its response was lost";
        Failure::new(codes::NO_ANSWER, detail).because(&error)
    })?;
    let has_entities = serde_json::from_slice::<Deployed>(&body)
        .is_ok_and(|deployed| !deployed.dry_run && deployed.agent.entities.is_some());
    if has_entities {
        locations.until_shards_found(agent).await;
    }
    Ok(Response::from_parts(head, body.into()))
}
