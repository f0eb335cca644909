//! Streams of runs: clients that reconnect, through other nodes and after kills.

use std::{io::Read as _, process::Stdio, time::Duration};

use anyhow::{Context as _, Result, ensure};
use caxton_api::{
    paths,
    types::{ReplyEvent, Run, SendMessage, Sent, Trace},
};
use caxton_cli::client::{Client, Request, sse::Events};
use caxton_cluster_tests::{
    Home, NodeProcess,
    operator::{durable, until},
};
use caxton_testing::rounds;
use rustix::process::Signal;
use tokio::time::timeout;

use super::{
    configure, contains,
    runs::{site, until_calls},
    server::Server,
};
use crate::node::{
    binary,
    shell::{succeed, three_nodes},
};

/// The first part is stored with the result of the first call. In the second one, the model writes `The ` and waits.
const SCRIPT: &str = "part-now a\nmodel default hello\nmodel-stream default please wait\npart !";
const REST: &str = "answer is please wait!";
const EVENT_TIMEOUT: Duration = Duration::from_secs(90);

fn post(script: &str) -> Result<Request> {
    post_to("job", script)
}

fn post_to(agent: &str, script: &str) -> Result<Request> {
    let message = SendMessage {
        // The maximum, because it covers the whole stream. `EVENT_TIMEOUT` ends a test that hangs.
        wait_ms: Some(600_000),
        ..durable(agent, "request", script)
    };
    let request = Request::new("POST".parse()?, paths::REPLY_STREAM).json(&message)?;
    Ok(request.header_if("idempotency-key", Some(agent.to_owned())))
}

fn get(run: &str) -> Request {
    Request::get(paths::fill(paths::RUN_STREAM, &[run]))
}

struct Stream {
    events: Events,
    last_id: Option<String>,
    run: String,
    sent: Option<Sent>,
}

impl Stream {
    async fn open(client: &Client, request: Request, last_id: Option<String>) -> Result<Self> {
        let events = client
            .stream(request.header_if("last-event-id", last_id.clone()))
            .await?;
        Ok(Self {
            events,
            last_id,
            run: String::new(),
            sent: None,
        })
    }

    /// Reads so many events, or up to the result. A reset is shown as `<KEEP>`.
    async fn read(&mut self, count: usize) -> Result<String> {
        let mut text = String::new();
        for _ in 0..count {
            let event = timeout(EVENT_TIMEOUT, self.events.next())
                .await??
                .context("no result")?;
            let data: ReplyEvent = serde_json::from_str(&event.data)?;
            let kind = if data.reset.is_some() {
                "reset"
            } else {
                "reply"
            };
            ensure!(
                data.problem.is_none() && event.kind.as_deref() == Some(kind),
                "{event:?}"
            );
            (self.last_id, self.sent) = (event.id, data.sent);
            text.extend(data.reset.map(|reset| format!("<{}>", reset.keep)));
            if let Some(part) = data.part {
                text.extend(part.content);
                self.run = part.in_reply_to.unwrap_or_default();
            }
            if self.sent.is_some() {
                break;
            }
        }
        Ok(text)
    }

