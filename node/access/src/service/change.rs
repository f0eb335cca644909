//! Changes of the access state: checked, committed, in force on this node, and then confirmed by the members.

use std::sync::Arc;

use caxton_capabilities::{Address, AgentId, Name};
use caxton_environment::key_files::IdentityError;
use caxton_metadata::{CommitError, Propagation};
use caxton_policy::Problems;

use super::AccessService;
use crate::{
    lockout::Lockouts,
    state::{Access, ChangeError, RestoreReport, RowError, Wanted},
};

/// The change has no effect. The previous state stays in force, unless the variant says otherwise.
#[derive(Debug, thiserror::Error)]
pub enum ChangeAccessError {
    #[error(transparent)]
    Change(#[from] ChangeError),
    #[error("the policies cannot be loaded")]
    Policies(#[from] Problems),
    #[error("the change would lock operators out; set `force` (`--force`) if that is intended")]
    LockedOut(Lockouts),
    #[error(
        "operators, keys, tenants, policies and revocations can be changed only on the node that leads; caxton cluster status shows it"
    )]
    Elsewhere,
    #[error("the change was not committed: {0}")]
    Commit(#[from] CommitError),
    #[error("the node is stopping")]
    Stopping,
    #[error(transparent)]
    File(#[from] IdentityError),
    /// The change is durable and takes effect at the next start at the latest.
    #[error(
        "the change was saved, but is not in effect on this node yet: check again in a few seconds"
    )]
    Late,
    #[error("{0}; update Caxton on this node")]
    Unreadable(#[from] RowError),
}

/// Who makes a change.
#[derive(Clone, Copy, Debug)]
pub struct Author<'a> {
    pub operator: &'a Name,
    /// Whether new policies may lock operators out.
    pub force: bool,
}

/// The result of a change, which may have changed nothing.
#[derive(Debug)]
pub struct Changed<T> {
    /// The return value of the change function.
    pub answer: T,
    /// The members on which the change is in effect.
    pub reached: Propagation,
    /// The epoch that the change began; none if nothing was changed.
    pub epoch: Option<u64>,
}

impl AccessService {
    /// Changes the state. When this returns, the change is in effect on this node and on the members that
    /// `Propagation` names.
    ///
    /// # Errors
    /// See [`ChangeAccessError`].
    ///
    /// # Cancel safety
    /// After a dropped call the change is committed and takes effect, or it has no effect.
    pub async fn change<T>(
        &self,
        by: Author<'_>,
        change: impl FnOnce(&mut Access) -> Result<T, ChangeError>,
    ) -> Result<Changed<T>, ChangeAccessError> {
        let (answer, epoch) = self.change_here(by, change).await?;
        // Without the turn: a member that does not respond delays no other change. Also if nothing was changed: a repeated
        // freeze or revocation must report the members that still lack it.
        let reached = self.parts.replica.confirm().await;
        Ok(Changed {
            answer,
            reached,
            epoch,
        })
    }

    /// Checks a change as [`Self::change`] does, without making it. Returns whether the state would differ.
    ///
    /// # Errors
    /// The change would be refused.
    pub async fn try_change<T>(
        &self,
        by: Author<'_>,
        change: impl FnOnce(&mut Access) -> Result<T, ChangeError>,
    ) -> Result<bool, ChangeAccessError> {
        let mut draft = self.parts.replica.draft().await?;
        change(&mut draft.access)?;
        let is_changed = draft.check()?.is_some();
        let next = draft.access.clone();
        drop(draft);
        if next.policies.edits().next().is_some() {
            self.check_policies(by, &next).await?;
        }
        Ok(is_changed)
    }

    /// The size of a tenant's secrets, models, tools, databases and webhooks, as its quota `secret_bytes` counts it.
    pub fn secret_bytes(&self, tenant: &str) -> u64 {
        self.parts.replica.secret_bytes(tenant)
    }

    /// The rows of a backup that a restore adds, and its report. `is_own`: the backup is one of this cluster.
    ///
    /// # Errors
    /// The restore would be refused.
    pub async fn plan_restore(
        &self,
        backup: &Access,
        wanted: &Wanted,
        is_own: bool,
    ) -> Result<(Access, RestoreReport), ChangeAccessError> {
        Ok(self
            .parts
            .replica
            .plan_restore(backup, wanted, is_own)
            .await?)
    }

    /// Precedes the deletion of an agent, on any node: its grants, webhooks and policies will not apply to a later agent of its name.
    /// It needs a leader only if the agent has any.
    ///
    /// # Errors
    /// The agent must not be deleted yet.
    pub async fn retire_agent(
        &self,
        agent: &Address,
        id: AgentId,
    ) -> Result<(), ChangeAccessError> {
        let committed = Arc::clone(&self.parts.replica.current().borrow().access);
        let mut retired = Access::clone(&committed);
        retired.retire_agent(agent, id);
        if retired.edited(&committed).is_empty() {
            return Ok(());
        }
        self.parts.replica.retire_agent(agent, id).await?;
        let _turn = self.turn.lock().await;
        self.adopt_committed(None).await
    }

    /// Commits a change and puts it in force on this node. Returns the epoch that it begins.
    async fn change_here<T>(
        &self,
        by: Author<'_>,
        change: impl FnOnce(&mut Access) -> Result<T, ChangeError>,
    ) -> Result<(T, Option<u64>), ChangeAccessError> {
        let _turn = self.turn.lock().await;
        let mut draft = self.parts.replica.draft().await?;
        // This node may lead since a moment ago, and the caller of the last change may not have waited for it.
        self.adopt_committed(None).await?;
        let answer = change(&mut draft.access)?;
        let Some(checked) = draft.check()? else {
            return Ok((answer, None));
        };
        let mut next = draft.access.clone();
        next.epoch = checked.epoch();
        let engine = if next.policies.edits().next().is_some() {
            Some(self.check_policies(by, &next).await?.0)
        } else {
            None
        };
        draft.commit(checked).await?;
        self.adopt_committed(engine.map(|engine| (&next, engine)))
            .await?;
        Ok((answer, Some(next.epoch)))
    }
}
