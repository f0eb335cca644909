//! The dry run of a message: the path that it would take. Runs on the receiver's node.

use axum::http::HeaderMap;
use caxton_actors::{envelope::Delivery, gateway::Refusal, ports::unix_ms};
use caxton_api::types::{DryRun, PlannedHop, SendMessage};
use caxton_capabilities::{Address, PolicyAction, ResourceId, TraceId};

use super::{
    access::classes::{declared, refuse_lower_receiver},
    agents::agent_record,
    convert,
    extract::Caller,
    messages::{refuse_on_excluded_node, refuse_on_full_disk, refused},
    new_message::{key_of, new_message, wait},
    permit::{HandlerContext, RequestedAction},
    problem::Answer,
};

/// Authorizes and routes a message without sending it.
pub(super) async fn plan(
    context: &HandlerContext,
    caller: &Caller,
    trace: TraceId,
    headers: &HeaderMap,
    receiver: Address,
    mut body: SendMessage,
) -> Answer<DryRun> {
    wait(body.wait_ms)?;
    let is_signed = body.signature.take().is_some();
    let class = declared(body.classification.as_deref())?;
    let (key, now_ms) = (key_of(headers, &body)?, unix_ms(context.now()));
    let mut message = new_message(
        body,
        &caller.principal,
        receiver.clone(),
        key.as_deref(),
        trace,
        now_ms,
    )?;
    message.is_signed = is_signed;
    refuse_on_full_disk(context)?;
    refuse_on_excluded_node(context, &message)?;
    let node = context.agent(caller, PolicyAction::Send, &receiver).await?;
    refuse_lower_receiver(context, caller, class, &receiver).await?;
    let refused = |refusal: Refusal| refused(&node, &receiver, refusal);
    let rule = node.tree.gateway.rule_for(&message).map_err(refused)?;
    let mut agent = convert::agent(&node, &agent_record(&node, &receiver).await?);
    if let Some(id) = &receiver.entity {
        let active = context
            .routes()
            .get(&receiver)
            .and_then(|port| port.active_entity(id));
        agent.mailbox = active.map_or(0, |port| convert::count(port.queued().0));
    }
    let here = node.about.name.as_str();
    let hop = |node: &str, step: &str, detail: String| PlannedHop {
        node: node.to_owned(),
        step: step.to_owned(),
        detail,
    };
    let mut path = Vec::new();
    if let Some(by) = &caller.origin.forwarded_by {
        path.push(hop(&by.node, "forward", format!("to {here}")));
    }
    path.push(hop(here, "authorize", format!("rule {rule}")));
    if message.delivery == Some(Delivery::AtLeastOnce) {
        path.push(hop(
            here,
            "store",
            "durably, before the acknowledgement".to_owned(),
        ));
    }
    // The right to send does not include the right to read the agent.
    let resource = context.resource(ResourceId::Agent(receiver.clone()));
    let action = PolicyAction::Read;
    let may_read = context.may(caller, &RequestedAction { action, resource });
    let bytes = convert::count(message.content.len());
    let max = agent
        .limits
        .get("message_bytes")
        .filter(|max| may_read && bytes > **max);
    if let Some(max) = max {
        path.push(hop(
            here,
            "fail",
            format!("{bytes} bytes exceed the agent's message_bytes of {max}"),
        ));
        let effect = format!("sends a message that {receiver} cannot receive");
        return Ok(DryRun {
            path,
            ..DryRun::new(effect)
        });
    }
    let detail = if may_read {
        let (state, version) = (&agent.state, agent.version);
        format!(
            "{receiver}: {state}, version {version}, mailbox {} of {}",
            agent.mailbox, agent.mailbox_max
        )
    } else {
        receiver.to_string()
    };
    path.push(hop(here, "deliver", detail));
    let effect = format!("sends a message ({}) to {receiver}", message.performative);
    Ok(DryRun {
        path,
        ..DryRun::new(effect)
    })
}
