//! One entity of a backup returns into its agent.

use anyhow::Result;
use caxton_cluster_tests::operator::durable;

use crate::node::{entities::expect, node, shell::succeed};

#[tokio::test(flavor = "multi_thread")]
async fn entity_is_restored_only_if_it_is_missing_and_fits_into_its_agent() -> Result<()> {
    let (home, _node, operator) = node()?;
    let caxton = |line: &str| succeed(&home, &format!("caxton {line}"));
    let deploy = |flags: &str| caxton(&format!("agent deploy demo:script --name one {flags}"));
    let add = |id: &str| durable(&format!("default/one/{id}"), "request", "add n");
    let restore = |rest: &str, code: i32, part: &str| {
        let line = format!("restore saved --passphrase-file pass --agent default/one/{rest}");
        expect(&home, &line, code, part)
    };
    deploy("--entities --entities-max 1 --env STATE_FORMAT=2")?;
    operator
        .ask(durable(
            "default/one/ada",
            "request",
            "add n\nafter 3600000 later add n",
        ))
        .await?;
    succeed(&home, "umask 077; echo passphrase-of-a-backup >pass")?;
    caxton("backup saved --passphrase-file pass")?;
    restore("bob", 3, "contains no entity")?;

    caxton("entity delete default/one/ada --yes")?;
    operator.ask(add("bob")).await?;
    restore("ada", 5, "has reached")?;
    caxton("entity delete default/one/bob --yes")?;
    restore("ada --dry-run", 0, "restores 1 entity")?;
    restore("ada", 0, "restored: 1 entity, 1 key,")?;
    assert_eq!(operator.ask(add("ada")).await?, "2");
    restore("ada --dry-run", 0, "skipped 1 entity")?;
    restore("ada -o json", 0, "default/one/ada")?;
    assert_eq!(operator.ask(add("ada")).await?, "3");
    let events = caxton("audit list --type administration.backup_restored -o ndjson")?;
    assert_eq!(
        events
            .lines()
            .filter(|line| line.contains("1 entity restored: default/one/ada"))
            .count(),
        1,
        "{events}"
    );

    caxton("agent delete one --yes")?;
    restore("ada", 5, "its agent does not exist")?;
    deploy("")?;
    restore("ada", 5, "has no shard")?;
    deploy("--entities")?;
    restore("ada", 5, "its keys have format 2")
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_agent_has_each_dead_letter_once_after_its_restore() -> Result<()> {
    let (home, _node, operator) = node()?;
    succeed(&home, "caxton agent deploy demo:script --name one")?;
    let fail = async || operator.ask(durable("one", "request", "fail no")).await;
    assert!(fail().await.is_err());
    succeed(
        &home,
        "umask 077; echo passphrase-of-a-backup >pass; caxton backup saved --passphrase-file pass",
    )?;
    assert!(fail().await.is_err());
    let letters = || succeed(&home, "caxton message dead-letters list -o name");
    let before = letters()?;
    assert_eq!(before.lines().count(), 2);
    succeed(
        &home,
        "caxton agent delete one --yes && caxton restore saved --passphrase-file pass",
    )?;
    assert_eq!(letters()?, before);
    Ok(())
}
