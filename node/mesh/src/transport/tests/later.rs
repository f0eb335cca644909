//! A peer of a later release, made by hand: it adds fields, requests and streams that this one does not know. With the same
//! cluster version it is served as far as both understand each other, and loses no connection over the rest.

use std::time::Duration;

use quinn::Connection;
use serde::Serialize;

use super::{WAIT_MAX, dial, member};
use crate::{
    testing::{Ca, hello, node, stranger::Stranger},
    transport::{
        frame::{HelloReply, REPLY_BYTES_MAX, Reply, Request, StreamKind, encode, framed},
        io::{Outgoing, read, read_rest},
    },
};

/// A value with fields that a later release has added at its end.
fn with_more(value: &impl Serialize) -> Vec<u8> {
    [encode(value), encode(&("a later field", 7_u64))].concat()
}

async fn ask(connection: &Connection, request: &[u8]) -> Reply {
    let (mut send, mut receive) = connection.open_bi().await.unwrap();
    send.write_all(&[StreamKind::Request.byte()]).await.unwrap();
    send.write_all(&framed(request)).await.unwrap();
    send.finish().unwrap();
    read(&mut receive, REPLY_BYTES_MAX).await.unwrap()
}

#[tokio::test]
async fn peer_of_a_later_release_is_accepted_and_stays_connected() {
    let ca = Ca::new();
    let a = node(ca.credentials("a"), ca.trust(), hello(1));
    let later = Stranger::new(ca.papers("b"));
    let connection = later.dial(a.address()).await.unwrap();
    let (mut send, mut receive) = connection.open_bi().await.unwrap();
    let greeting = framed(&with_more(&hello(1)));
    send.write_all(&[&[StreamKind::Hello.byte()][..], &greeting].concat())
        .await
        .unwrap();
    send.finish().unwrap();
    let reply = read(&mut receive, REPLY_BYTES_MAX).await.unwrap();
    assert!(matches!(reply, HelloReply::Welcome(hello) if hello.version == 3));

    let ping = Request::Ping { suspected: None };
    let alive = ask(&connection, &with_more(&ping)).await;
    assert!(matches!(alive, Reply::Alive(_)), "{alive:?}");
    for kind in [3_u32, 200, u32::MAX] {
        let reply = ask(&connection, &with_more(&kind)).await;
        let refused = "unknown request".to_owned();
        assert_eq!(reply, Reply::Refused(refused), "{kind}");
    }

    for kind in [0, 6, 0xff] {
        let (mut send, mut receive) = connection.open_bi().await.unwrap();
        send.write_all(&[kind, 1, 2, 3]).await.unwrap();
        assert!(
            read_rest(&mut receive, 10).await.is_err(),
            "{kind} is reset"
        );
        let mut send = connection.open_uni().await.unwrap();
        send.write_all(&[kind, 1, 2, 3]).await.unwrap();
        let stopped = tokio::time::timeout(WAIT_MAX, send.stopped()).await;
        assert!(matches!(stopped, Ok(Ok(Some(_)))), "{kind} is stopped");
    }
    assert!(matches!(
        ask(&connection, &encode(&ping)).await,
        Reply::Alive(_)
    ));
    assert_eq!(a.net.watch.violations(), 0);
}

#[tokio::test]
async fn node_connects_to_a_peer_of_a_later_release() {
    let ca = Ca::new();
    let a = node(ca.credentials("a"), ca.trust(), hello(1));
    let later = Stranger::new(ca.papers("b"));
    let mut greeting = hello(1);
    greeting.advertise = later.address();
    let welcome = framed(&with_more(&HelloReply::Welcome(greeting)));
    let dialled = a.net.dial(later.address(), member("b"));
    let (dialled, _connection) = tokio::join!(dialled, later.answer(&welcome));
    assert_eq!(&*dialled.unwrap().name, "b");
}

/// A node of 0.2 welcomes every later version, so the node that dials must refuse it.
#[tokio::test]
async fn welcome_with_another_cluster_version_is_refused() {
    for (version, text) in [
        (2, "Caxton 0.2 does not work"),
        (4, "cluster version 4 does not work"),
    ] {
        let ca = Ca::new();
        let a = node(ca.credentials("a"), ca.trust(), hello(1));
        let other = Stranger::new(ca.papers("b"));
        let mut greeting = hello(1);
        (greeting.version, greeting.advertise) = (version, other.address());
        let welcome = framed(&encode(&HelloReply::Welcome(greeting)));
        let dialled = a.net.dial(other.address(), member("b"));
        let (dialled, _connection) = tokio::join!(dialled, other.answer(&welcome));
        let refused = dialled.map(drop).unwrap_err().to_string();
        assert!(refused.contains(text), "{refused}");
    }
}

#[tokio::test]
async fn incompatible_later_version_is_rejected_with_its_number() {
    let ca = Ca::new();
    let a = node(ca.credentials("a"), ca.trust(), hello(1));
    let later = Stranger::new(ca.papers("b"));
    let connection = later.dial(a.address()).await.unwrap();
    let (mut send, mut receive) = connection.open_bi().await.unwrap();
    let greeting = framed(&encode(&(9_u16, "a greeting of its own")));
    send.write_all(&[&[StreamKind::Hello.byte()][..], &greeting].concat())
        .await
        .unwrap();
    send.finish().unwrap();
    let closed = connection.closed().await.to_string();
    assert!(closed.contains("20"), "{closed}");
    assert!(read::<HelloReply>(&mut receive, 100).await.is_err());
    assert_eq!(a.net.watch.refusals().get(&0x14), Some(&1));
}

#[tokio::test]
async fn truncated_gossip_message_is_ignored() {
    let ca = Ca::new();
    let mut a = node(ca.credentials("a"), ca.trust(), hello(1));
    let b = node(ca.credentials("b"), ca.trust(), hello(1));
    dial(&b, &a, member("a")).await.unwrap();
    let to_a = b.net.table().link("a").unwrap();
    let send = to_a.connection.open_uni().await.unwrap();
    let mut cut_off = Outgoing::new(send);
    let half = [StreamKind::Gossip.byte(), 1, 2, 3];
    cut_off.write_all(&half).await.unwrap();
    // Given up in the middle, as by a timeout while the peer was paused.
    drop(cut_off);
    tokio::time::timeout(WAIT_MAX, to_a.gossip(vec![9]).unwrap())
        .await
        .unwrap();
    let (_, whole) = a.inlets.gossip.recv().await.unwrap();
    assert_eq!(whole, [9]);
    let more = tokio::time::timeout(Duration::from_millis(50), a.inlets.gossip.recv());
    assert!(more.await.is_err());
}
