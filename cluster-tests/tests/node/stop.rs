//! Starts and stops that go wrong: while messages are handled, on a port or folder in use, with a damaged store.

use std::{collections::BTreeMap, fs, net::TcpListener};

use anyhow::{Context, Result};
use caxton_api::types::Deployment;
use caxton_cluster_tests::{
    Home, NodeProcess,
    guest::{HANG_ON_BANG, journal},
    operator::{Operator, durable, message, until},
};
use futures_util::future::join;

use crate::node::binary;

const AGENT: &str = "journal";

/// A home whose nodes wait long enough for a message in progress, also on a slow machine.
fn home_with_a_long_grace() -> Result<Home> {
    let mut home = Home::new(binary())?;
    home.set("CAXTON_SHUTDOWN_GRACE", "120s");
    Ok(home)
}

/// A node with a journal that has high limits for processor and wall time.
async fn node_with_slow_agent(home: &Home, before: &str) -> Result<(NodeProcess, Operator)> {
    let node = home.start_node(&[])?;
    let operator = Operator {
        client: home.client()?,
    };
    let program = operator.upload(journal('A', before)?).await?;
    let limits = BTreeMap::from([("cpu".to_owned(), 30_000), ("wall".to_owned(), 60_000)]);
    let deployment = Deployment {
        program,
        limits,
        ..Deployment::default()
    };
    operator.deploy(AGENT, &deployment).await?;
    Ok((node, operator))
}

