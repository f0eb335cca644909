//! Sessions with servers of tools: one for each server of each tenant, opened by its first call and ended when it is unused.

use std::{
    collections::{BTreeMap, HashMap},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use caxton_access::state::{
    Access, Binding, OAuthClient, RequestHeaders, SecretRow, ToolRow, ToolServer,
};
use caxton_capabilities::{Address, Name, TenantId};
use caxton_egress::{
    CallFailure, Destination, FailureKind, SecretValue,
    tools::{Command, Description, Endpoint, OAuth, Session},
};
use tokio::time::{Instant, timeout};

use super::{call::late, permit::Login, service::External};

/// Time to open a session, and to list its tools. A server of an earlier revision may ignore the first request for 10 s.
const OPEN_TIMEOUT: Duration = Duration::from_secs(25);
const LIST_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a list of tools is used, and how long a failure is repeated without another attempt.
const LIST_FRESH_FOR: Duration = Duration::from_secs(5);
const FAILURE_FRESH_FOR: Duration = Duration::from_secs(1);
const IDLE_MAX: Duration = Duration::from_secs(5 * 60);

/// A session, and the tools that its server has listed last.
#[derive(Clone, Debug)]
pub struct Listing {
    pub(super) session: Arc<Session>,
    /// Each with its digest, by name.
    pub tools: Arc<[(Arc<Description>, String)]>,
    /// The tools that cannot be called, with the reason.
    pub unusable: Arc<BTreeMap<String, String>>,
}

impl Listing {
    /// The revision of the protocol.
    pub fn revision(&self) -> String {
        self.session.revision()
    }

    async fn of(session: Arc<Session>) -> Result<Self, CallFailure> {
        let list = timeout(LIST_TIMEOUT, session.list())
            .await
            .map_err(|_late| late(LIST_TIMEOUT))??;
        let tools = list.tools.into_values().map(|tool| (tool.digest(), tool));
        Ok(Self {
            tools: tools
                .map(|(digest, tool)| (Arc::new(tool), digest))
                .collect(),
            unusable: Arc::new(list.left_out),
            session,
        })
    }

    /// Also counts the tools whose schemas refuse every call as unusable. It can take seconds of processor time.
    fn without_defects(mut self) -> Self {
        let defects = self
            .tools
            .iter()
            .filter_map(|(tool, _)| Some((tool.name.clone(), tool.defect()?)));
        Arc::make_mut(&mut self.unusable).extend(defects);
        let usable = self
            .tools
            .iter()
            .filter(|(tool, _)| !self.unusable.contains_key(&tool.name));
        self.tools = usable.cloned().collect();
        self
    }
}

/// The result of the last attempt, and its time.
type Attempt = Option<(Instant, Result<Listing, CallFailure>)>;

struct Slot {
    server: ToolServer,
    headers: RequestHeaders,
    oauth: Option<OAuthClient>,
    secret: Option<Arc<SecretValue>>,
    used: Instant,
    /// Locked while a call opens the session or lists its tools.
    last: Arc<tokio::sync::Mutex<Attempt>>,
}

#[derive(Default)]
pub(super) struct Sessions(Mutex<HashMap<Address, Slot>>);

impl Sessions {
    fn slots(&self) -> MutexGuard<'_, HashMap<Address, Slot>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Ends the sessions that are unused, or whose server or secret is gone, as soon as their calls have ended.
    pub(super) fn retain(&self, access: &Access) {
        self.slots().retain(|name, slot| {
            let has_secret = |secret: &Name| {
                access
                    .secrets
                    .contains_key(&Address::new(name.tenant.clone(), secret.clone()))
            };
            let row = access
                .tools
                .get(name)
                .filter(|row| row.secret.as_ref().is_none_or(has_secret));
            row.is_some_and(|row| row.server == slot.server) && slot.used.elapsed() < IDLE_MAX
        });
    }

    /// Has the next call list the tools again, which replaces a session that its server has forgotten.
    pub(super) fn expire_listing(&self, name: &Address) {
        let slots = self.slots();
        if let Some(mut last) = slots.get(name).and_then(|slot| slot.last.try_lock().ok())
            && let Some((at, Ok(_))) = &mut *last
        {
            *at = at.checked_sub(LIST_FRESH_FOR).unwrap_or(*at);
        }
    }

    fn slot(
        &self,
        name: &Address,
        row: &ToolRow,
        secret: Option<&Arc<SecretValue>>,
    ) -> Arc<tokio::sync::Mutex<Attempt>> {
        let mut slots = self.slots();
        // After a rotation the next call has a new session; those in progress keep the old one.
        let is_same = |slot: &Slot| {
            slot.server == row.server
                && slot.headers == row.headers
                && slot.oauth == row.oauth
                && slot.secret.as_ref().map(Arc::as_ptr) == secret.map(Arc::as_ptr)
        };
        let last = slots
            .remove(name)
            .filter(is_same)
            .map(|slot| slot.last)
            .unwrap_or_default();
        let slot = Slot {
            server: row.server.clone(),
            headers: row.headers.clone(),
            oauth: row.oauth.clone(),
            secret: secret.cloned(),
            used: Instant::now(),
            last: Arc::clone(&last),
        };
        slots.insert(name.clone(), slot);
        last
    }
}

/// Whether a secret may be given to a server.
///
/// SECURITY: with OAuth it must be bound to both servers. One receives the secret, and the other its access tokens.
pub(super) fn is_bound(binding: &Binding, row: &ToolRow) -> bool {
    let allows = |url: &str| {
        Destination::parse(url)
            .is_ok_and(|to| binding.allows(to.origin(), row.headers.secret_header("authorization")))
    };
    match &row.server {
        ToolServer::Url(url) => {
            allows(url) && row.oauth.iter().all(|oauth| allows(&oauth.token_url))
        }
        ToolServer::Command(entry) => binding.commands.contains(entry),
    }
}

impl External {
    /// The approved tools of a server whose descriptions differed when an agent of this node last used it.
    pub fn changed_tools(&self, name: &Address, row: &ToolRow) -> Vec<String> {
        let slots = self.sessions.slots();
        let slot = slots.get(name).filter(|slot| slot.server == row.server);
        let last = slot.and_then(|slot| slot.last.try_lock().ok());
        let Some(Some((_, Ok(listing)))) = last.as_deref() else {
            return Vec::new();
        };
        let changed = listing.tools.iter().filter(|(tool, digest)| {
            row.approved
                .get(&tool.name)
                .is_some_and(|approved| approved != digest)
        });
        changed.map(|(tool, _)| tool.name.clone()).collect()
    }

    /// The number of [`Self::changed_tools`] of all servers.
    pub fn changed_tool_count(&self) -> usize {
        let access = Arc::clone(&self.access.in_force().access);
        access
            .tools
            .iter()
            .map(|(name, row)| self.changed_tools(name, row).len())
            .sum()
    }

    fn endpoint(
        &self,
        tenant: &TenantId,
        row: &ToolRow,
        has_secret: bool,
    ) -> Result<Endpoint, CallFailure> {
        let entry = match &row.server {
            ToolServer::Url(url) => {
                let oauth = row.oauth.clone().map(
                    |OAuthClient {
                         token_url,
                         client_id,
                         scope,
                     }| {
                        Destination::parse(&token_url).map(|token_url| {
                            Box::new(OAuth {
                                token_url,
                                client_id,
                                scope,
                            })
                        })
                    },
                );
                return Ok(Endpoint::Url(
                    Destination::parse(url)?,
                    row.headers.parsed()?,
                    oauth.transpose()?,
                ));
            }
            ToolServer::Command(entry) => entry,
        };
        let command = self.commands.get(entry).filter(|command| command.tenants.contains(tenant)).ok_or_else(|| {
            FailureKind::NotFound.because(format!("the configuration of node `{}` has no `tools.commands.{entry}` for tenant `{tenant}`", self.node))
        })?;
        if has_secret && command.secret_variable.is_none() {
            return Err(FailureKind::Invalid.because(format!(
                "`tools.commands.{entry}` has no `secret_variable`, so it takes no secret"
            )));
        }
        let command = Command {
            words: command.run.clone(),
            read: command.read.clone(),
            write: command.write.clone(),
            has_network: command.network,
            memory_bytes_max: command.memory_bytes_max,
            environment: command.environment.clone(),
            secret_variable: command.secret_variable.clone(),
        };
        Ok(Endpoint::Command(self.launcher.clone(), command))
    }

    async fn open(
        &self,
        tenant: &TenantId,
        row: &ToolRow,
        Login {
            client,
            secret,
            masker,
        }: Login,
    ) -> Result<Listing, CallFailure> {
        let endpoint = self.endpoint(tenant, row, secret.is_some())?;
        let opened = timeout(
            OPEN_TIMEOUT,
            Session::open(&client, &endpoint, secret.as_deref(), masker),
        )
        .await;
        Listing::of(Arc::new(opened.map_err(|_late| late(OPEN_TIMEOUT))??)).await
    }

    /// The session of a server, with a recent list of its tools. A session whose server cannot list them is replaced.
    pub(super) async fn session(
        &self,
        name: &Address,
        row: &ToolRow,
        login: Login,
    ) -> Result<Listing, CallFailure> {
        let slot = self.sessions.slot(name, row, login.secret.as_ref());
        let mut last = slot.lock().await;
        match &*last {
            Some((at, Err(failure))) if at.elapsed() < FAILURE_FRESH_FOR => {
                return Err(failure.clone());
            }
            Some((at, Ok(listing)))
                if at.elapsed() < LIST_FRESH_FOR && !listing.session.is_closed() =>
            {
                return Ok(listing.clone());
            }
            _ => {}
        }
        // Taken, so that a server that hangs is also replaced if this call ends before the list's timeout.
        let listed = match last.take() {
            Some((_, Ok(listing))) if !listing.session.is_closed() => {
                Listing::of(listing.session).await.ok()
            }
            _ => None,
        };
        let result = match listed {
            Some(listing) => Ok(listing),
            None => self.open(&name.tenant, row, login).await,
        };
        *last = Some((Instant::now(), result.clone()));
        result
    }

    /// Asks a server for its tools in a session of its own, for an operator whose use of the secret has been audited.
    ///
    /// # Errors
    /// The secret is not bound to the server or not available, or the server fails.
    pub async fn inspect(
        &self,
        tenant: &TenantId,
        row: &ToolRow,
        secret: Option<(&Address, &SecretRow)>,
    ) -> Result<Listing, CallFailure> {
        let _places = self.admit(tenant)?;
        let login = self
            .for_inspection(tenant, secret, |binding| is_bound(binding, row))
            .await?;
        let listing = self.open(tenant, row, login).await?;
        let checked = tokio::task::spawn_blocking(|| listing.without_defects()).await;
        checked
            .map_err(|_panic| FailureKind::Invalid.because("the schema of a tool cannot be used"))
    }
}
