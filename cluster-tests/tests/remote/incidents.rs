//! A session ends as soon as its heartbeat, its policy or its authority does.

use std::fs;

use anyhow::Result;
use caxton_cluster_tests::{Home, operator::until};
use rustix::process::Signal;
use serde_json::json;

use crate::remote::{Cluster, Single, binary};

async fn until_state(cluster: &impl Cluster, state: Option<&str>) -> Result<()> {
    let has_state = async || {
        Ok((cluster
            .sessions()?
            .first()
            .and_then(|session| session["state"].as_str())
            == state)
            .then_some(()))
    };
    until(&format!("a session that is {state:?}"), has_state).await
}

#[tokio::test]
async fn one_missed_heartbeat_suspends_and_the_next_ends() -> Result<()> {
    let node = Single::start(&[("heartbeat_interval", "4s"), ("token_rotation", "1s")])?;
    let device = node.connected("laptop").await?;
    let (first, mut program) = (device.status().await?, device.program().await?);
    program.listen().await?;
    device.signal(Signal::STOP)?;
    until_state(&node, Some("suspended")).await?;
    node.try_run(&[
        "message",
        "send",
        "--to",
        "laptop",
        "--wait",
        "--delivery=at-most-once",
    ])?
    .expect(1)?;
    node.run("message send --to laptop --content later --delivery at-least-once")?;
    device.signal(Signal::CONT)?;
    assert_eq!(program.take().await?, "later");
    let second = device.status().await?;
    assert_eq!(second["session"], first["session"]);
    assert_ne!(second["token"], first["token"]);

    device.signal(Signal::STOP)?;
    until_state(&node, None).await?;
    device.signal(Signal::CONT)?;
    assert_ne!(
        device.reconnected(&second).await?["session"],
        first["session"]
    );
    node.until_audited("session.suspended", "laptop").await?;
    node.until_audited("session.ended", "two heartbeats were missed")
        .await
}

#[tokio::test]
async fn policies_decide_by_group_posture_and_address_at_once_and_at_each_heartbeat() -> Result<()>
{
    let node = Single::start(&[("heartbeat_interval", "2s")])?;
    let (mut staff, robot) = (
        node.enrolled("laptop", "--group staff")?,
        node.connected("robot").await?,
    );
    let file = staff.home.path().join("posture.json");
    fs::write(&file, r#"{"disk_encrypted": true, "screen_lock": true}"#)?;
    let rule = r#"@id("compliant") forbid (principal in Group::"staff", action == Action::"connect", resource)
        unless { context has device && context.device.posture == "compliant" };"#;
    node.apply("devices", rule)?;
    staff
        .connect(&["--posture-file", &file.to_string_lossy()])
        .await?;
    fs::write(&file, r#"{"disk_encrypted": true, "screen_lock": false}"#)?;
    staff.until_logged("posture (now `noncompliant`)").await?;
    node.until_audited("authorization.deny", "devices/compliant")
        .await?;
    assert!(!staff.log().contains("devices/compliant"));
    assert_eq!(robot.status().await?["state"], "connected");

    let rule = r#"@id("office") forbid (principal is Agent, action == Action::"connect", resource) when { context has address && context.address.isLoopback() };"#;
    node.apply("places", rule)?;
    robot.until_logged("denied by policy").await?;
    until_state(&node, None).await
}

#[tokio::test]
async fn termination_ends_connected_and_disconnected_sessions_for_good() -> Result<()> {
    let node = Single::start(&[])?;
    let (laptop, robot) = (
        node.connected("laptop").await?,
        node.connected("robot").await?,
    );
    let (of_laptop, of_robot) = (laptop.status().await?, robot.status().await?);
    node.run("session terminate laptop --reason lost")?;
    assert_eq!(
        node.sessions()?
            .iter()
            .map(|session| &session["id"])
            .collect::<Vec<_>>(),
        [&of_robot["session"]]
    );
    laptop
        .until_logged("an operator has terminated the session")
        .await?;

    let body = json!({"reason": "compromised", "immediate": true}).to_string();
    node.try_run(&[
        "api",
        "POST",
        "/api/v1/admin/revoke-all-sessions",
        "--data",
        &body,
    ])?
    .expect(0)?;
    assert_ne!(
        robot.reconnected(&of_robot).await?["session"],
        of_robot["session"]
    );
    assert_ne!(
        laptop.reconnected(&of_laptop).await?["session"],
        of_laptop["session"]
    );
    node.until_audited("session.ended", "compromised").await
}

#[tokio::test]
async fn reinstated_agent_does_not_accept_its_former_key() -> Result<()> {
    let node = Single::start(&[])?;
    let mut stolen = node.connected("laptop").await?;
    let left_behind = node.token("--agent laptop")?;
    node.run("agent revoke laptop --reason stolen --immediate")?;
    assert_eq!(stolen.exit().await?, Some(4));
    assert!(node.run("agent list")?.text().contains("revoked"));
    assert!(
        stolen
            .home
            .run(["agent", "diagnostics"])?
            .expect(8)?
            .text()
            .contains("was revoked")
    );
    node.run("agent reinstate laptop")?;
    stolen
        .enroll(node.gateway(), &left_behind, "laptop", &[])?
        .expect(4)?;
    assert!(
        stolen
            .home
            .run(["agent", "connect"])?
            .expect(4)?
            .stderr
            .contains("not enrolled")
    );
    node.enrolled("laptop", "--agent laptop")?
        .connect(&[])
        .await
        .map(drop)
}

#[tokio::test]
async fn deleted_agent_loses_its_session_and_its_groups() -> Result<()> {
    let node = Single::start(&[])?;
    let mut device = node.enrolled("laptop", "--group staff")?;
    device.connect(&[]).await?;
    node.try_run(&["agent", "deploy", "demo:echo", "--name", "laptop"])?
        .expect(5)?;
    node.run("agent delete laptop --yes")?;
    assert_eq!(device.exit().await?, Some(4));
    node.run("agent deploy demo:echo --name laptop")?;
    assert_eq!(node.run("group list -o name")?.text(), "");
    Ok(())
}

/// An agent in a partition loses its gateway with the partition's majority. This one is pinned to its gateway.
#[tokio::test]
async fn isolated_node_closes_the_session_of_its_own_agent() -> Result<()> {
    let mut home = Home::new(binary())?;
    home.set("CAXTON_SECURITY_ISOLATION_MAX", "20s");
    home.set("CAXTON_API_LIMITS_OPERATOR_PER_MINUTE", "none");
    let first = Single {
        node: home.start_node(&["--remote-listen", "127.0.0.1:0"])?,
        home,
    };
    let device = first.connected("laptop").await?;
    let join = [
        "--join",
        &first.node.mesh_address()?,
        "--remote-listen",
        "off",
    ];
    let others = [first.home.start_node(&join)?, first.home.start_node(&join)?];
    let voters = async || Ok((first.json("cluster status")?["control_nodes"] == 3).then_some(()));
    until("three control nodes", voters).await?;
    for node in others {
        node.kill()?;
    }
    device.until_logged("isolated from its cluster").await
}
