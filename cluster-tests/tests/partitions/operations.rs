//! Placement, handovers, repairs and recovery.

use std::{
    collections::BTreeSet,
    fs,
    process::Command,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use caxton_api::{
    paths,
    types::{Deployment, Partition, SendMessage, Trace},
};
use caxton_cli::client::Request;
use caxton_cluster_tests::{
    chaos::{Clients, Fault, Site, journal, name},
    guest::{self, recorder::recorder},
    load::{check_numbers, send_numbers},
    operator::{Operator, durable, message, until},
};
use rustix::process::Signal;
use tokio::time::Instant;

use crate::partitions::{
    on_site,
    shards::{ask_all, script},
};

pub(super) async fn partitions(operator: &Operator) -> Result<Vec<Partition>> {
    Ok(operator
        .client
        .list(Request::get(paths::PARTITIONS), 1_000)
        .await?)
}

/// The nodes with copies of an agent.
async fn copies(operator: &Operator, agent: &str) -> Result<BTreeSet<String>> {
    let id = operator.agent(agent).await?.partition;
    let partition = partitions(operator)
        .await?
        .into_iter()
        .find(|partition| Some(partition.id) == id);
    Ok(partition
        .into_iter()
        .flat_map(|partition| partition.copies)
        .map(|copy| copy.node)
        .collect())
}

async fn machine_of(site: &Site, agent: &str) -> Result<usize> {
    let node = site.operator(0)?.agent(agent).await?.node;
    (0..4)
        .find(|machine| name(*machine) == node)
        .context("no such node")
}

#[test]
fn agents_are_placed_by_hash_node_label_and_spread() -> Result<()> {
    on_site(async |site| {
        let operator = site.operator(1)?;
        let deploy = |agent: &str, flags: &[&str]| {
            site.try_run(
                1,
                &[&["agent", "deploy", "demo:echo", "--name", agent], flags].concat(),
            )
        };
        let cases: [(&str, &[&str], &[usize]); 5] = [
            ("hashed", &[], &[0, 1, 2]),
            ("pinned", &["--pinned"], &[]),
            ("single", &["--node", "node-3"], &[]),
            ("pair", &["--node", "node-1,node-2"], &[0, 1]),
            ("zoned", &["--label", "zone=0"], &[0, 2]),
        ];
        for (agent, flags, machines) in cases {
            // Again: the same command changes nothing.
            deploy(agent, flags)?.expect(0)?;
            deploy(agent, flags)?.expect(0)?;
            assert_eq!(
                copies(&operator, agent).await?,
                machines.iter().map(|machine| name(*machine)).collect(),
                "{agent}"
            );
            assert_eq!(
                operator
                    .ask(durable(&format!("default/{agent}"), "request", agent))
                    .await?,
                agent
            );
        }
        assert_eq!(
            (
                machine_of(site, "pinned").await?,
                machine_of(site, "single").await?
            ),
            (1, 2)
        );
        let mut spread = BTreeSet::new();
        for pair in 0..3 {
            spread.insert(machine_of(site, &format!("first-{pair}")).await?);
        }
        assert_eq!(spread.len(), 3);
        for (agent, flags, reason) in [
            ("new", ["--label", "zone=7"], "no node has the labels"),
            ("hashed", ["--node", "node-1"], "another placement"),
            ("pinned", ["--label", "zone=0"], "agent unpin"),
        ] {
            let refused = deploy(agent, &flags)?;
            assert!(
                refused.code != 0 && refused.stderr.contains(reason),
                "{}",
                refused.stderr
            );
        }
        // Two copies survive no failure, and the status says so.
        site.until_healthy().await?;
        let status = site.status(0).await?;
        assert_eq!((status.survives, status.pinned_agents), (Some(0), 2));
        Ok(())
    })
}

#[test]
fn drain_hands_over_without_losing_or_reordering_any_message() -> Result<()> {
    on_site(async |site| {
        let operator = site.operator(0)?;
        operator
            .run("journal", &operator.upload(guest::journal('A', "")?).await?)
            .await?;
        operator.run("echo", "demo:echo").await?;
        let (enough, mut slowest) = (AtomicBool::new(false), Duration::ZERO);
        let probe = async {
            while !enough.load(Ordering::Acquire) {
                let begun = Instant::now();
                operator
                    .ask(message("default/echo", "request", "x"))
                    .await?;
                slowest = slowest.max(begun.elapsed());
            }
            Ok(())
        };
        let drains = async {
            for _ in 0..6 {
                site.until_healthy().await?;
                let before = operator.agent("journal").await?.node;
                let drain = |method: &str| {
                    Ok::<_, anyhow::Error>(Request::new(
                        method.parse()?,
                        paths::fill(paths::NODE_DRAIN, &[&before]),
                    ))
                };
                operator.client.succeed(drain("POST")?).await?;
                let led = partitions(&operator)
                    .await?
                    .iter()
                    .filter(|partition| partition.leader.as_ref() == Some(&before))
                    .count();
                ensure!(
                    led == 0 && operator.agent("journal").await?.node != before,
                    "{before} still leads {led} partitions"
                );
                operator.client.succeed(drain("DELETE")?).await?;
            }
            enough.store(true, Ordering::Release);
            Ok(())
        };
        let send = |is_durable| send_numbers(&operator, "default/journal", is_durable, &enough);
        let (plain, stored, (), ()) = tokio::try_join!(send(false), send(true), probe, drains)?;
        check_numbers(&operator, "default/journal", &plain).await?;
        check_numbers(&operator, "default/journal", &stored).await?;
        eprintln!("slowest request during 6 drains: {slowest:.1?}");
        Ok(())
    })
}

#[test]
fn waiting_messages_of_both_kinds_keep_their_order_over_a_drain() -> Result<()> {
    on_site(async |site| {
        let operator = site.operator(0)?;
        let program = operator.upload(guest::journal('A', "")?).await?;
        let limits = [("cpu".to_owned(), 30_000), ("wall".to_owned(), 60_000)].into();
        let deployment = Deployment {
            program,
            limits,
            ..Deployment::default()
        };
        operator.deploy("journal", &deployment).await?;
        site.until_healthy().await?;
        let machine = machine_of(site, "journal").await?;
        let (there, mut conversation, mut ids) = (site.operator(machine)?, None, Vec::new());
        // The first two keep the agent busy while the others arrive.
        let contents = (0..12).map(|n| format!("{}{n}", if n < 2 { "~" } else { "" }));
        let contents: Vec<String> = contents.collect();
        for (n, content) in contents.iter().enumerate() {
            let kind = if n % 3 == 2 { durable } else { message };
            let mut one = kind("default/journal", "inform", content);
            one.conversation.clone_from(&conversation);
            let sent = there.send(&one, None).await?;
            conversation = Some(sent.conversation);
            ids.push(sent.message);
        }
        let drain = paths::fill(paths::NODE_DRAIN, &[&name(machine)]);
        let drain = Request::new("POST".parse()?, drain);
        there.client.succeed(drain).await?;
        let conversation = conversation.context("no conversation")?;
        let lines = until("the journal has all messages", async || {
            let lines = operator.lines("default/journal", &conversation).await?;
            Ok((lines.len() >= contents.len()).then_some(lines))
        })
        .await?;
        let handled: Vec<_> = lines
            .iter()
            .map(|line| line.trim_end_matches('A'))
            .collect();
        assert_eq!(handled, contents);
        // A durable message and another one, which the next leader has handled.
        for id in [&ids[8], &ids[9]] {
            let request = Request::get(paths::fill(paths::TRACE, &[id]));
            let trace: Trace = operator.client.call(request).await?;
            let traced = trace.messages.iter().filter(|traced| traced.message == *id);
            let traced: Vec<_> = traced
                .map(|one| (&*one.state, one.rule.is_empty()))
                .collect();
            assert_eq!(traced, [("handled", false)]);
        }
        Ok(())
    })
}

#[test]
fn pinned_agent_moves_into_a_partition_under_load_and_survives_its_node() -> Result<()> {
    on_site(async |site| {
        let operator = site.operator(0)?;
        let program = operator.upload(guest::journal('A', "")?).await?;
        site.run(
            0,
            &[
                "agent", "deploy", &program, "--name", "journal", "--node", "node-2",
            ],
        )?;
        let enough = AtomicBool::new(false);
        let unpin = async {
            until("some messages", async || {
                Ok((operator.agent("journal").await?.handled > 20).then_some(()))
            })
            .await?;
            operator.control(paths::AGENT_UNPIN, "journal").await?;
            until("more messages", async || {
                Ok((operator.agent("journal").await?.handled > 20).then_some(()))
            })
            .await?;
            enough.store(true, Ordering::Release);
            Ok(())
        };
        let (sent, ()) = tokio::try_join!(
            send_numbers(&operator, "default/journal", true, &enough),
            unpin
        )?;
        site.inject(Fault::Kill, 1).await?;
        until("a leader", async || {
            Ok(operator.agent("journal").await.ok())
        })
        .await?;
        check_numbers(&operator, "default/journal", &sent)
            .await
            .map(drop)
    })
}

#[test]
fn damaged_emptied_and_restored_copies_are_replaced() -> Result<()> {
    on_site(async |site| {
        let (clients, folder, saved) = (
            Clients::start(site, 1)?,
            site.data(2)?.join("partitions"),
            site.path(2, "saved")?,
        );
        site.end(2, Signal::TERM)?;
        ensure!(
            Command::new("cp")
                .arg("-a")
                .args([&folder, &saved])
                .status()?
                .success()
        );
        for step in ["none", "restored", "emptied", "damaged"] {
            match step {
                "restored" | "emptied" => {
                    site.end(2, Signal::KILL)?;
                    fs::remove_dir_all(&folder)?;
                    ensure!(
                        step == "emptied"
                            || Command::new("cp")
                                .arg("-a")
                                .args([&saved, &folder])
                                .status()?
                                .success()
                    );
                }
                "damaged" => {
                    site.inject(Fault::Damage, 2).await?;
                    let checked = site.try_run(2, &["store", "check"])?;
                    assert!(
                        checked.code != 0 && checked.text().contains("rows.redb"),
                        "{}",
                        checked.text()
                    );
                }
                _ => {}
            }
            let disk = || {
                fs::read_to_string(folder.join("disk"))
                    .unwrap_or_default()
                    .split(' ')
                    .next()
                    .map(str::to_owned)
            };
            let before = disk();
            site.heal()?;
            site.until_healthy().await?;
            assert_eq!(disk() == before, step == "none", "{step}");
        }
        // Only the repaired copy can make a majority now.
        site.inject(Fault::Kill, 0).await?;
        clients.check(&site.operator(2)?).await.map(drop)
    })
}

#[test]
fn minority_acknowledges_nothing_and_queues_on_request() -> Result<()> {
    on_site(async |site| {
        let (alone, other) = (site.operator(2)?, site.operator(0)?);
        site.inject(Fault::Split, 2).await?;
        until("the loss of the majority", async || {
            Ok(site.status(2).await?.survives.is_none().then_some(()))
        })
        .await?;
        let refused = alone
            .send(&durable("default/first-0", "request", "0:0"), None)
            .await
            .err()
            .context("acknowledged")?;
        assert!(matches!(refused.status, Some(503 | 504)), "{refused:?}");
        let queued = alone
            .send(
                &SendMessage {
                    queue: true,
                    ..durable("default/first-0", "inform", "1:0")
                },
                None,
            )
            .await?;
        assert_eq!(
            (queued.state.as_deref(), queued.durable),
            (Some("queued"), false)
        );
        other
            .ask(durable("default/first-0", "request", "2:0"))
            .await?;
        site.heal()?;
        let has_it = async || {
            Ok(journal(&other, "second-0").await.ok().filter(|journal| {
                journal
                    .entries
                    .iter()
                    .any(|(_, message)| *message == (1, 0))
            }))
        };
        until("the queued message", has_it).await.map(drop)
    })
}

#[test]
fn repetition_of_a_queued_message_does_not_block_its_conversation() -> Result<()> {
    on_site(async |site| {
        let operator = site.operator(0)?;
        let inform = |content| durable("default/second-0", "inform", content);
        let conversation = Some(operator.send(&inform("0:0"), None).await?.conversation);
        let next = |content, queue| SendMessage {
            queue,
            conversation: conversation.clone(),
            ..inform(content)
        };
        operator.send(&next("0:1", true), Some("key")).await?;
        // Returns when the queued message has left the outbox.
        operator.send(&next("0:2", false), None).await?;
        let repeated = operator.send(&next("0:1", true), Some("key")).await?;
        assert!(repeated.duplicate);
        operator.send(&next("0:3", false), None).await?;
        until("four messages", async || {
            Ok((journal(&operator, "second-0").await?.count == 4).then_some(()))
        })
        .await
    })
}

#[test]
fn partitions_that_lost_two_disks_continue_after_an_explicit_recovery() -> Result<()> {
    on_site(async |site| {
        let operator = site.operator(2)?;
        let sent = operator
            .send(
                &SendMessage {
                    wait_ms: Some(30_000),
                    ..durable("default/second-0", "request", "0:0")
                },
                Some("key"),
            )
            .await?;
        assert!(sent.partition.is_some() && sent.sequence.is_some());
        // The last copy has the reaction once it has led.
        for machine in ["node-1", "node-2"] {
            site.run(2, &["cluster", "drain", machine])?;
        }
        for machine in [0, 1] {
            site.end(machine, Signal::KILL)?;
            fs::remove_dir_all(site.data(machine)?.join("partitions"))?;
        }
        site.heal()?;
        until("a lost majority", async || {
            Ok(site.status(2).await?.needs_recovery.then_some(()))
        })
        .await?;
        let recovered = async || {
            Ok(
                (site.try_run(2, &["cluster", "recover", "--yes"])?.code == 0
                    && site.status(2).await?.survives.is_some())
                .then_some(()),
            )
        };
        until("the recovery", recovered).await?;
        site.until_healthy().await?;
        let repeated = operator
            .send(
                &SendMessage {
                    wait_ms: Some(30_000),
                    ..durable("default/second-0", "request", "0:0")
                },
                Some("key"),
            )
            .await?;
        assert!(
            repeated.duplicate
                && repeated
                    .answer
                    .is_some_and(|answer| answer.content.as_deref() == Some("00000001"))
        );
        assert_eq!(
            operator
                .ask(durable("default/second-0", "request", "0:1"))
                .await?,
            "00000002"
        );
        Ok(())
    })
}

#[test]
fn new_node_receives_programs_and_state_and_takes_over() -> Result<()> {
    on_site(async |site| {
        let operator = site.operator(0)?;
        operator
            .run("kept", &operator.upload(recorder(None)?).await?)
            .await?;
        operator
            .ask(durable("default/kept", "request", "0:0"))
            .await?;
        let pinned = Deployment {
            node: Some(name(1)),
            ..script("set v 1")
        };
        operator.deploy("chat", &pinned).await?;
        ask_all(&operator, "chat", "add n", "1").await?;
        site.inject(Fault::Resize, 0).await?;
        site.until_healthy().await?;
        site.run(0, &["agent", "unpin", "chat"])?;
        for machine in [1, 2] {
            site.run(machine, &["cluster", "leave", "--yes"])?;
            site.forget(machine)?;
            site.until_healthy().await?;
        }
        ask_all(&operator, "chat", "add n", "2").await?;
        site.until_healthy().await?;
        site.run(0, &["cluster", "drain"])?;
        assert_eq!(machine_of(site, "kept").await?, 3);
        assert_eq!(
            operator
                .ask(durable("default/kept", "request", "0:1"))
                .await?,
            "00000002"
        );
        Ok(())
    })
}
