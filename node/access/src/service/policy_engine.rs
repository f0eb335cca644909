//! Loads the policies into an engine, and checks whom changed policies would lock out.

use std::sync::Arc;

use caxton_capabilities::{Name, SharedMap};
use caxton_policy::{Engine, PolicyDocument, Source, load};

use super::{AccessService, Author, ChangeAccessError};
use crate::{
    lockout::{Lockouts, locked_out},
    state::{Access, ChangeError, PolicyRow},
};

impl AccessService {
    /// The engine for changed policies, without a check for lockouts.
    pub async fn draft(
        &self,
        change: impl FnOnce(&mut Access) -> Result<(), ChangeError>,
    ) -> Result<Arc<Engine>, ChangeAccessError> {
        let mut next = Access::clone(&self.in_force().access);
        change(&mut next)?;
        load_engine(&self.parts.owner, &next).await
    }

    /// Loads changed policies without putting them in force. Returns the engine and the operators that it locks out.
    pub async fn try_policies(
        &self,
        by: Author<'_>,
        change: impl FnOnce(&mut Access) -> Result<(), ChangeError>,
    ) -> Result<(Arc<Engine>, Lockouts), ChangeAccessError> {
        let mut next = Access::clone(&self.in_force().access);
        change(&mut next)?;
        self.check_policies(by, &next).await
    }

    /// The engine for changed policies, and the operators that it locks out.
    ///
    /// SECURITY: policies that nobody can change any more stay for ever, so the caller must confirm them with `force`.
    pub(super) async fn check_policies(
        &self,
        by: Author<'_>,
        access: &Access,
    ) -> Result<(Arc<Engine>, Lockouts), ChangeAccessError> {
        let engine = load_engine(&self.parts.owner, access).await?;
        let (before, after) = (self.in_force(), Arc::clone(&engine));
        for (name, row) in access.policies.iter() {
            let stored = before.access.policies.get(name);
            if stored.is_none_or(|stored| stored.text != row.text) {
                engine.check_changed(name)?;
            }
        }
        let (access, snapshot) = (access.clone(), access.snapshot(self.parts.issuers.now()));
        let (owner, caller) = (self.parts.owner.clone(), by.operator.clone());
        let now = self.parts.environment.now();
        // About a hundred decisions per operator: seconds in a large cluster.
        let checked = tokio::task::spawn_blocking(move || {
            let (current, changed): (&Engine, &Engine) = (&before.engine, &after);
            locked_out(current, changed, &access, &snapshot, &owner, &caller, now)
        });
        let lockouts = checked
            .await
            .map_err(|_stopping| ChangeAccessError::Stopping)?;
        if by.force || lockouts.0.is_empty() {
            Ok((engine, lockouts))
        } else {
            Err(ChangeAccessError::LockedOut(lockouts))
        }
    }
}

/// Loads the policies outside the runtime's threads: a thousand of them take a second.
pub(super) async fn load_engine(
    owner: &Name,
    access: &Access,
) -> Result<Arc<Engine>, ChangeAccessError> {
    let (owner, epoch) = (owner.clone(), access.epoch.max(1));
    let documents = documents(&access.policies);
    let loaded = tokio::task::spawn_blocking(move || {
        load(&Source {
            epoch,
            owner: Some(&owner),
            documents: &documents,
        })
    });
    let loaded = loaded
        .await
        .map_err(|_stopping| ChangeAccessError::Stopping)?;
    Ok(Arc::new(loaded?).beside(access.directory()))
}

/// The policy documents in the form that the engine loads.
pub fn documents(policies: &SharedMap<Name, PolicyRow>) -> Vec<PolicyDocument> {
    let document = |(name, row): (&Name, &PolicyRow)| PolicyDocument {
        name: name.clone(),
        version: row.version,
        author: row.author.clone(),
        text: row.text.clone(),
    };
    policies.iter().map(document).collect()
}
