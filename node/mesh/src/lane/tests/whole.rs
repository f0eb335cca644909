//! Lanes as a node uses them: with membership, renewed certificates and fresh keys.

use super::{handing, name, within};
use crate::{
    lane::{LaneEnd, SendError},
    membership::{
        State,
        tests::{mesh, mesh_serving, until},
    },
    testing::Ca,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn certificate_renewal_loses_no_message_and_a_down_member_is_reported() {
    let ca = Ca::new();
    let (service, mut reads) = handing();
    let a = mesh(ca.credentials("a"), ca.trust(), 1, Vec::new());
    let seeds = vec![a.advertised()];
    let b = mesh_serving(ca.credentials("b"), ca.trust(), 1, seeds, service);
    for node in [&a, &b] {
        until(node, "both alive", |view| {
            view.of(State::Alive).count() == 2
        })
        .await;
    }
    let lane = a.lane(&name("b"), 1).unwrap();
    let first = lane.queue(vec![1]).await.unwrap();
    let mut read = within(reads.recv()).await.unwrap();
    let held = read.next().await;

    let before = a.certificate_of("b").unwrap().serial;
    a.replace_credentials(ca.credentials("a"));
    b.replace_credentials(ca.credentials("b"));
    let resumed = async {
        while a.watch().lanes().resumed == 0 || a.certificate_of("b").unwrap().serial == before {
            tokio::time::sleep(std::time::Duration::from_millis(2)).await;
        }
    };
    within(resumed).await;
    held.accept();
    assert_eq!(within(first).await, Ok(()));
    let second = lane.queue(vec![2]).await.unwrap();
    let unanswered = read.next().await;
    assert_eq!(unanswered.contents, [2]);

    b.stop().await;
    assert_eq!(within(second).await, Err(SendError::Unknown(LaneEnd::Gone)));
    let late = lane.send(vec![3]).await;
    assert_eq!(late, Err(SendError::NotSent(LaneEnd::Gone)));
    a.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn peer_sees_a_renewed_certificate_whichever_end_has_dialled() {
    let ca = Ca::new();
    let a = mesh(ca.credentials("a"), ca.trust(), 1, Vec::new());
    let b = mesh(ca.credentials("b"), ca.trust(), 1, vec![a.advertised()]);
    for node in [&a, &b] {
        until(node, "both alive", |view| {
            view.of(State::Alive).count() == 2
        })
        .await;
    }
    // The node that renews becomes the one that has dialled. So each end renews once in each role.
    for (renewing, peer) in [(&a, &b), (&a, &b), (&b, &a), (&b, &a)] {
        let own = renewing.name();
        let before = peer.certificate_of(own).unwrap().serial;
        renewing.replace_credentials(ca.credentials(own));
        let presented = async {
            while peer.certificate_of(own).unwrap().serial == before {
                tokio::time::sleep(std::time::Duration::from_millis(2)).await;
            }
        };
        within(presented).await;
    }
    a.stop().await;
    b.stop().await;
}
