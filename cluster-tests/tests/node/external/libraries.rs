//! Requests with the node's key, as the libraries of providers make them. `.ci/libraries` has the libraries themselves.

use anyhow::Result;
use caxton_cluster_tests::operator::until;

use super::{contains, models::with_model};

/// The host is never resolved.
fn request(path: &str, model: &str, fields: &str) -> String {
    format!(
        "header authorization Bearer caxton-models\nfetch POST https://provider.invalid/v1/{path} {{\"model\": \"{model}\", {fields}}}"
    )
}

fn chat(model: &str, text: &str) -> String {
    request(
        "chat/completions",
        model,
        &format!(r#""messages": [{{"role": "user", "content": "{text}"}}]"#),
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn library_reaches_a_model_under_its_right_and_budget() -> Result<()> {
    let site = with_model("", "--max-tokens 50 --agent-calls 6").await?;
    site.sh("caxton model add another --provider openai --url URL --model tiny")?;
    let messages = r#""messages": [{"role": "user", "content": "hello"}]"#;
    for (script, output) in [
        (chat("default", "hello"), r#""content":"answer is hello""#),
        (chat("tiny", "leak"), "Bearer [masked]"),
        (
            request("responses", "tiny", r#""input": "hello""#),
            r#""text":"answer is hello""#,
        ),
        (
            request(
                "messages",
                "tiny",
                &format!(r#"{messages}, "stream": true"#),
            ),
            "event: message_stop",
        ),
        (
            request("messages", "tiny", messages).replace("fetch", "wasi"),
            r#""stop_reason":"end_turn""#,
        ),
        (
            chat("another", "hello"),
            "the agent has no right `model default#another`",
        ),
        (chat("gpt", "hello"), "The agent may use: default"),
        (
            request("files", "tiny", messages),
            "other requests need a secret",
        ),
        (
            chat("default", "hello").replace("caxton-models", "other"),
            "error denied",
        ),
        (chat("default", "hello"), "200 {"),
        (chat("default", "hello"), "429 {"),
    ] {
        site.expect("one", &script, output).await?;
    }
    let received = site.server.received();
    assert_eq!(received.len(), 6);
    for request in received {
        assert_eq!(
            (request.path(), request.header("authorization")),
            ("/v1/chat/completions", "Bearer model-key-1")
        );
        contains(&request.body, r#""max_tokens":50"#)?;
    }
    contains(
        &site.sh("caxton model show default")?,
        "one: 6 of 6 calls, 90 tokens",
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn call_of_a_library_is_approved_retried_and_journaled_as_that_of_a_model() -> Result<()> {
    let site = with_model("", "").await?;
    let rule = r#"@id("held") @approval forbid (principal, action == Action::"execute", resource == Model::"default/default");"#;
    std::fs::write(site.home.path().join("held.cedar"), rule)?;
    std::fs::write(
        site.home.path().join("script"),
        chat("tiny", "hello") + "\npromise paid",
    )?;
    site.sh("caxton policy apply held.cedar; caxton agent deploy demo:script --name job --journal --right 'model default'")?;
    site.expect(
        "one",
        &chat("tiny", "hello"),
        "model default needs an approval",
    )
    .await?;
    site.server.refuse_next(1, 503, 0);
    let run = site.sh(
        "caxton message send --to job --content-file script --delivery at-least-once --jq .message",
    )?;
    let run = run.trim();
    let held = until("the approval", async || {
        Ok(site
            .sh("caxton approval list --jq '.items[].id'")?
            .lines()
            .next()
            .map(str::to_owned))
    })
    .await?;
    contains(
        &site.sh(&format!("caxton approval show {held} --jq .content"))?,
        r#""content": "hello""#,
    )?;
    assert_eq!(site.server.received().len(), 0);
    site.sh(&format!("caxton approval approve {held} --yes"))?;
    let shown = format!("caxton run show {run} --jq '[.steps[0].target, .waits_for[0]]'");
    until("the promise", async || {
        Ok(site.sh(&shown)?.contains("promise paid").then_some(()))
    })
    .await?;
    contains(&site.sh(&shown)?, "model tiny")?;
    let site = site.restart("")?;
    contains(
        &site.sh(&format!(
            "caxton run resolve {run} paid --content yes; caxton run wait {run}"
        ))?,
        "answer is hello",
    )?;
    assert_eq!(site.server.received().len(), 2);
    Ok(())
}
