//! What commands say about agents whose node is gone or is about to go.

use std::{cell::Cell, time::Duration};

use anyhow::{Context as _, Result};
use caxton_api::{
    codes, paths,
    types::{Agent, Card, Member, Page},
};
use caxton_cli::client::Request;
use caxton_cluster_tests::{
    chaos::Fault,
    operator::{Operator, durable, until},
};
use futures_util::future::try_join_all;
use tokio::time::timeout;

use crate::partitions::on_site;

async fn agents(operator: &Operator) -> Result<Page<Agent>> {
    Ok(operator.client.call(Request::get(paths::AGENTS)).await?)
}

#[test]
fn reads_that_a_silent_leader_has_received_are_answered_by_its_successor() -> Result<()> {
    on_site(async |site| {
        let operator = site.operator(0)?;
        // This name hashes to partition 3.
        operator.run("w-6", "demo:echo").await?;
        let is_there = async || Ok((operator.agent("w-6").await?.node == "node-3").then_some(()));
        until("the agent runs on node-3", is_there).await?;
        let reads = Cell::new(0);
        let read = async || loop {
            match operator.agent("w-6").await {
                Ok(agent) if agent.node != "node-3" => return Ok(()),
                Ok(_) => reads.set(reads.get() + 1),
                // The election can take longer than a request waits.
                Err(error) if error.code == codes::NOT_READY.code => {}
                Err(error) => return Err(anyhow::Error::from(error)),
            }
        };
        let pause = async {
            until("reads", async || Ok((reads.get() > 64).then_some(()))).await?;
            site.inject(Fault::Pause, 2).await
        };
        let all = async { tokio::try_join!(try_join_all((0..32).map(|_| read())), pause) };
        timeout(Duration::from_mins(2), all).await?.map(drop)
    })
}

#[test]
fn only_pinned_agents_are_missing_after_a_failover() -> Result<()> {
    on_site(async |site| {
        let operator = site.operator(0)?;
        let deploy = ["agent", "deploy", "demo:echo", "--node", "node-3"];
        site.run(0, &deploy)?;
        site.run(0, &["agent", "stop", "echo"])?;
        let waiting = durable("default/echo", "inform", "x");
        let waiting = site.operator(2)?.send(&waiting, None).await?;
        site.inject(Fault::Kill, 2).await?;
        until("the failover", async || {
            let status = site.status(0).await?;
            Ok((status.down == 1 && status.partitions_without_leader.is_empty()).then_some(()))
        })
        .await?;
        let page = agents(&operator).await?;
        assert_eq!(
            (page.items.len(), page.missing_nodes),
            (6, vec!["node-3".to_owned()])
        );
        let status = operator.status(&waiting.message).await?;
        assert_eq!(
            (&*status.state, status.missing_nodes),
            ("unknown", vec!["node-3".to_owned()])
        );

        let text = |name: &str| Ok::<_, anyhow::Error>(site.path(0, name)?.display().to_string());
        let (file, passphrase) = (text("backup")?, text("passphrase")?);
        let backup = ["backup", &file, "--passphrase-file", &passphrase];
        let refused = site.try_run(0, &backup)?.expect(1)?;
        assert!(
            refused.stderr.contains("pinned agents of node `node-3`"),
            "{}",
            refused.stderr
        );
        assert!(!site.path(0, "backup")?.exists());
        site.run(0, &[&backup[..], &["--partial"]].concat())?;

        site.heal()?;
        site.until_healthy().await?;
        site.run(0, &["agent", "delete", "echo", "--yes"])?;
        let led = until("node-3 leads again", async || {
            let mut all = agents(&operator).await?.items.into_iter();
            Ok(all.find(|agent| agent.node == "node-3"))
        });
        let led = led.await?.name;
        site.until_healthy().await?;
        site.inject(Fault::Kill, 2).await?;
        // Clients keep a list of cards, so it is never incomplete.
        match operator
            .client
            .call::<Page<Card>>(Request::get(paths::CARDS))
            .await
        {
            Ok(cards) => assert_eq!(cards.items.len(), 6),
            Err(error) => assert_eq!(error.code, codes::NOT_READY.code),
        }
        // The command waits for the next leader.
        operator.control(paths::AGENT_STOP, &led).await?;
        let complete = until("a complete list", async || {
            let page = agents(&operator).await?;
            Ok(page.missing_nodes.is_empty().then_some(page))
        });
        assert_eq!(complete.await?.items.len(), 6);
        Ok(())
    })
}

#[test]
fn commands_protect_an_agent_with_a_single_copy() -> Result<()> {
    on_site(async |site| {
        let request = Request::get(paths::fill(paths::MEMBER, &["node-2"]));
        let member: Member = site.operator(0)?.client.call(request).await?;
        let label = member.labels.first().context("no label")?;
        assert_eq!(label, "zone=1");
        site.run(0, &["agent", "deploy", "demo:echo", "--label", label])?;
        let text = |name: &str| Ok::<_, anyhow::Error>(site.path(0, name)?.display().to_string());
        let (file, passphrase) = (text("backup")?, text("passphrase")?);
        site.run(0, &["backup", &file, "--passphrase-file", &passphrase])?;
        site.inject(Fault::Kill, 1).await?;
        let plan = until("the node is known to be down", async || {
            let plan = site.try_run(0, &["cluster", "delete", "node-2", "--dry-run"])?;
            Ok((plan.code == 0).then_some(plan.text()))
        });
        let plan = plan.await?;
        assert!(plan.contains("only copy of 1 agent"), "{plan}");
        // No list shows the agent now, but it exists.
        let again = [
            "restore",
            &file,
            "--passphrase-file",
            &passphrase,
            "-o",
            "json",
        ];
        let again = site.run(0, &again)?.json()?;
        assert_eq!(again["skipped"].as_array().map(Vec::len), Some(7));
        site.heal()?;
        site.until_healthy().await?;

        let refused = site.try_run(1, &["cluster", "leave", "--yes"])?;
        assert!(
            refused.code != 0 && refused.stderr.contains("permits no other node"),
            "{}",
            refused.stderr
        );
        let drained = site.try_run(1, &["cluster", "drain"])?;
        assert!(
            drained.code == 5 && drained.stderr.contains("take over 1 agent"),
            "{}",
            drained.stderr
        );
        site.run(0, &["agent", "delete", "echo", "--yes"])?;
        site.run(1, &["cluster", "leave", "--yes"]).map(drop)
    })
}
