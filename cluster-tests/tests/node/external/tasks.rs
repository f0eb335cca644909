//! Tasks, and runs that wait outside memory.

use anyhow::Result;
use caxton_cluster_tests::operator::{durable, message, until};

use super::{
    Site, contains,
    runs::{site, until_calls},
};

impl Site {
    async fn until_evicted(&self) -> Result<()> {
        until("no active entity", async || {
            Ok((!self
                .sh("caxton entity list job --jq '.items[].active'")?
                .contains("true"))
            .then_some(()))
        })
        .await
    }

    async fn answer_to(&self, to: &str, performative: &str, script: &str) -> Result<String> {
        let mut request = message(&format!("default/{to}"), performative, &self.filled(script));
        request.wait_ms = Some(60_000);
        Ok(self
            .operator
            .send(&request, None)
            .await?
            .answer
            .and_then(|answer| answer.content)
            .unwrap_or_default())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_of_servers_and_agents_overlap_with_and_without_a_run() -> Result<()> {
    let site = site("").await?;
    let script = |tag| {
        format!(
            "start fetch GET URL/wait\nstart ask default/job/{tag}1 into x fetch GET URL/wait\\nsay one\nstart ask default/job/{tag}2 into x fetch GET URL/wait\\nsay two\nstart nap 1\nany\nall"
        )
    };
    let (id, other) = (site.begin("job/a", &script("a")).await?, script("b"));
    let (without_run, waited) = tokio::join!(site.ask("job", &other), async {
        site.server
            .until_waiting(6)
            .await
            .map(|()| site.server.release())
    });
    waited?;
    for output in [without_run?, site.output(&id, "succeeded").await?] {
        assert!(
            output.starts_with("ok\n200") && output.ends_with("one\ntwo"),
            "{output}"
        );
    }
    site.expect("job", "promise paid", "invalid: a promise needs a run")
        .await?;
    site.expect(
        "job",
        "nap 86400000",
        "invalid: a sleep beyond the limit `wait` needs a run",
    )
    .await?;
    site.expect(
        "job",
        &("start nap 1\n".repeat(257) + "all"),
        "at most 256 open tasks",
    )
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_run_leaves_memory_and_its_url_wakes_it_after_a_kill() -> Result<()> {
    let mut site = site("isolation: process\napi: {public_url: 'https://a.example/'}").await?;
    let script = "log begun\nappend order first\ninto url promise-url paid\ninto id send-id job quiet\nheader sent $id\ninto x fetch POST URL/small $url\nstart nap 7776000000\nstart promise paid\nany\nnap 1200";
    let id = site.begin_waiting("job/7", script).await?;
    let next = site
        .begin("job/7", "append order second\nget order")
        .await?;
    site.until_evicted().await?;
    site = site.crash()?;
    assert_eq!(site.shown(&next)?.state, "queued");
    contains(&site.shown(&id)?.waits_for.join(","), "promise paid")?;
    let url = site.server.last()?.body;
    contains(&url, "https://a.example/promises/")?;
    let (start, secret) = url[url.find("/promises/").unwrap()..]
        .rsplit_once('.')
        .unwrap();
    let post = |secret: &str| {
        site.sh(&format!(
            "curl -sk --noproxy '*' -o /dev/null -w '%{{http_code}}' -d yes {}{start}.{secret}",
            site.node.ready["api_url"].as_str().unwrap()
        ))
    };
    assert_eq!(post(&format!("{:032}{}", 0, &secret[32..]))?, "404");
    assert_eq!(post(secret)?, "204");
    assert_eq!(site.output(&id, "succeeded").await?, "yes\nok");
    assert_eq!(site.output(&next, "succeeded").await?, "first,second,");
    assert_eq!(site.paths(), ["/small"]);
    assert!(site.sh("caxton agent logs job")?.matches("begun").count() <= 1);
    assert!(!site.stores("/run/promise/")? && !site.stores("runs/suspended")?);
    site.sh("caxton entity delete default/job/7 --yes")?;
    assert!(
        !site.stores(&format!("index/run/{id}"))? && !site.sh("caxton run list")?.contains("job/7")
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn promise_keeps_its_first_value_until_it_is_awaited() -> Result<()> {
    let site = site("").await?;
    let id = site
        .begin("job", "start promise go\ninto x fetch GET URL/wait\nall")
        .await?;
    site.server.until_waiting(1).await?;
    site.resolve(&id, "go")?;
    site.refuses(
        &format!("caxton run resolve {id} go --content other"),
        "another value",
    )?;
    site.server.release();
    assert_eq!(site.output(&id, "succeeded").await?, "resolved");
    site.resolve(&id, "go")?;
    let resolve = |rest| format!("caxton run resolve {id} {rest}");
    site.refuses(&resolve("go --content other"), "another value")?;
    site.refuses(&resolve("stop --content resolved"), "has ended")
}

#[tokio::test(flavor = "multi_thread")]
async fn caller_leaves_memory_until_a_late_reply() -> Result<()> {
    let mut site = site("").await?;
    let id = site
        .begin_waiting(
            "job/caller",
            "ask-within 86400000 default/job/callee promise go\\nadd n",
        )
        .await?;
    site.until_evicted().await?;
    site = site.crash()?;
    site.resolve(&site.last_run("job/callee")?, "go")?;
    assert_eq!(site.output(&id, "succeeded").await?, "resolved\n1");
    assert!(site.operator.dead_letters().await?.is_empty());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_runs_keep_their_version_beyond_those_that_are_kept() -> Result<()> {
    let mut site = site("agents: {versions_kept: 1}").await?;
    let deploy =
        |site: &Site, version| site.deploy("job", &format!("--env BEFORE='say v{version}'"));
    deploy(&site, 0)?;
    let ids = [
        site.begin_waiting("job", "promise go").await?,
        site.begin_waiting("job/7", "promise go\nset key old")
            .await?,
    ];
    (1..=3).try_for_each(|version| deploy(&site, version))?;
    let migration =
        "caxton agent deploy demo:script --name job --env STATE_FORMAT=2 --env MIGRATE=upper";
    site.refuses(migration, "caxton run list")?;
    site = site.crash()?;
    for id in ids {
        site.resolve(&id, "go")?;
        assert_eq!(site.output(&id, "succeeded").await?, "v0\nresolved");
        site.sh(migration)?;
    }
    site.expect("default/job/7", "get key", "OLD!").await
}

#[tokio::test(flavor = "multi_thread")]
async fn run_whose_sender_was_revoked_does_not_continue() -> Result<()> {
    let site = site("").await?;
    site.deploy("client", "--right 'send default/*'")?;
    site.operator
        .ask(durable(
            "client",
            "request",
            &site.filled("send default/job/7 fetch GET URL/a\\npromise go\\nfetch GET URL/b"),
        ))
        .await?;
    until_calls(&site.server, 1).await?;
    let id = site
        .until_state(&site.last_run("job/7")?, "waiting")
        .await?
        .id;
    site.sh("caxton revoke agent client --yes --reason test")?;
    site.resolve(&id, "go")?;
    assert_eq!(
        site.until_state(&id, "failed").await?.fault.unwrap(),
        "revoked"
    );
    assert_eq!(site.paths(), ["/a"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn right_that_is_removed_while_a_run_waits_is_denied_when_it_wakes() -> Result<()> {
    let site = site("").await?;
    let script = "model default before\npromise go\nmodel default after\nfetch GET URL/small";
    let ids = [
        site.begin_waiting("job", script).await?,
        site.begin_waiting("job/7", script).await?,
    ];
    site.deploy("job", "--right 'send default/*'")?;
    for id in ids {
        site.resolve(&id, "go")?;
        let output = site.output(&id, "succeeded").await?;
        contains(&output, "answer is before")?;
        contains(&output, "resolved error denied: the agent has no right")?;
    }
    let model = "/v1/chat/completions";
    assert_eq!(site.paths(), [model, model, "/small", "/small"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn query_beside_a_run_reads_committed_keys_and_changes_nothing() -> Result<()> {
    let site = site("").await?;
    site.sh("caxton agent deploy demo:script --name job --env QUERIES=run")?;
    site.ask("default/job/7", "set key old").await?;
    let id = site
        .begin("job/7", "set key new\nfetch GET URL/wait\npromise go")
        .await?;
    site.server.until_waiting(1).await?;
    assert_eq!(site.answer_to("job/7", "query", "get key").await?, "old");
    site.server.release();
    site.until_state(&id, "waiting").await?;
    assert_eq!(site.answer_to("job/7", "query", "get key").await?, "old");
    for change in [
        "add n",
        "fetch GET URL/small",
        "ask job add n",
        "send job add n",
        "after 1 t add n",
    ] {
        contains(
            &site.answer_to("job/7", "query", change).await?,
            "a query can only read keys and reply",
        )?;
    }
    contains(
        &site.answer_to("job/7", "request", "get key").await?,
        &format!("waits in its run {id}"),
    )?;
    site.resolve(&id, "go")?;
    site.until_state(&id, "succeeded").await?;
    assert_eq!(
        site.answer_to("job/7", "query", "get key\nadd n").await?,
        "new\n1"
    );
    assert_eq!(site.paths(), ["/wait"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_behind_a_waiting_run_are_bounded_and_none_is_lost() -> Result<()> {
    let site = site("").await?;
    let id = site.begin_waiting("job/7", "promise go").await?;
    let (script, mut accepted) = (format!("add n\nlog {}", "x".repeat(250_000)), Vec::new());
    while let Ok(id) = site.begin("job/7", &script).await {
        accepted.push(id);
        assert!(accepted.len() < 400);
    }
    assert!(accepted.len() > 130, "{}", accepted.len());
    site.resolve(&id, "go")?;
    assert_eq!(
        site.output(accepted.last().unwrap(), "succeeded").await?,
        accepted.len().to_string()
    );
    Ok(())
}
