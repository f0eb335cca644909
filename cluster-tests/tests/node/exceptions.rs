//! The text of an exception: in the agent's log and in the deployer's error, but not with the sender of the message.

use anyhow::{Context as _, Result};
use caxton_api::{
    paths,
    types::{LogLine, SendMessage},
};
use caxton_cli::client::Request;
use caxton_cluster_tests::{
    guest::{NOTHING, exception},
    operator::message,
};

use crate::node::node;

const TEXT: &str = "Traceback:\n  app.py, line 7, in price_of\nKeyError: 'apple'";

#[tokio::test(flavor = "multi_thread")]
async fn deployer_reads_the_exception_of_a_failed_trial() -> Result<()> {
    let (_home, _node, operator) = node()?;
    let program = operator.upload(exception(TEXT, "")?).await?;
    let refused = operator.run("desk", &program).await.unwrap_err();
    assert_eq!(refused.code, "CX0414");
    let refused = format!("{refused:?}");
    for part in ["app.py, line 7", "KeyError: 'apple'", "in `raise`"] {
        assert!(refused.contains(part), "{part}: {refused}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn exception_is_in_the_agents_log_and_not_in_answers_traces_or_dead_letters() -> Result<()> {
    let (_home, _node, operator) = node()?;
    // The health message is a query.
    let healthy = format!(
        "(if (i32.eq (i32.load8_u offset=8 (local.get $m)) (i32.const 1)) (then (return {NOTHING})))"
    );
    let program = operator.upload(exception(TEXT, &healthy)?).await?;
    operator.run("desk", &program).await?;
    let waiting = SendMessage {
        wait_ms: Some(60_000),
        ..message("desk", "request", "an order")
    };
    let sent = operator.send(&waiting, None).await?;
    let answer = sent.answer.context("no answer")?;
    assert_eq!(answer.performative, "failure");
    let letters = operator.dead_letters().await?;
    let trace = Request::get(paths::fill(paths::TRACE, &[&sent.trace]));
    let trace: serde_json::Value = operator.client.call(trace).await?;
    for public in [
        format!("{answer:?}"),
        format!("{letters:?}"),
        trace.to_string(),
    ] {
        assert!(public.contains("trap"), "{public}");
        assert!(!public.contains("apple"), "{public}");
    }
    let path = paths::fill(paths::AGENT_LOGS, &["default", "desk"]);
    let lines: Vec<LogLine> = operator.client.list(Request::get(path), 1_000).await?;
    let lines = format!("{lines:?}");
    for part in [
        "app.py, line 7",
        "KeyError: 'apple'",
        "unreachable code in `raise`",
    ] {
        assert!(lines.contains(part), "{part}: {lines}");
    }
    Ok(())
}
