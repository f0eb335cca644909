//! Every change in the table of operations refuses a caller without rights, has a dry run without effect, and records
//! one of its audit events. A new change fails the test until it has a step here.

mod walk;

use std::collections::BTreeSet;

use anyhow::{Context as _, Result};
use caxton_api::{
    operations::{self, Effect},
    paths::{self, fill},
};
use caxton_cluster_tests::{
    Home, NodeProcess, guest,
    operator::{Operator, durable, until},
};
use caxton_pki::{CertificateRequest, MlDsa87Key, pem};
use serde_json::{Value, json};

use self::walk::{Walk, step};
use crate::{
    database_servers::DatabaseServer,
    node::{
        binary,
        calls::script,
        external::server::Server,
        permissions::{
            callers::{call, text, with_key},
            runs::{deploy_job, waiting_run},
        },
        shell::{succeed, three_nodes},
    },
    remote::device::Device,
};

const SETTINGS: &str = "security:\n  require_signed_deployment: false\n";
const AGENT: [&str; 2] = ["acme", "one"];

#[tokio::test(flavor = "multi_thread")]
async fn every_change_needs_its_action_and_has_a_dry_run_and_an_audit_event() -> Result<()> {
    caxton_testing::needs!(Redis, OpenSsl);
    let (mut home, server) = (Home::new(binary())?, Server::start().await?);
    let config = home.path().join("node.yaml");
    std::fs::write(&config, SETTINGS)?;
    home.set("CAXTON_CONFIG", config.display().to_string());
    let redis = DatabaseServer::redis().await?;
    home.set(
        "CAXTON_EGRESS_ALLOW_PRIVATE",
        format!("{},{}", server.address, redis.address),
    );
    home.set("CAXTON_REMOTE_LISTEN", "127.0.0.1:0");
    let nodes = three_nodes(&home)?;
    let owner = home.client()?;
    call(
        &owner,
        "PUT",
        &fill(paths::OPERATOR, &["stranger"]),
        json!({}),
    )
    .await?;
    let key = json!({"name": "stranger", "operator": "stranger"});
    let key = text(&call(&owner, "POST", paths::API_KEYS, key).await?, "key")?;
    let mut walk = Walk {
        home: home.path().to_owned(),
        stranger: with_key(&owner, Some(key))?,
        owner,
        visited: BTreeSet::new(),
    };
    let operator = Operator {
        client: home.client()?,
    };
    Box::pin(agents(&mut walk, &operator)).await?;
    Box::pin(dead_letters(&mut walk, &home, &operator)).await?;
    Box::pin(runs(&mut walk, &home)).await?;
    Box::pin(external(&mut walk, &server, &operator)).await?;
    let database = json!({"url": format!("redis://{}", redis.address)});
    walk.change(step("set_database", &["acme", "cache"]).json(&database))
        .await?;
    walk.change(step("delete_database", &["acme", "cache"]))
        .await?;
    Box::pin(operators(&mut walk, &home)).await?;
    Box::pin(teams(&mut walk)).await?;
    Box::pin(incidents(&mut walk)).await?;
    Box::pin(devices(&mut walk, &nodes[0])).await?;
    Box::pin(cluster(&mut walk, &home)).await?;
    Box::pin(departures(&mut walk, &home, nodes)).await?;
    let changes = operations::all()
        .iter()
        .filter(|one| matches!(one.effect, Effect::Change(_)));
    let missing = Vec::from_iter(
        changes
            .map(|one| one.id)
            .filter(|id| !walk.visited.contains(id)),
    );
    assert_eq!(missing, [""; 0], "changes without a step");
    Ok(())
}

