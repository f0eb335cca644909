//! Serves nodes that want to join: with the CA if it runs on this node, else with a redirect to it.

use std::{
    net::SocketAddr,
    sync::{Arc, OnceLock, Weak},
    time::Duration,
};

use caxton_mesh::{
    Mesh,
    join::{Admitted, JoinAnswer, JoinHandler, JoinRequest, Renewal},
    membership::{Member, State},
};
use caxton_metadata::{ControlState, Role};
use futures_util::future::BoxFuture;
use tokio::time::timeout;

use super::{
    authority::MemberCa,
    ca::{Ca, VOTERS},
    maintenance::CA_FACT,
};

/// How long a request waits for an election. A joining node waits longer.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(5);
const UNPROTECTED: &str = "the cluster requires encryption at rest and process isolation: set `encryption.key_file` and `isolation: process`";

/// The join service of a member.
#[derive(Debug)]
pub(crate) struct JoinService {
    authority: Arc<MemberCa>,
    control: Arc<ControlState>,
    mesh: OnceLock<Weak<Mesh>>,
    /// The setting `security.require_protection`.
    requires_protection: bool,
}

impl JoinService {
    pub(crate) fn new(
        authority: &Arc<MemberCa>,
        control: &Arc<ControlState>,
        requires_protection: bool,
    ) -> Self {
        Self {
            authority: Arc::clone(authority),
            control: Arc::clone(control),
            mesh: OnceLock::new(),
            requires_protection,
        }
    }

    pub(crate) fn attach(&self, mesh: &Arc<Mesh>) {
        let _once = self.mesh.set(Arc::downgrade(mesh));
    }

    /// The CA, or the addresses of the nodes that have it.
    async fn ca(&self) -> Result<Arc<Ca>, JoinAnswer> {
        let (mut open, mut role) = (self.authority.changes(), self.control.role());
        let find = async {
            loop {
                open.mark_unchanged();
                role.mark_unchanged();
                if let Some(ca) = self.authority.ca() {
                    return Ok(ca);
                }
                let elsewhere = self.elsewhere();
                if !elsewhere.is_empty() {
                    return Err(JoinAnswer::Elsewhere(elsewhere));
                }
                let changed = tokio::select! {
                    changed = open.changed() => changed,
                    changed = role.changed() => changed,
                };
                if changed.is_err() {
                    return Err(JoinAnswer::Elsewhere(Vec::new()));
                }
            }
        };
        let none = |_elapsed| Err(JoinAnswer::Elsewhere(Vec::new()));
        timeout(ELECTION_TIMEOUT, find).await.unwrap_or_else(none)
    }

    fn elsewhere(&self) -> Vec<SocketAddr> {
        let Some(mesh) = self.mesh.get().and_then(Weak::upgrade) else {
            return Vec::new();
        };
        let view = mesh.view().borrow().clone();
        let others = authorities(&self.control, &view.members).filter(|member| !member.is_own);
        others.filter_map(|member| member.address).collect()
    }
}

fn answer(decided: Result<Admitted, String>) -> JoinAnswer {
    match decided {
        Ok(admitted) => JoinAnswer::Admitted(Box::new(admitted)),
        Err(reason) => JoinAnswer::Refused(reason),
    }
}

impl JoinHandler for JoinService {
    fn state(&self) -> Option<Vec<u8>> {
        Some(self.authority.state().borrow().bytes.clone())
    }

    fn join(&self, address: SocketAddr, request: JoinRequest) -> BoxFuture<'_, JoinAnswer> {
        Box::pin(async move {
            // Before the CA, so that the token is not used up.
            if self.requires_protection && !request.is_protected {
                return JoinAnswer::Refused(UNPROTECTED.to_owned());
            }
            match self.ca().await {
                Ok(ca) => answer(ca.admit(address, &request).await),
                Err(elsewhere) => elsewhere,
            }
        })
    }

    fn renew(&self, address: SocketAddr, request: Renewal) -> BoxFuture<'_, JoinAnswer> {
        Box::pin(async move {
            match self.ca().await {
                Ok(ca) => answer(ca.readmit(address, &request).await),
                Err(elsewhere) => elsewhere,
            }
        })
    }
}

/// The members that can act as the CA: the one that leads the control group. A node that has not received the rows of
/// the group yet, as at its first start, takes the members that name themselves.
pub(crate) fn authorities<'a>(
    control: &ControlState,
    members: &'a [Member],
) -> impl Iterator<Item = &'a Member> + use<'a> {
    let leader = match &*control.role().borrow() {
        Role::Follower { leader } => leader.clone(),
        Role::Leader { .. } => None,
    };
    let has_rows = !control.list(VOTERS).is_empty();
    members.iter().filter(move |member| match &leader {
        Some(leader) => member.name == *leader,
        None => {
            !has_rows
                && matches!(member.state, State::Alive | State::Suspect)
                && member.facts.contains_key(CA_FACT)
        }
    })
}
