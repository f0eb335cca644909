//! What all routes need to know about remote agents: their service, their devices and their groups.

use caxton_access::state::Access;
use caxton_actors::ports::{AgentRecord, Version};
use caxton_api::{codes, types::RemoteAgent};
use caxton_capabilities::{Address, hex::hex};
use caxton_devices::{Devices, DevicesError};

use crate::{
    app::App,
    convert::{rfc3339_ms, words},
    problem::{Answer, Failure},
};

/// The service of remote agents.
///
/// # Errors
/// This node is in no cluster.
pub(crate) fn devices(app: &App) -> Answer<&Devices> {
    app.devices.as_deref().ok_or_else(|| {
        let detail = "this node is not a member of a cluster, so it has no remote agents";
        Failure::new(codes::CONFLICT, detail).remedy("use a node of a cluster")
    })
}

impl From<DevicesError> for Failure {
    fn from(error: DevicesError) -> Self {
        match error {
            DevicesError::Unknown(detail) => Self::not_found(detail),
            DevicesError::Conflict(detail) => Self::new(codes::CONFLICT, detail),
            DevicesError::Invalid(detail) => Self::invalid(detail),
            DevicesError::Unavailable(detail) => Self::new(codes::NOT_READY, detail),
        }
    }
}

fn is_remote(record: &AgentRecord) -> bool {
    record.current_version().is_some_and(Version::is_remote)
}

/// Refuses an action that would give a remote agent a program.
pub(crate) fn refuse_remote(record: &AgentRecord) -> Answer<()> {
    if !is_remote(record) {
        return Ok(());
    }
    let agent = &record.address;
    let detail = format!(
        "`{agent}` is a remote agent: it runs on its device, and has no program to deploy or roll back"
    );
    Err(Failure::new(codes::CONFLICT, detail)
        .remedy("deploy the program under another name, or delete the remote agent first")
        .command(format!("caxton agent show {agent}")))
}

pub(crate) fn groups_of(access: &Access, agent: &Address) -> Vec<String> {
    access.groups.get(agent).map(words).unwrap_or_default()
}

/// The device of an agent of this node; none unless the agent is remote.
pub(crate) fn device_of(app: &App, record: &AgentRecord) -> Option<RemoteAgent> {
    if !is_remote(record) {
        return None;
    }
    let (agent, devices) = (&record.address, app.devices.as_deref());
    let enrolment = devices.and_then(|devices| devices.enrolment(agent));
    let enrolment = enrolment.as_ref();
    Some(RemoteAgent {
        online: devices.is_some_and(|devices| devices.is_online(agent)),
        revoked: app.access.in_force().access.agents.contains_key(agent),
        enrolled_at: enrolment.map(|row| rfc3339_ms(row.enrolled_ms)),
        enrollment_token: enrolment.map(|row| row.token.clone()),
        certificate_expires_at: enrolment.map(|row| rfc3339_ms(row.expires_ms)),
        key_fingerprint: enrolment.map(|row| hex(&row.key)),
        tunnel_address: enrolment.map(|row| row.tunnel_address.to_string()),
        groups: groups_of(&app.access.in_force().access, agent),
    })
}
