//! The effect of time on lanes, on the simulated network.

use std::{sync::Arc, time::Duration};

use tokio::{
    sync::mpsc,
    time::{Instant, sleep, timeout},
};

use super::{Read, dial, handing, name};
use crate::{
    lane::{
        LANES_MAX, Lane, LaneEnd, SendError,
        frame::{Closed, Open, ReceiverFrame, put_message, read_receiver_frame},
        limits::{
            ANSWER_DELAY, BUFFER_BYTES, CONNECT_FOR, DETACHED_KEPT, IDLE, PLACE_TIMEOUT, RESUME_FOR,
        },
    },
    sim::{Network, Rule, tests::node_serving},
    testing::{Ca, Echo, Node},
    transport::frame::{StreamKind, encode, framed},
};

async fn connected(network: &Network) -> (Node, Node, mpsc::Receiver<Read>) {
    let ca = Ca::new();
    let (service, reads) = handing();
    let a = node_serving(&ca, "a", network, Arc::new(Echo));
    let b = node_serving(&ca, "b", network, service);
    dial(&a, &b).await;
    (a, b, reads)
}

fn lane(a: &Node) -> Lane {
    a.net.lanes.open(&a.net, &name("b"), 0).unwrap()
}

#[tokio::test(start_paused = true)]
async fn outcome_is_unknown_when_the_receiver_is_killed() {
    let network = Network::new(1);
    let (a, b, mut reads) = connected(&network).await;
    let lane = lane(&a);
    let ticket = lane.queue(vec![1]).await.unwrap();
    let _unanswered = reads.recv().await.unwrap().next().await;
    network.between(&[a.address()], &[b.address()], Rule::Drop);
    let began = Instant::now();
    let end = LaneEnd::Unreachable;
    assert_eq!(ticket.await, Err(SendError::Unknown(end)));
    // An idle timeout of 10 s comes before it.
    let took = began.elapsed();
    assert!(
        took >= RESUME_FOR && took < RESUME_FOR + Duration::from_secs(13),
        "{took:?}"
    );
    assert_eq!(lane.send(vec![2]).await, Err(SendError::NotSent(end)));

    // Another lane to the killed member fails sooner.
    let lane = self::lane(&a);
    let began = Instant::now();
    assert_eq!(lane.send(vec![3]).await, Err(SendError::NotSent(end)));
    assert!(began.elapsed() <= CONNECT_FOR, "{:?}", began.elapsed());

    // The receiver forgets it in the end.
    sleep(DETACHED_KEPT + Duration::from_secs(13)).await;
    assert_eq!(b.net.lanes.incoming_count(), 0);
}

#[tokio::test(start_paused = true)]
async fn short_network_split_loses_no_message() {
    let network = Network::new(2);
    let (a, b, mut reads) = connected(&network).await;
    let lane = lane(&a);
    let first = lane.queue(vec![1]).await.unwrap();
    let mut read = reads.recv().await.unwrap();
    let held = read.next().await;
    network.between(&[a.address()], &[b.address()], Rule::Drop);
    let second = lane.queue(vec![2]).await.unwrap();
    while a.net.table().link("b").is_some() {
        sleep(Duration::from_millis(100)).await;
    }
    held.accept();
    network.heal();
    assert_eq!(first.await, Ok(()));
    let arrival = read.next().await;
    assert_eq!(arrival.contents, [2]);
    arrival.accept();
    assert_eq!(second.await, Ok(()));
    assert_eq!(b.net.watch.lanes().taken, 2);
}

