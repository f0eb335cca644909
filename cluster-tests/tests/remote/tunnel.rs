//! Real traffic through TUN interfaces, between devices at different gateways.

use std::{io::ErrorKind, time::Duration};

use anyhow::{Context as _, Result, ensure};
use caxton_cluster_tests::operator::until;
use caxton_testing::needs;
use rustix::process::Signal;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    time::timeout,
};

use crate::remote::{At, Cluster as _, DEVICE_MACHINES, enrolled_at, on_machine, on_site};

const WAIT: Duration = Duration::from_secs(60);

const POLICY: &str = r#"@id("plant") permit (principal == Agent::"default/router", action == Action::"route", resource)
when { context has network && context.network.isInRange(ip("10.20.0.0/16")) };
@id("staff") permit (principal in Group::"staff", action == Action::"connect", resource == Agent::"default/router")
when { context has protocol && context has dst_port && (context.protocol == "icmp" || [5201, 7000].contains(context.dst_port)) };"#;

#[test]
fn permitted_flows_pass_others_are_refused_and_revoked_ones_are_reset() -> Result<()> {
    needs!(Tun, Ping, Iperf3, Python);
    on_site(&[], async |site| {
        // The test runs on the laptop's machine.
        let [plant, office] = DEVICE_MACHINES;
        let (mut router, mut laptop) = (
            enrolled_at(site, plant, 0, "router", "")?,
            enrolled_at(site, office, 1, "laptop", "--group staff")?,
        );
        on_machine(
            site,
            plant,
            "ip addr add 10.20.0.9/32 dev lo; ip addr add 10.30.0.9/32 dev lo; ip link set eth0 mtu 1280",
        )?;
        let of_router = router
            .connect(&[
                "--tun",
                "caxton0",
                "--route",
                "10.20.0.0/16",
                "--route",
                "10.30.0.0/16",
            ])
            .await?;
        // Both networks contain the gateways.
        let of_laptop = laptop
            .connect(&[
                "--tun",
                "caxton0",
                "--accept-route",
                "10.0.0.0/9",
                "--accept-route",
                "10.77.0.0/29",
            ])
            .await?;
        let address = |status: &serde_json::Value| {
            status["tunnel_address"]
                .as_str()
                .map(str::to_owned)
                .context("no address")
        };
        let ping = |site: &_, machine, target: &str| {
            // Without a reply or a route, ping's exit code is 1 or 2. Any other failure is not an answer.
            let line = format!("ping -c 1 -W 1 {target} >&2 && echo reply || test $? -le 2");
            anyhow::Ok(on_machine(site, machine, &line)?.trim() == "reply")
        };
        ensure!(
            !ping(site, office, &address(&of_router)?)?,
            "denied by default"
        );
        // Later denials of the laptop are counted in one event.
        At(site, 0)
            .until_audited(
                "authorization.deny",
                &format!("to {}:0", address(&of_router)?),
            )
            .await?;

        At(site, 0).apply("tunnels", POLICY)?;
        // The laptop's path is wider than the router's; the last size also needs IP fragments.
        laptop
            .until("a wide path", |status| {
                status["tunnel_mtu"].as_u64() > Some(1_380)
            })
            .await?;
        for target in [
            &address(&of_router)?,
            "10.20.0.9",
            "-M do -s 1350 10.20.0.9",
            "-s 4000 10.20.0.9",
        ] {
            until(target, async || {
                Ok(ping(site, office, target)?.then_some(()))
            })
            .await?;
        }
        ensure!(!ping(site, office, "10.30.0.9")? && !ping(site, plant, &address(&of_laptop)?)?);

        let server = |line: &str| {
            let prefix = site.network.exec_prefix(plant)?;
            anyhow::Ok(
                tokio::process::Command::new(&prefix[0])
                    .args(&prefix[1..])
                    .args(line.split('|'))
                    .kill_on_drop(true)
                    .spawn()?,
            )
        };
        let echo = "import contextlib, socket\nlistener = socket.create_server(('10.20.0.9', 7000))\nwith listener.accept()[0] as peer, contextlib.suppress(ConnectionResetError):\n  while data := peer.recv(9): peer.sendall(data)";
        let _servers = (
            server("iperf3|--server|--bind|10.20.0.9|--logfile|/dev/null")?,
            server(&format!("python3|-c|{echo}"))?,
        );
        until("iperf3", async || {
            Ok(on_machine(
                site,
                office,
                "timeout 50 iperf3 --client 10.20.0.9 --bytes 10M --bidir",
            )
            .ok())
        })
        .await?;
        let refused = timeout(WAIT, TcpStream::connect("10.20.0.9:22"))
            .await?
            .err()
            .map(|error| error.kind());
        ensure!(refused == Some(ErrorKind::ConnectionRefused), "{refused:?}");

        let mut stream = until("the echo server", async || {
            Ok(TcpStream::connect("10.20.0.9:7000").await.ok())
        })
        .await?;
        for byte in 0..2 {
            stream.write_u8(byte).await?;
            ensure!(timeout(WAIT, stream.read_u8()).await?? == byte);
            // The connection continues at another gateway.
            if byte == 0 {
                site.end(1, Signal::TERM)?;
            }
        }
        At(site, 0).run("group delete staff laptop")?;
        let closed = timeout(WAIT, stream.read_u8())
            .await?
            .err()
            .map(|error| error.kind());
        ensure!(closed == Some(ErrorKind::ConnectionReset), "{closed:?}");
        At(site, 0)
            .until_audited("session.flow_opened", "tunnels/staff")
            .await?;
        At(site, 0)
            .until_audited(
                "session.flow_closed",
                "to 10.20.0.9:7000: no longer permitted",
            )
            .await
    })
}
