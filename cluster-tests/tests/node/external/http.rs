//! HTTP requests of programs: through `fetch` and WASI, in the node and in workers.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result, ensure};
use caxton_api::types::SendMessage;
use caxton_cluster_tests::{
    Home,
    operator::{Operator, durable, message, until},
};
use rustix::process::Signal;

use super::{Site, configure, contains, server::Server};
use crate::node::{
    binary,
    calls::until_key,
    shell::{succeed, three_nodes},
};

async fn check_requests(site: &Site) -> Result<()> {
    site.deploy(
        "one",
        "--limit external_bytes=64KiB --limit external_calls=100",
    )?;
    for command in ["fetch", "wasi"] {
        site.expect(
            "one",
            &format!(
                "header accept text/plain\n{command} PUT URL/echo?q=1 a body in several pieces"
            ),
            "200 PUT /echo?q=1",
        )
        .await?;
        let arrived = site.server.last()?;
        assert_eq!(
            (arrived.header("accept"), &*arrived.body),
            ("text/plain", "a body in several pieces")
        );
    }
    for (script, output) in [
        ("fetch GET URL/redirect", "200 small"),
        ("no-redirects\nfetch GET URL/redirect", "302"),
        ("wasi GET URL/redirect", "302"),
        (
            "fetch GET URL/large",
            "error too-large: the response has more than 65536 bytes, which is the agent's limit `external_bytes`",
        ),
        ("fetch GET URL/endless", "error too-large"),
        ("wasi GET URL/endless", "HttpResponseBodySize"),
        ("timeout 50\nfetch GET URL/wait", "error no-reply"),
        ("timeout 50\nfetch GET URL/drip", "error no-reply"),
        ("timeout 50\nwasi GET URL/wait", "HttpResponseTimeout"),
        ("timeout 50\nwasi GET URL/drip", "HttpResponseTimeout"),
        (
            "fetch GET http://other.test/",
            "error denied: the agent has no right `http GET http://other.test/`",
        ),
        ("wasi GET http://other.test/", "HttpRequestDenied"),
        ("fetch GET nonsense", "error invalid"),
        (
            "fetch-times 101 GET URL/small",
            "error quota: the reaction has made 100 external calls",
        ),
    ] {
        site.expect("one", script, output).await?;
    }
    // The connections of the requests that timed out are closed.
    site.server.until_waiting(0).await?;
    let both = site.ask("one", "wasi-all URL/wait URL/drip URL/small");
    let release = async {
        site.server
            .until_waiting(2)
            .await
            .map(|()| site.server.release())
    };
    let (output, ()) = tokio::try_join!(both, release)?;
    ensure!(
        ["200 small", "200 first\nlast", "200 GET /wait"]
            .iter()
            .all(|line| output.contains(line)),
        "{output}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn program_fetches_within_its_limits() -> Result<()> {
    check_requests(&Site::start().await?).await
}

#[tokio::test(flavor = "multi_thread")]
async fn program_in_a_worker_fetches_within_its_limits() -> Result<()> {
    check_requests(&Site::with("isolation: process").await?).await
}

#[tokio::test(flavor = "multi_thread")]
async fn request_needs_a_right_and_an_allowed_address() -> Result<()> {
    let (site, other) = (Site::start().await?, Server::start().await?);
    let port = other.address.port();
    site.sh("caxton agent deploy demo:script --name none")?;
    site.sh("caxton agent deploy demo:script --name some --right 'http GET URL/v1/*' --right 'http GET URL/redirect'")?;
    site.deploy("wide", &format!("--right 'http http://*:{port}'"))?;
    for (agent, script) in [
        ("none", "fetch GET URL/small"),
        ("some", "fetch POST URL/v1/a"),
        ("some", "fetch GET URL/v1/../small"),
        ("some", "fetch GET URL/v1/..%2Fsmall"),
    ] {
        site.expect(agent, script, "error denied: the agent has no right")
            .await?;
    }
    assert!(site.server.received().is_empty());
    site.expect(
        "some",
        "fetch GET URL/redirect",
        "error denied: after a redirect",
    )
    .await?;
    site.expect("some", "fetch GET URL/v1/a", "200").await?;
    for host in [
        "127.0.0.1",
        "localhost",
        "0x7f.1",
        "2130706433",
        "0.0.0.0",
        "[::ffff:127.0.0.1]",
    ] {
        site.expect(
            "wide",
            &format!("fetch GET http://{host}:{port}/"),
            "has a loopback address, which the node's setting `egress.allow_private`",
        )
        .await?;
    }
    site.refuses(
        &format!(
            "caxton model add near --provider ollama --url {}",
            other.url()
        ),
        "egress.allow_private",
    )?;
    site.refuses(
        &format!("caxton tool add near --url {}/mcp", other.url()),
        "egress.allow_private",
    )?;
    assert!(other.received().is_empty());
    contains(
        &site.sh("caxton agent logs none")?,
        &site.filled("http GET URL/small: denied"),
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn reaction_that_is_repeated_after_a_kill_sends_the_same_idempotency_keys() -> Result<()> {
    let site = Site::start().await?;
    site.deploy("one", "--no-journal")?;
    let script = durable(
        "one",
        "request",
        &site.filled("fetch POST URL/small\nfetch POST URL/wait\nadd done"),
    );
    site.operator.send(&script, None).await?;
    site.server.until_waiting(1).await?;
    let Site {
        home, node, server, ..
    } = site;
    node.kill()?;
    server.release();
    let _node = home.start_node(&[])?;
    let operator = Operator {
        client: home.client()?,
    };
    until_key(&operator, "one", "done", "1").await?;
    operator.ask(script).await?;
    let keys: Vec<String> = server
        .received()
        .iter()
        .map(|one| one.header("idempotency-key").to_owned())
        .collect();
    assert_eq!((keys.len(), &keys[..2]), (6, &keys[2..4]));
    ensure!(
        keys[0] != keys[1] && keys[0] != keys[4] && keys[0].len() == 36,
        "{keys:?}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn idempotency_key_stays_when_a_repeated_reaction_adds_a_call_to_another_target() -> Result<()>
{
    let site = Site::start().await?;
    site.deploy("one", "--no-journal")?;
    let script = site.filled("fetch POST URL/charge\nfetch POST URL/charge\nfetch POST URL/wait");
    site.operator
        .send(&durable("one", "request", &script), None)
        .await?;
    site.server.until_waiting(1).await?;
    site.sh("caxton agent stop one")?;
    site.deploy("one", "--env 'BEFORE=fetch GET URL/login'")?;
    site.server.release();
    site.sh("caxton agent start one")?;
    let keys = until("the second attempt", async || {
        let received = site.server.received();
        let charges = received.iter().filter(|one| one.path() == "/charge");
        let keys: Vec<String> = charges
            .map(|one| one.header("idempotency-key").to_owned())
            .collect();
        Ok((keys.len() == 4 && received.iter().any(|one| one.path() == "/login")).then_some(keys))
    })
    .await?;
    ensure!(keys[..2] == keys[2..] && keys[0] != keys[1], "{keys:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn server_that_hangs_delays_no_other_agent_and_a_revocation_ends_its_call() -> Result<()> {
    let site = Site::with("egress: {tenant_calls_max: 2}").await?;
    for name in ["one", "two", "three", "other/four"] {
        site.deploy(name, "--limit wall=500ms --limit cpu=500ms")?;
    }
    for name in ["one", "two"] {
        site.operator
            .send(
                &message(
                    name,
                    "request",
                    &site.filled("fetch GET URL/wait\nadd done"),
                ),
                None,
            )
            .await?;
    }
    site.server.until_waiting(2).await?;
    site.expect(
        "three",
        "fetch GET URL/small",
        "error busy: 2 external calls are in progress",
    )
    .await?;
    site.expect(
        "other/four",
        "timeout 700\nfetch GET URL/wait\nfetch GET URL/small",
        "200 small",
    )
    .await?;
    contains(
        &site.sh("caxton api GET /metrics")?,
        "caxton_external_calls_in_progress 2",
    )?;
    site.sh("caxton revoke agent one --yes")?;
    site.server.until_waiting(1).await?;
    site.expect("three", "fetch GET URL/small", "200 small")
        .await?;
    site.server.release();
    // It has waited longer than its limit `wall`.
    until_key(&site.operator, "two", "done", "1").await
}

#[tokio::test(flavor = "multi_thread")]
async fn stop_of_an_agent_ends_its_call_and_answers_its_sender() -> Result<()> {
    let site = Site::start().await?;
    site.deploy("one", "")?;
    let asked = message("one", "request", &site.filled("fetch GET URL/wait"));
    let stop = async {
        site.server.until_waiting(1).await?;
        site.operator
            .control(caxton_api::paths::AGENT_STOP, "one")
            .await?;
        site.server.until_waiting(0).await
    };
    let (answer, stopped) = tokio::join!(site.operator.ask(asked), stop);
    stopped?;
    contains(&format!("{answer:?}"), "interrupted")
}

#[tokio::test(flavor = "multi_thread")]
async fn daily_volume_is_limited_also_after_a_restart() -> Result<()> {
    let site = Site::start().await?;
    site.deploy("one", "--limit external_bytes_per_day=150000")?;
    site.expect("one", "fetch GET URL/large", "200").await?;
    let site = site.restart("")?;
    site.expect(
        "one",
        "fetch GET URL/large",
        "all that is left of the agent's `external_bytes_per_day`",
    )
    .await?;
    site.expect(
        "one",
        &format!("fetch POST URL/small {}", "x".repeat(50_000)),
        "of 150000 bytes left today",
    )
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn each_call_is_in_the_trace_and_the_metrics() -> Result<()> {
    let site = Site::start().await?;
    site.deploy("one", "")?;
    site.sh("echo 0123456789 | caxton secret set key --stdin --host URL; caxton secret grant key --to one")?;
    let script =
        "header api-key {{key}}\nfetch GET URL/small?private\nfetch GET http://other.test/";
    let mut asked = message("one", "request", &site.filled(script));
    asked.wait_ms = Some(20_000);
    let id = site.operator.send(&asked, None).await?.message;
    let calls = site.sh(&format!("caxton message trace {id} --jq '.messages[0].calls[] | [.target, .outcome, .secrets[0]] | join(\" \")'"))?;
    assert_eq!(
        calls,
        site.filled("GET URL/small 200 key\nGET http://other.test/ denied")
    );
    contains(
        &site.sh(&format!("caxton message trace {id}"))?,
        &site.filled("↗ http GET URL/small: 200 in"),
    )?;
    let metrics = site.sh("caxton api GET /metrics")?;
    for outcome in ["ok", "denied"] {
        contains(
            &metrics,
            &format!(
                r#"caxton_external_calls_total{{tenant="default",kind="http",outcome="{outcome}"}} 1"#
            ),
        )?;
    }
    contains(
        &metrics,
        r#"caxton_external_call_duration_seconds_count{kind="http"} 2"#,
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_without_a_majority_makes_no_call_for_a_message_that_it_cannot_commit() -> Result<()>
{
    let (mut home, server) = (Home::new(binary())?, Server::start().await?);
    configure(&mut home, &server, "")?;
    let nodes = three_nodes(&home)?;
    let deploy = format!(
        "caxton agent deploy demo:script --name one --right 'http {}/*'",
        server.url()
    );
    succeed(&home, &deploy)?;
    let fetch = SendMessage {
        wait_ms: Some(1_000),
        ..durable(
            "one",
            "request",
            &format!("fetch GET {}/small", server.url()),
        )
    };
    let first = Operator {
        client: home.client()?,
    };
    first.ask(fetch.clone()).await?;
    let name = first.agent("one").await?.node;
    let leader = ["node-2", "node-3"]
        .iter()
        .position(|other| *other == name)
        .map_or(0, |at| at + 1);
    let operator = Operator {
        client: home.client_of(Some(if leader == 0 { "dev" } else { &name }))?,
    };
    let others = || nodes.iter().enumerate().filter(|(at, _)| *at != leader);
    others().try_for_each(|(_, node)| node.signal(Signal::STOP))?;
    let unanswered = operator.send(&fetch, None).await;
    let calls = server.received().len();
    others().try_for_each(|(_, node)| node.signal(Signal::CONT))?;
    assert_eq!((unanswered.unwrap_err().status, calls), (Some(504), 1));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn partition_returns_to_its_node_only_after_a_call_has_ended() -> Result<()> {
    let (mut home, server) = (Home::new(binary())?, Server::start().await?);
    configure(&mut home, &server, "")?;
    let _nodes = three_nodes(&home)?;
    let operator = Operator {
        client: home.client()?,
    };
    let sh = |line: &str| succeed(&home, &format!("set -e; {line}"));
    sh("caxton cluster status --wait healthy")?;
    // Two agents of one node, in different partitions.
    let mut by_node = BTreeMap::<_, BTreeMap<_, _>>::new();
    let placements = ["", "--node node-1,node-2,node-3"].into_iter().cycle();
    let mut names = (0..40)
        .map(|number| format!("user-{number}"))
        .zip(placements);
    let (node, [caller, idle]) = loop {
        let (name, placement) = names.next().context("no node leads two partitions")?;
        sh(&format!(
            "caxton agent deploy demo:script --name {name} {placement} --right 'http {}/*'",
            server.url()
        ))?;
        let agent = operator.agent(&name).await?;
        let own = by_node.entry(agent.node.clone()).or_default();
        own.insert(agent.partition, name);
        // In the order in which partitions are handed over.
        if let Ok(pair) = <[String; 2]>::try_from(own.values().cloned().collect::<Vec<_>>()) {
            break (agent.node, pair);
        }
    };
    let has_returned = async |agent: &str| {
        let is_back = async || {
            Ok(operator
                .agent(agent)
                .await
                .is_ok_and(|agent| agent.node == node)
                .then_some(()))
        };
        until("the return", is_back).await
    };
    sh(&format!("caxton cluster drain {node}"))?;
    let call = operator.ask(message(
        &caller,
        "request",
        &format!("fetch GET {}/wait", server.url()),
    ));
    let undo = async {
        server.until_waiting(1).await?;
        sh(&format!("caxton cluster drain {node} --undo"))?;
        has_returned(&idle).await?;
        assert_ne!(operator.agent(&caller).await?.node, node);
        server.release();
        anyhow::Ok(())
    };
    let (reply, ()) = tokio::try_join!(call, undo)?;
    ensure!(reply.starts_with("200 "), "{reply}");
    has_returned(&caller).await
}

#[tokio::test(flavor = "multi_thread")]
async fn private_address_is_open_only_to_the_tenant_that_it_is_listed_for() -> Result<()> {
    let Site {
        mut home,
        node,
        server,
        ..
    } = Site::start().await?;
    node.stop()?;
    home.set(
        "CAXTON_EGRESS_ALLOW_PRIVATE",
        format!("{}@acme", server.address),
    );
    let node = home.start_node(&[])?;
    let operator = Operator {
        client: home.client()?,
    };
    let site = Site {
        home,
        node,
        operator,
        server,
    };
    for (agent, expected) in [
        ("acme/one", "200"),
        ("bank/one", "does not allow for this tenant"),
    ] {
        site.deploy(agent, "")?;
        site.expect(agent, "fetch GET URL/echo", expected).await?;
    }
    assert_eq!(site.server.received().len(), 1);
    Ok(())
}
