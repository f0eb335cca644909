//! The one way to a server outside the cluster.
//!
//! [`Call::permit`] takes every call through the same steps, in this order: right, policy, approval, budget and audit. Only it makes
//! a [`CallPermit`], and only that gives a call its secrets and a client. The journal comes before, in `journaled`, and the trace
//! after, in `record`. A kind of call adds two things: its [`Description`], and its protocol.
//!
//! Each attempt, each redirect, and each listing of a server's tools has a permit of its own.

use std::{
    collections::HashMap,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
};

use caxton_access::{
    service::InForce,
    state::{Binding, ModelRow, SecretRow},
};
use caxton_audit::{Ending, EventType};
use caxton_capabilities::{
    Address, CallFacts, Classification, ExternalKind, PolicyAction, Right, TenantId,
};
use caxton_egress::{CallFailure, Client, Destination, FailureKind, Masker, Network, SecretValue};

use super::{approvals::ShownCall, budgets::Reservation, call::Call, service::External};

/// What a call uses, for the token and the policies.
pub(super) struct Target<'a> {
    pub(super) right: Right,
    pub(super) request: (PolicyAction, ExternalKind, &'a str),
    /// That of a secret.
    pub(super) classification: Option<Classification>,
}

/// What a call does, for the steps after the policies.
pub(super) struct Description<'a> {
    /// For its audit event. It has no content.
    pub(super) summary: String,
    pub(super) approval: Approval<'a>,
    pub(super) cost: Cost<'a>,
}

/// What rules for approvals see of a call.
pub(super) enum Approval<'a> {
    /// No rule can apply.
    None,
    /// It can be held, and operators are shown the result of the function.
    Holdable(CallFacts<'a>, Box<dyn FnOnce() -> ShownCall + Send + 'a>),
    /// It follows a request that has had its effect, so it cannot be held and made again.
    Redirect(CallFacts<'a>),
}

/// What a call takes from the budgets of its run and of the day.
pub(super) enum Cost<'a> {
    Free,
    /// One of `run_calls`, which the following ones take too.
    Call,
    /// A request of this size, and its response.
    Bytes(u64),
    /// A prompt, and its longest completion.
    Tokens {
        model: (&'a Address, &'a ModelRow),
        input: u64,
        output: u64,
    },
}

/// A call that has passed every step.
pub(super) struct CallPermit<'a> {
    pub(super) call: &'a Call<'a>,
    /// The access state that has permitted it.
    pub(super) in_force: &'a InForce,
    /// Of the agent's daily volume, for the response.
    pub(super) bytes_left: u64,
    reservation: Option<Reservation<'a>>,
    has_client: AtomicBool,
}

impl Call<'_> {
    /// Decides a call. `describe` runs once the agent may use the target, so its errors tell others nothing about that.
    pub(super) async fn permit<'a, 'd, T>(
        &'a self,
        in_force: &'a InForce,
        target: Target<'_>,
        describe: impl FnOnce() -> Result<(Description<'d>, T), CallFailure>,
    ) -> Result<(CallPermit<'a>, T), CallFailure> {
        let request = target.request;
        self.authorize(
            in_force,
            Some(&target.right),
            request,
            target.classification,
        )?;
        let (description, found) = describe()?;
        self.require_approval(request, description.approval)?;
        let permit = self.reserve(in_force, &description.cost)?;
        self.audit(request, &description.summary, false).await?;
        Ok((permit, found))
    }

    fn reserve<'a>(
        &'a self,
        in_force: &'a InForce,
        cost: &Cost<'_>,
    ) -> Result<CallPermit<'a>, CallFailure> {
        let (caller, charge) = (self.caller, &self.caller.charge);
        let mut permit = CallPermit {
            call: self,
            in_force,
            bytes_left: u64::MAX,
            reservation: None,
            has_client: AtomicBool::new(false),
        };
        if !matches!(cost, Cost::Free) {
            charge.reserve_call()?;
        }
        match *cost {
            Cost::Free | Cost::Call => {}
            Cost::Bytes(bytes) => {
                let max = caller.limits.external_bytes_per_day;
                permit.bytes_left = self.service.bytes_left(&caller.address, bytes, max)?;
            }
            Cost::Tokens {
                model,
                input,
                output,
            } => {
                let output = charge.reserve_tokens(input, output)?;
                let reserved = self.service.reserve(model, &caller.address, input, output);
                permit.reservation = Some(reserved.inspect_err(|_| charge.set_tokens(0))?);
            }
        }
        Ok(permit)
    }

    /// Records a call, or its use of a secret. With the default settings the event is on disk when this returns. That of a
    /// restricted secret, or of one that a program reads, always is.
    async fn audit(
        &self,
        request: (PolicyAction, ExternalKind, &str),
        summary: &str,
        is_restricted: bool,
    ) -> Result<(), CallFailure> {
        let ((action, kind, name), audit) = (request, &self.service.audit);
        let event = self.event(EventType::AuthorizationAllow, request);
        let event = event.ended(Ending::Success, &self.caller.effects.masked(summary));
        let recorded =
            if self.service.audits_before || is_restricted || action == PolicyAction::SecretRead {
                audit.record(event).await
            } else {
                audit.record_message(event).await
            };
        // SECURITY: a call that cannot be audited is refused.
        recorded.map_err(|error| {
            let reason = format!("the use of {kind} `{name}` cannot be audited: {error}");
            self.note_outage(&reason);
            FailureKind::Busy.because(reason)
        })
    }
}

