//! Entities: list, show and delete. Reading one does not activate it.
//!
//! An id is a query parameter, because clients and proxies normalize paths, and an id can be any text.
//!
//! A request about one entity runs on the node of its shard. One about several runs on the agent's node, whose gateway asks the others.

use std::sync::Arc;

use axum::{
    Json,
    http::{StatusCode, Uri},
};
use caxton_actors::{
    conversation::RESERVED,
    gateway::AgentPort,
    ports::{AgentRecord, EntityRecord, EntityRef, Ledger as _},
    shards::ListedEntity,
    timers::StoredTimers,
};
use caxton_api::{
    queries::{DeletedEntitiesQuery, EntitiesQuery, EntityQuery},
    types::{DeletedEntities, DryRun, Entity, Page, counted},
};
use caxton_capabilities::{Address, AgentId, EntityId, ResourceId};
use caxton_store::StoredLedger;
use serde::Deserialize;

use super::{
    access::erasure::contents,
    agents::{agent_record, lost_data},
    call::Call,
    convert::{count, rfc3339_ms},
    extract::{self, name, shown},
    ledgers::number,
    page::{LIMIT_MAX, limit, whole},
    permit::Permitted,
    plan::{Done, Plan},
    problem::{Answer, Failure},
    timers::port,
};

/// Most entities that one request examines. Each costs a decision of the policies.
pub(super) const EXAMINED_MAX: usize = 10_000;

/// Where an agent or an entity has its keys, timers and messages.
pub(super) struct Storage {
    /// For an entity, the record of its shard.
    pub(super) agent: AgentRecord,
    pub(super) entity: Option<(EntityId, EntityRecord)>,
    pub(super) ledger: StoredLedger,
    /// The id under which the ledger has them.
    pub(super) id: AgentId,
}

impl Storage {
    /// # Errors
    /// The agent or the entity does not exist.
    pub(super) async fn of(node: &Permitted, address: &Address) -> Answer<Self> {
        let agent = agent_record(node, address).await?;
        let ledger = node.ledger(agent.partition)?;
        let (id, entity) = match address.entity.clone() {
            None => (agent.id, None),
            Some(id) => {
                let entity = EntityRef {
                    agent: agent.id,
                    id,
                };
                let record = ledger
                    .entity(&entity)?
                    .filter(|record| record.deletion.is_none());
                let record = record.ok_or_else(|| unknown(address))?;
                (entity.key(), Some((entity.id, record)))
            }
        };
        Ok(Self {
            agent,
            entity,
            ledger,
            id,
        })
    }
}

/// Parses the parameter or field `entity`.
pub(super) fn entity_id(text: Option<&str>) -> Answer<Option<EntityId>> {
    text.map(|text| name("entity", text)).transpose()
}

/// The parameter `entity` of a request.
pub(super) fn entity_in(uri: &Uri) -> Answer<Option<EntityId>> {
    #[derive(Deserialize)]
    struct Named {
        entity: Option<String>,
    }
    entity_id(extract::query::<Named>(uri)?.entity.as_deref())
}

/// `agent ADDRESS` or `entity ADDRESS`.
pub(super) fn described(address: &Address) -> String {
    let kind = address.entity.as_ref().map_or("agent", |_| "entity");
    format!("{kind} {address}")
}

pub(super) fn unknown(address: &Address) -> Failure {
    Failure::not_found(format!("unknown entity `{address}`"))
        .command(format!("caxton entity list {}", address.without_entity()))
}

fn entity(node: &Permitted, port: &AgentPort, listed: &ListedEntity) -> Entity {
    let (id, record) = (&listed.id, &listed.record);
    let address = port.address.with_entity(id.clone());
    Entity {
        id: id.to_string(),
        address: address.to_string(),
        revoked: node.tree.trust.now().snapshot().is_revoked_entity(&address),
        created_at: rfc3339_ms(record.created_ms),
        used_at: rfc3339_ms(record.used_ms),
        active: listed.is_active,
        ..Entity::default()
    }
}

