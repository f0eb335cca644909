//! Grants of secrets to agents. A grant can be made before its agent is deployed, and ends with that agent.

use caxton_access::state::{ALL_AGENTS, Access};
use caxton_actors::ports::unix_ms;
use caxton_capabilities::{ExternalKind, Name, PolicyAction};

use super::{rows::resource, secrets::current};
use crate::{
    call::Call,
    extract::name,
    plan::{Edit, Plan},
    problem::Answer,
};

async fn change(call: &Call, is_granted: bool) -> Answer<Plan<'_>> {
    let (secret, agent) = (call.address("secret")?, call.text("grantee"));
    if agent != ALL_AGENTS {
        name::<Name>("agent", agent)?;
    }
    let effect = if is_granted {
        let used = resource(ExternalKind::Secret, &secret);
        call.permit(PolicyAction::Execute, used).await?;
        format!("grants secret {secret} to agent {agent}")
    } else {
        format!("revokes the grant of secret {secret} to agent {agent}")
    };
    let now_ms = unix_ms(call.context.now());
    let change = move |access: &mut Access| access.set_granted(&secret, agent, is_granted, now_ms);
    Ok(Edit::new(effect, change).respond(|| current(call)))
}

pub(crate) async fn grant_secret(call: &Call) -> Answer<Plan<'_>> {
    change(call, true).await
}

pub(crate) async fn revoke_secret(call: &Call) -> Answer<Plan<'_>> {
    change(call, false).await
}
