//! Three nodes, each of which serves requests for the whole cluster.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use caxton_api::{
    paths::{self, fill},
    types::{
        Accepts, Agent, Deployment, Health, LogLine, NewValue, Page, SendMessage, StoredValue,
        Trace,
    },
};
use caxton_cli::{client::Request, signed_message::signed};
use caxton_cluster_tests::{
    Home, NodeProcess,
    guest::echo,
    operator::{Operator, message, until},
};

use crate::node::binary;

/// The contexts of the three nodes.
const CONTEXTS: [&str; 3] = ["dev", "node-2", "node-3"];

pub(crate) struct Cluster {
    pub(crate) home: Home,
    pub(crate) nodes: Vec<NodeProcess>,
    pub(crate) operators: Vec<Operator>,
}

/// Three nodes, once each of them accepts requests that the others forward.
pub(crate) fn cluster() -> Result<Cluster> {
    let home = Home::new(binary())?;
    let first = home.start_node(&[])?;
    let address = first.mesh_address()?;
    let join = ["--join", &address];
    let nodes = vec![first, home.start_node(&join)?, home.start_node(&join)?];
    let operator = |context: &str| -> Result<Operator> {
        let client = home.client_of(Some(context))?;
        Ok(Operator { client })
    };
    let operators = CONTEXTS.iter().map(|context| operator(context));
    let operators = operators.collect::<Result<Vec<_>>>()?;
    // The list of join tokens is on the node that leads. Each node has an operator key of its own, for which it can only
    // vouch as a control node: the request waits for that.
    for context in CONTEXTS.iter().rev() {
        let list = ["--context", context, "token", "list", "--join"];
        home.run(list)?.expect(0)?;
    }
    Ok(Cluster {
        home,
        nodes,
        operators,
    })
}

async fn agents(operator: &Operator) -> Result<Page<Agent>> {
    Ok(operator.client.call(Request::get(paths::AGENTS)).await?)
}

