//! In place of the certificate authority. The leader of the control group writes the list of members into its row, and then the other
//! nodes learn it, each a moment later.

use std::{
    path::Path,
    sync::Arc,
    time::{Duration, SystemTime},
};

use anyhow::Context as _;
use caxton_ca::{Protection, Terms};
use caxton_cluster::{
    files::Membership,
    founding::{Founder, found_with},
    state::{SignedState, State},
};
use caxton_metadata::{Change, ControlState, Role};
use tokio::{sync::watch, time::sleep};

use crate::{chance, cluster, machine::host};

pub(super) const TRUST_DOMAIN: &str = "simulation.caxton";

/// A state with a real trust bundle. Nothing reads the bundle, so its keys may differ between two runs of a seed.
pub(crate) fn first_state(folder: &Path) -> anyhow::Result<SignedState> {
    let now = SystemTime::UNIX_EPOCH + Duration::from_millis(host::START_MS);
    let (founder, day) = (
        Founder::new(folder, TRUST_DOMAIN, "node-1"),
        Duration::from_hours(24),
    );
    found_with(founder, &[], Protection::Plain, Terms::default(), day, now)?;
    let mut signed = Membership::read(folder, now)?.context("no member")?.state;
    signed.state.bundle.clear();
    signed.state.control = signed.state.members.clone();
    Ok(signed)
}

/// Signs the state while this node leads, and returns the state as this node knows it.
pub(super) fn follow(control: Arc<ControlState>) -> watch::Receiver<Arc<SignedState>> {
    let (known, first) = watch::channel(cluster::signed_state());
    tokio::spawn(async move {
        loop {
            if matches!(*control.role().borrow(), Role::Leader { .. }) {
                sign(&control).await;
            }
            let signed = cluster::signed_state();
            if !Arc::ptr_eq(&known.borrow(), &signed) {
                known.send_replace(signed);
            }
            sleep(chance::millis(50..=500)).await;
        }
    });
    first
}

async fn sign(control: &ControlState) {
    let (signed, members) = (cluster::signed_state(), cluster::members());
    let removed = host::all().into_iter().filter(|one| !members.contains(one));
    let mut state = State {
        members: members.iter().map(ToString::to_string).collect(),
        removed: removed.map(|node| node.to_string()).collect(),
        control: control.control_nodes().into_keys().collect(),
        ..signed.state.clone()
    };
    if state == signed.state {
        return;
    }
    state.version += 1;
    let without_signature = (state.encode(), Vec::<u8>::new());
    let change = Change {
        conditions: Vec::new(),
        writes: vec![(
            "state".to_owned(),
            postcard::to_vec(&without_signature).ok(),
        )],
    };
    if control.commit_here(change).await.is_ok() {
        let mut next = SignedState::clone(&signed);
        next.state = state;
        cluster::set_signed_state(next);
    }
}
