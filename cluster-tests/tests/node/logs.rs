//! Logs of several agents: refused messages, filters, and the message that each line is about.

use std::fs;

use anyhow::{Context as _, Result};
use caxton_api::{
    paths,
    types::{Deployment, LogLine, Sent},
};
use caxton_cli::client::Request;
use caxton_cluster_tests::{
    guest::{NOTHING, echo, guest},
    operator::{Operator, message, until},
};
use serde_json::Value;

use crate::node::node;

/// Log lines that match a query.
async fn lines(operator: &Operator, query: &[(&str, &str)]) -> Result<Vec<LogLine>> {
    let all = Request::get(paths::LOGS);
    let request = query
        .iter()
        .fold(all, |request, (name, value)| request.query(name, value));
    Ok(operator.client.list(request, 1_000).await?)
}

/// Deploys agents that write one line, `text/plain`, for each request and answer it.
async fn deploy_writers(operator: &Operator, names: &[&str]) -> Result<()> {
    let body = format!(
        "(if (i32.eq (i32.load8_u offset=8 (local.get $m)) (i32.const 1)) (then (return {NOTHING})))
        (call $log (i32.const 1) (i32.const 2064) (i32.const 10))
        (call $reply (local.get $m) (i32.const 2064) (i32.const 4))"
    );
    let program = operator.upload(guest("", &body)?).await?;
    for name in names {
        operator.run(name, &program).await?;
    }
    Ok(())
}

async fn ask(operator: &Operator, agent: &str) -> Result<Sent> {
    let mut request = message(agent, "request", "x");
    request.wait_ms = Some(60_000);
    let sent = operator.send(&request, None).await?;
    sent.answer.as_ref().context("no answer")?;
    Ok(sent)
}

