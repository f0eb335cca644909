//! Changes of the access document: committed first, then in force on this node, then published to the cluster.

use std::sync::Arc;

use caxton_actors::ports::unix_ms;
use caxton_capabilities::Name;
use caxton_policy::Problems;

use super::{AccessService, InForce, Loaded};
use crate::{
    access::{
        document::{Access, ChangeError},
        lockout::Lockouts,
    },
    cluster::{
        authority::{MemberCa, NO_PASSPHRASE},
        ca::{ACCESS, Ca, CaServiceError, Propagation},
    },
    identity::IdentityError,
    replicated::{Change, CommitError},
};

/// The change has no effect. The previous document stays in force, unless the variant says otherwise.
#[derive(Debug, thiserror::Error)]
pub enum ChangeAccessError {
    #[error(transparent)]
    Change(#[from] ChangeError),
    #[error("the policies cannot be loaded")]
    Policies(#[from] Problems),
    #[error("the change would lock operators out; set `force` (`--force`) if that is intended")]
    LockedOut(Lockouts),
    #[error("operators, keys, tenants, policies and revocations can be changed only on {0}")]
    Elsewhere(String),
    #[error("{}", NO_PASSPHRASE)]
    NoPassphrase,
    #[error("the change was not committed: {0}")]
    Commit(#[from] CommitError),
    #[error("the change could not be published to the cluster: {0}")]
    Publish(#[from] CaServiceError),
    #[error("the node is stopping")]
    Stopping,
    #[error(transparent)]
    File(#[from] IdentityError),
    /// The document is durable and takes effect at the next start at the latest.
    #[error(
        "the change was saved, but is not in effect on this node yet: check again in a few seconds"
    )]
    Late,
    #[error("the access document is damaged")]
    Damaged(#[source] serde_json::Error),
}

/// Who changes the document.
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
    /// Changes the document. When this returns, the change is in effect on this node and on the members that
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
        let ca = match &self.parts.authority {
            Some(authority) => Some(
                authority
                    .acting()
                    .await
                    .ok_or_else(|| without_ca(authority))?,
            ),
            None => None,
        };
        let (answer, epoch) = self.change_here(by, ca.as_deref(), change).await?;
        let reached = match &ca {
            // Without the lock: a member that does not respond delays no other change. Also if nothing was changed: a
            // repeated freeze or revocation must report the members that still lack it.
            Some(ca) => ca.push().await,
            None => Propagation::default(),
        };
        Ok(Changed {
            answer,
            reached,
            epoch,
        })
    }

    /// Checks a change as [`Self::change`] does, without making it. Returns whether the document would differ.
    ///
    /// # Errors
    /// The change would be refused.
    pub async fn try_change<T>(
        &self,
        by: Author<'_>,
        change: impl FnOnce(&mut Access) -> Result<T, ChangeError>,
    ) -> Result<bool, ChangeAccessError> {
        if let Some(authority) = &self.parts.authority {
            (authority.acting().await).ok_or_else(|| without_ca(authority))?;
        }
        let before = self.in_force();
        let mut next = Access::clone(&before.access);
        change(&mut next)?;
        next.fit(&before.access)?;
        if next.policies != before.access.policies {
            self.check_policies(by, &next).await?;
        }
        Ok(next != *before.access)
    }

    /// Puts a change in force on this node and publishes it. Returns the epoch that it begins.
    async fn change_here<T>(
        &self,
        by: Author<'_>,
        ca: Option<&Ca>,
        change: impl FnOnce(&mut Access) -> Result<T, ChangeError>,
    ) -> Result<(T, Option<u64>), ChangeAccessError> {
        let _turn = self.turn.lock().await;
        // This node may lead since a moment ago, and the caller of the last change may not have waited for it.
        self.adopt_committed().await?;
        let before = self.in_force();
        let mut next = Access::clone(&before.access);
        let answer = change(&mut next)?;
        if next == *before.access {
            return Ok((answer, None));
        }
        next.fit(&before.access)?;
        next.epoch = unix_ms(self.parts.environment.now()).max(before.access.epoch + 1);
        let new_policies = if next.policies == before.access.policies {
            None
        } else {
            Some(self.check_policies(by, &next).await?.0)
        };
        let (bytes, epoch) = (next.encode(), Some(next.epoch));
        match ca {
            Some(ca) => ca.publish_access(bytes).await?,
            None => {
                let change = Change {
                    conditions: Vec::new(),
                    writes: vec![(ACCESS.to_owned(), Some(bytes))],
                };
                self.parts.control.commit(change).await?;
            }
        }
        let next = Loaded::after(&before, Arc::new(next), new_policies);
        self.put_in_force(InForce::new(&self.parts, next, None))
            .await?;
        Ok((answer, epoch))
    }
}

fn without_ca(authority: &MemberCa) -> ChangeAccessError {
    if authority.lacks_passphrase() {
        return ChangeAccessError::NoPassphrase;
    }
    let place = "the node with the CA; caxton cluster members -o wide shows it";
    ChangeAccessError::Elsewhere(place.to_owned())
}
