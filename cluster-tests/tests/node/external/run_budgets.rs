//! The limits `run_calls`, `run_tokens` and `run_time`.

use anyhow::Result;

use super::{
    contains,
    runs::{RIGHTS, site},
};

#[tokio::test(flavor = "multi_thread")]
async fn calls_of_asked_agents_count_also_in_parallel_and_after_a_wait() -> Result<()> {
    let site = site("").await?;
    site.deploy("plain", RIGHTS)?;
    site.deploy("boss", &format!("--journal --limit run_calls=8 {RIGHTS}"))?;
    let script = "fetch GET URL/a\nask plain ask job fetch GET URL/b\\nfail after a call\npromise go\n\
        start ask job fetch-times 9 GET URL/c\nstart ask plain fetch GET URL/d\nall\nfetch-times 9 GET URL/e";
    let id = site.begin_waiting("boss", script).await?;
    site.resolve(&id, "go")?;
    contains(
        &site.output(&id, "succeeded").await?,
        "quota: the run has used all calls of its budget (8)",
    )?;
    let mut paths = site.paths();
    paths.sort();
    assert_eq!(paths.concat(), "/a/b/c/c/c/d/e/e");
    assert_eq!(site.shown(&id)?.calls, Some(8));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn completion_is_cut_to_the_tokens_that_are_left() -> Result<()> {
    let site = site("").await?;
    site.deploy("boss", &format!("--journal --limit run_tokens=30 {RIGHTS}"))?;
    let id = site
        .begin(
            "boss",
            "model default a\nask job model default b\nmodel default c",
        )
        .await?;
    contains(
        &site.output(&id, "succeeded").await?,
        "the run has 0 of 30 tokens left",
    )?;
    contains(&site.server.last()?.body, "tokens\":13")
}

#[tokio::test(flavor = "multi_thread")]
async fn run_is_cancelled_when_its_time_is_over() -> Result<()> {
    let site = site("").await?;
    site.deploy("job", "--limit run_time=2s")?;
    for id in [
        site.begin("job/a", "promise never").await?,
        site.begin("job/b", "fetch GET URL/wait").await?,
    ] {
        contains(
            &site.output(&id, "cancelled").await?,
            "exceeded its limit `run_time`",
        )?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn plain_deployment_has_a_budget_and_the_limits_of_one_that_names_its_journal() -> Result<()>
{
    let site = site("").await?;
    site.deploy("plain", RIGHTS)?;
    let limits = "[.journal_bytes, .run_calls, .run_tokens, .cpu] | join(\" \")";
    let shown = site.sh(&format!(
        "caxton agent show plain --jq '.limits | {limits}'"
    ))?;
    assert_eq!(shown.trim(), "33554432 1000 10000000 20000");
    let all = |agent: &str| site.sh(&format!("caxton agent show {agent} --jq .limits"));
    assert_eq!(all("plain")?, all("job")?);
    // The run is repeated when it wakes.
    let script = "fetch GET URL/a\npromise go\nfetch GET URL/b";
    let id = site.begin_waiting("plain", script).await?;
    site.resolve(&id, "go")?;
    site.output(&id, "succeeded").await?;
    assert_eq!(site.paths().concat(), "/a/b");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn request_without_a_reply_does_not_use_up_the_default_budget() -> Result<()> {
    let site = site("").await?;
    site.deploy("boss", RIGHTS)?;
    site.sh("caxton agent stop job")?;
    let id = site
        .begin("boss", "ask-within 200 job get a\nfetch GET URL/a")
        .await?;
    site.output(&id, "succeeded").await?;
    assert_eq!(site.paths().concat(), "/a");
    Ok(())
}
