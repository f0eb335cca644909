//! From each release to this version: a rolling upgrade stops at its first node, and a stopped cluster opens with all its data.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    sync::Arc,
    time::UNIX_EPOCH,
};

use anyhow::{Context as _, Result, bail};
use caxton_cluster::files::Membership;
use caxton_cluster_tests::{CommandOutput, Home, NodeProcess, clock::home_with_clock, polls};
use caxton_environment::Environment;
use caxton_mesh::{Trust, quic_server};
use quinn::rustls;

use crate::node::{binary, shell::succeed};

/// The home of a stopped `caxton dev up --nodes 3`, without the members' addresses, and with its backup.
struct Release {
    /// The archive, and a time shortly after the stop.
    home: (&'static [u8], i64),
    dead_letter: &'static str,
}

const RELEASE_0_1: Release = Release {
    home: (
        include_bytes!("../released/53b059bf.tar.zst"),
        1_798_599_600,
    ),
    dead_letter: "msg_01mb2da8s9e00b8aacb0e64zbp",
};
const RELEASE_0_2: Release = Release {
    home: (
        include_bytes!("../released/c7783399-cluster.tar.zst"),
        1_799_118_600,
    ),
    dead_letter: "msg_01mbhwhchse00b94hjvk77w48h",
};
pub(super) const NODES: &str = ".local/share/caxton/dev";

fn files(folder: &Path) -> Result<BTreeMap<PathBuf, Vec<u8>>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() {
            found.extend(files(&path)?);
        } else if path.is_file() {
            found.insert(path.clone(), fs::read(path)?);
        }
    }
    Ok(found)
}

/// Answers handshakes as a member with these protocols does, with the certificate in `data`.
fn earlier_member(data: &Path, address: &str, protocols: &[&str]) -> Result<quinn::Endpoint> {
    let membership = Membership::read(data, Environment::new().now())?.context("no member")?;
    let trust = Arc::new(Trust::new(membership.state.bundle.mesh_roots().to_vec()));
    let (profile, _refusal) = membership.credentials()?.answering(&trust);
    // QUIC protects its first packets with a suite that the profile lacks.
    let mut provider = rustls::crypto::CryptoProvider::clone(profile.crypto_provider());
    provider
        .cipher_suites
        .push(rustls::crypto::aws_lc_rs::cipher_suite::TLS13_AES_128_GCM_SHA256);
    let mut tls = rustls::ServerConfig::builder_with_provider(Arc::new(provider))
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .with_no_client_auth()
        .with_cert_resolver(profile.cert_resolver);
    tls.alpn_protocols = protocols
        .iter()
        .map(|name| name.as_bytes().to_vec())
        .collect();
    let config = quinn::ServerConfig::with_crypto(Arc::new(quic_server(tls)));
    Ok(quinn::Endpoint::server(config, address.parse()?)?)
}

#[tokio::test(flavor = "multi_thread")]
async fn node_exits_with_unchanged_data_while_a_member_runs_0_1() -> Result<()> {
    check_refusal("0.1", &["caxton-mesh/1", "caxton-join/1"])
}

#[tokio::test(flavor = "multi_thread")]
async fn node_exits_with_unchanged_data_while_a_member_runs_0_2() -> Result<()> {
    check_refusal("0.2", &["caxton-mesh/1", "caxton-join/2", "caxton-join/1"])
}

fn check_refusal(release: &str, protocols: &[&str]) -> Result<()> {
    let home = Home::new(binary())?;
    let first = home.start_node(&[])?;
    let address = first.mesh_address()?;
    home.start_node(&["--join", &address])?.stop()?;
    succeed(
        &home,
        "umask 077; caxton token create --join -q --context dev >token",
    )?;
    first.stop()?;
    let data = home.path().join(NODES).join("node-2");
    match release {
        "0.1" => fs::remove_file(data.join("version"))?,
        _ => fs::write(data.join("version"), format!("{release}\n"))?,
    }
    let before = files(&data)?;

    let old = earlier_member(&home.path().join(NODES).join("node-1"), &address, protocols)?;
    let (endpoint, tasks) = (old.clone(), tokio::runtime::Handle::current());
    tasks.spawn(async move {
        let mut connections = Vec::new();
        while let Some(incoming) = endpoint.accept().await {
            connections.push(incoming.await);
        }
    });
    let elsewhere = ["--mesh-listen", "127.0.0.1:0"];
    let start = |more: &[&str]| home.start_node(&[&elsewhere, more].concat());
    let refused = start(&["--name", "node-2"]).unwrap_err().to_string();
    assert!(
        refused.contains(&format!("{address} runs Caxton {release}")),
        "{refused}"
    );
    assert!(files(&data)? == before, "the data folder has changed");

    let token = home.path().join("token").display().to_string();
    let joining = ["--name", "new", "--join", &address, "--token-file", &token];
    let refused = start(&joining).unwrap_err().to_string();
    assert!(refused.contains("upgrade the cluster first"), "{refused}");

    old.close(0_u8.into(), b"");
    start(&["--name", "node-2"])?;
    assert_eq!(fs::read_to_string(data.join("version"))?, "0.3\n");
    Ok(())
}

