//! What operators see of sessions in the whole cluster, and how they end them.

use std::{
    collections::BTreeMap,
    net::{Ipv4Addr, SocketAddr},
    sync::atomic::Ordering,
    time::Duration,
};

use caxton_capabilities::{Address, Name, SessionId};
use caxton_metadata::Change;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use crate::{
    Devices, DevicesError, Posture, Scope,
    calls::Call,
    connections::Connection,
    locked,
    rows::{self, LAST_ADDRESS, Termination},
};

/// Sessions in one answer of a node, and its bytes, which a call of the mesh limits.
const PAGE: usize = 500;
const PAGE_BYTES_MAX: usize = 200 << 10;
const NODE_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum SessionState {
    Active,
    Suspended,
    /// Its connection is lost, and the device can still continue it.
    Disconnected,
}

impl SessionState {
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Active => "active",
            Self::Suspended => "suspended",
            Self::Disconnected => "disconnected",
        }
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SessionView {
    pub id: SessionId,
    pub agent: Address,
    /// Its gateway.
    pub node: Name,
    pub state: SessionState,
    pub address: SocketAddr,
    pub opened_ms: u64,
    pub heartbeat_age: Duration,
    pub heartbeat_took: Option<Duration>,
    pub rtt: Option<Duration>,
    pub posture: Posture,
    /// The fingerprint of its certificate.
    pub certificate: String,
    /// The rule that permits it.
    pub rule: String,
    pub tunnel_address: Option<Ipv4Addr>,
    pub routes: Vec<String>,
    pub flows: u64,
}

#[derive(Clone, Debug, Default)]
pub struct Sessions {
    /// By id.
    pub sessions: Vec<SessionView>,
    pub missing_nodes: Vec<Name>,
}

/// The nodes that have closed the connections which a change ends, and those that have not answered.
#[derive(Clone, Debug, Default)]
pub struct Confirmation {
    pub effective_on: Vec<Name>,
    pub awaited: Vec<Name>,
}

/// The counts of this node's gateway.
#[derive(Clone, Debug, Default)]
pub struct Counts {
    pub active: u64,
    pub suspended: u64,
    pub opened: u64,
    pub heartbeats: u64,
    pub retries: u64,
    pub packets: u64,
    pub refused: Vec<(&'static str, u64)>,
}

/// Adds a view, unless a more lively one of the session is there.
fn add(views: &mut BTreeMap<SessionId, SessionView>, view: SessionView) {
    if views
        .get(&view.id)
        .is_none_or(|known| (view.state, view.heartbeat_age) < (known.state, known.heartbeat_age))
    {
        views.insert(view.id, view);
    }
}

impl Devices {
    fn view(&self, connection: &Connection) -> Option<SessionView> {
        let (session, record, rule) =
            (&connection.session, connection.record()?, connection.rule());
        let tunnel = connection.tunnel.get().map(|tunnel| locked(tunnel));
        Some(SessionView {
            id: session.id()?,
            agent: session.agent.clone(),
            node: self.parts.own.clone(),
            state: if session.is_suspended() {
                SessionState::Suspended
            } else {
                session.is_active().then_some(SessionState::Active)?
            },
            address: session.address(),
            opened_ms: record.opened_ms,
            heartbeat_age: session.heartbeat_age(),
            heartbeat_took: session.heartbeat_took(),
            rtt: Some(session.round_trip()),
            posture: session.posture(),
            certificate: session.certificate.to_string(),
            rule: rule.to_string(),
            tunnel_address: tunnel.as_ref().map(|tunnel| tunnel.own.address),
            routes: tunnel
                .iter()
                .flat_map(|tunnel| &tunnel.own.routes)
                .map(ToString::to_string)
                .collect(),
            flows: tunnel.map_or(0, |tunnel| tunnel.flows.count() as u64),
        })
    }

    /// The sessions that have a connection to this gateway.
    pub fn connected_sessions(&self) -> Vec<SessionView> {
        let connections = self.connections.all();
        connections
            .iter()
            .filter_map(|connection| self.view(connection))
            .collect()
    }

    /// The sessions of this gateway and this home after the id `after`, and whether more follow.
    pub(crate) fn sessions_here(
        &self,
        agent: Option<&Address>,
        after: Option<SessionId>,
        count: usize,
    ) -> (Vec<SessionView>, bool) {
        let is_wanted = |of: &Address, id: Option<SessionId>| {
            agent.is_none_or(|agent| agent == of) && id > after
        };
        let mut connections = self.connections.all();
        connections
            .retain(|connection| is_wanted(&connection.session.agent, connection.session.id()));
        connections.sort_unstable_by_key(|connection| connection.session.id());
        let mut views = BTreeMap::new();
        let connected = connections
            .iter()
            .filter_map(|connection| self.view(connection))
            .take(count.saturating_add(1));
        connected
            .chain(self.home_sessions(is_wanted))
            .for_each(|view| add(&mut views, view));
        let has_more = views.len() > count;
        (views.into_values().take(count).collect(), has_more)
    }