async fn agents(walk: &mut Walk, operator: &Operator) -> Result<()> {
    walk.change(
        step("upload_program", &[])
            .query("tenant=acme")
            .bytes(guest::echo()?),
    )
    .await?;
    let deployment = |word: &str| json!({"program": "demo:script", "pinned": true, "entities": {}, "environment": {"WORD": word}});
    for word in ["first", "second"] {
        walk.change(step("deploy_agent", &AGENT).json(&deployment(word)))
            .await?;
    }
    for id in ["roll_back_agent", "unpin_agent"] {
        walk.change(step(id, &AGENT)).await?;
    }
    script(
        operator,
        "acme/one",
        "at 4102444800000 far add n\nsubscribe news",
    )
    .await?;
    for (id, query) in [
        ("delete_entity", "entity=ada"),
        ("delete_entities", "prefix=a"),
    ] {
        script(operator, "acme/one/ada", "add n").await?;
        walk.change(step(id, &AGENT).query(query)).await?;
    }
    walk.change(step("stop_agent", &AGENT)).await?;
    walk.change(step("classify_agent", &AGENT).json(&json!({"classification": "internal"})))
        .await?;
    walk.change(
        step("set_key", &AGENT)
            .query("key=a")
            .json(&json!({"content": "x"})),
    )
    .await?;
    walk.change(step("delete_key", &AGENT).query("key=a"))
        .await?;
    walk.change(step("cancel_timer", &AGENT).query("name=far"))
        .await?;
    walk.change(step("cancel_subscription", &AGENT).query("topic=news"))
        .await?;
    walk.change(step("start_agent", &AGENT)).await.map(drop)
}

async fn dead_letters(walk: &mut Walk, home: &Home, operator: &Operator) -> Result<()> {
    // The messages of a deleted agent become dead letters.
    let parts = ["acme", "brief"];
    let deploy = async |walk: &mut Walk| {
        walk.change(step("deploy_agent", &parts).json(&json!({"program": "demo:echo"})))
            .await?;
        walk.change(step("stop_agent", &parts)).await
    };
    let letters = async |count: usize| {
        until("dead letters", async || {
            Ok((operator.dead_letters().await?.len() == count).then_some(()))
        })
        .await
    };
    deploy(walk).await?;
    let sent = operator
        .send(&durable("acme/brief", "inform", "x"), None)
        .await?;
    operator
        .send(&durable("acme/brief", "inform", "y"), None)
        .await?;
    walk.change(step("remove_agent", &parts)).await?;
    letters(2).await?;
    deploy(walk).await?;
    walk.change(step("replay_dead_letter", &[&sent.message]))
        .await?;
    walk.change_by(step("replay_dead_letters", &[]).json(&json!({})), || {
        succeed(
            home,
            "caxton message dead-letters replay --agent acme/brief --yes",
        )
    })
    .await?;
    walk.change(step("remove_agent", &parts)).await?;
    letters(2).await?;
    walk.change_by(step("purge_dead_letters", &[]).json(&json!({})), || {
        succeed(
            home,
            "caxton message dead-letters purge --agent acme/brief --yes",
        )
    })
    .await
}

async fn runs(walk: &mut Walk, home: &Home) -> Result<()> {
    deploy_job(home).await?;
    let held = waiting_run(home, &walk.owner, "a", "ask bank say x").await?;
    let approval = succeed(home, "caxton approval list -o name")?;
    for id in ["grant_approval", "refuse_approval"] {
        walk.change(step(id, &[&approval])).await?;
    }
    succeed(home, &format!("caxton run wait {held} --timeout 60s"))?;
    let run = waiting_run(home, &walk.owner, "b", "promise paid\ncheck\npromise never").await?;
    walk.change(step("resolve_promise", &[&run, "paid"]).json(&json!({"content": "x"})))
        .await?;
    walk.change(step("cancel_run", &[&run])).await?;
    walk.no_change(step("cancel_run", &[&run])).await?;
    // A later step removes the key that has signed these deployments.
    succeed(home, &format!("caxton run wait {run} --timeout 60s; caxton agent delete acme/job --yes && caxton agent delete acme/bank --yes")).map(drop)
}

