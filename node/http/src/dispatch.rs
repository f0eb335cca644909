//! The one way from an authenticated request to its response: authorize it as its row says, run its handler, and show
//! or commit the plan of a change.

use std::sync::Arc;

use axum::{
    extract::{Request, State},
    response::Response,
};
use caxton_api::operations::{Access, Effect, Responder, Target};
use caxton_capabilities::{Reason, ResourceId};
use serde::Deserialize;

use crate::{
    call::Call,
    dry_run, external,
    extract::{self, name, shown},
    permit::HandlerContext,
    problem::{Answer, Failure},
    routes,
};

/// The parameters of a query that name a resource.
#[derive(Deserialize)]
struct Named {
    tenant: Option<String>,
    key: Option<String>,
    prefix: Option<String>,
}

pub(crate) async fn dispatch(
    State(context): State<Arc<HandlerContext>>,
    request: Request,
) -> Answer<Response> {
    let mut call = Call::read(context, request).await?;
    authorize(&mut call).await?;
    let call = &call;
    if call.operation.responder == Responder::Node {
        refuse_other_node(call)?;
    }
    match call.operation.effect {
        Effect::Read | Effect::Message => routes::respond(call).await,
        // Boxed, so that messages do not pay for its size.
        Effect::Change(_) => Box::pin(call.carry_out(routes::plan(call).await?)).await,
    }
}

async fn authorize(call: &mut Call) -> Answer<()> {
    match call.operation.access {
        Access::Action(action, target) => {
            let id = resource(call, target)?;
            call.permit(action, id).await?;
        }
        Access::Filtered(_) => {
            call.context.refuse_when_stale(&call.caller).await?;
            call.keep(call.context.seen(&call.caller));
        }
        Access::Authenticated => drop(call.keep(call.context.seen(&call.caller))),
        // The handler has no access to the node until it has asked for a permit.
        Access::Public | Access::OneOf(_) => {}
    }
    Ok(())
}

fn resource(call: &mut Call, target: Target) -> Answer<ResourceId> {
    Ok(match target {
        Target::Node => ResourceId::Node(None),
        Target::Cluster => ResourceId::Cluster,
        Target::AuditLog => ResourceId::AuditLog,
        Target::Agent => ResourceId::Agent(call.address("agent")?),
        Target::AgentOrEntity => ResourceId::Agent(call.agent_or_entity()?),
        Target::AgentKeys => {
            name_key(call)?;
            ResourceId::Agent(call.agent_or_entity()?)
        }
        Target::Tenant => ResourceId::Tenant(call.name("tenant")?),
        Target::TenantOrNode => match extract::query::<Named>(call.uri())?.tenant {
            Some(tenant) => ResourceId::Tenant(name("tenant", &tenant)?),
            None => ResourceId::Node(None),
        },
        Target::Operator => ResourceId::Operator(call.name("operator")?),
        Target::Policy => ResourceId::Policy(call.name("policy")?),
        Target::Group => ResourceId::Group(call.name("group")?),
        Target::External(kind) => external::resource(kind, &call.address(kind.as_str())?),
    })
}

/// Puts the key into the action of every audit event of the request. It replaces the path, which would leave little room
/// for it; the event names the agent as its resource.
fn name_key(call: &mut Call) -> Answer<()> {
    let Named { key, prefix, .. } = extract::query(call.uri())?;
    let key = key.unwrap_or_else(|| prefix.unwrap_or_default() + "*");
    let mark = if call.is_dry_run { dry_run::MARK } else { "" };
    let method = call.operation.method.as_str();
    call.caller.origin.operation = format!("{method}{mark} kv {}", shown(&key));
    Ok(())
}

/// Refuses the name of another node: the request would have been forwarded to a known one.
fn refuse_other_node(call: &Call) -> Answer<()> {
    let (name, own) = (call.text("node"), &call.node()?.about.name);
    if name == own.as_str() {
        return Ok(());
    }
    let detail = format!("unknown node `{}`; this node is `{own}`", shown(name));
    Err(Failure::not_found(detail).reason(Reason::UnknownNode))
}
