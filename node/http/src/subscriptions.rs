//! Subscriptions that programs have made: lists those of entities, and cancels one. They outlast the version, which may
//! no longer know them.

use std::collections::BTreeMap;

use axum::{Json, http::StatusCode};
use caxton_actors::{ports::Ledger as _, registry::RegistryError};
use caxton_api::{
    codes,
    queries::{EntitySubscriptionsQuery, SubscriptionQuery},
    types::{DryRun, EntitySubscription, Page},
};
use caxton_capabilities::{PolicyAction, Reason, ResourceId, TenantId, Topic};
use futures_util::future::ready;

use super::{
    call::Call,
    entities::{Storage, described},
    extract::name,
    page::{limit, page},
    plan::{Done, Plan},
    problem::{Answer, Failure},
    timers::port,
};

pub(crate) async fn list_entity_subscriptions(
    call: &Call,
) -> Answer<Json<Page<EntitySubscription>>> {
    let (node, query): (_, EntitySubscriptionsQuery) = (call.node()?, call.query()?);
    let (tenant, limit): (TenantId, _) = (call.name("tenant")?, limit(query.limit)?);
    let only: Option<Topic> = query.topic.map(|text| name("topic", &text)).transpose()?;
    let cursor_of = |one: &EntitySubscription| format!("{} {}", one.topic, one.entity);
    let (after, mut found) = (query.cursor.unwrap_or_default(), BTreeMap::new());
    let mut shards = call.context.routes().units();
    shards.retain(|port| port.address.tenant == tenant && port.address.shard.is_some());
    for shard in shards {
        let record = match node.tree.registry.get(shard.address.clone()).await {
            // It was removed or has moved just now.
            Err(RegistryError::Unknown(_)) => continue,
            record => record?,
        };
        for (topic, id) in record.entity_topics {
            let address = shard.address.with_entity(id);
            let one = EntitySubscription {
                topic: topic.to_string(),
                entity: address.to_string(),
            };
            let cursor = cursor_of(&one);
            if cursor > after && only.as_ref().is_none_or(|only| *only == topic) {
                found.insert(cursor, (ResourceId::Agent(address), one));
            }
        }
    }
    // SECURITY: a policy can deny single entities to callers who may read their tenant.
    let may_read = |id| call.context.may_on(&call.caller, PolicyAction::Read, id);
    let permitted = (found.into_values()).filter_map(|(id, one)| may_read(id).then_some(one));
    Ok(Json(page(
        permitted.take(limit + 1).collect(),
        limit,
        cursor_of,
    )))
}

pub(crate) async fn cancel_subscription(call: &Call) -> Answer<Plan<'_>> {
    let (node, address) = (call.node()?, call.agent_or_entity()?);
    let topic: Topic = name("topic", &call.query::<SubscriptionQuery>()?.topic)?;
    let port = port(node, &address).await?;
    if address.entity.is_none() && port.version().triggers.topics.contains(&topic) {
        let detail = format!(
            "topic `{topic}` is part of the agent's deployment: deploy it without this topic"
        );
        return Err(Failure::new(codes::CONFLICT, detail));
    }
    let subscription = format!("subscription to topic `{topic}`");
    let unknown =
        Failure::not_found(format!("unknown {subscription}")).reason(Reason::UnknownSubscription);
    let effect = DryRun::new(format!(
        "cancels the {subscription} of {}",
        described(&address)
    ));
    let Storage { entity, ledger, .. } = Storage::of(node, &address).await?;
    let exists = match entity {
        Some((id, _)) => ledger
            .entity_topics(port.id)?
            .contains(&(topic.clone(), id)),
        None => port.subscribed().contains(&topic),
    };
    let preview = ready(
        exists
            .then_some(Json(effect))
            .ok_or_else(|| unknown.clone()),
    );
    Ok(Plan::with_preview(preview, async move {
        let gateway = &node.tree.gateway;
        let is_cancelled = match address.entity {
            Some(entity) => gateway.unsubscribe_entity(&port, entity, &topic).await?,
            None => gateway.unsubscribe(&port, &topic).await?,
        };
        if !is_cancelled {
            return Err(unknown);
        }
        let _repeated_on_failure = node
            .tree
            .registry
            .list_subscriptions(port.address.clone())
            .await;
        Ok(Done::new(subscription, StatusCode::NO_CONTENT))
    }))
}
