//! The access service: puts the access state in force on this node, with its policies and keys, and changes it.
//!
//! - `change`: checks and commits a change, and waits until it is in force
//! - `follower`: follows the replica
//! - `issuers`: whose capability tokens are valid
//! - `in_force`: the state that is in force, with what follows from it
//! - `policy_engine`: loads policies, and checks whom changed ones would lock out
//!
//! INVARIANT: a change is committed before it is in force anywhere. Policies that cannot be loaded are never in force: the
//! caller gets the error, and a node that follows keeps its previous policies and adopts the rest.

use std::{
    fmt,
    sync::{Arc, OnceLock},
    time::{Duration, UNIX_EPOCH},
};

use caxton_actors::{auth::PublishedTrust, policy::PolicyMessage, supervision::BoundedRef};
use caxton_capabilities::{ContactDeadline, Name, Trust};
use caxton_environment::Environment;
use futures_util::stream::BoxStream;
use tokio::sync::{Mutex, watch};

use super::{local_freeze::LocalFreeze, replica::AccessReplica, state::ChangeRecord};

mod change;
mod follower;
mod in_force;
mod issuers;
mod policy_engine;

pub use change::{Author, ChangeAccessError, Changed};
pub use follower::follow;
pub use in_force::InForce;
use in_force::{Committed, Loaded};
pub use issuers::TrustedIssuers;
pub use policy_engine::documents;
use policy_engine::load_engine;

/// Timeout for a change to take effect on this node.
const IN_FORCE: Duration = Duration::from_secs(5);

/// The revocation lists of a member. It decides only while they are valid.
pub trait RevocationLists: fmt::Debug + Send + Sync {
    /// When the first one expires; none on the node that signs them.
    fn valid_until(&self) -> Option<std::time::SystemTime>;
    /// Has an item whenever that may have changed.
    fn changes(&self) -> BoxStream<'static, ()>;
}

/// Settings and services that do not change while the node runs.
#[derive(Debug)]
pub struct AccessParts {
    /// The operator that the node was founded for.
    pub owner: Name,
    /// SHA-256 of the owner's API key.
    pub founding: [u8; 32],
    /// The issuers whose capability tokens are trusted.
    pub issuers: TrustedIssuers,
    pub replica: Arc<AccessReplica>,
    /// None on a node without a cluster.
    pub lists: Option<Arc<dyn RevocationLists>>,
    pub environment: Arc<Environment>,
    /// The deadline after which this node has been isolated for too long to decide.
    pub contact: ContactDeadline,
    /// The freeze of this node by the user that runs it.
    pub local_freeze: LocalFreeze,
}

/// Puts the access state in force, and changes it.
pub struct AccessService {
    parts: AccessParts,
    /// One change at a time.
    turn: Mutex<()>,
    in_force: watch::Sender<Arc<InForce>>,
    /// The policy actor, and the trust that it publishes. Not the whole tree: its programs hold this service.
    policy_actor: OnceLock<(BoundedRef<PolicyMessage>, PublishedTrust)>,
}

impl fmt::Debug for AccessService {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AccessService").finish_non_exhaustive()
    }
}

impl AccessService {
    /// Loads the committed state.
    pub async fn open(parts: AccessParts) -> Result<Arc<Self>, ChangeAccessError> {
        let Committed { access, until, .. } = Committed::read(&parts);
        let engine = load_engine(&parts.owner, &access).await?;
        let first = InForce::new(&parts, Loaded::new(access, engine), until);
        Ok(Arc::new(Self {
            parts,
            turn: Mutex::new(()),
            in_force: watch::Sender::new(Arc::new(first)),
            policy_actor: OnceLock::new(),
        }))
    }

    /// The rows, policies and keys in force.
    pub fn in_force(&self) -> Arc<InForce> {
        Arc::clone(&self.in_force.borrow())
    }

    /// Whether this node has received the access state, and decides by it. Until then it permits nothing.
    ///
    /// Keys are in force a moment before the policy actor has published their policies. A request in between would be
    /// authenticated, and then denied.
    pub fn is_known(&self) -> bool {
        let is_known = |trust: &Trust| trust.fresh_until() != Some(UNIX_EPOCH);
        let published = self.policy_actor.get();
        is_known(&self.in_force.borrow().trust)
            && published.is_none_or(|(_actor, trust)| is_known(&trust.now()))
    }

    /// Notifies when the rows, policies and keys in force change.
    pub fn changes(&self) -> watch::Receiver<Arc<InForce>> {
        self.in_force.subscribe()
    }

    /// The trust to start the tree with.
    pub fn trust(&self) -> Trust {
        self.in_force.borrow().trust.clone()
    }

    /// The operator that the node was founded for.
    pub fn owner(&self) -> &Name {
        &self.parts.owner
    }

    /// Who froze this node only; none if it is not frozen.
    pub fn frozen_here(&self) -> Option<ChangeRecord> {
        self.parts.local_freeze.record()
    }

    /// Freezes the programs of this node only, or lifts that freeze. They are stopped when this returns.
    ///
    /// # Errors
    /// The file cannot be written or removed: a new freeze is in effect until the process ends, and an old one stays.
    pub async fn freeze_here(&self, record: Option<ChangeRecord>) -> Result<(), ChangeAccessError> {
        let _turn = self.turn.lock().await;
        let written = match record {
            Some(record) => self.parts.local_freeze.freeze(record),
            None => self.parts.local_freeze.unfreeze(),
        };
        let before = self.in_force();
        let same = Loaded::after(&before, Arc::clone(&before.access), None);
        let until = before.trust.fresh_until();
        self.put_in_force(InForce::new(&self.parts, same, until))
            .await?;
        Ok(written?)
    }

    /// Connects the actors that decide: from now on changes take effect there.
    pub fn attach(&self, policy: BoundedRef<PolicyMessage>, trust: PublishedTrust) {
        let _once = self.policy_actor.set((policy, trust));
    }

    /// Returns when this node decides by `next`.
    async fn put_in_force(&self, next: InForce) -> Result<(), ChangeAccessError> {
        let (trust, epoch) = (next.trust.clone(), next.trust.epoch());
        let is_frozen = trust.snapshot().is_frozen;
        self.in_force.send_replace(Arc::new(next));
        if let Some((policy, now)) = self.policy_actor.get() {
            let place = policy.admit().await;
            let _restarting = place.send(PolicyMessage::Replace(trust));
            let mut now = now.clone();
            let decided = now.wait_for(|trust| {
                // A freeze of this node only begins no epoch.
                let is_same = trust.epoch() == epoch && trust.snapshot().is_frozen == is_frozen;
                is_same || trust.epoch() > epoch
            });
            match tokio::time::timeout(IN_FORCE, decided).await {
                Ok(Ok(_)) => {}
                Ok(Err(_)) | Err(_) => return Err(ChangeAccessError::Late),
            }
        }
        Ok(())
    }
}
