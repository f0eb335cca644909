//! The issuers whose capability tokens are valid: those of all members.

use std::sync::Arc;

use arc_swap::ArcSwap;
use caxton_capabilities::Issuers;

use super::{AccessService, ChangeAccessError, IN_FORCE, InForce, Loaded};

/// The current issuers, which change with the members of the cluster.
#[derive(Clone, Debug)]
pub struct TrustedIssuers(Arc<ArcSwap<Issuers>>);

impl From<Issuers> for TrustedIssuers {
    fn from(first: Issuers) -> Self {
        Self(Arc::new(ArcSwap::from_pointee(first)))
    }
}

impl TrustedIssuers {
    /// The issuers as they are now.
    pub(super) fn now(&self) -> Issuers {
        Issuers::clone(&self.0.load())
    }
}

impl AccessService {
    /// Trusts the tokens of these issuers, and of no others, from now on.
    ///
    /// # Errors
    /// The node does not decide by them yet.
    pub async fn trust_issuers(&self, issuers: Issuers) -> Result<(), ChangeAccessError> {
        let _turn = self.turn.lock().await;
        let epoch = issuers.epoch();
        self.parts.issuers.0.store(Arc::new(issuers));
        let before = self.in_force();
        let same = Loaded::after(&before, Arc::clone(&before.access), None);
        let until = before.trust.fresh_until();
        self.put_in_force(InForce::new(&self.parts, same, until))
            .await?;
        // Other issuers begin no epoch of the access state, so that does not wait for them.
        if let Some((_, now)) = self.policy_actor.get() {
            let mut now = now.clone();
            let decided = now.wait_for(|trust| trust.snapshot().issuers.epoch() >= epoch);
            match tokio::time::timeout(IN_FORCE, decided).await {
                Ok(Ok(())) => {}
                Ok(Err(_)) | Err(_) => return Err(ChangeAccessError::Late),
            }
        }
        Ok(())
    }
}
