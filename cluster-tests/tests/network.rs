//! Clusters on machines in network namespaces, with the faults of real networks: packets are lost, duplicated and
//! delayed, links flap, processes are paused and killed.
//!
//! A seed repeats the steps and their order, but not the exact interleaving of packets and processes. The simulated
//! network in `node/mesh/src/sim` does that.

use std::{net::UdpSocket, thread, time::Duration};

use anyhow::{Result, ensure};
use caxton_cluster_tests::{
    latency::{self, Latency},
    network::{Network, NetworkFault, Seed},
    scenario::{
        SLOW, Scenario,
        Step::{
            ExpectLeaders, ExpectMembers, ExpectNoneDown, ExpectState, ExpectWarning, Faults, Kill,
            Pause, RaisePriority, Resume, Run, ShiftClock, Start,
        },
    },
};
use caxton_testing::needs;
use tokio::time::Instant;

use crate::binary;

const ALIVE: [&str; 3] = ["alive"; 3];

fn play(
    name: &'static str,
    machines: usize,
    steps: Vec<caxton_cluster_tests::scenario::Step>,
) -> Result<()> {
    let scenario = Scenario {
        name,
        machines,
        steps,
    };
    scenario.play(binary())?;
    Ok(())
}

/// Checks the fault injection itself: without it the tests below would prove nothing.
#[test]
fn injected_latency_delays_and_reorders_packets() -> Result<()> {
    const PACKETS: u8 = 100;
    needs!(Iptables, PacketQueues);
    let Some(mut network) = Network::new(2)? else {
        return Ok(());
    };
    let latency = Latency {
        ms: 40,
        jitter_ms: 40,
    };
    network.faults(1, &[NetworkFault::Delay(latency)])?;
    let socket_at = |machine: usize| -> Result<UdpSocket> {
        let name = network.name(machine)?.to_owned();
        let address = (network.address(machine), 9_999);
        let opened = thread::spawn(move || -> Result<UdpSocket> {
            latency::enter(&name)?;
            Ok(UdpSocket::bind(address)?)
        });
        opened.join().expect("opening a socket does not panic")
    };
    let (from, to) = (socket_at(0)?, socket_at(1)?);
    to.set_read_timeout(Some(Duration::from_secs(10)))?;
    let begun = Instant::now();
    for number in 0..PACKETS {
        from.send_to(&[number], to.local_addr()?)?;
    }
    let mut found = Vec::new();
    for _ in 0..PACKETS {
        let mut packet = [0];
        to.recv(&mut packet)?;
        ensure!(begun.elapsed() >= Duration::from_millis(latency.ms));
        found.extend(packet);
    }
    ensure!(!found.is_sorted(), "in order: {found:?}");
    found.sort_unstable();
    ensure!(found.iter().copied().eq(0..PACKETS), "{found:?}");
    Ok(())
}

#[test]
fn lossy_slow_and_one_way_links_mark_no_member_down() -> Result<()> {
    let bad = vec![NetworkFault::Loss(20), NetworkFault::Duplicate(10)];
    let steps = vec![
        Faults(1, bad.clone()),
        Faults(2, bad),
        ExpectNoneDown(0, 40),
        ExpectNoneDown(2, 40),
        Faults(1, Vec::new()),
        Faults(2, Vec::new()),
        // Delayed and reordered packets.
        Faults(1, vec![NetworkFault::Delay(SLOW), NetworkFault::Loss(10)]),
        Faults(2, vec![NetworkFault::Delay(SLOW)]),
        ExpectNoneDown(0, 40),
        ExpectNoneDown(2, 40),
        Faults(1, Vec::new()),
        Faults(2, Vec::new()),
        // Only one direction is cut: the member is reached through the third.
        Faults(1, vec![NetworkFault::DropFrom(0)]),
        ExpectNoneDown(0, 40),
        ExpectNoneDown(2, 20),
        Faults(1, Vec::new()),
        ExpectMembers(0, ALIVE.into()),
        ExpectMembers(1, ALIVE.into()),
    ];
    play(
        "loss, duplicates, delay with reordering, a one-way cut",
        3,
        steps,
    )
}

#[test]
fn doctor_reports_a_small_mtu_and_a_closed_port() -> Result<()> {
    let steps = vec![
        ExpectMembers(1, ALIVE.into()),
        ExpectMembers(2, ALIVE.into()),
        Faults(1, vec![NetworkFault::DropFrom(0)]),
        ExpectWarning(0, "ports"),
        // QUIC's smallest packet, with the headers of UDP and IPv4.
        Faults(1, vec![NetworkFault::DropLarger(1_228)]),
        Kill(1),
        Start(1),
        ExpectWarning(0, "mtu"),
    ];
    play("a tunnel, and a firewall between two of three", 3, steps)
}