/// The summary of a secret's use.
pub(super) fn secret_summary(row: &SecretRow, purpose: &str) -> String {
    format!("{}, version {}, {purpose}", row.classification, row.version)
}

impl CallPermit<'_> {
    pub(super) fn client(&self) -> Client {
        self.has_client.store(true, Ordering::Relaxed);
        self.call
            .service
            .clients
            .of(&self.call.caller.address.tenant)
    }

    /// The value of a secret that the call sends to its server. The policies decide that use, and it has its own audit event.
    pub(super) async fn use_secret(
        &self,
        (name, row): (&Address, &SecretRow),
        purpose: &str,
        masker: &mut Masker,
    ) -> Result<Arc<SecretValue>, CallFailure> {
        let request = (
            PolicyAction::Execute,
            ExternalKind::Secret,
            name.agent.as_str(),
        );
        (self.call).authorize(self.in_force, None, request, Some(row.classification))?;
        let value = self.value(name, row, masker).await?;
        let is_restricted = row.classification == Classification::Restricted;
        (self
            .call
            .audit(request, &secret_summary(row, purpose), is_restricted))
        .await?;
        Ok(value)
    }

    /// The value of the secret that is this permit's target.
    pub(super) async fn value(
        &self,
        name: &Address,
        row: &SecretRow,
        masker: &mut Masker,
    ) -> Result<Arc<SecretValue>, CallFailure> {
        let value = self.call.service.value(name, row, masker).await;
        let value = value.map_err(|error| self.call.unavailable(name, &error))?;
        self.call.record.add_secret(&name.agent);
        Ok(value)
    }

    /// The tokens that the budgets leave for a completion.
    pub(super) fn output_max(&self) -> u64 {
        (self.reservation.as_ref()).map_or(0, |reserved| reserved.output_max)
    }

    /// Replaces the reserved tokens by what the call has cost; `None` if it was free.
    pub(super) fn settle(&mut self, tokens: Option<u64>) {
        if let Some(reservation) = self.reservation.take() {
            self.call
                .caller
                .charge
                .set_tokens(tokens.unwrap_or_default());
            reservation.settle(tokens);
        }
    }
}

impl Drop for CallPermit<'_> {
    /// A call that had no client has cost no tokens.
    fn drop(&mut self) {
        if !*self.has_client.get_mut() {
            self.settle(None);
        }
    }
}

/// The connections of each tenant. Other modules get them only with a permit, or for an operator's request.
pub(super) struct Clients {
    network: Arc<Network>,
    of_tenants: Mutex<HashMap<TenantId, Client>>,
}

impl Clients {
    pub(super) fn new(network: Arc<Network>) -> Self {
        Self {
            network,
            of_tenants: Mutex::default(),
        }
    }

    fn of(&self, tenant: &TenantId) -> Client {
        let mut all = self
            .of_tenants
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let new = || Client::of_tenant(Arc::clone(&self.network), tenant);
        all.entry(tenant.clone()).or_insert_with(new).clone()
    }
}

/// What a request needs to log in to its server.
pub(super) struct Login {
    pub(super) client: Client,
    pub(super) secret: Option<Arc<SecretValue>>,
    /// Masks that secret.
    pub(super) masker: Masker,
}

impl External {
    /// Whether the node's settings let a tenant connect to an address. Nothing is sent there.
    ///
    /// # Errors
    /// They do not, or the name cannot be resolved.
    pub async fn check_destination(
        &self,
        tenant: &TenantId,
        to: &Destination,
    ) -> Result<(), CallFailure> {
        self.clients.of(tenant).check(to).await
    }

    /// The login of an operator's request, which the API has decided and audited.
    pub(super) async fn for_inspection(
        &self,
        tenant: &TenantId,
        secret: Option<(&Address, &SecretRow)>,
        is_bound: impl Fn(&Binding) -> bool,
    ) -> Result<Login, CallFailure> {
        let mut login = Login {
            client: self.clients.of(tenant),
            secret: None,
            masker: Masker::default(),
        };
        let Some((name, row)) = secret else {
            return Ok(login);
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
        let value = self.value(name, row, &mut login.masker).await;
        login.secret = Some(value.map_err(unavailable)?);
        Ok(login)
    }
}
