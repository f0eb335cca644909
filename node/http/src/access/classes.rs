//! The classes of agents, and of the messages that operators send them.

use std::sync::Arc;

use axum::http::StatusCode;
use caxton_access::state::ChangeError;
use caxton_api::{codes, types::Classify};
use caxton_capabilities::{
    Address, AgentClass, Classification, ExternalKind, PolicyAction, PrincipalId, Reason, Refusal,
    ResourceId,
};

use crate::{
    call::Call,
    extract::Caller,
    permit::{HandlerContext, RequestedAction},
    plan::{Edit, Plan},
    problem::{Answer, Failure},
};

pub(crate) async fn classify_agent(call: &Call) -> Answer<Plan<'_>> {
    let (agent, body): (_, Classify) = (call.address("agent")?, call.body()?);
    let holds: Classification = body.classification.parse()?;
    let lower = declared(body.declassifies_to.as_deref())?;
    if let Some(lower) = lower.filter(|lower| *lower >= holds) {
        return Err(Failure::invalid(format!(
            "an agent declassifies to a lower class, and {lower} is not below {holds}"
        )));
    }
    let class = AgentClass {
        holds,
        sends: lower.unwrap_or(holds),
    };
    let before = call.context.access().classes.get(&agent).copied();
    let was = before.map_or_else(String::new, |before| {
        format!("; it was {}", described(before))
    });
    let effect = format!("classifies {agent} as {}{was}", described(class));
    let mut key = None;
    if holds == Classification::Restricted
        && call.context.access().tenant_key(&agent.tenant).is_none()
    {
        let node = call.node()?;
        let new = node.external.new_tenant_key(&agent.tenant, call.is_dry_run);
        key = new.await.map_err(|error| {
            let text = format!(
                "restricted content is encrypted with a key of its tenant, which node `{}` cannot seal: {error}",
                node.about.name
            );
            Failure::new(codes::CONFLICT, text).remedy("give all nodes the same `secrets.key_file`")
        })?;
    }
    let level = call.level(PolicyAction::TenantAdmin)?;
    let edit = Edit::new(effect, move |access| {
        access.refuse_deleting(&agent.tenant)?;
        if access.tenant_key(&agent.tenant).is_none() {
            match key {
                Some((name, row)) => access.tenant_keys.insert(name, row),
                // The tenant was deleted and created again meanwhile.
                None if holds == Classification::Restricted && !call.is_dry_run => {
                    let name = agent.tenant.to_string();
                    return Err(ChangeError::Changed {
                        kind: "tenant",
                        name,
                    });
                }
                None => {}
            }
        }
        access.classify(&agent, class, level)
    });
    Ok(edit.respond(|| Ok(StatusCode::NO_CONTENT)))
}

impl HandlerContext {
    /// The class that policies see in a request: that of a secret, else that of what an agent sends, else that of the resource.
    pub(super) fn class_of_request(
        &self,
        principal: &PrincipalId,
        resource: &ResourceId,
    ) -> Option<Arc<str>> {
        match (principal, resource) {
            (PrincipalId::Agent(agent), _)
                if !matches!(resource, ResourceId::External(ExternalKind::Secret, ..)) =>
            {
                Some(self.class_of(agent)?.sends.as_str().into())
            }
            _ => self.classification(resource),
        }
    }
}

pub(super) fn described(class: AgentClass) -> String {
    if class.declassifies() {
        format!("{}, declassifying to {}", class.holds, class.sends)
    } else {
        class.holds.to_string()
    }
}

/// The class that a request names, if any.
pub(crate) fn declared(word: Option<&str>) -> Answer<Option<Classification>> {
    Ok(word.map(str::parse).transpose()?)
}

/// Refuses content of a higher class than its receiver's. SECURITY: call it after the permit, or it tells strangers the class.
pub(crate) async fn refuse_lower_receiver(
    context: &HandlerContext,
    caller: &Caller,
    class: Option<Classification>,
    receiver: &Address,
) -> Answer<()> {
    if class.is_none_or(|class| {
        class
            <= context
                .class_of(receiver)
                .unwrap_or(AgentClass::DEFAULT)
                .holds
    }) {
        return Ok(());
    }
    let requested = RequestedAction::new(PolicyAction::Send, ResourceId::Agent(receiver.clone()));
    Err(context
        .refuse(caller, &requested, Refusal::Restricted(Reason::Classified))
        .await)
}