    /// The same for another node, as much as one answer holds.
    pub(crate) fn session_page(
        &self,
        agent: Option<&Address>,
        after: Option<SessionId>,
    ) -> (Vec<SessionView>, bool) {
        let (mut views, has_more) = self.sessions_here(agent, after, PAGE);
        let (all, mut bytes) = (views.len(), 0);
        views.retain(|view| {
            bytes += serde_json::to_vec(view).map_or(0, |view| view.len() + 1);
            bytes <= PAGE_BYTES_MAX
        });
        let has_more = has_more || views.len() < all;
        (views, has_more)
    }

    async fn sessions_of(&self, node: &Name, agent: Option<&Address>) -> Option<Vec<SessionView>> {
        if *node == self.parts.own {
            return Some(self.sessions_here(agent, None, usize::MAX).0);
        }
        let (mut all, mut has_more) = (
            Vec::<SessionView>::new(),
            self.is_reachable(node).then_some(true)?,
        );
        while has_more {
            let (call, page): (_, Vec<SessionView>);
            call = Call::Sessions {
                agent: agent.cloned(),
                after: all.last().map(|view| view.id),
            };
            (page, has_more) = self.call(node, &call, NODE_TIMEOUT).await.ok()?;
            has_more &= page.last().map(|view| view.id) > all.last().map(|view| view.id);
            all.extend(page);
        }
        Some(all)
    }

    /// Whether the cluster has ever had an enrolment token.
    pub(crate) fn is_used(&self) -> bool {
        self.control().get(LAST_ADDRESS).is_some()
    }

    /// The sessions in the whole cluster, or that of one agent.
    pub async fn sessions(&self, agent: Option<&Address>) -> Sessions {
        let members = if self.is_used() {
            self.members()
        } else {
            Vec::new()
        };
        let answers = join_all(members.iter().map(|node| self.sessions_of(node, agent))).await;
        let (mut views, mut missing_nodes) = (BTreeMap::new(), Vec::new());
        for (node, answer) in members.into_iter().zip(answers) {
            match answer {
                Some(found) => found.into_iter().for_each(|view| add(&mut views, view)),
                None => missing_nodes.push(node),
            }
        }
        Sessions {
            sessions: views.into_values().collect(),
            missing_nodes,
        }
    }

    /// Ends sessions for good, on the leader. Their devices can open new ones.
    pub async fn terminate(
        &self,
        scope: Scope,
        by: &str,
        reason: &str,
    ) -> Result<Confirmation, DevicesError> {
        if self.is_used() {
            // Without the lock of enrolments, which can wait for other nodes.
            let (last, (name, _)) = rows::read::<Termination>(self.control(), scope.row_name());
            let number = last.map_or(0, |last| last.number + 1).max(self.now_ms());
            let row = Termination {
                number,
                by: by.to_owned(),
                reason: reason.to_owned(),
            };
            self.control()
                .commit(Change {
                    conditions: Vec::new(),
                    writes: vec![(name, rows::encode(&row))],
                })
                .await?;
        }
        Ok(self.confirm().await)
    }

    /// Returns when the nodes have closed the connections that this node's rows and access state end.
    pub async fn confirm(&self) -> Confirmation {
        let call = Call::Sweep {
            revision: *self.control().revision().borrow(),
            epoch: self.parts.access.in_force().access.epoch,
        };
        let (members, is_used) = (self.members(), self.is_used());
        let sweep = async |node: &Name| {
            !is_used
                || (self.is_reachable(node)
                    && self.call::<()>(node, &call, NODE_TIMEOUT).await.is_ok())
        };
        let answers = join_all(members.iter().map(sweep)).await;
        let mut confirmation = Confirmation::default();
        for (node, has_swept) in members.into_iter().zip(answers) {
            if has_swept {
                &mut confirmation.effective_on
            } else {
                &mut confirmation.awaited
            }
            .push(node);
        }
        confirmation
    }

    /// Sweeps as soon as this node has these rows and this access state.
    pub(crate) async fn sweep_at(&self, revision: u64, epoch: u64) -> Result<(), String> {
        let (mut rows, mut access) = (self.control().revision(), self.parts.access.changes());
        let reached = async {
            let has_rows = rows.wait_for(|current| *current >= revision).await.is_ok();
            has_rows
                && access
                    .wait_for(|in_force| in_force.access.epoch >= epoch)
                    .await
                    .is_ok()
        };
        if timeout(NODE_TIMEOUT, reached).await != Ok(true) {
            return Err("the change has not arrived".to_owned());
        }
        self.sweep(false).await;
        Ok(())
    }

    #[must_use]
    pub fn counts(&self) -> Counts {
        let connections = self.connections.all();
        let sessions = connections
            .iter()
            .map(|connection| &connection.session)
            .filter(|session| session.id().is_some());
        let suspended = sessions
            .clone()
            .filter(|session| session.is_suspended())
            .count() as u64;
        Counts {
            active: sessions.filter(|session| session.is_active()).count() as u64,
            suspended,
            opened: self.counts.opened.load(Ordering::Relaxed),
            heartbeats: self.counts.heartbeats.load(Ordering::Relaxed),
            retries: self.counts.retries.load(Ordering::Relaxed),
            packets: self.counts.packets.load(Ordering::Relaxed),
            refused: self.counts.refused(),
        }
    }
}
