//! Programs call databases through the contract's interface for tools: `NAME/sql`, `NAME/redis`, and `NAME/STATEMENT`.
//!
//! So programs that are built already, tasks, journals and native workers need nothing new. The right and the resource of policies
//! are those of the database.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use caxton_access::{
    service::InForce,
    state::{Access, Binding, DatabaseRow, SecretRow, of_tenant},
};
use caxton_actors::envelope::Delivery;
use caxton_capabilities::{Action, Address, CallFacts, ExternalKind, Name, PolicyAction, TenantId};
use caxton_databases::{Database, Once, REDIS, Request, SQL, Settings};
use caxton_egress::{CallFailure, Client, FailureKind, Masker, SecretValue};
use caxton_sandbox::{ExternalCall, ExternalEvent, Tool};

use super::{
    call::{Call, Caller},
    permit::{Approval, Cost, Description, Login},
    service::External,
};

/// A message that is not durable is repeated only by the retries within its limit `wait`. Its results are kept so much longer.
const RETRY_MARGIN: Duration = Duration::from_secs(60);

/// The connections to each database of each tenant.
#[derive(Default)]
pub(super) struct Pools(Mutex<HashMap<Address, Arc<Database>>>);

impl Pools {
    fn all(&self) -> MutexGuard<'_, HashMap<Address, Arc<Database>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Closes the connections that are unused, or whose database is gone, as soon as their calls have ended.
    pub(super) fn retain(&self, access: &Access) {
        self.all().retain(|name, pool| {
            pool.close_unused();
            access
                .databases
                .get(name)
                .is_some_and(|row| row.settings == *pool.settings())
        });
    }
}

impl External {
    /// After a change or a rotation the next call has new connections; those in progress keep theirs.
    fn pool(
        &self,
        name: &Address,
        row: &DatabaseRow,
        client: Client,
        password: Option<Arc<SecretValue>>,
    ) -> Arc<Database> {
        let mut pools = self.pools.all();
        if let Some(pool) = pools
            .get(name)
            .filter(|pool| pool.has_password(password.as_ref()) && *pool.settings() == row.settings)
        {
            return Arc::clone(pool);
        }
        let new = Arc::new(Database::new(row.settings.clone(), client, password));
        pools.insert(name.clone(), Arc::clone(&new));
        new
    }

    /// Logs in to a database for an operator whose use of the secret has been audited. See [`Database::inspect`].
    ///
    /// # Errors
    /// The secret is not bound to the server or not available, or the server fails.
    pub async fn inspect_database(
        &self,
        tenant: &TenantId,
        settings: Settings,
        secret: Option<(&Address, &SecretRow)>,
    ) -> Result<(Settings, Option<String>), CallFailure> {
        let _places = self.admit(tenant)?;
        let Login {
            client,
            secret,
            masker,
        } = self
            .for_inspection(tenant, secret, |binding| {
                binding.databases.contains(&settings.url.server())
            })
            .await?;
        let inspected = Database::new(settings, client, secret).inspect().await;
        let (settings, obstacle) = inspected.map_err(|failure| masked(failure, &masker))?;
        Ok((settings, obstacle.map(|text| masker.text(&text))))
    }
}

fn masked(failure: CallFailure, masker: &Masker) -> CallFailure {
    CallFailure {
        reason: masker.text(&failure.reason),
        ..failure
    }
}

impl Caller {
    /// Whether a call goes to a database. It may not exist, if only a database has such an operation.
    pub(super) fn calls_database(&self, call: &ExternalCall) -> bool {
        let ExternalCall::Tool(name, _) = call else {
            return false;
        };
        let Some((Ok(server), operation)) = name
            .split_once('/')
            .map(|(server, operation)| (server.parse::<Name>(), operation))
        else {
            return false;
        };
        let (in_force, name) = (
            self.node.external.access.in_force(),
            Address::new(self.address.tenant.clone(), server),
        );
        !in_force.access.tools.contains_key(&name)
            && ([SQL, REDIS].contains(&operation) || in_force.access.databases.contains_key(&name))
    }
}

impl Call<'_> {
    pub(super) async fn call_database(
        &self,
        name: &str,
        arguments: &str,
    ) -> Result<ExternalEvent, CallFailure> {
        let (database, operation) = name.split_once('/').unwrap_or((name, ""));
        let (in_force, address) = (
            self.service.access.in_force(),
            self.named(ExternalKind::Database, database)?,
        );
        let target = self.target((Action::Database, name), (ExternalKind::Database, database))?;
        let action = target.request;
        let describe = || {
            let row = in_force.access.databases.get(&address).ok_or_else(|| {
                FailureKind::NotFound.because(format!(
                    "the database `{address}` does not exist: `caxton database add` adds it"
                ))
            })?;
            let request = Request::parse(&row.settings, operation, arguments);
            let request = request.map_err(|failure| match failure.kind {
                FailureKind::Denied => self.deny(action, &failure.reason, ""),
                _ => failure,
            })?;
            let show = Box::new(|| (format!("database {name}"), arguments.into()));
            let description = Description {
                summary: format!("{operation}: {}", request.summary()),
                approval: Approval::Holdable(CallFacts::Database { name, arguments }, show),
                cost: Cost::Call,
            };
            Ok((description, (row, request)))
        };
        let (permit, (row, request)) = self.permit(&in_force, target, describe).await?;
        let (user, server) = (
            (ExternalKind::Database, &address),
            row.settings.url.server(),
        );
        let is_bound = |binding: &Binding| binding.databases.contains(&server);
        let Login {
            client,
            secret,
            masker,
        } = permit
            .login(row.secret.as_ref(), user, &server, is_bound)
            .await?;
        let kept_for = match self.caller.handled.delivery {
            Delivery::AtLeastOnce => Duration::from_secs(row.settings.keep_results_s),
            Delivery::AtMostOnce => self.caller.limits.wait + RETRY_MARGIN,
        };
        let (pool, key) = (
            self.service.pool(&address, row, client, secret),
            self.idempotency_key(),
        );
        let called = pool.call(
            &request,
            Once {
                key: &key,
                kept_for,
                is_first: self.is_first_attempt(),
            },
            self.caller.limits.external_bytes,
            &self.record.traffic,
        );
        let (result, refusal) = called.await.map_err(|failure| masked(failure, &masker))?;
        if let Some(code) = refusal {
            self.record.set_refused(&masker.text(&code));
        }
        Ok(ExternalEvent::Value(masker.bytes(result.as_bytes())))
    }

    /// The named statements that the agent may call. Free statements and commands are not offered to models.
    pub(super) fn statements(&self, in_force: &InForce) -> Vec<Tool> {
        let mut tools = Vec::new();
        for (address, row) in of_tenant(&in_force.access.databases, &self.caller.address.tenant) {
            let action = (
                PolicyAction::Execute,
                ExternalKind::Database,
                address.agent.as_str(),
            );
            for (name, statement) in &row.settings.statements {
                let name = format!("{}/{name}", address.agent);
                if self
                    .right(Action::Database, &name)
                    .is_ok_and(|right| self.decide(in_force, Some(&right), action, None).is_ok())
                {
                    tools.push(Tool {
                        name,
                        description: statement.description.clone(),
                        input_schema: statement.input_schema(),
                    });
                }
            }
        }
        tools
    }
}
