//! Tokens, keys and certificates of devices.

use std::{fs, os::unix::fs::PermissionsExt as _};

use anyhow::{Result, ensure};
use caxton_cluster_tests::{CommandOutput, operator::until};
use caxton_testing::{Need, skip};
use serde_json::Value;

use crate::remote::{Cluster as _, Single, device::Device};

fn refused(output: CommandOutput, code: i32, reason: &str) -> Result<()> {
    let output = output.expect(code)?;
    ensure!(
        output.stderr.contains(reason),
        "expected `{reason}`: {}",
        output.stderr
    );
    Ok(())
}

fn certificate(device: &Device) -> Result<Value> {
    device
        .home
        .run(["agent", "cert", "info", "-o", "json"])?
        .expect(0)?
        .json()
}

async fn until_expired(device: &Device) -> Result<()> {
    until("the expiry", async || {
        let checks = device.home.run(["agent", "diagnostics"])?.text();
        Ok(checks.contains("expired at").then_some(()))
    })
    .await
}

#[tokio::test]
async fn invalid_tokens_and_taken_names_are_refused_with_the_reason() -> Result<()> {
    let node = Single::start(&[])?;
    let enroll =
        |token: &str, name: &str| Device::new(Vec::new())?.enroll(node.gateway(), token, name, &[]);
    let token = node.token("--max-uses 2")?;
    let with = |at: usize| {
        format!(
            "{}{}{}",
            &token[..at],
            if &token[at..=at] == "0" { '1' } else { '0' },
            &token[at + 1..]
        )
    };
    refused(
        enroll(&with(120), "laptop")?,
        4,
        "has not issued this enrolment token",
    )?;
    refused(
        enroll(&with(20), "laptop")?,
        4,
        "belongs to another cluster",
    )?;
    refused(enroll(&token[..100], "laptop")?, 2, "incomplete or damaged")?;
    let for_echo = node.token("--agent echo")?;
    node.run("agent deploy demo:echo")?;
    node.try_run(&[
        "enroll-token",
        "create",
        "--name",
        "late",
        "--agent",
        "echo",
    ])?
    .expect(5)?;
    refused(enroll(&token, "echo")?, 5, "`default/echo` exists")?;
    enroll(&format!("\u{feff}{}\r\n", token.trim()), "laptop")?.expect(0)?;
    refused(enroll(&token, "laptop")?, 5, "`default/laptop` exists")?;
    enroll(&token, "robot")?.expect(0)?;
    refused(enroll(&token, "third")?, 4, "used up")?;
    refused(
        enroll(&for_echo, "echo")?,
        5,
        "runs a program in the cluster",
    )?;
    refused(
        enroll(&node.token("--agent laptop")?, "other")?,
        4,
        "only for the name `laptop`",
    )?;
    let revoked = node.token("")?;
    node.run(&format!("enroll-token revoke {}", &revoked[70..86]))?;
    refused(enroll(&revoked, "fourth")?, 4, "was revoked")?;
    // Later refusals of the address are counted in one event.
    node.until_audited("authentication.failure", "token-invalid")
        .await?;
    assert_eq!(node.events("agent.enrolled")?.len(), 2);
    Ok(())
}

#[tokio::test]
async fn repeated_enrolment_uses_the_token_once_and_returns_no_group() -> Result<()> {
    let (node, device) = (Single::start(&[])?, Device::new(Vec::new())?);
    let token = node.token("--group staff")?;
    device
        .enroll(node.gateway(), &token, "laptop", &[])?
        .expect(0)?;
    let first = certificate(&device)?;
    assert_eq!(
        node.json("agent show laptop")?["remote"]["groups"][0],
        "staff"
    );
    node.run("group delete staff laptop")?;
    // As if the answer had not arrived.
    let (record, pending) = (
        device.folder().join("device.json"),
        device.folder().join("pending.json"),
    );
    fs::write(
        pending,
        serde_json::from_slice::<Value>(&fs::read(&record)?)?["key"].to_string(),
    )?;
    fs::remove_file(record)?;
    device
        .enroll(node.gateway(), &token, "laptop", &[])?
        .expect(0)?;
    assert_eq!(
        certificate(&device)?["key_fingerprint"],
        first["key_fingerprint"]
    );
    assert_eq!(node.json("enroll-token list")?["items"][0]["uses"], 1);
    assert!(node.json("agent show laptop")?["remote"]["groups"][0].is_null());
    Ok(())
}

#[tokio::test]
async fn new_key_replaces_the_old_one_and_keeps_mailbox_and_settings() -> Result<()> {
    let node = Single::start(&[])?;
    let mut old = node.enrolled(
        "laptop",
        "--group staff --right=send\tdefault/echo --service desk --topic news --protocol request",
    )?;
    old.connect(&[]).await?;
    let outdated = node.token("--agent laptop")?;
    node.run("group add contractors laptop")?;
    refused(
        Device::new(Vec::new())?.enroll(node.gateway(), &outdated, "laptop", &[])?,
        4,
        "groups of `default/laptop` have changed",
    )?;
    let settings = || {
        node.json("agent show laptop").map(|agent| {
            [
                &agent["settings"],
                &agent["remote"]["groups"],
                &agent["topics"],
            ]
            .map(Clone::clone)
        })
    };
    let before = settings()?;
    assert!(
        before[0].to_string().contains("send default/echo"),
        "{before:?}"
    );
    node.run("message send --to laptop --content waiting --delivery at-least-once")?;
    let mut new = node.enrolled("laptop", "--agent laptop")?;
    assert_eq!((old.exit().await?, settings()?), (Some(4), before));
    assert_eq!(old.home.run(["agent", "connect"])?.code, 4);
    new.connect(&[]).await?;
    let mut program = new.program().await?;
    program.write(serde_json::json!({"type": "listen"})).await?;
    assert_eq!(program.take().await?, "waiting");

    new.home.run(["agent", "unenroll", "--yes"])?.expect(0)?;
    assert_eq!(new.exit().await?, Some(4));
    node.try_run(&["agent", "show", "laptop"])?.expect(3)?;
    assert_eq!(fs::read_dir(new.folder())?.count(), 0);
    Ok(())
}

