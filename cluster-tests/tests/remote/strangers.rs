//! Packets of strangers. Invalid certificates, heartbeats and lines are tested with another implementation: `.ci/remote/check`.

use std::time::Duration;

use anyhow::{Context as _, Result};
use caxton_cluster_tests::network::Seed;
use tokio::{net::UdpSocket, time::timeout};

use crate::remote::{Cluster as _, Single, device::Device};

/// The first packet of a real device.
pub(super) async fn first_packet(node: &Single) -> Result<Vec<u8>> {
    let (socket, device) = (
        UdpSocket::bind("127.0.0.1:0").await?,
        Device::new(Vec::new())?,
    );
    let token = device.home.path().join("token");
    std::fs::write(&token, node.token("")?)?;
    let words = [
        "agent",
        "enroll",
        "--name",
        "any",
        "--token-file",
        &token.to_string_lossy(),
        "--gateway",
        &socket.local_addr()?.to_string(),
    ];
    let _enrolling = tokio::process::Command::from(device.home.command(words))
        .kill_on_drop(true)
        .spawn()?;
    let mut packet = vec![0; 2_000];
    let length = timeout(Duration::from_secs(60), socket.recv(&mut packet)).await??;
    Ok(packet[..length].to_vec())
}

fn refused(node: &Single, reason: &str) -> Result<u64> {
    let (metrics, name) = (
        node.run("api GET /metrics")?.text(),
        format!("caxton_gateway_refused_total{{reason=\"{reason}\"}} "),
    );
    Ok(metrics
        .lines()
        .find_map(|line| line.strip_prefix(&name))
        .map_or(Ok(0), str::parse)?)
}

#[tokio::test]
async fn invalid_and_replayed_packets_are_counted_and_never_amplified() -> Result<()> {
    let node = Single::start(&[])?;
    node.run("agent deploy demo:echo")?;
    let (device, valid) = (node.connected("laptop").await?, first_packet(&node).await?);
    // Of another connection: the gateway answers two waiting packets of one connection only once.
    let recorded = first_packet(&node).await?;
    let (before, mut seed, mut answer) = (
        device.status().await?,
        Seed::from_environment(21).0,
        vec![0; 65_536],
    );
    let [invalid, replayed] = [
        UdpSocket::bind("127.0.0.1:0").await?,
        UdpSocket::bind("127.0.0.1:0").await?,
    ];
    let mut unanswered = 0_u32;
    for round in 0..2_000 {
        let random: Vec<u8> = (0..seed.below(3_000))
            .map(|_| u8::try_from(seed.below(256)).unwrap_or(0))
            .collect();
        let (cut, mut flipped) = (seed.below(1_200), valid.clone());
        flipped[seed.below(valid.len())] ^= 1 << seed.below(8);
        let spliced = [&valid[..cut], &random].concat();
        let packet = [random, valid[..cut].to_vec(), flipped, spliced][round % 4].clone();
        invalid.send_to(&packet, node.gateway()).await?;
        // A replay is answered by a Retry, which shows that the gateway has read the packet before it.
        replayed.send_to(&recorded, node.gateway()).await?;
        let length = timeout(Duration::from_secs(60), replayed.recv(&mut answer))
            .await
            .context("no Retry")??;
        assert!(
            length < 200 && answer[0] & 0xb0 == 0xb0,
            "{length} bytes, beginning with {:#x}",
            answer[0]
        );
        // Only a packet of the full size may be answered, once.
        unanswered += u32::from(packet.len() >= 1_200 && round % 4 >= 2);
        while let Ok(length) = invalid.try_recv(&mut answer) {
            assert!(
                length < 200 && unanswered > 0,
                "{length} bytes in round {round}"
            );
            unanswered -= 1;
        }
    }
    for reason in [
        "packet-truncated",
        "packet-version",
        "packet-unknown-connection",
    ] {
        assert!(refused(&node, reason)? > 100, "{reason}");
    }
    device.program().await?.until_echoed().await?;
    assert_eq!(device.status().await?["connections"], before["connections"]);
    Ok(())
}

#[tokio::test]
async fn connections_of_an_address_and_sessions_of_a_node_are_limited() -> Result<()> {
    let node = Single::start(&[("sessions_max", "1"), ("connections_per_s", "1")])?;
    let (_first, mut second) = (node.connected("first").await?, node.enrolled("second", "")?);
    second.start(&[]).await?;
    second.until_logged("remote.sessions_max").await?;
    // At once, and more than the burst of 5: commands in a row can be slower than the limit.
    let is_limited = async || {
        let command = || second.home.command(["agent", "diagnostics"]);
        let started = (0..12).map(|_| tokio::process::Command::from(command()).output());
        let ended = futures_util::future::try_join_all(started).await?;
        let mut texts = ended.iter().map(|one| String::from_utf8_lossy(&one.stdout));
        Ok(texts
            .any(|text| text.contains("remote.connections_per_s"))
            .then_some(()))
    };
    caxton_cluster_tests::operator::until("a refused handshake", is_limited).await?;
    assert!(refused(&node, "limit-address")? > 0 && refused(&node, "limit-sessions")? > 0);
    Ok(())
}