/// A home with the files of an archive. Their certificates expire, so its nodes run at the time `unix_s`.
pub(super) fn home_from((archive, unix_s): (&[u8], i64)) -> Result<Option<Home>> {
    let Some((home, shift)) = home_with_clock(binary())? else {
        return Ok(None);
    };
    let now = Environment::new().now().duration_since(UNIX_EPOCH)?;
    shift(&format!("{:+}", unix_s - i64::try_from(now.as_secs())?))?;
    let mut archive = tar::Archive::new(zstd::Decoder::new(archive)?);
    archive.set_preserve_permissions(true);
    archive.unpack(home.path())?;
    Ok(Some(home))
}

pub(super) fn run(home: &Home, command: &str) -> Result<CommandOutput> {
    home.run(command.split(' ').chain(["--context", "dev"]))
}

/// Whether the output of a command has this text.
pub(super) fn prints(home: &Home, command: &str, text: &str) -> bool {
    run(home, command).is_ok_and(|ran| ran.text().contains(text))
}

/// Waits until it has.
pub(super) fn expect(home: &Home, command: &str, text: &str) -> Result<()> {
    if polls().any(|()| prints(home, command, text)) {
        return Ok(());
    }
    let ran = run(home, command)?;
    bail!("`{command}` lacks `{text}`: {}{}", ran.text(), ran.stderr)
}

fn expect_released_agents(home: &Home, release: &Release) -> Result<()> {
    let replay = format!(
        "message dead-letters replay {} -o json",
        release.dead_letter
    );
    for (command, text) in [
        ("agent kv get tally tally/apples", "3"),
        ("agent kv get ledger tally/apples", "2"),
        ("agent kv get pinned tally/apples", "4"),
        ("agent kv get tally tally/apples --tenant acme", "1"),
        ("agent kv get script greeting", "grüß dich"),
        ("agent show script -o json", "new-year"),
        ("agent timers list script", "far"),
        ("agent subscriptions list --topic alerts", "script"),
        ("agent show alice-laptop -o json", "engineering"),
        ("tenant show acme --jq .quota.memory_bytes", "1073741824"),
        ("message dead-letters list -o json", release.dead_letter),
        // Its script traps until this key exists.
        ("agent kv set script mended 1 -o json", "mended"),
        (replay.as_str(), "\"kind\""),
        ("agent kv get script replayed", "1"),
        ("operator list -o json", "night-shift"),
        ("policy list", "messages"),
        ("secret show crm -o json --jq .state", "current"),
        // Five messages wait for it.
        ("agent start waiting -o json", "waiting"),
        ("agent kv get waiting tally/apples", "6"),
    ] {
        expect(home, command, text)?;
    }
    Ok(())
}

/// Starts the three nodes of a released home, and waits until they are a healthy cluster.
pub(super) fn start_cluster(home: &Home) -> Result<[NodeProcess; 3]> {
    let first = home.start_node(&[])?;
    let address = first.mesh_address()?;
    let start = |name: &str| home.start_node(&["--name", name, "--join", &address]);
    let nodes = [first, start("node-2")?, start("node-3")?];
    expect(home, "cluster status -o json --jq .state", "healthy")?;
    Ok(nodes)
}

/// Replaces the three nodes of a released home by a new one, and restores this backup of the home into it.
pub(super) fn restore(home: &Home, backup: &str) -> Result<NodeProcess> {
    for node in ["node-1", "node-2", "node-3"] {
        fs::remove_dir_all(home.path().join(NODES).join(node))?;
    }
    let node = home.start_node(&[])?;
    let path = |name: &str| home.path().join(name).display().to_string();
    let (backup, passphrase) = (path(backup), path("cluster.passphrase"));
    home.run([
        "restore",
        &backup,
        "--passphrase-file",
        &passphrase,
        "--anywhere",
    ])?
    .expect(0)?;
    Ok(node)
}

fn check_cluster(release: &Release) -> Result<()> {
    let Some(home) = home_from(release.home)? else {
        return Ok(());
    };
    let _nodes = start_cluster(&home)?;
    expect_released_agents(&home, release)?;
    let whoami = |key: &str| {
        let key = home.path().join(key).display().to_string();
        home.run(["whoami", "--context", "dev", "--api-key-file", &key])
    };
    whoami("laptop.key")?.expect(0)?;
    assert!(whoami("stolen.key")?.stderr.contains("CX0401"));
    succeed(
        &home,
        &format!(
            "cd {NODES}/node-1; caxton audit verify --dir audit --key-file audit.pub --growing"
        ),
    )?;
    Ok(())
}

fn check_backup(release: &Release) -> Result<()> {
    let Some(home) = home_from(release.home)? else {
        return Ok(());
    };
    let _node = restore(&home, "cluster.backup")?;
    expect_released_agents(&home, release)
}

#[test]
fn cluster_of_0_1_opens_with_all_its_data() -> Result<()> {
    check_cluster(&RELEASE_0_1)
}

#[test]
fn backup_of_0_1_is_restored() -> Result<()> {
    check_backup(&RELEASE_0_1)
}

#[test]
fn cluster_of_0_2_opens_with_all_its_data() -> Result<()> {
    check_cluster(&RELEASE_0_2)
}

#[test]
fn backup_of_0_2_is_restored() -> Result<()> {
    check_backup(&RELEASE_0_2)
}