    async fn rest(&mut self) -> Result<String> {
        self.read(usize::MAX).await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn client_that_reconnects_gets_every_part_once_also_after_the_end() -> Result<()> {
    let site = site("").await?;
    let client = &site.operator.client;
    let mut first = Stream::open(client, post(SCRIPT)?, None).await?;
    assert_eq!(first.read(1).await?, "a");
    let Stream {
        events,
        last_id,
        run,
        ..
    } = first;
    drop(events);
    let mut resumed = Vec::new();
    for request in [get(&run), post(SCRIPT)?] {
        let mut stream = Stream::open(client, request, last_id.clone()).await?;
        assert_eq!(stream.read(1).await?, "The ");
        resumed.push(stream);
    }
    site.server.release();
    for mut stream in resumed {
        assert_eq!(stream.rest().await?, REST);
        let reply = stream.sent.and_then(|sent| sent.answer?.content);
        contains(&reply.context("no reply")?, "10+5 tokens")?;
    }
    for request in [get(&run), post(SCRIPT)?] {
        let mut whole = Stream::open(client, request.clone(), None).await?;
        assert_eq!(whole.rest().await?, format!("aThe {REST}"));
        let mut nothing = Stream::open(client, request.clone(), whole.last_id).await?;
        assert_eq!(nothing.rest().await?, "");
        let malformed = request.header_if("last-event-id", Some("x".to_owned()));
        assert_eq!(
            client.stream(malformed).await.unwrap_err().status,
            Some(400)
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn kill_resets_only_the_parts_of_the_repeated_call() -> Result<()> {
    let mut site = site("").await?;
    let mut first = Stream::open(&site.operator.client, post(SCRIPT)?, None).await?;
    assert_eq!(first.read(2).await?, "aThe ");
    site.node.kill()?;
    site.node = site.home.start_node(&[])?;
    site.server.release();
    let mut second = Stream::open(&site.home.client()?, post(SCRIPT)?, first.last_id).await?;
    assert_eq!(second.rest().await?, format!("<1>The {REST}"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn command_resumes_after_a_kill_and_prints_equal_text_once() -> Result<()> {
    let mut site = site("").await?;
    let words =
        "message send --to job --delivery at-least-once --stream -q --timeout 90s --content";
    let mut command = site
        .home
        .command(words.split(' ').chain([SCRIPT]))
        .stdout(Stdio::piped())
        .spawn()?;
    let (mut output, mut rest) = (command.stdout.take().context("no output")?, String::new());
    output.read_exact(&mut [0; "aThe ".len()])?;
    site.node.kill()?;
    site.node = site.home.start_node(&[])?;
    site.server.release();
    output.read_to_string(&mut rest)?;
    ensure!(
        command.wait()?.success() && rest.starts_with(REST),
        "{rest}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn long_answer_of_a_model_arrives_whole_with_default_limits() -> Result<()> {
    let site = site("").await?;
    let pieces = rounds::few_or_all(6_000_u32, 32_000);
    let request = post(&format!("model-stream default count to {pieces}\ncheck"))?;
    let mut stream = Stream::open(&site.operator.client, request, None).await?;
    let text = stream.rest().await?;
    let numbers = Vec::from_iter((1..=pieces).map(|number| number.to_string())).join(" ");
    let expected = format!("The {numbers} answer is count to {pieces}");
    let reply = stream.sent.and_then(|sent| sent.answer?.content);
    let reply = reply.unwrap_or_default();
    ensure!(
        text == expected && reply.starts_with(&expected),
        "the parts have {} of {} bytes, and the reply begins with: {reply:.200}",
        text.len(),
        expected.len()
    );
    assert_eq!(site.paths().len(), 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn run_that_wakes_causes_no_reset() -> Result<()> {
    let site = site("").await?;
    let request = post("part-now a\nnap 1500\npart-now b")?;
    assert_eq!(
        Stream::open(&site.operator.client, request, None)
            .await?
            .rest()
            .await?,
        "ab"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn stream_resumes_through_every_node_and_continues_over_a_failover() -> Result<()> {
    let (mut home, server) = (Home::new(binary())?, Server::start().await?);
    configure(&mut home, &server, "")?;
    let (mut nodes, url) = (Vec::from(three_nodes(&home)?), server.url());
    succeed(
        &home,
        &format!("caxton model add default --provider openai --url {url}"),
    )?;
    succeed(
        &home,
        "caxton agent deploy demo:script --name job --journal --right 'model default' && caxton cluster status --wait healthy",
    )?;
    let mut first = Stream::open(&home.client()?, post(SCRIPT)?, None).await?;
    assert_eq!(first.read(1).await?, "a");
    let (contexts, mut streams) = (["dev", "node-2", "node-3"], Vec::new());
    for context in contexts {
        let client = home.client_of(Some(context))?;
        let mut of_run = Stream::open(&client, get(&first.run), first.last_id.clone()).await?;
        assert_eq!(of_run.read(1).await?, "The ");
        let mut repeated = Stream::open(&client, post(SCRIPT)?, None).await?;
        assert_eq!(repeated.read(2).await?, "aThe ");
        streams.push(repeated);
    }
    let shown = succeed(&home, "caxton agent show job --jq .node")?;
    let leader = contexts
        .iter()
        .position(|name| shown.contains(name))
        .unwrap_or(0);
    nodes.remove(leader).kill()?;
    streams.remove(leader);
    server.release();
    for mut stream in streams {
        assert_eq!(stream.rest().await?, format!("<1>The {REST}"));
    }
    Ok(())
}

/// Three nodes with the model `default`, and the agent `job` without a journal.
async fn without_journal() -> Result<(Home, Server, Vec<NodeProcess>)> {
    let (mut home, server) = (Home::new(binary())?, Server::start().await?);
    configure(&mut home, &server, "")?;
    let (nodes, url) = (Vec::from(three_nodes(&home)?), server.url());
    succeed(
        &home,
        &format!("caxton model add default --provider openai --url {url}"),
    )?;
    succeed(
        &home,
        "caxton agent deploy demo:script --name job --no-journal --right 'model default' && caxton cluster status --wait healthy",
    )?;
    Ok((home, server, nodes))
}

#[tokio::test(flavor = "multi_thread")]
async fn attempt_without_a_journal_withdraws_the_parts_of_earlier_ones() -> Result<()> {
    let (home, server, _nodes) = without_journal().await?;
    let post = |script: &str| {
        let message = SendMessage {
            wait_ms: Some(600_000),
            ..durable("job", "request", script)
        };
        Request::new("POST".parse()?, paths::REPLY_STREAM)
            .json(&message)
            .context("no request")
    };
    let again = "part-now a\nmodel default hello\nif-error trap\npart-now b\npart c";
    let only_first = "model default hello\nif-error part-now a\nif-error trap";
    let only_second = "model default hello\nif-error trap\npart-now a";
    for context in ["dev", "node-2", "node-3"] {
        let client = home.client_of(Some(context))?;
        for (script, expected) in [(again, "a<0>abc"), (only_first, "a<0>"), (only_second, "a")] {
            server.refuse_next(1, 400, 0);
            let mut stream = Stream::open(&client, post(script)?, None).await?;
            assert_eq!(stream.rest().await?, expected, "through {context}");
        }
    }

    server.refuse_next(1, 400, 0);
    let printed = succeed(
        &home,
        &format!("caxton message send --to job --stream -q --content '{again}\nsay abc' 2>&1"),
    )?;
    ensure!(printed.starts_with("abc"), "{printed}");

    let interrupted = post("part-now a\nmodel default please wait\npart-now b")?;
    let mut stream = Stream::open(&home.client()?, interrupted, None).await?;
    server.until_waiting(1).await?;
    succeed(&home, "caxton agent stop job")?;
    server.until_waiting(0).await?;
    server.release();
    succeed(&home, "caxton agent start job")?;
    assert_eq!(stream.rest().await?, "a<0>ab");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn stream_without_a_journal_fails_if_it_has_missed_the_start_of_a_new_leader() -> Result<()> {
    let (home, server, nodes) = without_journal().await?;
    // The client's node leads nothing, and is paused while the agent moves between the other two.
    succeed(&home, "caxton cluster drain node-3")?;
    let leader = succeed(&home, "caxton agent show job --jq .node")?;
    let request = post("part-now a\nmodel default please wait\npart-now b")?;
    let mut stream = Stream::open(&home.client_of(Some("node-3"))?, request, None).await?;
    assert_eq!(stream.read(1).await?, "a");
    server.until_waiting(1).await?;
    let paused = nodes.last().context("no node")?;
    paused.signal(Signal::STOP)?;
    succeed(&home, &format!("caxton cluster drain {}", leader.trim()))?;
    until_calls(&server, 2).await?;
    server.release();
    paused.signal(Signal::CONT)?;
    let error = stream.rest().await.unwrap_err();
    contains(&error.to_string(), "another node has taken over")
}

/// Such a run has no record until its end is committed, which is about when the next request arrives.
#[tokio::test(flavor = "multi_thread")]
async fn run_that_fails_before_its_first_call_is_found_at_once() -> Result<()> {
    let home = Home::new(binary())?;
    let _nodes = three_nodes(&home)?;
    succeed(
        &home,
        "caxton agent deploy demo:script --name job --journal --entities && caxton cluster status --wait healthy",
    )?;
    let client = home.client()?;
    for number in 0..40 {
        let message = durable(&format!("default/job/{number}"), "request", "fail no");
        let request = Request::new("POST".parse()?, paths::MESSAGES).json(&message)?;
        let sent: Sent = client.call(request).await?;
        let run: Run = client
            .call(Request::get(paths::fill(paths::RUN, &[&sent.message])))
            .await?;
        assert_eq!(run.id, sent.message);
    }
    Ok(())
}

/// More than the 32 streams between two nodes, and than the 64 other streams of a node.
#[tokio::test(flavor = "multi_thread")]
async fn many_streams_of_a_waiting_run_pass_through_another_node() -> Result<()> {
    let home = Home::new(binary())?;
    let _nodes = three_nodes(&home)?;
    succeed(
        &home,
        "caxton agent deploy demo:script --name job --journal --node node-2 && caxton cluster status --wait healthy",
    )?;
    let (client, mut streams) = (home.client()?, Vec::new());
    for _ in 0..rounds::few_or_all(70, 120) {
        let opened = Stream::open(&client, post("part-now a\npromise go\npart-now b")?, None);
        let mut stream = timeout(EVENT_TIMEOUT, opened).await??;
        assert_eq!(stream.read(1).await?, "a");
        streams.push(stream);
    }
    let run = &streams.first().context("no stream")?.run;
    succeed(&home, &format!("caxton run resolve {run} go --content yes"))?;
    for mut stream in streams {
        assert_eq!(stream.rest().await?, "b");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn stream_is_one_row_of_its_trace() -> Result<()> {
    let site = site("").await?;
    let client = &site.operator.client;
    site.deploy("plain", "--right 'model default'")?;
    for agent in ["job", "plain"] {
        let request = post_to(agent, "model-stream default many\npart a\npart b")?;
        let mut stream = Stream::open(client, request, None).await?;
        assert_eq!(stream.rest().await?.matches("long").count(), 200);
        let path = paths::fill(paths::TRACE, &[&stream.sent.context("no result")?.trace]);
        let rows = until("the reply in the trace", async || {
            let trace = client.call::<Trace>(Request::get(&path)).await.ok();
            Ok(trace
                .map(|trace| trace.messages)
                .filter(|rows| rows.iter().any(|row| row.performative == "inform")))
        })
        .await?;
        assert_eq!(
            rows.iter()
                .filter(|row| row.performative == "agree")
                .count(),
            1,
            "{agent}"
        );
    }
    Ok(())
}