#[tokio::test]
async fn certificate_is_renewed_in_time_and_after_it_has_expired() -> Result<()> {
    let node = Single::start(&[("certificate_lifetime", "10s")])?;
    let mut away = node.enrolled("away", "")?;
    let connected = node.connected("connected").await?;
    let before = connected.status().await?;
    connected.until_logged("certificate renewed").await?;
    assert_eq!(
        connected.reconnected(&before).await?["session"],
        before["session"]
    );
    until_expired(&away).await?;
    away.connect(&[]).await?;
    assert!(away.log().contains("certificate renewed"), "{}", away.log());
    Ok(())
}

#[tokio::test]
async fn certificate_that_expired_too_long_ago_is_not_renewed() -> Result<()> {
    let node = Single::start(&[("certificate_lifetime", "10s"), ("absence_max", "1s")])?;
    let lost = node.enrolled("lost", "")?;
    until_expired(&lost).await?;
    // Longer than `absence_max`. A slow machine only adds to it.
    tokio::time::sleep(std::time::Duration::from_secs(2)).await;
    refused(
        lost.home.run(["agent", "connect"])?,
        4,
        "remote.absence_max",
    )
}

#[tokio::test]
async fn device_survives_the_emergency_rotation_of_its_issuer() -> Result<()> {
    let node = Single::start(&[])?;
    let (mut away, connected) = (
        node.enrolled("away", "")?,
        node.connected("connected").await?,
    );
    let (before, status) = (certificate(&connected)?, connected.status().await?);
    node.run("security emergency-rotate --reason leaked --yes")?;
    connected.reconnected(&status).await?;
    assert_ne!(certificate(&connected)?["serial"], before["serial"]);
    away.connect(&[]).await.map(drop)
}

#[tokio::test]
async fn key_is_encrypted_in_its_file_or_kept_by_the_kernel() -> Result<()> {
    let node = Single::start(&[])?;
    let mut device = Device::new(Vec::new())?;
    let passphrase = device.home.path().join("passphrase");
    fs::write(&passphrase, "a passphrase of the test\n")?;
    fs::set_permissions(&passphrase, fs::Permissions::from_mode(0o600))?;
    device
        .enroll(
            node.gateway(),
            &node.token("")?,
            "sealed",
            &["--passphrase-file", &passphrase.to_string_lossy()],
        )?
        .expect(0)?;
    device.connect(&[]).await?;
    device.stop().await?;
    fs::write(&passphrase, "another passphrase, which is wrong\n")?;
    refused(device.home.run(["agent", "connect"])?, 1, "passphrase")?;

    let mut device = Device::new(Vec::new())?;
    let enrolled = device.enroll(
        node.gateway(),
        &node.token("")?,
        "volatile",
        &["--key-store", "keyring"],
    )?;
    if enrolled.stderr.contains("keyring has answered") {
        skip(Need::Keyring);
        return Ok(());
    }
    assert_eq!(fs::read_dir(device.folder())?.count(), 1);
    device.connect(&[]).await?;
    device
        .home
        .run(["agent", "unenroll", "--yes"])?
        .expect(0)
        .map(drop)
}

#[tokio::test]
async fn device_that_was_away_follows_a_new_root_after_the_old_one_is_retired() -> Result<()> {
    let first = Single::start(&[])?;
    let (mut away, connected) = (
        first.enrolled("away", "")?,
        first.connected("connected").await?,
    );
    first.token("")?;
    first.run("security rotate-root --yes")?;
    until("the node's renewal", async || {
        Ok(first.run("security retire --yes").ok())
    })
    .await?;
    let revoked = async || {
        Ok(first
            .run("enroll-token list")?
            .text()
            .contains("revoked")
            .then_some(()))
    };
    until("the end of the open token", revoked).await?;
    connected.until_logged("certificate renewed").await?;

    let Single { node, home } = first;
    node.kill()?;
    let node = Single {
        node: home.start_node(&["--remote-listen", "127.0.0.1:0"])?,
        home,
    };
    away.connect(&["--gateway", node.gateway()]).await.map(drop)
}

#[test]
fn enrolment_beyond_a_quota_does_not_use_the_token() -> Result<()> {
    let node = Single::start(&[])?;
    node.run("tenant create tiny --agents 1")?;
    let token = node.token("--tenant tiny --max-uses 3")?;
    let enroll = |name| Device::new(Vec::new())?.enroll(node.gateway(), &token, name, &[]);
    enroll("first")?.expect(0)?;
    refused(enroll("second")?, 4, "quota")?;
    assert_eq!(node.json("enroll-token list")?["items"][0]["uses"], 1);
    Ok(())
}

#[test]
fn folder_follows_xdg_state_home() -> Result<()> {
    let mut device = Device::new(Vec::new())?;
    let state = device.home.path().join("state");
    device.home.set("XDG_STATE_HOME", state.to_string_lossy());
    fs::create_dir_all(device.folder())?;
    let error = device.home.run(["agent", "status"])?.stderr;
    assert!(
        error.contains(&*state.join("caxton/device").to_string_lossy()),
        "{error}"
    );
    Ok(())
}
