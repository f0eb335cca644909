//! Converts requests for Cedar. Types are correct by construction; tests check them against the schema.
//!
//! SECURITY: for Cedar, an entity of an agent is that agent, so that each `forbid` about the agent applies to it. Its id is in the
//! context and not an attribute, because principal and resource can be two entities of one agent.

use std::{
    collections::{HashMap, HashSet},
    sync::LazyLock,
};

use caxton_capabilities::{
    ExternalKind, Name, PolicyAction, PolicyRequest, PolicyResource, PrincipalFacts, PrincipalId,
    ResourceId, Role, TenantId,
};
use cedar_policy::{
    Context, Entities, Entity, EntityId, EntityTypeName, EntityUid, Request, RestrictedExpression,
};

use crate::{
    clock::{Zones, wall},
    directory::Directory,
    reads::{Reads, Sight},
    schema::{Kind, PrincipalKind, groups_of, role_of},
};

/// A request could not be converted for Cedar. It is denied. The cause is a bug, or a time outside the calendar's
/// range.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the request could not be converted for Cedar")]
pub(crate) struct ConvertError;

static TYPES: LazyLock<Vec<EntityTypeName>> = LazyLock::new(|| {
    let names = Kind::ALL.iter().map(|kind| kind.as_str());
    names
        .chain(["Action"])
        .map(|name| {
            name.parse()
                .expect("the names of kinds are Cedar's identifiers")
        })
        .collect()
});

fn uid_at(at: usize, id: &str) -> Result<EntityUid, ConvertError> {
    let of = TYPES.get(at).ok_or(ConvertError)?;
    Ok(EntityUid::from_type_name_and_id(
        of.clone(),
        EntityId::new(id),
    ))
}

pub(crate) fn uid(kind: Kind, id: &str) -> Result<EntityUid, ConvertError> {
    uid_at(kind as usize, id)
}

fn action_uid(id: &str) -> Result<EntityUid, ConvertError> {
    uid_at(Kind::ALL.len(), id)
}

pub(crate) fn principal_uid(id: &PrincipalId) -> Result<EntityUid, ConvertError> {
    match id {
        PrincipalId::Agent(address) => uid(Kind::Agent, &address.without_entity().to_string()),
        PrincipalId::Operator(name) => uid(Kind::Operator, name.as_str()),
        PrincipalId::ApiKey(name) => uid(Kind::ApiKey, name.as_str()),
        PrincipalId::Node => uid(Kind::Node, "node"),
    }
}

pub(crate) fn resource_uid(id: &ResourceId) -> Result<EntityUid, ConvertError> {
    let kind = Kind::of(id);
    match id {
        ResourceId::Agent(address) | ResourceId::Deployment(address) => {
            uid(kind, &address.without_entity().to_string())
        }
        ResourceId::Tenant(tenant) => uid(kind, tenant.as_str()),
        ResourceId::Node(name) => uid(kind, name.as_ref().map_or("node", Name::as_str)),
        ResourceId::External(ExternalKind::Origin, _, origin) => uid(kind, origin),
        ResourceId::External(_, tenant, name) => uid(kind, &format!("{tenant}/{name}")),
        ResourceId::Cluster => uid(kind, "cluster"),
        ResourceId::AuditLog => uid(kind, "audit"),
        ResourceId::Policy(name)
        | ResourceId::Operator(name)
        | ResourceId::ApiKey(name)
        | ResourceId::Group(name) => uid(kind, name.as_str()),
        ResourceId::Token(id) | ResourceId::Certificate(id) | ResourceId::Message(_, id) => {
            uid(kind, id)
        }
    }
}

/// The request for Cedar, with the part of the context that policies read, and its entities.
pub(crate) fn to_cedar(
    request: &PolicyRequest,
    sight: &Sight,
    zones: &Zones,
    directory: &Directory,
) -> Result<(Request, Entities), ConvertError> {
    to_cedar_with(request, Vec::new(), sight, zones, directory)
}

