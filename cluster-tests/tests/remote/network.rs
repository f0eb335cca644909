//! Devices and a production cluster in network namespaces.

use std::fs;

use anyhow::{Context as _, Result, ensure};
use caxton_cluster_tests::{
    chaos::{Site, name},
    latency::Latency,
    network::NetworkFault,
    operator::until,
};
use caxton_testing::needs;
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::remote::{
    At, Cluster as _, DEVICE_MACHINES, device::Device, enrolled_at, on_machine, on_site,
};

const LAPTOP: usize = DEVICE_MACHINES[0];

/// The machine of the node with this name.
pub(super) fn machine_of(node: &Value) -> Result<usize> {
    (0..3)
        .find(|machine| *node == name(*machine))
        .with_context(|| format!("unknown node {node}"))
}

/// A connected device that knows all gateways, and the agent `echo`.
async fn laptop(site: &Site) -> Result<(Device, Value)> {
    At(site, 0).run("agent deploy demo:echo")?;
    At(site, 0).token("")?;
    let all = async || {
        Ok(
            (At(site, 0).json("enroll-token create --name probe")?["gateways"]
                .as_array()
                .map(Vec::len)
                == Some(3))
            .then_some(()),
        )
    };
    until("three gateways", all).await?;
    let mut device = enrolled_at(site, LAPTOP, 0, "laptop", "")?;
    let status = device.connect(&[]).await?;
    Ok((device, status))
}

#[test]
fn session_and_mailbox_survive_a_killed_drained_stopped_and_cut_off_gateway() -> Result<()> {
    on_site(&[], async |site| {
        let (device, first) = laptop(site).await?;
        let (mut listener, mut caller, mut before) = (
            device.program().await?,
            device.program().await?,
            first.clone(),
        );
        listener.listen().await?;
        for fault in ["kill", "drain", "stop", "cut off", "kill the home"] {
            let node = if fault == "kill the home" {
                At(site, 0).json("agent show laptop")?["node"].clone()
            } else {
                before["node"].clone()
            };
            let machine = machine_of(&node)?;
            let (other, others) = (
                site.other(machine)?,
                [1, 2].map(|step| NetworkFault::DropFrom((machine + step) % 3)),
            );
            At(site, other).run(&format!(
                "message send --to laptop --content {} --delivery at-least-once",
                fault.replace(' ', "-")
            ))?;
            let held = listener.receive().await?;
            match fault {
                "drain" => drop(At(site, other).run(&format!("cluster drain {}", name(machine)))?),
                "stop" => site.end(machine, Signal::TERM)?,
                "cut off" => site.network.faults(machine, &others)?,
                _ => site.end(machine, Signal::KILL)?,
            }
            before = device
                .until(fault, |status| {
                    status["state"] == "connected" && status["node"] != node
                })
                .await?;
            ensure!(
                before["session"] == first["session"],
                "{fault}: {}",
                device.log()
            );
            caller.until_echoed().await.context(fault)?;
            // The program ends its message, and does not receive it again.
            listener
                .write(json!({"type": "done", "id": held["id"]}))
                .await?;
            let send = async || {
                Ok((At(site, other)
                    .try_run(&[
                        "message",
                        "send",
                        "--to",
                        "laptop",
                        "--content",
                        "next",
                        "--delivery",
                        "at-least-once",
                        "--idempotency-key",
                        fault.replace(' ', "-").as_str(),
                    ])?
                    .code
                    == 0)
                    .then_some(()))
            };
            until("an accepted message", send).await?;
            ensure!(listener.take().await? == "next", "{fault}");
            site.network.faults(machine, &[])?;
            site.start(machine)?;
            if fault == "drain" {
                At(site, other).run(&format!("cluster drain {} --undo", name(machine)))?;
            }
            site.until_healthy().await?;
        }
        ensure!(
            At(site, 0)
                .run("message dead-letters list -o name")?
                .text()
                .is_empty()
        );
        Ok(())
    })
}

