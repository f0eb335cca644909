//! The access state that is in force on this node, with its policy engine and keys.

use std::{
    sync::Arc,
    time::{SystemTime, UNIX_EPOCH},
};

use caxton_capabilities::{Name, Trust};
use caxton_config::identities::Identities;
use caxton_policy::Engine;

use super::AccessParts;
use crate::{
    api_keys::Keys,
    replica::Timeline,
    state::{Access, PolicyRow, Table},
};

/// The rows, policies and keys that are in force.
#[derive(Clone, Debug)]
pub struct InForce {
    pub access: Arc<Access>,
    pub engine: Arc<Engine>,
    /// The policies that the engine has: earlier ones if the newest cannot be loaded here.
    pub(super) engine_of: Table<Name, PolicyRow>,
    pub keys: Keys,
    pub identities: Arc<Identities>,
    pub(super) trust: Trust,
}

impl InForce {
    /// What decides requests by these rows.
    pub const fn trust(&self) -> &Trust {
        &self.trust
    }

    /// The state in force on this node until `fresh_until`, with what follows from it.
    pub(super) fn new(
        parts: &AccessParts,
        loaded: Loaded,
        fresh_until: Option<SystemTime>,
    ) -> Self {
        let Loaded {
            access,
            engine,
            engine_of,
        } = loaded;
        let mut snapshot = access.snapshot(parts.issuers.now());
        snapshot.is_frozen |= parts.local_freeze.record().is_some();
        let snapshot = Arc::new(snapshot);
        // Owners and roles can change without the policies that refer to them.
        let engine = engine.beside(access.directory());
        let policies = Arc::clone(&engine);
        Self {
            keys: Keys::of(&access, (parts.founding, &parts.owner)),
            identities: access.index().identities,
            trust: Trust::new(policies, snapshot, fresh_until).with_contact(parts.contact.clone()),
            access,
            engine,
            engine_of,
        }
    }
}

/// A state, with the engine that is used beside it.
pub(super) struct Loaded {
    pub(super) access: Arc<Access>,
    pub(super) engine: Arc<Engine>,
    pub(super) engine_of: Table<Name, PolicyRow>,
}

impl Loaded {
    pub(super) fn new(access: Arc<Access>, engine: Arc<Engine>) -> Self {
        Self {
            engine_of: access.policies.clone(),
            access,
            engine,
        }
    }

    /// A state with new policies, or with the policies that are in force before.
    pub(super) fn after(
        before: &InForce,
        access: Arc<Access>,
        new_policies: Option<Arc<Engine>>,
    ) -> Self {
        match new_policies {
            Some(engine) => Self {
                engine_of: access.policies.clone(),
                engine,
                access,
            },
            None => Self {
                engine_of: before.engine_of.clone(),
                engine: Arc::clone(&before.engine),
                access,
            },
        }
    }
}

/// The committed state, as far as this node knows.
pub(super) struct Committed {
    pub(super) access: Arc<Access>,
    pub(super) timeline: Timeline,
    /// SECURITY: a member trusts its rows only as long as its revocation lists are valid, so withholding updates from a node does
    /// not keep it in the past for ever. The node with the CA has the newest.
    pub(super) until: Option<SystemTime>,
}

impl Committed {
    pub(super) fn read(parts: &AccessParts) -> Self {
        let current = parts.replica.current().borrow().clone();
        let until = parts.lists.as_ref().and_then(|lists| lists.valid_until());
        Self {
            until: if current.is_known {
                until
            } else {
                Some(UNIX_EPOCH)
            },
            access: current.access,
            timeline: current.timeline,
        }
    }
}
