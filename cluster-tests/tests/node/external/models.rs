//! Programs that call a model, and `demo:assistant`.

use std::io::Read as _;

use anyhow::{Context as _, Result};
use caxton_cluster_tests::{Home, clock::home_with_clock, operator::message};
use futures_util::future::try_join_all;

use super::{Site, contains};
use crate::node::{binary, shell::succeed};

pub(super) async fn with_model(settings: &str, flags: &str) -> Result<Site> {
    let site = Site::with(settings).await?;
    site.sh("echo model-key-1 | caxton secret set key --stdin --host URL")?;
    site.sh(&format!(
        "caxton model add default --provider openai --url URL --model tiny --secret key {flags}"
    ))?;
    site.sh("for name in one two; do caxton agent deploy demo:script --name $name --right 'model default'; done")?;
    Ok(site)
}

#[tokio::test(flavor = "multi_thread")]
async fn model_is_called_with_a_key_that_the_program_cannot_use() -> Result<()> {
    let site = with_model("", "--max-tokens 50").await?;
    site.expect(
        "one",
        "model default hello",
        "answer is hello (end, 10+5 tokens)",
    )
    .await?;
    let arrived = site.server.last()?;
    assert_eq!(arrived.header("authorization"), "Bearer model-key-1");
    contains(&arrived.body, r#""max_tokens":50"#)?;
    contains(&arrived.body, r#""model":"tiny""#)?;
    site.sh("caxton model add other --provider openai --url URL")?;
    for (script, output) in [
        ("model default leak", "Bearer [masked]"),
        (
            "model default refuse",
            "error denied: the model's server answers 401 Unauthorized: wrong key Bearer [masked]",
        ),
        (
            "model other hello",
            "error denied: the agent has no right `model default#other`",
        ),
        ("placeholder key", "is not granted"),
        ("fetch GET URL/small", "error denied"),
    ] {
        site.expect("one", script, output).await?;
    }
    site.refuses(
        "caxton model add default --url https://elsewhere.test",
        "secret `default/key` is not bound to `https://elsewhere.test`",
    )?;
    site.refuses(
        "caxton model add other --provider ollama --dry-run",
        "another provider needs its `url` too",
    )?;
    site.sh("echo model-key-2 | caxton secret set key --stdin --host elsewhere.test")?;
    site.expect("one", "model default hello", "is no longer bound to `URL`")
        .await?;
    contains(
        &site.sh("caxton api GET /metrics")?,
        r#"caxton_model_tokens_total{model="default/default",direction="input"} 20"#,
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn options_reach_the_provider_with_the_next_prompt_only() -> Result<()> {
    let site = with_model("", "").await?;
    let options = r#"model-options none data:image/png;base64,AA== {"required":["item"]}"#;
    for call in ["model default a", "start model-stream default a\nall"] {
        site.expect("one", &format!("{options}\n{call}"), "(end")
            .await?;
        let body = site.server.last()?.body;
        contains(&body, r#""url":"data:image/png;base64,AA==""#)?;
        contains(&body, r#""schema":{"required":["item"]}"#)?;
    }
    site.expect("one", &format!("{options}\ntools"), "").await?;
    for script in [String::new(), format!("{options}\nmodel default a\n")] {
        site.expect("one", &format!("{script}model default b"), "answer is b")
            .await?;
        assert!(!site.server.last()?.body.contains("schema"));
    }
    for (options, error) in [
        (
            "auto https://example.test/a.png {}",
            "an image must be in the request",
        ),
        (
            "auto data:text/plain;base64,AA== {}",
            "an image needs a type",
        ),
        ("auto data:image/png;base64,!! {}", "an image needs a type"),
        ("auto data:image/png;base64,AA== []", "is not a JSON object"),
        (
            "required data:image/png;base64,AA== {}",
            "needs that tool in the prompt",
        ),
    ] {
        let script = format!("model-options {options}\nmodel default a");
        site.expect("one", &script, error).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn embeddings_have_the_order_of_their_texts_and_need_the_right() -> Result<()> {
    let site = with_model("", "").await?;
    site.sh("caxton model add other --provider openai --url URL")?;
    for (script, output) in [
        ("embed default a b", "[1000, 500] [250, -4000]"),
        ("embed default a", "has not returned a vector for each text"),
        (
            "embed default",
            "error invalid: embeddings need 1 to 2048 texts",
        ),
        ("embed other a b", "error denied"),
    ] {
        site.expect("one", script, output).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn budgets_count_for_agent_and_tenant_and_outlast_a_restart() -> Result<()> {
    let site = with_model("", "--agent-calls 2 --tenant-tokens 47").await?;
    site.expect(
        "one",
        "model default refuse\nmodel default hello\nmodel default hello",
        "(end, 10+5 tokens) answer is hello",
    )
    .await?;
    let site = site.restart("")?;
    site.expect(
        "one",
        "model default hello",
        "error quota: the agent's budget for model `default` has 0 of 2 calls left today",
    )
    .await?;
    site.expect("two", "model default hello", "answer").await?;
    // 17 tokens were left, and the prompt has about 3.
    contains(&site.server.last()?.body, r#""max_tokens":14"#)?;
    site.expect("two", "model default hello", "the tenant's budget for model `default` has 2 of 47 tokens left today, and the prompt has about 3").await?;
    contains(
        &site.sh("caxton model show default")?,
        "3 calls, 45 of 47 tokens one: 2 of 2 calls, 30 tokens two: 1 of 2 calls, 15 tokens",
    )?;
    let changed = site.sh(
        "caxton model add default --tenant-tokens none --agent-tokens 900 --jq '[.tenant_budget, .agent_budget] | tojson'",
    )?;
    assert_eq!(changed, r#"[{},{"calls":2,"tokens":900}]"#);
    site.expect("two", "model default hello", "answer").await
}

#[tokio::test(flavor = "multi_thread")]
async fn budget_below_the_thinking_of_a_model_is_a_quota() -> Result<()> {
    let site = with_model(
        "",
        "--field thinking.budget_tokens=2000 --agent-tokens 2010",
    )
    .await?;
    site.expect("one", "model default hello", "answer").await?;
    let refusal = "error quota: the budget for model `default/default` leaves";
    site.expect("one", "model default hello", refusal).await
}

#[tokio::test(flavor = "multi_thread")]
async fn budget_of_today_outlasts_a_wrong_date() -> Result<()> {
    let Some((home, shift)) = home_with_clock(binary())? else {
        return Ok(());
    };
    let mut site = Site::in_home(home, "").await?;
    site.sh("caxton model add default --provider openai --url URL --agent-calls 1; caxton agent deploy demo:script --name one --right 'model *'")?;
    let today = || succeed(&Home::new(binary())?, "date -u +%F");
    let begun = today()?;
    for date in ["+0", "+3d"] {
        shift(date)?;
        site.expect("one", "model default hello", "answer").await?;
        // A stop commits the use.
        site = site.restart("")?;
    }
    shift("+0")?;
    let output = site.ask("one", "model default hello").await?;
    assert!(
        output.contains("has 0 of 1 calls left") || today()? != begun,
        "{output}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_at_the_same_time_cannot_spend_the_same_tokens() -> Result<()> {
    let site = with_model("", "--tenant-tokens 1000").await?;
    site.operator
        .send(
            &message("one", "request", "model default please wait"),
            None,
        )
        .await?;
    site.server.until_waiting(1).await?;
    site.expect("two", "model default hello", "has 0 of 1000 tokens left")
        .await?;
    site.server.release();
    site.ask("one", "say done").await?;
    site.expect("two", "model default hello", "answer").await
}

#[tokio::test(flavor = "multi_thread")]
async fn client_receives_pieces_while_the_model_still_writes() -> Result<()> {
    let site = with_model("isolation: process", "").await?;
    let words = [
        "message",
        "send",
        "--to",
        "one",
        "--content",
        "model-stream default please wait",
        "--stream",
        "-q",
    ];
    let mut client = site
        .home
        .command(words)
        .stdout(std::process::Stdio::piped())
        .spawn()?;
    let (mut output, mut first, mut rest) = (
        client.stdout.take().context("no output")?,
        [0; 4],
        String::new(),
    );
    output.read_exact(&mut first)?;
    assert_eq!(&first, b"The ");
    site.server.until_waiting(1).await?;
    site.server.release();
    output.read_to_string(&mut rest)?;
    client.wait()?;
    assert_eq!(rest.trim_end(), "answer is please wait (end, 10+5 tokens)");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn pieces_of_a_model_do_not_use_up_host_calls() -> Result<()> {
    for isolation in ["", "isolation: process"] {
        let site = with_model(&format!("limits: {{host_calls: 20}}\n{isolation}"), "").await?;
        let send = "caxton message send --to one --content 'model-stream default many' --stream -q";
        assert_eq!(site.sh(send)?.matches("long").count(), 200);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn assistant_answers_with_a_model_and_a_tool() -> Result<()> {
    let site = with_model("", "").await?;
    site.sh("caxton tool add math --url URL/mcp")?;
    let project = "name = 'assistant'\nprogram = 'demo:assistant'\nrights = ['model default', 'tool math/add']";
    std::fs::write(site.home.path().join("caxton.toml"), project)?;
    site.sh("caxton agent deploy")?;
    site.expect(
        "assistant",
        "How many apples are there?\n\nAnn has 2 apples, and Bob has 3.",
        "answer is 5",
    )
    .await?;
    let prompt = site.server.last()?.body;
    contains(&prompt, "Bob has 3")?;
    assert!(
        prompt.contains("math__add") && !prompt.contains("math__leak"),
        "{prompt}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn fields_and_headers_reach_models_and_tools_and_outlast_other_changes() -> Result<()> {
    let site = with_model(
        "",
        "--field reasoning_effort=low --header 'X-Team: blue' --secret-header api-key",
    )
    .await?;
    site.sh("caxton model add default --max-tokens 50")?;
    site.expect("one", "model default hello", "answer is hello")
        .await?;
    let arrived = site.server.last()?;
    assert_eq!(
        ["x-team", "api-key", "authorization"].map(|name| arrived.header(name)),
        ["blue", "model-key-1", ""]
    );
    contains(&arrived.body, r#""reasoning_effort":"low""#)?;
    contains(&site.sh("caxton model show default")?, "x-team: blue")?;
    site.refuses(
        "caxton model add default --field max_tokens=9",
        "sets the field `max_tokens` itself",
    )?;
    site.refuses(
        "caxton model add default --header 'X-Api-Key: k'",
        "--secret-header x-api-key",
    )?;
    site.refuses(
        "caxton model add default --secret-header x-other",
        "not bound to the header `x-other`",
    )?;
    site.sh("caxton tool add math --url URL/mcp --secret key --secret-header x-api-key --header 'X-Team: red'")?;
    site.sh("caxton agent deploy demo:script --name three --right 'tool math'")?;
    site.expect(
        "three",
        r#"tool math/add {"a": 2, "b": 3}"#,
        r#""text":"5""#,
    )
    .await?;
    let arrived = site.server.last()?;
    assert_eq!(
        ["x-team", "x-api-key"].map(|name| arrived.header(name)),
        ["red", "model-key-1"]
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn users_of_a_chat_wait_for_the_model_at_the_same_time() -> Result<()> {
    let site = Site::start().await?;
    site.sh("caxton model add default --provider openai --url URL --model tiny")?;
    site.sh("caxton agent deploy demo:chat --entities --right 'model default'")?;
    let chat = async |user: &str| {
        let text = format!("please wait for {user}");
        site.expect(&format!("default/chat/{user}"), &text, &text)
            .await
    };
    let users = ["alice", "bruno", "carol", "dmitri", "emily"];
    // The model replies only when all requests have arrived.
    let barrier = async {
        site.server.until_waiting(users.len()).await?;
        site.server.release();
        anyhow::Ok(())
    };
    tokio::try_join!(
        try_join_all(users.map(|user| Box::pin(chat(user)))),
        barrier
    )?;
    site.ask("default/chat/alice", "again").await?;
    let history = site.server.last()?.body;
    assert_eq!(
        users.map(|user| history.contains(user)),
        [true, false, false, false, false]
    );
    Ok(())
}
