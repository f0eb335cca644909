//! Settings of agents across deployments, and projects: `agent deploy` and `agent dev` on a running node.

use std::{
    fs::{self, File},
    path::Path,
    process::{Child, Stdio},
};

use anyhow::{Context as _, Result};
use caxton_api::types::AgentSettings;
use caxton_cluster_tests::{
    Home,
    guest::journal,
    operator::{Operator, message, until},
};
use rustix::process::{Pid, Signal, kill_process};

use crate::node::{
    node,
    shell::{run, succeed},
};

const AGENT: &str = "orders";

async fn settings(operator: &Operator) -> Result<AgentSettings> {
    let agent = operator.agent(AGENT).await?;
    agent.settings.context("the node reports no settings")
}

/// Deploys with these arguments and returns what the command printed.
fn deploy(home: &Home, target: &str, more: &[&str]) -> Result<String> {
    let args = [&["agent", "deploy", target, "--name", AGENT], more].concat();
    Ok(home.run(args)?.expect(0)?.text())
}

#[tokio::test(flavor = "multi_thread")]
async fn redeployment_keeps_settings_that_no_flag_changes() -> Result<()> {
    let (home, _node, operator) = node()?;
    let first = [
        "--service=money",
        "--protocol=request",
        "--limit=cpu=2s",
        "--limit=wall=9s",
        "--accept-from=default/*",
        "--right=send default/*",
        "--right=send default/orders",
        "--env=REGION=eu",
    ];
    deploy(&home, "demo:echo", &first)?;
    let before = settings(&operator).await?;
    assert_eq!(before.services, ["money"]);
    assert_eq!(before.limits["cpu"], 2_000);
    assert_eq!(before.environment["REGION"], "eu");

    assert!(deploy(&home, "demo:echo", &[])?.contains("unchanged"));
    let program = operator.upload(journal('A', "")?).await?;
    let printed = deploy(&home, &program, &["--grant"])?;
    assert!(printed.contains("  program: sha256:"), "{printed}");
    assert_eq!(settings(&operator).await?, before);
    let piped = ["agent", "deploy", "-", "--name", AGENT, "--grant"];
    home.run_with(piped, &journal('B', "")?)?.expect(0)?;
    assert_eq!(settings(&operator).await?, before);

    let printed = deploy(
        &home,
        &program,
        &["--service=ledger", "--limit=cpu=1s", "--grant"],
    )?;
    assert!(printed.contains("services: money → ledger"), "{printed}");
    let after = settings(&operator).await?;
    assert_eq!(after.services, ["ledger"]);
    assert_eq!((after.limits["cpu"], after.limits["wall"]), (1_000, 9_000));
    assert_eq!(after.rights, before.rights);

    let printed = deploy(&home, &program, &["--reset", "--grant"])?;
    assert!(printed.contains("services: ledger → -"), "{printed}");
    let reset = settings(&operator).await?;
    assert!(reset.services.is_empty() && reset.limits.is_empty());
    assert!(reset.environment.is_empty() && reset.accepts.is_none());
    assert_eq!(reset.rights, ["send default/*"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn key_that_may_only_deploy_keeps_the_settings_and_the_stop() -> Result<()> {
    let (home, _node, operator) = node()?;
    let first = [
        "--accept-signed",
        "--entities",
        "--expire-after=1d",
        "--idle-after=never",
        "--limit=cpu=2s",
        "--env=MODE=test",
        "--schedule=nightly=30 2 * * *",
    ];
    deploy(&home, "demo:echo", &first)?;
    let mut expected = settings(&operator).await?;
    succeed(
        &home,
        "set -e; caxton agent stop orders; caxton apikey create pipeline --scope 'deploy default/*' --out pipeline.key
        caxton agent deploy demo:echo --name orders --env RELEASE=2 --api-key-file pipeline.key",
    )?;
    expected
        .environment
        .insert("RELEASE".to_owned(), "2".to_owned());
    assert_eq!(settings(&operator).await?, expected);
    assert_eq!(operator.agent(AGENT).await?.state, "stopped");
    Ok(())
}

#[test]
fn more_accepted_messages_need_a_grant_by_every_path() -> Result<()> {
    let (home, _node, _operator) = node()?;
    deploy(&home, "demo:echo", &[])?;
    deploy(&home, "demo:echo", &["--accept-signed", "--accept=request"])?;
    let put = "caxton api PUT /api/v1/tenants/default/agents/orders --data";
    for (command, finding) in [
        (
            "caxton agent deploy demo:echo --name orders --accept ''",
            "every performative",
        ),
        (
            "caxton agent deploy demo:echo --name orders --reset",
            "unsigned messages",
        ),
        (
            r#"mkdir p; echo 'program = "demo:echo"' >p/caxton.toml; caxton agent deploy p --name orders"#,
            "unsigned messages",
        ),
        (
            &format!(
                r#"{put} '{{"program": "demo:echo", "dry_run": true, "unset": ["accepts"]}}'"#
            ),
            "unsigned messages",
        ),
        ("caxton agent rollback orders", "unsigned messages"),
    ] {
        let refused = run(&home, command)?.expect(5)?;
        assert!(
            format!("{refused:?}").contains(finding),
            "{command}: {refused:?}"
        );
    }
    succeed(&home, "caxton agent rollback orders --grant")?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn several_targets_keep_their_own_settings() -> Result<()> {
    let (home, _node, operator) = node()?;
    home.run(["agent", "deploy", "demo:ping", "--service=first"])?
        .expect(0)?;
    home.run(["agent", "deploy", "demo:echo", "--service=second"])?
        .expect(0)?;
    home.run([
        "agent",
        "deploy",
        "demo:ping",
        "demo:echo",
        "--limit=cpu=2s",
        "--grant",
    ])?
    .expect(0)?;
    assert_eq!(operator.agent("ping").await?.services, ["first"]);
    assert_eq!(operator.agent("echo").await?.services, ["second"]);
    Ok(())
}

/// A project whose build copies its source to the program, and fails without one.
fn write_project(home: &Home) -> Result<std::path::PathBuf> {
    let folder = home.path().join("project");
    fs::create_dir(&folder)?;
    let text = format!(
        "name = '{AGENT}'\nprogram = 'built.wasm'\nbuild = 'cp source.bin built.wasm'\nservices = ['money']\n[environment]\nREGION = 'eu'\n"
    );
    fs::write(folder.join("caxton.toml"), text)?;
    fs::write(folder.join("source.bin"), journal('A', "")?)?;
    Ok(folder)
}

#[tokio::test(flavor = "multi_thread")]
async fn project_file_decides_the_settings_and_flags_override_it() -> Result<()> {
    let (home, _node, operator) = node()?;
    let folder = write_project(&home)?;
    let deploy = |more: &[&str]| -> Result<()> {
        let args = [&["agent", "deploy"], more].concat();
        let output = home.command(args).current_dir(&folder).output()?;
        let shown = String::from_utf8_lossy(&output.stderr);
        anyhow::ensure!(output.status.success(), "{shown}");
        Ok(())
    };
    deploy(&["--limit=cpu=30s", "--env=REGION=us"])?;
    let changed = settings(&operator).await?;
    assert_eq!(changed.environment["REGION"], "us");
    assert_eq!((changed.limits["cpu"], changed.services.len()), (30_000, 1));
    deploy(&[])?;
    let declared = settings(&operator).await?;
    assert_eq!(declared.environment["REGION"], "eu");
    assert_eq!(declared.services, ["money"]);
    assert!(declared.limits.is_empty(), "{declared:?}");
    Ok(())
}

/// A running `agent dev`. Dropping it kills the process.
struct Development(Child);

impl Development {
    fn start(home: &Home, folder: &Path) -> Result<Self> {
        let mut command = home.command(["agent", "dev", "--send", "hello"]);
        let command = command.current_dir(folder).stdin(Stdio::null());
        let command = command.stdout(File::create(folder.join("dev.out"))?);
        let command = command.stderr(File::create(folder.join("dev.err"))?);
        Ok(Self(command.spawn()?))
    }

    fn interrupt(mut self) -> Result<Option<i32>> {
        let id = Pid::from_raw(i32::try_from(self.0.id())?).context("no process id")?;
        kill_process(id, Signal::INT)?;
        Ok(self.0.wait()?.code())
    }
}

impl Drop for Development {
    fn drop(&mut self) {
        let _ended_already = self.0.kill();
        let _reaped = self.0.wait();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn dev_deploys_each_saved_change_and_keeps_the_last_good_version() -> Result<()> {
    let (home, _node, operator) = node()?;
    let folder = write_project(&home)?;
    let development = Development::start(&home, &folder)?;
    let tag = async |expected: &str| {
        until(expected, async || {
            let answer = operator.ask(message(AGENT, "request", "x")).await;
            Ok(answer.is_ok_and(|tag| tag == expected).then_some(()))
        })
        .await
    };
    let printed = async |file: &str, text: &str| {
        until(text, async || {
            let all = fs::read_to_string(folder.join(file))?;
            Ok(all.contains(text).then_some(()))
        })
        .await
    };
    tag("A").await?;
    // As editors save a file.
    fs::write(folder.join(".source.swp"), journal('B', "")?)?;
    fs::rename(folder.join(".source.swp"), folder.join("source.bin"))?;
    tag("B").await?;
    fs::remove_file(folder.join("source.bin"))?;
    printed("dev.err", "CX1021").await?;
    tag("B").await?;
    fs::write(folder.join("source.bin"), "no program")?;
    printed("dev.err", "CX0413").await?;
    tag("B").await?;
    fs::write(folder.join("source.bin"), journal('C', "")?)?;
    tag("C").await?;
    let file = folder.join("caxton.toml");
    fs::write(&file, fs::read_to_string(&file)?.replace(AGENT, "renamed"))?;
    until("the renamed agent has received the message", async || {
        let agent = operator.agent("renamed").await;
        Ok(agent.is_ok_and(|agent| agent.handled > 0).then_some(()))
    })
    .await?;
    assert_eq!(development.interrupt()?, Some(130));
    let printed = fs::read_to_string(folder.join("dev.err"))?;
    assert!(!printed.contains("dev.err"), "its own output is no change");
    tag("C").await?;
    Ok(())
}

#[test]
fn build_script_that_cannot_run_is_explained() -> Result<()> {
    let home = Home::new(crate::node::binary())?;
    let _node = home.start_node(&[])?;
    succeed(
        &home,
        "caxton agent new billing --lang js && grep eol=lf billing/.gitattributes",
    )?;
    for (damage, cause) in [
        ("sed -i 's/$/\\r/'", "line endings of Windows"),
        ("chmod -x", "is not executable"),
    ] {
        let line = format!("cd billing && {damage} build.sh && caxton agent deploy");
        crate::node::shell::refused(&home, &line, cause)?;
    }
    Ok(())
}