/// A part of the entities with a prefix.
#[derive(Default)]
struct Selection {
    /// Those to which the caller may do the action of the request.
    permitted: Vec<ListedEntity>,
    denied: u64,
    /// The last id that was examined, if more follow.
    next: Option<String>,
}

/// Finds up to `limit` permitted entities behind the id `after`.
async fn select(
    call: &Call,
    port: &Arc<AgentPort>,
    prefix: String,
    mut after: Option<String>,
    limit: usize,
) -> Answer<Selection> {
    let node = call.node()?;
    let (gateway, action) = (&node.tree.gateway, node.requested().action);
    let (mut selection, mut examined) = (Selection::default(), 0);
    // One more shows whether there is another page.
    let mut batch = limit.min(LIMIT_MAX) + 1;
    loop {
        let rows = gateway
            .list_entities(port, &prefix, after.as_deref(), batch)
            .await?;
        let is_last = rows.len() < batch;
        for row in rows {
            if selection.permitted.len() == limit || examined == EXAMINED_MAX {
                selection.next = after;
                return Ok(selection);
            }
            (after, examined) = (Some(row.id.to_string()), examined + 1);
            if row.record.deletion.is_some() {
                continue;
            }
            // SECURITY: a policy can deny single entities to callers whom it permits their agent.
            let resource = ResourceId::Agent(port.address.with_entity(row.id.clone()));
            if call.context.may_on(&call.caller, action, resource) {
                selection.permitted.push(row);
            } else {
                selection.denied += 1;
            }
            tokio::task::coop::consume_budget().await;
        }
        if is_last {
            return Ok(selection);
        }
        // Each batch is a request to all nodes, and many entities may be denied.
        batch = LIMIT_MAX;
    }
}

pub(crate) async fn list_entities(call: &Call) -> Answer<Json<Page<Entity>>> {
    let query: EntitiesQuery = call.query()?;
    let (limit, prefix) = (limit(query.limit)?, query.prefix.unwrap_or_default());
    let node = call.node()?;
    let port = port(node, &call.address("agent")?).await?;
    let Selection {
        permitted, next, ..
    } = select(call, &port, prefix, query.cursor, limit).await?;
    let items = permitted.iter().map(|listed| entity(node, &port, listed));
    Ok(Json(Page {
        next,
        ..whole(items.collect())
    }))
}

/// The entity that a request must name.
fn named(call: &Call) -> Answer<Address> {
    let EntityQuery { entity } = call.query()?;
    Ok(call.address("agent")?.with_entity(name("entity", &entity)?))
}

/// The number of keys that the program of an agent or entity sees.
pub(super) async fn key_count(ledger: &StoredLedger, id: AgentId) -> Answer<u64> {
    let (all, ledger) = (ledger.usage(id)?.keys, ledger.clone());
    // Timers, conversations and runs are keys too. The storage limit and the retention of runs bound them.
    let read = move || ledger.kv_keys(id, &RESERVED.to_string(), None, usize::MAX);
    let of_runtime = tokio::task::spawn_blocking(read)
        .await
        .map_err(|error| Failure::internal("reading the store was interrupted", &error))??;
    Ok(all.saturating_sub(count(of_runtime.len())))
}