#[test]
fn cluster_works_at_a_round_trip_of_300_ms() -> Result<()> {
    let latency = Latency {
        ms: 150,
        jitter_ms: 0,
    };
    let send = "message send --to echo --content x --wait --idempotency-key one";
    let mut steps = vec![
        ExpectState(0, "healthy"),
        Run(0, vec!["agent", "deploy", "demo:echo"]),
        ExpectState(0, "healthy"),
    ];
    // A lease of 1 s must last for two round trips, which leaves 200 ms in each for waiting for a core.
    steps.extend((0..3).map(RaisePriority));
    steps.extend((0..3).map(|machine| Faults(machine, vec![NetworkFault::Delay(latency)])));
    steps.extend([
        ExpectLeaders(0, 20),
        Run(0, vec!["operator", "set", "ada", "--role", "viewer"]),
        Run(0, send.split(' ').collect()),
    ]);
    play(
        "heartbeats that are answered after the next is due",
        3,
        steps,
    )
}

#[test]
fn killed_isolated_and_paused_members_are_detected_and_rejoin() -> Result<()> {
    let third_down = vec!["alive", "alive", "down"];
    let steps = vec![
        Kill(2),
        ExpectMembers(0, third_down.clone()),
        ExpectMembers(1, third_down.clone()),
        Start(2),
        ExpectMembers(0, ALIVE.into()),
        ExpectMembers(2, ALIVE.into()),
        Faults(2, vec![NetworkFault::DropAll]),
        ExpectMembers(0, third_down.clone()),
        ExpectState(2, "isolated"),
        ExpectState(0, "degraded"),
        Faults(2, Vec::new()),
        ExpectMembers(0, ALIVE.into()),
        ExpectMembers(1, ALIVE.into()),
        ExpectMembers(2, ALIVE.into()),
        ExpectState(2, "healthy"),
        // A member that was paused does not declare others down when it resumes.
        Pause(2),
        ExpectMembers(0, third_down),
        Resume(2),
        ExpectNoneDown(2, 1),
        ExpectMembers(0, ALIVE.into()),
        ExpectMembers(2, ALIVE.into()),
    ];
    play("a kill, a partition, a pause", 3, steps)
}

#[test]
fn absent_member_rejoins_after_an_emergency_rotation_unless_revoked() -> Result<()> {
    let rotate = vec![
        "security",
        "emergency-rotate",
        "--reason",
        "a test",
        "--yes",
    ];
    let steps = vec![
        Kill(2),
        ExpectMembers(0, vec!["alive", "alive", "down"]),
        Run(0, rotate.clone()),
        ExpectNoneDown(1, 0),
        ExpectMembers(1, vec!["alive", "alive", "down"]),
        Start(2),
        ExpectMembers(0, ALIVE.into()),
        ExpectMembers(2, ALIVE.into()),
        // Under packet loss as well.
        Faults(1, vec![NetworkFault::Loss(20)]),
        Run(0, rotate),
        Faults(1, Vec::new()),
        ExpectMembers(0, ALIVE.into()),
        ExpectMembers(1, ALIVE.into()),
        ExpectMembers(2, ALIVE.into()),
        Run(0, vec!["security", "rotate-root", "--yes"]),
        ExpectMembers(2, ALIVE.into()),
        // A node whose certificate was revoked cannot rejoin with its key.
        Run(
            0,
            vec![
                "security",
                "revoke",
                "--node-id",
                "node-3",
                "--reason",
                "key-compromise",
            ],
        ),
        ExpectMembers(0, vec!["alive", "alive", "down"]),
        Kill(2),
        Start(2),
        ExpectState(2, "isolated"),
        ExpectMembers(0, vec!["alive", "alive", "down"]),
    ];
    play("emergency rotations while a member is absent", 3, steps)
}

#[test]
fn clock_jumps_are_tolerated_while_certificates_stay_valid() -> Result<()> {
    let steps = vec![
        ShiftClock(1, 3_600),
        ExpectNoneDown(0, 40),
        ExpectNoneDown(1, 20),
        ShiftClock(1, 0),
        ExpectNoneDown(1, 20),
        // Certificates are valid from an hour before they are issued: for this node none is valid yet.
        ShiftClock(2, -7_200),
        ExpectMembers(0, vec!["alive", "alive", "down"]),
        ShiftClock(2, 0),
        ExpectMembers(0, ALIVE.into()),
        ExpectMembers(1, ALIVE.into()),
        ExpectMembers(2, ALIVE.into()),
    ];
    play("clock jumps", 3, steps)
}

#[test]
fn cluster_recovers_from_random_faults() -> Result<()> {
    let (mut seed, number) = Seed::from_environment(1);
    println!("CAXTON_SEED={number}");
    Scenario::random(&mut seed, 3, 4).play(binary())?;
    Ok(())
}
