//! The entities of one agent run on all nodes, under one deployment.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use caxton_api::{
    paths,
    types::{CanaryShare, Deployment, Entity, EntitySettings},
};
use caxton_cli::client::Request;
use caxton_cluster_tests::{
    chaos::{Fault, name},
    operator::{Operator, durable, message, until},
};
use futures_util::future::try_join_all;

use crate::partitions::on_site;

/// An id in each shard.
pub(super) const IDS: [u32; 16] = [21, 6, 32, 37, 17, 9, 12, 14, 41, 2, 0, 11, 4, 7, 3, 1];

fn entity(agent: &str, id: u32) -> String {
    format!("default/{agent}/{id}")
}

pub(super) async fn ask_all(
    operator: &Operator,
    agent: &str,
    script: &str,
    expected: &str,
) -> Result<()> {
    let replies =
        try_join_all(IDS.map(|id| operator.ask(durable(&entity(agent, id), "request", script))))
            .await?;
    ensure!(
        replies.iter().all(|reply| reply == expected),
        "`{script}`: {replies:?}"
    );
    Ok(())
}

/// The number of shards in each partition.
pub(super) async fn partitions_of(
    operator: &Operator,
    agent: &str,
) -> Result<BTreeMap<Option<u64>, usize>> {
    let mut counts = BTreeMap::new();
    for id in IDS {
        let shown = Request::get(paths::fill(paths::AGENT_ENTITY, &["default", agent]))
            .query("entity", id.to_string());
        *counts
            .entry(operator.client.call::<Entity>(shown).await?.partition)
            .or_default() += 1;
    }
    Ok(counts)
}

pub(super) fn script(before: &str) -> Deployment {
    Deployment {
        program: "demo:script".to_owned(),
        entities: Some(EntitySettings {
            max: Some(17),
            ..EntitySettings::default()
        }),
        environment: Some([("BEFORE".to_owned(), before.to_owned())].into()),
        ..Deployment::default()
    }
}

#[test]
fn one_deployment_canary_and_limit_cover_the_entities_on_all_nodes() -> Result<()> {
    on_site(async |site| {
        let operator = site.operator(0)?;
        operator.deploy("chat", &script("set v 1")).await?;
        ask_all(&operator, "chat", "ask default/chat/hub say hello", "hello").await?;
        let partitions = partitions_of(&operator, "chat").await?;
        assert!(
            partitions.values().all(|count| (5..=6).contains(count)),
            "{partitions:?}"
        );

        // The first request collects the counts, and the second one distributes them.
        for _ in 0..2 {
            until("all counts", async || {
                let agent = operator.agent("chat").await?;
                Ok(
                    (agent.entities == Some(17) && agent.outdated_shards.unwrap_or(0) == 0)
                        .then_some(()),
                )
            })
            .await?;
        }
        for id in 100..116 {
            assert!(
                operator
                    .send(&durable(&entity("chat", id), "inform", "say"), None)
                    .await
                    .is_err(),
                "{id}"
            );
        }

        operator.deploy("chat", &script("set v 2")).await?;
        ask_all(&operator, "chat", "get v", "2").await?;
        operator.rollback("chat", None).await?;
        let canary = Some(CanaryShare {
            percent: 50,
            duration_ms: 3_600_000,
        });
        operator
            .deploy(
                "chat",
                &Deployment {
                    canary,
                    ..script("set v 3")
                },
            )
            .await?;
        ask_all(&operator, "chat", "add n", "1").await?;
        until("the samples of all nodes", async || {
            let samples = operator
                .agent("chat")
                .await?
                .canary
                .and_then(|canary| canary.sample.zip(canary.current_sample));
            Ok(samples.filter(|(new, old)| new.messages + old.messages == 16))
        })
        .await?;
        operator.rollback("chat", None).await?;
        ask_all(&operator, "chat", "get v", "1").await?;

        site.until_healthy().await?;
        let node = operator.agent("chat").await?.node;
        let victim = (1..3).find(|machine| name(*machine) != node).unwrap_or(1);
        site.inject(Fault::Kill, victim).await?;
        operator.control(paths::AGENT_STOP, "chat").await?;
        for id in IDS {
            assert!(
                operator
                    .send(&message(&entity("chat", id), "inform", "add n"), None)
                    .await
                    .is_err()
            );
        }
        operator.control(paths::AGENT_START, "chat").await?;
        ask_all(&operator, "chat", "add n", "2").await?;

        site.run(0, &["agent", "delete", "chat", "--yes"])?;
        operator.deploy("chat", &script("set v 1")).await?;
        ask_all(&operator, "chat", "add n", "1").await
    })
}

#[test]
fn entities_keep_the_placement_of_their_agent_and_spread_when_it_is_unpinned() -> Result<()> {
    on_site(async |site| {
        let operator = site.operator(0)?;
        operator
            .deploy(
                "placed",
                &Deployment {
                    nodes: vec![name(1), name(2)],
                    ..script("set v 1")
                },
            )
            .await?;
        ask_all(&operator, "placed", "add n", "1").await?;
        assert!(
            !operator
                .agent("placed")
                .await?
                .entities_by_node
                .contains_key(&name(0))
        );

        operator
            .deploy(
                "chat",
                &Deployment {
                    node: Some(name(1)),
                    ..script("set v 1")
                },
            )
            .await?;
        ask_all(&operator, "chat", "add n", "1").await?;
        assert_eq!(partitions_of(&operator, "chat").await?, [(None, 16)].into());
        site.run(0, &["agent", "unpin", "chat"])?;
        let mut count = 1;
        until("the shards have spread", async || {
            count += 1;
            let has_spread = partitions_of(&operator, "chat").await?.len() == 3;
            let script = format!(
                "ask default/placed/0 say hello\nadd n\nsubscribe round-{count}\nunsubscribe round-{}",
                count - 1
            );
            // One after the other: together they would wait for `placed`, and a shard with a long reaction does not move.
            for id in IDS {
                let reply = operator.ask(durable(&entity("chat", id), "request", &script));
                assert_eq!(reply.await?, format!("hello\n{count}"));
            }
            Ok(has_spread.then_some(()))
        })
        .await?;
        // Partitions with a constraint have the numbers from 65.
        assert!(
            partitions_of(&operator, "placed")
                .await?
                .keys()
                .all(|id| *id >= Some(65))
        );
        Ok(())
    })
}
