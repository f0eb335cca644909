//! Tasks end in the order of their times, however long their run was away, and runs that wait for each other are found.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use anyhow::Result;
use caxton_cluster_tests::{Home, clock::home_with_clock, operator::until};

use super::{
    Site, contains,
    runs::{site, with_job},
};
use crate::node::{
    binary,
    checks::until_finding,
    shell::{self, succeed, three_nodes},
};

/// When the tasks of a run end, in tens of minutes. A sleep has an even number, and a promise an odd one.
const TIMES: [u64; 6] = [1, 2, 3, 4, 5, 6];

/// Four of the times, in an order that only the seed decides.
fn drawn(seed: u64) -> Vec<u64> {
    let mut times = TIMES.to_vec();
    times.sort_by_key(|time| {
        let mut hasher = DefaultHasher::new();
        (seed, time).hash(&mut hasher);
        hasher.finish()
    });
    times.truncate(4);
    times
}

#[tokio::test(flavor = "multi_thread")]
async fn tasks_of_random_programs_end_in_the_order_of_their_times() -> Result<()> {
    let Some((home, shift)) = home_with_clock(binary())? else {
        return Ok(());
    };
    let mut site = with_job(Site::in_home(home, "").await?)?;
    let mut runs = Vec::new();
    for seed in 0..12 {
        let start = |time: &u64| match time % 2 {
            0 => format!("start nap {}\n", time * 600_000),
            _ => format!("start promise p{time}\n"),
        };
        // After each event the run leaves memory, and is repeated with the stored results of the others.
        let script =
            String::from_iter(drawn(seed).iter().map(start)) + &"any\ninto x nap 1100\n".repeat(4);
        runs.push((
            site.begin_waiting(&format!("job/{seed}"), &script).await?,
            drawn(seed),
        ));
    }
    site.sh("caxton agent stop job")?;
    for time in TIMES {
        shift(&format!("+{}m", time * 10))?;
        for (id, _) in runs
            .iter()
            .filter(|(_, own)| time % 2 == 1 && own.contains(&time))
        {
            site.sh(&format!("caxton run resolve {id} p{time} --content {time}"))?;
        }
    }
    shift("+70m")?;
    site.sh("caxton agent start job")?;
    site = site.crash()?;
    for (id, mut times) in runs {
        times.sort_unstable();
        let shown = |time: &u64| match time % 2 {
            0 => "ok".to_owned(),
            _ => time.to_string(),
        };
        assert_eq!(
            site.output(&id, "succeeded").await?,
            Vec::from_iter(times.iter().map(shown)).join("\n")
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn reply_that_came_in_time_wins_after_its_caller_was_stopped() -> Result<()> {
    let Some((home, shift)) = home_with_clock(binary())? else {
        return Ok(());
    };
    let site = with_job(Site::in_home(home, "").await?)?;
    site.deploy("callee", "--entities")?;
    let mut runs = Vec::new();
    // The first stays in memory, and the second waits outside.
    for (name, ask) in [("a", "ask"), ("b", "ask-within 86400000")] {
        let script = format!("start nap 600000\nstart {ask} default/callee/{name} promise go\nany");
        let id = site.begin(&format!("job/{name}"), &script).await?;
        let asked = format!(
            "caxton run list --agent default/callee/{name} --state waiting -o name | grep ."
        );
        runs.push((id, shell::until(&site.home, &asked)?.trim().to_owned()));
    }
    site.until_state(&runs[1].0, "waiting").await?;
    site.sh("caxton agent stop job")?;
    for (_, asked) in &runs {
        site.resolve(asked, "go")?;
        site.until_state(asked, "succeeded").await?;
    }
    shift("+12m")?;
    site.sh("caxton agent start job")?;
    for (id, _) in &runs {
        assert_eq!(site.output(id, "succeeded").await?, "resolved");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn tasks_that_ended_during_another_wait_keep_their_order() -> Result<()> {
    let site = site("").await?;
    // The receiver answers the second request after the first, so the program looks when both tasks have ended.
    let script = "start ask default/job/late into x nap 500\\nsay late\nstart nap 1\ninto x ask default/job/late nap 600\nany\nany";
    let id = site.begin("job/a", script).await?;
    assert_eq!(site.output(&id, "succeeded").await?, "ok\nlate");
    assert_eq!(site.ask("job", script).await?, "ok\nlate");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn value_is_received_only_if_it_came_before_the_cancellation() -> Result<()> {
    let site = site("").await?;
    let script = "promise paid\nif-ok fetch POST URL/small ship";
    let before = site.begin_waiting("job/before", script).await?;
    let after = site.begin_waiting("job/after", script).await?;
    site.sh("caxton agent stop job")?;
    site.resolve(&before, "paid")?;
    site.sh(&format!(
        "caxton run cancel {before}; caxton run cancel {after}"
    ))?;
    site.resolve(&after, "paid")?;
    site.sh("caxton agent start job")?;
    let output = site.output(&before, "cancelled").await?;
    assert!(output.starts_with("resolved\nerror cancelled"), "{output}");
    let output = site.output(&after, "cancelled").await?;
    assert!(output.starts_with("error cancelled"), "{output}");
    assert!(site.paths().is_empty());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn value_that_comes_before_its_promise_is_kept_and_ends_with_its_run() -> Result<()> {
    let mut site = site("").await?;
    let first = site
        .begin_waiting("job", "promise go\npromise later")
        .await?;
    let queued = site.begin("job", "promise paid").await?;
    let unaware = site.begin("job", "say done").await?;
    for (id, name) in [(&first, "later"), (&queued, "paid"), (&unaware, "paid")] {
        site.resolve(id, name)?;
        site.resolve(id, name)?;
        site.refuses(
            &format!("caxton run resolve {id} {name} --content other"),
            "another value",
        )?;
    }
    site.refuses(
        &format!("caxton run resolve {first} not.a.name --content x"),
        "CX04",
    )?;
    site = site.crash()?;
    site.resolve(&first, "go")?;
    assert_eq!(
        site.output(&first, "succeeded").await?,
        "resolved\nresolved"
    );
    assert_eq!(site.output(&queued, "succeeded").await?, "resolved");
    assert_eq!(site.output(&unaware, "succeeded").await?, "done");
    site.resolve(&queued, "paid")?;
    assert!(!site.stores("/run/arrivals")?);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn timer_whose_run_has_begun_is_not_cancelled() -> Result<()> {
    let site = site("").await?;
    site.ask(
        "job",
        "after 1 renewal fetch POST URL/small\\npromise go\\nfetch POST URL/small",
    )
    .await?;
    let waiting = "caxton run list --state waiting -o name | grep .";
    let id = shell::until(&site.home, waiting)?.trim().to_owned();
    site.refuses("caxton agent timers cancel job renewal --yes", &id)?;
    site.resolve(&id, "go")?;
    until("the second call", async || {
        Ok((site.paths().len() == 2).then_some(()))
    })
    .await
}

#[test]
fn runs_that_wait_for_each_other_on_three_nodes_are_found() -> Result<()> {
    let home = Home::new(binary())?;
    let _nodes = three_nodes(&home)?;
    let ring = [
        ("ada", "dev", "bob"),
        ("bob", "node-2", "eve"),
        ("eve", "node-3", "ada"),
    ];
    for (name, context, _) in ring {
        succeed(
            &home,
            &format!("caxton agent deploy demo:script --name {name} --pinned --context {context}"),
        )?;
    }
    for (name, _, asked) in ring {
        let ask = if name == "bob" {
            "ask-within 86400000"
        } else {
            "ask"
        };
        shell::until(&home, &format!("caxton agent show {name}"))?;
        succeed(
            &home,
            &format!(
                "caxton message send --to {name} --content $'promise go\\n{ask} {asked} say hi' --jq .message >{name}"
            ),
        )?;
    }
    shell::until(
        &home,
        "test $(caxton run list --state waiting -o name | wc -l) = 3",
    )?;
    until_finding(&home, "deadlocks", "pass", "")?;
    succeed(
        &home,
        "for name in ada bob eve; do caxton run resolve $(cat $name) go --content go || exit; done",
    )?;
    until_finding(
        &home,
        "deadlocks",
        "fail",
        "default/ada → default/bob → default/eve → default/ada",
    )?;
    contains(&succeed(&home, "caxton run list")?, "reply of default/bob")?;
    succeed(&home, "caxton run cancel $(cat ada)")?;
    until_finding(&home, "deadlocks", "pass", "among 0 runs")
}
