//! On a full disk, operators can still freeze, remove and revoke.

use std::{
    fs,
    io::{self, Read as _},
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, ensure};
use caxton_cluster_tests::{
    Home, NodeProcess,
    operator::{Operator, message, until},
    polls,
};
use caxton_testing::needs;

use crate::node::{access::durable_after, binary, shell};

const AGENT: &str = "hoarder";
/// Less than what agents can use, and more than what messages leave to operators.
const FREE_BYTES: u64 = 12 << 20;

/// A node on a disk of its own, and its data folder as the node sees it: the disk is mounted in its namespace only.
fn node_on_small_disk() -> Result<(Home, NodeProcess, PathBuf)> {
    let home = Home::new(binary())?;
    let data = home.path().join("data");
    fs::create_dir(&data)?;
    let data = data
        .to_str()
        .context("a path that is not UTF-8")?
        .to_owned();
    let mount = "mount -t tmpfs -o size=96m,mode=700 none \"$0\" && exec \"$@\"";
    let into = ["unshare", "--mount", "sh", "-c", mount, &data];
    let home = home.with_wrapper(into.map(str::to_owned).into());
    let node = home.start_node(&["--data", &data])?;
    let seen = PathBuf::from(format!("/proc/{}/root{data}", node.id()));
    ensure!(
        free_bytes(&seen)? < 100 << 20,
        "`{}` is on a larger disk",
        seen.display()
    );
    Ok((home, node, seen))
}

fn free_bytes(folder: &Path) -> Result<u64> {
    let disk = rustix::fs::statvfs(folder)?;
    Ok(disk.f_bavail * disk.f_frsize)
}

#[test]
fn key_is_revoked_on_all_nodes_although_the_leader_cannot_write() -> Result<()> {
    needs!(Mounts);
    let (home, leader, seen) = node_on_small_disk()?;
    let join = ["--join", &leader.mesh_address()?];
    let others = [home.start_node(&join)?, home.start_node(&join)?];
    let until = |line: &str| {
        let mut last = String::new();
        for () in polls() {
            let ran = shell::run(&home, line)?;
            if ran.code == 0 {
                return Ok(ran.text());
            }
            last = ran.stderr;
        }
        anyhow::bail!("`{line}` does not succeed: {last}")
    };
    let healthy = "caxton --context node-2 cluster status --wait healthy --timeout 60s";
    shell::succeed(
        &home,
        &format!("{healthy} && caxton --context node-2 apikey create stolen --out stolen.key"),
    )?;
    until("test $(caxton --context node-2 cluster status --jq .leader) = node-1")?;
    let exit_codes = || -> Result<Vec<i32>> {
        let ca_file = others[0].ready["ca_file"].as_str().context("no ca_file")?;
        let ask = |node: &NodeProcess| {
            let url = node.ready["api_url"].as_str().context("no api_url")?;
            let line = format!(
                "caxton --server {url} --ca-file {ca_file} --api-key-file stolen.key whoami"
            );
            Ok(shell::run(&home, &line)?.code)
        };
        [&leader].into_iter().chain(&others).map(ask).collect()
    };
    let until_code = |index: usize, is_wanted: fn(i32) -> bool| -> Result<()> {
        for () in polls() {
            if exit_codes()?.get(index).copied().is_some_and(is_wanted) {
                return Ok(());
            }
        }
        anyhow::bail!("the exit codes are still {:?}", exit_codes()?)
    };
    for index in 0..3 {
        until_code(index, |code| code == 0)?;
    }

    let filler = seen.join("filler");
    let filled = io::copy(
        &mut io::repeat(0).take(100 << 20),
        &mut fs::File::create(&filler)?,
    );
    ensure!(filled.is_err_and(|error| error.kind() == io::ErrorKind::StorageFull));
    let awaited =
        until("caxton --context node-2 revoke key stolen --yes --jq .awaited || test $? = 6")?;
    // A node that has confirmed the revocation gets no more time.
    for (index, name) in ["node-1", "node-2", "node-3"].into_iter().enumerate() {
        if awaited.contains(name) {
            until_code(index, |code| code != 0)?;
        }
    }
    let codes = exit_codes()?;
    // The full node may refuse the request because it cannot audit it.
    assert!(codes[0] != 0 && codes[1..] == [4, 4], "{codes:?}");

    fs::remove_file(&filler)?;
    shell::succeed(&home, healthy)?;
    // The status can predate the full disk, so wait until the node decides again, either way.
    until_code(0, |code| matches!(code, 0 | 4))?;
    assert_eq!(exit_codes()?, [4; 3]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn agents_can_be_frozen_and_removed_on_a_full_disk() -> Result<()> {
    needs!(Mounts);
    let (home, _node, seen) = node_on_small_disk()?;
    let operator = Operator {
        client: home.client()?,
    };
    operator.run(AGENT, "demo:echo").await?;

    let free = free_bytes(&seen)?;
    let filler = seen.join("filler");
    let mut zeros = io::repeat(0).take(free.saturating_sub(FREE_BYTES));
    io::copy(&mut zeros, &mut fs::File::create(&filler)?)?;

    home.run(["agent", "freeze", "--all", "--yes"])?.expect(0)?;
    let content = "x".repeat(200_000);
    let mut accepted = 0;
    let refused = loop {
        match operator
            .send(&durable_after(None, AGENT, &content), None)
            .await
        {
            Ok(_sent) => accepted += 1,
            Err(error) => break error,
        }
        ensure!(accepted < 100, "the store still accepts messages");
    };
    ensure!(refused.code == "CX0507", "{refused:?}");
    assert_eq!(operator.node().await?.state, "not-ready");
    until("the cluster reports it", async || {
        let status = home.run(["cluster", "status"])?;
        Ok(status
            .stderr
            .contains("a health check fails on node-1")
            .then_some(()))
    })
    .await?;
    super::checks::until_finding(&home, "disk", "fail", "free for data")?;
    home.run(["agent", "delete", AGENT, "--yes"])?.expect(0)?;
    home.run(["agent", "unfreeze"])?.expect(0)?;
    ensure!(operator.agent(AGENT).await.is_err());

    fs::remove_file(&filler)?;
    operator.run(AGENT, "demo:echo").await?;
    until("the store accepts messages again", async || {
        let sent = operator.send(&message(AGENT, "request", "x"), None).await;
        Ok(sent.ok())
    })
    .await?;
    Ok(())
}
