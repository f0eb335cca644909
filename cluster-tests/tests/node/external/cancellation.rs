//! Cancellation of runs.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use anyhow::Result;
use caxton_cluster_tests::operator::until;

use super::{
    contains,
    runs::{site, until_calls},
};

/// Tasks that are open at the cancellation.
const OPEN: [&str; 4] = [
    "start nap 86400000\n",
    "start promise never-NAME\n",
    "start ask-within 86400000 default/job/asked-NAME promise never\n",
    "",
];
/// Steps of a compensation, each with one call.
const UNDO: [&str; 4] = [
    "fetch POST URL/small undo-NAME\n",
    "model default undo-NAME\n",
    "nap 20\nfetch POST URL/small undo-NAME\n",
    "start nap 86400000\nstart fetch POST URL/small undo-NAME\nany\n",
];

/// Three of the choices, which only the seed decides.
fn drawn(seed: usize, choices: [&str; 4]) -> String {
    let draw = |step: usize| {
        let mut hasher = DefaultHasher::new();
        (seed, step, choices).hash(&mut hasher);
        let choice = choices.get(usize::from(hasher.finish().to_le_bytes()[0]) % choices.len());
        choice.map(|choice| choice.replace("NAME", &format!("{seed}-{step}")))
    };
    (0..3).filter_map(draw).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn random_programs_compensate_to_their_end_with_a_kill_at_each_step() -> Result<()> {
    const SEEDS: usize = 10;
    let mut site = site("").await?;
    site.server.hold_new_calls();
    let mut runs = Vec::new();
    for seed in 0..SEEDS {
        let (open, undo) = (drawn(seed, OPEN), drawn(seed, UNDO));
        let script = format!("{open}start fetch GET URL/small\nall\nsay undo\n{undo}say undone");
        runs.push(site.begin(&format!("job/{seed}"), &script).await?);
    }
    until_calls(&site.server, SEEDS).await?;
    for id in &runs {
        site.sh(&format!("caxton run cancel {id}"))?;
    }
    // Each step is held, and is answered when it is repeated after the kill.
    for calls in [2, 4, 6] {
        until_calls(&site.server, calls * SEEDS).await?;
        site = site.crash()?;
    }
    for (seed, id) in runs.iter().enumerate() {
        let output = site.output(id, "cancelled").await?;
        let (work, undo) = output.split_once("\nundo\n").unwrap_or_default();
        let is_cancelled = |line: &str| line.starts_with("error cancelled");
        assert!(work.lines().all(is_cancelled), "{output}");
        assert!(
            undo.ends_with("undone") && !undo.contains("error"),
            "{output}"
        );
        let calls = site.server.calls();
        let steps = calls.iter().filter_map(|call| {
            let (_, rest) = call.body.split_once(&format!("undo-{seed}-"))?;
            rest.chars().next()
        });
        assert_eq!(String::from_iter(steps), "001122", "seed {seed}");
    }
    assert_eq!(site.server.calls().len(), 7 * SEEDS);
    Ok(())
}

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
