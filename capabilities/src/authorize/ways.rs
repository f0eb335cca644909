//! A cache of the permits of one [`Trust`](super::Trust), which is read for each message.
//!
//! Only decisions that depend on nothing but principal, action and resource are cached. Where policies also read the
//! performative, the size, the time or the id of an entity, every message is decided afresh. So all entities of an
//! agent share its entries, however many they are.

use std::{borrow::Cow, hash::BuildHasher as _};

use foldhash::quality::FixedState;

use crate::{
    id::Principal,
    recent::Recent,
    request::RuleName,
    right::{Resource, Right},
};

/// Requests to 20,000 agents and their answers: some 19 MiB, and with the longest names 43.
const WAYS_MAX: usize = 65_536;

/// The rule that permitted each right of each principal.
#[derive(Debug)]
pub(super) struct Ways(Recent<(Principal, Right), RuleName>);

impl Ways {
    pub(super) fn new() -> Self {
        Self(Recent::new(WAYS_MAX))
    }

    /// The rule that permitted it.
    pub(super) fn get(&self, principal: &Principal, right: &Right) -> Option<RuleName> {
        let (principal, right) = (&*principal.without_entity(), &*without_entity(right));
        let is = |(of, to): &(Principal, Right)| of == principal && to == right;
        self.0.get(hash(principal, right), is)
    }

    pub(super) fn put(&self, principal: &Principal, right: &Right, rule: &RuleName) {
        let (principal, right) = (&*principal.without_entity(), &*without_entity(right));
        let key = (principal.clone(), right.clone());
        // A copy, because all cores would contend for the reference counter of a rule that permits most messages.
        let rule = RuleName::from(&**rule);
        self.0.put(hash(principal, right), key, rule);
    }
}

fn without_entity(right: &Right) -> Cow<'_, Right> {
    match &right.resource {
        Resource::Agent(address) if address.entity.is_some() => {
            let agent = address.without_entity().into_owned();
            Cow::Owned(Right::new(right.action, Resource::Agent(agent)))
        }
        _ => Cow::Borrowed(right),
    }
}

/// The hash has no secret key: entries that collide displace each other, no more.
fn hash(principal: &Principal, right: &Right) -> u64 {
    FixedState::default().hash_one((principal, right))
}