pub(crate) async fn get_entity(call: &Call) -> Answer<Json<Entity>> {
    let (node, address) = (call.node()?, named(call)?);
    let (port, storage) = (
        port(node, &address).await?,
        Storage::of(node, &address).await?,
    );
    let (id, record) = storage.entity.ok_or_else(|| unknown(&address))?;
    let usage = storage.ledger.usage(storage.id)?;
    let keys = key_count(&storage.ledger, storage.id).await?;
    let active = port.active_entity(&id);
    let mailbox = active.as_ref().map_or(0, |active| active.queued().0);
    let listed = ListedEntity {
        id,
        record,
        is_active: active.is_some(),
    };
    let topics = (storage.agent.entity_topics.iter()).filter(|(_, id)| *id == listed.id);
    Ok(Json(Entity {
        node: Some(node.about.name.to_string()),
        partition: number(storage.agent.partition),
        topics: topics.map(|(topic, _)| topic.to_string()).collect(),
        keys: Some(keys),
        stored_bytes: Some(usage.bytes),
        timers: Some(StoredTimers::of(&storage.ledger, storage.id).count()?),
        waiting: Some(
            storage
                .ledger
                .waiting_count(storage.id)?
                .max(count(mailbox)),
        ),
        ..entity(node, &port, &listed)
    }))
}

/// Deletes entities with their traces and logs. Returns how many existed.
async fn delete(node: &Permitted, port: &Arc<AgentPort>, ids: Vec<EntityId>) -> Answer<u64> {
    let deleted = node.tree.gateway.delete_entities(port, ids).await;
    // Also after an error, because some may be deleted.
    contents::until_erased(node).await;
    Ok(deleted?)
}

pub(crate) async fn delete_entity(call: &Call) -> Answer<Plan<'_>> {
    let (node, address) = (call.node()?, named(call)?);
    let (port, storage) = (
        port(node, &address).await?,
        Storage::of(node, &address).await?,
    );
    let lost = lost_data(&storage.ledger, storage.id).await?;
    Ok(Plan::new(
        format!("deletes entity {address} with {lost}"),
        async move {
            let ids = Vec::from_iter(address.entity.clone());
            if delete(node, &port, ids).await? == 0 {
                return Err(unknown(&address));
            }
            Ok(Done::new(
                format!("entity with {lost}"),
                StatusCode::NO_CONTENT,
            ))
        },
    ))
}

pub(crate) async fn delete_entities(call: &Call) -> Answer<Plan<'_>> {
    let (node, address) = (call.node()?, call.address("agent")?);
    let query: DeletedEntitiesQuery = call.query()?;
    let limit = limit(query.limit.or(Some(LIMIT_MAX)))?;
    let limit = if call.is_dry_run { EXAMINED_MAX } else { limit };
    let scope = match (query.prefix.as_str(), query.all) {
        ("", true) => format!("of {address}"),
        // An empty prefix may be a variable that a script has not set.
        ("", false) | (_, true) => {
            return Err(Failure::invalid(
                "give either a `prefix` that is not empty, or `all=true`",
            ));
        }
        (prefix, false) => format!("of {address} with the prefix `{}`", shown(prefix)),
    };
    let port = port(node, &address).await?;
    let selection = select(call, &port, query.prefix, query.cursor, limit).await?;
    Ok(Plan::shown_as(deletion(&selection, &scope), async move {
        let Selection {
            permitted,
            denied,
            next,
        } = selection;
        let ids = permitted.into_iter().map(|listed| listed.id).collect();
        let deleted = delete(node, &port, ids).await?;
        let response = Json(DeletedEntities {
            deleted,
            denied,
            next,
        });
        Ok(match deleted {
            0 => Done::without_event(response),
            _ => Done::new(format!("{} {scope}", counted(deleted, "entity")), response),
        })
    }))
}

/// The effect of deleting a selection and the parts that follow it.
fn deletion(selection: &Selection, scope: &str) -> DryRun {
    let denied = match selection.denied {
        0 => String::new(),
        denied => format!(
            "; policies deny the deletion of {}",
            counted(denied, "entity")
        ),
    };
    if selection.permitted.is_empty() && selection.next.is_none() {
        return DryRun::unchanged(&format!("there is no entity {scope} to delete{denied}"));
    }
    let bound = selection.next.as_ref().map_or("", |_| "at least ");
    let entities = counted(selection.permitted.len(), "entity");
    DryRun::new(format!(
        "deletes {bound}{entities} {scope}, with keys and timers; durable messages that wait become dead letters{denied}"
    ))
}