async fn external(walk: &mut Walk, server: &Server, operator: &Operator) -> Result<()> {
    let (name, url) = (["acme", "thing"], server.url());
    walk.change(step("set_secret", &name).json(&json!({"value": "a long value"})))
        .await?;
    walk.change(step("rotate_secret", &name).json(&json!({"value": "another long value"})))
        .await?;
    for id in ["grant_secret", "revoke_secret"] {
        walk.change(step(id, &["acme", "thing", "one"])).await?;
    }
    walk.change(
        step("set_model", &name).json(&json!({"provider": "ollama", "model": "small", "url": url})),
    )
    .await?;
    walk.change(step("set_hook", &name).json(&json!({"to": "one", "secret": "thing"})))
        .await?;
    walk.change(step("set_tool", &name).json(&json!({"url": format!("{url}/mcp")})))
        .await?;
    server.change_tool();
    let tool = call(
        &operator.client,
        "GET",
        &fill(paths::TOOL, &name),
        Value::Null,
    )
    .await?;
    walk.change(step("approve_tool", &name).json(&json!({"digest": tool["digest"]})))
        .await?;
    for id in [
        "delete_tool",
        "delete_hook",
        "delete_model",
        "delete_secret",
    ] {
        walk.change(step(id, &name)).await?;
    }
    Ok(())
}

async fn operators(walk: &mut Walk, home: &Home) -> Result<()> {
    let ada = ["ada"];
    walk.change(step("set_operator", &ada).json(&json!({"roles": ["viewer"]})))
        .await?;
    walk.change(step("make_api_key", &[]).json(&json!({"name": "laptop", "operator": "ada"})))
        .await?;
    walk.change(step("revoke", &[]).json(&json!({"key": "laptop"})))
        .await?;
    succeed(home, "caxton agent deploy demo:echo --name signed")?;
    let public_key = std::fs::read_to_string(home.path().join(".config/caxton/deployer.key.pub"))?;
    let admin = call(
        &walk.owner,
        "GET",
        &fill(paths::OPERATOR, &["admin"]),
        Value::Null,
    )
    .await?;
    let id = admin["deployer_keys"][0].as_str().context("no key")?;
    walk.change(step("remove_deployer_key", &["admin", id]))
        .await?;
    walk.change(step("add_deployer_key", &ada).json(&json!({"public_key": public_key.trim()})))
        .await?;
    let request = pem::encode_section(
        "CERTIFICATE REQUEST",
        &CertificateRequest::encode(&MlDsa87Key::generate()?)?,
    );
    walk.change(step("make_operator_certificate", &ada).json(&json!({"request": request})))
        .await?;
    walk.change(step("set_password", &ada).json(&json!({"password": "long enough to pass"})))
        .await?;
    walk.no_change(step("unlock_password", &ada)).await?;
    walk.change(step("delete_password", &ada)).await?;
    walk.change(step("make_service_token", &[])).await?;
    walk.change(step("create_console_link", &[])).await?;
    walk.change(step("set_tenant", &["acme"]).json(&json!({"quota": {"agents": 50}})))
        .await?;
    let policy = r#"@id("quiet") forbid (principal is Agent, action == Action::"connect", resource == Agent::"acme/other");"#;
    walk.change(step("apply_policy", &["quiet"]).json(&json!({"text": policy})))
        .await?;
    walk.change(step("delete_policy", &["quiet"]))
        .await
        .map(drop)
}

async fn incidents(walk: &mut Walk) -> Result<()> {
    walk.change(step("set_tenant", &["mistyped"]).json(&json!({"quota": {}})))
        .await?;
    for (id, parts) in [
        ("block_user", &["ada"][..]),
        ("reinstate_operator", &["ada"]),
        ("delete_operator", &["ada"]),
        ("revoke_agent", &["acme/one"]),
        ("reinstate_agent", &AGENT),
        ("block_tenant", &["acme"]),
        ("unblock_tenant", &["acme"]),
        ("freeze", &[]),
        ("unfreeze", &[]),
        ("delete_tenant", &["mistyped"]),
    ] {
        walk.change(step(id, parts)).await?;
    }
    // The tenant is erased after the response, which a later step would take for an effect of its dry run.
    until("the end of the deletion", async || {
        let tenants = call(&walk.owner, "GET", paths::TENANTS, Value::Null).await?;
        Ok((!tenants.to_string().contains("mistyped")).then_some(()))
    })
    .await
}