fn names(page: &Page<Agent>) -> Vec<(&str, &str)> {
    let items = page.items.iter();
    items.map(|agent| (&*agent.name, &*agent.node)).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_node_serves_agents_of_the_whole_cluster() -> Result<()> {
    let Cluster {
        home,
        mut nodes,
        operators,
    } = cluster()?;
    let [one, two, three] = &operators[..] else {
        panic!("three operators")
    };
    // The program is uploaded to the first node, and the second one fetches it.
    let file = home.path().join("echo.wasm");
    std::fs::write(&file, echo()?)?;
    let file = file.to_str().context("a path that is not UTF-8")?;
    let deploy = ["agent", "deploy", file, "--name", "far", "--node", "node-2"];
    home.run(deploy)?.expect(0)?;
    let near = Deployment {
        program: "demo:echo".to_owned(),
        pinned: true,
        ..Deployment::default()
    };
    three.deploy("near", &near).await?;
    let unknown = ["agent", "deploy", "demo:echo", "--name", "lost", "--node"];
    let refused = home.run([&unknown[..], &["node-9"]].concat())?.expect(3)?;
    ensure!(refused.stderr.contains("node-9"), "{}", refused.stderr);

    let all = [("far", "node-2"), ("near", "node-3")];
    for operator in &operators {
        assert_eq!(operator.agent("far").await?.node, "node-2");
        until("every node lists all agents", async || {
            let page = agents(operator).await?;
            Ok((names(&page) == all).then_some(()))
        })
        .await?;
    }
    for context in CONTEXTS {
        let listed = home.run(["--context", context, "token", "list"])?;
        let listed = listed.expect(0)?.text().to_string();
        let is_whole = ["default/far", "default/near"].map(|agent| listed.contains(agent));
        assert_eq!(is_whole, [true, true], "{context}: {listed}");
    }
    // An existing agent stays on its node, whichever node deploys it again.
    one.run("near", "demo:echo").await?;
    assert_eq!(one.agent("near").await?.node, "node-3");
    let moved = ["agent", "deploy", "demo:echo", "--name", "near", "--node"];
    let moved = home.run([&moved[..], &["node-1"]].concat())?.expect(5)?;
    ensure!(moved.stderr.contains("`node-3`"), "{}", moved.stderr);
    // "This node is drained" is not about the node that the client asked.
    let drain = ["--context", "node-2", "cluster", "drain"];
    one.control(paths::AGENT_STOP, "far").await?;
    home.run(drain)?.expect(0)?;
    let drained = ["agent", "deploy", "demo:echo", "--name", "more", "--node"];
    let drained = home.run([&drained[..], &["node-2"]].concat())?.expect(5)?;
    ensure!(
        drained.stderr.contains("node `node-2` answered"),
        "{}",
        drained.stderr
    );
    home.run([&drain[..], &["--undo"]].concat())?.expect(0)?;
    one.control(paths::AGENT_START, "far").await?;

    one.control(paths::AGENT_STOP, "near").await?;
    assert_eq!(two.agent("near").await?.state, "stopped");
    let first = Request::get(paths::AGENTS).query("limit", 1);
    let first: Page<Agent> = two.client.call(first).await?;
    assert_eq!(names(&first), all[..1]);
    let next = first.next.context("a second page")?;
    let next = Request::get(paths::AGENTS).query("cursor", next);
    let next: Page<Agent> = one.client.call(next).await?;
    assert_eq!(
        (names(&next), next.next.is_none()),
        (all[1..].to_vec(), true)
    );

    nodes.pop().context("a node")?.kill()?;
    until("the list names the node that is gone", async || {
        let page = agents(one).await?;
        let is_named = page.missing_nodes == ["node-3"];
        Ok((is_named && names(&page) == all[..1]).then_some(()))
    })
    .await?;
    let list = ["agent", "list", "-o"];
    let whole = home.run([&list[..], &["json"]].concat())?.expect(6)?;
    assert_eq!(whole.json()?["missing_nodes"][0], "node-3");
    let lines = home.run([&list[..], &["ndjson"]].concat())?.expect(6)?;
    assert!(!lines.text().contains("missing_nodes"), "{lines:?}");
    assert_eq!(lines.text().lines().count(), 1, "{lines:?}");
    assert!(lines.stderr.contains("no answer from node-3"), "{lines:?}");
    until("the node is known to be down", async || {
        let path = fill(paths::MEMBER, &["node-3"]);
        let member: serde_json::Value = one.client.call(Request::get(&path)).await?;
        Ok((member["state"] == "down").then_some(()))
    })
    .await?;
    // An attempt to connect to the node would take ten seconds each time.
    let gone = until("a request for its agent is answered at once", async || {
        let answer = tokio::time::timeout(Duration::from_secs(5), one.agent("near"));
        Ok(answer.await.ok())
    })
    .await?;
    let gone = gone.err().context("the agent's node is gone")?;
    ensure!(format!("{gone:?}").contains("`node-3`"), "{gone:?}");
    // The names of a removed node's agents are free.
    home.run(["cluster", "delete", "node-3", "--yes"])?
        .expect(0)?;
    until("the agent is deployed on another node", async || {
        Ok(one.run("near", "demo:echo").await.ok())
    })
    .await?;
    assert_eq!(one.agent("near").await?.node, "node-1");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn stream_continues_when_another_node_restarts() -> Result<()> {
    let Cluster {
        home,
        mut nodes,
        operators,
    } = cluster()?;
    let [one, _, three] = &operators[..] else {
        panic!("three operators")
    };
    three.run("far", "demo:echo").await?;
    let mut events = one
        .client
        .stream(Request::get(paths::MESSAGES_STREAM))
        .await?;
    nodes.pop().context("a node")?.kill()?;
    let _third = home.start_node(&["--name", "node-3"])?;
    let three = Operator {
        client: home.client_of(Some("node-3"))?,
    };
    // Only the third node knows these messages.
    let received = async {
        loop {
            let event = events.next().await?.context("the stream ended")?;
            if event.data.contains("default/far") {
                return Ok::<_, anyhow::Error>(());
            }
        }
    };
    let asking = async {
        for _ in 0..600 {
            // The agent may still be starting.
            let _starting = three.ask(message("default/far", "request", "x")).await;
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::select! {
        received = received => received,
        () = asking => anyhow::bail!("no message of the third node arrived"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_node_changes_what_the_cluster_agrees_on() -> Result<()> {
    let Cluster { home, nodes, .. } = cluster()?;
    for (context, node) in CONTEXTS.into_iter().zip(["one", "two", "three"]) {
        let tenant = format!("tenant-{node}");
        let create = ["--context", context, "tenant", "create", &tenant];
        home.run(create)?.expect(0)?;
        let name = format!("key-{node}");
        let file = home.path().join(&name);
        let file = file.to_str().context("a path that is not UTF-8")?;
        let create = [
            "--context",
            context,
            "apikey",
            "create",
            &name,
            "--out",
            file,
        ];
        home.run(create)?.expect(0)?;
        // The key is valid on every node as soon as it was created.
        for other in CONTEXTS {
            let whoami = ["--context", other, "--api-key-file", file, "whoami"];
            let who = home.run([&whoami[..], &["-o", "json"]].concat())?;
            assert_eq!(who.expect(0)?.json()?["method"], "api-key");
        }
    }
    let listed = home.run(["--context", "node-2", "tenant", "list", "-o", "name"])?;
    let listed = listed.expect(0)?.text();
    for tenant in ["tenant-one", "tenant-two", "tenant-three"] {
        ensure!(listed.contains(tenant), "{listed}");
    }
    let events = home.run(["audit", "list", "--all", "-o", "json"])?;
    let events = events.expect(0)?.json()?;
    let events = events["items"].as_array().context("no events")?;
    for node in ["node-1", "node-2", "node-3"] {
        ensure!(events.iter().any(|event| event["node"] == node), "{node}");
    }
    drop(nodes);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn trace_and_logs_cover_the_cluster() -> Result<()> {
    let cluster = cluster()?;
    let [one, two, three] = &cluster.operators[..] else {
        panic!("three operators")
    };
    one.run("echo", "demo:echo").await?;
    let asked = SendMessage {
        wait_ms: Some(60_000),
        ..message("echo", "request", "hello")
    };
    let sent = until("the second node finds the agent", async || {
        Ok(two.send(&asked, None).await.ok())
    })
    .await?;
    let trace = fill(paths::TRACE, &[&sent.trace]);
    let trace: Trace = three.client.call(Request::get(trace)).await?;
    let request = trace.messages.first().context("no message")?;
    assert_eq!(
        (&*request.node, &request.message),
        ("node-1", &sent.message)
    );
    for message in &trace.messages {
        let times = [
            Some(message.accepted_us),
            message.started_us,
            message.ended_us,
        ];
        let times: Vec<u64> = times.into_iter().flatten().collect();
        ensure!(times.is_sorted(), "{message:?}");
    }

    // Only the receiver's node verifies signatures.
    let deployment = Deployment {
        program: "demo:echo".to_owned(),
        accepts: Some(
            Accepts {
                signed: true,
                ..Accepts::default()
            }
            .into(),
        ),
        ..Deployment::default()
    };
    one.deploy("vault", &deployment).await?;
    let asked = SendMessage {
        to: "default/vault".to_owned(),
        ..asked
    };
    for operator in [two, three] {
        until("the node finds the vault", async || {
            let refused = operator.send(&asked, None).await.err();
            Ok(refused.filter(|refused| refused.code == "CX0403"))
        })
        .await?;
    }
    let signed = signed(&two.client, &asked).await?;
    two.send(&signed, None).await?;
    let again = three.send(&signed, None).await.unwrap_err();
    assert_eq!(again.code, "CX0419", "{again:?}");

    let lines = fill(paths::AGENT_LOGS, &["default", "echo"]);
    let own: Page<LogLine> = one.client.call(Request::get(&*lines)).await?;
    let forwarded: Page<LogLine> = three.client.call(Request::get(&*lines)).await?;
    assert_eq!(forwarded.items.len(), own.items.len());
    let all = Request::get(paths::LOGS).query("agent", "echo");
    let all: Page<LogLine> = three.client.call(all).await?;
    assert_eq!(all.items.len(), own.items.len());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn large_requests_and_streams_reach_other_nodes() -> Result<()> {
    let cluster = cluster()?;
    let [one, two, three] = &cluster.operators[..] else {
        panic!("three operators")
    };
    let deployment = Deployment {
        program: "demo:echo".to_owned(),
        limits: [("kv_value_bytes".to_owned(), 1_000_000)].into(),
        ..Deployment::default()
    };
    one.deploy("store", &deployment).await?;
    // Several calls of the mesh, which have up to 256 KiB each.
    let content = "0123456789".repeat(90_000);
    let value = NewValue {
        content: Some(content.clone()),
        ..NewValue::default()
    };
    let path = fill(paths::AGENT_KEY, &["default", "store"]);
    let set = Request::new("PUT".parse()?, &*path).query("key", "large");
    let set: StoredValue = two.client.call(set.json(&value)?).await?;
    assert_eq!(set.bytes, 900_000);
    let get = Request::get(&*path).query("key", "large");
    let stored: StoredValue = three.client.call(get).await?;
    assert!(stored.content == Some(content), "{} bytes", stored.bytes);

    let mut events = three
        .client
        .stream(Request::get(paths::MESSAGES_STREAM))
        .await?;
    let sent = one
        .send(&message("store", "request", "hello"), None)
        .await?;
    let event = events.next().await?.context("the stream has ended")?;
    ensure!(event.data.contains(&sent.message), "{event:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn name_of_an_agent_that_was_removed_without_a_majority_is_free_later() -> Result<()> {
    let Cluster {
        home,
        mut nodes,
        operators,
    } = cluster()?;
    let one = operators.first().context("an operator")?;
    let pinned = ["agent", "deploy", "demo:echo", "--name", "near", "--pinned"];
    home.run(pinned)?.expect(0)?;
    for node in nodes.drain(1..) {
        node.kill()?;
    }
    home.run(["agent", "delete", "near", "--yes"])?.expect(0)?;
    until("a check reports that no node leads", async || {
        let health: Health = one.client.call(Request::get(paths::READY)).await?;
        let mut checks = health.checks.into_iter();
        let group = checks.find(|check| check.name == "control-group");
        let group = group.context("no check of the control group")?;
        Ok((group.status == "warn" && group.text.contains("no node leads")).then_some(()))
    })
    .await?;
    // The dead letters of the lost nodes are not included.
    let count = ["message", "dead-letters", "purge", "--all", "--dry-run"];
    until("the lost nodes are named", async || {
        let counted = home.run(count)?;
        Ok(counted.stderr.contains("node-2, node-3").then_some(()))
    })
    .await?;
    let _second = home.start_node(&["--name", "node-2"])?;
    let deploy = ["--context", "node-2", "agent", "deploy", "demo:echo"];
    let deploy = [&deploy[..], &["--name", "near", "--node", "node-2"]].concat();
    until("the agent is deployed on the second node", async || {
        let deployed = home.run(&deploy)?;
        Ok((deployed.code == 0).then_some(()))
    })
    .await
}