#[tokio::test(flavor = "multi_thread")]
async fn first_stop_signal_waits_for_messages_in_progress() -> Result<()> {
    let home = home_with_a_long_grace()?;
    let (node, operator) = node_with_slow_agent(&home, "").await?;
    let answer = operator.keep_busy(AGENT).await?;
    node.terminate()?;
    assert_eq!(answer.await?, "A", "the sender must receive the answer");
    assert_eq!(node.wait()?.code(), Some(0), "{}", home.log()?);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn stop_signal_leaves_waiting_durable_messages_to_the_next_start() -> Result<()> {
    let home = home_with_a_long_grace()?;
    let (node, operator) = node_with_slow_agent(&home, "").await?;
    for _ in 0..40 {
        operator.send(&durable(AGENT, "inform", "~"), None).await?;
    }
    assert_eq!(node.stop()?.code(), Some(0), "{}", home.log()?);
    let _node = home.start_node(&[])?;
    let client = home.client()?;
    let operator = Operator { client };
    until("a message of the first run is being handled", async || {
        Ok((operator.agent(AGENT).await?.mailbox > 0).then_some(()))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn second_stop_signal_forces_the_stop_and_reports_the_loss() -> Result<()> {
    let home = home_with_a_long_grace()?;
    let (node, operator) = node_with_slow_agent(&home, HANG_ON_BANG).await?;
    operator.until_idle(AGENT).await?;
    let signals = async {
        until("the message is being handled", async || {
            Ok((operator.agent(AGENT).await?.mailbox == 1).then_some(()))
        })
        .await?;
        node.terminate()?;
        until("the node drains", async || {
            Ok(home.log()?.contains("draining").then_some(()))
        })
        .await?;
        node.terminate()
    };
    let (answer, signals) = join(operator.ask(message(AGENT, "request", "!")), signals).await;
    signals.with_context(|| format!("the answer: {answer:?}"))?;
    assert!(
        answer.is_err(),
        "an unfinished message was answered: {answer:?}"
    );
    let status = node.wait()?;
    let log = home.log()?;
    assert_eq!(status.code(), Some(1), "{log}");
    assert!(log.contains("forced") && log.contains("1 message"), "{log}");
    // The store is intact after a forced stop: the next node starts from it.
    let node = home.start_node(&[])?;
    assert!(node.stop()?.success());
    Ok(())
}

#[test]
fn second_node_on_the_same_data_folder_is_refused() -> Result<()> {
    let home = Home::new(binary())?;
    let node = home.start_node(&[])?;
    let refused = home.start_node(&[]).unwrap_err().to_string();
    let folder = node.ready["data"].as_str().unwrap();
    assert!(
        refused.contains(folder) && refused.contains("in use by another process"),
        "{refused}"
    );
    let check = home.run(["store", "check"])?.expect(1)?;
    assert!(
        check.stderr.contains("in use by another process"),
        "{}",
        check.stderr
    );
    assert!(node.stop()?.success());
    Ok(())
}

#[test]
fn port_in_use_is_reported_or_the_next_free_one_is_used() -> Result<()> {
    let taken = TcpListener::bind("127.0.0.1:0")?;
    let address = taken.local_addr()?.to_string();
    let home = Home::new(binary())?;
    let refused = home
        .start_node_with(&["--listen", &address])
        .unwrap_err()
        .to_string();
    assert!(
        refused.contains(&address) && refused.contains("--listen"),
        "{refused}"
    );

    let (one, other) = (Home::new(binary())?, Home::new(binary())?);
    let first = one.start_node_with(&["--ephemeral"])?;
    let second = other.start_node_with(&["--ephemeral"])?;
    assert_ne!(first.ready["api_url"], second.ready["api_url"]);
    let notes = second.ready["notes"].to_string();
    assert!(notes.contains("is taken: using"), "{notes}");
    Ok(())
}

#[test]
fn development_node_listens_on_loopback_only() -> Result<()> {
    let home = Home::new(binary())?;
    let refused = home
        .start_node_with(&["--listen", "0.0.0.0:0"])
        .unwrap_err()
        .to_string();
    assert!(
        refused.contains("loopback") && refused.contains("mode: production"),
        "{refused}"
    );
    Ok(())
}

/// The store of a stopped node, with an agent and messages in it.
async fn store() -> Result<(Home, std::path::PathBuf)> {
    let home = Home::new(binary())?;
    let node = home.start_node(&[])?;
    let operator = Operator {
        client: home.client()?,
    };
    let program = operator.upload(journal('A', "")?).await?;
    operator.run(AGENT, &program).await?;
    for number in 0..20 {
        operator
            .send(&durable(AGENT, "inform", &number.to_string()), None)
            .await?;
    }
    let folder = node.ready["data"].as_str().unwrap().to_owned();
    assert!(node.stop()?.success());
    Ok((home, std::path::Path::new(&folder).join("node.redb")))
}

#[tokio::test(flavor = "multi_thread")]
async fn damaged_store_is_reported_and_refused_at_start() -> Result<()> {
    let (home, file) = store().await?;
    let sound = home
        .run(["store", "check", "-o", "json"])?
        .expect(0)?
        .json()?;
    assert_eq!(
        (&sound["verdict"], &sound["agents"]),
        (&"ok".into(), &1.into())
    );

    let whole = fs::read(&file)?;
    // A start changes the log too, and both parts must be of the same time.
    let log = file.with_file_name("log");
    let mut segments = Vec::new();
    for segment in fs::read_dir(&log)? {
        let path = segment?.path();
        segments.push((fs::read(&path)?, path));
    }
    let restore = |database: &[u8]| -> Result<()> {
        for segment in fs::read_dir(&log)? {
            fs::remove_file(segment?.path())?;
        }
        for (bytes, path) in &segments {
            fs::write(path, bytes)?;
        }
        Ok(fs::write(&file, database)?)
    };
    let mut reported = 0;
    // First one byte of every page is changed, then single bytes at several places.
    let all: Vec<usize> = (0..whole.len()).step_by(512).collect();
    let one = |part: usize| vec![whole.len() / 64 * part + 17];
    for places in [all, one(0), one(1), one(2), one(5), one(20), one(63)] {
        let mut damaged = whole.clone();
        for place in &places {
            damaged[*place] ^= 0x5a;
        }
        restore(&damaged)?;
        let check = home.run(["store", "check", "-o", "json"])?;
        let verdict = check.json()?;
        assert!([0, 8].contains(&check.code), "{}", check.stderr);
        assert!(!check.stderr.contains("panicked"), "{}", check.stderr);
        assert_eq!(
            check.code == 8,
            verdict["verdict"] == "damaged",
            "{verdict}"
        );
        // The check may have repaired what a crash can leave; the start must see the same damage.
        restore(&damaged)?;
        match home.start_node(&[]) {
            Ok(node) => assert!(node.stop()?.success()),
            Err(refused) => {
                let refused = refused.to_string();
                assert!(
                    refused.contains("node.redb")
                        && (refused.contains("damaged") || refused.contains("does not match")),
                    "{refused}"
                );
                assert_eq!(
                    check.code, 8,
                    "the start refuses a store that the check accepts: {refused}"
                );
            }
        }
        reported += u32::from(check.code == 8);
        if places.len() > 1 {
            assert_eq!(check.code, 8, "{verdict}");
        }
    }
    println!("{reported} of 7 damaged stores were reported");
    let mut without_header = whole.clone();
    without_header[..4096].fill(0);
    restore(&without_header)?;
    let export = home.run(["store", "export"])?.expect(1)?.stderr;
    assert!(
        export.contains("from a backup") && !export.contains("stop the node"),
        "{export}"
    );
    restore(&whole)?;
    home.run(["store", "check"])?.expect(0)?;
    Ok(())
}
