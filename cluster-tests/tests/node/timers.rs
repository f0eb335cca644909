//! Timers and schedules of real programs, as an operator sees them.

use anyhow::{Result, ensure};
use caxton_cluster_tests::operator::{Operator, until};

use crate::node::{
    calls::{deploy_scripts, script, until_key},
    node, resident_kib,
    shell::{run, succeed},
    stored_node,
};

#[tokio::test(flavor = "multi_thread")]
async fn timers_survive_a_kill_and_are_listed_and_cancelled() -> Result<()> {
    let (home, node, operator) = stored_node()?;
    deploy_scripts(
        &home,
        &["one"],
        "--schedule 'yearly=0 0 1 1 * Pacific/Auckland'",
    )?;
    script(
        &operator,
        "one",
        "after 1000 soon add n\nat 4102444800000 far add n",
    )
    .await?;
    node.kill()?;
    let _node = home.start_node(&[])?;
    let operator = Operator {
        client: home.client()?,
    };
    until_key(&operator, "one", "n", "1").await?;
    let listed = succeed(&home, "caxton agent timers list one -o ndjson")?;
    let expected = ["-12-31T11:00:00", "2100-01-01T00:00:00"];
    ensure!(
        listed.lines().count() == 2 && expected.iter().all(|time| listed.contains(time)),
        "{listed}"
    );
    assert_eq!(
        succeed(&home, "caxton agent kv list one -o name")?,
        "n",
        "keys of the runtime are hidden"
    );
    succeed(
        &home,
        "caxton agent stop one; caxton agent timers cancel one far --yes; caxton agent start one",
    )?;
    assert_eq!(script(&operator, "one", "timers").await?, "");
    ensure!(
        run(&home, "caxton agent timers cancel one far --yes")?
            .expect(3)?
            .stderr
            .contains("far")
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn schedule_of_a_project_fires_and_an_invalid_one_is_refused() -> Result<()> {
    let (home, _node, operator) = node()?;
    let project = "name = 'one'\nprogram = 'demo:script'\ntopics = ['news']\n[environment]\nON_SCHEDULE = 'publish news set heard yes'\n\
                   [schedules]\ntick = { cron = '* * * * * *' }\n";
    std::fs::write(home.path().join("caxton.toml"), project)?;
    succeed(&home, "caxton agent deploy")?;
    until_key(&operator, "one", "heard", "yes").await?;
    for (schedule, cause) in [
        ("61 * * * *", "cron"),
        ("* * * * * Mars/Olympus", "unknown time zone"),
        ("0 0 30 2 *", "matches no date"),
    ] {
        let refused = run(
            &home,
            &format!("caxton agent deploy --schedule 'tick={schedule}'"),
        )?;
        ensure!(
            refused.code != 0 && refused.stderr.contains(cause),
            "{schedule}: {}",
            refused.stderr
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn program_that_sets_a_million_timers_meets_its_limit() -> Result<()> {
    let (home, node, operator) = node()?;
    deploy_scripts(&home, &["one"], "--limit host_calls=10000")?;
    let before = resident_kib(&node)?;
    let at_once = script(&operator, "one", "many 1000000 3600000 t quiet").await;
    ensure!(at_once.is_err(), "{at_once:?}");
    assert_eq!(script(&operator, "one", "timers").await?, "");
    for part in 0..5 {
        script(
            &operator,
            "one",
            &format!("many 2000 3600000 t{part}- quiet"),
        )
        .await?;
    }
    let refused = format!("{:?}", script(&operator, "one", "after 1 more quiet").await);
    ensure!(
        refused.contains("limit `timers` reached: 10000"),
        "{refused}"
    );
    script(&operator, "one", "after 1 t0-0 add n").await?;
    until_key(&operator, "one", "n", "1").await?;
    let grown = resident_kib(&node)?.saturating_sub(before);
    ensure!(grown < 128 << 10, "the node grew by {grown} KiB");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn error_that_no_sender_receives_makes_a_dead_letter() -> Result<()> {
    let (home, _node, operator) = node()?;
    deploy_scripts(&home, &["one"], "--topic news")?;
    script(
        &operator,
        "one",
        "after 1 tea fail cold\nafter 1 more part late\npublish news fail old",
    )
    .await?;
    let letters = until("three dead letters", async || {
        let letters = operator.dead_letters().await?;
        Ok((letters.len() == 3).then(|| format!("{letters:?}")))
    });
    let letters = letters.await?;
    ensure!(
        ["cold", "old", "a part cannot go to `node`"]
            .iter()
            .all(|cause| letters.contains(cause)),
        "{letters}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn timer_that_sets_itself_again_at_once_starves_no_message() -> Result<()> {
    let (home, _node, operator) = node()?;
    deploy_scripts(&home, &["one"], "--env 'BEFORE=after 0 again add n'")?;
    until("a hundred timers", async || {
        let output = script(&operator, "one", "get n").await?;
        Ok((output.parse().unwrap_or(0) >= 100).then_some(()))
    })
    .await
}
