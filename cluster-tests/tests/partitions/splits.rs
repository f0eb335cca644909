//! A fourth node joins, and its partition takes its share of the agents.

use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context as _, Result};
use caxton_api::types::SendMessage;
use caxton_cluster_tests::{
    chaos::Clients,
    guest::{
        self,
        recorder::{Next, recorder},
    },
    load::{check_numbers, send_numbers},
    operator::{Operator, durable, until},
};

use crate::partitions::on_site;

/// These names hash to partition 3 of three, and to partition 4 of four.
const MOVERS: [&str; 3] = ["first-2", "w-6", "w-9"];

async fn until_moved(operator: &Operator, agent: &str) -> Result<()> {
    let has_moved = async || Ok((operator.agent(agent).await?.partition == Some(4)).then_some(()));
    until("the move into the new partition", has_moved).await
}

#[test]
fn agents_move_under_load_with_all_that_they_have() -> Result<()> {
    on_site(async |site| {
        let (operator, [publisher, journal, script]) = (site.operator(0)?, MOVERS);
        site.run(0, &["agent", "delete", publisher, "--yes"])?;
        let program = recorder(Some(Next::Send("topic:second-2")))?;
        operator
            .run(publisher, &operator.upload(program).await?)
            .await?;
        let program = operator.upload(guest::journal('A', "")?).await?;
        operator.run(journal, &program).await?;
        operator.run(script, "demo:script").await?;
        operator.run("w-0", "demo:echo").await?;
        let keyed = SendMessage {
            wait_ms: Some(60_000),
            ..durable(script, "request", "add n\nafter 3600000 later add n")
        };
        let first = operator.send(&keyed, Some("once")).await?;
        let failing = operator.ask(durable(
            script,
            "request",
            "trap-unless ready\nadd replayed",
        ));
        assert!(failing.await.is_err());

        let (clients, enough) = (Clients::start(site, 1)?, AtomicBool::new(false));
        site.join(3)?;
        let moves = async {
            for agent in MOVERS {
                until_moved(&operator, agent).await?;
            }
            let has_more = async || Ok((operator.agent(journal).await?.handled > 40).then_some(()));
            until("more messages", has_more).await?;
            enough.store(true, Ordering::Release);
            Ok(())
        };
        let (kept, other, ()) = tokio::try_join!(
            send_numbers(&operator, journal, true, &enough),
            send_numbers(&operator, journal, false, &enough),
            moves
        )?;
        check_numbers(&operator, journal, &kept).await?;
        check_numbers(&operator, journal, &other).await?;
        assert_eq!(operator.agent("w-0").await?.partition, Some(1));

        let again = site.operator(3)?.send(&keyed, Some("once")).await?;
        assert!(again.duplicate);
        assert_eq!(
            again.answer.context("no reply")?.id,
            first.answer.context("no reply")?.id
        );
        let asked = SendMessage {
            wait_ms: Some(60_000),
            ..durable(script, "request", "set ready 1\nget n\ntimers")
        };
        let next = operator.send(&asked, None).await?;
        assert!(next.sequence > first.sequence);
        assert_eq!(
            next.answer.and_then(|reply| reply.content).as_deref(),
            Some("1\nlater")
        );
        assert_eq!(operator.dead_letters().await?.len(), 1);
        site.run(
            0,
            &[
                "message",
                "dead-letters",
                "replay",
                "--agent",
                script,
                "--yes",
            ],
        )?;
        let is_replayed = async || {
            let count = operator
                .ask(durable(script, "request", "get replayed"))
                .await?;
            Ok((count == "1").then_some(()))
        };
        until("the replay", is_replayed).await?;
        clients.check(&operator).await.map(drop)
    })
}

#[test]
fn partition_with_an_agent_that_was_placed_beside_others_keeps_them() -> Result<()> {
    on_site(async |site| {
        let operator = site.operator(0)?;
        // The last of these hashes to partition 1 of three, and to partition 4 of four.
        for agent in [MOVERS[1], "w-17"] {
            operator.run(agent, "demo:echo").await?;
        }
        let beside = caxton_api::types::Deployment {
            program: "demo:echo".to_owned(),
            partition: Some(3),
            ..Default::default()
        };
        operator.deploy("neighbour", &beside).await?;
        site.join(3)?;
        until_moved(&operator, "w-17").await?;
        site.until_healthy().await?;
        for agent in [MOVERS[1], "neighbour"] {
            assert_eq!(operator.agent(agent).await?.partition, Some(3), "{agent}");
        }
        Ok(())
    })
}
