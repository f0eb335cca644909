//! Entities in partitions: they survive failovers, moves and backups.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use caxton_api::{
    paths,
    types::{Deployment, Entity, EntitySettings, StoredValue},
};
use caxton_cli::client::Request;
use caxton_cluster_tests::{
    chaos::{Fault, Site, name},
    operator::{Operator, durable, until},
};
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};

use crate::partitions::{
    on_site,
    shards::{IDS, ask_all, partitions_of},
};

async fn deploy_script(
    operator: &Operator,
    agent: &str,
    expire_after_ms: Option<u64>,
) -> Result<()> {
    let deployment = Deployment {
        program: "demo:script".to_owned(),
        entities: Some(EntitySettings {
            idle_after_ms: Some(1),
            expire_after_ms,
            ..EntitySettings::default()
        }),
        ..Deployment::default()
    };
    operator.deploy(agent, &deployment).await?;
    Ok(())
}

/// Creates entities during faults. An operator deletes a third of them, a third deletes itself, and the others expire.
pub(super) struct Churn(Vec<Operator>);

impl Churn {
    const AGENT: &str = "churn";

    pub(super) async fn deploy(site: &Site) -> Result<Self> {
        deploy_script(&site.operator(0)?, Self::AGENT, Some(1_000)).await?;
        site.until_healthy().await?;
        let nodes: Vec<_> = (0..3)
            .map(|machine| site.operator(machine))
            .collect::<Result<_>>()?;
        // During faults an error proves nothing, so each kind must work once without them.
        for number in 0..3 {
            let counts = Self::counts(&site.operator(0)?, number).await?;
            Self::check(number, &counts)?;
        }
        Ok(Self(nodes))
    }

    /// Fails if a message is handled twice, or a deleted entity keeps its count.
    pub(super) async fn run(&self) -> Result<()> {
        let mut pace = interval(Duration::from_millis(100));
        pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
        for (number, node) in (3..5_000).zip(self.0.iter().flat_map(|node| [node; 3]).cycle()) {
            pace.tick().await;
            // Requests fail while their node or partition is down.
            if let Ok(Ok(counts)) =
                timeout(Duration::from_secs(4), Self::counts(node, number)).await
            {
                Self::check(number, &counts)?;
            }
        }
        Ok(())
    }

    fn check(number: usize, counts: &[String]) -> Result<()> {
        ensure!(
            counts.iter().all(|count| count == "1"),
            "entity {number} has counted {counts:?}"
        );
        Ok(())
    }

    /// What an entity counts when it is created, and again after its deletion.
    async fn counts(node: &Operator, number: usize) -> Result<Vec<String>> {
        let entity = format!("default/{}/{number}", Self::AGENT);
        let count = |script| node.ask(durable(&entity, "request", script));
        let first = match number % 3 {
            0 => return Ok(vec![count("add n").await?]),
            1 => count("add n\ndelete-entity").await?,
            _ => {
                let first = count("add n").await?;
                let path = paths::fill(paths::AGENT_ENTITIES, &["default", Self::AGENT]);
                // Longer ids with this prefix do not exist yet.
                let deletion = Request::delete(path).query("prefix", number.to_string());
                node.client.call::<serde_json::Value>(deletion).await?;
                first
            }
        };
        Ok(vec![first, count("add n\nafter 600 later add n").await?])
    }

    /// An entity with a lost timer or an unread message would stay.
    pub(super) async fn until_expired(operator: &Operator, steps: &[String]) -> Result<()> {
        // Uses and timers that were stored while a clock was ahead are in the future until then.
        const AHEAD_S: i64 = 90;
        let ahead = format!("{:?}", Fault::ClockStep(AHEAD_S));
        if steps.iter().any(|step| step.starts_with(&ahead)) {
            sleep(Duration::from_secs(AHEAD_S.unsigned_abs())).await;
        }
        until("the expiry of all entities", async || {
            Ok(operator
                .agent(Self::AGENT)
                .await
                .ok()
                .filter(|agent| agent.entities == Some(0))
                .map(drop))
        })
        .await
    }
}

