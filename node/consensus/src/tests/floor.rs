//! Votes of a member that may have forgotten entries.

use std::sync::Arc;

use caxton_store::log::Log;
use openraft::{impls::leader_id_adv::LeaderId, raft::VoteRequest};

use super::{Counter, Link};
use crate::{
    Floor, TICK, VoterId,
    control::{Group, Settings},
    engine::{LogId, Vote},
    wire::{Answer, Request, decode, encode},
};

#[tokio::test]
async fn member_votes_for_no_log_below_its_floor_and_does_not_stand_with_one() {
    let folder = tempfile::tempdir().unwrap();
    let (own, other) = (VoterId(1), VoterId(2));
    let settings = Settings {
        floor: Some(Floor {
            term: 5,
            leader: VoterId(3),
            index: 10,
        }),
        folder: folder.path().join("group"),
        id: own,
    };
    let log = Log::open(&folder.path().join("log")).unwrap();
    let link = Arc::new(Link {
        network: Arc::default(),
        from: own,
    });
    let group = Group::open(log, settings, Arc::new(Counter::default()), link);
    let group = group.await.unwrap();
    group.found().await.unwrap();
    let replica = group.leading_replica().unwrap();
    // All of these logs are more recent than the member's own.
    for (term, node_id, index, is_enough) in [
        (4, 3, 99, false),
        (5, 2, 99, false),
        (5, 3, 9, false),
        (5, 3, 10, true),
        (6, 2, 11, true),
    ] {
        let last = LogId::new(LeaderId { term, node_id }, index);
        let asked = || VoteRequest::new(Vote::new(7, other.0), Some(last));
        for request in [Request::PreVote(asked()), Request::Vote(asked())] {
            let answer = group.receive(other, encode(&request).unwrap()).await;
            let is_considered = matches!(decode(&answer), Some(Answer::Vote(_)));
            assert_eq!(is_considered, is_enough, "{last}");
            let sent = replica.0.peers.ask(other, &request, TICK).await;
            let is_sent = sent.err().as_deref() == Some("member is down");
            assert_eq!(is_sent, is_enough, "{last}");
        }
    }
    group.stop().await;
}
