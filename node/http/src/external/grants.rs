//! Grants of secrets to agents. A grant can be made before its agent is deployed, and ends with that agent.

use caxton_access::state::{ALL_AGENTS, Access, ChangeError, CreationKind};
use caxton_actors::ports::unix_ms;
use caxton_capabilities::{Address, ExternalKind, Name, PolicyAction};

use super::{rows::resource, secrets::current};
use crate::{
    call::Call,
    dry_run::all_agents,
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
    let creation = CreationKind::SecretGrant.named(format!("{secret} {agent}"));
    let is_named = |other: &Address| other.tenant == secret.tenant && other.agent.as_str() == agent;
    let is_known = !is_granted
        && (agent == ALL_AGENTS
            || all_agents(call.node()?)
                .iter()
                .any(|(other, _)| is_named(other)));
    let change = move |access: &mut Access| match access
        .set_granted(&secret, agent, is_granted, now_ms)
    {
        // The name is not misspelt, so the grant was revoked before.
        Err(ChangeError::Unknown { .. }) if is_known && access.secrets.contains_key(&secret) => {
            Ok(())
        }
        result => result,
    };
    Ok(Edit::new(effect, change)
        .grants(call, creation)
        .respond(|| current(call)))
}

pub(crate) async fn grant_secret(call: &Call) -> Answer<Plan<'_>> {
    change(call, true).await
}

pub(crate) async fn revoke_secret(call: &Call) -> Answer<Plan<'_>> {
    change(call, false).await
}
