//! The mirrors in a real PostgreSQL and a real Redis.

use anyhow::{Context as _, Result};
use caxton_cluster_tests::{
    Home,
    operator::{Operator, durable, message, until},
};
use caxton_testing::needs;
use serde_json::Value;

use crate::{
    binary,
    database_servers::{DatabaseServer, PASSWORD},
    node::shell::{succeed, three_nodes},
    remote::device::Device,
};

fn home_with(servers: &[(&str, &DatabaseServer)]) -> Result<Home> {
    let mut home = Home::new(binary())?;
    succeed(&home, &format!("umask 077; echo '{PASSWORD}' >password"))?;
    let password = home.path().join("password").display().to_string();
    for (engine, server) in servers {
        home.set(&format!("CAXTON_MIRROR_{engine}_URL"), server.url());
        home.set(
            &format!("CAXTON_MIRROR_{engine}_PASSWORD_FILE"),
            password.clone(),
        );
    }
    Ok(home)
}

async fn until_rows(server: &DatabaseServer, query: &str, rows: &str) -> Result<()> {
    let found = || server.sql(&format!("SET search_path = caxton; {query}"));
    let equal = until(query, async || {
        Ok(found().is_ok_and(|found| found == rows).then_some(()))
    })
    .await;
    equal.with_context(|| format!("expected {rows:?}, found {:?}", found()))
}

async fn until_check(home: &Home, text: &str) -> Result<()> {
    until(text, async || {
        Ok(succeed(home, "caxton doctor -o json || true")?
            .contains(text)
            .then_some(()))
    })
    .await
}

/// Waits until the table has each event that the current node has now, once.
async fn until_audited(home: &Home, server: &DatabaseServer, node: &str) -> Result<()> {
    let size = succeed(home, "caxton audit head --jq .size")?;
    let query = format!(
        "SELECT count(*), count(DISTINCT sequence) FROM audit_events WHERE node = '{node}' AND sequence < {size}"
    );
    until_rows(server, &query, &format!("{size}|{size}")).await
}