#[test]
fn connection_survives_roaming_rebinding_a_small_mtu_loss_and_steps_of_the_clock() -> Result<()> {
    needs!(Conntrack, Nat);
    on_site(
        &[("CAXTON_REMOTE_HEARTBEAT_INTERVAL", "5s")],
        async |site| {
            let (device, first) = laptop(site).await?;
            let mut program = device.program().await?;
            let nat = |ports: &str| {
                format!(
                    "nft 'flush ruleset; table ip nat {{ chain out {{ type nat hook postrouting priority 100; udp dport 4600 masquerade to :{ports}; }}; }}'; conntrack -F"
                )
            };
            for (change, address) in [
                (
                    "ip addr del 10.77.0.4/24 dev eth0; ip addr add 10.77.0.44/24 dev eth0"
                        .to_owned(),
                    "10.77.0.44:",
                ),
                (nat("20000"), ":20000"),
                (nat("30000"), ":30000"),
                ("ip link set eth0 mtu 1280".to_owned(), ":30000"),
            ] {
                on_machine(site, LAPTOP, &change)?;
                let large = "x".repeat(100_000);
                let echoed = until("a large echo", async || {
                    Ok(
                        (program.ask("echo", &large).await?["message"]["content"] == large)
                            .then_some(()),
                    )
                });
                echoed
                    .await
                    .with_context(|| format!("{change}\n{}", device.log()))?;
                let session = At(site, 1).sessions()?.remove(0);
                ensure!(
                    session["id"] == first["session"]
                        && session["address"]
                            .as_str()
                            .is_some_and(|text| text.contains(address)),
                    "{change}: {session}"
                );
            }
            let heartbeats = async |more: u64| {
                let wanted = device.status().await?["heartbeats"]
                    .as_u64()
                    .map(|count| count + more);
                let status = device
                    .until("heartbeats", |status| {
                        status["heartbeats"].as_u64() >= wanted
                    })
                    .await?;
                ensure!(status["session"] == first["session"], "{}", device.log());
                Ok(())
            };
            for step in ["+2h", "-3h", "+0"] {
                fs::write(
                    site.path(machine_of(&device.status().await?["node"])?, "clock")?,
                    format!("{step}\n"),
                )?;
                heartbeats(1).await.context(step)?;
            }
            // In each direction.
            site.network.faults(LAPTOP, &[NetworkFault::Loss(30)])?;
            on_machine(
                site,
                LAPTOP,
                "nft 'table inet lossy { chain out { type filter hook output priority 0; udp dport 4600 numgen random mod 100 < 30 drop; }; }'",
            )?;
            program.until_echoed().await?;
            heartbeats(3).await.context("loss")?;
            ensure!(At(site, 1).events("session.ended")?.is_empty());
            Ok(())
        },
    )
}

#[test]
fn revocation_at_another_node_closes_a_device_in_every_state() -> Result<()> {
    on_site(&[], async |site| {
        for state in ["idle", "handling", "connecting", "offline"] {
            let mut device = enrolled_at(site, LAPTOP, 1, state, "")?;
            let mut held = None;
            match state {
                "idle" => drop(device.connect(&[]).await?),
                "handling" => {
                    device.connect(&[]).await?;
                    let program = held.insert(device.program().await?);
                    program.listen().await?;
                    At(site, 2).run("message send --to handling --delivery at-least-once")?;
                    program.receive().await?;
                }
                "connecting" => {
                    // Its three round trips take longer than the revocation.
                    site.network.faults(
                        LAPTOP,
                        &[NetworkFault::Delay(Latency {
                            ms: 700,
                            jitter_ms: 0,
                        })],
                    )?;
                    device.start(&[]).await?;
                }
                _ => {}
            }
            let revoked = At(site, 2).json(&format!(
                "agent revoke {state} --reason compromised --immediate"
            ))?;
            ensure!(
                revoked["effective_on"].as_array().map(Vec::len) == Some(3),
                "{revoked}"
            );
            // The answer means that the connection is closed.
            ensure!(
                At(site, 0)
                    .sessions()?
                    .iter()
                    .all(|session| session["state"] == "disconnected"),
                "{state}"
            );
            if !device.log().is_empty() {
                ensure!(
                    device.exit().await? == Some(4)
                        && device.log().contains("was revoked")
                        && !device.log().contains("compromised"),
                    "{state}: {}",
                    device.log()
                );
            }
            site.network.faults(LAPTOP, &[])?;
            ensure!(
                device
                    .home
                    .run(["agent", "connect"])?
                    .expect(4)?
                    .stderr
                    .contains("was revoked")
            );
        }
        At(site, 0)
            .until_audited("session.ended", "compromised")
            .await
    })
}

#[test]
fn node_without_a_majority_closes_its_sessions_after_the_isolation_limit() -> Result<()> {
    on_site(&[("CAXTON_SECURITY_ISOLATION_MAX", "20s")], async |site| {
        let (device, status) = laptop(site).await?;
        // The device reaches only this node, which reaches no other.
        let machine = machine_of(&status["node"])?;
        let others = [1, 2].map(|step| NetworkFault::DropFrom((machine + step) % 3));
        site.network.faults(machine, &others)?;
        site.network.faults(LAPTOP, &others)?;
        device.until_logged("isolated from its cluster").await?;
        ensure!(device.status().await?["state"] == "connecting");
        site.network.faults(machine, &[])?;
        device.reconnected(&status).await?;
        device.program().await?.until_echoed().await
    })
}