#[tokio::test(start_paused = true)]
async fn lost_and_duplicated_datagrams_change_nothing() {
    for rule in [Rule::Lose(20), Rule::Duplicate] {
        let network = Network::new(3);
        network.otherwise(rule);
        let (a, _b, mut reads) = connected(&network).await;
        let lane = lane(&a);
        let mut tickets = Vec::new();
        for n in 0..100 {
            tickets.push(lane.queue(vec![n]).await.unwrap());
        }
        let mut read = reads.recv().await.unwrap();
        for n in 0..100 {
            let arrival = read.next().await;
            assert_eq!(arrival.contents, [n]);
            arrival.accept();
        }
        for ticket in tickets {
            assert_eq!(ticket.await, Ok(()));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn idle_lane_releases_its_slot_and_resumes_on_demand() {
    let network = Network::new(4);
    let (a, b, mut reads) = connected(&network).await;
    let lane = lane(&a);
    for n in 0..3 {
        let sending = lane.queue(vec![n]).await.unwrap();
        let mut read = reads.recv().await.unwrap();
        let arrival = read.next().await;
        assert_eq!(arrival.contents, [n]);
        sleep(2 * IDLE).await;
        assert_eq!(b.net.lanes.incoming_count(), 1, "a message is under way");
        arrival.accept();
        assert_eq!(sending.await, Ok(()));
        assert!(read.inbound.next().await.is_none());
        drop(read);
        sleep(Duration::from_secs(1)).await;
        assert_eq!(b.net.lanes.incoming_count(), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn lanes_of_a_member_are_limited() {
    let network = Network::new(5);
    let (a, b, mut reads) = connected(&network).await;
    let peer = a.net.table().link("b").unwrap();
    let mut streams = Vec::new();
    let opened = async |number: usize| {
        let (mut send, receive) = peer.connection.open_bi().await.unwrap();
        let open = Open {
            lane: number as u64,
            attempt: 1,
            is_new: true,
            kind: 0,
            answered: 0,
        };
        let mut bytes = bytes::BytesMut::from(&[StreamKind::Lane.byte()][..]);
        bytes.extend_from_slice(&framed(&encode(&open)));
        put_message(&mut bytes, 0, b"");
        send.write_all(&bytes).await.unwrap();
        let mut receive = tokio::io::BufReader::with_capacity(BUFFER_BYTES, receive);
        let word = read_receiver_frame(&mut receive).await.unwrap();
        (word, send, receive)
    };
    for number in 0..LANES_MAX {
        let (word, send, receive) = opened(number).await;
        assert_eq!(word, ReceiverFrame::Opened(0));
        streams.push((send, receive, reads.recv().await.unwrap()));
    }
    let began = Instant::now();
    let (word, ..) = opened(LANES_MAX).await;
    assert_eq!(word, ReceiverFrame::Closed(Closed::Full));
    assert!(began.elapsed() >= PLACE_TIMEOUT);
    assert_eq!(b.net.lanes.incoming_count(), LANES_MAX);
    assert_eq!(b.net.watch.lanes().turned_away, 1);

    // A lane that is used at either end keeps its slot; one without a stream releases it as soon as the layer
    // above is done.
    let (send, receive, read) = streams.pop().unwrap();
    drop((send, receive));
    sleep(Duration::from_secs(1)).await;
    let (word, ..) = opened(LANES_MAX).await;
    assert_eq!(word, ReceiverFrame::Closed(Closed::Full));
    drop(read);
    let (word, ..) = timeout(PLACE_TIMEOUT, opened(LANES_MAX + 1)).await.unwrap();
    assert_eq!(word, ReceiverFrame::Opened(0));
    assert_eq!(b.net.lanes.incoming_count(), LANES_MAX);
}

#[tokio::test(start_paused = true)]
async fn answer_that_may_wait_is_sent_after_its_delay_unless_its_message_is_large() {
    let network = Network::new(1);
    let (a, _b, mut reads) = connected(&network).await;
    let lane = lane(&a);
    let first = lane.queue(vec![1]).await.unwrap();
    let mut read = reads.recv().await.unwrap();
    read.next().await.accept();
    first.await.unwrap();
    let mut took = Vec::new();
    for bytes in [10, 10_000] {
        let ticket = lane.queue(vec![1; bytes]).await.unwrap();
        let arrival = read.next().await;
        let began = Instant::now();
        arrival.accept_soon();
        assert_eq!(ticket.await, Ok(()));
        took.push(began.elapsed());
    }
    assert_eq!(took[0], took[1] + ANSWER_DELAY);
}
