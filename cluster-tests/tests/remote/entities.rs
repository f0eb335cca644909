//! The entities of a remote agent, whose messages the programs of its device handle at the same time.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result, ensure};
use caxton_cluster_tests::{Home, operator::until};
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::remote::{
    At, Cluster, DEVICE_MACHINES, Single, binary,
    device::{Device, Program},
    enrolled_at,
    network::machine_of,
    on_site,
};

async fn listeners(device: &Device, count: usize) -> Result<Vec<Program>> {
    let mut programs = Vec::new();
    for _ in 0..count {
        let mut program = device.program().await?;
        program.write(json!({"type": "listen"})).await?;
        programs.push(program);
    }
    Ok(programs)
}

async fn send(sender: &mut Program, entity: usize, content: &str) -> Result<()> {
    let to = format!("default/pool/job-{entity}");
    let message = json!({"to": to, "content": content, "delivery": "at-least-once"});
    let line = json!({"type": "send", "message": message});
    let sent = sender.request(line).await?;
    ensure!(sent["type"] == "sent", "{sent}");
    Ok(())
}

/// Returns when each program has a message, so all are open at once.
async fn one_each(programs: &mut [Program]) -> Result<Vec<Value>> {
    let mut messages = Vec::new();
    for program in programs {
        messages.push(program.receive().await?);
    }
    Ok(messages)
}

async fn end(programs: &mut [Program], messages: &[Value]) -> Result<()> {
    for (program, message) in programs.iter_mut().zip(messages) {
        let done = json!({"type": "done", "id": message["id"]});
        program.write(done).await?;
    }
    Ok(())
}

#[tokio::test]
async fn programs_share_the_messages_and_each_entity_keeps_its_order() -> Result<()> {
    const ENTITIES: usize = 120;
    let mut home = Home::new(binary())?;
    // The tenant's entities in the sandbox could have only three instances.
    home.set("CAXTON_AGENTS_MAX", "48");
    home.set("CAXTON_API_LIMITS_OPERATOR_PER_MINUTE", "none");
    let node = home.start_node(&["--remote-listen", "127.0.0.1:0"])?;
    let node = Single { node, home };
    let mut device = node.enrolled("pool", "--entities")?;
    let robot = node.connected("robot").await?;
    let mut sender = robot.program().await?;
    for content in ["first", "second"] {
        for entity in 0..ENTITIES {
            send(&mut sender, entity, content).await?;
        }
    }
    let message = json!({"to": "default/pool/job-0", "delivery": "at-most-once"});
    let refused = (sender.request(json!({"type": "ask", "message": message}))).await?;
    assert_eq!(refused["kind"], "offline");
    until("the waiting entities have left memory", async || {
        let shown = node.json("agent show pool")?;
        Ok((shown["active_entities"] == 0).then_some(()))
    })
    .await?;
    assert_eq!(node.json("agent show pool")?["mailbox"], 2 * ENTITIES);

    device.connect(&[]).await?;
    let mut programs = listeners(&device, 4).await?;
    let mut seen = BTreeMap::<String, Vec<Value>>::new();
    // Only the last rounds can have too few entities for all programs.
    let mut left = 2 * ENTITIES;
    while left > 0 {
        if left <= 8 {
            for mut program in programs.split_off(1) {
                program.write(json!({"type": "pause"})).await?;
                program.close().await?;
            }
        }
        let messages = one_each(&mut programs).await?;
        for message in &messages {
            let contents = seen.entry(message["receiver"].to_string()).or_default();
            contents.push(message["content"].clone());
        }
        end(&mut programs, &messages).await?;
        left -= messages.len();
    }
    assert_eq!(seen.len(), ENTITIES);
    assert!(seen.values().all(|one| *one == ["first", "second"]));

    let ask = json!({"type": "ask", "message": {"to": "default/pool/ada"}});
    sender.write(ask).await?;
    let message = programs[0].receive().await?;
    programs[0].reply(&message, "hello").await?;
    let reply = sender.read().await?;
    assert_eq!(reply["message"]["sender"], "default/pool/ada");
    assert_eq!(node.run("message dead-letters list -o name")?.text(), "");
    Ok(())
}

#[tokio::test]
async fn large_messages_wait_for_each_other_and_keep_the_connection() -> Result<()> {
    const COUNT: usize = 24;
    let node = Single::start(&[])?;
    let mut device = node.enrolled("pool", "--entities")?;
    let before = device.connect(&[]).await?;
    let robot = node.connected("robot").await?;
    let (mut sender, mut programs) = (robot.program().await?, Vec::new());
    for _ in 0..COUNT {
        let mut program = device.program().await?;
        program.listen().await?;
        programs.push(program);
    }
    device.signal(Signal::STOP)?;
    for entity in 0..COUNT {
        send(&mut sender, entity, &"x".repeat(1_000_000)).await?;
    }
    device.signal(Signal::CONT)?;
    let (taken, mut lengths) = tokio::sync::mpsc::channel(COUNT);
    let mut running = tokio::task::JoinSet::new();
    for mut program in programs {
        let taken = taken.clone();
        running.spawn(async move {
            while let Ok(content) = program.take().await {
                let _test_ended = taken.send(content.len()).await;
            }
        });
    }
    drop(taken);
    for _ in 0..COUNT {
        assert_eq!(lengths.recv().await, Some(1_000_000));
    }
    assert_eq!(device.status().await?["connections"], before["connections"]);
    Ok(())
}

#[test]
fn messages_of_all_shards_reach_the_device_also_after_a_failover() -> Result<()> {
    on_site(&[], async |site| {
        let mut device = enrolled_at(site, DEVICE_MACHINES[0], 0, "pool", "--entities")?;
        device.connect(&[]).await?;
        let mut programs = listeners(&device, 12).await?;
        let home = machine_of(&At(site, 0).json("agent show pool")?["node"])?;
        let other = site.other(home)?;
        for round in ["before", "after"] {
            for entity in 0..programs.len() {
                let line = format!(
                    "message send --to default/pool/job-{entity} --content {round} --idempotency-key {round}-{entity}"
                );
                until(&line, async || Ok(At(site, other).run(&line).ok())).await?;
            }
            let messages = one_each(&mut programs).await.context(round)?;
            ensure!(messages.iter().all(|one| one["content"] == round));
            if round == "before" {
                site.end(home, Signal::KILL)?;
            }
            end(&mut programs, &messages).await?;
        }
        Ok(())
    })
}