#[tokio::test(flavor = "multi_thread")]
async fn refused_message_is_in_the_log_of_its_sender() -> Result<()> {
    let (_home, _node, operator) = node()?;
    // It answers a call for proposals with `inform`, which contract-net does not allow.
    let deployment = Deployment {
        program: operator.upload(echo()?).await?,
        protocols: Some(vec!["contract-net".to_owned()]),
        ..Deployment::default()
    };
    operator.deploy("seller", &deployment).await?;
    let sent = operator.send(&message("seller", "cfp", "x"), None).await?;
    let line = until("the refusal is logged", async || {
        let found = lines(&operator, &[("trace", &sent.trace)]).await?;
        Ok(found.into_iter().next())
    })
    .await?;
    assert_eq!(line.agent.as_deref(), Some("default/seller"));
    assert_eq!(line.level, "node");
    let refused = line.message.context("the line names no message")?;
    assert_ne!(refused, sent.message, "the answer is refused, not the call");
    for part in ["inform to operator:admin", "illegal-act", &refused] {
        assert!(line.text.contains(part), "{part}: {}", line.text);
    }
    let seller = operator.agent("seller").await?;
    assert_eq!(seller.failed, 1);
    let error = seller.last_error.context("no last error")?;
    assert!(error.starts_with("illegal-act"), "{error}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn log_lines_of_several_agents_are_filtered_by_message_level_text_and_time() -> Result<()> {
    let (home, _node, operator) = node()?;
    deploy_writers(&operator, &["one", "two"]).await?;
    let first = ask(&operator, "one").await?;
    let second = ask(&operator, "two").await?;
    let found = async |query: &[(&str, &str)]| -> Result<Vec<String>> {
        let found = lines(&operator, query).await?;
        let agents = found.into_iter().map(|line| line.agent.unwrap_or_default());
        Ok(agents.collect())
    };
    let (one, two) = ("default/one".to_owned(), "default/two".to_owned());
    let both = [one.clone(), two.clone()];
    assert_eq!(found(&[("tenant", "default")]).await?, both);
    assert_eq!(
        found(&[("agent", "one,two"), ("text", "plain")]).await?,
        both
    );
    assert_eq!(found(&[("agent", "two")]).await?, both[1..]);
    assert_eq!(found(&[("message", &first.message)]).await?, [one]);
    assert_eq!(found(&[("trace", &second.trace[..20])]).await?, both[1..]);
    assert_eq!(found(&[("tail", "1")]).await?, [two]);
    for none in [
        ("tenant", "acme"),
        ("level", "warn"),
        ("text", "absent"),
        ("since", "2999-01-01T00:00:00Z"),
    ] {
        assert!(found(&[none]).await?.is_empty(), "{none:?}");
    }
    for (wrong, status) in [
        (("message", "msg_"), 422),
        (("level", "loud"), 422),
        (("since", "soon"), 422),
        (("agent", "absent"), 404),
    ] {
        let request = Request::get(paths::LOGS).query(wrong.0, wrong.1);
        let refused = operator.client.list::<LogLine>(request, 10).await;
        assert_eq!(refused.unwrap_err().status, Some(status), "{wrong:?}");
    }

    let shown = home.run(["agent", "logs", "--message", &first.message, "-o", "ndjson"])?;
    let shown = shown.expect(0)?.json()?;
    assert_eq!(shown["agent"], "default/one");
    assert_eq!(shown["message"], first.message.as_str());
    let table = home.run(["agent", "logs", "one", "two"])?.expect(0)?.text();
    assert_eq!(table.lines().count(), 2, "{table}");
    assert!(table.contains("two           text/plain"), "{table}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn stream_of_log_lines_contains_new_lines_of_all_agents_that_match() -> Result<()> {
    let (_home, _node, operator) = node()?;
    deploy_writers(&operator, &["one", "two"]).await?;
    ask(&operator, "one").await?;
    let request = Request::get(paths::LOGS_STREAM)
        .query("agent", "one,two")
        .query("level", "info");
    let mut events = operator.client.stream(request).await?;
    let mut next = async || -> Result<(String, String)> {
        let event = events.next().await?.context("the stream ended")?;
        let line: Value = serde_json::from_str(&event.data)?;
        let text = |name: &str| line[name].as_str().unwrap_or_default().to_owned();
        Ok((text("agent"), text("message")))
    };
    let (stored, _) = next().await?;
    assert_eq!(stored, "default/one");
    let sent = ask(&operator, "two").await?;
    assert_eq!(next().await?, ("default/two".to_owned(), sent.message));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn log_lines_of_a_denied_agent_are_left_out_of_searches_and_streams() -> Result<()> {
    let (home, _node, operator) = node()?;
    deploy_writers(&operator, &["one", "two"]).await?;
    ask(&operator, "one").await?;
    ask(&operator, "two").await?;
    let file = home.path().join("closed.cedar");
    let closed = "@id(\"closed\") forbid (principal is Operator, action == Action::\"logs\", resource == Agent::\"default/one\");\n";
    fs::write(&file, closed)?;
    let file = file.to_str().context("a path that is not UTF-8")?;
    home.run(["policy", "apply", file])?.expect(0)?;
    let tenant = [("tenant", "default")];
    for query in [&tenant[..0], &tenant[..]] {
        let found = lines(&operator, query).await?;
        let agents: Vec<_> = found.into_iter().filter_map(|line| line.agent).collect();
        assert_eq!(agents, ["default/two"], "{query:?}");
    }
    let request = Request::get(paths::LOGS_STREAM).query("tenant", "default");
    let mut events = operator.client.stream(request).await?;
    ask(&operator, "one").await?;
    let last = ask(&operator, "two").await?;
    let mut messages = Vec::new();
    while messages.last() != Some(&last.message) {
        let event = events.next().await?.context("the stream ended")?;
        let line: LogLine = serde_json::from_str(&event.data)?;
        assert_eq!(line.agent.as_deref(), Some("default/two"));
        messages.push(line.message.context("a line without a message")?);
    }
    assert_eq!(messages.len(), 2, "{messages:?}");
    Ok(())
}
