//! An agent and its shards are lost separately. Each of four nodes lacks one partition, and so does a cluster that is restored from
//! its data folder.

use anyhow::{Context as _, Result};
use caxton_api::paths;
use caxton_cluster_tests::{
    Home,
    chaos::{Site, name},
    operator::{Operator, durable, until},
};
use rustix::process::Signal;

use crate::partitions::{
    binary, on_site,
    operations::partitions,
    shards::{IDS, ask_all},
};

/// These three are in partition 4.
const AGENT: &str = "w-6";
const REPLACED: &str = "acme/w-1";
const ERASED: &str = "acme/w-3";

fn deploy(agent: &str) -> [&str; 6] {
    [
        "agent",
        "deploy",
        "demo:script",
        "--entities",
        "--name",
        agent,
    ]
}

/// For each partition, the machine without a copy. Waits until those all differ.
async fn machines_without_copies(site: &Site) -> Result<Vec<usize>> {
    let operator = site.operator(0)?;
    until("balanced copies", async || {
        let mut machines = Vec::new();
        for partition in partitions(&operator).await? {
            let lacks = |machine: &usize| {
                partition
                    .copies
                    .iter()
                    .all(|copy| copy.node != name(*machine))
            };
            machines.extend((0..4).find(lacks));
        }
        Ok((0..4)
            .all(|machine| machines.contains(&machine))
            .then_some(machines))
    })
    .await
}

fn revoke_replace_and_erase_lost_agents(home: &Home) -> Result<()> {
    for agent in [REPLACED, ERASED] {
        let refused = home.run(deploy(agent))?;
        assert!(refused.stderr.contains("lost agent"), "{}", refused.stderr);
    }
    home.run(deploy(REPLACED).into_iter().chain(["--force"]))?
        .expect(0)?;
    home.run(["revoke", "agent", ERASED, "--yes"])?.expect(0)?;
    // It returns when the directory has no shard of the tenant.
    home.run(["tenant", "delete", "acme", "--yes"])?.expect(0)?;
    Ok(())
}

/// Four shards have the count of the backup, and the others their later one.
async fn check_restored(operator: &Operator) -> Result<()> {
    // It returns when all shards have the agent's token, which the calls need.
    operator.control(paths::AGENT_START, AGENT).await?;
    ask_all(
        operator,
        AGENT,
        &format!("ask default/{AGENT}/hub say hello"),
        "hello",
    )
    .await?;
    let mut counts = Vec::new();
    for id in IDS {
        let entity = format!("default/{AGENT}/{id}");
        counts.push(operator.ask(durable(&entity, "request", "get n")).await?);
    }
    counts.sort();
    assert_eq!(counts.concat(), "1111222222222222");
    Ok(())
}

#[test]
fn restore_adds_a_lost_agent_or_its_lost_shards_and_keeps_the_survivors() -> Result<()> {
    on_site(async |site| {
        site.join(3)?;
        site.until_healthy().await?;
        let operator = site.operator(0)?;
        site.run(0, &["tenant", "create", "acme"])?;
        for agent in [AGENT, REPLACED, ERASED] {
            site.run(0, &deploy(agent))?;
        }
        let machines = machines_without_copies(site).await?;
        site.until_healthy().await?;
        assert_eq!(operator.agent(AGENT).await?.partition, Some(4));
        ask_all(&operator, AGENT, "add n", "1").await?;
        let [complete, passphrase] = [site.path(0, "complete")?, site.path(0, "passphrase")?]
            .map(|path| path.display().to_string());
        site.run(0, &["backup", &complete, "--passphrase-file", &passphrase])?;
        ask_all(&operator, AGENT, "add n", "2").await?;
        site.until_healthy().await?;

        let cases = [
            (*machines.first().context("no partition")?, false),
            (*machines.last().context("no partition")?, true),
        ];
        for (machine, is_agent_lost) in cases {
            site.end(machine, Signal::TERM)?;
            let [partial, data] = [site.path(machine, "partial")?, site.data(machine)?]
                .map(|path| path.display().to_string());
            let backup = ["backup", &partial, "--passphrase-file", &passphrase];
            let flags = ["--data", &data, "--partial", "-o", "json"];
            let report = site
                .run(machine, &[&backup[..], &flags[..]].concat())?
                .text();
            let gap = format!("entities of agent `default/{AGENT}`");
            assert_eq!(report.matches(&gap).count(), 4, "{report}");

            let home = Home::new(binary())?;
            let _node = home.start_node(&[])?;
            home.run(["restore", &partial, "--passphrase-file", &passphrase])?
                .expect(0)?;
            if is_agent_lost {
                revoke_replace_and_erase_lost_agents(&home)?;
            }
            let rest = [
                "restore",
                &complete,
                "--passphrase-file",
                &passphrase,
                "--agent",
                AGENT,
                "-o",
                "json",
            ];
            for agents in [1, 0] {
                let report = home.run(rest)?.expect(0)?.json()?;
                assert_eq!(report["agents"].as_u64(), Some(agents));
            }
            let client = home.client()?;
            check_restored(&Operator { client }).await?;
        }
        Ok(())
    })
}
