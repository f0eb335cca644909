//! Devices behind `caxton node proxy`.

use std::{net::UdpSocket, time::Duration};

use anyhow::{Context as _, Result, ensure};
use rustix::process::Signal;

use crate::remote::{
    At, Cluster as _, DEVICE_MACHINES, Single, device::Device, network::machine_of, on_site,
    strangers::first_packet,
};

/// Starts a proxy on this machine, and returns its address once all nodes answer.
async fn start(machine: &mut Device, nodes: &[&str], flags: &[&str]) -> Result<String> {
    machine.spawn(&[&["node", "proxy", "--to", &nodes.join(",")], flags].concat())?;
    for node in nodes {
        machine.until_logged(&format!("{node} answers")).await?;
    }
    let log = machine.log();
    Ok(log
        .split("connect to ")
        .nth(1)
        .and_then(|rest| rest.lines().next())
        .context("no address")?
        .to_owned())
}

#[test]
fn session_outlasts_its_proxy_and_its_node_and_has_the_address_of_the_device() -> Result<()> {
    // So no device reaches a node directly.
    on_site(&[("CAXTON_REMOTE_PROXIES", "0.0.0.0/0")], async |site| {
        let [laptop, dmz] = DEVICE_MACHINES;
        let nodes = [0, 1, 2].map(|machine| format!("{}:4600", site.network.address(machine)));
        let (nodes, mut proxy) = (
            nodes.each_ref().map(String::as_str),
            Device::new(site.network.exec_prefix(dmz)?)?,
        );
        start(&mut proxy, &nodes, &[]).await?;
        At(site, 0).run("agent deploy demo:echo")?;
        let (mut device, public) = (
            Device::new(site.network.exec_prefix(laptop)?)?,
            site.network.address(dmz).to_string(),
        );
        device
            .enroll(&public, &At(site, 0).token("")?, "laptop", &[])?
            .expect(0)?;
        let first = device.connect(&["--gateway", &public]).await?;
        let session = At(site, 0).json("session show laptop")?;
        ensure!(
            session["address"].as_str().is_some_and(
                |address| address.starts_with(&format!("{}:", site.network.address(laptop)))
            ),
            "{session}"
        );
        let (mut program, large) = (device.program().await?, "x".repeat(200_000));
        program.until_echoed().await?;
        ensure!(
            program
                .ask("echo", &large)
                .await?
                .to_string()
                .contains(&large)
        );

        proxy.kill();
        start(&mut proxy, &nodes, &[]).await?;
        program.until_echoed().await?;
        assert_eq!(device.status().await?["connections"], first["connections"]);

        let machine = machine_of(&first["node"])?;
        site.end(machine, Signal::KILL)?;
        proxy
            .until_logged(&format!("{} does not answer", nodes[machine]))
            .await?;
        assert_eq!(
            device.reconnected(&first).await?["session"],
            first["session"]
        );
        program.until_echoed().await
    })
}

/// Whether a first packet from this address gets a Retry. One from an admitted address is sent later, and its Retry is awaited.
async fn is_answered(node: &Single, from: &str, to: &str) -> Result<bool> {
    let send = async |from: &str| -> Result<UdpSocket> {
        let socket = UdpSocket::bind((from, 0))?;
        socket.send_to(&first_packet(node).await?, to)?;
        Ok(socket)
    };
    let (asked, later) = (send(from).await?, send("127.0.0.6").await?);
    later.set_read_timeout(Some(Duration::from_secs(60)))?;
    later.recv(&mut [0; 1_500])?;
    asked.set_nonblocking(true)?;
    Ok(asked.recv(&mut [0; 1_500]).is_ok())
}

#[tokio::test]
async fn address_lists_of_proxy_and_node_apply_to_the_device() -> Result<()> {
    let node = Single::start(&[("proxies", "127.0.0.2"), ("deny_from", "127.0.0.4")])?;
    let mut proxy = Device::new(Vec::new())?;
    let flags = [
        "--listen",
        "127.0.0.1:0",
        "--source",
        "127.0.0.2",
        "--deny-from",
        "127.0.0.5",
    ];
    let public = start(&mut proxy, &[node.gateway()], &flags).await?;
    for (from, expected) in [
        ("127.0.0.3", true),
        ("127.0.0.4", false),
        ("127.0.0.5", false),
    ] {
        assert_eq!(is_answered(&node, from, &public).await?, expected, "{from}");
    }
    // Devices also connect directly, and a stranger is no proxy.
    node.connected("direct").await?;
    let mut stranger = Device::new(Vec::new())?;
    stranger.spawn(&[
        "node",
        "proxy",
        "--listen",
        "127.0.0.1:0",
        "--source",
        "127.0.0.3",
        "--to",
        node.gateway(),
    ])?;
    stranger
        .until_logged("does not answer: it must run, and have 127.0.0.3 in")
        .await?;
    for (flags, text) in [
        ("--listen 127.0.0.1:9", "own address"),
        ("--source ::1", "both must be"),
    ] {
        let refused = node
            .try_run(&Vec::from_iter(
                format!("node proxy --to 127.0.0.1:9 {flags}").split(' '),
            ))?
            .expect(2)?;
        ensure!(refused.stderr.contains(text), "{}", refused.stderr);
    }
    proxy.stop().await
}