async fn teams(walk: &mut Walk) -> Result<()> {
    call(
        &walk.owner,
        "PUT",
        &fill(paths::TENANT, &["shop"]),
        json!({}),
    )
    .await?;
    call(
        &walk.owner,
        "PUT",
        &fill(paths::OPERATOR, &["member"]),
        json!({}),
    )
    .await?;
    walk.change(step("set_team", &["shop", "web"]).json(&json!({"operators": ["member"]})))
        .await?;
    for id in ["grant_role", "revoke_role"] {
        walk.change(step(id, &["shop", "viewer", "web@shop"]))
            .await?;
    }
    Ok(())
}

async fn devices(walk: &mut Walk, node: &NodeProcess) -> Result<()> {
    let new = json!({"name": "laptops", "tenant": "acme", "max_uses": 2});
    let token = walk
        .change(step("create_enrollment_token", &[]).json(&new))
        .await?;
    let mut device = Device::new(Vec::new())?;
    device
        .enroll(
            &text(&node.ready, "gateway")?,
            &text(&token, "token")?,
            "laptop",
            &[],
        )?
        .expect(0)?;
    for id in ["add_to_group", "remove_from_group"] {
        walk.change(step(id, &["staff", "acme", "laptop"])).await?;
    }
    for id in [
        "delete_session",
        "terminate_session",
        "terminate_all_sessions",
        "revoke_all_sessions",
    ] {
        let session = text(&device.connect(&[]).await?, "session")?;
        walk.change(step(id, &[&session])).await?;
        device.stop().await?;
    }
    walk.change(step("revoke_enrollment_token", &[&text(&token, "id")?]))
        .await
        .map(drop)
}

async fn cluster(walk: &mut Walk, home: &Home) -> Result<()> {
    let token = walk
        .change(step("make_join_token", &[]).json(&json!({})))
        .await?;
    walk.change(step("revoke_join_token", &[&text(&token, "id")?]))
        .await?;
    walk.change(step("set_revocation_lists", &[]).json(&json!({"lifetime_s": 500_000})))
        .await?;
    std::fs::write(
        home.path().join("node.yaml"),
        format!("{SETTINGS}log:\n  level: warn\n"),
    )?;
    walk.change(step("reload_node", &["node-2"])).await?;
    walk.change(step("restart_actor", &["node/pulse"])).await?;
    for id in ["drain_named_node", "undrain_named_node"] {
        walk.change(step(id, &["node-2"])).await?;
    }
    walk.no_change(step("recover", &[])).await?;
    let backup = "echo a long passphrase | caxton backup copy --passphrase-stdin; caxton agent delete signed --yes";
    succeed(home, &format!("set -e; {backup}"))?;
    let restore = || {
        succeed(
            home,
            "echo a long passphrase | caxton restore copy --passphrase-stdin",
        )
    };
    walk.change_by(step("restore", &[]).bytes(vec![0]), restore)
        .await?;
    walk.change(step("rotate_authority", &[]).json(&json!({"kind": "intermediate"})))
        .await
        .map(drop)
}

async fn departures(
    walk: &mut Walk,
    home: &Home,
    [_first, second, third]: [NodeProcess; 3],
) -> Result<()> {
    let healthy = || {
        succeed(
            home,
            "caxton --context dev cluster status --wait healthy --timeout 60s",
        )
    };
    let revocation = json!({"node": "node-3", "reason": "unspecified"});
    third.kill()?;
    walk.change(step("revoke_certificates", &[]).json(&revocation))
        .await?;
    walk.change(step("remove_member", &["node-3"])).await?;
    healthy()?;
    walk.change(step("leave_named_node", &["node-2"])).await?;
    second.wait().map(drop)
}
