//! Entities: list, show and delete. Reading one does not activate it.
//!
//! An id is a query parameter, because clients and proxies normalize paths, and an id can be any text.

use std::sync::Arc;

use axum::{Json, http::StatusCode};
use caxton_actors::{
    conversation::RESERVED,
    gateway::AgentPort,
    ports::{AgentRecord, EntityRecord, EntityRef, Ledger as _},
    timers::StoredTimers,
};
use caxton_api::{
    queries::{DeletedEntitiesQuery, EntitiesQuery, EntityQuery},
    types::{DeletedEntities, DryRun, Entity, Page, counted},
};
use caxton_capabilities::{Address, AgentId, EntityId, ResourceId};
use caxton_store::StoredLedger;

use super::{
    agents::{agent_record, lost_data},
    call::Call,
    convert::{count, rfc3339_ms},
    extract::{name, shown},
    page::{LIMIT_MAX, limit, whole},
    permit::Permitted,
    plan::{Done, Plan},
    problem::{Answer, Failure},
    timers::port,
};

/// Most entities that one request examines. Each costs a decision of the policies.
const EXAMINED_MAX: usize = 10_000;

/// Where an agent or an entity has its keys, timers and messages.
pub(super) struct Storage {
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

/// `agent ADDRESS` or `entity ADDRESS`.
pub(super) fn described(address: &Address) -> String {
    let kind = address.entity.as_ref().map_or("agent", |_| "entity");
    format!("{kind} {address}")
}

fn unknown(address: &Address) -> Failure {
    Failure::not_found(format!("unknown entity `{address}`"))
        .command(format!("caxton entity list {}", address.without_entity()))
}

fn entity(node: &Permitted, port: &AgentPort, id: &EntityId, record: &EntityRecord) -> Entity {
    let address = port.address.with_entity(id.clone());
    Entity {
        id: id.to_string(),
        address: address.to_string(),
        revoked: node.tree.trust.now().snapshot().is_revoked_entity(&address),
        created_at: rfc3339_ms(record.created_ms),
        used_at: rfc3339_ms(record.used_ms),
        active: port.active_entity(id).is_some(),
        ..Entity::default()
    }
}

/// A part of the entities with a prefix.
#[derive(Default)]
struct Selection {
    /// Those to which the caller may do the action of the request.
    permitted: Vec<(EntityId, EntityRecord)>,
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
    let (node, port) = (call.node()?, Arc::clone(port));
    let (ledger, action) = (node.ledger(port.home.partition())?, node.requested().action);
    let (context, caller) = (Arc::clone(&call.context), call.caller.clone());
    let read = move || {
        let (mut selection, mut examined) = (Selection::default(), 0);
        loop {
            let rows = ledger.entities(port.id, &prefix, after.as_deref(), limit + 1)?;
            let is_last = rows.len() <= limit;
            for (id, record) in rows {
                if selection.permitted.len() == limit || examined == EXAMINED_MAX {
                    selection.next = after;
                    return Ok(selection);
                }
                (after, examined) = (Some(id.to_string()), examined + 1);
                if record.deletion.is_some() {
                    continue;
                }
                // SECURITY: a policy can deny single entities to callers whom it permits their agent.
                let resource = ResourceId::Agent(port.address.with_entity(id.clone()));
                if context.may_on(&caller, action, resource) {
                    selection.permitted.push((id, record));
                } else {
                    selection.denied += 1;
                }
            }
            if is_last {
                return Ok(selection);
            }
        }
    };
    tokio::task::spawn_blocking(read)
        .await
        .map_err(|error| Failure::internal("reading the store was interrupted", &error))?
}

pub(crate) async fn list_entities(call: &Call) -> Answer<Json<Page<Entity>>> {
    let query: EntitiesQuery = call.query()?;
    let (limit, prefix) = (limit(query.limit)?, query.prefix.unwrap_or_default());
    let node = call.node()?;
    let port = port(node, &call.address("agent")?).await?;
    let Selection {
        permitted, next, ..
    } = select(call, &port, prefix, query.cursor, limit).await?;
    let items = permitted
        .iter()
        .map(|(id, record)| entity(node, &port, id, record));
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

pub(crate) async fn get_entity(call: &Call) -> Answer<Json<Entity>> {
    let (node, address) = (call.node()?, named(call)?);
    let (port, storage) = (
        port(node, &address).await?,
        Storage::of(node, &address).await?,
    );
    let (id, record) = storage.entity.ok_or_else(|| unknown(&address))?;
    let usage = storage.ledger.usage(storage.id)?;
    // Timers and conversations are keys too. The entity's storage limit bounds them.
    let (ledger, key) = (storage.ledger.clone(), storage.id);
    let read = move || ledger.kv_keys(key, &RESERVED.to_string(), None, usize::MAX);
    let of_runtime = tokio::task::spawn_blocking(read)
        .await
        .map_err(|error| Failure::internal("reading the store was interrupted", &error))??;
    let mailbox = port
        .active_entity(&id)
        .map_or(0, |active| active.queued().0);
    Ok(Json(Entity {
        keys: Some(usage.keys.saturating_sub(count(of_runtime.len()))),
        stored_bytes: Some(usage.bytes),
        timers: Some(StoredTimers::of(&storage.ledger, storage.id).count()?),
        waiting: Some(
            storage
                .ledger
                .waiting_count(storage.id)?
                .max(count(mailbox)),
        ),
        ..entity(node, &port, &id, &record)
    }))
}

pub(crate) async fn delete_entity(call: &Call) -> Answer<Plan<'_>> {
    let (node, address) = (call.node()?, named(call)?);
    let (port, storage) = (
        port(node, &address).await?,
        Storage::of(node, &address).await?,
    );
    let lost = lost_data(&storage.ledger, storage.id)?;
    Ok(Plan::new(
        format!("deletes entity {address} with {lost}"),
        async move {
            let ids = Vec::from_iter(address.entity.clone());
            if node.tree.gateway.delete_entities(&port, ids).await? == 0 {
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
        let ids = permitted.into_iter().map(|(id, _)| id).collect();
        let deleted = node.tree.gateway.delete_entities(&port, ids).await?;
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
