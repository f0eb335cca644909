//! Cancellation of runs.

use anyhow::Result;
use caxton_cluster_tests::operator::until;

use super::{contains, runs::site};

#[tokio::test(flavor = "multi_thread")]
async fn cancellation_ends_open_calls_and_compensation_survives_a_kill() -> Result<()> {
    let mut site = site("").await?;
    let id = site.begin("job", "start fetch GET URL/wait\nmodel-stream default please wait\nall\nfetch POST URL/small undo\npromise go\nadd undone").await?;
    site.server.until_waiting(2).await?;
    site.sh(&format!("caxton run cancel {id} --message 'out of stock'"))?;
    site.server.until_waiting(0).await?;
    site.until_state(&id, "waiting").await?;
    site = site.crash()?;
    site.resolve(&id, "go")?;
    let output = site.output(&id, "cancelled").await?;
    assert_eq!(
        (output.matches("out of stock").count(), site.paths().len()),
        (2, 3),
        "{output}"
    );
    assert_eq!(site.ask("job", "get undone").await?, "1");
    site.refuses(
        &format!("caxton run resolve {id} go --content late"),
        "another value",
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn cancelled_run_that_fails_is_forced_or_has_not_begun_has_no_effect() -> Result<()> {
    let site = site("").await?;
    let fails = site
        .begin_waiting("job/a", "add n\npromise go\ncheck")
        .await?;
    let queued = site.begin("job/a", "add n").await?;
    let waits = site
        .begin_waiting("job/b", "add n\npromise go\nfetch GET URL/small")
        .await?;
    let calls = site
        .begin("job/c", "add n\nfetch GET URL/wait\nfetch GET URL/small")
        .await?;
    site.server.until_waiting(1).await?;
    site.sh(&format!("caxton run cancel {queued}; caxton run cancel {fails}; caxton run cancel {waits} --force; caxton run cancel {calls} --force"))?;
    for id in [queued, fails, waits, calls] {
        let run = site.until_state(&id, "cancelled").await?;
        assert_eq!(
            site.ask(&run.agent, "add m\nget n")
                .await?
                .lines()
                .nth(1)
                .unwrap_or_default(),
            ""
        );
    }
    assert_eq!(site.paths(), ["/wait"]);
    assert!(site.operator.dead_letters().await?.is_empty() && !site.stores("runs/cancel/")?);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn cancellation_passes_to_asked_runs_but_not_to_callers() -> Result<()> {
    let site = site("").await?;
    let first = site
        .begin(
            "job/a",
            r"ask default/job/b ask default/job/c fetch GET URL/wait\\ncheck\ncheck",
        )
        .await?;
    site.server.until_waiting(1).await?;
    site.sh(&format!("caxton run cancel {}", site.last_run("job/b")?))?;
    let last = site
        .until_state(&site.last_run("job/c")?, "cancelled")
        .await?;
    assert_eq!(last.cancellation.unwrap().by, "default/job/b");
    contains(
        &site.output(&first, "succeeded").await?,
        "error receiver-cancelled",
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn deletion_of_an_entity_audits_its_run_and_cancels_the_asked_one() -> Result<()> {
    let site = site("").await?;
    let id = site
        .begin_waiting(
            "job/a",
            r"ask-within 86400000 default/job/b fetch GET URL/wait\ncheck",
        )
        .await?;
    site.server.until_waiting(1).await?;
    let asked = site.last_run("job/b")?;
    site.sh("caxton entity delete default/job/a --yes")?;
    let asked = site.until_state(&asked, "cancelled").await?;
    assert_eq!(asked.cancellation.unwrap().by, "default/job/a");
    until("the end in the audit log", async || {
        let events = site.sh("caxton audit export")?;
        let is_end = |line: &str| line.contains("agent.run_ended") && line.contains(&id);
        Ok(events.lines().any(is_end).then_some(()))
    })
    .await
}
