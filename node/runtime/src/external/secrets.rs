//! The use of secrets by programs: grants, placeholders, reading a value, and the audit event of each use.

use std::sync::Arc;

use caxton_access::{
    service::InForce,
    state::{Binding, SecretRow},
};
use caxton_audit::{Ending, Event, EventType};
use caxton_capabilities::{
    Action, Address, AgentId, Classification, ExternalKind, Name, PolicyAction,
};
use caxton_egress::{CallFailure, FailureKind, Masker, Placeholder, SecretValue};
use caxton_sandbox::{AgentError, ExternalEvent};

use super::{call::Call, service::External, values::ValueError};

impl Call<'_> {
    pub(super) fn unavailable(&self, name: &Address, error: &ValueError) -> CallFailure {
        let reason = format!(
            "node `{}` cannot use secret `{name}`: {error}",
            self.service.node
        );
        if error.is_of_node() {
            self.note_outage(&reason);
            self.service.failed_secrets().insert(
                self.caller.address.without_entity().into_owned(),
                name.clone(),
            );
        }
        FailureKind::NotFound.because(reason)
    }

    /// The value of a secret whose use is permitted. The use is audited first.
    pub(super) async fn use_secret(
        &self,
        (name, row): (&Address, &SecretRow),
        action: PolicyAction,
        purpose: &str,
        masker: &mut Masker,
    ) -> Result<Arc<SecretValue>, CallFailure> {
        let value = self.service.value(name, row, masker).await;
        let value = value.map_err(|error| self.unavailable(name, &error))?;
        let words = format!(
            "{}, version {}, {}",
            row.classification,
            row.version,
            self.caller.effects.masked(purpose)
        );
        let event = self.event(
            EventType::AuthorizationAllow,
            (action, ExternalKind::Secret, name.agent.as_str()),
        );
        let is_grave =
            action == PolicyAction::SecretRead || row.classification == Classification::Restricted;
        self.audit_use(
            event.ended(Ending::Success, &words),
            is_grave,
            &format!("secret `{name}`"),
        )
        .await?;
        self.record.add_secret(&name.agent);
        Ok(value)
    }

    /// Records the use of a secret or a database. A grave one is on disk when this returns.
    pub(super) async fn audit_use(
        &self,
        event: Event,
        is_grave: bool,
        used: &str,
    ) -> Result<(), CallFailure> {
        let recorded = if is_grave || self.service.audits_before {
            self.service.audit.record(event).await
        } else {
            self.service.audit.record_message(event).await
        };
        // SECURITY: a use that cannot be audited is refused.
        recorded.map_err(|error| {
            let reason = format!("the use of {used} cannot be audited: {error}");
            self.note_outage(&reason);
            FailureKind::Busy.because(reason)
        })
    }

    /// The row of a secret that was granted to the agent.
    pub(super) fn granted<'r>(
        &self,
        in_force: &'r InForce,
        name: &Address,
        action: PolicyAction,
    ) -> Result<&'r SecretRow, CallFailure> {
        let agent = &self.caller.address;
        let row = in_force
            .access
            .secrets
            .get(name)
            .filter(|_| (in_force.access).is_granted(name, &agent.agent, Some(self.caller.id)));
        row.ok_or_else(|| {
            self.deny(
                (action, ExternalKind::Secret, name.agent.as_str()),
                &not_granted(&name.agent, agent),
                "",
            )
        })
    }

    pub(super) async fn read_secret(&self, name: &str) -> Result<ExternalEvent, CallFailure> {
        let (in_force, address) = (
            self.service.access.in_force(),
            self.named(ExternalKind::Secret, name)?,
        );
        let request = (PolicyAction::SecretRead, ExternalKind::Secret, name);
        let row = self.granted(&in_force, &address, request.0)?;
        self.authorize(
            &in_force,
            Some(&self.right(Action::Secret, name)?),
            request,
            Some(row.classification),
        )?;
        if row.classification == Classification::Restricted {
            return Err(self.deny(
                request,
                &format!("secret `{name}` is restricted: programs can use only its placeholder"),
                "",
            ));
        }
        let value = self
            .use_secret(
                (&address, row),
                request.0,
                "read by the program",
                &mut Masker::default(),
            )
            .await?;
        self.caller.effects.reveal(&value);
        Ok(ExternalEvent::Value(value.expose().to_vec()))
    }
}

impl External {
    /// The secret with which an operator's request logs in to a server, and its masker.
    pub(super) async fn for_inspection(
        &self,
        secret: Option<(&Address, &SecretRow)>,
        is_bound: impl Fn(&Binding) -> bool,
    ) -> Result<(Option<Arc<SecretValue>>, Masker), CallFailure> {
        let mut masker = Masker::default();
        let Some((name, row)) = secret else {
            return Ok((None, masker));
        };
        if !is_bound(&row.binding) {
            return Err(
                FailureKind::Denied.because(format!("secret `{name}` is not bound to this server"))
            );
        }
        let unavailable = |error| {
            FailureKind::NotFound.because(format!(
                "node `{}` cannot use secret `{name}`: {error}",
                self.node
            ))
        };
        let value = self
            .value(name, row, &mut masker)
            .await
            .map_err(unavailable)?;
        Ok((Some(value), masker))
    }

    /// The placeholder of a secret for an agent that it was granted to.
    pub(crate) fn placeholder(
        &self,
        name: &str,
        id: AgentId,
        agent: &Address,
    ) -> Result<String, AgentError> {
        let name: Name = name
            .parse()
            .map_err(|error| AgentError::Invalid(format!("invalid name of a secret: {error}")))?;
        let in_force = self.access.in_force();
        let secret = Address::new(agent.tenant.clone(), name.clone());
        let row = in_force.access.secrets.get(&secret);
        let row = row
            .filter(|_| in_force.access.is_granted(&secret, &agent.agent, Some(id)))
            .ok_or_else(|| AgentError::Denied(not_granted(&name, agent)))?;
        Ok(Placeholder::new(&name, row.salt.as_bytes(), id.uuid().as_bytes()).to_string())
    }
}

/// Does not tell an agent which secrets exist.
fn not_granted(secret: &Name, agent: &Address) -> String {
    format!(
        "secret `{secret}` does not exist or is not granted to the agent: caxton secret grant {}/{secret} --to {}",
        agent.tenant, agent.agent
    )
}