#[test]
fn entities_keep_keys_messages_and_timers_through_a_failover_a_move_and_a_restore() -> Result<()> {
    /// It moves into the partition of a fourth node.
    const AGENT: &str = "w-6";
    on_site(async |site| {
        let to =
            |id: &str, script: &str| durable(&format!("default/{AGENT}/{id}"), "request", script);
        let operator = site.operator(0)?;
        deploy_script(&operator, AGENT, None).await?;
        operator
            .ask(to("ann", "add n\nafter 3600000 later add n"))
            .await?;
        site.until_healthy().await?;

        operator.ask(to("timer", "say")).await?;
        let shown = Request::get(paths::fill(paths::AGENT_ENTITY, &["default", AGENT]))
            .query("entity", "timer");
        let leader = operator
            .client
            .call::<Entity>(shown)
            .await?
            .node
            .context("no node")?;
        let victim = (0..3)
            .find(|machine| name(*machine) == leader)
            .context("no leader")?;
        let operator = site.operator(site.other(victim)?)?;
        // Reading a key activates nothing.
        let until_counted = async |id: &str| {
            until("a count of one", async || {
                let key = Request::get(paths::fill(paths::AGENT_KEY, &["default", AGENT]))
                    .query("entity", id)
                    .query("key", "n");
                let value = operator.client.call::<StoredValue>(key).await.ok();
                Ok(value
                    .filter(|value| value.content.as_deref() == Some("1"))
                    .map(drop))
            })
            .await
        };
        operator.ask(to("timer", "after 2000 soon add n")).await?;
        site.inject(Fault::Kill, victim).await?;
        until_counted("timer").await?;
        site.heal()?;
        site.until_healthy().await?;

        ask_all(&operator, AGENT, "add n\nsubscribe news", "1").await?;
        operator.control(paths::AGENT_STOP, AGENT).await?;
        operator.send(&to("waiting", "add n"), None).await?;
        site.join(3)?;
        until("the move", async || {
            let agent = operator.agent(AGENT).await?;
            let partitions = partitions_of(&operator, AGENT).await.unwrap_or_default();
            Ok((agent.partition == Some(4) && partitions.values().eq(&[4; 4])).then_some(()))
        })
        .await?;
        site.until_healthy().await?;

        let [file, passphrase] = [site.path(1, "backup")?, site.path(1, "passphrase")?]
            .map(|path| path.display().to_string());
        site.run(1, &["backup", &file, "--passphrase-file", &passphrase])?;
        site.run(1, &["agent", "delete", AGENT, "--yes"])?;
        let restore = ["restore", &file, "--passphrase-file", &passphrase];
        site.run(1, &restore)?;
        // The checks below also cover a timer, a message and subscriptions that are restored without their agent.
        let mut singly = restore.to_vec();
        let entities = ["ann", "waiting", "21", "6"].map(|id| format!("default/{AGENT}/{id}"));
        for entity in &entities {
            site.run(1, &["entity", "delete", entity, "--yes"])?;
            singly.extend(["--agent", entity.as_str()]);
        }
        singly.extend(["-o", "json"]);
        assert_eq!(site.run(1, &singly)?.json()?["entities"], 4);
        operator.control(paths::AGENT_START, AGENT).await?;
        until_counted("waiting").await?;
        assert_eq!(operator.ask(to("ann", "get n\ntimers")).await?, "1\nlater");
        // It needs the token that the restored agent has got.
        operator.ask(to("ann", "publish news add heard")).await?;
        until("the publication", async || {
            Ok(ask_all(&operator, AGENT, "get n\nget heard", "1\n1")
                .await
                .ok())
        })
        .await?;
        assert_eq!(
            operator.agent(AGENT).await?.entities,
            Some(3 + IDS.len() as u64)
        );
        Ok(())
    })
}
