//! The cluster, as a node reaches it through its part of the replicated state.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use caxton_capabilities::Name;
use caxton_cluster::{drain::Drain, state::SignedState};
use caxton_environment::Environment;
use caxton_mesh::{call::Raw, membership::State};
use caxton_metadata::{Change, CommitError, ControlState, Role, Row};
use futures_util::future::BoxFuture;
use tokio::sync::watch;

use crate::{
    calls::BUNDLE,
    ports::{CallError, Cluster},
};

pub(crate) struct Member {
    pub(crate) own: Name,
    pub(crate) control: Arc<ControlState>,
    pub(crate) state: watch::Receiver<Arc<SignedState>>,
    pub(crate) drain: Arc<Drain>,
    pub(crate) environment: Arc<Environment>,
}

impl Cluster for Member {
    fn list(&self, prefix: &str) -> Vec<(String, Row)> {
        self.control.list(prefix)
    }

    fn get(&self, name: &str) -> Option<Row> {
        self.control.get(name)
    }

    fn revision(&self) -> watch::Receiver<u64> {
        self.control.revision()
    }

    fn commit(&self, change: Change) -> BoxFuture<'_, Result<(), CommitError>> {
        Box::pin(async move { self.control.commit(change).await.map(drop) })
    }

    fn has_caught_up(&self) -> bool {
        self.control.has_caught_up()
    }

    fn leader(&self) -> Option<Name> {
        match &*self.control.role().borrow() {
            Role::Leader { .. } => Some(self.own.clone()),
            Role::Follower { leader } => leader.as_deref()?.parse().ok(),
        }
    }

    fn members(&self) -> BTreeMap<Name, bool> {
        let (state, view) = (Arc::clone(&self.state.borrow()), self.control.view());
        let is_up = |name: &str| {
            (view.as_ref().and_then(|view| view.member(name)))
                .is_some_and(|member| matches!(member.state, State::Alive | State::Suspect))
        };
        let members = state.state.members.iter();
        members
            .filter_map(|name| Some((name.parse().ok()?, is_up(name))))
            .collect()
    }

    fn is_drained(&self) -> bool {
        self.drain.is_on()
    }

    fn random(&self) -> u64 {
        u64::from_le_bytes(self.environment.bytes())
    }

    fn call(
        &self,
        to: &Name,
        request: Vec<u8>,
        limit: Duration,
    ) -> BoxFuture<'static, Result<Vec<u8>, CallError>> {
        let (control, to) = (Arc::clone(&self.control), to.as_str().into());
        Box::pin(async move {
            let sent = control.call(&to, BUNDLE, Raw(request), limit).await;
            sent.map(|answer| answer.0).map_err(|failed| {
                let reason = format!("node `{to}`: {failed}");
                if failed.may_have_arrived() {
                    CallError::Unknown(reason)
                } else {
                    CallError::Unsent(reason)
                }
            })
        })
    }
}
