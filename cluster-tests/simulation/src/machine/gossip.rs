//! Which members a node takes for alive, in place of gossip: those that it has reached lately, directly or through another member.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use caxton_mesh::{
    Life,
    membership::{Member, SharedView, Side, State, View},
};
use tokio::{sync::watch, time::sleep};

use super::{NodeId, host, network};
use crate::{cluster, scheduler};

const LOOK_EVERY: Duration = Duration::from_millis(250);
/// The silence after which a member is suspect, and after which it is down.
const SUSPECT_MS: u64 = 1_000;
const DOWN_MS: u64 = 2_500;

/// What a view has of a member: its state, its number of starts, and whether it is connected.
type Seen = (NodeId, State, u64, bool);

pub(crate) fn is_down(view: &View, name: &str) -> bool {
    (view.member(name)).is_none_or(|member| member.state == State::Down)
}

fn answers(node: NodeId) -> bool {
    host::process_id(node).is_some_and(|process| !scheduler::is_paused(process))
}

fn look(own: NodeId, heard: &mut BTreeMap<NodeId, (u64, u64)>) -> Vec<Seen> {
    let (members, now_ms) = (cluster::members(), scheduler::now_ms());
    let seen = members.iter().map(|&node| {
        let is_connected = answers(node) && network::is_open(own, node);
        let relays = |&through: &NodeId| {
            answers(through) && network::is_open(own, through) && network::is_open(through, node)
        };
        if is_connected || (answers(node) && members.iter().any(relays)) {
            heard.insert(node, (now_ms, host::with(node, |host| host.starts)));
        }
        let (state, starts) = match heard.get(&node) {
            Some((at_ms, starts)) if now_ms - at_ms < SUSPECT_MS => (State::Alive, *starts),
            Some((at_ms, starts)) if now_ms - at_ms < DOWN_MS => (State::Suspect, *starts),
            known => (State::Down, known.map_or(0, |(_, starts)| *starts)),
        };
        (node, state, starts, is_connected)
    });
    seen.collect()
}

fn view(own: NodeId, seen: &[Seen]) -> SharedView {
    let members = seen
        .iter()
        .map(|&(node, state, generation, is_connected)| Member {
            name: node.to_string().into(),
            is_own: node == own,
            state,
            life: Life {
                generation,
                incarnation: 0,
            },
            address: None,
            is_connected,
            is_gossip_stale: false,
            is_relayed: !is_connected && state == State::Alive,
            facts: [("version".to_owned(), env!("CARGO_PKG_VERSION").to_owned())].into(),
        });
    let alive = seen.iter().filter(|one| one.1 != State::Down).count();
    Arc::new(View {
        members: members.collect(),
        side: match alive {
            _ if 2 * alive > seen.len() => Side::Majority,
            ..=1 => Side::Isolated,
            _ => Side::Minority,
        },
        agreed: seen.len(),
        local_health: 0,
        gossip_restarts: 0,
    })
}

/// Keeps the view of the node that calls it.
pub(crate) fn start(own: NodeId) -> watch::Receiver<SharedView> {
    let mut heard = BTreeMap::new();
    let mut seen = look(own, &mut heard);
    let (views, first) = watch::channel(view(own, &seen));
    tokio::spawn(async move {
        loop {
            sleep(LOOK_EVERY).await;
            let now = look(own, &mut heard);
            if now != seen {
                views.send_replace(view(own, &now));
                seen = now;
            }
        }
    });
    first
}
