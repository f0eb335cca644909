//! Links on which a packet and its retransmission arrive together.

use std::{convert::Infallible, net::SocketAddr};

use tokio::{net::UdpSocket, time::timeout};

use super::WAIT_MAX;
use crate::{
    testing::{Ca, hello, node, stranger::Stranger},
    transport::frame::StreamKind,
};

/// No other packet of the test has about this size.
const MESSAGE_BYTES: usize = 700;

/// Forwards packets between one client and `server`. The first packet with the message waits for the second.
async fn relay(socket: &UdpSocket, server: SocketAddr) -> Infallible {
    let (mut client, mut buffer) = (server, vec![0; 65_536]);
    let mut waiting = Vec::new();
    loop {
        let (length, from) = socket.recv_from(&mut buffer).await.unwrap();
        let packet = buffer[..length].to_vec();
        if from == server {
            socket.send_to(&packet, client).await.unwrap();
            continue;
        }
        client = from;
        let has_short_header = packet[0] & 0x80 == 0;
        let has_message =
            has_short_header && (MESSAGE_BYTES..MESSAGE_BYTES + 100).contains(&length);
        if !has_message {
            socket.send_to(&packet, server).await.unwrap();
            continue;
        }
        waiting.push(packet);
        if waiting.len() > 1 {
            for packet in &waiting {
                socket.send_to(packet, server).await.unwrap();
            }
        }
    }
}

#[tokio::test]
async fn gossip_that_arrives_twice_is_read_once() {
    let ca = Ca::new();
    let mut a = node(ca.credentials("a"), ca.trust(), hello(1));
    let (stranger, address) = (Stranger::new(ca.papers("b")), a.address());
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let sent = async {
        let connection = stranger
            .enter(socket.local_addr().unwrap(), &hello(1))
            .await;
        let message = vec![7; MESSAGE_BYTES];
        let mut send = connection.open_uni().await.unwrap();
        let bytes = [&[StreamKind::Gossip.byte()][..], &message].concat();
        send.write_all(&bytes).await.unwrap();
        send.finish().unwrap();
        let received = timeout(WAIT_MAX, a.inlets.gossip.recv()).await;
        assert_eq!(received.unwrap().unwrap().1, message);
    };
    tokio::select! {
        () = sent => {}
        never = relay(&socket, address) => match never {},
    }
}
