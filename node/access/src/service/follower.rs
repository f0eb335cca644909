//! Puts the changes of this node's replica in force.

use std::sync::Arc;

use caxton_policy::Engine;
use futures_util::{StreamExt as _, stream};
use tokio_util::sync::CancellationToken;

use super::{AccessService, ChangeAccessError, Committed, InForce, Loaded, load_engine};
use crate::state::Access;

impl AccessService {
    /// Puts the committed state in force, if it is another one. `loaded` is an engine for the policies of some state. The caller
    /// holds the turn.
    pub(super) async fn adopt_committed(
        &self,
        loaded: Option<(&Access, Arc<Engine>)>,
    ) -> Result<(), ChangeAccessError> {
        let Committed {
            access,
            timeline,
            until,
        } = Committed::read(&self.parts);
        let before = self.in_force();
        if !Arc::ptr_eq(&access, &before.access) || until != before.trust.fresh_until() {
            let engine = match loaded.filter(|(of, _)| of.policies == access.policies) {
                Some((_, engine)) => Some(engine),
                // Policies that could not be loaded are tried again.
                None if access.policies == before.engine_of => None,
                None => match load_engine(&self.parts.owner, &access).await {
                    Ok(engine) => Some(engine),
                    Err(error) => {
                        tracing::error!(%error, "the new policies cannot be loaded: the previous ones stay in force");
                        None
                    }
                },
            };
            let next = Loaded::after(&before, access, engine);
            self.put_in_force(InForce::new(&self.parts, next, until))
                .await?;
        }
        self.parts.replica.set_in_force(timeline);
        Ok(())
    }
}

/// Follows the replica until the node stops.
pub async fn follow(service: Arc<AccessService>, stop: CancellationToken) {
    let mut current = service.parts.replica.current();
    let lists = service.parts.lists.as_ref();
    let mut lists = lists.map_or_else(|| stream::pending().boxed(), |lists| lists.changes());
    loop {
        {
            let _turn = service.turn.lock().await;
            if let Err(error) = service.adopt_committed(None).await {
                tracing::debug!(%error, "the node stopped before a change of access was in force");
            }
        }
        tokio::select! {
            () = stop.cancelled() => return,
            changed = current.changed() => if changed.is_err() { return },
            changed = lists.next() => if changed.is_none() { return },
        }
    }
}
