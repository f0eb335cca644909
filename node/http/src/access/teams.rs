//! What the owner of a tenant decides without being an administrator: its teams, and the roles of groups in it.

use axum::http::StatusCode;
use caxton_access::state::{CreationKind, Team};
use caxton_api::types::TeamSpec;
use caxton_capabilities::{Name, PolicyAction, Principal, ResourceId, Role, TenantId};

use crate::{
    call::Call,
    extract::{name, shown},
    permit::Permitted,
    plan::{Edit, Plan},
    problem::{Answer, Failure},
};

/// Permits the tenant's owner by `tenant-admin`, unless the change `reaches_beyond` the tenant or the role; others by `cluster-admin`.
pub(super) async fn permit_owner<'a>(
    call: &'a Call,
    tenant: &TenantId,
    reaches_beyond: bool,
) -> Answer<&'a Permitted> {
    let owner = call
        .context
        .access()
        .tenant_owner(tenant)
        .map(Principal::Operator);
    let resource = ResourceId::Tenant(tenant.clone());
    let is_owner = owner.as_ref() == Some(&call.caller.principal);
    let is_administrator = call.context.may_on(
        &call.caller,
        PolicyAction::ClusterAdmin,
        ResourceId::Cluster,
    );
    if is_owner && !reaches_beyond && !is_administrator {
        return call.permit(PolicyAction::TenantAdmin, resource).await;
    }
    let permitted = call
        .permit(PolicyAction::ClusterAdmin, ResourceId::Cluster)
        .await;
    let finding = "the operator who created a tenant may do this too, except for the role `administrator` and a group that a policy names";
    permitted.map_err(|failure| failure.finding(finding.to_owned()))
}

pub(crate) async fn set_team(call: &Call) -> Answer<Plan<'_>> {
    let (tenant, own): (TenantId, Name) = (call.name("tenant")?, call.name("team")?);
    // SECURITY: its members get what that policy permits, which can be anything.
    let quoted = format!("\"{own}@{tenant}\"");
    let is_in_policy = call
        .context
        .access()
        .policies
        .values()
        .any(|policy| policy.text.contains(&quoted));
    permit_owner(call, &tenant, is_in_policy).await?;
    let (team, TeamSpec { operators }): (Team, _) =
        (name("team", &format!("{own}@{tenant}"))?, call.body()?);
    let members = operators
        .iter()
        .map(|text| name("operator", text))
        .collect::<Answer<_>>()?;
    let effect = if operators.is_empty() {
        format!("deletes group {team} with its roles")
    } else {
        format!(
            "sets the operators of group {team} to {}",
            operators.join(", ")
        )
    };
    let creation = CreationKind::Team.named(&team);
    let edit =
        Edit::new(effect, move |access| access.set_team(&team, &members)).grants(call, creation);
    Ok(edit.respond(|| Ok(StatusCode::NO_CONTENT)))
}

pub(crate) async fn grant_role(call: &Call) -> Answer<Plan<'_>> {
    set_role(call, true).await
}

pub(crate) async fn revoke_role(call: &Call) -> Answer<Plan<'_>> {
    set_role(call, false).await
}

async fn set_role(call: &Call, is_held: bool) -> Answer<Plan<'_>> {
    let (tenant, group): (TenantId, _) = (call.name("tenant")?, call.text("group"));
    let role = Role::from_word(call.text("role"));
    // SECURITY: that role reads secrets and contents, which a project manager cannot.
    permit_owner(call, &tenant, is_held && role == Some(Role::Administrator)).await?;
    let known = || {
        Role::ALL
            .iter()
            .map(|role| role.as_str())
            .collect::<Vec<_>>()
            .join(", ")
    };
    let role =
        role.ok_or_else(|| Failure::invalid(format!("unknown role; expected one of {}", known())))?;
    let effect = if is_held {
        format!("gives group {} the role {role}@{tenant}", shown(group))
    } else {
        format!("takes the role {role}@{tenant} from group {}", shown(group))
    };
    let creation = CreationKind::Role.named(format!("{role}@{tenant} {group}"));
    let edit = Edit::new(effect, move |access| {
        access.set_group_role(&tenant, group, role, is_held)
    });
    Ok(edit
        .grants(call, creation)
        .respond(|| Ok(StatusCode::NO_CONTENT)))
}
