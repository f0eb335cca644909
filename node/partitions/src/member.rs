//! The cluster, as a real node reaches it.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use caxton_capabilities::Name;
use caxton_cluster::{drain::Drain, start::Cluster as Membership};
use caxton_environment::Environment;
use caxton_mesh::{call::Raw, membership::State};
use caxton_metadata::{Change, CommitError, Role, Row};
use futures_util::future::BoxFuture;
use tokio::sync::watch;

use crate::{
    calls::BUNDLE,
    ports::{CallError, Cluster},
};

pub(crate) struct Member {
    pub(crate) own: Name,
    pub(crate) cluster: Arc<Membership>,
    pub(crate) drain: Arc<Drain>,
    pub(crate) environment: Arc<Environment>,
}

impl Cluster for Member {
    fn list(&self, prefix: &str) -> Vec<(String, Row)> {
        self.cluster.control.list(prefix)
    }

    fn get(&self, name: &str) -> Option<Row> {
        self.cluster.control.get(name)
    }

    fn revision(&self) -> watch::Receiver<u64> {
        self.cluster.control.revision()
    }

    fn commit(&self, change: Change) -> BoxFuture<'_, Result<(), CommitError>> {
        Box::pin(async move { self.cluster.control.commit(change).await.map(drop) })
    }

    fn has_caught_up(&self) -> bool {
        self.cluster.control.has_caught_up()
    }

    fn leader(&self) -> Option<Name> {
        match &*self.cluster.control.role().borrow() {
            Role::Leader { .. } => Some(self.own.clone()),
            Role::Follower { leader } => leader.as_deref()?.parse().ok(),
        }
    }

    fn members(&self) -> BTreeMap<Name, bool> {
        let (state, view) = (
            Arc::clone(&self.cluster.state().borrow()),
            Arc::clone(&self.cluster.mesh.view().borrow()),
        );
        let is_up = |name: &str| {
            view.member(name)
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
        let (mesh, to) = (Arc::clone(&self.cluster.mesh), to.as_str().into());
        Box::pin(async move {
            let sent = mesh.call(&to, BUNDLE, Raw(request), limit).await;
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