#[tokio::test(flavor = "multi_thread")]
async fn tables_follow_a_cluster_of_three_also_after_the_loss_of_a_node() -> Result<()> {
    needs!(Postgres, OpenSsl);
    let server = DatabaseServer::postgres().await?;
    let home = home_with(&[("POSTGRES", &server)])?;
    let [first, _second, _third] = three_nodes(&home)?;
    let names: Vec<_> = (0..8).map(|number| format!("agent-{number}")).collect();
    for name in &names {
        succeed(
            &home,
            &format!("caxton agent deploy demo:script --name {name}"),
        )?;
    }
    let policy = "// '); DROP TABLE agents; --\n@id(\"none\") forbid (principal, action, resource == Agent::\"acme/none\");";
    std::fs::write(home.path().join("none.cedar"), policy)?;
    succeed(&home, "caxton policy apply none.cedar")?;
    let operator = Operator {
        client: home.client()?,
    };
    operator
        .send(&durable("agent-0", "request", "trap"), None)
        .await?;
    until_rows(
        &server,
        "SELECT name FROM agents WHERE state = 'running' ORDER BY name",
        &names.join("\n"),
    )
    .await?;
    until_rows(
        &server,
        "SELECT text FROM policies WHERE id = 'none'",
        policy,
    )
    .await?;
    until_rows(
        &server,
        "SELECT receiver, fault, bytes FROM dead_letters",
        "default/agent-0|trap|4",
    )
    .await?;
    until_rows(&server, "SELECT count(DISTINCT subject) FROM certificates WHERE subject LIKE '%/node/%' AND expires_at > now()", "3").await?;
    until_rows(&server, "SELECT count(DISTINCT node) FROM audit_events WHERE event_type IS NOT NULL AND at <= now() AND result = 'success'", "3").await?;
    until_audited(&home, &server, "node-1").await?;

    first.kill()?;
    succeed(&home, "caxton context select node-2")?;
    for line in [
        "caxton agent stop agent-1",
        "caxton agent delete agent-2 --yes",
        "caxton policy delete none --yes",
        "caxton cluster delete node-1 --yes",
        "caxton message dead-letters purge --all --yes",
    ] {
        // Each is refused until its group has a new leader.
        until(line, async || Ok(succeed(&home, line).ok().map(drop))).await?;
    }
    until_rows(&server, "SELECT count(*) FROM dead_letters", "0").await?;
    until_rows(
        &server,
        "SELECT count(*), min(name) FILTER (WHERE state = 'stopped') FROM agents",
        "7|agent-1",
    )
    .await?;
    until_rows(
        &server,
        "SELECT count(*) FROM policies WHERE id = 'none'",
        "0",
    )
    .await?;
    until_rows(
        &server,
        "SELECT node FROM writers ORDER BY node",
        "node-2\nnode-3",
    )
    .await?;
    until_rows(
        &server,
        "SELECT bool_and(is_revoked) FROM certificates WHERE subject LIKE '%/node/node-1'",
        "t",
    )
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn killed_stalled_or_full_server_delays_nothing_and_misses_nothing() -> Result<()> {
    needs!(Postgres, OpenSsl);
    let mut server = DatabaseServer::postgres().await?;
    let home = home_with(&[("POSTGRES", &server)])?;
    let node = home.start_node(&[])?;
    let operator = Operator {
        client: home.client()?,
    };
    let agents = "SELECT string_agg(name, ' ' ORDER BY name) FROM agents";
    succeed(&home, "caxton agent deploy demo:script --name one")?;
    until_rows(&server, agents, "one").await?;

    server.signal("STOP")?;
    succeed(&home, "caxton agent deploy demo:script --name two")?;
    assert_eq!(
        operator.ask(message("two", "request", "say free")).await?,
        "free"
    );
    server.kill()?;
    until_check(&home, "is not written").await?;
    // A node that starts meanwhile finds out what the server has.
    succeed(&home, "caxton agent delete one --yes")?;
    node.kill()?;
    let _node = home.start_node(&[])?;
    let operator = Operator {
        client: home.client()?,
    };
    server.start().await?;
    until_rows(&server, agents, "two").await?;
    until_audited(&home, &server, "node-1").await?;

    server.sql("INSERT INTO caxton.audit_events (node, sequence, leaf, actor) SELECT 'filler', n, '', repeat('x', 100) FROM generate_series(1, 20000) n")?;
    server.set_full(true)?;
    until("a full server", async || {
        operator.ask(message("two", "request", "say more")).await?;
        // Each read of keys is an audit event.
        Ok(succeed(
            &home,
            "for n in $(seq 10); do caxton agent kv list two; done; caxton doctor -o json || true",
        )?
        .contains("is not written")
        .then_some(()))
    })
    .await?;
    server.kill()?;
    server.start().await?;
    until_audited(&home, &server, "node-1").await?;

    // As after a drop of the schema that another node has noticed first.
    server.sql("TRUNCATE caxton.audit_events, caxton.audit_positions")?;
    until_audited(&home, &server, "node-1").await?;
    server.sql("DROP SCHEMA caxton CASCADE")?;
    operator.ask(message("two", "request", "say again")).await?;
    until_rows(&server, agents, "two").await?;
    until_audited(&home, &server, "node-1").await?;
    until_check(&home, "part of the mirror is current").await
}

#[tokio::test(flavor = "multi_thread")]
async fn session_is_in_both_servers_until_it_ends() -> Result<()> {
    needs!(Postgres, Redis, OpenSsl);
    let (postgres, mut redis) = (
        DatabaseServer::postgres().await?,
        DatabaseServer::redis().await?,
    );
    let mut home = home_with(&[("POSTGRES", &postgres), ("REDIS", &redis)])?;
    home.set("CAXTON_REMOTE_LISTEN", "127.0.0.1:0".to_owned());
    let node = home.start_node(&[])?;
    let token = succeed(
        &home,
        "caxton enroll-token create --name laptops --group staff --jq .token",
    )?;
    let mut device = Device::new(Vec::new())?;
    device
        .enroll(
            node.ready["gateway"].as_str().context("no gateway")?,
            &token,
            "laptop",
            &[],
        )?
        .expect(0)?;
    redis.set_full(true)?;
    let status = device.connect(&[]).await?;
    let id = status["session"].as_str().context("no session")?;
    let key = format!("caxton:session:{id}");
    until_rows(
        &postgres,
        "SELECT id, groups, tunnel_address IS NOT NULL FROM devices",
        "default/laptop|{staff}|t",
    )
    .await?;
    until_rows(
        &postgres,
        "SELECT id, agent, state FROM sessions",
        &format!("{id}|default/laptop|active"),
    )
    .await?;
    until_check(&home, "OOM").await?;
    redis.signal("STOP")?;
    redis.kill()?;
    redis.start().await?;
    let session: Value = until("the key", async || {
        Ok(serde_json::from_str(&redis.command(&["GET", &key])?).ok())
    })
    .await?;
    assert_eq!(session["agent"], "default/laptop");
    assert!((1..=15).contains(&redis.command(&["TTL", &key])?.parse::<i64>()?));

    succeed(&home, "caxton agent revoke laptop --reason test --yes")?;
    until_rows(
        &postgres,
        "SELECT count(*), (SELECT suspended IS NOT NULL FROM agents) FROM sessions",
        "0|t",
    )
    .await?;
    until("the end of the key", async || {
        Ok((redis.command(&["EXISTS", &key])? == "0").then_some(()))
    })
    .await?;
    // It was deleted, and has not just expired.
    assert!(
        redis
            .command(&["INFO", "commandstats"])?
            .contains("cmdstat_del")
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn text_of_events_is_erased_after_their_retention() -> Result<()> {
    needs!(Postgres, OpenSsl);
    let server = DatabaseServer::postgres().await?;
    let mut home = home_with(&[("POSTGRES", &server)])?;
    let mut node = home.start_node(&[])?;
    until_audited(&home, &server, "node-1").await?;
    server.sql(
        "INSERT INTO caxton.audit_events (node, sequence, leaf, at, event_type, actor, event)
         SELECT node, -days, kind, now() - days * interval '1 day', kind, 'operator:ada', '{}'
         FROM (VALUES ('node-1', 89, 'agent.deployed'), ('node-1', 91, 'agent.deployed'), ('removed', 92, 'agent.deployed'),
             ('node-1', 364, 'authorization.deny'), ('node-1', 366, 'authorization.deny')) AS old (node, days, kind)",
    )?;
    let kept = "SELECT count(*), string_agg((-sequence)::text, ' ' ORDER BY sequence DESC) FILTER (WHERE actor IS NOT NULL OR event IS NOT NULL)
                FROM audit_events WHERE sequence < 0";
    for (days, expected) in [("auto", "5|89 364"), ("100", "5|89")] {
        node.stop()?;
        home.set("CAXTON_AUDIT_RETENTION_DAYS", days);
        node = home.start_node(&[])?;
        until_rows(&server, kept, expected).await?;
    }
    node.stop().map(drop)
}