/// Attributes of the context, by name.
pub(crate) type Attributes = Vec<(&'static str, RestrictedExpression)>;

/// The same for an approval rule, with the facts of a call in the context.
pub(crate) fn to_cedar_with(
    request: &PolicyRequest,
    call: Attributes,
    sight: &Sight,
    zones: &Zones,
    directory: &Directory,
) -> Result<(Request, Entities), ConvertError> {
    let principal = principal_uid(&request.principal.id)?;
    let resource = resource_uid(&request.resource.id)?;
    let action = action_uid(request.action.as_str())?;
    let context = context(request, call, sight, zones)?;
    let mut entities = entities(request, &principal, &resource, &action)?;
    if sight.others {
        if principal != resource
            && let Some(facts) = directory.member(&request.resource.id)
        {
            entities.pop();
            let (tenant, owner) = (request.resource.tenant(), request.resource.owner.as_ref());
            let kind = Kind::of(&request.resource.id);
            let entity = principal_entity(&resource, kind, tenant, owner, &facts)?;
            entities.push(entity);
        }
        directory.complete(&mut entities, request, sight)?;
    }
    let entities = Entities::from_entities(entities, None).map_err(|_error| ConvertError)?;
    let request = Request::new(principal, action, resource, context, None);
    // Cannot fail without a schema; if that changes, the request is denied.
    Ok((request.map_err(|_error| ConvertError)?, entities))
}

fn entities(
    request: &PolicyRequest,
    principal: &EntityUid,
    resource: &EntityUid,
    action: &EntityUid,
) -> Result<Vec<Entity>, ConvertError> {
    let who = &request.principal;
    let mut tenant = who.tenant();
    let mut owner = who.owner.as_ref();
    let is_itself = principal == resource;
    if is_itself {
        // Principal and resource are one entity: the facts of both are merged.
        tenant = tenant.or_else(|| request.resource.tenant());
        owner = owner.or(request.resource.owner.as_ref());
    }
    let kind = PrincipalKind::of(&who.id).kind();
    let mut all = vec![
        action_entity(action, request.action)?,
        principal_entity(principal, kind, tenant, owner, &who.facts)?,
    ];
    if !is_itself {
        all.push(resource_entity(resource, &request.resource)?);
    }
    Ok(all)
}

fn action_entity(uid: &EntityUid, action: PolicyAction) -> Result<Entity, ConvertError> {
    let groups: Result<HashSet<_>, _> = groups_of(action).map(action_uid).collect();
    Ok(Entity::new_no_attrs(uid.clone(), groups?))
}

pub(crate) fn principal_entity(
    uid: &EntityUid,
    kind: Kind,
    tenant: Option<&TenantId>,
    owner: Option<&Name>,
    facts: &PrincipalFacts,
) -> Result<Entity, ConvertError> {
    let mut attributes = belongings(tenant, owner)?;
    if matches!(kind, Kind::Operator | Kind::ApiKey) {
        roles(&mut attributes, facts)?;
    }
    if kind.has("name") {
        let name = RestrictedExpression::new_string(uid.id().unescaped().to_owned());
        attributes.insert("name".to_owned(), name);
    }
    let groups = facts
        .groups
        .iter()
        .map(|group| self::uid(Kind::Group, group));
    let held = facts
        .roles
        .iter()
        .map(|role| self::uid(Kind::Role, role.as_str()));
    let parents: Result<Vec<_>, _> = groups.chain(held).collect();
    let tags = facts.attributes.iter().map(|(name, value)| {
        let value = RestrictedExpression::new_string(value.to_string());
        (name.to_string(), value)
    });
    Entity::new_with_tags(uid.clone(), attributes, parents?, tags).map_err(|_error| ConvertError)
}

fn roles(
    attributes: &mut HashMap<String, RestrictedExpression>,
    facts: &PrincipalFacts,
) -> Result<(), ConvertError> {
    for role in Role::ALL {
        let held = facts.tenant_roles.iter().filter(|(held, _)| held == role);
        let tenants: Result<Vec<_>, _> = held.map(|(_, tenant)| tenant_value(tenant)).collect();
        let tenants = RestrictedExpression::new_set(tenants?);
        attributes.insert(role_of(*role).to_owned(), tenants);
    }
    Ok(())
}

fn resource_entity(uid: &EntityUid, resource: &PolicyResource) -> Result<Entity, ConvertError> {
    if matches!(resource.id, ResourceId::Group(_)) {
        // The schema gives a group neither tenant nor owner.
        return Ok(Entity::new_no_attrs(uid.clone(), HashSet::new()));
    }
    let (kind, owner) = (Kind::of(&resource.id), resource.owner.as_ref());
    // For policies that read roles of a resource, `to_cedar` adds those of the directory.
    let facts = PrincipalFacts::default();
    principal_entity(uid, kind, resource.tenant(), owner, &facts)
}

pub(crate) fn belongings(
    tenant: Option<&TenantId>,
    owner: Option<&Name>,
) -> Result<HashMap<String, RestrictedExpression>, ConvertError> {
    let mut attributes = HashMap::new();
    if let Some(tenant) = tenant {
        attributes.insert("tenant".to_owned(), tenant_value(tenant)?);
    }
    if let Some(owner) = owner {
        let owner = uid(Kind::Operator, owner.as_str())?;
        attributes.insert(
            "owner".to_owned(),
            RestrictedExpression::new_entity_uid(owner),
        );
    }
    Ok(attributes)
}

/// A tenant is its own tenant.
pub(crate) fn tenant_entity(uid: &EntityUid, owner: Option<&Name>) -> Result<Entity, ConvertError> {
    let mut attributes = belongings(None, owner)?;
    let own = RestrictedExpression::new_entity_uid(uid.clone());
    attributes.insert("tenant".to_owned(), own);
    Entity::new(uid.clone(), attributes, HashSet::new()).map_err(|_error| ConvertError)
}

fn tenant_value(tenant: &TenantId) -> Result<RestrictedExpression, ConvertError> {
    let uid = uid(Kind::Tenant, tenant.as_str())?;
    Ok(RestrictedExpression::new_entity_uid(uid))
}

fn context(
    request: &PolicyRequest,
    call: Attributes,
    sight: &Sight,
    zones: &Zones,
) -> Result<Context, ConvertError> {
    if sight.reads.is_empty() && call.is_empty() {
        return Ok(Context::empty());
    }
    let mut pairs = circumstances(request, sight.reads);
    pairs.extend(call);
    if sight.reads.has("clock") {
        pairs.push(("clock", clocks(request.context.now_ms, sight, zones)?));
    }
    let pairs = pairs
        .into_iter()
        .map(|(name, value)| (name.to_owned(), value));
    Context::from_pairs(pairs).map_err(|_error| ConvertError)
}

/// The known facts of the context that policies read, without the clocks.
fn circumstances(request: &PolicyRequest, reads: Reads) -> Attributes {
    let text = |text: &str| RestrictedExpression::new_string(text.to_owned());
    let number = RestrictedExpression::new_long;
    let address = |address: &std::net::IpAddr| RestrictedExpression::new_ip(address.to_string());
    let network = |(address, bits)| RestrictedExpression::new_ip(format!("{address}/{bits}"));
    let entity = match &request.resource.id {
        ResourceId::Agent(address) => address.entity.as_ref(),
        _ => None,
    };
    let sender_entity = match &request.principal.id {
        PrincipalId::Agent(address) => address.entity.as_ref(),
        _ => None,
    };
    let context = &request.context;
    let destination = context.destination.as_ref();
    let known = [
        ("time", Some(number(context.now_ms))),
        ("device", context.device.as_ref().map(device)),
        ("address", context.address.as_ref().map(address)),
        ("risk", context.risk.map(|risk| number(risk.into()))),
        (
            "classification",
            context.classification.as_deref().map(text),
        ),
        ("performative", context.performative.as_deref().map(text)),
        ("size", context.size_bytes.map(|size| number(size.into()))),
        ("dst_ip", destination.map(|to| address(&to.address))),
        ("dst_port", destination.map(|to| number(to.port.into()))),
        ("protocol", destination.map(|to| text(&to.protocol))),
        ("network", context.network.map(network)),
        ("entity", entity.map(|id| text(id.as_str()))),
        ("sender_entity", sender_entity.map(|id| text(id.as_str()))),
    ];
    let known = known
        .into_iter()
        .filter_map(|(name, value)| value.map(|value| (name, value)));
    known.filter(|(name, _)| reads.has(name)).collect()
}

fn device(device: &caxton_capabilities::Device) -> RestrictedExpression {
    let text = |text: &str| RestrictedExpression::new_string(text.to_owned());
    let flag = RestrictedExpression::new_bool;
    let fields = [
        ("os", text(&device.os)),
        ("posture", text(&device.posture)),
        ("version", text(&device.version)),
        ("client", text(&device.client)),
        ("disk_encrypted", flag(device.disk_encrypted)),
        ("screen_lock", flag(device.screen_lock)),
    ];
    let fields = fields.map(|(name, value)| (name.to_owned(), value));
    RestrictedExpression::new_record(fields).expect("the fields have different names")
}

fn clocks(now_ms: i64, sight: &Sight, zones: &Zones) -> Result<RestrictedExpression, ConvertError> {
    let mut shown = Vec::new();
    for (name, zone) in zones.iter() {
        if !sight.all_zones && !sight.zones.contains(name) {
            continue;
        }
        let wall = wall(zone, now_ms).ok_or(ConvertError)?;
        let weekday = RestrictedExpression::new_string(wall.weekday.to_owned());
        let minute = RestrictedExpression::new_long(wall.minute);
        let clock = [("weekday", weekday), ("minute", minute)];
        let clock = clock.map(|(name, value)| (name.to_owned(), value));
        let clock = RestrictedExpression::new_record(clock).map_err(|_error| ConvertError)?;
        shown.push((name.to_owned(), clock));
    }
    RestrictedExpression::new_record(shown).map_err(|_error| ConvertError)
}
