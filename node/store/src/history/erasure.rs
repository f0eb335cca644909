//! What the deletion of an agent, entity or tenant erases from traces and logs. Pure.
//!
//! | deleted | erased |
//! |---|---|
//! | an agent or entity | its log lines; of the messages from and to it the content, the program's errors and the targets of its calls |
//! | a tenant | its log lines, and all hops of the messages from and to its agents |
//!
//! Only the first hop of a message names its parties, so hops are erased in two steps: [`Messages::note`], then [`Messages::erase`].

use std::collections::{BTreeMap, HashMap};

use caxton_actors::envelope::{Hop, Step};
use caxton_capabilities::{Address, AgentId, MessageId, Principal, TenantId};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// Replaces a text that a program has chosen.
const ERASED: &str = "erased";

/// Whose contents are erased.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum Scope {
    /// An agent with its entities, or one entity; and the id of the agent.
    Agent(Address, [u8; 16]),
    /// This one and the next stand for more erasures than can be listed.
    Tenant(TenantId),
    All,
}

/// Erases the contents that were recorded until a time, so applying it again spares those of a later holder of the name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Erasure {
    /// Its position in a list of erasures.
    pub number: u64,
    scope: Scope,
    until_us: u64,
}

impl Erasure {
    /// For an agent, or an entity of the agent with this id, that was deleted at `at_us` after the Unix epoch.
    pub fn new(address: Address, agent: AgentId, at_us: u64) -> Self {
        Self {
            number: 0,
            scope: Scope::Agent(address, *agent.uuid().as_bytes()),
            until_us: at_us,
        }
    }

    /// Shortens a list of four or more by a quarter. Its older half is replaced by erasures of whole agents or, if that is not enough,
    /// of tenants or of everything. Each has the highest number of those that it replaces.
    pub fn merge_oldest(all: &mut Vec<Self>) {
        let newer = all.split_off(all.len().div_ceil(2));
        let wanted = all.len().div_ceil(2);
        let widenings: [fn(Scope) -> Scope; 3] = [
            |scope| match scope {
                Scope::Agent(address, id) => {
                    Scope::Agent(address.without_entity().into_owned(), id)
                }
                wider => wider,
            },
            |scope| match scope {
                Scope::Agent(address, _) => Scope::Tenant(address.tenant),
                wider => wider,
            },
            |_| Scope::All,
        ];
        for widen in widenings {
            let mut merged = BTreeMap::<Scope, (u64, u64)>::new();
            for one in all.drain(..) {
                let (number, until_us) = merged.entry(widen(one.scope)).or_default();
                (*number, *until_us) = (one.number.max(*number), one.until_us.max(*until_us));
            }
            all.extend(merged.into_iter().map(|(scope, (number, until_us))| Self {
                number,
                scope,
                until_us,
            }));
            if all.len() <= wanted {
                break;
            }
        }
        all.sort_by_key(|one| one.number);
        all.extend(newer);
    }
}

/// Erasures in the form in which records are looked up. Each value is the time until which contents are erased.
#[derive(Debug, Default)]
pub struct Erased {
    addresses: HashMap<Address, u64>,
    /// By agent and entity.
    logs: HashMap<(AgentId, Option<String>), u64>,
    tenants: HashMap<TenantId, u64>,
    all: Option<u64>,
    /// For each tenant of these, the latest time.
    concerned: HashMap<TenantId, u64>,
    deleted_tenant: Option<TenantId>,
}

/// What is erased of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Extent {
    Nothing,
    Contents,
    Hops,
}

fn raise(until_us: &mut u64, other_us: u64) {
    *until_us = other_us.max(*until_us);
}

impl Erased {
    /// The contents of deleted agents and entities.
    pub fn contents<'a>(erasures: impl IntoIterator<Item = &'a Erasure>) -> Self {
        let mut erased = Self::default();
        for erasure in erasures {
            let until_us = erasure.until_us;
            let tenant = match &erasure.scope {
                Scope::Agent(address, id) => {
                    let agent = AgentId::from_uuid(Uuid::from_bytes(*id));
                    let entity = address.entity.as_ref().map(ToString::to_string);
                    raise(erased.logs.entry((agent, entity)).or_default(), until_us);
                    raise(
                        erased.addresses.entry(address.clone()).or_default(),
                        until_us,
                    );
                    &address.tenant
                }
                Scope::Tenant(tenant) => {
                    raise(erased.tenants.entry(tenant.clone()).or_default(), until_us);
                    tenant
                }
                Scope::All => {
                    raise(erased.all.get_or_insert(0), until_us);
                    continue;
                }
            };
            raise(
                erased.concerned.entry(tenant.clone()).or_default(),
                until_us,
            );
        }
        erased
    }

    /// Everything of a tenant that has no agents any more.
    pub fn tenant(tenant: TenantId) -> Self {
        Self {
            deleted_tenant: Some(tenant),
            ..Self::default()
        }
    }

    /// Whether the log lines in a share may be concerned. Version 0.2 wrote those of all tenants into the share without one.
    pub(super) fn concerns(&self, share: Option<&TenantId>) -> bool {
        share.is_none_or(|tenant| {
            self.all.is_some() || self.concerned.contains_key(tenant) || self.is_deleted(share)
        })
    }

    fn is_deleted(&self, tenant: Option<&TenantId>) -> bool {
        tenant.is_some() && tenant == self.deleted_tenant.as_ref()
    }

    /// Whether a line with this time, as RFC 3339, is erased.
    pub(super) fn has_line(
        &self,
        share: Option<&TenantId>,
        agent: AgentId,
        entity: Option<&str>,
        at: &str,
    ) -> bool {
        let of_log = |entity: Option<&str>| self.logs.get(&(agent, entity.map(str::to_owned)));
        let of_tenant = match share {
            Some(tenant) => self.tenants.get(tenant),
            None => self.tenants.values().max(),
        };
        let untils = [of_log(None), of_log(entity), of_tenant, self.all.as_ref()];
        let is_before = |until_us: &u64| {
            let at = at.parse::<jiff::Timestamp>().unwrap_or_default();
            at.as_microsecond().unsigned_abs() <= *until_us
        };
        self.is_deleted(share) || untils.into_iter().flatten().max().is_some_and(is_before)
    }

    fn extent(&self, party: &Principal, at_us: u64) -> Extent {
        let Some(address) = party.as_agent() else {
            return Extent::Nothing;
        };
        let untils = [
            self.addresses.get(address),
            self.addresses.get(&*address.without_entity()),
            self.tenants.get(&address.tenant),
            self.all.as_ref(),
        ];
        if self.is_deleted(Some(&address.tenant)) {
            Extent::Hops
        } else if untils.into_iter().flatten().any(|until| at_us <= *until) {
            Extent::Contents
        } else {
            Extent::Nothing
        }
    }

    /// Begins to erase the hops of one share.
    pub(super) fn messages<'a>(&'a self, share: Option<&'a TenantId>) -> Messages<'a> {
        Messages {
            erased: self,
            share,
            extents: HashMap::new(),
        }
    }
}

