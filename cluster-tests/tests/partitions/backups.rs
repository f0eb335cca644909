//! Backups and copies of data folders, restored into the same cluster and into a new one.

use std::{collections::BTreeSet, fs, process::Command};

use anyhow::{Context as _, Result, ensure};
use caxton_api::{paths, types::SendMessage};
use caxton_cluster_tests::{
    Home,
    chaos::{Clients, PAIRS, journal},
    guest,
    operator::{Operator, durable, until},
};
use caxton_history::{History, Outcome};
use rustix::process::Signal;

use crate::partitions::{binary, on_site};

#[test]
fn backup_under_load_restores_a_consistent_history() -> Result<()> {
    on_site(async |site| {
        let (operator, clients) = (site.operator(1)?, Clients::start(site, 1)?);
        let (file, passphrase) = (site.path(1, "backup")?, site.path(1, "passphrase")?);
        let (file, passphrase) = (
            file.to_str().context("path")?,
            passphrase.to_str().context("path")?,
        );
        // Its messages wait in its ledger.
        operator.control(paths::AGENT_STOP, "second-0").await?;
        let before = until("some messages", async || {
            Ok(Some(journal(&operator, "first-0").await?.count).filter(|count| *count > 30))
        })
        .await?;
        site.run(1, &["backup", file, "--passphrase-file", passphrase])?;
        let sent = clients.stop()?;
        assert!(!fs::read(file)?.windows(7).any(|bytes| bytes == b"first-0"));

        for pair in 0..PAIRS {
            site.run(1, &["agent", "delete", &format!("first-{pair}"), "--yes"])?;
            site.run(1, &["agent", "delete", &format!("second-{pair}"), "--yes"])?;
        }
        site.run(1, &["restore", file, "--passphrase-file", passphrase])?;
        operator.control(paths::AGENT_START, "second-0").await?;
        for (pair, mut sent) in sent.into_iter().enumerate() {
            // What was sent after the backup is missing.
            sent.values_mut()
                .filter(|outcome| **outcome != Outcome::Refused)
                .for_each(|outcome| *outcome = Outcome::Unknown);
            let allowed =
                async || {
                    let (first, second) = (
                        journal(&operator, &format!("first-{pair}")).await?,
                        journal(&operator, &format!("second-{pair}")).await?,
                    );
                    let history = History {
                        sent: sent.clone(),
                        first,
                        second,
                    };
                    Ok((history.violations().is_empty()
                        && (pair > 0 || history.first.count >= before))
                        .then_some(()))
                };
            until("an allowed history", allowed).await?;
        }
        let again = [
            "restore",
            file,
            "--passphrase-file",
            passphrase,
            "-o",
            "json",
        ];
        let again = site.run(1, &again)?.json()?;
        let skipped = again["skipped"].as_array().map(Vec::len);
        assert_eq!((again["agents"].as_u64(), skipped), (Some(0), Some(6)));

        let mut bytes = fs::read(file)?;
        bytes.truncate(bytes.len() - 1);
        fs::write(file, bytes)?;
        let refused = site
            .try_run(
                1,
                &["restore", file, "--passphrase-file", passphrase, "--verify"],
            )?
            .expect(1)?;
        assert!(refused.stderr.contains("damaged"), "{}", refused.stderr);
        Ok(())
    })
}

#[test]
fn last_node_of_a_lost_cluster_is_restored_into_a_new_one() -> Result<()> {
    on_site(async |site| {
        let (operator, request) = (
            site.operator(2)?,
            SendMessage {
                wait_ms: Some(30_000),
                ..durable("default/second-0", "request", "0:0")
            },
        );
        site.run(2, &["operator", "set", "ada", "--role", "viewer"])?;
        site.run(2, &["revoke", "agent", "second-1", "--yes"])?;
        // Without the first node, the last one has all that is acknowledged.
        site.end(0, Signal::KILL)?;
        operator.send(&request, Some("key")).await?;
        site.end(1, Signal::KILL)?;
        site.end(2, Signal::TERM)?;
        let text = |name: &str| Ok::<_, anyhow::Error>(site.path(2, name)?.display().to_string());
        let (file, passphrase) = (text("backup")?, text("passphrase")?);
        site.run(
            2,
            &[
                "backup",
                &file,
                "--passphrase-file",
                &passphrase,
                "--data",
                &text("disk/data")?,
            ],
        )?;

        let home = Home::new(binary())?;
        let _node = home.start_node(&[])?;
        home.run(["restore", &file, "--passphrase-file", &passphrase])?
            .expect(0)?;
        let restored = Operator {
            client: home.client()?,
        };
        assert_eq!(
            restored
                .ask(durable("default/second-0", "request", "0:1"))
                .await?,
            "00000002"
        );
        assert_eq!(
            restored
                .ask(durable("default/first-0", "request", "0:2"))
                .await?,
            "00000001"
        );
        until("the forwarded message", async || {
            Ok((journal(&restored, "second-0").await?.count == 3).then_some(()))
        })
        .await?;
        assert!(
            restored
                .send(&durable("default/second-1", "request", "0:0"), None)
                .await
                .is_err(),
            "the revocation is kept"
        );
        assert!(home.run(["operator", "list"])?.text().contains("ada"));
        assert!(!home.run(["apikey", "list"])?.text().contains("tests"));
        Ok(())
    })
}

