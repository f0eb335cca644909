//! The agents of a run.

use caxton_capabilities::{Address, Principal, Topic};

use crate::{chance, machine::NodeId};

/// Ordinary agents of two tenants, in partitions.
pub(crate) const WORKERS: [&str; 5] = [
    "acme/worker-1",
    "acme/worker-2",
    "beta/worker-1",
    "acme/worker-3",
    "acme/worker-4",
];
/// It begins on [`PINNED_NODE`], and may move into a partition.
pub(crate) const PINNED: &str = "acme/pinned";
pub(crate) const PINNED_NODE: NodeId = NodeId(2);
/// It has entities.
pub(crate) const ROOM: &str = "acme/room";
const ROOMS: usize = 6;
/// It may be removed, and restored from a backup. It sends nothing, so the others keep their guarantees.
pub(crate) const VAULT: &str = "acme/vault";

/// The subscribers of [`topic`].
pub(crate) const SUBSCRIBERS: [&str; 2] = ["acme/worker-2", "acme/worker-4"];

pub(crate) fn topic() -> Topic {
    "news".parse().expect("it is a valid topic")
}

/// That of an agent or entity.
pub(crate) fn address(name: &str) -> Address {
    let principal = name.parse::<Principal>().ok();
    let address = principal.as_ref().and_then(Principal::as_agent);
    address.expect("the names of a run are valid").clone()
}

pub(crate) fn is_vault(receiver: &Address) -> bool {
    receiver.agent.as_str() == "vault"
}

/// All agents and entities. Each calls only later ones, so calls form no cycle.
pub(crate) fn receivers() -> Vec<Address> {
    let rooms = (1..=ROOMS).map(|room| address(&format!("{ROOM}/{room}")));
    let agents = WORKERS.into_iter().chain([PINNED]).map(address);
    agents.chain(rooms).chain([address(VAULT)]).collect()
}

pub(crate) fn any() -> Address {
    if chance::percent(10) {
        return address(VAULT);
    }
    chance::pick(&receivers())
}

/// A receiver that `caller` may call.
pub(crate) fn callee_of(caller: &Address) -> Address {
    let later = receivers().into_iter().skip_while(|one| one != caller);
    chance::pick(&later.skip(1).collect::<Vec<_>>())
}
