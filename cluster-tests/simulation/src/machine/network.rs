//! The packets between nodes, and their faults.
//!
//! A packet here is a whole request or answer. QUIC repeats what a network loses, so most losses are delays. A cut that lasts ends the
//! streams, and its packets are lost; after a short one they arrive late, and out of order with newer ones.

use std::{collections::BTreeSet, mem};

use super::{NodeId, host};
use crate::{
    chance, events,
    scheduler::{self, ProcessId},
};

/// QUIC gives up a silent connection after this time.
const HELD_MS_MAX: u64 = 10_000;

/// The faults of the network. The default is none.
#[derive(Clone, Debug, Default)]
pub(crate) struct NetworkFaults {
    /// Senders, with the receivers that their packets do not reach.
    pub(crate) cuts: BTreeSet<(NodeId, NodeId)>,
    pub(crate) loss_percent: u64,
    /// So many percent of the pages of durable messages arrive a second time.
    pub(crate) duplicate_percent: u64,
    pub(crate) delay_ms_max: u64,
    /// The streams on which this node follows the rows of the control group are stuck, and all its other ones work.
    pub(crate) lagging: Option<NodeId>,
}

struct Packet {
    sent_ms: u64,
    link: (NodeId, NodeId),
    receiver: ProcessId,
    arrive: Box<dyn FnOnce()>,
}

#[derive(Default)]
struct Network {
    faults: NetworkFaults,
    /// The packets that wait for the end of a cut.
    held: Vec<Packet>,
    sent_bytes: usize,
}

crate::state!(Network);

pub(crate) fn change(change: impl FnOnce(&mut NetworkFaults)) {
    let held = state(|network| {
        change(&mut network.faults);
        mem::take(&mut network.held)
    });
    let is_recent = |packet: &Packet| scheduler::now_ms() - packet.sent_ms < HELD_MS_MAX;
    held.into_iter().filter(is_recent).for_each(carry);
}

/// Ends all cuts, and loses the packets that wait for that.
pub(crate) fn reconnect() {
    drop(state(|network| mem::take(&mut network.held)));
    change(|faults| faults.cuts.clear());
}

/// Cuts both directions between `node` and each of `others`.
pub(crate) fn cut(node: NodeId, others: &[NodeId]) {
    let links = others.iter().flat_map(|one| [(node, *one), (*one, node)]);
    change(|faults| faults.cuts.extend(links));
}

/// Whether packets pass in both directions.
pub(crate) fn is_open(one: NodeId, other: NodeId) -> bool {
    let is_cut = |link| state(|network| network.faults.cuts.contains(&link));
    !is_cut((one, other)) && !is_cut((other, one))
}

pub(crate) fn is_lagging(node: NodeId) -> bool {
    state(|network| network.faults.lagging == Some(node))
}

pub(crate) fn duplicates() -> bool {
    chance::percent(state(|network| network.faults.duplicate_percent))
}

/// The size of all packets so far.
pub(crate) fn sent_bytes() -> usize {
    state(|network| network.sent_bytes)
}

/// Runs `arrive` in the present process of `to`, unless the packet is lost. Then `arrive` is dropped.
pub(crate) fn send(to: NodeId, bytes: usize, arrive: impl FnOnce() + 'static) {
    let (Some(from), Some(receiver)) = (scheduler::current_node(), host::process_id(to)) else {
        return;
    };
    events::hash(&[from.0, to.0, bytes as u64]);
    let is_lost = state(|network| {
        network.sent_bytes += bytes;
        let is_cut = network.faults.cuts.contains(&(from, to));
        chance::percent(network.faults.loss_percent) || (is_cut && chance::percent(50))
    });
    if !is_lost {
        carry(Packet {
            sent_ms: scheduler::now_ms(),
            link: (from, to),
            receiver,
            arrive: Box::new(arrive),
        });
    }
}

fn carry(packet: Packet) {
    if state(|network| network.faults.cuts.contains(&packet.link)) {
        return state(|network| network.held.push(packet));
    }
    let delay_ms = chance::number(1..=2 + state(|network| network.faults.delay_ms_max));
    scheduler::post(packet.receiver, delay_ms, packet.arrive);
}
