//! Agents on two nodes of one cluster: real processes that exchange messages over the mesh.

mod outages;

use anyhow::{Result, ensure};
use caxton_api::{
    paths::{self, fill},
    types::{Deployment, Page, Trace, TraceSummary},
};
use caxton_cli::client::Request;
use caxton_cluster_tests::{
    Home, NodeProcess,
    guest::scripted::{Action, scripted},
    operator::{Operator, durable, message, until},
};

use crate::binary;

/// Two nodes, and an operator of each. The asker on the first node sends what it receives to the helper on the second one,
/// which sends it to the tool on the first one.
struct Cluster {
    home: Home,
    address: String,
    first: NodeProcess,
    second: NodeProcess,
}

fn operator(home: &Home, context: &str) -> Result<Operator> {
    let client = home.client_of(Some(context))?;
    Ok(Operator { client })
}

async fn deploy(operator: &Operator, agent: &str, actions: &[Action<'_>]) -> Result<()> {
    let deployment = Deployment {
        program: operator.upload(scripted(actions)?).await?,
        rights: Some(vec!["send default/*".to_owned()]),
        limits: [("message_bytes".to_owned(), 1 << 20)].into(),
        ..Deployment::default()
    };
    operator.deploy(agent, &deployment).await?;
    Ok(())
}

async fn cluster() -> Result<Cluster> {
    let home = Home::new(binary())?;
    let first = home.start_node(&[])?;
    let address = first.mesh_address()?;
    let second = home.start_node(&["--join", &address])?;
    let (one, two) = (operator(&home, "dev")?, operator(&home, "node-2")?);
    deploy(&one, "tool", &[]).await?;
    deploy(&two, "helper", &[Action::Send("tool")]).await?;
    deploy(&one, "asker", &[Action::Send("helper")]).await?;
    Ok(Cluster {
        home,
        address,
        first,
        second,
    })
}

/// Waits until the tool has handled this many messages.
async fn handled(operator: &Operator, count: u64) -> Result<()> {
    until("the tool has handled the messages", async || {
        let handled = operator.agent("tool").await?.handled;
        ensure!(handled <= count, "{handled} messages instead of {count}");
        Ok((handled == count).then_some(()))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn first_list_of_a_node_that_has_just_joined_is_complete() -> Result<()> {
    let home = Home::new(binary())?;
    let first = home.start_node(&[])?;
    let _second = home.start_node(&["--join", &first.mesh_address()?])?;
    let client = operator(&home, "node-2")?.client;
    let page: Page<TraceSummary> = client.call(Request::get(paths::TRACES)).await?;
    ensure!(page.missing_nodes.is_empty(), "{page:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn agents_on_two_nodes_converse_in_each_delivery_mode() -> Result<()> {
    let cluster = cluster().await?;
    let one = operator(&cluster.home, "dev")?;
    // The first node learns of the helper a moment after its deployment.
    until("the helper is found", async || {
        let found = one
            .send(&message("default/helper", "inform", "x"), None)
            .await;
        Ok(found.ok())
    })
    .await?;
    handled(&one, 1).await?;
    for (sent, letter) in [
        (2, message("default/asker", "inform", "x")),
        (3, durable("default/asker", "inform", "x")),
        // Longer than a lane carries at once.
        (
            4,
            message("default/asker", "inform", &"x".repeat(800 << 10)),
        ),
    ] {
        one.send(&letter, None).await?;
        handled(&one, sent).await?;
    }
    let Cluster { first, second, .. } = cluster;
    ensure!(second.stop()?.success() && first.stop()?.success());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn operator_gets_the_reply_of_an_agent_on_another_node() -> Result<()> {
    let cluster = cluster().await?;
    let (one, two) = (
        operator(&cluster.home, "dev")?,
        operator(&cluster.home, "node-2")?,
    );
    two.run("echo", "demo:echo").await?;
    let answer = until("the agent is found", async || {
        Ok(one
            .ask(message("default/echo", "request", "hello"))
            .await
            .ok())
    })
    .await?;
    ensure!(answer.contains("hello"), "{answer}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn trace_has_the_steps_of_both_nodes_and_their_order() -> Result<()> {
    let cluster = cluster().await?;
    let one = operator(&cluster.home, "dev")?;
    let sent = one
        .send(&durable("default/asker", "inform", "x"), None)
        .await?;
    handled(&one, 1).await?;
    // Only the first node knows the first message.
    let path = fill(paths::TRACE, &[&sent.message]);
    let trace = until("both nodes have recorded their steps", async || {
        let request = Request::new("GET".parse()?, path.clone());
        let trace: Trace = one.client.call(request).await?;
        let handled = trace.messages.iter().filter(|one| one.state == "handled");
        Ok((handled.count() == 3).then_some(trace))
    })
    .await?;
    let ids = trace.messages.iter().map(|one| Some(one.message.clone()));
    let expected: Vec<_> = std::iter::once(None).chain(ids).take(3).collect();
    let causes: Vec<_> = trace.messages.iter().map(|one| one.cause.clone()).collect();
    assert_eq!(causes, expected);
    assert!(!trace.truncated);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn search_finds_each_trace_once_and_whole_by_the_hops_of_any_node() -> Result<()> {
    // More parts than the nodes exchange at once.
    const TRACES: u64 = 110;
    let cluster = cluster().await?;
    let (one, two) = (
        operator(&cluster.home, "dev")?,
        operator(&cluster.home, "node-2")?,
    );
    deploy(&two, "other", &[Action::Send("tool")]).await?;
    deploy(&one, "front", &[Action::Send("other")]).await?;
    let mut sent = vec![
        one.send(&durable("default/front", "inform", "x"), None)
            .await?,
    ];
    handled(&one, 1).await?;
    for _ in 1..TRACES {
        sent.push(
            one.send(&durable("default/asker", "inform", "x"), None)
                .await?,
        );
    }
    handled(&one, TRACES).await?;
    let search = async |filters: &[(&'static str, &str)]| -> Result<Vec<TraceSummary>> {
        let request = Request::get(paths::TRACES).query("limit", 7);
        let request =
            (filters.iter()).fold(request, |request, (name, value)| request.query(name, value));
        let (mut found, mut cursor) = (Vec::new(), None::<String>);
        loop {
            let page: Page<TraceSummary> = two
                .client
                .call(request.clone().query_if("cursor", cursor))
                .await?;
            ensure!(
                page.missing_nodes.is_empty() && page.items.len() <= 7,
                "{page:?}"
            );
            found.extend(
                page.items
                    .into_iter()
                    .filter(|trace| trace.sender.starts_with("operator:")),
            );
            cursor = page.next;
            if cursor.is_none() {
                return Ok(found);
            }
        }
    };
    let all = search(&[("agent", "default/tool")]).await?;
    let [mut listed, mut expected] = [
        Vec::from_iter(all.iter().map(|trace| &trace.trace)),
        Vec::from_iter(sent.iter().map(|sent| &sent.trace)),
    ];
    listed.sort();
    expected.sort();
    assert_eq!(listed, expected);
    assert!(all.iter().all(|trace| trace.messages == 3), "{all:?}");

    // Only the first node has the rule of the first message, and only its part begins with that message.
    let found = search(&[
        ("agent", "default/other"),
        ("rule", "owner"),
        ("state", "handled"),
    ])
    .await?;
    let found = Vec::from_iter(
        found
            .iter()
            .map(|trace| (trace.receiver.as_str(), trace.messages)),
    );
    assert_eq!(found, [("default/front", 3)]);
    let conversation = sent.first().map_or("", |sent| &sent.conversation);
    assert!(
        search(&[("conversation", conversation), ("agent", "default/helper")])
            .await?
            .is_empty()
    );
    Ok(())
}