#[test]
fn newest_copy_in_the_backups_of_two_data_folders_is_restored() -> Result<()> {
    on_site(async |site| {
        let operator = site.operator(1)?;
        let ask = |content| durable("default/second-0", "request", content);
        operator.ask(ask("0:0")).await?;
        site.end(2, Signal::TERM)?;
        operator.ask(ask("0:1")).await?;
        site.end(0, Signal::KILL)?;
        site.end(1, Signal::KILL)?;
        let text =
            |machine, name| Ok::<_, anyhow::Error>(site.path(machine, name)?.display().to_string());
        let (passphrase, mut files) = (text(1, "passphrase")?, Vec::new());
        // The older copy is read last, so its backup is the later one.
        for machine in [1, 2] {
            let (file, data) = (text(machine, "backup")?, text(machine, "disk/data")?);
            site.run(
                machine,
                &[
                    "backup",
                    &file,
                    "--passphrase-file",
                    &passphrase,
                    "--data",
                    &data,
                ],
            )?;
            files.insert(0, file);
        }

        let home = Home::new(binary())?;
        let _node = home.start_node(&[])?;
        let restore = ["restore", "--passphrase-file", &passphrase];
        home.run(restore.into_iter().chain(files.iter().map(String::as_str)))?
            .expect(0)?;
        let restored = Operator {
            client: home.client()?,
        };
        assert_eq!(restored.ask(ask("0:2")).await?, "00000003");

        // The partitions of two clusters have the same numbers, and nothing else in common.
        let other = text(1, "other")?;
        home.run(["backup", &other, "--passphrase-file", &passphrase])?
            .expect(0)?;
        let mixed = home.run(restore.into_iter().chain([&*files[0], &other]))?;
        assert!(
            mixed.code != 0 && mixed.stderr.contains("from another cluster"),
            "{}",
            mixed.stderr
        );
        Ok(())
    })
}

#[test]
fn intact_node_agrees_with_two_restored_ones() -> Result<()> {
    on_site(async |site| {
        for machine in [0, 1] {
            site.end(machine, Signal::TERM)?;
            let copy = [site.data(machine)?, site.path(machine, "disk/saved")?];
            ensure!(Command::new("cp").arg("-a").args(copy).status()?.success());
            site.start(machine)?;
            site.until_healthy().await?;
        }
        for number in 0..8 {
            let name = format!("later-{number}");
            site.operator(2)?.run(&name, "demo:echo").await?;
        }
        site.end(2, Signal::TERM)?;
        for machine in [0, 1] {
            site.end(machine, Signal::KILL)?;
            fs::remove_dir_all(site.data(machine)?)?;
            fs::rename(site.path(machine, "disk/saved")?, site.data(machine)?)?;
        }
        for machine in [0, 1] {
            site.start(machine)?;
        }
        until("a leader", async || {
            Ok(site.status(0).await.ok().and_then(|status| status.leader))
        })
        .await?;
        site.start(2)?;
        until("the same partitions on all nodes", async || {
            let _unneeded = site.try_run(0, &["cluster", "recover", "--yes"])?;
            let mut seen = BTreeSet::new();
            for machine in 0..3 {
                let status = site.status(machine).await.ok();
                let healthy = status.filter(|status| status.state == "healthy");
                seen.insert(healthy.map(|status| status.partitions));
            }
            Ok((seen.len() == 1 && !seen.contains(&None)).then_some(()))
        })
        .await?;
        site.operator(2)?.run("later-0", "demo:echo").await?;
        let request = durable("default/later-0", "request", "x");
        assert_eq!(site.operator(0)?.ask(request).await?, "x");
        Ok(())
    })
}

#[test]
fn node_restored_from_before_an_unpin_runs_no_second_agent() -> Result<()> {
    on_site(async |site| {
        let operator = site.operator(0)?;
        let program = operator.upload(guest::journal('A', "")?).await?;
        for agent in ["kept", "deleted"] {
            let flags = ["--name", agent, "--node", "node-2"];
            site.run(0, &[&["agent", "deploy", &program], &flags[..]].concat())?;
        }
        let (data, saved) = (site.data(1)?, site.path(1, "saved")?);
        let copy = |from, to| Command::new("cp").arg("-a").args([from, to]).status();
        site.end(1, Signal::TERM)?;
        ensure!(copy(&data, &saved)?.success());
        site.start(1)?;
        site.until_healthy().await?;
        for agent in ["kept", "deleted"] {
            operator.control(paths::AGENT_UNPIN, agent).await?;
        }
        site.run(0, &["agent", "delete", "deleted", "--yes"])?;
        let later = durable("default/kept", "inform", "later");
        let conversation = operator.send(&later, None).await?.conversation;

        site.end(1, Signal::TERM)?;
        fs::remove_dir_all(&data)?;
        ensure!(copy(&saved, &data)?.success());
        site.start(1)?;
        site.until_healthy().await?;
        // The restored node must run the agent of the partition, too.
        for node in ["node-1", "node-3"] {
            site.run(0, &["cluster", "drain", node])?;
        }
        let restored = site.operator(1)?;
        until("the restored node runs the unpinned agent", async || {
            let agent = restored.agent("kept").await.ok();
            let is_there = agent.is_some_and(|agent| agent.node == "node-2");
            let lines = restored.lines("default/kept", &conversation).await;
            Ok((is_there && lines.is_ok_and(|lines| lines == ["laterA"])).then_some(()))
        })
        .await?;
        until("the deleted agent is stopped", async || {
            Ok((restored.agent("deleted").await?.state == "stopped").then_some(()))
        })
        .await?;
        // Agents that were removed from the node are stopped at the same time.
        assert_eq!(restored.agent("kept").await?.state, "running");
        Ok(())
    })
}
