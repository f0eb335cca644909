//! The use of secrets by programs: grants, placeholders, logins, and reading a value.

use caxton_access::{
    service::InForce,
    state::{Binding, SecretRow},
};
use caxton_capabilities::{
    Action, Address, AgentId, Classification, ExternalKind, Name, PolicyAction,
};
use caxton_egress::{CallFailure, FailureKind, Masker, Placeholder};
use caxton_sandbox::{AgentError, ExternalEvent};

use super::{
    call::Call,
    permit::{Approval, CallPermit, Cost, Description, Login, Target, secret_summary},
    service::External,
    values::ValueError,
};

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
        let target = Target {
            right: self.right(Action::Secret, name)?,
            request,
            classification: Some(row.classification),
        };
        let describe = || {
            if row.classification == Classification::Restricted {
                let reason =
                    format!("secret `{name}` is restricted: programs can use only its placeholder");
                return Err(self.deny(request, &reason, ""));
            }
            let description = Description {
                summary: secret_summary(row, "read by the program"),
                approval: Approval::None,
                cost: Cost::Free,
            };
            Ok((description, ()))
        };
        let (permit, ()) = self.permit(&in_force, target, describe).await?;
        let value = permit.value(&address, row, &mut Masker::default()).await?;
        self.caller.effects.reveal(&value);
        Ok(ExternalEvent::Value(value.expose().to_vec()))
    }
}

impl CallPermit<'_> {
    /// Logs in with the secret that a model, a database or a server of tools was added with, if it is still bound to that server.
    pub(super) async fn login(
        &self,
        secret: Option<&Name>,
        (kind, name): (ExternalKind, &Address),
        server: &str,
        is_bound: impl Fn(&Binding) -> bool,
    ) -> Result<Login, CallFailure> {
        let (mut value, mut masker) = (None, Masker::default());
        if let Some(secret) = secret {
            let user = format!("{kind} `{}`", name.agent);
            let row = self.in_force.access.secret_of(kind, name, secret);
            let row = row.ok_or_else(|| {
                FailureKind::NotFound.because(format!(
                    "secret `{secret}` of {user} was deleted: `caxton {kind} add` gives it another"
                ))
            })?;
            if !is_bound(&row.binding) {
                return Err(self.call.deny(
                    (PolicyAction::Execute, ExternalKind::Secret, secret.as_str()),
                    &format!("secret `{secret}` of {user} is no longer bound to `{server}`"),
                    "",
                ));
            }
            let address = Address::new(name.tenant.clone(), secret.clone());
            let purpose = format!("for {user} at {server}");
            value = Some(
                self.use_secret((&address, row), &purpose, &mut masker)
                    .await?,
            );
        }
        Ok(Login {
            client: self.client(),
            secret: value,
            masker,
        })
    }
}

impl External {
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
