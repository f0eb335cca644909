//! On a disk that agents have filled, operators can still freeze and remove them.

use std::{
    fs,
    io::{self, Read as _},
    path::PathBuf,
};

use anyhow::{Context as _, Result, ensure};
use caxton_cluster_tests::{
    Home,
    operator::{Operator, message, until},
};
use caxton_testing::needs;

use crate::node::{BINARY, access::durable_after};

const AGENT: &str = "hoarder";
/// Less than what agents can use, and more than what messages leave to operators.
const FREE_BYTES: u64 = 12 << 20;

#[tokio::test(flavor = "multi_thread")]
async fn agents_can_be_frozen_and_removed_on_a_full_disk() -> Result<()> {
    needs!(Mounts);
    let home = Home::new(BINARY)?;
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
    let operator = Operator {
        client: home.client()?,
    };
    operator.run(AGENT, "demo:echo").await?;

    // The folder as the node sees it: the disk is mounted in the node's namespace only.
    let seen = PathBuf::from(format!("/proc/{}/root{data}", node.id()));
    let disk = rustix::fs::statvfs(&seen)?;
    let free = disk.f_bavail * disk.f_frsize;
    ensure!(free < 100 << 20, "`{}` is on a larger disk", seen.display());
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
    home.run(["agent", "remove", AGENT, "--yes"])?.expect(0)?;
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