/// The messages of one share.
pub(super) struct Messages<'a> {
    erased: &'a Erased,
    share: Option<&'a TenantId>,
    extents: HashMap<MessageId, Extent>,
}

impl Messages<'_> {
    /// Learns the parties of a message, if this hop has them.
    pub(super) fn note(&mut self, hop: &Hop) {
        if let Step::Accepted {
            sender, receiver, ..
        }
        | Step::Unsent {
            sender, receiver, ..
        } = &hop.step
        {
            let extent = self.extents.entry(hop.message).or_insert(Extent::Nothing);
            for party in [sender, receiver] {
                *extent = self.erased.extent(party, hop.at_us).max(*extent);
            }
        }
    }

    /// Removes the contents of a hop. Returns whether the hop stays, and sets `is_changed` unless it stays as it was.
    pub(super) fn erase(&self, hop: &mut Hop, is_changed: &mut bool) -> bool {
        let extent = self.extents.get(&hop.message).copied();
        let text = match (
            extent.unwrap_or_else(|| self.of_unknown(hop)),
            &mut hop.step,
        ) {
            (Extent::Hops, _) | (Extent::Contents, Step::Content { .. }) => {
                *is_changed = true;
                return false;
            }
            (Extent::Contents, Step::Failed { reason, .. } | Step::DeadLettered { reason }) => {
                reason
            }
            (Extent::Contents, Step::External(call)) => &mut call.target,
            _ => return true,
        };
        *is_changed |= *text != ERASED;
        *text = ERASED.to_owned();
        true
    }

    /// For a message whose first hop was dropped. It may be that of any agent of the share's tenant.
    fn of_unknown(&self, hop: &Hop) -> Extent {
        let erased = self.erased;
        let until_us = match self.share {
            Some(tenant) => erased.concerned.get(tenant),
            None => erased.concerned.values().max(),
        };
        if erased.is_deleted(self.share) {
            Extent::Hops
        } else if until_us.max(erased.all.as_ref()) >= Some(&hop.at_us) {
            Extent::Contents
        } else {
            Extent::Nothing
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn erasure(address: &str, number: u64) -> Erasure {
        let agent = AgentId::from_uuid(Uuid::from_u128(1));
        Erasure {
            number,
            ..Erasure::new(Address::parse_actor(address).unwrap(), agent, number)
        }
    }

    fn is_erased(all: &[Erasure], address: &str, at_us: u64) -> bool {
        let party = Principal::Agent(Address::parse_actor(address).unwrap());
        Erased::contents(all).extent(&party, at_us) == Extent::Contents
    }

    #[test]
    fn merged_erasures_erase_no_less_and_as_little_more_as_possible() {
        type AddressOf = fn(u64) -> String;
        let cases: [(AddressOf, &str, Option<&str>); 3] = [
            (
                |n| format!("acme/chat/{n}"),
                "acme/chat/other",
                Some("acme/other"),
            ),
            (
                |n| format!("acme/chat-{n}"),
                "acme/other",
                Some("bank/chat"),
            ),
            (|n| format!("tenant-{n}/chat"), "bank/chat", None),
        ];
        for (address, also_erased, spared) in cases {
            let mut all = Vec::new();
            for number in 1..=100 {
                all.push(erasure(&address(number), number));
                if all.len() > 16 {
                    Erasure::merge_oldest(&mut all);
                    assert!(all.len() <= 13 && all.is_sorted_by_key(|one| one.number));
                }
            }
            assert!((1..=100).all(|number| is_erased(&all, &address(number), number)));
            assert!(is_erased(&all, also_erased, 1) && !is_erased(&all, also_erased, 100));
            assert!(spared.is_none_or(|spared| !is_erased(&all, spared, 1)));
        }
    }
}
