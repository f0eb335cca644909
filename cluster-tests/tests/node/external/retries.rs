//! The node repeats calls that a server has refused for the moment.

use anyhow::Result;
use caxton_cluster_tests::operator::until;

use super::{
    contains,
    runs::{RIGHTS, site},
};

#[tokio::test(flavor = "multi_thread")]
async fn models_are_retried_by_default_and_other_calls_only_by_their_setting() -> Result<()> {
    let site = site("").await?;
    site.deploy("plain", &format!("{RIGHTS} --limit model_retries=0"))?;
    site.deploy(
        "all",
        &format!("{RIGHTS} --limit call_retries=2 --limit model_retries=1"),
    )?;
    let (model, post, tool) = (
        "model default a",
        "fetch POST URL/small",
        r#"tool math/add {"a": 1, "b": 2}"#,
    );
    for (agent, script, (refusals, status, retry_after), requests, output) in [
        ("job", model, (2, 429, 0), 3, "answer is a"),
        (
            "job",
            "model-stream default a",
            (1, 500, 0),
            2,
            "answer is a",
        ),
        ("job", model, (1, 400, 0), 1, "error invalid"),
        ("job", model, (1, 402, 0), 1, "error quota"),
        ("job", model, (1, 429, 3_600), 1, "error busy"),
        ("job", post, (1, 503, 0), 1, "503 refused"),
        ("job", tool, (1, 503, 0), 1, "error failed"),
        ("plain", model, (1, 429, 0), 1, "error busy"),
        ("all", model, (2, 429, 0), 2, "error busy"),
        ("all", post, (2, 503, 0), 3, "200 small"),
        ("all", "wasi POST URL/small", (3, 429, 0), 3, "429 refused"),
        ("all", post, (1, 404, 0), 1, "404 refused"),
        ("all", tool, (1, 502, 0), 2, r#""text":"3""#),
    ] {
        let before = site.server.calls().len();
        site.server.refuse_next(refusals, status, retry_after);
        site.expect(agent, script, output).await?;
        let calls = site.server.calls().split_off(before);
        assert_eq!(calls.len(), requests, "{agent}: {script}: {status}");
        assert!(calls.iter().all(|call| call.key() == calls[0].key()));
    }
    let error = r#"{"jsonrpc":"2.0","id":1,"error":{"code":-32000,"message":"overloaded"}}"#;
    let (sum, reported) = (r#""text":"3""#, "server reports: overloaded");
    for (agent, status, retry_after, requests, output) in [
        ("all", 429, 0, 2, sum),
        ("all", 503, 0, 2, sum),
        ("all", 429, 3_600, 1, reported),
        ("all", 400, 0, 1, reported),
        ("job", 503, 0, 1, reported),
    ] {
        let before = site.server.calls().len();
        site.server.refuse_next_with(1, status, retry_after, error);
        site.expect(agent, tool, output).await?;
        let made = site.server.calls().len() - before;
        assert_eq!(made, requests, "{agent}: {status}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn run_that_exhausts_its_retries_fails_and_is_a_dead_letter() -> Result<()> {
    let site = site("").await?;
    site.deploy("job", &format!("{RIGHTS} --limit model_retries=2"))?;
    site.server.refuse_next(3, 429, 0);
    let id = site.begin("job", "model default a\ncheck").await?;
    let run = site.until_state(&id, "failed").await?;
    assert_eq!(run.steps[0].state, "failed");
    contains(&run.reason.unwrap_or_default(), "busy")?;
    let letter = until("a dead letter", async || {
        Ok(site.operator.dead_letters().await?.pop())
    })
    .await?;
    assert_eq!(letter.message, id);
    assert_eq!(letter.fault, "failed");
    assert_eq!(site.paths().len(), 3);
    Ok(())
}
