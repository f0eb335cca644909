//! Webhooks: add, list and delete. `deliveries` receives their requests.

use axum::Json;
use caxton_access::state::{HookRow, Signature, hook_sender};
use caxton_api::{
    paths,
    types::{Hook, NewHook, Page},
};
use caxton_capabilities::{Address, ExternalKind, PolicyAction};

use super::rows::{delete, list, permit_write, usable_secret};
use crate::{
    access::change_record,
    call::Call,
    convert::rfc3339_ms,
    entities::{described, entity_id},
    extract::name,
    plan::{Edit, Plan},
    problem::{Answer, Failure},
};

const KIND: ExternalKind = ExternalKind::Hook;
/// Senders give up long before.
const WAIT_MS_MAX: u64 = 60_000;

fn shape(name: &Address, row: &HookRow) -> Hook {
    Hook {
        name: name.to_string(),
        path: paths::fill(paths::HOOK_DELIVERY, &[name.agent.as_str()]),
        to: row.receiver(name).to_string(),
        sender: hook_sender(&name.agent)
            .map(|sender| format!("operator:{sender}"))
            .unwrap_or_default(),
        secret: row.secret.to_string(),
        signature: row.signature.to_string(),
        wait_ms: row.wait_ms,
        changed_at: rfc3339_ms(row.changed.at_ms),
        changed_by: row.changed.by.clone(),
    }
}

pub(crate) async fn list_hooks(call: &Call) -> Answer<Json<Page<Hook>>> {
    list(
        call,
        (KIND, &call.context.access().hooks),
        |_, name, row| shape(name, row),
    )
}

pub(crate) async fn set_hook(call: &Call) -> Answer<Plan<'_>> {
    let (context, caller) = (&call.context, &call.caller);
    let (address, new): (_, NewHook) = (call.address("hook")?, call.body()?);
    let (agent, secret) = (
        Address {
            entity: entity_id(new.entity.as_deref())?,
            ..Address::new(address.tenant.clone(), name("to", &new.to)?)
        },
        name("secret", &new.secret)?,
    );
    let access = context.access();
    let before = access.hooks.get(&address);
    // Another scheme would refuse every delivery of the sender.
    let signature = match &new.signature {
        Some(scheme) => scheme.parse()?,
        None => before.map_or(Signature::Standard, |row| row.signature),
    };
    let wait_ms = match new.wait_ms {
        None => before.and_then(|row| row.wait_ms),
        Some(0) => None,
        Some(ms @ ..=WAIT_MS_MAX) => Some(ms),
        Some(_) => {
            let limit = format!("a webhook waits for at most {WAIT_MS_MAX} ms");
            return Err(Failure::invalid(limit));
        }
    };
    let (node, event) =
        permit_write(call, (KIND, &address), access.hooks.contains_key(&address)).await?;
    context.agent(caller, PolicyAction::Send, &agent).await?;
    usable_secret(context, caller, &access, (&address.tenant, &secret)).await?;
    let row = HookRow {
        agent: agent.agent.clone(),
        entity: agent.entity.clone(),
        secret,
        signature,
        wait_ms,
        changed: change_record(node, None)?,
    };
    let shown = shape(&address, &row);
    let effect = format!(
        "lets requests to {} that are signed with secret {} reach {}",
        shown.path,
        row.secret,
        described(&agent)
    );
    let creation = caxton_access::state::CreationKind::Hook.named(&address);
    let edit =
        Edit::new(effect, move |access| access.set_hook(&address, row)).grants(call, creation);
    Ok(edit.event(event).respond(|| Ok(Json(shown))))
}

pub(crate) async fn delete_hook(call: &Call) -> Answer<Plan<'_>> {
    delete(call, KIND, |access| &mut access.hooks)
}
