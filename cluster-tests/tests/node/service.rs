//! A node as a service: reloading its configuration, its reports to systemd, and one configuration for all nodes.

use std::{
    fs,
    os::unix::{fs::PermissionsExt as _, net::UnixDatagram},
    time::Duration,
};

use anyhow::Result;
use caxton_cluster_tests::{Home, network::Network};
use rustix::process::Signal;

use crate::node::{
    binary,
    shell::{run, succeed},
};

#[test]
fn reload_applies_a_whole_valid_file_or_nothing() -> Result<()> {
    let home = Home::new(binary())?;
    let config = home.path().join("node.yaml");
    fs::write(&config, "log:\n  level: info\n")?;
    let _node = home.start_node(&["--ephemeral", "--config", &config.display().to_string()])?;
    let has_metrics = || anyhow::Ok(run(&home, "caxton api GET /metrics")?.code == 0);

    fs::write(&config, "metrics:\n  enabled: false\nlog:\n  level: loud\n")?;
    let refused = run(&home, "caxton config reload")?.expect(5)?.stderr;
    assert!(
        refused.contains("node.yaml:4") && refused.contains('^'),
        "{refused}"
    );
    assert!(has_metrics()?);

    fs::write(
        &config,
        "metrics:\n  enabled: false\napi:\n  connections_max: 7\n",
    )?;
    assert!(succeed(&home, "caxton config reload --dry-run")?.contains("metrics.enabled at once"));
    assert!(has_metrics()?);
    let changed = "caxton config reload --jq '.applied[], .after_restart[]'";
    assert_eq!(
        succeed(&home, changed)?,
        "metrics.enabled\napi.connections_max"
    );
    assert!(!has_metrics()?);
    assert_eq!(succeed(&home, changed)?, "api.connections_max");
    Ok(())
}

#[test]
fn systemd_is_notified_of_start_reload_watchdog_and_stop() -> Result<()> {
    let mut home = Home::new(binary())?;
    let path = home.path().join("notify");
    let systemd = UnixDatagram::bind(&path)?;
    systemd.set_read_timeout(Some(Duration::from_secs(60)))?;
    home.set("NOTIFY_SOCKET", path.display().to_string());
    home.set("WATCHDOG_USEC", "2000000");
    let until = |state: &str| {
        let mut bytes = [0; 4096];
        // The watchdog reports once a second.
        for _ in 0..100 {
            let length = systemd.recv(&mut bytes)?;
            let report = String::from_utf8_lossy(&bytes[..length]).into_owned();
            if report.lines().any(|line| line == state) {
                return Ok(report);
            }
        }
        anyhow::bail!("no {state}")
    };
    let node = home.start_node(&["--ephemeral"])?;
    assert!(until("READY=1")?.contains("STATUS="));
    until("WATCHDOG=1")?;
    node.signal(Signal::HUP)?;
    assert!(until("RELOADING=1")?.contains("MONOTONIC_USEC="));
    until("READY=1")?;
    node.terminate()?;
    until("STOPPING=1")?;
    assert!(node.wait()?.success());
    Ok(())
}

#[test]
fn production_nodes_share_the_configuration_that_the_help_shows() -> Result<()> {
    let Some(network) = Network::new(3)? else {
        return Ok(());
    };
    let machine = |index: usize| {
        let host = format!(
            "echo Node-{}.acme.example >/proc/sys/kernel/hostname && exec \"$@\"",
            index + 1
        );
        let mut wrapper = network.exec_prefix(index)?;
        wrapper.extend(["unshare", "--uts", "sh", "-c", &host, "sh"].map(str::to_owned));
        let mut home = Home::new(binary())?.with_wrapper(wrapper);
        home.set(
            "CAXTON_NODE_DATA",
            home.path().join("data").display().to_string(),
        );
        anyhow::Ok(home)
    };
    let homes = [machine(0)?, machine(1)?, machine(2)?];
    let first = &homes[0];
    let folder = first.path().display().to_string();
    let help = succeed(first, "caxton help production")?
        .replace("/etc/caxton", &folder)
        .replace("/var/lib/caxton", &format!("{folder}/data"))
        .replace("node-1.acme.example", &network.address(0).to_string())
        .replace("\\\n", "");
    let config = format!("{folder}/node.yaml");
    fs::write(&config, help.split("\n\n").nth(1).unwrap())?;
    let line = |start: &str| {
        help.lines()
            .map(str::trim)
            .find(|line| line.starts_with(start))
            .unwrap()
    };
    let on_first = |line: &str| first.run(line.split_whitespace().skip(1))?.expect(0);
    succeed(first, line("(umask"))?;
    // In place of /etc/caxton/node.yaml.
    let init = line("caxton cluster init");
    succeed(first, &format!("CAXTON_CONFIG={config} {init}"))?;
    let mut nodes = vec![first.start_node_with(&["--config", &config])?];
    let token = on_first("caxton token create --join --uses 2")?.text();
    for home in &homes[1..] {
        let file = home.path().join("join.token");
        fs::write(&file, &token)?;
        fs::set_permissions(&file, fs::Permissions::from_mode(0o600))?;
        nodes.push(home.start_node_with(&[
            "--config",
            &config,
            "--token-file",
            &file.display().to_string(),
        ])?);
    }
    on_first("caxton cluster status --wait healthy --timeout 60s")?;
    assert_eq!(
        on_first("caxton cluster members -o name")?.text(),
        "node-1\nnode-2\nnode-3\n"
    );
    for start in [
        "caxton doctor",
        "caxton operator set",
        "caxton apikey create",
    ] {
        on_first(line(start))?;
    }
    // The defaults of an empty file are those of a development node, without limits.
    let shared = fs::read(&config)?;
    fs::write(&config, "")?;
    assert!(
        first
            .run(["config", "reload"])?
            .expect(5)?
            .stderr
            .contains("`node.mode`")
    );
    fs::write(&config, shared)?;
    // A member keeps its name, and needs no token any more.
    assert!(nodes.remove(1).stop()?.success());
    assert_eq!(
        homes[1].start_node_with(&["--config", &config])?.ready["name"],
        "node-2"
    );
    Ok(())
}
